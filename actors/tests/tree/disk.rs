//! A disk in memory, which remembers all that a crash could leave.
#![expect(
    clippy::indexing_slicing,
    reason = "the store reads only what it has written"
)]

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
};

use caxton_store::{OpenVolume, Volume, log};
use redb::{BackendError, StorageBackend};

/// The files of a disk. Copies share those that neither changes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Image {
    segments: BTreeMap<u64, Arc<Vec<u8>>>,
    database: Arc<Vec<u8>>,
}

impl Image {
    /// With an empty database.
    pub(crate) fn formatted() -> Self {
        let disk = Disk::new(Self::default());
        OpenVolume::format(disk.clone()).unwrap();
        disk.image().clone()
    }
}

#[derive(Debug)]
pub(crate) struct Disk {
    image: Mutex<Image>,
    /// If set, the image before each write of the log.
    pub(crate) history: Mutex<Option<Vec<Image>>>,
    /// If set, the next write of the log finds no space.
    pub(crate) fails_next: AtomicBool,
}

impl Disk {
    pub(crate) fn new(image: Image) -> Arc<Self> {
        Arc::new(Self {
            image: Mutex::new(image),
            history: Mutex::default(),
            fails_next: AtomicBool::new(false),
        })
    }

    fn image(&self) -> MutexGuard<'_, Image> {
        self.image.lock().unwrap()
    }
}

fn write_at(file: &mut Arc<Vec<u8>>, offset: u64, bytes: &[u8]) {
    let (file, start) = (Arc::make_mut(file), usize::try_from(offset).unwrap());
    file.resize(file.len().max(start + bytes.len()), 0);
    file[start..][..bytes.len()].copy_from_slice(bytes);
}

impl log::Disk for Disk {
    fn segments(&self) -> io::Result<Vec<u64>> {
        Ok(self.image().segments.keys().copied().collect())
    }

    fn read(&self, segment: u64) -> io::Result<Vec<u8>> {
        Ok(self.image().segments[&segment].to_vec())
    }

    fn create(&self, segment: u64, bytes: u64) -> io::Result<()> {
        let zeroes = vec![0; usize::try_from(bytes).unwrap()];
        self.image().segments.insert(segment, Arc::new(zeroes));
        Ok(())
    }

    fn write(&self, segment: u64, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if self.fails_next.swap(false, Ordering::Relaxed) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let mut image = self.image();
        if let Some(history) = &mut *self.history.lock().unwrap() {
            history.push(image.clone());
        }
        write_at(image.segments.get_mut(&segment).unwrap(), offset, bytes);
        Ok(())
    }

    fn flush(&self, _segment: u64) -> io::Result<()> {
        Ok(())
    }

    fn remove(&self, segment: u64) -> io::Result<()> {
        self.image().segments.remove(&segment);
        Ok(())
    }
}

impl StorageBackend for Disk {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.image().database.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let start = usize::try_from(offset).unwrap();
        out.copy_from_slice(&self.image().database[start..][..out.len()]);
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let length = usize::try_from(length).unwrap();
        let mut image = self.image();
        // `resize` fills byte by byte in the quick build.
        let mut resized = vec![0; length];
        let kept = length.min(image.database.len());
        resized[..kept].copy_from_slice(&image.database[..kept]);
        image.database = Arc::new(resized);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        write_at(&mut self.image().database, offset, data);
        Ok(())
    }
}

impl Volume for Disk {
    fn is_short(&self) -> bool {
        false
    }
}
