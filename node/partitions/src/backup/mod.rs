//! Backups: the rows of all ledgers, their programs, the access state, the keys of remote agents, and optionally the CA.
//!
//! - `format`: the items of a backup; the command line encrypts them
//! - `capture`: takes a backup of a running cluster; `offline`: of the data folder of a stopped node
//! - `reading`: reads backups into a temporary database; `archive`: turns that into the steps of a restore
//! - `restore`: performs those steps; `entity`: the step for a single entity; `copy`: the steps for an agent under another name
//!
//! Decision: a restore imports agents, not partitions. So it works with any nodes, and beside existing agents. The price is that
//! `sequence` numbers begin again.

mod archive;
mod capture;
mod copy;
mod entity;
mod format;
mod offline;
mod reading;
mod restore;

pub use archive::{Archive, ArchiveError, Contents, SendStep};
pub(crate) use capture::{Capture, CaptureCall};
pub use caxton_access::state::{Reach, RestoreKind, RestoreReport, Wanted};
pub(crate) use entity::EntityImport;
pub use format::{DeviceRows, Gap, Header, WithCa};
pub use offline::{CopiesReport, check_copies, of_folder};
pub use reading::ArchiveReader;
pub use restore::Restored;
