//! The parts of a running node that the management API uses.

use std::{net::SocketAddr, sync::Arc, time::SystemTime};

use caxton_access::{manifests::Manifests, service::AccessService};
use caxton_actors::tree::Tree;
use caxton_api::types::Reloaded;
use caxton_audit_service::Audit;
use caxton_capabilities::Name;
use caxton_cluster::{
    checks::{Phase, Validity},
    drain::Drain,
    identity::Identity,
    start::Cluster,
};
use caxton_config::live::Settings;
use caxton_devices::Devices;
use caxton_environment::Environment;
use caxton_partitions::Partitions;
use caxton_runtime::programs::Wasm;
use caxton_store::{
    Store,
    history::{History, Queue, logs::Logs, traces::TraceRing},
};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use crate::{access::erasure::contents::ErasureRounds, shareable::Shareable};

/// Facts about a node that do not change while it runs.
#[derive(Clone, Debug)]
pub struct About {
    pub name: Name,
    pub spiffe_id: String,
    pub development: bool,
    pub address: SocketAddr,
    pub started: SystemTime,
    pub data: String,
    pub persistent: bool,
    pub agents_max: u64,
    pub agents_max_reason: String,
    /// CA certificates in files that the configuration names.
    pub ca_files: Vec<Validity>,
}

/// A request to read the configuration again.
#[derive(Debug)]
pub struct ReloadRequest {
    /// Only compare the settings.
    pub dry_run: bool,
    /// Receives the changed settings, or the problems of the files.
    pub reply: oneshot::Sender<Result<Reloaded, Vec<String>>>,
}

/// A running node.
pub type App = Shareable<AppParts>;

/// The parts of a running node.
#[derive(Debug)]
pub struct AppParts {
    pub config: Arc<Settings>,
    pub tree: Tree,
    pub store: Arc<Store>,
    /// The keys of the data folder, if it is encrypted.
    pub vault: Option<Arc<caxton_files::encryption::Vault>>,
    pub providers: caxton_keys::Providers,
    pub wasm: Arc<Wasm>,
    /// The audit log.
    pub audit: Arc<Audit>,
    pub traces: Arc<TraceRing>,
    pub logs: Arc<Logs>,
    /// Trace hops and log lines that wait to be written to disk, and counts of lost ones.
    pub kept: Arc<Queue>,
    /// Writes trace hops and log lines to disk; none on an ephemeral node.
    pub history: Option<History>,
    /// The access state and its policies.
    pub access: Arc<AccessService>,
    /// Verifies that deployments match their signed manifests.
    pub manifests: Arc<Manifests>,
    /// Secrets, and calls of servers outside the cluster.
    pub external: Arc<caxton_runtime::external::External>,
    /// The servers that the configuration names.
    pub outbound: crate::outbound::Outbound,
    pub environment: Arc<Environment>,
    pub phase: watch::Receiver<Phase>,
    pub identity: Arc<Identity>,
    /// Membership in a cluster; none on a standalone node.
    pub cluster: Option<Arc<Cluster>>,
    /// The partitions of that cluster.
    pub partitions: Option<Arc<Partitions>>,
    /// Its scheduled backups, if this node has settings for them.
    pub backups: Option<Arc<caxton_backups::Backups>>,
    /// The copies of its state in PostgreSQL and Redis, if this node has settings for them.
    pub mirror: Option<Arc<caxton_mirror::Mirror>>,
    /// The remote agents of that cluster.
    pub devices: Option<Arc<Devices>>,
    /// Whether the node is drained: it accepts no new agents.
    pub drain: Arc<Drain>,
    pub about: About,
    /// Notified when programs may have become unused.
    pub freed: Arc<Notify>,
    pub erasure_rounds: ErasureRounds,
    /// Requests for the task that also handles SIGHUP.
    pub reloads: mpsc::Sender<ReloadRequest>,
    pub stop: CancellationToken,
    pub tasks: TaskTracker,
}
