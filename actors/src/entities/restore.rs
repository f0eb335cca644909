//! Adds an entity of a backup to its shard. It is fenced meanwhile, so a message finds all of its keys or none.

use std::sync::Arc;

use caxton_capabilities::{EntityId, Topic};

use super::deletion::Fence;
use crate::{
    gateway::{AgentPort, Gateway},
    ports::{LedgerError, StateFormat},
};

/// What decides whether an entity of a backup fits into its agent.
#[derive(Debug)]
pub struct RestoredEntity {
    /// Its id.
    pub id: EntityId,
    /// The format of its keys.
    pub format: Option<StateFormat>,
    /// Its subscriptions.
    pub topics: Vec<Topic>,
}

/// An entity is not restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The current version has no entities.
    #[error("its agent has no entities: deploy it with --entities")]
    Disabled,
    /// The current version cannot read keys of this format.
    #[error("its keys have format {0}: first deploy a version with that format or a higher one")]
    Format(StateFormat),
    /// The agent has this many entities, or more.
    #[error("its agent has reached --entities-max {0}: raise it, or delete an entity")]
    LimitReached(u64),
    /// Its subscriptions do not fit.
    #[error("its shard has no room for its subscriptions: end those of other entities")]
    Subscriptions,
    /// The ledger has failed.
    #[error(transparent)]
    Ledger(#[from] LedgerError),
}

impl Gateway {
    /// Restores an entity by awaiting `commit`; without one it only checks. Both return `false` if the entity exists.
    ///
    /// # Errors
    /// See [`RestoreError`].
    ///
    /// # Cancel safety
    /// A restore that has begun continues.
    pub async fn restore_entity(
        &self,
        shard: Arc<AgentPort>,
        entity: RestoredEntity,
        commit: Option<impl Future<Output = Result<bool, LedgerError>> + Send + 'static>,
    ) -> Result<bool, RestoreError> {
        let (gateway, fence) = (self.clone(), Fence::new(&shard).await);
        let restored = self.spawn(async move {
            // An active entity has no record before its first commit.
            if shard.has_record(&entity.id)? || fence.add(&entity.id).is_some() {
                return Ok(false);
            }
            let (port, is_dry_run) = (shard.new_entity(&entity.id)?, commit.is_none());
            let restored = match (gateway.reserve_for_restore(&shard, &port, &entity), commit) {
                (Ok(()), Some(commit)) => gateway.commit_restore(&shard, &entity.id, commit).await,
                (reserved, _) => reserved.map(|()| true),
            };
            if let Some(unused) = &port.entity {
                unused.release_subscriptions();
            }
            if shard.active_entity(&entity.id).is_none() {
                shard.status.shards().forget_new(&entity.id);
            }
            drop(fence);
            let has_subscribed = !is_dry_run && !entity.topics.is_empty();
            if has_subscribed && let Some(registry) = shard.entities.registry() {
                let _repeated_on_failure = registry.list_subscriptions(shard.address.clone()).await;
            }
            restored
        });
        restored
            .await
            .unwrap_or(Err(RestoreError::Ledger(LedgerError::Closed)))
    }

    /// Reserves a place among the agent's entities, and room for the subscriptions.
    fn reserve_for_restore(
        &self,
        shard: &AgentPort,
        port: &AgentPort,
        entity: &RestoredEntity,
    ) -> Result<(), RestoreError> {
        let (version, shared) = (shard.version(), shard.status.shards());
        let terms = version.entities.ok_or(RestoreError::Disabled)?;
        if let Some(format) = entity.format.filter(|own| *own > version.state_format) {
            return Err(RestoreError::Format(format));
        }
        if !shared.admit_new(self.routes(), shard, &entity.id, terms.max)? {
            return Err(RestoreError::LimitReached(terms.max));
        }
        if !entity
            .topics
            .iter()
            .all(|topic| port.reserve_subscription(topic))
        {
            return Err(RestoreError::Subscriptions);
        }
        Ok(())
    }

    async fn commit_restore(
        &self,
        shard: &Arc<AgentPort>,
        id: &EntityId,
        commit: impl Future<Output = Result<bool, LedgerError>>,
    ) -> Result<bool, RestoreError> {
        if !commit.await? {
            return Ok(false);
        }
        let last = shard.home.ledger().last_pending(shard.entity_ref(id).key());
        match self.load_entity_topics(shard).and(last) {
            // Its actor finds the next timer.
            Ok(0) => shard.notify_entity(id, |_| {}),
            // One that was activated before the commit does not know these messages.
            Ok(last) => shard.notify_entity(id, |port| port.miss(last)),
            Err(_) => shard.entities.request_search(),
        }
        Ok(true)
    }
}
