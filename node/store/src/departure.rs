//! Reads agents that leave a ledger. Their remembered requests can be millions, so these are read while the agents still run. What
//! has changed since is read with the rest, when they have stopped.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use caxton_actors::{
    envelope::Envelope,
    ports::{AgentRecord, Ledger as _, LedgerError, has_idempotency_key},
};
use caxton_capabilities::{Address, AgentId, MessageId, Principal};
use uuid::Uuid;

use super::{
    agent_parts::AgentPart,
    expiry::Tails,
    handle::StoredLedger,
    parts::{Batches, PartSink},
    request_row::{Reply, RequestRow},
    tables::{IdKey, MessageRow, is_outbox_key, message_key},
    transaction::Counters,
};

/// Settled requests without a reply that are read again. The late reply to a further one is not kept for its repetitions.
const OPEN_MAX: usize = 65_536;

type Requests = Batches<(IdKey, Vec<u8>)>;

/// Some agents of one ledger, and how far their requests were read. Its methods take views of that ledger, and block.
#[derive(Debug)]
pub struct Departure {
    agents: BTreeMap<Address, AgentId>,
    /// `None` before the first reading.
    read: Option<Tails>,
    /// Requests whose replies may still come.
    open: Vec<IdKey>,
}

impl Departure {
    /// Nothing is read yet.
    #[must_use]
    pub fn of(agents: &[AgentRecord]) -> Self {
        Self {
            agents: (agents.iter().map(|one| (one.address.clone(), one.id))).collect(),
            read: None,
            open: Vec::new(),
        }
    }

    fn id_of(&self, party: &Principal) -> Option<AgentId> {
        self.agents.get(&*party.as_agent()?.unit()).copied()
    }

    /// Adds a request if it was sent to one of the agents. One that waits is added only `with_waiting`.
    fn add_request<E: From<LedgerError>>(
        &mut self,
        view: &StoredLedger,
        (id, row): (IdKey, &[u8]),
        with_waiting: bool,
        (requests, sink): (&mut Requests, PartSink<'_, E>),
    ) -> Result<(), E> {
        let request = RequestRow::decode(&id, row).map_err(LedgerError::from)?;
        let Some(agent) = self.id_of(&request.receiver) else {
            return Ok(());
        };
        let message = MessageId::from_uuid(Uuid::from_bytes(id));
        let stays = view.read(|reader| match reader.message(message)? {
            // In an outbox it would be taken for a duplicate of itself.
            Some(MessageRow::Pending { agent, .. }) => Ok(!with_waiting || is_outbox_key(&agent)),
            // The next ledger would take it for valid.
            Some(settled) => reader.is_void(&request.receiver, settled.sequence()),
            None => Ok(false),
        });
        if stays? {
            return Ok(());
        }
        if request.reply == Reply::Open && self.open.len() < OPEN_MAX {
            self.open.push(id);
        }
        requests.add(agent, (id, row.to_vec()), row.len(), sink)
    }

    fn scan_requests<E: From<LedgerError>>(
        &mut self,
        view: &StoredLedger,
        with_waiting: bool,
        sink: PartSink<'_, E>,
    ) -> Result<(), E> {
        let mut requests = Batches::new(AgentPart::Requests);
        view.each_row(
            |tables| &tables.requests,
            |id, row| self.add_request(view, (id, row), with_waiting, (&mut requests, sink)),
        )?;
        requests.flush(sink)
    }

    pub(super) fn export_all_requests<E: From<LedgerError>>(
        mut self,
        view: &StoredLedger,
        sink: PartSink<'_, E>,
    ) -> Result<(), E> {
        self.scan_requests(view, true, sink)
    }

    /// Passes the requests to `sink` that were settled since the last reading, and those with these `ids`.
    fn export_changed<E: From<LedgerError>>(
        &mut self,
        view: &StoredLedger,
        mut ids: Vec<IdKey>,
        sink: PartSink<'_, E>,
    ) -> Result<(), E> {
        let with_waiting = !ids.is_empty();
        match self.read.replace(view.read(|reader| reader.tails())?) {
            Some(before) => ids.extend(view.read(|reader| reader.settled_since(before))?),
            None => self.scan_requests(view, false, sink)?,
        }
        ids.retain(|id| has_idempotency_key(MessageId::from_uuid(Uuid::from_bytes(*id))));
        let mut requests = Batches::new(AgentPart::Requests);
        for id in ids {
            let row = view.read(|reader| {
                let found = reader.select(|tables| tables.requests.lookup(id))?;
                Ok(found.row()?.map(|row| row.value().to_vec()))
            });
            if let Some(row) = row? {
                self.add_request(view, (id, &row), with_waiting, (&mut requests, sink))?;
            }
        }
        requests.flush(sink)
    }

    /// Passes the settled requests of running agents to `sink`: all of them at first, and then the new ones.
    ///
    /// # Errors
    /// The store cannot be read, or `sink` fails.
    pub fn export_requests<E: From<LedgerError>>(
        &mut self,
        view: &StoredLedger,
        sink: PartSink<'_, E>,
    ) -> Result<(), E> {
        self.export_changed(view, Vec::new(), sink)
    }

    /// Passes all other parts of the agents that are `staged` to `sink`, their records last. The other agents stay. Returns the dead
    /// letters that go with each.
    ///
    /// # Errors
    /// The store cannot be read, or `sink` fails.
    pub fn export_rest<E: From<LedgerError>>(
        mut self,
        view: &StoredLedger,
        staged: &[AgentRecord],
        sink: PartSink<'_, E>,
    ) -> Result<BTreeMap<AgentId, Vec<MessageId>>, E> {
        self.agents = Self::of(staged).agents;
        let mut ids = mem::take(&mut self.open);
        for agent in staged {
            ids.extend(
                view.export_state(agent.id, sink)?
                    .into_iter()
                    .map(message_key),
            );
        }
        let letters = self.export_letters(view, sink)?;
        ids.extend(letters.values().flatten().copied().map(message_key));
        self.export_changed(view, ids, sink)?;
        self.export_arrivals(view, sink)?;
        let counters = view.read(|reader| Ok(reader.select(Counters::of)??))?;
        for agent in staged {
            sink(agent.id, AgentPart::Sequence(counters.next_sequence))?;
            sink(agent.id, AgentPart::record(agent)?)?;
        }
        Ok(letters)
    }

    /// A dead letter goes to where it can be replayed: with its receiver, or with its sender if the receiver is in another ledger.
    fn export_letters<E: From<LedgerError>>(
        &self,
        view: &StoredLedger,
        sink: PartSink<'_, E>,
    ) -> Result<BTreeMap<AgentId, Vec<MessageId>>, E> {
        let staying = view.agents()?.into_iter();
        let staying: BTreeSet<_> = staying.map(|one| one.address).collect();
        let wanted = |message: &Envelope| {
            let stays =
                (message.receiver.as_agent()).is_some_and(|one| staying.contains(&*one.unit()));
            let sender = self.id_of(&message.sender).filter(|_| !stays);
            self.id_of(&message.receiver).or(sender)
        };
        let mut ids = BTreeMap::<_, Vec<_>>::new();
        view.export_letters(&wanted, &mut |agent, part| {
            if let AgentPart::Letters(letters) = &part {
                let sent = letters.iter().map(|letter| letter.envelope.id);
                ids.entry(agent).or_default().extend(sent);
            }
            sink(agent, part)
        })?;
        Ok(ids)
    }

    /// Passes the rows by which the next ledger recognizes the last messages that outboxes have sent to the agents.
    pub(super) fn export_arrivals<E: From<LedgerError>>(
        &self,
        view: &StoredLedger,
        sink: PartSink<'_, E>,
    ) -> Result<(), E> {
        let agents = self.agents.iter().map(|(address, id)| (*id, address));
        let mut arrivals = Batches::new(AgentPart::Arrivals);
        view.each_arrival(agents, |name, agent| arrivals.add(agent, name, 0, sink))?;
        arrivals.flush(sink)
    }
}
