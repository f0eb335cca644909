//! The file that names this node's part in the control group: the id of its disk.

use std::{
    io,
    path::{Path, PathBuf},
};

use caxton_capabilities::Digest;
use caxton_consensus::{Floor, VoterId};
use caxton_files::{FileError, durable};
use serde::{Deserialize, Serialize};

use crate::codec::decode_exact;

const FILE: &str = "voter";
/// The format of the file.
const VERSION: u8 = 3;
/// The format without a digest at its end.
const SECOND_VERSION: u8 = 2;
/// The format without a floor.
const FIRST_VERSION: u8 = 1;

/// This node's part in the control group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct VoterFile {
    pub(super) id: VoterId,
    /// Log and snapshot belong to an earlier id or do not exist: they are erased before this one is used.
    pub(super) is_blank: bool,
    /// The group has other members. They are asked before this node takes part after a start.
    pub(super) has_others: bool,
    /// What a leader had committed when this voter last started. It is kept for a start at which no node leads.
    pub(super) floor: Option<Floor>,
}

/// The file cannot be used. It is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum VoterFileError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error(
        "`{0}` is damaged, or a later version of Caxton wrote it; restore the whole data folder from one backup"
    )]
    Malformed(PathBuf),
}

impl VoterFile {
    /// The file in `folder`; `None` if the node takes no part in the group.
    pub(super) fn read(folder: &Path) -> Result<Option<Self>, VoterFileError> {
        let path = folder.join(FILE);
        let bytes = match std::fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(durable::at(&path)(error).into()),
        };
        let file = match bytes.split_first() {
            Some((&VERSION, file)) => (file.split_last_chunk())
                .filter(|(file, digest)| Digest::of(file).0 == **digest)
                .and_then(|(file, _)| decode_exact(file).ok()),
            Some((&SECOND_VERSION, file)) => decode_exact(file).ok(),
            // A zero byte encodes `None`.
            Some((&FIRST_VERSION, file)) => decode_exact(&[file, &[0]].concat()).ok(),
            Some(_) | None => None,
        };
        file.map(Some).ok_or(VoterFileError::Malformed(path))
    }

    pub(super) fn write(self, folder: &Path) -> Result<(), VoterFileError> {
        let path = folder.join(FILE);
        let file = postcard::to_vec(&self);
        let file = file.map_err(|_never| VoterFileError::Malformed(path.clone()))?;
        let bytes = [&[VERSION], &*file, &Digest::of(&file).0].concat();
        Ok(durable::write(&path, &bytes, 0o600)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_is_read_as_it_was_written() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        assert_eq!(VoterFile::read(folder).unwrap(), None);
        let file = VoterFile {
            id: VoterId(u64::MAX),
            is_blank: false,
            has_others: true,
            floor: Some(Floor {
                term: 2,
                leader: VoterId(3),
                index: 4,
            }),
        };
        file.write(folder).unwrap();
        assert_eq!(VoterFile::read(folder).unwrap(), Some(file));
        let whole = std::fs::read(folder.join(FILE)).unwrap();
        for bit in 0..whole.len() * 8 {
            let mut damaged = whole.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(folder.join(FILE), damaged).unwrap();
            assert!(VoterFile::read(folder).is_err(), "bit {bit}");
        }
        let first = VoterFile {
            id: VoterId(7),
            floor: None,
            ..file
        };
        for earlier in [&[FIRST_VERSION, 7, 0, 1][..], &[SECOND_VERSION, 7, 0, 1, 0]] {
            std::fs::write(folder.join(FILE), earlier).unwrap();
            assert_eq!(VoterFile::read(folder).unwrap(), Some(first));
        }
        std::fs::write(folder.join(FILE), b"").unwrap();
        let damaged = VoterFile::read(folder).unwrap_err().to_string();
        assert!(damaged.contains("damaged"), "{damaged}");
    }
}
