//! Agents that come to this node or leave it with their data unchanged: those of a partition whose leader changes, and a pinned
//! one that moves into a partition.

use std::{sync::Arc, time::Duration};

use caxton_capabilities::Address;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::{
    RegistryError,
    actor::RegistryState,
    operation::{After, Runner},
};
use crate::{
    gateway::Home,
    ports::{AgentRecord, PartitionId},
};

/// How long the outboxes may take to send the messages of an agent that is withdrawn.
const SENT_WITHIN: Duration = Duration::from_secs(10);

const LOOK_EVERY: Duration = Duration::from_millis(10);

/// Whether the outboxes contain no message of an agent.
pub(crate) type HasSent = Box<dyn Fn() -> bool + Send + Sync>;

impl RegistryState {
    /// The runner for the agents of a partition, or for the pinned ones.
    pub(super) fn runner(&self, partition: Option<PartitionId>) -> Result<Runner, RegistryError> {
        let runner = self.arguments.runner.clone();
        let Some(partition) = partition else {
            return Ok(runner);
        };
        let home = runner.gateway.home_of(partition);
        let home = home.filter(|home| !home.is_closed());
        let home = home.ok_or(RegistryError::NotLeader(partition))?;
        Ok(Runner { home, ..runner })
    }

    /// Starts agents that are stored in the ledger of `home`. One whose name is in use on this node is skipped.
    pub(super) async fn load(
        &mut self,
        home: Arc<Home>,
        mut records: Vec<AgentRecord>,
    ) -> Result<(), RegistryError> {
        let gateway = &self.arguments.runner.gateway;
        if let Some(partition) = home.partition() {
            if home.is_closed() {
                return Err(RegistryError::NotLeader(partition));
            }
            gateway.set_home(partition, Some(Arc::clone(&home)));
        }
        let runner = self.runner(home.partition())?;
        records.retain(|record| {
            let known = self.records.get(&record.address);
            if known.is_some_and(|known| known.partition != home.partition()) {
                tracing::error!(agent = %record.address, "agent not started: this node has another one with its name");
            }
            known.is_none()
        });
        // INVARIANT: no agent runs before all have a port. Otherwise its messages would take different ways to one receiver.
        for record in &mut records {
            record.partition = home.partition();
            runner.open(record);
            self.records.insert(record.address.clone(), record.clone());
        }
        let started = join_all(records.iter().map(|record| runner.bring_up(record))).await;
        let failure = started.into_iter().find_map(Result::err);
        failure.map_or(Ok(()), |error| {
            Err(RegistryError::NotStarted(error.to_string()))
        })
    }

    /// Closes the home of a partition and stops its agents. While the home is open, it waits for no operation on them.
    pub(super) async fn release(&mut self, home: &Arc<Home>) -> Result<(), RegistryError> {
        let Some(partition) = home.partition() else {
            return Ok(());
        };
        let is_own = |one: Option<PartitionId>| one == Some(partition);
        let busy = self.under_way.iter().find(|(_, one)| is_own(one.partition));
        if let Some((address, _)) = busy.filter(|_| !home.is_closed()) {
            return Err(RegistryError::UnderWay(address.clone()));
        }
        home.close();
        let aborted = self
            .under_way
            .extract_if(.., |_, one| is_own(one.partition));
        for (_, operation) in aborted.collect::<Vec<_>>() {
            operation.task.abort();
            // It could still open a port.
            while !operation.task.is_finished() {
                tokio::task::yield_now().await;
            }
        }
        let runner = &self.arguments.runner;
        let ports = runner.gateway.routes().in_home(home);
        let stopped = join_all(ports.iter().map(|port| runner.stop(port))).await;
        for port in &ports {
            runner.gateway.routes().remove(&port.address);
        }
        self.records.retain(|_, record| !is_own(record.partition));
        runner.gateway.set_home(partition, None);
        stopped.into_iter().collect()
    }

    /// Whether an operation has ended after its home, so that its record must not be kept.
    pub(super) fn is_released(&self, address: &Address, record: &AgentRecord) -> bool {
        record.partition.is_some() && !self.under_way.contains_key(address)
    }
}

impl Runner {
    /// Stops an agent and forgets it, once its messages have left the outboxes. The ledger is unchanged.
    pub(super) async fn withdraw(
        self,
        record: AgentRecord,
        has_sent: HasSent,
    ) -> (After, Result<AgentRecord, RegistryError>) {
        let routes = self.gateway.routes();
        if let Some(port) = routes.get(&record.address)
            && let Err(error) = self.stop(&port).await
        {
            return (After::Unchanged, Err(error));
        }
        let deadline = Instant::now() + SENT_WITHIN;
        while !has_sent() {
            if Instant::now() >= deadline {
                let _as_before = self.bring_up(&record).await;
                return (After::Unchanged, Err(RegistryError::Unsent(record.address)));
            }
            sleep(LOOK_EVERY).await;
        }
        routes.remove(&record.address);
        (After::Gone, Ok(record))
    }
}
