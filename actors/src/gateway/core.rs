//! Authorizes and routes one message. Pure, except for the cache of verified tokens.

use std::{sync::Arc, time::SystemTime};

use caxton_capabilities::{
    Address, ConversationId, Denied, Moment, Name, Permit, Principal, Refusal, Right, Said, Speech,
    Trust, Verified, verify::verify,
};

use super::{port::AgentPort, remote::ArrivedTokens, routes::Routes};
use crate::{
    envelope::{Delivery, Envelope, Performative},
    ports::{Desired, remote::RemoteAgents},
};

/// Where a permitted message goes.
#[derive(Debug)]
pub(super) enum Route {
    /// To an agent of this node, or to one of its entities.
    Local(Arc<AgentPort>),
    /// To an agent through its channel. `is_here`: it runs on this node.
    Channel { is_here: bool },
    /// To a waiting request of the API.
    Edge(Name),
    /// To the runtime, which ignores it: a late answer to a health message.
    Runtime,
}

/// Why a message cannot be delivered.
#[derive(Debug)]
pub(super) enum NoRoute {
    Denied(Denied),
    /// The receiver's terms do not accept it.
    NotAccepted(&'static str),
    /// They need a signature.
    Unsigned,
    NoEntities,
    UnknownReceiver,
    Stopped,
}

/// The facts of a message that authorization and routing need.
#[derive(Clone, Copy, Debug)]
pub struct RouteRequest<'a> {
    /// The sender.
    pub sender: &'a Principal,
    /// The receiver.
    pub receiver: &'a Principal,
    /// The delivery guarantee.
    pub delivery: Delivery,
    /// The performative.
    pub performative: Performative,
    /// Bytes of content.
    pub bytes: usize,
    /// The conversation.
    pub conversation: Option<ConversationId>,
    /// The sealed token that it is sent with; `None` for the sender's own.
    pub token: Option<&'a Verified>,
    /// Whether an operator signed it.
    pub is_signed: bool,
    /// Whether it answers a call of the receiver.
    pub answers_call: bool,
    /// Whether it replies to the message that its sender handles. As the answer to a call, it then needs no right.
    pub is_reply: bool,
}

/// What a decision depends on besides the message.
pub(super) struct By<'a> {
    pub(super) trust: &'a Trust,
    /// The agents of other nodes; `None` outside a cluster.
    pub(super) agents: Option<&'a dyn RemoteAgents>,
    pub(super) now: SystemTime,
}

impl<'a> RouteRequest<'a> {
    pub(super) fn of(envelope: &'a Envelope) -> Self {
        Self {
            sender: &envelope.sender,
            receiver: &envelope.receiver,
            delivery: envelope.delivery,
            performative: envelope.performative,
            bytes: envelope.content.len(),
            conversation: Some(envelope.conversation),
            token: None,
            is_signed: false,
            answers_call: envelope.answered_call().is_some(),
            is_reply: envelope.claims_to_reply(),
        }
    }

    pub(super) const fn said(&self) -> Said {
        Said {
            performative: self.performative.as_str(),
            bytes: self.bytes,
        }
    }
}

/// Decides about a message.
///
/// Authorization comes first, so that a sender cannot tell whether an agent exists that it may not reach.
pub(super) fn route(
    by: &By<'_>,
    routes: &Routes,
    route_request: &RouteRequest<'_>,
) -> Result<(Permit, Route), NoRoute> {
    let token = sent_with(by, routes, route_request);
    let permit = authorize(by, route_request, token).map_err(NoRoute::Denied)?;
    let route = match route_request.receiver {
        Principal::Agent(address) => match routes.get(address) {
            Some(port)
                if stays(&port, route_request)
                    && (port.home.is_open()
                        || shares_home(routes, route_request.sender, &port)) =>
            {
                accepted_by(port, &permit, route_request)?
            }
            None if !is_elsewhere(by, address) => return Err(NoRoute::UnknownReceiver),
            Some(_) | None => Route::Channel { is_here: false },
        },
        Principal::Operator(name) => Route::Edge(name.clone()),
        Principal::Node => Route::Runtime,
    };
    Ok((permit, route))
}

/// Whether the sender is in the receiver's ledger. Then its messages stay there, also while the partition is handed over.
fn shares_home(routes: &Routes, sender: &Principal, receiver: &AgentPort) -> bool {
    let sender = sender.as_agent().and_then(|sender| routes.get(sender));
    sender.is_some_and(|sender| Arc::ptr_eq(&sender.home, &receiver.home))
}

/// Whether an agent takes the message in this ledger. One that moves still takes those that its reactions need.
fn stays(port: &AgentPort, route_request: &RouteRequest<'_>) -> bool {
    !port.is_moving()
        || route_request.answers_call
        || route_request.sender == route_request.receiver
}

/// Whether the directory has an agent that does not run on this node.
fn is_elsewhere(by: &By<'_>, agent: &Address) -> bool {
    by.agents
        .is_some_and(|all| all.partition_of(agent).is_some() || all.node_of(agent).is_some())
}

/// [`route`] for a message that another node sent to an agent or a waiting request of this one. It is never forwarded again.
///
/// SECURITY: nothing that the other node decided is taken over. Its word is needed only for who an operator is,
/// and for whether a message is a reply.
pub(super) fn route_arrived(
    by: &By<'_>,
    routes: &Routes,
    route_request: &RouteRequest<'_>,
    tokens: &ArrivedTokens<'_>,
) -> Result<(Permit, Route), NoRoute> {
    let token = tokens.sent_with(by, route_request);
    let permit = authorize(by, route_request, token).map_err(NoRoute::Denied)?;
    let route = match route_request.receiver {
        Principal::Agent(address) => {
            let port = routes
                .get(address)
                .filter(|port| port.home.is_open() && stays(port, route_request));
            let port = port.ok_or(NoRoute::UnknownReceiver)?;
            accepted_by(port, &permit, route_request)?
        }
        Principal::Operator(name) => Route::Edge(name.clone()),
        Principal::Node => Route::Runtime,
    };
    Ok((permit, route))
}

/// The route to an agent of this node, if its terms and its state accept the message.
fn accepted_by(
    port: Arc<AgentPort>,
    permit: &Permit,
    route_request: &RouteRequest<'_>,
) -> Result<Route, NoRoute> {
    let terms = port.accepts();
    // The program receives the answer to a call only if it has asked this sender.
    if !route_request.answers_call {
        (terms.takes(permit, route_request.performative)).map_err(NoRoute::NotAccepted)?;
    }
    let is_for_entity = (route_request.receiver.as_agent()).is_some_and(|to| to.entity.is_some());
    if is_for_entity && !route_request.answers_call && port.version().entities.is_none() {
        return Err(NoRoute::NoEntities);
    }
    if !route_request.is_signed && !terms.takes_unsigned(route_request.sender) {
        return Err(NoRoute::Unsigned);
    }
    // Durable messages wait until the agent is started; others would be lost.
    // The agents of a closed home are stopped only because the next leader runs them.
    let is_stopped =
        port.desired() == Desired::Stopped && !port.home.is_closed() && !port.is_leaving();
    if is_stopped && route_request.delivery == Delivery::AtMostOnce {
        return Err(NoRoute::Stopped);
    }
    Ok(Route::Local(port))
}

/// Decides whether the sender may send the message: by policies, and for an agent also by its token.
fn authorize(
    by: &By<'_>,
    route_request: &RouteRequest<'_>,
    token: Result<Verified, Refusal>,
) -> Result<Permit, Denied> {
    let speech = Speech {
        said: route_request.said(),
        conversation: route_request.conversation,
        token: token.as_ref().map_err(Clone::clone),
        is_reply: route_request.answers_call || route_request.is_reply,
    };
    let right = Right::send(route_request.receiver);
    by.trust
        .authorize(route_request.sender, right, Some(&speech), by.now)
}

/// The token that the message is sent with, verified under the current issuers and revocations.
fn sent_with(
    by: &By<'_>,
    routes: &Routes,
    route_request: &RouteRequest<'_>,
) -> Result<Verified, Refusal> {
    // Only messages between agents need a token; verifying one for others would waste a fifth of a millisecond.
    let (Principal::Agent(address), Principal::Agent(_)) =
        (route_request.sender, route_request.receiver)
    else {
        return Err(Refusal::NoToken);
    };
    let port = routes.get(address).ok_or(Refusal::NoToken)?;
    let snapshot = by.trust.snapshot();
    // SECURITY: an agent that acts on behalf of another also needs a valid token of its own.
    let own = port.tokens(snapshot, by.now)?;
    match route_request.token {
        Some(chosen) => current(by, chosen),
        None => Ok(own.sealed.clone()),
    }
}

/// The token, verified under the current issuers and revocations.
pub(super) fn current(by: &By<'_>, token: &Verified) -> Result<Verified, Refusal> {
    let snapshot = by.trust.snapshot();
    let (issuers, revoked) = (&snapshot.issuers, &snapshot.revoked);
    if token.is_current(issuers, revoked) {
        return Ok(token.clone());
    }
    let now = Moment::of(by.now).ok_or(Refusal::NoToken)?;
    Ok(verify(token.token(), issuers, revoked, now)?)
}
