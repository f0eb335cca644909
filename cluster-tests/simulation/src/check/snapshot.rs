//! Reads the ledgers of all nodes at one moment, once nothing waits in them.

use std::collections::BTreeMap;

use caxton_actors::ports::{DeadLetter, Digest, EntityRef, Ledger as _, LedgerError};
use caxton_capabilities::{Address, AgentId};
use caxton_store::{DeadLetterFilter, RowParts, StoredLedger};

use super::{Invariant, Violation};
use crate::{
    cluster,
    machine::NodeId,
    workload::{Entry, TaskId, agents, read_log},
};

/// What the keys of journals begin with.
const JOURNALS: &str = "\u{1}ask/";

#[derive(Debug, Default)]
pub(super) struct Snapshot {
    /// The log of each agent and entity.
    pub(super) logs: BTreeMap<Address, Vec<Entry>>,
    pub(super) letters: BTreeMap<TaskId, DeadLetter>,
}

fn unfinished(text: String) -> Violation {
    Violation::new(Invariant::Progress, text).for_now()
}

impl From<LedgerError> for Violation {
    fn from(error: LedgerError) -> Self {
        unfinished(error.to_string())
    }
}

/// The rows of each partition, and the ledger of each node, with their names.
fn ledgers() -> Result<Vec<(String, StoredLedger)>, Violation> {
    let (mut ledgers, mut partitions) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for id in cluster::members() {
        let node = cluster::running(id).ok_or_else(|| unfinished(format!("{id} does not run")))?;
        ledgers.push((id.to_string(), node.store.view()?));
        for rows in node.partitions.service.rows() {
            let (view, head) = rows.view();
            let replicas = partitions.entry(rows.partition()).or_default();
            replicas.push((id, head.index, view));
        }
    }
    for (partition, replicas) in partitions {
        let newest = replicas.iter().max_by_key(|(_, index, _)| *index);
        let (_, index, view) = newest.expect("it has a replica");
        let name = format!("partition {partition}");
        require_idle(&name, view)?;
        compare(&name, *index, &replicas)?;
        ledgers.push((name, view.clone()));
    }
    Ok(ledgers)
}

fn compare(
    name: &str,
    index: u64,
    replicas: &[(NodeId, u64, StoredLedger)],
) -> Result<(), Violation> {
    if let Some((node, own, _)) = replicas.iter().find(|(_, own, _)| *own < index) {
        return Err(unfinished(format!(
            "{name} is at index {index}, and on {node} at {own}"
        )));
    }
    let mut digests = BTreeMap::new();
    for (node, _, view) in replicas {
        let (mut parts, mut rows) = (RowParts::new(view.clone()), Vec::new());
        while let Some(part) = parts.next_part()? {
            rows.extend(part);
        }
        digests.insert(Digest::of(&rows), node.to_string());
    }
    if digests.len() > 1 {
        let nodes: Vec<_> = digests.into_values().collect();
        let text = format!("at index {index}, the rows of {name} differ between {nodes:?}");
        return Err(Violation::new(Invariant::Owner, text));
    }
    Ok(())
}

fn require_idle(name: &str, ledger: &StoredLedger) -> Result<(), Violation> {
    // If the leader of a move is lost before it has stopped the agent, the receiver keeps the first parts until the next attempt.
    if let Some(record) = ledger.staged()?.into_iter().find_map(|one| one.record) {
        return Err(unfinished(format!(
            "{} is staged in {name}",
            record.address
        )));
    }
    let waiting = ledger.pending_count()?;
    if waiting == 0 {
        return Ok(());
    }
    let outboxes = ledger.outboxes()?.into_iter().map(|outbox| outbox.id);
    let mut queues = outboxes.chain(owners(ledger)?.into_iter().map(|(_, keys)| keys));
    let first = queues.find_map(|queue| ledger.pending(queue, 0, 1).ok()?.pop());
    let to = first
        .as_ref()
        .map(|first| first.envelope.receiver.to_string());
    let violation = unfinished(format!(
        "{waiting} messages wait in {name}, the first for {to:?}"
    ));
    let task = first.and_then(|first| TaskId::of(&first.envelope));
    Err(task.into_iter().fold(violation, Violation::and))
}

/// The agents and entities in a ledger, each with the id of its state.
fn owners(ledger: &StoredLedger) -> Result<Vec<(Address, AgentId)>, LedgerError> {
    let mut owners = Vec::new();
    for record in ledger.agents()? {
        if record.address.shard.is_some() {
            for (id, _) in ledger.entities(record.id, "", None, usize::MAX)? {
                let address = agents::address(&format!("{}/{id}", record.address.without_entity()));
                let agent = record.id;
                owners.push((address, EntityRef { agent, id }.key()));
            }
        }
        owners.push((record.address, record.id));
    }
    Ok(owners)
}

pub(super) fn take() -> Result<Snapshot, Violation> {
    let (mut snapshot, mut homes) = (Snapshot::default(), BTreeMap::new());
    for (name, ledger) in ledgers()? {
        require_idle(&name, &ledger)?;
        let letters = ledger.dead_letters(&DeadLetterFilter::default(), None, usize::MAX)?;
        for (owner, keys) in owners(&ledger)? {
            let journals = ledger.kv_keys(keys, JOURNALS, None, usize::MAX)?;
            let is_of =
                |key: &str, letter: &DeadLetter| key.contains(&letter.envelope.id.to_string());
            if let Some(key) =
                (journals.iter()).find(|key| !letters.iter().any(|letter| is_of(key, letter)))
            {
                return Err(unfinished(format!("{owner} keeps {key:?} of an ended run")));
            }
            if let Some(other) = homes.insert(owner.clone(), name.clone()) {
                let text = format!("{owner} is in {other} and in {name}");
                return Err(Violation::new(Invariant::Owner, text).for_now());
            }
            let (length, entries) = read_log(&ledger, keys)?;
            if !entries.iter().map(|entry| entry.position).eq(1..=length) {
                let text = format!("{owner} has stored the length {length}, and {entries:?}");
                return Err(Violation::new(Invariant::State, text));
            }
            snapshot.logs.insert(owner, entries);
        }
        for letter in letters {
            (snapshot.letters).extend(TaskId::of(&letter.envelope).map(|task| (task, letter)));
        }
    }
    Ok(snapshot)
}
