//! Makes one file of a running node unwritable, also for root.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Result;
use rustix::fs::{CWD, RenameFlags, renameat_with};

/// A file that was exchanged for a folder in one step. Unlike a link, a folder also fails a write that replaces the file.
#[derive(Debug)]
pub struct Unwritable {
    path: PathBuf,
    kept: PathBuf,
}

impl Unwritable {
    /// Exchanges the file.
    ///
    /// # Errors
    /// It does not exist.
    pub fn make(path: &Path) -> Result<Self> {
        let (path, kept) = (path.to_owned(), path.with_extension("kept"));
        fs::create_dir(&kept)?;
        renameat_with(CWD, &path, CWD, &kept, RenameFlags::EXCHANGE)?;
        Ok(Self { path, kept })
    }

    /// Puts the file back.
    ///
    /// # Errors
    /// The file or the folder is gone.
    pub fn restore(self) -> Result<()> {
        renameat_with(CWD, &self.path, CWD, &self.kept, RenameFlags::EXCHANGE)?;
        Ok(fs::remove_dir(&self.kept)?)
    }
}
