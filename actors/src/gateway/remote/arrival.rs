//! Admits messages that another node sent.
//!
//! SECURITY: nothing that the other gateway decided is taken over. The sender must be an agent that runs on that node, its
//! token is verified, policies and the receiver's terms are evaluated again, and limits are counted again. One fact is
//! taken from the other node: which operator it authenticated (docs/reference/threat-model.md).

use std::{collections::BTreeMap, fmt, future::ready, sync::Arc};

use caxton_capabilities::{
    Address, AgentId, MessageId, Moment, Name, Permit, Principal, Refusal as WhyDenied, Token,
    TokenRefused, Verified, verify::verify,
};
use futures_util::{FutureExt as _, future::BoxFuture};
use uuid::Uuid;

use super::{ArrivedTokens, Origin, is_about_issuer, keyed_request_of, on_arrival};
use crate::{
    envelope::{CALLERS_MAX, Delivery, Envelope, Performative, Step, is_content_type, is_label},
    gateway::{
        Accepted, AgentPort, BusyWith, Gateway, Home, Refusal, RouteRequest,
        core::{Route, route_arrived},
        decision::is_early,
        deliver::Prepared,
        pressure::DEPTH_MAX,
    },
    ports::{
        Acceptance, LedgerError, Mark, Settlement, has_idempotency_key,
        remote::{NotDelivered, RemoteAgents, RemoteMessage, RepeatedRequest},
    },
};

/// Why a message is refused whose sender does not run where it comes from.
const OTHER_SENDER: &str = "the sender does not run on the node that sent the message";
const UNKNOWN_SENDER: &str = "it does not know the sender yet";
const MALFORMED: &str = "the message is malformed";
const OTHER_CONTENT: &str = "the idempotency key was used for a message with another content";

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
    /// Delivers the message, unless it was stored before. Messages MUST be delivered in the order in which they arrived.
    ///
    /// # Errors
    /// The message was not stored, as its sender receives it.
    pub fn deliver(self) -> Result<(), NotDelivered> {
        let receiver = self.prepared.envelope.receiver.clone();
        let acceptance = self.accepted.map_err(|error| {
            NotDelivered::refused(&match error {
                LedgerError::AgentRemoved => self.gateway.absent(&receiver),
                error => Refusal::NotDurable(error),
            })
        })?;
        let envelope = &self.prepared.envelope;
        if acceptance.duplicate {
            if let Some(repeated) = RepeatedRequest::of(envelope) {
                // The client may have repeated the request through a second node.
                let home = self.prepared.home().unwrap_or(self.gateway.node_home());
                self.gateway.repeat_for(home, &self.from, &repeated)?;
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
        let delivered = self.gateway.dispatch(self.prepared, Some(acceptance), now);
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
            let snapshot = trust.snapshot();
            let now = Moment::of(self.now()).ok_or(WhyDenied::NoToken)?;
            Ok(verify(&token, &snapshot.issuers, &snapshot.revoked, now)?)
        };
        verified().map_err(|why| {
            if is_about_issuer(&why) {
                NotDelivered::unknown_issuer(&why)
            } else if is_early(&why) {
                NotDelivered::early(&why)
            } else {
                NotDelivered::denied(&why)
            }
        })
    }

    /// The same for a token that was verified before: it is verified again if issuers or revocations have changed.
    ///
    /// # Errors
    /// The token is no longer valid, as the sender of its message receives it.
    pub fn verify_again(&self, token: Verified) -> Result<Verified, NotDelivered> {
        let trust = self.0.parts.trust.now();
        let snapshot = trust.snapshot();
        if token.is_current(&snapshot.issuers, &snapshot.revoked) {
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
            self.record_accepted(&envelope, &permit, self.now());
            self.take_reply(operator, &envelope, cause);
            return Ok(());
        }
        let prepared = self.prepared(envelope, permit, route, is_alone);
        let prepared = prepared.map_err(|refusal| NotDelivered::refused(&refusal))?;
        if prepared.durable_for().is_some() {
            return Err(malformed());
        }
        let now = self.now();
        let delivered = self.dispatch(prepared, None, now);
        delivered.map_err(|refusal| NotDelivered::refused(&refusal))
    }

    /// Admits a durable message of another node and begins to store it, in the order of the calls. It is refused unless the one
    /// that it `follows` is stored, so that it does not overtake.
    pub(super) fn store(
        &self,
        from: &Name,
        message: RemoteMessage,
        follows: Option<MessageId>,
    ) -> Result<Storing, NotDelivered> {
        let receiver = &message.envelope.receiver;
        if receiver.as_agent().is_some_and(|agent| self.holds(agent)) {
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
        let prepared =
            prepared.map_err(|refusal| NotDelivered::refused(&self.with_depth(refusal)))?;
        let (agent, envelope) = prepared.stored().ok_or_else(malformed)?;
        let ledger = prepared.home().ok_or_else(malformed)?.ledger();
        let source = self.source_of(from, &envelope.sender);
        let mut accepted = ledger.accept_from(&source, follows, agent, envelope);
        match (&mut accepted).now_or_never() {
            // Reported at once, so that the next message is not stored before this one.
            Some(Err(LedgerError::AgentRemoved)) => {
                let refusal = self.absent(&prepared.envelope.receiver);
                return Err(NotDelivered::refused(&refusal));
            }
            Some(Err(error)) => return Err(NotDelivered::refused(&Refusal::NotDurable(error))),
            Some(done) => accepted = Box::pin(ready(done)),
            None => {}
        }
        Ok(Storing {
            accepted,
            gateway: self.clone(),
            from: from.clone(),
            prepared,
        })
    }

    /// Tells the outbox whether a receiver without room waits for another agent, which may be the sender.
    fn with_depth(&self, mut refusal: Refusal) -> Refusal {
        if let Refusal::Busy {
            receiver: Principal::Agent(receiver),
            with,
        } = &mut refusal
            && matches!(
                with,
                BusyWith::Mailbox | BusyWith::TenantBytes | BusyWith::Quota
            )
        {
            let is_idle = |port: Arc<AgentPort>| port.queued().0 == 0;
            // Others have the bytes that an idle receiver lacks, and may be paused until it goes on.
            if *with == BusyWith::TenantBytes && self.routes().actor(receiver).is_none_or(is_idle) {
                *with = BusyWith::Waiting(DEPTH_MAX);
            } else if let depth @ 1.. = self.depth_of(receiver) {
                *with = BusyWith::Waiting(depth);
            }
        }
        refusal
    }

    /// Sends the reply to a repeated request, or remembers that another node waits for it.
    ///
    /// # Errors
    /// The first request had another content.
    pub fn repeat(&self, from: &Name, repeated: &RepeatedRequest) -> Result<(), NotDelivered> {
        if let Some(others) = self.others() {
            others.gateways.heard_from(from);
        }
        self.repeat_for(self.node_home(), from, repeated)
    }

    fn repeat_for(
        &self,
        home: &Home,
        from: &Name,
        repeated: &RepeatedRequest,
    ) -> Result<(), NotDelivered> {
        match self.repeat_in(home, from, repeated, None) {
            Err(Refusal::KeyReused) => Err(NotDelivered::denied(&OTHER_CONTENT)),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// [`Self::repeat`] for a request in the ledger of `home`, which must have had this `receiver`. `None` if that ledger
    /// does not remember the request.
    pub(in crate::gateway) fn repeat_in(
        &self,
        home: &Home,
        from: &Name,
        repeated: &RepeatedRequest,
        receiver: Option<&Principal>,
    ) -> Result<Option<Accepted>, Refusal> {
        let read = || match home.ledger().keyed_request(repeated.request)? {
            // INVARIANT: without a lease another node may lead, and may have restored or replaced the agent, which voids the key.
            Some(_) if !home.ledger().is_leased() => Err(LedgerError::Deposed),
            first => Ok(first),
        };
        let Some(first) = read().map_err(Refusal::NotDurable)? else {
            return Ok(None);
        };
        // SECURITY: ids of requests can be guessed from their keys, but not their contents.
        if first.content != repeated.content || receiver.is_some_and(|to| *to != first.receiver) {
            return Err(Refusal::KeyReused);
        }
        // A message is recognized again by its id. A client that only waits for the reply should stop.
        if first.is_reply_lost && receiver.is_none() {
            return Ok(None);
        }
        let operator = &repeated.operator;
        let origin = Origin {
            node: from.clone(),
            conversation: repeated.conversation,
        };
        let origins = &self.0.remote.origins;
        origins.remember_keyed(repeated.request, operator, origin.clone());
        if first.conversation == repeated.conversation {
            origins.remember(first.conversation, repeated.request, operator, from);
        }
        // A reply is stored before it is sent, so one that was sent before that line is read here.
        let reply = read().ok().flatten().and_then(|first| first.reply);
        let receiver = Principal::Operator(operator.clone());
        if let Some(reply) = reply.filter(|reply| reply.receiver == receiver) {
            self.answer_at(origin, &reply, Some(repeated.request));
        }
        Ok(Some(Accepted {
            id: repeated.request,
            conversation: first.conversation,
            trace: first.trace,
            sequence: None,
            partition: home.partition(),
            duplicate: true,
        }))
    }

    /// The name under which a ledger remembers the last messages of an outbox. That of a partition moves with its leader.
    fn source_of(&self, from: &Name, sender: &Principal) -> Name {
        let partition = sender.as_agent().and_then(|agent| self.partition_of(agent));
        let name = partition.and_then(|partition| format!("partition-{partition}").parse().ok());
        name.unwrap_or_else(|| from.clone())
    }

    /// Checks that the node `from` can run the sender of a message.
    fn check_sender(
        &self,
        agents: &dyn RemoteAgents,
        from: &Name,
        sender: &Address,
        envelope: &Envelope,
    ) -> Result<(), NotDelivered> {
        let node = agents.node_of(sender);
        if node.as_ref() == Some(from) || self.is_own(from) {
            return Ok(());
        }
        let is_unknown = match agents.partition_of(sender) {
            Some(partition) if agents.has_copy(from, partition) => return Ok(()),
            // This node may not know the new copy yet. A former one stops sending.
            Some(_) => true,
            // A new agent, if this node is behind; or a removed one, as the other node then finds out.
            None => node.is_none() && self.0.routes.get(sender).is_none(),
        };
        if is_unknown {
            return Err(NotDelivered::unavailable(UNKNOWN_SENDER));
        }
        tracing::warn!(node = from.as_str(), %sender, "message refused: {OTHER_SENDER}");
        // This node may have missed that the sender was unpinned or deployed again. Only the sender's node gives such a message up.
        if envelope.delivery == Delivery::AtLeastOnce {
            return Err(NotDelivered::unavailable(OTHER_SENDER));
        }
        Err(NotDelivered::refused(&Refusal::NotAccepted {
            receiver: envelope.receiver.clone(),
            reason: OTHER_SENDER,
        }))
    }

    /// Checks the fields and the sender of a message, and authorizes it.
    fn arrived(&self, from: &Name, message: RemoteMessage) -> Result<Arrived, NotDelivered> {
        let refused = |refusal: &Refusal| NotDelivered::refused(refusal);
        let now = self.decides_now().map_err(NotDelivered::unavailable)?;
        // Outside a cluster, only the outboxes of this node deliver.
        let agents = self.others().map(|others| {
            others.gateways.heard_from(from);
            &*others.agents
        });
        let mut envelope = Arc::unwrap_or_clone(message.envelope);
        on_arrival(&mut envelope, now);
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
            (Principal::Agent(sender), _) => {
                if let Some(agents) = agents {
                    self.check_sender(agents, from, sender, &envelope)?;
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
                let is_leaving =
                    |port: Arc<AgentPort>| port.is_leaving() && envelope.answered_call().is_none();
                if self.open_port(address).is_none_or(is_leaving) {
                    return Err(refused(&self.absent(&envelope.receiver)));
                }
                if envelope.delivery == Delivery::AtMostOnce {
                    return Ok(Arrived {
                        envelope: Arc::new(envelope),
                        authorized: None,
                    });
                }
            }
            (Principal::Operator(operator), Principal::Agent(address)) => {
                if self.is_draining() {
                    return Err(refused(&match self.absent(&envelope.receiver) {
                        moved @ Refusal::Moved(_) if self.open_port(address).is_none() => moved,
                        _ => Refusal::Draining,
                    }));
                }
                self.remember_waiting(envelope.conversation, envelope.id, operator, from);
            }
            (Principal::Node | Principal::Operator(_), _) => {}
        }
        let tokens = ArrivedTokens {
            agents,
            token: message.token.as_ref(),
            own: message.own.as_ref(),
        };
        let route_request = RouteRequest::of(&envelope);
        let trust = self.0.parts.trust.now();
        let routed = route_arrived(
            &self.by(&trust, now),
            &self.0.routes,
            &route_request,
            &tokens,
        );
        drop(trust);
        let (permit, route) = routed.map_err(|reason| {
            refused(
                &match self.refused(&route_request, Some(envelope.trace.trace), reason) {
                    Refusal::UnknownReceiver(receiver) => self.absent(&receiver),
                    refusal => refusal,
                },
            )
        })?;
        if let Some(waiting) = message.waiting {
            let node = waiting.node.as_ref().unwrap_or(from);
            self.remember_waiting(envelope.conversation, envelope.id, &waiting.name, node);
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
    fn take_reply(&self, operator: &Name, reply: &Arc<Envelope>, cause: Option<MessageId>) {
        let request = keyed_request_of(reply, cause);
        // A partition has stored the reply itself.
        let is_of_partition =
            (reply.sender.as_agent()).is_some_and(|agent| self.partition_of(agent).is_some());
        let is_last = reply.performative != Performative::Agree;
        let Some(request) = request.filter(|_| is_last && !is_of_partition) else {
            return self.answer_waiting(operator, reply);
        };
        // As on one node, a reply to a request with an idempotency key is stored before it is delivered.
        let stored = self.0.parts.ledger.settle(Settlement {
            agent: AgentId::from_uuid(Uuid::nil()),
            entity: None,
            mark: Mark::None,
            writes: BTreeMap::new(),
            outgoing: Vec::new(),
            replies: vec![(request, Arc::clone(reply))],
            refused: Vec::new(),
        });
        let (gateway, operator, reply) = (self.clone(), operator.clone(), Arc::clone(reply));
        self.0.tasks.spawn(async move {
            if let Err(error) = stored.await {
                tracing::warn!(message_id = %reply.id, %error, "reply not stored");
            }
            gateway.answer_waiting(&operator, &reply);
        });
    }

    fn answer_waiting(&self, operator: &Name, reply: &Arc<Envelope>) {
        let step = if self.0.waiting.answer(operator, reply) {
            Step::Answered
        } else {
            Step::Unread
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
    NotDelivered::refused(&Refusal::malformed())
}

/// Checks what the type of an envelope does not guarantee. Messages of this node are checked where they are made.
pub(in crate::gateway) fn is_well_formed(envelope: &Envelope) -> bool {
    let mut labels = [&envelope.reply_with, &envelope.in_reply_to]
        .into_iter()
        .flatten();
    labels.all(|label| is_label(label))
        && is_content_type(&envelope.content_type)
        && envelope.callers.len() <= CALLERS_MAX
}
