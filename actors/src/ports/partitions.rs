//! Partitions, as the gateway uses them: their numbers, and the requests to the nodes that lead them.

use std::{fmt, sync::Arc};

use caxton_capabilities::{ConversationId, MessageId, Name};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::remote::{NotDelivered, RepeatedRequest};
use crate::{envelope::Envelope, gateway::Accepted};

/// A replicated group of agents.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct PartitionId(pub u16);

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A request of an operator for the leader of a partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Submission {
    /// Stores a durable message, once for each id.
    Message {
        /// The message. Its `reply_by` is the time that is left, in milliseconds.
        envelope: Arc<Envelope>,
        /// Earlier requests whose replies the asking node no longer needs.
        finished: Vec<MessageId>,
    },
    /// Sends the reply to a stored request, now or when there is one. Stores nothing.
    Repeated(RepeatedRequest),
}

/// Reaches the leaders of partitions on other nodes.
pub trait Leaders: Send + Sync + 'static {
    /// Passes a request to [`Gateway::submitted`](crate::gateway::Gateway::submitted) of `node`.
    ///
    /// # Cancel safety
    /// A dropped call may have stored the message.
    fn submit(
        &self,
        node: &Name,
        partition: PartitionId,
        submission: Submission,
    ) -> BoxFuture<'static, Result<Accepted, NotDelivered>>;
}

/// What the former leader of a partition had only in memory, on its way to the next one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Carried {
    /// A message from a mailbox.
    Message(CarriedMessage),
    /// An operator waits for a reply in a conversation.
    Waiting {
        /// The conversation.
        conversation: ConversationId,
        /// The operator.
        operator: Name,
        /// The node at which the operator waits.
        node: Name,
    },
}

/// A message that is not durable.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CarriedMessage {
    /// The message. Its `reply_by` is the time that is left, in milliseconds.
    pub envelope: Arc<Envelope>,
    /// Whether its reaction was interrupted.
    pub was_begun: bool,
    /// The durable messages of its conversation up to this sequence come before it, and the others after it.
    pub follows: u64,
    /// The operator who waits in its conversation, and at which node.
    pub waiting: Option<(Name, Name)>,
}
