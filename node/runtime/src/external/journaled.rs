//! A task of a run. Its events pass through a buffer in their stored format, which either the call fills, or the journal.
//!
//! The call does not wait for the program to read, so its result is stored as soon as it is complete. `external_bytes` bounds it.

use std::{
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, atomic::Ordering},
    task::{Context, Poll, ready},
};

use caxton_actors::{
    agent::{CallRequest, Halted, Run, StoredResult, TaskKind},
    envelope::Spending,
    own_keys::Bytes,
    runs::CANCELLED,
};
use caxton_egress::Masker;
use caxton_sandbox::{CallError, ExternalEvent};
use serde::Deserialize;
use tokio::sync::mpsc;

use super::{
    call::{Caller, Position},
    run_budget::Charge,
    stored,
    work::Work,
};

#[derive(Default)]
struct Buffer {
    events: Vec<u8>,
    /// How many of these bytes the program has read, and may read.
    read: usize,
    readable: usize,
    /// When the oldest of the unread events has arrived, in milliseconds since the Unix epoch.
    since_ms: u64,
    has_succeeded: bool,
    /// Whether the program has waited for a further event.
    is_awaited: bool,
    is_recorded: bool,
}

impl Buffer {
    fn push(&mut self, mut event: ExternalEvent, revealed: &Masker) {
        #[derive(Deserialize)]
        struct ToolResult {
            #[serde(rename = "isError")]
            is_error: bool,
        }
        // SECURITY: the session with a tool is shared, and does not mask the secrets that one program has read.
        match &mut event {
            ExternalEvent::Value(json) => *json = revealed.bytes(json),
            ExternalEvent::Failed(error) => error.reason = revealed.text(&error.reason),
            _ => {}
        }
        self.has_succeeded = match &event {
            ExternalEvent::Head(response) | ExternalEvent::Response(response) => {
                response.status < 400
            }
            ExternalEvent::Value(json) => {
                !serde_json::from_slice(json).is_ok_and(|result: ToolResult| result.is_error)
            }
            ExternalEvent::Completion(_)
            | ExternalEvent::Tools(_)
            | ExternalEvent::Reply(_)
            | ExternalEvent::Resolved(_) => true,
            ExternalEvent::End if self.events.is_empty() => true,
            ExternalEvent::Failed(_) => false,
            ExternalEvent::Data(_) | ExternalEvent::Text(_) | ExternalEvent::End => {
                self.has_succeeded
            }
        };
        stored::append(event, &mut self.events);
    }

    fn next(&mut self) -> Option<ExternalEvent> {
        let (event, length) = stored::first(self.events.get(self.read..self.readable)?)?;
        self.read += length;
        self.is_awaited = false;
        Some(event)
    }
}

/// What the program and the task of a call share.
struct SharedCall {
    run: Arc<Run>,
    number: u32,
    kind: TaskKind,
    /// Read when the task first competes with another one.
    known_end_ms: OnceLock<Option<u64>>,
    buffer: Mutex<Buffer>,
    charge: Arc<Charge>,
}

impl SharedCall {
    fn buffer(&self) -> MutexGuard<'_, Buffer> {
        self.buffer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the events so far as the result, once.
    fn record(&self) -> Result<(), Halted> {
        let mut buffer = self.buffer();
        if std::mem::replace(&mut buffer.is_recorded, true) {
            return Ok(());
        }
        self.run.end(
            self.number,
            StoredResult {
                events: Bytes(buffer.events.clone()),
                is_failure: !buffer.has_succeeded,
                spent: self.charge.amount(),
            },
        )
    }
}

/// The program's end of a call.
pub(super) struct JournaledCall {
    call: Arc<SharedCall>,
    changed: mpsc::Receiver<()>,
}

/// The end that makes a call which has no result yet.
pub(super) struct Recorder {
    call: Arc<SharedCall>,
    changed: mpsc::Sender<()>,
}

impl JournaledCall {
    pub(super) fn begin(
        caller: &mut Caller,
        run: &Arc<Run>,
        request: CallRequest,
        kind: TaskKind,
    ) -> Result<(Self, Option<Recorder>), Halted> {
        let target = request.target.clone();
        let (number, result) = run.begin(request)?;
        match &result {
            Some(result) => caller.charge.set(result.spent),
            None => caller.task = Some(run.open_task(number)),
        }
        if let Some(result) = result.as_ref().filter(|_| !run.is_woken()) {
            if !caller
                .effects
                .has_stored_results
                .swap(true, Ordering::Relaxed)
            {
                caller.log("the run is repeated, and gets the results of its finished calls from its journal");
            }
            if result.is_failure {
                caller.log(&format!("{target}: the journal has the failure of an earlier attempt, so the call is not made again"));
            }
        }
        let (is_recorded, events) = (
            result.is_some(),
            result.map(|result| result.events.0).unwrap_or_default(),
        );
        let buffer = Mutex::new(Buffer {
            readable: events.len(),
            since_ms: run.stored_ms(number),
            events,
            is_recorded,
            ..Buffer::default()
        });
        let call = Arc::new(SharedCall {
            run: Arc::clone(run),
            number,
            kind,
            known_end_ms: OnceLock::new(),
            buffer,
            charge: Arc::clone(&caller.charge),
        });
        let (sender, changed) = mpsc::channel(1);
        let recorder = (!is_recorded).then(|| Recorder {
            call: Arc::clone(&call),
            changed: sender,
        });
        Ok((Self { call, changed }, recorder))
    }

    /// Its number in the journal.
    pub(super) fn number(&self) -> u32 {
        self.call.number
    }

    /// Ready with the time of the next event, or when the call has ended without its last one.
    pub(super) fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<u64> {
        loop {
            {
                let mut buffer = self.call.buffer();
                if buffer.read < buffer.readable {
                    return Poll::Ready(buffer.since_ms);
                }
                buffer.is_awaited = true;
            }
            if ready!(self.changed.poll_recv(context)).is_none() {
                return Poll::Ready(0);
            }
        }
    }

    /// The event for which the call is ready, if it has one.
    pub(super) fn take(&self) -> Option<ExternalEvent> {
        self.call.buffer().next()
    }

    /// When the task has ended, if that is known before its last event, or was earlier than that.
    pub(super) fn past_end_ms(&self) -> Option<u64> {
        let SharedCall {
            run,
            number,
            kind,
            known_end_ms,
            ..
        } = &*self.call;
        let known = *known_end_ms.get_or_init(|| run.known_end_ms(*number, kind));
        known.filter(|end_ms| *end_ms <= run.now_ms())
    }

    /// Ends a call that the program no longer reads, so that a repetition does not make it again.
    /// The future commits this.
    pub(super) fn close(&self) -> impl Future<Output = Result<(), Halted>> + use<> {
        {
            // A program that gives up waiting for the rest of a response has had a timeout.
            let mut buffer = self.call.buffer();
            buffer.has_succeeded &= !buffer.is_awaited;
        }
        let (_halted, run) = (self.call.record(), Arc::clone(&self.call.run));
        async move { Box::pin(run.commit()).await }
    }
}

impl Recorder {
    pub(super) async fn perform(
        self,
        caller: Caller,
        position: Position,
        work: Work,
    ) -> Result<(), Halted> {
        let (call, revealed) = (&self.call, caller.masker());
        call.run.commit().await?;
        let (sender, mut events) = mpsc::channel::<ExternalEvent>(1);
        let recorded = async {
            while let Some(event) = events.recv().await {
                let (is_last, now_ms) = (event.is_last(), call.run.now_ms());
                call.buffer().push(event, &revealed);
                if is_last {
                    call.record()?;
                    call.run.commit().await?;
                }
                let mut buffer = call.buffer();
                if buffer.read == buffer.readable {
                    buffer.since_ms = now_ms;
                }
                buffer.readable = buffer.events.len();
                let _already_notified = self.changed.try_send(());
            }
            Ok(())
        };
        let performed = async {
            let (sender, Some(task)) = (sender, &caller.task) else {
                return;
            };
            let is_ask = matches!(work, Work::Ask(..));
            let reason = tokio::select! {
                biased;
                reason = task.cancelled(&call.kind) => reason,
                () = Box::pin(work.perform(&caller, position, sender.clone())) => return,
            };
            if is_ask {
                // It may have reserved the whole budget, which the compensation needs.
                caller.charge.set(Spending::default());
            }
            let _halted = sender
                .send(ExternalEvent::Failed(CallError::new(CANCELLED, reason)))
                .await;
        };
        tokio::join!(performed, recorded).1
    }
}
