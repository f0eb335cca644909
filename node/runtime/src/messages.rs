//! Converts messages between programs and actors, and checks those that programs send.

use caxton_actors::{
    envelope::{
        self, CONTENT_TYPE_BYTES_MAX, Envelope, LABEL_BYTES_MAX, is_content_type, is_label,
    },
    new_message::ProtocolChoice,
    ports::CallFailure,
};
use caxton_capabilities::{ConversationId, Principal, TenantId, Topic};
use caxton_sandbox::{self as sandbox, AgentError, CallError, Message, Outgoing};

/// The protocol of a message that follows none, even if it would inherit one.
const NO_PROTOCOL: &str = "none";

/// The receiver of a publication begins with this.
const TOPIC: &str = "topic:";

/// The parsed fields of an outgoing message.
pub(crate) struct Parsed {
    /// The node, for a publication.
    pub(crate) receiver: Principal,
    pub(crate) topic: Option<Topic>,
    pub(crate) conversation: Option<ConversationId>,
    pub(crate) protocol: ProtocolChoice,
    pub(crate) delivery: Option<envelope::Delivery>,
}

impl Parsed {
    /// Parses and checks a message from a program of the tenant `home`.
    pub(crate) fn of(
        message: &Outgoing,
        home: &TenantId,
        bytes_max: usize,
    ) -> Result<Self, AgentError> {
        let topic = message
            .receiver
            .strip_prefix(TOPIC)
            .map(topic)
            .transpose()?;
        let receiver = match topic {
            Some(_) => Principal::Node,
            None => Principal::parse_in(home, &message.receiver)
                .map_err(|error| invalid(&format!("receiver: {error}")))?,
        };
        let conversation = message.conversation_id.as_deref();
        let conversation = conversation
            .map(str::parse)
            .transpose()
            .map_err(|error| invalid(&format!("conversation-id: {error}")))?;
        let protocol = match message.protocol.as_deref() {
            None => ProtocolChoice::Inherited,
            Some(NO_PROTOCOL) => ProtocolChoice::None,
            Some(name) => name
                .parse()
                .map(ProtocolChoice::Named)
                .map_err(|error| invalid(&format!("protocol: {error}")))?,
        };
        if !is_content_type(&message.content_type) {
            return Err(invalid(&format!(
                "content-type: expected `type/subtype` of at most {CONTENT_TYPE_BYTES_MAX} bytes"
            )));
        }
        if message.content.len() > bytes_max {
            return Err(AgentError::Quota(format!(
                "content: larger than {bytes_max} bytes"
            )));
        }
        check_label(message.reply_with.as_deref())?;
        check_label(message.in_reply_to.as_deref())?;
        Ok(Self {
            receiver,
            topic,
            conversation,
            protocol,
            delivery: message.delivery.map(|delivery| match delivery {
                sandbox::Delivery::AtMostOnce => envelope::Delivery::AtMostOnce,
                sandbox::Delivery::AtLeastOnce => envelope::Delivery::AtLeastOnce,
            }),
        })
    }
}

pub(crate) fn topic(name: &str) -> Result<Topic, AgentError> {
    name.parse::<Topic>()
        .map_err(|error| invalid(&error.to_string()))
}

pub(crate) fn invalid(text: &str) -> AgentError {
    AgentError::Invalid(text.to_owned())
}

fn check_label(text: Option<&str>) -> Result<(), AgentError> {
    match text {
        Some(text) if !is_label(text) => Err(invalid(&format!(
            "reply-with, in-reply-to: expected 1 to {LABEL_BYTES_MAX} bytes without control characters"
        ))),
        _ => Ok(()),
    }
}

pub(crate) fn error_of(failure: CallFailure) -> CallError {
    CallError::new(&failure.kind, failure.reason)
}

pub(crate) fn message_of(envelope: &Envelope) -> Message {
    Message {
        id: envelope.id.to_string(),
        performative: performative_to(envelope.performative),
        sender: text_of(&envelope.sender),
        receiver: text_of(&envelope.receiver),
        conversation_id: envelope.conversation.to_string(),
        protocol: envelope
            .protocol
            .map(|protocol| protocol.as_str().to_owned()),
        reply_with: envelope.reply_with.as_deref().map(str::to_owned),
        in_reply_to: envelope.in_reply_to.as_deref().map(str::to_owned),
        reply_by: envelope.reply_by,
        content_type: (*envelope.content_type).to_owned(),
        content: envelope.content.to_vec(),
        delivery: match envelope.delivery {
            envelope::Delivery::AtMostOnce => sandbox::Delivery::AtMostOnce,
            envelope::Delivery::AtLeastOnce => sandbox::Delivery::AtLeastOnce,
        },
    }
}

/// The same as its [`Display`](std::fmt::Display), but allocated once.
fn text_of(principal: &Principal) -> String {
    match principal {
        Principal::Agent(address) => {
            let (slash, entity) =
                (address.entity.as_ref()).map_or(("", ""), |id| ("/", id.as_str()));
            [
                address.tenant.as_str(),
                "/",
                address.agent.as_str(),
                slash,
                entity,
            ]
            .concat()
        }
        Principal::Operator(name) => ["operator:", name.as_str()].concat(),
        Principal::Node => "node".to_owned(),
    }
}

macro_rules! same_words {
    ($($variant:ident),* $(,)?) => {
        pub(crate) fn performative_of(act: sandbox::Performative) -> envelope::Performative {
            match act { $(sandbox::Performative::$variant => envelope::Performative::$variant),* }
        }

        pub(crate) fn performative_to(act: envelope::Performative) -> sandbox::Performative {
            match act { $(envelope::Performative::$variant => sandbox::Performative::$variant),* }
        }
    };
}

same_words!(
    Request,
    Query,
    Inform,
    Propose,
    AcceptProposal,
    RejectProposal,
    Cfp,
    Agree,
    Refuse,
    Failure,
    NotUnderstood,
    Subscribe,
    Cancel,
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_receives_principals_as_they_are_displayed() {
        for text in ["acme/billing", "operator:ann", "node"] {
            let principal: Principal = text.parse().unwrap();
            assert_eq!(text_of(&principal), text);
            assert_eq!(principal.to_string(), text);
        }
    }
}
