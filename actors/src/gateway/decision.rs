//! Asks the core about a message under the current trust, records denials, and converts them into refusals.

use std::time::SystemTime;

use caxton_capabilities::{
    Address, Denied, DeniedReason, Permit, Principal, Refusal as WhyDenied, Right, RuleName,
    TokenRefused, TraceId, Trust, Verified,
};

use super::{
    Home,
    core::{By, NoRoute, Route, RouteRequest, route},
    handle::Gateway,
    order::Refusal,
    remote::is_about_issuer,
};
use crate::{
    envelope::{Delivery, Envelope},
    new_message::NewMessage,
};

/// Whether a token was refused because it is not valid yet: the clock of this node or of its issuer is wrong.
pub(super) fn is_early(why: &WhyDenied) -> bool {
    match why {
        WhyDenied::TokenRefused(TokenRefused::NotYet { .. }) => true,
        WhyDenied::Token(denied) => denied.reason == DeniedReason::NotYet,
        _ => false,
    }
}

impl Gateway {
    /// Checks whether such a message may be sent now.
    ///
    /// # Errors
    /// The reason. The check is repeated when the message is sent.
    pub fn may_send(&self, route_request: &RouteRequest<'_>) -> Result<(), Refusal> {
        self.route(route_request, self.now())
            .map(drop)
            .map_err(|reason| self.not_sent(route_request, None, reason))
    }

    /// Checks that the sender of a publication has a valid token. Other refusals concern only one of its copies.
    ///
    /// # Errors
    /// No subscriber would receive it.
    pub fn may_publish(
        &self,
        route_request: &RouteRequest<'_>,
        subscribers: &[Address],
    ) -> Result<(), Refusal> {
        for subscriber in subscribers {
            let receiver = &Principal::Agent(subscriber.clone());
            let copy = RouteRequest {
                receiver,
                is_reply: false,
                ..*route_request
            };
            match self.route(&copy, self.now()) {
                Ok(_) => break,
                Err(NoRoute::Denied(why))
                    if matches!(why.refusal, WhyDenied::TokenRefused(_) | WhyDenied::NoToken) =>
                {
                    return Err(self.not_sent(&copy, None, NoRoute::Denied(why)));
                }
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// The rule that would permit a message of an operator. Nothing is sent, reserved or counted towards a rate.
    ///
    /// # Errors
    /// The reason for which the message would be refused now, unless that is a lack of capacity.
    pub fn rule_for(&self, message: &NewMessage) -> Result<RuleName, Refusal> {
        let (bytes, max) = (message.content.len(), self.limits().message_bytes_max);
        if self.is_draining() {
            return Err(Refusal::Draining);
        }
        if bytes > max {
            return Err(Refusal::TooLarge { bytes, max });
        }
        let route_request = RouteRequest {
            sender: &message.sender,
            receiver: &message.receiver,
            delivery: message.delivery.unwrap_or(Delivery::AtMostOnce),
            performative: message.performative,
            bytes,
            conversation: message.conversation,
            token: None,
            is_signed: message.is_signed,
            answers_call: false,
            is_reply: false,
        };
        let routed = self.route(&route_request, self.now());
        let (permit, _route) =
            routed.map_err(|reason| self.not_sent(&route_request, None, reason))?;
        Ok(permit.rule().clone())
    }

    /// Checks the right to send a message that only looks like the reply to `cause`, which its sender handles.
    ///
    /// SECURITY: a program can write any `in_reply_to`, and later checks no longer know what it has handled.
    pub(super) fn require_right_unless_reply(
        &self,
        cause: &Envelope,
        sent: &Envelope,
        token: Option<&Verified>,
    ) -> Result<(), Refusal> {
        let named = sent.in_reply_to.as_deref();
        if !sent.claims_to_reply() || cause.takes_as_reply(&sent.receiver, sent.performative, named)
        {
            return Ok(());
        }
        self.may_send(&RouteRequest {
            token,
            is_reply: false,
            ..RouteRequest::of(sent)
        })
    }

    /// Whether a message was refused only because this node has a wrong clock or is out of date, which will be mended.
    #[must_use]
    pub fn is_caused_by_node(&self, route_request: &RouteRequest<'_>, refusal: &Refusal) -> bool {
        let Refusal::Denied(denied) = refusal else {
            return matches!(refusal, Refusal::NotKnownYet(_));
        };
        // The sender's own token was issued by this node's clock.
        (is_early(&denied.refusal) && route_request.token.is_none())
            || self.awaits_token(route_request.sender, &denied.refusal)
            || self.0.parts.trust.now().is_stale(self.now()).is_some()
    }

    /// Whether a reaction must be repeated, because a message that it has sent is refused only for the moment. The token of an
    /// agent in a partition may have been replaced since the refusal.
    pub(crate) fn is_passing(&self, home: &Home, sent: &Envelope, refusal: &Refusal) -> bool {
        let is_of_issuer = matches!(refusal, Refusal::Denied(why) if is_about_issuer(&why.refusal));
        (is_of_issuer && home.replaces_token_of(&sent.sender))
            || self.is_caused_by_node(&RouteRequest::of(sent), refusal)
    }

    /// Authorizes and routes a message under the current trust.
    pub(super) fn route(
        &self,
        route_request: &RouteRequest<'_>,
        now: SystemTime,
    ) -> Result<(Permit, Route), NoRoute> {
        let trust = self.0.parts.trust.now();
        route(&self.by(&trust, now), &self.0.routes, route_request)
    }

    pub(super) fn by<'a>(&'a self, trust: &'a Trust, now: SystemTime) -> By<'a> {
        By {
            trust,
            agents: self.others().map(|others| &*others.agents),
            now,
        }
    }

    /// Checks that a message that was accepted under an older trust is still permitted: neither its tokens nor the
    /// parties were revoked. The sender may have been removed; the envelope has the ids of its token.
    pub(crate) fn still_permits(&self, envelope: &Envelope) -> Result<(), Denied> {
        let trust = self.0.parts.trust.now();
        let right = Right::send(&envelope.receiver);
        let said = RouteRequest::of(envelope).said();
        let (tokens, behalf) = (&*envelope.tokens, &*envelope.behalf);
        trust
            .reaffirm(&envelope.sender, right, said, tokens, behalf, self.now())
            .inspect_err(|why| {
                let (sender, receiver) = (&envelope.sender, &envelope.receiver);
                let trace = Some(envelope.trace.trace);
                self.0.parts.denials.denied(sender, receiver, trace, why);
            })
    }

    /// Converts the reason for a refusal, and records a denial.
    pub(super) fn refused(
        &self,
        route_request: &RouteRequest<'_>,
        trace: Option<TraceId>,
        reason: NoRoute,
    ) -> Refusal {
        let &RouteRequest {
            sender, receiver, ..
        } = route_request;
        if let NoRoute::Denied(why) = &reason {
            self.0.parts.denials.denied(sender, receiver, trace, why);
        }
        Refusal::of_route(reason, receiver)
    }

    /// The same for a message of this node, whose receiver may be on any node.
    pub(super) fn not_sent(
        &self,
        route_request: &RouteRequest<'_>,
        trace: Option<TraceId>,
        reason: NoRoute,
    ) -> Refusal {
        // In this order: the node may have caught up since it looked for the route.
        let may_exist = |receiver: &Principal| {
            // An agent runs a moment before its shards exist.
            let gets_shard = |to: &Address| {
                to.entity.is_some()
                    && self
                        .0
                        .routes
                        .any_of(to)
                        .is_some_and(|port| port.version().entities.is_some())
            };
            let is_known = |agent| self.is_elsewhere(agent) || gets_shard(agent);
            self.is_behind() || receiver.as_agent().is_some_and(is_known)
        };
        match self.refused(route_request, trace, reason) {
            Refusal::UnknownReceiver(receiver) if may_exist(&receiver) => {
                Refusal::NotKnownYet(receiver)
            }
            Refusal::UnknownReceiver(Principal::Agent(to))
                if to.entity.is_some() && self.exists(&to.without_entity()) =>
            {
                Refusal::NoEntities(Principal::Agent(to))
            }
            refusal => refusal,
        }
    }
}
