//! The rows in which store format 4 had what the control group has now. They are its first rows.

use caxton_actors::ports::LedgerError;
use caxton_store::Store;

/// Row of the store in which earlier versions kept the roster.
pub(crate) const FORMER_ROSTER: &str = "ca-book";
/// The same for the access state.
pub(crate) const FORMER_ACCESS: &str = "access";
/// The same for the last confirmed cluster state.
pub(crate) const FORMER_AGREED: &str = "ca-agreed";

/// Empties the rows of earlier versions in the store, once the replicated state has them.
pub(crate) async fn clear_former_rows(store: &Store) -> Result<(), LedgerError> {
    for row in [FORMER_ROSTER, FORMER_ACCESS, FORMER_AGREED] {
        if store.meta_get(row)?.is_some_and(|row| !row.is_empty()) {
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
