//! The rows of this node's copies of partitions, in a database of their own. A partition has the same tables as the ledger of
//! the node, under a prefix.
//!
//! - `database`: all copies, saved together; `file`: the database on a disk
//! - `rows`: one copy: applies the entries of its partition, and installs the rows of another one
//! - `leading`: the ledger of a partition on its leader, which turns operations into entries
//! - `rounds`: when the partitions of a busy node commit
//!
//! The one idea to know first: an entry contains rows, not operations. The leader has decided times, numbers and limits, so
//! all copies have the same rows, also if their versions or settings differ.
//!
//! Decision: not the database of the node. This one can be discarded when it is damaged, because other nodes have its rows. The
//! price is a second cache.

mod database;
mod file;
mod leading;
mod rounds;
mod rows;

pub use database::{Copies, CopyError};
pub use file::CopiesFile;
pub(super) use leading::Leading;
pub use leading::{ENTRY_BYTES_MAX, Replication};
pub use rows::{CopyRows, Head, Installation};
