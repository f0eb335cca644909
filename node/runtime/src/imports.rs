//! The imports of a program: the functions that it can call on its node. Implements the sandbox's `Host`.

use std::{
    fmt::Display,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use caxton_actors::{
    conversation::RESERVED,
    envelope::{self, reply_by_at},
    gateway::{Passage, Refusal},
    new_message::NewMessage,
    ports::{Ids as _, Ledger, ProgramFailure, Reaction, StartOrder, unix_ms},
};
use caxton_capabilities::{Address, AgentId, MessageId, Principal};
use caxton_sandbox::{self as sandbox, AgentError, Host, Level, Narrowing, Outgoing};

use crate::{
    authority::{AdmittedMessage, SenderAuthority},
    failures::{bounded, fault_of},
    host::ProgramHost,
    messages::{Parsed, invalid, performative_of},
    refusals::line_time,
};

/// The host of one instance.
pub(crate) struct AgentHost {
    agent: AgentId,
    address: Address,
    /// The ledger with its keys.
    ledger: Arc<dyn Ledger>,
    pub(crate) authority: SenderAuthority,
    node: ProgramHost,
    /// The failure of the node during the current message, if any.
    outage: Mutex<Option<String>>,
    /// Whether a `send` during the current message has failed because its receiver is stopped.
    has_met_stopped: AtomicBool,
}

impl Host for AgentHost {
    fn log(&self, level: Level, text: String) {
        let level = match level {
            Level::Debug => "debug",
            Level::Info => "info",
            Level::Warn => "warn",
            Level::Error => "error",
        };
        self.write_log(level, &text);
    }

    fn admit(&self, message: &Outgoing) -> Result<String, AgentError> {
        let id = self.node.environment.message();
        let parsed = self.parse(message)?;
        let me = Principal::Agent(self.address.clone());
        let delivery = parsed.delivery.unwrap_or(envelope::Delivery::AtLeastOnce);
        let authorship = self.authority.authorship(&parsed.receiver);
        let passage = Passage {
            sender: &me,
            receiver: &parsed.receiver,
            delivery,
            performative: performative_of(message.performative),
            bytes: message.content.len(),
            conversation: parsed
                .conversation
                .or_else(|| self.authority.conversation()),
            token: authorship.token.as_ref(),
            is_signed: false,
        };
        self.node.gateway.may_send(&passage).map_err(|refusal| {
            if self.node.gateway.is_caused_by_node(&passage, &refusal) {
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
        });
        Ok(id.to_string())
    }

    fn narrow(&self, limits: &Narrowing) -> Result<(), AgentError> {
        self.authority.narrow(limits)
    }

    fn delegate(&self, receiver: &str, limits: &Narrowing) -> Result<(), AgentError> {
        self.authority.delegate(receiver, limits)
    }

    fn act_for_sender(&self) -> Result<(), AgentError> {
        self.authority.act_for_sender()
    }

    fn find(&self, service: &str) -> Vec<String> {
        let found = self.node.gateway.find(&self.address.tenant, service);
        found.iter().map(ToString::to_string).collect()
    }

    fn kv_get(&self, key: &str) -> Result<Option<Vec<u8>>, AgentError> {
        refuse_reserved(key)?;
        let value = self.ledger.kv_get(self.agent, key);
        value.map_err(|error| self.failed(&error))
    }

    fn kv_keys(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, AgentError> {
        refuse_reserved(prefix)?;
        // The runtime's own keys sort before all others except those that start with U+0000.
        let own = format!("{RESERVED}\u{10ffff}");
        let after = after.filter(|after| **after > *own).unwrap_or(&own);
        let keys = self.ledger.kv_keys(self.agent, prefix, Some(after), limit);
        keys.map_err(|error| self.failed(&error))
    }

    fn secret(&self, name: &str) -> Result<Vec<u8>, AgentError> {
        Err(AgentError::Denied(format!(
            "secret `{name}`: this node has no secrets for programs"
        )))
    }

    fn tool(&self, name: &str, _arguments: &str) -> Result<String, AgentError> {
        Err(AgentError::Denied(format!(
            "tool `{name}`: this node has no tools"
        )))
    }
}

impl AgentHost {
    pub(crate) fn new(order: &StartOrder, node: ProgramHost) -> Self {
        let address = order.address.clone();
        Self {
            agent: order.agent,
            ledger: Arc::clone(order.home.ledger()),
            authority: SenderAuthority::new(
                address.clone(),
                node.gateway.clone(),
                Arc::clone(&node.environment),
            ),
            address,
            node,
            outage: Mutex::default(),
            has_met_stopped: AtomicBool::new(false),
        }
    }

    /// Records a failure of the node, so that the current message has no effect and a durable one is handled again.
    fn failed(&self, error: &dyn Display) -> AgentError {
        let mut outage = self.outage.lock().unwrap_or_else(PoisonError::into_inner);
        *outage = Some(error.to_string());
        AgentError::Failed(error.to_string())
    }

    pub(crate) fn take_outage(&self) -> Option<String> {
        let mut outage = self.outage.lock().unwrap_or_else(PoisonError::into_inner);
        outage.take()
    }

    pub(crate) fn take_met_stopped(&self) -> bool {
        self.has_met_stopped.swap(false, Ordering::Relaxed)
    }

    fn write_log(&self, level: &str, text: &str) {
        let at = line_time(&*self.node.environment);
        let message = self.authority.handled();
        self.node.logs.write(self.agent, message, at, level, text);
    }

    /// Writes a fault to the agent's log, so that its author sees why a message failed.
    pub(crate) fn note(&self, fault: &sandbox::Fault) {
        match fault {
            sandbox::Fault::Agent(error) => {
                self.write_log("node", &format!("{fault}: {}", bounded(error.text())));
            }
            other => self.write_log("node", &other.to_string()),
        }
    }

    pub(crate) fn reaction_of(
        &self,
        reaction: sandbox::Reaction,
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
            sent.push(self.draft_of(admitted, message));
        }
        Ok(Reaction {
            sent,
            writes: reaction.writes,
        })
    }

    /// Parses and checks a message from the program.
    fn parse(&self, message: &Outgoing) -> Result<Parsed, AgentError> {
        let bytes_max = self.node.gateway.limits().message_bytes_max;
        Parsed::of(message, &self.address.tenant, bytes_max)
    }

    fn draft_of(&self, admitted: AdmittedMessage, message: Outgoing) -> NewMessage {
        let Parsed {
            receiver,
            conversation,
            protocol,
            delivery,
        } = admitted.parsed;
        NewMessage {
            id: Some(admitted.id),
            sender: Principal::Agent(self.address.clone()),
            performative: performative_of(message.performative),
            receiver,
            conversation,
            protocol,
            reply_with: message.reply_with.map(Into::into),
            in_reply_to: message.in_reply_to.map(Into::into),
            reply_by: message
                .reply_by
                .map(|named| reply_by_at(named, unix_ms(self.node.environment.now()))),
            content_type: message.content_type.into(),
            content: message.content.into(),
            delivery,
            trace: None,
            authority: admitted.authorship,
            is_signed: false,
        }
    }
}

fn refuse_reserved(key: &str) -> Result<(), AgentError> {
    if key.starts_with(RESERVED) {
        return Err(invalid(
            "keys that start with U+0001 are reserved for the runtime",
        ));
    }
    Ok(())
}

fn refused(refusal: Refusal) -> AgentError {
    let text = refusal.to_string();
    match refusal {
        Refusal::Denied(_) | Refusal::DeniedRemotely(_) | Refusal::NotAccepted { .. } => {
            AgentError::Denied(text)
        }
        Refusal::UnknownReceiver(_) => AgentError::NotFound(text),
        Refusal::TooLarge { .. } => AgentError::Quota(text),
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
