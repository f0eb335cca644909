//! The shell of the registry: keeps the records and runs one operation at a time for each agent. It never waits for an
//! operation itself, so that a slow start or removal does not block others.

use std::{collections::BTreeMap, fmt, future::Future, sync::Arc};

use caxton_capabilities::{Address, Name};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::{
    sync::oneshot,
    task::{AbortHandle, JoinSet},
};

use super::{
    PlanError,
    core::{Deployment, Plan, PlanResult, plan_rollback},
    handle::{RegistryError, Reply},
    moving::HasSent,
    operation::{After, Answer, Finished, Runner},
    page::PageOf,
    renewal::{RENEW_AGAIN_EVERY, RENEW_EVERY},
    revived::{STOP_REVIVED_EVERY, is_revived},
    room::room,
    token::refused,
    upkeep::UPKEEP_EVERY,
};
use crate::{
    gateway::Home,
    outage::outage,
    ports::{AgentRecord, Desired, PartitionId, remote::TenantUsage, unix_ms},
    shards::ShardAction,
    supervision::{Admitted, BoundedRef},
    ticker::Ticker,
};

/// A message to the registry.
pub(crate) enum RegistryMessage {
    /// Deploy an agent, or only plan it. A new one is created in `partition`.
    Deploy {
        deployment: Box<Deployment>,
        partition: Option<PartitionId>,
        dry_run: bool,
        reply: Reply<Plan>,
    },
    /// Start agents that the ledger of a home contains.
    Load(Arc<Home>, Vec<AgentRecord>, Reply<()>),
    /// Stop the agents of a partition.
    Release(Arc<Home>, Reply<()>),
    /// Stop an agent, and forget it.
    Withdraw(Address, HasSent, Reply<AgentRecord>),
    /// Roll an agent back to a version.
    Rollback {
        address: Address,
        version: Option<u64>,
        force: bool,
        dry_run: bool,
        reply: Reply<Plan>,
    },
    /// Start or stop an agent.
    SetDesired(Address, Desired, Reply<AgentRecord>),
    /// Remove an agent.
    Remove(Address, Reply<AgentRecord>),
    /// Create, update or remove a shard, which should have this record.
    ChangeShard(Box<AgentRecord>, ShardAction, Reply<AgentRecord>),
    /// Read one record.
    Get(Address, Reply<AgentRecord>),
    /// Read records, by address.
    List(PageOf, Reply<Vec<AgentRecord>>),
    /// Renew the tokens that expire soon.
    RenewTokens,
    /// Repeat the renewals that have failed.
    RenewAgain,
    /// Stop the agents that the cluster has removed.
    StopRevived,
    /// Copy the subscriptions of a program into its record.
    ListSubscriptions(Address, Reply<AgentRecord>),
    /// End canaries, and repeat what has failed of the above.
    Upkeep,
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
    pub(super) arguments: RegistryArguments,
    pub(super) records: BTreeMap<Address, AgentRecord>,
    /// The running operation of each agent.
    pub(super) under_way: BTreeMap<Address, UnderWay>,
    pub(super) operations: JoinSet<()>,
    pub(super) maintaining: Option<AbortHandle>,
    /// The results of renewals that were not looked at yet.
    pub(super) renewing: Vec<oneshot::Receiver<Result<AgentRecord, RegistryError>>>,
    _renewals: [Ticker; 2],
    _revivals: Ticker,
    _upkeep: Ticker,
}

/// A running operation.
pub(super) struct UnderWay {
    pub(super) task: AbortHandle,
    /// The partition of the agent.
    pub(super) partition: Option<PartitionId>,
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
        let gateway = &arguments.runner.gateway;
        let records = gateway.node_home().ledger().agents();
        let mut records = records.map_err(|error| outage(error.into()))?;
        for home in gateway.partition_homes() {
            // A home whose ledger fails is released.
            records.extend(home.ledger().agents().unwrap_or_default());
        }
        let records = records
            .into_iter()
            .map(|record| (record.address.clone(), record))
            .collect();
        let renewals = Ticker::start(&arguments.mailbox, RENEW_EVERY, || {
            RegistryMessage::RenewTokens
        });
        let repetitions = Ticker::start(&arguments.mailbox, RENEW_AGAIN_EVERY, || {
            RegistryMessage::RenewAgain
        });
        let revivals = Ticker::start(&arguments.mailbox, STOP_REVIVED_EVERY, || {
            RegistryMessage::StopRevived
        });
        Ok(RegistryState {
            _revivals: revivals,
            _upkeep: Ticker::start(&arguments.mailbox, UPKEEP_EVERY, || RegistryMessage::Upkeep),
            _renewals: [renewals, repetitions],
            renewing: Vec::new(),
            arguments,
            records,
            under_way: BTreeMap::new(),
            operations: JoinSet::new(),
            maintaining: None,
        })
    }

    async fn post_start(
        &self,
        _myself: ActorRef<Self::Msg>,
        state: &mut RegistryState,
    ) -> Result<(), ActorProcessingErr> {
        for record in state.records.values() {
            if let Ok(runner) = state.runner(record.partition) {
                runner.bring_up(record).await?;
            }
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
            RegistryMessage::Load(home, records, reply) => {
                let _gone = reply.send(state.load(home, records).await);
            }
            RegistryMessage::Release(home, reply) => {
                let _gone = reply.send(state.release(&home).await);
            }
            RegistryMessage::Withdraw(address, has_sent, reply) => {
                state.change(&address, reply, |runner, record| {
                    runner.withdraw(record, has_sent)
                });
            }
            RegistryMessage::Deploy {
                deployment,
                partition,
                dry_run,
                reply,
            } => {
                let plan = state.plan(&deployment, partition);
                state.carry_out(plan, dry_run, reply);
            }
            RegistryMessage::Rollback {
                address,
                version,
                force,
                dry_run,
                reply,
            } => {
                let record = state.known(&address);
                let plan = record.and_then(|record| Ok(plan_rollback(record, version, force)?));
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
                let _gone = reply.send(state.known(&address.unit()).cloned());
            }
            RegistryMessage::List(page, reply) => {
                let _gone = reply.send(Ok(page.of(&state.records)));
            }
            RegistryMessage::RenewTokens => state.renew_tokens(),
            RegistryMessage::RenewAgain => state.renew_again(),
            RegistryMessage::StopRevived => state.stop_revived(),
            RegistryMessage::ListSubscriptions(address, reply) => {
                state.list_subscriptions(&address, reply);
            }
            RegistryMessage::Upkeep => state.upkeep(),
            RegistryMessage::ChangeShard(record, action, reply) => {
                state.change_shard(*record, action, reply)
            }
            RegistryMessage::Finished(finished) => state.finish(*finished),
        }
        Ok(())
    }
}

impl RegistryState {
    fn known(&self, address: &Address) -> Result<&AgentRecord, RegistryError> {
        self.records
            .get(address)
            .ok_or_else(|| RegistryError::Unknown(address.without_entity().into_owned()))
    }

    pub(super) fn idle(&self, address: &Address) -> Result<(), RegistryError> {
        if self.under_way.contains_key(address) {
            return Err(RegistryError::UnderWay(address.clone()));
        }
        Ok(())
    }

    fn plan(
        &self,
        deployment: &Deployment,
        partition: Option<PartitionId>,
    ) -> Result<Plan, RegistryError> {
        let record = self.records.get(&deployment.address);
        let gateway = &self.arguments.runner.gateway;
        let (now, kept) = (gateway.now(), self.arguments.versions_kept);
        let now_ms = unix_ms(now);
        let mut plan = deployment.plan(record, now_ms, kept, || gateway.parts().ids.agent())?;
        if let Some(stored) = record.filter(|_| plan.outcome == PlanResult::Updated) {
            let home = self.runner(stored.partition)?.home;
            plan.record.keep_pinned(stored, gateway, &**home.ledger());
        }
        if record.is_none() {
            plan.record.partition = partition;
            if deployment
                .address
                .shards()
                .any(|shard| gateway.exists(&shard))
            {
                // An agent that moves has no record either.
                if gateway.exists(&deployment.address) {
                    return Err(RegistryError::UnderWay(deployment.address.clone()));
                }
                if !deployment.force {
                    return Err(PlanError::EntitiesOfLost(deployment.address.clone()).into());
                }
                plan.record.is_sharded = true;
            }
        }
        let trust = gateway.parts().trust.now();
        let snapshot = trust.snapshot();
        if plan.outcome != PlanResult::Unchanged {
            plan.skip_revoked(snapshot);
        } else if let Some(version) = plan.record.current_version()
            && plan.record.canary.is_none()
            && let Some(reason) = refused(&version.token, snapshot, now)
        {
            plan.replace_token(reason, &deployment.by, now_ms);
        }
        Ok(plan)
    }

    /// Checks that the planned agent fits into the tenant's quota, with its other agents and running deployments.
    fn has_room(&self, runner: &Runner, wanted: &AgentRecord) -> Result<(), RegistryError> {
        runner.check_cluster_quota(wanted)?;
        let tenant = &wanted.address.tenant;
        let quota = runner.gateway.parts().trust.now().snapshot().quota(tenant);
        if quota.agents.or(quota.memory_bytes).is_none() {
            return Ok(());
        }
        let of = |record: &AgentRecord| {
            record.counted_memory(|version| runner.programs.memory_limit(version))
        };
        let is_other = |address: &&Address| {
            address.tenant == *tenant && address.shard.is_none() && **address != wanted.address
        };
        let coming: BTreeMap<&Address, u64> = (self.under_way.iter())
            .filter(|(address, _)| is_other(address))
            .filter_map(|(address, coming)| Some((address, coming.memory?)))
            .collect();
        let first = Address::new(tenant.clone(), Name::first());
        let stored = (self.records.range(first..))
            .take_while(|(address, _)| address.tenant == *tenant)
            .filter(|(address, _)| is_other(address) && !coming.contains_key(address))
            .map(|(_, record)| of(record));
        let all = stored.chain(coming.values().copied()).chain([of(wanted)]);
        let usage = all.fold(TenantUsage::default(), TenantUsage::with);
        Ok(room(tenant, quota, usage)?)
    }

    /// Starts a planned deployment or rollback.
    fn carry_out(&mut self, plan: Result<Plan, RegistryError>, dry_run: bool, reply: Reply<Plan>) {
        let begun = plan.and_then(|plan| {
            if plan.outcome == PlanResult::Unchanged {
                return Ok((plan, None));
            }
            // A dry run plans a new agent on any node.
            let runner = self.runner(plan.record.partition.filter(|_| !dry_run))?;
            self.has_room(&runner, &plan.record)?;
            if dry_run {
                return Ok((plan, None));
            }
            self.idle(&plan.record.address)?;
            let tested = plan
                .record
                .canary_version()
                .or(plan.record.current_version());
            let version = tested.cloned().map(Arc::new);
            Ok((plan, version.map(|version| (version, runner))))
        });
        let (plan, (version, runner)) = match begun {
            Ok((plan, Some(version))) => (plan, version),
            Ok((plan, None)) if dry_run => return Answer::Plan(reply, Ok(plan)).give(),
            Ok((plan, None)) => return self.answer_after_shards(Answer::Plan(reply, Ok(plan))),
            Err(error) => return Answer::Plan(reply, Err(error)).give(),
        };
        let address = plan.record.address.clone();
        let memory = Some(self.arguments.runner.programs.memory_limit(&version));
        let partition = plan.record.partition;
        let switching = runner.switch(plan, version);
        self.begin(address, partition, memory, async move {
            let (after, result) = switching.await;
            (after, Answer::Plan(reply, result))
        });
    }

    /// Starts a change of an existing agent.
    pub(super) fn change<F>(
        &mut self,
        address: &Address,
        reply: Reply<AgentRecord>,
        work: impl FnOnce(Runner, AgentRecord) -> F,
    ) where
        F: Future<Output = (After, Result<AgentRecord, RegistryError>)> + Send + 'static,
    {
        let known = self.idle(address).and_then(|()| self.known(address));
        let known = known.and_then(|record| Ok((self.runner(record.partition)?, record.clone())));
        let (runner, record) = match known {
            Ok(known) => known,
            Err(error) => return Answer::Record(reply, Err(error)).give(),
        };
        let partition = record.partition;
        let working = work(runner, record);
        self.begin(address.clone(), partition, None, async move {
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
            .filter(|record| record.desired == Desired::Running && is_revived(record, &removed))
            .map(|record| record.address.clone())
            .collect();
        for address in revived {
            let (reply, _unread) = oneshot::channel();
            self.change(&address, reply, Runner::stop_revived);
        }
    }

    /// Runs an operation in a task of its own; its result arrives as [`RegistryMessage::Finished`].
    pub(super) fn begin(
        &mut self,
        address: Address,
        partition: Option<PartitionId>,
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

        self.under_way.insert(
            address,
            UnderWay {
                task,
                partition,
                memory,
            },
        );
    }

    fn finish(&mut self, finished: Finished) {
        let Finished {
            address,
            after,
            answer,
        } = finished;
        let is_released = matches!(&after, After::Is(record) if self.is_released(&address, record));
        self.under_way.remove(&address);
        match after {
            After::Unchanged => {}
            After::Is(_) if is_released => {}
            After::Is(record) => drop(self.records.insert(address, *record)),
            After::Gone => drop(self.records.remove(&address)),
        }
        self.answer_after_shards(answer);
    }

    /// Removes operations that have ended. Those that panicked have sent no result.
    fn reap(&mut self) {
        while let Some(over) = self.operations.try_join_next_with_id() {
            if let Err(error) = over
                && error.is_panic()
            {
                tracing::error!(%error, "operation on an agent panicked");
                self.under_way.retain(|_, one| one.task.id() != error.id());
            }
        }
    }
}
