//! Delivers one message: authorize, route, admit, store if durable, deliver.

use std::{sync::Arc, time::SystemTime};

use caxton_capabilities::{Address, AgentId, Allowed, Permit, Principal, TokenId, Verified};
use tokio::time::Instant;

use super::{
    Home,
    admission::BusyWith,
    core::{Route, RouteRequest},
    handle::Gateway,
    order::{Accepted, Refusal},
    port::AgentPort,
    reservation::{Destination, SentBy},
};
use crate::{
    agent::{AgentMessage, Job},
    envelope::{Delivery, Envelope, Step, TraceParent},
    labels::is_durable_call,
    new_message::NewMessage,
    ports::{Acceptance, EntityRef, LedgerError, remote::OutboxId},
};

/// A message that was accepted and has its capacity reserved, but is not delivered yet.
pub(crate) struct Prepared {
    pub(crate) envelope: Arc<Envelope>,
    permit: Permit,
    to: Destination,
    /// When it was authorized.
    pub(super) at: SystemTime,
    /// Whether the sender waits for the reply, and so can handle the message itself.
    pub(super) is_awaited: bool,
    /// Whether it has come through a channel, whose gateway waits for the result.
    is_from_channel: bool,
}

impl Prepared {
    /// The agent, or the outbox, for which the ledger must store the message before it is delivered.
    pub(crate) fn durable_for(&self) -> Option<AgentId> {
        if self.envelope.delivery != Delivery::AtLeastOnce {
            return None;
        }
        match &self.to {
            Destination::Agent { port, .. }
            | Destination::Backlog(port)
            | Destination::Caller(port) => Some(port.unit().id),
            Destination::Remote(path) => path.outbox(),
            Destination::Edge(_) | Destination::Runtime => None,
        }
    }

    /// The mailbox or outbox in which a durable message waits, and its receiver.
    pub(super) fn queue(&self) -> Option<(AgentId, &Address)> {
        let (unit, receiver) = (self.durable_for()?, self.envelope.receiver.as_agent()?);
        let queue = match (&self.to, &receiver.entity) {
            (Destination::Agent { port, .. }, _) => port.id,
            (Destination::Backlog(_), Some(id)) => EntityRef {
                agent: unit,
                id: id.clone(),
            }
            .key(),
            (Destination::Caller(_), _) => return None,
            _ => unit,
        };
        Some((queue, receiver))
    }

    /// The home whose ledger stores the message, if it is durable.
    pub(super) fn home(&self) -> Option<&Arc<Home>> {
        match &self.to {
            Destination::Agent { port, .. }
            | Destination::Backlog(port)
            | Destination::Caller(port) => Some(&port.home),
            Destination::Remote(path) => Some(&path.home),
            Destination::Edge(_) | Destination::Runtime => None,
        }
    }

    /// Whether the receiver is an agent in this home.
    pub(super) fn is_for_agent_in(&self, home: &Arc<Home>) -> bool {
        !matches!(self.to, Destination::Remote(_))
            && self.home().is_some_and(|own| Arc::ptr_eq(own, home))
    }

    /// The agent or the outbox, with the message as it is stored.
    pub(crate) fn stored(&self) -> Option<(AgentId, Arc<Envelope>)> {
        let agent = self.durable_for()?;
        let stored = match &self.to {
            Destination::Remote(path) => path.stored(&self.envelope),
            Destination::Agent { .. }
            | Destination::Backlog(_)
            | Destination::Caller(_)
            | Destination::Edge(_)
            | Destination::Runtime => Arc::clone(&self.envelope),
        };
        Some((agent, stored))
    }
}

impl Gateway {
    /// Authorizes, routes and admits a message of an operator, without delivering it.
    pub(super) fn prepare_new(
        &self,
        message: NewMessage,
    ) -> Result<Prepared, (Arc<Envelope>, Refusal)> {
        let (now, is_signed) = (self.now(), message.is_signed);
        let envelope = self.stamped(message, now);
        if self.is_draining() {
            return Err((Arc::new(envelope), Refusal::Draining));
        }
        self.prepare(&self.0.home, envelope, None, is_signed, now)
    }

    /// The message of an operator with its ids.
    pub(super) fn stamped(&self, message: NewMessage, now: SystemTime) -> Envelope {
        let ids = &self.0.parts.ids;
        Envelope {
            id: message.id.unwrap_or_else(|| ids.message_at(now)),
            performative: message.performative,
            sender: message.sender,
            receiver: message.receiver,
            conversation: message
                .conversation
                .unwrap_or_else(|| ids.conversation_at(now)),
            protocol: message.protocol.or_inherited(None),
            reply_with: message.reply_with,
            in_reply_to: message.in_reply_to,
            reply_by: message.reply_by,
            content_type: message.content_type,
            content: message.content,
            delivery: message.delivery.unwrap_or(Delivery::AtMostOnce),
            tokens: Vec::new(),
            behalf: Vec::new(),
            delegated_token: None,
            callers: Vec::new(),
            budget: None,
            trace: TraceParent {
                trace: message.trace.unwrap_or_else(|| ids.trace()),
                cause: None,
            },
        }
    }

    /// Authorizes, routes and admits a message, without delivering it. `from` is the home whose ledger can store it.
    pub(super) fn prepare(
        &self,
        from: &Arc<Home>,
        envelope: Envelope,
        token: Option<&Verified>,
        is_signed: bool,
        now: SystemTime,
    ) -> Result<Prepared, (Arc<Envelope>, Refusal)> {
        self.prepare_for(SentBy::Caller, from, envelope, token, is_signed, now)
    }

    fn prepare_for(
        &self,
        by: SentBy,
        from: &Arc<Home>,
        mut envelope: Envelope,
        token: Option<&Verified>,
        is_signed: bool,
        now: SystemTime,
    ) -> Result<Prepared, (Arc<Envelope>, Refusal)> {
        let (permit, route) = match self.authorize(&envelope, token, is_signed, now) {
            Ok(authorized) => authorized,
            Err(refusal) => return Err((Arc::new(envelope), refusal)),
        };
        if let Some(allowed) = permit.allowed() {
            // Without a token in the message an agent acts only for itself, so nothing is allocated.
            if token.is_some() {
                envelope.behalf = allowed.behalf().cloned().collect();
            }
            envelope.tokens = self.stands_on(&envelope, allowed);
        }
        let route = self.in_order(from, &mut envelope, route);
        let envelope = Arc::new(envelope);
        match route.and_then(|route| self.placed(from, &envelope, &permit, route, by)) {
            Ok(to) => Ok(Prepared {
                envelope,
                permit,
                to,
                at: now,
                is_awaited: false,
                is_from_channel: false,
            }),
            Err(refusal) => Err((envelope, refusal)),
        }
    }

    /// Reserves capacity for a message of another node, which was authorized.
    pub(super) fn prepared(
        &self,
        envelope: Arc<Envelope>,
        permit: Permit,
        route: Route,
        is_awaited: bool,
    ) -> Result<Prepared, Refusal> {
        let to = self.placed(&self.0.home, &envelope, &permit, route, SentBy::Channel)?;
        Ok(Prepared {
            envelope,
            permit,
            to,
            at: self.now(),
            is_awaited,
            is_from_channel: true,
        })
    }

    /// The ids of all tokens that must stay valid while the message waits, including the sender's own if it acts on
    /// behalf of another.
    fn stands_on(&self, envelope: &Envelope, allowed: &Allowed) -> Vec<TokenId> {
        let own = match &envelope.sender {
            Principal::Agent(address) if !envelope.behalf.is_empty() => self.own(address).ok(),
            _ => None,
        };
        let own = own.as_ref().map_or(&[][..], Verified::ids);
        allowed.tokens().iter().chain(own).copied().collect()
    }

    fn authorize(
        &self,
        envelope: &Envelope,
        token: Option<&Verified>,
        is_signed: bool,
        now: SystemTime,
    ) -> Result<(Permit, Route), Refusal> {
        let limits = self.limits();
        let bytes = envelope.content.len();
        if bytes > limits.message_bytes_max {
            return Err(Refusal::TooLarge {
                bytes,
                max: limits.message_bytes_max,
            });
        }
        let route_request = RouteRequest {
            token,
            is_signed,
            ..RouteRequest::of(envelope)
        };
        self.route(&route_request, now)
            .and_then(|routed| self.refuse_call_upward(envelope).map(|()| routed))
            .map_err(|reason| self.not_sent(&route_request, Some(envelope.trace.trace), reason))
    }

    /// Stores and delivers a message, and returns when it is committed. If it cannot be delivered before that, a task of the gateway
    /// does both, so that a sender that is cancelled in between does not leave a stored message undelivered.
    pub(super) async fn commit(&self, mut prepared: Prepared) -> Result<Accepted, Refusal> {
        let Some((agent, envelope)) = prepared.stored() else {
            if let Destination::Remote(path) = prepared.to {
                let (envelope, is_awaited) = (prepared.envelope, prepared.is_awaited);
                self.record_accepted(&envelope, &prepared.permit, prepared.at);
                return Box::pin(self.commit_remote(envelope, *path, is_awaited)).await;
            }
            return self.move_on(prepared, None);
        };
        if let Destination::Agent { port, .. } = &prepared.to
            && let Some(early) = port.home.ledger().accept_early(agent, &envelope)
        {
            // An idle agent reacts in here, so that one entry has the message and its result.
            let accepted = self.move_on(prepared, Some(early.result));
            early.committed.await.map_err(Refusal::NotDurable)?;
            return accepted;
        }
        prepared.is_awaited = false;
        let gateway = self.clone();
        let accepted = prepared
            .home()
            .unwrap_or(&self.0.home)
            .ledger()
            .accept(agent, envelope);
        let moved = self.0.tasks.spawn(async move {
            let accepted = accepted.await;
            let acceptance = accepted.map_err(|error| match error {
                // The agent was removed between routing and storing.
                LedgerError::AgentRemoved => gateway.absent(&prepared.envelope.receiver),
                error => Refusal::NotDurable(error),
            })?;
            gateway.move_on(prepared, Some(acceptance))
        });
        // The task fails only if the node stops.
        moved.await.unwrap_or(Err(Refusal::Draining))
    }

    fn move_on(
        &self,
        prepared: Prepared,
        acceptance: Option<Acceptance>,
    ) -> Result<Accepted, Refusal> {
        let (envelope, home) = (&prepared.envelope, prepared.home().unwrap_or(&self.0.home));
        let duplicate = acceptance.is_some_and(|acceptance| acceptance.duplicate);
        let (mut conversation, mut trace) = (envelope.conversation, envelope.trace.trace);
        if duplicate {
            let first = home.ledger().keyed_request(envelope.id);
            if let Some(first) = first.map_err(Refusal::NotDurable)? {
                (conversation, trace) = (first.conversation, first.trace);
            }
        }
        let accepted = Accepted {
            id: envelope.id,
            conversation,
            trace,
            sequence: acceptance.map(|acceptance| acceptance.sequence),
            partition: acceptance.and(home.partition()),
            duplicate,
        };
        // A durable message has been stored since.
        let now = acceptance.map_or(prepared.at, |_| self.now());
        self.dispatch(prepared, acceptance, now)?;
        Ok(accepted)
    }

    /// Delivers a message that has its capacity reserved and is stored if durable.
    ///
    /// # Errors
    /// The agent is restarting and the message is not durable, or the agent was removed.
    pub(crate) fn dispatch(
        &self,
        prepared: Prepared,
        acceptance: Option<Acceptance>,
        now: SystemTime,
    ) -> Result<(), Refusal> {
        let Prepared {
            envelope,
            permit,
            to,
            at: _,
            is_awaited,
            is_from_channel,
        } = prepared;
        if acceptance.is_some_and(|acceptance| acceptance.duplicate) {
            return Ok(()); // Delivered when it was first accepted.
        }
        self.record_accepted(&envelope, &permit, now);
        let cause = envelope.trace.cause;
        if acceptance == Some(Acceptance::DEAD) {
            let reason = "the receiver was removed before the message was delivered".to_owned();
            self.record(&envelope, Step::DeadLettered { reason });
            return Err(Refusal::UnknownReceiver(envelope.receiver.clone()));
        }
        let sequence = acceptance.map(|acceptance| acceptance.sequence);
        if let Destination::Agent { port, .. } | Destination::Backlog(port) = &to
            && sequence.is_some()
            && port.is_leaving()
            && let Some(receiver) = envelope.receiver.as_agent()
        {
            self.wake(&port.home, receiver);
        }
        if let Destination::Agent { port, .. }
        | Destination::Backlog(port)
        | Destination::Caller(port) = &to
            && envelope.answered_call().is_some()
        {
            // The agent reads it from the ledger if its reaction ends without taking it.
            port.missed.note(sequence.unwrap_or_default());
            if port.awaiting.offer(&envelope, sequence.is_some()) {
                return Ok(());
            }
        }
        if envelope.cancelled_run().is_some()
            && matches!(to, Destination::Agent { .. } | Destination::Backlog(_))
        {
            // It passes the mailbox. After a failure the actor repeats this, when its run waits.
            let (gateway, request) = (self.clone(), Arc::clone(&envelope));
            self.spawn(async move { gateway.cancel_for_caller(&request).await });
        }
        match to {
            Destination::Caller(_) if sequence.is_none() => {
                let (kind, reason) = (
                    "too-late",
                    "the call no longer waits for this reply".to_owned(),
                );
                self.record(&envelope, Step::Refused { kind, reason });
                Ok(())
            }
            Destination::Runtime => {
                self.announce_sent(&envelope);
                self.record_at(now, &envelope, Step::Answered);
                Ok(())
            }
            Destination::Backlog(port) | Destination::Caller(port) => {
                port.miss_message(envelope.entity(), sequence.unwrap_or_default());
                Ok(())
            }
            Destination::Remote(path) => {
                if acceptance.is_none() {
                    self.send_remote(&envelope, *path, cause);
                }
                Ok(())
            }
            Destination::Edge(name) => {
                let is_answered = self.0.waiting.answer(&name, &envelope);
                let is_sent = self.answer_remotely(&name, &envelope, cause, is_answered);
                if is_answered {
                    self.record_at(now, &envelope, Step::Answered);
                } else if !is_sent {
                    self.record(&envelope, Step::Unread);
                }
                Ok(())
            }
            Destination::Agent { port, place, bytes } => {
                let mut job = Job::new(envelope, sequence, Some(bytes), Instant::now());
                job.epoch = permit.epoch();
                job.missed = port.missed.last();
                if job.is_query()
                    && let Some(queries) = port.queries.load_full()
                {
                    self.spawn(Box::pin(queries.answer_or_queue(
                        self.clone(),
                        port,
                        job,
                        place,
                    )));
                    return Ok(());
                }
                let message = AgentMessage::Deliver(Box::new(job));
                if is_awaited && let Some(turn) = port.begin() {
                    turn.handle(place.admitted(message), &port.mailbox);
                    return Ok(());
                }
                let before = sequence.and_then(|_| port.mailbox.incarnation());
                let Err(gone) = place.send(message) else {
                    if let Some(sequence) = sequence
                        && port.mailbox.incarnation() != before
                    {
                        // The message may be in the mailbox of an incarnation that has ended.
                        port.miss(sequence);
                    }
                    return Ok(());
                };
                let AgentMessage::Deliver(job) = gone.0 else {
                    return Ok(());
                };
                if let Some(sequence) = sequence {
                    // The next incarnation reads it from the ledger.
                    port.miss_message(job.envelope.entity(), sequence);
                    return Ok(());
                }
                if port.home.is_closed() || port.is_leaving() {
                    // The agent has begun to move since the message was admitted.
                    if is_from_channel {
                        // INVARIANT: a message takes one channel. If this node forwarded it, its sender's next one could overtake it.
                        return Err(Refusal::Moved(job.envelope.receiver.clone()));
                    }
                    let path = self.path_to(&port.home, true, &job.envelope, &permit)?;
                    self.send_remote(&job.envelope, path, cause);
                    return Ok(());
                }
                let refusal = match port.status.outage() {
                    Some(outage) => Refusal::NotDurable(outage),
                    None => Refusal::Busy {
                        receiver: job.envelope.receiver.clone(),
                        with: BusyWith::Restarting,
                    },
                };
                self.record_refused(&job.envelope, &refusal);
                Err(refusal)
            }
        }
    }

    /// Traces the first part of a run, which stands for its whole stream. Clients read it from the run's log.
    pub(crate) fn record_stream(&self, first: &Prepared) {
        self.record_accepted(&first.envelope, &first.permit, first.at);
        self.record(&first.envelope, Step::Answered);
    }

    /// Prepares a message that a reaction sends. A refusal becomes an answer to the sending agent.
    pub(crate) fn prepare_sent(
        &self,
        from: &AgentPort,
        cause: &Envelope,
        message: NewMessage,
        now: SystemTime,
    ) -> Result<Prepared, (Arc<Envelope>, Refusal)> {
        let token = message.authority.token.clone();
        let envelope = self.envelope_of(from, cause, message, now);
        if let Err(refusal) = self.require_right_unless_reply(cause, &envelope, token.as_ref()) {
            return Err((Arc::new(envelope), refusal));
        }
        self.prepare_for(
            SentBy::Reaction,
            &from.home,
            envelope,
            token.as_ref(),
            false,
            now,
        )
    }

    /// A message of a reaction, with what it inherits from the one being handled.
    pub(super) fn envelope_of(
        &self,
        from: &AgentPort,
        cause: &Envelope,
        mut message: NewMessage,
        now: SystemTime,
    ) -> Envelope {
        let conversation = message.conversation.unwrap_or(cause.conversation);
        // A protocol holds for one conversation and peer. A message to anyone else is not part of it.
        let is_answer = conversation == cause.conversation && message.receiver == cause.sender;
        let inherited = cause.protocol.filter(|_| is_answer);
        // The label of a call is the node's. A reply may name the request's id instead, as it does for other requests.
        let is_for_cause = |named: &Arc<str>| named.parse() == Ok(cause.id);
        if is_answer
            && !cause.callers.is_empty()
            && message.in_reply_to.as_ref().is_some_and(is_for_cause)
        {
            message.in_reply_to.clone_from(&cause.reply_with);
        }
        let mut envelope = Envelope {
            id: message
                .id
                .unwrap_or_else(|| self.0.parts.ids.message_at(now)),
            performative: message.performative,
            sender: Principal::Agent(from.address.clone()),
            receiver: message.receiver,
            conversation,
            protocol: message.protocol.or_inherited(inherited),
            reply_with: message.reply_with,
            in_reply_to: message.in_reply_to,
            reply_by: message.reply_by,
            content_type: message.content_type,
            content: message.content,
            delivery: message.delivery.unwrap_or(cause.delivery),
            tokens: Vec::new(),
            behalf: Vec::new(),
            delegated_token: message.authority.delegated_token,
            callers: Vec::new(),
            budget: message.authority.budget,
            trace: TraceParent {
                trace: cause.trace.trace,
                cause: Some(cause.id),
            },
        };
        // The request is not sent again, so its reply must not be lost.
        if envelope.answered_call().is_some_and(is_durable_call) {
            envelope.delivery = Delivery::AtLeastOnce;
        }
        envelope
    }

    /// The id under which the ledger of `home` stores durable messages for `agent`: that of an outbox if the agent is in
    /// another ledger. `None` if the agent does not exist.
    #[must_use]
    pub fn stored_under(&self, home: &Arc<Home>, agent: &Address) -> Option<AgentId> {
        match self.0.routes.get(agent) {
            Some(port) if Arc::ptr_eq(&port.home, home) && !port.is_leaving() => Some(port.id),
            None if !self.is_elsewhere(agent) => None,
            Some(_) | None => Some(OutboxId::of(agent).id),
        }
    }

    /// Delivers the messages that were stored for `agent` in the ledger of `home` without passing the gateway.
    pub fn wake(&self, home: &Arc<Home>, agent: &Address) {
        let port = self.0.routes.get(agent);
        let port = port.filter(|port| Arc::ptr_eq(&port.home, home));
        if port.as_ref().is_none_or(|port| port.is_leaving()) {
            home.outboxes.wake(&OutboxId::of(agent));
            home.outboxes.wake(&OutboxId::of_replies(agent));
        }
        match (port, &agent.entity) {
            (Some(port), Some(id)) => port.notify_entity(id, |entity| entity.wake()),
            (Some(port), None) => port.wake(),
            (None, _) => {}
        }
    }
}
