//! Receives agents in a partition that this node leads: from another ledger, or from a backup.

use std::collections::BTreeMap;

use caxton_actors::ports::{LedgerError, PartitionId};
use caxton_capabilities::{Address, Name};
use caxton_store::{AgentPart, UNNUMBERED};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{
    calls::LEADER_WITHIN,
    keys::{HolderSecret, keep_holder},
    moves::LOOK_EVERY,
    partitions::Partitions,
    ports::Refusal,
    service::wire::encode,
    splits::Placed,
    transfer::{Import, import},
};

/// What a partition keeps beside an agent that it receives.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Arrival {
    pub(crate) placed: Placed,
    /// The key that holds its tokens. Authority that was delegated to the agent is useless with another one.
    pub(crate) holder: Option<HolderSecret>,
}

fn refusal(error: LedgerError) -> Refusal {
    match error {
        LedgerError::Deposed | LedgerError::Busy => Refusal::NotLeader,
        other => Refusal::Other(other.to_string()),
    }
}

impl Partitions {
    /// Imports parts into a partition that this node leads. Returns the entry of each restored agent that is complete.
    pub(crate) async fn import(
        &self,
        from: &Name,
        partition: PartitionId,
        parts: Vec<Import>,
        arrivals: Vec<(Address, Arrival)>,
    ) -> Result<Vec<u8>, Refusal> {
        // SECURITY: a member can move only agents that it can run. The leader of the control group restores backups.
        let layout = self.service.layout();
        let may_send = |one: &Import| {
            self.entry(&one.agent).0.is_some_and(|entry| {
                layout.can_run(from, one.id, &entry)
                    && entry.partition.is_none_or(|own| own.id != partition)
            })
        };
        let is_restore = |one: &Import| {
            one.attempt == UNNUMBERED && self.service.cluster().leader().as_ref() == Some(from)
        };
        if let Some(one) = parts.iter().find(|one| !may_send(one) && !is_restore(one)) {
            // This node can be behind the directory.
            if self.entry(&one.agent).1 < one.attempt {
                return Err(Refusal::NotLeader);
            }
            return Err(format!("node `{from}` does not run agent `{}`", one.agent).into());
        }
        let led = self.led(partition)?;
        let arrivals = arrivals.into_iter();
        let arrivals: Vec<_> = arrivals
            .filter(|(agent, _)| parts.iter().any(|one| one.agent == *agent))
            .collect();
        let complete = parts
            .iter()
            .filter(|one| matches!(one.part, AgentPart::Record(_)));
        let complete: BTreeMap<_, _> = complete.map(|one| (one.id, one.agent.clone())).collect();
        import(&led.ledger, parts).await.map_err(refusal)?;
        let kept = arrivals.iter().flat_map(|(agent, arrival)| {
            let holder = arrival.holder.as_ref();
            let holder = holder.map(|holder| keep_holder(&led.ledger, agent, holder));
            holder
                .into_iter()
                .chain([arrival.placed.write(&led.ledger, agent)])
        });
        try_join_all(kept.collect::<Vec<_>>())
            .await
            .map_err(refusal)?;
        let Some((_, entries)) = led.loaded.get() else {
            return Err(Refusal::NotLeader);
        };
        entries.compare_now();
        let mut answer = Vec::new();
        if !complete.is_empty() {
            let staged = led.ledger.staged().map_err(refusal)?.into_iter();
            let records: BTreeMap<_, _> = staged.map(|one| (one.id, one.record)).collect();
            for (id, agent) in complete {
                let record = records.get(&id).and_then(Option::as_ref);
                let record = record.filter(|record| record.address == agent);
                let record = record.ok_or("the record belongs to another agent")?;
                answer.extend(encode(&(agent, entries.row_of(record).encode()), &[]));
            }
        }
        Ok(answer)
    }

    /// Returns when an imported agent is loaded, and with it all that have an entry.
    pub(crate) async fn promote(
        &self,
        partition: PartitionId,
        agent: &Address,
    ) -> Result<(), Refusal> {
        let deadline = Instant::now() + LEADER_WITHIN / 2;
        while Instant::now() < deadline {
            let led = self.led(partition)?;
            let port = self.gateway.open_port(agent);
            if port
                .is_some_and(|port| port.home.partition() == Some(partition) && !port.is_moving())
            {
                return Ok(());
            }
            if let Some((_, entries)) = led.loaded.get() {
                entries.compare_now();
            }
            sleep(LOOK_EVERY).await;
        }
        Err(Refusal::NotLeader)
    }
}
