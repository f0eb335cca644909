//! The entities of agents. Keys and messages of an entity are stored like those of an agent, under its [key](EntityRef::key). Its record
//! and the indexes are rows of `meta`, which change in the same operation (docs/internals/formats/store.md, "Entities").
//!
//! - this file: the names of the rows
//! - `records`: creates and updates records; `deletion`: deletes entities
//! - `read`: lists entities, and reads the indexes
//! - `parts`: entities on their way into another ledger; `saved`: one entity of a backup

mod deletion;
mod parts;
mod read;
mod records;
mod saved;

use std::{fmt::Write as _, ops::Bound};

use caxton_actors::ports::{EntityRecord, EntityRef};
use caxton_capabilities::AgentId;

pub use parts::EntityPart;
pub use saved::SavedEntity;

use super::recent::Keys;

const RECORDS: &str = "entity/";
const TOTALS: &str = "entity-totals/";
/// The index of entities with a timer or a deadline.
const BY_WAKE: &str = "entity-wake/";
/// The index of all others, which can expire.
const BY_USE: &str = "entity-used/";
/// The index of subscriptions.
const BY_TOPIC: &str = "entity-topic/";
/// Separates an id from a topic. Ids have no control characters.
const END_OF_ID: &str = "\0/";

/// What the names of an agent's rows of one kind start with.
fn prefix(kind: &str, agent: AgentId) -> String {
    /// With room for a time and a usual id, which most callers append.
    const BYTES: usize = 128;
    let mut name = String::with_capacity(BYTES);
    let _infallible = write!(name, "{kind}{agent}/");
    name
}

/// The same for one time in an index.
fn time_prefix(index: &str, agent: AgentId, ms: u64) -> String {
    let mut name = prefix(index, agent);
    let _infallible = write!(name, "{ms:016x}/");
    name
}

/// What the names of an entity's subscriptions start with.
fn topic_prefix(entity: &EntityRef) -> String {
    prefix(BY_TOPIC, entity.agent) + entity.id.as_str() + END_OF_ID
}

/// The name of the row with the totals of a shard.
pub(crate) fn totals_name(shard: AgentId) -> String {
    prefix(TOTALS, shard)
}

fn record_name(entity: &EntityRef) -> String {
    prefix(RECORDS, entity.agent) + entity.id.as_str()
}

/// The one row that an entity has in the indexes.
fn index_name(entity: &EntityRef, record: &EntityRecord) -> String {
    let (index, ms) = record
        .wake_ms
        .map_or((BY_USE, record.used_ms), |ms| (BY_WAKE, ms));
    time_prefix(index, entity.agent, ms) + entity.id.as_str()
}

/// All names that start with `prefix`, which ends with a slash.
pub(crate) fn under(prefix: &str) -> Keys<String> {
    // `0` is the character after `/`.
    let end = format!("{}0", prefix.trim_end_matches('/'));
    (Bound::Included(prefix.to_owned()), Bound::Excluded(end))
}
