//! A database in a [`DataFile`], which may be encrypted.

use std::{io, os::unix::fs::FileExt as _};

use caxton_files::DataFile;
use redb::{BackendError, StorageBackend};

/// The length of a database is a multiple of its smallest page.
const PAGE_BYTES: u64 = 4_096;

#[derive(Debug)]
pub(super) struct DataBackend(pub(super) DataFile);

/// The length of a database. After a power failure during its growth, an encrypted file can be longer by a part of a sector.
pub(super) fn database_len(file: &DataFile) -> io::Result<u64> {
    let len = file.size()?;
    let excess = if file.is_encrypted() {
        len % PAGE_BYTES
    } else {
        0
    };
    Ok(len - excess)
}

impl StorageBackend for DataBackend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(database_len(&self.0)?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.0.read_exact_at(out, offset)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.0.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.0.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.write_all_at(data, offset)?)
    }

    fn close(&self) -> Result<(), BackendError> {
        Ok(self.0.unlock()?)
    }
}
