//! Offline verification of a data folder: pages, rows, references between rows, and programs.
//!
//! No other process may use the folder. The database and the programs are not changed.

use std::{
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
};

use caxton_actors::{
    conversation::RESERVED,
    envelope::Envelope,
    ports::{DeadLetter, Digest},
};
use redb::{
    Database, ReadTransaction, ReadableDatabase as _, ReadableTable as _, StorageError, TableError,
};
use serde::de::DeserializeOwned;

use super::{
    agent_row::decode_agent,
    entities::totals_name,
    file::{DATABASE_FILE, OpenStoreError, storage},
    index::{INDEX, index_row},
    medium::{FileMedium, Verify},
    programs::ProgramFolder,
    replay::open_offline,
    request_row::RequestRow,
    tables::{
        AGENTS, DEAD, KV, MESSAGES, META, MessageRow, PENDING, REQUESTS, USAGE, UsageRow, agent_of,
        decode, message_key, raw, split_dead_key, split_pending_key, split_stamp,
    },
    totals::{COUNTED, CountedTable, Progress, QUEUE, STORED, Sums, entity_bytes, tenant_of_agent},
};

/// Findings that are listed; further ones are counted.
const FINDINGS_MAX: usize = 100;
/// Page cache while a store is checked.
const CACHE_BYTES: usize = 32 << 20;

/// The result of a verification.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// Whether all pages of the database are valid.
    pub pages_sound: bool,
    /// Waiting messages.
    pub pending: u64,
    /// Message ids that are remembered.
    pub messages: u64,
    /// Keys of all agents and entities, without those of the runtime.
    pub keys: u64,
    /// Agents.
    pub agents: u64,
    /// Dead letters.
    pub dead_letters: u64,
    /// Programs whose content matches their hash.
    pub programs: u64,
    /// Descriptions of the first hundred problems.
    pub findings: Vec<String>,
    /// The number of problems.
    pub wrong: u64,
}

impl Report {
    /// Whether there are no problems.
    #[must_use]
    pub const fn is_sound(&self) -> bool {
        self.pages_sound && self.wrong == 0
    }

    fn add(&mut self, finding: impl fmt::Display) {
        self.wrong += 1;
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push(finding.to_string());
        }
    }
}

/// Verifies the store in `folder`.
///
/// # Errors
/// There is no store, it is in use, or its pages or its log are damaged.
pub fn check(folder: &Path) -> Result<Report, OpenStoreError> {
    let path = folder.join(DATABASE_FILE);
    let medium = FileMedium::new(path.clone(), CACHE_BYTES).read_only();
    // INVARIANT: pages are verified before the log is applied, which gives some of them new checksums.
    let (database, _) = open_offline(&path, &medium, Verify::Everything)?;
    let mut report = Report::default();
    // The content is untrusted: if redb panics because of it, also when it closes the database, that is a finding.
    let checked = catch_unwind(AssertUnwindSafe(|| check_database(database, &mut report)));
    match checked {
        Ok(Ok(())) => {}
        Ok(Err(error)) => report.add(format_args!("`{DATABASE_FILE}`: {error}")),
        Err(_) => report.add(format_args!("the content of `{DATABASE_FILE}` is invalid")),
    }
    check_programs(folder, &mut report).map_err(|source| OpenStoreError::Folder {
        path: folder.to_owned(),
        source,
    })?;
    Ok(report)
}

fn check_database(mut database: Database, report: &mut Report) -> Result<(), StorageError> {
    report.pages_sound = database.check_integrity().map_err(storage)?;
    if !report.pages_sound {
        report.add(format_args!("`{DATABASE_FILE}` has damaged pages"));
    }
    let txn = database.begin_read().map_err(storage)?;
    check_messages(&txn, report)?;
    check_pending(&txn, report)?;
    check_dead(&txn, report)?;
    check_keys(&txn, report)?;
    check_index(&txn, report)?;
    check_requests(&txn, report)?;
    for row in txn.open_table(AGENTS).map_err(storage)?.iter()? {
        report.agents += 1;
        let (_, row) = row?;
        match split_stamp("agents", row.value()) {
            Ok((_, row)) => {
                if let Err(error) = decode_agent(row) {
                    report.add(error);
                }
            }
            Err(error) => report.add(error),
        }
    }
    // A damaged row makes them differ too.
    if report.wrong == 0 {
        check_totals(&txn, report)?;
    }
    Ok(())
}

/// Checks that the running totals are those of the rows, once all rows were counted.
fn check_totals(txn: &ReadTransaction, report: &mut Report) -> Result<(), StorageError> {
    let (meta, mut sums) = (txn.open_table(META).map_err(storage)?, Sums::default());
    let progress = meta.get(COUNTED)?;
    if progress.and_then(|row| read("meta", row.value(), report)) != Some(Progress::All) {
        return Ok(());
    }
    for (table, counted) in [(PENDING, CountedTable::Pending), (DEAD, CountedTable::Dead)] {
        for row in txn.open_table(table).map_err(storage)?.iter()? {
            let (key, row) = row?;
            sums.count_row(counted, key.value(), row.value(), true);
        }
    }
    for row in txn.open_table(REQUESTS).map_err(storage)?.iter()? {
        let (key, row) = row?;
        sums.count_row(CountedTable::Requests, key.value(), row.value(), true);
    }
    let usage = txn.open_table(USAGE).map_err(storage)?;
    for row in txn.open_table(AGENTS).map_err(storage)?.iter()? {
        let (agent, row) = row?;
        let own = usage.get(agent.value())?;
        let own = own.and_then(|row| UsageRow::decode(row.value()).ok());
        let entities = meta.get(totals_name(agent_of(agent.value())).as_str())?;
        let entities = entities.and_then(|row| read("meta", row.value(), report));
        let bytes = own.unwrap_or_default().bytes + entity_bytes(entities.unwrap_or_default());
        if let Some(tenant) = tenant_of_agent(row.value()) {
            sums.count_state(&tenant, bytes, true);
        }
    }
    for row in meta.range(INDEX..format!("{INDEX}~").as_str())? {
        sums.count_index_row(row?.0.value(), true);
    }
    let mut expected = sums.into_rows();
    for prefix in [QUEUE, STORED] {
        for row in meta.range(prefix..format!("{prefix}~").as_str())? {
            let (name, row) = row?;
            if expected.remove(name.value()).as_deref() != Some(row.value()) {
                report.add(format_args!(
                    "the total {:?} is not that of its rows",
                    name.value()
                ));
            }
        }
    }
    for name in expected.keys() {
        report.add(format_args!("the total {name:?} is missing"));
    }
    Ok(())
}

fn read<T: DeserializeOwned>(table: &'static str, row: &[u8], report: &mut Report) -> Option<T> {
    decode(table, row).map_err(|error| report.add(error)).ok()
}

/// Checks that each row can be decoded, and that waiting and dead messages have their second row.
fn check_messages(txn: &ReadTransaction, report: &mut Report) -> Result<(), StorageError> {
    let messages = txn.open_table(MESSAGES).map_err(storage)?;
    let pending = txn.open_table(PENDING).map_err(storage)?;
    let dead = txn.open_table(DEAD).map_err(storage)?;
    for row in messages.iter()? {
        let (key, row) = row?;
        report.messages += 1;
        let whole = match read("messages", row.value(), report) {
            Some(MessageRow::Pending {
                agent, sequence, ..
            }) => pending
                .get(&super::tables::pending_key(&agent, sequence))?
                .is_some(),
            Some(MessageRow::Dead { at_ms, .. }) => dead
                .get(&super::tables::dead_key(at_ms, key.value()))?
                .is_some(),
            Some(MessageRow::Done { .. } | MessageRow::Dropped { .. }) | None => true,
        };
        if !whole {
            report.add(format_args!(
                "the content of a message is missing: id {:02x?}",
                key.value()
            ));
        }
    }
    Ok(())
}

/// Checks that each envelope can be decoded, and that the row of its id refers to it.
fn check_pending(txn: &ReadTransaction, report: &mut Report) -> Result<(), StorageError> {
    let messages = txn.open_table(MESSAGES).map_err(storage)?;
    for row in txn.open_table(PENDING).map_err(storage)?.iter()? {
        let (key, row) = row?;
        report.pending += 1;
        let Some(envelope) = read::<Envelope>("pending", row.value(), report) else {
            continue;
        };
        let (of, at) = split_pending_key(key.value());
        let known = messages.get(&message_key(envelope.id))?;
        let known = known.and_then(|known| decode("messages", known.value()).ok());
        if !matches!(known, Some(MessageRow::Pending { agent, sequence, .. }) if agent == of && sequence == at)
        {
            report.add(format_args!(
                "{} waits, but the row of its id does not refer to it",
                envelope.id
            ));
        }
    }
    Ok(())
}

fn check_dead(txn: &ReadTransaction, report: &mut Report) -> Result<(), StorageError> {
    let messages = txn.open_table(MESSAGES).map_err(storage)?;
    for row in txn.open_table(DEAD).map_err(storage)?.iter()? {
        let (key, row) = row?;
        report.dead_letters += 1;
        let Some(letter) = read::<DeadLetter>("dead-letters", row.value(), report) else {
            continue;
        };
        let (at_ms, id) = split_dead_key(key.value());
        let known = messages
            .get(&id)?
            .and_then(|known| decode("messages", known.value()).ok());
        let leads_here = matches!(known, Some(MessageRow::Dead { at_ms: at, .. }) if at == at_ms);
        if !leads_here || id != message_key(letter.envelope.id) {
            report.add(format_args!(
                "{} is a dead letter, but the row of its id does not refer to it",
                letter.envelope.id
            ));
        }
    }
    Ok(())
}

/// Checks that each request with an idempotency key can be read.
fn check_requests(txn: &ReadTransaction, report: &mut Report) -> Result<(), StorageError> {
    let table = match txn.open_table(REQUESTS) {
        Ok(table) => table,
        Err(TableError::TableDoesNotExist(_)) => return Ok(()), // A store of an earlier version.
        Err(error) => return Err(storage(error)),
    };
    for row in table.iter()? {
        let (id, row) = row?;
        if let Err(error) = RequestRow::decode(id.value(), row.value()) {
            report.add(error);
        }
    }
    Ok(())
}

/// Checks that each value can be read, and that the recorded usage of each agent is correct.
fn check_keys(txn: &ReadTransaction, report: &mut Report) -> Result<(), StorageError> {
    let mut counted = std::collections::BTreeMap::<Vec<u8>, UsageRow>::new();
    for row in txn.open_table(KV).map_err(storage)?.iter()? {
        let (key, row) = row?;
        let (agent, name) = key.value().split_at_checked(16).unwrap_or_default();
        report.keys += u64::from(name.first().copied().map(char::from) != Some(RESERVED));
        match raw("kv", row.value()) {
            Ok(value) => {
                let usage = counted.entry(agent.to_vec()).or_default();
                usage.add_key(name, value.len());
            }
            Err(error) => report.add(error),
        }
    }
    for row in txn.open_table(USAGE).map_err(storage)?.iter()? {
        let (agent, row) = row?;
        let Ok(recorded) = UsageRow::decode(row.value()).map_err(|error| report.add(error)) else {
            continue;
        };
        let found = counted.remove(agent.value().as_slice()).unwrap_or_default();
        let recorded = UsageRow {
            sequence: found.sequence,
            ..recorded
        };
        if recorded != found {
            report.add(format_args!(
                "the recorded usage of an agent is {recorded:?}, but it has {found:?}"
            ));
        }
    }
    counted.retain(|owner, found| found.is_stored_for(owner));
    for found in counted.values() {
        report.add(format_args!(
            "an agent has {found:?} without recorded usage"
        ));
    }
    Ok(())
}

/// Checks that the index has a row for each indexed key, and no others.
fn check_index(txn: &ReadTransaction, report: &mut Report) -> Result<(), StorageError> {
    let meta = txn.open_table(META).map_err(storage)?;
    let mut surplus = 0_u64;
    for row in meta.range(INDEX..)? {
        let (name, _) = row?;
        if !name.value().starts_with(INDEX) {
            break;
        }
        surplus += 1;
    }
    for row in txn.open_table(KV).map_err(storage)?.iter()? {
        let (key, _) = row?;
        let Some(name) = index_row(key.value()) else {
            continue;
        };
        if meta.get(name.as_str())?.is_some() {
            surplus = surplus.saturating_sub(1);
        } else {
            report.add(format_args!("the index lacks the row {name:?}"));
        }
    }
    if surplus > 0 {
        report.add(format_args!("rows of the index without a key: {surplus}"));
    }
    Ok(())
}

fn check_programs(folder: &Path, report: &mut Report) -> std::io::Result<()> {
    let programs = ProgramFolder::open(folder)?;
    let listed: Vec<Digest> = programs.list().unwrap_or_else(|error| {
        report.add(error);
        Vec::new()
    });
    for digest in listed {
        match programs.get(digest) {
            Ok(_) => report.programs += 1,
            Err(error) => report.add(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use caxton_actors::own_keys::{INDEXED, RUNS};
    use redb::{Builder, backends::InMemoryBackend};

    use super::*;
    use crate::tables::kv_key;

    #[test]
    fn keys_of_the_runtime_are_not_counted() {
        let database = Builder::new()
            .create_with_backend(InMemoryBackend::new())
            .unwrap();
        let txn = database.begin_write().unwrap();
        for name in ["history", INDEXED, RUNS] {
            txn.open_table(KV)
                .unwrap()
                .insert(kv_key(&[1; 16], name).as_slice(), [1_u8].as_slice())
                .unwrap();
        }
        txn.open_table(USAGE).unwrap();
        txn.commit().unwrap();
        let mut report = Report::default();
        check_keys(&database.begin_read().unwrap(), &mut report).unwrap();
        assert_eq!(report.keys, 1);
    }

    #[test]
    fn missing_and_surplus_rows_of_the_index_are_found() {
        let database = Builder::new()
            .create_with_backend(InMemoryBackend::new())
            .unwrap();
        let (txn, row) = (database.begin_write().unwrap(), b"".as_slice());
        let [key, other] = [1, 2].map(|owner| kv_key(&[owner; 16], INDEXED));
        txn.open_table(KV)
            .unwrap()
            .insert(key.as_slice(), row)
            .unwrap();
        txn.open_table(META)
            .unwrap()
            .insert(index_row(&other).unwrap().as_str(), row)
            .unwrap();
        txn.commit().unwrap();
        let mut report = Report::default();
        check_index(&database.begin_read().unwrap(), &mut report).unwrap();
        assert_eq!(report.wrong, 2, "{report:?}");
    }
}
