//! A cursor over a log: the lines from a sequence on, for exporters that resume where they stopped.
//!
//! The cursor is a number that the caller stores. The caller also gives the acknowledged size, beyond which
//! nothing is read; one line is in memory at a time. The log may be written at the same time, also by another
//! process. Nothing is verified.

use std::{fs::File, io, os::unix::fs::FileExt as _, path::Path};

use crate::{
    base::Base,
    log::TREE,
    merkle::{HASH_BYTES, Hash, Prover},
    segment::{Line, SegmentError, as_u64},
    walk::{Walk, WalkError},
};

/// One line and its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Its number, from 0.
    pub sequence: u64,
    /// The stored line.
    pub line: Line,
}

/// The lines of a log from some sequence on.
#[derive(Debug)]
pub struct Reader {
    walk: Walk,
    from: u64,
}

/// A consistency proof for a witness: the log in `folder` with `old` lines is a prefix of the one with `new`
/// lines. It is made from stored nodes, which prove nothing by themselves: where they are wrong, witnesses
/// reject it.
///
/// # Errors
/// When a node of the tree cannot be read.
pub fn consistency(folder: &Path, old: u64, new: u64) -> io::Result<Vec<Hash>> {
    prover(folder)?.consistency(old, new)
}

/// The proof that the log in `folder` with `size` lines includes line `sequence`.
///
/// # Errors
/// When a node of the tree cannot be read.
pub fn inclusion(folder: &Path, sequence: u64, size: u64) -> io::Result<Vec<Hash>> {
    prover(folder)?.inclusion(sequence, size)
}

fn prover(folder: &Path) -> io::Result<Prover<impl FnMut(u64) -> io::Result<Hash>>> {
    let tree = File::open(folder.join(TREE))?;
    let read = move |at: u64| {
        let mut node = [0; HASH_BYTES];
        tree.read_exact_at(&mut node, at.saturating_mul(as_u64(HASH_BYTES)))?;
        Ok(Hash(node))
    };
    Ok(Prover(read))
}

/// Lines cannot be read. The verifier gives a detailed report.
#[derive(Debug, thiserror::Error)]
pub enum ReadLogError {
    /// The folder cannot be listed.
    #[error("the log cannot be read")]
    Folder(#[source] io::Error),
    /// A segment is missing.
    #[error("no segment contains line `{sequence}`")]
    Missing {
        /// The line that was wanted.
        sequence: u64,
    },
    /// A segment has unexpected content.
    #[error("line `{sequence}` cannot be read")]
    Line {
        /// The line that was wanted.
        sequence: u64,
        /// Why.
        source: SegmentError,
    },
}

impl From<WalkError> for ReadLogError {
    fn from(error: WalkError) -> Self {
        match error {
            WalkError::Folder(source) => Self::Folder(source),
            WalkError::Gap { sequence } => Self::Missing { sequence },
            WalkError::Segment {
                sequence, source, ..
            } => Self::Line { sequence, source },
        }
    }
}

impl Reader {
    /// A reader whose first line is `from`, or the first that was not deleted.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn open(folder: &Path, from: u64) -> Result<Self, ReadLogError> {
        let from = from.max(Base::read(folder).map_err(ReadLogError::Folder)?.first);
        Ok(Self {
            walk: Walk::open(folder, from)?,
            from,
        })
    }

    /// The sequence of the next line: store it in a cursor file once the lines before are delivered.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.walk.position().max(self.from)
    }

    /// The next line below `size`, the acknowledged size of the log; `None` when there is none yet.
    ///
    /// # Errors
    /// When a line below `size` is missing or malformed.
    pub fn next(&mut self, size: u64) -> Result<Option<Record>, ReadLogError> {
        while self.position() < size {
            let sequence = self.walk.position();
            let Some(bytes) = self.walk.next_bytes()? else {
                return Err(ReadLogError::Missing { sequence });
            };
            if sequence >= self.from {
                let line = Line::parse(&bytes)
                    .map_err(|source| ReadLogError::Line { sequence, source })?;
                return Ok(Some(Record { sequence, line }));
            }
        }
        Ok(None)
    }
}
