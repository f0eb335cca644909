//! The database of the copies in a file, whose pages are verified as those of the node's database are.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::Arc,
};

use caxton_files::DataFile;
use redb::{Builder, CompactionMode, DatabaseError};

use super::{Copies, CopyError};
use crate::{
    backend::DataBackend,
    file::{self, OpenStoreError, explain},
    medium::{FileMedium, Medium, Verify},
    meter::StorageMeter,
    options::Options,
};

/// The name of the database in its folder.
const FILE: &str = "rows.redb";

/// The database of the copies. It MUST be kept while the process runs: it remembers what a failed flush may have lost.
#[derive(Debug)]
pub struct CopiesFile {
    folder: PathBuf,
    medium: FileMedium,
    meter: Arc<StorageMeter>,
}

impl CopiesFile {
    /// The database in `folder`, whose rows count in `meter`.
    #[must_use]
    pub fn new(folder: &Path, options: &Options, meter: Arc<StorageMeter>) -> Self {
        let medium = FileMedium::new(folder.join(FILE), options.cache_bytes);
        Self {
            folder: folder.to_owned(),
            medium: medium.in_parts_above(options.verified_bytes_max),
            meter,
        }
    }

    /// Whether the file exists.
    #[must_use]
    pub fn exists(&self) -> bool {
        self.folder.join(FILE).exists()
    }

    /// Opens and verifies the database, and creates it if it does not exist. `compact` returns its free pages to the file
    /// system first. Blocks.
    ///
    /// # Errors
    /// The file is damaged, or cannot be used.
    pub fn open(&self, compact: bool) -> Result<Copies, OpenStoreError> {
        let path = self.folder.join(FILE);
        if !self.exists() {
            file::create(&self.folder, &path)?;
        }
        // SECURITY: the content of the file is untrusted. If redb panics because of it, report a damaged file.
        let opened = catch_unwind(AssertUnwindSafe(|| {
            let mut database = self.medium.open(Verify::Everything)?;
            if compact {
                database
                    .compact(CompactionMode::Balanced)
                    .map_err(file::storage)?;
            }
            Ok::<_, DatabaseError>(Copies::new(database, Arc::clone(&self.meter))?)
        }));
        let opened = opened.map_err(|_panic| file::invalid(&path))?;
        opened.map_err(|error| explain(&path, error))
    }
}

impl Copies {
    /// An empty database in a file that is only used while it is open.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn temporary(file: DataFile) -> Result<Self, CopyError> {
        let cache_bytes = Options::default().cache_bytes;
        let database = Builder::new()
            .set_cache_size(cache_bytes)
            .create_with_backend(DataBackend(file));
        Ok(Self::new(database.map_err(file::storage)?, Arc::default())?)
    }
}
