//! A disk with the segments of a log and the file of a database, and its faults.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex, MutexGuard},
};

use caxton_partitions::ports::{DiskId, Space};
use caxton_store::{OpenVolume, Volume, log};
use redb::{BackendError, StorageBackend};

use super::{NodeId, file::File};
use crate::{
    chance,
    cluster::{self, Death},
    events,
    scheduler::{self, ProcessId},
};

/// The faults of a disk. The default is none.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DiskFaults {
    pub(crate) space: Option<Space>,
    /// So many percent of the writes and flushes of the log fail.
    pub(crate) log_errors: u64,
    pub(crate) database_errors: u64,
    /// The node dies after so many more writes, before their flush.
    pub(crate) trap: Option<(u64, Death)>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Content {
    segments: BTreeMap<u64, File>,
    /// Deleted segments, which a loss of power can bring back.
    deleted: BTreeMap<u64, File>,
    database: File,
    pub(crate) id: Option<DiskId>,
    pub(crate) faults: DiskFaults,
}

/// Clones share the disk.
#[derive(Clone, Debug)]
pub(crate) struct Disk {
    node: NodeId,
    content: Arc<Mutex<Content>>,
}

impl Disk {
    pub(crate) fn new(node: NodeId) -> Self {
        Self {
            node,
            content: Arc::default(),
        }
    }

    pub(crate) fn content(&self) -> MutexGuard<'_, Content> {
        self.content.lock().expect("a panic ends the run")
    }

    pub(crate) fn is_formatted(&self) -> bool {
        !self.content().database.content().is_empty()
    }

    /// The disk, as the current process uses it. A new one gets an empty database first.
    pub(crate) fn open(&self) -> OpenVolume {
        let mount = |disk: &Self| {
            Arc::new(Mount {
                disk: disk.clone(),
                process: scheduler::current(),
            })
        };
        if !self.is_formatted() {
            let draft = Self::new(self.node);
            // It fails only if the process was killed in this step.
            if OpenVolume::format(mount(&draft)).is_ok() {
                self.content().database = draft.content().database.clone();
            }
        }
        OpenVolume::new(mount(self))
    }

    /// Loses all files.
    pub(crate) fn wipe(&self) {
        let mut content = self.content();
        *content = Content {
            faults: content.faults,
            ..Content::default()
        };
    }

    pub(crate) fn lose_power(&self) {
        let (content, written) = (&mut *self.content(), chance::pick(&[0, 50, 90, 100]));
        let deleted = std::mem::take(&mut content.deleted).into_iter();
        (content.segments).extend(deleted.filter(|_| chance::percent(50)));
        for file in content.segments.values_mut().chain([&mut content.database]) {
            if file.lose_power(written) {
                events::reach("a loss of power has lost or torn a write");
            }
        }
    }
}

/// A disk in the hands of one process. Once that is killed, nothing reaches the disk.
#[derive(Debug)]
struct Mount {
    disk: Disk,
    process: ProcessId,
}

/// A segment of the log, or else the database.
type FileId = Option<u64>;

fn broken() -> io::Error {
    io::Error::other("the simulated disk fails")
}

impl Content {
    fn file(&mut self, file: FileId) -> io::Result<&mut File> {
        match file {
            Some(number) => (self.segments.get_mut(&number)).ok_or(io::ErrorKind::NotFound.into()),
            None => Ok(&mut self.database),
        }
    }

    fn fails(&self, file: FileId) -> bool {
        let faults = &self.faults;
        let errors = file.map_or(faults.database_errors, |_| faults.log_errors);
        errors > 0 && chance::percent(errors)
    }

    fn grow(&self) -> io::Result<()> {
        match self.faults.space {
            Some(Space::Full) => Err(io::ErrorKind::StorageFull.into()),
            Some(Space::Short | Space::Enough) | None => Ok(()),
        }
    }
}

impl Mount {
    fn content(&self) -> io::Result<MutexGuard<'_, Content>> {
        let is_alive = scheduler::is_alive(self.process);
        is_alive.then(|| self.disk.content()).ok_or_else(broken)
    }

    fn write_file(&self, file: FileId, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut content = self.content()?;
        if content.fails(file) {
            let half = data.split_at(data.len() / 2).0;
            return content.file(file)?.write(offset, half).and(Err(broken()));
        }
        content.file(file)?.write(offset, data)?;
        let sprung = content.faults.trap.take_if(|(writes, _)| {
            *writes = writes.saturating_sub(1);
            *writes == 0
        });
        drop(content);
        if let Some((_, death)) = sprung {
            cluster::kill(self.disk.node, death);
        }
        Ok(())
    }

    fn flush_file(&self, file: FileId) -> io::Result<()> {
        let mut content = self.content()?;
        if content.fails(file) {
            content.file(file)?.fail_flush();
            return Err(broken());
        }
        content.file(file).map(File::flush)
    }
}

impl log::Disk for Mount {
    fn segments(&self) -> io::Result<Vec<u64>> {
        Ok(self.content()?.segments.keys().copied().collect())
    }

    fn read(&self, segment: u64) -> io::Result<Vec<u8>> {
        Ok(self.content()?.file(Some(segment))?.content().to_vec())
    }

    fn has_room(&self, _bytes: u64) -> bool {
        !self.is_short()
    }

    fn create(&self, segment: u64, bytes: u64) -> io::Result<()> {
        let (mut content, mut file) = (self.content()?, File::default());
        content.grow()?;
        file.set_len(bytes)?;
        content.segments.insert(segment, file);
        // The folder is flushed with it.
        content.deleted.clear();
        Ok(())
    }

    fn write(&self, segment: u64, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_file(Some(segment), offset, bytes)
    }

    fn flush(&self, segment: u64) -> io::Result<()> {
        self.flush_file(Some(segment))
    }

    fn remove(&self, segment: u64) -> io::Result<()> {
        let mut content = self.content()?;
        let deleted = content.segments.remove_entry(&segment);
        content.deleted.extend(deleted);
        Ok(())
    }
}

impl StorageBackend for Mount {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.content()?.database.content().len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.content()?.database.read(offset, out)?)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let mut content = self.content()?;
        if length > content.database.content().len() as u64 {
            content.grow()?;
        }
        Ok(content.database.set_len(length)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.flush_file(None)?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.write_file(None, offset, data)?)
    }
}

impl Volume for Mount {
    fn is_short(&self) -> bool {
        (self.disk.content().faults.space).is_some_and(|space| space != Space::Enough)
    }
}
