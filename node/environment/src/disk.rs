//! Free space on the disk of the data folder.

use std::path::Path;

/// Below this free space the disk is full for agents.
pub const DISK_FULL_BYTES: u64 = caxton_files::full_disk::RESERVE_BYTES;

/// Free space and size of the disk with the node's data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Space {
    pub free: u64,
    pub size: u64,
}

/// Free space for the node's user, and size, of the disk with this folder.
pub fn space(folder: &Path) -> Option<Space> {
    let seen = rustix::fs::statvfs(folder).ok()?;
    Some(Space {
        free: seen.f_bavail.saturating_mul(seen.f_frsize),
        size: seen.f_blocks.saturating_mul(seen.f_frsize),
    })
}

/// Whether the disk of this folder is full; `false` if the system does not report it.
pub fn is_disk_full(folder: &Path) -> bool {
    space(folder).is_some_and(|space| space.free < DISK_FULL_BYTES)
}
