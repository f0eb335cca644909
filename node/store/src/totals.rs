//! The running totals of a ledger: the bytes that each tenant stores in it, and the size of each queue of messages.
//!
//! The totals are rows of `meta`, so they are replicated and survive a crash with the rows that they count. Operations only add to
//! sums in memory, which are written when their entry is sealed. A message that is accepted and settled in one entry therefore costs
//! no row.
//!
//! | counted | for the tenant of |
//! |---|---|
//! | keys and entities, while their agent has a record | that agent |
//! | a message in a mailbox, a dead letter, an idempotency key with its reply | the receiver |
//! | a message in an outbox | the sender, so that a tenant cannot fill another's total by sending to it |
//!
//! A ledger of an earlier release has no totals. Each entry counts some of its rows, in the order of their keys, until [`Progress`]
//! is at the end. Meanwhile the change of a row is added only if that row has been counted.

use std::{
    collections::{BTreeMap, HashMap},
    mem,
    ops::Bound,
};

use caxton_actors::{
    envelope::Performative,
    ports::{EntityRecord, EntityTotals, QueueSize, StoredBytes},
    runs::expiring_bytes,
};
use caxton_capabilities::{AgentId, TenantId};
use redb::StorageError;
use serde::{Deserialize, Serialize};

use super::{
    agent_row::decode_agent,
    expiry::BATCH_ROWS,
    index::name_in,
    read::{ReadError, Reader},
    recent::{LoggedTable, TableKey, Tables},
    tables::{IdKey, agent_key, agent_of, decode, encode, is_outbox_key, raw, split_stamp},
    transaction::{Applied, Failure, Group},
};

/// The row of a tenant's [`StoredBytes`] is this and its name.
pub(super) const STORED: &str = "stored/";
/// The row of a [`QueueSize`] is this and the id of the queue.
pub(super) const QUEUE: &str = "queue/";
/// The row with the [`Progress`].
pub(super) const COUNTED: &str = "counted";

/// What a request counts besides its row: its rows in `messages` and in the queue of keys, in pages that are two thirds full.
const REQUEST_BYTES: u64 = 128;
/// Bytes of rows that one entry counts. Reading them takes a few milliseconds, which an operation may have to wait.
const BATCH_BYTES: usize = 4 << 20;

/// A table whose rows count, in the order in which a ledger without totals is read.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(super) enum CountedTable {
    Agents,
    Pending,
    Dead,
    Requests,
}

/// Which rows the totals contain.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) enum Progress {
    #[default]
    Nothing,
    /// Those of earlier tables, and those up to this key.
    Through(CountedTable, Vec<u8>),
    All,
}

impl Progress {
    fn includes(&self, table: CountedTable, key: &[u8]) -> bool {
        match self {
            Self::Nothing => false,
            Self::Through(current, last) => (table, key) <= (*current, last),
            Self::All => true,
        }
    }
}

/// What was added to the totals, and what was subtracted from them.
#[derive(Clone, Copy, Default, Debug)]
struct Change<T> {
    added: T,
    removed: T,
}

impl<T> Change<T> {
    const fn side(&mut self, is_added: bool) -> &mut T {
        if is_added {
            &mut self.added
        } else {
            &mut self.removed
        }
    }
}

/// Changes of totals, by tenant and by queue.
#[derive(Default, Debug)]
pub(super) struct Sums {
    tenants: BTreeMap<String, Change<StoredBytes>>,
    queues: HashMap<IdKey, Change<QueueSize>>,
}

impl Sums {
    fn of_tenant(&mut self, tenant: &str, is_added: bool, change: impl FnOnce(&mut StoredBytes)) {
        // Not `entry`, which would copy the name for each row.
        match self.tenants.get_mut(tenant) {
            Some(known) => change(known.side(is_added)),
            None => change((self.tenants.entry(tenant.to_owned()).or_default()).side(is_added)),
        }
    }

    /// Counts the keys and entities of an agent.
    pub(super) fn count_state(&mut self, tenant: &TenantId, bytes: u64, is_added: bool) {
        self.of_tenant(tenant.as_str(), is_added, |sum| sum.state += bytes);
    }

    /// Counts a row of the index, if it stands for an ended run that waits for its deletion.
    pub(super) fn count_index_row(&mut self, row: &str, is_added: bool) {
        if let Some((tenant, bytes)) = name_in(row).and_then(expiring_bytes) {
            self.of_tenant(tenant.as_str(), is_added, |sum| sum.expiring += bytes);
        }
    }

    /// Counts a row of a table with messages or requests.
    pub(super) fn count_row(
        &mut self,
        table: CountedTable,
        key: &[u8],
        row: &[u8],
        is_added: bool,
    ) {
        let bytes = row.len() as u64;
        match table {
            CountedTable::Agents => {}
            CountedTable::Pending => {
                let Some(queue) = key.first_chunk() else {
                    return;
                };
                let size = self.queues.entry(*queue).or_default().side(is_added);
                (size.messages, size.bytes) = (size.messages + 1, size.bytes + bytes);
                if let Some(tenant) = tenant_of_message(row, is_outbox_key(queue)) {
                    let bytes = bytes + StoredBytes::MESSAGE;
                    self.of_tenant(tenant, is_added, |sum| sum.messages += bytes);
                }
            }
            CountedTable::Dead => {
                if let Some(tenant) = tenant_of_message(row, false) {
                    let bytes = bytes + StoredBytes::MESSAGE;
                    self.of_tenant(tenant, is_added, |sum| sum.dead_letters += bytes);
                }
            }
            CountedTable::Requests => {
                if let Some(tenant) = tenant_of_request(row) {
                    let bytes = bytes + REQUEST_BYTES;
                    self.of_tenant(tenant, is_added, |sum| sum.requests += bytes);
                }
            }
        }
    }

    /// The rows of a ledger that has only what was added here.
    pub(super) fn into_rows(self) -> BTreeMap<String, Vec<u8>> {
        let tenants = (self.tenants.into_iter())
            .filter(|(_, sum)| sum.added != StoredBytes::default())
            .map(|(tenant, sum)| ([STORED, &tenant].concat(), encode(&sum.added)));
        let queues =
            (self.queues.into_iter()).map(|(id, sum)| (queue_name(&id), encode(&sum.added)));
        (tenants.chain(queues))
            .filter_map(|(name, row)| Some((name, row.ok()?)))
            .collect()
    }
}

/// The part of the totals that a transaction has in memory.
#[derive(Debug)]
pub(super) struct Totals {
    progress: Progress,
    /// Those of the open entry.
    pub(super) sums: Sums,
    /// The tenants of agents and shards with a record, which takes long to decode.
    owners: HashMap<IdKey, TenantId>,
}

impl Totals {
    pub(super) fn of(tables: &Tables) -> Result<Self, StorageError> {
        let row = tables.meta.get(&COUNTED.to_owned())?;
        // After a damaged row the totals only follow the changes. `check` reports it.
        let progress = row.map(|row| decode("meta", row.value()).unwrap_or(Progress::All));
        Ok(Self {
            progress: progress.unwrap_or_default(),
            sums: Sums::default(),
            owners: HashMap::new(),
        })
    }

    /// Whether the counting of an earlier release's rows has begun, and needs further entries.
    pub(super) const fn is_counting(&self) -> bool {
        matches!(self.progress, Progress::Through(..))
    }

    /// Counts that the row with this key was replaced.
    pub(super) fn replace(
        &mut self,
        table: CountedTable,
        key: &[u8],
        before: Option<&[u8]>,
        after: Option<&[u8]>,
    ) {
        if self.progress.includes(table, key) {
            for (row, is_added) in [(before, false), (after, true)] {
                if let Some(row) = row {
                    self.sums.count_row(table, key, row, is_added);
                }
            }
        }
    }
}

/// The tenant in the text of a principal; `None` for an operator or the node.
fn tenant_in(principal: &str) -> Option<&str> {
    Some(principal.split_once('/')?.0)
}

/// The tenant for which a message or its dead letter counts. Only the first fields are read, as texts.
fn tenant_of_message(row: &[u8], is_unsent: bool) -> Option<&str> {
    let head = postcard::take_from_bytes(raw("pending", row).ok()?);
    let (_id, _, sender, receiver): (&str, Performative, &str, &str) = head.ok()?.0;
    let (sender, receiver) = (tenant_in(sender), tenant_in(receiver));
    if is_unsent {
        sender.or(receiver)
    } else {
        receiver.or(sender)
    }
}

fn tenant_of_request(row: &[u8]) -> Option<&str> {
    tenant_in(super::request_row::head_of(row)?.1)
}

/// The tenant in a row of `agents`.
pub(super) fn tenant_of_agent(row: &[u8]) -> Option<TenantId> {
    let (_, record) = split_stamp("agents", row).ok()?;
    Some(decode_agent(record).ok()?.address.tenant)
}

/// What the entities of a shard count as.
pub(super) const fn entity_bytes(totals: EntityTotals) -> u64 {
    match totals.count {
        0 => 0,
        count => totals.bytes + count * EntityRecord::BYTES,
    }
}

fn queue_name(queue: &IdKey) -> String {
    format!("{QUEUE}{:032x}", u128::from_be_bytes(*queue))
}

const fn changed(before: u64, added: u64, removed: u64) -> u64 {
    before.saturating_add(added).saturating_sub(removed)
}

/// The next rows of a table, as many as one entry counts, and whether they are the last.
type Batch = (Vec<(Vec<u8>, Vec<u8>)>, bool);

fn batch<K: TableKey>(table: &LoggedTable<'_, K>, after: &[u8]) -> Result<Batch, StorageError> {
    let first = K::parse(after).map_or(Bound::Unbounded, Bound::Excluded);
    let (mut rows, mut bytes) = (Vec::new(), 0);
    for row in table.range((first, Bound::Unbounded))? {
        if rows.len() >= BATCH_ROWS || bytes >= BATCH_BYTES {
            return Ok((rows, false));
        }
        let (key, row) = row?;
        bytes += row.value().len();
        rows.push((key.as_ref().to_vec(), row.value().to_vec()));
    }
    Ok((rows, true))
}

impl Group<'_> {
    /// Counts that the keys or entities of an agent or shard have grown or shrunk.
    pub(super) fn count_state(&mut self, unit: &IdKey, before: u64, after: u64) -> Applied<()> {
        if before == after || !self.totals.progress.includes(CountedTable::Agents, unit) {
            return Ok(());
        }
        if !self.totals.owners.contains_key(unit) {
            let row = self.agents.get(unit)?;
            let tenant = row.and_then(|row| tenant_of_agent(row.value()));
            self.totals.owners.extend(tenant.map(|one| (*unit, one)));
        }
        if let Some(tenant) = self.totals.owners.get(unit) {
            (self.totals.sums).count_state(tenant, before.abs_diff(after), after > before);
        }
        Ok(())
    }

    /// The size of the keys and entities of an agent or shard. A damaged row counts as nothing: its operation may have written already.
    fn state_bytes(&self, unit: &IdKey) -> Applied<u64> {
        let own = match self.usage_of(unit) {
            Err(Failure::Operation(_)) => 0,
            usage => usage?.bytes,
        };
        Ok(own + entity_bytes(self.entity_totals(agent_of(unit))?))
    }

    /// Writes or deletes a row of `agents`. Nothing else may change that table.
    pub(super) fn put_agent_row(&mut self, unit: &IdKey, row: Option<&[u8]>) -> Applied<()> {
        match row {
            Some(row) => {
                if self.agents.insert(unit, row)?.is_none() {
                    self.count_state(unit, 0, self.state_bytes(unit)?)?;
                }
            }
            None => {
                self.count_state(unit, self.state_bytes(unit)?, 0)?;
                self.agents.remove(unit)?;
                self.totals.owners.remove(unit);
            }
        }
        Ok(())
    }

    /// Writes the totals that the open entry has changed.
    pub(super) fn put_totals(&mut self) -> Applied<()> {
        self.count_more()?;
        let Sums { tenants, queues } = mem::take(&mut self.totals.sums);
        for (tenant, Change { added, removed }) in tenants {
            if added != removed {
                self.change_total_row(&[STORED, &tenant].concat(), |was: StoredBytes| {
                    StoredBytes {
                        state: changed(was.state, added.state, removed.state),
                        messages: changed(was.messages, added.messages, removed.messages),
                        dead_letters: changed(
                            was.dead_letters,
                            added.dead_letters,
                            removed.dead_letters,
                        ),
                        requests: changed(was.requests, added.requests, removed.requests),
                        expiring: changed(was.expiring, added.expiring, removed.expiring),
                    }
                })?;
            }
        }
        for (queue, Change { added, removed }) in queues {
            if added != removed {
                self.change_total_row(&queue_name(&queue), |was: QueueSize| QueueSize {
                    messages: changed(was.messages, added.messages, removed.messages),
                    bytes: changed(was.bytes, added.bytes, removed.bytes),
                })?;
            }
        }
        Ok(())
    }

    /// A total of nothing has no row.
    fn change_total_row<T>(&mut self, name: &String, change: impl FnOnce(T) -> T) -> Applied<()>
    where
        T: Default + PartialEq + Serialize + serde::de::DeserializeOwned,
    {
        let total = change(self.meta_row(name)?.unwrap_or_default());
        if total == T::default() {
            self.changed |= self.meta.remove(name)?.is_some();
            return Ok(());
        }
        self.put_meta(name, &encode(&total)?)
    }

    /// Counts the next rows that the totals lack. A ledger writes nothing for this until it is used, and not to a full disk.
    fn count_more(&mut self) -> Applied<()> {
        let (first, mut after) = match &self.totals.progress {
            Progress::All => return Ok(()),
            _ if self.reserve.is_some() => return Ok(()),
            Progress::Nothing if !self.changed && self.agents.len() == 0 => return Ok(()),
            Progress::Nothing => (Agents, Vec::new()),
            Progress::Through(table, last) => (*table, last.clone()),
        };
        let mut progress = Progress::All;
        use CountedTable::{Agents, Dead, Pending, Requests};
        for table in [Agents, Pending, Dead, Requests]
            .into_iter()
            .filter(|table| *table >= first)
        {
            let (rows, is_last) = match table {
                Agents => batch(&self.agents, &after)?,
                Pending => batch(&self.pending, &after)?,
                Dead => batch(&self.dead, &after)?,
                Requests => batch(&self.requests, &after)?,
            };
            for (key, row) in rows {
                if table != Agents {
                    self.totals.sums.count_row(table, &key, &row, true);
                } else if let Some((unit, tenant)) = IdKey::parse(&key).zip(tenant_of_agent(&row)) {
                    let bytes = self.state_bytes(&unit)?;
                    self.totals.sums.count_state(&tenant, bytes, true);
                }
                after = key;
            }
            if !is_last {
                progress = Progress::Through(table, after);
                break;
            }
            after = Vec::new();
        }
        self.put_meta(COUNTED, &encode(&progress)?)?;
        self.totals.progress = progress;
        Ok(())
    }
}

impl Reader<'_> {
    pub(super) fn queue_size(&self, queue: AgentId) -> Result<QueueSize, ReadError> {
        let name = queue_name(&agent_key(queue));
        let found = self.select(|tables| tables.meta.lookup(name))?;
        let size = found.row()?.map(|row| decode("meta", row.value()));
        Ok(size.transpose()?.unwrap_or_default())
    }
}
