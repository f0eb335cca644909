//! Finds and lists the runs in the ledgers that this node writes. All functions read the store, and lists can block for long.

use std::sync::Arc;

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
    fn open_homes(&self) -> impl Iterator<Item = Arc<Home>> {
        let all = self
            .partition_homes()
            .into_iter()
            .chain([Arc::clone(self.node_home())]);
        all.filter(|home| home.is_open())
    }

    /// The port of an agent or an entity's shard, if these are its rows, and not those of an outbox or of a move.
    fn unit_of(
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
        let pending = home.ledger().pending_message(id)?;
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
            (_, Some((_, Pending { envelope, .. }))) => {
                envelope.receiver.as_agent().and_then(|receiver| {
                    let version = self.routes().get(receiver)?.version();
                    (self.has_journal(&version) && envelope.starts_run())
                        .then(|| RunRecord::queued(&envelope, receiver, &version))
                })
            }
        };
        let Some(mut record) = record else {
            return Ok(None);
        };
        record.cancellation = Cancellation::load(keys, id)?;
        Ok(self
            .unit_of(home, &record.receiver, owner)
            .map(|unit| FoundRun {
                record,
                unit,
                owner,
            }))
    }

    /// The first wanted runs after a [cursor](RunRecord::cursor). Queued ones are not listed.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn list_runs(
        &self,
        mut is_wanted: impl FnMut(&Address, RunState) -> bool,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<RunRecord>, LedgerError> {
        self.list_index(BY_TIME, after, limit, &mut |keys, id, state, address| {
            let (Ok(id), Ok(state)) = (id.parse(), state.parse()) else {
                return Ok(None);
            };
            if !is_wanted(address, state) {
                return Ok(None);
            }
            Ok(RunRecord::load(keys, id)?.map(|record| RunRecord { state, ..record }))
        })
    }

    /// The same for pending approvals, without their contents.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn list_approvals(
        &self,
        mut is_wanted: impl FnMut(&Address) -> bool,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<Approval>, LedgerError> {
        self.list_index(PENDING, after, limit, &mut |keys, id, _, address| {
            let Some((run, step)) = Approval::parse_id(id).filter(|_| is_wanted(address)) else {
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

    /// Merges an index of all ledgers. `read` gets the id, state and address in a name, and returns its item if that is wanted.
    fn list_index<T>(
        &self,
        index: &str,
        after: Option<&str>,
        limit: usize,
        read: &mut impl FnMut(OwnKeys<'_>, &str, &str, &Address) -> Result<Option<T>, LedgerError>,
    ) -> Result<Vec<T>, LedgerError> {
        let mut items = std::collections::BTreeMap::<String, T>::new();
        'homes: for home in self.open_homes() {
            // `!` sorts after the space that ends a cursor.
            let (ledger, mut last) = (
                &**home.ledger(),
                after.map(|cursor| format!("{index}{cursor}!")),
            );
            loop {
                let mut page = unless_deposed(ledger.indexed(index, last.as_deref(), PAGE))?;
                for (name, agent) in &page {
                    let Some((cursor, state, address)) = split_name(name) else {
                        continue;
                    };
                    if items.len() >= limit
                        && items
                            .last_key_value()
                            .is_none_or(|(end, _)| **end < *cursor)
                    {
                        continue 'homes;
                    }
                    let id = cursor.split_once('-').unwrap_or_default().1;
                    let item = unless_deposed(read(
                        OwnKeys {
                            ledger,
                            agent: *agent,
                        },
                        id,
                        state,
                        &address,
                    ))?;
                    items.extend(
                        item.filter(|_| self.unit_of(&home, &address, *agent).is_some())
                            .map(|item| (cursor.to_owned(), item)),
                    );
                    if items.len() > limit {
                        items.pop_last();
                    }
                }
                if page.len() < PAGE {
                    break;
                }
                last = page.pop().map(|(name, _)| name);
            }
        }
        Ok(items.into_values().collect())
    }
}
