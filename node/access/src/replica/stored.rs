//! The rows of the access state in the replicated state, and which changes a replica contains. Pure.
//!
//! | row | content |
//! |---|---|
//! | `access/KIND/KEY` | a [`Stored`] row |
//! | `access/head` | the [`Timeline`]; each change writes it |
//! | `authority/access-key` | the key of the tags; only control nodes have it |

use aws_lc_rs::hmac;
use caxton_metadata::{ACCESS, codec::decode_exact};
use serde::{Deserialize, Serialize};

pub(crate) const HEAD: &str = "access/head";
const VERSION: u8 = 1;
/// Terms in a timeline. A member's lost changes are recognized until this many more leaders have made changes.
const TERMS_MAX: usize = 32;

/// The name of a row in the replicated state.
pub(super) fn row_name(name: &str) -> String {
    format!("{ACCESS}{name}")
}

/// Identifies a change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stamp {
    /// Random for each time that a node leads. The terms of the control group would repeat after a restore.
    pub(crate) term: u64,
    /// The leader's time in Unix milliseconds, and higher than that of the change before.
    pub(crate) epoch: u64,
}

/// The changes that led to a state: the last one of each recent term.
///
/// Control nodes that are restored from a backup continue from an earlier state, so two timelines exist:
///
/// ```text
/// a:10 ── b:20 ── b:30 ── c:40     a member's
///          └───── d:50             the restored leader's: [a:10, b:20, d:50], without b:30 and c:40
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Timeline {
    terms: Vec<Stamp>,
    /// The last epoch of the terms that were dropped.
    forgotten: u64,
}

impl Timeline {
    pub(crate) fn last(&self) -> Stamp {
        self.terms.last().copied().unwrap_or_default()
    }

    pub(crate) fn includes(&self, stamp: Stamp) -> bool {
        let term = self.terms.iter().find(|one| one.term == stamp.term);
        stamp.epoch <= term.map_or(self.forgotten, |last| last.epoch)
    }

    /// The timeline after one more change.
    pub(super) fn with(mut self, stamp: Stamp) -> Self {
        self.terms.pop_if(|last| last.term == stamp.term);
        self.terms.push(stamp);
        if self.terms.len() > TERMS_MAX {
            self.forgotten = self.terms.remove(0).epoch;
        }
        self
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        // Values without maps and floats always have an encoding.
        postcard::to_vec(&(VERSION, self)).unwrap_or_default()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        decode_exact(bytes.strip_prefix(&[VERSION])?).ok()
    }
}

/// A row with the change that wrote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stored<'a> {
    pub(super) stamp: Stamp,
    /// The epoch of the newest lost version of this row that was recovered; 0 without one.
    pub(super) recovered: u64,
    /// `None`: the row was deleted. That is stored, so that a deletion survives a restore too.
    pub(super) json: Option<&'a [u8]>,
}

const TAG_BYTES: usize = 32;

impl<'a> Stored<'a> {
    /// The version, the row, and a tag over both and the row's name.
    pub(super) fn encode(&self, name: &str, key: &hmac::Key) -> Vec<u8> {
        let mut bytes = postcard::to_vec(&(VERSION, self)).unwrap_or_default();
        let tag = hmac::sign(key, &tagged(name, &bytes));
        bytes.extend_from_slice(tag.as_ref());
        bytes
    }

    /// Does not verify the tag.
    pub(super) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (row, _tag) = bytes.split_last_chunk::<TAG_BYTES>()?;
        postcard::from_bytes(row.strip_prefix(&[VERSION])?).ok()
    }

    /// Decodes a row that a leader of this cluster has written under this name.
    pub(super) fn verified(name: &str, bytes: &'a [u8], key: &hmac::Key) -> Option<Self> {
        let (row, tag) = bytes.split_last_chunk::<TAG_BYTES>()?;
        hmac::verify(key, &tagged(name, row), tag).ok()?;
        Self::decode(bytes)
    }
}

pub(super) fn tag_key(secret: &[u8]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, secret)
}

fn tagged(name: &str, row: &[u8]) -> Vec<u8> {
    [&(name.len() as u64).to_le_bytes(), name.as_bytes(), row].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timeline(stamps: impl IntoIterator<Item = (u64, u64)>) -> Timeline {
        let stamps = stamps
            .into_iter()
            .map(|(term, epoch)| Stamp { term, epoch });
        stamps.fold(Timeline::default(), Timeline::with)
    }

    #[test]
    fn restored_timeline_lacks_later_changes_whatever_its_clock_says() {
        for restored_at in [21, 35, 50] {
            let restored = timeline([(1, 10), (2, 15), (2, 20), (4, restored_at)]);
            let cases = [(1, 5, true), (2, 20, true), (2, 30, false), (3, 31, false)];
            for (term, epoch, is_included) in cases {
                assert_eq!(restored.includes(Stamp { term, epoch }), is_included);
            }
            assert_eq!(Timeline::decode(&restored.encode()), Some(restored));
        }
    }

    #[test]
    fn long_timeline_is_bounded_and_includes_its_old_changes() {
        let long = timeline((1..=1_000).map(|term| (term, 10 * term)));
        assert_eq!(long.terms.len(), TERMS_MAX);
        assert!((1..=1_000).all(|term| long.includes(Stamp {
            term,
            epoch: 10 * term
        })));
        assert!(!long.includes(Stamp {
            term: 7,
            epoch: 9_999
        }));
    }

    #[test]
    fn tag_binds_a_row_to_its_name_its_content_and_its_cluster() {
        let key = tag_key(b"one");
        let row = Stored {
            stamp: Stamp { term: 1, epoch: 2 },
            recovered: 0,
            json: Some(b"{}"),
        };
        let bytes = row.encode("keys/ann", &key);
        assert_eq!(Stored::verified("keys/ann", &bytes, &key), Some(row));
        assert_eq!(Stored::verified("keys/bob", &bytes, &key), None);
        assert_eq!(Stored::verified("keys/ann", &bytes, &tag_key(b"two")), None);
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert_eq!(Stored::verified("keys/ann", &changed, &key), None);
        }
    }
}
