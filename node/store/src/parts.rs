//! Reads a view of a ledger in parts: as the rows of its tables, for another copy or a backup, or as the parts of its agents, for
//! another ledger.

use std::{collections::BTreeMap, mem, ops::Bound, sync::Arc};

use caxton_actors::{
    envelope::Envelope,
    gateway::from_outbox,
    ports::{AgentRecord, Ledger, LedgerError},
};
use caxton_capabilities::{AgentId, MessageId};

use super::{
    agent_parts::AgentPart,
    arrivals::restored_row,
    changes::Changes,
    departure::Departure,
    handle::StoredLedger,
    read::ReadError,
    recent::{Keys, Order, Table, TableKey, Tables},
    tables::{MessageRow, decode, is_outbox_key, split_pending_key},
};

/// A part ends with the row that makes it this large.
const PART_BYTES: usize = 1 << 20;

/// Keys that are listed at once.
const KEYS_PAGE: usize = 1_024;

/// What a row counts besides its content.
const ROW_BYTES: usize = 256;

/// The rows of a view, table by table.
#[derive(Debug)]
pub struct RowParts {
    view: StoredLedger,
    /// The position of the next table among all.
    table: usize,
    /// The last key that was read from it.
    after: Option<Vec<u8>>,
}

impl RowParts {
    /// Begins with the first row of `view`, which MUST NOT change.
    #[must_use]
    pub const fn new(view: StoredLedger) -> Self {
        Self {
            view,
            table: 0,
            after: None,
        }
    }

    /// The next rows, in the form of an entry; `None` after the last. Blocks.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn next_part(&mut self) -> Result<Option<Vec<u8>>, LedgerError> {
        let changes = Changes::of_rows();
        while changes.len() < PART_BYTES {
            let read = |tables: &Tables| {
                let after = self.after.as_deref();
                tables.record_rows(self.table, after, &changes, PART_BYTES)
            };
            match self.view.source.select(read)?.map_err(ReadError::from)? {
                None => break,
                Some(Some(last)) => self.after = Some(last),
                Some(None) => (self.table, self.after) = (self.table + 1, None),
            }
        }
        Ok((!changes.is_empty()).then(|| changes.into_entry()))
    }
}

/// Receives the parts of agents, and can end the export with an error.
pub type PartSink<'a, E> = &'a mut dyn FnMut(AgentId, AgentPart) -> Result<(), E>;

/// Items of several agents that are not passed on yet.
pub(super) struct Batches<T> {
    items: BTreeMap<AgentId, Vec<T>>,
    bytes: usize,
    part: fn(Vec<T>) -> AgentPart,
}

impl<T> Batches<T> {
    pub(super) const fn new(part: fn(Vec<T>) -> AgentPart) -> Self {
        Self {
            items: BTreeMap::new(),
            bytes: 0,
            part,
        }
    }

    pub(super) fn add<E>(
        &mut self,
        agent: AgentId,
        item: T,
        bytes: usize,
        sink: PartSink<'_, E>,
    ) -> Result<(), E> {
        self.items.entry(agent).or_default().push(item);
        self.bytes += ROW_BYTES + bytes;
        if self.bytes < PART_BYTES {
            Ok(())
        } else {
            self.flush(sink)
        }
    }

    pub(super) fn flush<E>(&mut self, sink: PartSink<'_, E>) -> Result<(), E> {
        self.bytes = 0;
        let mut all = mem::take(&mut self.items).into_iter();
        all.try_for_each(|(agent, items)| sink(agent, (self.part)(items)))
    }
}

impl StoredLedger {
    /// Passes the keys, waiting messages and remembered requests of these agents to `sink`, each after [`AgentPart::Begin`].
    /// Call it on a view. Blocks.
    ///
    /// # Errors
    /// The store cannot be read, or `sink` fails.
    pub fn export_agents<E: From<LedgerError>>(
        &self,
        agents: &[AgentRecord],
        sink: PartSink<'_, E>,
    ) -> Result<(), E> {
        for agent in agents {
            sink(agent.id, AgentPart::Begin)?;
            self.export_state(agent.id, sink)?;
        }
        let departure = Departure::of(agents);
        departure.export_arrivals(self, sink)?;
        departure.export_all_requests(self, sink)
    }

    /// Passes the keys, the entities and the waiting messages of an agent to `sink`, and returns the ids of those.
    pub(super) fn export_state<E: From<LedgerError>>(
        &self,
        agent: AgentId,
        sink: PartSink<'_, E>,
    ) -> Result<Vec<MessageId>, E> {
        let mut keys = Batches::new(AgentPart::Keys);
        self.each_key(agent, |key, value| {
            let bytes = value.len();
            keys.add(agent, (key, value), bytes, sink)
        })?;
        keys.flush(sink)?;
        let (mut messages, mut ids) = (Batches::new(AgentPart::Messages), Vec::new());
        self.export_messages(agent, agent, &mut messages, &mut ids, sink)?;
        messages.flush(sink)?;
        self.export_entities(agent, &mut ids, sink).map(|()| ids)
    }

    /// Adds the messages in the `mailbox` of `agent`, or of one of its entities, to `messages`, and their ids to `ids`.
    pub(super) fn export_messages<E: From<LedgerError>>(
        &self,
        agent: AgentId,
        mailbox: AgentId,
        messages: &mut Batches<(Arc<Envelope>, u32)>,
        ids: &mut Vec<MessageId>,
        sink: PartSink<'_, E>,
    ) -> Result<(), E> {
        let mut after = 0;
        while let Some(next) = self.stored_pending(mailbox, after)? {
            let bytes = next.envelope.content.len();
            ids.push(next.envelope.id);
            messages.add(agent, (next.envelope, next.attempts), bytes, sink)?;
            after = next.sequence;
        }
        Ok(())
    }

    /// The next waiting message, as it is stored.
    pub(super) fn stored_pending(
        &self,
        mailbox: AgentId,
        after: u64,
    ) -> Result<Option<caxton_actors::ports::Pending>, LedgerError> {
        Ok(self.read(|reader| reader.pending(mailbox, after, 1))?.pop())
    }

    /// Passes the keys of an agent to `take`, with their values as they are stored.
    pub(super) fn each_key<E: From<LedgerError>>(
        &self,
        agent: AgentId,
        mut take: impl FnMut(String, Vec<u8>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut after = None;
        loop {
            let page = self.kv_keys(agent, "", after.as_deref(), KEYS_PAGE)?;
            after = page.get(KEYS_PAGE - 1).cloned();
            for key in page {
                let value = self.read(|reader| reader.kv_get(agent, &key))?;
                take(key, value.unwrap_or_default())?;
            }
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Passes the dead letters to `sink` for whose messages `wanted` names an agent. Call it on a view. Blocks.
    ///
    /// # Errors
    /// The store cannot be read, or `sink` fails.
    pub fn export_letters<E: From<LedgerError>>(
        &self,
        wanted: &dyn Fn(&Envelope) -> Option<AgentId>,
        sink: PartSink<'_, E>,
    ) -> Result<(), E> {
        let (mut letters, mut since_ms) = (Batches::new(AgentPart::Letters), Some(0));
        while let Some(from_ms) = since_ms {
            let next = self.read(|reader| reader.next_letters(from_ms))?;
            since_ms = next
                .first()
                .and_then(|(place, _)| place.at_ms.checked_add(1));
            for (_, id) in next {
                if let Some(letter) = self.read(|reader| reader.dead_letter(id))?
                    && let Some(agent) = wanted(&letter.envelope)
                {
                    let bytes = letter.envelope.content.len();
                    letters.add(agent, letter, bytes, sink)?;
                }
            }
        }
        letters.flush(sink)
    }

    /// Passes the messages in its outboxes to `sink`, as waiting messages of the agents that `wanted` names, and the rows by which
    /// those recognize them if the outboxes still send them. Call it on a view. Blocks.
    ///
    /// # Errors
    /// The store cannot be read, or `wanted` or `sink` fails.
    pub fn export_outboxes<E: From<LedgerError>>(
        &self,
        wanted: &dyn Fn(&Envelope) -> Result<Option<AgentId>, E>,
        sink: PartSink<'_, E>,
    ) -> Result<(), E> {
        let mut messages = Batches::new(AgentPart::Messages);
        let mut arrivals = Batches::new(AgentPart::Arrivals);
        self.each_row(
            |tables| &tables.pending,
            |key, row| {
                if !is_outbox_key(&split_pending_key(&key).0) {
                    return Ok(());
                }
                let stored = Arc::new(decode("pending", row).map_err(LedgerError::from)?);
                let envelope = from_outbox(&stored);
                let Some(agent) = wanted(&envelope)? else {
                    return Ok(());
                };
                arrivals.add(agent, restored_row(&envelope), 0, sink)?;
                messages.add(agent, (envelope, 0), row.len(), sink)
            },
        )?;
        arrivals.flush(sink)?;
        messages.flush(sink)
    }

    /// Whether an agent of this ledger has received the message, as far as it is remembered.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn has_received(&self, id: MessageId) -> Result<bool, LedgerError> {
        Ok(match self.read(|reader| reader.message(id))? {
            Some(MessageRow::Pending { agent, .. }) => !is_outbox_key(&agent),
            Some(_) => true,
            None => self.read(|reader| reader.keyed_request(id))?.is_some(),
        })
    }

    pub(super) fn each_row<K: TableKey, E: From<LedgerError>>(
        &self,
        table: impl Fn(&Tables) -> &Table<K>,
        take: impl FnMut(K, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.each_row_in(table, (Bound::Unbounded, Bound::Unbounded), take)
    }

    pub(super) fn each_row_in<K: TableKey, E: From<LedgerError>>(
        &self,
        table: impl Fn(&Tables) -> &Table<K>,
        keys: Keys<K>,
        mut take: impl FnMut(K, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let unreadable = |error: ReadError| LedgerError::from(error);
        let select = |tables: &Tables| table(tables).excerpt(keys, Order::Ascending, usize::MAX);
        let rows = self.source.select(select).map_err(unreadable)?;
        for row in rows.rows().map_err(|error| unreadable(error.into()))? {
            let (key, row) = row.map_err(|error| unreadable(error.into()))?;
            take(key, row.value())?;
        }
        Ok(())
    }
}
