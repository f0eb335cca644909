//! The records of shards, and the answers that wait until the shards of an agent have its change.

use std::collections::BTreeSet;

use caxton_capabilities::{Address, Shard};
use futures_util::{StreamExt as _, future::join_all, stream};

use super::{
    Registry, RegistryError, RegistryMessage, Runner,
    actor::RegistryState,
    handle::Reply,
    operation::{After, Answer},
};
use crate::{
    ports::{AgentRecord, Desired, LedgerError},
    shards::{Missing, Reconciler, Revision, ShardAction, ShardChange, ShardsError},
};

impl ShardChange {
    /// The record that a shard should have.
    fn record(&self, shard: Shard) -> AgentRecord {
        let agent = &self.agent;
        AgentRecord {
            id: shard.id(agent.id),
            address: agent.address.with_shard(shard),
            owner: agent.owner.clone(),
            versions: agent
                .current_version()
                .into_iter()
                .chain(agent.canary_version())
                .cloned()
                .collect(),
            sequence: 0,
            partition: self.partition,
            subscribed: BTreeSet::new(),
            entity_topics: BTreeSet::new(),
            last_canary: None,
            ..*agent
        }
    }
}

impl Registry {
    /// Changes shards in a ledger of this node.
    ///
    /// # Errors
    /// Some of them may be changed.
    pub async fn change_shards(&self, change: ShardChange) -> Result<(), RegistryError> {
        let changed = change.shards.iter().map(|&(shard, action)| {
            let record = Box::new(change.record(shard));
            self.order(move |reply| RegistryMessage::ChangeShard(record, action, reply))
        });
        join_all(changed)
            .await
            .into_iter()
            .try_for_each(|result| result.map(drop))
    }

    /// [`Self::get`], which waits for a place in the mailbox.
    pub(crate) async fn get_waiting(&self, address: Address) -> Result<AgentRecord, RegistryError> {
        self.order(|reply| RegistryMessage::Get(address, reply))
            .await
    }
}

impl RegistryState {
    pub(super) fn change_shard(
        &mut self,
        mut wanted: AgentRecord,
        action: ShardAction,
        reply: Reply<AgentRecord>,
    ) {
        let (address, partition) = (wanted.address.clone(), wanted.partition);
        let found = self
            .records
            .get(&address)
            .map(|record| (Revision::of_record(record), record.partition));
        match (
            action,
            self.idle(&address).and_then(|()| self.runner(partition)),
        ) {
            (_, Err(error)) => drop(reply.send(Err(error))),
            (ShardAction::Create, Ok(runner)) if found.is_none() => {
                self.begin(address, partition, None, async move {
                    let (after, result) = runner.save_shard(wanted).await;
                    (after, Answer::Record(reply, result))
                })
            }
            (ShardAction::Update(from), _) if found == Some((from, partition)) => {
                self.change(&address, reply, |runner, stored| {
                    wanted.keep_pinned(&stored, &runner.gateway, &**runner.home.ledger());
                    runner.save_shard(AgentRecord {
                        id: stored.id,
                        sequence: stored.sequence,
                        entity_topics: stored.entity_topics,
                        ..wanted
                    })
                })
            }
            (ShardAction::Remove(from), _) if found == Some((from, partition)) => {
                self.change(&address, reply, Runner::remove_unit)
            }
            _ => drop(reply.send(Err(RegistryError::UnderWay(address)))),
        }
    }

    /// Gives the answer to a change of an agent when its shards have the change too. A deployment creates the missing ones.
    pub(super) fn answer_after_shards(&mut self, answer: Answer) {
        let (record, missing) = match &answer {
            Answer::Plan(_, Ok(plan)) => (&plan.record, Missing::Create),
            Answer::Record(_, Ok(record)) => (record, Missing::Ignore),
            Answer::Plan(..) | Answer::Record(..) => return answer.give(),
        };
        let Some(shards) = self.arguments.runner.shards_of(record) else {
            return answer.give();
        };
        self.operations.spawn(async move {
            match (shards.update(missing).await, answer) {
                (Ok(()), answer) => answer.give(),
                (Err(error), Answer::Plan(reply, _)) => drop(reply.send(Err(error.into()))),
                (Err(error), Answer::Record(reply, _)) => drop(reply.send(Err(error.into()))),
            }
        });
    }

    /// Begins a round over all agents with shards, unless the last one still runs.
    pub(super) fn maintain_shards(&mut self) {
        /// Far fewer than the registry's mailbox holds.
        const AT_ONCE: usize = 32;
        if self
            .maintaining
            .as_ref()
            .is_some_and(|task| !task.is_finished())
        {
            return;
        }
        let all: Vec<_> = self
            .records
            .values()
            .filter_map(|record| self.arguments.runner.shards_of(record))
            .collect();
        self.maintaining = (!all.is_empty()).then(|| {
            self.operations
                .spawn(stream::iter(all).for_each_concurrent(AT_ONCE, Reconciler::maintain))
        });
    }
}

impl Runner {
    /// `None` unless this is an agent of this node with shards.
    fn shards_of(&self, record: &AgentRecord) -> Option<Reconciler> {
        if !record.is_sharded || record.address.shard.is_some() {
            return None;
        }
        Some(Reconciler {
            agent: self.gateway.routes().get(&record.address)?,
            gateway: self.gateway.clone(),
            registry: self.registry.clone(),
        })
    }

    /// Removes an agent after its shards, so that none of them outlives it.
    pub(super) async fn remove(
        self,
        record: AgentRecord,
    ) -> (After, Result<AgentRecord, RegistryError>) {
        let (shards, removal) = (self.shards_of(&record), Box::pin(self.remove_unit(record)));
        match shards {
            Some(shards) => shards
                .remove_before(removal)
                .await
                .unwrap_or_else(|error| (After::Unchanged, Err(error.into()))),
            None => removal.await,
        }
    }

    async fn save_shard(
        self,
        mut record: AgentRecord,
    ) -> (After, Result<AgentRecord, RegistryError>) {
        let is_new = record.sequence == 0;
        let saved = async {
            if record.desired == Desired::Running {
                self.refuse_revived(&record)?;
            }
            if is_new {
                self.enter(&record).await?;
            }
            Ok::<_, RegistryError>(self.home.ledger().save_agent(record.clone()).await?)
        };
        record.sequence = match saved.await {
            Ok(sequence) => sequence,
            Err(error) if is_new => {
                self.leave(&record).await;
                let error = match error {
                    RegistryError::Stopped(_)
                    | RegistryError::Ledger(LedgerError::AgentRemoved) => {
                        ShardsError::PartlyRemoved(record.address.without_entity().into_owned())
                            .into()
                    }
                    other => other,
                };
                return (After::Unchanged, Err(error));
            }
            Err(error) => return (After::Unchanged, Err(error)),
        };
        let started = self
            .bring_up(&record)
            .await
            .map_err(|error| RegistryError::NotStarted(error.to_string()));
        // After a restore it has another key.
        self.update_entry(&record).await;
        (
            After::Is(Box::new(record.clone())),
            started.map(|()| record),
        )
    }
}
