//! The delivery to a remote agent: passes a message to the device, and waits for its `done`.
//!
//! So the agent's actor keeps order, retries and dead letters, and commits a reply together with the end of its message.

use std::sync::Arc;

use caxton_actors::{
    envelope::{self, Envelope},
    ports::{ProgramFailure, Reaction},
};
use caxton_capabilities::{Address, MessageId};
use caxton_remote::{
    gateway::ClientId,
    protocol::{Attempt, CAPACITY_MAX, Event},
};
use tokio::time::{Instant, timeout_at};

use super::{
    Link, Presence, RECONNECT_GRACE, State,
    calls::Calls,
    convert::{Invalid, incoming},
};
use crate::{Devices, locked};

/// The contents of the messages that a device has at once, unless it has only one. It may leave four times as much unread.
const CONTENT_BYTES_MAX: usize = 4 << 20;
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
    /// The message needs a client.
    Offer,
    Delivered,
}

pub(super) fn offline() -> ProgramFailure {
    ProgramFailure::lasting(ProgramFailure::OFFLINE, String::new())
}

impl State {
    /// A message that the device has, or else the last one that it has received.
    pub(super) fn delivered(&self, id: MessageId) -> Option<Arc<Envelope>> {
        let open = self.deliveries.iter().map(|delivery| &delivery.envelope);
        open.chain(&self.cause).find(|one| one.id == id).cloned()
    }

    /// The client that can receive this message now.
    fn listener_for(&self, envelope: &Envelope) -> Option<(&Link, ClientId)> {
        let link = self.link.as_ref().filter(|link| !link.is_suspended)?;
        let open = || self.deliveries.iter();
        let bytes: usize = open().map(|one| one.envelope.content.len()).sum();
        let is_full = self.deliveries.len() >= CAPACITY_MAX
            || (bytes > 0 && bytes + envelope.content.len() > CONTENT_BYTES_MAX)
            // `done` names only the id, which the messages of two entities can share.
            || open().any(|one| one.envelope.id == envelope.id);
        let has_room = |(client, capacity): &&(ClientId, usize)| {
            open().filter(|one| one.client == *client).count() < *capacity
        };
        let (client, _) = link.listeners.iter().rfind(has_room)?;
        (!is_full).then_some((link, *client))
    }

    fn take_delivery(&mut self, calls: &Arc<Calls>) -> Option<Delivery> {
        let mut open = self.deliveries.iter();
        let at = open.position(|one| Arc::ptr_eq(&one.calls, calls))?;
        Some(self.deliveries.swap_remove(at))
    }
}

impl Devices {
    /// Ends the delivery of the message `id`. Any other id is that of a message which was given up, or has ended already.
    pub(super) fn end_delivery(
        &self,
        presence: &Presence,
        id: MessageId,
        outcome: impl FnOnce(&Envelope) -> Result<Outcome, Invalid>,
    ) -> Option<Event> {
        let is_open =
            |delivery: &Delivery| delivery.envelope.id == id && delivery.outcome.is_none();
        let handled = {
            let state = locked(&presence.state);
            let mut all = state.deliveries.iter();
            let Some(delivery) = all.find(|one| one.envelope.id == id) else {
                let reason = format!(
                    "message {id} was ended too late (remote.handling_timeout), and has failed"
                );
                let is_late = state.timed_out.contains(&id);
                return is_late.then(|| Event::refused_end(id, "out-of-time", reason));
            };
            is_open(delivery).then(|| Arc::clone(&delivery.envelope))?
        };
        let (outcome, answer) = match outcome(&handled) {
            Ok(outcome) => (outcome, None),
            Err(Invalid(kind, reason)) => {
                let reason = format!("`done` for message {id} was refused: {reason}");
                (
                    Outcome::Ended(Err(ProgramFailure::lasting("agent-error", reason.clone()))),
                    Some(Event::refused_end(id, &kind, reason)),
                )
            }
        };
        presence.change(|state| {
            let mut all = state.deliveries.iter_mut();
            all.find(|delivery| is_open(delivery))
                .map(|delivery| delivery.outcome = Some(outcome))
        });
        answer
    }

    /// Looks at a message that a client has received.
    fn examine(&self, state: &mut State, calls: &Arc<Calls>) -> Next {
        let Some(mut delivery) = state.take_delivery(calls) else {
            return Next::Offer;
        };
        let (now, timeout) = (Instant::now(), self.parts.settings.handling_timeout);
        let is_durable = delivery.envelope.delivery == envelope::Delivery::AtLeastOnce;
        if let Some(active) = calls.last_active().filter(|_| !delivery.is_interrupted) {
            delivery.deadline = delivery.deadline.max(active + timeout);
        }
        // Only a new attempt gets the results of the earlier calls from the journal.
        let again = || {
            let reason = "the device has lost or returned the message after it had made calls";
            Next::End(Err(ProgramFailure::unavailable(reason.to_owned())))
        };
        match delivery.outcome.take() {
            Some(Outcome::Ended(result)) => Next::End(result),
            Some(Outcome::Returned) if calls.is_used() => again(),
            None if delivery.is_interrupted && is_durable && calls.is_used() => again(),
            Some(Outcome::Returned) => Next::Offer,
            None if delivery.is_interrupted && is_durable => Next::Offer,
            None if delivery.is_interrupted
                && (now >= delivery.deadline || state.session.is_none()) =>
            {
                let reason = "the device was disconnected while it had the message: send such messages at-least-once";
                Next::End(Err(ProgramFailure::lasting(
                    "interrupted",
                    reason.to_owned(),
                )))
            }
            None if now >= delivery.deadline => {
                state.timed_out.truncate(CAPACITY_MAX - 1);
                state.timed_out.push_front(delivery.envelope.id);
                let reason = format!(
                    "the remote agent has not ended the message within {timeout:?} (remote.handling_timeout)"
                );
                self.withdraw(state, &delivery, &reason);
                Next::End(Err(ProgramFailure {
                    lasting: false,
                    ..ProgramFailure::lasting("out-of-time", reason)
                }))
            }
            None => {
                let deadline = delivery.deadline;
                state.deliveries.push(delivery);
                Next::Wait(deadline)
            }
        }
    }

    /// Passes a message to a client that has room.
    fn offer(&self, state: &mut State, envelope: &Arc<Envelope>, calls: &Arc<Calls>) -> Next {
        let now = Instant::now();
        let deadline = now + self.parts.settings.handling_timeout;
        let Some((link, client)) = state.listener_for(envelope) else {
            // A client that has returned a message listens again when it ends another.
            let is_busy = |one: &Delivery| !one.is_interrupted;
            if state.is_listening() || state.deliveries.iter().any(is_busy) {
                return Next::Wait(deadline);
            }
            state.is_actor_online = false;
            return state
                .grace
                .filter(|until| now < *until)
                .map_or_else(|| Next::End(Err(offline())), Next::Wait);
        };
        let (message, number) = (incoming(envelope), state.last_delivery + 1);
        let event = Event::Message { message, number };
        self.tell_client(&link.node, link.connection, client, &event);
        state.last_delivery = number;
        state.cause = Some(Arc::new(Envelope {
            content: Arc::default(),
            ..Envelope::clone(envelope)
        }));
        state.deliveries.push(Delivery {
            envelope: Arc::clone(envelope),
            client,
            deadline,
            is_interrupted: false,
            begun: (
                state.session.as_ref().map(|open| open.record.session),
                deadline,
            ),
            outcome: None,
            number,
            calls: Arc::clone(calls),
        });
        Next::Delivered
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
        let mut first_in_line = Some(presence.first_in_line.lock().await);
        loop {
            let changed = presence.changed.notified();
            let next = match first_in_line {
                Some(_) => self.offer(&mut locked(&presence.state), envelope, calls),
                None => self.examine(&mut locked(&presence.state), calls),
            };
            match next {
                Next::End(result) => return result,
                Next::Wait(until) => drop(timeout_at(until, changed).await),
                Next::Offer => {
                    presence.changed.notify_waiters();
                    first_in_line = Some(presence.first_in_line.lock().await);
                }
                Next::Delivered => first_in_line = None,
            }
        }
    }
}

/// Withdraws a delivery that has not ended when it is dropped, and leaves its place to the next one.
struct UnderWay<'a> {
    devices: &'a Devices,
    presence: &'a Presence,
    calls: &'a Arc<Calls>,
}

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        let mut state = locked(&self.presence.state);
        if let Some(delivery) = state.take_delivery(self.calls) {
            let fault = self.calls.fault().map(|fault| fault.reason);
            let reason = fault.as_deref().unwrap_or("the node has ended the attempt");
            self.devices.withdraw(&state, &delivery, reason);
        }
        drop(state);
        self.presence.changed.notify_waiters();
    }
}
