//! Handles messages in flight to agents that were removed.
//!
//! A sender looks up the receiver before it passes its message to the writer, and the receiver may be removed in
//! between. After the removal the writer refuses new messages to the agent. Messages that another agent sent while it
//! handled one become dead letters, because the result of that agent remains valid.

use std::collections::{BTreeSet, HashSet, VecDeque};

use caxton_actors::{
    envelope::Envelope,
    ports::{DeadLetter, EntityRef, LedgerError, remote::OutboxId},
};

use super::{
    letters::{REMOVED_KIND, letter_row},
    tables::{
        IdKey, after_agent, agent_key, decode, is_outbox_key, pending_key, split_pending_key,
    },
    transaction::{Applied, Failure, Group, LetterRow, StoredMessage},
};

/// Ids that are remembered, at 32 bytes each. Senders do not wait between lookup and write, and an entry has a few thousand
/// messages.
const REMEMBERED_MAX: usize = 65_536;

/// The last ids that were added, since the ledger was opened: of removed agents, or of lost messages.
#[derive(Debug, Default)]
pub(super) struct IdSet {
    ids: HashSet<IdKey>,
    order: VecDeque<IdKey>,
}

impl IdSet {
    pub(super) fn contains(&self, id: &IdKey) -> bool {
        !self.ids.is_empty() && self.ids.contains(id)
    }

    pub(super) fn extend(&mut self, ids: impl IntoIterator<Item = IdKey>) {
        for id in ids {
            if self.ids.insert(id) {
                self.order.push_back(id);
            }
        }
        while self.order.len() > REMEMBERED_MAX {
            if let Some(oldest) = self.order.pop_front() {
                self.ids.remove(&oldest);
            }
        }
    }

    pub(super) fn forget(&mut self, ids: &[IdKey]) {
        for id in ids {
            if self.ids.remove(id) {
                self.order.retain(|other| other != id);
            }
        }
    }
}

/// The place of a message whose receiver has left the ledger.
pub(super) enum Diversion {
    /// The receiver moves into another ledger.
    Outbox(IdKey),
    /// It was removed.
    Letter(LetterRow),
}

impl Group<'_> {
    /// Whether `agent` was removed, in this group or before.
    pub(super) fn is_removed(&self, agent: &IdKey) -> bool {
        (self.removed.contains(agent) && !self.returned_now.contains(agent))
            || self.removed_now.contains(agent)
    }

    /// Returns an error if `agent` was removed.
    pub(super) fn refuse_removed(&self, agent: &IdKey) -> Applied<()> {
        if self.is_removed(agent) {
            return Err(Failure::Operation(LedgerError::AgentRemoved));
        }
        Ok(())
    }

    /// What becomes of each of `outgoing` whose receiver has left the ledger. Decided before the first write.
    pub(super) fn diversions(&self, outgoing: &[StoredMessage]) -> Applied<Vec<Option<Diversion>>> {
        let letter = |new: &StoredMessage| {
            if !self.is_removed(&new.agent) {
                return Ok(None);
            }
            let envelope: Envelope = decode("pending", &new.envelope)?;
            if let Some(outbox) = OutboxId::for_message(&envelope)
                && self.is_staged(&new.agent)?
            {
                return Ok(Some(Diversion::Outbox(agent_key(outbox.id))));
            }
            let letter = DeadLetter {
                envelope: envelope.into(),
                at_ms: self.now_ms,
                attempts: 0,
                kind: REMOVED_KIND.into(),
                reason: "the agent was removed while the message was in flight".into(),
            };
            Ok(Some(Diversion::Letter(letter_row(new.id, &letter)?)))
        };
        outgoing.iter().map(letter).collect()
    }

    /// The agents that have messages, keys or entities, but no record, and are not moving.
    pub(super) fn orphans(&self) -> Applied<Vec<IdKey>> {
        let mut owners = BTreeSet::from_iter(self.agents_with_entities()?);
        let mut next = Some(IdKey::default());
        while let Some(from) = next {
            let waiting = self.pending.range(pending_key(&from, 0)..)?.next();
            let waiting = waiting
                .transpose()?
                .map(|(key, _)| split_pending_key(&key).0);
            let keeping = self.usage.range(from..)?.next();
            let keeping = keeping.transpose()?.map(|(agent, _)| agent);
            let agent = match (waiting, keeping) {
                (Some(one), Some(other)) => one.min(other),
                (Some(one), None) | (None, Some(one)) => one,
                (None, None) => break,
            };
            // Entities can be millions, and go with their agents.
            if agent[0] == EntityRef::FIRST_BYTE {
                next = Some((u128::from(EntityRef::FIRST_BYTE + 1) << 120).to_be_bytes());
                continue;
            }
            // Messages for other nodes wait under the id of an outbox, which has no record.
            if !is_outbox_key(&agent) {
                owners.insert(agent);
            }
            next = after_agent(&agent);
        }
        let mut orphans = Vec::new();
        for agent in owners {
            if self.agents.get(&agent)?.is_none() && !self.is_staged(&agent)? {
                orphans.push(agent);
            }
        }
        Ok(orphans)
    }
}
