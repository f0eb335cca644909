//! A control group for each worker, which limits its memory. Both versions of Linux's interface are supported.

use std::path::{Path, PathBuf};
use std::{fs, io};

/// The start of the name of a worker's group; its process id follows.
const PREFIX: &str = "caxton-worker-";

/// The configured control group cannot be used.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot limit the memory of workers in the control group `{path}`: it must exist, be writable for this user, have the memory controller, and contain no process"
)]
pub struct CgroupError {
    path: PathBuf,
    source: io::Error,
}

/// The control group in which those of workers are created.
#[derive(Clone, Debug)]
pub struct Cgroup {
    parent: PathBuf,
    memory_bytes_max: u64,
}

impl Cgroup {
    /// Checks that groups with this limit can be created in `parent`, and removes empty ones of an earlier node.
    ///
    /// # Errors
    /// No such group can be created.
    pub fn open(parent: &Path, memory_bytes_max: u64) -> Result<Self, CgroupError> {
        let cgroup = Self {
            parent: parent.to_owned(),
            memory_bytes_max,
        };
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(PREFIX) {
                let _in_use = fs::remove_dir(entry.path());
            }
        }
        // Version 1 has no such file, and the controller may be enabled already.
        let _enabled = set(&parent.join("cgroup.subtree_control"), "+memory");
        match cgroup.create(std::process::id()) {
            Ok(_removed_again) => Ok(cgroup),
            Err(source) => Err(CgroupError {
                path: parent.to_owned(),
                source,
            }),
        }
    }

    fn create(&self, process: u32) -> io::Result<Group> {
        let path = self.parent.join(format!("{PREFIX}{process}"));
        fs::create_dir(&path)?;
        let (group, limit) = (Group(path), self.memory_bytes_max.to_string());
        set(&group.0.join("memory.max"), &limit)
            .or_else(|_| set(&group.0.join("memory.limit_in_bytes"), &limit))?;
        // Only kernels with swap have these.
        let _no_swap = set(&group.0.join("memory.swap.max"), "0")
            .or_else(|_| set(&group.0.join("memory.memsw.limit_in_bytes"), &limit));
        Ok(group)
    }

    /// Moves a process into a new group. Blocks.
    pub(super) fn enter(&self, process: u32) -> io::Result<Group> {
        let group = self.create(process)?;
        set(&group.0.join("cgroup.procs"), &process.to_string())?;
        Ok(group)
    }
}

/// The group of one worker. Dropping it removes the group, if the worker has ended.
#[derive(Debug)]
pub(super) struct Group(PathBuf);

impl Drop for Group {
    fn drop(&mut self) {
        let _left_to_the_next_start = fs::remove_dir(&self.0);
    }
}

/// Writes to a file that the kernel provides; an ordinary folder has none.
fn set(path: &Path, value: &str) -> io::Result<()> {
    use io::Write as _;
    let mut file = fs::OpenOptions::new().write(true).open(path)?;
    file.write_all(value.as_bytes())
}
