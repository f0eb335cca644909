//! The log on disk: what it acknowledged is durable and signed.
//!
//! A folder has these files:
//!
//! | file | what | durable |
//! |---|---|---|
//! | `segment-<first>.log` | lines; format in `segment.rs` | before a batch is acknowledged |
//! | `segment-<first>.log.gz` | the same, once the segment is closed | before that file is removed |
//! | `base` | where the log begins, if segments were deleted | before they are |
//! | `checkpoints` | a signed note for each batch, each followed by an empty line | before it is acknowledged, after its lines |
//! | `tree` | nodes of the Merkle tree, 32 bytes each; can be rebuilt from the lines | at each new segment |
//! | `cosigned` | the newest checkpoint that each witness cosigned; format in `cosigned.rs` | when it is replaced |
//! | `retention` | the erasure that is in progress | while it is |
//! | `torn-<size>-<n>` | what followed the last acknowledged line when the log was opened | |
//! | `lock` | empty; locked by the process that writes | |
//!
//! The order matters: lines, flush, checkpoint, flush, acknowledge. After a crash, lines without a checkpoint
//! were never acknowledged, and a contradiction to the last checkpoint cannot come from a crash. After a
//! failed flush the content of the disk is unknown, and a second flush could falsely succeed: the log accepts
//! nothing more until it is reopened, which reads what is there.

mod archive;
pub(crate) mod disk;
mod open;
pub(crate) mod records;
mod retention;

use std::{
    io,
    path::{Path, PathBuf},
};

pub(crate) use archive::stamp;
pub use open::{OpenLogError, Opened, Repair};
pub use retention::{ExpireError, Expired, Request, Serve, Upkeep};
pub(crate) use retention::{SEGMENT, Tally};

use crate::{
    checkpoint::{Checkpoint, Origin, SignedCheckpoint},
    event::{Event, Retention},
    key::{AuditKey, VerifierKey},
    merkle::{Frontier, HASH_BYTES, Hash, Prover, leaf_hash},
    segment::{as_u64, file_name, header},
};
use disk::{AppendFile, Disk};

/// Events of one batch: what a group commit gathers while the flush before it runs.
pub const BATCH_EVENTS_MAX: usize = 4_096;
/// Bytes of one batch, which is the most that a crash can leave unacknowledged.
pub const BATCH_BYTES_MAX: usize = 4 << 20;
/// Size at which a segment is followed by another: opening reads one, 0.1 s.
pub const SEGMENT_BYTES: u64 = 64 << 20;
/// Size at which old checkpoints are thinned out: 16,000 of them.
pub(crate) const CHECKPOINTS_BYTES_MAX: u64 = 4 << 20;

/// A log that is open for appending, with its folder locked.
#[derive(Debug)]
pub struct Log {
    disk: Disk,
    folder: PathBuf,
    key: AuditKey,
    origin: Origin,
    /// The segment that grows, and the sequence of its first line.
    segment: AppendFile,
    first: u64,
    tree: AppendFile,
    checkpoints: AppendFile,
    frontier: Frontier,
    latest: SignedCheckpoint,
    segment_bytes: u64,
    poisoned: bool,
    retention: Retention,
    _lock: open::Lock,
}

/// The result of appending: the events are on disk, and under a signed checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The sequence of the first event.
    pub first: u64,
    /// The number of lines in the log.
    pub size: u64,
}

/// A batch was not acknowledged.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// The batch is empty, or has more than [`BATCH_EVENTS_MAX`] events or [`BATCH_BYTES_MAX`] bytes. Nothing was written.
    #[error(
        "a batch must have 1 to `{BATCH_EVENTS_MAX}` events and at most `{BATCH_BYTES_MAX}` bytes"
    )]
    Batch,
    /// The batch could not be written, usually because the disk is full. It was rolled back, and the log can
    /// be used again.
    #[error("the batch could not be written; the log is unchanged")]
    NotWritten(#[source] io::Error),
    /// The batch may or may not be on disk. Nothing more is accepted until the log is reopened.
    #[error("the batch may or may not be on disk; reopen the log")]
    Unknown(#[source] io::Error),
    /// An earlier call ended as [`AppendError::Unknown`].
    #[error("an earlier flush failed; reopen the log")]
    Poisoned,
}

/// A failed step: one that can be rolled back, or one after which the state of the disk is unknown.
pub(crate) enum Failed {
    Write(io::Error),
    Sync(io::Error),
}

impl Log {
    /// Appends events in their order, as one batch: all of them are acknowledged, or none. They are on disk,
    /// with a checkpoint over them, when this returns.
    ///
    /// # Errors
    /// When the batch is too large, or was not acknowledged; the variant says whether the log can still be
    /// used.
    pub fn append(&mut self, events: &[Event]) -> Result<Appended, AppendError> {
        if self.poisoned {
            return Err(AppendError::Poisoned);
        }
        let mut bytes = Vec::new();
        let mut frontier = self.frontier.clone();
        let mut nodes = Vec::new();
        for event in events {
            let line = event.to_line();
            frontier.push(leaf_hash(line.as_bytes()), |node| {
                nodes.extend_from_slice(&node.0)
            });
            bytes.extend_from_slice(line.as_bytes());
            bytes.push(b'\n');
        }
        if events.is_empty() || events.len() > BATCH_EVENTS_MAX || bytes.len() > BATCH_BYTES_MAX {
            return Err(AppendError::Batch);
        }
        self.make_room()?;
        let marks = (self.segment.len(), self.tree.len(), self.checkpoints.len());
        let signed = self.sign(&frontier);
        match self.write(&bytes, &nodes, &signed) {
            Ok(()) => {}
            Err(Failed::Sync(error)) => return Err(self.poison(error)),
            Err(Failed::Write(error)) => {
                let undone = self
                    .segment
                    .truncate(marks.0)
                    .and_then(|()| self.tree.truncate(marks.1))
                    .and_then(|()| self.checkpoints.truncate(marks.2))
                    // No part of this checkpoint may reappear beside the lines of another batch.
                    .and_then(|()| self.checkpoints.sync());
                return Err(match undone {
                    Ok(()) => AppendError::NotWritten(error),
                    Err(_) => self.poison(error),
                });
            }
        }
        let first = self.frontier.size();
        self.frontier = frontier;
        self.latest = signed;
        Ok(Appended {
            first,
            size: self.frontier.size(),
        })
    }

    /// Lines, flush, checkpoint, flush. This order decides what a crash can leave behind.
    fn write(
        &mut self,
        lines: &[u8],
        nodes: &[u8],
        signed: &SignedCheckpoint,
    ) -> Result<(), Failed> {
        self.segment.append(lines).map_err(Failed::Write)?;
        self.segment.sync().map_err(Failed::Sync)?;
        self.tree.append(nodes).map_err(Failed::Write)?;
        self.checkpoints
            .append(&records::record(signed))
            .map_err(Failed::Write)?;
        self.checkpoints.sync().map_err(Failed::Sync)
    }

    fn sign(&self, frontier: &Frontier) -> SignedCheckpoint {
        let checkpoint = Checkpoint {
            origin: self.origin.clone(),
            size: frontier.size(),
            root: frontier.root(),
        };
        checkpoint.sign(&self.key)
    }

    fn poison(&mut self, error: io::Error) -> AppendError {
        self.poisoned = true;
        AppendError::Unknown(error)
    }

    /// Begins a new segment and thins out checkpoints where it is time.
    fn make_room(&mut self) -> Result<(), AppendError> {
        if self.segment.len() >= self.segment_bytes {
            self.roll()?;
        }
        if self.checkpoints.len() >= CHECKPOINTS_BYTES_MAX {
            self.thin()?;
        }
        Ok(())
    }

    /// Begins a new segment, unless the present one has no line.
    fn roll(&mut self) -> Result<(), AppendError> {
        let first = self.frontier.size();
        if first == self.first {
            return Ok(());
        }
        if let Err(error) = self.tree.sync() {
            return Err(self.poison(error));
        }
        let path = self.folder.join(file_name(first));
        match begin_segment(&self.disk, &path, first) {
            Ok(segment) => {
                if let Err(error) = self.disk.sync_folder(&self.folder) {
                    return Err(self.poison(error));
                }
                (self.segment, self.first) = (segment, first);
                Ok(())
            }
            // A segment that stayed would claim lines which go on in the one before.
            Err(error) => Err(match self.disk.remove(&path) {
                Ok(()) => AppendError::NotWritten(error),
                Err(_) => self.poison(error),
            }),
        }
    }

    /// Of the older half of the checkpoints, keeps every other one.
    fn thin(&mut self) -> Result<(), AppendError> {
        let mut bytes = vec![0; usize::try_from(self.checkpoints.len()).unwrap_or(usize::MAX)];
        self.checkpoints
            .read_at(&mut bytes, 0)
            .map_err(AppendError::NotWritten)?;
        let kept = records::thin(&bytes);
        let path = self.folder.join(CHECKPOINTS);
        let fresh = self.folder.join(format!("{CHECKPOINTS}.new"));
        let written = self
            .disk
            .open(&fresh, true)
            .and_then(|mut file| file.append(&kept).and_then(|()| file.sync()));
        if let Err(error) = written {
            return Err(AppendError::NotWritten(error)); // The old file is as it was.
        }
        let swapped = self
            .disk
            .rename(&fresh, &path)
            .and_then(|()| self.disk.sync_folder(&self.folder));
        match swapped.and_then(|()| self.disk.open(&path, false)) {
            Ok(file) => self.checkpoints = file,
            Err(error) => return Err(self.poison(error)),
        }
        Ok(())
    }

    /// The newest checkpoint, which covers all that was acknowledged.
    #[must_use]
    pub fn checkpoint(&self) -> &SignedCheckpoint {
        &self.latest
    }

    /// The number of acknowledged lines.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.frontier.size()
    }

    /// The public key that an auditor needs.
    #[must_use]
    pub fn verifier(&self) -> VerifierKey {
        self.key.verifier()
    }

    /// The log's folder, for a [`Reader`](crate::Reader).
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// An inclusion proof of a line in the log of `size` lines, for [`is_included`](crate::is_included);
    /// empty when the line is not in it.
    ///
    /// # Errors
    /// When a node of the tree cannot be read.
    pub fn inclusion(&self, sequence: u64, size: u64) -> io::Result<Vec<Hash>> {
        Prover(|at| read_node(&self.tree, at)).inclusion(sequence, size.min(self.size()))
    }

    /// A consistency proof for a witness: the log of `old` lines is a prefix of the one of `new` lines.
    ///
    /// # Errors
    /// When a node of the tree cannot be read.
    pub fn consistency(&self, old: u64, new: u64) -> io::Result<Vec<Hash>> {
        Prover(|at| read_node(&self.tree, at)).consistency(old, new.min(self.size()))
    }
}

pub(crate) const CHECKPOINTS: &str = "checkpoints";
pub(crate) const COSIGNED: &str = "cosigned";
pub(crate) const TREE: &str = "tree";
const LOCK: &str = "lock";

/// A segment with its header, flushed; the folder is not.
fn begin_segment(disk: &Disk, path: &Path, first: u64) -> io::Result<AppendFile> {
    let mut segment = disk.open(path, true)?;
    segment.append(header(first).as_bytes())?;
    segment.sync()?;
    Ok(segment)
}

fn read_node(tree: &AppendFile, at: u64) -> io::Result<Hash> {
    let mut node = [0; HASH_BYTES];
    tree.read_at(&mut node, at.saturating_mul(as_u64(HASH_BYTES)))?;
    Ok(Hash(node))
}

#[cfg(test)]
pub(crate) mod tests;
