//! Finds and lists the runs in the ledgers that this node writes. All functions read the store, and lists can block for long.

use std::{cmp::Reverse, collections::BinaryHeap, sync::Arc};

use caxton_capabilities::{Address, AgentId, MessageId};

use super::{
    Approval, Cancellation, RunDetails, RunRecord, RunState,
    approval::PENDING,
    record::{BY_ID, BY_TIME, details_key},
    signals::{approval_key, approvals},
};
use crate::{
    agent::steps_of,
    gateway::{AgentPort, Gateway, Home},
    own_keys::OwnKeys,
    ports::{EntityRef, Ledger, LedgerError, Pending, remote::is_outbox},
};

/// Names of an index that are read at a time.
const PAGE: usize = 256;
/// Sorts before the id of every run.
const LOWEST_ID: &str = "msg_00000000000000000000000000";

/// The part of a list that one request reads.
#[derive(Clone, Debug)]
pub struct ListRange {
    /// [`ListPage::next`] of the previous page, or the cursor of an item.
    pub after: Option<String>,
    /// The most items on the page, at least 1.
    pub limit: usize,
    /// The search ends after this many names of the index, wanted or not, and the others of the same millisecond. At least 1.
    pub names_max: usize,
}

/// A page of runs or approvals.
#[derive(Clone, Debug)]
pub struct ListPage<T> {
    /// The newest first.
    pub items: Vec<T>,
    /// Where the list continues. An empty page can have a next one too.
    pub next: Option<String>,
    /// Whether a wanted item was omitted because its agent is moving.
    pub is_incomplete: bool,
}

/// A run of this node, as it was when it was found.
#[derive(Clone, Debug)]
pub struct FoundRun {
    /// Its state.
    pub record: RunRecord,
    /// The port of its agent or shard.
    pub(crate) unit: Arc<AgentPort>,
    /// The id under which the ledger has its keys.
    pub(crate) owner: AgentId,
}

impl FoundRun {
    pub(crate) fn keys(&self) -> OwnKeys<'_> {
        OwnKeys {
            ledger: &**self.unit.home.ledger(),
            agent: self.owner,
        }
    }

    /// What it has done so far.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn details(&self) -> Result<RunDetails, LedgerError> {
        let RunRecord {
            id, trace, state, ..
        } = self.record;
        if state.has_ended() {
            return Ok(self.keys().get(&details_key(id))?.unwrap_or_default());
        }
        let steps = match steps_of(self.keys(), id, trace) {
            // Its end has deleted the journal during the reading.
            Err(error) => return self.keys().get(&details_key(id))?.ok_or(error),
            Ok(steps) => steps,
        };
        Ok(RunDetails {
            steps,
            approvals: approvals(self.keys(), id, trace)?,
            ..RunDetails::default()
        })
    }

    /// The approval of one of its steps.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn approval(&self, step: u32) -> Result<Option<Approval>, LedgerError> {
        match self
            .keys()
            .get(&approval_key(self.record.id, self.record.trace, step))?
        {
            None => {
                let details: RunDetails = self
                    .keys()
                    .get(&details_key(self.record.id))?
                    .unwrap_or_default();
                Ok(details
                    .approvals
                    .into_iter()
                    .find(|approval| approval.step == step))
            }
            open => Ok(open),
        }
    }
}

impl dyn Ledger {
    /// A message that is not settled, with the id of its mailbox.
    pub(crate) fn pending_message(
        &self,
        id: MessageId,
    ) -> Result<Option<(AgentId, Pending)>, LedgerError> {
        let Some((owner, sequence)) = self.position_of(id)? else {
            return Ok(None);
        };
        let next = self.pending(owner, sequence.saturating_sub(1), 1)?.pop();
        Ok(next
            .filter(|next| next.sequence == sequence)
            .map(|pending| (owner, pending)))
    }
}

/// The next leader answers for a ledger that this node has just lost.
fn unless_deposed<T: Default>(result: Result<T, LedgerError>) -> Result<T, LedgerError> {
    match result {
        Err(LedgerError::Deposed) => Ok(T::default()),
        other => other,
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct IndexEntry {
    name: String,
    owner: AgentId,
    /// The position of its ledger in [`MergedIndex::homes`].
    home: usize,
    /// Whether it is the last of a full page, so that its ledger may have more.
    ends_page: bool,
}

/// One index of several ledgers, in the order of its names. It holds at most a page of each ledger.
struct MergedIndex<'a> {
    index: &'a str,
    homes: &'a [Arc<Home>],
    entries: BinaryHeap<Reverse<IndexEntry>>,
}

impl<'a> MergedIndex<'a> {
    fn open(
        index: &'a str,
        homes: &'a [Arc<Home>],
        cursor: Option<&str>,
    ) -> Result<Self, LedgerError> {
        let mut merged = Self {
            index,
            homes,
            entries: BinaryHeap::new(),
        };
        // `!` sorts after the space that ends a cursor.
        let after = cursor.map(|cursor| format!("{index}{cursor}!"));
        for home in 0..homes.len() {
            merged.read_page(home, after.as_deref())?;
        }
        Ok(merged)
    }

    fn home(&self, position: usize) -> &'a Arc<Home> {
        self.homes
            .get(position)
            .expect("entries come only from these homes")
    }

    fn read_page(&mut self, home: usize, after: Option<&str>) -> Result<(), LedgerError> {
        let page = unless_deposed(self.home(home).ledger().indexed(self.index, after, PAGE))?;
        for (position, (name, owner)) in page.into_iter().enumerate() {
            self.entries.push(Reverse(IndexEntry {
                name,
                owner,
                home,
                ends_page: position + 1 == PAGE,
            }));
        }
        Ok(())
    }

    fn pop(&mut self) -> Result<Option<IndexEntry>, LedgerError> {
        let Some(Reverse(entry)) = self.entries.pop() else {
            return Ok(None);
        };
        if entry.ends_page {
            self.read_page(entry.home, Some(entry.name.as_str()))?;
        }
        Ok(Some(entry))
    }
}

/// The cursor, state and address in a name of a list's index.
fn split_name(name: &str) -> Option<(&str, &str, Address)> {
    let mut fields = name.split_once('/')?.1.splitn(3, ' ');
    Some((
        fields.next()?,
        fields.next()?,
        Address::parse_actor(fields.next()?).ok()?,
    ))
}

impl Gateway {
    pub(super) fn open_homes(&self) -> impl Iterator<Item = Arc<Home>> {
        let all = self
            .partition_homes()
            .into_iter()
            .chain([Arc::clone(self.node_home())]);
        all.filter(|home| home.is_open())
    }

    /// The port of an agent or an entity's shard, if these are its rows, and not those of an outbox or of a move.
    pub(super) fn unit_of(
        &self,
        home: &Arc<Home>,
        address: &Address,
        owner: AgentId,
    ) -> Option<Arc<AgentPort>> {
        let unit = self
            .routes()
            .get(address)
            .filter(|unit| Arc::ptr_eq(&unit.home, home))?;
        let id = address
            .entity
            .clone()
            .map_or(unit.id, |id| EntityRef { agent: unit.id, id }.key());
        (id == owner).then_some(unit)
    }

    /// The run of a message, if this node has it.
    ///
    /// # Errors
    /// The store cannot be read, or has the run of an agent that is [moving](LedgerError::Moving).
    pub fn find_run(&self, id: MessageId) -> Result<Option<FoundRun>, LedgerError> {
        let (mut all, mut is_moving) = (Vec::new(), false);
        for home in self.open_homes().filter(|home| home.ledger().is_leased()) {
            match unless_deposed(self.runs_in(&home, id)) {
                Err(LedgerError::Moving) => is_moving = true,
                found => all.extend(found?),
            }
        }
        if is_moving && all.is_empty() {
            return Err(LedgerError::Moving);
        }
        // An idempotency key can be used again after a day.
        Ok(all
            .into_iter()
            .max_by_key(|found| found.record.ended_ms.unwrap_or(u64::MAX)))
    }

    /// A run has ended when the committed rows no longer have its message as pending: its keys are read also before their commit.
    fn runs_in(&self, home: &Arc<Home>, id: MessageId) -> Result<Vec<FoundRun>, LedgerError> {
        let ledger = &**home.ledger();
        if let Some((owner, _)) = ledger.position_of(id)? {
            let found = self.open_run(home, owner, id)?;
            if found.is_none()
                && !is_outbox(owner)
                && let Some((_, pending)) = ledger.pending_message(id)?
                && let Some(receiver) = pending.envelope.receiver.as_agent()
            {
                self.unit_of(home, receiver, owner)
                    .ok_or(LedgerError::Moving)?;
            }
            return Ok(Vec::from_iter(found));
        }
        let mut found = Vec::new();
        for (_, owner) in ledger.indexed(&format!("{BY_ID}{id}"), None, PAGE)? {
            if let Some(record) = RunRecord::load(
                OwnKeys {
                    ledger,
                    agent: owner,
                },
                id,
            )? {
                let unit = self
                    .unit_of(home, &record.receiver, owner)
                    .ok_or(LedgerError::Moving)?;
                found.push(FoundRun {
                    record,
                    unit,
                    owner,
                });
            }
        }
        Ok(found)
    }

    pub(super) fn open_run(
        &self,
        home: &Arc<Home>,
        owner: AgentId,
        id: MessageId,
    ) -> Result<Option<FoundRun>, LedgerError> {
        let keys = OwnKeys {
            ledger: &**home.ledger(),
            agent: owner,
        };
        // Not `pending_message`: it lacks a message whose end waits for its commit, while the record of that end can be unreadable yet.
        let pending = home.ledger().committed_envelope(id)?;
        let stored = RunRecord::load(keys, id)?;
        // The end of an earlier run of this message is in the index. An end that waits for its commit is not.
        let is_ending = match stored.as_ref().filter(|record| record.state.has_ended()) {
            Some(record) => {
                keys.ledger
                    .indexed(&record.listed_name(), None, 1)?
                    .is_empty()
                    || keys.ledger.position_of(id)?.is_none()
            }
            None => false,
        };
        let record = match (stored, pending.filter(|_| !is_ending)) {
            (Some(record), _) if !record.state.has_ended() => Some(record),
            (ending, None) => ending.map(|record| RunRecord {
                state: RunState::Running,
                ended_ms: None,
                failure: None,
                ..record
            }),
            (_, Some(envelope)) => envelope.receiver.as_agent().and_then(|receiver| {
                let version = self.routes().get(receiver)?.version();
                (self.has_journal(&version) && envelope.starts_run())
                    .then(|| RunRecord::queued(&envelope, receiver, &version))
            }),
        };
        let Some(mut record) = record else {
            return Ok(None);
        };
        record.cancellation = Cancellation::load(keys, id)?;
        let record = self.with_awaited_replies(record);
        Ok(self
            .unit_of(home, &record.receiver, owner)
            .map(|unit| FoundRun {
                record,
                unit,
                owner,
            }))
    }

    /// Only the record of a run that has left memory has its waits.
    fn with_awaited_replies(&self, mut record: RunRecord) -> RunRecord {
        if record.state == RunState::Running
            && let Some(port) = self.routes().actor(&record.receiver)
        {
            let receivers = port.awaiting.receivers().into_iter();
            record.waits_for = receivers.map(|from| format!("reply of {from}")).collect();
        }
        record
    }

    /// A page of the wanted runs. Queued ones are not listed.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn list_runs(
        &self,
        mut is_wanted: impl FnMut(&Address, RunState) -> bool,
        range: &ListRange,
    ) -> Result<ListPage<RunRecord>, LedgerError> {
        let is_listed = |address: &Address, state: &str| {
            state
                .parse::<RunState>()
                .is_ok_and(|state| is_wanted(address, state))
        };
        self.list_index(BY_TIME, range, is_listed, |keys, id, state| {
            let (Ok(id), Ok(state)) = (id.parse(), state.parse()) else {
                return Ok(None);
            };
            Ok(RunRecord::load(keys, id)?
                .map(|record| self.with_awaited_replies(RunRecord { state, ..record })))
        })
    }

    /// The same for pending approvals, without their contents.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn list_approvals(
        &self,
        mut is_wanted: impl FnMut(&Address) -> bool,
        range: &ListRange,
    ) -> Result<ListPage<Approval>, LedgerError> {
        let is_listed = |address: &Address, _: &str| is_wanted(address);
        self.list_index(PENDING, range, is_listed, |keys, id, _| {
            let Some((run, step)) = Approval::parse_id(id) else {
                return Ok(None);
            };
            let Some(record) = RunRecord::load(keys, run)? else {
                return Ok(None);
            };
            Ok(keys
                .get(&approval_key(run, record.trace, step))?
                .map(Approval::without_content))
        })
    }

    /// A page of an index of all ledgers. `is_wanted` gets the address and state in a name, and `read` its id and state.
    fn list_index<T>(
        &self,
        index: &str,
        range: &ListRange,
        mut is_wanted: impl FnMut(&Address, &str) -> bool,
        read: impl Fn(OwnKeys<'_>, &str, &str) -> Result<Option<T>, LedgerError>,
    ) -> Result<ListPage<T>, LedgerError> {
        let homes = Vec::from_iter(self.open_homes());
        let mut merged = MergedIndex::open(index, &homes, range.after.as_deref())?;
        let mut page = ListPage {
            items: Vec::new(),
            next: None,
            is_incomplete: false,
        };
        let (mut searched, mut last_time, mut last_listed) = (0, String::new(), None);
        while let Some(entry) = merged.pop()? {
            let Some((cursor, state, address)) = split_name(&entry.name) else {
                continue;
            };
            let (time, id) = cursor.split_once('-').unwrap_or_default();
            if searched >= range.names_max && time != last_time {
                // SECURITY: the caller may not be permitted to see this run, so the cursor has only a time.
                page.next = Some(format!("{time}-{LOWEST_ID}"));
                break;
            }
            searched += 1;
            time.clone_into(&mut last_time);
            if !is_wanted(&address, state) {
                continue;
            }
            if page.items.len() >= range.limit {
                page.next = last_listed;
                break;
            }
            let home = merged.home(entry.home);
            let keys = OwnKeys {
                ledger: &**home.ledger(),
                agent: entry.owner,
            };
            if self.unit_of(home, &address, entry.owner).is_none() {
                page.is_incomplete = true;
            } else if let Some(item) = unless_deposed(read(keys, id, state))? {
                page.items.push(item);
                last_listed = Some(cursor.to_owned());
            }
        }
        Ok(page)
    }
}
