//! Scheduled backups in a folder or in S3. They are the files that `caxton backup` writes.
//!
//! | file | responsibility |
//! |---|---|
//! | `schedule` | when the leader takes a backup, and the row in which all nodes see the result |
//! | `draft` | encrypts a backup into a temporary file, and verifies it |
//! | `names` | the names of backups, and which of them are kept. Pure |
//! | `storage` | lists, stores, reads and deletes them |
#![forbid(unsafe_code)]
#![expect(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "a name that needs no comment has none, and errors are documented where they are defined"
)]

mod draft;
mod names;
mod schedule;
mod storage;

pub use schedule::{Backups, Schedule};
pub use storage::{StorageError, open_in_folder, open_in_s3};
