//! The thread of the audit log: gathers queued events into batches, writes them, and acknowledges them.
//!
//! While a batch is flushed, the next one gathers in the queue. It is not written before that, because after a crash the
//! log must not have more than one batch without a checkpoint.

use std::{
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError},
    },
    time::{Duration, Instant},
};

use caxton_audit::{
    Ending, Event, EventType, RecordError, Recorder, Severity, SignedCheckpoint, Timestamp,
    may_erase,
};
use caxton_environment::Environment;
use caxton_files::full_disk::is_caused_by_full;
use tokio::sync::{oneshot, watch};

use super::{
    LogCommand, Unaudited,
    messages::{MessageEvents, batch_max},
    now,
    queue::PendingEvents,
    upkeep::{Job, UpkeepThread},
};

/// Events of one batch: with the longest lines 3.2 MiB, which is within the limit of a batch.
const BATCH_MAX: usize = 200;
/// How long events of messages gather. Each batch costs two flushes, for which other callers may have to wait, and the
/// same callers wait for what has gathered, 2 µs for each event.
const GATHER: Duration = Duration::from_millis(20);
/// How long after a failure they are written again, unless another event is written before.
const RETRY: Duration = Duration::from_secs(5);
/// How long after the last message the marker for a crash is removed.
const IDLE: Duration = Duration::from_secs(60);
/// How often it is checked whether a window of counted denials has ended.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Events of completed actions that wait for a log that cannot be written. Further ones are only counted.
const KEPT_MAX: usize = 1_024;
/// How long after the start old text is first erased, and how often after that.
const ERASE_AFTER: Duration = Duration::from_secs(60 * 60);
const ERASE_EVERY: Duration = Duration::from_secs(24 * 60 * 60);

pub(super) struct Writer {
    pub(super) node: String,
    pub(super) recorder: Recorder,
    /// By the monotonic clock.
    pub(super) begun: Instant,
    pub(super) erasing: Schedule,
    pub(super) upkeep: UpkeepThread,
    /// The upkeep was asked to compress the segments before this line.
    pub(super) compressed_before: u64,
    /// When a log that has failed is tried again.
    pub(super) resume_at: Option<Instant>,
    pub(super) checkpoint: watch::Sender<Arc<SignedCheckpoint>>,
    pub(super) pending: Arc<PendingEvents>,
    pub(super) messages: BackgroundMessages,
    pub(super) environment: Arc<Environment>,
}

/// The events of messages that are written in the background, as the writer sees them.
#[derive(Debug)]
pub(super) struct BackgroundMessages {
    events: Arc<MessageEvents>,
    /// When waiting events are written.
    due: Option<Instant>,
    /// When the marker may be removed if no event is written before.
    idle_at: Option<Instant>,
    /// Whether callers want to add events, but the marker is missing.
    is_marker_wanted: bool,
    /// When the marker may be written again after a failure.
    marker_retry: Option<Instant>,
    is_marked: bool,
    /// The time in the marker.
    marked_at: Timestamp,
}

impl BackgroundMessages {
    pub(super) fn new(events: Arc<MessageEvents>) -> Self {
        Self {
            events,
            due: None,
            idle_at: None,
            is_marker_wanted: false,
            marker_retry: None,
            is_marked: false,
            marked_at: Timestamp::from_millis(0),
        }
    }

    /// Schedules waiting events, and returns how long the writer may sleep.
    fn schedule(&mut self, now: Instant) -> Duration {
        if self.events.len() == 0 {
            self.due = None;
            return CHECK_EVERY;
        }
        let due = *self.due.get_or_insert(now + GATHER);
        due.saturating_duration_since(now).min(CHECK_EVERY)
    }

    fn is_due(&self, now: Instant) -> bool {
        self.due.is_some_and(|due| due <= now)
    }

    /// Writes the marker when the first message arrives, and removes it when none has arrived for a while, so that a crash
    /// of an idle node leaves no gap.
    fn update_marker(&mut self, now: Instant, moment: Timestamp) {
        if self.is_marked && moment < self.marked_at {
            // The clock was set back. A crash would lose events from before the time in the marker.
            self.events.close();
            (self.is_marked, self.is_marker_wanted) = (false, true);
        }
        let may_write = self.marker_retry.is_none_or(|retry| now >= retry);
        if std::mem::take(&mut self.is_marker_wanted) && !self.is_marked && may_write {
            match self.events.open(moment) {
                Ok(()) => {
                    (self.is_marked, self.marked_at) = (true, moment);
                    self.idle_at = Some(now + IDLE);
                }
                Err(error) => {
                    self.marker_retry = Some(now + IDLE);
                    tracing::warn!(
                        %error,
                        "messages wait for their audit events: the marker for a crash cannot be written"
                    );
                }
            }
        }
        let is_idle = self.idle_at.is_some_and(|idle| now >= idle);
        if self.is_marked && is_idle && self.events.close_if_empty() {
            self.remove_marker();
        }
    }

    fn remove_marker(&mut self) {
        self.is_marked = false;
        if let Err(error) = self.events.remove_marker() {
            tracing::warn!(%error, "the marker for a crash stays: the next start records a gap in the audit log");
        }
    }
}

/// When old text is erased next, as time since the start.
#[derive(Debug)]
pub(super) struct Schedule(Duration);

impl Schedule {
    pub(super) const fn new() -> Self {
        Self(ERASE_AFTER)
    }

    /// Whether erasing is due; if so, schedules the next time.
    fn is_due(&mut self, uptime: Duration) -> bool {
        let is_due = uptime >= self.0;
        if is_due {
            self.0 = uptime + ERASE_EVERY;
        }
        is_due
    }
}

/// Events that are written together, and the callers that wait for them.
#[derive(Default)]
struct Batch {
    events: Vec<Event>,
    waiting: Vec<Waiting>,
    /// Successful events that nobody waits for. The recorder counts denials itself.
    unawaited: Vec<Event>,
}

type Waiting = oneshot::Sender<Result<(), Unaudited>>;

/// Drops the newest waiting events beyond the limit, or all when the log closes. Returns their number.
fn drop_excess<T>(kept: &mut Vec<T>, is_open: bool) -> u64 {
    let most = if is_open { KEPT_MAX } else { 0 };
    kept.split_off(kept.len().min(most)).len() as u64
}

impl Writer {
    pub(super) fn run(mut self, commands: &Receiver<LogCommand>) {
        // The events of actions that have happened while the log could not be written, oldest first.
        let (mut is_open, mut kept) = (true, Vec::new());
        while is_open {
            let unawaited: Vec<Event> = kept.drain(..kept.len().min(BATCH_MAX / 2)).collect();
            let mut wait = self.messages.schedule(Environment::instant());
            if !unawaited.is_empty() {
                wait = wait.min(RETRY);
            }
            let mut batch = Batch {
                events: unawaited.clone(),
                waiting: Vec::new(),
                unawaited,
            };
            match commands.recv_timeout(wait) {
                Ok(command) => is_open = self.take(command, &mut batch),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => is_open = false,
            }
            while is_open && batch.events.len() < BATCH_MAX {
                match commands.try_recv() {
                    Ok(command) => is_open = self.take(command, &mut batch),
                    Err(_empty_or_gone) => break,
                }
            }
            let moment = now(&self.environment);
            // Before the log closes, counted denials are recorded even if their window has not ended.
            let until = if is_open {
                moment
            } else {
                Timestamp::from_millis(i64::MAX)
            };
            if !is_open {
                // What is added from now on would not be written.
                self.messages.events.close();
            }
            self.messages.events.end_summaries(until);
            let is_due = !is_open || self.messages.is_due(Environment::instant());
            let is_written = is_due || !batch.events.is_empty();
            let written = if is_written {
                self.write(moment, batch.events)
            } else {
                Ok(())
            };
            // INVARIANT: as in `write`, no event below is written before those of messages that were accepted earlier.
            let is_complete = (is_written && written.is_ok()) || self.messages.events.len() == 0;
            for done in batch.waiting {
                let _not_awaited = done.send(written);
            }
            if written.is_err() {
                kept.splice(..0, batch.unawaited);
            }
            self.pending.add_missing(drop_excess(&mut kept, is_open));
            if is_complete {
                self.record_missing(moment);
                let counted = self.recorder.tell_counts(moment, until);
                let consequence = if is_open {
                    "counted refusals are kept until the log can be written"
                } else {
                    "the number of counted refusals is lost"
                };
                let _reported = self.report(counted, consequence);
            }
            if is_open {
                self.messages.update_marker(Environment::instant(), moment);
                if is_complete {
                    self.resume(moment);
                    self.serve_upkeep(moment);
                }
            }
        }
        if self.messages.is_marked && self.messages.events.len() == 0 {
            self.messages.remove_marker();
        }
        self.upkeep.stop();
    }

    /// Writes the events of messages that wait, and then `events`, in the same batch if possible.
    ///
    /// INVARIANT: no event is written before those of messages that were accepted earlier. After a crash, the newest
    /// event in the log therefore shows where the gap begins.
    fn write(&mut self, moment: Timestamp, mut events: Vec<Event>) -> Result<(), Unaudited> {
        let mut waiting = self.messages.events.len();
        loop {
            let most = batch_max(events.len());
            let is_last = waiting <= most;
            let mut batch = self.messages.events.take(waiting.min(most));
            let taken = batch.len();
            waiting = waiting.saturating_sub(taken);
            if is_last {
                batch.append(&mut events);
            }
            if batch.is_empty() {
                return Ok(());
            }
            let written = self.recorder.write(moment, &batch);
            let written = self.report(written, "the actions to be audited are refused");
            self.pending.set_failed(written.is_err());
            let now = Environment::instant();
            if written.is_err() {
                self.recorder.count_unwritten(&events);
                batch.truncate(taken);
                self.messages.events.put_back(batch);
                self.messages.due = Some(now + RETRY);
                return written;
            }
            if taken > 0 {
                self.messages.idle_at = Some(now + IDLE);
            }
            self.messages.due = None;
            if is_last {
                return Ok(());
            }
        }
    }

    /// Adds a command to the batch. Returns false when the log is to be closed.
    fn take(&mut self, command: LogCommand, batch: &mut Batch) -> bool {
        let event = match command {
            LogCommand::Record(event, done) => {
                batch.waiting.push(done);
                event
            }
            LogCommand::Append(event) => {
                self.pending.release();
                if event.outcome.result == Ending::Success {
                    batch.unawaited.push((*event).clone());
                }
                event
            }
            LogCommand::Wake => return true,
            LogCommand::AcceptMessages => {
                self.messages.is_marker_wanted = true;
                return true;
            }
            LogCommand::Close => return false,
        };
        // Repeated denials are only counted; their number is recorded when the window ends.
        if self.recorder.admit(&event) {
            batch.events.push(*event);
        }
        true
    }

    /// Records how many events were dropped or could not be written.
    fn record_missing(&mut self, moment: Timestamp) {
        let events = self.pending.take_missing();
        if events == 0 {
            return;
        }
        // Messages may have been accepted since the last batch, before these events were dropped.
        if self.write(moment, Vec::new()).is_err() {
            self.pending.add_missing(events);
            return;
        }
        let kind = EventType::AuditSuppressed;
        let event = Event::new(moment, kind, &self.node, "audit.suppress", "audit");
        let mut event = event.ended(Ending::Failure, &format!("{events} events are missing"));
        event.severity = Severity::High;
        let written = self.recorder.write(moment, &[event]);
        let written = self.report(
            written,
            "the number of missing events is kept until the log can be written",
        );
        self.pending.set_failed(written.is_err());
        if written.is_err() {
            self.pending.add_missing(events);
        }
    }

    /// Tries a log that has failed with an event of its own. Without requests the node would stay degraded otherwise.
    fn resume(&mut self, moment: Timestamp) {
        let now = Environment::instant();
        if !self.pending.has_failed() {
            self.resume_at = None;
        } else if now >= *self.resume_at.get_or_insert(now + RETRY) {
            self.resume_at = None;
            let kind = EventType::AuditRepaired;
            let event = Event::new(moment, kind, &self.node, "audit.resume", "audit");
            let event = event.ended(Ending::Success, "the log can be written again");
            let _reported = self.write(moment, vec![event]);
        }
    }

    /// Answers the upkeep, and starts it: for each closed segment, and once a day for what has reached its maximum age.
    fn serve_upkeep(&mut self, moment: Timestamp) {
        if let Ok((request, answer)) = self.upkeep.request() {
            let _stopped = answer.send(self.recorder.serve(moment, request));
            let _published = self.report(Ok(()), "");
        }
        let open = self.recorder.open_segment().unwrap_or(0);
        if open > self.compressed_before && self.upkeep.begin(Job::Compress(open)) {
            self.compressed_before = open;
        }
        let uptime = Environment::instant().duration_since(self.begun);
        if !self.erasing.is_due(uptime) {
            return;
        }
        let uptime_ms = i64::try_from(uptime.as_millis()).unwrap_or(i64::MAX);
        if !may_erase(self.recorder.newest_before_start(), uptime_ms, moment) {
            tracing::warn!(
                "no old text was erased from the audit log: the node was off for more than a day, or its clock is wrong; the next start erases"
            );
        } else if !self.upkeep.begin(Job::Expire(moment)) {
            self.erasing = Schedule(uptime);
        }
    }

    /// Publishes the newest checkpoint, and logs an error if the events could not be written.
    fn report(
        &self,
        written: Result<(), RecordError>,
        consequence: &'static str,
    ) -> Result<(), Unaudited> {
        if let Some(newest) = self.recorder.checkpoint() {
            self.checkpoint.send_if_modified(|shown| {
                let is_newer = **shown != *newest;
                if is_newer {
                    *shown = Arc::new(newest.clone());
                }
                is_newer
            });
        }
        written.map_err(|error| {
            let source = std::error::Error::source(&error).map(ToString::to_string);
            tracing::error!(%error, source = source.as_deref(), consequence, "the audit log cannot be written");
            if is_caused_by_full(&error) {
                Unaudited::DiskFull
            } else {
                Unaudited::Unwritable
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_audit_text_is_erased_an_hour_after_start_and_then_daily() {
        let mut schedule = Schedule::new();
        let hours = |hours: u64| Duration::from_secs(hours * 60 * 60);
        assert!(!schedule.is_due(hours(1) - Duration::from_secs(1)));
        let mut due = (0..=100).filter(|hour| schedule.is_due(hours(*hour)));
        assert_eq!(due.by_ref().collect::<Vec<_>>(), [1, 25, 49, 73, 97]);
    }

    #[test]
    fn marker_for_a_crash_exists_only_while_messages_are_sent() {
        let data = tempfile::tempdir().unwrap();
        let events = Arc::new(MessageEvents::new(data.path()));
        let mut messages = BackgroundMessages::new(Arc::clone(&events));
        let (begun, moment) = (Environment::instant(), Timestamp::from_millis(0));
        let is_marked = || events.gap(moment, moment).unwrap().is_some();
        messages.update_marker(begun, moment);
        assert!(!is_marked());
        messages.is_marker_wanted = true;
        messages.update_marker(begun, moment);
        assert!(is_marked() && events.is_accepting());
        messages.update_marker(begun + IDLE - Duration::from_secs(1), moment);
        assert!(is_marked());
        messages.update_marker(begun + IDLE, moment);
        assert!(!is_marked() && !events.is_accepting());
    }

    #[test]
    fn marker_for_a_crash_is_written_again_after_the_clock_was_set_back() {
        let data = tempfile::tempdir().unwrap();
        let events = Arc::new(MessageEvents::new(data.path()));
        let mut messages = BackgroundMessages::new(Arc::clone(&events));
        let (begun, at) = (Environment::instant(), Timestamp::from_millis);
        messages.is_marker_wanted = true;
        messages.update_marker(begun, at(90_000));
        messages.update_marker(begun, at(30_000));
        assert!(events.is_accepting());
        let gap = events.gap(at(31_000), at(100_000)).unwrap().unwrap();
        assert_eq!(gap.from, at(28_000));
    }

    #[test]
    fn late_erasure_runs_once_and_reschedules_from_then() {
        let mut schedule = Schedule::new();
        let hours = |hours: u64| Duration::from_secs(hours * 60 * 60);
        assert!(schedule.is_due(hours(60)), "it slept over three of them");
        assert!(!schedule.is_due(hours(83)));
        assert!(schedule.is_due(hours(84)));
    }

    #[test]
    fn oldest_waiting_events_are_kept_and_the_others_counted() {
        let mut kept: Vec<usize> = (0..KEPT_MAX + 3).collect();
        assert_eq!(drop_excess(&mut kept, true), 3);
        assert_eq!(kept.last(), Some(&(KEPT_MAX - 1)));
        assert_eq!(drop_excess(&mut kept, false), KEPT_MAX as u64);
    }
}
