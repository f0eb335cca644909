//! The other nodes at which operators wait for replies. A node that restarts forgets them: then clients repeat their requests.

use caxton_capabilities::{ConversationId, MessageId, Name, Recent};

use super::{hash, keyed_request_of};
use crate::envelope::Envelope;

/// Conversations in which operators on other nodes may get replies: some 12 MiB.
const CONVERSATIONS_MAX: usize = 65_536;
/// Nodes at which operators wait in one conversation.
const NODES_MAX: usize = 8;
/// Requests with an idempotency key to whose replies operators on other nodes are entitled: some 4 MiB.
const KEYED_MAX: usize = 16_384;

/// Where an operator waits for replies.
#[derive(Clone)]
pub(super) struct Origin {
    pub(super) node: Name,
    /// The conversation of the request there.
    pub(super) conversation: ConversationId,
}

/// The last message that arrived for an operator who waits on one node.
#[derive(Clone)]
struct Last {
    operator: Name,
    node: Name,
    message: MessageId,
}

/// The origins by conversation, and by request for those with an idempotency key.
pub(super) struct Origins {
    /// The latest last.
    conversations: Recent<ConversationId, Vec<Last>>,
    /// Several nodes, if clients repeated the request through them.
    keyed: Recent<(MessageId, Name), Vec<Origin>>,
}

impl Origins {
    pub(super) fn new() -> Self {
        Self {
            conversations: Recent::new(CONVERSATIONS_MAX),
            keyed: Recent::new(KEYED_MAX),
        }
    }

    /// Remembers that `operator` waits on `node` in the conversation of `message`.
    pub(super) fn remember(
        &self,
        conversation: ConversationId,
        message: MessageId,
        operator: &Name,
        node: &Name,
    ) {
        let change = |all: Option<Vec<Last>>| {
            let mut all = all.unwrap_or_else(|| Vec::with_capacity(1));
            all.retain(|last| (&last.operator, &last.node) != (operator, node));
            if all.len() == NODES_MAX {
                all.remove(0);
            }
            all.push(Last {
                operator: operator.clone(),
                node: node.clone(),
                message,
            });
            all
        };
        (self.conversations).update(hash(conversation), conversation, change);
    }

    /// Remembers that `operator` also waits at `origin` for the reply to a request with an idempotency key.
    pub(super) fn remember_keyed(&self, request: MessageId, operator: &Name, origin: Origin) {
        let key = (request, operator.clone());
        self.keyed
            .update(request.uuid().as_u64_pair().1, key, |others| {
                let mut others = others.unwrap_or_default();
                others.retain(|other| other.node != origin.node);
                others.push(origin);
                others
            });
    }

    fn all_in(&self, conversation: ConversationId) -> Vec<Last> {
        let is = |key: &ConversationId| *key == conversation;
        let all = self.conversations.get(hash(conversation), is);
        all.unwrap_or_default()
    }

    /// The operator who has last waited in this conversation, and on which node.
    pub(super) fn last_in(&self, conversation: ConversationId) -> Option<(Name, Name)> {
        let last = self.all_in(conversation).pop()?;
        Some((last.operator, last.node))
    }

    /// The nodes where `operator` waits for `answer`, unless `is_answered` here. All clients that repeated a request receive
    /// its reply.
    pub(super) fn of(
        &self,
        operator: &Name,
        answer: &Envelope,
        cause: Option<MessageId>,
        is_answered: bool,
    ) -> Vec<Origin> {
        let keyed = keyed_request_of(answer, cause).and_then(|request| {
            let is = |key: &(MessageId, Name)| key.0 == request && key.1 == *operator;
            self.keyed.get(request.uuid().as_u64_pair().1, is)
        });
        if keyed.is_some() || is_answered {
            return keyed.unwrap_or_default();
        }
        let conversation = answer.conversation;
        let mut all = self.all_in(conversation);
        all.retain(|last| last.operator == *operator);
        if all.len() > 1 {
            let named = answer.in_reply_to.as_deref();
            let asked = named.map_or(cause, |label| label.parse().ok());
            if all.iter().any(|last| Some(last.message) == asked) {
                all.retain(|last| Some(last.message) == asked);
            } else if named.is_none() {
                // Any waiting request would take it. One that names its request is taken only by that one.
                all.drain(..all.len() - 1);
            }
        }
        let origin = |Last { node, .. }| Origin { node, conversation };
        all.into_iter().map(origin).collect()
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::testing::envelope;

    #[test]
    fn reply_goes_only_to_the_node_of_its_request() {
        let (origins, admin) = (Origins::new(), "admin".parse().unwrap());
        let [first, second] = [(1, "node-1"), (2, "node-2")].map(|(id, node)| {
            let request = envelope(Uuid::from_u128(id), "operator:admin", "acme/one");
            origins.remember(
                request.conversation,
                request.id,
                &admin,
                &node.parse().unwrap(),
            );
            request
        });
        let nodes = |in_reply_to: Option<&str>, cause: Option<MessageId>| -> Vec<String> {
            let mut reply = envelope(Uuid::from_u128(3), "acme/one", "operator:admin");
            reply.in_reply_to = in_reply_to.map(Into::into);
            let all = origins.of(&admin, &reply, cause, false);
            all.iter().map(|origin| origin.node.to_string()).collect()
        };
        assert_eq!(nodes(None, Some(first.id)), ["node-1"]);
        assert_eq!(nodes(Some(&first.label()), Some(second.id)), ["node-1"]);
        assert_eq!(nodes(None, None), ["node-2"]);
        // Only the nodes know the labels of their requests.
        assert_eq!(nodes(Some("order"), Some(first.id)), ["node-1", "node-2"]);
    }
}
