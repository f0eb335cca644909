//! Agents that move between partitions, by the real protocol.

use std::{sync::Arc, time::Duration};

use caxton_actors::ports::{AgentRecord, Ledger as _, LedgerError, PartitionId};
use caxton_metadata::{AgentRow, InPartition};
use caxton_partitions::{
    PartitionError,
    transfer::{Destination, Import, Owner, Transfer, end_attempts, entry, settle},
};
use caxton_store::StagedAgent;
use futures_util::future::BoxFuture;
use tokio::time::{sleep, timeout};

use crate::{
    Bug,
    agents::{Agent, Call, Led, SimulatedHost, address_of, id_of, number_of},
    locked,
    world::World,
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

/// Receives parts, and keeps none.
struct Nowhere;

impl Destination for Nowhere {
    fn send(&self, _parts: Vec<Import>) -> BoxFuture<'_, Result<(), PartitionError>> {
        Box::pin(async { Ok(()) })
    }
}

#[tokio::test(start_paused = true)]
async fn entry_decides_a_move_only_when_its_attempt_cannot_change_it() {
    let (world, own) = (World::new(1, None).await, PartitionId(1));
    let service = world.node(world.leaders(own)[0]).unwrap().service;
    let (cluster, ledger) = (service.cluster(), service.ledger(own).unwrap());
    let records = ledger.agents().unwrap();
    let begun = Transfer::begin(cluster, &ledger, &Nowhere, &records).await;
    let leaving = StagedAgent {
        id: records[0].id,
        since_ms: 0,
        attempt: entry(cluster, &records[0].address).1,
        is_leaving: true,
        record: Some(records[0].clone()),
    };
    let owner = async |ledger, staged| settle(cluster, Some(ledger), staged, |_| None).await;

    // An entry that is not newer than the attempt can be from before the agent has left: it decides nothing.
    let arriving = StagedAgent {
        is_leaving: false,
        ..leaving.clone()
    };
    for ledger in [own, PartitionId(2)] {
        assert_eq!(owner(ledger, &arriving).await.unwrap(), Owner::Undecided);
    }

    // A new leader undoes the move, and then the commit of the former one arrives.
    assert_eq!(owner(own, &leaving).await.unwrap(), Owner::Here);
    let late = begun
        .unwrap()
        .0
        .commit(|_, _| entry_in(own, PartitionId(2)));
    assert!(late.await.is_err());
    assert_eq!(world.partition_of(own), own);
    let other = owner(PartitionId(2), &arriving).await;
    assert_eq!(other.unwrap(), Owner::Elsewhere);
}
