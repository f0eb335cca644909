//! Transactions on the replicated state, their limits and their encoding in the log.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_with::{As, Bytes, Same};

use crate::codec::{DecodeError, EncodeError, decode_exact};

/// Bytes of a row's name.
pub(super) const NAME_BYTES_MAX: usize = 512;
/// Bytes of a row: the largest is the signed cluster state with up to 4 MiB. A row must fit into an answer of the mesh,
/// which has up to 5 MiB.
pub(super) const ROW_BYTES_MAX: usize = (9 << 20) / 2;
/// Bytes of a transaction: the authority's files have up to 16 MiB, and change together with cluster state and
/// roster.
pub(super) const CHANGE_BYTES_MAX: usize = 32 << 20;
/// Rows of a transaction.
const WRITES_MAX: usize = 131_072;

/// The format of an entry. A later one is written only once every member can read it.
const VERSION: u8 = 1;

/// A transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// Rows that must not have changed since this revision; 0: must not exist.
    pub conditions: Vec<(String, u64)>,
    /// Rows to write (`Some`) and to delete (`None`).
    #[serde(with = "As::<Vec<(Same, Option<Bytes>)>>")]
    pub writes: Vec<(String, Option<Vec<u8>>)>,
}

/// A row of the replicated state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// Its content.
    pub bytes: Arc<[u8]>,
    /// The revision that wrote it.
    pub revision: u64,
}

/// A transaction was not committed, or its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum CommitError {
    /// This row does not meet its condition. Nothing was changed.
    #[error("row `{0}` was changed by another transaction")]
    Conflict(String),
    /// No node leads. Nothing was changed.
    #[error("no majority of the control nodes can be reached: try again later")]
    Unavailable,
    /// The transaction may be committed now or later. Its rows show whether it was.
    #[error("the outcome of the transaction is unknown: the connection to the leader was lost")]
    Unknown,
    /// The node must not write these rows, or they are malformed. Nothing was changed.
    #[error("the transaction was refused: {0}")]
    Refused(String),
    /// The transaction or the whole state would exceed its limit. Nothing was changed.
    #[error("the transaction is too large for the replicated state")]
    TooLarge,
    /// This node is stopping. Nothing was changed.
    #[error("the node is stopping")]
    Stopping,
}

impl Change {
    /// Bytes of all names and rows.
    pub(super) fn size(&self) -> usize {
        let written = |(name, bytes): &(String, Option<Vec<u8>>)| {
            name.len() + bytes.as_ref().map_or(0, Vec::len)
        };
        let conditions = self.conditions.iter().map(|(name, _)| name.len());
        conditions.sum::<usize>() + self.writes.iter().map(written).sum::<usize>()
    }

    /// Checks the limits of names and sizes.
    pub(super) fn check(&self) -> Result<(), CommitError> {
        if self.writes.len().max(self.conditions.len()) > WRITES_MAX
            || self.size() > CHANGE_BYTES_MAX
        {
            return Err(CommitError::TooLarge);
        }
        let conditions = self.conditions.iter().map(|(name, _)| name);
        let names = conditions.chain(self.writes.iter().map(|(name, _)| name));
        for name in names {
            if name.is_empty() || name.len() > NAME_BYTES_MAX {
                return Err(CommitError::Refused(format!(
                    "a row's name has 1 to {NAME_BYTES_MAX} bytes"
                )));
            }
        }
        let is_large = |(_, bytes): &(String, Option<Vec<u8>>)| {
            bytes
                .as_ref()
                .is_some_and(|bytes| bytes.len() > ROW_BYTES_MAX)
        };
        if self.writes.iter().any(is_large) {
            return Err(CommitError::TooLarge);
        }
        Ok(())
    }
}

/// An entry of the control group's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Entry {
    /// The first rows of a new group with this random id. Later ones change nothing.
    Found {
        group: GroupKey,
        #[serde(with = "As::<Vec<(Same, Bytes)>>")]
        rows: Vec<(String, Vec<u8>)>,
    },
    /// A transaction.
    Change(Change),
    /// A part of an entry that is too large for the log. The last part applies it. Another first part begins again.
    Part {
        /// Random, the same for all parts: after an election, another leader's parts can be between them.
        transaction: u64,
        is_first: bool,
        is_last: bool,
        #[serde(with = "As::<Bytes>")]
        bytes: Vec<u8>,
    },
    /// Begins another history of the group, so that followers copy all rows again.
    Renew { history: History },
}

/// Bytes of an encoded entry. The engine takes up to 4 MiB.
const ENTRY_BYTES: usize = 3 << 20;

/// The random id of a control group, followed by its [`History`]. A cluster that lost its state and began again has another id.
pub(super) type GroupKey = [u8; 16];

/// When a history of the group began: later ones are higher. A group whose voters were restored from a backup has another
/// one, because its revisions after the backup have other contents.
pub(super) type History = [u8; 8];

/// The same group with another history.
pub(super) fn with_history(mut group: GroupKey, history: History) -> GroupKey {
    if let Some(last) = group.last_chunk_mut() {
        *last = history;
    }
    group
}

/// Whether both are histories of one group.
pub(super) fn is_same_group(one: &GroupKey, other: &GroupKey) -> bool {
    one.first_chunk::<8>() == other.first_chunk::<8>()
}

/// The result of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Applied {
    /// The entry changed the rows; they have this revision.
    Done(u64),
    /// This row does not meet its condition.
    Conflict(String),
    /// A later version of Caxton wrote the entry, or it is damaged.
    Unreadable,
}

impl Entry {
    pub(super) fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        postcard::to_vec(&(VERSION, self))
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        match bytes.split_first() {
            Some((&VERSION, entry)) => decode_exact(entry),
            Some(_) | None => Err(serde::de::Error::custom("unknown version")),
        }
    }
}

/// Splits an encoded entry into entries that fit into the log. `transaction` is random.
pub(super) fn split(transaction: u64, entry: Vec<u8>) -> Result<Vec<Vec<u8>>, EncodeError> {
    if entry.len() <= ENTRY_BYTES {
        return Ok(vec![entry]);
    }
    let count = entry.len().div_ceil(ENTRY_BYTES);
    let part = |(index, bytes): (usize, &[u8])| {
        let part = Entry::Part {
            transaction,
            is_first: index == 0,
            is_last: index + 1 == count,
            bytes: bytes.to_vec(),
        };
        part.encode()
    };
    entry.chunks(ENTRY_BYTES).enumerate().map(part).collect()
}

impl Applied {
    pub(super) fn encode(&self) -> Vec<u8> {
        // Values without maps and floats always have an encoding.
        postcard::to_vec(self).unwrap_or_default()
    }

    pub(super) fn decode(bytes: &[u8]) -> Self {
        decode_exact(bytes).unwrap_or(Self::Unreadable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(name: &str, bytes: usize) -> Change {
        Change {
            conditions: Vec::new(),
            writes: vec![(name.to_owned(), Some(vec![0; bytes]))],
        }
    }

    #[test]
    fn limits_of_a_transaction_are_checked() {
        assert_eq!(write("state", ROW_BYTES_MAX).check(), Ok(()));
        assert_eq!(
            write("state", ROW_BYTES_MAX + 1).check(),
            Err(CommitError::TooLarge)
        );
        let mut many = Change::default();
        for index in 0..8 {
            many.writes
                .extend(write(&index.to_string(), ROW_BYTES_MAX).writes);
        }
        assert_eq!(many.check(), Err(CommitError::TooLarge));
        for name in [String::new(), "x".repeat(NAME_BYTES_MAX + 1)] {
            let refused = write(&name, 1).check();
            assert!(
                matches!(refused, Err(CommitError::Refused(_))),
                "{refused:?}"
            );
        }
    }

    #[test]
    fn entry_of_a_later_format_is_refused() {
        let entry = Entry::Change(write("access", 3));
        let mut bytes = entry.encode().unwrap();
        assert_eq!(Entry::decode(&bytes).unwrap(), entry);
        bytes[0] = VERSION + 1;
        assert!(Entry::decode(&bytes).is_err());
        assert!(Entry::decode(&[]).is_err());
    }
}
