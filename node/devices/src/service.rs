//! The service for remote agents on one node.

use std::{
    fmt, io,
    net::{SocketAddr, UdpSocket},
    sync::{Arc, Mutex, OnceLock, Weak},
    time::Duration,
};

use caxton_access::service::AccessService;
use caxton_actors::{gateway::Gateway as Messages, ports::unix_ms, registry::Registry};
use caxton_audit_service::Audit;
use caxton_capabilities::{Address, AgentId, Name};
use caxton_cluster::{directory::member_of, drain::Drain, start::Cluster, state::SignedState};
use caxton_environment::Environment;
use caxton_metadata::{AGENTS, AgentRow, CommitError, ControlState, GATEWAYS};
use caxton_partitions::Partitions;
use caxton_remote::gateway::{Admits, Counts, Gateway, GatewaySettings, Published};
use futures_util::FutureExt as _;
use tokio::{sync::Notify, time::Instant};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{connections::Connections, homes::Homes, locked, relay::Relay, rows, tunnels::Tunnels};

/// What a line has besides its content, which is at most twice as long in JSON.
const LINE_HEAD_BYTES: usize = 64 << 10;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DevicesError {
    #[error("{0}")]
    Unknown(String),
    #[error("{0}")]
    Conflict(String),
    #[error("{0}")]
    Invalid(String),
    /// The change may have been made.
    #[error("{0}")]
    Unavailable(String),
}

impl From<CommitError> for DevicesError {
    fn from(error: CommitError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

#[derive(Debug)]
pub struct DevicesParts {
    pub own: Name,
    pub settings: caxton_config::Remote,
    /// `HOST:PORT` of this node's gateway; `None` if it has none.
    pub address: Option<String>,
    pub api_address: SocketAddr,
    pub cluster: Arc<Cluster>,
    pub access: Arc<AccessService>,
    pub audit: Arc<Audit>,
    pub drain: Arc<Drain>,
    pub environment: Arc<Environment>,
    pub messages: Messages,
    pub tasks: TaskTracker,
    pub stop: CancellationToken,
}

/// Remote agents on this node, as their gateway and as their home.
pub struct Devices {
    pub(crate) parts: DevicesParts,
    pub(crate) this: Weak<Self>,
    /// Exist later than the programs of agents.
    pub(crate) placement: OnceLock<(Registry, Arc<Partitions>)>,
    pub(crate) connections: Connections,
    pub(crate) homes: Homes,
    pub(crate) tunnels: Tunnels,
    pub(crate) relay: Relay,
    pub(crate) counts: Arc<Counts>,
    /// One change of tokens and enrolments at a time.
    pub(crate) changing: tokio::sync::Mutex<()>,
    /// Wakes the upkeep, which sleeps while the node has no session.
    pub(crate) has_work: Notify,
    pub(crate) audit_places: tokio::sync::Semaphore,
    /// A second, and the enrolments that were refused in it.
    pub(crate) refusals: Mutex<(u64, u32)>,
    published: Mutex<Option<(Weak<SignedState>, Arc<Published>)>>,
    begun: Instant,
}

impl fmt::Debug for Devices {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Devices").finish_non_exhaustive()
    }
}

impl Devices {
    #[must_use]
    pub fn new(parts: DevicesParts) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            this: this.clone(),
            placement: OnceLock::new(),
            connections: Connections::default(),
            homes: Homes::default(),
            tunnels: Tunnels::default(),
            relay: Relay::new(u64::from_le_bytes(parts.environment.bytes())),
            counts: Arc::default(),
            changing: tokio::sync::Mutex::default(),
            has_work: Notify::new(),
            audit_places: tokio::sync::Semaphore::new(crate::events::AUDIT_PLACES),
            refusals: Mutex::default(),
            published: Mutex::default(),
            begun: Instant::now(),
            parts,
        })
    }

    /// Serves other nodes, and devices on `socket`. Call it when agents are loaded.
    pub fn start(
        self: &Arc<Self>,
        registry: Registry,
        partitions: Arc<Partitions>,
        socket: Option<UdpSocket>,
    ) -> io::Result<Option<Arc<Gateway>>> {
        let _first = self.placement.set((registry, partitions));
        self.parts.cluster.device_calls.register(self);
        self.spawn(Self::follow);
        self.spawn(Self::keep_rows);
        let remote = &self.parts.settings;
        let filter = remote.filter();
        let proxies = Some(remote.proxies.clone()).filter(|proxies| !proxies.is_empty());
        let settings = GatewaySettings {
            node: self.parts.own.clone(),
            heartbeat_interval: remote.heartbeat_interval,
            token_rotation: remote.token_rotation,
            sessions_max: remote.sessions_max,
            connections_per_s: remote.connections_per_s,
            admits: Admits(Arc::new(move |address| filter.admits(address))),
            proxies: proxies
                .map(|proxies| Admits(Arc::new(move |address| proxies.contains(address)))),
            line_bytes_max: self.line_bytes_max(),
        };
        socket
            .map(|socket| {
                Gateway::start(
                    socket,
                    settings,
                    Arc::clone(self) as _,
                    Arc::clone(&self.counts),
                )
            })
            .transpose()
    }

    /// Runs a task until the node stops.
    pub(crate) fn spawn<F: Future<Output = ()> + Send + 'static>(
        &self,
        task: impl FnOnce(Arc<Self>) -> F,
    ) {
        if let Some(this) = self.this.upgrade() {
            self.parts.tasks.spawn(
                self.parts
                    .stop
                    .clone()
                    .run_until_cancelled_owned(task(this)),
            );
        }
    }

    /// The same, but the task begins at once on this thread: waking another takes longer than most of them. The caller MUST NOT hold a lock.
    pub(crate) fn run_now<F: Future<Output = ()> + Send + 'static>(
        &self,
        task: impl FnOnce(Arc<Self>) -> F,
    ) {
        if let Some(mut task) = self.this.upgrade().map(|this| Box::pin(task(this)))
            && task.as_mut().now_or_never().is_none()
        {
            self.spawn(|_| task);
        }
    }

    /// The limit of a line of a client.
    #[must_use]
    pub fn line_bytes_max(&self) -> usize {
        2 * self.parts.messages.limits().message_bytes_max + LINE_HEAD_BYTES
    }

    /// `HOST:PORT` of this node's gateway.
    #[must_use]
    pub fn address(&self) -> Option<&str> {
        self.parts.address.as_deref()
    }

    /// The gateways of all members, as far as they have announced them.
    #[must_use]
    pub fn gateways(&self) -> Vec<String> {
        let members = self.members();
        let rows = rows::list::<String>(self.control(), GATEWAYS).into_iter();
        let others = rows.filter(|(node, _)| {
            node != self.parts.own.as_str() && members.iter().any(|member| member.as_str() == node)
        });
        let mut all: Vec<String> = others
            .map(|(_, address)| address)
            .chain(self.parts.address.clone())
            .collect();
        all.sort();
        all.dedup();
        all
    }

    /// What devices learn of the cluster. Its trust is always the current one; `refresh` also reads the gateways again.
    pub(crate) fn publish(&self, refresh: bool) -> Arc<Published> {
        let state = Arc::clone(&self.parts.cluster.state().borrow());
        let mut cached = locked(&self.published);
        if let Some((_, published)) = cached
            .as_ref()
            .filter(|(of, _)| !refresh && of.as_ptr() == Arc::as_ptr(&state))
        {
            return Arc::clone(published);
        }
        let gateways = self.gateways();
        let same = cached.take().map(|(_, published)| published);
        let same = same.filter(|published| {
            published.gateways == gateways
                && published.bundle.fingerprint() == state.bundle.fingerprint()
        });
        let published = same
            .unwrap_or_else(|| Arc::new(Published::new(Arc::new(state.bundle.clone()), gateways)));
        *cached = Some((Arc::downgrade(&state), Arc::clone(&published)));
        published
    }

    pub(crate) fn control(&self) -> &ControlState {
        &self.parts.cluster.control
    }

    pub(crate) fn members(&self) -> Vec<Name> {
        self.parts
            .cluster
            .state()
            .borrow()
            .state
            .members
            .iter()
            .filter_map(|name| name.parse().ok())
            .collect()
    }

    /// Whether a member is this node, or connected to it.
    pub(crate) fn is_reachable(&self, member: &Name) -> bool {
        *member == self.parts.own
            || self
                .parts
                .cluster
                .mesh
                .view()
                .borrow()
                .member(member.as_str())
                .is_some_and(|member| member.is_connected)
    }

    /// The id of the agent with this name, in the cluster's directory.
    pub(crate) fn agent_id(&self, agent: &Address) -> Option<AgentId> {
        AgentRow::decode(&self.control().get(&format!("{AGENTS}{agent}"))?.bytes)
            .ok()
            .map(|row| row.id)
    }

    /// The node that runs an agent now.
    pub(crate) fn home_of(&self, agent: &Address) -> Option<Name> {
        let messages = &self.parts.messages;
        match messages.partition_of(agent) {
            Some(partition) => messages.running_leader_of(partition),
            None if messages.open_port(agent).is_some() => Some(self.parts.own.clone()),
            None => member_of(self.control(), &self.parts.cluster.state().borrow(), agent),
        }
    }

    pub(crate) fn now_ms(&self) -> u64 {
        unix_ms(self.parts.environment.now())
    }

    /// The time by a monotonic clock.
    pub(crate) fn uptime(&self) -> Duration {
        self.begun.elapsed()
    }
}
