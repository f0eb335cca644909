//! Passes the calls of a program to its agent's actor.
//!
//! The program's host call only leaves its request here. The future of the reaction then returns it to the actor, which makes the
//! call on its own stack and continues the reaction with the reply.

use std::{
    future::poll_fn,
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Poll, Waker},
    time::Duration,
};

use caxton_actors::{
    envelope::Envelope,
    new_message::NewMessage,
    ports::{Call, CallResult, Delivered, Progress, Rest},
};
use caxton_sandbox::CallError;
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

use crate::{external::Charge, messages::error_of};

struct Request {
    message: NewMessage,
    timeout: Duration,
    reply: oneshot::Sender<CallResult>,
}

#[derive(Default)]
struct Slot {
    request: Option<Box<Request>>,
    /// Whether an external call has begun of which the actor does not know yet.
    has_called_out: bool,
    /// The task that waits for the reaction, unless it is polling it: a long reaction runs on another thread.
    waker: Option<Waker>,
}

/// The request of one instance that the actor has not taken yet.
#[derive(Default)]
pub(crate) struct Requests(Mutex<Slot>);

impl Requests {
    /// Leaves a request, and waits for its reply.
    pub(crate) fn ask(
        &self,
        message: NewMessage,
        timeout: Duration,
        charge: Option<Arc<Charge>>,
    ) -> impl Future<Output = Result<Arc<Envelope>, CallError>> + use<> {
        let (reply, replied) = oneshot::channel();
        let mut slot = self.slot();
        slot.request = Some(Box::new(Request {
            message,
            timeout,
            reply,
        }));
        if let Some(waker) = slot.waker.take() {
            waker.wake();
        }
        async move {
            let result = replied
                .await
                .map_err(|_dropped| CallError::new("stopped", "the reaction has ended"))?;
            charge
                .iter()
                .for_each(|charge| charge.settle_share(&result));
            result.map_err(error_of)
        }
    }

    /// Tells the actor that the reaction has begun an external call.
    pub(crate) fn call_out(&self) {
        let mut slot = self.slot();
        slot.has_called_out = true;
        if let Some(waker) = slot.waker.take() {
            waker.wake();
        }
    }

    /// Runs a reaction until it ends or makes a call.
    pub(crate) fn drive(
        self: Arc<Self>,
        mut reaction: BoxFuture<'static, Delivered>,
    ) -> BoxFuture<'static, Progress> {
        Box::pin(async move {
            let next = poll_fn(|context| {
                self.slot().waker = None;
                let polled = reaction.as_mut().poll(context);
                let mut slot = self.slot();
                let has_called_out = mem::take(&mut slot.has_called_out);
                match (polled, slot.request.take()) {
                    (Poll::Ready(delivered), _) => Poll::Ready(Ok(delivered)),
                    (Poll::Pending, None) if !has_called_out => {
                        slot.waker = Some(context.waker().clone());
                        Poll::Pending
                    }
                    (Poll::Pending, request) => Poll::Ready(Err(request)),
                }
            });
            let Request {
                message,
                timeout,
                reply,
            } = match next.await {
                Ok(delivered) => return Progress::Done(delivered),
                Err(None) => return Progress::CallsOut(Rest(self.drive(reaction))),
                Err(Some(request)) => *request,
            };
            let resume = move |result| {
                let _ended = reply.send(result);
                self.drive(reaction)
            };
            Progress::Asks(Box::new(Call {
                request: message,
                timeout,
                resume: Box::new(resume),
            }))
        })
    }

    fn slot(&self) -> MutexGuard<'_, Slot> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
