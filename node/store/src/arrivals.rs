//! The last durable messages that each other node has sent, however old they are.
//!
//! A node sends a message again until it learns that the message was stored, also after days of absence. By then `expiry` may
//! have deleted its id. Only the last messages of a node can be in that state, so their fingerprints are kept in a ring, in
//! rows of `meta` (docs/internals/formats/store.md).

use std::{
    collections::{BTreeMap, HashSet},
    ops::Bound,
};

use caxton_actors::{
    envelope::Envelope,
    ports::{Acceptance, AgentRecord, LedgerError},
};
use caxton_capabilities::{Address, AgentId, Digest, MessageId, Name, Principal, hex::hex};

use super::{
    handle::StoredLedger,
    tables::{
        IdKey, MessageRow, RowError, agent_of, decode, encode, is_outbox_key, message_key,
        pending_key,
    },
    transaction::{Applied, Group, StoredMessage},
};

/// Messages of each node, at about 200 bytes of disk each: eight times what its outboxes send at once.
pub(super) const ARRIVALS_MAX: u64 = 1_024;
/// The rows of arrivals start with this.
const ARRIVED: &str = "arrived/";
/// In place of a node, in the row of a fingerprint. A repetition can come under another name: it may have been on its way while its
/// sender moved into another partition.
const ANY: &str = "arrived/_any/";
/// In place of a node, whose name a backup does not have.
const RESTORED: &str = "arrived/_restored/";
/// The ring of the rows that have come with agents from other ledgers, and its size: all that eight ledgers have of one node.
const MOVED: (&str, u64) = ("moved-arrivals", 8 * ARRIVALS_MAX);
/// Bytes of a fingerprint.
const FINGERPRINT_BYTES: usize = 16;

/// A message of another node.
#[derive(Debug)]
pub(super) struct Arrival {
    /// The name of the row with the number of the node's messages, and the prefix of its other rows.
    node: String,
    fingerprint: String,
    /// The message that was sent before it, and whose result its sender does not know yet.
    follows: Option<MessageId>,
}

/// The id alone would also match a later message with the same idempotency key.
fn fingerprint(envelope: &Envelope) -> String {
    let ids = [
        envelope.id.uuid().as_u128(),
        envelope.conversation.uuid().as_u128(),
        envelope.trace.trace.as_u128(),
    ];
    let digest = Digest::of(ids.map(u128::to_be_bytes).as_flattened());
    hex(digest.0.get(..FINGERPRINT_BYTES).unwrap_or_default())
}

/// The name of the row for a message that a restore takes from an outbox in the backup. That outbox may still have it.
pub(super) fn restored_row(envelope: &Envelope) -> String {
    [RESTORED, &fingerprint(envelope)].concat()
}

impl Arrival {
    pub(super) fn of(from: &Name, envelope: &Envelope, follows: Option<MessageId>) -> Self {
        Self {
            node: format!("{ARRIVED}{from}"),
            fingerprint: fingerprint(envelope),
            follows,
        }
    }

    fn row(&self, name: &str) -> String {
        [&self.node, "/", name].concat()
    }
}

/// The sequence and the receiver in the row of a fingerprint. Caxton 0.1 has not recorded the receiver.
fn read_arrival(row: &[u8]) -> Result<(u64, Option<IdKey>), RowError> {
    let with_receiver = decode("meta", row).map(|(sequence, agent)| (sequence, Some(agent)));
    with_receiver.or_else(|_| Ok((decode("meta", row)?, None)))
}

impl StoredLedger {
    /// Passes the name of each row of a fingerprint to `take`, if it is for one of the agents and no restore has made it void.
    pub(super) fn each_arrival<'a, E: From<LedgerError>>(
        &self,
        agents: impl Iterator<Item = (AgentId, &'a Address)>,
        mut take: impl FnMut(String, AgentId) -> Result<(), E>,
    ) -> Result<(), E> {
        let agents = agents.map(|(id, address)| (id, Principal::Agent(address.clone())));
        let agents = BTreeMap::from_iter(agents);
        let names = (
            Bound::Included(ARRIVED.to_owned()),
            Bound::Excluded(format!("{ARRIVED}~")),
        );
        self.each_row_in(
            |tables| &tables.meta,
            names,
            |name, row| {
                let parts = name
                    .strip_prefix(ARRIVED)
                    .and_then(|rest| rest.split_once('/'));
                if parts.is_none_or(|(_, row)| row.starts_with('#')) {
                    return Ok(());
                }
                let (sequence, receiver) = read_arrival(row).map_err(LedgerError::from)?;
                let receiver = match receiver {
                    Some(key) => agents.get_key_value(&agent_of(&key)),
                    None => agents.first_key_value(),
                };
                match receiver {
                    Some((id, agent))
                        if !self.read(|reader| reader.is_void(agent, sequence))? =>
                    {
                        take(name, *id)
                    }
                    Some(_) | None => Ok(()),
                }
            },
        )
    }

    /// What these agents of the ledger have received. Call it on a view. Blocks.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn received(&self, agents: &[AgentRecord]) -> Result<Received<'_>, LedgerError> {
        let mut arrived = HashSet::new();
        let agents = agents.iter().map(|agent| (agent.id, &agent.address));
        self.each_arrival(agents, |name, agent| {
            arrived.extend((name.rsplit('/').next()).map(|print| (agent, print.to_owned())));
            Ok::<_, LedgerError>(())
        })?;
        Ok(Received {
            view: self,
            arrived,
        })
    }
}

/// The messages that agents have received, by their ids, and by their fingerprints when those have expired.
#[derive(Debug)]
pub struct Received<'a> {
    view: &'a StoredLedger,
    arrived: HashSet<(AgentId, String)>,
}

impl Received<'_> {
    /// Whether `agent` has received this message from an outbox.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn has(&self, agent: AgentId, message: &Envelope) -> Result<bool, LedgerError> {
        let has_arrived = self.arrived.contains(&(agent, fingerprint(message)));
        Ok(has_arrived || self.view.has_received(message.id)?)
    }
}

impl Group<'_> {
    /// Adds the rows that another ledger has for the last messages of `agent`.
    pub(super) fn import_arrivals(&mut self, agent: &IdKey, names: &[String]) -> Applied<()> {
        let (ring, size) = MOVED;
        let (row, mut count) = (
            encode(&(self.counters.next_sequence, agent))?,
            self.meta_row(ring)?.unwrap_or(0_u64),
        );
        for name in names.iter().filter(|name| name.starts_with(ARRIVED)) {
            // With its old sequence, the restore that brings it would make it void.
            if self.meta.get(name)?.is_some() {
                self.put_meta(name, &row)?;
                continue;
            }
            let slot = format!("{ring}/#{}", count % size);
            if let Some(oldest) = self.meta_row::<String>(&slot)? {
                self.meta.remove(&oldest)?;
            }
            self.put_meta(name, &row)?;
            self.put_meta(&slot, &encode(name)?)?;
            count = count.wrapping_add(1);
        }
        self.put_meta(ring, &encode(&count)?)
    }

    /// Stores a message of another node, unless it is one of the last that were stored for that node.
    pub(super) fn accept_arrival(
        &mut self,
        new: &StoredMessage,
        arrival: &Arrival,
    ) -> Applied<Acceptance> {
        let known = [ANY, &arrival.fingerprint].concat();
        let restored = [RESTORED, &arrival.fingerprint].concat();
        // Caxton 0.1 and 0.2 have stored fingerprints under the name of the node.
        for name in [&known, &arrival.row(&arrival.fingerprint), &restored] {
            if let Some(row) = self.meta.get(name)? {
                let (sequence, receiver) = read_arrival(row.value())?;
                // A restore that did not end leaves its rows, and a new agent can have taken the name since.
                let is_own = *name != restored || receiver == Some(new.agent);
                if is_own && !self.is_void(new, sequence)? {
                    return Ok(Acceptance {
                        sequence,
                        duplicate: true,
                    });
                }
            }
        }
        // The disk was full for a moment, or the entry with that message was not committed.
        if let Some(before) = arrival.follows
            && self.message(&message_key(before))?.is_none()
        {
            return Err(LedgerError::Busy.into());
        }
        let count: u64 = match self.meta.get(&arrival.node)? {
            Some(row) => decode("meta", row.value())?,
            None => 0,
        };
        let slot = arrival.row(&format!("#{}", count % self.bounds.arrivals_max));
        let oldest: Option<String> = match self.meta.get(&slot)? {
            Some(row) => Some(decode("meta", row.value())?),
            None => None,
        };
        self.take_from_own_outbox(new)?;
        let acceptance = self.accept(new)?;
        if let Some(oldest) = oldest {
            self.meta.remove(&[ANY, &oldest].concat())?;
            let of_node = arrival.row(&oldest);
            if self.meta.get(&of_node)?.is_some() {
                self.meta.remove(&of_node)?;
            }
        }
        self.put_meta(&known, &encode(&(acceptance.sequence, new.agent))?)?;
        self.put_meta(&slot, &encode(&arrival.fingerprint)?)?;
        self.put_meta(&arrival.node, &encode(&count.wrapping_add(1))?)?;
        Ok(acceptance)
    }

    /// Removes a message from an outbox of this ledger, in which its receiver has arrived since it was sent. Otherwise it would
    /// be taken for a duplicate of itself.
    fn take_from_own_outbox(&mut self, new: &StoredMessage) -> Applied<()> {
        let Some(MessageRow::Pending {
            agent, sequence, ..
        }) = self.message(&new.id)?
        else {
            return Ok(());
        };
        let key = pending_key(&agent, sequence);
        let waiting = self.pending.get(&key)?;
        let Some(waiting) = waiting.filter(|_| is_outbox_key(&agent)) else {
            return Ok(());
        };
        let waiting: Envelope = decode("pending", waiting.value())?;
        let arrived: Envelope = decode("pending", &new.envelope)?;
        if (&waiting.receiver, waiting.conversation) == (&arrived.receiver, arrived.conversation) {
            self.refuse_on_full_disk()?;
            self.refuse_removed(&new.agent)?;
            self.remove_pending(&key)?;
            self.messages.remove(&new.id)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{ARRIVALS_MAX, Arrival, encode};
    use crate::{
        ledger::new_message,
        tests::{agent, at, database, message},
    };

    #[test]
    fn fingerprint_of_an_earlier_release_counts_until_its_place_is_used_again() {
        let of = |number| {
            let (envelope, node) = (message(number), "node-1".parse().unwrap());
            let arrival = Arrival::of(&node, &envelope, None);
            (new_message(agent(0), &envelope).unwrap(), arrival)
        };
        let (first, arrival) = of(0);
        let name = format!("arrived/node-1/{}", arrival.fingerprint);
        // As 0.1 and 0.2 have written it.
        for row in [encode(&7_u64), encode(&(7_u64, first.agent))] {
            let rows = [
                (name.as_str(), row),
                ("arrived/node-1/#0", encode(&arrival.fingerprint)),
                ("arrived/node-1", encode(&ARRIVALS_MAX)),
            ];
            let mut open = database();
            at(&mut open, 1_000, |group| {
                for (name, row) in rows {
                    group.put_meta(name, &row.unwrap()).unwrap();
                }
            });
            at(&mut open, 1_000, |group| {
                let repeated = group.accept_arrival(&first, &arrival).unwrap();
                assert_eq!((repeated.duplicate, repeated.sequence), (true, 7));
                let (next, arrival) = of(1);
                assert!(!group.accept_arrival(&next, &arrival).unwrap().duplicate);
                assert!(group.meta.get(&name).unwrap().is_none());
            });
        }
    }
}
