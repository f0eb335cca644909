//! The external calls of one reaction. Each runs in a task of its own, which ends when this is dropped.

use std::{
    collections::BTreeMap,
    future::{poll_fn, ready},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
    time::Duration,
};

use caxton_capabilities::Digest;
use caxton_sandbox::{AgentError, AwaitedEvent, CallError, ExternalCall, ExternalEvent};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::call::{Caller, Position, perform};

/// Open calls of one reaction, as `wit/agent.wit` states it.
const OPEN_MAX: usize = 16;

struct OpenCall {
    events: mpsc::Receiver<ExternalEvent>,
    _task: AbortOnDropHandle<()>,
}

type Calls = Arc<Mutex<BTreeMap<u32, OpenCall>>>;

#[derive(Default)]
pub(crate) struct OpenCalls {
    calls: Calls,
    /// Calls so far, without parts of the reply.
    counted: u32,
    /// The same for each target.
    counted_by_target: BTreeMap<Digest, u32>,
    issued: u32,
    /// Keeps the partition from being moved only for balance.
    partition_mark: Option<Arc<()>>,
}

fn lock(calls: &Calls) -> MutexGuard<'_, BTreeMap<u32, OpenCall>> {
    calls.lock().unwrap_or_else(PoisonError::into_inner)
}

impl OpenCalls {
    /// Starts a call, and returns its id.
    pub(crate) fn begin(&mut self, caller: Caller, call: ExternalCall) -> Result<u32, AgentError> {
        let mut calls = lock(&self.calls);
        if calls.len() >= OPEN_MAX {
            return Err(AgentError::Quota(format!(
                "a reaction has at most {OPEN_MAX} open requests and streams"
            )));
        }
        if !matches!(call, ExternalCall::Part(..)) {
            let max = caller.limits.external_calls;
            if u64::from(self.counted) >= max {
                return Err(AgentError::Quota(format!(
                    "the reaction has made {max} external calls, which is its limit `external_calls`"
                )));
            }
            self.counted += 1;
        }
        self.issued += 1;
        let target = target(&call);
        let number = self.counted_by_target.entry(target).or_default();
        *number += 1;
        let ((sender, events), position) = (
            mpsc::channel(1),
            Position {
                target,
                number: *number,
            },
        );
        let service = Arc::clone(&caller.node.external);
        if let Some(partition) = caller.partition {
            self.partition_mark
                .get_or_insert_with(|| service.mark_calling(partition));
        }
        // The large future is made by the task: this runs on the program's small stack.
        let task = async move { Box::pin(perform(caller, position, call, sender)).await };
        let task = AbortOnDropHandle::new(service.tasks.spawn_on(task, &service.runtime));
        calls.insert(
            self.issued,
            OpenCall {
                events,
                _task: task,
            },
        );
        Ok(self.issued)
    }

    pub(crate) fn end(&self, id: u32) {
        lock(&self.calls).remove(&id);
    }

    /// See [`Host::external_event`](caxton_sandbox::Host::external_event).
    pub(crate) fn event(&self, ids: Vec<u32>, timeout: Option<Duration>) -> AwaitedEvent {
        if ids.is_empty() {
            return Box::pin(ready(None));
        }
        // The future may outlive the reaction, and must not keep its calls.
        let calls = Arc::downgrade(&self.calls);
        let mut next = poll_fn(move |context| match calls.upgrade() {
            Some(calls) => next(&mut lock(&calls), &ids, context).map(Some),
            None => Poll::Ready(None),
        });
        Box::pin(async move {
            match timeout {
                None => next.await,
                Some(Duration::ZERO) => futures_util::FutureExt::now_or_never(&mut next).flatten(),
                Some(timeout) => tokio::time::timeout(timeout, next).await.ok().flatten(),
            }
        })
    }
}

/// Identifies what a call goes to. Queries and bodies are left out: they often contain a time, which differs in each attempt.
fn target(call: &ExternalCall) -> Digest {
    let text = match call {
        ExternalCall::Fetch(request) | ExternalCall::FetchStream(request) => {
            let url = request.url.split(['?', '#']).next().unwrap_or_default();
            format!("http {} {url}", request.method)
        }
        ExternalCall::Complete(prompt) | ExternalCall::CompleteStream(prompt) => {
            format!("model {}", prompt.model)
        }
        ExternalCall::Tool(name, _) => format!("tool {name}"),
        ExternalCall::ListTools | ExternalCall::Secret(_) | ExternalCall::Part(..) => String::new(),
    };
    Digest::of(text.as_bytes())
}

fn next(
    calls: &mut BTreeMap<u32, OpenCall>,
    ids: &[u32],
    context: &mut Context<'_>,
) -> Poll<(u32, ExternalEvent)> {
    for id in ids {
        let event = match calls.get_mut(id).map(|call| call.events.poll_recv(context)) {
            Some(Poll::Pending) => continue,
            Some(Poll::Ready(Some(event))) => event,
            Some(Poll::Ready(None)) => {
                ExternalEvent::Failed(CallError::new("failed", "the node has ended the call"))
            }
            None => ExternalEvent::Failed(CallError::new("invalid", "the stream has ended")),
        };
        if event.is_last() {
            calls.remove(id);
        }
        return Poll::Ready((*id, event));
    }
    Poll::Pending
}
