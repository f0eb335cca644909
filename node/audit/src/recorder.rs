//! A log that recovers: it is reopened after a failed flush, and repeated denials are counted.
//!
//! Repairs and counts stay here until they are written to the log. It starts no thread and reads no clock:
//! the caller collects batches and provides the time.

use std::{collections::VecDeque, error::Error, fmt};

use crate::{
    checkpoint::SignedCheckpoint,
    event::{Ending, Event, EventType, Timestamp},
    flood::Flood,
    log::{AppendError, ExpireError, Log, Opened, Repair, Request},
    reader::Reader,
};

/// Repairs that wait to be written: if a disk keeps failing, only the last ones are recorded.
const PENDING_MAX: usize = 16;
/// Counts that are written in one batch: there may be as many as there are sources.
const COUNTS_MAX: usize = 200;

/// Why a log cannot be opened, as reported by the caller's function.
pub type Reason = Box<dyn Error + Send + Sync>;

const DAY_MS: i64 = 24 * 60 * 60 * 1_000;

/// Whether text may be erased by this clock: since this start it must not have moved further ahead of the
/// newest earlier event than the uptime explains, plus a day.
///
/// Question: a clock that is a year ahead would erase a year of text for good. Choice: a node that was off
/// for longer than a day, or whose clock jumped, erases nothing until it is restarted; by then the log has
/// events by that clock. Price: a clock that is wrong over two starts is trusted.
#[must_use]
pub fn may_erase(newest_before_start: Timestamp, uptime_ms: i64, now: Timestamp) -> bool {
    let ahead_ms = now.as_millis() - newest_before_start.as_millis();
    ahead_ms <= uptime_ms.max(0).saturating_add(DAY_MS)
}

/// Reopens a log.
pub type Reopen = Box<dyn FnMut() -> Result<(Log, Opened), Reason> + Send>;

/// Events were not acknowledged.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The log cannot be reopened.
    #[error("the audit log cannot be opened")]
    Open(#[source] Reason),
    /// It did not take them.
    #[error("the audit log could not be written")]
    Append(#[from] AppendError),
}

/// A log, and the events that are still to be written to it.
pub struct Recorder {
    node: String,
    reopen: Reopen,
    /// `None` after a failed flush, until the log is reopened.
    log: Option<Log>,
    flood: Flood,
    pending: VecDeque<Event>,
    /// The time of the newest event from before this start.
    newest: Timestamp,
}

impl fmt::Debug for Recorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recorder")
            .field("log", &self.log)
            .field("pending", &self.pending.len())
            .finish_non_exhaustive()
    }
}

impl Recorder {
    /// Continues a log that was just opened by the node of that name. Repairs on opening are written with the
    /// first event. Denials of one source within `window_ms` are counted.
    #[must_use]
    pub fn new(
        node: &str,
        log: Log,
        opened: &Opened,
        now: Timestamp,
        window_ms: i64,
        reopen: Reopen,
    ) -> Self {
        let newest = newest(&log, now);
        let mut made = Self {
            newest,
            node: node.to_owned(),
            reopen,
            log: Some(log),
            flood: Flood::new(window_ms),
            pending: VecDeque::new(),
        };
        made.note(opened, now);
        made
    }

    /// Whether an event is to be written; one of a flood is counted.
    pub fn admit(&mut self, event: &Event) -> bool {
        self.flood.admit(event)
    }

    /// Writes events as one batch, after any pending repairs.
    ///
    /// # Errors
    /// The events are not acknowledged. Denials among them are counted and reported later.
    pub fn write(&mut self, now: Timestamp, events: &[Event]) -> Result<(), RecordError> {
        if events.is_empty() {
            return Ok(());
        }
        let written = self.append(now, events);
        if written.is_err() {
            self.count_unwritten(events);
        }
        written
    }

    /// Counts denials that were admitted and are not written, to report them later.
    pub fn count_unwritten(&mut self, events: &[Event]) {
        for event in events {
            self.flood.unwritten(event);
        }
    }

    /// Writes the counts of windows that ended before `until`.
    ///
    /// # Errors
    /// When the log could not be written: the counts are kept.
    pub fn tell_counts(&mut self, now: Timestamp, until: Timestamp) -> Result<(), RecordError> {
        loop {
            let mut counts = self.flood.summaries(until, &self.node, COUNTS_MAX);
            if counts.is_empty() {
                return Ok(());
            }
            for event in &mut counts {
                event.timestamp = now;
            }
            self.append(now, &counts)?;
            self.flood.told();
        }
    }

    /// Does what the upkeep of the log needs of it.
    ///
    /// # Errors
    /// As [`Log::serve`], or the log cannot be opened.
    pub fn serve(&mut self, now: Timestamp, request: Request) -> Result<u64, ExpireError> {
        let served = self
            .open(now)
            .map_err(std::io::Error::other)?
            .serve(request);
        if matches!(
            served,
            Err(ExpireError::Event(
                AppendError::Unknown(_) | AppendError::Poisoned
            ))
        ) {
            self.log = None;
        }
        served
    }

    /// [`Log::open_segment`]; `None` while the log is not open.
    #[must_use]
    pub fn open_segment(&self) -> Option<u64> {
        self.log.as_ref().map(Log::open_segment)
    }

    /// The time of the newest event from before this start; the time of the start if there was none.
    #[must_use]
    pub fn newest_before_start(&self) -> Timestamp {
        self.newest
    }

    /// The newest checkpoint; `None` while the log is not open.
    #[must_use]
    pub fn checkpoint(&self) -> Option<&SignedCheckpoint> {
        self.log.as_ref().map(Log::checkpoint)
    }

    fn append(&mut self, now: Timestamp, events: &[Event]) -> Result<(), RecordError> {
        self.open(now)?;
        let batch: Vec<Event>;
        let events = if self.pending.is_empty() {
            events
        } else {
            batch = self.pending.iter().chain(events).cloned().collect();
            batch.as_slice()
        };
        match self.open(now)?.append(events) {
            Ok(_appended) => {
                self.pending.clear();
                Ok(())
            }
            Err(error) => {
                if matches!(error, AppendError::Unknown(_) | AppendError::Poisoned) {
                    self.log = None;
                }
                Err(error.into())
            }
        }
    }

    fn open(&mut self, now: Timestamp) -> Result<&mut Log, RecordError> {
        let log = match self.log.take() {
            Some(log) => log,
            None => {
                let (log, opened) = (self.reopen)().map_err(RecordError::Open)?;
                self.note(&opened, now);
                log
            }
        };
        Ok(self.log.insert(log))
    }

    /// Keeps the repairs on opening until they are written.
    fn note(&mut self, opened: &Opened, now: Timestamp) {
        let Some(repair) = &opened.repair else { return };
        if self.pending.len() == PENDING_MAX {
            self.pending.pop_front();
        }
        let kind = EventType::AuditRepaired;
        let event = Event::new(now, kind, &self.node, "repair", "audit");
        self.pending
            .push_back(event.ended(Ending::Success, &repair.to_string()));
    }
}

/// The time of the newest event. Of a log without one it is `now`, since there is nothing to erase; where it cannot be read it is
/// the beginning of time, so that nothing is erased.
fn newest(log: &Log, now: Timestamp) -> Timestamp {
    let Some(last) = log.size().checked_sub(1) else {
        return now;
    };
    let record = Reader::open(log.folder(), last).and_then(|mut reader| reader.next(log.size()));
    let event = record
        .ok()
        .flatten()
        .and_then(|record| Event::from_line(&record.line.to_bytes()).ok());
    event.map_or(Timestamp::from_millis(0), |event| event.timestamp)
}

impl fmt::Display for Repair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Removed { bytes, kept_as } => write!(
                f,
                "removed {bytes} bytes that were never acknowledged; kept in {}",
                kept_as.display()
            ),
            Self::Completed { lines } => {
                write!(f, "completed the checkpoint over the last {lines} events")
            }
            Self::Tree => f.write_str("rebuilt the tree from the events"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path, sync::Arc};

    use super::*;
    use crate::{
        AuditKey, KeyKind, Origin, SEGMENT_BYTES,
        log::{
            disk::{Call, Disk},
            tests::Faults,
        },
    };

    fn at(ms: i64) -> Timestamp {
        Timestamp::from_millis(ms)
    }

    fn open(folder: &Path, disk: Disk) -> Result<(Log, Opened), Reason> {
        let origin: Origin = "caxton.test/node/node-1/audit".parse()?;
        let key = AuditKey::from_seed(origin.as_str(), KeyKind::Log, &[7; 32])?;
        Ok(Log::open_on(disk, folder, &origin, key, SEGMENT_BYTES)?)
    }

    /// A recorder whose disk fails one call of this kind after `left` of them.
    fn recorder(folder: &Path, left: i64, kind: Call) -> Recorder {
        open(folder, Disk::default()).unwrap();
        let faults = Some(Faults::after(left, Some(kind), false));
        let (log, opened) = open(folder, Disk { faults }).unwrap();
        let folder = folder.to_owned();
        let reopen = Box::new(move || {
            // A test takes the folder away for a while.
            fs::metadata(folder.join("checkpoints"))?;
            open(&folder, Disk::default())
        });
        Recorder::new("node-1", log, &opened, at(0), 1_000, reopen)
    }

    fn refusal(ms: i64) -> Event {
        let kind = EventType::AuthorizationDeny;
        Event::new(at(ms), kind, "eve", "deploy", "acme/a").ended(Ending::Denied, "no rule")
    }

    /// The events of the log, as types and reasons.
    fn told(folder: &Path) -> Vec<String> {
        let (log, _) = open(folder, Disk::default()).unwrap();
        let mut reader = Reader::open(folder, 0).unwrap();
        let mut told = Vec::new();
        while let Some(record) = reader.next(log.size()).unwrap() {
            let event = Event::from_line(&record.line.to_bytes()).unwrap();
            let reason = event.outcome.reason.map(|reason| reason.to_string());
            told.push(format!(
                "{} {}",
                event.event_type,
                reason.unwrap_or_default()
            ));
        }
        told
    }

    #[test]
    fn suppressed_counts_are_kept_until_they_are_written() {
        let folder = tempfile::tempdir().unwrap();
        // The first batch has two flushes, of lines and of their checkpoint; the third call is the summary's.
        let mut recorder = recorder(folder.path(), 2, Call::Sync);
        for _ in 0..10 {
            if recorder.admit(&refusal(0)) {
                recorder.write(at(0), &[refusal(0)]).unwrap();
            }
        }
        assert!(recorder.tell_counts(at(1_000), at(1_000)).is_err());
        assert!(
            !recorder.admit(&refusal(1_001)),
            "the window goes on until it is told"
        );
        recorder.tell_counts(at(1_100), at(1_100)).unwrap();
        assert!(recorder.admit(&refusal(1_200)), "and then a new one begins");
        drop(recorder);
        let told = told(folder.path()).join("\n");
        assert!(told.contains("suppressed 10 more of"), "{told}");
        assert_eq!(told.matches("audit_suppressed").count(), 1, "{told}");
    }

    #[test]
    fn denials_that_could_not_be_written_are_counted() {
        let folder = tempfile::tempdir().unwrap();
        let mut recorder = recorder(folder.path(), 0, Call::Write);
        assert!(recorder.admit(&refusal(0)));
        assert!(recorder.write(at(0), &[refusal(0)]).is_err());
        recorder.tell_counts(at(1_000), at(1_000)).unwrap();
        drop(recorder);
        let told = told(folder.path()).join("\n");
        assert!(told.contains("suppressed 1 more of"), "{told}");
    }

    #[test]
    fn repairs_on_reopening_are_logged_before_later_events() {
        let folder = tempfile::tempdir().unwrap();
        let mut recorder = recorder(folder.path(), 0, Call::Sync);
        let started = || Event::new(at(0), EventType::NodeStarted, "node-1", "start", "node");
        assert!(matches!(
            recorder.write(at(0), &[started()]),
            Err(RecordError::Append(AppendError::Unknown(_)))
        ));
        // While it cannot be opened, nothing is acknowledged.
        let (here, away) = (
            folder.path().join("checkpoints"),
            folder.path().join("away"),
        );
        fs::rename(&here, &away).unwrap();
        assert!(matches!(
            recorder.write(at(1), &[started()]),
            Err(RecordError::Open(_))
        ));
        fs::rename(&away, &here).unwrap();
        recorder.write(at(2), &[started()]).unwrap();
        drop(recorder);
        let told = told(folder.path());
        assert_eq!(told.len(), 2, "{told:?}");
        assert!(
            told[0].starts_with("administration.audit_repaired ") && told[0].contains("removed"),
            "{told:?}"
        );
        assert_eq!(told[1], "administration.node_started ");
    }

    #[test]
    fn text_is_erased_only_when_log_and_uptime_confirm_the_clock() {
        let check = |newest_days: i64, uptime_days: i64, now_days: i64| {
            let at_day = |days: i64| at(days * DAY_MS);
            may_erase(at_day(newest_days), uptime_days * DAY_MS, at_day(now_days))
        };
        assert!(check(100, 0, 100), "just restarted");
        assert!(check(100, 30, 130), "up for a month");
        assert!(check(100, 30, 131), "and off for a day before");
        assert!(check(100, 0, 90), "a clock that is behind erases less");
        assert!(!check(100, 0, 102), "off for two days, or a clock ahead");
        assert!(!check(100, 30, 495), "a clock that jumped by a year");
        assert!(!check(100, -5, 102), "no uptime is below nothing");
    }

    #[test]
    fn clock_a_year_ahead_erases_nothing_at_the_first_start() {
        let folder = tempfile::tempdir().unwrap();
        let started = |ms| Event::new(at(ms), EventType::AgentDeployed, "ada", "deploy", "acme/a");
        let begin = |now: i64| {
            let (log, opened) = open(folder.path(), Disk::default()).unwrap();
            let reopen: Reopen = Box::new(|| Err("not asked".into()));
            Recorder::new("node-1", log, &opened, at(now), 1_000, reopen)
        };
        let mut recorder = begin(0);
        recorder.write(at(0), &[started(0)]).unwrap();
        drop(recorder);
        let year = 365 * DAY_MS;
        let mut recorder = begin(year);
        recorder.write(at(year), &[started(year)]).unwrap();
        assert!(!may_erase(recorder.newest_before_start(), 0, at(year)));
        drop(recorder);
        // The next start has an event by that clock before it.
        assert!(may_erase(begin(year).newest_before_start(), 0, at(year)));
    }

    #[test]
    fn repairs_are_logged_once_the_log_is_writable() {
        let folder = tempfile::tempdir().unwrap();
        let faults = Faults::after(0, Some(Call::Write), false);
        let (log, _) = {
            open(folder.path(), Disk::default()).unwrap();
            let faults = Some(Arc::clone(&faults));
            open(folder.path(), Disk { faults }).unwrap()
        };
        let opened = Opened {
            created: false,
            repair: Some(Repair::Tree),
        };
        let reopen: Reopen = Box::new(|| Err("not asked".into()));
        let mut recorder = Recorder::new("node-1", log, &opened, at(0), 1_000, reopen);
        let started = Event::new(at(0), EventType::NodeStarted, "node-1", "start", "node");
        assert!(
            recorder
                .write(at(0), std::slice::from_ref(&started))
                .is_err()
        );
        recorder
            .write(at(1), std::slice::from_ref(&started))
            .unwrap();
        recorder.write(at(2), &[started]).unwrap();
        drop(recorder);
        let told = told(folder.path()).join("\n");
        assert_eq!(told.matches("audit_repaired").count(), 1, "{told}");
    }
}
