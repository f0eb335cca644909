//! Creates the parts of a node from the configuration, before anything runs: data folder, identity, sockets, history
//! and compiler. Defines the errors of a start.

use std::{
    fs, io,
    net::SocketAddr,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use caxton_access::service::ChangeAccessError;
use caxton_actors::{ports::Ledger as _, supervision::StartError};
use caxton_audit_service::{StartAuditError, export::StartExportError};
use caxton_ca::{CaError, Protection, Terms};
use caxton_cluster::{
    files::{self, Membership},
    founding::{Founder, found_with, set_aside},
    identity::Identity,
    join::{self, Applicant, JoinClusterError},
    provided_certificate,
    socket::MeshSocket,
    start::StartClusterError,
    upgrade::{self, UpgradeError},
};
use caxton_config::{AgentsMax, Config, Isolation, Mode, Secret, show_bytes};
use caxton_environment::{
    Environment,
    disk::{DISK_FULL_BYTES, is_disk_full},
    key_files::IdentityError,
};
use caxton_metadata::{AGENTS, AgentRow, ControlState};
use caxton_partitions::assembly::AssembleError;
use caxton_pki::{SpiffeId, TrustDomain};
use caxton_sandbox::{
    Cgroup, CgroupError, CompileLimits, Compiler, CompilerConfig, Engine, EngineConfig,
    EngineError, LimitError, OpenCompilerError, WorkersConfig, agents_by_map_count,
};
use caxton_store::{
    OpenStoreError, Options, Store,
    history::{self, History, OpenHistoryError, Queue, logs::Logs, traces::TraceRing},
};
use rustix::process::{Resource, getrlimit};
use tokio::net::TcpListener;

use crate::{clock, encryption::EncryptionError, ephemeral};

/// The trust domain of development nodes.
const DEVELOPMENT_DOMAIN: &str = "dev.caxton";
/// Ports that a development node tries beyond the default.
const PORTS_TRIED: u16 = 100;
/// The Linux limit of memory mappings per process.
const MAP_COUNT_FILE: &str = "/proc/sys/vm/max_map_count";
/// The default of that limit, in case the file cannot be read.
const MAP_COUNT_DEFAULT: u64 = 65_530;

/// The node did not start. Everything that had been started was stopped again.
#[derive(Debug, thiserror::Error)]
pub enum StartNodeError {
    /// The data folder cannot be created.
    #[error("cannot create data folder `{path}`")]
    Data {
        /// The folder.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The key of a production node's data folder is missing.
    #[error("encryption at rest is not possible")]
    MissingKey(#[from] crate::default_keys::MissingKeyError),
    /// The data folder cannot be unlocked.
    #[error(transparent)]
    Encryption(#[from] EncryptionError),
    /// The settings of the identity provider or of the receiver of alerts cannot be used.
    #[error(transparent)]
    Outbound(io::Error),
    /// The settings of secrets or external calls cannot be used.
    #[error(transparent)]
    External(#[from] caxton_runtime::external::OpenExternalError),
    /// The settings of scheduled backups cannot be used.
    #[error("{0}")]
    Backups(String),
    /// The settings of the mirrors cannot be used.
    #[error("{0}")]
    Mirror(String),
    /// The control group for workers cannot be used.
    #[error(transparent)]
    Cgroup(#[from] CgroupError),
    /// The store cannot be opened.
    #[error(transparent)]
    Store(#[from] OpenStoreError),
    /// The node has no access to files in the data folder, because they belong to another user.
    #[error("files in the data folder belong to another user ({what}): run {fix}")]
    Foreign {
        /// The files.
        what: String,
        /// The command that fixes it.
        fix: String,
        /// The error that it caused.
        source: Box<Self>,
    },
    /// The node has no valid identity.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The address is in use, or does not belong to this machine.
    #[error("cannot listen on {address}: {source}; choose another with --listen")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// The socket for remote agents cannot be used.
    #[error(
        "cannot listen for remote agents on {address}: {source}; choose another with --remote-listen, or `off`"
    )]
    Gateway {
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// Access control cannot start.
    #[error("cannot start access control: {0}")]
    Access(String),
    /// The audit log cannot be opened.
    #[error(transparent)]
    Audit(#[from] StartAuditError),
    /// The audit log cannot be exported.
    #[error(transparent)]
    Export(#[from] StartExportError),
    /// The CA of a development node cannot be created.
    #[error(transparent)]
    Found(#[from] CaError),
    /// The disk is too full to join a cluster.
    #[error("no space left on the data disk: a node needs {} in `{}` to join a cluster", show_bytes(DISK_FULL_BYTES), .0.display())]
    NoRoom(PathBuf),
    /// The cluster still runs an earlier version.
    #[error(transparent)]
    Upgrade(#[from] UpgradeError),
    /// The node did not join the cluster.
    #[error(transparent)]
    Join(#[from] JoinClusterError),
    /// The node cannot take part in its cluster.
    #[error(transparent)]
    Cluster(#[from] StartClusterError),
    /// A production node has neither a cluster nor a certificate.
    #[error(
        "a production node needs a certificate: create a cluster in its data folder with `caxton cluster init`, join one with --join and --token-file, or, for a single node, set api.tls.certificate and api.tls.key to PEM files of your own CA"
    )]
    NoCluster,
    /// A program limit in the configuration is invalid.
    #[error("limits: {0}")]
    Limits(#[from] LimitError),
    /// The process cannot reserve the address space that the sandbox needs.
    #[error(
        "the address space of this process is limited to {} (`ulimit -v`, in systemd `LimitAS=`), but the sandbox reserves terabytes, of which it uses little: {}. To limit memory, use `MemoryMax=` or a container",
        show_bytes(*limit),
        if *is_soft { "run `ulimit -Sv unlimited` first" } else { "start the node without this limit" }
    )]
    AddressSpace {
        /// The limit in bytes.
        limit: u64,
        /// Whether the user can lift it.
        is_soft: bool,
    },
    /// The sandbox cannot start.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The compiler cannot start.
    #[error(transparent)]
    Compiler(#[from] OpenCompilerError),
    /// Stored traces and logs cannot be opened.
    #[error(transparent)]
    History(Box<dyn std::error::Error + Send + Sync>),
    /// An actor did not start.
    #[error(transparent)]
    Tree(#[from] StartError),
    /// Actors failed while agents were loaded.
    #[error("cannot load the agents: {0}")]
    Load(String),
    /// The node's name or certificate gives no valid identity.
    #[error("invalid node identity: {0}")]
    Name(String),
    /// The path of the running binary is unknown.
    #[error("cannot find the path of the running caxton binary")]
    Executable(#[source] io::Error),
}

impl From<AssembleError> for StartNodeError {
    fn from(error: AssembleError) -> Self {
        match error {
            AssembleError::Tree(error) => Self::Tree(error),
            AssembleError::Load(_) | AssembleError::Partitions(_) => Self::Load(error.to_string()),
        }
    }
}

impl From<OpenHistoryError> for StartNodeError {
    fn from(error: OpenHistoryError) -> Self {
        Self::History(error.into())
    }
}

pub(crate) fn data_folder(
    config: &Config,
    environment: &Environment,
) -> Result<PathBuf, StartNodeError> {
    let mut folder = config.node.data.clone();
    if config.node.ephemeral {
        ephemeral::remove_abandoned(&folder);
        let number = u64::from_le_bytes(environment.bytes());
        folder.push(format!("{}{number:016x}", ephemeral::PREFIX));
    }
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&folder)
        .map_err(|source| StartNodeError::Data {
            path: folder.clone(),
            source,
        })?;
    Ok(folder)
}

/// Refuses to use a data folder for the first time while members of its cluster run an earlier version. Nothing may write
/// to the folder before this.
pub(crate) async fn guard_upgrade(
    config: &Config,
    providers: &caxton_keys::Providers,
    folder: &Path,
    environment: &Environment,
) -> Result<(), StartNodeError> {
    if upgrade::is_done(folder) {
        return Ok(());
    }
    let _unlocked = crate::encryption::unlock(&config.encryption, providers, folder)?;
    Ok(upgrade::check(config, folder, environment.now()).await?)
}

/// Loads the traces and logs of earlier processes, and continues their files.
pub(crate) fn history(
    config: &Config,
    folder: &Path,
    store: &Store,
    control: &ControlState,
    queue: &Arc<Queue>,
    traces: &Arc<TraceRing>,
    logs: &Logs,
) -> Result<History, StartNodeError> {
    let bounds = history::Bounds {
        hop_bytes_max: config.trace.disk_bytes_max,
        log_bytes_max: config.trace.log_disk_bytes_max,
        hops_max: config.trace.hops_max,
    };
    let agents = store
        .agents()
        .map_err(|error| StartNodeError::History(error.into()))?;
    let entries = control
        .list(AGENTS)
        .into_iter()
        .filter_map(|(_, row)| AgentRow::decode(&row.bytes).ok());
    let in_partitions = entries.filter_map(|entry| entry.partition.map(|_| entry.id));
    let agents = agents
        .iter()
        .map(|agent| agent.id)
        .chain(in_partitions)
        .collect();
    Ok(History::open(folder, bounds, queue, traces, logs, &agents)?)
}

pub(crate) fn store_options(config: &Config) -> Options {
    Options {
        kv_bytes_max: config.store.kv_bytes_max_per_agent,
        tombstone_window: config.store.dedupe_window,
        cache_bytes: config.store.cache_bytes,
        ..Options::default()
    }
}

/// Waits for a plausible clock before certificates are issued, and replaces the CA of a development node if it is not
/// valid now.
pub(crate) async fn prepare_clock(
    config: &Config,
    folder: &Path,
    store: &Store,
    environment: &Environment,
    notes: &mut Vec<String>,
) -> Result<(), StartNodeError> {
    let is_development = config.node.mode == Mode::Development;
    if is_development && let Some(note) = set_aside(folder, environment.now())? {
        tracing::warn!(
            note,
            "replacing the certificate authority of this development node: it is not valid now"
        );
        notes.push(note);
        let forgotten = upgrade::clear_roster(store).await;
        forgotten.map_err(|error| StartNodeError::Access(error.to_string()))?;
    }
    // A node with certificates of the operator's own CA issues none.
    if !files::is_member(folder) && (config.api.tls.is_none() || !config.mesh.join.0.is_empty()) {
        clock::settle(environment).await;
    }
    Ok(())
}

/// Whether the node is a member of a cluster, or is to join one.
fn has_cluster(config: &Config, folder: &Path) -> bool {
    files::is_member(folder) || !config.mesh.join.0.is_empty()
}

fn has_own_certificate(config: &Config) -> bool {
    config.api.tls.is_some() || config.node.certificate.is_some()
}

/// Refuses a production node without a certificate, and then creates the key of a new one. In the other order a failed start
/// would leave an encrypted folder behind.
pub(crate) fn prepare_production(
    config: &Config,
    notes: &mut Vec<String>,
) -> Result<(), StartNodeError> {
    if !has_cluster(config, &config.node.data) && !has_own_certificate(config) {
        return Err(StartNodeError::NoCluster);
    }
    if let Some(file) = crate::default_keys::for_start(config)? {
        let file = file.display();
        tracing::warn!(%file, "created the key of the data folder; keep a copy elsewhere");
        notes.push(format!(
            "created `{file}`, the key of the data folder: keep a copy elsewhere"
        ));
    }
    Ok(())
}

/// The socket of the mesh. `None` on a node outside any cluster.
pub(crate) async fn mesh_socket(
    config: &Config,
    folder: &Path,
    notes: &mut Vec<String>,
) -> Result<Option<MeshSocket>, StartNodeError> {
    if !has_cluster(config, folder) && has_own_certificate(config) {
        return Ok(None);
    }
    Ok(Some(MeshSocket::bind(config, folder, notes).await?))
}

/// The node's identity and the name of its cluster. Joins or creates a cluster if necessary.
pub(crate) async fn identity(
    config: &Config,
    folder: &Path,
    environment: &Arc<Environment>,
    socket: Option<&MeshSocket>,
    token: Option<&Secret>,
) -> Result<(Arc<Identity>, String), StartNodeError> {
    let tls = config.api.tls.clone();
    let now = environment.now();
    let own = config.node.certificate.as_ref();
    let mut membership = None;
    // Check files and disk before joining: a failed start must not leave a member that never ran.
    if let Some(files) = &tls {
        Identity::check_files(files)?;
    }
    if let Some(socket) = socket {
        if let Some(files) = own {
            provided_certificate::check(files)?;
        }
        let joins = !files::is_member(folder) && !config.mesh.join.0.is_empty();
        if joins && is_disk_full(folder) {
            return Err(StartNodeError::NoRoom(folder.to_owned()));
        }
        let applicant = Applicant {
            config,
            data: folder,
            token,
            socket,
            now,
        };
        membership = join::membership(&applicant).await?;
    }
    if membership.is_none() && tls.is_none() && own.is_none() {
        let founder = Founder::new(folder, DEVELOPMENT_DOMAIN, config.node.name.as_str());
        let lifetime = config.security.certificate_lifetime;
        // SECURITY: the keys are not encrypted, so the node listens only on loopback.
        found_with(
            founder,
            &[],
            Protection::Plain,
            Terms::default(),
            lifetime,
            now,
        )?;
        membership = Membership::read(folder, now)?;
    }
    if let Some(mut membership) = membership {
        if let Some(own) = own {
            provided_certificate::adopt(&mut membership, own, folder, now)?;
        }
        let cluster = membership.state.state.cluster.clone();
        let identity = Identity::member(folder, &membership, tls, config.security.clone())?;
        return Ok((Arc::new(identity), cluster));
    }
    let id = standalone_id(config)?;
    let files = tls.or_else(|| own.cloned());
    let files = files.ok_or(StartNodeError::NoCluster)?;
    let identity = Identity::from_files(files, &id, config.security.clone())?;
    Ok((Arc::new(identity), id.trust_domain().as_str().to_owned()))
}

/// The identity of a node outside any cluster, from its own certificate if it has one.
fn standalone_id(config: &Config) -> Result<SpiffeId, StartNodeError> {
    let name = config.node.name.as_str();
    if let Some(own) = &config.node.certificate
        && let Some(id) = Identity::id_in(&own.certificate)?
    {
        return if id.name() == name {
            Ok(id)
        } else {
            Err(StartNodeError::Name(format!(
                "certificate `{}` is for node `{}`, not `{name}`: set node.name, or --name {}",
                own.certificate.display(),
                id.name(),
                id.name()
            )))
        };
    }
    let domain: TrustDomain = DEVELOPMENT_DOMAIN
        .parse()
        .map_err(|error| StartNodeError::Name(format!("{DEVELOPMENT_DOMAIN}: {error}")))?;
    SpiffeId::node(domain, name).map_err(|error| StartNodeError::Name(error.to_string()))
}

pub(crate) fn access_error(error: ChangeAccessError) -> StartNodeError {
    StartNodeError::Access(match error {
        ChangeAccessError::Policies(ref problems) => {
            let all: Vec<_> = problems.lines().iter().map(ToString::to_string).collect();
            format!("{error}: {}", all.join("; "))
        }
        other => other.to_string(),
    })
}

/// Binds the API's socket. A development node without a configured address uses the next free port.
pub(crate) async fn listen(
    config: &Config,
    notes: &mut Vec<String>,
) -> Result<(TcpListener, SocketAddr), StartNodeError> {
    let wanted = config.api.listen;
    let mut address = wanted;
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => {
                let bound = listener
                    .local_addr()
                    .map_err(|source| StartNodeError::Listen { address, source })?;
                if address.port() != wanted.port() {
                    notes.push(format!(
                        "port {} is taken: using {} (choose with --listen)",
                        wanted.port(),
                        bound.port()
                    ));
                }
                return Ok((listener, bound));
            }
            Err(source) => {
                let may_move = source.kind() == io::ErrorKind::AddrInUse
                    && !config.api.listen_explicit
                    && config.node.mode == Mode::Development
                    && address.port() < wanted.port().saturating_add(PORTS_TRIED);
                if !may_move {
                    return Err(StartNodeError::Listen { address, source });
                }
                address.set_port(address.port() + 1);
            }
        }
    }
}

/// The maximum number of agents, and what limits it.
pub(crate) fn agents_max(config: &Config) -> (usize, String) {
    let mappings = fs::read_to_string(MAP_COUNT_FILE)
        .ok()
        .and_then(|text| text.trim().parse().ok())
        .unwrap_or(MAP_COUNT_DEFAULT);
    let fit = agents_by_map_count(mappings);
    match config.agents.max {
        AgentsMax::Count(max) if max <= fit => (max, "agents.max".to_owned()),
        AgentsMax::Auto | AgentsMax::Count(_) => (
            fit,
            format!(
                "vm.max_map_count is {mappings}; sysctl vm.max_map_count=1048576 makes room for 20,000"
            ),
        ),
    }
}

/// The sandbox's engine for this number of agents.
pub(crate) fn engine(
    config: &Config,
    agents_max: usize,
    cores: usize,
) -> Result<Engine, StartNodeError> {
    let mut engine = EngineConfig::for_agents(agents_max, cores);
    engine.is_idle_priority = (config.agents.long_reaction_priority).is_idle(config.node.mode);
    Engine::new(engine).map_err(|error| {
        let limits = getrlimit(Resource::As);
        match (&error, limits.current) {
            (EngineError::Pool { .. }, Some(limit)) => StartNodeError::AddressSpace {
                limit,
                is_soft: limits.maximum.is_none(),
            },
            _ => error.into(),
        }
    })
}

pub(crate) fn compiler(config: &Config, folder: &Path) -> Result<Compiler, StartNodeError> {
    let limits = CompileLimits {
        cpu: config.compile.cpu_max,
        wall: config.compile.wall_max,
        address_space: config.compile.address_space_max,
        wasm_bytes_max: u64::try_from(config.api.program_bytes_max).unwrap_or(u64::MAX),
        ..CompileLimits::default()
    };
    let exe = std::env::current_exe().map_err(StartNodeError::Executable)?;
    Ok(Compiler::new(CompilerConfig {
        exe,
        args: vec!["__compile".into()],
        cache: folder.join("compiled"),
        cache_bytes_max: config.compile.cache_bytes_max,
        at_once: config.compile.at_once,
        queue: config.compile.queue_max,
        limits,
    })?)
}

/// How workers are started; `None` if programs run in this process.
pub(crate) fn workers(config: &Config) -> Result<Option<WorkersConfig>, StartNodeError> {
    if config.isolation == Isolation::None {
        return Ok(None);
    }
    let limit = config.workers.memory_bytes_max;
    let cgroup = config.workers.cgroup.as_deref();
    Ok(Some(WorkersConfig {
        // Not its path: after an upgrade of the package that names another version, with another protocol.
        exe: "/proc/self/exe".into(),
        args: vec!["__worker".into()],
        cgroup: cgroup.map(|path| Cgroup::open(path, limit)).transpose()?,
    }))
}
