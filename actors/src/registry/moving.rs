//! Agents that come to this node or leave it with their data unchanged: those of a partition whose leader changes, and one that
//! moves into another ledger.

use std::{sync::Arc, time::Duration};

use caxton_capabilities::Address;
use futures_util::future::{BoxFuture, join_all};
use tokio::time::{Instant, sleep};

use super::{
    RegistryError,
    actor::RegistryState,
    operation::{After, Runner},
};
use crate::{
    gateway::{AgentPort, Home},
    ports::{AgentRecord, Desired, PartitionId},
};

/// Waits for some time until the outboxes contain no message of an agent, and returns whether they do not. It is first polled when
/// the agent has stopped.
pub(crate) type HasSent = BoxFuture<'static, bool>;

/// How long messages wait for the actor of an agent that has arrived.
const STARTED_WITHIN: Duration = Duration::from_secs(1);

/// Lets each of these agents receive messages when its actor runs: before, those that are not durable would be refused.
async fn end_arrival(ports: Vec<Arc<AgentPort>>) {
    let deadline = Instant::now() + STARTED_WITHIN;
    for port in ports {
        while port.desired() == Desired::Running && !port.is_up() && Instant::now() < deadline {
            sleep(Duration::from_millis(1)).await;
        }
        port.set_arriving(false);
    }
}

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
        // A home that is not open yet holds back the messages of all its agents.
        let (mut ports, is_open) = (Vec::new(), home.is_open());
        for record in &mut records {
            record.partition = home.partition();
            let port = runner.gateway.routes().put_new(|| {
                let port = runner.new_port(record);
                port.set_arriving(is_open);
                port
            });
            ports.extend(is_open.then_some(port));
            self.records.insert(record.address.clone(), record.clone());
        }
        let started = join_all(records.iter().map(|record| runner.bring_up(record))).await;
        runner.gateway.spawn(end_arrival(ports));
        if is_open {
            self.renew_loaded(&records);
        }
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
        let port = routes.get(&record.address);
        port.iter().for_each(|port| port.set_leaving(true));
        let stopped = match &port {
            Some(port) => self.stop(port).await,
            None => Ok(()),
        };
        let refusal = match stopped {
            Ok(()) => (!has_sent.await).then(|| RegistryError::Unsent(record.address.clone())),
            Err(error) => Some(error),
        };
        if let Some(error) = refusal {
            let _as_before = self.bring_up(&record).await;
            if let Some(port) = &port {
                port.set_leaving(false);
                self.gateway.wake(&port.home, &port.address);
            }
            return (After::Unchanged, Err(error));
        }
        routes.remove(&record.address);
        (After::Gone, Ok(record))
    }
}
