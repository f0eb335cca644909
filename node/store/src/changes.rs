//! The rows that a group writes, as an entry of the log.
//!
//! Times and numbers were decided before, so applying the entries in order gives the same tables again. The format is described
//! in `docs/internals/formats/store.md`.

use std::cell::RefCell;

use redb::StorageError;

/// Version of entries that say of each row whether it existed before, so that they are applied without reading the database.
const ENTRY_VERSION: u8 = 2;

/// Version of entries that do not: the rows of a whole ledger, and the entries of Caxton 0.1.
const ROWS_VERSION: u8 = 1;

/// Is added to the number of the table if the row existed.
const EXISTED: u8 = 0x80;

/// A table in an entry. Numbers are never reused.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct TableNumber(u8);

impl TableNumber {
    pub(super) const AGENTS: Self = Self(5);
    pub(super) const META: Self = Self(9);

    /// Its position among all tables.
    pub(super) fn position(self) -> Option<usize> {
        usize::from(self.0).checked_sub(1)
    }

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
    /// For the rows of a ledger.
    pub(super) fn of_rows() -> Self {
        Self(RefCell::new(vec![ROWS_VERSION]))
    }

    /// For the changes of a group, with memory for `bytes`.
    pub(super) fn of_group(bytes: usize) -> Self {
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

    /// Adds a change of a group.
    pub(super) fn record_change(
        &self,
        table: TableNumber,
        key: &[u8],
        row: Option<&[u8]>,
        existed: bool,
    ) {
        let mark = if existed { EXISTED } else { 0 };
        self.record(TableNumber(table.0 | mark), key, row);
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

/// A change in an entry.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Change<'entry> {
    pub(super) table: TableNumber,
    pub(super) key: &'entry [u8],
    /// `None` if it was deleted.
    pub(super) row: Option<&'entry [u8]>,
    /// Whether the table had the key before; `None` if the entry does not say.
    pub(super) existed: Option<bool>,
}

/// The changes of an entry, in their order.
pub(super) fn parse(entry: &[u8]) -> Result<Vec<Change<'_>>, ApplyError> {
    let (has_marks, mut rest) = match entry.split_first() {
        Some((&ENTRY_VERSION, rows)) => (true, rows),
        Some((&ROWS_VERSION, rows)) => (false, rows),
        Some((&newer, _)) => return Err(ApplyError::Version(newer)),
        None => return Err(ApplyError::Damaged),
    };
    let mut changes = Vec::new();
    while !rest.is_empty() {
        changes.push(take_change(&mut rest, has_marks).ok_or(ApplyError::Damaged)?);
    }
    Ok(changes)
}

fn take_change<'entry>(rest: &mut &'entry [u8], has_marks: bool) -> Option<Change<'entry>> {
    let (table, after) = rest.split_first()?;
    *rest = after;
    let length = take_number(rest)?;
    let key = take_bytes(rest, length)?;
    let row = match take_number(rest)?.checked_sub(1) {
        Some(length) => Some(take_bytes(rest, length)?),
        None => None,
    };
    Some(Change {
        table: TableNumber(if has_marks { table & !EXISTED } else { *table }),
        key,
        row,
        existed: has_marks.then_some(table & EXISTED != 0),
    })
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

    const KV: TableNumber = TableNumber(3);

    #[test]
    fn changes_are_read_as_written() {
        let (changes, long) = (Changes::of_group(0), vec![7; 70_000]);
        let written = [
            (&b"key"[..], Some(&long[..]), false),
            (b"", Some(b""), true),
            (&long, None, true),
        ];
        for (key, row, existed) in written {
            changes.record_change(KV, key, row, existed);
        }
        let expected = written.map(|(key, row, existed)| Change {
            table: KV,
            key,
            row,
            existed: Some(existed),
        });
        assert_eq!(parse(&changes.into_entry()).unwrap(), expected);
    }

    /// Later versions read these entries: a change of the bytes needs a new version.
    #[test]
    fn encoding_of_entries_is_stable() {
        let changes = Changes::of_group(0);
        changes.record_change(KV, b"ab", Some(b"c"), false);
        changes.record_change(TableNumber(1), b"d", None, true);
        assert_eq!(
            changes.into_entry(),
            [2, 3, 2, b'a', b'b', 2, b'c', 0x81, 1, b'd', 0]
        );
        let rows = Changes::of_rows();
        rows.record(KV, b"ab", Some(b"c"));
        assert_eq!(rows.into_entry(), [1, 3, 2, b'a', b'b', 2, b'c']);
        let mut entry = Vec::new();
        put_number(&mut entry, 300);
        assert_eq!(entry, [0xac, 2]);
    }

    #[test]
    fn cut_changes_are_rejected() {
        let changes = Changes::of_group(0);
        changes.record_change(KV, b"key", Some(&[7; 200]), false);
        let entry = changes.into_entry();
        for end in 2..entry.len() {
            assert!(parse(&entry[..end]).is_err(), "cut at {end}");
        }
    }
}
