//! The rows of outboxes. Their messages are in `pending`, under the id of a pseudo agent, and each has an empty row in `meta` by
//! which it is found from its conversation, and its outbox among the mailboxes.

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
    totals::CountedTable,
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

/// What the names of the rows in `meta` start with.
const UNSENT: &str = "unsent/";

/// What the names of the rows for one conversation start with.
fn prefix(outbox: &IdKey, conversation: ConversationId) -> String {
    let (outbox, conversation) = (u128::from_be_bytes(*outbox), conversation.uuid().as_u128());
    format!("{UNSENT}{outbox:032x}/{conversation:032x}/")
}

/// The row in `meta` of a message in an outbox. A damaged message has none: `check` reports it.
fn index_row(key: &PairKey, row: &[u8]) -> Option<String> {
    let (agent, sequence) = split_pending_key(key);
    let (.., conversation) = is_outbox_key(&agent).then(|| head(row))??;
    Some(format!("{}{sequence:x}", prefix(&agent, conversation)))
}

impl Group<'_> {
    /// Adds a message to those that wait for an agent, or in an outbox. Only this and [`Self::remove_pending`] may change that table.
    pub(super) fn put_pending(&mut self, key: &PairKey, row: &[u8]) -> Result<(), StorageError> {
        let is_new = self.pending.insert(key, row)?.is_none();
        self.require(
            is_new,
            "no message takes the place of another one in a queue",
        );
        (self.totals).replace(CountedTable::Pending, key, None, Some(row));
        if let Some(name) = index_row(key, row) {
            self.meta.insert(&name, &[])?;
        }
        Ok(())
    }

    /// Returns whether there was such a row.
    pub(super) fn remove_pending(&mut self, key: &PairKey) -> Result<bool, StorageError> {
        let Some(row) = self.pending.remove(key)? else {
            return Ok(false);
        };
        (self.totals).replace(CountedTable::Pending, key, Some(row.value()), None);
        if let Some(name) = index_row(key, row.value()) {
            self.meta.remove(&name)?;
        }
        Ok(true)
    }
}

impl Reader<'_> {
    /// The id of each outbox with messages, also of Caxton 0.1. Reads a row of every mailbox that is not empty.
    pub(super) fn scan_for_outboxes(&self) -> Result<Vec<AgentId>, ReadError> {
        let (mut found, mut next) = (Vec::new(), Some(IdKey::default()));
        while let Some(from) = next {
            let keys = (Bound::Included(pending_key(&from, 0)), Bound::Unbounded);
            let first = self.select(|tables| tables.pending.excerpt(keys, Order::Ascending, 1))?;
            let Some((key, _)) = first.rows()?.next().transpose()? else {
                break;
            };
            let (agent, _) = split_pending_key(&key);
            if is_outbox_key(&agent) {
                found.push(agent_of(&agent));
            }
            next = after_agent(&agent);
        }
        Ok(found)
    }

    /// The outboxes with messages, from their rows in `meta`: every waiting run has a message in `pending`.
    pub(super) fn outboxes(&self) -> Result<Vec<OutboxId>, ReadError> {
        let (mut found, mut after) = (Vec::new(), UNSENT.to_owned());
        loop {
            let keys = (
                Bound::Excluded(after),
                Bound::Excluded(format!("{UNSENT}~")),
            );
            let first = self.select(|tables| tables.meta.excerpt(keys, Order::Ascending, 1))?;
            let Some((name, _)) = first.rows()?.next().transpose()? else {
                return Ok(found);
            };
            let id = name
                .split('/')
                .nth(1)
                .and_then(|id| u128::from_str_radix(id, 16).ok());
            after = name;
            if let Some(id) = id {
                found.extend(self.outbox(&id.to_be_bytes())?);
                after = after.max(format!("{UNSENT}{id:032x}/~"));
            }
        }
    }

    /// `None` if it is empty or of Caxton 0.1, or its first message is damaged.
    fn outbox(&self, key: &IdKey) -> Result<Option<OutboxId>, ReadError> {
        let [first, last] = [0, u64::MAX].map(|end| Bound::Included(pending_key(key, end)));
        let rows =
            self.select(|tables| tables.pending.excerpt((first, last), Order::Ascending, 1))?;
        let (id, row) = (agent_of(key), rows.rows()?.next().transpose()?);
        Ok(match row.and_then(|(_, row)| head(row.value())) {
            Some((_, _, _, Principal::Agent(receiver), _)) if !is_former_outbox(id) => {
                Some(OutboxId { id, receiver })
            }
            _ => None,
        })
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
        for outbox in self.read(|reader| reader.scan_for_outboxes())? {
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
