//! The rows that a group writes, as an entry of the log.
//!
//! A group writes only to `LoggedTable`s, which record each row, so an entry contains all changes of its group. Times
//! and numbers were decided before, so applying the entries in order gives the same tables again. The format is described
//! in `docs/internals/formats/store.md`.

use std::cell::RefCell;

use redb::StorageError;

use super::transaction::Group;

/// Version of the format of entries.
const ENTRY_VERSION: u8 = 1;

/// A table in an entry. Numbers are never reused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct TableNumber(u8);

impl TableNumber {
    pub(super) const MESSAGES: Self = Self(1);
    pub(super) const PENDING: Self = Self(2);
    pub(super) const KV: Self = Self(3);
    pub(super) const USAGE: Self = Self(4);
    pub(super) const AGENTS: Self = Self(5);
    pub(super) const DEAD: Self = Self(6);
    pub(super) const REQUESTS: Self = Self(7);
    pub(super) const REQUEST_TIMES: Self = Self(8);
    pub(super) const META: Self = Self(9);

    /// The number of the table at this position among all.
    pub(super) fn at(position: usize) -> Self {
        Self(u8::try_from(position + 1).unwrap_or(u8::MAX))
    }
}

/// An entry cannot be applied. None of its rows may be committed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ApplyError {
    /// A newer version of Caxton wrote it.
    #[error("an entry has version {0}, but this version of Caxton reads version {ENTRY_VERSION}")]
    Version(u8),
    /// It is not a sequence of rows.
    #[error("an entry contains no valid rows")]
    Damaged,
    /// The database failed.
    #[error(transparent)]
    Database(#[from] StorageError),
}

/// The rows that one group has written so far.
#[derive(Debug)]
pub(super) struct Changes(RefCell<Vec<u8>>);

impl Changes {
    /// No rows, with memory for an entry of `bytes`.
    pub(super) fn with_capacity(bytes: usize) -> Self {
        let mut entry = Vec::with_capacity(bytes.saturating_add(1));
        entry.push(ENTRY_VERSION);
        Self(RefCell::new(entry))
    }

    /// The entry with all rows.
    pub(super) fn into_entry(self) -> Vec<u8> {
        self.0.into_inner()
    }

    /// The size of the entry so far.
    pub(super) fn len(&self) -> usize {
        self.0.borrow().len()
    }

    /// Whether the entry has no rows.
    pub(super) fn is_empty(&self) -> bool {
        self.len() <= 1
    }

    /// Adds a row, or its deletion.
    pub(super) fn record(&self, table: TableNumber, key: &[u8], row: Option<&[u8]>) {
        let mut entry = self.0.borrow_mut();
        entry.push(table.0);
        put_number(&mut entry, key.len());
        entry.extend_from_slice(key);
        put_number(&mut entry, row.map_or(0, |row| row.len() + 1));
        entry.extend_from_slice(row.unwrap_or_default());
    }
}

impl Group<'_> {
    /// Writes the rows of an earlier group. After an error this group must be dropped.
    pub(super) fn apply(&mut self, entry: &[u8]) -> Result<(), ApplyError> {
        let mut rest = match entry.split_first() {
            Some((&ENTRY_VERSION, rows)) => rows,
            Some((&newer, _)) => return Err(ApplyError::Version(newer)),
            None => return Err(ApplyError::Damaged),
        };
        while !rest.is_empty() {
            let (table, key, row) = take_change(&mut rest).ok_or(ApplyError::Damaged)?;
            match table {
                TableNumber::MESSAGES => self.messages.restore(key, row)?,
                TableNumber::PENDING => self.pending.restore(key, row)?,
                TableNumber::KV => self.kv.restore(key, row)?,
                TableNumber::USAGE => self.usage.restore(key, row)?,
                TableNumber::AGENTS => self.agents.restore(key, row)?,
                TableNumber::DEAD => self.dead.restore(key, row)?,
                TableNumber::REQUESTS => self.requests.restore(key, row)?,
                TableNumber::REQUEST_TIMES => self.request_times.restore(key, row)?,
                TableNumber::META => self.meta.restore(key, row)?,
                TableNumber(_) => return Err(ApplyError::Damaged),
            }
        }
        Ok(())
    }
}

/// The next change in an entry: table, key, and row unless it was deleted.
type Change<'entry> = (TableNumber, &'entry [u8], Option<&'entry [u8]>);

fn take_change<'entry>(rest: &mut &'entry [u8]) -> Option<Change<'entry>> {
    let (table, after) = rest.split_first()?;
    *rest = after;
    let length = take_number(rest)?;
    let key = take_bytes(rest, length)?;
    let row = match take_number(rest)?.checked_sub(1) {
        Some(length) => Some(take_bytes(rest, length)?),
        None => None,
    };
    Some((TableNumber(*table), key, row))
}

fn take_bytes<'entry>(rest: &mut &'entry [u8], length: usize) -> Option<&'entry [u8]> {
    let (bytes, after) = rest.split_at_checked(length)?;
    *rest = after;
    Some(bytes)
}

/// Writes a number in groups of seven bits, the lowest first (LEB128).
fn put_number(entry: &mut Vec<u8>, mut number: usize) {
    loop {
        let [low, ..] = number.to_le_bytes();
        number >>= 7;
        if number == 0 {
            entry.push(low & 0x7f);
            return;
        }
        entry.push(low | 0x80);
    }
}

fn take_number(rest: &mut &[u8]) -> Option<usize> {
    let mut number = 0;
    for shift in (0..usize::BITS).step_by(7) {
        let (byte, after) = rest.split_first()?;
        *rest = after;
        number |= usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_read_as_written() {
        let changes = Changes::with_capacity(0);
        let long = vec![7; 70_000];
        changes.record(TableNumber::KV, b"key", Some(&long));
        changes.record(TableNumber::META, b"", Some(b""));
        changes.record(TableNumber::DEAD, &long, None);
        let entry = changes.into_entry();
        let (version, mut rest) = entry.split_first().unwrap();
        assert_eq!(*version, ENTRY_VERSION);
        let expected: [Change<'_>; 3] = [
            (TableNumber::KV, b"key", Some(&long)),
            (TableNumber::META, b"", Some(b"")),
            (TableNumber::DEAD, &long, None),
        ];
        for change in expected {
            assert_eq!(take_change(&mut rest), Some(change));
        }
        assert_eq!(rest, b"");
    }

    /// Later versions read these entries: a change of the bytes needs a new version.
    #[test]
    fn encoding_of_entries_is_stable() {
        let changes = Changes::with_capacity(0);
        changes.record(TableNumber::KV, b"ab", Some(b"c"));
        changes.record(TableNumber::MESSAGES, b"d", None);
        assert_eq!(
            changes.into_entry(),
            [1, 3, 2, b'a', b'b', 2, b'c', 1, 1, b'd', 0]
        );
        let mut entry = Vec::new();
        put_number(&mut entry, 300);
        assert_eq!(entry, [0xac, 2]);
    }

    #[test]
    fn cut_changes_are_rejected() {
        let changes = Changes::with_capacity(0);
        changes.record(TableNumber::KV, b"key", Some(&[7; 200]));
        let entry = changes.into_entry();
        for end in 2..entry.len() {
            assert_eq!(take_change(&mut &entry[1..end]), None, "cut at {end}");
        }
    }
}
