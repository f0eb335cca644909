//! Reads and verifies segments: all that the log needs when it is opened, and the records of one group later.

use std::{collections::BTreeMap, io};

use caxton_files::encryption::damaged_at;

use super::{
    Disk, GroupId, GroupLog, LogError,
    batch::{Found, Stored, find, find_authenticated},
    tail::{Highest, Tails, cut, note},
    writer::{Segment, is_needed},
};

/// Why segments cannot be used.
#[derive(Debug)]
pub(super) enum SegmentsError {
    /// The segments cannot be listed.
    List(io::Error),
    /// The disk reports an error.
    Io(u64, io::Error),
    /// A segment is damaged at this byte.
    Damaged(u64, u64),
    /// A segment that the log needs does not exist.
    Missing(u64),
}

/// What a log contains when it is opened.
pub(super) struct Opened {
    pub(super) tails: Tails,
    /// The segments with entries that the log needs.
    pub(super) segments: Vec<Segment>,
    /// Segments whose entries are all purged. They can be deleted when a newer segment says so.
    pub(super) unneeded: Vec<u64>,
    /// Segments that are not part of the log: prepared, void, or removed from it.
    pub(super) void: Vec<u64>,
    /// The number of the next segment.
    pub(super) next: u64,
}

/// The content of a segment.
struct Content {
    bytes: Vec<u8>,
    is_authenticated: bool,
}

impl Content {
    fn read(disk: &dyn Disk, number: u64) -> Result<Self, SegmentsError> {
        let failed = |error| match damaged_at(&error) {
            Some(at) => SegmentsError::Damaged(number, at),
            None => SegmentsError::Io(number, error),
        };
        Ok(Self {
            is_authenticated: disk.is_authenticated(number).map_err(failed)?,
            bytes: disk.read(number).map_err(failed)?,
        })
    }

    fn find(&self, number: u64, position: u64) -> Found<'_> {
        if self.is_authenticated {
            find_authenticated(&self.bytes, number, position)
        } else {
            find(&self.bytes, number, position)
        }
    }
}

/// The bounds of a verified segment.
struct Scanned {
    /// Where the last batch starts.
    last: u64,
    /// Where it ends.
    end: u64,
}

/// Reads the batches of a segment up to `end`, or up to the last complete one. Returns the damaged byte as an error.
fn scan(
    content: &Content,
    number: u64,
    end: Option<u64>,
    mut visit: impl FnMut(Stored<'_>),
) -> Result<Scanned, u64> {
    let mut scanned = Scanned { last: 0, end: 0 };
    while end.is_none_or(|end| scanned.end < end) {
        match content.find(number, scanned.end) {
            Found::Batch(records, next) => {
                for record in records {
                    match record {
                        Stored::Size(size) if size != content.bytes.len() as u64 => {
                            return Err(size.min(content.bytes.len() as u64));
                        }
                        _ => visit(record),
                    }
                }
                scanned = Scanned {
                    last: scanned.end,
                    end: next,
                };
            }
            Found::End if end.is_none() => break,
            Found::End | Found::Damage => return Err(scanned.end),
        }
    }
    if end.is_none_or(|end| scanned.end == end) {
        Ok(scanned)
    } else {
        Err(scanned.last)
    }
}

/// Follows the records of the last of these segments.
fn follow(tails: &mut Tails, segments: &mut [Segment], record: Stored<'_>) {
    if let Some(group) = record.group() {
        tails.entry(group).or_default().apply(record);
    }
    match record {
        Stored::Entry(group, index, _) => {
            if let Some(segment) = segments.last_mut() {
                note(&mut segment.highest, group, index);
            }
        }
        Stored::Truncate(group, from) | Stored::Next(group, from) => {
            for segment in segments {
                cut(&mut segment.highest, group, from);
            }
        }
        _ => {}
    }
}

/// Verifies everything that the log needs. The newest segment states which earlier ones those are.
pub(super) fn open(disk: &dyn Disk) -> Result<Opened, SegmentsError> {
    let numbers = disk.segments().map_err(SegmentsError::List)?;
    let next = numbers.last().map_or(1, |last| last.saturating_add(1));
    let mut segments: Vec<Segment> = Vec::new();
    let mut tails = Tails::new();
    if let Some((newest, content)) = newest(disk, &numbers)? {
        let mut kept: Vec<(u64, u64)> = Vec::new();
        let scanned = scan(&content, newest, None, |record| match record {
            Stored::Keep(number, end) => kept.push((number, end)),
            Stored::Drop(dropped) => kept.retain(|(number, _)| *number != dropped),
            _ => {}
        });
        let scanned = scanned.map_err(|at| SegmentsError::Damaged(newest, at))?;
        rewrite(disk, newest, &content.bytes, &scanned)
            .map_err(|error| SegmentsError::Io(newest, error))?;
        drop(content);
        kept.push((newest, scanned.end));
        for (number, end) in kept {
            if !numbers.contains(&number) {
                return Err(SegmentsError::Missing(number));
            }
            segments.push(Segment {
                number,
                end,
                highest: Highest::new(),
            });
            let visit = |record: Stored<'_>| follow(&mut tails, &mut segments, record);
            read(disk, number, end, visit)?;
        }
    }
    let is_kept = |number: &u64| segments.iter().any(|kept| kept.number == *number);
    let void = numbers.into_iter().filter(|number| !is_kept(number));
    let void = void.collect();
    let released = BTreeMap::new();
    let (segments, unneeded): (Vec<_>, Vec<_>) = segments
        .into_iter()
        .partition(|segment| is_needed(segment, &tails, &released));
    Ok(Opened {
        unneeded: unneeded.iter().map(|segment| segment.number).collect(),
        void,
        tails,
        segments,
        next,
    })
}

/// The newest segment with a complete first batch. Newer ones are prepared, or were never completely written.
fn newest(disk: &dyn Disk, numbers: &[u64]) -> Result<Option<(u64, Content)>, SegmentsError> {
    for number in numbers.iter().rev().copied() {
        let content = Content::read(disk, number)?;
        let is_written = match content.find(number, 0) {
            Found::Batch(..) => true,
            Found::End => false,
            Found::Damage => return Err(SegmentsError::Damaged(number, 0)),
        };
        if is_written {
            return Ok(Some((number, content)));
        }
    }
    Ok(None)
}

/// Writes the last batch again and flushes it. The process that wrote it may have ended before its flush, or the flush may
/// have failed: then it is readable, but not on the disk.
fn rewrite(disk: &dyn Disk, number: u64, content: &[u8], scanned: &Scanned) -> io::Result<()> {
    let start = usize::try_from(scanned.last).unwrap_or(usize::MAX);
    let end = usize::try_from(scanned.end).unwrap_or(usize::MAX);
    let batch = content.get(start..end).unwrap_or_default();
    disk.write(number, scanned.last, batch)?;
    disk.flush(number)
}

/// Reads and verifies a segment up to its known end.
fn read(
    disk: &dyn Disk,
    number: u64,
    end: u64,
    visit: impl FnMut(Stored<'_>),
) -> Result<(), SegmentsError> {
    let content = Content::read(disk, number)?;
    let scanned = scan(&content, number, Some(end), visit);
    scanned.map_err(|at| SegmentsError::Damaged(number, at))?;
    Ok(())
}

/// The records of a group in these segments, with its entries above `after`.
pub(super) fn group(
    disk: &dyn Disk,
    segments: &[(u64, u64)],
    group: GroupId,
    after: u64,
) -> Result<GroupLog, LogError> {
    let mut found = groups(disk, segments, |one| one == group, after)?;
    Ok(found.remove(&group).unwrap_or_default())
}

/// [`group`] for several groups, with one reading of the segments.
pub(super) fn groups(
    disk: &dyn Disk,
    segments: &[(u64, u64)],
    is_wanted: impl Fn(GroupId) -> bool,
    after: u64,
) -> Result<BTreeMap<GroupId, GroupLog>, LogError> {
    let mut all = BTreeMap::<GroupId, GroupLog>::new();
    for (number, end) in segments {
        let visit = |record: Stored<'_>| {
            if let Some(group) = record.group().filter(|group| is_wanted(*group)) {
                collect(all.entry(group).or_default(), record, after);
            }
        };
        read(disk, *number, *end, visit)?;
    }
    for (group, found) in &all {
        let mut indexes = found.entries.keys().zip(found.entries.keys().skip(1));
        if let Some((last, _)) = indexes.find(|(last, next)| last.saturating_add(1) != **next) {
            return Err(LogError::Missing {
                group: group.0,
                index: last.saturating_add(1),
            });
        }
    }
    Ok(all)
}

/// Follows a record of the wanted group.
pub(super) fn collect(found: &mut GroupLog, record: Stored<'_>, after: u64) {
    match record {
        Stored::Entry(_, index, bytes) => {
            if index > after {
                found.entries.insert(index, bytes.to_vec());
            }
        }
        Stored::Truncate(_, from) | Stored::Next(_, from) => {
            drop(found.entries.split_off(&from));
        }
        Stored::Purge(_, upto, purged) => {
            found.entries = found.entries.split_off(&upto.saturating_add(1));
            found.purged = Some((upto, purged.to_vec()));
        }
        Stored::Vote(_, vote) => found.vote = Some(vote.to_vec()),
        Stored::Keep(..) | Stored::Drop(_) | Stored::Size(_) => {}
    }
}
