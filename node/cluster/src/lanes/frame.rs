//! The bytes of a message between two gateways: one byte for its kind, its fields in postcard, and then its content as it
//! is.

use std::sync::Arc;

use caxton_actors::{
    envelope::{Budget, CALLERS_MAX, Delivery, Envelope, Performative, Protocol, TraceParent},
    ports::remote::{RepeatedRequest, WaitingOperator},
};
use caxton_capabilities::{
    Address, ConversationId, Digest, EntityId, MessageId, Name, ParseNameError, Principal, TraceId,
};
use caxton_metadata::codec::{DecodeError, EncodeError};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Bytes of an ordinary message without its content.
const HEAD_BYTES: usize = 256;

/// The first byte of a message, whose content follows its fields.
pub(super) const MESSAGE: u8 = 0;
/// The first byte of a repeated request, whose reply is wanted again.
pub(super) const REPEATED: u8 = 1;

/// The fields of a message.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Head<'a> {
    id: [u8; 16],
    conversation: [u8; 16],
    trace: [u8; 16],
    performative: Performative,
    #[serde(borrow)]
    sender: Party<'a>,
    #[serde(borrow)]
    receiver: Party<'a>,
    protocol: Option<Protocol>,
    #[serde(borrow)]
    reply_with: Option<&'a str>,
    #[serde(borrow)]
    in_reply_to: Option<&'a str>,
    reply_by: Option<u64>,
    content_type: &'a str,
    delivery: Delivery,
    #[serde(borrow)]
    attached: Attached<'a>,
    cause: Option<[u8; 16]>,
    /// The token that the message is sent with.
    #[serde(borrow)]
    pub(super) token: Option<TokenReference<'a>>,
    /// The sender's own token, if that is another one.
    #[serde(borrow)]
    pub(super) own: Option<TokenReference<'a>>,
    /// Of a durable message: the sender begins to send those of this receiver, or begins again. Of another one: its answer
    /// may be delayed.
    pub(super) flag: bool,
}

/// Delegated authority, the callers of a request, and the budget of a run. The first two variants have the encoding of an option.
#[derive(Debug, Serialize, Deserialize)]
enum Attached<'a> {
    Nothing,
    Authority(&'a [u8]),
    Call(#[serde(borrow)] Option<&'a [u8]>, Vec<Actor<'a>>),
    Budgeted(#[serde(borrow)] Option<&'a [u8]>, Vec<Actor<'a>>, Budget),
}

impl<'a> Attached<'a> {
    fn of(envelope: &'a Envelope) -> Self {
        let authority = envelope.delegated_token.as_deref();
        let callers = || envelope.callers.iter().map(Actor::of).collect();
        match envelope.budget.as_deref() {
            Some(budget) => Self::Budgeted(authority, callers(), *budget),
            None if envelope.callers.is_empty() => authority.map_or(Self::Nothing, Self::Authority),
            None => Self::Call(authority, callers()),
        }
    }
}

/// The address of an agent, or of an entity.
#[derive(Debug, Serialize, Deserialize)]
struct Actor<'a> {
    tenant: &'a str,
    agent: &'a str,
    #[serde(borrow)]
    entity: Option<&'a str>,
}

impl<'a> Actor<'a> {
    fn of(address: &'a Address) -> Self {
        Self {
            tenant: address.tenant.as_str(),
            agent: address.agent.as_str(),
            entity: address.entity.as_ref().map(EntityId::as_str),
        }
    }

    fn address(&self) -> Result<Address, ParseNameError> {
        Ok(Address {
            tenant: self.tenant.parse()?,
            agent: self.agent.parse()?,
            entity: self.entity.map(str::parse).transpose()?,
            shard: None,
        })
    }
}

/// A sender or receiver.
#[derive(Debug, Serialize, Deserialize)]
enum Party<'a> {
    Agent(Actor<'a>),
    Operator(&'a str),
    Node,
    /// A sending agent, and the operator who waits in its conversation.
    AgentFor {
        agent: Actor<'a>,
        operator: &'a str,
        #[serde(borrow)]
        node: Option<&'a str>,
    },
}

/// A token, by its place among the tokens of the lane.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum TokenReference<'a> {
    /// An earlier message carried it.
    Known(u8),
    /// Its bytes, which take this place from now on.
    New(u8, &'a [u8]),
}

/// The fields of a repeated request.
#[derive(Debug, Serialize, Deserialize)]
struct Repeated<'a> {
    request: [u8; 16],
    conversation: [u8; 16],
    operator: &'a str,
    content: [u8; 32],
}

/// A message is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the message is malformed, or larger than the node accepts (messages.bytes_max)")]
pub(super) struct Malformed;

impl From<ParseNameError> for Malformed {
    fn from(_error: ParseNameError) -> Self {
        Self
    }
}

impl From<DecodeError> for Malformed {
    fn from(_error: DecodeError) -> Self {
        Self
    }
}

impl<'a> Party<'a> {
    fn of(principal: &'a Principal) -> Self {
        match principal {
            Principal::Agent(address) => Self::Agent(Actor::of(address)),
            Principal::Operator(name) => Self::Operator(name.as_str()),
            Principal::Node => Self::Node,
        }
    }

    fn with(self, waiting: Option<&'a WaitingOperator>) -> Self {
        match (self, waiting) {
            (Self::Agent(agent), Some(waiting)) => Self::AgentFor {
                agent,
                operator: waiting.name.as_str(),
                node: waiting.node.as_ref().map(Name::as_str),
            },
            (party, _) => party,
        }
    }

    fn principal(&self) -> Result<Principal, ParseNameError> {
        Ok(match self {
            Self::Agent(agent) | Self::AgentFor { agent, .. } => Principal::Agent(agent.address()?),
            Self::Operator(name) => Principal::Operator(name.parse()?),
            Self::Node => Principal::Node,
        })
    }
}

/// Encodes a message, with one copy of its content.
pub(super) fn encode_message(
    envelope: &Envelope,
    cause: Option<MessageId>,
    waiting: Option<&WaitingOperator>,
    token: Option<TokenReference<'_>>,
    own: Option<TokenReference<'_>>,
    flag: bool,
) -> Result<Vec<u8>, EncodeError> {
    let head = Head {
        id: *envelope.id.uuid().as_bytes(),
        conversation: *envelope.conversation.uuid().as_bytes(),
        trace: envelope.trace.trace.as_u128().to_be_bytes(),
        performative: envelope.performative,
        sender: Party::of(&envelope.sender).with(waiting),
        receiver: Party::of(&envelope.receiver),
        protocol: envelope.protocol,
        reply_with: envelope.reply_with.as_deref(),
        in_reply_to: envelope.in_reply_to.as_deref(),
        reply_by: envelope.reply_by,
        content_type: &envelope.content_type,
        delivery: envelope.delivery,
        attached: Attached::of(envelope),
        cause: cause.map(|cause| *cause.uuid().as_bytes()),
        token,
        own,
        flag,
    };
    let mut bytes = Vec::with_capacity(HEAD_BYTES + envelope.content.len());
    bytes.push(MESSAGE);
    postcard::to_extend(&head, &mut bytes)?;
    bytes.extend_from_slice(&envelope.content);
    Ok(bytes)
}

pub(super) fn encode_repeated(repeated: &RepeatedRequest) -> Result<Vec<u8>, EncodeError> {
    let repeated = Repeated {
        request: *repeated.request.uuid().as_bytes(),
        conversation: *repeated.conversation.uuid().as_bytes(),
        operator: repeated.operator.as_str(),
        content: repeated.content.0,
    };
    postcard::to_vec(&(REPEATED, repeated))
}

/// Reads the fields of a message, and its content, after the first byte.
pub(super) fn decode_message(bytes: &[u8]) -> Result<(Head<'_>, &[u8]), Malformed> {
    Ok(postcard::take_from_bytes(bytes)?)
}

/// Reads a repeated request, after the first byte.
pub(super) fn decode_repeated(bytes: &[u8]) -> Result<RepeatedRequest, Malformed> {
    let (repeated, _later): (Repeated<'_>, _) = postcard::take_from_bytes(bytes)?;
    repeated.request()
}

impl Head<'_> {
    /// The message, without the facts that the receiving gateway finds out itself.
    pub(super) fn envelope(&self, content: &[u8]) -> Result<Envelope, Malformed> {
        let (delegated_token, callers, budget) = match &self.attached {
            Attached::Nothing => (None, &[][..], None),
            Attached::Authority(authority) => (Some(*authority), &[][..], None),
            Attached::Call(authority, callers) => (*authority, callers.as_slice(), None),
            Attached::Budgeted(authority, callers, budget) => {
                (*authority, callers.as_slice(), Some(*budget))
            }
        };
        if callers.len() > CALLERS_MAX {
            return Err(Malformed);
        }
        let callers = callers.iter().map(Actor::address);
        Ok(Envelope {
            id: MessageId::from_uuid(Uuid::from_bytes(self.id)),
            performative: self.performative,
            sender: self.sender.principal()?,
            receiver: self.receiver.principal()?,
            conversation: ConversationId::from_uuid(Uuid::from_bytes(self.conversation)),
            protocol: self.protocol,
            reply_with: self.reply_with.map(Arc::from),
            in_reply_to: self.in_reply_to.map(Arc::from),
            reply_by: self.reply_by,
            content_type: self.content_type.into(),
            content: content.into(),
            delivery: self.delivery,
            tokens: Vec::new(),
            behalf: Vec::new(),
            delegated_token: delegated_token.map(Arc::from),
            callers: callers.collect::<Result<_, _>>()?,
            budget: budget.map(Box::new),
            trace: TraceParent {
                trace: TraceId::from_u128(u128::from_be_bytes(self.trace)).ok_or(Malformed)?,
                cause: self
                    .cause
                    .map(|cause| MessageId::from_uuid(Uuid::from_bytes(cause))),
            },
        })
    }

    pub(super) fn waiting(&self) -> Result<Option<WaitingOperator>, Malformed> {
        let Party::AgentFor { operator, node, .. } = self.sender else {
            return Ok(None);
        };
        Ok(Some(WaitingOperator {
            name: operator.parse()?,
            node: node.map(str::parse).transpose()?,
        }))
    }

    pub(super) fn cause(&self) -> Option<MessageId> {
        let cause = self.cause?;
        Some(MessageId::from_uuid(Uuid::from_bytes(cause)))
    }
}

impl Repeated<'_> {
    fn request(&self) -> Result<RepeatedRequest, Malformed> {
        let operator: Name = self.operator.parse()?;
        Ok(RepeatedRequest {
            request: MessageId::from_uuid(Uuid::from_bytes(self.request)),
            conversation: ConversationId::from_uuid(Uuid::from_bytes(self.conversation)),
            operator,
            content: Digest(self.content),
        })
    }
}
