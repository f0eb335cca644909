//! Entities as the ledger records them. An entity has no deployment and no token: only a record, keys and messages.

use caxton_capabilities::{AgentId, Digest, EntityId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::StateFormat;

/// One entity of one agent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EntityRef {
    /// The id of its shard. An agent that is removed and deployed again has other ids, and so other entities.
    pub agent: AgentId,
    /// Its id.
    pub id: EntityId,
}

impl EntityRef {
    /// The first byte of each [`Self::key`]. The id of an agent begins with its time of creation, which is far below.
    pub const FIRST_BYTE: u8 = 0xfe;

    /// The first bytes of the keys of an agent's entities. One in 256 other agents has the same.
    #[must_use]
    pub const fn key_prefix(agent: AgentId) -> [u8; 2] {
        let [.., last] = agent.uuid().into_bytes();
        [Self::FIRST_BYTE, last]
    }

    /// The id under which the ledger has its keys and messages: the prefix, and 108 bits of a hash.
    #[must_use]
    pub fn key(&self) -> AgentId {
        let agent = self.agent.uuid();
        let named = [
            b"caxton/entity/v1\0".as_slice(),
            agent.as_bytes(),
            self.id.as_str().as_bytes(),
        ];
        let mut key: [u8; 16] = Digest::of(&named.concat())
            .0
            .first_chunk()
            .copied()
            .unwrap_or_default();
        [key[0], key[1]] = Self::key_prefix(self.agent);
        // Not version 8, which marks outboxes.
        key[6] = 0x50 | (key[6] & 0x0f);
        AgentId::from_uuid(Uuid::from_bytes(key))
    }
}

/// The ledger's record of an entity. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EntityRecord {
    /// When its first message was stored or handled.
    pub created_ms: u64,
    /// Its last stored reaction, at most [`Self::USED_PRECISION_MS`] too early.
    pub used_ms: u64,
    /// The format of its keys; `None` before its first reaction.
    pub format: Option<StateFormat>,
    /// When it must be activated without a message: for a timer or a deadline, or [`Self::WAKE_UNKNOWN`].
    pub wake_ms: Option<u64>,
    /// Set while it is being deleted: the sequence of the last message that goes with it.
    pub deletion: Option<u64>,
}

impl EntityRecord {
    /// The timers have changed since the entity was last evicted. If its actor is lost, it must be activated to find the next one.
    pub const WAKE_UNKNOWN: u64 = 0;
    /// What an entity counts towards storage quotas besides its keys: about its record and its index, with the longest id.
    pub const BYTES: u64 = 768;
    /// A busy entity writes its record only this often.
    pub const USED_PRECISION_MS: u64 = 1_000;
}

/// All entities of a shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct EntityTotals {
    /// Their number.
    pub count: u64,
    /// The size of their keys and values.
    pub bytes: u64,
}

/// What a settlement means for the record of its entity.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EntityEvent {
    /// Its program has run, and its keys have this format.
    Reacted(StateFormat),
    /// It leaves memory, until this time or the next message.
    Evicted(Option<u64>),
    /// Its program has deleted it. [`Deletion::Begun`] MUST follow before its next reaction.
    Deleted,
    /// Any other write. An entity that has never reacted is deleted when it has neither keys nor messages.
    Wrote,
}

/// Under which condition an entity is deleted. It MUST NOT react meanwhile.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Deletion {
    /// Its messages up to this sequence become dead letters. Later ones create it again.
    Through(u64),
    /// Only if it was last used before this time, and has neither messages nor timers.
    UnusedSince(u64),
    /// Only if its deletion has begun.
    Begun,
}

/// Selects entities by an index, whatever the number of the others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EntityQuery {
    /// Those with pending messages.
    Pending,
    /// Those with [`EntityRecord::WAKE_UNKNOWN`].
    WakeUnknown,
    /// Those that must be activated before this time.
    DueBefore(u64),
    /// Those without timers that were last used before this time.
    UnusedSince(u64),
}

/// A part of the result of an [`EntityQuery`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct EntityPage {
    /// The entities. There can be none although more follow.
    pub ids: Vec<EntityId>,
    /// The cursor of the next page; `None` after the last.
    pub next: Option<String>,
}
