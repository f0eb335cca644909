//! The requests of calls, and the reply that an agent waits for.
//!
//! A waiting agent reads no mailbox, which may therefore be full. So the awaited reply needs no place in it.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use caxton_capabilities::{Address, Principal};
use tokio::{
    sync::{Notify, oneshot},
    time::Instant,
};

use super::{AgentPort, Gateway, Prepared, Refusal};
use crate::{
    envelope::{Envelope, Performative},
    new_message::NewMessage,
    own_keys::Writes,
    ports::{Acceptance, Mark, Settlement},
};

/// A reply, and whether it is pending in the ledger.
pub(crate) struct Reply {
    pub(crate) envelope: Arc<Envelope>,
    pub(crate) is_stored: bool,
}

struct Awaited {
    label: Arc<str>,
    from: Principal,
    reply: Option<Reply>,
    /// Whether messages were stored that have not passed the gateway.
    has_news: bool,
}

impl Awaited {
    /// SECURITY: labels can be guessed, so only the receiver of the request can answer, or the node for it.
    fn is_answered_by(&self, answer: &Envelope) -> bool {
        answer.in_reply_to.as_ref() == Some(&self.label)
            && (answer.sender == self.from || answer.sender == Principal::Node)
    }
}

/// The calls that an agent waits for.
#[derive(Default)]
pub(crate) struct Awaiting {
    calls: Mutex<Vec<Awaited>>,
    changed: Notify,
    /// The calls of a remote agent, by label.
    beside: Mutex<Beside>,
}

type Beside = BTreeMap<Arc<str>, (Principal, oneshot::Sender<Arc<Envelope>>)>;

/// Whether `answer` ends one of these calls.
fn ends_one(calls: &Beside, answer: &Envelope) -> bool {
    let call = answer
        .in_reply_to
        .as_ref()
        .and_then(|label| calls.get(label));
    call.is_some_and(|(from, _)| answer.sender == *from || answer.sender == Principal::Node)
}

impl std::fmt::Debug for Awaiting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Awaiting")
    }
}

impl Awaiting {
    /// Waits for an answer of `from` with this label, until the result is dropped.
    pub(crate) fn begin(&self, label: Arc<str>, from: Principal) -> Wait<'_> {
        self.calls().push(Awaited {
            label: Arc::clone(&label),
            from,
            reply: None,
            has_news: false,
        });
        Wait {
            awaiting: self,
            label,
        }
    }

    /// Waits for an answer beside other calls, until [`Self::end_beside`].
    pub(super) fn begin_beside(
        &self,
        label: Arc<str>,
        from: Principal,
    ) -> oneshot::Receiver<Arc<Envelope>> {
        let (reply, replied) = oneshot::channel();
        self.beside().insert(label, (from, reply));
        replied
    }

    pub(super) fn end_beside(&self, label: &str) {
        self.beside().remove(label);
    }

    /// Delivers the reply to such a call; `false` for any other message.
    pub(crate) fn offer_beside(&self, answer: &Arc<Envelope>) -> bool {
        let mut calls = self.beside();
        let label =
            (answer.in_reply_to.as_ref()).filter(|_| is_reply(answer) && ends_one(&calls, answer));
        let call = label.and_then(|label| calls.remove(label));
        call.is_some_and(|(_, reply)| reply.send(Arc::clone(answer)).is_ok())
    }

    fn beside(&self) -> MutexGuard<'_, Beside> {
        self.beside.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The agent whose reply is awaited.
    pub(crate) fn receiver(&self) -> Option<Principal> {
        self.calls().first().map(|call| call.from.clone())
    }

    /// All agents whose replies are awaited.
    pub(crate) fn receivers(&self) -> Vec<Principal> {
        let calls = self.calls();
        let open = calls.iter().filter(|call| call.reply.is_none());
        open.map(|call| call.from.clone()).collect()
    }

    /// Whether this is the awaited reply.
    pub(crate) fn expects(&self, answer: &Envelope) -> bool {
        is_reply(answer)
            && (self.calls().iter().any(|call| call.is_answered_by(answer))
                || ends_one(&self.beside(), answer))
    }

    /// Delivers the awaited reply; `false` for any other message.
    pub(super) fn offer(&self, answer: &Arc<Envelope>, is_stored: bool) -> bool {
        if !is_reply(answer) {
            return false;
        }
        let mut calls = self.calls();
        let Some(awaited) = calls
            .iter_mut()
            .find(|call| call.reply.is_none() && call.is_answered_by(answer))
        else {
            return self.offer_beside(answer);
        };
        let envelope = Arc::clone(answer);
        awaited.reply = Some(Reply {
            envelope,
            is_stored,
        });
        drop(calls);
        self.changed.notify_waiters();
        true
    }

    /// Makes a waiting agent search the ledger for its reply.
    pub(super) fn wake(&self) {
        self.calls()
            .iter_mut()
            .for_each(|call| call.has_news = true);
        self.changed.notify_waiters();
    }

    fn calls(&self) -> MutexGuard<'_, Vec<Awaited>> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_reply(answer: &Envelope) -> bool {
    answer.performative != Performative::Agree && answer.answered_call().is_some()
}

/// The wait for one reply.
pub(crate) struct Wait<'a> {
    awaiting: &'a Awaiting,
    label: Arc<str>,
}

impl Wait<'_> {
    fn is_for(&self, call: &Awaited) -> bool {
        Arc::ptr_eq(&call.label, &self.label)
    }

    /// Whether this is its reply.
    pub(crate) fn expects(&self, answer: &Envelope) -> bool {
        answer.in_reply_to.as_ref() == Some(&self.label) && self.awaiting.expects(answer)
    }

    /// The reply; `None` if the ledger may have it.
    ///
    /// # Cancel safety
    /// Safe: call the function again.
    pub(crate) async fn next(&self) -> Option<Reply> {
        loop {
            let changed = self.awaiting.changed.notified();
            if let Some(call) = self
                .awaiting
                .calls()
                .iter_mut()
                .find(|call| self.is_for(call))
                && (call.reply.is_some() || std::mem::take(&mut call.has_news))
            {
                return call.reply.take();
            }
            changed.await;
        }
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.awaiting.calls().retain(|call| !self.is_for(call));
    }
}

impl Gateway {
    /// Authorizes, routes and admits the request of a call. `callers` ends with the agent of `from`.
    pub(crate) fn prepare_call(
        &self,
        from: &AgentPort,
        cause: &Envelope,
        request: NewMessage,
        mut callers: Vec<Address>,
    ) -> Result<Prepared, (Arc<Envelope>, Refusal)> {
        if let Some(entity) = &from.entity {
            entity.deepen(&mut callers);
        }
        let (now, token) = (self.now(), request.authority.token.clone());
        let envelope = Envelope {
            callers,
            ..self.envelope_of(from, cause, request, now)
        };
        let mut prepared = self.prepare(&from.home, envelope, token.as_ref(), false, now)?;
        prepared.is_awaited = true;
        Ok(prepared)
    }

    /// Sends a request. A durable one is stored together with `writes`; its acceptance is returned.
    ///
    /// # Cancel safety
    /// Safe: a task of the gateway stores and delivers a durable request.
    pub(crate) async fn send_call(
        &self,
        from: &AgentPort,
        mut request: Prepared,
        writes: Writes,
    ) -> Result<Option<Acceptance>, Refusal> {
        let Some(stored) = request.stored() else {
            let now = request.at;
            return self.dispatch(request, None, now).map(|()| None);
        };
        request.is_awaited = false;
        let settled = from.home.ledger().settle(Settlement {
            outgoing: vec![stored],
            ..from.settlement(Mark::None, writes)
        });
        let gateway = self.clone();
        let sent = self.0.tasks.spawn(async move {
            let acceptance = settled.await.map_err(Refusal::NotDurable)?.pop();
            gateway.dispatch(request, acceptance, gateway.now())?;
            Ok(acceptance)
        });
        // The task fails only if the node stops.
        sent.await.unwrap_or(Err(Refusal::Draining))
    }

    /// The output of `future`; `None` if the deadline passes first.
    pub(crate) async fn until<T>(
        &self,
        deadline: Instant,
        future: impl Future<Output = T>,
    ) -> Option<T> {
        self.0.timers.timeout_at(deadline, future).await
    }
}
