//! Events of permitted messages that are written after the message is accepted, as `audit.messages` can demand.
//!
//! Question: a flush before each message costs thirty times the message. Choice: the events wait here for 20 ms and are
//! then written in one batch. Price: a crash loses those that still wait. So a marker file exists as long as
//! messages are accepted in this way, and a node that finds one when it starts records for which time events may be
//! missing. The marker is written once and not for each message: every event that waits is written before or together
//! with any event that enters the log after it, so the newest event in the log shows up to when nothing is missing.
//!
//! When the log cannot be written or too many events wait, a message waits for its own event, like any other action.
//!
//! Events of what the node has done or seen without a request wait in the same queue, without the marker.

use std::{
    borrow::Cow,
    collections::VecDeque,
    fmt, fs, io,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use caxton_audit::{
    BATCH_BYTES_MAX, Context, DETAILS_BYTES_MAX, Event, LINE_BYTES_MAX, Text, Timestamp,
};
use caxton_files::{FileError, durable};

use super::summaries::Summaries;

/// The longest line of an event that may wait.
pub(super) const EVENT_BYTES_MAX: usize = 1_664;
/// Queued events that no request waits for: three for each session of a full gateway, about 50 MiB. Their sources are
/// bounded by what exists, and new requests wait behind them, so only a log that stays unwritable reaches this.
const UNAWAITED_MAX: usize = 65_536;
/// What a summary adds to a line: a count and a hash.
const SUMMARY_BYTES_MAX: usize = 96;
/// The most that a line has besides its texts and the quotation marks around them.
const FRAME_BYTES_MAX: usize = 464;
/// Repairs that the recorder may add to a batch.
const REPAIRS_MAX: usize = 16;
/// The marker in the data folder, with the time since which messages are accepted before their events are on disk.
const MARKER: &str = "audit.background";
/// An event has the time of its request, and enters the queue or the log a little later: a summary up to two seconds.
const DELAY_MS: i64 = 3_000;

/// How many of these events fit into a batch with `others` events of any length.
pub(super) const fn batch_max(others: usize) -> usize {
    let reserved = (others + REPAIRS_MAX) * LINE_BYTES_MAX;
    BATCH_BYTES_MAX.saturating_sub(reserved) / EVENT_BYTES_MAX
}

/// Whether an event fits into its share of a batch, which ids of entities can exceed. Most events need not be encoded for that.
fn fits(event: &Event) -> bool {
    let room = EVENT_BYTES_MAX - SUMMARY_BYTES_MAX;
    bytes_max(event) < room || event.to_line().len() < room
}

/// A bound of the length of an event's line.
fn bytes_max(event: &Event) -> usize {
    // JSON needs at most two bytes for each.
    fn bytes<'a, const MAX: usize>(texts: impl IntoIterator<Item = &'a Text<MAX>>) -> usize {
        let quoted = |text: &Text<MAX>| 2 * text.as_str().len() + "\"\",".len();
        texts.into_iter().map(quoted).sum()
    }
    let Context {
        node,
        address,
        credential_id,
        trace_id,
        tenant,
        rule,
        chain,
        user_agent,
        certificate_fingerprint,
        request,
    } = &event.context;
    let texts = [
        bytes([&event.actor]),
        bytes([&event.action]),
        bytes([&event.resource]),
        bytes(&event.outcome.reason),
        bytes(node.iter().chain(address).chain(credential_id)),
        bytes(trace_id.iter().chain(tenant).chain(certificate_fingerprint)),
        bytes(rule),
        bytes(chain.as_slice()),
        bytes(user_agent),
        bytes(request),
        (event.details.as_ref()).map_or(0, |_| DETAILS_BYTES_MAX + "\"details\":,".len()),
    ];
    FRAME_BYTES_MAX + texts.iter().sum::<usize>()
}

/// The queue of these events, and the marker of their existence.
#[derive(Debug)]
pub(super) struct MessageEvents {
    marker: PathBuf,
    queue: Mutex<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    events: VecDeque<Event>,
    summaries: Summaries,
    /// Whether the marker is on disk and the log is open.
    is_accepting: bool,
}

/// The time for which events of messages may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Gap {
    pub(super) from: Timestamp,
    pub(super) to: Timestamp,
    /// Set if the clock was set back: events with times after this one, by the former clock, may be missing too.
    pub(super) ahead_from: Option<Timestamp>,
}

impl Gap {
    /// Its length, rounded up.
    pub(super) fn seconds(&self) -> u64 {
        let ms = self.to.as_millis() - self.from.as_millis();
        u64::try_from(ms).unwrap_or(0).div_ceil(1_000)
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            from,
            to,
            ahead_from,
        } = self;
        write!(
            f,
            "events of permitted messages may be missing from {from} to {to}"
        )?;
        match ahead_from {
            Some(ahead) => write!(
                f,
                "; the clock was set back, so events after {ahead} may be missing too"
            ),
            None => Ok(()),
        }
    }
}

impl MessageEvents {
    /// An empty queue, which accepts nothing yet.
    pub(super) fn new(data: &Path) -> Self {
        Self {
            marker: data.join(MARKER),
            queue: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an event. Returns whether it is the first that waits, so that the writer must be woken.
    ///
    /// # Errors
    /// The event itself, if it must be written before its message is accepted.
    pub(super) fn push(&self, event: Event) -> Result<bool, Box<Event>> {
        if !fits(&event) {
            return Err(Box::new(event));
        }
        let mut queue = self.lock();
        if !queue.is_accepting || queue.events.len() >= super::WAITING_MAX {
            drop(queue);
            return Err(Box::new(event));
        }
        queue.events.push_back(event);
        Ok(queue.events.len() == 1)
    }

    /// The same for the event of something that has happened already.
    ///
    /// # Errors
    /// The event itself, if it is too long or too many wait.
    pub(super) fn push_unawaited(&self, event: Event) -> Result<bool, Box<Event>> {
        let is_short = fits(&event);
        let mut queue = self.lock();
        if !is_short || queue.events.len() >= UNAWAITED_MAX {
            return Err(Box::new(event));
        }
        queue.events.push_back(event);
        Ok(queue.events.len() == 1)
    }

    /// Counts an event in the summary of its second.
    ///
    /// # Errors
    /// The event itself, if it cannot wait.
    pub(super) fn summarize(&self, event: Event) -> Result<(), Box<Event>> {
        if !fits(&event) {
            return Err(Box::new(event));
        }
        let mut queue = self.lock();
        if !queue.is_accepting || queue.events.len() + queue.summaries.len() >= super::WAITING_MAX {
            return Err(Box::new(event));
        }
        queue.summaries.add(event);
        Ok(())
    }

    /// Queues the summaries whose second has ended.
    pub(super) fn end_summaries(&self, now: Timestamp) {
        let Queue {
            events, summaries, ..
        } = &mut *self.lock();
        events.extend(summaries.take_ended(now.as_millis()));
    }

    /// Whether events may wait here.
    pub(super) fn is_accepting(&self) -> bool {
        self.lock().is_accepting
    }

    /// The number of waiting events.
    pub(super) fn len(&self) -> usize {
        self.lock().events.len()
    }

    /// Removes the oldest events.
    pub(super) fn take(&self, count: usize) -> Vec<Event> {
        let mut queue = self.lock();
        let count = count.min(queue.events.len());
        queue.events.drain(..count).collect()
    }

    /// Returns events that could not be written to their place.
    pub(super) fn put_back(&self, events: Vec<Event>) {
        let mut queue = self.lock();
        for event in events.into_iter().rev() {
            queue.events.push_front(event);
        }
    }

    /// Writes the marker, and accepts events from then on.
    ///
    /// # Errors
    /// The marker cannot be written. Nothing is accepted.
    pub(super) fn open(&self, now: Timestamp) -> Result<(), FileError> {
        durable::write(&self.marker, format!("{now}\n").as_bytes(), 0o600)?;
        self.lock().is_accepting = true;
        Ok(())
    }

    /// Accepts nothing more. Waiting events stay.
    pub(super) fn close(&self) {
        self.lock().is_accepting = false;
    }

    /// As [`Self::close`], but only if no event waits. Returns whether it is closed.
    pub(super) fn close_if_empty(&self) -> bool {
        let mut queue = self.lock();
        if queue.events.is_empty() && queue.summaries.len() == 0 {
            queue.is_accepting = false;
        }
        !queue.is_accepting
    }

    /// Removes the marker. Call this only when all events are written.
    ///
    /// # Errors
    /// The marker cannot be removed, so the next start records a gap.
    pub(super) fn remove_marker(&self) -> Result<(), FileError> {
        match fs::remove_file(&self.marker) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(durable::at(&self.marker)(error))
            }
            Ok(()) | Err(_) => durable::sync_folder(&durable::parent(&self.marker)),
        }
    }

    /// The time for which a crash may have lost events; none after a clean stop. `newest` is the time of the newest
    /// event in the log.
    ///
    /// # Errors
    /// The marker cannot be read.
    pub(super) fn gap(&self, newest: Timestamp, now: Timestamp) -> Result<Option<Gap>, FileError> {
        let marked = match fs::read(&self.marker) {
            Ok(marked) => marked,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(durable::at(&self.marker)(error)),
        };
        let since = String::from_utf8_lossy(&marked);
        // A damaged marker proves the crash, too; then the log is the only source.
        let since = Timestamp::try_from(Cow::Borrowed(since.trim_end()));
        let since = since.unwrap_or(Timestamp::from_millis(0));
        let complete = since.max(newest);
        let before = |at: Timestamp| Timestamp::from_millis(at.as_millis() - DELAY_MS);
        let is_set_back = complete > now;
        Ok(Some(Gap {
            from: before(if is_set_back {
                newest.min(now)
            } else {
                complete
            }),
            to: now,
            ahead_from: is_set_back.then(|| before(complete)),
        }))
    }
}

#[cfg(test)]
mod tests {
    use caxton_audit::{BATCH_EVENTS_MAX, Ending, EventType, Severity};
    use caxton_capabilities::Reason;

    use super::*;

    fn at(ms: i64) -> Timestamp {
        Timestamp::from_millis(ms)
    }

    fn event(ms: i64) -> Event {
        let kind = EventType::AuthorizationAllow;
        Event::new(at(ms), kind, "operator:ada", "send", "acme/one")
    }

    #[test]
    fn message_events_wait_only_while_a_marker_is_on_disk() {
        let data = tempfile::tempdir().unwrap();
        let events = MessageEvents::new(data.path());
        assert_eq!(*events.push(event(1)).unwrap_err(), event(1));
        assert_eq!(events.gap(at(0), at(9)).unwrap(), None);
        events.open(at(5)).unwrap();
        assert!(events.push(event(6)).unwrap(), "the writer must be woken");
        assert!(!events.push(event(7)).unwrap());
        assert!(!events.close_if_empty());
        events.close();
        assert!(events.push(event(8)).is_err());
        assert!(events.gap(at(0), at(9)).unwrap().is_some());
        assert_eq!(events.take(9), [event(6), event(7)]);
        assert!(events.close_if_empty());
        events.remove_marker().unwrap();
        events.remove_marker().unwrap();
        assert_eq!(events.gap(at(0), at(9)).unwrap(), None);
    }

    #[test]
    fn unwritten_message_events_keep_their_order() {
        let data = tempfile::tempdir().unwrap();
        let events = MessageEvents::new(data.path());
        events.open(at(0)).unwrap();
        for ms in 0..5 {
            events.push(event(ms)).unwrap();
        }
        let taken = events.take(3);
        events.push(event(5)).unwrap();
        events.put_back(taken);
        assert_eq!(events.take(9), [0, 1, 2, 3, 4, 5].map(event));
    }

    #[test]
    fn message_events_fit_into_a_batch_with_200_others() {
        let mut longest = event(0);
        let name = "n".repeat(64);
        longest.actor = Text::escape(&format!("operator:{name}"));
        longest.context.request = Some(Text::escape("POST /api/v1/messages"));
        longest.resource = Text::escape(&format!("{name}/{name}"));
        longest.context.node = Some(Text::escape(&name));
        longest.context.address = Some(Text::escape(&"f".repeat(45)));
        longest.context.credential_id = Some(Text::escape(&"c".repeat(128)));
        longest.context.trace_id = Some(Text::escape(&"0".repeat(32)));
        longest.context.tenant = Some(Text::escape(&name));
        // JSON needs two bytes for each quotation mark.
        longest.context.rule = Some(Text::escape(&"\"".repeat(256)));
        assert!(longest.to_line().len() < EVENT_BYTES_MAX);
        assert!(batch_max(200) >= 360);
        assert!(batch_max(0) + REPAIRS_MAX <= BATCH_EVENTS_MAX);
        assert_eq!(batch_max(usize::MAX / LINE_BYTES_MAX - REPAIRS_MAX), 0);
    }

    #[test]
    fn bound_of_a_line_holds_with_every_field() {
        fn some<const MAX: usize>() -> Option<Text<MAX>> {
            Some(Text::escape("\""))
        }
        let mut full = Event::new(at(0), EventType::AuthorizationAllow, "", "", "")
            .ended(Ending::Success, "\"");
        full.severity = Severity::Critical;
        full.outcome.count = Some(u64::MAX);
        full.context = Context {
            node: some(),
            address: some(),
            credential_id: some(),
            trace_id: some(),
            tenant: some(),
            rule: some(),
            chain: Vec::from_iter(some()).try_into().unwrap(),
            user_agent: some(),
            certificate_fingerprint: some(),
            request: some(),
        };
        for kind in EventType::ALL {
            for reason in Reason::ALL {
                (full.event_type, full.outcome.reason_code) = (*kind, Some(*reason));
                assert!(full.to_line().len() <= bytes_max(&full), "{full:?}");
            }
        }
    }

    #[test]
    fn event_that_would_overfill_a_batch_does_not_wait() {
        let data = tempfile::tempdir().unwrap();
        let events = MessageEvents::new(data.path());
        events.open(at(0)).unwrap();
        for (character, waits) in [("a", true), ("\\", false)] {
            let entity = format!("acme/one/{}", character.repeat(256));
            let mut event = event(0);
            (event.actor, event.resource) = (Text::escape(&entity), Text::escape(&entity));
            assert_eq!(events.summarize(event.clone()).is_ok(), waits);
            assert_eq!(events.push(event).is_ok(), waits);
        }
    }

    #[test]
    fn number_of_waiting_message_events_is_bounded() {
        let data = tempfile::tempdir().unwrap();
        let events = MessageEvents::new(data.path());
        events.open(at(0)).unwrap();
        let accepted = (0..10_000).filter(|ms| events.push(event(*ms)).is_ok());
        assert_eq!(accepted.count(), 4_096);
    }

    #[test]
    fn gap_begins_with_the_newest_event_or_the_marker() {
        let data = tempfile::tempdir().unwrap();
        let events = MessageEvents::new(data.path());
        events.open(at(50_000)).unwrap();
        let from = |newest, now| {
            let gap = events.gap(at(newest), at(now)).unwrap().unwrap();
            assert_eq!(gap.to, at(now));
            gap.from.as_millis()
        };
        assert_eq!(from(20_000, 90_000), 47_000);
        assert_eq!(from(70_000, 90_000), 67_000);
        fs::write(data.path().join(MARKER), "no time").unwrap();
        assert_eq!(from(70_000, 90_000), 67_000);
    }

    #[test]
    fn gap_names_the_times_of_both_clocks_after_the_clock_was_set_back() {
        let data = tempfile::tempdir().unwrap();
        let events = MessageEvents::new(data.path());
        events.open(at(50_000)).unwrap();
        let gap = |newest, now| events.gap(at(newest), at(now)).unwrap().unwrap();
        assert_eq!(gap(70_000, 90_000).ahead_from, None);
        assert_eq!(gap(70_000, 90_001).seconds(), 24);
        let times = |gap: Gap| (gap.from, gap.to, gap.ahead_from);
        // The node crashed by the former clock.
        assert_eq!(
            times(gap(70_000, 60_000)),
            (at(57_000), at(60_000), Some(at(67_000)))
        );
        // It ran on after the clock was set back.
        assert_eq!(
            times(gap(20_000, 30_000)),
            (at(17_000), at(30_000), Some(at(47_000)))
        );
        let text = gap(70_000, 60_000).to_string();
        let end = format!("events after {} may be missing too", at(67_000));
        assert!(text.ends_with(&end), "{text}");
    }
}
