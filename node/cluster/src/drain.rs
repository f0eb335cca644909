//! The drain mode: the node accepts no new agents and keeps those that it has. It survives a restart.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
};

use caxton_environment::key_files::IdentityError;
use caxton_files::{FileError, durable};

const FILE: &str = "draining";

/// The drain mode, in memory and as a file.
#[derive(Debug)]
pub struct Drain {
    file: PathBuf,
    is_on: AtomicBool,
}

impl Drain {
    pub fn open(data: &Path) -> Self {
        let file = data.join(FILE);
        Self {
            is_on: AtomicBool::new(file.exists()),
            file,
        }
    }

    pub fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Acquire)
    }

    /// Switches the mode, on disk first.
    pub fn set(&self, on: bool) -> Result<(), IdentityError> {
        if on {
            durable::write(&self.file, b"takes no new agents\n", 0o600)?;
        } else {
            let removed = fs::remove_file(&self.file);
            let failed = removed
                .err()
                .filter(|error| error.kind() != io::ErrorKind::NotFound);
            if let Some(source) = failed {
                let path = self.file.clone();
                return Err(IdentityError::File(FileError { path, source }));
            }
        }
        self.is_on.store(on, Ordering::Release);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drain_survives_a_restart_until_it_is_undone() {
        let data = tempfile::TempDir::new().unwrap();
        let open = || Drain::open(data.path());
        assert!(!open().is_on());
        for on in [true, true, false, false] {
            open().set(on).unwrap();
            assert_eq!(open().is_on(), on);
        }
    }
}
