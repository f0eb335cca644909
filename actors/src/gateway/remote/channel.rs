//! The channel to an agent in another ledger. Each message that leaves its ledger takes it, whether the receiver is pinned or in a
//! partition, on this node or on another. A channel belongs to the receiver's name, and finds its node whenever it sends: so it
//! keeps its order while the receiver moves, and a busy receiver delays no other.
//!
//! ```text
//!              ┌─ durable ──▶ outbox, in the sender's ledger ──▶ pages, each after the last ─┐
//!   sender ────┤                  ▲ 1                               │ 2                      ├──▶ the receiver's gateway
//!              └─ others ─────────┴─▶ transit, in memory ◀──────────┘ ──▶ at once ───────────┘
//! ```
//!
//! Two rules keep the order of a conversation that has both kinds:
//!
//! 1. A message joins the outbox, and so becomes durable, while that has one of its conversation. The ledger knows this, also after
//!    a restart.
//! 2. A page waits for the earlier messages of its conversations that are in transit.
//!
//! A durable message beyond a rate or quota waits in a *paced* outbox of its sender, also within one ledger. All later messages of that
//! sender to that receiver follow it there.
//!
//! A reply to a call is exempt, and has an outbox of its own: the caller reads no other message until it has arrived.
//!
//! - this file: which messages take a channel, and rule 1
//! - `outbox`: the outboxes of a ledger; `page`: delivers their messages; `stored`: the form of those
//! - `transit`: messages that are not durable

mod outbox;
mod page;
mod stored;
mod transit;

use std::{collections::HashMap, sync::Arc};

use caxton_capabilities::{
    Address, AgentId, MessageId, Name, Permit, Principal, Refusal as WhyDenied, Verified,
};

pub(in crate::gateway) use self::outbox::Outboxes;
pub use self::{
    outbox::{OutboxPause, OutboxWriter},
    stored::from_outbox,
};
pub(super) use transit::Transits;

use self::stored::with_token;
use super::{denied, in_transit};
use crate::{
    envelope::{Delivery, Envelope},
    gateway::{AgentPort, BusyWith, Gateway, Home, Refusal, core::Route},
    labels::answered_call,
    new_message::NewMessage,
    ports::{
        PartitionId,
        remote::{NotDelivered, OutboxId, PostResult, RemoteMessage},
    },
};

/// Where the directory has an agent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::gateway) enum Target {
    /// It is pinned to this other node.
    Node(Name),
    Partition(PartitionId),
}

/// The place of one message in a channel.
pub(in crate::gateway) struct RemotePath {
    /// The home whose outbox stores a durable message.
    pub(in crate::gateway) home: Arc<Home>,
    /// Present if the message is durable.
    writer: Option<OutboxWriter>,
    token: Option<Verified>,
    own: Option<Verified>,
    /// The form in which the outbox stores a durable message that is sent with another token than the sender's own.
    stored: Option<Arc<Envelope>>,
}

impl RemotePath {
    /// The outbox that stores a durable message. It sends the message when this path is dropped.
    pub(in crate::gateway) fn outbox(&self) -> Option<AgentId> {
        self.writer.as_ref().map(OutboxWriter::outbox)
    }

    /// The message as the outbox stores it.
    pub(in crate::gateway) fn stored(&self, envelope: &Arc<Envelope>) -> Arc<Envelope> {
        Arc::clone(self.stored.as_ref().unwrap_or(envelope))
    }

    /// A message that is not durable, ready to be sent.
    pub(super) fn posted(self, envelope: &Arc<Envelope>, cause: Option<MessageId>) -> Posted {
        Posted {
            token: self.token,
            own: self.own,
            ..Posted::plain(Arc::clone(envelope), cause)
        }
    }
}

/// A message that is not durable, with its tokens.
#[derive(Clone)]
pub(super) struct Posted {
    envelope: Arc<Envelope>,
    token: Option<Verified>,
    own: Option<Verified>,
    cause: Option<MessageId>,
    /// Whether the sender waits until the other node has accepted the message.
    pub(super) is_hurried: bool,
}

impl Posted {
    /// A message that needs no token.
    pub(super) const fn plain(envelope: Arc<Envelope>, cause: Option<MessageId>) -> Self {
        Self {
            envelope,
            token: None,
            own: None,
            cause,
            is_hurried: false,
        }
    }
}

/// `None` unless the message goes from an agent to an agent, and is not the reply to a call.
fn paced_outbox_for(envelope: &Envelope) -> Option<OutboxId> {
    let (sender, receiver) = (envelope.sender.as_agent()?, envelope.receiver.as_agent()?);
    (envelope.answered_call().is_none()).then(|| OutboxId::of_paced(sender, receiver))
}

impl Home {
    /// The paced outbox of a message, if that may have earlier ones.
    fn paced_outbox(&self, envelope: &Envelope) -> Option<OutboxId> {
        let outbox = (!self.outboxes.are_empty()).then(|| paced_outbox_for(envelope))??;
        self.may_have_unsent(|| outbox.clone()).then_some(outbox)
    }
}

impl Gateway {
    /// Where the directory has an agent, unless it is pinned to this node.
    pub(in crate::gateway) fn target_of(&self, agent: &Address) -> Option<Target> {
        let agents = &self.others()?.agents;
        let partition = agents.partition_of(agent).map(Target::Partition);
        partition.or_else(|| agents.node_of(agent).map(Target::Node))
    }

    /// Why a message to `receiver` was not delivered.
    pub(super) fn undelivered(&self, error: NotDelivered, receiver: &Principal) -> Refusal {
        let may_be_stored = matches!(error, NotDelivered::Unknown(_));
        let partition = match receiver.as_agent().and_then(|agent| self.target_of(agent)) {
            Some(Target::Node(node)) => return Refusal::of_remote(error, receiver, &node),
            Some(Target::Partition(partition)) => Some(partition),
            None => None,
        };
        Refusal::of_leader(error, receiver).unwrap_or_else(|| match partition {
            Some(partition) => Refusal::NoLeader {
                receiver: receiver.clone(),
                partition,
                may_be_stored,
            },
            None => Refusal::UnknownReceiver(receiver.clone()),
        })
    }

    /// Whether a durable message from the home `from` can be stored for the agent itself. Also in one ledger it cannot while earlier
    /// ones are in the channel: the agent was in another, or was about to leave.
    fn takes_directly(&self, from: &Arc<Home>, port: &AgentPort, receiver: &Address) -> bool {
        Arc::ptr_eq(from, &port.home)
            && !self.0.remote.transits.has_any_for(receiver)
            && !from.may_have_unsent(|| OutboxId::of(receiver))
    }

    /// The route on which a message from the home `from` overtakes no other of its conversation: rule 1.
    pub(in crate::gateway) fn in_order(
        &self,
        from: &Arc<Home>,
        envelope: &mut Envelope,
        route: Route,
    ) -> Result<Route, Refusal> {
        let Principal::Agent(receiver) = &envelope.receiver else {
            return Ok(route);
        };
        let is_reply = envelope.answered_call().is_some();
        if from.paced_outbox(envelope).is_some() {
            envelope.delivery = Delivery::AtLeastOnce;
            return Ok(Route::Channel {
                is_here: matches!(route, Route::Local(_)),
            });
        }
        let needs_no_channel = || match &envelope.sender {
            Principal::Agent(sender) => sender == receiver,
            // The outbox has taken its messages for a pinned agent during an unpin, which was then refused.
            Principal::Operator(_) => {
                from.partition().is_some() || !from.has_unsent(receiver, envelope.conversation)
            }
            Principal::Node => true,
        };
        if let Route::Local(port) = &route
            && Arc::ptr_eq(from, &port.home)
            && (is_reply || needs_no_channel() || self.takes_directly(from, port, receiver))
        {
            return Ok(route);
        }
        if envelope.delivery == Delivery::AtMostOnce
            && !is_reply
            && from.has_unsent(receiver, envelope.conversation)
        {
            // A node can be away for days, and its outbox must not fill with these.
            if let Some(Target::Node(node)) = self.target_of(receiver)
                && self.others().is_some_and(|all| all.gateways.is_down(&node))
            {
                let error = NotDelivered::Unreachable("the node is down".to_owned());
                return Err(Refusal::of_remote(error, &envelope.receiver, &node));
            }
            envelope.delivery = Delivery::AtLeastOnce;
        }
        let is_behind_others = || {
            envelope.delivery == Delivery::AtLeastOnce
                || self.0.remote.transits.has_any_for(receiver)
        };
        Ok(match route {
            Route::Local(_) if is_behind_others() => Route::Channel { is_here: true },
            route => route,
        })
    }

    /// Rule 1 within one reaction, whose durable messages can be read as soon as they are stored, before the others are sent.
    pub(crate) fn order_sent(&self, from: &AgentPort, cause: &Envelope, sent: &mut [NewMessage]) {
        let is_durable =
            |one: &NewMessage| one.delivery.unwrap_or(cause.delivery) == Delivery::AtLeastOnce;
        if sent.iter().all(is_durable) || !sent.iter().any(is_durable) {
            return;
        }
        let conversation = |one: &NewMessage| {
            let is_reply = answered_call(&one.receiver, one.in_reply_to.as_deref()).is_some();
            let receiver = one.receiver.as_agent().filter(|_| !is_reply)?.clone();
            Some((receiver, one.conversation.unwrap_or(cause.conversation)))
        };
        let durable = sent.iter().enumerate().filter(|(_, one)| is_durable(one));
        let last_durable: HashMap<_, _> = durable
            .filter_map(|(position, one)| Some((conversation(one)?, position)))
            .collect();
        let is_direct = |agent: &Address| {
            let port = self.0.routes.get(agent);
            port.is_some_and(|port| {
                !port.is_moving() && self.takes_directly(&from.home, &port, agent)
            })
        };
        for (position, one) in sent.iter_mut().enumerate() {
            if let Some(key) = conversation(one)
                && let Some(last) = last_durable.get(&key)
                && (position < *last || !is_direct(&key.0))
            {
                one.delivery = Some(Delivery::AtLeastOnce);
            }
        }
    }

    /// Gives an authorized message from the home `from` its place in the channel. `is_here`: this gateway will receive it.
    pub(in crate::gateway) fn path_to(
        &self,
        from: &Arc<Home>,
        is_here: bool,
        envelope: &Arc<Envelope>,
        permit: &Permit,
    ) -> Result<RemotePath, Refusal> {
        if let Some(paced) = from
            .paced_outbox(envelope)
            .filter(|_| envelope.delivery == Delivery::AtLeastOnce)
        {
            return self.path_through(from, Some(paced), envelope, permit);
        }
        // The receiver's gateway counts the message too.
        if !is_here && !self.is_in_token_rate(permit) {
            return Err(Refusal::Busy {
                receiver: envelope.receiver.clone(),
                with: BusyWith::Rate,
            });
        }
        let is_durable = envelope.delivery == Delivery::AtLeastOnce;
        let outbox = is_durable.then(|| OutboxId::for_message(envelope));
        self.path_through(from, outbox.flatten(), envelope, permit)
    }

    /// The place of a durable message that a rate or quota has refused, and that must wait.
    pub(in crate::gateway) fn paced_path(
        &self,
        from: &Arc<Home>,
        envelope: &Arc<Envelope>,
        permit: &Permit,
    ) -> Result<RemotePath, Refusal> {
        let outbox = paced_outbox_for(envelope).or_else(|| OutboxId::for_message(envelope));
        self.path_through(from, outbox, envelope, permit)
    }

    fn path_through(
        &self,
        from: &Arc<Home>,
        outbox: Option<OutboxId>,
        envelope: &Arc<Envelope>,
        permit: &Permit,
    ) -> Result<RemotePath, Refusal> {
        let is_durable = outbox.is_some();
        let mut path = RemotePath {
            home: Arc::clone(from),
            writer: outbox.map(|outbox| from.write_outbox(outbox)),
            token: None,
            own: None,
            stored: None,
        };
        let token = permit.allowed().map(|allowed| allowed.token().clone());
        let (Principal::Agent(sender), Some(token)) = (&envelope.sender, token) else {
            return Ok(path);
        };
        let own = self.own_sealed(sender);
        let own = own.map_err(|why| denied(envelope, why))?;
        // Not by its ids: the agent's token may have been replaced since. Narrowing and delegating add blocks.
        let is_own = token.issued_for() == Some(&*sender.without_entity())
            && token.ids().len() == own.ids().len();
        if !is_own {
            path.stored = is_durable.then(|| with_token(envelope, &token));
            path.own = Some(own);
        }
        path.token = Some(token);
        Ok(path)
    }

    /// The token of an agent of this node, sealed to send messages with.
    ///
    /// # Errors
    /// The agent has no token, or the token is not valid.
    pub fn own_sealed(&self, agent: &Address) -> Result<Verified, WhyDenied> {
        let port = self.0.routes.get(agent).ok_or(WhyDenied::NoToken)?;
        let trust = self.0.parts.trust.now();
        Ok(port.tokens(trust.snapshot(), self.now())?.sealed.clone())
    }

    /// Sends a message to the gateway of a node, which can be this one.
    pub(super) fn post_to_node(&self, node: &Name, posted: Posted, done: PostResult) {
        let Some(others) = self.others() else {
            return done(Err(NotDelivered::Unreachable("no cluster".to_owned())));
        };
        let message = RemoteMessage {
            waiting: self.waiting_operator(&posted.envelope, node),
            envelope: in_transit(&posted.envelope, || self.now()),
            token: posted.token,
            own: posted.own,
            cause: posted.cause,
            is_hurried: posted.is_hurried,
        };
        if self.is_own(node) {
            done(self.receive(node, message, false));
        } else {
            others.gateways.post(node, message, done);
        }
    }
}
