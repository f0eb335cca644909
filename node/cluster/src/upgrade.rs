//! The first start of this version on a data folder. Nodes of 0.1 and 0.2 do not work in one cluster, and a folder that
//! 0.2 has opened is closed to 0.1. So a rolling upgrade must stop at its first node, before that node changes anything.
//!
//! The migrations of the cluster's state are here: `store_rows` and `access` turn the data of 0.1 into the first rows, which are
//! then committed like those of a new cluster. Those of ledgers need the partition's leader, and are in the store's `upgrade`.
//! A decoder that only accepts an earlier version of its format stays with that format.

use std::{fs, net::SocketAddr, path::Path, time::SystemTime};

use caxton_config::Config;
use caxton_environment::key_files::IdentityError;
use caxton_files::durable;
use caxton_mesh::{join::earlier_members, root_hash};

use super::{addresses, files};

mod access;
pub(crate) mod store_rows;

pub use access::former_access;
pub use store_rows::clear_roster;

/// Exists in a folder that this version has used. Later starts do not wait for members that are down.
const FILE: &str = "version";
const VERSION: &str = "0.2";

/// The node must not start.
#[derive(Debug, thiserror::Error)]
pub enum UpgradeError {
    /// The data folder is unchanged.
    #[error(
        "Caxton 0.1 runs at {}, and does not work in one cluster with {VERSION}. Stop all nodes, then start them with {VERSION}; or start this node with 0.1 again: its data is unchanged",
        .0.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    )]
    EarlierMembers(Vec<SocketAddr>),
    /// A file cannot be read.
    #[error(transparent)]
    File(#[from] IdentityError),
}

/// Whether this version has used the folder.
pub fn is_done(data: &Path) -> bool {
    fs::read_to_string(data.join(FILE)).is_ok_and(|text| text.trim() == VERSION)
}

/// Asks all known members for their version. Nothing is written. An encrypted folder must be unlocked.
///
/// # Errors
/// A member runs 0.1.
pub async fn check(config: &Config, data: &Path, now: SystemTime) -> Result<(), UpgradeError> {
    let Some(held) = files::read_state(data, now)? else {
        return Ok(());
    };
    let own = config.node.name.as_str();
    if held.state.members.iter().all(|member| member == own) {
        return Ok(());
    }
    let roots: Vec<_> = held.bundle.mesh_roots().iter().map(root_hash).collect();
    let known = addresses::known(&config.mesh.join.0, data).await;
    match earlier_members(&known, &roots).await {
        none if none.is_empty() => Ok(()),
        members => Err(UpgradeError::EarlierMembers(members)),
    }
}

/// Records that this version uses the folder. If that fails, as on a full disk, the next start checks again.
pub fn record(data: &Path) {
    if !is_done(data) {
        let _checked_again =
            durable::write(&data.join(FILE), format!("{VERSION}\n").as_bytes(), 0o644);
    }
}
