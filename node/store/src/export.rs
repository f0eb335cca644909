//! Offline export of a data folder, row by row, with the sequence number of each row's last change.
//!
//! Acknowledged changes appear here with the acknowledged sequence number or a later one, so tests can check that
//! none was lost. Contents of messages and values of keys and variables are replaced by length and hash, so that the
//! export can be shown to people who must not read them.

use std::{
    collections::BTreeMap,
    error::Error as _,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
};

use caxton_actors::{
    envelope::Envelope,
    ports::{AgentRecord, DeadLetter, Desired, Version},
};
use caxton_capabilities::{AgentId, MessageId};
use redb::{
    Database, ReadTransaction, ReadableDatabase as _, ReadableTable as _, StorageError, TableError,
};
use serde::Serialize;
use uuid::Uuid;

use super::{
    agent_row::decode_agent,
    file::{self, DATABASE_FILE, OpenStoreError, storage},
    medium::{FileMedium, Verify},
    programs::{ProgramError, ProgramFolder, digest},
    replay::open_offline,
    request_row::RequestRow,
    tables::{
        AGENTS, DEAD, FORMAT, IdKey, KV, MESSAGES, MessageRow, PENDING, REQUESTS, RowError, USAGE,
        UsageRow, dead_key, decode, pending_key, raw, split_stamp,
    },
};

/// Page cache while a store is exported.
const CACHE_BYTES: usize = 32 << 20;

/// A row of an export.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(tag = "kind")]
pub enum Row {
    /// The first row, which describes the store.
    Store {
        /// Version of the set of tables.
        format: u32,
        /// The sequence number of the next change. Acknowledged changes have lower ones.
        next_sequence: u64,
    },
    /// An agent.
    StoredAgent {
        /// Sequence number of its last change.
        sequence: u64,
        /// `agt_…`.
        id: String,
        /// `tenant/name`.
        address: String,
        /// `running` or `stopped`.
        desired: &'static str,
        /// The number of the version in use.
        version: u64,
        /// Its versions, oldest first.
        versions: Vec<StoredVersion>,
    },
    /// Number and size of an agent's keys. Small entities have no such row.
    StoredKeys {
        /// Sequence number of their last change.
        sequence: u64,
        /// `agt_…`.
        agent: String,
        /// Number of keys.
        keys: u64,
        /// Size of names and values.
        bytes: u64,
    },
    /// A key of an agent.
    StoredKey {
        /// `agt_…`.
        agent: String,
        /// Its name.
        key: String,
        /// Size of the value.
        bytes: usize,
        /// Hash of the value: `sha256:…`.
        digest: String,
    },
    /// A message.
    StoredMessage {
        /// Sequence number of its last change, except for attempts.
        sequence: u64,
        /// `msg_…`.
        id: String,
        /// `pending`, `done`, `dead` (a dead letter) or `dropped` (a dead letter that was deleted).
        state: &'static str,
        /// Delivery attempts of a waiting or dead message.
        #[serde(skip_serializing_if = "Option::is_none")]
        attempts: Option<u32>,
        /// The envelope of a waiting or dead message.
        #[serde(flatten, skip_serializing_if = "Option::is_none")]
        envelope: Option<StoredEnvelope>,
    },
    /// A request with an idempotency key that has a reply.
    StoredReply {
        /// `msg_…` of the request.
        id: String,
        /// The envelope of the reply.
        #[serde(flatten)]
        envelope: StoredEnvelope,
    },
    /// A program.
    StoredProgram {
        /// `sha256:…`.
        digest: String,
        /// Size of the file.
        bytes: usize,
    },
}

/// A version of an agent.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct StoredVersion {
    /// Its number.
    number: u64,
    /// Its program: `sha256:…`.
    program: String,
    /// The hash of each variable: `sha256:…`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    environment: BTreeMap<String, String>,
}

/// The envelope of a message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct StoredEnvelope {
    sender: String,
    receiver: String,
    performative: String,
    conversation: String,
    bytes: usize,
    digest: String,
}

/// An export is incomplete. The rows written so far are correct, except for [`ExportError::Doubtful`].
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The store cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenStoreError),
    /// A row or a page is damaged.
    #[error("the export stopped at a damaged row: {0}")]
    Damaged(String),
    /// All rows could be read, but pages of the store are damaged.
    #[error("`{DATABASE_FILE}` is damaged ({0}): rows of this export may be wrong or missing")]
    Doubtful(String),
    /// A program's file cannot be accessed.
    #[error(transparent)]
    Program(#[from] ProgramError),
    /// A row cannot be written to the output.
    #[error("cannot write the export")]
    Write(#[source] io::Error),
}

impl From<StorageError> for ExportError {
    fn from(error: StorageError) -> Self {
        Self::Damaged(error.to_string())
    }
}

impl From<RowError> for ExportError {
    fn from(error: RowError) -> Self {
        Self::Damaged(error.to_string())
    }
}

/// Passes every row of the store in `folder` to `take`: store, agents, keys, messages and programs.
///
/// # Errors
/// There is no store, it is in use or damaged, or `take` fails.
pub fn export(
    folder: &Path,
    take: &mut dyn FnMut(Row) -> io::Result<()>,
) -> Result<(), ExportError> {
    let path = folder.join(DATABASE_FILE);
    // A new one for each attempt: it would remember what an earlier one has written.
    let medium = || FileMedium::new(path.clone(), CACHE_BYTES).read_only();
    let (database, counters, damage) = match open_offline(&path, &medium(), Verify::Everything) {
        Ok((database, counters)) => (database, counters, None),
        // An export may be all that remains of a damaged store, so it continues as far as possible and reports the
        // damage.
        Err(error) => {
            let reason = match error {
                OpenStoreError::Damaged { reason, .. } => reason,
                OpenStoreError::DamagedLog(_)
                | OpenStoreError::OtherLog { .. }
                | OpenStoreError::Log(_) => describe(&error),
                other => return Err(other.into()),
            };
            let (database, counters) =
                open_offline(&path, &medium(), Verify::Reads).or_else(|_| {
                    let found = file::open(&path, &medium(), Verify::Reads)?;
                    Ok::<_, OpenStoreError>((found.database, found.counters))
                })?;
            (database, counters, Some(reason))
        }
    };
    let mut take = |row| take(row).map_err(ExportError::Write);
    take(Row::Store {
        format: FORMAT,
        next_sequence: counters.next_sequence,
    })?;
    // The content of a damaged store is untrusted: if redb panics because of it, also when it closes, that is an error.
    let exporting = || {
        let exported = export_tables(&database, &mut take);
        drop(database);
        exported
    };
    catch_unwind(AssertUnwindSafe(exporting)).unwrap_or_else(|_panic| {
        Err(ExportError::Damaged(
            "the content of a page is invalid".into(),
        ))
    })?;
    let programs = ProgramFolder::open(folder).map_err(|source| OpenStoreError::Folder {
        path: folder.to_owned(),
        source,
    })?;
    for digest in programs.list()? {
        take(Row::StoredProgram {
            digest: digest.to_string(),
            bytes: programs.get(digest)?.len(),
        })?;
    }
    damage.map_or(Ok(()), |reason| Err(ExportError::Doubtful(reason)))
}

/// An error and its source.
fn describe(error: &OpenStoreError) -> String {
    match error.source() {
        Some(source) => format!("{error}: {source}"),
        None => error.to_string(),
    }
}

type Take<'a> = &'a mut dyn FnMut(Row) -> Result<(), ExportError>;

fn export_tables(database: &Database, take: Take<'_>) -> Result<(), ExportError> {
    let txn = database.begin_read().map_err(storage)?;
    for row in txn.open_table(AGENTS).map_err(storage)?.iter()? {
        let (_, row) = row?;
        let (sequence, row) = split_stamp("agents", row.value())?;
        take(agent(sequence, decode_agent(row)?))?;
    }
    for row in txn.open_table(USAGE).map_err(storage)?.iter()? {
        let (key, row) = row?;
        let usage = UsageRow::decode(row.value())?;
        take(Row::StoredKeys {
            sequence: usage.sequence,
            agent: agent_id(*key.value()),
            keys: usage.keys,
            bytes: usage.bytes,
        })?;
    }
    for row in txn.open_table(KV).map_err(storage)?.iter()? {
        let (key, row) = row?;
        take(stored_key(key.value(), row.value())?)?;
    }
    export_messages(&txn, take)?;
    export_replies(&txn, take)
}

fn export_replies(txn: &ReadTransaction, take: Take<'_>) -> Result<(), ExportError> {
    let table = match txn.open_table(REQUESTS) {
        Ok(table) => table,
        Err(TableError::TableDoesNotExist(_)) => return Ok(()), // A store of an earlier version.
        Err(error) => return Err(storage(error).into()),
    };
    for row in table.iter()? {
        let (key, row) = row?;
        let row = RequestRow::decode(key.value(), row.value())?;
        if let Some(reply) = row.request().reply {
            take(Row::StoredReply {
                id: MessageId::from_uuid(Uuid::from_bytes(*key.value())).to_string(),
                envelope: stored_envelope(&reply),
            })?;
        }
    }
    Ok(())
}

fn agent(sequence: u64, record: AgentRecord) -> Row {
    let version = |version: &Version| StoredVersion {
        number: version.number,
        program: version.program.to_string(),
        environment: value_digests(&version.environment),
    };
    Row::StoredAgent {
        sequence,
        id: record.id.to_string(),
        address: record.address.to_string(),
        desired: match record.desired {
            Desired::Running => "running",
            Desired::Stopped => "stopped",
        },
        version: record.current,
        versions: record.versions.iter().map(version).collect(),
    }
}

fn value_digests(variables: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let digest = |value: &String| digest(value.as_bytes()).to_string();
    let all = variables.iter();
    all.map(|(name, value)| (name.clone(), digest(value)))
        .collect()
}

fn stored_key(key: &[u8], row: &[u8]) -> Result<Row, RowError> {
    let damaged = RowError::Damaged { table: "kv" };
    let Some((agent, name)) = key.split_first_chunk() else {
        return Err(damaged);
    };
    let value = raw("kv", row)?;
    Ok(Row::StoredKey {
        agent: agent_id(*agent),
        key: std::str::from_utf8(name)
            .map_err(|_not_text| damaged)?
            .to_owned(),
        bytes: value.len(),
        digest: digest(value).to_string(),
    })
}

fn export_messages(txn: &ReadTransaction, take: Take<'_>) -> Result<(), ExportError> {
    let pending = txn.open_table(PENDING).map_err(storage)?;
    let dead = txn.open_table(DEAD).map_err(storage)?;
    let lost = |table| RowError::Damaged { table };
    for row in txn.open_table(MESSAGES).map_err(storage)?.iter()? {
        let (key, row) = row?;
        let row: MessageRow = decode("messages", row.value())?;
        let (state, attempts, envelope) = match row {
            MessageRow::Pending {
                agent,
                sequence,
                attempts,
            } => {
                let body = pending.get(&pending_key(&agent, sequence))?;
                let body = body.ok_or_else(|| lost("pending"))?;
                let envelope: Envelope = decode("pending", body.value())?;
                ("pending", Some(attempts), Some(stored_envelope(&envelope)))
            }
            MessageRow::Dead { at_ms, .. } => {
                let letter = dead.get(&dead_key(at_ms, key.value()))?;
                let letter = letter.ok_or_else(|| lost("dead-letters"))?;
                let letter: DeadLetter = decode("dead-letters", letter.value())?;
                (
                    "dead",
                    Some(letter.attempts),
                    Some(stored_envelope(&letter.envelope)),
                )
            }
            MessageRow::Done { .. } => ("done", None, None),
            MessageRow::Dropped { .. } => ("dropped", None, None),
        };
        take(Row::StoredMessage {
            sequence: row.sequence(),
            id: MessageId::from_uuid(Uuid::from_bytes(*key.value())).to_string(),
            state,
            attempts,
            envelope,
        })?;
    }
    Ok(())
}

fn stored_envelope(envelope: &Envelope) -> StoredEnvelope {
    StoredEnvelope {
        sender: envelope.sender.to_string(),
        receiver: envelope.receiver.to_string(),
        performative: envelope.performative.to_string(),
        conversation: envelope.conversation.to_string(),
        bytes: envelope.content.len(),
        digest: digest(&envelope.content).to_string(),
    }
}

fn agent_id(key: IdKey) -> String {
    AgentId::from_uuid(Uuid::from_bytes(key)).to_string()
}
