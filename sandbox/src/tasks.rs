//! The interface `tasks`: calls, sleeps and promises that a program starts, and awaits later.
//!
//! The host has their state. The checks are free functions, because the node repeats them for a worker.

use wasmtime::Result;

use crate::bindings::tasks::{self, Event, Work};
use crate::bindings::{AgentError, CallError};
use crate::draft::ReactionDraft;
use crate::external::{ExternalCall, ExternalEvent};
use crate::host::{Host, Task};
use crate::limits::Limits;
use crate::state::State;

/// Tasks of one wait, as defined in `wit/agent.wit`.
const AWAITED_MAX: usize = 256;
const PROMISE_NAME_BYTES_MAX: usize = 64;

/// Checks, counts and starts a task.
pub(crate) fn begin(
    draft: &mut ReactionDraft,
    limits: &Limits,
    host: &dyn Host,
    task: Task,
) -> Result<u32, AgentError> {
    match &task {
        Task::Ask(request) => {
            draft.begin_call(limits, request)?;
        }
        Task::Sleep(_) => {}
        Task::Promise(name) => check_promise_name(name)?,
    }
    host.begin_task(task)
}

pub(crate) fn promise_url(host: &dyn Host, name: &str) -> Result<String, AgentError> {
    check_promise_name(name)?;
    host.promise_url(name)
}

fn check_promise_name(name: &str) -> Result<(), AgentError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    if (1..=PROMISE_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(AgentError::Invalid(format!(
        "the name of a promise has 1 to {PROMISE_NAME_BYTES_MAX} of `A-Z a-z 0-9 _ -`"
    )))
}

/// Checks the number of tasks of a wait. A wait for none would never end.
pub(crate) fn check_awaited(ids: &[u32]) -> Result<(), CallError> {
    if (1..=AWAITED_MAX).contains(&ids.len()) {
        return Ok(());
    }
    let reason = format!("a wait needs 1 to {AWAITED_MAX} tasks, not {}", ids.len());
    Err(CallError::new("invalid", reason))
}

impl State {
    fn begin_task(&mut self, task: Task) -> Result<u32, CallError> {
        begin(&mut self.draft, &self.limits, &*self.host, task).map_err(CallError::from)
    }
}

impl tasks::Host for State {
    fn start(&mut self, work: Work) -> Result<Result<u32, CallError>> {
        self.charge()?;
        Ok(match work {
            Work::Fetch(request) => self.begin_external(ExternalCall::Fetch(request)),
            Work::FetchStream(request) => self.begin_external(ExternalCall::FetchStream(request)),
            Work::Complete(prompt) => {
                let call = ExternalCall::Complete(prompt, self.prompt_options.take());
                self.begin_external(call)
            }
            Work::CompleteStream(prompt) => {
                let call = ExternalCall::CompleteStream(prompt, self.prompt_options.take());
                self.begin_external(call)
            }
            Work::CallTool((name, arguments)) => {
                self.begin_external(ExternalCall::Tool(name, arguments))
            }
            Work::Ask(request) => self.begin_task(Task::Ask(request)),
            Work::Sleep(due) => self.begin_task(Task::Sleep(due)),
            Work::Promise(name) => self.begin_task(Task::Promise(name)),
        })
    }

    async fn wait_any(&mut self, ids: Vec<u32>) -> Result<Result<(u32, Event), CallError>> {
        self.charge()?;
        if let Err(error) = check_awaited(&ids) {
            return Ok(Err(error));
        }
        let Some((id, event)) = self.external_event(ids, None).await? else {
            return Ok(Err(CallError::new("failed", "the reaction has ended")));
        };
        let event = match event {
            ExternalEvent::Reply(reply) => Event::Reply(*reply),
            ExternalEvent::Response(response) => Event::Response(response),
            ExternalEvent::Head(head) => Event::Head(head),
            ExternalEvent::Data(bytes) => Event::Data(bytes),
            ExternalEvent::Text(text) => Event::Text(text),
            ExternalEvent::Completion(completion) => Event::Completion(completion),
            ExternalEvent::Value(json) => Event::ToolResult(String::from_utf8(json)?),
            ExternalEvent::Resolved(value) => Event::Resolved(value),
            ExternalEvent::End => Event::End,
            other => Event::Failed(other.into_error()),
        };
        Ok(Ok((id, event)))
    }

    fn cancel(&mut self, id: u32) -> Result<()> {
        self.charge()?;
        self.host.end_external(id);
        Ok(())
    }

    fn promise_url(&mut self, name: String) -> Result<Result<String, CallError>> {
        self.charge()?;
        Ok(promise_url(&*self.host, &name).map_err(CallError::from))
    }
}
