//! Entities: their ids, which are part of addresses, and their deletion, which is a message to the node.
//!
//! Nothing here needs an import or a feature.

use crate::{Context, Error, Message, Outgoing, Performative};

pub(crate) const DELETE_CONTENT_TYPE: &str = "application/vnd.caxton.delete-entity";

/// Splits `tenant/agent/ID` into `tenant/agent` and the id, which can contain slashes. Other addresses have no id.
pub(crate) fn split(address: &str) -> (&str, Option<&str>) {
    let slash = address.match_indices('/').nth(1);
    let parts = slash.and_then(|(at, _)| address.split_at_checked(at));
    parts.map_or((address, None), |(agent, rest)| (agent, rest.get(1..)))
}

impl Message {
    /// The id of the entity that receives this message: `alice` for `acme/chat/alice`. `None` for the agent itself.
    #[must_use]
    pub fn entity(&self) -> Option<&str> {
        split(&self.receiver).1
    }

    /// The id of the sender, if it is an entity. Entities of different agents and tenants can have the same id.
    #[must_use]
    pub fn sender_entity(&self) -> Option<&str> {
        split(&self.sender).1
    }

    /// The address `tenant/agent/ID`. `agent` is a name in the receiver's tenant, `tenant/agent`, or the address of
    /// another entity of that agent. The node checks the id when a message is sent.
    #[must_use]
    pub fn entity_address(&self, agent: &str, id: &str) -> String {
        if agent.contains('/') {
            return format!("{}/{id}", split(agent).0);
        }
        let tenant = self.receiver.split('/').next().unwrap_or_default();
        format!("{tenant}/{agent}/{id}")
    }
}

impl Context {
    /// Deletes this entity with its keys, timers and conversations when the reaction succeeds. The reaction's messages
    /// are sent, and a later message creates the entity again.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the program does not run as an entity.
    pub fn delete_entity(&self) -> Result<(), Error> {
        let request = Outgoing::new(Performative::Request, "node", "");
        self.send(request.content_type(DELETE_CONTENT_TYPE))
            .map(drop)
    }
}
