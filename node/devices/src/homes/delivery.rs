//! The delivery to a remote agent: passes a message to the device, and turns its `done` into the reaction.
//!
//! So the agent's actor keeps order, retries and dead letters, and commits a reply together with the end of its message.

use std::sync::Arc;

use caxton_actors::{
    envelope::{self, Envelope},
    gateway::RouteRequest,
    ports::{ProgramFailure, Reaction},
};
use caxton_capabilities::{Address, MessageId, Performative, Principal};
use caxton_remote::{
    gateway::ClientId,
    protocol::{Attempt, Event, Outgoing},
};
use tokio::time::{Instant, timeout_at};

use super::{
    Presence, RECONNECT_GRACE, State,
    calls::Calls,
    convert::{Invalid, incoming, new_message},
};
use crate::{Devices, locked};

/// Messages in one `done`.
const SENT_MAX: usize = 256;
const REASON_CHARS_MAX: usize = 512;

pub(super) enum Outcome {
    Ended(Result<Reaction, ProgramFailure>),
    /// The client has not handled the message.
    Returned,
}

impl Outcome {
    pub(super) fn failed(reason: &str, retry: bool) -> Self {
        let reason: String = reason
            .chars()
            .filter(|letter| !letter.is_control())
            .take(REASON_CHARS_MAX)
            .collect();
        let failure = ProgramFailure::lasting(
            "agent-error",
            format!("the remote agent has failed: {reason}"),
        );
        Self::Ended(Err(ProgramFailure {
            own: (!retry).then_some(false),
            lasting: !retry,
            ..failure
        }))
    }
}

/// The message that a client handles.
pub(super) struct Delivery {
    envelope: Arc<Envelope>,
    client: ClientId,
    deadline: Instant,
    /// Whether its connection was lost. The next one can still end it.
    is_interrupted: bool,
    /// The session and the deadline with which it began.
    begun: (Option<caxton_capabilities::SessionId>, Instant),
    outcome: Option<Outcome>,
    number: u64,
    pub(super) calls: Arc<Calls>,
}

impl Delivery {
    fn attempt(&self) -> Attempt {
        Attempt {
            id: self.envelope.id,
            number: self.number,
        }
    }

    /// Whether it is this attempt, and takes further calls.
    pub(super) fn is_open_for(&self, attempt: Attempt) -> bool {
        self.attempt() == attempt && self.outcome.is_none() && !self.is_interrupted
    }

    /// A device that continues its session still has the message. A durable one is delivered again instead.
    pub(super) fn resume(&mut self, session: caxton_capabilities::SessionId) {
        if self.begun.0 == Some(session)
            && self.client == 0
            && self.envelope.delivery == envelope::Delivery::AtMostOnce
        {
            (self.is_interrupted, self.deadline) = (false, self.begun.1);
        }
    }

    pub(super) fn interrupt(&mut self) {
        self.is_interrupted = true;
        self.deadline = self.deadline.min(Instant::now() + RECONNECT_GRACE);
    }

    /// A WebSocket has closed.
    pub(super) fn leave(&mut self, client: ClientId) {
        if self.client == client && self.outcome.is_none() {
            self.outcome = Some(Outcome::failed("its WebSocket was closed", true));
        }
    }
}

/// What a delivery does next.
enum Next {
    End(Result<Reaction, ProgramFailure>),
    Wait(Instant),
}

pub(super) fn offline() -> ProgramFailure {
    ProgramFailure::lasting(ProgramFailure::OFFLINE, String::new())
}

impl Devices {
    /// Ends the delivery of the message `id`. Any other id is that of a message which was given up, or has ended already.
    pub(super) fn end_delivery(
        &self,
        presence: &Presence,
        id: MessageId,
        outcome: impl FnOnce(&Envelope) -> Result<Outcome, Invalid>,
    ) -> Option<Event> {
        {
            let state = locked(&presence.state);
            if state.timed_out == Some(id)
                && state
                    .delivery
                    .as_ref()
                    .is_none_or(|again| again.envelope.id != id)
            {
                let reason = format!(
                    "message {id} was ended too late (remote.handling_timeout), and has failed"
                );
                return Some(Event::error(None, "out-of-time", reason));
            }
        }
        let is_open =
            |delivery: &Delivery| delivery.envelope.id == id && delivery.outcome.is_none();
        let handled = Arc::clone(
            &locked(&presence.state)
                .delivery
                .as_ref()
                .filter(|delivery| is_open(delivery))?
                .envelope,
        );
        let (outcome, answer) = match outcome(&handled) {
            Ok(outcome) => (outcome, None),
            Err(Invalid(kind, reason)) => {
                let reason = format!("`done` for message {id} was refused: {reason}");
                (
                    Outcome::Ended(Err(ProgramFailure::lasting("agent-error", reason.clone()))),
                    Some(Event::error(None, &kind, reason)),
                )
            }
        };
        presence.change(|state| {
            state
                .delivery
                .as_mut()
                .filter(|delivery| is_open(delivery))
                .map(|delivery| delivery.outcome = Some(outcome))
        });
        answer
    }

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
        let convert = |message| {
            new_message(
                message,
                &presence.port.address,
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

    fn advance(&self, state: &mut State, envelope: &Arc<Envelope>, calls: &Arc<Calls>) -> Next {
        let (now, is_durable) = (
            Instant::now(),
            envelope.delivery == envelope::Delivery::AtLeastOnce,
        );
        if let Some(mut delivery) = state.delivery.take() {
            if let Some(active) = calls.last_active().filter(|_| !delivery.is_interrupted) {
                let timeout = self.parts.settings.handling_timeout;
                delivery.deadline = delivery.deadline.max(active + timeout);
            }
            // Only a new attempt gets the results of the earlier calls from the journal.
            let again = || {
                let reason = "the device has lost or returned the message after it had made calls";
                Next::End(Err(ProgramFailure::unavailable(reason.to_owned())))
            };
            match delivery.outcome.take() {
                Some(Outcome::Ended(result)) => return Next::End(result),
                Some(Outcome::Returned) if calls.is_used() => return again(),
                None if delivery.is_interrupted && is_durable && calls.is_used() => return again(),
                Some(Outcome::Returned) => {}
                None if delivery.is_interrupted && is_durable => {}
                None if delivery.is_interrupted
                    && (now >= delivery.deadline || state.session.is_none()) =>
                {
                    let reason = "the device was disconnected while it had the message: send such messages at-least-once";
                    return Next::End(Err(ProgramFailure::lasting(
                        "interrupted",
                        reason.to_owned(),
                    )));
                }
                None if now >= delivery.deadline => {
                    state.timed_out = Some(envelope.id);
                    let reason = format!(
                        "the remote agent has not ended the message within {:?} (remote.handling_timeout)",
                        self.parts.settings.handling_timeout
                    );
                    self.withdraw(state, &delivery, &reason);
                    return Next::End(Err(ProgramFailure {
                        lasting: false,
                        ..ProgramFailure::lasting("out-of-time", reason)
                    }));
                }
                None => return Next::Wait(state.delivery.insert(delivery).deadline),
            }
        }
        state.deliveries += 1;
        let Some((link, client)) = state.listener() else {
            state.is_actor_online = false;
            return state
                .grace
                .filter(|until| now < *until)
                .map_or_else(|| Next::End(Err(offline())), Next::Wait);
        };
        self.tell_client(
            &link.node,
            link.connection,
            client,
            &Event::Message {
                message: incoming(envelope),
                number: state.deliveries,
            },
        );
        let deadline = now + self.parts.settings.handling_timeout;
        state.cause = Some(Arc::new(Envelope {
            content: Arc::default(),
            ..Envelope::clone(envelope)
        }));
        state.delivery = Some(Delivery {
            envelope: Arc::clone(envelope),
            client,
            deadline,
            is_interrupted: false,
            begun: (
                state.session.as_ref().map(|open| open.record.session),
                deadline,
            ),
            outcome: None,
            number: state.deliveries,
            calls: Arc::clone(calls),
        });
        Next::Wait(deadline)
    }

    /// Tells a client that has made calls that its attempt has ended, so that the errors of these calls cannot become its result.
    fn withdraw(&self, state: &State, delivery: &Delivery, reason: &str) {
        if let Some(link) = state.link.as_ref().filter(|_| delivery.calls.is_used()) {
            let (attempt, reason) = (delivery.attempt(), reason.to_owned());
            let event = Event::Withdrawn { attempt, reason };
            self.tell_client(&link.node, link.connection, delivery.client, &event);
        }
    }

    /// Waits for the end of an attempt on the device.
    pub(super) async fn deliver(
        &self,
        agent: &Address,
        envelope: &Arc<Envelope>,
        calls: &Arc<Calls>,
    ) -> Result<Reaction, ProgramFailure> {
        let presence = self.homes.get(agent).ok_or_else(offline)?;
        let _ends = UnderWay {
            devices: self,
            presence: &presence,
            calls,
        };
        // That of a reaction which the actor has given up.
        locked(&presence.state).delivery = None;
        loop {
            let changed = presence.changed.notified();
            let next = self.advance(&mut locked(&presence.state), envelope, calls);
            match next {
                Next::End(result) => return result,
                Next::Wait(until) => drop(timeout_at(until, changed).await),
            }
        }
    }
}

/// Withdraws a delivery that has not ended when it is dropped.
struct UnderWay<'a> {
    devices: &'a Devices,
    presence: &'a Presence,
    calls: &'a Arc<Calls>,
}

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        let mut state = locked(&self.presence.state);
        let is_own = |delivery: &mut Delivery| Arc::ptr_eq(&delivery.calls, self.calls);
        if let Some(delivery) = state.delivery.take_if(is_own) {
            let fault = self.calls.fault().map(|fault| fault.reason);
            let reason = fault.as_deref().unwrap_or("the node has ended the attempt");
            self.devices.withdraw(&state, &delivery, reason);
        }
    }
}
