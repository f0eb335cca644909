//! Operations on one agent: start, stop, remove. They run beside the registry's actor, because they take time.
//!
//! Each change is stored before it is visible. After a crash in between, [`Runner::bring_up`] makes the running agent
//! match its record.

use std::{collections::BTreeMap, fmt, sync::Arc};

use caxton_capabilities::{Address, Triggers};

use super::{
    core::Plan,
    handle::{Registry, RegistryError, Reply},
    room::room,
    token::refused,
};
use crate::{
    agent::{AGENT_DRAIN, AgentActor, AgentArguments},
    entities::ActorParts,
    gateway::{AgentPort, Gateway, Handover, Home},
    ports::{
        Accepts, AgentRecord, Card, Desired, Digest, Ledger, Programs, StateFormat, Version,
        remote::{AgentDirectory, DirectoryError},
        unix_ms,
    },
    supervision::{AddChildError, ChildError, ChildSpec, Shutdown, SupervisorHandle},
};

/// How an operation changed the agent's record.
pub(super) enum After {
    /// The record is unchanged.
    Unchanged,
    /// This record is stored now, even if the answer is an error.
    Is(Box<AgentRecord>),
    /// The agent was removed.
    Gone,
}

/// The answer to a request, with its receiver.
pub(super) enum Answer {
    Plan(Reply<Plan>, Result<Plan, RegistryError>),
    Record(Reply<AgentRecord>, Result<AgentRecord, RegistryError>),
}

impl Answer {
    /// Sends the answer. The caller may no longer wait for it.
    pub(super) fn give(self) {
        match self {
            Self::Plan(reply, result) => drop(reply.send(result)),
            Self::Record(reply, result) => drop(reply.send(result)),
        }
    }
}

/// The result of an operation.
pub(crate) struct Finished {
    pub(super) address: Address,
    pub(super) after: After,
    pub(super) answer: Answer,
}

/// Runs operations on agents. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Runner {
    /// The data path.
    pub(crate) gateway: Gateway,
    /// The registry, for agents.
    pub(crate) registry: Registry,
    /// The home of the agent that it works on.
    pub(crate) home: Arc<Home>,
    /// Runs programs.
    pub(crate) programs: Arc<dyn Programs>,
    /// The supervisor of agents.
    pub(crate) agents: SupervisorHandle,
    /// What the actors of all agents and entities need.
    pub(crate) actors: Arc<ActorParts>,
}

impl fmt::Debug for Runner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Runner")
    }
}

impl Runner {
    fn ledger(&self) -> &Arc<dyn Ledger> {
        self.home.ledger()
    }

    /// Checks the tenant's quota with its agents in the whole cluster, if the directory of this home counts them.
    pub(super) fn check_cluster_quota(&self, wanted: &AgentRecord) -> Result<(), RegistryError> {
        let tenant = &wanted.address.tenant;
        let quota = self.gateway.parts().trust.now().snapshot().quota(tenant);
        let Some(directory) = self
            .directory()
            .filter(|_| quota.agents.or(quota.memory_bytes).is_some())
        else {
            return Ok(());
        };
        let own = wanted.current_version();
        let own = own.map_or(0, |version| self.programs.memory_limit(version));
        let all = directory.usage_besides(&wanted.address).with(own);
        Ok(room(tenant, quota, all)?)
    }

    /// Enters an agent in the cluster's directory, or updates its services.
    pub(super) async fn enter(&self, record: &AgentRecord) -> Result<(), DirectoryError> {
        match self.directory() {
            Some(directory) => directory.enter(record).await,
            None => Ok(()),
        }
    }

    /// The directory of the cluster, as it is written for the agents of this home.
    fn directory(&self) -> Option<&Arc<dyn AgentDirectory>> {
        let of_node = || self.gateway.others().map(|others| &others.directory);
        self.home.directory.as_ref().or_else(of_node)
    }

    /// Updates the services of an agent in the cluster's directory. If that fails, the directory tries again later.
    pub(super) async fn update_entry(&self, record: &AgentRecord) {
        if let Err(error) = self.enter(record).await {
            tracing::warn!(agent = %record.address, %error, "services not updated in the cluster's directory");
        }
    }

    /// Removes an agent from the cluster's directory. If that fails, the directory tries again later.
    pub(super) async fn leave(&self, record: &AgentRecord) {
        if let Some(directory) = self.directory()
            && let Err(error) = directory.leave(record).await
        {
            tracing::warn!(agent = %record.address, %error, "agent not removed from the cluster's directory");
        }
    }

    /// The version with a token. A version that was deployed before keeps its token, also if it was revoked, unless it has
    /// expired.
    pub(super) fn with_token(
        &self,
        record: &mut AgentRecord,
        version: Arc<Version>,
    ) -> Result<Arc<Version>, RegistryError> {
        let trust = self.gateway.parts().trust.now();
        if let Some(reason) = trust.snapshot().stops(&record.address, version.number) {
            return Err(RegistryError::Stopped(reason));
        }
        let refused = refused(&version.token, trust.snapshot(), self.gateway.now());
        let is_foreign = (self.gateway).is_foreign(&self.home, &record.address, &version.token);
        if !version.token.is_empty() && refused != Some("expired") && !is_foreign {
            return Ok(version);
        }
        let token = self.home.authority.issue(&record.address, &version);
        let token = token.map_err(RegistryError::NotIssued)?;
        let version = Arc::new(Version {
            token,
            ..(*version).clone()
        });
        let mut versions = record.versions.iter_mut();
        if let Some(kept) = versions.find(|kept| kept.number == version.number) {
            *kept = (*version).clone();
        }
        Ok(version)
    }

    /// Replaces the token of the current version. The version and its instance stay in use.
    pub(super) async fn renew_token(
        self,
        mut record: AgentRecord,
    ) -> (After, Result<AgentRecord, RegistryError>) {
        match self.with_next_token(&mut record).await {
            Ok(()) => {
                tracing::info!(agent = %record.address, "capability token renewed");
                (After::Is(Box::new(record.clone())), Ok(record))
            }
            Err(error) => {
                tracing::warn!(agent = %record.address, %error, "capability token not renewed");
                (After::Unchanged, Err(error))
            }
        }
    }

    async fn with_next_token(&self, record: &mut AgentRecord) -> Result<(), RegistryError> {
        let Some(version) = record.current_version().cloned() else {
            return Ok(());
        };
        let token = Vec::new();
        let version = self.with_token(record, Arc::new(Version { token, ..version }))?;
        record.sequence = self.ledger().save_agent(record.clone()).await?;
        if let Some(port) = self.gateway.routes().get(&record.address) {
            port.replace_token(version);
        }
        Ok(())
    }

    /// Starts or stops an agent. The desired state is stored first, so that it survives a crash.
    pub(super) async fn set_desired(
        self,
        mut record: AgentRecord,
        desired: Desired,
    ) -> (After, Result<AgentRecord, RegistryError>) {
        if desired == Desired::Running
            && let Err(error) = self.refuse_revived(&record)
        {
            return (After::Unchanged, Err(error));
        }
        record.desired = desired;
        record.sequence = match self.ledger().save_agent(record.clone()).await {
            Ok(sequence) => sequence,
            Err(error) => return (After::Unchanged, Err(error.into())),
        };
        let port = self.gateway.routes().get(&record.address);
        let port = port.unwrap_or_else(|| self.open(&record));
        let done = match desired {
            Desired::Running => self.start(&port).await,
            Desired::Stopped => self.stop(&port).await,
        };
        // A stopped agent is not found by its services.
        self.update_entry(&record).await;
        (After::Is(Box::new(record.clone())), done.map(|()| record))
    }

    /// Stops an agent or a shard, and removes it. Its pending messages become dead letters.
    pub(super) async fn remove_unit(
        self,
        record: AgentRecord,
    ) -> (After, Result<AgentRecord, RegistryError>) {
        let routes = self.gateway.routes();
        let port = routes.get(&record.address);
        if let Some(port) = &port {
            if let Err(error) = self.stop(port).await {
                return (After::Unchanged, Err(error));
            }
            // From here on the receiver is unknown. For senders that found it before, the ledger refuses the
            // message or makes it a dead letter.
            routes.remove(&record.address);
        }
        let removed = async {
            self.gateway.fail_all_waiting(&self.home, record.id).await?;
            let at_ms = unix_ms(self.gateway.now());
            self.ledger().remove_agent(record.id, at_ms).await
        };
        match removed.await {
            Ok(sequence) => {
                self.leave(&record).await;
                (After::Gone, Ok(AgentRecord { sequence, ..record }))
            }
            Err(error) => {
                if let Some(port) = &port {
                    routes.put(port);
                }
                // The agent still exists: try to start it again, but report the error of the ledger.
                let _as_before = self.bring_up(&record).await;
                (After::Unchanged, Err(error.into()))
            }
        }
    }

    /// Makes the running agent match its record, after a start of the node or of the registry.
    pub(super) async fn bring_up(&self, record: &AgentRecord) -> Result<(), AddChildError> {
        let known = self.gateway.routes().get(&record.address);
        let port = known.unwrap_or_else(|| self.open(record));
        let has_other_canary = port.set_canary(record);
        if let Some(version) = record.current_version()
            && (has_other_canary || *port.version() != *version)
        {
            let (version, instance) = (Arc::new(version.clone()), None);
            port.hand_over(Handover { version, instance });
            self.gateway.routes().put(&port);
        }
        match (record.desired, port.desired()) {
            (Desired::Running, Desired::Stopped) if record.address.shard.is_some() => {
                port.start_entities();
                Ok(())
            }
            (Desired::Running, Desired::Stopped) => {
                port.set_desired(Desired::Running);
                match self.agents.adopt_child(self.child(&port)).await {
                    Ok(()) | Err(AddChildError::Duplicate { .. }) => Ok(()),
                    Err(error) => Err(error),
                }
            }
            (Desired::Stopped, Desired::Running) => self
                .stop(&port)
                .await
                .map_err(|_ending| AddChildError::NotRunning),
            (Desired::Running, Desired::Running) | (Desired::Stopped, Desired::Stopped) => Ok(()),
        }
    }

    /// Creates the port of an agent.
    pub(super) fn open(&self, record: &AgentRecord) -> Arc<AgentPort> {
        self.gateway.routes().put_new(|| self.new_port(record))
    }

    /// The same, but no message finds it yet.
    pub(super) fn new_port(&self, record: &AgentRecord) -> Arc<AgentPort> {
        let gateway = &self.gateway;

        let budget = gateway.budget(&record.address.tenant);
        let version = record
            .current_version()
            .cloned()
            .unwrap_or_else(|| Version {
                number: 0,
                program: Digest([0; 32]),
                source: String::new(),
                deployed_ms: 0,
                deployed_by: record.owner.clone(),
                limits: BTreeMap::new(),
                protocols: Vec::new(),
                services: Vec::new(),
                rights: Vec::new(),
                accepts: Accepts::default(),
                environment: BTreeMap::new(),
                token: Vec::new(),
                manifest: Vec::new(),
                triggers: Triggers::default(),
                entities: None,
                idle_after_ms: None,
                state_format: StateFormat::default(),
                is_rejected: false,
                card: Card::default(),
                has_current_defaults: true,
            });
        let sibling = record
            .is_sharded
            .then(|| gateway.routes().any_of(&record.address))
            .flatten();
        let status = sibling
            .filter(|port| port.agent_id() == record.agent_id())
            .map(|port| Arc::clone(&port.status));
        let port = Arc::new(AgentPort::new(
            record,
            status.unwrap_or_default(),
            Arc::clone(&self.home),
            Arc::new(version),
            gateway.limits().mailbox_max,
            budget,
        ));
        port.entities.connect(&self.actors);
        port
    }

    /// Starts an agent whose record is stored. A failed start is retried, not undone.
    pub(super) async fn start(&self, port: &Arc<AgentPort>) -> Result<(), RegistryError> {
        port.set_desired(Desired::Running);
        let mut started = self.agents.add_child(self.child(port)).await;
        if let Err(AddChildError::StartFailed { .. }) = started {
            started = self.agents.adopt_child(self.child(port)).await;
        }
        match started {
            Ok(()) | Err(AddChildError::Duplicate { .. }) => Ok(()),
            Err(error) => {
                port.set_desired(Desired::Stopped);
                Err(RegistryError::NotStarted(error.to_string()))
            }
        }
    }

    pub(super) async fn stop(&self, port: &AgentPort) -> Result<(), RegistryError> {
        port.set_desired(Desired::Stopped);
        if port.address.shard.is_some() {
            port.entities.stop().await;
            return Ok(());
        }
        match self.agents.remove_child(&port.address.to_string()).await {
            Ok(()) | Err(ChildError::Unknown { .. }) => Ok(()),
            Err(ChildError::NotRunning) => Err(RegistryError::NotRunning),
        }
    }

    fn child(&self, port: &Arc<AgentPort>) -> ChildSpec {
        let arguments = self.actors.for_port(port);
        let name = port.address.to_string();
        ChildSpec::actor(name, "agent", &port.mailbox, move |context| {
            let arguments = AgentArguments::clone(&arguments);
            Box::pin(async move {
                let mailbox = arguments.port.mailbox.clone();
                context.spawn(&mailbox, AgentActor, arguments).await
            })
        })
        .shutdown(Shutdown::Drain(AGENT_DRAIN))
    }
}
