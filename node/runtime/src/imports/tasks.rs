//! Starts the calls and tasks of a program, and holds the messages of its reaction that need an approval.

use std::{sync::Arc, time::Duration};

use caxton_actors::{
    agent::{CallRequest, HEALTH_CONTENT_TYPE},
    envelope::{Delivery, Envelope, Performative, reply_by_at},
    new_message::NewMessage,
    ports::{ProgramFailure, Reaction},
    runs::CANCELLED,
};
use caxton_capabilities::Principal;
use caxton_sandbox::{
    AgentError, AwaitedReply, CallError, Due, ExternalEvent, Host as _, Outgoing, Task,
};
use futures_util::future::OptionFuture;

use super::AgentHost;
use crate::{
    external::{Caller, OpenCalls, RunBudget, Work, terms_for_message},
    messages::{invalid, message_of},
};

const NEEDS_RUN: &str =
    "needs a run: deploy the agent with a journal, and send its message at-least-once";

/// The reaction to the health message of a trial has no effect. A timer can have the same sender and content type.
pub(crate) fn is_trial(handled: &Envelope) -> bool {
    handled.sender == Principal::Node
        && handled.performative == Performative::Query
        && &*handled.content_type == HEALTH_CONTENT_TYPE
}

impl AgentHost {
    fn budget(&self, handled: &Envelope) -> Arc<RunBudget> {
        Arc::clone(self.effects().budget.get_or_insert_with(|| {
            Arc::new(RunBudget::new(&self.limits, self.shared_limits, handled))
        }))
    }

    pub(super) fn begin(&self, work: Work) -> Result<u32, AgentError> {
        self.refuse_on_copy()?;
        let handled = self
            .authority
            .envelope()
            .filter(|handled| !is_trial(handled));
        let handled = handled.ok_or_else(|| invalid("only a reaction can make external calls"))?;
        let budget = self.budget(&handled);
        let caller = Caller {
            node: self.node.clone(),
            id: self.agent,
            address: self.address.clone(),
            partition: self.partition,
            token: self.authority.token(),
            handled,
            limits: Arc::clone(&self.limits),
            effects: Arc::clone(&self.noted),
            run: self.run.clone(),
            is_remote: self.is_remote,
            task: None,
            charge: budget.charge(),
            has_responded: false.into(),
        };
        self.requests.call_out();
        self.effects()
            .external
            .get_or_insert_default()
            .begin(caller, work, budget.is_shared())
    }

    /// The time from which a deadline counts, which is the same in each attempt of a run.
    fn start_ms(&self) -> u64 {
        const NS_PER_MS: u64 = 1_000_000;
        let now_ms = self.now_ms();
        self.run.as_ref().map_or(now_ms, |run| {
            run.wall_clock(now_ms.saturating_mul(NS_PER_MS)) / NS_PER_MS
        })
    }

    fn request_start_ms(&self) -> u64 {
        let read_ms = self.start_ms();
        self.run
            .as_ref()
            .map_or(read_ms, |run| run.request_start_ms(read_ms))
    }

    fn request_of(&self, request: Outgoing) -> Result<NewMessage, AgentError> {
        let parsed = self.parse(&request)?;
        if parsed.topic.is_some() {
            return Err(invalid("a topic cannot be asked"));
        }
        let (authorship, reply_by) = (
            self.authority.authorship(&parsed.receiver),
            request
                .reply_by
                .map(|named| reply_by_at(named, self.request_start_ms())),
        );
        Ok(NewMessage {
            reply_by,
            ..self.draft_of(None, parsed, authorship, request)
        })
    }

    pub(super) fn work_of(&self, task: Task) -> Result<Work, AgentError> {
        match task {
            Task::Ask(request) => {
                let request = self.request_of(request)?;
                let is_repeated = self
                    .authority
                    .envelope()
                    .is_some_and(|handled| handled.delivery == Delivery::AtLeastOnce);
                if self.run.is_none()
                    && is_repeated
                    && request.delivery != Some(Delivery::AtMostOnce)
                {
                    return Err(invalid(
                        "the task of a durable request needs a journal: deploy the agent with one",
                    ));
                }
                Ok(Work::Ask(Box::new(request), None))
            }
            Task::Sleep(due) => {
                let now_ms = self.start_ms();
                let due_ms = match due {
                    Due::AfterMs(ms) => now_ms.saturating_add(ms),
                    Due::AtMs(ms) => ms,
                };
                if self.run.is_none()
                    && Duration::from_millis(due_ms.saturating_sub(now_ms)) > self.limits.wait
                {
                    return Err(invalid(&format!(
                        "a sleep beyond the limit `wait` {NEEDS_RUN}"
                    )));
                }
                Ok(Work::Sleep(due_ms))
            }
            Task::Promise(name) => {
                let run = self
                    .run
                    .as_ref()
                    .ok_or_else(|| invalid(&format!("a promise {NEEDS_RUN}")))?;
                let _halted = run.create_promise(
                    &name,
                    self.node.external.promise_prefix(),
                    self.node.environment.bytes(),
                );
                Ok(Work::Promise(name))
            }
        }
    }

    /// In a run a call is a task like all others. Otherwise the actor makes it, which saves two switches of tasks.
    pub(super) fn ask_and_wait(
        &self,
        request: Outgoing,
        timeout: Duration,
    ) -> Result<AwaitedReply, AgentError> {
        let handled = self
            .authority
            .envelope()
            .ok_or_else(|| invalid("only a reaction can call other agents"))?;
        let mut request = self.request_of(request)?;
        if self.run.is_some() {
            let event =
                self.external_event(vec![self.begin(Work::Ask(Box::new(request), None))?], None);
            return Ok(Box::pin(async move {
                match event.await {
                    Some((_, ExternalEvent::Reply(reply))) => Ok(*reply),
                    Some((_, ExternalEvent::Failed(error))) => Err(error),
                    _ => Err(CallError::new("stopped", "the reaction has ended")),
                }
            }));
        }
        if handled.sender != Principal::Node {
            self.refuse_on_copy()?;
        }
        if self.node.gateway.has_approval_rules()
            && terms_for_message(&self.node.external, &request).is_some()
        {
            return Err(AgentError::Denied(format!(
                "a request to `{}` needs an approval, which {NEEDS_RUN}",
                request.receiver
            )));
        }
        let charge = RunBudget::new(&self.limits, self.shared_limits, &handled)
            .is_shared()
            .then(|| self.budget(&handled).charge());
        request.authority.budget = charge.as_ref().map(|charge| charge.reserve_share(1));
        let left = request.reply_by.map_or(timeout, |by_ms| {
            Duration::from_millis(by_ms.saturating_sub(self.now_ms()))
        });
        let replied = self.requests.ask(request, left.min(timeout), charge);
        let (external, noted) = (Arc::clone(&self.node.external), Arc::clone(&self.noted));
        Ok(Box::pin(async move {
            let reply = replied.await?;
            if let Err(reason) = external.audit_read(&reply).await {
                noted.note_outage(None, reason);
                return Err(CallError::new("stopped", "the reaction has ended"));
            }
            Ok(message_of(&reply))
        }))
    }

    fn next_request(&self) -> Option<[u8; 32]> {
        self.run.as_ref()?.next_request()
    }

    /// Ends the calls that a program has left open at its return, if its run may still wait for the approval of a message.
    pub(crate) async fn close_calls(&self) {
        let closed = self
            .effects()
            .external
            .as_ref()
            .filter(|_| self.node.gateway.has_approval_rules())
            .map(OpenCalls::close);
        OptionFuture::from(closed).await;
    }

    /// Whether [`Self::approve_sent`] has anything to check.
    pub(crate) fn may_need_approval(&self, reaction: &Reaction) -> bool {
        reaction
            .sent
            .iter()
            .any(|message| message.receiver.as_agent().is_some())
            && (self.node.gateway.has_approval_rules() || self.next_request().is_some())
            && !self
                .authority
                .envelope()
                .is_some_and(|handled| is_trial(&handled))
    }

    /// Waits for the approvals that the messages of a reaction need. Without one of them it has no effect.
    pub(crate) async fn approve_sent(&self, reaction: &Reaction) -> Result<(), ProgramFailure> {
        for message in &reaction.sent {
            // Its rule may have been removed since.
            let was_held = self
                .next_request()
                .zip(self.authority.envelope())
                .is_some_and(|(next, handled)| {
                    next == CallRequest::of_message("send", &handled, message).digest
                });
            if !was_held && terms_for_message(&self.node.external, message).is_none() {
                continue;
            }
            let event = match self.begin(Work::Send(Box::new(message.clone()))) {
                Ok(task) => self
                    .external_event(vec![task], None)
                    .await
                    .map(|(_, event)| event),
                Err(error) => Some(ExternalEvent::Failed(error.into())),
            };
            self.take_effects();
            match event {
                Some(ExternalEvent::End) => {}
                Some(ExternalEvent::Failed(error)) => {
                    return Err(ProgramFailure::lasting(
                        if error.kind == CANCELLED {
                            CANCELLED
                        } else {
                            "denied"
                        },
                        error.reason,
                    ));
                }
                _ => {
                    return Err(ProgramFailure::unavailable(
                        "the reaction has ended".to_owned(),
                    ));
                }
            }
        }
        Ok(())
    }
}
