//! Topics. A publication is one message to the node, which passes it to listening operators, and a copy for each subscriber.
//!
//! Decision: there is no broker. Each copy is an ordinary message of the publisher, with its authorization, limits, trace and
//! guarantee, and all are committed with the reaction. The price: the publisher pays for each subscriber.

use std::sync::Arc;

use caxton_capabilities::{Address, Principal, TenantId, Topic};

use super::{Channel, Gateway, Listener};
use crate::{
    envelope::Envelope,
    labels,
    new_message::{NewMessage, ProtocolChoice},
};

/// Copies that one reaction or request may publish: some 20 ms of work.
pub const COPIES_MAX: usize = 10_000;
/// Bytes of the durable ones, which are written in one commit.
pub const DURABLE_COPY_BYTES_MAX: usize = 32 << 20;

impl NewMessage {
    /// The copy of this publication for one subscriber.
    #[must_use]
    pub fn for_subscriber(&self, topic: &Topic, subscriber: Address) -> Self {
        let own = || labels::topic_conversation(topic, &subscriber);
        Self {
            id: None,
            conversation: Some(self.conversation.unwrap_or_else(own)),
            receiver: Principal::Agent(subscriber),
            protocol: ProtocolChoice::None,
            ..self.clone()
        }
    }
}

impl Gateway {
    /// The agents in the whole cluster that are subscribed to a topic, sorted. Stopped ones are included.
    #[must_use]
    pub fn subscribers(&self, tenant: &TenantId, topic: &Topic) -> Vec<Address> {
        let service = topic.service();
        let mut found = self.0.routes.offering(tenant, &service);
        if let Some(others) = self.others() {
            let listed = others.agents.offering(tenant, &service);
            // The ports of this node are never behind the directory.
            let is_remote =
                |agent: &&Address| self.0.routes.get(agent).is_none() && self.is_elsewhere(agent);
            found.extend(listed.iter().filter(is_remote).cloned());
            found.sort_unstable();
            found.dedup();
        }
        found
    }

    /// Whether subscribers may be missing, because this node has not caught up with its cluster since its start.
    #[must_use]
    pub fn may_miss_subscribers(&self) -> bool {
        self.is_behind()
    }

    /// Receives the messages of a channel from now on.
    #[must_use]
    pub fn listen(&self, channel: Channel) -> Listener {
        self.0.waiting.listeners.add(channel)
    }

    /// Passes the publication of an operator to those who listen. The caller has authorized it.
    pub fn announce(&self, tenant: TenantId, topic: Topic, message: NewMessage) {
        let envelope = Arc::new(self.stamped(message, self.now()));
        (self.0.waiting.listeners).send(&Channel::Topic(tenant, topic), &envelope);
    }

    /// The same for a message of an agent to the node, if it is a publication.
    pub(super) fn announce_sent(&self, envelope: &Arc<Envelope>) {
        let topic = envelope.topic().and_then(|name| name.parse().ok());
        if let Some((publisher, topic)) = envelope.sender.as_agent().zip(topic)
            && self.may_reach_clients(publisher)
        {
            let channel = Channel::Topic(publisher.tenant.clone(), topic);
            self.0.waiting.listeners.send(&channel, envelope);
        }
    }
}
