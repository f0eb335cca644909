//! Runs this node's audit log. One thread gathers events into batches, writes and flushes them, and then acknowledges
//! them. An action that must be audited waits for the acknowledgement and is refused without it; only with
//! `audit.messages: background` or `summary` are permitted messages accepted before (`messages`).
//!
//! `runs` records approvals and the ends of runs, and `receipt` defines the statement of a run.
//! `export` forwards the log to a receiver, `holds` keeps what is not exported yet, `verification` reads the log back,
//! and `follower` reads new events. The crate `caxton_audit` defines events, their format on disk and their
//! verification.
#![forbid(unsafe_code)]
#![expect(missing_docs, reason = "a name that needs no comment has none")]

pub mod export;
mod files;
pub mod follower;
mod growth;
mod holds;
mod messages;
pub mod observer;
mod queue;
pub mod receipt;
pub mod runs;
mod summaries;
mod upkeep;
mod verification;
mod writer;

use std::{
    fmt, io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
        mpsc::{SyncSender, TrySendError, sync_channel},
    },
    time::{Duration, Instant},
};

use caxton_actors::ports::unix_ms;
use caxton_audit::{
    AuditKey, Category, Ending, Event, EventType, OpenLogError, Recorder, Reopen, Retention,
    Severity, SignedCheckpoint, Text, Timestamp, VerifierKey,
};
use caxton_config::Config;
use caxton_environment::Environment;
pub use export::check_export;
use files::AuditFiles;
pub use files::witness_name;
use growth::Growth;
pub use holds::Hold;
use holds::Holds;
use messages::{Gap, MessageEvents};
use queue::PendingEvents;
use tokio::sync::{oneshot, watch};
use upkeep::UpkeepThread;
pub use verification::Verification;
use verification::Verifier;
use writer::{BackgroundMessages, Schedule, Writer};

use caxton_files::FileError;

/// Queue length, also for the events of messages: at 4,000 flushes a second with 200 events each, a fraction of a second of
/// work.
const WAITING_MAX: usize = 4_096;
/// Denials of one source within this time are recorded as a count.
const FLOOD_WINDOW: Duration = Duration::from_secs(60);

/// The audit log cannot be used, so the node does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartAuditError {
    #[error("the audit log's key `{path}` cannot be read or created")]
    Key { path: PathBuf, source: io::Error },
    /// The file has no key, or the key of another log.
    #[error(
        "`{0}` does not contain the key of this node's audit log or witness: restore the file from a backup"
    )]
    BadKey(PathBuf),
    /// The names of cluster and node do not form a valid log name.
    #[error("the audit log cannot be named after `{0}`")]
    Name(String),
    /// The log is damaged, belongs to another node, or cannot be read.
    #[error(
        "the audit log `{folder}` cannot be opened: run `caxton audit verify --dir {folder} --key-file {folder}.pub` for the cause; to start a new log, move the folder away and keep it, if it is encrypted with a copy of `encryption.keys`"
    )]
    Open {
        folder: PathBuf,
        source: OpenLogError,
    },
    #[error("the audit log did not accept its first event")]
    First(#[from] Unaudited),
    /// Whether the node crashed is not known.
    #[error("the marker for audit events of messages cannot be read")]
    Marker(#[source] FileError),
}

/// An event was not acknowledged, so the audited action is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Unaudited {
    /// The queue is full.
    #[error("the audit log's queue is full: try again")]
    Busy,
    #[error("the audit log cannot be written")]
    Unwritable,
    #[error("no space left on the data disk")]
    DiskFull,
    /// The node is stopping.
    #[error("the audit log is closed")]
    Closed,
}

enum LogCommand {
    Record(Box<Event>, oneshot::Sender<Result<(), Unaudited>>),
    /// Without acknowledgement.
    Append(Box<Event>),
    /// Events of messages wait to be written, or a request of the upkeep to be served.
    Wake,
    /// Events of messages are to be written in the background.
    AcceptMessages,
    Close,
}

/// The log of this node.
pub struct Audit {
    node: String,
    folder: PathBuf,
    commands: SyncSender<LogCommand>,
    pending: Arc<PendingEvents>,
    messages: Arc<MessageEvents>,
    environment: Arc<Environment>,
    checkpoint: watch::Receiver<Arc<SignedCheckpoint>>,
    verifier: VerifierKey,
    witness: AuditKey,
    gap_s: AtomicU64,
    begun: Instant,
    /// The same time, in milliseconds since the Unix epoch.
    started_ms: u64,
    growth: Mutex<Growth>,
    holds: Arc<Holds>,
    verification: watch::Receiver<Option<Verification>>,
    stop_verifier: SyncSender<()>,
    ended: watch::Receiver<()>,
}

impl Drop for Audit {
    /// The upkeep has a sender too, so the writer would not notice otherwise.
    fn drop(&mut self) {
        let _closed_already = self.commands.send(LogCommand::Close);
    }
}

impl fmt::Debug for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Audit")
            .field("folder", &self.folder)
            .finish_non_exhaustive()
    }
}

/// The node that owns a log.
#[derive(Debug)]
pub struct Owner<'a> {
    /// `spiffe://<trust domain>/node/<name>`.
    pub id: &'a str,
    pub retention: Retention,
}

impl Owner<'_> {
    fn parts(&self) -> (&str, &str) {
        let parts = self.id.strip_prefix("spiffe://").unwrap_or(self.id);
        parts.split_once("/node/").unwrap_or((parts, ""))
    }
}

impl Audit {
    /// Opens or creates the log in the data folder, and records that the node started. After a crash it also records for
    /// which time events of messages may be missing.
    ///
    /// # Errors
    /// The log is damaged or does not accept the event.
    pub async fn start(
        data: &Path,
        owner: &Owner<'_>,
        environment: &Arc<Environment>,
    ) -> Result<Arc<Self>, StartAuditError> {
        let log_files = AuditFiles::of(data, owner)?;
        let (_, node) = owner.parts();
        let (log, opened) = log_files.open()?;
        let (commands, received) = sync_channel(WAITING_MAX);
        let (checkpoint, checkpoint_now) = watch::channel(Arc::new(log.checkpoint().clone()));
        let (ending, ended) = watch::channel(());
        let pending = Arc::<PendingEvents>::default();
        let messages = Arc::new(MessageEvents::new(data));
        let (result, verification) = watch::channel(None);
        let verifier = Verifier {
            folder: log_files.folder.clone(),
            key: log.verifier(),
            checkpoint: checkpoint_now.clone(),
            environment: Arc::clone(environment),
            result,
        };
        // Nearly all events are decisions on messages.
        let days = owner.retention.days(Category::Authorization);
        let audit = Arc::new(Self {
            node: node.to_owned(),
            folder: log_files.folder.clone(),
            commands,
            pending: Arc::clone(&pending),
            messages: Arc::clone(&messages),
            environment: Arc::clone(environment),
            checkpoint: checkpoint_now,
            verifier: log.verifier(),
            witness: log_files.witness()?,
            gap_s: AtomicU64::new(0),
            begun: Environment::instant(),
            started_ms: unix_ms(environment.now()),
            growth: Mutex::new(Growth::new(log.size(), days)),
            holds: Arc::default(),
            verification,
            stop_verifier: verifier.start().map_err(|_no_thread| Unaudited::Closed)?,
            ended,
        });
        let window_ms = i64::try_from(FLOOD_WINDOW.as_millis()).unwrap_or(i64::MAX);
        let started = now(environment);
        let reopen: Reopen = Box::new(move || Ok(log_files.open()?));
        let is_empty = log.size() == 0;
        let upkeep =
            UpkeepThread::start(&log, node, Arc::clone(&audit.holds), audit.commands.clone());
        let upkeep = upkeep.map_err(|_no_thread| Unaudited::Closed)?;
        let recorder = Recorder::new(node, log, &opened, started, window_ms, reopen);
        let newest = if is_empty {
            Timestamp::from_millis(0)
        } else {
            recorder.newest_before_start()
        };
        let gap = messages.gap(newest, started);
        let gap = gap.map_err(StartAuditError::Marker)?;
        let writer = Writer {
            node: node.to_owned(),
            recorder,
            begun: Environment::instant(),
            erasing: Schedule::new(),
            upkeep,
            compressed_before: 0,
            resume_at: None,
            checkpoint,
            pending,
            messages: BackgroundMessages::new(messages),
            environment: Arc::clone(environment),
        };
        std::thread::Builder::new()
            .name("audit".to_owned())
            .spawn(move || {
                writer.run(&received);
                drop(ending);
            })
            .map_err(|_no_thread| Unaudited::Closed)?;
        if let Some(gap) = gap {
            audit.record_gap(gap).await?;
        }
        let started = audit.event(EventType::NodeStarted, "start", "node");
        audit.record(started).await?;
        Ok(audit)
    }

    /// Records after a crash for which time events of messages may be missing.
    async fn record_gap(&self, gap: Gap) -> Result<(), StartAuditError> {
        self.gap_s.store(gap.seconds(), Ordering::Relaxed);
        let detail = gap.to_string();
        tracing::warn!(
            detail,
            "the node did not stop cleanly: audit events of permitted messages may be missing"
        );
        let event = self.event(EventType::AuditGap, "audit.gap", "audit");
        let mut event = event.ended(Ending::Failure, &detail);
        event.severity = Severity::Medium;
        self.record(event).await?;
        // The marker of this gap. Until it is removed, a further start records the same gap again.
        self.messages
            .remove_marker()
            .map_err(StartAuditError::Marker)
    }

    /// Records an event. When this returns, the event is on disk and covered by a signed checkpoint.
    ///
    /// # Errors
    /// The event was not recorded; the caller refuses the action.
    ///
    /// # Cancel safety
    /// A dropped call may have recorded the event.
    pub async fn record(&self, event: Event) -> Result<(), Unaudited> {
        let _awaited = self.pending.wait();
        self.enqueue(event)?.await.unwrap_or(Err(Unaudited::Closed))
    }

    /// The first half of [`Self::record`].
    fn enqueue(&self, event: Event) -> Result<oneshot::Receiver<Result<(), Unaudited>>, Unaudited> {
        let (done, is_done) = oneshot::channel();
        self.commands
            .try_send(LogCommand::Record(Box::new(event), done))
            .map_err(|error| match error {
                TrySendError::Full(_) => Unaudited::Busy,
                TrySendError::Disconnected(_) => Unaudited::Closed,
            })?;
        Ok(is_done)
    }

    /// Records the event of an action that happens in any case. If the log does not take it now, it waits in memory.
    pub async fn record_or_queue(&self, event: Event) {
        if let Err(error) = self.record(event.clone()).await {
            let kind = event.event_type.as_str();
            tracing::error!(%error, kind, "an action could not be written to the audit log yet");
            self.append(event);
        }
    }

    /// Records the event of a permitted message, which may then be accepted. The event is on disk within 100 ms, or a
    /// little later on a slow disk. If the node crashes before, the next start records the gap.
    ///
    /// While the log cannot be written, or more events wait than the disk takes, this is [`Self::record`]: no event is
    /// dropped, and messages are not accepted faster than the disk takes their events.
    ///
    /// # Errors
    /// The event was not recorded; the caller refuses the message.
    pub async fn record_message(&self, event: Event) -> Result<(), Unaudited> {
        if self.pending.has_failed() {
            return self.record(event).await;
        }
        match self.messages.push(event) {
            Ok(is_first) => {
                if is_first {
                    self.notify(LogCommand::Wake);
                }
                Ok(())
            }
            Err(event) => {
                if !self.messages.is_accepting() {
                    self.notify(LogCommand::AcceptMessages);
                }
                self.record(*event).await
            }
        }
    }

    /// [`Self::record_message`], but the message is only counted in an event for its second.
    ///
    /// # Errors
    /// As that.
    pub async fn summarize_message(&self, event: Event) -> Result<(), Unaudited> {
        if self.pending.has_failed() {
            return self.record(event).await;
        }
        match self.messages.summarize(event) {
            Ok(()) => Ok(()),
            Err(event) => self.record_message(*event).await,
        }
    }

    /// The disk space that the log takes in addition after a month at its current rate.
    pub fn month_bytes(&self) -> u64 {
        let deleted = caxton_audit::Base::read(&self.folder).map_or(0, |base| base.first);
        let (uptime, size) = (
            Environment::instant() - self.begun,
            self.checkpoint().checkpoint().size,
        );
        let mut growth = self.growth.lock().unwrap_or_else(PoisonError::into_inner);
        growth.month_bytes(uptime, deleted, size)
    }

    /// Wakes the writer. A full queue keeps it awake, so the command may be dropped.
    fn notify(&self, command: LogCommand) {
        let _awake = self.commands.try_send(command);
    }

    /// Creates an event about this node, with the current time.
    pub fn event(&self, kind: EventType, action: &str, resource: &str) -> Event {
        let mut event = Event::new(now(&self.environment), kind, &self.node, action, resource);
        event.context.node = Some(Text::escape(&self.node));
        event
    }

    /// Records an event without waiting for the disk: for what has already happened or is refused anyway.
    ///
    /// A success waits in memory until the log takes it, and requests wait behind it. Refusals and failures, which strangers
    /// can cause in any number, are only counted when their part of the queue is full.
    pub fn append(&self, event: Event) {
        if event.outcome.result != Ending::Success {
            let _counted = self.try_append(event);
            return;
        }
        match self.messages.push_unawaited(event) {
            Ok(true) => self.notify(LogCommand::Wake),
            Ok(false) => {}
            Err(event) => {
                let _counted = self.try_append(*event);
            }
        }
    }

    /// Records an event without waiting for the disk, unless the queue is full: then it is counted. Returns whether it was queued.
    pub fn try_append(&self, event: Event) -> bool {
        if !self.pending.enter(&event) {
            return false;
        }
        if let Err(error) = self.commands.try_send(LogCommand::Append(Box::new(event))) {
            self.pending.release();
            let (TrySendError::Full(command) | TrySendError::Disconnected(command)) = error;
            if let LogCommand::Append(event) = command {
                self.pending.missed(&event);
            }
            return false;
        }
        true
    }

    /// The length and the limit of the queue, or of that for the events of messages if it is fuller.
    pub fn queue(&self) -> (u64, u64) {
        let count = |number| u64::try_from(number).unwrap_or(u64::MAX);
        let used = self.pending.queued().max(self.messages.len());
        (count(used), count(WAITING_MAX))
    }

    /// The time before this start for which events of permitted messages may be missing, in seconds; 0 after a clean stop.
    pub fn gap_seconds(&self) -> u64 {
        self.gap_s.load(Ordering::Relaxed)
    }

    /// Whether the last events were written.
    pub fn is_writable(&self) -> bool {
        !self.pending.has_failed()
    }

    /// The latest signed checkpoint.
    pub fn checkpoint(&self) -> Arc<SignedCheckpoint> {
        Arc::clone(&self.checkpoint.borrow())
    }

    /// Notifies of new checkpoints.
    pub fn checkpoints(&self) -> watch::Receiver<Arc<SignedCheckpoint>> {
        self.checkpoint.clone()
    }

    /// What the node found when it last read the whole log. `None` while it does so for the first time.
    pub fn verification(&self) -> Option<Verification> {
        self.verification.borrow().clone()
    }

    /// Keeps retention from lines that an exporter does not have yet.
    pub fn hold(&self) -> Hold {
        self.holds.add()
    }

    /// The key that verifies this log's checkpoints.
    pub const fn verifier(&self) -> &VerifierKey {
        &self.verifier
    }

    /// The key with which this node cosigns the logs of other members.
    pub const fn witness(&self) -> &AuditKey {
        &self.witness
    }

    /// The log's folder.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Writes the queued events and closes the log. Later events are refused.
    pub async fn close(&self) {
        let _stopped_already = self.stop_verifier.try_send(());
        let _closed_already = self.commands.send(LogCommand::Close);
        let mut ended = self.ended.clone();
        while ended.changed().await.is_ok() {}
    }
}

/// The retention that the settings ask for.
pub fn retention(config: &Config) -> Retention {
    let days = &config.audit_retention;
    Retention::new(config.audit_retention_days, |category| match category {
        Category::Authentication => days.authentication,
        Category::Authorization => days.authorization,
        Category::Resource => days.resource,
        Category::Agent => days.agent,
        Category::Session => days.session,
        Category::Certificate => days.certificate,
        Category::Policy => days.policy,
        Category::Configuration => days.configuration,
        Category::Administration => days.administration,
    })
}

fn now(environment: &Environment) -> Timestamp {
    Timestamp::from_millis(i64::try_from(unix_ms(environment.now())).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests;
