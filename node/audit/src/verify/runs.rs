//! Whether erased text matches the erasures that the log records.

use std::collections::BTreeMap;

use super::report::{Report, What};
use crate::{
    base::{Base, DELETED},
    event::{Event, EventType},
    log::{SEGMENT, Tally},
    segment::Line,
};

/// Runs whose tombstones were met before their event: two for each segment of a year at 1,000 events a second, and as many
/// again. About 150 MB.
const OPEN_RUNS_MAX: usize = 1 << 20;

/// Counts of erased lines whose event has not been read yet.
#[derive(Debug, Default)]
pub(crate) struct Runs {
    open: BTreeMap<u64, Tally>,
    /// The first line of the log.
    first: u64,
    /// The reason of the event that must record the deletion of the lines before it, until that was read.
    deletion: Option<String>,
    /// Reported only once.
    wrong: bool,
}

impl Runs {
    pub(crate) fn after(base: &Base, report: &mut Report) -> Self {
        report.deleted = base.first;
        Self {
            first: base.first,
            deletion: (base.first > 0).then(|| base.summary()),
            ..Self::default()
        }
    }

    /// Whether the reason of a retention event fits the tombstones that name it.
    fn is_matched(&mut self, said: &str, tally: Option<&Tally>) -> bool {
        if said.starts_with(DELETED) {
            self.deletion.take_if(|expected| expected == said);
            return tally.is_none();
        }
        let summary = tally.map(Tally::summary);
        match said.split_once(SEGMENT) {
            Some((_, segment)) if segment.parse().is_ok_and(|first: u64| first < self.first) => {
                tally.is_none()
            }
            Some((said, _)) => summary.as_deref() == Some(said),
            // An event of version 0.1 covers all segments, so a part of its tombstones may be deleted.
            None => self.first > 0 || summary.as_deref() == Some(said),
        }
    }

    pub(crate) fn line(&mut self, sequence: u64, line: &Line, report: &mut Report) {
        match line {
            Line::Erased { leaf, run } => {
                report.erased += 1;
                let known = self.open.len() < OPEN_RUNS_MAX || self.open.contains_key(run);
                if *run <= sequence || !known {
                    self.wrong(sequence, report);
                } else {
                    self.open.entry(*run).or_default().add(sequence, leaf);
                }
            }
            Line::Text(bytes) => {
                // Only a retention event contains this text; parsing each event costs more than all the rest.
                let told = self.open.remove(&sequence);
                if told.is_none() && !contains(bytes, EventType::AuditRetention.as_str().as_bytes())
                {
                    return;
                }
                let event = Event::from_line(bytes).ok();
                let event = event.filter(|event| event.event_type == EventType::AuditRetention);
                let words = event.and_then(|event| event.outcome.reason);
                let said = words.as_ref().map(|words| words.as_str());
                if !said.map_or(told.is_none(), |said| self.is_matched(said, told.as_ref())) {
                    self.wrong(sequence, report);
                }
            }
        }
    }

    /// No line is left; the events of runs from `unread` on were not read.
    pub(crate) fn end(&mut self, unread: Option<u64>, report: &mut Report) {
        let told = |run: &u64| unread.is_none_or(|unread| *run < unread);
        if let Some(run) = self.open.keys().copied().find(told) {
            self.wrong(run, report);
        }
        if self.deletion.is_some() {
            let detail = "no retention event records that the lines before this one were deleted";
            report.add(What::Deleted, Some(self.first), detail);
        }
    }

    fn wrong(&mut self, sequence: u64, report: &mut Report) {
        if !self.wrong {
            self.wrong = true;
            let detail = "the erased text does not match any retention event; if erasing was interrupted, opening the log completes it";
            report.add(What::Erased, Some(sequence), detail);
        }
    }
}

fn contains(bytes: &[u8], word: &[u8]) -> bool {
    bytes.windows(word.len()).any(|window| window == word)
}
