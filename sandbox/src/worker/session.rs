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
use crate::link::FOUND_MAX;
use crate::log_budget::{LineDecision, LogBudget, one_line};
use crate::{
    AgentError, CallError, ExternalEvent, Fault, Host, Limits, Message, Outgoing, Reaction, clock,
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
        }
    }

    /// Appends the frame with the result of a call.
    pub(super) fn serve(&mut self, call: Call, out: &mut Vec<u8>) {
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
            Call::Find(service) => {
                let mut found = host.find(&service);
                found.sort_unstable();
                found.truncate(FOUND_MAX);
                reply(&Ok(found), out);
            }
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
            let timeout = this.draft.begin_call(&this.limits, &request);
            let timeout = timeout.map_err(|error| Fault::WorkerLost {
                detail: error.reason,
            })?;
            this.host.ask(request, timeout)
        };
        let reply = reply.await;
        Ok(ReactionDraft::check_reply(&lock(session).limits, reply))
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
            this.waits = this.waits.saturating_add(1);
            Over::calls(this.waits, &this.limits)?;
            this.host.external_event(calls, timeout)
        };
        let event = event.await;
        if matches!(event, Some((_, ExternalEvent::Text(_)))) {
            let this = &mut *lock(session);
            for count in [&mut this.waits, &mut this.calls] {
                *count = count.saturating_sub(crate::external::CALLS_OF_PIECE);
            }
        }
        Ok(event)
    }

    /// Ends a reaction, or a start, with the result that the worker reports.
    pub(super) fn conclude(&mut self, result: Result<Effects, Fault>) -> Result<Reaction, Fault> {
        let mut draft = std::mem::take(&mut self.draft);
        (self.calls, self.waits) = (0, 0);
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
