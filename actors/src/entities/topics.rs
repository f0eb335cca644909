//! The subscriptions of a shard's entities. The ledger has an index of them, which the routes of this node, the shard's record and its
//! entry in the directory follow. So a publisher finds an entity like any other subscriber.

use std::{
    collections::BTreeSet,
    sync::{Arc, MutexGuard, PoisonError},
};

use caxton_capabilities::{EntityId, Topic};

use super::{ActiveEntities, ActiveEntity};
use crate::{
    gateway::{AgentPort, Gateway},
    ports::LedgerError,
};

/// What the subscriptions may take of a shard's entry, which has at most 64 KiB.
const BYTES_MAX: usize = 60 << 10;
/// What one takes besides the id.
const SUBSCRIPTION_BYTES: usize = 50;

#[derive(Default)]
pub(crate) struct Subscriptions {
    pub(crate) committed: BTreeSet<(Topic, EntityId)>,
    /// Those of running reactions.
    reserved: BTreeSet<(Topic, EntityId)>,
    /// Cloned by [`AgentPort::defer_listing`].
    deferrals: Arc<()>,
}

impl Subscriptions {
    pub(crate) fn is_listing_deferred(&self) -> bool {
        Arc::strong_count(&self.deferrals) > 1
    }
}

impl ActiveEntities {
    pub(crate) fn subscriptions(&self) -> MutexGuard<'_, Subscriptions> {
        self.subscriptions
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl ActiveEntity {
    pub(crate) fn topics(&self) -> BTreeSet<Topic> {
        let all = self.shard.entities.subscriptions();
        all.committed
            .iter()
            .filter(|(_, id)| *id == self.stored.id)
            .map(|(topic, _)| topic.clone())
            .collect()
    }

    /// Call it when a reaction has ended.
    pub(crate) fn release_subscriptions(&self) {
        self.shard
            .entities
            .subscriptions()
            .reserved
            .retain(|(_, id)| *id != self.stored.id);
    }
}

impl AgentPort {
    /// Keeps new subscriptions out of this shard's entry while the result exists: any change of the entry ends an attempt to move.
    #[must_use]
    pub fn defer_listing(&self) -> impl Send + Sync + use<> {
        Arc::clone(&self.entities.subscriptions().deferrals)
    }

    /// Reserves room for a subscription of the running reaction. Returns `false` if this is an entity whose shard has none.
    #[must_use]
    pub fn reserve_subscription(&self, topic: &Topic) -> bool {
        let Some(entity) = &self.entity else {
            return true;
        };
        let (mut all, new) = (
            entity.shard.entities.subscriptions(),
            (topic.clone(), entity.stored.id.clone()),
        );
        let others = all
            .committed
            .union(&all.reserved)
            .filter(|one| **one != new);
        let bytes: usize = others
            .chain([&new])
            .map(|(_, id)| SUBSCRIPTION_BYTES + id.as_str().len())
            .sum();
        all.reserved.extend((bytes <= BYTES_MAX).then_some(new));
        bytes <= BYTES_MAX
    }
}

impl Gateway {
    /// Makes the routes of this node follow the index of a shard.
    pub(crate) fn load_entity_topics(&self, shard: &Arc<AgentPort>) -> Result<(), LedgerError> {
        let mut all = shard.entities.subscriptions();
        let committed = shard.home.ledger().entity_topics(shard.id)?;
        if committed != all.committed {
            all.committed = committed;
            drop(all);
            self.routes().update(shard);
        }
        Ok(())
    }
}
