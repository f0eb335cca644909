//! The rows of outboxes. Their messages are in `pending`, under the id of a pseudo agent, and each has an empty row in `meta` by
//! which it is found from its conversation.

use std::{collections::HashMap, ops::Bound};

use caxton_actors::{
    envelope::Performative,
    ports::{
        LedgerError,
        remote::{OutboxId, is_former_outbox},
    },
};
use caxton_capabilities::{Address, AgentId, ConversationId, MessageId, Principal};
use redb::StorageError;

use super::{
    handle::StoredLedger,
    read::{ReadError, Reader, excerpt},
    recent::Order,
    tables::{
        IdKey, PairKey, after_agent, agent_key, agent_of, is_outbox_key, pending_key, raw,
        split_pending_key,
    },
    transaction::Group,
};

/// The first fields of an envelope.
pub(super) type Head = (
    MessageId,
    Performative,
    Principal,
    Principal,
    ConversationId,
);

pub(super) fn head(row: &[u8]) -> Option<Head> {
    Some(postcard::take_from_bytes(raw("pending", row).ok()?).ok()?.0)
}

/// What the names of the rows for one conversation start with.
fn prefix(outbox: &IdKey, conversation: ConversationId) -> String {
    let (outbox, conversation) = (u128::from_be_bytes(*outbox), conversation.uuid().as_u128());
    format!("unsent/{outbox:032x}/{conversation:032x}/")
}

/// The row in `meta` of a message in an outbox. A damaged message has none: `check` reports it.
fn index_row(key: &PairKey, row: &[u8]) -> Option<String> {
    let (agent, sequence) = split_pending_key(key);
    let (.., conversation) = is_outbox_key(&agent).then(|| head(row))??;
    Some(format!("{}{sequence:x}", prefix(&agent, conversation)))
}

impl Group<'_> {
    /// Adds a message to those that wait for an agent, or in an outbox.
    pub(super) fn put_pending(&mut self, key: &PairKey, row: &[u8]) -> Result<(), StorageError> {
        self.pending.insert(key, row)?;
        if let Some(name) = index_row(key, row) {
            self.meta.insert(&name, &[])?;
        }
        Ok(())
    }

    pub(super) fn remove_pending(&mut self, key: &PairKey) -> Result<(), StorageError> {
        let row = self.pending.remove(key)?;
        if let Some(name) = row.and_then(|row| index_row(key, row.value())) {
            self.meta.remove(&name)?;
        }
        Ok(())
    }
}

impl Reader<'_> {
    /// The id of each outbox with messages, and the receiver of its first one unless that is damaged.
    pub(super) fn each_outbox(&self) -> Result<Vec<(AgentId, Option<Principal>)>, ReadError> {
        let (mut found, mut next) = (Vec::new(), Some(IdKey::default()));
        while let Some(from) = next {
            let keys = (Bound::Included(pending_key(&from, 0)), Bound::Unbounded);
            let first = self.select(|tables| tables.pending.excerpt(keys, Order::Ascending, 1))?;
            let Some((key, row)) = first.rows()?.next().transpose()? else {
                break;
            };
            let (agent, _) = split_pending_key(&key);
            if is_outbox_key(&agent) {
                let receiver = head(row.value()).map(|(_, _, _, receiver, _)| receiver);
                found.push((agent_of(&agent), receiver));
            }
            next = after_agent(&agent);
        }
        Ok(found)
    }

    pub(super) fn outboxes(&self) -> Result<Vec<OutboxId>, ReadError> {
        let all = self.each_outbox()?.into_iter();
        let current = all.filter(|(id, _)| !is_former_outbox(*id));
        let named = current.filter_map(|(id, receiver)| {
            let receiver = receiver?.as_agent()?.clone();
            Some(OutboxId { id, receiver })
        });
        Ok(named.collect())
    }

    /// Also finds a message that is not committed yet: the next reaction of its sender does not wait for that.
    pub(super) fn has_unsent(
        &self,
        outbox: AgentId,
        conversation: ConversationId,
    ) -> Result<bool, ReadError> {
        let first = prefix(&agent_key(outbox), conversation);
        let keys = (Bound::Included(first.clone()), Bound::Excluded(first + "~"));
        let locked = self.0.uncommitted().map(|uncommitted| uncommitted.lock());
        let drafts = locked.as_ref().and_then(|locked| locked.drafts());
        let draft = drafts.map(|drafts| &drafts.meta);
        let found =
            self.select(|tables| excerpt(&tables.meta, draft, keys, Order::Ascending, 1))?;
        drop(locked);
        Ok(found.rows()?.next().transpose()?.is_some())
    }
}

impl StoredLedger {
    /// The agents that have sent messages in its outboxes, each with the sequence of its oldest one. Blocks.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn senders_of_unsent(&self) -> Result<HashMap<Address, u64>, LedgerError> {
        let mut senders = HashMap::new();
        for (outbox, _) in self.read(|reader| reader.each_outbox())? {
            let [first, last] = [0, u64::MAX].map(|end| pending_key(&agent_key(outbox), end));
            let keys = (Bound::Included(first), Bound::Included(last));
            self.each_row_in(
                |tables| &tables.pending,
                keys,
                |key, row| {
                    if let Some((_, _, Principal::Agent(sender), ..)) = head(row) {
                        let oldest = senders
                            .entry(sender.unit().into_owned())
                            .or_insert(u64::MAX);
                        *oldest = split_pending_key(&key).1.min(*oldest);
                    }
                    Ok::<_, LedgerError>(())
                },
            )?;
        }
        Ok(senders)
    }
}
