//! The file with the last snapshot of a group: the state, its position in the log, and the member to which it belongs.
//!
//! The file exists from the start of a member, with an empty position. So a lost folder is noticed even if the member
//! never took a snapshot.

use std::path::{Path, PathBuf};

use caxton_files::{FileError, durable, encryption::damaged_at};
use flate2::Crc;
use serde::{Deserialize, Serialize};

use crate::{
    engine::{LogId, Membership, SnapshotMeta},
    ports::VoterId,
};

/// A state is at most 256 MiB: it is in memory, and so is its snapshot while it is sent.
pub(crate) const SNAPSHOT_BYTES_MAX: usize = 256 << 20;

/// The header and checksum of the file need less than this.
const FRAME_BYTES_MAX: usize = 1 << 20;

const MAGIC: &[u8; 8] = b"CXGROUP\x01";
const FILE: &str = "snapshot";

/// The snapshot of a group cannot be used. Its file is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// The file is not what this member wrote.
    #[error("snapshot `{0}` is damaged; restore the whole data folder from one backup")]
    Damaged(PathBuf),
    /// The state is larger than a snapshot can be.
    #[error("state is larger than {SNAPSHOT_BYTES_MAX} bytes")]
    TooLarge,
}

#[derive(Serialize, Deserialize)]
struct Header {
    voter: VoterId,
    applied: Option<LogId>,
    membership: Membership,
}

/// A snapshot as it is in the file.
pub(crate) struct Saved {
    pub(crate) voter: VoterId,
    pub(crate) meta: SnapshotMeta,
    pub(crate) contents: Vec<u8>,
}

fn path(folder: &Path) -> PathBuf {
    folder.join(FILE)
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    let mut crc = Crc::new();
    crc.update(bytes);
    crc.sum().to_le_bytes()
}

/// Replaces the snapshot in `folder`. It is on the disk when this returns: the engine purges the log up to it next.
pub(crate) fn write(
    folder: &Path,
    voter: VoterId,
    meta: &SnapshotMeta,
    contents: &[u8],
) -> Result<(), SnapshotError> {
    if contents.len() > SNAPSHOT_BYTES_MAX {
        return Err(SnapshotError::TooLarge);
    }
    let header = Header {
        voter,
        applied: meta.last_log_id,
        membership: meta.last_membership.clone(),
    };
    let damaged = |_unencodable| SnapshotError::Damaged(path(folder));
    let mut file = MAGIC.to_vec();
    postcard::to_extend(&header, &mut file).map_err(damaged)?;
    file.extend_from_slice(contents);
    let sum = checksum(&file);
    file.extend_from_slice(&sum);
    durable::make_folder(folder)?;
    // Only for the owner: the state can contain sealed keys.
    Ok(durable::write(&path(folder), &file, 0o600)?)
}

/// The snapshot in `folder`. `None` if the folder has none.
pub(crate) fn read(folder: &Path) -> Result<Option<Saved>, SnapshotError> {
    let path = path(folder);
    let file = match durable::read(&path, SNAPSHOT_BYTES_MAX + FRAME_BYTES_MAX) {
        Err(error) if error.source.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) if damaged_at(&error.source).is_some() => {
            return Err(SnapshotError::Damaged(path));
        }
        file => file?,
    };
    match decode(&file) {
        Some(saved) => Ok(Some(saved)),
        None => Err(SnapshotError::Damaged(path)),
    }
}

/// Verifies the snapshot in `folder`, if there is one.
///
/// # Errors
/// It is damaged, or cannot be read.
pub fn verify_snapshot(folder: &Path) -> Result<(), SnapshotError> {
    read(folder).map(drop)
}

fn decode(file: &[u8]) -> Option<Saved> {
    let (body, sum) = file.split_last_chunk::<4>()?;
    if checksum(body) != *sum {
        return None;
    }
    let (header, contents) = postcard::take_from_bytes::<Header>(body.strip_prefix(MAGIC)?).ok()?;
    Some(Saved {
        voter: header.voter,
        meta: SnapshotMeta {
            last_log_id: header.applied,
            last_membership: header.membership,
        },
        contents: contents.to_vec(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_of_a_snapshot_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        write(
            folder.path(),
            VoterId(7),
            &SnapshotMeta::default(),
            b"state",
        )
        .unwrap();
        let saved = read(folder.path()).unwrap().unwrap();
        assert_eq!(
            (saved.voter, saved.contents.as_slice()),
            (VoterId(7), &b"state"[..])
        );
        let file = std::fs::read(path(folder.path())).unwrap();
        for bit in 0..file.len() * 8 {
            let mut damaged = file.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&damaged).is_none(), "bit {bit}");
        }
        for length in 0..file.len() {
            assert!(decode(&file[..length]).is_none(), "{length} bytes");
        }
    }

    #[test]
    fn damaged_snapshot_is_refused_by_name() {
        let folder = tempfile::tempdir().unwrap();
        assert!(read(folder.path()).unwrap().is_none());
        std::fs::write(path(folder.path()), b"something else").unwrap();
        let error = read(folder.path()).err().unwrap().to_string();
        assert!(
            error.contains(&path(folder.path()).display().to_string()),
            "{error}"
        );
    }
}
