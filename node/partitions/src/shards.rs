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
use caxton_store::AgentPart;
use futures_util::future::{BoxFuture, try_join_all};
use serde::{Deserialize, Serialize};

use crate::{
    Partitions,
    calls::HostCall,
    keys::{HolderSecret, keep_holder},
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

impl Partitions {
    /// SECURITY: only a node that can run an agent reads or changes its shards.
    fn check_caller(&self, from: &Name, agent: &Address, id: AgentId) -> Result<(), String> {
        let (entry, _) = self.entry(&agent.without_entity());
        entry
            .is_some_and(|entry| self.service.layout().can_run(from, id, &entry))
            .then_some(())
            .ok_or_else(|| format!("node `{from}` does not run agent `{agent}`"))
    }

    pub(crate) async fn serve_shards(
        &self,
        from: &Name,
        call: ShardCall,
    ) -> Result<Vec<u8>, String> {
        let (agent, holder, partition, shards) = match call {
            ShardCall::Query(query) => {
                self.check_caller(from, &query.agent, query.id)?;
                return Ok(encode(
                    &self
                        .parts
                        .gateway
                        .answer_for_shards(query)
                        .await
                        .map_err(text)?,
                    &[],
                ));
            }
            ShardCall::Change {
                agent,
                holder,
                partition,
                shards,
            } => (agent, holder, partition, shards),
        };
        let agent = agent.to_record().ok_or("the record is malformed")?;
        self.check_caller(from, &agent.address, agent.id)?;
        match (partition, self.partition_of(&agent.address)) {
            _ if !runs_programs(&shards) => {}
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
                for version in &agent.versions {
                    self.compile(own, version.program, Some(from)).await?;
                }
            }
            (None, _) => return Err("only its own node pins the shards of an agent".to_owned()),
        }
        self.parts
            .registry
            .change_shards(ShardChange {
                agent,
                partition,
                shards,
            })
            .await
            .map_err(text)?;
        Ok(Vec::new())
    }
}
