//! Agents that move between partitions, by the real protocol.

use std::{sync::Arc, time::Duration};

use caxton_actors::ports::{AgentRecord, Ledger as _, LedgerError, PartitionId};
use caxton_control::replicated::{AgentRow, InPartition};
use caxton_partitions::{
    PartitionError,
    transfer::{Destination, Import, Owner, Transfer, end_attempts, settle},
};
use futures_util::future::BoxFuture;
use tokio::time::{sleep, timeout};

use crate::{
    Bug,
    agents::{Agent, Call, Led, SimulatedHost, address_of, id_of, number_of},
    locked,
};

const PAUSE: Duration = Duration::from_millis(100);

pub(crate) fn entry_in(agent: Agent, partition: PartitionId) -> AgentRow {
    AgentRow {
        id: id_of(agent),
        node: String::new(),
        services: Vec::new(),
        created_ms: 0,
        partition: Some(InPartition {
            id: partition,
            holder: [0; 32],
            memory_bytes: 0,
        }),
    }
}

struct To<'a>(&'a Arc<SimulatedHost>, PartitionId);

impl Destination for To<'_> {
    fn send(&self, parts: Vec<Import>) -> BoxFuture<'_, Result<(), PartitionError>> {
        Box::pin(async move {
            let call = Call::Import(self.1, parts);
            for _ in 0..20 {
                if self.0.call(self.1, &call).await.is_ok() {
                    return Ok(());
                }
                sleep(PAUSE).await;
            }
            Err(PartitionError::no_leader(self.1))
        })
    }
}

impl Led {
    /// Settles the staged agents, and moves one that should be elsewhere.
    pub(crate) async fn move_next(&self) -> Result<(), LedgerError> {
        sleep(PAUSE).await;
        let service = self.host.service()?;
        for staged in self.ledger.staged()? {
            let address = |id| Some(address_of(number_of(id)));
            let owner =
                match settle(service.cluster(), Some(self.partition), &staged, address).await {
                    _ if staged.is_leaving && self.host.bug == Some(Bug::TwoOwners) => Owner::Here,
                    owner => owner.map_err(|_unavailable| LedgerError::Busy)?,
                };
            match owner {
                Owner::Here => drop(self.ledger.promote(&staged.record.unwrap()).await?),
                Owner::Elsewhere => self.ledger.discard(staged.id, staged.attempt).await?,
                Owner::Undecided => {}
            }
        }
        let records = self.ledger.agents()?;
        *locked(&self.running) = records.iter().map(|one| number_of(one.id)).collect();
        self.arrived.notify_one();
        for record in records {
            let wanted = locked(&self.host.wanted)
                .get(&number_of(record.id))
                .copied();
            if let Some(to) = wanted.filter(|to| *to != self.partition) {
                let records = [record];
                if self.move_agent(&records, to).await.is_err() {
                    let _unavailable =
                        end_attempts(service.cluster(), &self.ledger, &records).await;
                }
                break;
            }
        }
        Ok(())
    }

    async fn move_agent(
        &self,
        records: &[AgentRecord; 1],
        to: PartitionId,
    ) -> Result<(), PartitionError> {
        let (service, destination) = (self.host.service()?, To(&self.host, to));
        let (mut transfer, departure) =
            Transfer::begin(service.cluster(), &self.ledger, &destination, records).await?;
        let [AgentRecord { id, address, .. }] = records;
        let reacting = self.reacting.lock().await;
        locked(&self.running).remove(&number_of(*id));
        drop(reacting);
        self.ledger.flush().await?;
        let sent = async {
            while self.ledger.senders_of_unsent()?.contains_key(address) {
                sleep(PAUSE / 10).await;
            }
            Ok::<_, LedgerError>(())
        };
        timeout(10 * PAUSE, sent)
            .await
            .map_err(|_late| LedgerError::Busy)??;
        transfer.send_rest(departure, records).await?;
        transfer.commit(|_, _| entry_in(number_of(*id), to)).await
    }
}
