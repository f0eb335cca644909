//! The format of a batch, which `docs/internals/formats/log.md` defines: a header, records, and a filling of `0xff`.
//!
//! A header never crosses a sector of the disk, and a segment is filled with zeroes before it is used. So an incomplete
//! write leaves sectors of zeroes, which distinguish it from damage.

use std::iter::once;

use flate2::Crc;

use super::{GroupId, Record};

/// Batches start at multiples of it.
const ALIGNMENT: usize = 64;
/// The unit that a disk writes completely or not at all.
const SECTOR_BYTES: usize = 512;
/// Bytes before the first record.
pub(super) const HEAD_BYTES: usize = 48;
const MAGIC: [u8; 8] = *b"caxtlog1";

const ENTRY: u8 = 1;
const TRUNCATE: u8 = 2;
const PURGE: u8 = 3;
const VOTE: u8 = 4;
const NEXT: u8 = 5;
const KEEP: u8 = 6;
const DROP: u8 = 7;
const SIZE: u8 = 8;
/// Follows the last record, and fills the batch.
const FILLING: u8 = 0xff;

/// A record as it is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stored<'a> {
    Entry(GroupId, u64, &'a [u8]),
    Truncate(GroupId, u64),
    Purge(GroupId, u64, &'a [u8]),
    Vote(GroupId, &'a [u8]),
    /// The index after the last entry of a group, in the first batch of a segment.
    Next(GroupId, u64),
    /// An earlier segment that the log still needs, and where it ends. What stands behind is void.
    Keep(u64, u64),
    /// A segment that the log no longer needs.
    Drop(u64),
    /// The size of this segment's file, in its first batch.
    Size(u64),
}

impl<'a> From<&'a Record> for Stored<'a> {
    fn from(record: &'a Record) -> Self {
        match record {
            Record::Entry {
                group,
                index,
                bytes,
            } => Self::Entry(*group, *index, bytes),
            Record::Truncate { group, from } => Self::Truncate(*group, *from),
            Record::Purge {
                group,
                upto,
                purged,
            } => Self::Purge(*group, *upto, purged),
            Record::Vote { group, bytes } => Self::Vote(*group, bytes),
        }
    }
}

impl Stored<'_> {
    /// The group that the record changes.
    pub(super) const fn group(&self) -> Option<GroupId> {
        match self {
            Self::Entry(group, ..)
            | Self::Truncate(group, _)
            | Self::Purge(group, ..)
            | Self::Vote(group, _)
            | Self::Next(group, _) => Some(*group),
            Self::Keep(..) | Self::Drop(_) | Self::Size(_) => None,
        }
    }

    /// Appends the record.
    pub(super) fn write(self, out: &mut Vec<u8>) {
        let (tag, group, number, bytes) = match self {
            Self::Entry(group, index, bytes) => (ENTRY, Some(group), Some(index), Some(bytes)),
            Self::Truncate(group, from) => (TRUNCATE, Some(group), Some(from), None),
            Self::Purge(group, upto, bytes) => (PURGE, Some(group), Some(upto), Some(bytes)),
            Self::Vote(group, bytes) => (VOTE, Some(group), None, Some(bytes)),
            Self::Next(group, next) => (NEXT, Some(group), Some(next), None),
            Self::Keep(segment, end) => {
                out.push(KEEP);
                out.extend(segment.to_le_bytes());
                out.extend(end.to_le_bytes());
                return;
            }
            Self::Drop(segment) => (DROP, None, Some(segment), None),
            Self::Size(bytes) => (SIZE, None, Some(bytes), None),
        };
        out.push(tag);
        if let Some(GroupId(group)) = group {
            out.extend(group.to_le_bytes());
        }
        if let Some(number) = number {
            out.extend(number.to_le_bytes());
        }
        if let Some(bytes) = bytes {
            out.extend((bytes.len() as u64).to_le_bytes());
            out.extend_from_slice(bytes);
        }
    }
}

/// Reads values from the start of some bytes. `None` if they are too short.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (value, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*value)
    }

    fn number(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    fn group(&mut self) -> Option<GroupId> {
        self.array().map(u32::from_le_bytes).map(GroupId)
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.number()?).ok()?;
        let (value, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(value)
    }

    /// The next record; `Some(None)` at the filling.
    fn record(&mut self) -> Option<Option<Stored<'a>>> {
        let [tag] = self.array::<1>()?;
        Some(Some(match tag {
            ENTRY => Stored::Entry(self.group()?, self.number()?, self.bytes()?),
            TRUNCATE => Stored::Truncate(self.group()?, self.number()?),
            PURGE => Stored::Purge(self.group()?, self.number()?, self.bytes()?),
            VOTE => Stored::Vote(self.group()?, self.bytes()?),
            NEXT => Stored::Next(self.group()?, self.number()?),
            KEEP => Stored::Keep(self.number()?, self.number()?),
            DROP => Stored::Drop(self.number()?),
            SIZE => Stored::Size(self.number()?),
            FILLING => return Some(None),
            _ => return None,
        }))
    }
}

/// The records of a verified batch. `None` if they are not valid.
fn records(body: &[u8]) -> Option<Vec<Stored<'_>>> {
    let (mut reader, mut found) = (Reader(body), Vec::new());
    while let Some(record) = reader.record()? {
        found.push(record);
    }
    Some(found)
}

fn checksum(bytes: &[u8]) -> u32 {
    let mut crc = Crc::new();
    crc.update(bytes);
    crc.sum()
}

/// How many sectors contain only zeroes, of those that a batch at `position` fills or touches.
fn zero_sectors(position: u64, batch: &[u8]) -> u64 {
    let within = usize::try_from(position % SECTOR_BYTES as u64).unwrap_or(0);
    let (first, rest) = batch.split_at(batch.len().min(SECTOR_BYTES - within));
    let parts = once(first).chain(rest.chunks(SECTOR_BYTES));
    parts
        .filter(|part| part.iter().all(|byte| *byte == 0))
        .count() as u64
}

/// The length of a batch whose header and records have `bytes`.
pub(super) const fn filled_length(bytes: usize) -> usize {
    // At least one byte of filling marks the end of the records.
    (bytes + 1).next_multiple_of(ALIGNMENT)
}

/// Completes a batch: `batch` contains [`HEAD_BYTES`] of any value, and then the records.
pub(super) fn complete(batch: &mut Vec<u8>, segment: u64, position: u64) {
    batch.resize(filled_length(batch.len()), FILLING);
    let Some((head, body)) = batch.split_first_chunk_mut::<HEAD_BYTES>() else {
        return; // Shorter than its header: cannot happen after `resize`.
    };
    let sum = checksum(body);
    *head = [FILLING; HEAD_BYTES]; // Not zero, so that its sector is not counted.
    let zeroes = zero_sectors(position, batch);
    let mut head = Vec::with_capacity(HEAD_BYTES);
    head.extend(MAGIC);
    for number in [batch.len() as u64, segment, position, zeroes] {
        head.extend(number.to_le_bytes());
    }
    head.extend(sum.to_le_bytes());
    let head_sum = checksum(&head);
    head.extend(head_sum.to_le_bytes());
    for (byte, value) in batch.iter_mut().zip(head) {
        *byte = value;
    }
}

/// What a header states.
struct Head {
    length: usize,
    zeroes: u64,
    sum: u32,
}

/// The header at `position`. `None` if it is not valid there.
fn head(bytes: &[u8], segment: u64, position: u64) -> Option<Head> {
    let head = bytes.first_chunk::<HEAD_BYTES>()?;
    let (stated, head_sum) = head.split_last_chunk::<4>()?;
    let mut reader = Reader(stated);
    let is_here =
        reader.array::<8>()? == MAGIC && checksum(stated) == u32::from_le_bytes(*head_sum);
    let length = usize::try_from(reader.number()?).ok()?;
    let is_here = is_here && reader.number()? == segment && reader.number()? == position;
    let found = Head {
        length,
        zeroes: reader.number()?,
        sum: reader.array().map(u32::from_le_bytes)?,
    };
    (is_here && length > HEAD_BYTES && length.is_multiple_of(ALIGNMENT)).then_some(found)
}

/// What stands at a position of a segment.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Found<'a> {
    /// A complete batch, and where the next one starts.
    Batch(Vec<Stored<'a>>, u64),
    /// Nothing, or an incomplete write of the last batch.
    End,
    /// A batch that was complete once.
    Damage,
}

/// Reads what stands at `position` of the segment with this content.
pub(super) fn find(content: &[u8], segment: u64, position: u64) -> Found<'_> {
    let start = usize::try_from(position).unwrap_or(usize::MAX);
    let rest = content.get(start..).unwrap_or_default();
    let Some(stated) = head(rest, segment, position) else {
        // The byte behind a header is never 0, and in the same sector.
        let is_incomplete = rest.get(HEAD_BYTES).is_none_or(|byte| *byte == 0);
        return if is_incomplete && !has_batch_from(content, segment, start) {
            Found::End
        } else {
            Found::Damage
        };
    };
    let Some(batch) = rest.get(..stated.length) else {
        return Found::Damage;
    };
    let end = start.saturating_add(stated.length);
    let body = batch.get(HEAD_BYTES..).unwrap_or_default();
    if checksum(body) == stated.sum {
        return records(body).map_or(Found::Damage, |records| Found::Batch(records, end as u64));
    }
    // The last byte of a batch is never 0.
    let is_incomplete = batch.ends_with(&[0]) || zero_sectors(position, batch) > stated.zeroes;
    if is_incomplete && !has_batch_from(content, segment, end) {
        Found::End
    } else {
        Found::Damage
    }
}

/// [`find`] for content in which every sector is one that was written. Its sectors have another size, but a last batch that is
/// not valid can only be incomplete.
pub(super) fn find_authenticated(content: &[u8], segment: u64, position: u64) -> Found<'_> {
    let behind = usize::try_from(position).map_or(usize::MAX, |at| at.saturating_add(ALIGNMENT));
    match find(content, segment, position) {
        Found::Damage if !has_batch_from(content, segment, behind) => Found::End,
        found => found,
    }
}

/// Whether a batch starts at `from` or later. It proves that everything before it was flushed.
fn has_batch_from(content: &[u8], segment: u64, from: usize) -> bool {
    let mut starts = (from..content.len()).step_by(ALIGNMENT);
    starts.any(|start| {
        let rest = content.get(start..).unwrap_or_default();
        rest.starts_with(&MAGIC) && head(rest, segment, start as u64).is_some()
    })
}
