//! The first start of this version on a data folder. Releases with different cluster versions do not work in one cluster,
//! and a converted folder is closed to earlier releases. So a rolling upgrade must stop at its first node, before that node
//! changes anything.
//!
//! # Migrations
//!
//! This is the list of all steps that convert data of 0.1. Those outside this module write through private types of a crate that
//! this one depends on, or are part of a step that every start takes.
//!
//! | data of 0.1 | converted by | when |
//! |---|---|---|
//! | roster, access state and confirmed state in the store | `store_rows`, for `import` | the control group is founded |
//! | the CA's folder and the signed cluster state | `import`, as for a new cluster | the control group is founded |
//! | access state in the signed cluster state; the key that tags its rows | `access` | the node starts |
//! | access state in one row | `migrate` in `caxton_access`, `replica::edit` | the control group has its first leader |
//! | a member without a record of its join token | `files::keep_joined` | the node starts |
//! | the default lifetime of revocation lists | `note_list_lifetime` in `caxton_ca`, `state` | the CA renews its lists |
//! | a store without a log, or of an earlier format | `open` in `caxton_store`, `replay` | the store is opened |
//! | settled messages in no queue; outboxes for several receivers | `caxton_store`, `upgrade` | in transactions of a ledger's leader |
//!
//! A decoder that only accepts an earlier version of its format stays with that format. The store has such decoders for entries,
//! arrivals, moves and history, the audit log for its retention events, the CA for passphrase files, the cluster state for its
//! format 1, and backups for their one access row.

use std::{fs, net::SocketAddr, path::Path, time::SystemTime};

use caxton_config::Config;
use caxton_environment::key_files::IdentityError;
use caxton_files::durable;
use caxton_mesh::{RELEASE, join::earlier_members, root_hash};

use super::{addresses, files};

mod access;
pub(crate) mod store_rows;

pub use access::former_access;
pub use store_rows::clear_roster;

/// Names the last cluster version that has used a folder, by its first release. Later starts do not wait for members that are down.
const FILE: &str = "version";

/// The node must not start.
#[derive(Debug, thiserror::Error)]
pub enum UpgradeError {
    /// The data folder is unchanged.
    #[error(
        "{}, which does not work in one cluster with {RELEASE}. Stop all nodes, then start them with {RELEASE}; or start this node with its earlier release again: its data is unchanged",
        .0.iter().map(|(address, release)| format!("{address} runs {release}")).collect::<Vec<_>>().join(", ")
    )]
    EarlierMembers(Vec<(SocketAddr, String)>),
    /// A file cannot be read.
    #[error(transparent)]
    File(#[from] IdentityError),
}

/// Whether this version has used the folder.
pub fn is_done(data: &Path) -> bool {
    fs::read_to_string(data.join(FILE)).is_ok_and(|text| text.trim() == RELEASE)
}

/// Asks all known members for their version. Nothing is written. An encrypted folder must be unlocked.
///
/// # Errors
/// A member has an earlier cluster version.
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
            durable::write(&data.join(FILE), format!("{RELEASE}\n").as_bytes(), 0o644);
    }
}
