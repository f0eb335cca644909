//! The ports to other nodes: the directory of the cluster's agents, and the gateways that their messages go to.
//!
//! A node without a cluster has none of them.

use std::{
    collections::{BTreeSet, HashSet},
    fmt,
    sync::Arc,
};

use caxton_capabilities::{
    Address, AgentId, ConversationId, Digest, HolderPublic, KeyId, MessageId, Name, Principal,
    TenantId, Verified,
};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use uuid::{Builder, Variant};

use super::{AgentRecord, PartitionId, has_idempotency_key};
use crate::envelope::Envelope;

/// What agents use of their tenant's quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantUsage {
    /// Their number.
    pub agents: u64,
    /// The sum of their memory limits. It is wide enough for any limits that other nodes report.
    pub memory_bytes: u128,
}

impl TenantUsage {
    /// With one more agent, which has this memory limit.
    #[must_use]
    pub fn with(self, memory_bytes: u64) -> Self {
        Self {
            agents: self.agents + 1,
            memory_bytes: self.memory_bytes + u128::from(memory_bytes),
        }
    }

    /// Without an agent that was counted.
    #[must_use]
    pub fn without(self, memory_bytes: u64) -> Self {
        Self {
            agents: self.agents.saturating_sub(1),
            memory_bytes: self.memory_bytes.saturating_sub(memory_bytes.into()),
        }
    }
}

/// Finds the agents of the whole cluster. Reads are local, and take no lock that all threads share. For the address of an entity
/// they answer as for its shard.
pub trait RemoteAgents: Send + Sync + 'static {
    /// The other node to which `agent` is pinned, if there is one.
    fn node_of(&self, agent: &Address) -> Option<Name>;

    /// The partition of `agent`, if it has one.
    fn partition_of(&self, _agent: &Address) -> Option<PartitionId> {
        None
    }

    /// The node to which `agent` was pinned, if that was removed from the cluster.
    fn removed_node_of(&self, _agent: &Address) -> Option<Name> {
        None
    }

    /// Whether `node` has a copy of the partition, and so can lead it.
    fn has_copy(&self, _node: &Name, _partition: PartitionId) -> bool {
        false
    }

    /// Whether agents may be missing, because this node has not caught up with the cluster since its start.
    fn is_behind(&self) -> bool;

    /// Waits until this node knows all agents that were entered before the call. `false` if the cluster does not confirm that soon.
    fn refresh(&self) -> BoxFuture<'_, bool>;

    /// Agents of `tenant` on other nodes that offer `service`, sorted.
    fn find(&self, tenant: &TenantId, service: &str) -> Vec<Address>;

    /// The same without a limit. They may include agents of this node, and removed ones.
    fn offering(&self, tenant: &TenantId, service: &Name) -> Arc<BTreeSet<Address>>;

    /// The key with which the runtime of another node holds tokens that are delegated to `agent`.
    fn holder_of(&self, agent: &Address) -> Option<HolderPublic>;

    /// Whether a node that can run `agent`, this one included, issues tokens with this key.
    fn is_issuer_of(&self, agent: &Address, issuer: &KeyId) -> bool;

    /// Whether this node, or one with a copy of the partition, issues tokens with this key.
    fn is_issuer_in(&self, partition: PartitionId, issuer: &KeyId) -> bool;
}

/// The agent was not entered in the cluster's directory, or not removed from it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DirectoryError {
    /// Another node runs an agent with this name.
    #[error(
        "agent `{agent}` already exists on node `{node}`: choose another name, or remove that agent first"
    )]
    Taken {
        /// The agent.
        agent: Address,
        /// The node.
        node: Name,
    },
    /// A partition contains an agent with this name.
    #[error("agent `{0}` already exists in the cluster: repeat the deployment to update it")]
    Exists(Address),
    /// The cluster cannot agree on a change now.
    #[error("the cluster's directory of agents cannot be changed now: {0}")]
    Unavailable(String),
}

/// Enters this node's agents in the cluster's directory, in which each name exists once.
pub trait AgentDirectory: Send + Sync + 'static {
    /// Enters an agent before it is deployed, or updates its services. Nothing is written if the entry is up to date.
    ///
    /// # Cancel safety
    /// After a dropped call the agent may be entered.
    fn enter(&self, agent: &AgentRecord) -> BoxFuture<'static, Result<(), DirectoryError>>;

    /// Removes the entry of an agent that was removed. An entry of another node stays.
    fn leave(&self, agent: &AgentRecord) -> BoxFuture<'static, Result<(), DirectoryError>>;

    /// What the other agents of this agent's tenant use in the whole cluster, if quotas count them all.
    fn usage_besides(&self, _agent: &Address) -> TenantUsage {
        TenantUsage::default()
    }

    /// The agents that were removed from this node, as far as the cluster has recorded it. A restored disk can contain them.
    fn removed(&self) -> Arc<HashSet<AgentId>> {
        Arc::default()
    }
}

/// A message on its way between the gateways of two nodes.
#[derive(Clone, Debug)]
pub struct RemoteMessage {
    /// The message. Its `reply_by` is the time that is left, in milliseconds.
    pub envelope: Arc<Envelope>,
    /// The sealed token that it is sent with; `None` if it needs none.
    pub token: Option<Verified>,
    /// The sender's own sealed token, if `token` is another one.
    pub own: Option<Verified>,
    /// The message whose handling caused it.
    pub cause: Option<MessageId>,
    /// Whether its sender waits until the other node has accepted it. Otherwise that node may report it a moment later.
    pub is_hurried: bool,
    /// The operator who waits in its conversation, so that the receiver can reply to them.
    pub waiting: Option<WaitingOperator>,
}

/// An operator who waits for a reply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WaitingOperator {
    /// The operator.
    pub name: Name,
    /// The node that was asked; `None` for the one that sends the message.
    pub node: Option<Name>,
}

/// A request with an idempotency key that a client repeated: its reply is wanted again.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RepeatedRequest {
    /// The request.
    pub request: MessageId,
    /// The conversation in which the reply is awaited: another one than at first if the client repeated the request through
    /// a second node.
    pub conversation: ConversationId,
    /// The operator who sent it.
    pub operator: Name,
    /// The digest of its content, which only its parties know.
    pub content: Digest,
}

impl RepeatedRequest {
    /// The request of an operator as it is repeated; `None` for a message without an idempotency key.
    #[must_use]
    pub fn of(asked: &Envelope) -> Option<Self> {
        let Principal::Operator(operator) = &asked.sender else {
            return None;
        };
        has_idempotency_key(asked.id).then(|| Self {
            request: asked.id,
            conversation: asked.conversation,
            operator: operator.clone(),
            content: Digest::of(&asked.content),
        })
    }
}

/// The other gateway did not accept a message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum NotDelivered {
    /// It refused the message, which had no effect.
    #[error("{text}")]
    Refused {
        /// The reason as a number (docs/internals/formats/wire.md, section 9).
        code: u16,
        /// One line.
        text: String,
    },
    /// The node cannot be reached. The message was not sent.
    #[error("{0}")]
    Unreachable(String),
    /// The connection was lost: the message may have been accepted.
    #[error("{0}")]
    Unknown(String),
    /// Too many messages to the node are waiting. The message was not sent.
    #[error("too many messages to the node are waiting")]
    Full,
}

/// Receives the result of [`RemoteGateways::post`].
pub type PostResult = Box<dyn FnOnce(Result<(), NotDelivered>) + Send>;

/// Sends messages to the gateways of other nodes.
pub trait RemoteGateways: Send + Sync + 'static {
    /// Sends a message without waiting. Messages to one node arrive in the order of the calls, each at most once.
    /// `done` is called exactly once, perhaps before this returns; it MUST NOT block.
    fn post(&self, node: &Name, message: RemoteMessage, done: PostResult);

    /// Whether the node is known to be down.
    fn is_down(&self, node: &Name) -> bool;

    /// Notes that a message of the node has arrived. Replies to it are sent although it may still count as down.
    fn heard_from(&self, _node: &Name) {}

    /// Asks for the reply to a repeated request, which then arrives as a message. Nothing happens if the node cannot be
    /// reached.
    fn ask_again(&self, node: &Name, repeated: RepeatedRequest);

    /// Sends durable messages for one receiver in order, and waits until each was stored or refused. Returns as many results, in order.
    ///
    /// # Cancel safety
    /// A dropped call may have delivered some of the messages: send them again, because each is stored once.
    fn deliver<'a>(
        &'a self,
        node: &'a Name,
        messages: Vec<RemoteMessage>,
    ) -> BoxFuture<'a, Vec<Result<(), NotDelivered>>>;
}

/// The other nodes of a cluster, as the gateway uses them.
#[derive(Clone)]
pub struct OtherNodes {
    /// Finds agents.
    pub agents: Arc<dyn RemoteAgents>,
    /// Enters the agents of this node.
    pub directory: Arc<dyn AgentDirectory>,
    /// Sends messages.
    pub gateways: Arc<dyn RemoteGateways>,
}

impl fmt::Debug for OtherNodes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OtherNodes")
    }
}

/// The pseudo agent whose key holds the tokens that agents of other nodes delegate to agents of this one. The key of the
/// receiver itself is known only to its node.
#[must_use]
pub fn delegates() -> Option<Address> {
    "runtime/delegates".parse().ok()
}

/// An outbox: durable messages that wait in one ledger until that of their receiver has stored them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OutboxId {
    /// The pseudo agent whose pending messages they are.
    pub id: AgentId,
    /// Their receiver.
    pub receiver: Address,
}

impl OutboxId {
    fn named(kind: &str, receiver: &Address) -> Self {
        let digest = Digest::of(format!("{kind}{receiver}").as_bytes());
        let id = Builder::from_custom_bytes(digest.0.first_chunk().copied().unwrap_or_default());
        Self {
            id: AgentId::from_uuid(id.with_variant(Variant::Future).into_uuid()),
            receiver: receiver.clone(),
        }
    }

    /// The outbox for all messages to an agent but the replies to its calls.
    #[must_use]
    pub fn of(receiver: &Address) -> Self {
        Self::named("caxton/outbox/v3\0", receiver)
    }

    /// The outbox for the replies to the calls of an agent.
    #[must_use]
    pub fn of_replies(receiver: &Address) -> Self {
        Self::named("caxton/replies/v3\0", receiver)
    }

    /// The outbox for the messages of one agent and its entities that have exceeded a rate or quota. In that of their receiver they
    /// would hold up the messages of other senders.
    #[must_use]
    pub fn of_paced(sender: &Address, receiver: &Address) -> Self {
        let sender = sender.without_entity();
        Self::named(&format!("caxton/paced/v1\0{sender}\0"), receiver)
    }

    /// The outbox for a message; `None` if it is not addressed to an agent.
    #[must_use]
    pub fn for_message(envelope: &Envelope) -> Option<Self> {
        let receiver = envelope.receiver.as_agent()?;
        Some(match envelope.answered_call() {
            Some(_) => Self::of_replies(receiver),
            None => Self::of(receiver),
        })
    }
}

/// Whether this is the id of an outbox. They are the only ids of agents with version 8 (RFC 9562).
#[must_use]
pub fn is_outbox(agent: AgentId) -> bool {
    agent.uuid().get_version_num() == 8
}

/// Whether this is the id of an outbox of Caxton 0.1, which has messages for several agents.
#[must_use]
pub fn is_former_outbox(agent: AgentId) -> bool {
    is_outbox(agent) && agent.uuid().get_variant() == Variant::RFC4122
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_receiver_has_its_outboxes() {
        let [one, other] = ["acme/one", "acme/other"].map(|name| name.parse().unwrap());
        let ids = [
            OutboxId::of(&one).id,
            OutboxId::of(&other).id,
            OutboxId::of_replies(&one).id,
        ];
        assert_eq!(HashSet::from(ids).len(), 3);
        assert!(
            ids.iter()
                .all(|id| is_outbox(*id) && !is_former_outbox(*id))
        );
        let agent = Builder::from_unix_timestamp_millis(1, &[7; 10]).into_uuid();
        assert!(!is_outbox(AgentId::from_uuid(agent)));
    }
}
