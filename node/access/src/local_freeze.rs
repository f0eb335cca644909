//! The freeze of this node only, by the user that runs it. It needs neither the cluster nor an operator's key, and
//! survives a restart.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use caxton_environment::key_files::IdentityError;

use super::state::ChangeRecord;
use caxton_files::{FileError, data_file, durable};

const FILE: &str = "frozen";

/// The freeze of this node, in memory and in a file of its data folder.
#[derive(Debug)]
pub struct LocalFreeze {
    file: PathBuf,
    record: Mutex<Option<ChangeRecord>>,
}

impl LocalFreeze {
    /// Reads the file. A damaged file still freezes the node.
    pub fn open(data: &Path) -> Self {
        let file = data.join(FILE);
        let unreadable = || ChangeRecord {
            by: "local".to_owned(),
            at_ms: 0,
            reason: format!("the file `{FILE}` cannot be read"),
        };
        let record = match data_file::read(&file) {
            Ok(bytes) => {
                Some(serde_json::from_slice(&bytes).unwrap_or_else(|_damaged| unreadable()))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(_unreadable) => Some(unreadable()),
        };
        Self {
            file,
            record: Mutex::new(record),
        }
    }

    /// Who froze the node; none if it is not frozen.
    pub(crate) fn record(&self) -> Option<ChangeRecord> {
        let record = self.record.lock().unwrap_or_else(PoisonError::into_inner);
        record.clone()
    }

    /// Freezes the node.
    ///
    /// # Errors
    /// The file cannot be written: the node is frozen until it stops.
    pub(crate) fn freeze(&self, record: ChangeRecord) -> Result<(), IdentityError> {
        let mut held = self.record.lock().unwrap_or_else(PoisonError::into_inner);
        let record = held.get_or_insert(record);
        let text = serde_json::to_vec(record).unwrap_or_default();
        Ok(durable::write(&self.file, &text, 0o600)?)
    }

    /// Lifts the freeze.
    ///
    /// # Errors
    /// The file cannot be removed: the node stays frozen.
    pub(crate) fn unfreeze(&self) -> Result<(), IdentityError> {
        let mut held = self.record.lock().unwrap_or_else(PoisonError::into_inner);
        match fs::remove_file(&self.file) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                let path = self.file.clone();
                Err(IdentityError::File(FileError { path, source }))
            }
            Ok(()) | Err(_) => {
                *held = None;
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_freeze_survives_a_restart_and_a_damaged_file() {
        let data = tempfile::TempDir::new().unwrap();
        let open = || LocalFreeze::open(data.path());
        let record = |by: &str| ChangeRecord {
            by: by.to_owned(),
            at_ms: 7,
            reason: String::new(),
        };
        assert_eq!(open().record(), None);
        open().freeze(record("uid 0")).unwrap();
        open().freeze(record("uid 1")).unwrap();
        assert_eq!(open().record(), Some(record("uid 0")), "the first stays");
        open().unfreeze().unwrap();
        open().unfreeze().unwrap();
        assert_eq!(open().record(), None);
        fs::write(data.path().join(FILE), "{").unwrap();
        assert!(open().record().is_some());
    }
}
