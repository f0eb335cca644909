//! The tables as readers and groups see them: the rows of the database, and above them the recent ones, which are durable in
//! the log and not in the database yet.
//!
//! - `layer`: changed rows in memory, and their order among those below; `key`: the kinds of keys.
//! - `table`: one table for readers; `draft`: rows that are not committed yet; `logged`: one table for a group, which writes those.
//! - `database`: all tables, and the transaction that writes their recent rows.
//!
//! Decision: a group does not write to redb. A transaction of redb costs more than a flush of the log, and most rows of a
//! durable message are replaced or deleted within milliseconds, so that redb never needs them. The price: a range of rows is
//! merged from two or three sources.

mod database;
mod draft;
mod key;
mod layer;
mod logged;
mod table;
#[cfg(test)]
mod tests;

pub(super) use database::{OpenDatabase, Tables, create_tables, create_tables_in};
pub(super) use draft::{Draft, Drafts};
pub(super) use key::TableKey;
pub(super) use layer::{Keys, Order, Scanned};
pub(super) use logged::LoggedTable;
pub(super) use table::{Excerpt, Lookup, Table};
