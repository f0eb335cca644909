//! The rows on this node's disk, by which it decides after a start until it has caught up. The only voter rebuilds the access
//! state from them if it has lost its log.
//!
//! | file | content |
//! |---|---|
//! | `copy` | all rows of one revision, and their SHA-256 |
//! | `copy.changes` | records: a length in four bytes, the rows that changed since the record before, and a SHA-256 of both and of the hash before |
//! | `unsaved` | exists while a change that this node has confirmed is in neither. Empty, so that a full disk can hold it |
//!
//! Records that outgrow `copy` are folded into it, so a change writes about twice its size.

use std::{
    fs,
    io::{self, ErrorKind},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use caxton_actors::blocking::spawn_blocking;
use caxton_files::{
    data_file::{self, Access, DataFile},
    durable,
};
use sha2::{Digest as _, Sha256};
use tokio::time::sleep;

use super::{
    change::GroupKey,
    control_state::ControlState,
    permission::{ACCESS_KEY, is_public},
    published::{Cursor, Published},
    rows::{Copied, Rows, STATE_BYTES_MAX},
};
use crate::codec::decode_exact;

const COPY: &str = "copy";
pub(super) const CHANGES: &str = "copy.changes";
const UNSAVED: &str = "unsaved";
/// Time between two writes of rows that no caller waits for.
const SAVE_EVERY: Duration = Duration::from_secs(1);
/// Records up to this size are not folded, however small `copy` is.
const CHANGES_BYTES_MIN: u64 = 1 << 20;
const DIGEST_BYTES: usize = 32;

type Hash = [u8; DIGEST_BYTES];
/// The group, the revision, and the changed rows.
type Record = (GroupKey, u64, Vec<Copied>);

fn chained(before: &Hash, record: &[u8]) -> Hash {
    Sha256::new_with_prefix(before)
        .chain_update(record)
        .finalize()
        .into()
}

/// The copy from the last run. A damaged one is ignored, because other members have the rows.
pub(super) fn read_copy(folder: &Path) -> Option<Rows> {
    let read = |name: &str| match durable::read(&folder.join(name), 2 * STATE_BYTES_MAX) {
        Ok(bytes) => Some(bytes),
        Err(error) if error.source.kind() == ErrorKind::NotFound => None,
        Err(error) => {
            tracing::warn!(%error, "the copy of the replicated state cannot be read");
            None
        }
    };
    let bytes = read(COPY)?;
    let whole = bytes.split_last_chunk::<DIGEST_BYTES>();
    let whole = whole.filter(|(rows, digest)| Hash::from(Sha256::digest(rows)) == **digest);
    let Some((mut rows, mut hash)) =
        whole.and_then(|(rows, hash)| Some((Rows::decode(rows).ok()?, *hash)))
    else {
        tracing::warn!(folder = %folder.display(), "the copy of the replicated state is damaged; other members have it");
        return None;
    };
    let changes = read(CHANGES).unwrap_or_default();
    let mut rest = changes.as_slice();
    // A crash leaves half a record, or the records of an earlier `copy`.
    while let Some((group, revision, changed)) = next_record(&mut rest, &mut hash) {
        rows.copy(group, revision, changed);
    }
    Some(rows)
}

fn next_record(bytes: &mut &[u8], hash: &mut Hash) -> Option<Record> {
    let length = usize::try_from(u32::from_le_bytes(*bytes.first_chunk()?)).ok()?;
    let (record, rest) = bytes.split_at_checked(length.checked_add(4)?)?;
    let (next, rest) = rest.split_first_chunk::<DIGEST_BYTES>()?;
    if chained(hash, record) != *next {
        return None;
    }
    (*bytes, *hash) = (rest, *next);
    decode_exact(record.get(4..)?).ok()
}

/// Rows with their names.
type NamedRows = Vec<(String, super::Row)>;

/// The id of the group and all rows in the copy of a stopped node. `None` without a valid copy.
#[must_use]
pub fn copied_rows(folder: &Path) -> Option<([u8; 16], NamedRows)> {
    let rows = Published::new(Some(read_copy(folder)?));
    Some((rows.with(|rows| rows.group()), rows.list("")))
}

/// Whether the node has confirmed a change that its copy lacks.
pub fn is_copy_unsaved(folder: &Path) -> bool {
    folder.join(UNSAVED).exists()
}

/// Writes the copy.
#[derive(Debug)]
pub(super) struct CopyFile {
    folder: PathBuf,
    /// What the files contain. The first write of a process replaces them.
    cursor: Cursor,
    hash: Hash,
    copy_bytes: u64,
    changes_bytes: u64,
    /// The last write failed, which was logged.
    is_failing: bool,
}

impl CopyFile {
    pub(super) fn new(folder: PathBuf) -> Self {
        Self {
            folder,
            cursor: Cursor::default(),
            hash: Hash::default(),
            copy_bytes: 0,
            changes_bytes: 0,
            is_failing: false,
        }
    }

    fn save(&mut self, rows: &Published) -> io::Result<()> {
        let is_saved = |name: &str| is_public(name) || name == ACCESS_KEY;
        let mut changes = rows.changes(self.cursor, is_saved);
        if changes.is_void {
            for name in [COPY, CHANGES] {
                let _none = data_file::remove(&self.folder.join(name));
            }
        }
        if changes.cursor.revision() == 0 || changes.cursor == self.cursor {
            return Ok(());
        }
        if !changes.is_complete && self.changes_bytes > self.copy_bytes.max(CHANGES_BYTES_MIN) {
            changes = rows.changes(Cursor::default(), is_saved);
        }
        let record = (changes.group, changes.cursor.revision(), changes.rows);
        if changes.is_complete {
            self.replace(record)?;
        } else {
            self.append(&record)?;
        }
        self.cursor = changes.cursor;
        Ok(())
    }

    fn replace(&mut self, (group, revision, rows): Record) -> io::Result<()> {
        let mut bytes = Rows::encode_copied(group, revision, rows);
        let hash: Hash = Sha256::digest(&bytes).into();
        bytes.extend_from_slice(&hash);
        // After a failure it is unknown which `copy` the disk has.
        self.cursor = Cursor::default();
        durable::write(&self.folder.join(COPY), &bytes, 0o600).map_err(|error| error.source)?;
        durable::write(&self.folder.join(CHANGES), b"", 0o600).map_err(|error| error.source)?;
        (self.hash, self.copy_bytes, self.changes_bytes) = (hash, bytes.len() as u64, 0);
        Ok(())
    }

    fn append(&mut self, record: &Record) -> io::Result<()> {
        let record = postcard::to_vec(record).map_err(io::Error::other)?;
        let length = u32::try_from(record.len()).map_err(io::Error::other)?;
        let mut bytes = [&length.to_le_bytes(), record.as_slice()].concat();
        let hash = chained(&self.hash, &bytes);
        bytes.extend_from_slice(&hash);
        let file = DataFile::open(&self.folder.join(CHANGES), Access::Create(0o600))?;
        file.write_all_at(&bytes, self.changes_bytes)?;
        file.sync_data()?;
        (self.hash, self.changes_bytes) = (hash, self.changes_bytes + bytes.len() as u64);
        Ok(())
    }

    /// Saves, and logs the first failure. Returns whether the copy is up to date.
    fn save_or_log(&mut self, rows: &Published) -> bool {
        let saved = self.save(rows);
        // A node that leaves its cluster has deleted the folder.
        if let Err(error) = &saved
            && !self.is_failing
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!(%error, folder = %self.folder.display(), "the copy of the replicated state cannot be written");
        }
        self.is_failing = saved.is_err();
        saved.is_ok()
    }

    fn mark_unsaved(&self) {
        let created = fs::File::create(self.folder.join(UNSAVED));
        let synced = created.and_then(|_empty| fs::File::open(&self.folder)?.sync_all());
        if let Err(error) = synced
            && error.kind() != ErrorKind::NotFound
        {
            tracing::error!(%error, "after a crash this node would decide by an older state of the cluster");
        }
    }
}

impl ControlState {
    /// Writes the copy when it has changed.
    pub(super) async fn keep_copy(self: Arc<Self>) {
        let mut revision = self.revision();
        loop {
            revision.mark_unchanged();
            if self.write_copy().await && revision.changed().await.is_err() {
                return;
            }
            sleep(SAVE_EVERY).await;
        }
    }

    /// Writes the copy for the next start. Returns whether it is up to date.
    pub(super) async fn write_copy(&self) -> bool {
        self.write_copy_or(|_| {}).await
    }

    /// The same for rows that must not be forgotten.
    ///
    /// SECURITY: if that fails and the node crashes, it has forgotten revocations that it has confirmed. It then refuses requests
    /// until it reaches a majority.
    pub async fn save_copy(&self) -> bool {
        self.write_copy_or(CopyFile::mark_unsaved).await
    }

    async fn write_copy_or(&self, failed: fn(&CopyFile)) -> bool {
        let mut file = Arc::clone(&self.copy_file).lock_owned().await;
        let (rows, has_caught_up) = (Arc::clone(&self.rows), self.has_caught_up());
        let written = spawn_blocking(move || {
            let is_saved = file.save_or_log(&rows);
            if !is_saved {
                failed(&file);
            } else if has_caught_up && is_copy_unsaved(&file.folder) {
                let _marked_until_the_next_write = fs::remove_file(file.folder.join(UNSAVED));
            }
            is_saved
        });
        written.await.unwrap_or(false)
    }
}

#[cfg(test)]
mod tests {
    use caxton_consensus::control::StateMachine as _;

    use super::*;
    use crate::change::{Change, Entry};

    struct Node {
        folder: tempfile::TempDir,
        rows: Published,
        file: CopyFile,
        revision: u64,
    }

    impl Node {
        fn new() -> Self {
            let folder = tempfile::tempdir().unwrap();
            let mut node = Self {
                file: CopyFile::new(folder.path().to_owned()),
                folder,
                rows: Published::new(None),
                revision: 0,
            };
            node.write("first", Some(2 << 20));
            node
        }

        fn write(&mut self, name: &str, bytes: Option<usize>) {
            let entry = Entry::Change(Change {
                conditions: Vec::new(),
                writes: vec![(name.to_owned(), bytes.map(|bytes| vec![1; bytes]))],
            });
            self.revision += 1;
            self.rows.apply(self.revision, &entry.encode().unwrap());
            self.file.save(&self.rows).unwrap();
        }

        fn read(&self, name: &str) -> Vec<u8> {
            fs::read(self.folder.path().join(name)).unwrap()
        }

        fn with(&self, name: &str, bytes: &[u8]) -> Option<Vec<String>> {
            fs::write(self.folder.path().join(name), bytes).unwrap();
            let (_, rows) = copied_rows(self.folder.path())?;
            Some(rows.into_iter().map(|(name, _)| name).collect())
        }
    }

    #[test]
    fn change_is_appended_and_half_a_record_is_ignored() {
        let mut node = Node::new();
        let copy = node.read(COPY);
        for name in ["roster", "second"] {
            node.write(name, Some(10));
        }
        let earlier = node.read(CHANGES).len();
        node.write("first", None);
        let changes = node.read(CHANGES);
        assert!(node.read(COPY) == copy && changes.len() < 300);
        assert_eq!(node.with(CHANGES, &changes).unwrap(), ["second"]);
        for length in [earlier, earlier + 3, changes.len() - 1] {
            assert_eq!(
                node.with(CHANGES, &changes[..length]).unwrap(),
                ["first", "second"]
            );
        }
    }

    #[test]
    fn records_are_folded_and_those_of_an_earlier_copy_are_ignored() {
        let mut node = Node::new();
        node.write("second", Some(3 << 20));
        let earlier = node.read(CHANGES);
        node.write("second", None);
        assert!(node.read(CHANGES).is_empty());
        assert_eq!(node.with(CHANGES, &earlier).unwrap(), ["first"]);
    }

    #[test]
    fn damaged_copy_is_ignored_and_void_rows_leave_none() {
        let mut node = Node::new();
        let (whole, mut damaged) = (node.read(COPY), node.read(COPY));
        damaged[20] ^= 1;
        assert_eq!(node.with(COPY, &damaged), None);
        assert!(node.with(COPY, &whole).is_some());
        node.rows.clear();
        node.file.save(&node.rows).unwrap();
        assert!(read_copy(node.folder.path()).is_none());
    }
}
