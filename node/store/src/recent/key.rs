//! Keys of tables, as values that memory can own.

use redb::{Key, Value};

/// A key as redb takes and returns it.
pub(super) type Borrowed<'key, K> = <<K as TableKey>::Stored as Value>::SelfType<'key>;

/// The key of a table. Its order MUST be that of its stored form.
pub(crate) trait TableKey: Ord + Clone + AsRef<[u8]> + 'static {
    /// Its type in the definition of the table.
    type Stored: Key + 'static;

    /// The key for redb.
    fn borrowed(&self) -> Borrowed<'_, Self>;

    /// A copy of a key of redb.
    fn owned(key: Borrowed<'_, Self>) -> Self;

    /// The key with these bytes, if there can be one.
    fn parse(bytes: &[u8]) -> Option<Self>;
}

impl<const BYTES: usize> TableKey for [u8; BYTES] {
    type Stored = &'static [u8; BYTES];

    fn borrowed(&self) -> &Self {
        self
    }

    fn owned(key: &Self) -> Self {
        *key
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok()
    }
}

impl TableKey for Vec<u8> {
    type Stored = &'static [u8];

    fn borrowed(&self) -> &[u8] {
        self
    }

    fn owned(key: &[u8]) -> Self {
        key.to_vec()
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        Some(bytes.to_vec())
    }
}

impl TableKey for String {
    type Stored = &'static str;

    fn borrowed(&self) -> &str {
        self
    }

    fn owned(key: &str) -> Self {
        key.to_owned()
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        str::from_utf8(bytes).ok().map(str::to_owned)
    }
}
