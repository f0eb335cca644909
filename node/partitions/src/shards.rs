//! Carries the calls between the node of an agent and those of its [shards](caxton_actors::shards).

use std::{
    slice,
    sync::{Arc, Weak},
    time::Duration,
};

use caxton_actors::{
    ports::PartitionId,
    shards::{ShardAction, ShardAnswer, ShardChange, ShardNodes, ShardQuery},
};
use caxton_capabilities::{Address, AgentId, Name, Shard};
use caxton_metadata::AgentRow;
use caxton_store::AgentPart;
use futures_util::future::{BoxFuture, try_join_all};
use serde::{Deserialize, Serialize};

use crate::{
    Partitions,
    calls::HostCall,
    keys::{HolderSecret, keep_holder},
    layout::Layout,
    service::wire::{decode, encode},
};

/// How long a node may take to stop entities, and to delete them.
const ANSWERED_WITHIN: Duration = Duration::from_secs(20);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ShardCall {
    Query(ShardQuery),
    /// A [`ShardChange`], with the key that holds the agent's token.
    Change {
        agent: AgentPart,
        holder: HolderSecret,
        partition: Option<PartitionId>,
        shards: Vec<(Shard, ShardAction)>,
    },
}

pub(crate) struct ShardCaller(pub(crate) Weak<Partitions>);

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

fn runs_programs(shards: &[(Shard, ShardAction)]) -> bool {
    shards
        .iter()
        .any(|(_, action)| !matches!(action, ShardAction::Remove(_)))
}

impl ShardCaller {
    fn partitions(&self) -> Result<Arc<Partitions>, &'static str> {
        self.0.upgrade().ok_or("this node is stopping")
    }

    async fn call(&self, node: &Name, call: ShardCall) -> Result<Vec<u8>, String> {
        let answer = self
            .partitions()?
            .call(node, ANSWERED_WITHIN, &HostCall::Shards(call))
            .await;
        answer.map_err(|error| format!("node `{node}`: {error}"))
    }
}

impl ShardNodes for ShardCaller {
    fn ask(&self, node: Name, query: ShardQuery) -> BoxFuture<'_, Result<ShardAnswer, String>> {
        Box::pin(async move { Ok(decode(&self.call(&node, ShardCall::Query(query)).await?)?.0) })
    }

    fn place(
        &self,
        agent: Address,
        partition: PartitionId,
    ) -> BoxFuture<'_, Result<Vec<PartitionId>, String>> {
        Box::pin(async move {
            self.partitions()?
                .place_shards(&agent, partition)
                .await
                .map_err(text)
        })
    }

    fn change(&self, node: Name, change: ShardChange) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let (
                partitions,
                ShardChange {
                    mut agent,
                    partition,
                    shards,
                },
            ) = (self.partitions()?, change);
            let running = [
                Some(agent.current),
                agent.canary.map(|canary| canary.version),
            ];
            agent
                .versions
                .retain(|version| running.contains(&Some(version.number)));
            if let Some(partition) = partition.filter(|_| runs_programs(&shards)) {
                partitions
                    .distribute_all(partition, slice::from_ref(&agent))
                    .await
                    .map_err(text)?;
            }
            let ledger = match agent.partition {
                Some(own) => partitions.led(own).map_err(text)?.ledger.clone(),
                None => partitions.pinned().ledger,
            };
            let holder = partitions
                .holder_secret(&ledger, &agent.address)
                .map_err(text)?;
            let agent = AgentPart::record(&agent).map_err(text)?;
            self.call(
                &node,
                ShardCall::Change {
                    agent,
                    holder,
                    partition,
                    shards,
                },
            )
            .await
            .map(drop)
        })
    }
}

/// A [`ShardCall`] that its sender may make.
enum AuthorizedCall {
    Query(ShardQuery),
    Change(Box<ShardChange>, HolderSecret),
}

impl ShardCall {
    /// SECURITY: only a node that can run an agent reads or changes its shards.
    fn authorize(
        self,
        from: &Name,
        layout: &Layout,
        entry_of: impl Fn(&Address) -> Option<AgentRow>,
    ) -> Result<AuthorizedCall, String> {
        let check = |agent: &Address, id: AgentId| {
            entry_of(&agent.without_entity())
                .is_some_and(|entry| layout.can_run(from, id, &entry))
                .then_some(())
                .ok_or_else(|| format!("node `{from}` does not run agent `{agent}`"))
        };
        match self {
            Self::Query(query) => {
                check(&query.agent, query.id)?;
                Ok(AuthorizedCall::Query(query))
            }
            Self::Change {
                agent,
                holder,
                partition,
                shards,
            } => {
                let agent = agent.to_record().ok_or("the record is malformed")?;
                check(&agent.address, agent.id)?;
                let change = ShardChange {
                    agent,
                    partition,
                    shards,
                };
                Ok(AuthorizedCall::Change(Box::new(change), holder))
            }
        }
    }
}

impl Partitions {
    pub(crate) async fn serve_shards(
        &self,
        from: &Name,
        call: ShardCall,
    ) -> Result<Vec<u8>, String> {
        let call = call.authorize(from, &self.service.layout(), |agent| self.entry(agent).0)?;
        let (change, holder) = match call {
            AuthorizedCall::Query(query) => {
                let answer = self.gateway.answer_for_shards(query).await;
                return Ok(encode(&answer.map_err(text)?, &[]));
            }
            AuthorizedCall::Change(change, holder) => (change, holder),
        };
        let (agent, shards) = (&change.agent, &change.shards);
        match (change.partition, self.partition_of(&agent.address)) {
            _ if !runs_programs(shards) => {}
            (Some(partition), _) => {
                let led = self.led(partition).map_err(text)?;
                let kept = shards.iter().map(|(shard, _)| {
                    keep_holder(&led.ledger, &agent.address.with_shard(*shard), &holder)
                });
                try_join_all(kept.collect::<Vec<_>>()).await.map_err(text)?;
            }
            // The agent has left this node before its shards, and has kept its key.
            (None, Some(own))
                if shards
                    .iter()
                    .all(|(_, action)| *action != ShardAction::Create) =>
            {
                for version in agent.versions.iter().filter(|one| !one.is_remote()) {
                    self.compile(own, version.program, Some(from)).await?;
                }
            }
            (None, _) => return Err("only its own node pins the shards of an agent".to_owned()),
        }
        self.registry.change_shards(*change).await.map_err(text)?;
        Ok(Vec::new())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use caxton_actors::ports::{AgentRecord, Desired};

    use super::*;

    fn calls(address: Address, id: AgentId) -> [ShardCall; 2] {
        // A request for the status, without totals.
        let query = encode(&(&address, id), &[0, 0]);
        let record = AgentRecord {
            id,
            address,
            created_ms: 0,
            owner: "operator:admin".parse().unwrap(),
            desired: Desired::Running,
            current: 1,
            versions: Vec::new(),
            sequence: 0,
            partition: None,
            subscribed: BTreeSet::new(),
            canary: None,
            last_canary: None,
            is_sharded: true,
            entity_topics: BTreeSet::new(),
        };
        let change = ShardCall::Change {
            agent: AgentPart::record(&record).unwrap(),
            holder: decode(&[0; 32]).unwrap().0,
            partition: None,
            shards: Vec::new(),
        };
        [ShardCall::Query(decode(&query).unwrap().0), change]
    }

    #[test]
    fn only_the_node_of_an_agent_reads_or_changes_its_shards() {
        let own: AgentId = "agt_01mag8ds9ge008qe9na5fqgwe7".parse().unwrap();
        let other: AgentId = "agt_01mag8ds9ge008qe9na5fqgwe8".parse().unwrap();
        let entry_of = |agent: &Address| {
            (agent.agent.as_str() == "chat").then(|| AgentRow {
                id: own,
                node: "one".to_owned(),
                services: Vec::new(),
                created_ms: 0,
                partition: None,
            })
        };
        for (from, agent, id, is_refused) in [
            ("one", "acme/chat", own, false),
            ("two", "acme/chat", own, true),
            ("one", "acme/chat", other, true),
            ("one", "acme/lost", own, true),
        ] {
            let refusal = is_refused.then(|| format!("node `{from}` does not run agent `{agent}`"));
            for call in calls(agent.parse().unwrap(), id) {
                let result = call.authorize(&from.parse().unwrap(), &Layout::default(), entry_of);
                assert_eq!(result.err(), refusal);
            }
        }
    }
}
