//! Reserves capacity for an authorized message: storage and bytes of the tenant, a place in the mailbox, and its part of all rates.
//!
//! INVARIANT: no lack of room or rate refuses a durable message that is committed with a reaction. Without a place in the mailbox it
//! waits in the ledger. Beyond a rate or quota it waits in an outbox of its sender, which offers it again as to another ledger.

use std::sync::Arc;

use caxton_capabilities::{Allowed, Name, Permit, Principal};

use super::{
    Home,
    admission::{BusyWith, ReservedBytes},
    core::Route,
    handle::Gateway,
    order::Refusal,
    port::AgentPort,
    rates::Counted,
    remote::RemotePath,
};
use crate::{
    agent::AgentMessage,
    entities::{Activation, NotActivated},
    envelope::{Delivery, Envelope, Performative},
    ports::{EntityRef, StoredBytes},
    rates::Quota,
    supervision::MailboxSlot,
};

/// Who hands a message to the gateway, and so what a refusal means.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SentBy {
    /// A client, a device or a call of a program. It learns of a refusal before anything is acknowledged.
    Caller,
    /// A reaction that has ended.
    Reaction,
    /// An outbox, which offers the message again, or another node.
    Channel,
}

/// Where a message goes, with what is reserved there.
pub(super) enum Destination {
    Agent {
        port: Arc<AgentPort>,
        place: MailboxSlot<AgentMessage>,
        bytes: ReservedBytes,
    },
    /// An agent that reads the message from the ledger, because its mailbox is full; or whose entity does.
    Backlog(Arc<AgentPort>),
    /// An agent whose reaction waits for this reply.
    Caller(Arc<AgentPort>),
    /// An agent on another node, or in another ledger.
    Remote(Box<RemotePath>),
    Edge(Name),
    Runtime,
}

impl AgentPort {
    /// Refuses a message that would only wait, if its sender can repeat it. Those that a waiting run needs are always taken.
    fn admit_waiting(&self, envelope: &Envelope, by: SentBy) -> Result<(), BusyWith> {
        if !envelope.callers.is_empty() {
            self.pressure.set_called(true);
        }
        if matches!(envelope.sender, Principal::Operator(_)) && self.ahead_of().is_some() {
            return Err(BusyWith::Ahead);
        }
        let is_refusable = envelope.delivery == Delivery::AtLeastOnce && by != SentBy::Reaction;
        let is_blocked =
            self.offline.is_full() && (envelope.starts_run() || self.version().is_remote());
        if is_refusable && is_blocked {
            return Err(BusyWith::Mailbox);
        }
        Ok(())
    }

    /// Whether the mailbox of this agent, or of its entity, refuses a durable message of an agent because it is full. The mailbox of
    /// a stopped agent has free places, so this asks the ledger.
    fn is_full_for(&self, envelope: &Envelope, by: SentBy) -> bool {
        let queue = || match envelope.entity() {
            Some(id) => EntityRef {
                agent: self.id,
                id: id.clone(),
            }
            .key(),
            None => self.id,
        };
        by != SentBy::Reaction
            && envelope.delivery == Delivery::AtLeastOnce
            && envelope.sender.as_agent().is_some()
            && envelope.starts_run()
            && self.home.is_full(queue())
    }
}

impl Gateway {
    /// Tells the gateway the size of the largest message that a version can receive.
    pub fn limit_receivers(
        &self,
        limit: impl Fn(&crate::ports::Version) -> Option<usize> + Send + Sync + 'static,
    ) {
        let _set_before = self.0.receiver_limit.set(Box::new(limit));
    }

    /// Refuses a message of an operator that its receiver could not read. That of an agent is accepted, because its sender
    /// may be on another node, and must get the same `failure` wherever it is.
    fn refuse_oversized(&self, port: &AgentPort, envelope: &Envelope) -> Result<(), Refusal> {
        /// More than the texts of any message.
        const TEXTS_BYTES_MAX: usize = 4_096;
        let limit = self
            .0
            .receiver_limit
            .get()
            .filter(|_| envelope.sender.as_agent().is_none());
        let max = limit.and_then(|limit| limit(&port.version()));
        let Some(max) = max.filter(|max| envelope.content.len() + TEXTS_BYTES_MAX > *max) else {
            return Ok(());
        };
        let Envelope {
            id,
            sender,
            receiver,
            conversation,
            content_type,
            ..
        } = envelope;
        let optional = [
            envelope.protocol.map(|one| one.as_str()),
            envelope.reply_with.as_deref(),
            envelope.in_reply_to.as_deref(),
        ];
        let texts = format!("{id}{sender}{receiver}{conversation}{content_type}").len();
        let bytes = envelope.content.len()
            + texts
            + optional.into_iter().flatten().map(str::len).sum::<usize>();
        if bytes <= max {
            return Ok(());
        }
        let text = format!(
            "the message has {bytes} bytes with its addresses; `{receiver}` receives at most {max} (its limit message_bytes)"
        );
        Err(Refusal::TooLargeForReceiver(text.into()))
    }

    /// Refuses a durable message for which the receiver's tenant has no storage. The agents of that tenant, and the answers to them, are
    /// limited before their commits instead.
    fn admit_stored(&self, envelope: &Envelope, by: SentBy) -> Result<(), Refusal> {
        let receiver = envelope.receiver.as_agent();
        let Some(receiver) = receiver.filter(|_| envelope.delivery == Delivery::AtLeastOnce) else {
            return Ok(());
        };
        let is_new_work = match &envelope.sender {
            Principal::Operator(_) => true,
            Principal::Agent(sender) if sender.tenant != receiver.tenant => envelope.starts_run(),
            // Only a device sends outside a reaction.
            Principal::Agent(_) => {
                by == SentBy::Caller && envelope.callers.is_empty() && envelope.starts_run()
            }
            Principal::Node => false,
        };
        if !is_new_work {
            return Ok(());
        }
        let (room, bytes) = (
            self.storage_room(&receiver.tenant),
            StoredBytes::MESSAGE + envelope.content.len() as u64,
        );
        // The total may contain the outbox from which an operator's message comes.
        let admitted = if by == SentBy::Channel && envelope.sender.as_agent().is_none() {
            room.admit_accepted(0)
        } else {
            room.admit_new(bytes)
        };
        admitted.map_err(|with| Refusal::Busy {
            receiver: envelope.receiver.clone(),
            with,
        })
    }

    /// Reserves capacity for an authorized message.
    pub(super) fn placed(
        &self,
        from: &Arc<Home>,
        envelope: &Arc<Envelope>,
        permit: &Permit,
        route: Route,
        by: SentBy,
    ) -> Result<Destination, Refusal> {
        match self.placed_now(from, envelope, permit, route, by) {
            Err(Refusal::Busy { .. })
                if by == SentBy::Reaction && envelope.delivery == Delivery::AtLeastOnce =>
            {
                Ok(Destination::Remote(Box::new(
                    self.paced_path(from, envelope, permit)?,
                )))
            }
            placed => placed,
        }
    }

    /// Rates are counted last, so that refused messages do not use them up.
    fn placed_now(
        &self,
        from: &Arc<Home>,
        envelope: &Arc<Envelope>,
        permit: &Permit,
        route: Route,
        by: SentBy,
    ) -> Result<Destination, Refusal> {
        let port = match route {
            Route::Channel { is_here } => {
                if by == SentBy::Caller {
                    self.admit_stored(envelope, by)?;
                }
                let path = self.path_to(from, is_here, envelope, permit)?;
                return Ok(Destination::Remote(Box::new(path)));
            }
            Route::Edge(name) => return Ok(Destination::Edge(name)),
            Route::Runtime => return Ok(Destination::Runtime),
            Route::Local(port) => port,
        };
        if let Some(caller) = self.caller_of(envelope) {
            return Ok(Destination::Caller(caller));
        }
        self.refuse_oversized(&port, envelope)?;
        let busy = |with| Refusal::Busy {
            receiver: envelope.receiver.clone(),
            with,
        };
        self.admit_stored(envelope, by)?;
        let actor = envelope.entity().and_then(|id| port.active_entity(id));
        (actor.as_ref().unwrap_or(&port).admit_waiting(envelope, by)).map_err(busy)?;
        if port.is_full_for(envelope, by) {
            return Err(busy(BusyWith::Mailbox));
        }
        let delegated_token = envelope
            .delegated_token
            .as_ref()
            .map_or(0, |bytes| bytes.len());
        let moved = envelope.content.len().saturating_add(delegated_token);
        let quota = self
            .0
            .parts
            .trust
            .now()
            .snapshot()
            .quota(&port.address.tenant);
        if let Some(most) = quota.in_flight_bytes {
            let in_flight = port.budget.in_flight().saturating_add(moved);
            if u64::try_from(in_flight).unwrap_or(u64::MAX) > most {
                // An outbox must tell this from a rate: its paused sender may have the bytes.
                return Err(busy(match by {
                    SentBy::Channel if envelope.sender.as_agent().is_some() => {
                        BusyWith::TenantBytes
                    }
                    _ => BusyWith::Quota,
                }));
            }
        }
        if envelope.entity().is_some() {
            return self.placed_at_entity(from, envelope, permit, &port, moved, by);
        }
        // The messages for a paused agent stay in the ledger, so that they leave the tenant's bytes to others.
        if envelope.delivery == Delivery::AtLeastOnce
            && envelope.sender.as_agent().is_some()
            && envelope.starts_run()
            && port.ahead_of().is_some()
        {
            (self.count_rates(&port, permit, envelope.performative)).map_err(busy)?;
            return Ok(Destination::Backlog(port));
        }
        let reserved = port.budget.enter(moved).and_then(|bytes| {
            let place = port.mailbox.try_admit();
            Ok((place.map_err(|_full| BusyWith::Mailbox)?, bytes))
        });
        if let Err(with) = reserved
            && !self.may_wait(&port, envelope)
        {
            return Err(busy(with));
        }
        self.count_rates(&port, permit, envelope.performative)
            .map_err(busy)?;
        let Ok((place, bytes)) = reserved else {
            return Ok(Destination::Backlog(port));
        };
        Ok(Destination::Agent { port, place, bytes })
    }

    /// The agent or entity whose reaction waits for this reply.
    pub(super) fn caller_of(&self, reply: &Envelope) -> Option<Arc<AgentPort>> {
        reply.answered_call()?;
        let port = self.0.routes.actor(reply.receiver.as_agent()?);
        port.filter(|port| port.awaiting.expects(reply))
    }

    /// The rest of [`Self::placed`] for an entity of `agent`. Rates are counted first, because they must also limit activations.
    fn placed_at_entity(
        &self,
        from: &Arc<Home>,
        envelope: &Arc<Envelope>,
        permit: &Permit,
        agent: &Arc<AgentPort>,
        bytes: usize,
        by: SentBy,
    ) -> Result<Destination, Refusal> {
        let receiver = || envelope.receiver.clone();
        let busy = |with| Refusal::Busy {
            receiver: receiver(),
            with,
        };
        let id = envelope.entity().ok_or_else(Refusal::malformed)?;
        let in_backlog = |with| {
            if !self.may_wait(agent, envelope) {
                return Err(busy(with));
            }
            Ok(Destination::Backlog(Arc::clone(agent)))
        };
        self.count_rates(agent, permit, envelope.performative)
            .map_err(busy)?;
        let activation = if envelope.callers.is_empty() {
            Activation::Message
        } else {
            Activation::Urgent
        };
        let admitted = agent.with_entity(id, activation, |port| {
            (Arc::clone(port), port.mailbox.try_admit())
        });
        match admitted {
            Ok((port, place)) => {
                if let Some(entity) = &port.entity {
                    entity.note_call(envelope);
                }
                match (place, port.budget.enter(bytes)) {
                    (Ok(place), Ok(bytes)) => Ok(Destination::Agent { port, place, bytes }),
                    (_, bytes) => in_backlog(bytes.err().unwrap_or(BusyWith::Mailbox)),
                }
            }
            Err(NotActivated::NoRoom) => in_backlog(BusyWith::Entities),
            Err(NotActivated::Stopped) if envelope.delivery == Delivery::AtLeastOnce => {
                Ok(Destination::Backlog(Arc::clone(agent)))
            }
            Err(NotActivated::Stopped) if agent.home.is_closed() || agent.is_leaving() => {
                // The agent has begun to move since the message was routed.
                if self.shares_ledger(agent, envelope) {
                    self.placed_now(from, envelope, permit, Route::Channel { is_here: true }, by)
                } else {
                    Err(Refusal::Moved(receiver()))
                }
            }
            Err(NotActivated::Stopped) => Err(Refusal::Stopped(receiver())),
            Err(NotActivated::Disabled) => Err(Refusal::NoEntities(receiver())),
            Err(NotActivated::LimitReached) => Err(Refusal::EntityLimit(receiver())),
            Err(NotActivated::Ledger(error)) => Err(Refusal::NotDurable(error)),
        }
    }

    /// Counts a message towards the rates of its token, its receiver and the receiver's tenant.
    fn count_rates(
        &self,
        port: &AgentPort,
        permit: &Permit,
        performative: Performative,
    ) -> Result<(), BusyWith> {
        if !self.is_in_rate(port, permit, performative) {
            return Err(BusyWith::Rate);
        }
        let quota = self
            .0
            .parts
            .trust
            .now()
            .snapshot()
            .quota(&port.address.tenant);
        if let Some(most) = quota.messages_per_s {
            let rate = Quota {
                count: u32::try_from(most).unwrap_or(u32::MAX),
                window_s: 1,
            };
            let tenant = Counted::Tenant(port.address.tenant.clone());
            if most == 0 || !self.is_on_time(tenant, rate) {
                return Err(BusyWith::Quota);
            }
        }
        Ok(())
    }

    /// Whether a message may wait in the ledger without a place in the mailbox: it is durable, and its sender does not repeat it.
    fn may_wait(&self, port: &AgentPort, envelope: &Envelope) -> bool {
        envelope.delivery == Delivery::AtLeastOnce && self.shares_ledger(port, envelope)
    }

    /// Whether the sender of a message is in the ledger of `port`.
    fn shares_ledger(&self, port: &AgentPort, envelope: &Envelope) -> bool {
        envelope
            .sender
            .as_agent()
            .and_then(|sender| self.0.routes.get(sender))
            .is_some_and(|sender| Arc::ptr_eq(&sender.home, &port.home))
    }

    /// Counts one message by the monotonic clock.
    fn is_on_time(&self, key: Counted, rate: Quota) -> bool {
        let now_ns = u64::try_from(self.0.begun.elapsed().as_nanos()).unwrap_or(u64::MAX);
        self.0.rates.take(key, rate, now_ns).is_ok()
    }

    /// Counts a message towards all rate limits of its token.
    pub(super) fn is_in_token_rate(&self, permit: &Permit) -> bool {
        let mut limits = permit.allowed().into_iter().flat_map(Allowed::limits);
        limits.all(|limit| {
            let (count, window_s) = (limit.rate.count(), limit.rate.seconds());
            self.is_on_time(Counted::Token(limit.token), Quota { count, window_s })
        })
    }

    /// Counts a message towards all rate limits of its token and its receiver.
    fn is_in_rate(&self, port: &AgentPort, permit: &Permit, performative: Performative) -> bool {
        if !self.is_in_token_rate(permit) {
            return false;
        }
        let terms = port.accepts();
        let of_receiver = terms.rate().map(|(count, seconds)| {
            let taken = terms.takes(permit, performative);
            // SECURITY: entities count as their agent, which can have any number of them.
            let sender = match taken.unwrap_or(permit.principal()) {
                Principal::Agent(address) => {
                    Principal::Agent(address.without_entity().into_owned())
                }
                other => other.clone(),
            };
            (Counted::Pair(port.id, sender), count, seconds)
        });
        of_receiver
            .is_none_or(|(key, count, window_s)| self.is_on_time(key, Quota { count, window_s }))
    }
}
