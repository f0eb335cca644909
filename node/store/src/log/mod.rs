//! The log of a node: what must not be lost is first written here, and applied to other files later.
//!
//! - `queue`: callers and threads, which share flushes; `writer`: writes batches and begins segments; `spares`: prepares
//!   segments; `tail`: what is remembered of a group; `opening`: reads and verifies segments.
//! - `batch`: the format, which `docs/internals/formats/log.md` defines; `disk`: the files.
//!
//! The one idea to know first: a segment only grows, and the first batch of a new one states where each earlier one ends.
//! So whatever a failure or a crash left behind that end is void, and nothing is ever written over it.
//!
//! Decision: all groups share one log, so that one flush serves all of them. The price is that a segment remains until every
//! group has purged or released its entries.

mod batch;
mod disk;
mod error;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod opening;
mod queue;
#[cfg(test)]
pub(crate) mod sim;
mod spares;
mod tail;
#[cfg(test)]
mod tests;
mod writer;

use std::{
    collections::BTreeMap,
    fmt, io,
    path::Path,
    sync::{Arc, Mutex},
    thread::{self, JoinHandle},
};

pub use disk::Disk;
pub use error::{LogError, OpenLogError};

use disk::Folder;
use opening::SegmentsError;
use queue::Shared;
use spares::Spares;
use writer::Writer;

/// A group of entries: the ledger of this node, or a replicated group.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct GroupId(pub u32);

impl GroupId {
    /// Messages, keys and agents of this node.
    pub const LEDGER: Self = Self(0);
    /// The state that the cluster agrees on.
    pub const CONTROL: Self = Self(1);
}

/// A change of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// Adds an entry. The indexes of a group grow by one.
    Entry {
        /// The group.
        group: GroupId,
        /// The index. The first entry of a group can have any from 1; after a purge of all entries the next one follows `upto`.
        index: u64,
        /// The content.
        bytes: Vec<u8>,
    },
    /// Removes the entries from `from` on.
    Truncate {
        /// The group.
        group: GroupId,
        /// The first removed index.
        from: u64,
    },
    /// Removes the entries up to `upto`, and replaces the group's `purged`.
    Purge {
        /// The group.
        group: GroupId,
        /// The last removed index.
        upto: u64,
        /// What the group wants to know of the removed entries.
        purged: Vec<u8>,
    },
    /// Replaces the group's vote.
    Vote {
        /// The group.
        group: GroupId,
        /// The vote.
        bytes: Vec<u8>,
    },
}

impl Record {
    /// The group that it changes.
    #[must_use]
    pub const fn group(&self) -> GroupId {
        match self {
            Self::Entry { group, .. }
            | Self::Truncate { group, .. }
            | Self::Purge { group, .. }
            | Self::Vote { group, .. } => *group,
        }
    }
}

/// What the log contains of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupLog {
    /// The last vote.
    pub vote: Option<Vec<u8>>,
    /// The last purge: `upto` and `purged`.
    pub purged: Option<(u64, Vec<u8>)>,
    /// The entries by their index, without a gap.
    pub entries: BTreeMap<u64, Vec<u8>>,
}

impl GroupLog {
    /// What a log with only these records of one group contains.
    #[must_use]
    pub fn of(records: &[Record]) -> Self {
        let mut found = Self::default();
        records.iter().for_each(|record| found.add(record));
        found
    }

    /// Follows a further record of the group.
    pub fn add(&mut self, record: &Record) {
        opening::collect(self, record.into(), 0);
    }
}

/// The log of a node. Cheap to clone. When the last clone is dropped, submitted records are written first.
#[derive(Clone, Debug)]
pub struct Log(Arc<Handle>);

/// Ends the threads when it is dropped.
struct Handle {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handle").finish_non_exhaustive()
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.close();
        for thread in self.threads.drain(..) {
            // The last clone may be dropped by a closure that the log calls.
            if thread.thread().id() != thread::current().id() {
                let _ended = thread.join();
            }
        }
    }
}

impl Log {
    /// Opens the log in a folder, which is created if it does not exist, and verifies all of it. Blocks.
    ///
    /// # Errors
    /// The folder cannot be used, or the log is damaged or incomplete. Records that were never acknowledged are no damage.
    pub fn open(folder: &Path) -> Result<Self, OpenLogError> {
        let opened = Folder::open(folder).map_err(|error| OpenLogError::Folder {
            path: error.path,
            source: error.source,
        })?;
        let disk = opened.ok_or_else(|| OpenLogError::InUse {
            path: folder.to_owned(),
        })?;
        Self::start(Arc::new(disk), folder)
    }

    /// Opens the log on another disk.
    #[cfg(test)]
    pub(crate) fn on(disk: Arc<dyn Disk>) -> Result<Self, OpenLogError> {
        Self::start(disk, Path::new(""))
    }

    /// Opens a log without threads, whose owner calls [`Self::step`] in their place.
    pub(crate) fn stepped(disk: Arc<dyn Disk>) -> Result<Self, OpenLogError> {
        let shared = prepare(disk).map_err(|fault| OpenLogError::of(Path::new(""), fault))?;
        Ok(Self(Arc::new(Handle {
            shared: Arc::new(shared),
            threads: Vec::new(),
        })))
    }

    /// Does what the threads of another log would do now: writes the submitted records, and prepares and deletes segments.
    pub fn step(&self) {
        self.0.shared.step();
    }

    fn start(disk: Arc<dyn Disk>, folder: &Path) -> Result<Self, OpenLogError> {
        let shared = prepare(disk).map_err(|fault| OpenLogError::of(folder, fault))?;
        let shared = Arc::new(shared);
        let mut handle = Handle {
            shared: Arc::clone(&shared),
            threads: Vec::new(),
        };
        // If the second thread cannot be started, dropping the handle ends the first one.
        let submitted = Arc::clone(&shared);
        let thread = spawn("caxton-log", move || submitted.run_submitted());
        handle.threads.push(thread.map_err(OpenLogError::Thread)?);
        let thread = spawn("caxton-log-file", move || shared.run_files());
        handle.threads.push(thread.map_err(OpenLogError::Thread)?);
        Ok(Self(Arc::new(handle)))
    }

    /// Reads a group from the disk and verifies it, with its entries above `after`. Entries that were released may be
    /// missing at the start. Others can commit meanwhile. Blocks.
    ///
    /// # Errors
    /// The disk fails, a file is damaged, or an entry is missing between others.
    pub fn group(&self, group: GroupId, after: u64) -> Result<GroupLog, LogError> {
        self.0.shared.group(group, after)
    }

    /// [`Self::group`] for all groups, with all their entries. Blocks.
    ///
    /// # Errors
    /// As [`Self::group`].
    pub fn groups(&self) -> Result<BTreeMap<GroupId, GroupLog>, LogError> {
        self.0.shared.groups()
    }

    /// The number of files of the log. Each start adds one. May wait for a flush.
    #[must_use]
    pub fn files(&self) -> usize {
        self.0.shared.segment_count()
    }

    /// Writes records: all of them, or none. Returns after the flush, which callers share. Blocks.
    ///
    /// # Errors
    /// The records have no effect, also after a restart; [`LogError::Uncertain`] names the exception. The log can be used
    /// again.
    pub fn commit(&self, records: Vec<Record>) -> Result<(), LogError> {
        self.0.shared.commit(records)
    }

    /// [`Self::commit`] for callers that must not block: `done` receives the result on a thread of the log, which writes in
    /// the order of the calls. `done` MUST NOT block, nor call [`Self::commit`].
    pub fn submit(&self, records: Vec<Record>, done: Box<dyn FnOnce(Result<(), LogError>) + Send>) {
        self.0.shared.submit(records, done);
    }

    /// The number of files with entries that the group has not purged. Each remains as a whole, up to 64 MiB, so a group with
    /// few entries must purge them when they are in many files. May wait for a flush.
    pub fn files_of(&self, group: GroupId) -> usize {
        self.0.shared.segments_of(group)
    }

    /// The index of a group's next entry; `None` before its first one. May wait for a flush.
    pub(crate) fn next_index(&self, group: GroupId) -> Option<u64> {
        self.0.shared.next_index(group)
    }

    /// Marks the entries up to `upto` as stored elsewhere, so that their segments can be deleted. The mark is lost when the
    /// log is closed.
    pub fn release(&self, group: GroupId, upto: u64) {
        self.0.shared.release(group, upto);
    }
}

/// Verifies a log, and begins a new segment: what a crash left at the end of the last one is void from then on.
fn prepare(disk: Arc<dyn Disk>) -> Result<Shared, SegmentsError> {
    let opened = opening::open(&*disk)?;
    remove(&*disk, &opened.void);
    let spares = Spares::new(Arc::clone(&disk), opened.next);
    let spares = Arc::new(Mutex::new(spares));
    let mut writer = Writer::new(
        Arc::clone(&disk),
        Arc::clone(&spares),
        opened.tails,
        opened.segments,
    );
    writer
        .begin()
        .map_err(|error| SegmentsError::Io(opened.next, error))?;
    remove(&*disk, &opened.unneeded);
    Ok(Shared::new(disk, writer, spares))
}

/// Deletes segments. If it fails, the next start repeats it.
fn remove(disk: &dyn Disk, segments: &[u64]) {
    for number in segments {
        if let Err(error) = disk.remove(*number) {
            tracing::debug!(%error, "cannot delete a segment of the log");
        }
    }
}

fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    thread::Builder::new().name(name.into()).spawn(run)
}
