//! One entity of a backup, which enters the ledger of its running shard in one commit.

use std::sync::Arc;

use caxton_actors::{
    envelope::Envelope,
    own_keys::Writes,
    ports::{EntityRecord, EntityRef, Ledger as _, LedgerError},
};
use caxton_capabilities::Address;
use serde::{Deserialize, Serialize};

use crate::{
    expiry::is_client_key,
    handle::StoredLedger,
    moving::ROW_BYTES,
    queue::WAITING_MAX,
    request_row::RequestRow,
    store::SMALL_BYTES,
    tables::{agent_key, message_key},
    transaction::{Applied, Group},
};

/// All that the deletion of an entity removes.
#[derive(Debug, Serialize, Deserialize)]
pub struct SavedEntity {
    /// Its record.
    pub record: EntityRecord,
    /// Its keys, which include its timers and subscriptions.
    pub keys: Writes,
    /// Its waiting messages, in their order, each with its attempts so far.
    pub messages: Vec<(Arc<Envelope>, u32)>,
    /// The idempotency keys that it has received. Their effects are in its keys, so they stay duplicates.
    pub idempotency_keys: Vec<[u8; 16]>,
}

impl SavedEntity {
    /// The most [bytes](Self::bytes) that can be restored.
    pub const BYTES_MAX: usize = 16 << 20;

    /// Its size, roughly.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let keys = self.keys.iter();
        keys.map(|(key, value)| key.len() + value.as_ref().map_or(0, Vec::len))
            .chain(self.messages.iter().map(|(one, _)| one.content.len()))
            .map(|bytes| ROW_BYTES + bytes)
            .sum::<usize>()
            + size_of_val(self.idempotency_keys.as_slice())
    }
}

impl StoredLedger {
    /// Reads an entity, if it exists. Its messages end when they exceed [`SavedEntity::BYTES_MAX`]. Call it on a view. Blocks.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn saved_entity(
        &self,
        entity: &EntityRef,
        address: &Address,
    ) -> Result<Option<SavedEntity>, LedgerError> {
        let Some(record) = self.entity(entity)?.filter(|one| one.deletion.is_none()) else {
            return Ok(None);
        };
        let (key, mut keys) = (entity.key(), Writes::new());
        self.each_key(key, |name, value| {
            keys.insert(name, Some(value));
            Ok::<_, LedgerError>(())
        })?;
        let (mut messages, mut after, mut bytes) = (Vec::new(), 0, 0);
        while bytes <= SavedEntity::BYTES_MAX
            && let Some(next) = self.stored_pending(key, after)?
        {
            bytes += ROW_BYTES + next.envelope.content.len();
            after = next.sequence;
            messages.push((next.envelope, next.attempts));
        }
        let mut idempotency_keys = Vec::new();
        self.each_row(
            |tables| &tables.requests,
            |id, row| {
                let request = RequestRow::decode(&id, row)?;
                if is_client_key(&id) && request.receiver.as_agent() == Some(address) {
                    idempotency_keys.push(id);
                }
                Ok::<_, LedgerError>(())
            },
        )?;
        Ok(Some(SavedEntity {
            idempotency_keys,
            record,
            keys,
            messages,
        }))
    }

    /// Creates an entity, which MUST NOT react meanwhile. Returns `false`, and changes nothing, if it exists.
    ///
    /// # Errors
    /// Its shard has left, its keys exceed their limit, or the ledger has failed.
    pub async fn restore_entity(
        self,
        entity: EntityRef,
        address: Address,
        saved: SavedEntity,
    ) -> Result<bool, LedgerError> {
        let bytes = SMALL_BYTES + saved.bytes();
        self.submit(bytes, WAITING_MAX, move |group| {
            group.restore_entity(&entity, &address, &saved)
        })
        .await
    }
}

impl Group<'_> {
    fn restore_entity(
        &mut self,
        entity: &EntityRef,
        address: &Address,
        saved: &SavedEntity,
    ) -> Applied<bool> {
        let (shard, key) = (agent_key(entity.agent), agent_key(entity.key()));
        self.refuse_on_full_disk()?;
        self.refuse_removed(&shard)?;
        if self.entity_record(entity)?.is_some() {
            return Ok(false);
        }
        let usage = self.usage_after(&key, &saved.keys)?;
        // INVARIANT: the first write, because it is the last step that can be refused.
        self.import_messages(&shard, &saved.messages)?;
        self.void_ids_of(address)?;
        let sequence = self.take_sequence();
        for id in &saved.idempotency_keys {
            if self.messages.get(id)?.is_some() {
                self.renew_key(id, sequence)?;
            }
        }
        for (waiting, _) in &saved.messages {
            self.forget_reply(&message_key(waiting.id))?;
        }
        let record = EntityRecord {
            // An entity that has expired would otherwise expire again at once.
            used_ms: self.used_ms(),
            ..saved.record
        };
        self.put_record(entity, self.entity_record(entity)?, Some(record))?;
        self.write_entity_keys(entity, &key, &saved.keys, usage)?;
        Ok(true)
    }
}
