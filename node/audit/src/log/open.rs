//! Opening a log, which succeeds only if the log matches its last checkpoint.
//!
//! The last checkpoint is written again first: its flush may have failed, and then only the page cache has
//! it. Three results of a crash are repaired: a batch without a checkpoint is moved to a file of its own; an
//! incomplete checkpoint is completed, if its bytes are the beginning of the very one that this key signs;
//! nodes of the tree are rebuilt from the lines. Everything else is rejected with the verifier's finding.
//! Opening reads only the last segment; older ones are checked by the verifier.

use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, BufReader, Read, Seek, SeekFrom},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use caxton_files::{Access, DataFile};

use super::{
    BATCH_BYTES_MAX, CHECKPOINTS, CHECKPOINTS_BYTES_MAX, LOCK, Log, SEGMENT_BYTES, TREE,
    begin_segment,
    disk::{AppendFile, Disk},
    read_node, records,
};
use crate::{
    base::Base,
    checkpoint::{Checkpoint, CheckpointError, Origin, SignedCheckpoint},
    event::Event,
    key::{AuditKey, KeyKind, VerifierKey},
    merkle::{Frontier, HASH_BYTES, empty_root, leaf_hash, stored_count},
    segment::{Line, as_u64, file_name, header, list},
    verify::{Finding, Terms, What, verify},
    walk::{Walk, WalkError},
};

/// The result of opening an intact log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Opened {
    /// The log was made now.
    pub created: bool,
    /// What was repaired. The caller records it as an event.
    pub repair: Option<Repair>,
}

/// A repair after a crash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Repair {
    /// A batch that was never acknowledged was removed.
    Removed {
        /// Its size in bytes.
        bytes: u64,
        /// The file that has them now.
        kept_as: PathBuf,
    },
    /// A batch was on disk with a part of its checkpoint, which was completed.
    Completed {
        /// Its number of lines.
        lines: u64,
    },
    /// Nodes of the tree were made again from the lines.
    Tree,
}

/// A log is not opened. Its files are as they were, but for what [`Repair`] names.
#[derive(Debug, thiserror::Error)]
pub enum OpenLogError {
    /// A file cannot be read or written.
    #[error("the audit log cannot be opened")]
    Io(#[from] io::Error),
    /// Another process has it open.
    #[error("another process is writing this audit log")]
    Locked,
    /// The key's name is not the log's, or the key is a witness's.
    #[error("the key is not the one of this log")]
    WrongKey,
    /// The last checkpoint is not signed by this key, or its signature is invalid.
    #[error("the last checkpoint was not signed by this log")]
    Checkpoint(#[source] CheckpointError),
    /// The files do not match the last checkpoint.
    #[error("the audit log is damaged: {0}")]
    Damaged(Finding),
}

/// The acknowledged lines, as they were found.
struct Found {
    frontier: Frontier,
    /// The first line that was read; the tree before it is trusted, because the root matched.
    base: u64,
    /// Where the last acknowledged line ends in the last segment.
    end: u64,
    /// Some node of the tree is not what the lines make it.
    tree_differs: bool,
}

impl Log {
    /// Opens the log of a folder, or creates it. Only one process can have it open.
    ///
    /// # Errors
    /// When the log belongs to another key or does not match its last checkpoint; nothing is appended to it.
    pub fn open(
        folder: &Path,
        origin: &Origin,
        key: AuditKey,
    ) -> Result<(Self, Opened), OpenLogError> {
        Self::open_on(Disk::default(), folder, origin, key, SEGMENT_BYTES)
    }

    /// The same, with segments of another size.
    ///
    /// # Errors
    /// As [`Log::open`].
    pub fn open_sized(
        folder: &Path,
        origin: &Origin,
        key: AuditKey,
        segment_bytes: u64,
    ) -> Result<(Self, Opened), OpenLogError> {
        Self::open_on(Disk::default(), folder, origin, key, segment_bytes)
    }

    pub(crate) fn open_on(
        disk: Disk,
        folder: &Path,
        origin: &Origin,
        key: AuditKey,
        segment_bytes: u64,
    ) -> Result<(Self, Opened), OpenLogError> {
        if key.name() != origin.as_str() || key.kind() != KeyKind::Log {
            return Err(OpenLogError::WrongKey);
        }
        fs::create_dir_all(folder)?;
        let lock = lock(folder)?;
        let created = make(&disk, folder, origin, &key)?;
        let checkpoints = disk.open(&folder.join(CHECKPOINTS), false)?;
        let (latest, whole, partial) = newest(&checkpoints, &key)?;
        let record = records::record(&latest).len();
        checkpoints.rewrite(whole.saturating_sub(as_u64(record)), record)?;
        let tree = disk.open(&folder.join(TREE), false)?;
        let (first, found) = find(folder, &tree, &latest, &key)?;
        let segment = open_segment(&disk, folder, first)?;
        let frontier = found.frontier;
        let origin = origin.clone();
        let folder = folder.to_owned();
        let mut log = Self {
            disk,
            folder,
            key,
            origin,
            segment,
            first,
            tree,
            checkpoints,
            frontier,
            latest,
            segment_bytes,
            poisoned: false,
            retention: crate::Retention::default(),
            _lock: lock,
        };
        let mut repair = log.settle_tail(found.end, whole, &partial)?;
        if found.tree_differs || log.tree.len() != tree_bytes(log.size()) {
            log.rebuild_tree(found.base)?;
            repair = repair.or(Some(Repair::Tree));
        }
        log.finish_retention()?;
        Ok((log, Opened { created, repair }))
    }

    /// Completes or removes what follows the last acknowledged line; anything unexpected is damage.
    fn settle_tail(
        &mut self,
        end: u64,
        whole: u64,
        partial: &[u8],
    ) -> Result<Option<Repair>, OpenLogError> {
        let length = self.segment.len().saturating_sub(end);
        if length == 0 && partial.is_empty() {
            return Ok(None);
        }
        let segment = Some(file_name(self.first));
        let size = self.size();
        let damaged = |what, detail: &str| {
            OpenLogError::Damaged(Finding {
                what,
                sequence: Some(size),
                segment,
                detail: detail.to_owned(),
            })
        };
        if length > as_u64(BATCH_BYTES_MAX) {
            return Err(damaged(
                What::Unsigned,
                "more than one batch follows the last checkpoint",
            ));
        }
        let mut tail = vec![0; usize::try_from(length).unwrap_or(0)];
        self.segment.read_at(&mut tail, end)?;
        if partial.is_empty() {
            return self.remove_tail(&tail, end).map(Some);
        }
        let mut frontier = self.frontier.clone();
        let whole_lines = tail.strip_suffix(b"\n").is_some_and(|lines| {
            lines.split(|byte| *byte == b'\n').all(|line| {
                frontier.push(leaf_hash(line), |_| {});
                Event::from_line(line).is_ok()
            })
        });
        let signed = self.sign(&frontier);
        let record = records::record(&signed);
        if !whole_lines || !is_torn(partial, &record) {
            return Err(damaged(
                What::Checkpoint,
                "the cut-off last checkpoint does not match the log",
            ));
        }
        self.checkpoints.truncate(whole)?;
        self.checkpoints.append(&record)?;
        self.checkpoints.sync()?;
        let lines = frontier.size() - size;
        (self.frontier, self.latest) = (frontier, signed);
        Ok(Some(Repair::Completed { lines }))
    }

    fn remove_tail(&mut self, tail: &[u8], end: u64) -> Result<Repair, OpenLogError> {
        let name = (0..u32::MAX).map(|n| format!("torn-{}-{n}", self.size()));
        let free = name
            .map(|name| self.folder.join(name))
            .find(|path| !path.exists());
        let kept_as =
            free.ok_or_else(|| io::Error::other("no free file name for the removed bytes"))?;
        let mut aside = self.disk.open(&kept_as, true)?;
        aside.append(tail)?;
        aside.sync()?;
        self.disk.sync_folder(&self.folder)?;
        self.segment.truncate(end)?;
        self.segment.sync()?;
        Ok(Repair::Removed {
            bytes: as_u64(tail.len()),
            kept_as,
        })
    }

    /// Makes the nodes of the tree again, from a line whose segment begins with it.
    fn rebuild_tree(&mut self, base: u64) -> Result<(), OpenLogError> {
        self.tree.truncate(tree_bytes(base))?;
        for (at, peak) in Base::read(&self.folder)?.nodes() {
            self.tree.write_at(&peak.0, at * as_u64(HASH_BYTES))?;
        }
        let mut frontier = Frontier::load(base, |at| read_node(&self.tree, at))?;
        let mut walk = Walk::open(&self.folder, base).map_err(unreadable)?;
        let mut nodes = Vec::new();
        while walk.position() < self.size() {
            let bytes = walk.next_bytes().map_err(unreadable)?.unwrap_or_default();
            let line = Line::parse(&bytes).map_err(io::Error::other)?;
            frontier.push(line.leaf(), |node| nodes.extend_from_slice(&node.0));
            if nodes.len() > 64 << 10 {
                self.tree.append(&nodes)?;
                nodes.clear();
            }
        }
        self.tree.append(&nodes)?;
        Ok(self.tree.sync()?)
    }
}

fn unreadable(error: WalkError) -> io::Error {
    io::Error::other(error)
}

fn tree_bytes(size: u64) -> u64 {
    stored_count(size).saturating_mul(as_u64(HASH_BYTES))
}

/// The lock of a log. It is released explicitly, because a process that is being started has a copy of the file for a
/// moment.
#[derive(Debug)]
pub(super) struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // If this fails, the lock ends with the file.
        let _ended = self.0.unlock();
    }
}

fn lock(folder: &Path) -> Result<Lock, OpenLogError> {
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .mode(0o600)
        .open(folder.join(LOCK))?;
    match file.try_lock() {
        Ok(()) => Ok(Lock(file)),
        Err(TryLockError::WouldBlock) => Err(OpenLogError::Locked),
        Err(TryLockError::Error(error)) => Err(error.into()),
    }
}

/// Creates the files of a log if there is none, or if creating it was interrupted before anything was
/// acknowledged.
fn make(disk: &Disk, folder: &Path, origin: &Origin, key: &AuditKey) -> Result<bool, OpenLogError> {
    let length = |name: &str| match fs::metadata(folder.join(name)) {
        Ok(found) => Ok(found.len()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        Err(error) => Err(error),
    };
    let firsts = list(folder)?;
    let segment = file_name(0);
    let content = || DataFile::open(&folder.join(&segment), Access::Read)?.size();
    let bare = firsts.is_empty() || firsts == [0] && content()? <= as_u64(header(0).len());
    let zero = Checkpoint {
        origin: origin.clone(),
        size: 0,
        root: empty_root(),
    }
    .sign(key);
    let record = records::record(&zero);
    if !bare || length(TREE)? > 0 || length(CHECKPOINTS)? >= as_u64(record.len()) {
        return Ok(false);
    }
    disk.open(&folder.join(TREE), true)?;
    begin_segment(disk, &folder.join(segment), 0)?;
    disk.sync_folder(folder)?;
    let mut checkpoints = disk.open(&folder.join(CHECKPOINTS), true)?;
    checkpoints.append(&record)?;
    checkpoints.sync()?;
    disk.sync_folder(folder)?;
    Ok(true)
}

/// The last whole checkpoint, where it ends, and what follows it.
fn newest(
    file: &AppendFile,
    key: &AuditKey,
) -> Result<(SignedCheckpoint, u64, Vec<u8>), OpenLogError> {
    let damaged = |detail: &str| {
        OpenLogError::Damaged(Finding {
            what: What::Checkpoint,
            sequence: None,
            segment: None,
            detail: detail.to_owned(),
        })
    };
    if file.len() > 2 * CHECKPOINTS_BYTES_MAX {
        return Err(damaged("the checkpoint file is too long"));
    }
    let mut bytes = vec![0; usize::try_from(file.len()).unwrap_or(0)];
    file.read_at(&mut bytes, 0)?;
    let (notes, partial) = records::split(&bytes);
    let note = notes
        .last()
        .ok_or_else(|| damaged("the checkpoint file has no checkpoint"))?;
    let latest = SignedCheckpoint::open(note, &key.verifier()).map_err(OpenLogError::Checkpoint)?;
    Ok((latest, file.len() - as_u64(partial.len()), partial.to_vec()))
}

/// The number of lines under the last checkpoint of a log that may be open.
pub(super) fn signed_size(folder: &Path, key: &VerifierKey) -> io::Result<u64> {
    let bytes = fs::read(folder.join(CHECKPOINTS))?;
    let (notes, _being_written) = records::split(&bytes);
    let note = notes.last().copied().unwrap_or_default();
    Ok(SignedCheckpoint::open(note, key)
        .map_err(io::Error::other)?
        .checkpoint()
        .size)
}

/// The acknowledged lines and the first sequence of the last segment, which is all that is read when the tree is whole.
fn find(
    folder: &Path,
    tree: &AppendFile,
    latest: &SignedCheckpoint,
    key: &AuditKey,
) -> Result<(u64, Found), OpenLogError> {
    let last = list(folder)?
        .last()
        .copied()
        .filter(|first| *first <= latest.checkpoint().size);
    if let Some(first) = last {
        let stored = Frontier::load(first, |at| read_node(tree, at)).ok();
        let base = Base::read(folder).ok().map(|base| base.frontier());
        for start in [stored, base].into_iter().flatten() {
            if let Some(found) = read_lines(folder, tree, latest.checkpoint(), start, first)? {
                return Ok((first, found));
            }
        }
    }
    let report = verify(folder, &Terms::new(&key.verifier()))?;
    let grave = |finding: &&Finding| !matches!(finding.what, What::Tree | What::Unsigned);
    let unknown = Finding {
        what: What::Altered,
        sequence: None,
        segment: None,
        detail: "the log does not match its last checkpoint".to_owned(),
    };
    Err(OpenLogError::Damaged(
        report
            .findings
            .iter()
            .find(grave)
            .cloned()
            .unwrap_or(unknown),
    ))
}

/// The lines from `frontier` to the checkpoint, when they come to its root.
fn read_lines(
    folder: &Path,
    tree: &AppendFile,
    checkpoint: &Checkpoint,
    mut frontier: Frontier,
    last: u64,
) -> io::Result<Option<Found>> {
    let base = frontier.size();
    let stored = Frontier::load(base, |at| read_node(tree, at));
    let mut tree_differs = !stored.is_ok_and(|stored| stored == frontier);
    let Ok(mut walk) = Walk::open(folder, base) else {
        return Ok(None);
    };
    let mut stored = BufReader::with_capacity(64 << 10, File::open(folder.join(TREE))?);
    stored.seek(SeekFrom::Start(tree_bytes(base)))?;
    while frontier.size() < checkpoint.size {
        let Ok(Some(bytes)) = walk.next_bytes() else {
            return Ok(None);
        };
        let Ok(line) = Line::parse(&bytes) else {
            return Ok(None);
        };
        frontier.push(line.leaf(), |node| {
            let mut there = [0; HASH_BYTES];
            tree_differs |= stored.read_exact(&mut there).is_err() || there != node.0;
        });
    }
    let end = match walk.within() {
        Some((first, taken)) if first == last => taken,
        Some(_) | None => as_u64(header(last).len()),
    };
    Ok((frontier.root() == checkpoint.root).then_some(Found {
        frontier,
        base,
        end,
        tree_differs,
    }))
}

/// The last segment, its header made again when a crash cut it off.
fn open_segment(disk: &Disk, folder: &Path, first: u64) -> Result<AppendFile, OpenLogError> {
    let path = folder.join(file_name(first));
    let segment = disk.open(&path, false)?;
    let expected = header(first);
    let mut there = vec![
        0;
        expected
            .len()
            .min(usize::try_from(segment.len()).unwrap_or(usize::MAX))
    ];
    segment.read_at(&mut there, 0)?;
    if there == expected.as_bytes() {
        return Ok(segment);
    }
    if segment.len() <= as_u64(expected.len()) && is_torn(&there, expected.as_bytes()) {
        return Ok(begin_segment(disk, &path, first)?);
    }
    let detail = "the segment's header does not belong to it".to_owned();
    let segment = Some(file_name(first));
    Err(OpenLogError::Damaged(Finding {
        what: What::Header,
        sequence: Some(first),
        segment,
        detail,
    }))
}

/// Whether a crash can have left `there` of `whole`: its beginning, and zeros where data did not reach the disk.
fn is_torn(there: &[u8], whole: &[u8]) -> bool {
    let same = there.iter().zip(whole).take_while(|(a, b)| a == b).count();
    there.len() <= whole.len() && there.iter().skip(same).all(|byte| *byte == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A process that is being started has such a copy.
    #[test]
    fn released_log_can_be_locked_although_its_file_has_a_copy() {
        let folder = tempfile::tempdir().unwrap();
        let first = lock(folder.path()).unwrap();
        let _copy = first.0.try_clone().unwrap();
        assert!(matches!(lock(folder.path()), Err(OpenLogError::Locked)));
        drop(first);
        assert!(lock(folder.path()).is_ok());
    }
}
