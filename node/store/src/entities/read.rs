//! Reads the records of entities and their indexes. The cost of a page does not depend on the number of entities.

use std::{collections::BTreeSet, ops::Bound};

use caxton_actors::ports::{EntityPage, EntityQuery, EntityRecord, EntityRef, EntityTotals};
use caxton_capabilities::{AgentId, EntityId, Principal, Topic};
use serde::de::DeserializeOwned;

use super::{
    BY_TOPIC, BY_USE, BY_WAKE, END_OF_ID, RECORDS, TOTALS, prefix, record_name, time_prefix, under,
};
use crate::{
    outboxes::head,
    read::{ReadError, Reader, excerpt, lookup},
    recent::Order,
    tables::{
        IdKey, RowError, after_agent, agent_key, agent_of, decode, pending_key, split_pending_key,
    },
};

/// The bounds of the mailboxes of a shard's entities. Others can be among them.
fn mailboxes_of(shard: AgentId) -> [IdKey; 2] {
    [0, 0xff].map(|filler| {
        let mut key: IdKey = [filler; 16];
        [key[0], key[1]] = EntityRef::key_prefix(shard);
        key
    })
}

/// The entity of this shard for which a pending message waits.
fn receiver_in(agent: AgentId, mailbox: IdKey, row: &[u8]) -> Option<EntityId> {
    let (_, _, _, Principal::Agent(receiver), _) = head(row)? else {
        return None;
    };
    let entity = EntityRef {
        agent,
        id: receiver.entity?,
    };
    (agent_key(entity.key()) == mailbox).then_some(entity.id)
}

/// The id at the end of a row's name.
fn id_in(name: &str, start: usize) -> Result<EntityId, RowError> {
    let id = name.get(start..).and_then(|id| id.parse().ok());
    id.ok_or(RowError::Damaged { table: "meta" })
}

impl Reader<'_> {
    fn entity_row<T: DeserializeOwned>(&self, name: String) -> Result<Option<T>, ReadError> {
        let found = self.select_uncommitted(|tables, drafts| {
            lookup(&tables.meta, drafts.map(|drafts| &drafts.meta), name)
        })?;
        let row = found.row()?.map(|row| decode("meta", row.value()));
        Ok(row.transpose()?)
    }

    pub(crate) fn entity(&self, entity: &EntityRef) -> Result<Option<EntityRecord>, ReadError> {
        self.entity_row(record_name(entity))
    }

    pub(crate) fn entity_totals(&self, agent: AgentId) -> Result<EntityTotals, ReadError> {
        Ok(self.entity_row(prefix(TOTALS, agent))?.unwrap_or_default())
    }

    pub(crate) fn entities(
        &self,
        agent: AgentId,
        wanted: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<(EntityId, EntityRecord)>, ReadError> {
        let records = prefix(RECORDS, agent);
        let first = match after.filter(|after| *after >= wanted) {
            Some(after) => Bound::Excluded([&records, after].concat()),
            None => Bound::Included([&records, wanted].concat()),
        };
        let names = (first, under(&records).1);
        let rows = self.select(|tables| tables.meta.excerpt(names, Order::Ascending, limit))?;
        let mut found = Vec::new();
        for row in rows.rows()? {
            let (name, row) = row?;
            let id = id_in(&name, records.len())?;
            if !id.as_str().starts_with(wanted) {
                break;
            }
            found.push((id, decode("meta", row.value())?));
        }
        Ok(found)
    }

    pub(crate) fn entity_topics(
        &self,
        shard: AgentId,
    ) -> Result<BTreeSet<(Topic, EntityId)>, ReadError> {
        let (start, mut found) = (prefix(BY_TOPIC, shard), BTreeSet::new());
        let rows = self.select(|tables| {
            tables
                .meta
                .excerpt(under(&start), Order::Ascending, usize::MAX)
        })?;
        for row in rows.rows()? {
            let (name, _) = row?;
            let parts = name
                .get(start.len()..)
                .and_then(|rest| rest.split_once(END_OF_ID));
            let parsed = parts.and_then(|(id, topic)| topic.parse().ok().zip(id.parse().ok()));
            found.insert(parsed.ok_or(RowError::Damaged { table: "meta" })?);
        }
        Ok(found)
    }

    /// The number of unsettled messages for the entities of a shard, up to a limit that bounds the time.
    pub(crate) fn waiting_in_shard(&self, shard: AgentId) -> Result<u64, ReadError> {
        const ROWS_MAX: usize = 6_250;
        const BYTES_MAX: usize = 32 << 20;
        let [first, last] = mailboxes_of(shard);
        let keys = (
            Bound::Included(pending_key(&first, 0)),
            Bound::Included(pending_key(&last, u64::MAX)),
        );
        let waiting =
            self.select(|tables| tables.pending.excerpt(keys, Order::Ascending, ROWS_MAX))?;
        let (mut count, mut bytes) = (0, 0);
        for row in waiting.rows()? {
            let (key, row) = row?;
            let (mailbox, _) = split_pending_key(&key);
            count += u64::from(receiver_in(shard, mailbox, row.value()).is_some());
            bytes += row.value().len();
            if bytes > BYTES_MAX {
                break;
            }
        }
        Ok(count)
    }

    pub(crate) fn find_entities(
        &self,
        agent: AgentId,
        query: EntityQuery,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<EntityPage, ReadError> {
        const KNOWN: u64 = EntityRecord::WAKE_UNKNOWN + 1;
        let (index, times) = match query {
            EntityQuery::Pending => return self.entities_with_messages(agent, cursor, limit),
            EntityQuery::WakeUnknown => (BY_WAKE, [EntityRecord::WAKE_UNKNOWN, KNOWN]),
            EntityQuery::DueBefore(ms) => (BY_WAKE, [KNOWN, ms]),
            EntityQuery::UnusedSince(ms) => (BY_USE, [0, ms]),
        };
        let [first, end] = times.map(|ms| time_prefix(index, agent, ms));
        let (start, mut page) = (first.len(), EntityPage::default());
        let after = cursor.map_or(first, str::to_owned);
        // The clock was set back. A range must not start after its end.
        if after >= end {
            return Ok(page);
        }
        let names = (Bound::Excluded(after), Bound::Excluded(end));
        let rows = self.select(|tables| tables.meta.excerpt(names, Order::Ascending, limit))?;
        for row in rows.rows()? {
            let (name, _) = row?;
            page.ids.push(id_in(&name, start)?);
            page.next = (page.ids.len() == limit).then_some(name);
        }
        Ok(page)
    }

    /// Reads the first message of each mailbox in the agent's range. Uncommitted ones count: they are not announced again.
    fn entities_with_messages(
        &self,
        agent: AgentId,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<EntityPage, ReadError> {
        let [first, last] = mailboxes_of(agent);
        let mut next = Some(
            cursor
                .and_then(|id| id.parse().ok())
                .map_or(first, agent_key),
        );
        let mut ids = Vec::new();
        for _ in 0..limit {
            let Some(from) = next.take().filter(|from| *from <= last) else {
                break;
            };
            let keys = (
                Bound::Included(pending_key(&from, 0)),
                Bound::Included(pending_key(&last, u64::MAX)),
            );
            let rows = self.select_uncommitted(|tables, drafts| {
                excerpt(
                    &tables.pending,
                    drafts.map(|drafts| &drafts.pending),
                    keys,
                    Order::Ascending,
                    1,
                )
            })?;
            let Some((key, row)) = rows.rows()?.next().transpose()? else {
                break;
            };
            let (mailbox, _) = split_pending_key(&key);
            ids.extend(receiver_in(agent, mailbox, row.value()));
            next = after_agent(&mailbox);
        }
        let next = next.map(|key| agent_of(&key).to_string());
        Ok(EntityPage { ids, next })
    }
}
