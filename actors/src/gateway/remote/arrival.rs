//! Admits messages that another node sent.
//!
//! SECURITY: nothing that the other gateway decided is taken over. The sender must be an agent that runs on that node, its
//! token is verified, policies and the receiver's terms are evaluated again, and limits are counted again. One fact is
//! taken from the other node: which operator it authenticated (docs/threat-model.md).

use std::{collections::BTreeMap, fmt, sync::Arc};

use caxton_capabilities::{
    Address, MessageId, Moment, Name, Permit, Principal, Refusal as WhyDenied, Token, TokenRefused,
    Verified, verify::verify,
};
use futures_util::future::BoxFuture;

use super::{Origin, keyed_request_of};
use crate::{
    envelope::{Delivery, Envelope, Performative, Step, is_content_type, is_label},
    gateway::{
        Gateway, Passage, Refusal,
        core::{By, Route, current, route_arrived},
        deliver::Prepared,
        waiting::not_awaited,
    },
    ports::{
        Acceptance, LedgerError, Mark, Settlement, has_idempotency_key,
        remote::{NotDelivered, RemoteAgents, RemoteMessage, RepeatedRequest, outbox_of},
        unix_ms,
    },
};

/// Why a token of another node's agent is not valid here.
const OTHER_ISSUER: &str =
    "the capability token was not issued by the node of the agent that it is for";
/// Why a message is refused whose sender does not run where it comes from.
const OTHER_SENDER: &str = "the sender does not run on the node that sent the message";
const UNKNOWN_SENDER: &str = "it does not know the sender yet";
const MALFORMED: &str = "the message is malformed";
const OTHER_CONTENT: &str = "the idempotency key was used for a message with another content";

/// The tokens of a message from another node.
pub(in crate::gateway) struct ArrivedTokens<'a> {
    agents: &'a dyn RemoteAgents,
    token: Option<&'a Verified>,
    own: Option<&'a Verified>,
}

impl ArrivedTokens<'_> {
    /// The token that the message is sent with, verified under the current issuers and revocations.
    pub(in crate::gateway) fn sent_with(
        &self,
        by: &By<'_>,
        passage: &Passage<'_>,
    ) -> Result<Verified, WhyDenied> {
        let (Principal::Agent(sender), Principal::Agent(_)) = (passage.sender, passage.receiver)
        else {
            return Err(WhyDenied::NoToken);
        };
        let valid = |token: Option<&Verified>| {
            let token = current(by, token.ok_or(WhyDenied::NoToken)?)?;
            issued_by_its_node(self.agents, token)
        };
        let token = valid(self.token)?;
        // SECURITY: an agent that acts on behalf of another also needs a valid token of its own.
        if token.issued_for() != Some(sender) && valid(self.own)?.issued_for() != Some(sender) {
            return Err(WhyDenied::NoToken);
        }
        Ok(token)
    }
}

/// The token, if the node that runs the agent that it was issued for has issued it.
///
/// SECURITY: without this check each node could issue tokens for the agents of all others.
pub(in crate::gateway) fn issued_by_its_node(
    agents: &dyn RemoteAgents,
    token: Verified,
) -> Result<Verified, WhyDenied> {
    let is_issuer = |agent: &Address| agents.is_issuer_of(agent, &token.issuer());
    if token.issued_for().is_some_and(is_issuer) {
        Ok(token)
    } else {
        Err(WhyDenied::Standing(OTHER_ISSUER))
    }
}

/// A durable message of another node that is being stored.
pub struct Storing {
    gateway: Gateway,
    from: Name,
    prepared: Prepared,
    accepted: BoxFuture<'static, Result<Acceptance, LedgerError>>,
}

impl fmt::Debug for Storing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Storing")
            .field("message", &self.prepared.envelope.id)
            .finish_non_exhaustive()
    }
}

/// A durable message of another node that was stored, or not.
pub struct Stored {
    gateway: Gateway,
    from: Name,
    prepared: Prepared,
    accepted: Result<Acceptance, LedgerError>,
}

impl fmt::Debug for Stored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stored")
            .field("message", &self.prepared.envelope.id)
            .field("accepted", &self.accepted)
            .finish_non_exhaustive()
    }
}

impl Storing {
    /// Waits until the message is stored. [`Stored::deliver`] MUST be called afterwards.
    pub async fn stored(self) -> Stored {
        Stored {
            accepted: self.accepted.await,
            gateway: self.gateway,
            from: self.from,
            prepared: self.prepared,
        }
    }
}

impl Stored {
    /// The receiver of the message.
    #[must_use]
    pub fn receiver(&self) -> &Principal {
        &self.prepared.envelope.receiver
    }

    /// Delivers the message, unless it was stored before. Messages MUST be delivered in the order in which they arrived.
    ///
    /// # Errors
    /// The message was not stored, as its sender receives it.
    pub fn deliver(self) -> Result<(), NotDelivered> {
        let receiver = self.prepared.envelope.receiver.clone();
        let acceptance = self.accepted.map_err(|error| {
            NotDelivered::refused(&match error {
                LedgerError::AgentRemoved => Refusal::UnknownReceiver(receiver),
                error => Refusal::NotDurable(error),
            })
        })?;
        let envelope = &self.prepared.envelope;
        if acceptance.duplicate {
            if let Some(repeated) = RepeatedRequest::of(envelope) {
                // The client may have repeated the request through a second node.
                self.gateway.repeat(&self.from, &repeated)?;
            }
        } else if let Principal::Operator(operator) = &envelope.sender
            && has_idempotency_key(envelope.id)
        {
            let origin = Origin {
                node: self.from.clone(),
                conversation: envelope.conversation,
            };
            let origins = &self.gateway.0.remote.origins;
            origins.remember_keyed(envelope.id, operator, origin);
        }
        let now = self.gateway.now();
        let delivered = self
            .gateway
            .dispatch(self.prepared, Some(acceptance), None, now);
        delivered.map_err(|refusal| NotDelivered::refused(&refusal))
    }
}

impl Gateway {
    /// Verifies the bytes of a token that another node sent.
    ///
    /// # Errors
    /// The token is not valid, as the sender of its message receives it.
    pub fn verify_remote(&self, bytes: &[u8]) -> Result<Verified, NotDelivered> {
        let verified = || -> Result<Verified, WhyDenied> {
            let token = Token::from_bytes(bytes).map_err(TokenRefused::Malformed)?;
            let trust = self.0.parts.trust.now();
            let standing = trust.standing();
            let now = Moment::of(self.now()).ok_or(WhyDenied::NoToken)?;
            Ok(verify(&token, &standing.issuers, &standing.revoked, now)?)
        };
        verified()
            .map_err(|why| NotDelivered::refused(&Refusal::DeniedRemotely(why.to_string().into())))
    }

    /// The same for a token that was verified before: it is verified again if issuers or revocations have changed.
    ///
    /// # Errors
    /// The token is no longer valid, as the sender of its message receives it.
    pub fn verify_again(&self, token: Verified) -> Result<Verified, NotDelivered> {
        let trust = self.0.parts.trust.now();
        let standing = trust.standing();
        if token.is_current(&standing.issuers, &standing.revoked) {
            return Ok(token);
        }
        drop(trust);
        self.verify_remote(&token.token().to_bytes())
    }

    /// Delivers a message of another node that is not durable. If the receiver is idle and `is_alone` is set, its program
    /// runs on this task, which saves a wake-up but delays the next message.
    ///
    /// # Errors
    /// The message was refused, as its sender receives it.
    pub fn receive(
        &self,
        from: &Name,
        message: RemoteMessage,
        is_alone: bool,
    ) -> Result<(), NotDelivered> {
        let cause = message.cause;
        let Arrived {
            envelope,
            authorized,
        } = self.arrived(from, message)?;
        let Some((permit, route)) = authorized else {
            self.deliver_answer(&envelope, cause.unwrap_or(envelope.id));
            return Ok(());
        };
        if let Route::Edge(operator) = &route {
            self.record_accepted(&envelope, &permit, cause, self.now());
            self.take_reply(from, operator, &envelope, cause);
            return Ok(());
        }
        let prepared = self.prepared(envelope, permit, route, is_alone);
        let prepared = prepared.map_err(|refusal| NotDelivered::refused(&refusal))?;
        if prepared.durable_for().is_some() {
            return Err(malformed());
        }
        let now = self.now();
        let delivered = self.dispatch(prepared, None, cause, now);
        delivered.map_err(|refusal| NotDelivered::refused(&refusal))
    }

    /// Admits a durable message of another node and begins to store it, in the order of the calls.
    ///
    /// # Errors
    /// The message was refused, as its sender receives it.
    pub fn store(&self, from: &Name, message: RemoteMessage) -> Result<Storing, NotDelivered> {
        let receiver = &message.envelope.receiver;
        if self.holds(receiver) {
            // The other node may not know of it yet.
            let refusal = Refusal::Stopped(receiver.clone());
            return Err(NotDelivered::refused(&refusal));
        }
        let Arrived {
            envelope,
            authorized,
        } = self.arrived(from, message)?;
        let (permit, route) = authorized.ok_or_else(malformed)?;
        let prepared = self.prepared(envelope, permit, route, false);
        let prepared = prepared.map_err(|refusal| NotDelivered::refused(&refusal))?;
        let (agent, envelope) = prepared.stored().ok_or_else(malformed)?;
        Ok(Storing {
            accepted: self.0.parts.ledger.accept_from(from, agent, envelope),
            gateway: self.clone(),
            from: from.clone(),
            prepared,
        })
    }

    /// Sends the reply to a repeated request, or remembers that another node waits for it.
    ///
    /// # Errors
    /// The first request had another content.
    pub fn repeat(&self, from: &Name, repeated: &RepeatedRequest) -> Result<(), NotDelivered> {
        if let Some(others) = self.others() {
            others.gateways.heard_from(from);
        }
        let read = || self.0.parts.ledger.keyed_request(repeated.request);
        let Some(first) = read().ok().flatten() else {
            return Ok(());
        };
        // SECURITY: ids of requests can be guessed from their keys, but not their contents.
        if first.content != repeated.content {
            let refusal = Refusal::DeniedRemotely(OTHER_CONTENT.into());
            return Err(NotDelivered::refused(&refusal));
        }
        let operator = &repeated.operator;
        let origin = Origin {
            node: from.clone(),
            conversation: repeated.conversation,
        };
        let origins = &self.0.remote.origins;
        origins.remember_keyed(repeated.request, operator, origin.clone());
        // A reply is stored before it is sent, so one that was sent before that line is read here.
        let reply = read().ok().flatten().and_then(|first| first.reply);
        let receiver = Principal::Operator(operator.clone());
        if let Some(reply) = reply.filter(|reply| reply.receiver == receiver) {
            self.answer_at(origin, &reply, Some(repeated.request));
        }
        Ok(())
    }

    /// Checks the fields and the sender of a message, and authorizes it.
    fn arrived(&self, from: &Name, message: RemoteMessage) -> Result<Arrived, NotDelivered> {
        let refused = |refusal: &Refusal| NotDelivered::refused(refusal);
        let now = self.decides_now().map_err(NotDelivered::unavailable)?;
        let others = self.others();
        let others = others.ok_or_else(|| refused(&Refusal::Draining))?;
        others.gateways.heard_from(from);
        let mut envelope = Arc::unwrap_or_clone(message.envelope);
        let by_ms = |left_ms: u64| unix_ms(now).saturating_add(left_ms);
        envelope.reply_by = envelope.reply_by.map(by_ms);
        let not_accepted = |receiver: &Principal, reason| {
            let receiver = receiver.clone();
            refused(&Refusal::NotAccepted { receiver, reason })
        };
        if !is_well_formed(&envelope) {
            return Err(not_accepted(&envelope.receiver, MALFORMED));
        }
        let bytes_max = self.limits().message_bytes_max;
        if envelope.content.len() > bytes_max {
            let (bytes, max) = (envelope.content.len(), bytes_max);
            return Err(refused(&Refusal::TooLarge { bytes, max }));
        }
        match (&envelope.sender, &envelope.receiver) {
            (Principal::Agent(sender), receiver) => {
                let node = others.agents.node_of(sender);
                if node.is_none() && self.0.routes.get(sender).is_none() {
                    // A new agent, if this node is behind; or a removed one, as the other node then finds out.
                    return Err(NotDelivered::unavailable(UNKNOWN_SENDER));
                }
                if node.as_ref() != Some(from) {
                    tracing::warn!(node = from.as_str(), %sender, "message refused: {OTHER_SENDER}");
                    return Err(not_accepted(receiver, OTHER_SENDER));
                }
            }
            (Principal::Node, Principal::Agent(address)) => {
                use Performative as P;
                let is_answer = matches!(
                    envelope.performative,
                    P::Refuse | P::Failure | P::NotUnderstood
                );
                if !is_answer {
                    return Err(not_accepted(&envelope.receiver, MALFORMED));
                }
                if self.0.routes.get(address).is_none() {
                    let receiver = envelope.receiver.clone();
                    return Err(refused(&Refusal::UnknownReceiver(receiver)));
                }
                if envelope.delivery == Delivery::AtMostOnce {
                    return Ok(Arrived {
                        envelope: Arc::new(envelope),
                        authorized: None,
                    });
                }
            }
            (Principal::Operator(operator), Principal::Agent(_)) => {
                if self.is_draining() {
                    return Err(refused(&Refusal::Draining));
                }
                self.0.remote.origins.remember(&envelope, operator, from);
            }
            (Principal::Node | Principal::Operator(_), _) => {}
        }
        let tokens = ArrivedTokens {
            agents: &*others.agents,
            token: message.token.as_ref(),
            own: message.own.as_ref(),
        };
        let passage = Passage::of(&envelope);
        let trust = self.0.parts.trust.now();
        let routed = route_arrived(&self.by(&trust, now), &self.0.routes, &passage, &tokens);
        drop(trust);
        let (permit, route) = routed.map_err(|reason| {
            refused(&self.refused(&passage, Some(envelope.trace.trace), reason))
        })?;
        if let Some(waiting) = message.waiting {
            let node = waiting.node.as_ref().unwrap_or(from);
            (self.0.remote.origins).remember(&envelope, &waiting.name, node);
        }
        // The other node's list of tokens is replaced.
        envelope.tokens = Vec::new();
        envelope.behalf = Vec::new();
        if let Some(allowed) = permit.allowed() {
            envelope.behalf = allowed.behalf().cloned().collect();
            let own = message.own.as_ref().map_or(&[][..], Verified::ids);
            envelope.tokens = allowed.tokens().iter().chain(own).copied().collect();
        }
        Ok(Arrived {
            envelope: Arc::new(envelope),
            authorized: Some((permit, route)),
        })
    }

    /// Delivers a reply to the request that waits for it here.
    fn take_reply(
        &self,
        from: &Name,
        operator: &Name,
        reply: &Arc<Envelope>,
        cause: Option<MessageId>,
    ) {
        let request = keyed_request_of(reply, cause);
        let is_last = reply.performative != Performative::Agree;
        let Some(request) = request.filter(|_| is_last) else {
            return self.answer_waiting(operator, reply);
        };
        // As on one node, a reply to a request with an idempotency key is stored before it is delivered.
        let stored = self.0.parts.ledger.settle(Settlement {
            agent: outbox_of(from),
            mark: Mark::None,
            writes: BTreeMap::new(),
            outgoing: Vec::new(),
            replies: vec![(request, Arc::clone(reply))],
        });
        let (gateway, operator, reply) = (self.clone(), operator.clone(), Arc::clone(reply));
        self.0.tasks.spawn(async move {
            if let Err(error) = stored.await {
                tracing::warn!(message = %reply.id, %error, "reply not stored");
            }
            gateway.answer_waiting(&operator, &reply);
        });
    }

    fn answer_waiting(&self, operator: &Name, reply: &Arc<Envelope>) {
        let step = if self.0.waiting.answer(operator, reply) {
            Step::Answered
        } else {
            not_awaited(operator)
        };
        self.record(reply, step);
    }
}

/// A message of another node that may be delivered.
struct Arrived {
    envelope: Arc<Envelope>,
    /// `None` for an answer of the other runtime that is not durable, which is authorized when it is delivered.
    authorized: Option<(Permit, Route)>,
}

fn malformed() -> NotDelivered {
    NotDelivered::refused(&Refusal::DeniedRemotely(MALFORMED.into()))
}

/// Checks what the type of an envelope does not guarantee. Messages of this node are checked where they are made.
fn is_well_formed(envelope: &Envelope) -> bool {
    let mut labels = [&envelope.reply_with, &envelope.in_reply_to]
        .into_iter()
        .flatten();
    labels.all(|label| is_label(label)) && is_content_type(&envelope.content_type)
}
