//! The shell of the registry: keeps the records and runs one operation at a time for each agent. It never waits for an
//! operation itself, so that a slow start or removal does not block others.

use std::{collections::BTreeMap, fmt, future::Future, sync::Arc, time::Duration};

use caxton_capabilities::Address;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::{
    sync::oneshot,
    task::{self, JoinSet},
};

use super::{
    core::{Deployment, Plan, PlanResult, plan_rollback},
    handle::{RegistryError, Reply},
    operation::{After, Answer, Finished, Runner},
    page::PageOf,
    revived::STOP_REVIVED_EVERY,
    room::room,
    token::{needs_renewal, refused},
};
use crate::{
    outage::outage,
    ports::{AgentRecord, Desired, unix_ms},
    supervision::{Admitted, BoundedRef},
    ticker::Ticker,
};

/// How often the registry looks for tokens that expire soon.
const RENEW_EVERY: Duration = Duration::from_secs(3_600);

/// A message to the registry.
pub(crate) enum RegistryMessage {
    /// Deploy an agent, or only plan it (`true`).
    Deploy(Box<Deployment>, bool, Reply<Plan>),
    /// Roll an agent back to a version.
    Rollback {
        address: Address,
        version: Option<u64>,
        dry_run: bool,
        reply: Reply<Plan>,
    },
    /// Start or stop an agent.
    SetDesired(Address, Desired, Reply<AgentRecord>),
    /// Remove an agent.
    Remove(Address, Reply<AgentRecord>),
    /// Read one record.
    Get(Address, Reply<AgentRecord>),
    /// Read records, by address.
    List(PageOf, Reply<Vec<AgentRecord>>),
    /// Renew the tokens that expire soon.
    RenewTokens,
    /// Stop the agents that the cluster has removed.
    StopRevived,
    /// An operation is over.
    Finished(Box<Finished>),
}

impl fmt::Debug for RegistryMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RegistryMessage")
    }
}

/// The arguments of the registry.
#[derive(Clone, Debug)]
pub(crate) struct RegistryArguments {
    /// Runs operations on agents.
    pub(crate) runner: Runner,
    /// The registry's own mailbox.
    pub(crate) mailbox: BoundedRef<RegistryMessage>,
    /// Retained versions of each agent.
    pub(crate) versions_kept: usize,
}

/// The registry's actor.
#[derive(Debug)]
pub(crate) struct RegistryActor;

/// The registry's state: a copy of the ledger's records, and the running operations.
pub(crate) struct RegistryState {
    arguments: RegistryArguments,
    records: BTreeMap<Address, AgentRecord>,
    /// The running operation of each agent.
    under_way: BTreeMap<Address, UnderWay>,
    operations: JoinSet<()>,
    _renewals: Ticker,
    _revivals: Ticker,
}

/// A running operation.
struct UnderWay {
    task: task::Id,
    /// The memory limit of the version that it deploys.
    memory: Option<u64>,
}

impl fmt::Debug for RegistryState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RegistryState")
            .field("agents", &self.records.len())
            .finish_non_exhaustive()
    }
}

impl Actor for RegistryActor {
    type Msg = Admitted<RegistryMessage>;
    type State = RegistryState;
    type Arguments = RegistryArguments;

    async fn pre_start(
        &self,
        _myself: ActorRef<Self::Msg>,
        arguments: RegistryArguments,
    ) -> Result<RegistryState, ActorProcessingErr> {
        let records = arguments.runner.gateway.parts().ledger.agents();
        let records = records.map_err(|error| outage(error.into()))?;
        let records = records
            .into_iter()
            .map(|record| (record.address.clone(), record))
            .collect();
        let renewals = Ticker::start(&arguments.mailbox, RENEW_EVERY, || {
            RegistryMessage::RenewTokens
        });
        let revivals = Ticker::start(&arguments.mailbox, STOP_REVIVED_EVERY, || {
            RegistryMessage::StopRevived
        });
        Ok(RegistryState {
            _revivals: revivals,
            _renewals: renewals,
            arguments,
            records,
            under_way: BTreeMap::new(),
            operations: JoinSet::new(),
        })
    }

    async fn post_start(
        &self,
        _myself: ActorRef<Self::Msg>,
        state: &mut RegistryState,
    ) -> Result<(), ActorProcessingErr> {
        for record in state.records.values() {
            state.arguments.runner.bring_up(record).await?;
        }
        Ok(())
    }

    async fn handle(
        &self,
        _myself: ActorRef<Self::Msg>,
        message: Self::Msg,
        state: &mut RegistryState,
    ) -> Result<(), ActorProcessingErr> {
        let (message, _place) = message.into_parts();
        state.reap();
        match message {
            RegistryMessage::Deploy(deployment, dry_run, reply) => {
                let plan = state.plan(&deployment);
                state.carry_out(plan, dry_run, reply);
            }
            RegistryMessage::Rollback {
                address,
                version,
                dry_run,
                reply,
            } => {
                let record = state.known(&address);
                let plan = record.and_then(|record| Ok(plan_rollback(record, version)?));
                state.carry_out(plan, dry_run, reply);
            }
            RegistryMessage::SetDesired(address, desired, reply) => {
                state.change(&address, reply, async move |runner, record| {
                    runner.set_desired(record, desired).await
                });
            }
            RegistryMessage::Remove(address, reply) => {
                state.change(&address, reply, async |runner, record| {
                    runner.remove(record).await
                });
            }
            RegistryMessage::Get(address, reply) => {
                let _gone = reply.send(state.known(&address).cloned());
            }
            RegistryMessage::List(page, reply) => {
                let _gone = reply.send(Ok(page.of(&state.records)));
            }
            RegistryMessage::RenewTokens => state.renew_tokens(),
            RegistryMessage::StopRevived => state.stop_revived(),
            RegistryMessage::Finished(finished) => state.finish(*finished),
        }
        Ok(())
    }
}

impl RegistryState {
    fn known(&self, address: &Address) -> Result<&AgentRecord, RegistryError> {
        self.records
            .get(address)
            .ok_or_else(|| RegistryError::Unknown(address.clone()))
    }

    fn idle(&self, address: &Address) -> Result<(), RegistryError> {
        if self.under_way.contains_key(address) {
            return Err(RegistryError::UnderWay(address.clone()));
        }
        Ok(())
    }

    fn plan(&self, deployment: &Deployment) -> Result<Plan, RegistryError> {
        let record = self.records.get(&deployment.address);
        let gateway = &self.arguments.runner.gateway;
        let (now, kept) = (gateway.now(), self.arguments.versions_kept);
        let now_ms = unix_ms(now);
        let mut plan = deployment.plan(record, now_ms, kept, || gateway.parts().ids.agent())?;
        let trust = gateway.parts().trust.now();
        let standing = trust.standing();
        if plan.outcome != PlanResult::Unchanged {
            plan.skip_revoked(standing);
        } else if let Some(version) = plan.record.current_version()
            && let Some(reason) = refused(&version.token, standing, now)
        {
            plan.replace_token(reason, &deployment.by, now_ms);
        }
        Ok(plan)
    }

    /// Checks that the planned agent fits into the tenant's quota, with its other agents and running deployments.
    fn has_room(&self, wanted: &AgentRecord) -> Result<(), RegistryError> {
        let (runner, tenant) = (&self.arguments.runner, &wanted.address.tenant);
        let quota = runner.gateway.parts().trust.now().standing().quota(tenant);
        if quota.agents.or(quota.memory_bytes).is_none() {
            return Ok(());
        }
        let of = |record: &AgentRecord| {
            let version = record.current_version();
            version.map_or(0, |version| runner.programs.memory_limit(version))
        };
        let is_other =
            |address: &&Address| address.tenant == *tenant && **address != wanted.address;
        let mut agents: BTreeMap<&Address, u64> = (self.records.iter())
            .filter(|(address, _)| is_other(address))
            .map(|(address, record)| (address, of(record)))
            .collect();
        for (address, coming) in &self.under_way {
            if let Some(memory) = coming.memory.filter(|_| is_other(&address)) {
                agents.insert(address, memory);
            }
        }
        agents.insert(&wanted.address, of(wanted));
        Ok(room(tenant, quota, agents.into_values())?)
    }

    /// Starts a planned deployment or rollback.
    fn carry_out(&mut self, plan: Result<Plan, RegistryError>, dry_run: bool, reply: Reply<Plan>) {
        let begun = plan.and_then(|plan| {
            if plan.outcome == PlanResult::Unchanged {
                return Ok((plan, None));
            }
            self.has_room(&plan.record)?;
            if dry_run {
                return Ok((plan, None));
            }
            self.idle(&plan.record.address)?;
            let version = plan.record.current_version().cloned().map(Arc::new);
            Ok((plan, version))
        });
        let (plan, version) = match begun {
            Ok((plan, Some(version))) => (plan, version),
            Ok((plan, None)) => return Answer::Plan(reply, Ok(plan)).give(),
            Err(error) => return Answer::Plan(reply, Err(error)).give(),
        };
        let address = plan.record.address.clone();
        let memory = Some(self.arguments.runner.programs.memory_limit(&version));
        let switching = self.arguments.runner.clone().switch(plan, version);
        self.begin(address, memory, async move {
            let (after, result) = switching.await;
            (after, Answer::Plan(reply, result))
        });
    }

    /// Starts a change of an existing agent.
    fn change<F>(
        &mut self,
        address: &Address,
        reply: Reply<AgentRecord>,
        work: impl FnOnce(Runner, AgentRecord) -> F,
    ) where
        F: Future<Output = (After, Result<AgentRecord, RegistryError>)> + Send + 'static,
    {
        let known = self.idle(address).and_then(|()| self.known(address));
        let record = match known {
            Ok(record) => record.clone(),
            Err(error) => return Answer::Record(reply, Err(error)).give(),
        };
        let working = work(self.arguments.runner.clone(), record);
        self.begin(address.clone(), None, async move {
            let (after, result) = working.await;
            (after, Answer::Record(reply, result))
        });
    }

    /// Starts to stop the running agents that the cluster has removed. A busy one is stopped at the next call.
    fn stop_revived(&mut self) {
        let removed = self.arguments.runner.removed();
        if removed.is_empty() {
            return;
        }
        let revived: Vec<Address> = (self.records.values())
            .filter(|record| record.desired == Desired::Running && removed.contains(&record.id))
            .map(|record| record.address.clone())
            .collect();
        for address in revived {
            let (reply, _unread) = oneshot::channel();
            self.change(&address, reply, Runner::stop_revived);
        }
    }

    /// Starts to renew the tokens of running agents that expire soon, or are not valid yet.
    fn renew_tokens(&mut self) {
        let gateway = &self.arguments.runner.gateway;
        let (now, trust) = (gateway.now(), gateway.parts().trust.latest());
        let standing = trust.standing();
        let is_due = |record: &AgentRecord| {
            let version = record.current_version();
            record.desired == Desired::Running
                && standing.stops(&record.address, record.current).is_none()
                && version.is_some_and(|version| needs_renewal(&version.token, standing, now))
        };
        let due = self.records.values().filter(|record| is_due(record));
        let due: Vec<Address> = due.map(|record| record.address.clone()).collect();
        for address in due {
            let (reply, _not_awaited) = oneshot::channel();
            self.change(&address, reply, async |runner, record| {
                runner.renew_token(record).await
            });
        }
    }

    /// Runs an operation in a task of its own; its result arrives as [`RegistryMessage::Finished`].
    fn begin(
        &mut self,
        address: Address,
        memory: Option<u64>,
        operation: impl Future<Output = (After, Answer)> + Send + 'static,
    ) {
        let (mailbox, on) = (self.arguments.mailbox.clone(), address.clone());
        let task = self.operations.spawn(async move {
            let (after, answer) = operation.await;
            let address = on;
            let finished = Finished {
                address,
                after,
                answer,
            };
            // Waiting for a mailbox slot is safe here: this task belongs to the registry, and each agent has at most
            // one.
            let _gone = mailbox
                .admit()
                .await
                .send(RegistryMessage::Finished(Box::new(finished)));
        });
        let task = task.id();
        self.under_way.insert(address, UnderWay { task, memory });
    }

    fn finish(&mut self, finished: Finished) {
        let Finished {
            address,
            after,
            answer,
        } = finished;
        self.under_way.remove(&address);
        match after {
            After::Unchanged => {}
            After::Is(record) => drop(self.records.insert(address, *record)),
            After::Gone => drop(self.records.remove(&address)),
        }
        answer.give();
    }

    /// Removes operations that have ended. Those that panicked have sent no result.
    fn reap(&mut self) {
        while let Some(over) = self.operations.try_join_next_with_id() {
            if let Err(error) = over {
                tracing::error!(%error, "operation on an agent panicked");
                self.under_way.retain(|_, one| one.task != error.id());
            }
        }
    }
}
