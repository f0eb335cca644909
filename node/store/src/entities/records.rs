//! Creates and updates the records of entities, with their indexes and the totals of their agent.

use caxton_actors::{
    conversation::RESERVED,
    own_keys::{TOPICS, Writes},
    ports::{EntityEvent, EntityRecord, EntityRef, EntityTotals},
};
use caxton_capabilities::{AgentId, EntityId};
use redb::StorageError;
use serde::de::DeserializeOwned;

use super::{TOTALS, index_name, prefix, record_name, topic_prefix};
use crate::{
    tables::{IdKey, agent_key, agent_of, decode, encode, is_outbox_key, pending_key},
    totals::entity_bytes,
    transaction::{Applied, Group},
    usage::UsageChange,
};

impl Group<'_> {
    /// A damaged row fails the whole group: its operation may have written already.
    fn entity_row<T: DeserializeOwned>(&self, name: &String) -> Applied<Option<T>> {
        let row = self.meta.get(name)?.map(|row| decode("meta", row.value()));
        Ok(row
            .transpose()
            .map_err(|error| StorageError::Corrupted(error.to_string()))?)
    }

    pub(crate) fn entity_record(&self, entity: &EntityRef) -> Applied<Option<EntityRecord>> {
        self.entity_row(&record_name(entity))
    }

    pub(crate) fn entity_totals(&self, agent: AgentId) -> Applied<EntityTotals> {
        Ok(self.entity_row(&prefix(TOTALS, agent))?.unwrap_or_default())
    }

    /// The time of a use now. A clock that was set back would let the entity expire early.
    pub(super) fn used_ms(&self) -> u64 {
        self.now_ms.max(self.clock.confirmed_ms().unwrap_or(0))
    }

    pub(super) fn new_record(&self) -> EntityRecord {
        EntityRecord {
            created_ms: self.now_ms,
            used_ms: self.used_ms(),
            format: None,
            wake_ms: None,
            deletion: None,
        }
    }

    /// Replaces the record of an entity.
    pub(super) fn put_record(
        &mut self,
        entity: &EntityRef,
        before: Option<EntityRecord>,
        after: Option<EntityRecord>,
    ) -> Applied<()> {
        if before == after {
            return Ok(());
        }
        self.changed = true;
        match &after {
            Some(record) => self.meta.insert(&record_name(entity), &encode(record)?)?,
            None => self.meta.remove(&record_name(entity))?,
        };
        let times = |record: EntityRecord| record.wake_ms.ok_or(record.used_ms);
        if before.map(times) != after.map(times) {
            let [old, new] = [before, after].map(|record| Some(index_name(entity, &record?)));
            old.map(|name| self.meta.remove(&name)).transpose()?;
            new.map(|name| self.meta.insert(&name, &[])).transpose()?;
        }
        let [removed, added] = [before, after].map(|record| u64::from(record.is_some()));
        self.change_total(entity.agent, |totals| &mut totals.count, removed, added)
    }

    pub(super) fn change_total(
        &mut self,
        agent: AgentId,
        field: fn(&mut EntityTotals) -> &mut u64,
        removed: u64,
        added: u64,
    ) -> Applied<()> {
        if removed == added {
            return Ok(());
        }
        let mut totals = self.entity_totals(agent)?;
        let before = entity_bytes(totals);
        let total = field(&mut totals);
        *total = total.saturating_add(added).saturating_sub(removed);
        self.count_state(&agent_key(agent), before, entity_bytes(totals))?;
        if totals.count == 0 {
            self.meta.remove(&prefix(TOTALS, agent))?;
            return Ok(());
        }
        self.put_meta(&prefix(TOTALS, agent), &encode(&totals)?)
    }

    /// The id under which a message for `agent`, or for this entity of it, waits.
    pub(crate) fn mailbox_of(agent: &IdKey, entity: Option<&EntityId>) -> IdKey {
        receiver(agent, entity).map_or(*agent, |entity| agent_key(entity.key()))
    }

    /// Creates the entity for which a message was stored, unless it exists.
    pub(crate) fn create_receiver(
        &mut self,
        agent: &IdKey,
        entity: Option<&EntityId>,
    ) -> Applied<()> {
        match receiver(agent, entity) {
            Some(entity) if self.entity_record(&entity)?.is_none() => {
                self.put_record(&entity, None, Some(self.new_record()))
            }
            Some(_) | None => Ok(()),
        }
    }

    pub(crate) fn has_pending(&self, mailbox: &IdKey) -> Applied<bool> {
        let all = pending_key(mailbox, 0)..=pending_key(mailbox, u64::MAX);
        Ok(self.pending.range(all)?.next().transpose()?.is_some())
    }

    /// [`Self::write_keys`] for an entity that has a record.
    pub(crate) fn write_entity_keys(
        &mut self,
        entity: &EntityRef,
        key: &IdKey,
        writes: &Writes,
        usage: UsageChange,
    ) -> Applied<()> {
        self.change_total(
            entity.agent,
            |totals| &mut totals.bytes,
            usage.before.bytes,
            usage.after.bytes,
        )?;
        for (name, value) in writes {
            let Some(topic) = name.strip_prefix(TOPICS) else {
                continue;
            };
            let row = topic_prefix(entity) + topic;
            match value {
                Some(_) => self.meta.insert(&row, &[])?,
                None => self.meta.remove(&row)?,
            };
        }
        self.write_keys(key, writes, usage)
    }

    /// Updates the record of an entity, and writes its keys.
    pub(crate) fn update_entity(
        &mut self,
        entity: &EntityRef,
        key: &IdKey,
        event: EntityEvent,
        writes: &Writes,
        usage: UsageChange,
    ) -> Applied<()> {
        let before = self.entity_record(entity)?;
        let mut record = before.unwrap_or_else(|| self.new_record());
        // Journals and audit events are deleted while their entity is idle. Nothing would then store its time again.
        let may_change_time = |(key, value): (&String, &Option<Vec<u8>>)| {
            key.starts_with(RESERVED) && (value.is_some() || !matches!(event, EntityEvent::Wrote))
        };
        if writes.iter().any(may_change_time) {
            record.wake_ms = Some(EntityRecord::WAKE_UNKNOWN);
        }
        match event {
            EntityEvent::Reacted(format) => {
                record.format = Some(format);
                let used_ms = self.used_ms();
                if used_ms.abs_diff(record.used_ms) >= EntityRecord::USED_PRECISION_MS {
                    record.used_ms = used_ms;
                }
            }
            EntityEvent::Evicted(wake_ms) => record.wake_ms = wake_ms,
            EntityEvent::Deleted => record = super::deletion::begun(record, 0),
            EntityEvent::Wrote => {}
        }
        self.put_record(entity, before, Some(record))?;
        self.write_entity_keys(entity, key, writes, usage)?;
        // Its first message has failed, or was a late answer to an entity that is deleted.
        if record.format.is_none() && usage.after.keys == 0 && !self.has_pending(key)? {
            self.usage.remove(key)?;
            self.put_record(entity, Some(record), None)?;
        }
        Ok(())
    }
}

/// The entity in this ledger for which a message is stored. An outbox has the messages of an entity in another one.
fn receiver(agent: &IdKey, entity: Option<&EntityId>) -> Option<EntityRef> {
    let id = entity.filter(|_| !is_outbox_key(agent))?.clone();
    Some(EntityRef {
        agent: agent_of(agent),
        id,
    })
}
