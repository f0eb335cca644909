//! Errors of the log.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use caxton_files::full_disk::{NO_SPACE, is_full};

use super::{disk::file_name, opening::SegmentsError};

/// The log cannot be opened. What it contains is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum OpenLogError {
    /// The folder cannot be created or opened.
    #[error("cannot access log folder `{path}`")]
    Folder {
        /// The folder.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// Another process, or another part of this one, has it open.
    #[error("log folder `{path}` is in use by another process: stop that process first")]
    InUse {
        /// The folder.
        path: PathBuf,
    },
    /// A file cannot be read or written.
    #[error("cannot access log file `{path}`")]
    Io {
        /// The file, or the folder.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A file was changed after it was written.
    #[error(
        "log file `{path}` is damaged at byte {at}: restore the whole data folder from one backup"
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Where the damaged batch starts.
        at: u64,
    },
    /// A file was deleted.
    #[error("log file `{path}` is missing: restore the whole data folder from one backup")]
    Missing {
        /// The file.
        path: PathBuf,
    },
    /// A thread of the log cannot be started.
    #[error("cannot start a thread for the log")]
    Thread(#[source] io::Error),
}

impl OpenLogError {
    pub(super) fn of(folder: &Path, fault: SegmentsError) -> Self {
        let path = |number| folder.join(file_name(number));
        match fault {
            SegmentsError::List(source) => Self::Io {
                path: folder.to_owned(),
                source,
            },
            SegmentsError::Io(number, source) => Self::Io {
                path: path(number),
                source,
            },
            SegmentsError::Damaged(number, at) => Self::Damaged {
                path: path(number),
                at,
            },
            SegmentsError::Missing(number) => Self::Missing { path: path(number) },
        }
    }
}

/// The log refused records, or cannot be read. The records have no effect, except after [`Self::Uncertain`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogError {
    /// The disk is full. The log can be used again when there is space.
    #[error("{}", NO_SPACE)]
    Full,
    /// The disk reports another error.
    #[error("the disk refused access to the log: {0}")]
    Disk(Arc<str>),
    /// The disk failed, and then refused the new segment that makes the records void. The next successful commit makes them
    /// void. If the process ends before, the records may be in the log when it is opened again.
    #[error("the disk failed while it wrote to the log, so the outcome is unknown: {0}")]
    Uncertain(Arc<str>),
    /// More submitted records wait than the log accepts.
    #[error("the log is busy: too many records wait for the disk")]
    Busy,
    /// An entry does not follow the last one of its group.
    #[error("entry {index} of group {group} does not follow the last one: expected entry {next}")]
    Index {
        /// The group.
        group: u32,
        /// The refused index.
        index: u64,
        /// The expected one.
        next: u64,
    },
    /// A file was changed after it was written.
    #[error(
        "log file `{file}` is damaged at byte {at}: restore the whole data folder from one backup"
    )]
    Damaged {
        /// The name of the file.
        file: Arc<str>,
        /// Where the damaged batch starts.
        at: u64,
    },
    /// An entry between others of its group does not exist.
    #[error(
        "entry {index} of group {group} is missing in the log: restore the whole data folder from one backup"
    )]
    Missing {
        /// The group.
        group: u32,
        /// The missing index.
        index: u64,
    },
}

impl LogError {
    /// The error for a failed access to the disk.
    pub(super) fn of(error: &io::Error) -> Self {
        if is_full(error) {
            Self::Full
        } else {
            Self::Disk(error.to_string().into())
        }
    }
}

impl From<SegmentsError> for LogError {
    fn from(fault: SegmentsError) -> Self {
        match fault {
            SegmentsError::List(error) | SegmentsError::Io(_, error) => Self::of(&error),
            SegmentsError::Damaged(number, at) => Self::Damaged {
                file: file_name(number).into(),
                at,
            },
            SegmentsError::Missing(number) => Self::Damaged {
                file: file_name(number).into(),
                at: 0,
            },
        }
    }
}
