//! Opens the two parts of a store: the database, and the log with the groups that the database does not contain yet.
//!
//! A group is durable when it is in the log. The database is saved from time to time; after a crash the groups since then
//! are applied again, in their order. Both parts contain the random id of the store, so that parts of different backups are
//! refused.

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    sync::Arc,
};

use redb::{Database, DatabaseError};

use super::{
    changes::ApplyError,
    file::{self, Found, OpenStoreError, adopt_log, explain, invalid},
    log::{GroupId, GroupLog, Log, LogError, OpenLogError, Record},
    medium::{Medium, Verify, log_folder},
    recent::OpenDatabase,
    saved_checksums::system_id,
    tables::{FORMAT, StoreId},
    transaction::Counters,
};

/// A random id that Linux creates at each read.
const RANDOM_ID: &str = "/proc/sys/kernel/random/uuid";

/// A complete database.
pub(super) struct Complete {
    pub(super) open: Box<OpenDatabase>,
    pub(super) counters: Counters,
    /// Size of the groups that are still only in the log and in memory.
    pub(super) unsaved: u64,
}

/// Opens a store for a node. A store without a log gets one.
pub(super) fn open(path: &Path, medium: &dyn Medium) -> Result<(Complete, Log), OpenStoreError> {
    let found = file::open(path, medium, Verify::Everything)?;
    if let Some(id) = found.id {
        let log = existing_log(path, medium)?;
        file::raise_format(&found.database).map_err(|error| explain(path, error.into()))?;
        return Ok((complete(path, found, &id, &log)?, log));
    }
    let log = add_log(path, medium, &found.database, found.counters.groups)?;
    Ok((with_entries(path, found.database, &BTreeMap::new())?, log))
}

/// Opens the database again after a failure.
pub(super) fn reopen(
    path: &Path,
    medium: &dyn Medium,
    log: &Log,
) -> Result<Complete, OpenStoreError> {
    let found = file::open(path, medium, Verify::Reads)?;
    let Some(id) = found.id else {
        return Err(mismatch(path, "the database was replaced"));
    };
    complete(path, found, &id, log)
}

/// Opens the store of a stopped node to read it. A store without a log stays as it is.
pub(super) fn open_offline(
    path: &Path,
    medium: &dyn Medium,
    verify: Verify,
) -> Result<(Database, Counters), OpenStoreError> {
    let found = file::open(path, medium, verify)?;
    let Some(id) = found.id else {
        return Ok((found.database, found.counters));
    };
    let log = existing_log(path, medium)?;
    let complete = complete(path, found, &id, &log)?;
    if complete.unsaved > 0 {
        // A verification of the database ignores what is only in memory.
        let written = complete
            .open
            .tables
            .write_unflushed(&complete.open.database);
        written
            .and_then(|()| medium.save(&complete.open.database))
            .map_err(|error| explain(path, error.into()))?;
    }
    let database = Arc::into_inner(complete.open.database).expect("only a saver shares it");
    Ok((database, complete.counters))
}

fn existing_log(path: &Path, medium: &dyn Medium) -> Result<Log, OpenStoreError> {
    let log = medium.log(false).map_err(open_error)?;
    log.ok_or_else(|| mismatch(path, "the log is missing"))
}

/// Creates the log of a store that has none. If the process is killed before the database knows the log, this is repeated.
fn add_log(
    path: &Path,
    medium: &dyn Medium,
    database: &Database,
    groups: u64,
) -> Result<Log, OpenStoreError> {
    let log = medium.log(true).map_err(open_error)?;
    let log = log.ok_or_else(|| mismatch(path, "the log cannot be created"))?;
    let known = log.group(GroupId::LEDGER, 0).map_err(log_error)?;
    if !known.entries.is_empty() || is_ahead(&known, groups) {
        return Err(mismatch(path, "the log belongs to another store"));
    }
    let id = system_id(RANDOM_ID).map_err(|source| OpenStoreError::Io {
        path: RANDOM_ID.into(),
        source,
    })?;
    let vote = Record::Vote {
        group: GroupId::LEDGER,
        bytes: id.to_vec(),
    };
    log.commit(vec![vote]).map_err(log_error)?;
    adopt_log(database, &id).map_err(|error| explain(path, error.into()))?;
    Ok(log)
}

/// Applies the groups that are only in the log.
fn complete(
    path: &Path,
    found: Found,
    id: &StoreId,
    log: &Log,
) -> Result<Complete, OpenStoreError> {
    let Found {
        database, counters, ..
    } = found;
    let known = log
        .group(GroupId::LEDGER, counters.groups)
        .map_err(log_error)?;
    if known.vote.as_deref() != Some(id.as_slice()) {
        return Err(mismatch(path, "the log belongs to another store"));
    }
    if is_ahead(&known, counters.groups) {
        return Err(mismatch(path, "the database is an older copy"));
    }
    let mut expected = counters.groups.saturating_add(1);
    for index in known.entries.keys() {
        if *index != expected {
            let reason = format!("entry {expected} is missing");
            return Err(mismatch(path, &reason));
        }
        expected = expected.saturating_add(1);
    }
    // Otherwise the log would refuse the next group.
    if log
        .next_index(GroupId::LEDGER)
        .is_some_and(|next| next != expected)
    {
        return Err(mismatch(path, "one of them is an older copy"));
    }
    with_entries(path, database, &known.entries)
}

/// Opens the tables of a database, with the rows of `entries` as their recent ones.
fn with_entries(
    path: &Path,
    database: Database,
    entries: &BTreeMap<u64, Vec<u8>>,
) -> Result<Complete, OpenStoreError> {
    // SECURITY: as in `file::open`.
    match catch_unwind(AssertUnwindSafe(|| apply(database, entries))) {
        Ok(Ok(complete)) => Ok(complete),
        Err(_) => Err(invalid(path)),
        Ok(Err(ApplyError::Database(error))) => Err(explain(path, DatabaseError::Storage(error))),
        Ok(Err(ApplyError::Version(newer))) => Err(OpenStoreError::Format {
            path: log_folder(path),
            found: format!("{FORMAT} with entries of version {newer}"),
        }),
        Ok(Err(error @ ApplyError::Damaged)) => Err(mismatch(path, &error.to_string())),
    }
}

/// Writes nothing to the database, so a store can be read again although its disk has no space for these rows.
fn apply(database: Database, entries: &BTreeMap<u64, Vec<u8>>) -> Result<Complete, ApplyError> {
    let mut open = Box::new(OpenDatabase::open(database)?);
    for entry in entries.values() {
        open.tables.apply(entry)?;
    }
    let counters = Counters::of(&open.tables)?;
    Ok(Complete {
        open,
        counters,
        unsaved: entries.values().map(|entry| entry.len() as u64).sum(),
    })
}

/// Whether the database once contained more groups than now.
fn is_ahead(known: &GroupLog, groups: u64) -> bool {
    known
        .purged
        .as_ref()
        .is_some_and(|(upto, _)| *upto > groups)
}

fn mismatch(database: &Path, reason: &str) -> OpenStoreError {
    OpenStoreError::OtherLog {
        path: log_folder(database),
        reason: reason.to_owned(),
    }
}

fn open_error(error: OpenLogError) -> OpenStoreError {
    match error {
        OpenLogError::Damaged { .. } | OpenLogError::Missing { .. } => {
            OpenStoreError::DamagedLog(error.to_string())
        }
        other => OpenStoreError::Log(Box::new(other)),
    }
}

fn log_error(error: LogError) -> OpenStoreError {
    match error {
        LogError::Damaged { .. } | LogError::Missing { .. } => {
            OpenStoreError::DamagedLog(error.to_string())
        }
        other => OpenStoreError::Log(Box::new(other)),
    }
}
