//! The runtime's own keys in an agent's store (docs/internals/formats/store.md, "Keys of the runtime").
//!
//! Decision: replies, timers and subscriptions are keys of their agent. So they are committed with its reactions, and replicated,
//! moved, backed up and removed with it, without a table of their own. The price: most of them count towards its storage limit.

use std::collections::BTreeMap;

use caxton_capabilities::AgentId;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::DeserializeOwned};

use crate::{
    conversation::RESERVED,
    ports::{Ledger, LedgerError},
};

/// The key of a subscription is this and its topic.
pub const TOPICS: &str = "\u{1}topic/";

/// Keys that [`Ledger::indexed`] finds without their agent or entity. They MUST NOT contain NUL.
pub const INDEXED: &str = "\u{1}index/";
/// Other keys about runs, besides their journals. These and the indexed ones are bounded, and outside the agent's storage limit.
pub const RUNS: &str = "\u{1}runs/";

/// Keys to set (`Some`) and to delete (`None`).
pub type Writes = BTreeMap<String, Option<Vec<u8>>>;

/// Bytes in a row, which are encoded at once and not one by one.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Bytes(pub Vec<u8>);

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&[u8]>::deserialize(deserializer).map(|bytes| Self(bytes.to_vec()))
    }
}

/// The keys of one agent.
#[derive(Clone, Copy)]
pub(crate) struct OwnKeys<'a> {
    pub(crate) ledger: &'a dyn Ledger,
    pub(crate) agent: AgentId,
}

impl OwnKeys<'_> {
    /// Whether the agent has only keys of its program.
    pub(crate) fn is_empty(&self) -> Result<bool, LedgerError> {
        Ok(self.list(RESERVED.encode_utf8(&mut [0; 4]), 1)?.is_empty())
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, LedgerError> {
        let Some(bytes) = self.ledger.kv_get(self.agent, key)? else {
            return Ok(None);
        };
        decoded(key, &bytes).map(Some)
    }

    pub(crate) fn list(&self, prefix: &str, limit: usize) -> Result<Vec<String>, LedgerError> {
        self.ledger.kv_keys(self.agent, prefix, None, limit)
    }
}

/// The value of a key.
pub(crate) fn encoded(value: &impl Serialize) -> Option<Vec<u8>> {
    Some(postcard::to_vec(value).expect("texts, numbers and lists have an encoding"))
}

/// Reads the value of a key.
pub(crate) fn decoded<T: DeserializeOwned>(key: &str, bytes: &[u8]) -> Result<T, LedgerError> {
    postcard::from_bytes(bytes).map_err(|_malformed| {
        let text = format!("the runtime's key {key:?} is damaged, or of a later version");
        LedgerError::Unreadable(text.into())
    })
}
