//! The node's side of one instance in a worker: answers its host calls, and collects the effects of its reaction.
//!
//! SECURITY: the worker has applied all limits, but may be compromised. So they are applied again here, and a message is sent as
//! it was when the host admitted it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::channel::lock;
use super::protocol::{Call, Effects};
use super::wire::{Wire, put_frame};
use crate::draft::{LIST_MAX, Over, ReactionDraft};
use crate::host::RANDOM_PART_BYTES;
use crate::log_budget::{LineDecision, LogBudget, one_line};
use crate::{
    AgentError, CallError, ExternalEvent, Fault, Host, Limits, Message, Outgoing, Reaction, clock,
    tasks,
};

/// The longest text of a fault: an exception has at most 2 KiB.
const FAULT_BYTES_MAX: usize = 4 << 10;
/// Lines per second that the sandbox itself adds to those of a program, beyond one report of dropped lines for each.
const OWN_LINES_PER_S: u64 = 1_000;

pub(super) struct Session {
    host: Arc<dyn Host>,
    limits: Arc<Limits>,
    draft: ReactionDraft,
    logs: LogBudget,
    /// Calls of the reaction that make the host remember something.
    calls: u32,
    /// Waits of the reaction for external calls.
    waits: u32,
    /// Whether the host has suspended the reaction. The worker may then only report its usage.
    is_suspended: bool,
}

impl Session {
    pub(super) fn new(host: Arc<dyn Host>, limits: Arc<Limits>) -> Self {
        let lines = 2 * limits.log_lines_per_s + OWN_LINES_PER_S;
        Self {
            host,
            limits,
            draft: ReactionDraft::default(),
            logs: LogBudget::new(lines, clock::now()),
            calls: 0,
            waits: 0,
            is_suspended: false,
        }
    }

    /// Appends the frame with the result of a call.
    pub(super) fn serve(&mut self, call: Call, out: &mut Vec<u8>) {
        if self.is_suspended && !matches!(call, Call::Log(..)) {
            return refuse(AgentError::Failed(Fault::Suspended.to_string()), out);
        }
        let host = &*self.host;
        if matches!(
            call,
            Call::Admit(_)
                | Call::Narrow(_)
                | Call::Delegate(..)
                | Call::SetTimer(_)
                | Call::CancelTimer(_)
                | Call::SetSubscribed(..)
                | Call::BeginExternal(_)
                | Call::BeginTask(_)
        ) {
            self.calls = self.calls.saturating_add(1);
            if let Err(over) = Over::calls(self.calls, &self.limits) {
                return refuse(over.into(), out);
            }
        }
        match call {
            Call::Log(level, text) => {
                if self.logs.line(clock::now()) != LineDecision::Drop {
                    host.log(level, one_line(&text, self.limits.log_line_bytes.max(64)));
                }
                reply(&Ok(()), out);
            }
            Call::Admit(message) => {
                let queued = self.draft.queue(&self.limits, host, message);
                reply(&queued.map_err(AgentError::from), out);
            }
            Call::Narrow(limits) => reply(&host.narrow(&limits), out),
            Call::Delegate(receiver, limits) => reply(&host.delegate(&receiver, &limits), out),
            Call::ActForSender => reply(&host.act_for_sender(), out),
            // One name in each line: a service can have more agents than a list of the protocol.
            Call::Find(service) => reply(&Ok(host.find(&service).join("\n")), out),
            Call::Get(key) => reply(&self.draft.get(&self.limits, host, &key), out),
            Call::Keys(prefix, after, limit) => {
                let keys = host.kv_keys(&prefix, after.as_deref(), limit.min(LIST_MAX));
                reply(&keys, out);
            }
            Call::Placeholder(name) => reply(&host.placeholder(&name), out),
            Call::BeginExternal(call) => {
                let checked = call.check(&self.limits);
                reply(&checked.and_then(|()| host.begin_external(call)), out);
            }
            Call::BeginTask(task) => {
                reply(
                    &tasks::begin(&mut self.draft, &self.limits, host, task),
                    out,
                );
            }
            Call::PromiseUrl(name) => reply(&tasks::promise_url(host, &name), out),
            Call::EndExternal(call) => {
                host.end_external(call);
                reply(&Ok(()), out);
            }
            Call::Time(clock, now_ns) => reply(&Ok(host.time(clock, now_ns)), out),
            Call::Random(length) => reply(&Ok(host.random(length.min(RANDOM_PART_BYTES))), out),
            Call::SetTimer(timer) => reply(&self.draft.set_timer(&self.limits, host, timer), out),
            Call::CancelTimer(name) => reply(&host.cancel_timer(&name), out),
            Call::Timers(prefix, after, limit) => {
                reply(
                    &host.timers(&prefix, after.as_deref(), limit.min(LIST_MAX)),
                    out,
                );
            }
            Call::SetSubscribed(topic, is_subscribed) => {
                reply(&host.set_subscribed(&topic, is_subscribed), out);
            }
        }
    }

    /// Calls another agent. The outer error ends the reaction: the worker should have refused the request itself.
    pub(super) async fn ask(
        session: &Mutex<Self>,
        request: Outgoing,
    ) -> Result<Result<Message, CallError>, Fault> {
        let reply = {
            let this = &mut *lock(session);
            this.check_not_suspended()?;
            let timeout = this.draft.begin_call(&this.limits, &request);
            let timeout = timeout.map_err(unchecked_by_worker)?;
            this.host.ask(request, timeout)
        };
        let reply = reply.await;
        let this = &mut *lock(session);
        this.is_suspended = reply.as_ref().is_err_and(CallError::is_suspension);
        Ok(ReactionDraft::check_reply(&this.limits, reply))
    }

    /// Waits for an event of external calls. An error ends the reaction: each wait is a host call, which the worker should have
    /// counted.
    pub(super) async fn event(
        session: &Mutex<Self>,
        calls: Vec<u32>,
        timeout: Option<Duration>,
    ) -> Result<Option<(u32, ExternalEvent)>, Fault> {
        let event = {
            let this = &mut *lock(session);
            this.check_not_suspended()?;
            tasks::check_awaited(&calls).map_err(unchecked_by_worker)?;
            this.waits = this.waits.saturating_add(1);
            Over::calls(this.waits, &this.limits)?;
            this.host.external_event(calls, timeout)
        };
        let Some((call, event)) = event.await else {
            return Ok(None);
        };
        let this = &mut *lock(session);
        this.is_suspended = event.is_suspension();
        if matches!(event, ExternalEvent::Text(_)) {
            for count in [&mut this.waits, &mut this.calls] {
                *count = count.saturating_sub(crate::external::CALLS_OF_PIECE);
            }
        }
        Ok(Some((call, event.checked(&this.limits))))
    }

    fn check_not_suspended(&self) -> Result<(), Fault> {
        if self.is_suspended {
            return Err(Fault::Suspended);
        }
        Ok(())
    }

    /// Ends a reaction, or a start, with the result that the worker reports.
    pub(super) fn conclude(&mut self, result: Result<Effects, Fault>) -> Result<Reaction, Fault> {
        let mut draft = std::mem::take(&mut self.draft);
        (self.calls, self.waits) = (0, 0);
        // SECURITY: only the host decides whether a reaction is suspended, and so repeated.
        if std::mem::take(&mut self.is_suspended) {
            return Err(Fault::Suspended);
        }
        if matches!(result, Err(Fault::Suspended)) {
            return Err(Fault::Stopped);
        }
        let Effects { returned, writes } = result?;
        for (key, value) in writes {
            let written = draft.write(&self.limits, key, value);
            written.map_err(Fault::Agent)?;
        }
        for message in returned {
            draft.add(&self.limits, &*self.host, message)?;
        }
        Ok(draft.finish())
    }
}

/// The fault for a wait that the worker should have refused itself.
fn unchecked_by_worker(error: CallError) -> Fault {
    Fault::WorkerLost {
        detail: error.reason,
    }
}

fn reply<T: Wire>(result: &Result<T, AgentError>, out: &mut Vec<u8>) {
    put_frame(result, out);
}

/// Appends the frame with an error, which is a result of every call.
pub(super) fn refuse(error: AgentError, out: &mut Vec<u8>) {
    reply::<()>(&Err(error), out);
}

/// A fault with texts that are fit for logs, and that does not blame the node.
pub(super) fn bounded(fault: Fault) -> Fault {
    let line = |text: String| one_line(&text, FAULT_BYTES_MAX);
    let lines = |text: String| text.chars().take(FAULT_BYTES_MAX).collect();
    match fault {
        Fault::Trap { code, exception } => Fault::Trap {
            code: line(code),
            exception: lines(exception),
        },
        Fault::Exit { status, exception } => Fault::Exit {
            status,
            exception: lines(exception),
        },
        Fault::Start { detail } => Fault::Start {
            detail: line(detail),
        },
        Fault::WorkerLost { .. } | Fault::NoWorker { .. } => Fault::Stopped,
        other => other,
    }
}
