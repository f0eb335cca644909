//! The kinds of tasks that a reaction can start.

use std::time::Duration;

use caxton_actors::{
    agent::{CallRequest, Halted, Run, TaskKind},
    envelope::{Budget, Delivery, Spending},
    new_message::NewMessage,
    ports::unix_ms,
};
use caxton_capabilities::Digest;
use caxton_egress::{CallFailure, FailureKind};
use caxton_sandbox::{CallError, ExternalCall, ExternalEvent};
use tokio::sync::{mpsc, oneshot};

use super::{
    call::{Caller, Position, with_retries},
    libraries::{self, library_request},
    stored::request_of,
};
use crate::messages::{error_of, message_of};

pub(crate) enum Work {
    External(ExternalCall),
    /// With its share of the budget, if that is limited.
    Ask(Box<NewMessage>, Option<oneshot::Receiver<Box<Budget>>>),
    /// Only the approval of a message, which leaves with its reaction.
    Send(Box<NewMessage>),
    /// Until this time, in milliseconds since the Unix epoch.
    Sleep(u64),
    Promise(String),
}

fn halted(_: Halted) -> CallFailure {
    FailureKind::Failed.because("the attempt has ended")
}

impl Work {
    /// Its request in a journal; `None` if it is never stored.
    pub(super) fn request(&self, caller: &Caller) -> Option<CallRequest> {
        let named = |target: String| CallRequest {
            digest: Digest::of(target.as_bytes()).0,
            target,
        };
        Some(match self {
            Self::External(call) => return request_of(call, &caller.masker()),
            Self::Ask(message, _) => CallRequest::of_message("ask", &caller.handled, message),
            Self::Send(message) => CallRequest::of_message("send", &caller.handled, message),
            Self::Sleep(_) => named("sleep".to_owned()),
            Self::Promise(name) => named(format!("promise {name}")),
        })
    }

    pub(super) fn kind(&self, run: &Run, position: Position) -> TaskKind {
        match self {
            Self::Sleep(due_ms) => TaskKind::Sleep(*due_ms),
            Self::Promise(name) => TaskKind::Promise(name.clone()),
            Self::Ask(request, _) => run.kind_of_request(request, position.number),
            Self::External(_) | Self::Send(_) => TaskKind::Call,
        }
    }

    /// Performs it, and sends its events.
    pub(super) async fn perform(
        self,
        caller: &Caller,
        position: Position,
        events: mpsc::Sender<ExternalEvent>,
    ) {
        let last = match caller
            .node
            .gateway
            .until_stored(&caller.address, caller.handled.id)
            .await
        {
            Ok(()) => self
                .last_event(caller, position, &events)
                .await
                .map_err(|failure| CallError::new(failure.kind.as_str(), failure.reason)),
            Err(error) => Err(CallError::new(
                "stopped",
                format!("the reaction has no effect: {error}"),
            )),
        };
        let _ended = events
            .send(last.unwrap_or_else(ExternalEvent::Failed))
            .await;
    }

    async fn last_event(
        self,
        caller: &Caller,
        position: Position,
        events: &mpsc::Sender<ExternalEvent>,
    ) -> Result<ExternalEvent, CallFailure> {
        match (self, &caller.task) {
            (Self::External(ExternalCall::Part(content_type, content)), _) => {
                return caller.send_part(content_type, content).await;
            }
            (Self::External(request), _) if library_request(&request).is_some() => {
                return Box::pin(libraries::respond(caller, position, request, events)).await;
            }
            (Self::External(request), _) => {
                return with_retries(caller, position, request, events).await;
            }
            (Self::Ask(mut message, share), _) => {
                match (
                    Box::pin(caller.approve_message(&message)).await,
                    &caller.task,
                ) {
                    (Err(refusal), _) => {
                        drop(share);
                        caller.charge.set(Spending::default());
                        return Err(refusal);
                    }
                    // A durable request is sent only once in any case.
                    (Ok(true), Some(task)) if message.delivery == Some(Delivery::AtMostOnce) => {
                        task.use_approval()
                    }
                    (Ok(_), _) => {}
                }
                if let Some(share) = share {
                    message.authority.budget =
                        Some(share.await.map_err(|_dropped| halted(Halted))?);
                }
                return Box::pin(caller.ask(*message, position)).await;
            }
            (Self::Promise(name), task) => {
                let value = task
                    .as_ref()
                    .ok_or(Halted)
                    .map_err(halted)?
                    .promise(&name)
                    .await;
                return value.map(ExternalEvent::Resolved).map_err(halted);
            }
            (Self::Send(message), _) => {
                Box::pin(caller.approve_message(&message)).await.map(drop)?
            }
            (Self::Sleep(due_ms), Some(task)) => task.sleep(due_ms).await,
            (Self::Sleep(due_ms), None) => tokio::time::sleep(caller.time_until(due_ms)).await,
        }
        Ok(ExternalEvent::End)
    }
}

impl Caller {
    /// At most the limit `wait`.
    fn time_until(&self, due_ms: u64) -> Duration {
        Duration::from_millis(due_ms.saturating_sub(unix_ms(self.node.environment.now())))
            .min(self.limits.wait)
    }

    async fn ask(
        &self,
        request: NewMessage,
        position: Position,
    ) -> Result<ExternalEvent, CallFailure> {
        let result = match &self.task {
            Some(task) => task
                .ask(request, position.number, self.limits.wait)
                .await
                .map_err(halted)?,
            None => {
                let timeout = self.time_until(request.reply_by.unwrap_or(u64::MAX));
                self.node
                    .gateway
                    .call_as_task(&self.address, &self.handled, request, timeout)
                    .await
                    .map_err(|fault| {
                        self.effects.note_outage(None, fault.reason);
                        halted(Halted)
                    })?
            }
        };
        self.charge.settle_share(&result);
        let reply = match result {
            Ok(reply) => reply,
            Err(failure) => return Ok(ExternalEvent::Failed(error_of(failure))),
        };
        if let Err(reason) = self.node.external.audit_read(&reply).await {
            self.effects.note_outage(self.run.as_deref(), reason);
            return Err(halted(Halted));
        }
        Ok(ExternalEvent::Reply(Box::new(message_of(&reply))))
    }
}
