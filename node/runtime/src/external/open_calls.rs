//! The external calls and other tasks of one reaction. Each runs in a task of its own, which ends when this is dropped.

use std::{
    collections::BTreeMap,
    future::{pending, poll_fn, ready},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::Poll,
    time::Duration,
};

use caxton_actors::{
    agent::{CallRequest, Run, WaitResult},
    envelope::Budget,
    runs::CANCELLED,
};
use caxton_capabilities::Digest;
use caxton_sandbox::{AgentError, AwaitedEvent, CallError, ExternalCall, ExternalEvent, SUSPENDED};
use futures_util::future::{OptionFuture, join_all};
use tokio::sync::oneshot;
use tokio_util::task::AbortOnDropHandle;

use super::{
    call::{Caller, Position},
    open_call::{OpenCall, next},
    run_budget::Charge,
    service::External,
    work::Work,
};

/// Open external calls of one reaction, and all its open tasks, as `wit/agent.wit` states them.
const OPEN_MAX: usize = 16;
const TASKS_MAX: usize = 256;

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
    /// Set by the first call. From then on the actor ends the attempt when it is halted.
    run: Option<Arc<Run>>,
    /// Requests to agents since the last wait, which divide the budget at the next one.
    unshared: Vec<(Arc<Charge>, oneshot::Sender<Box<Budget>>)>,
}

fn lock(calls: &Calls) -> MutexGuard<'_, BTreeMap<u32, OpenCall>> {
    calls.lock().unwrap_or_else(PoisonError::into_inner)
}

impl OpenCalls {
    /// Starts a call, and returns its id.
    pub(crate) fn begin(
        &mut self,
        caller: Caller,
        mut call: Work,
        has_budget: bool,
    ) -> Result<u32, AgentError> {
        let mut calls = lock(&self.calls);
        // A part is not refused because of the streams that it passes on.
        let is_request =
            matches!(&call, Work::External(call) if !matches!(call, ExternalCall::Part(..)));
        if is_request && calls.values().filter(|call| call.is_external).count() >= OPEN_MAX {
            return Err(AgentError::Quota(format!(
                "a reaction has at most {OPEN_MAX} open requests and streams"
            )));
        }
        if calls.len() >= TASKS_MAX {
            return Err(AgentError::Quota(format!(
                "a reaction has at most {TASKS_MAX} open tasks"
            )));
        }
        if let Work::Ask(_, share) = &mut call
            && has_budget
        {
            let (sender, receiver) = oneshot::channel();
            self.unshared.push((Arc::clone(&caller.charge), sender));
            *share = Some(receiver);
        }
        // Outside a run no other limit bounds the time of many sleeps.
        if is_request || (matches!(call, Work::Sleep(_)) && caller.run.is_none()) {
            let max = caller.limits.external_calls;
            if u64::from(self.counted) >= max {
                return Err(AgentError::Quota(format!(
                    "the reaction has made {max} external calls, which is its limit `external_calls`"
                )));
            }
            self.counted += 1;
        }
        self.issued += 1;
        let target = match &call {
            // The parallel calls of a device arrive in any order, and must not exchange their idempotency keys. A repeated reaction
            // reads its own earlier writes from a database, and may skip some: another write must not get the key of such a one.
            Work::External(external) if caller.is_remote || caller.calls_database(external) => {
                Digest(
                    call.request(&caller)
                        .map_or([0; 32], |request| request.digest),
                )
            }
            Work::External(call) => target(call),
            Work::Ask(request, _) => CallRequest::digest_of_call(&caller.handled, request),
            Work::Send(_) | Work::Sleep(_) | Work::Promise(_) => Digest([0; 32]),
        };
        let number = self.counted_by_target.entry(target).or_default();
        *number += 1;
        let position = Position {
            target,
            number: *number,
        };
        if let Some(partition) = caller.partition {
            self.partition_mark
                .get_or_insert_with(|| caller.node.external.mark_calling(partition));
        }
        self.run.clone_from(&caller.run);
        if let Ok(call) = OpenCall::start(caller, position, call) {
            calls.insert(self.issued, call);
        }
        Ok(self.issued)
    }

    pub(crate) fn end(&self, service: &External, id: u32) {
        let call = lock(&self.calls).remove(&id);
        if let Some(call) = call.as_ref().and_then(OpenCall::journaled) {
            service.tasks.spawn_on(call.close(), &service.runtime);
        }
    }

    /// Divides what is left of the budget among the new requests to agents. The reaction keeps a share if other tasks are open.
    fn share_budget(&mut self) {
        let shares =
            self.unshared.len() + usize::from(lock(&self.calls).len() > self.unshared.len());
        // Requests that have ended take part, so that the others get the same shares as in the attempt that has sent them.
        let spent: Vec<_> = self
            .unshared
            .iter()
            .map(|(charge, _)| charge.take())
            .collect();
        let reserved: Vec<_> = self
            .unshared
            .iter()
            .enumerate()
            .map(|(given, (charge, _))| charge.reserve_share((shares - given) as u64))
            .collect();
        for (((charge, receiver), share), spent) in self.unshared.drain(..).zip(reserved).zip(spent)
        {
            if receiver.send(share).is_err() {
                charge.set(spent);
            }
        }
    }

    /// Ends all calls, so that no later attempt makes them. The future commits this.
    pub(crate) fn close(&self) -> impl Future<Output = ()> + use<> {
        let calls = std::mem::take(&mut *lock(&self.calls));
        let commits: Vec<_> = calls
            .values()
            .filter_map(|call| Some(call.journaled()?.close()))
            .collect();
        async move {
            join_all(commits).await;
        }
    }

    /// See [`Host::external_event`](caxton_sandbox::Host::external_event).
    pub(crate) fn event(
        &mut self,
        service: &External,
        mut ids: Vec<u32>,
        mut timeout: Option<Duration>,
    ) -> AwaitedEvent {
        self.share_budget();
        let Some(run) = self.run.clone() else {
            return self.first_event(ids, timeout);
        };
        let numbers: BTreeMap<u32, u32> = {
            let calls = lock(&self.calls);
            // Its failure does not depend on the other calls, so the journal need not have it.
            if let Some(ended) = ids.iter().find(|id| !calls.contains_key(id)) {
                ids = vec![*ended];
            }
            ids.iter()
                .filter_map(|id| Some((*id, calls.get(id)?.journaled()?.number())))
                .collect()
        };
        let awaited: Vec<u32> = numbers.values().copied().collect();
        let result = (!awaited.is_empty()).then(|| run.wait(&awaited, timeout.is_some()));
        if let Some(Ok(WaitResult::Known(ready))) = result {
            ids.retain(|id| ready.is_some() && numbers.get(id) == ready.as_ref());
            timeout = None;
        }
        let is_open = matches!(result, Some(Ok(WaitResult::Open)));
        // In a task, because it commits.
        let suspended = (is_open && timeout.is_none()).then(|| {
            let run = Arc::clone(&run);
            AbortOnDropHandle::new(service.tasks.spawn_on(
                async move { Box::pin(run.suspend_when_idle(&awaited)).await },
                &service.runtime,
            ))
        });
        let (first, event) = (
            ids.first().copied().unwrap_or_default(),
            self.first_event(ids, timeout),
        );
        Box::pin(async move {
            let event = tokio::select! {
                biased;
                event = event => event,
                Some(Ok(_)) = OptionFuture::from(suspended) => None,
            };
            if is_open {
                let _halted =
                    run.ready(event.as_ref().and_then(|(id, _)| numbers.get(id).copied()));
            }
            if run.is_halted() {
                if run.is_suspended() {
                    return Some((first, ExternalEvent::Failed(CallError::new(SUSPENDED, ""))));
                }
                // The program must not take this for an error of the call, and handle it.
                pending::<()>().await;
            }
            if matches!(&event, Some((_, ExternalEvent::Failed(error))) if error.kind == CANCELLED)
            {
                run.begin_compensation();
            }
            event
        })
    }

    fn first_event(&self, ids: Vec<u32>, timeout: Option<Duration>) -> AwaitedEvent {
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
        ExternalCall::Complete(prompt, _) | ExternalCall::CompleteStream(prompt, _) => {
            format!("model {}", prompt.model)
        }
        ExternalCall::Embed(model, ..) => format!("embeddings {model}"),
        ExternalCall::Tool(name, _) => format!("tool {name}"),
        ExternalCall::ListTools | ExternalCall::Secret(_) | ExternalCall::Part(..) => String::new(),
    };
    Digest::of(text.as_bytes())
}
