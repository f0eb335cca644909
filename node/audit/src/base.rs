//! Where a log begins after its oldest segments were deleted.
//!
//! The roots of the complete subtrees before the first line stand in for the deleted lines. With them the remaining lines
//! still lead to each signed root. They prove nothing by themselves: a retention event in the log must name them.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

use serde::{Deserialize, Serialize};

use crate::merkle::{Frontier, Hash, stored_index};

pub(crate) const BASE: &str = "base";
/// 64 hashes in hexadecimal, and their punctuation.
const BYTES_MAX: u64 = 8 << 10;

/// The beginning of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Base {
    /// The sequence of the first line, which is the number of deleted ones.
    pub first: u64,
    /// The roots of the complete subtrees of the deleted lines, the largest first.
    pub peaks: Vec<Hash>,
}

impl Base {
    /// The beginning of the log in a folder.
    ///
    /// # Errors
    /// Its file cannot be read; `InvalidData` if it is malformed.
    pub fn read(folder: &Path) -> io::Result<Self> {
        let file = match File::open(folder.join(BASE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            file => file?,
        };
        let mut text = Vec::new();
        file.take(BYTES_MAX).read_to_end(&mut text)?;
        let base = serde_json::from_slice(&text).ok().filter(Self::is_complete);
        base.ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidData, "the file `base` is malformed")
        })
    }

    pub(crate) fn of(frontier: &Frontier) -> Self {
        Self {
            first: frontier.size(),
            peaks: frontier.peaks().to_vec(),
        }
    }

    /// Whether it has a peak for each subtree.
    pub(crate) fn is_complete(&self) -> bool {
        self.first < 1 << 56 && u32::try_from(self.peaks.len()) == Ok(self.first.count_ones())
    }

    /// The tree of the deleted lines.
    pub(crate) fn frontier(&self) -> Frontier {
        let mut peaks = self.peaks.iter();
        Frontier::load(self.first, |_| peaks.next().copied().ok_or(())).unwrap_or_default()
    }

    /// The peaks, with their places in the stored tree.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = (u64, Hash)> {
        let levels = (0..u64::BITS)
            .rev()
            .filter(|level| self.first >> level & 1 == 1);
        let places = levels.map(|level| stored_index(level, (self.first >> level) - 1));
        places.zip(self.peaks.iter().copied())
    }

    /// The reason in the event that records the deletion.
    pub(crate) fn summary(&self) -> String {
        format!("{DELETED}{} root={}", self.first, self.frontier().root())
    }
}

/// The reason of an event that records a deletion begins with this.
pub(crate) const DELETED: &str = "deleted=";
