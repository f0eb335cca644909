//! Messages that a remote agent sends outside a reaction, and the record of its session.
//!
//! A device can have many calls open, also while its agent handles a message. Their replies need no place in the mailbox.

use std::sync::Arc;

use caxton_capabilities::{CallFacts, Denied, Digest, Principal, Refusal as WhyDenied, Right};
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

use super::{Accepted, AgentPort, Gateway, Prepared, Refusal};
use crate::{
    agent::{AgentMessage, failure_in},
    envelope::{CALLERS_MAX, Envelope},
    labels,
    new_message::NewMessage,
    ports::{Acceptance, CallFailure, CallResult, LedgerError, Mark},
};

const SESSION: &str = "\u{1}session";

/// A call of a remote agent whose request was accepted. Dropping it ends the wait.
#[derive(Debug)]
pub struct OpenCall {
    port: Arc<AgentPort>,
    label: Arc<str>,
    reply: oneshot::Receiver<Arc<Envelope>>,
}

impl OpenCall {
    /// Waits for the reply, without a timeout.
    ///
    /// # Errors
    /// The node has answered for the receiver.
    pub async fn reply(mut self, gateway: &Gateway) -> CallResult {
        let reply = (&mut self.reply).await;
        let reply = reply
            .map_err(|_ended| CallFailure::new("interrupted", "the call has ended".to_owned()))?;
        gateway.record(&reply, crate::envelope::Step::Answered);
        if reply.sender == Principal::Node {
            return Err(failure_in(&reply));
        }
        Ok(reply)
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.port.awaiting.end_beside(&self.label);
    }
}

impl Gateway {
    /// Tells a remote agent and its entities that their device receives messages again.
    pub fn come_online(&self, agent: &AgentPort) {
        // The next incarnation reads the ledger by itself.
        let tell = |port: &AgentPort| drop(port.mailbox.send_unmetered(AgentMessage::Online));
        tell(agent);
        for shard in self.routes().shards_of(&agent.address) {
            for entity in shard.active_entity_ports() {
                tell(&entity);
            }
            // INVARIANT: afterwards, so that it finds an entity that has left memory meanwhile.
            shard.entities.request_search();
        }
    }

    /// Sends a message of a remote agent, with that agent's token. It joins the trace of `cause`.
    ///
    /// # Errors
    /// The message was refused and has no effect.
    pub async fn send_for(
        &self,
        from: &AgentPort,
        cause: Option<&Envelope>,
        message: NewMessage,
    ) -> Result<Accepted, Refusal> {
        let envelope = self.envelope_for(from, cause, message);
        if let Some(cause) = cause {
            self.require_right_unless_reply(cause, &envelope, None)?;
        }
        self.commit_for(from, envelope, false).await
    }

    /// Sends the request of a call. A durable one is handled also if the call ends first; its reply is then dropped.
    ///
    /// # Errors
    /// The request was refused, or its receiver waits for `cause`.
    pub async fn call_for(
        &self,
        from: &Arc<AgentPort>,
        cause: Option<&Envelope>,
        mut request: NewMessage,
    ) -> Result<OpenCall, CallFailure> {
        let Some(receiver) = request.receiver.as_agent() else {
            return Err(CallFailure::new(
                "invalid",
                format!("`{}` is not an agent", request.receiver),
            ));
        };
        let waiting = cause.into_iter().flat_map(|cause| &cause.callers);
        let callers: Vec<_> = waiting.chain([&from.address]).cloned().collect();
        if callers.contains(receiver) {
            return Err(CallFailure::new(
                "cycle",
                format!("`{receiver}` waits for this agent"),
            ));
        }
        if callers.len() > CALLERS_MAX {
            return Err(CallFailure::new(
                "too-deep",
                format!("at most {CALLERS_MAX} agents may wait in one chain of calls"),
            ));
        }
        let id = self.parts().ids.message();
        let label = labels::of_call(&from.address, id);
        (request.id, request.reply_with) = (Some(id), Some(Arc::clone(&label)));
        let call = OpenCall {
            reply: from
                .awaiting
                .begin_beside(Arc::clone(&label), request.receiver.clone()),
            port: Arc::clone(from),
            label,
        };
        let envelope = Envelope {
            callers,
            ..self.envelope_for(from, cause, request)
        };
        let sent = self.commit_for(from, envelope, true).await;
        sent.map(|_accepted| call)
            .map_err(|refusal| CallFailure::new(refusal.kind(), refusal.to_string()))
    }

    fn envelope_for(
        &self,
        from: &AgentPort,
        cause: Option<&Envelope>,
        message: NewMessage,
    ) -> Envelope {
        match cause {
            Some(cause) => self.envelope_of(from, cause, message, self.now()),
            None => {
                let sender = Principal::Agent(from.address.clone());
                self.stamped(NewMessage { sender, ..message }, self.now())
            }
        }
    }

    /// Denies a message that needs approval: a remote agent has no run that could wait for it.
    pub(crate) fn deny_held_message(
        &self,
        from: &AgentPort,
        envelope: &Envelope,
    ) -> Result<(), Refusal> {
        let Some(receiver) = envelope.receiver.as_agent() else {
            return Ok(());
        };
        let call = CallFacts::Message {
            receiver,
            performative: envelope.performative,
            content: &envelope.content,
        };
        let trust = self.parts().trust.latest();
        let Some(terms) = trust.approval_terms(&from.address, &envelope.behalf, call, self.now())
        else {
            return Ok(());
        };
        let denied = Denied {
            asked: Right::send(&envelope.receiver).to_string(),
            refusal: WhyDenied::NeedsApproval(terms.rules),
        };
        let (denials, trace) = (&self.parts().denials, Some(envelope.trace.trace));
        denials.denied(&envelope.sender, &envelope.receiver, trace, &denied);
        Err(Refusal::Denied(denied))
    }

    async fn commit_for(
        &self,
        from: &AgentPort,
        envelope: Envelope,
        is_awaited: bool,
    ) -> Result<Accepted, Refusal> {
        if self.is_draining() || from.home.is_closed() {
            return Err(Refusal::Draining);
        }
        self.deny_held_message(from, &envelope)?;
        let prepared = self.prepare(&from.home, envelope, None, false, self.now());
        let mut prepared: Prepared = prepared.map_err(|(_unsent, refusal)| refusal)?;
        prepared.is_awaited = is_awaited;
        let envelope = Arc::clone(&prepared.envelope);
        // As the request of a program's call: stored in the sender's own ledger, so that a former leader can store nothing.
        let acceptance = self.send_call(from, prepared, Default::default()).await?;
        let duplicate = acceptance.is_some_and(|acceptance| acceptance.duplicate);
        let first = duplicate.then(|| from.home.ledger().keyed_request(envelope.id));
        let (conversation, trace) = match first.transpose().map_err(Refusal::NotDurable)?.flatten()
        {
            None => (envelope.conversation, envelope.trace.trace),
            Some(first)
                if first.receiver == envelope.receiver
                    && first.content == Digest::of(&envelope.content) =>
            {
                (first.conversation, first.trace)
            }
            Some(_) => return Err(Refusal::KeyReused),
        };
        Ok(Accepted {
            id: envelope.id,
            conversation,
            trace,
            sequence: acceptance.map(|acceptance| acceptance.sequence),
            partition: acceptance.and(from.home.partition()),
            duplicate,
        })
    }
}

impl AgentPort {
    /// The record of the agent's open session.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn session(&self) -> Result<Option<Vec<u8>>, LedgerError> {
        self.home.ledger().kv_get(self.id, SESSION)
    }

    /// Replaces or deletes that record. Writes are applied in the order of the calls.
    pub fn store_session(
        &self,
        record: Option<Vec<u8>>,
    ) -> BoxFuture<'static, Result<Vec<Acceptance>, LedgerError>> {
        let settlement = self.settlement(Mark::None, [(SESSION.to_owned(), record)].into());
        self.home.ledger().settle(settlement)
    }
}
