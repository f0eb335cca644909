//! Opens the backup that an argument names: a file, a URL in S3, or the newest scheduled backup in a folder or below such a URL.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    thread,
};

use super::{failed, folder_of};
use crate::{
    error::CliError,
    node::{self, config, scheduled_backups},
};

pub(super) struct Source {
    /// The path or the URL of the backup itself.
    pub(super) name: PathBuf,
    pub(super) file: File,
}

pub(super) fn url(named: &Path) -> Option<&str> {
    named.to_str().filter(|text| text.starts_with("s3://"))
}

/// A file without a name. Beside the backup, or here, there is probably room for it; the folder for temporary files may be in memory.
pub(super) fn scratch(backup: &Path) -> io::Result<File> {
    let folder = url(backup).map_or_else(|| folder_of(backup), |_| Path::new("."));
    tempfile::tempfile_in(folder).or_else(|_| tempfile::tempfile())
}

impl Source {
    pub(super) fn open(named: &Path) -> Result<Self, CliError> {
        let unreadable = |error: &dyn std::error::Error| failed("cannot be restored", named, error);
        let (name, file) = if let Some(url) = url(named) {
            let loaded = config::load_from_system(&config::Flags::default());
            let config = loaded.map_err(|error| node::refused(&error))?.config;
            let mut file = scratch(named).map_err(|error| unreadable(&error))?;
            let download = || scheduled_backups::open_in_s3(&config, url, &mut file);
            let url = thread::scope(|scope| scope.spawn(download).join());
            let url = url.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            (url.map_err(|error| unreadable(&error))?.into(), file)
        } else if named.is_dir() {
            scheduled_backups::open_in_folder(named).map_err(|error| unreadable(&error))?
        } else {
            (
                named.to_owned(),
                File::open(named).map_err(|error| unreadable(&error))?,
            )
        };
        Ok(Self { name, file })
    }
}
