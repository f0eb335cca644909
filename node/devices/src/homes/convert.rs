//! Converts messages between the lines of devices and the envelopes of the node, and checks those that devices send.

use caxton_actors::{
    envelope::{Envelope, LABEL_BYTES_MAX, is_content_type, is_label, reply_by_at},
    gateway::Refusal,
    new_message::{NewMessage, ProtocolChoice},
    ports::{CallFailure, LedgerError},
};
use caxton_capabilities::{Address, AgentId, Digest, MessageId, Performative, Principal};
use caxton_remote::protocol::{Content, Incoming, Outgoing};

/// The kind and the reason of a refused request.
pub(super) struct Invalid(pub(super) String, pub(super) String);

impl Invalid {
    pub(super) fn new(kind: &str, reason: impl ToString) -> Self {
        Self(kind.to_owned(), reason.to_string())
    }
}

impl From<Refusal> for Invalid {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            // The next leader may have the entry.
            Refusal::NotDurable(LedgerError::Deposed) => Self::new(
                "interrupted",
                "the agent has moved to another node; the message may have been sent",
            ),
            Refusal::Draining => Self::new(
                "draining",
                "the agent is moving to another node: send the message again",
            ),
            refusal => Self::new(refusal.kind(), refusal),
        }
    }
}

impl From<CallFailure> for Invalid {
    fn from(failure: CallFailure) -> Self {
        Self(failure.kind, failure.reason)
    }
}

pub(super) fn incoming(envelope: &Envelope) -> Box<Incoming> {
    Box::new(Incoming {
        id: envelope.id,
        performative: envelope.performative,
        sender: envelope.sender.clone(),
        receiver: envelope.receiver.clone(),
        conversation: envelope.conversation,
        trace: envelope.trace.trace,
        protocol: envelope.protocol.map(|protocol| protocol.to_string()),
        reply_with: envelope.reply_with.as_deref().map(str::to_owned),
        in_reply_to: envelope.in_reply_to.as_deref().map(str::to_owned),
        reply_by: envelope.reply_by,
        content_type: (*envelope.content_type).to_owned(),
        content: Content::of(&envelope.content),
        delivery: envelope.delivery.to_string(),
    })
}

fn invalid(field: &str, error: impl std::fmt::Display) -> Invalid {
    Invalid::new("invalid", format!("`{field}`: {error}"))
}

fn label(field: &str, text: Option<String>) -> Result<Option<std::sync::Arc<str>>, Invalid> {
    match text {
        Some(text) if !is_label(&text) => Err(invalid(
            field,
            format!("expected 1 to {LABEL_BYTES_MAX} bytes without control characters"),
        )),
        text => Ok(text.map(Into::into)),
    }
}

/// A message of `agent`. Without a receiver it is the reply to `handled`.
pub(super) fn new_message(
    message: Outgoing,
    agent: &Address,
    handled: Option<&Envelope>,
    performative: Performative,
    now_ms: u64,
) -> Result<NewMessage, Invalid> {
    let (receiver, answers) = match (&message.to, handled) {
        (Some(to), _) if to.starts_with("topic:") => {
            return Err(invalid(
                "to",
                "a remote agent cannot publish: send to an agent that does",
            ));
        }
        (Some(to), _) => (
            Principal::parse_in(&agent.tenant, to).map_err(|error| invalid("to", error))?,
            None,
        ),
        (None, Some(handled)) => (handled.sender.clone(), Some(handled.label())),
        (None, None) => return Err(invalid("to", "the receiver is missing")),
    };
    let content = Content {
        content: message.content,
        content_base64: message.content_base64,
    };
    let content = content
        .into_bytes()
        .map_err(|error| Invalid::new("invalid", error))?;
    let mut new = NewMessage::new(
        Principal::Agent(agent.clone()),
        receiver,
        message.performative.unwrap_or(performative),
        content.into(),
    );
    match message.content_type {
        Some(text) if !is_content_type(&text) => {
            return Err(invalid("content_type", "expected `type/subtype`"));
        }
        Some(text) => new.content_type = text.into(),
        None => {}
    }
    new.protocol = match message.protocol.as_deref() {
        None => ProtocolChoice::Inherited,
        Some("none") => ProtocolChoice::None,
        Some(name) => {
            ProtocolChoice::Named(name.parse().map_err(|error| invalid("protocol", error))?)
        }
    };
    new.delivery = message
        .delivery
        .map(|word| word.parse())
        .transpose()
        .map_err(|error| invalid("delivery", error))?;
    (new.reply_with, new.in_reply_to) = (
        label("reply_with", message.reply_with)?,
        label("in_reply_to", message.in_reply_to)?.or(answers),
    );
    (new.conversation, new.reply_by) = (
        message.conversation,
        message.reply_by.map(|named| reply_by_at(named, now_ms)),
    );
    Ok(new)
}

/// SECURITY: the id covers the agent, so a device cannot make the message of another a duplicate.
pub(super) fn keyed_id(agent: AgentId, key: &str) -> Result<MessageId, Invalid> {
    if !(1..=LABEL_BYTES_MAX).contains(&key.len()) {
        return Err(invalid(
            "key",
            format!("expected 1 to {LABEL_BYTES_MAX} bytes"),
        ));
    }
    let hash = Digest::of(
        &[
            b"caxton device key 1\0",
            agent.uuid().as_bytes().as_slice(),
            key.as_bytes(),
        ]
        .concat(),
    )
    .0;
    Ok(MessageId::from_uuid(
        uuid::Builder::from_custom_bytes(hash.first_chunk().copied().unwrap_or_default())
            .into_uuid(),
    ))
}
