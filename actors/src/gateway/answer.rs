//! Answers of the runtime: to senders of messages that fail, and to agents whose awaited answer is overdue.

use std::sync::Arc;

use caxton_capabilities::{
    MessageId, Permit, PolicyAction, PolicyContext, PolicyRequest, PolicyResource, Principal,
    ResourceId,
};
use tokio::time::Instant;

use super::{
    core::{Route, RouteRequest},
    handle::Gateway,
    port::AgentPort,
};
use crate::{
    agent::{AgentMessage, Job},
    conversation::Overdue,
    entities::Activation,
    envelope::{Delivery, Envelope, Performative, Step, TraceParent},
    labels,
    new_message::NewMessage,
    ports::{ProgramFailure, RefusedMessage},
};

/// An answer of the runtime to `asked`.
fn answer_of_node(
    asked: &Envelope,
    id: MessageId,
    performative: Performative,
    kind: &'static str,
    reason: &str,
) -> Envelope {
    Envelope {
        content: answer_content(kind, reason, &asked.receiver)
            .into_bytes()
            .into(),
        ..empty_answer(asked, id, performative)
    }
}

fn empty_answer(asked: &Envelope, id: MessageId, performative: Performative) -> Envelope {
    Envelope {
        id,
        performative,
        sender: Principal::Node,
        receiver: asked.sender.clone(),
        conversation: asked.conversation,
        protocol: asked.protocol,
        reply_with: None,
        in_reply_to: Some(asked.label()),
        reply_by: None,
        content_type: "application/json".into(),
        content: Arc::default(),
        delivery: Delivery::AtMostOnce,
        tokens: Vec::new(),
        behalf: Vec::new(),
        delegated_token: None,
        callers: Vec::new(),
        budget: None,
        trace: TraceParent {
            trace: asked.trace.trace,
            cause: Some(asked.id),
        },
    }
}

impl crate::ports::DeadLetter {
    /// The node's answer to this message. It is the same whenever it is made.
    #[must_use]
    pub fn failure(&self, kind: &'static str) -> Envelope {
        let asked = self.envelope.id.uuid().into_bytes();
        let random = asked.last_chunk().copied().unwrap_or_default();
        let id = uuid::Builder::from_unix_timestamp_millis(self.at_ms, &random);
        let id = MessageId::from_uuid(id.into_uuid());
        answer_of_node(
            &self.envelope,
            id,
            Performative::Failure,
            kind,
            &self.reason,
        )
    }
}

impl Gateway {
    /// Sends the runtime's answer to `asked`, if its sender may wait for one.
    pub(crate) fn answer_for(
        &self,
        asked: &Envelope,
        performative: Performative,
        kind: &'static str,
        reason: &str,
    ) {
        if let Some(answer) = self.runtime_answer(asked, performative, kind, reason) {
            self.deliver_answer(&answer, asked.id);
        }
    }

    /// Withdraws the parts that earlier attempts of `asked` have sent to clients. The reset takes the way of those parts, so it arrives
    /// between them and the next ones. It has no content, and is neither traced nor shown to observers.
    pub(crate) fn withdraw_parts(&self, asked: &Envelope) {
        let Principal::Operator(operator) = &asked.sender else {
            return;
        };
        let id = self.0.parts.ids.message();
        let reset = Arc::new(Envelope {
            reply_with: Some(labels::RESET.into()),
            ..empty_answer(asked, id, Performative::Agree)
        });
        let is_answered = self.0.waiting.answer(operator, &reset);
        self.answer_remotely(operator, &reset, Some(asked.id), is_answered);
    }

    /// Logs and counts a message that was refused after its reaction had ended, if an agent of this node sent it.
    pub(crate) fn report_to_sender(
        &self,
        envelope: &Arc<Envelope>,
        kind: &'static str,
        reason: &str,
    ) {
        let sender = envelope.sender.as_agent();
        let Some(port) = sender.and_then(|sender| self.0.routes.get(sender)) else {
            return;
        };
        port.status.note_refused(envelope, kind, reason);
        let refused = RefusedMessage {
            envelope: Arc::clone(envelope),
            kind,
            reason: reason.to_owned(),
        };
        self.0.parts.refusals.refused(port.agent_id(), &[refused]);
    }

    /// The runtime's answer to `asked`; `None` if its sender waits for none.
    ///
    /// The answer is never answered itself, so that two failing agents cannot keep each other busy.
    pub(super) fn runtime_answer(
        &self,
        asked: &Envelope,
        performative: Performative,
        kind: &'static str,
        reason: &str,
    ) -> Option<Arc<Envelope>> {
        use Performative as P;
        let last_words = matches!(
            asked.performative,
            P::Failure | P::Refuse | P::NotUnderstood
        );
        // A publisher does not know its subscribers.
        if last_words || matches!(asked.sender, Principal::Node) || asked.topic().is_some() {
            return None;
        }
        let id = self.0.parts.ids.message();
        Some(Arc::new(answer_of_node(
            asked,
            id,
            performative,
            kind,
            reason,
        )))
    }

    /// The reason of a program's fault, for the sender of the message. It can name the program's functions: only agents of
    /// its tenant and operators who may read its log receive it. Others receive the kind of the fault.
    pub(crate) fn reason_for_sender(
        &self,
        port: &AgentPort,
        sender: &Principal,
        fault: &ProgramFailure,
    ) -> String {
        if self.may_read_faults(port, sender) {
            self.disclosed_reason(&port.address, sender, fault)
        } else {
            format!("the agent failed: {}", fault.kind)
        }
    }

    fn may_read_faults(&self, port: &AgentPort, sender: &Principal) -> bool {
        let trust = self.0.parts.trust.now();
        match sender {
            Principal::Agent(address) => address.tenant == port.address.tenant,
            Principal::Operator(_) => {
                let (class, now) = (trust.snapshot().class(&port.address), self.now());
                let owner = match &port.owner {
                    Principal::Operator(name) => Some(name.clone()),
                    Principal::Agent(_) | Principal::Node => None,
                };
                let request = PolicyRequest {
                    principal: trust.snapshot().principal(sender),
                    action: PolicyAction::Logs,
                    resource: PolicyResource {
                        owner,
                        ..PolicyResource::new(ResourceId::Agent(port.address.clone()))
                    },
                    context: PolicyContext {
                        classification: class.map(|class| class.holds.as_str().into()),
                        ..PolicyContext::at(now)
                    },
                };
                trust.decide(&request, now).is_ok()
            }
            Principal::Node => true,
        }
    }

    /// Delivers an answer of the runtime. If the receiver's mailbox is full, the answer is only recorded.
    pub(super) fn deliver_answer(&self, envelope: &Arc<Envelope>, asked: MessageId) {
        let now = self.now();
        let authorized = self.route(&RouteRequest::of(envelope), now);
        let Ok((permit, to)) = authorized else { return };
        self.record_accepted(envelope, &permit, now);
        match to {
            Route::Runtime => {}
            Route::Edge(name) => {
                let is_answered = self.0.waiting.answer(&name, envelope);
                if is_answered {
                    self.record(envelope, Step::Answered);
                }
                self.answer_remotely(&name, envelope, Some(asked), is_answered);
            }
            Route::Channel { .. } => self.answer_agent(envelope, asked),
            Route::Local(_)
                if (self.caller_of(envelope))
                    .is_some_and(|port| port.awaiting.offer(envelope, false)) => {}
            Route::Local(port) => {
                let job = Job::new(Arc::clone(envelope), None, None, Instant::now());
                // An answer is a message for the program: it is counted, and uses the reserve only in a full mailbox.
                let send = |port: &Arc<AgentPort>| {
                    let sent = port.mailbox.try_send(AgentMessage::Deliver(Box::new(job)));
                    sent.or_else(|full| port.mailbox.try_send_control(full.into_message()))
                        .is_ok()
                };
                let is_sent = match envelope.entity() {
                    Some(id) => port
                        .with_entity(id, Activation::Message, send)
                        .unwrap_or(false),
                    None => send(&port),
                };
                if !is_sent {
                    let reason = "the sender's mailbox is full".to_owned();
                    self.record(
                        envelope,
                        Step::Refused {
                            kind: "busy",
                            reason,
                        },
                    );
                }
            }
        }
    }

    /// The permit for a message of the node to an agent; `None` if nothing may be sent to it now.
    pub(crate) fn permit_of_node(&self, port: &AgentPort) -> Option<Permit> {
        let routed = self.route(&RouteRequest::of(&self.message_of_node(port)), self.now());
        routed.ok().map(|(permit, _)| permit)
    }

    /// An empty durable `inform` of the node, in a new conversation and trace.
    pub(crate) fn message_of_node(&self, port: &AgentPort) -> Envelope {
        let receiver = Principal::Agent(port.address.clone());
        let message = NewMessage {
            delivery: Some(Delivery::AtLeastOnce),
            ..NewMessage::new(
                Principal::Node,
                receiver,
                Performative::Inform,
                Arc::default(),
            )
        };
        self.stamped(message, self.now())
    }

    /// The `failure` that reports an overdue answer. The agent's own actor delivers it, so it needs no mailbox slot.
    /// `None` if policies do not permit it.
    pub(crate) fn no_reply(&self, port: &AgentPort, overdue: &Overdue) -> Option<Arc<Envelope>> {
        let reason = "no answer arrived by the reply-by of the message";
        let (sender, receiver) = (Principal::Node, Principal::Agent(port.address.clone()));
        let route_request = RouteRequest {
            sender: &sender,
            receiver: &receiver,
            delivery: Delivery::AtLeastOnce,
            performative: Performative::Failure,
            bytes: 0,
            conversation: Some(overdue.conversation),
            token: None,
            is_signed: false,
            answers_call: false,
            is_reply: false,
        };
        let now = self.now();
        let (permit, _) = self.route(&route_request, now).ok()?;
        let envelope = Arc::new(Envelope {
            id: self.parts().ids.message(),
            performative: Performative::Failure,
            sender,
            receiver,
            conversation: overdue.conversation,
            protocol: Some(overdue.protocol),
            reply_with: None,
            in_reply_to: Some(Arc::clone(&overdue.label)),
            reply_by: None,
            content_type: "application/json".into(),
            content: answer_content("no-reply", reason, &overdue.peer)
                .into_bytes()
                .into(),
            // The stored conversation makes it durable, and what the agent sends then inherits this.
            delivery: if overdue.awaited.is_durable {
                Delivery::AtLeastOnce
            } else {
                Delivery::AtMostOnce
            },
            tokens: Vec::new(),
            behalf: Vec::new(),
            delegated_token: None,
            callers: Vec::new(),
            budget: None,
            trace: TraceParent {
                trace: overdue.awaited.trace,
                cause: Some(overdue.awaited.message),
            },
        });
        self.record_accepted(&envelope, &permit, now);
        Some(envelope)
    }
}

/// `{"error":…,"reason":…,"receiver":…}`, escaped according to RFC 8259.
fn answer_content(kind: &str, reason: &str, receiver: &Principal) -> String {
    let [reason, receiver] =
        [reason.to_owned(), receiver.to_string()].map(serde_json::Value::String);
    format!(r#"{{"error":"{kind}","reason":{reason},"receiver":{receiver}}}"#)
}
