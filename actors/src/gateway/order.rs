//! The results of sending a message through the gateway.

use std::{sync::Arc, time::Duration};

use caxton_capabilities::{ConversationId, Denied, MessageId, Name, Principal, Reason, TraceId};
use serde::{Deserialize, Serialize};

use super::{accepts::UNSIGNED, admission::BusyWith, core::NoRoute};
use crate::ports::{LedgerError, PartitionId};

/// An accepted message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Accepted {
    /// Its id.
    pub id: MessageId,
    /// Its conversation.
    pub conversation: ConversationId,
    /// Its trace.
    pub trace: TraceId,
    /// Its sequence in the ledger that stores it, if it is durable.
    pub sequence: Option<u64>,
    /// The partition of that ledger; `None` for the one of this node.
    pub partition: Option<PartitionId>,
    /// Whether its id was accepted before; then nothing was sent.
    pub duplicate: bool,
}

/// A message was not accepted and has no effect.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Refusal {
    /// The sender is not permitted to send it.
    #[error(transparent)]
    Denied(Denied),
    /// The receiver's terms do not accept it.
    #[error("`{receiver}`: {reason}")]
    NotAccepted {
        /// The receiver.
        receiver: Principal,
        /// The term that is violated.
        reason: &'static str,
    },
    /// The receiver accepts only signed messages.
    #[error("`{0}`: {UNSIGNED}")]
    Unsigned(Principal),
    /// The receiver is an entity of an agent that has none.
    #[error("`{0}`: {reason}", reason = Reason::NoEntities)]
    NoEntities(Principal),
    /// The receiver would be one entity too many.
    #[error("`{0}`: {reason}", reason = Reason::EntityLimit)]
    EntityLimit(Principal),
    /// The receiver does not exist.
    #[error("unknown agent `{0}`")]
    UnknownReceiver(Principal),
    /// The receiver may exist on another node.
    #[error("agent `{0}` is not known to this node, which has not caught up with its cluster")]
    NotKnownYet(Principal),
    /// The receiver is stopped, and the message is not durable.
    #[error("agent `{}` is stopped: start it, or send the message at-least-once", .0.without_entity())]
    Stopped(Principal),
    /// A limit is reached.
    #[error("`{receiver}` is busy: {}", with.as_str())]
    Busy {
        /// The receiver.
        receiver: Principal,
        /// The limit.
        with: BusyWith,
    },
    /// The content is too large.
    #[error("the content has {bytes} bytes; the limit is {max} (messages.bytes_max)")]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// The message is larger than its receiver can read, or than its node accepts.
    #[error("{0}")]
    TooLargeForReceiver(Arc<str>),
    /// The message cannot be stored.
    #[error(transparent)]
    NotDurable(LedgerError),
    /// The node is draining.
    #[error("the node is draining")]
    Draining,
    /// The node that runs the receiver denied the message.
    #[error("{0}")]
    DeniedRemotely(Arc<str>),
    /// This node does not lead the receiver's partition. The sender's node tries the next leader.
    #[error("the node does not lead the partition of the receiver")]
    Moved(Principal),
    /// No node has committed the message in time. Unlike other refusals, this one may have had an effect.
    #[error("`{receiver}` cannot be reached: this node reaches no leader of its partition {partition} now{}", if *may_be_stored { "; the message may have been stored" } else { "" })]
    NoLeader {
        /// The receiver.
        receiver: Principal,
        /// Its partition.
        partition: PartitionId,
        /// Whether a leader may have stored the message before it was lost.
        may_be_stored: bool,
    },
    /// The message is signed, and this node has learned of the receiver's node only after it verified the signature.
    #[error("the signature must be verified by the node that runs `{receiver}` now{}", if *may_be_stored { "; the message may have been stored" } else { "" })]
    NotVerified {
        /// The receiver.
        receiver: Principal,
        /// Whether this node may have stored the message while it ran the receiver.
        may_be_stored: bool,
    },
    /// The first request with this idempotency key was another message.
    #[error("the idempotency key was used for a message with another receiver or content")]
    KeyReused,
    /// A repeated request is no longer remembered.
    #[error("the request is no longer remembered")]
    Forgotten,
    /// The node that runs the receiver cannot be reached, and the message is not durable.
    #[error("`{receiver}` cannot be reached: node `{node}`: {reason}")]
    Unreachable {
        /// The receiver.
        receiver: Principal,
        /// Its node.
        node: Name,
        /// The cause.
        reason: Arc<str>,
    },
}

impl Refusal {
    /// The kind of [`Self::Busy`].
    pub(crate) const BUSY: &'static str = "busy";

    /// The refusal of a message that another node must not have sent.
    pub(super) fn malformed() -> Self {
        Self::DeniedRemotely("the message is malformed".into())
    }

    /// The refusal of a signed message, which other nodes receive without its signature.
    #[must_use]
    pub fn of_signed(self, receiver: &Principal, may_be_stored: bool) -> Self {
        match self {
            Self::Unsigned(_) => Self::NotVerified {
                receiver: receiver.clone(),
                may_be_stored,
            },
            refusal => refusal,
        }
    }

    /// A stable word for traces and metrics.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Denied(_) | Self::DeniedRemotely(_) | Self::KeyReused => "denied",
            Self::NotAccepted { .. }
            | Self::Unsigned(_)
            | Self::NoEntities(_)
            | Self::EntityLimit(_) => "not-accepted",
            Self::UnknownReceiver(_) => "unknown-receiver",
            Self::Stopped(_) => "stopped",
            Self::Busy { .. } => Self::BUSY,
            Self::TooLarge { .. } | Self::TooLargeForReceiver(_) => "too-large",
            Self::NotDurable(_) => "not-durable",
            Self::Draining => "draining",
            Self::Unreachable { .. }
            | Self::NotKnownYet(_)
            | Self::Moved(_)
            | Self::NoLeader { .. }
            | Self::NotVerified { .. }
            | Self::Forgotten => "unreachable",
        }
    }
}

/// A request without an answer.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RequestError {
    /// The message was not accepted.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The message was accepted, but no answer arrived in time. It may still be handled.
    #[error("no answer arrived within {} ms{}", waited.as_millis(), because(outage.as_ref()))]
    NoAnswer {
        /// The accepted message.
        accepted: Accepted,
        /// The timeout.
        waited: Duration,
        /// The outage of the node that affects the receiver, if any.
        outage: Option<LedgerError>,
    },
    /// The message was accepted, but the node stops. A durable message is handled after the next start.
    #[error(
        "the node stopped before an answer arrived; it handles a durable message after its next start"
    )]
    NodeStopped {
        /// The accepted message.
        accepted: Accepted,
    },
}

fn because(outage: Option<&LedgerError>) -> String {
    outage.map_or_else(String::new, |outage| format!(": {outage}"))
}

impl Refusal {
    /// Converts the reason why `receiver` cannot be reached.
    pub(super) fn of_route(reason: NoRoute, receiver: &Principal) -> Self {
        match reason {
            NoRoute::Denied(denied) => Self::Denied(denied),
            NoRoute::Unsigned => Self::Unsigned(receiver.clone()),
            NoRoute::NotAccepted(reason) => Self::NotAccepted {
                receiver: receiver.clone(),
                reason,
            },
            NoRoute::NoEntities => Self::NoEntities(receiver.clone()),
            NoRoute::UnknownReceiver => Self::UnknownReceiver(receiver.clone()),
            NoRoute::Stopped => Self::Stopped(receiver.clone()),
        }
    }
}
