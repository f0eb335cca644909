//! Implements the actors' `Ledger`.

use std::{borrow::Cow, collections::BTreeSet, sync::Arc};

use caxton_actors::{
    envelope::Envelope,
    own_keys::Writes,
    ports::{
        Acceptance, AgentRecord, DeadLetter, Deletion, Early, EntityPage, EntityQuery,
        EntityRecord, EntityRef, EntityTotals, KeyedRequest, Ledger, LedgerError, Mark, Pending,
        QueueSize, Settlement, TenantStorage, has_idempotency_key, remote::OutboxId,
    },
};
use caxton_capabilities::{AgentId, ConversationId, EntityId, MessageId, Name, TenantId, Topic};
use futures_util::future::BoxFuture;

use super::{
    agent_row::encode_agent,
    arrivals::Arrival,
    handle::{Source, StoredLedger},
    letters::letter_row,
    moving::Remains,
    queue::{WAITING_MAX, WAITING_NEW_MAX},
    recent::Order,
    request_row::RequestRow,
    requests::StoredReply,
    store::{KEY_BYTES_MAX, SMALL_BYTES},
    tables::{MessageRow, agent_key, agent_of, encode_sized, message_key},
    totals::entity_bytes,
    transaction::{LetterRow, MarkRow, SettlementRow, StoredMessage},
    uncommitted::Uncommitted,
};

/// The usual size of an encoded message without its content.
const ENVELOPE_BYTES: usize = 256;

impl Ledger for StoredLedger {
    fn is_leased(&self) -> bool {
        match &self.source {
            Source::Partition(leading) => leading.is_leased(),
            Source::Node(_) | Source::View(_) => true,
        }
    }

    fn accept(
        &self,
        agent: AgentId,
        envelope: Arc<Envelope>,
    ) -> BoxFuture<'static, Result<Acceptance, LedgerError>> {
        match self.sealed_message(agent, &envelope) {
            Ok(new) => {
                let bytes = SMALL_BYTES + new.envelope.len();
                let mut queued = self.uncommitted().map(Uncommitted::queue_message);
                self.submit(bytes, WAITING_NEW_MAX, move |group| {
                    queued.take();
                    group.accept(&new)
                })
            }
            Err(error) => refused(error),
        }
    }

    fn accept_early(&self, agent: AgentId, envelope: &Arc<Envelope>) -> Option<Early<Acceptance>> {
        self.accept_now(agent, envelope)
    }

    fn settle_early(
        &self,
        settlement: &Settlement,
        follows: u64,
    ) -> Option<Early<Vec<Acceptance>>> {
        self.settle_now(settlement, follows)
    }

    fn stored(&self, message: MessageId) -> BoxFuture<'static, Result<(), LedgerError>> {
        self.confirm(message)
    }

    fn forget_requests(&self, requests: &[MessageId]) {
        self.forget_now(requests);
    }

    fn accept_from(
        &self,
        from: &Name,
        follows: Option<MessageId>,
        agent: AgentId,
        envelope: Arc<Envelope>,
    ) -> BoxFuture<'static, Result<Acceptance, LedgerError>> {
        match self.sealed_message(agent, &envelope) {
            Ok(new) => {
                let (bytes, arrival) = (
                    SMALL_BYTES + new.envelope.len(),
                    Arrival::of(from, &envelope, follows),
                );
                self.submit(bytes, WAITING_NEW_MAX, move |group| {
                    group.accept_arrival(&new, &arrival)
                })
            }
            Err(error) => refused(error),
        }
    }

    fn settle(
        &self,
        settlement: Settlement,
    ) -> BoxFuture<'static, Result<Vec<Acceptance>, LedgerError>> {
        match self.settlement_row(settlement) {
            Ok((bytes, row)) => {
                let uncommitted = self.uncommitted().filter(|_| !row.writes.is_empty());
                let mut queued =
                    uncommitted.map(|uncommitted| uncommitted.queue_writes(&row.agent));
                self.submit(bytes, WAITING_MAX, move |group| {
                    queued.take();
                    group.settle(&row)
                })
            }
            Err(error) => refused(error),
        }
    }

    fn pending(
        &self,
        agent: AgentId,
        after: u64,
        limit: usize,
    ) -> Result<Vec<Pending>, LedgerError> {
        let mut found = self.read(|reader| reader.pending(agent, after, limit))?;
        for one in &mut found {
            self.sealing.open_message(&mut one.envelope)?;
        }
        Ok(found)
    }

    fn next_pending(&self, agent: AgentId, after: u64) -> Result<Option<u64>, LedgerError> {
        self.read(|reader| reader.end_of_pending(agent, after, Order::Ascending))
    }

    fn last_pending(&self, agent: AgentId) -> Result<u64, LedgerError> {
        let last = self.read(|reader| reader.end_of_pending(agent, 0, Order::Descending));
        Ok(last?.unwrap_or(0))
    }

    fn committed_envelope(&self, message: MessageId) -> Result<Option<Arc<Envelope>>, LedgerError> {
        let Some((agent, sequence)) = self.position_of(message)? else {
            return Ok(None);
        };
        let mut found = self.read(|reader| reader.committed_envelope(agent, sequence))?;
        if let Some(envelope) = &mut found {
            self.sealing.open_message(envelope)?;
        }
        Ok(found)
    }

    fn position_of(&self, message: MessageId) -> Result<Option<(AgentId, u64)>, LedgerError> {
        Ok(match self.read(|reader| reader.message(message))? {
            Some(MessageRow::Pending {
                agent, sequence, ..
            }) => Some((agent_of(&agent), sequence)),
            Some(_) | None => None,
        })
    }

    fn indexed(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<(String, AgentId)>, LedgerError> {
        self.read(|reader| reader.indexed(prefix, after, limit))
    }

    fn outboxes(&self) -> Result<Vec<OutboxId>, LedgerError> {
        self.read(|reader| reader.outboxes())
    }

    fn has_unsent(
        &self,
        outbox: AgentId,
        conversation: ConversationId,
    ) -> Result<bool, LedgerError> {
        self.read(|reader| reader.has_unsent(outbox, conversation))
    }

    fn upgrade_outboxes(&self) -> BoxFuture<'static, Result<(), LedgerError>> {
        Box::pin(self.clone().upgrade_former_outboxes())
    }

    fn keyed_request(&self, request: MessageId) -> Result<Option<KeyedRequest>, LedgerError> {
        let mut found = self.read(|reader| reader.keyed_request(request))?;
        if let Some(reply) = found.as_mut().and_then(|found| found.reply.as_mut()) {
            self.sealing.open_message(reply)?;
        }
        Ok(found)
    }

    fn kv_get(&self, agent: AgentId, key: &str) -> Result<Option<Vec<u8>>, LedgerError> {
        let stored = self.read(|reader| reader.kv_get(agent, key))?;
        (stored.map(|stored| self.sealing.open_value(stored))).transpose()
    }

    fn kept_bytes(&self, agent: AgentId) -> Result<u64, LedgerError> {
        Ok(self.usage(agent)?.bytes + entity_bytes(self.entity_totals(agent)?))
    }

    fn tenant_storage(&self, tenant: &TenantId) -> TenantStorage {
        match &self.source {
            Source::Node(shared) => shared.metered.meter.of(tenant),
            Source::Partition(leading) => leading.meter().of(tenant),
            Source::View(_) => TenantStorage::default(),
        }
    }

    fn queue_size(&self, queue: AgentId) -> Result<QueueSize, LedgerError> {
        self.read(|reader| reader.queue_size(queue))
    }

    fn entity(&self, entity: &EntityRef) -> Result<Option<EntityRecord>, LedgerError> {
        self.read(|reader| reader.entity(entity))
    }

    fn entities(
        &self,
        shard: AgentId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<(EntityId, EntityRecord)>, LedgerError> {
        self.read(|reader| reader.entities(shard, prefix, after, limit))
    }

    fn entity_topics(&self, shard: AgentId) -> Result<BTreeSet<(Topic, EntityId)>, LedgerError> {
        self.read(|reader| reader.entity_topics(shard))
    }

    fn entity_totals(&self, agent: AgentId) -> Result<EntityTotals, LedgerError> {
        self.read(|reader| reader.entity_totals(agent))
    }

    fn find_entities(
        &self,
        agent: AgentId,
        query: EntityQuery,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<EntityPage, LedgerError> {
        self.read(|reader| reader.find_entities(agent, query, cursor, limit))
    }

    fn delete_entity(
        &self,
        entity: EntityRef,
        deletion: Deletion,
    ) -> BoxFuture<'static, Result<bool, LedgerError>> {
        Box::pin(self.clone().delete_entity_in_parts(entity, deletion))
    }

    fn kv_keys(
        &self,
        agent: AgentId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, LedgerError> {
        self.read(|reader| reader.kv_keys(agent, prefix, after, limit))
    }

    fn save_agent(&self, record: AgentRecord) -> BoxFuture<'static, Result<u64, LedgerError>> {
        let agent = agent_key(record.id);
        match encode_agent(&record) {
            Ok(row) => self.submit(SMALL_BYTES + row.len(), WAITING_MAX, move |group| {
                group.save_agent(&agent, &row)
            }),
            Err(error) => refused(error),
        }
    }

    fn save_migrated(
        &self,
        record: AgentRecord,
        mut writes: Writes,
    ) -> BoxFuture<'static, Result<u64, LedgerError>> {
        let agent = agent_key(record.id);
        let values = writes.values_mut().flatten();
        let sealed = self.sealing.seal_values(Some(&record.address), values);
        match (sealed.and(check_keys(&writes))).and_then(|()| encode_agent(&record)) {
            Ok(row) => self.submit(
                SMALL_BYTES + row.len() + written_bytes(&writes),
                WAITING_MAX,
                move |group| group.save_migrated(&agent, &row, &writes),
            ),
            Err(error) => refused(error),
        }
    }

    fn remove_agent(
        &self,
        agent: AgentId,
        at_ms: u64,
    ) -> BoxFuture<'static, Result<u64, LedgerError>> {
        self.remove_in_parts(agent, Remains::DeadLettered { at_ms })
    }

    fn agents(&self) -> Result<Vec<AgentRecord>, LedgerError> {
        let mut agents = self.read(|reader| reader.agents())?;
        for agent in &mut agents {
            agent.partition = self.partition();
        }
        Ok(agents)
    }

    fn put_dead_letter(&self, letter: DeadLetter) -> BoxFuture<'static, Result<(), LedgerError>> {
        match self.sealed_letter(letter) {
            Ok(row) => self.submit(SMALL_BYTES + row.letter.len(), WAITING_MAX, move |group| {
                group.put_dead_letter(&row)
            }),
            Err(error) => refused(error),
        }
    }
}

pub(super) fn refused<T: Send + 'static>(
    error: LedgerError,
) -> BoxFuture<'static, Result<T, LedgerError>> {
    Box::pin(async move { Err(error) })
}

/// Encodes a message that is in its stored form.
pub(super) fn new_message(
    agent: AgentId,
    envelope: &Envelope,
) -> Result<StoredMessage, LedgerError> {
    Ok(StoredMessage {
        agent: agent_key(agent),
        entity: envelope.entity().cloned(),
        id: message_key(envelope.id),
        envelope: encode_sized(envelope, ENVELOPE_BYTES + envelope.content.len())?,
        request: None,
    })
}

/// Rows are sealed and encoded on the caller's thread, to relieve the writer.
impl StoredLedger {
    pub(super) fn sealed_message(
        &self,
        agent: AgentId,
        envelope: &Envelope,
    ) -> Result<StoredMessage, LedgerError> {
        Ok(StoredMessage {
            request: has_idempotency_key(envelope.id).then(|| RequestRow::of(envelope)),
            ..new_message(agent, &*self.sealing.seal_message(envelope)?)?
        })
    }

    fn sealed_letter(&self, letter: DeadLetter) -> Result<LetterRow, LedgerError> {
        letter_row(
            message_key(letter.envelope.id),
            &self.sealing.seal_letter(letter)?,
        )
    }

    fn mark_row(&self, agent: AgentId, mark: Mark) -> Result<MarkRow, LedgerError> {
        Ok(match mark {
            Mark::None => MarkRow::None,
            Mark::If {
                message,
                key,
                value,
            } => MarkRow::If {
                id: message_key(message),
                value: match self.digests(agent, &key)? {
                    Some((own, stored)) if value == Some(own) => Some(stored),
                    Some(_) | None => value,
                },
                key,
            },
            Mark::IfKept(keys) => MarkRow::IfKept(keys),
            Mark::Done(id) => MarkRow::Done(message_key(id)),
            Mark::Retry { message, attempts } => MarkRow::Retry {
                id: message_key(message),
                attempts,
            },
            Mark::Dead(letter) => MarkRow::Dead(self.sealed_letter(letter)?),
        })
    }

    pub(super) fn settlement_row(
        &self,
        settlement: Settlement,
    ) -> Result<(usize, SettlementRow), LedgerError> {
        let Settlement {
            agent,
            entity,
            mark,
            mut writes,
            outgoing,
            replies,
            refused,
        } = settlement;
        check_keys(&writes)?;
        let owner = entity.as_ref().map_or(agent, |(entity, _)| entity.agent);
        self.seal_writes(owner, &mut writes)?;
        let outgoing = (outgoing.iter()).map(|(to, envelope)| self.sealed_message(*to, envelope));
        let replies = replies.iter().map(|(request, reply)| {
            Ok(StoredReply {
                request: message_key(*request),
                envelope: match self.sealing.seal_message(reply)? {
                    Cow::Borrowed(_) => Arc::clone(reply),
                    Cow::Owned(sealed) => Arc::new(sealed),
                },
            })
        });
        let refused = (refused.into_iter()).map(|letter| self.sealed_letter(letter));
        let row = SettlementRow {
            agent: agent_key(agent),
            entity,
            mark: self.mark_row(agent, mark)?,
            writes,
            outgoing: outgoing.collect::<Result<_, _>>()?,
            replies: replies.collect::<Result<_, LedgerError>>()?,
            refused: refused.collect::<Result<_, _>>()?,
        };
        Ok((settlement_bytes(&row), row))
    }
}

fn check_keys(writes: &Writes) -> Result<(), LedgerError> {
    if writes.keys().any(|key| key.len() > KEY_BYTES_MAX) {
        return Err(LedgerError::Quota {
            what: "bytes in the name of a key",
            max: KEY_BYTES_MAX as u64,
        });
    }
    Ok(())
}

pub(super) fn written_bytes(writes: &Writes) -> usize {
    let sizes = writes
        .iter()
        .map(|(key, value)| key.len() + value.as_ref().map_or(0, Vec::len));
    sizes.sum()
}

fn settlement_bytes(row: &SettlementRow) -> usize {
    let letter = match &row.mark {
        MarkRow::Dead(letter) => letter.letter.len(),
        MarkRow::None
        | MarkRow::Done(_)
        | MarkRow::Retry { .. }
        | MarkRow::If { .. }
        | MarkRow::IfKept(_) => 0,
    };
    let writes = written_bytes(&row.writes);
    let outgoing: usize = row
        .outgoing
        .iter()
        .map(|new| SMALL_BYTES + new.envelope.len())
        .sum();
    let replies: usize = row
        .replies
        .iter()
        .map(|reply| ENVELOPE_BYTES + reply.envelope.content.len())
        .sum();
    let refused: usize = row.refused.iter().map(|one| one.letter.len()).sum();
    SMALL_BYTES + letter + writes + outgoing + replies + refused
}
