//! The handle to the registry, and its errors.

use std::{sync::Arc, time::Duration};

use caxton_capabilities::{Address, Reason};
use tokio::sync::oneshot;

use super::{
    actor::RegistryMessage,
    core::{Deployment, Plan, PlanError},
    page::PageOf,
    room::OverQuota,
};
use crate::{
    gateway::Home,
    ports::{
        AgentRecord, Desired, LedgerError, PartitionId, ProgramFailure, remote::DirectoryError,
    },
    shards::ShardsError,
    supervision::BoundedRef,
};

/// Delay between requests to a restarting registry.
const RETRY_EVERY: Duration = Duration::from_millis(20);

/// An operation on an agent failed. Nothing was changed, unless a variant says otherwise.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RegistryError {
    /// The agent does not exist.
    #[error("unknown agent `{0}`")]
    Unknown(Address),
    /// The request does not match the current version.
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// Another operation on the agent is running.
    #[error("another operation on agent `{0}` is running: try again when it is done")]
    UnderWay(Address),
    /// The keys cannot be migrated, because a reaction has not ended in time.
    #[error(
        "agent `{0}` is still handling a message, so its keys cannot be migrated: try again, or stop it first"
    )]
    Reacting(Address),
    /// The keys cannot be migrated, because a run will continue with the version before.
    #[error(
        "agent `{0}` has a waiting run, so its keys cannot be migrated: deploy again when the run has ended, or cancel it; `caxton run list` shows it"
    )]
    WaitingRun(Address),
    /// The new version failed its test; the previous one keeps running.
    #[error("{}: {}", .0.kind, .0.reason)]
    Trial(ProgramFailure),
    /// The program must not run now: it is frozen, blocked or revoked.
    #[error("{0}")]
    Stopped(Reason),
    /// A quota of the tenant is reached.
    #[error(transparent)]
    OverQuota(#[from] OverQuota),
    /// No token could be issued for the agent.
    #[error("issuing the agent's capability token failed: {0}")]
    NotIssued(String),
    /// The agent's name is in use on another node, or the cluster cannot agree on it now.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The change could not be stored.
    #[error(transparent)]
    Ledger(#[from] LedgerError),
    /// The agent's record is stored, but its actor did not start.
    #[error("the agent is deployed but did not start: {0}")]
    NotStarted(String),
    /// Another node leads the partition, or none.
    #[error("partition {0} is changing its leader: try again")]
    NotLeader(PartitionId),
    /// The agent cannot move while its messages wait in an outbox.
    #[error(
        "durable messages of agent `{0}` still wait in an outbox: try again when their receivers are reachable; after a minute the node's log names those"
    )]
    Unsent(Address),
    /// Some shards of the agent were not reached.
    #[error(transparent)]
    Shards(#[from] ShardsError),
    /// The registry is restarting.
    #[error("the registry is not running")]
    NotRunning,
}

pub(super) type Reply<T> = oneshot::Sender<Result<T, RegistryError>>;

/// A handle to the registry. It stays valid across restarts of the registry's actor.
#[derive(Clone, Debug)]
pub struct Registry(pub(crate) BoundedRef<RegistryMessage>);

impl Registry {
    async fn ask<T>(
        &self,
        message: impl FnOnce(Reply<T>) -> RegistryMessage,
    ) -> Result<T, RegistryError> {
        let (reply, answer) = oneshot::channel();
        self.0
            .try_send(message(reply))
            .map_err(|_unsent| RegistryError::NotRunning)?;
        answer.await.unwrap_or(Err(RegistryError::NotRunning))
    }

    /// Deploys an agent; with `dry_run` only returns the plan.
    ///
    /// # Errors
    /// See [`RegistryError`].
    pub async fn deploy(
        &self,
        deployment: Deployment,
        dry_run: bool,
    ) -> Result<Plan, RegistryError> {
        self.deploy_in(None, deployment, dry_run).await
    }

    /// [`Self::deploy`], which creates a new agent in a partition that this node leads.
    ///
    /// # Errors
    /// See [`RegistryError`].
    pub async fn deploy_in(
        &self,
        partition: Option<PartitionId>,
        deployment: Deployment,
        dry_run: bool,
    ) -> Result<Plan, RegistryError> {
        let deployment = Box::new(deployment);
        self.ask(|reply| RegistryMessage::Deploy {
            deployment,
            partition,
            dry_run,
            reply,
        })
        .await
    }

    /// [`Self::ask`] for the node itself, which waits for a place in the mailbox.
    pub(super) async fn order<T>(
        &self,
        message: impl FnOnce(Reply<T>) -> RegistryMessage,
    ) -> Result<T, RegistryError> {
        let (reply, answer) = oneshot::channel();
        let sent = self.0.admit().await.send(message(reply));
        sent.map_err(|_restarting| RegistryError::NotRunning)?;
        answer.await.unwrap_or(Err(RegistryError::NotRunning))
    }

    /// Starts agents that are stored in the ledger of `home`, and not known to this node yet.
    ///
    /// # Errors
    /// Some of them may be loaded. The call can be repeated.
    pub async fn load(
        &self,
        home: &Arc<Home>,
        records: Vec<AgentRecord>,
    ) -> Result<(), RegistryError> {
        self.order(|reply| RegistryMessage::Load(Arc::clone(home), records, reply))
            .await
    }

    /// Closes the home of a partition, and stops its agents.
    ///
    /// # Errors
    /// [`RegistryError::UnderWay`]: the home is still open, because one of its agents is being changed. That operation is
    /// aborted if the home was closed before the call. After other errors the call must be repeated.
    pub async fn release(&self, home: &Arc<Home>) -> Result<(), RegistryError> {
        self.order(|reply| RegistryMessage::Release(Arc::clone(home), reply))
            .await
    }

    /// Stops an agent that is about to move, and forgets it if `has_sent` then finds none of its messages in an outbox. The ledger is
    /// unchanged.
    ///
    /// # Errors
    /// The agent runs as before.
    pub async fn withdraw(
        &self,
        address: Address,
        has_sent: impl Future<Output = bool> + Send + 'static,
    ) -> Result<AgentRecord, RegistryError> {
        self.ask(|reply| RegistryMessage::Withdraw(address, Box::pin(has_sent), reply))
            .await
    }

    /// Replaces the tokens that expire soon, or whose issuers have lost their copy of the partition.
    pub async fn renew_tokens(&self) {
        // The next incarnation begins with a renewal.
        let _restarting = self.0.admit().await.send(RegistryMessage::RenewTokens);
    }

    /// Rolls an agent back to `version`, or to the one before the current; or only ends its canary. With `force` the version may
    /// have another format of keys.
    ///
    /// # Errors
    /// See [`RegistryError`].
    pub async fn rollback(
        &self,
        address: Address,
        version: Option<u64>,
        force: bool,
        dry_run: bool,
    ) -> Result<Plan, RegistryError> {
        self.ask(|reply| RegistryMessage::Rollback {
            address,
            version,
            force,
            dry_run,
            reply,
        })
        .await
    }

    /// Enters the subscriptions of a program in its record and in the cluster's directory.
    ///
    /// # Errors
    /// The agent is unknown or being changed, or the ledger has failed. The registry then tries again by itself.
    pub async fn list_subscriptions(&self, address: Address) -> Result<AgentRecord, RegistryError> {
        self.ask(|reply| RegistryMessage::ListSubscriptions(address, reply))
            .await
    }

    /// Starts or stops an agent.
    ///
    /// # Errors
    /// See [`RegistryError`].
    pub async fn set_desired(
        &self,
        address: Address,
        desired: Desired,
    ) -> Result<AgentRecord, RegistryError> {
        self.ask(|reply| RegistryMessage::SetDesired(address, desired, reply))
            .await
    }

    /// Removes an agent; its pending messages become dead letters.
    ///
    /// # Errors
    /// See [`RegistryError`].
    pub async fn remove(&self, address: Address) -> Result<AgentRecord, RegistryError> {
        self.ask(|reply| RegistryMessage::Remove(address, reply))
            .await
    }

    /// The record of an agent, or of the shard of an entity.
    ///
    /// # Errors
    /// See [`RegistryError`].
    pub async fn get(&self, address: Address) -> Result<AgentRecord, RegistryError> {
        self.ask(|reply| RegistryMessage::Get(address, reply)).await
    }

    /// All records, by address. Each is copied: use [`Registry::page`] for some of them.
    ///
    /// # Errors
    /// See [`RegistryError`].
    pub async fn list(&self) -> Result<Vec<AgentRecord>, RegistryError> {
        let all = PageOf {
            limit: usize::MAX,
            ..PageOf::default()
        };
        self.page(all).await
    }

    /// Some records, by address.
    ///
    /// # Errors
    /// See [`RegistryError`].
    pub async fn page(&self, page: PageOf) -> Result<Vec<AgentRecord>, RegistryError> {
        self.ask(|reply| RegistryMessage::List(page, reply)).await
    }

    /// Waits until all agents of the ledger are loaded: from then on messages to them are accepted.
    ///
    /// # Cancel safety
    /// Safe: the function only waits.
    pub async fn loaded(&self) {
        // The actor does not answer before that, and restarts if loading fails.
        while self.page(PageOf::default()).await.is_err() {
            tokio::time::sleep(RETRY_EVERY).await;
        }
    }
}
