//! Creates the key files of a production node that no setting names.
//!
//! Decision: the key of the data folder is created only together with a cluster or a node. For existing data the node refuses to
//! start and names the command, because encryption cannot be undone, and the operator must know that there is now a key to keep.

use std::{
    fs,
    path::{Path, PathBuf},
};

use caxton_config::Config;
use caxton_files::{
    FileError,
    encryption::{Kek, is_encrypted},
};

/// A default key file does not exist, and was not created. The data folder is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum MissingKeyError {
    /// The data folder has unencrypted data.
    #[error(
        "a production node encrypts its data, and its key `{0}` does not exist: create the key, keep a copy elsewhere, and start again"
    )]
    ForExistingData(PathBuf),
    /// The file cannot be written.
    #[error("a production node encrypts its data, and its key `{0}` cannot be created")]
    Unwritable(PathBuf, #[source] FileError),
}

impl MissingKeyError {
    /// The file to create.
    #[must_use]
    pub fn file(&self) -> &Path {
        let (Self::ForExistingData(file) | Self::Unwritable(file, _)) = self;
        file
    }
}

/// The default key of the data folder, if it does not exist. No new key would open a folder that is encrypted already.
pub(crate) fn missing_data_key(config: &Config) -> Option<&Path> {
    let file = config.default_keys.data.as_deref()?;
    (is_missing(file) && !is_encrypted(&config.node.data)).then_some(file)
}

/// Whether a node has used the data folder, or it cannot be told.
pub(crate) fn has_data(config: &Config) -> bool {
    match fs::read_dir(&config.node.data) {
        // The folder may be the top of a file system.
        Ok(mut all) => all.any(|one| !one.is_ok_and(|one| one.file_name() == "lost+found")),
        Err(error) => error.kind() != std::io::ErrorKind::NotFound,
    }
}

/// Creates the key of a node that starts for the first time, and returns its file.
pub(crate) fn for_start(config: &Config) -> Result<Option<PathBuf>, MissingKeyError> {
    match missing_data_key(config) {
        Some(file) if has_data(config) => Err(MissingKeyError::ForExistingData(file.to_owned())),
        missing => missing.map(create).transpose(),
    }
}

/// Creates the key of the data folder in which a cluster is founded, and returns its file.
///
/// # Errors
/// The file cannot be written.
pub fn for_first_member(config: &Config) -> Result<Option<PathBuf>, MissingKeyError> {
    // The folder of a member will be refused.
    let is_member = caxton_cluster::files::is_member(&config.node.data);
    let missing = missing_data_key(config).filter(|_| !is_member);
    missing.map(create).transpose()
}

/// Creates the key of a new cluster's secrets, and returns its file.
///
/// # Errors
/// The file cannot be written.
pub fn for_secrets(config: &Config) -> Result<Option<PathBuf>, MissingKeyError> {
    let file = config.default_keys.secrets.as_deref();
    file.filter(|file| is_missing(file)).map(create).transpose()
}

fn is_missing(file: &Path) -> bool {
    file.try_exists().is_ok_and(|exists| !exists)
}

fn create(file: &Path) -> Result<PathBuf, MissingKeyError> {
    match Kek::create(file) {
        Ok(()) => Ok(file.to_owned()),
        Err(error) => Err(MissingKeyError::Unwritable(file.to_owned(), error)),
    }
}
