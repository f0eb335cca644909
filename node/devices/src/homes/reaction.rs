//! Turns the `done` of a device into a reaction.

use caxton_actors::{
    envelope::Envelope,
    gateway::RouteRequest,
    ports::{ProgramFailure, Reaction},
};
use caxton_capabilities::{Performative, Principal};
use caxton_remote::protocol::Outgoing;

use super::{
    Presence,
    convert::{Invalid, new_message},
    delivery::Outcome,
};
use crate::Devices;

/// Messages in one `done`.
const SENT_MAX: usize = 256;

impl Devices {
    /// The reaction of a `done`.
    pub(super) fn reaction(
        &self,
        presence: &Presence,
        handled: &Envelope,
        send: Vec<Outgoing>,
    ) -> Result<Outcome, Invalid> {
        if send.len() > SENT_MAX {
            return Err(Invalid::new(
                "invalid",
                format!("it may send at most {SENT_MAX} messages"),
            ));
        }
        let agent = &presence.port.address;
        let entity = handled.receiver.as_agent().filter(|one| agent.covers(one));
        let convert = |message| {
            new_message(
                message,
                entity.unwrap_or(agent),
                Some(handled),
                Performative::Inform,
                self.now_ms(),
            )
        };
        let sent = send
            .into_iter()
            .map(convert)
            .collect::<Result<Vec<_>, _>>()?;
        let bytes_max = self.parts.messages.limits().message_bytes_max;
        if sent.iter().any(|message| message.content.len() > bytes_max) {
            return Err(Invalid::new(
                "too-large",
                format!("a message has more than {bytes_max} bytes (messages.bytes_max)"),
            ));
        }
        // The commit of a reaction makes no dead letter of a message that is refused; a program learns of that when it sends.
        for message in sent
            .iter()
            .filter(|message| message.receiver != Principal::Node)
        {
            let is_reply = message.receiver == handled.sender;
            let route_request = RouteRequest {
                sender: &message.sender,
                receiver: &message.receiver,
                delivery: message.delivery.unwrap_or(handled.delivery),
                performative: message.performative,
                bytes: message.content.len(),
                conversation: message.conversation.or(Some(handled.conversation)),
                token: None,
                is_signed: false,
                answers_call: is_reply && !handled.callers.is_empty(),
                is_reply: handled.takes_as_reply(
                    &message.receiver,
                    message.performative,
                    message.in_reply_to.as_deref(),
                ),
            };
            match self.parts.messages.may_send(&route_request) {
                Ok(()) => {}
                Err(refusal)
                    if self
                        .parts
                        .messages
                        .is_caused_by_node(&route_request, &refusal) =>
                {
                    return Ok(Outcome::Ended(Err(ProgramFailure::unavailable(
                        refusal.to_string(),
                    ))));
                }
                // A sender that has stopped or left is no failure of this agent.
                Err(refusal) if is_reply && refusal.kind() != "denied" => {}
                Err(refusal) => return Err(refusal.into()),
            }
        }
        Ok(Outcome::Ended(Ok(Reaction {
            sent,
            ..Reaction::default()
        })))
    }
}
