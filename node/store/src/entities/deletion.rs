//! Deletes entities. A large one takes several commits, so its record is marked first and deleted last: after a crash it is found by
//! its mark, and no program sees a part of its keys.

use caxton_actors::ports::{Deletion, EntityRecord, EntityRef, LedgerError};
use caxton_capabilities::AgentId;

use super::{RECORDS, TOTALS, prefix, topic_prefix, under};
use crate::{
    handle::StoredLedger,
    moving::{ROW_BYTES, Remains},
    queue::WAITING_MAX,
    store::SMALL_BYTES,
    tables::{IdKey, RowError, agent_key, agent_of},
    transaction::{Applied, Group},
};

/// Bytes of rows that one operation deletes of one entity. Many such operations share a commit.
const PART_BYTES: usize = 256 << 10;
/// What an entity counts besides its keys and messages: record, index, usage and totals.
const RECORD_BYTES: usize = 4 * ROW_BYTES;

/// The record of an entity that is being deleted with its messages up to `last`.
pub(super) fn begun(record: EntityRecord, last: u64) -> EntityRecord {
    EntityRecord {
        deletion: record.deletion.max(Some(last)),
        wake_ms: Some(EntityRecord::WAKE_UNKNOWN),
        ..record
    }
}

impl StoredLedger {
    pub(crate) async fn delete_entity_in_parts(
        self,
        entity: EntityRef,
        deletion: Deletion,
    ) -> Result<bool, LedgerError> {
        let step = |deletion| {
            let entity = entity.clone();
            self.submit(SMALL_BYTES, WAITING_MAX, move |group| {
                group.delete_entity_part(&entity, deletion)
            })
        };
        let Some(mut is_done) = step(deletion).await? else {
            return Ok(false);
        };
        while !is_done {
            is_done = step(Deletion::Begun).await?.unwrap_or(true);
        }
        Ok(true)
    }
}

impl Group<'_> {
    /// Returns whether nothing is left; `None` if the entity does not exist, or does not meet the condition.
    fn delete_entity_part(
        &mut self,
        entity: &EntityRef,
        deletion: Deletion,
    ) -> Applied<Option<bool>> {
        self.refuse_removed(&agent_key(entity.agent))?;
        let Some(record) = self.entity_record(entity)? else {
            return Ok(None);
        };
        let last = match deletion {
            Deletion::Through(last) => Some(last),
            Deletion::Begun => record.deletion,
            Deletion::UnusedSince(ms) => {
                let is_unused = record.used_ms < ms
                    && record.wake_ms.is_none()
                    && !self.has_pending(&agent_key(entity.key()))?;
                is_unused.then_some(0)
            }
        };
        let Some(last) = last else {
            return Ok(None);
        };
        let erasure = self.erasure_row(&agent_key(entity.agent), Some(entity))?;
        let (remains, mut room) = (Remains::DeadLettered { at_ms: self.now_ms }, PART_BYTES);
        let is_done = self.delete_entity_rows(entity, record, last, remains, &mut room)?;
        self.put_erasure(erasure.filter(|_| is_done))?;
        Ok(Some(is_done))
    }

    fn delete_entity_rows(
        &mut self,
        entity: &EntityRef,
        record: EntityRecord,
        last: u64,
        remains: Remains,
        room: &mut usize,
    ) -> Applied<bool> {
        let key = agent_key(entity.key());
        let bytes = self.usage_of(&key)?.bytes;
        let topics = self
            .meta
            .range(under(&topic_prefix(entity)))?
            .map(|row| row.map(|(name, _)| name));
        for name in topics.collect::<Result<Vec<_>, _>>()? {
            self.meta.remove(&name)?;
        }
        let is_done = self.delete_rows(&key, last, remains, room)?;
        let left = self.usage_of(&key)?.bytes;
        self.change_total(entity.agent, |totals| &mut totals.bytes, bytes, left)?;
        let after = if is_done {
            self.has_pending(&key)?.then(|| self.new_record())
        } else {
            Some(begun(record, last))
        };
        self.put_record(entity, Some(record), after)?;
        Ok(is_done)
    }

    /// Deletes entities of an agent without a record, within `room`. Returns whether none are left.
    pub(crate) fn delete_entities(
        &mut self,
        agent: &IdKey,
        remains: Remains,
        room: &mut usize,
    ) -> Applied<bool> {
        let (agent, most) = (agent_of(agent), *room / RECORD_BYTES);
        let (records, mut entities) = (prefix(RECORDS, agent), Vec::new());
        for row in self.meta.range(under(&records))?.take(most) {
            let id = row?.0.split_off(records.len()).parse();
            let id = id.map_err(|_invalid| RowError::Damaged { table: "meta" })?;
            entities.push(EntityRef { agent, id });
        }
        for entity in &entities {
            if let Some(record) = self.entity_record(entity)?
                && !self.delete_entity_rows(entity, record, u64::MAX, remains, room)?
            {
                return Ok(false);
            }
            *room = room.saturating_sub(RECORD_BYTES);
        }
        Ok(entities.len() < most)
    }

    /// The agents that have entities.
    pub(crate) fn agents_with_entities(&self) -> Applied<Vec<IdKey>> {
        let mut agents = Vec::new();
        for row in self.meta.range(under(TOTALS))? {
            let id = row?.0.split_off(TOTALS.len());
            agents.extend(id.trim_end_matches('/').parse::<AgentId>().map(agent_key));
        }
        Ok(agents)
    }
}
