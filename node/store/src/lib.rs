//! The durable store of a node: messages, keys and records of agents, dead letters, some data of the node itself,
//! and programs.
//!
//! - `store`: the interface for the node; `handle`: that of one ledger; `keys`, `dead_letters`: its parts for operators; `ledger`: the interface for its
//!   actors; `options`: limits.
//! - `uncommitted`: turns the operations of any ledger into entries; `early`: those that do not wait for their commit.
//! - `writer`: commits the entries of any ledger; `queue`: operations that wait for it.
//! - `local`: stores the entries of the node's own ledger, with one flush each; `reserve`: the last free space of the disk.
//! - [`log`]: what makes a group durable; `changes`: the rows of a group as an entry of the log; `replay`: applies entries
//!   that the database does not contain yet.
//! - `transaction`: the tables of a group; `messages`, `agent_keys`, `usage`, `letters`: the changes of each operation to them;
//!   `expiry`: deletes old message ids; `removed`: messages in flight to an agent that was removed.
//! - [`invariants`]: assertions, and what follows from a broken one.
//! - `totals`: what each tenant stores in a ledger, and the size of each queue; `meter`: the sum over all ledgers of a node.
//! - `restored`: which remembered ids a restore makes void.
//! - `entities`: the records and indexes of entities; `index`: finds keys without their agent or entity.
//! - `requests`: requests with an idempotency key and their replies; `outboxes`: messages for other ledgers; `arrivals`: the last
//!   messages from those.
//! - `tables`: names, keys and rows, and their encoding; `agent_row`: that of agents, which has three versions.
//! - `upgrade`: the migrations of a ledger.
//! - `recent`: the tables, with the rows that are in the log and in memory but not in the database yet.
//! - `read`, `read_letters`: read them; `file`: creates and opens `node.redb`; `medium`: where it and its log are;
//!   `volume`: a medium of the simulation;
//!   `backend`: a database in a file that may be encrypted;
//!   `opening`: progress while it is opened; `flush`: repeats failed flushes; `checksums`: detects blocks that changed on
//!   the disk; `saved_checksums`: keeps these checksums across restarts; `writeback`: divides a large flush.
//! - `programs`: programs as files named by their hash; `check`: the offline verification; `overlay`: keeps it and
//!   the export from changing the database.
//! - [`copies`]: the ledgers of partitions; `parts`: reads a ledger for another one; `moving`: agents that enter or leave one;
//!   `departure`: reads them; `agent_parts`: writes them.
//! - [`history`]: hops of messages and log lines of agents, in memory and on the disk; `erasures`: the deletions that must still erase them.
//!
//! The one idea to know first: an operation is a closure that is applied to open tables. All operations since the
//! last commit form a group. Its rows are written to the log as one entry with one flush, and then the
//! operations are acknowledged together. The database follows in the background.
//!
//! Decision: redb, in one file, behind a log. redb has one dependency and needs no compaction, but writes several pages for
//! a small change; the log writes only the change. The price is a second copy of recent changes, and a single writer.

#![forbid(unsafe_code)]

mod agent_keys;
mod agent_parts;
mod agent_row;
mod arrivals;
mod backend;
mod changes;
mod check;
mod checksums;
pub mod copies;
mod dead_letters;
mod departure;
mod early;
mod entities;
mod erasures;
mod expiry;
mod export;
mod file;
mod flush;
#[cfg(any(test, fuzzing))]
#[path = "../fuzz/mod.rs"]
pub mod fuzz;
#[cfg(any(test, fuzzing))]
#[path = "../fuzz/row.rs"]
mod fuzz_row;
mod handle;
pub mod history;
mod index;
pub mod invariants;
mod keys;
mod ledger;
mod letters;
mod local;
pub mod log;
mod medium;
mod messages;
mod meter;
mod moving;
mod opening;
mod options;
mod outboxes;
mod overlay;
mod parts;
mod programs;
mod queue;
mod read;
mod read_letters;
mod recent;
mod removed;
mod replay;
mod request_row;
mod requests;
mod reserve;
mod restored;
mod saved_checksums;
mod sealing;
mod store;
mod tables;
mod totals;
mod transaction;
mod uncommitted;
mod upgrade;
mod usage;
mod volume;
mod writeback;
mod writer;

#[cfg(test)]
mod faults;
#[cfg(test)]
mod tests;

pub use agent_parts::AgentPart;
pub use arrivals::Received;
pub use caxton_actors::{blocking, ports::PartitionId};
pub use check::{Report, check};
pub use dead_letters::{
    DeadLetterCursor, DeadLetterFilter, DeadLetterScan, FoundLetter, Replayed, ScanCursor,
};
pub use departure::Departure;
pub use entities::{EntityPart, SavedEntity};
pub use erasures::DueErasures;
pub use export::{ExportError, Row, export};
pub use file::{DATABASE_FILE, OpenStoreError};
pub use handle::StoredLedger;
pub use keys::{KvExpected, KvWritten};
pub use meter::StorageMeter;
pub use moving::{StagedAgent, UNNUMBERED};
pub use opening::Watch;
pub use options::Options;
pub use parts::{PartSink, RowParts};
pub use programs::ProgramError;
pub use read::{KvEntry, KvUsage, MessageState};
pub use sealing::{Sealing, TenantKeys};
pub use store::{CollectError, KEY_BYTES_MAX, Store, UNUSED_KEPT};
pub use volume::{OpenVolume, Volume};
