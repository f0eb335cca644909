//! What all external calls of a node share: keys, connections, sessions, budgets and the limits of concurrency.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

use caxton_access::service::AccessService;
use caxton_actors::ports::{PartitionId, unix_ms};
use caxton_audit_service::Audit;
use caxton_aws::SecretsManager;
use caxton_capabilities::{Address, Name, TenantId};
use caxton_config::{Config, MessageAudit, ToolCommand};
use caxton_egress::{
    CallFailure, FailureKind, Network, NetworkSettings, PrivateNetwork, tools::Launcher,
};
use caxton_environment::{Environment, outbound::network_settings};
use caxton_keys::secrets::{SecretKeys, forbid_core_dumps};
use caxton_metadata::{ControlState, usage::Usage};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    aws_secrets::AwsSecrets, databases::Pools, permit::Clients, record::Measures,
    sessions::Sessions, tenant_keys::OpenKeys, values::Values,
};

/// Open files that the process asks for at most: programs that it starts may walk through all numbers.
const FILES_MAX: u64 = 1 << 20;

/// The settings of external calls cannot be used. The node does not start.
#[derive(Debug, thiserror::Error)]
pub enum OpenExternalError {
    #[error(transparent)]
    Keys(#[from] caxton_keys::secrets::OpenKeysError),
    #[error("{0}")]
    Network(String),
    #[error("`tools.commands.{name}` could read or write `{}`, which contains the node's data or keys", .path.display())]
    Exposed { name: Name, path: PathBuf },
}

/// The settings of external calls, with their files read.
#[derive(Debug)]
pub struct ExternalParts {
    keys: SecretKeys,
    secrets_manager: Option<SecretsManager>,
    network: NetworkSettings,
}

impl ExternalParts {
    /// Reads keys and certificates, and raises the process's limit of open files.
    ///
    /// # Errors
    /// See [`OpenExternalError`].
    pub fn open(
        config: &Config,
        providers: &caxton_keys::Providers,
        data: &Path,
    ) -> Result<Self, OpenExternalError> {
        let egress = &config.egress;
        refuse_exposure(config, data)?;
        if config.secrets.directory.is_some() || config.secrets_manager.is_some() {
            forbid_core_dumps();
        }
        // The store and the API must not run out of files because servers are slow.
        let connections_max = (2 * egress.calls_max)
            .min(usize::try_from(raise_open_files() / 2).unwrap_or(usize::MAX));
        let (mut allowed, mut allowed_tenants) = (Vec::new(), Vec::new());
        for one in &egress.allow_private {
            let addresses = PrivateNetwork {
                address: one.network.address(),
                prefix: one.network.bits(),
                port: one.port,
            };
            match one.tenant(config.node.mode) {
                Some(tenant) => allowed_tenants.push((tenant, addresses)),
                None => allowed.push(addresses),
            }
        }
        let network = NetworkSettings {
            allowed,
            allowed_tenants,
            connections_max,
            tenant_connections_max: (2 * egress.tenant_calls_max).min(connections_max.div_ceil(2)),
            ..network_settings(config).map_err(OpenExternalError::Network)?
        };
        let secrets_manager = config
            .secrets_manager
            .as_ref()
            .map(|settings| SecretsManager::open(config, settings));
        Ok(Self {
            secrets_manager: secrets_manager
                .transpose()
                .map_err(|error| OpenExternalError::Network(error.to_string()))?,
            keys: SecretKeys::open(config, providers, data)?,
            network,
        })
    }
}

/// The files with the node's own keys, passphrases and tokens.
fn key_files(config: &Config) -> Vec<PathBuf> {
    let files = [
        &config.secrets.key_file,
        &config.secrets.previous_key_file,
        &config.encryption.key_file,
        &config.encryption.previous_key_file,
        &config.security.ca_passphrase_file,
        &config.mesh.token_file,
        &config.egress.proxy_credentials_file,
        &config.oidc.client_secret_file,
        &config.alerts.webhook_secret_file,
        &config.backup.passphrase_file,
        &config.mirror.postgres_password_file,
        &config.mirror.redis_password_file,
        &config
            .s3
            .as_ref()
            .and_then(|aws| aws.secret_file().cloned()),
        &config
            .secrets_manager
            .as_ref()
            .and_then(|aws| aws.secret_file().cloned()),
        &config.keys.aws_kms.secret_file().cloned(),
        &config.node.certificate.as_ref().map(|tls| tls.key.clone()),
        &config.api.tls.as_ref().map(|tls| tls.key.clone()),
    ];
    let of_providers = config.keys.secret_files().map(|(_, file)| file);
    files
        .into_iter()
        .chain(of_providers)
        .flatten()
        .cloned()
        .collect()
}

/// Checks that no command can reach the node's data or keys. SECURITY: a command runs as the node's user, so only its paths keep
/// it from them.
///
/// # Errors
/// [`OpenExternalError::Exposed`].
pub fn refuse_exposure(config: &Config, data: &Path) -> Result<(), OpenExternalError> {
    // The data folder may not exist yet.
    let real = |path: &Path| {
        path.canonicalize()
            .or_else(|_missing| std::path::absolute(path))
            .ok()
    };
    let own = key_files(config)
        .into_iter()
        .chain(config.secrets.directory.clone())
        .chain([data.to_owned()]);
    let own: Vec<PathBuf> = own.filter_map(|path| real(&path)).collect();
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

/// The external calls of a node.
pub struct External {
    pub(super) node: Name,
    /// Where clients reach the API of this node.
    api_url: String,
    pub(super) access: Arc<AccessService>,
    pub(super) audit: Arc<Audit>,
    pub(super) control: Arc<ControlState>,
    pub(super) environment: Arc<Environment>,
    pub(super) values: Values,
    pub(super) tenant_keys: Arc<OpenKeys>,
    /// For each agent, the secret that this node could not open during its last reaction.
    pub(super) failed_secrets: Mutex<HashMap<Address, Address>>,
    /// Alive while a reaction of the partition has made an external call.
    calling: Mutex<HashMap<PartitionId, Weak<()>>>,
    pub(super) sessions: Sessions,
    pub(super) pools: Pools,
    pub(super) commands: BTreeMap<Name, ToolCommand>,
    pub(super) launcher: Launcher,
    pub(super) rotate_after: Duration,
    /// Whether each audit event is on disk before its call is made.
    pub(super) audits_before: bool,
    pub usage: Usage,
    pub measures: Measures,
    pub(super) clients: Clients,
    tenant_calls: Mutex<HashMap<TenantId, Arc<Semaphore>>>,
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
        api_address: SocketAddr,
        (access, audit, control): (Arc<AccessService>, Arc<Audit>, Arc<ControlState>),
        environment: Arc<Environment>,
        (tasks, stop): (TaskTracker, CancellationToken),
    ) -> Arc<Self> {
        let keys = Arc::new(parts.keys);
        Arc::new(Self {
            tenant_keys: Arc::new(OpenKeys::new(
                config.node.name.clone(),
                access.changes(),
                Arc::clone(&keys),
            )),
            node: config.node.name.clone(),
            api_url: config
                .api
                .public_url
                .clone()
                .unwrap_or_else(|| format!("https://{api_address}")),
            usage: Usage::new(
                config.node.name.as_str(),
                Arc::clone(&control),
                Arc::clone(&environment),
            ),
            values: Values::new(
                keys,
                config.secrets.directory.clone(),
                parts
                    .secrets_manager
                    .map(|service| AwsSecrets::new(service, config.secrets.aws_refresh)),
                key_files(config),
            ),
            failed_secrets: Mutex::default(),
            calling: Mutex::default(),
            sessions: Sessions::default(),
            pools: Pools::default(),
            commands: config.tool_commands.clone(),
            // Not its path, which names another version after an upgrade of the package.
            launcher: Launcher {
                program: "/proc/self/exe".into(),
                arguments: vec!["__tool".into()],
            },
            rotate_after: config.secrets.rotate_after,
            audits_before: config.audit_messages == MessageAudit::Before,
            measures: Measures::default(),
            clients: Clients::new(Network::new(parts.network, tasks, stop)),
            tenant_calls: Mutex::default(),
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

    /// The URL of a promise without its token.
    pub fn promise_prefix(&self) -> String {
        format!("{}/promises/", self.api_url)
    }

    pub(super) fn now_ms(&self) -> u64 {
        unix_ms(self.environment.now())
    }

    fn calls_of(&self, tenant: &TenantId) -> Arc<Semaphore> {
        let mut all = self
            .tenant_calls
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let new = || Arc::new(Semaphore::new(self.tenant_calls_max));
        Arc::clone(all.entry(tenant.clone()).or_insert_with(new))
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
        let own = self.calls_of(tenant);
        Ok([
            place(own, self.tenant_calls_max, "tenant_calls_max")?,
            place(Arc::clone(&self.calls), self.calls_max, "calls_max")?,
        ])
    }

    /// Marks a partition until the result is dropped.
    pub(super) fn mark_calling(&self, partition: PartitionId) -> Arc<()> {
        let mut calling = self.calling.lock().unwrap_or_else(PoisonError::into_inner);
        let known = calling.entry(partition).or_default();
        let mark = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&mark);
        mark
    }

    /// Whether a reaction in this partition has made an external call, and still runs.
    pub fn is_calling(&self, partition: PartitionId) -> bool {
        let calling = self.calling.lock().unwrap_or_else(PoisonError::into_inner);
        calling
            .get(&partition)
            .is_some_and(|mark| mark.strong_count() > 0)
    }

    pub fn calls_in_progress(&self) -> usize {
        self.calls_max - self.calls.available_permits()
    }
}
