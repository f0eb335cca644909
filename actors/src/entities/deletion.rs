//! Changes entities from outside their actors, which may be stuck, suspended or not in memory: deletes them, and cancels their timers
//! and subscriptions.
//!
//! The entities are *fenced* meanwhile. They can be activated, so that no message is refused, but a new actor reads nothing until the
//! change is committed. Each change runs in a task of the gateway, so that the fence outlasts a client that disconnects.

use std::sync::{Arc, atomic::Ordering};

use caxton_capabilities::{EntityId, Principal, Topic};
use futures_util::{StreamExt, future::join_all, stream};
use tokio::sync::OwnedSemaphorePermit;

use super::{ActiveEntity, task};
use crate::{
    agent::steps_of,
    gateway::{AgentPort, CancelError, Gateway},
    own_keys::OwnKeys,
    ports::{Deletion, EntityRef, LedgerError, unix_ms},
    runs::{RunDetails, RunRecord, RunState},
};

/// Deletions that share a commit.
const AT_ONCE: usize = 128;

/// Ends the fence of a shard's entities when it is dropped.
pub(super) struct Fence {
    shard: Arc<AgentPort>,
    _only_one: OwnedSemaphorePermit,
}

impl Drop for Fence {
    fn drop(&mut self) {
        self.shard.entities.table().fenced.clear();
        self.shard.entities.unfenced.notify_waiters();
    }
}

impl Fence {
    pub(super) async fn new(shard: &Arc<AgentPort>) -> Self {
        let permit = Arc::clone(&shard.entities.fencing).acquire_owned().await;
        Self {
            shard: Arc::clone(shard),
            _only_one: permit.expect("this module never closes the semaphore"),
        }
    }

    /// Fences an entity. Returns its port if it is active.
    pub(super) fn add(&self, id: &EntityId) -> Option<Arc<AgentPort>> {
        let mut table = self.shard.entities.table();
        table.fenced.insert(id.clone());
        table.ports.get(id).cloned()
    }

    /// Whether this is an entity of the agent, on this node, that an answer would create again.
    fn is_deleted(&self, gateway: &Gateway, receiver: &Principal) -> bool {
        let own = receiver
            .as_agent()
            .filter(|address| self.shard.address.covers(address));
        own.and_then(|address| gateway.routes().get(address).zip(address.entity.as_ref()))
            .is_some_and(|(shard, id)| {
                shard.entities.table().fenced.contains(id) || !shard.has_record(id).unwrap_or(true)
            })
    }

    /// The deletion of a fenced entity whose last actor has ended. It spares the messages in the mailbox of the next one.
    fn deletion(&self, id: &EntityId) -> Result<(EntityRef, Deletion), LedgerError> {
        let (table, entity) = (self.shard.entities.table(), self.shard.entity_ref(id));
        let last = match table.ports.get(id).and_then(|port| port.entity.as_ref()) {
            Some(next) => next.pending_at_start,
            None => self.shard.home.ledger().last_pending(entity.key())?,
        };
        Ok((entity, Deletion::Through(last)))
    }
}

impl ActiveEntity {
    /// Waits until the entity is not fenced. Returns `false` if it is stopped before.
    pub(crate) async fn until_unfenced(&self) -> bool {
        let entities = &self.shard.entities;
        loop {
            let unfenced = entities.unfenced.notified();
            if !entities.table().fenced.contains(&self.stored.id) {
                return true;
            }
            if self.stop.run_until_cancelled(unfenced).await.is_none() {
                return false;
            }
        }
    }
}

impl Gateway {
    /// [`Self::delete_entities`] for one shard of this node.
    pub(crate) async fn delete_in_shard(
        &self,
        shard: Arc<AgentPort>,
        ids: Vec<EntityId>,
    ) -> Result<u64, LedgerError> {
        let (gateway, fence) = (self.clone(), Fence::new(&shard).await);
        let has_subscribers = !shard.entities.subscriptions().committed.is_empty();
        let deleted = self.spawn(async move {
            let active: Vec<_> = ids.iter().filter_map(|id| fence.add(id)).collect();
            for entity in active.iter().filter_map(|port| port.entity.as_ref()) {
                entity.is_deleted.store(true, Ordering::Release);
            }
            join_all(active.iter().map(|port| task::stop(port))).await;
            let deletions = ids
                .iter()
                .map(|id| fence.deletion(id))
                .collect::<Result<_, _>>()?;
            gateway.delete_fenced(fence, deletions).await
        });
        let deleted = deleted.await.unwrap_or(Err(LedgerError::Closed));
        if has_subscribers && let Some(registry) = shard.entities.registry() {
            let _repeated_on_failure = registry.list_subscriptions(shard.address.clone()).await;
        }
        deleted
    }

    /// Begins to delete those of these entities that are not active, and were not used since this time.
    pub(super) fn expire_entities(
        &self,
        shard: &Arc<AgentPort>,
        fencing: OwnedSemaphorePermit,
        mut ids: Vec<EntityId>,
        since_ms: u64,
    ) {
        let mut table = shard.entities.table();
        ids.retain(|id| !table.ports.contains_key(id));
        table.fenced.extend(ids.iter().cloned());
        drop(table);
        if ids.is_empty() {
            return;
        }
        let (gateway, fence) = (
            self.clone(),
            Fence {
                shard: Arc::clone(shard),
                _only_one: fencing,
            },
        );
        let deletions = ids
            .iter()
            .map(|id| (shard.entity_ref(id), Deletion::UnusedSince(since_ms)))
            .collect();
        // After a failure they are still in the index.
        self.spawn(async move { gateway.delete_fenced(fence, deletions).await });
    }

    async fn delete_fenced(
        &self,
        fence: Fence,
        deletions: Vec<(EntityRef, Deletion)>,
    ) -> Result<u64, LedgerError> {
        let (fence, home) = (&fence, &fence.shard.home);
        let delete = |(entity, deletion): (EntityRef, Deletion)| async move {
            let mut runs = Vec::new();
            if let Deletion::Through(last) = deletion {
                // A damaged journal or a full store must not prevent the deletion.
                if let Err(error) = self.end_runs_of(&fence.shard, &entity, &mut runs).await {
                    tracing::warn!(shard = %fence.shard.address, %error, "the requests of a deleted entity's run were not cancelled");
                }
                let is_answered = |sender: &Principal| !fence.is_deleted(self, sender);
                self.fail_waiting(
                    home,
                    (entity.key(), last),
                    "the entity was deleted",
                    is_answered,
                )
                .await?;
            }
            let existed = home.ledger().delete_entity(entity, deletion).await?;
            for (record, details) in &runs {
                self.runs().report_deleted(record, details);
            }
            Ok(u64::from(existed))
        };
        // All are awaited, also after an error: the fence must not end before them.
        let results: Vec<Result<u64, LedgerError>> = stream::iter(deletions)
            .map(delete)
            .buffer_unordered(AT_ONCE)
            .collect()
            .await;
        let deleted: Result<u64, _> = results.into_iter().sum();
        let deleted = self.load_entity_topics(&fence.shard).and(deleted);
        // The next actor of such an entity finishes its deletion.
        deleted.inspect_err(|_| fence.shard.entities.request_search())
    }

    /// Cancels the runs that a fenced entity has asked, and adds its own to `ended`, which are reported after its deletion.
    ///
    /// A forced cancellation would need the entity's actor, which may be stopped or stuck.
    async fn end_runs_of(
        &self,
        shard: &Arc<AgentPort>,
        entity: &EntityRef,
        ended: &mut Vec<(RunRecord, RunDetails)>,
    ) -> Result<(), LedgerError> {
        let ledger = shard.home.ledger();
        let unfinished = RunRecord::unfinished(OwnKeys {
            ledger: &**ledger,
            agent: entity.key(),
        })?;
        for mut record in unfinished {
            let Some((_, pending)) = ledger.pending_message(record.id)? else {
                continue;
            };
            let port = shard.new_entity(&entity.id)?;
            let details = RunDetails {
                steps: steps_of(port.own_keys(), record.id, record.trace).unwrap_or_default(),
                ..RunDetails::default()
            };
            // Its message becomes a dead letter.
            record.state = RunState::Failed;
            record.ended_ms = Some(unix_ms(self.now()));
            record.waits_for.clear();
            ended.push((record, details));
            self.cancel_runs_asked_by(&port, &pending.envelope).await?;
        }
        Ok(())
    }

    /// [`Self::cancel_timer`] for an entity of a shard.
    ///
    /// # Errors
    /// See [`CancelError`].
    pub async fn cancel_entity_timer(
        &self,
        shard: &Arc<AgentPort>,
        id: EntityId,
        name: &str,
    ) -> Result<bool, CancelError> {
        let (gateway, name) = (self.clone(), name.to_owned());
        self.cancel_in_entity(shard, id, move |port| async move {
            gateway.cancel_timer(&port, &name).await
        })
        .await
    }

    /// [`Self::unsubscribe`] for an entity of a shard.
    ///
    /// # Errors
    /// See [`CancelError`].
    pub async fn unsubscribe_entity(
        &self,
        shard: &Arc<AgentPort>,
        id: EntityId,
        topic: &Topic,
    ) -> Result<bool, CancelError> {
        let (gateway, topic) = (self.clone(), topic.clone());
        self.cancel_in_entity(shard, id, move |port| async move {
            gateway.unsubscribe(&port, &topic).await
        })
        .await
    }

    /// Calls `cancel` with a port of the fenced entity.
    async fn cancel_in_entity<F>(
        &self,
        shard: &Arc<AgentPort>,
        id: EntityId,
        cancel: impl FnOnce(Arc<AgentPort>) -> F + Send + 'static,
    ) -> Result<bool, CancelError>
    where
        F: Future<Output = Result<bool, CancelError>> + Send + 'static,
    {
        let fence = Fence::new(shard).await;
        let cancelled = self.spawn(async move {
            let port = match fence.add(&id) {
                Some(active) => active,
                None => fence.shard.new_entity(&id)?,
            };
            let cancelled = cancel(port).await;
            // Its actor finds the next timer.
            fence.shard.notify_entity(&id, |_| {});
            cancelled
        });
        cancelled.await.unwrap_or(Err(LedgerError::Closed.into()))
    }
}
