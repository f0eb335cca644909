//! Reserves capacity for an authorized message: bytes of the tenant, a place in the mailbox, and its part of all rates.

use std::sync::Arc;

use caxton_capabilities::{Allowed, Name, Permit};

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
    /// An agent that reads the message from the ledger, because its mailbox is full.
    Backlog(Arc<AgentPort>),
    /// An agent whose reaction waits for this reply.
    Caller(Arc<AgentPort>),
    /// An agent on another node, or in another ledger.
    Remote(Box<RemotePath>),
    Edge(Name),
    Runtime,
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
            Route::Local(port) if port.awaiting.expects(envelope) => {
                return Ok(Destination::Caller(port));
            }
            Route::Local(port) => port,
        };
        self.refuse_oversized(&port, envelope)?;
        let busy = |with| Refusal::Busy {
            receiver: envelope.receiver.clone(),
            with,
        };
        if envelope.delivery == Delivery::AtLeastOnce && port.offline.is_full() {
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
        let reserved = port.budget.enter(moved).and_then(|bytes| {
            let place = port.mailbox.try_admit();
            Ok((place.map_err(|_full| BusyWith::Mailbox)?, bytes))
        });
        if let Err(with) = reserved
            && !self.may_wait(&port, envelope)
        {
            return Err(busy(with));
        }
        if !self.is_in_rate(&port, permit, envelope.performative) {
            return Err(busy(BusyWith::Rate));
        }
        if let Some(most) = quota.messages_per_s {
            let rate = Quota {
                count: u32::try_from(most).unwrap_or(u32::MAX),
                window_s: 1,
            };
            let tenant = Counted::Tenant(port.address.tenant.clone());
            if most == 0 || !self.is_on_time(tenant, rate) {
                return Err(busy(BusyWith::Quota));
            }
        }
        let Ok((place, bytes)) = reserved else {
            port.backlog.add(envelope);
            return Ok(Destination::Backlog(port));
        };
        Ok(Destination::Agent { port, place, bytes })
    }

    /// Whether a message may wait in the ledger without a place in the mailbox: it is durable, and its sender does not repeat it.
    fn may_wait(&self, port: &AgentPort, envelope: &Envelope) -> bool {
        let sender = envelope.sender.as_agent();
        envelope.delivery == Delivery::AtLeastOnce
            && sender
                .and_then(|sender| self.0.routes.get(sender))
                .is_some_and(|sender| Arc::ptr_eq(&sender.home, &port.home))
            && port.backlog.has_room()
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
            let sender = taken.unwrap_or(permit.principal()).clone();
            (Counted::Pair(port.id, sender), count, seconds)
        });
        of_receiver
            .is_none_or(|(key, count, window_s)| self.is_on_time(key, Quota { count, window_s }))
    }
}
