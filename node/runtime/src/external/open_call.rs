//! One task of a reaction, and the choice of the next event among several: the earliest, wherever its task stands in the list.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, ready},
};

use caxton_actors::{
    agent::{Halted, Run},
    ports::unix_ms,
};
use caxton_sandbox::{CallError, ExternalEvent};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::{
    call::{Caller, Position},
    journaled::JournaledCall,
    work::Work,
};

enum Events {
    /// Outside a run.
    Direct {
        events: mpsc::Receiver<ExternalEvent>,
        /// Received, and not yet read by the program.
        next: Option<ExternalEvent>,
        /// When the call has ended, in milliseconds since the Unix epoch; 0 until then.
        ended_ms: Arc<AtomicU64>,
    },
    Journaled(JournaledCall),
}

pub(super) struct OpenCall {
    events: Events,
    pub(super) is_external: bool,
    /// `None` if the journal has the result.
    _task: Option<AbortOnDropHandle<()>>,
}

impl OpenCall {
    // The large futures are made by the tasks: this runs on the program's small stack.
    pub(super) fn start(
        mut caller: Caller,
        position: Position,
        call: Work,
    ) -> Result<Self, Halted> {
        let is_external = matches!(call, Work::External(_));
        let service = Arc::clone(&caller.node.external);
        let (events, task) = if let Some(run) = caller.run.clone()
            && let Some(request) = call.request(&caller)
        {
            let kind = call.kind(&run, position);
            let (events, recorder) = JournaledCall::begin(&mut caller, &run, request, kind)?;
            let task = recorder.map(|recorder| async move {
                let _halted = Box::pin(recorder.perform(caller, position, call)).await;
            });
            (
                Events::Journaled(events),
                task.map(|task| service.tasks.spawn_on(task, &service.runtime)),
            )
        } else if caller.run.as_deref().is_some_and(Run::is_halted) {
            return Err(Halted);
        } else {
            let (sender, events) = mpsc::channel(1);
            let ended_ms = Arc::<AtomicU64>::default();
            let noted = Arc::clone(&ended_ms);
            let task = async move {
                Box::pin(call.perform(&caller, position, sender)).await;
                noted.store(unix_ms(caller.node.environment.now()), Ordering::Relaxed);
            };
            (
                Events::Direct {
                    events,
                    next: None,
                    ended_ms,
                },
                Some(service.tasks.spawn_on(task, &service.runtime)),
            )
        };
        Ok(Self {
            events,
            is_external,
            _task: task.map(AbortOnDropHandle::new),
        })
    }

    pub(super) const fn journaled(&self) -> Option<&JournaledCall> {
        match &self.events {
            Events::Journaled(call) => Some(call),
            Events::Direct { .. } => None,
        }
    }

    /// Ready with the time of the next event.
    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<u64> {
        match &mut self.events {
            Events::Direct {
                events,
                next,
                ended_ms,
            } => {
                if next.is_none() {
                    *next = ready!(events.poll_recv(context));
                }
                // An event that has just been sent has no time yet, and is the latest.
                let is_last = next.as_ref().is_some_and(ExternalEvent::is_last);
                Poll::Ready(match ended_ms.load(Ordering::Relaxed) {
                    0 if is_last => u64::MAX,
                    ended_ms => ended_ms,
                })
            }
            Events::Journaled(call) => call.poll_ready(context),
        }
    }

    fn take(&mut self) -> ExternalEvent {
        let event = match &mut self.events {
            Events::Direct { next, .. } => next.take(),
            Events::Journaled(call) => call.take(),
        };
        event.unwrap_or_else(|| {
            ExternalEvent::Failed(CallError::new("failed", "the node has ended the call"))
        })
    }
}

/// The earliest event of these calls. A call that has ended, and whose result is still being stored, keeps later events back.
pub(super) fn next(
    calls: &mut BTreeMap<u32, OpenCall>,
    ids: &[u32],
    context: &mut Context<'_>,
) -> Poll<(u32, ExternalEvent)> {
    let mut ready = Vec::with_capacity(ids.len());
    for id in ids {
        let Some(call) = calls.get_mut(id) else {
            let error = CallError::new("invalid", "the stream has ended, or the task is not open");
            return Poll::Ready((*id, ExternalEvent::Failed(error)));
        };
        ready.push(match call.poll_ready(context) {
            Poll::Ready(at_ms) => Some(at_ms),
            Poll::Pending => None,
        });
    }
    if ready.iter().all(Option::is_none) {
        return Poll::Pending;
    }
    let times = ids.iter().zip(ready).filter_map(|(id, ready_ms)| {
        let rival = calls.get(id)?.journaled().filter(|_| ids.len() > 1);
        let ended_ms = rival.and_then(JournaledCall::past_end_ms);
        let at_ms = ready_ms.into_iter().chain(ended_ms).min()?;
        Some((at_ms, *id, ready_ms.is_some()))
    });
    let Some((_, id, true)) = times.min_by_key(|(at_ms, ..)| *at_ms) else {
        return Poll::Pending;
    };
    let event = calls.get_mut(&id).expect("it is ready").take();
    if event.is_last() {
        calls.remove(&id);
    }
    Poll::Ready((id, event))
}
