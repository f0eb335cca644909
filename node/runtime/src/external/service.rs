//! What all external calls of a node share: keys, connections, sessions, budgets and the limits of concurrency.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use caxton_actors::ports::{AgentRecord, Desired, Version, unix_ms};
use caxton_capabilities::{Action, Address, Grant, Name, Pattern, TenantId};
use caxton_config::{Config, MessageAudit, ToolCommand};
use caxton_control::{
    access::{
        document::{SecretRow, of_tenant},
        service::AccessService,
    },
    audit::Audit,
    checks::SecretCounts,
    environment::Environment,
    replicated::ControlState,
    secrets::{SecretKeys, forbid_core_dumps},
    tls_client::{ConnectorError, certificates},
    usage::Usage,
};
use caxton_egress::{
    CallFailure, Client, FailureKind, Network, NetworkSettings, PrivateNetwork, tools::Launcher,
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{record::Measures, sessions::Sessions, values::Values};

/// Open files that the process asks for at most: programs that it starts may walk through all numbers.
const FILES_MAX: u64 = 1 << 20;

/// The settings of external calls cannot be used. The node does not start.
#[derive(Debug, thiserror::Error)]
pub enum OpenExternalError {
    #[error(transparent)]
    Keys(#[from] caxton_control::secrets::OpenKeysError),
    #[error("`egress.ca_file`: {0}")]
    Roots(#[from] ConnectorError),
    #[error("`tools.commands.{name}` could read or write `{}`, which contains the node's data or keys", .path.display())]
    Exposed { name: Name, path: PathBuf },
}

/// The settings of external calls, with their files read.
#[derive(Debug)]
pub struct ExternalParts {
    keys: SecretKeys,
    network: NetworkSettings,
}

impl ExternalParts {
    /// Reads keys and certificates, and raises the process's limit of open files.
    ///
    /// # Errors
    /// See [`OpenExternalError`].
    pub fn open(config: &Config, data: &std::path::Path) -> Result<Self, OpenExternalError> {
        let egress = &config.egress;
        refuse_exposure(config, data)?;
        if config.secrets.directory.is_some() {
            forbid_core_dumps();
        }
        // The store and the API must not run out of files because servers are slow.
        let connections_max = (2 * egress.calls_max)
            .min(usize::try_from(raise_open_files() / 2).unwrap_or(usize::MAX));
        let allowed = egress.allow_private.iter().map(|one| PrivateNetwork {
            address: one.network.address(),
            prefix: one.network.bits(),
            port: one.port,
        });
        let network = NetworkSettings {
            allowed: allowed.collect(),
            name_servers: egress.name_servers.clone(),
            roots: egress
                .ca_file
                .as_deref()
                .map(certificates)
                .transpose()?
                .unwrap_or_default(),
            connections_max,
            tenant_connections_max: (2 * egress.tenant_calls_max).min(connections_max.div_ceil(2)),
        };
        Ok(Self {
            keys: SecretKeys::open(config, data)?,
            network,
        })
    }
}

/// Checks that no command can reach the node's data or keys. SECURITY: a command runs as the node's user, so only its paths keep
/// it from them.
///
/// # Errors
/// [`OpenExternalError::Exposed`].
pub fn refuse_exposure(config: &Config, data: &std::path::Path) -> Result<(), OpenExternalError> {
    let (secrets, real) = (&config.secrets, |path: &std::path::Path| {
        // The data folder may not exist yet.
        path.canonicalize()
            .or_else(|_missing| std::path::absolute(path))
            .ok()
    });
    let keys = [
        &secrets.key_file,
        &secrets.previous_key_file,
        &config.secrets_token.pin_file,
        &config.encryption.key_file,
    ];
    let own = keys
        .into_iter()
        .chain([&secrets.directory])
        .flatten()
        .map(PathBuf::as_path)
        .chain([data]);
    let own: Vec<PathBuf> = own.filter_map(real).collect();
    for (name, command) in &config.tool_commands {
        let overlaps = |path: &&PathBuf| {
            real(path).is_some_and(|path| {
                own.iter()
                    .any(|own| own.starts_with(&path) || path.starts_with(own))
            })
        };
        if let Some(path) = command.read.iter().chain(&command.write).find(overlaps) {
            return Err(OpenExternalError::Exposed {
                name: name.clone(),
                path: path.clone(),
            });
        }
    }
    Ok(())
}

/// Returns the new limit.
fn raise_open_files() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let (current, wanted) = (
        limit.current.unwrap_or(FILES_MAX),
        limit.maximum.unwrap_or(FILES_MAX).min(FILES_MAX),
    );
    let is_raised = wanted > current
        && setrlimit(
            Resource::Nofile,
            Rlimit {
                current: Some(wanted),
                ..limit
            },
        )
        .is_ok();
    if is_raised { wanted } else { current }
}

#[derive(Clone)]
struct Tenant {
    client: Client,
    calls: Arc<Semaphore>,
}

/// The external calls of a node.
pub struct External {
    pub(super) node: Name,
    pub(super) access: Arc<AccessService>,
    pub(super) audit: Arc<Audit>,
    pub(super) control: Arc<ControlState>,
    pub(super) environment: Arc<Environment>,
    pub(super) values: Values,
    pub(super) sessions: Sessions,
    pub(super) commands: BTreeMap<Name, ToolCommand>,
    pub(super) launcher: Launcher,
    pub(super) rotate_after: Duration,
    /// Whether each audit event is on disk before its secret is used.
    pub(super) audits_before: bool,
    pub usage: Usage,
    pub measures: Measures,
    network: Arc<Network>,
    tenants: Mutex<HashMap<TenantId, Tenant>>,
    calls: Arc<Semaphore>,
    calls_max: usize,
    tenant_calls_max: usize,
    /// Long reactions run on other threads.
    pub(super) runtime: Handle,
    pub(super) tasks: TaskTracker,
}

impl fmt::Debug for External {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("External")
    }
}

impl External {
    /// Its connections and processes are tasks of `tasks`, and end with `stop`.
    pub fn new(
        parts: ExternalParts,
        config: &Config,
        (access, audit, control): (Arc<AccessService>, Arc<Audit>, Arc<ControlState>),
        environment: Arc<Environment>,
        (tasks, stop): (TaskTracker, CancellationToken),
    ) -> Arc<Self> {
        Arc::new(Self {
            node: config.node.name.clone(),
            usage: Usage::new(
                config.node.name.as_str(),
                Arc::clone(&control),
                Arc::clone(&environment),
            ),
            values: Values::new(parts.keys, config.secrets.directory.clone()),
            sessions: Sessions::default(),
            commands: config.tool_commands.clone(),
            // Not its path, which names another version after an upgrade of the package.
            launcher: Launcher {
                program: "/proc/self/exe".into(),
                arguments: vec!["__tool".into()],
            },
            rotate_after: config.secrets.rotate_after,
            audits_before: config.audit_messages == MessageAudit::Before,
            measures: Measures::default(),
            network: Network::new(parts.network, tasks, stop),
            tenants: Mutex::default(),
            calls: Arc::new(Semaphore::new(config.egress.calls_max)),
            calls_max: config.egress.calls_max,
            tenant_calls_max: config.egress.tenant_calls_max,
            runtime: Handle::current(),
            // The calls of programs end with their agents, after the node's other tasks.
            tasks: TaskTracker::new(),
            access,
            audit,
            control,
            environment,
        })
    }

    pub(super) fn now_ms(&self) -> u64 {
        unix_ms(self.environment.now())
    }

    fn tenant<T>(&self, tenant: &TenantId, read: impl FnOnce(&Tenant) -> T) -> T {
        let mut tenants = self.tenants.lock().unwrap_or_else(PoisonError::into_inner);
        read(tenants.entry(tenant.clone()).or_insert_with(|| Tenant {
            client: Client::new(Arc::clone(&self.network)),
            calls: Arc::new(Semaphore::new(self.tenant_calls_max)),
        }))
    }

    pub fn client(&self, tenant: &TenantId) -> Client {
        self.tenant(tenant, |tenant| tenant.client.clone())
    }

    /// A place among the calls of the tenant and of the node.
    pub(super) fn admit(
        &self,
        tenant: &TenantId,
    ) -> Result<[OwnedSemaphorePermit; 2], CallFailure> {
        let place = |calls: Arc<Semaphore>, max: usize, setting: &str| {
            let busy = || {
                FailureKind::Busy.because(format!(
                    "{max} external calls are in progress, which is the node's `egress.{setting}`"
                ))
            };
            calls.try_acquire_owned().map_err(|_none| busy())
        };
        let own = self.tenant(tenant, |tenant| Arc::clone(&tenant.calls));
        Ok([
            place(own, self.tenant_calls_max, "tenant_calls_max")?,
            place(Arc::clone(&self.calls), self.calls_max, "calls_max")?,
        ])
    }

    pub fn calls_in_progress(&self) -> usize {
        self.calls_max - self.calls.available_permits()
    }

    /// Why this node cannot run a version: it cannot use a secret that was granted to the agent, or that one of its models or tools
    /// has.
    pub(crate) fn lacks_secret(
        &self,
        agent: &Address,
        version: &Version,
        has_placeholders: bool,
    ) -> Option<String> {
        let access = Arc::clone(&self.access.in_force().access);
        let mut secrets = of_tenant(&access.secrets, &agent.tenant);
        let grants = || {
            version
                .rights
                .iter()
                .filter_map(|text| text.parse::<Grant>().ok())
        };
        let has_right = |action, name: &Address| {
            grants().any(|grant| grant.action == action && reaches(&grant.over, name))
        };
        let has_user = |secret: &Name| {
            let mut models = of_tenant(&access.models, &agent.tenant)
                .filter(|(_, row)| row.secret.as_ref() == Some(secret));
            let mut tools = of_tenant(&access.tools, &agent.tenant)
                .filter(|(_, row)| row.secret.as_ref() == Some(secret));
            models.any(|(name, _)| has_right(Action::Model, name))
                || tools.any(|(name, _)| has_right(Action::Tool, name))
        };
        secrets.find_map(|(name, row)| {
            let error = self.values.check(row).err()?;
            let is_needed =
                (has_placeholders && row.is_granted(&agent.agent)) || has_user(&name.agent);
            is_needed.then(|| format!("node `{}` cannot use secret `{name}`: {error}", self.node))
        })
    }

    /// Whether this node lacks the key or the directory of any secret.
    pub fn has_locked_secrets(&self) -> bool {
        let access = Arc::clone(&self.access.in_force().access);
        access.secrets.values().any(|row| self.is_locked(row))
    }

    /// Whether an agent may need a secret that this node cannot use. Its program is not inspected.
    pub fn may_lack_secret(&self, agent: &AgentRecord) -> bool {
        let version = agent
            .current_version()
            .filter(|_| agent.desired == Desired::Running);
        version.is_some_and(|version| self.lacks_secret(&agent.address, version, true).is_some())
    }

    /// Whether this node lacks the key or the directory of a secret.
    pub fn is_locked(&self, row: &SecretRow) -> bool {
        self.values.check(row).is_err()
    }

    /// Whether the stored value of a secret is older than `secrets.rotate_after`.
    pub fn is_value_due(&self, row: &SecretRow) -> bool {
        row.sealed.is_some()
            && Duration::from_millis(self.now_ms().saturating_sub(row.set.at_ms))
                >= self.rotate_after
    }

    /// Whether this node's directory lacks the file of a secret.
    pub fn is_missing(&self, name: &Address, row: &SecretRow) -> bool {
        row.sealed.is_none() && !self.values.has_file(name)
    }

    /// The secrets of the cluster as this node can use them; `None` if there are none.
    pub fn secret_counts(&self) -> Option<SecretCounts> {
        let access = Arc::clone(&self.access.in_force().access);
        let mut counts = SecretCounts {
            all: access.secrets.len(),
            ..SecretCounts::default()
        };
        for (name, row) in &access.secrets {
            counts.due += usize::from(self.is_value_due(row));
            match (&row.sealed, self.values.check(row).is_ok()) {
                (Some(sealed), true) => {
                    counts.of_previous_key +=
                        usize::from(Some(&*sealed.kek) != self.values.keys.current_id())
                }
                (Some(_), false) => counts.locked += 1,
                (None, true) => counts.without_file += usize::from(!self.values.has_file(name)),
                (None, false) => counts.without_directory += 1,
            }
        }
        (counts.all > 0).then_some(counts)
    }
}

/// Whether a pattern covers a model, or some tool of a server.
fn reaches(pattern: &Pattern, name: &Address) -> bool {
    let own = name.agent.as_str();
    let names_it = |text: &str| text.split('/').next() == Some(own);
    match pattern {
        Pattern::Everything => true,
        Pattern::Tenant(tenant) => *tenant == name.tenant,
        Pattern::Thing(tenant, thing) => *tenant == name.tenant && names_it(thing.as_str()),
        Pattern::Things(tenant, prefix) => {
            *tenant == name.tenant
                && (own.starts_with(prefix.as_str()) || names_it(prefix.as_str()))
        }
        Pattern::Cluster
        | Pattern::Node
        | Pattern::Operator(_)
        | Pattern::Agent(_)
        | Pattern::Urls(_) => false,
    }
}
