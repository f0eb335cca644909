//! Reserves capacity for an authorized message: bytes of the tenant, a place in the mailbox, and its part of all rates.

use std::sync::Arc;

use caxton_capabilities::{Allowed, EntityId, Name, Permit, Principal};

use super::{
    Home,
    admission::{BusyWith, ReservedBytes},
    backlog::Backlog,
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
    rates::Quota,
    supervision::MailboxSlot,
};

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
    /// Whether too many durable messages wait for its device or its run. Those that a waiting run needs are taken at once.
    fn has_no_room_for(&self, envelope: &Envelope) -> bool {
        envelope.delivery == Delivery::AtLeastOnce
            && self.offline.is_full()
            && (envelope.starts_run() || self.version().is_remote())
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

    /// Reserves capacity for an authorized message. Rates are counted last, so that refused messages do not use them
    /// up.
    pub(super) fn placed(
        &self,
        from: &Arc<Home>,
        envelope: &Arc<Envelope>,
        permit: &Permit,
        route: Route,
    ) -> Result<Destination, Refusal> {
        let port = match route {
            Route::Channel { is_here } => {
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
        if port.has_no_room_for(envelope) {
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
                return Err(busy(BusyWith::Quota));
            }
        }
        if let Some(id) = envelope.entity() {
            return self.placed_at_entity(from, envelope, permit, &port, id, moved);
        }
        let reserved = port.budget.enter(moved).and_then(|bytes| {
            let place = port.mailbox.try_admit();
            Ok((place.map_err(|_full| BusyWith::Mailbox)?, bytes))
        });
        if let Err(with) = reserved
            && !(self.may_wait(&port, envelope) && port.backlog.has_room())
        {
            return Err(busy(with));
        }
        self.count_rates(&port, permit, envelope.performative)
            .map_err(busy)?;
        let Ok((place, bytes)) = reserved else {
            port.backlog.add(envelope);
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
        id: &EntityId,
        bytes: usize,
    ) -> Result<Destination, Refusal> {
        let receiver = || envelope.receiver.clone();
        let busy = |with| Refusal::Busy {
            receiver: receiver(),
            with,
        };
        let in_backlog = |backlog: &Backlog, with| {
            if !self.may_wait(agent, envelope) || !backlog.has_room() {
                return Err(busy(with));
            }
            backlog.add(envelope);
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
            Ok((port, _)) if port.has_no_room_for(envelope) => Err(busy(BusyWith::Mailbox)),
            Ok((port, place)) => {
                if let Some(entity) = &port.entity {
                    entity.note_call(envelope);
                }
                match (place, port.budget.enter(bytes)) {
                    (Ok(place), Ok(bytes)) => Ok(Destination::Agent { port, place, bytes }),
                    (_, bytes) => {
                        in_backlog(&port.backlog, bytes.err().unwrap_or(BusyWith::Mailbox))
                    }
                }
            }
            Err(NotActivated::NoRoom) => in_backlog(&agent.entities.backlog, BusyWith::Entities),
            Err(NotActivated::Stopped) if envelope.delivery == Delivery::AtLeastOnce => {
                Ok(Destination::Backlog(Arc::clone(agent)))
            }
            Err(NotActivated::Stopped) if agent.home.is_closed() || agent.is_leaving() => {
                // The agent has begun to move since the message was routed.
                if self.shares_ledger(agent, envelope) {
                    self.placed(from, envelope, permit, Route::Channel { is_here: true })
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
