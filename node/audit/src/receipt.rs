//! The event in the receipt of a run: it has the hash of the run's statement, and is found by its time.
//!
//! The log has no index, but its times rarely decrease. So a search bisects the segments by their first lines, and reads on
//! from there. It can miss an event if the clock was set back.

use std::{collections::BTreeSet, path::Path};

use caxton_capabilities::{Digest, UnknownWord, vocabulary};

use crate::{Event, EventType, Line, ReadLogError, Reader, log::stamp, segment};

/// The field `format` of a statement.
pub const FORMAT: &str = "caxton-run/1";

/// The first line of a segment can be older than the lines before it: a summary of messages by up to three seconds.
const DISORDER_MS: i64 = 5_000;
/// The event follows the commit of the run's end within this time.
const COMMIT_MS_MAX: i64 = 60_000;
/// Lines that one search reads, whatever their times: some six segments.
const LINES_MAX: u64 = 1_000_000;

vocabulary!(
    /// When the hash of a statement entered the log. It is the action of its event.
    Recorded, "time of recording" {
        /// When the run ended.
        AtEnd = "run.end",
        /// When a receipt was exported, because no earlier event was found.
        AtExport = "run.export",
    }
);

impl Recorded {
    /// `None` unless the event records the statement with this hash.
    #[must_use]
    pub fn by(event: &Event, statement: Digest) -> Option<Self> {
        let has_hash = event.outcome.reason.as_ref()?.as_str() == statement.to_string();
        // SECURITY: callers choose the reasons of some other types.
        let is_of_run = event.event_type == EventType::RunEnded;
        event
            .action
            .as_str()
            .parse()
            .ok()
            .filter(|_| has_hash && is_of_run)
    }
}

/// The sequence and the event of the statement of a run that ended at `at_ms`, among the first `size` lines.
///
/// # Errors
/// The log cannot be read.
pub fn find(
    folder: &Path,
    size: u64,
    statement: Digest,
    at_ms: i64,
) -> Result<Option<(u64, Event)>, ReadLogError> {
    let from = segment_before(folder, size, at_ms.saturating_sub(DISORDER_MS))?;
    let until_ms = at_ms.saturating_add(COMMIT_MS_MAX);
    scan(folder, from..size, statement, Recorded::AtEnd, until_ms)
}

/// The same in a known range of lines, up to the first that is newer than `until_ms`.
///
/// # Errors
/// The log cannot be read.
pub fn scan(
    folder: &Path,
    lines: std::ops::Range<u64>,
    statement: Digest,
    recorded: Recorded,
    until_ms: i64,
) -> Result<Option<(u64, Event)>, ReadLogError> {
    let (mut reader, digits) = (Reader::open(folder, lines.start)?, statement.to_hex());
    let end = lines.end.min(reader.position().saturating_add(LINES_MAX));
    while let Some(record) = reader.next(end)? {
        let Line::Text(line) = &record.line else {
            continue;
        };
        if stamp(line).is_some_and(|stamp| stamp.at_ms > until_ms) {
            break;
        }
        if std::str::from_utf8(line).is_ok_and(|text| text.contains(&digits))
            && let Ok(event) = Event::from_line(line)
            && Recorded::by(&event, statement) == Some(recorded)
        {
            return Ok(Some((record.sequence, event)));
        }
    }
    Ok(None)
}

/// Removes from `lines` the events that the first `size` lines of the log have, searching from the time of the oldest.
///
/// # Errors
/// The log cannot be read.
pub fn retain_missing(
    folder: &Path,
    size: u64,
    lines: &mut BTreeSet<String>,
) -> Result<(), ReadLogError> {
    let times = lines.iter().filter_map(|line| stamp(line.as_bytes()));
    let Some(oldest_ms) = times.map(|stamp| stamp.at_ms).min() else {
        return Ok(());
    };
    let from = segment_before(folder, size, oldest_ms.saturating_sub(DISORDER_MS))?;
    let mut reader = Reader::open(folder, from)?;
    let end = size.min(reader.position().saturating_add(LINES_MAX));
    while !lines.is_empty()
        && let Some(record) = reader.next(end)?
    {
        if let Line::Text(line) = &record.line
            && let Ok(line) = std::str::from_utf8(line)
        {
            lines.remove(line);
        }
    }
    Ok(())
}

/// The first line of the last segment that begins before a time.
fn segment_before(folder: &Path, size: u64, before_ms: i64) -> Result<u64, ReadLogError> {
    let firsts = segment::list(folder).map_err(ReadLogError::Folder)?;
    let mut failure = None;
    let older = firsts.partition_point(|first| {
        match Reader::open(folder, *first).and_then(|mut reader| reader.next(size)) {
            // An erased line has no time, and is older than each event of a run that still has its text.
            Ok(record) => record.is_some_and(|record| {
                stamp(&record.line.to_bytes()).is_none_or(|stamp| stamp.at_ms < before_ms)
            }),
            Err(error) => {
                failure = Some(error);
                true
            }
        }
    });
    let first = firsts.get(older.saturating_sub(1)).copied().unwrap_or(0);
    failure.map_or(Ok(first), Err)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AuditKey, Ending, KeyKind, Log, Origin, Timestamp, log::disk::Disk};

    const HOUR_MS: i64 = 3_600_000;

    #[test]
    fn search_reads_only_the_segments_around_its_time() {
        let folder = tempfile::tempdir().unwrap();
        let origin: Origin = "caxton.test/node/node-1/audit".parse().unwrap();
        let key = AuditKey::from_seed(origin.as_str(), KeyKind::Log, &[7; 32]).unwrap();
        // Each batch is a segment.
        let (mut log, _) = Log::open_on(Disk::default(), folder.path(), &origin, key, 100).unwrap();
        for hour in 0..16_u8 {
            let at = Timestamp::from_millis(i64::from(hour) * HOUR_MS + 20);
            let event = |kind| {
                Event::new(at, kind, "acme/job", "run.end", "run:1")
                    .ended(Ending::Success, &Digest::of(&[hour]).to_string())
            };
            log.append(&[EventType::RunCancelled, EventType::RunEnded].map(event))
                .unwrap();
        }
        let sequence = |run: u8, hour: u8| {
            let found = find(
                folder.path(),
                32,
                Digest::of(&[run]),
                i64::from(hour) * HOUR_MS,
            );
            found.unwrap().map(|(sequence, _)| sequence)
        };
        for hour in 0..16 {
            assert_eq!(sequence(hour, hour), Some(u64::from(hour) * 2 + 1));
        }
        assert_eq!(
            scan(
                folder.path(),
                0..32,
                Digest::of(&[8]),
                Recorded::AtExport,
                i64::MAX
            )
            .unwrap(),
            None
        );
        assert_eq!(sequence(6, 8), None);
        assert_eq!(sequence(9, 8), None);
    }
}
