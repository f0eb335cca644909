//! Tables of `node.redb`: their names, keys and rows, and how rows are encoded.
//!
//! A row is one version byte followed by postcard. The version is that of the row's structure: an older node reports a
//! newer row with a clear error and does not change it.
//!
//! Each change for a caller takes a sequence number, which grows and is never reused. The row contains that of its last
//! change, so acknowledged changes can be found by their number.
//!
//! A durable message has two rows, so that accepting and settling cost two tree operations each: a small one by id
//! (`messages`), which stays as a tombstone for deduplication, and the envelope by agent and sequence (`pending`),
//! which is deleted when the message is settled.

use std::sync::Arc;

use caxton_actors::ports::{LedgerError, remote::is_outbox};
use caxton_capabilities::{AgentId, MessageId};
use redb::TableDefinition;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use uuid::Uuid;

use super::file::DATABASE_FILE;

/// Version of the store. Increased when an earlier version of Caxton could not read it, or would lose data.
pub(super) const FORMAT: u32 = 7;
/// The format of Caxton 0.2, which has no running totals (`totals`). It has the same tables.
pub(super) const FORMAT_WITHOUT_TOTALS: u32 = 6;
/// The format of Caxton 0.1, whose settled messages are in no queue (`upgrade`). It has the same tables.
pub(super) const FORMAT_WITHOUT_QUEUES: u32 = 5;
/// The format of a store without a log: one of an earlier version, or a new one. It gets its log when it is opened.
pub(super) const FORMAT_WITHOUT_LOG: u32 = 4;
/// Version of the rows that this code writes, except for some agents (`agent_row`), [`REQUESTS`] and some of [`USAGE`].
const ROW_VERSION: u8 = 1;

/// An id as a key. Ids are UUIDs of version 7, whose byte order is roughly their order in time.
pub(super) type IdKey = [u8; 16];
/// Identifies a store, so that its log is not used with another one.
pub(super) type StoreId = [u8; 16];
/// Agent and sequence, or time and message id, in the order by which they are sorted.
pub(super) type PairKey = [u8; 24];

type Table<K> = TableDefinition<'static, K, &'static [u8]>;

/// Message id -> [`MessageRow`].
pub(super) const MESSAGES: Table<&'static IdKey> = TableDefinition::new("messages");
/// Agent and sequence -> `Envelope`.
pub(super) const PENDING: Table<&'static PairKey> = TableDefinition::new("pending");
/// Agent and key -> version byte and the value.
pub(super) const KV: Table<&'static [u8]> = TableDefinition::new("kv");
/// Agent -> [`UsageRow`].
pub(super) const USAGE: Table<&'static IdKey> = TableDefinition::new("usage");
/// Agent -> `AgentRecord`, [stamped](stamped); encoded by `agent_row`.
pub(super) const AGENTS: Table<&'static IdKey> = TableDefinition::new("agents");
/// Time and message id -> `DeadLetter`.
pub(super) const DEAD: Table<&'static PairKey> = TableDefinition::new("dead-letters");
/// Id of a request with an idempotency key -> `RequestRow` (`request_row`).
pub(super) const REQUESTS: Table<&'static IdKey> = TableDefinition::new("requests");
/// Time and id of each row of [`REQUESTS`], to delete the oldest.
pub(super) const REQUEST_TIMES: Table<&'static PairKey> = TableDefinition::new("request-times");
/// Name -> bytes: data of the store itself, and of the node under [`NODE_PREFIX`].
pub(super) const META: Table<&'static str> = TableDefinition::new("meta");

/// Row of [`META`]: the format version.
pub(super) const META_FORMAT: &str = "format";
/// Row of [`META`]: the random [`StoreId`], which its log contains too.
pub(super) const META_ID: &str = "id";
/// Row of [`META`]: the next sequence.
pub(super) const META_NEXT_SEQUENCE: &str = "next-sequence";
/// Row of [`META`]: number of committed groups, which is the index of the last one in the log; missing before the first.
pub(super) const META_GROUPS: &str = "groups";
/// Prefix of the node's own names in [`META`].
pub(super) const NODE_PREFIX: &str = "node/";

/// The state of a message, by its id.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum MessageRow {
    /// Accepted, not settled; its envelope is in `pending`.
    Pending {
        agent: IdKey,
        sequence: u64,
        attempts: u32,
    },
    /// Settled. The row stays for a while, so that the id is not accepted again.
    Done { at_ms: u64, sequence: u64 },
    /// Undeliverable; the message is in `dead-letters` under this time.
    Dead { at_ms: u64, sequence: u64 },
    /// Deleted from `dead-letters`.
    Dropped { at_ms: u64, sequence: u64 },
}

/// Number and size of an agent's rows in `kv`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct UsageRow {
    pub(super) keys: u64,
    pub(super) bytes: u64,
    /// Sequence number of their last change.
    pub(super) sequence: u64,
    /// The part of `bytes` that is about runs.
    #[serde(skip)]
    pub(super) run_bytes: u64,
}

impl UsageRow {
    /// The version in which `run_bytes` follows the other fields. It is written unless that is 0.
    const WITH_RUNS: u8 = 2;

    pub(super) fn encode(&self) -> Result<Vec<u8>, LedgerError> {
        if self.run_bytes == 0 {
            return encode(self);
        }
        encode_as(Self::WITH_RUNS, &(self, self.run_bytes))
    }

    pub(super) fn decode(row: &[u8]) -> Result<Self, RowError> {
        let Some(body) = row.strip_prefix(&[Self::WITH_RUNS]) else {
            return decode("usage", row);
        };
        match postcard::take_from_bytes::<(Self, u64)>(body) {
            Ok(((usage, run_bytes), [])) => Ok(Self { run_bytes, ..usage }),
            Ok(_) | Err(_) => Err(RowError::Damaged { table: "usage" }),
        }
    }
}

impl MessageRow {
    /// The sequence number of its last change.
    pub(super) const fn sequence(self) -> u64 {
        match self {
            Self::Pending { sequence, .. }
            | Self::Done { sequence, .. }
            | Self::Dead { sequence, .. }
            | Self::Dropped { sequence, .. } => sequence,
        }
    }
}

/// A row cannot be read. Nothing was changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum RowError {
    #[error(
        "`{DATABASE_FILE}` contains a row of version {found} in table `{table}`, but this version of Caxton reads \
         version {known}: use the newer version that wrote it"
    )]
    Version {
        table: &'static str,
        found: u8,
        known: u8,
    },
    #[error(
        "`{DATABASE_FILE}` contains a damaged row in table `{table}`: run `caxton store check` and \
         restore the data folder from a backup"
    )]
    Damaged { table: &'static str },
}

impl From<RowError> for LedgerError {
    fn from(error: RowError) -> Self {
        Self::Unreadable(error.to_string().into())
    }
}

/// Encodes a row.
///
/// # Errors
/// The value cannot be encoded, which cannot happen with our types. Nothing was written.
pub(super) fn encode<T: Serialize>(row: &T) -> Result<Vec<u8>, LedgerError> {
    // Most rows are smaller, and are then written without growing their buffer.
    encode_sized(row, 48)
}

/// [`encode`] for a large row of about this size.
///
/// # Errors
/// As [`encode`].
pub(super) fn encode_sized<T: Serialize>(row: &T, bytes: usize) -> Result<Vec<u8>, LedgerError> {
    let mut encoded = Vec::with_capacity(bytes);
    postcard::to_extend(&(ROW_VERSION, row), &mut encoded).map_err(unencodable)?;
    Ok(encoded)
}

/// Encodes a row of another version.
///
/// # Errors
/// As [`encode`].
pub(super) fn encode_as<T: Serialize>(version: u8, row: &T) -> Result<Vec<u8>, LedgerError> {
    postcard::to_vec(&(version, row)).map_err(unencodable)
}

fn unencodable(error: impl std::fmt::Display) -> LedgerError {
    LedgerError::Unwritable(Arc::from(format!("cannot encode a row: {error}")))
}

/// Decodes a complete row of `table`.
pub(super) fn decode<T: DeserializeOwned>(
    table: &'static str,
    bytes: &[u8],
) -> Result<T, RowError> {
    let body = raw(table, bytes)?;
    match postcard::take_from_bytes(body) {
        Ok((row, [])) => Ok(row),
        Ok(_) | Err(_) => Err(RowError::Damaged { table }),
    }
}

/// The bytes after the version byte, if the version is supported.
pub(super) fn raw<'row>(table: &'static str, bytes: &'row [u8]) -> Result<&'row [u8], RowError> {
    match bytes.split_first() {
        Some((&ROW_VERSION, body)) => Ok(body),
        Some((&found, _)) => Err(RowError::Version {
            table,
            found,
            known: ROW_VERSION,
        }),
        None => Err(RowError::Damaged { table }),
    }
}

/// Prepends the sequence number to a row that was encoded before the number was known.
pub(super) fn stamped(sequence: u64, row: &[u8]) -> Vec<u8> {
    let mut whole = sequence.to_be_bytes().to_vec();
    whole.extend_from_slice(row);
    whole
}

/// Splits a row that starts with its sequence number.
pub(super) fn split_stamp<'row>(
    table: &'static str,
    bytes: &'row [u8],
) -> Result<(u64, &'row [u8]), RowError> {
    match bytes.split_first_chunk() {
        Some((sequence, row)) => Ok((u64::from_be_bytes(*sequence), row)),
        None => Err(RowError::Damaged { table }),
    }
}

/// A value of `kv` with its version byte.
pub(super) fn value_row(value: &[u8]) -> Vec<u8> {
    let mut row = Vec::with_capacity(value.len() + 1);
    row.push(ROW_VERSION);
    row.extend_from_slice(value);
    row
}

/// The key of a message.
pub(super) fn message_key(id: MessageId) -> IdKey {
    *id.uuid().as_bytes()
}

/// The key of an agent.
pub(super) fn agent_key(id: AgentId) -> IdKey {
    *id.uuid().as_bytes()
}

/// The key of a waiting message.
pub(super) fn pending_key(agent: &IdKey, sequence: u64) -> PairKey {
    let mut key = [0; 24];
    let (head, tail) = key.split_at_mut(16);
    head.copy_from_slice(agent);
    tail.copy_from_slice(&sequence.to_be_bytes());
    key
}

/// The agent and the sequence in a key of `pending`.
pub(super) fn split_pending_key(key: &PairKey) -> (IdKey, u64) {
    let (mut agent, mut sequence) = ([0; 16], [0; 8]);
    let (head, tail) = key.split_at(16);
    agent.copy_from_slice(head);
    sequence.copy_from_slice(tail);
    (agent, u64::from_be_bytes(sequence))
}

/// The key of a dead letter.
pub(super) fn dead_key(at_ms: u64, id: &IdKey) -> PairKey {
    let mut key = [0; 24];
    let (head, tail) = key.split_at_mut(8);
    head.copy_from_slice(&at_ms.to_be_bytes());
    tail.copy_from_slice(id);
    key
}

/// The time and the message in a key of `dead-letters`.
pub(super) fn split_dead_key(key: &PairKey) -> (u64, IdKey) {
    let (mut at_ms, mut id) = ([0; 8], [0; 16]);
    let (head, tail) = key.split_at(8);
    at_ms.copy_from_slice(head);
    id.copy_from_slice(tail);
    (u64::from_be_bytes(at_ms), id)
}

/// The key of an agent's key.
pub(super) fn kv_key(agent: &IdKey, key: &str) -> Vec<u8> {
    let mut whole = Vec::with_capacity(agent.len() + key.len());
    whole.extend_from_slice(agent);
    whole.extend_from_slice(key.as_bytes());
    whole
}

/// The first key after all keys of `agent`; `None` for the highest possible id.
pub(super) fn after_agent(agent: &IdKey) -> Option<IdKey> {
    u128::from_be_bytes(*agent)
        .checked_add(1)
        .map(u128::to_be_bytes)
}

/// The agent with this key.
pub(super) const fn agent_of(key: &IdKey) -> AgentId {
    AgentId::from_uuid(Uuid::from_bytes(*key))
}

/// Whether this is the key of an outbox.
pub(super) fn is_outbox_key(key: &IdKey) -> bool {
    is_outbox(agent_of(key))
}
