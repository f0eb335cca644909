//! Admits the messages that a program sends, and converts them for the commit of its reaction.

use std::sync::atomic::Ordering;

use caxton_actors::{
    agent::DELETE_ENTITY_CONTENT_TYPE,
    conversation::RESERVED,
    envelope::{self, reply_by_at},
    gateway::{COPIES_MAX, DURABLE_COPY_BYTES_MAX, Refusal, RouteRequest},
    labels,
    new_message::NewMessage,
    ports::{Authorship, Ids as _, ProgramFailure, Reaction},
};
use caxton_capabilities::{Address, MessageId, Principal, Topic};
use caxton_sandbox::{self as sandbox, AgentError, Outgoing};

use super::{AgentHost, refuse_reserved};
use crate::{
    authority::AdmittedMessage,
    failures::fault_of,
    messages::{Parsed, invalid, performative_of},
    triggers::TriggerChanges,
};

impl AgentHost {
    pub(super) fn admit_message(&self, message: &Outgoing) -> Result<String, AgentError> {
        let id = self.node.environment.message();
        let id = self.run.as_ref().map_or(id, |run| run.message_id(id));
        let parsed = self.parse(message)?;
        if parsed.receiver == Principal::Node && message.reply_with.as_deref() == Some(labels::PART)
        {
            return Err(invalid(
                "a part cannot go to `node`: keep the sender and the reply token of the request, and address it to these",
            ));
        }
        if parsed.receiver == Principal::Node
            && parsed.topic.is_none()
            && message.content_type == DELETE_ENTITY_CONTENT_TYPE
        {
            self.refuse_on_copy()?;
            if self.address.entity.is_none() {
                return Err(invalid("only an entity can delete itself"));
            }
        }
        let me = Principal::Agent(self.address.clone());
        let subscribers = match &parsed.topic {
            Some(topic) => self.subscribers(topic, parsed.delivery, message.content.len())?,
            None => Vec::new(),
        };
        let delivery = parsed.delivery.unwrap_or(envelope::Delivery::AtLeastOnce);
        let authorship = self.authority.authorship(&parsed.receiver);
        let performative = performative_of(message.performative);
        let named = message.in_reply_to.as_deref();
        let route_request = RouteRequest {
            sender: &me,
            receiver: &parsed.receiver,
            delivery,
            performative,
            bytes: message.content.len(),
            conversation: parsed
                .conversation
                .or_else(|| self.authority.conversation()),
            token: authorship.token.as_ref(),
            is_signed: false,
            answers_call: self.answers_call(&parsed.receiver, message),
            is_reply: (self.authority.envelope()).is_some_and(|handled| {
                handled.takes_as_reply(&parsed.receiver, performative, named)
            }),
        };
        let gateway = &self.node.gateway;
        let permitted = gateway
            .may_send(&route_request)
            .and_then(|()| self.require_right_unless_asked(&route_request))
            .and_then(|()| gateway.may_publish(&route_request, &subscribers));
        permitted.map_err(|refusal| {
            if gateway.is_caused_by_node(&route_request, &refusal) {
                self.failed(&refusal)
            } else {
                let is_stopped = matches!(refusal, Refusal::Stopped(_));
                self.has_met_stopped.fetch_or(is_stopped, Ordering::Relaxed);
                refused(refusal)
            }
        })?;
        self.authority.admitted(AdmittedMessage {
            id,
            parsed,
            authorship,
            subscribers,
        });
        Ok(id.to_string())
    }

    /// SECURITY: the answer to a call needs no right, and a program can write the label of one. So it does need the right unless its
    /// receiver is the caller of this reaction: otherwise it could fill the dead letters of any agent.
    fn require_right_unless_asked(&self, request: &RouteRequest<'_>) -> Result<(), Refusal> {
        if !request.answers_call || self.call_of(request.receiver).is_some() {
            return Ok(());
        }
        let unasked = RouteRequest {
            answers_call: false,
            ..*request
        };
        match self.node.gateway.may_send(&unasked) {
            Err(denied @ Refusal::Denied(_)) => Err(denied),
            // The receiver's terms do not apply to answers.
            _ => Ok(()),
        }
    }

    /// The id of the message that this reaction handles, if it is a call of `caller`.
    fn call_of(&self, caller: &Principal) -> Option<MessageId> {
        let asked = self.authority.envelope()?;
        (!asked.callers.is_empty() && asked.sender == *caller).then_some(asked.id)
    }

    /// Whether a message answers a call, by its label or by the id of its request.
    fn answers_call(&self, receiver: &Principal, message: &Outgoing) -> bool {
        let named = message.in_reply_to.as_deref();
        labels::answered_call(receiver, named).is_some()
            || (self.call_of(receiver).zip(named)).is_some_and(|(call, id)| id.parse() == Ok(call))
    }

    /// The subscribers of a publication, if their copies are within the limits of the reaction.
    fn subscribers(
        &self,
        topic: &Topic,
        delivery: Option<envelope::Delivery>,
        bytes: usize,
    ) -> Result<Vec<Address>, AgentError> {
        self.refuse_on_copy()?;
        let gateway = &self.node.gateway;
        if gateway.may_miss_subscribers() {
            return Err(self.failed(&"this node has not caught up with its cluster since its start, and may not know all subscribers"));
        }
        let found = gateway.subscribers(&self.address.tenant, topic);
        let delivery = delivery.or_else(|| Some(self.authority.envelope()?.delivery));
        let stored = if delivery == Some(envelope::Delivery::AtLeastOnce) {
            bytes
        } else {
            0
        };
        let mut effects = self.effects();
        let (copies, durable_bytes) = (
            effects.copies + found.len(),
            effects.durable_bytes + found.len() * stored,
        );
        if copies > COPIES_MAX || durable_bytes > DURABLE_COPY_BYTES_MAX {
            return Err(AgentError::Quota(format!(
                "the publications of one reaction may have {COPIES_MAX} copies, and {DURABLE_COPY_BYTES_MAX} bytes in durable ones"
            )));
        }
        (effects.copies, effects.durable_bytes) = (copies, durable_bytes);
        Ok(found)
    }

    pub(crate) fn take_met_stopped(&self) -> bool {
        self.has_met_stopped.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn reaction_of(
        &self,
        reaction: sandbox::Reaction,
        triggers: TriggerChanges,
    ) -> Result<Reaction, ProgramFailure> {
        let invalid = |error: &AgentError| fault_of(&sandbox::Fault::Agent(error.clone()));
        if let Some(key) = reaction.writes.keys().find(|key| key.starts_with(RESERVED)) {
            return refuse_reserved(key)
                .map(|()| Reaction::default())
                .map_err(|error| invalid(&error));
        }
        let mut sent = Vec::with_capacity(reaction.sent.len());
        for (id, message) in reaction.sent {
            let id: Option<MessageId> = id.parse().ok();
            let admitted = id.and_then(|id| self.authority.take(id));
            let admitted = admitted.ok_or_else(|| ProgramFailure {
                kind: "internal",
                reason: "the host did not admit a message of the reaction".to_owned(),
                own: None,
                lasting: true,
                exception: None,
            })?;
            let AdmittedMessage {
                id,
                mut parsed,
                authorship,
                subscribers,
            } = admitted;
            let topic = parsed.topic.take();
            let mut draft = self.draft_of(Some(id), parsed, authorship, message);
            let Some(topic) = topic else {
                sent.push(draft);
                continue;
            };
            draft.reply_with = Some(labels::of_topic(&topic));
            sent.push(draft.clone());
            sent.extend(
                subscribers
                    .into_iter()
                    .map(|agent| draft.for_subscriber(&topic, agent)),
            );
        }
        Ok(Reaction {
            sent,
            writes: reaction.writes,
            timers: triggers.timers,
            subscriptions: triggers.subscriptions,
        })
    }

    /// Parses and checks a message from the program.
    pub(super) fn parse(&self, message: &Outgoing) -> Result<Parsed, AgentError> {
        let bytes_max = self.node.gateway.limits().message_bytes_max;
        Parsed::of(message, &self.address.tenant, bytes_max)
    }

    pub(super) fn draft_of(
        &self,
        id: Option<MessageId>,
        parsed: Parsed,
        authority: Authorship,
        message: Outgoing,
    ) -> NewMessage {
        let Parsed {
            receiver,
            conversation,
            protocol,
            delivery,
            ..
        } = parsed;
        NewMessage {
            id,
            sender: Principal::Agent(self.address.clone()),
            performative: performative_of(message.performative),
            receiver,
            conversation,
            protocol,
            reply_with: message.reply_with.map(Into::into),
            in_reply_to: message.in_reply_to.map(Into::into),
            reply_by: message
                .reply_by
                .map(|named| reply_by_at(named, self.now_ms())),
            content_type: message.content_type.into(),
            content: message.content.into(),
            delivery,
            trace: None,
            authority,
            is_signed: false,
        }
    }
}

fn refused(refusal: Refusal) -> AgentError {
    let text = refusal.to_string();
    match refusal {
        Refusal::Denied(_)
        | Refusal::DeniedRemotely(_)
        | Refusal::NotAccepted { .. }
        | Refusal::NoEntities(_)
        | Refusal::EntityLimit(_)
        | Refusal::Unsigned(_) => AgentError::Denied(text),
        Refusal::UnknownReceiver(_) => AgentError::NotFound(text),
        Refusal::TooLarge { .. } | Refusal::TooLargeForReceiver(_) => AgentError::Quota(text),
        Refusal::Stopped(_)
        | Refusal::Busy { .. }
        | Refusal::NotDurable(_)
        | Refusal::Draining
        | Refusal::NotKnownYet(_)
        | Refusal::Moved(_)
        | Refusal::NoLeader { .. }
        | Refusal::NotVerified { .. }
        | Refusal::KeyReused
        | Refusal::Forgotten
        | Refusal::Unreachable { .. } => AgentError::Failed(text),
    }
}
