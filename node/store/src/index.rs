//! The index of a ledger: an empty row of `meta` for each [indexed](INDEXED) key, which changes in the same operation as the key.
//!
//! The rows do not move with an agent. The ledger that imports its keys writes them again.

use std::ops::Bound;

use caxton_actors::own_keys::INDEXED;
use caxton_capabilities::AgentId;

use super::{
    read::{ReadError, Reader},
    recent::Order,
    tables::{RowError, agent_of},
};

/// The names of all rows start with this.
pub(super) const INDEX: &str = "index/";
/// Separates a name from its owner. Names have no control characters, so the rows are in the order of the names.
const END_OF_NAME: char = '\0';

/// The name of the row for a key of `kv`; `None` unless that is indexed.
pub(super) fn index_row(key: &[u8]) -> Option<String> {
    let (owner, name) = key.split_first_chunk()?;
    let name = str::from_utf8(name.strip_prefix(INDEXED.as_bytes())?).ok()?;
    Some(format!(
        "{INDEX}{name}{END_OF_NAME}{}",
        agent_of(owner).uuid().simple()
    ))
}

/// The name in a row of the index.
pub(super) fn name_in(row: &str) -> Option<&str> {
    Some(row.strip_prefix(INDEX)?.rsplit_once(END_OF_NAME)?.0)
}

fn split_row(row: &str) -> Option<(String, AgentId)> {
    let (name, owner) = row.strip_prefix(INDEX)?.rsplit_once(END_OF_NAME)?;
    Some((name.to_owned(), AgentId::from_uuid(owner.parse().ok()?)))
}

impl Reader<'_> {
    pub(super) fn indexed(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<(String, AgentId)>, ReadError> {
        let first = match after.filter(|after| *after >= prefix) {
            // `~` sorts after every owner.
            Some(after) => format!("{INDEX}{after}{END_OF_NAME}~"),
            None => [INDEX, prefix].concat(),
        };
        let (end, mut found) = (format!("{INDEX}{prefix}{}", char::MAX), Vec::new());
        if first >= end {
            return Ok(found); // A range must not start after its end.
        }
        let names = (Bound::Included(first), Bound::Excluded(end));
        let rows = self.select(|tables| tables.meta.excerpt(names, Order::Ascending, limit))?;
        for row in rows.rows()? {
            found.push(split_row(&row?.0).ok_or(RowError::Damaged { table: "meta" })?);
        }
        Ok(found)
    }
}
