//! The stored form of an open conversation: a key and a value in the agent's own store.
//!
//! The value is one line: protocol, state, role, label. If an answer has a deadline, the role has it:
//! `initiator@<by>@<trace>@<message>`, and `@durable` for such a message. The label comes last, because it may contain spaces.

use std::sync::Arc;

use super::{
    awaited::Awaited,
    protocol::{Role, State},
    table::{Key, Open},
};
use crate::envelope::Protocol;

/// Keys of an agent's store that start with this character belong to the runtime, not to the program.
pub const RESERVED: char = '\u{1}';
/// Prefix of the keys of open conversations in an agent's store.
pub(crate) const KEPT_UNDER: &str = "\u{1}cnv/";

/// A parsed entry.
pub(super) struct Kept {
    pub(super) key: Key,
    pub(super) protocol: Protocol,
    pub(super) state: State,
    pub(super) role: Role,
    pub(super) label: Arc<str>,
    pub(super) awaited: Option<Awaited>,
}

pub(super) fn key_of(key: &Key) -> String {
    format!("{KEPT_UNDER}{}/{}", key.0, key.1)
}

pub(super) fn value_of(open: &Open) -> Vec<u8> {
    let (protocol, state, role) = (open.protocol, open.state.as_str(), open.role.as_str());
    let role = open.awaited.map_or_else(
        || role.to_owned(),
        |Awaited {
             by_ms,
             message,
             trace,
             is_durable,
         }| {
            let durable = if is_durable { "@durable" } else { "" };
            format!("{role}@{by_ms}@{trace}@{message}{durable}")
        },
    );
    format!("{protocol} {state} {role} {}", open.label).into_bytes()
}

/// Parses a key and value; `None` if they are not a stored conversation.
pub(super) fn read(key: &str, value: &[u8]) -> Option<Kept> {
    let (conversation, peer) = key.strip_prefix(KEPT_UNDER)?.split_once('/')?;
    let mut words = std::str::from_utf8(value).ok()?.splitn(4, ' ');
    let protocol = words.next()?.parse().ok()?;
    let state = State::parse(words.next()?)?;
    let mut role = words.next()?.split('@');
    let label = Arc::from(words.next()?);
    Some(Kept {
        key: (conversation.parse().ok()?, peer.parse().ok()?),
        protocol,
        state,
        role: Role::parse(role.next()?)?,
        label,
        awaited: match role.next() {
            None => None,
            Some(by_ms) => Some(Awaited {
                by_ms: by_ms.parse().ok()?,
                trace: role.next()?.parse().ok()?,
                message: role.next()?.parse().ok()?,
                is_durable: role.next() == Some("durable"),
            }),
        },
    })
}
