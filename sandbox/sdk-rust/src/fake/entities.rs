//! The entities of the agent. A message whose receiver is `tenant/agent/ID` runs with that entity's keys, timers,
//! subscriptions and conversations.

use std::collections::BTreeMap;

use super::{Keys, Node, State};
use crate::entities::DELETE_CONTENT_TYPE;
use crate::{Error, Outgoing, Performative};

const ID_BYTES_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Entities {
    /// The keys of each entity, by its id.
    pub(super) keys: BTreeMap<String, Keys>,
    /// The entity of the running reaction.
    pub(super) current: Option<String>,
    /// Whether that reaction creates it.
    is_new: bool,
}

impl Entities {
    pub(super) fn begin(&mut self, id: Option<&str>) {
        self.is_new = id.is_some_and(|id| !self.keys.contains_key(id));
        self.current = id.map(str::to_owned);
    }

    /// Ends a failed reaction. An entity that it has created is not kept.
    pub(super) fn roll_back(&mut self) {
        if let Some(id) = self.current.take().filter(|_| self.is_new) {
            self.keys.remove(&id);
        }
    }
}

impl Node {
    /// The ids of the existing entities, sorted.
    #[must_use]
    pub fn entities(&self) -> Vec<String> {
        self.state.borrow().entities.keys.keys().cloned().collect()
    }

    /// [`Node::keys`] of an entity.
    #[must_use]
    pub fn entity_keys(&self, id: &str) -> Vec<String> {
        let state = self.state.borrow();
        let keys = state.entities.keys.get(id).into_iter();
        keys.flat_map(Keys::keys).cloned().collect()
    }

    /// [`Node::value`] of an entity.
    #[must_use]
    pub fn entity_value(&self, id: &str, key: &str) -> Option<Vec<u8>> {
        self.state.borrow().entities.keys.get(id)?.get(key).cloned()
    }

    /// [`Node::set_value`] of an entity, which is created if it does not exist.
    ///
    /// # Panics
    /// If the id is malformed.
    pub fn set_entity_value(&self, id: &str, key: &str, value: impl Into<Vec<u8>>) {
        check_id(id).expect("an entity has a well-formed id");
        let entities = &mut self.state.borrow_mut().entities;
        let keys = entities.keys.entry(id.to_owned()).or_default();
        keys.insert(key.to_owned(), value.into());
    }
}

impl State {
    /// The keys of the running reaction: those of its entity, or of the agent itself.
    pub(super) fn own_keys(&mut self) -> &mut Keys {
        match &self.entities.current {
            Some(id) => self.entities.keys.entry(id.clone()).or_default(),
            None => &mut self.keys,
        }
    }

    pub(super) fn check_deletion(&self) -> Result<(), Error> {
        self.check_not_migrating()?;
        if self.entities.current.is_none() {
            return Err(Error::Invalid(
                "only an entity can delete itself".to_owned(),
            ));
        }
        Ok(())
    }

    /// Ends the reaction of an entity, and deletes the entity if it has requested that.
    pub(super) fn leave_entity(&mut self) {
        let id = self.entities.current.take();
        if let Some(id) = id.filter(|_| self.sent.iter().any(is_deletion)) {
            self.sent.retain(|sent| !is_deletion(sent));
            self.entities.keys.remove(&id);
            self.conversations.end_all();
            #[cfg(feature = "calls")]
            {
                self.timers.cancel_all();
                self.entity_topics.remove(&id);
            }
        }
    }
}

pub(super) fn is_deletion(message: &Outgoing) -> bool {
    message.receiver == "node"
        && message.performative == Performative::Request
        && message.content_type == DELETE_CONTENT_TYPE
}

pub(super) fn check_id(id: &str) -> Result<(), Error> {
    // Also line separators, overrides of the direction, and the byte order mark.
    let is_control = |c: char| {
        c.is_control()
            || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
    };
    let is_plain = !id.contains(is_control) && id.trim() == id;
    if (1..=ID_BYTES_MAX).contains(&id.len()) && is_plain && id != "*" {
        return Ok(());
    }
    let text = "entity id: expected 1 to 256 bytes without control characters or white space at the ends, and not `*`";
    Err(Error::Invalid(text.to_owned()))
}
