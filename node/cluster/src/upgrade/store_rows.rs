//! The rows in which store format 4 had what the control group has now. They are its first rows.

use caxton_actors::ports::LedgerError;
use caxton_store::Store;

use crate::{ca::CaServiceError, roster::Roster};

/// Row of the store in which earlier versions kept the roster.
pub(crate) const FORMER_ROSTER: &str = "ca-book";
/// The same for the access state.
pub(crate) const FORMER_ACCESS: &str = "access";
/// The same for the last confirmed cluster state.
pub(crate) const FORMER_AGREED: &str = "ca-agreed";

fn read(store: &Store, row: &str) -> Result<Option<Vec<u8>>, LedgerError> {
    Ok(store.meta_get(row)?.filter(|row| !row.is_empty()))
}

/// The export of the access state; empty in a new store.
pub(crate) fn access(store: &Store) -> Result<Vec<u8>, LedgerError> {
    Ok(read(store, FORMER_ACCESS)?.unwrap_or_default())
}

pub(crate) fn agreed(store: &Store) -> Result<Option<Vec<u8>>, LedgerError> {
    read(store, FORMER_AGREED)
}

pub(crate) fn roster(store: &Store) -> Result<Roster, CaServiceError> {
    let roster = read(store, FORMER_ROSTER)?.map(|bytes| serde_json::from_slice(&bytes));
    Ok(roster
        .transpose()
        .map_err(CaServiceError::Damaged)?
        .unwrap_or_default())
}

/// Empties the rows of earlier versions in the store, once the replicated state has them.
pub(crate) async fn clear_former_rows(store: &Store) -> Result<(), LedgerError> {
    for row in [FORMER_ROSTER, FORMER_ACCESS, FORMER_AGREED] {
        if read(store, row)?.is_some() {
            store.meta_put(row, Vec::new()).await?;
        }
    }
    Ok(())
}

/// Removes all names and join tokens of an earlier version, because the authority that issued them was replaced.
///
/// # Errors
/// The store cannot be written.
pub async fn clear_roster(store: &Store) -> Result<(), LedgerError> {
    store.meta_put(FORMER_ROSTER, Vec::new()).await
}
