//! A partition: a [`Replica`] whose state is rows in the store.
//!
//! - `opening`: compares rows and log with the member's id, and replaces those of a former member
//! - `rows`: applies entries to the rows, and reads and writes snapshots

mod opening;
mod rows;

use std::time::Duration;

use caxton_store::copies::ENTRY_BYTES_MAX;

use crate::replica::Replica;
pub use opening::{OpenReplicaError, ReplicaParts, Unapplied, open, retire, unapplied};

/// The largest request between two members: an entry, and what surrounds it.
pub const REQUEST_BYTES_MAX: usize = ENTRY_BYTES_MAX + (1 << 20);

/// Commits rows that `replica` has made as the leader of `term`, and returns `true` once they are in its copy. After `false` it no
/// longer leads in that term, and they may be committed or not. Without a majority it waits.
///
/// # Cancel safety
/// A cancelled entry has an unknown outcome, which is decided when a later one is committed.
pub async fn commit(replica: &Replica, term: u64, mut rows: Vec<u8>) -> bool {
    rows.extend(term.to_be_bytes());
    let proposed = replica.propose(rows, Duration::MAX).await;
    proposed.is_ok_and(|proposed| proposed.result == rows::APPLIED)
}
