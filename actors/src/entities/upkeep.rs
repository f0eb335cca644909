//! The periodic work for a shard's entities: evicts idle ones, activates those with work in the ledger, and deletes expired ones.
//! It reads only indexes, so idle entities cost nothing, also after a failover.

use std::{
    mem,
    sync::{Arc, PoisonError, atomic::Ordering},
    time::Duration,
};

use caxton_capabilities::{EntityId, EntityTerms};
use tokio::time::Instant;

use super::{Activation, pauses::ExpiryPauses, task};
use crate::{
    gateway::{AgentPort, Gateway},
    own_keys::OwnKeys,
    ports::{Desired, EntityQuery, EntityRecord, LedgerError, unix_ms},
    runs::suspension::Suspension,
};

/// An entity is activated so long before its timer, which then fires on time: two ticks of the gateway.
pub(crate) const ACTIVATED_AHEAD_MS: u64 = 500;
/// How long an entity stays active without a first message.
pub(super) const UNUSED_FOR: Duration = Duration::from_millis(ACTIVATED_AHEAD_MS);
/// How far a tick looks ahead, so that the next ones need not read the index of timers.
const LOOK_AHEAD_MS: u64 = 10_000;
/// Entities that one tick reads from an index.
const PAGE: usize = 1_024;
/// The most that [`use_stored_every_ms`] returns: an hour.
const USE_STORED_WITHIN_MS: u64 = 3_600_000;

/// How often an entity that writes nothing else stores that it is in use. It expires that much later.
pub(crate) fn use_stored_every_ms(terms: &EntityTerms) -> u64 {
    terms
        .expire_after_ms
        .map_or(USE_STORED_WITHIN_MS, |ms| USE_STORED_WITHIN_MS.min(ms / 16))
}

/// Where the next tick continues in each index. Entities that stay in one, such as revoked ones, do not hide those behind them.
#[derive(Default)]
pub(super) struct Cursors {
    /// The index that a search reads now.
    search: Option<EntityQuery>,
    searched: Option<String>,
    due: Option<String>,
    unused: Option<String>,
    /// No idle entity is due before this time, unless one has been evicted since.
    none_due_before_ms: u64,
    /// The epoch of the trust at the last tick. Another one may have reinstated entities.
    epoch: u64,
    /// The version at the last tick, and since when it is current.
    version: Option<(u64, u64)>,
    pauses: ExpiryPauses,
}

impl Gateway {
    /// Does the work of one tick for the entities of a shard.
    pub(crate) fn maintain_entities(&self, shard: &Arc<AgentPort>) {
        let now = Instant::now();
        let ports = shard.entities.ports();
        if !ports.is_empty() {
            self.instances().reclaim_again(&shard.budget.entities);
        }
        for port in ports {
            let is_idle = (port.entity.as_ref()).is_some_and(|entity| *entity.idle_at() <= now);
            if self.holds(&port.address) {
                // It would take the room of another until it is reinstated. Its durable messages wait in the ledger.
                task::begin_stop(&port);
            } else if is_idle && port.mailbox.queued() == 0 {
                port.request_eviction();
            }
        }
        if !shard.home.is_open() || shard.is_moving() || self.is_draining() {
            let cursors = shard.entities.cursors.lock();
            (cursors.unwrap_or_else(PoisonError::into_inner).pauses).interrupt();
        } else if let Err(error) = self.read_indexes(shard) {
            // The ledger reports its failure, and the next tick reads the same pages.
            tracing::debug!(shard = %shard.address, %error, "the indexes of entities were not read");
        }
    }

    fn read_indexes(&self, shard: &Arc<AgentPort>) -> Result<(), LedgerError> {
        let (entities, now_ms) = (&shard.entities, unix_ms(self.now()));
        let cursors = &mut *entities
            .cursors
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let version = shard.version();
        let is_held = (self.parts().trust.now().snapshot())
            .stops(&shard.address, version.number)
            .is_some();
        // Entities that cannot be reached can do nothing, and cannot be kept from expiring.
        let usable = (version.entities).filter(|_| shard.desired() == Desired::Running && !is_held);
        let never_expire = (version.entities).is_some_and(|terms| terms.expire_after_ms.is_none());
        let is_paused = usable.is_none() && !never_expire;
        let usable_every_ms = (usable.as_ref().filter(|_| !never_expire)).map(use_stored_every_ms);
        (cursors.pauses).note(self, shard, is_paused, usable_every_ms, now_ms)?;
        let Some(terms) = &usable else {
            return Ok(());
        };
        if mem::replace(&mut cursors.epoch, self.epoch()) != cursors.epoch {
            entities.request_search();
        }
        let current_since_ms = match cursors.version {
            Some((number, ms)) if number == version.number => ms,
            Some(_) => now_ms,
            None => version.deployed_ms,
        };
        cursors.version = Some((version.number, current_since_ms));
        self.activate_due(shard, cursors, now_ms + ACTIVATED_AHEAD_MS)?;
        if cursors.search.is_none() && entities.needs_search.swap(false, Ordering::AcqRel) {
            cursors.search = Some(EntityQuery::Pending);
            // An actor may have ended right after a commit.
            self.load_entity_topics(shard)?;
        }
        while let Some(query) = cursors.search
            && self.activate_page(shard, query, &mut cursors.searched)?
        {
            cursors.search = (query == EntityQuery::Pending).then_some(EntityQuery::WakeUnknown);
        }
        if let Some(ms) = terms.expire_after_ms
            && let Ok(fencing) = Arc::clone(&entities.fencing).try_acquire_owned()
        {
            let now_ms = now_ms.min(self.parts().clock.confirmed_ms().unwrap_or(now_ms));
            // Under the version before, entities may have stored their use less often.
            let every_ms = if now_ms < current_since_ms.saturating_add(ms) {
                USE_STORED_WITHIN_MS
            } else {
                use_stored_every_ms(terms)
            };
            let imprecision = every_ms + EntityRecord::USED_PRECISION_MS;
            let since_ms = cursors
                .pauses
                .unused_since(now_ms, ms.saturating_add(imprecision));
            let unused = self.next_page(
                shard,
                EntityQuery::UnusedSince(since_ms),
                &mut cursors.unused,
                PAGE,
            )?;

            self.expire_entities(shard, fencing, unused, since_ms);
        }
        Ok(())
    }

    fn activate_due(
        &self,
        shard: &Arc<AgentPort>,
        cursors: &mut Cursors,
        before_ms: u64,
    ) -> Result<(), LedgerError> {
        if mem::take(&mut shard.entities.table().has_evicted) {
            cursors.none_due_before_ms = 0;
        }
        if before_ms <= cursors.none_due_before_ms {
            return Ok(());
        }
        let ahead_ms = before_ms + LOOK_AHEAD_MS;
        if shard
            .home
            .ledger()
            .find_entities(shard.id, EntityQuery::DueBefore(ahead_ms), None, 1)?
            .ids
            .is_empty()
        {
            (cursors.none_due_before_ms, cursors.due) = (ahead_ms, None);
            return Ok(());
        }
        self.activate_page(shard, EntityQuery::DueBefore(before_ms), &mut cursors.due)
            .map(drop)
    }

    /// The next entities of an index that are not revoked.
    fn next_page(
        &self,
        shard: &AgentPort,
        query: EntityQuery,
        cursor: &mut Option<String>,
        limit: usize,
    ) -> Result<Vec<EntityId>, LedgerError> {
        let mut page =
            (shard.home.ledger()).find_entities(shard.id, query, cursor.as_deref(), limit)?;
        *cursor = page.next;
        page.ids
            .retain(|id| !self.holds(&shard.address.with_entity(id.clone())));
        Ok(page.ids)
    }

    /// Activates them, in a quarter of the room that is left, so that new messages find some too. Returns whether they were the last.
    fn activate_page(
        &self,
        shard: &Arc<AgentPort>,
        query: EntityQuery,
        cursor: &mut Option<String>,
    ) -> Result<bool, LedgerError> {
        let room = Activation::Stored.room(shard) / 4;
        if room == 0 {
            return Ok(false);
        }
        // The message of each waiting run is pending, and takes several reads to skip.
        let (is_pending, now_ms) = (query == EntityQuery::Pending, unix_ms(self.now()));
        let page = if is_pending { PAGE / 4 } else { PAGE };
        for id in self.next_page(shard, query, cursor, room.min(page))? {
            let keys = OwnKeys {
                ledger: &**shard.home.ledger(),
                agent: shard.entity_ref(&id).key(),
            };
            if !is_pending || !Suspension::keeps_idle(keys, now_ms).unwrap_or(false) {
                shard.notify_entity(&id, |_| {});
            }
        }
        Ok(cursor.is_none())
    }
}
