//! Requests of the API that wait for an answer.

use std::{
    collections::HashMap,
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use caxton_capabilities::{ConversationId, Name};
use foldhash::fast::RandomState;
use tokio::sync::oneshot;

use super::{
    listeners::{Channel, Listeners},
    order::Refusal,
};
use crate::envelope::{Envelope, Performative};

/// The answer, or the reason why another node refused the request.
type WaitResult = Result<Arc<Envelope>, Box<Refusal>>;

struct Waiter {
    operator: Name,
    asked: Arc<Envelope>,
    answer: oneshot::Sender<WaitResult>,
}

type Table = HashMap<ConversationId, Vec<Waiter>, RandomState>;

/// A part of the table with its lock, on cache lines of its own.
#[derive(Default)]
#[repr(align(128))]
struct Part(Mutex<Table>);

/// Parts besides the first.
const OTHERS: usize = 15;

/// The waiting requests, by conversation, in parts that threads lock separately. Their number is bounded by that of the
/// API's connections.
#[derive(Default)]
pub(crate) struct Waiting {
    first: Part,
    others: [Part; OTHERS],
    /// The clients that receive streams.
    pub(super) listeners: Listeners,
}

impl Waiting {
    /// The part of the table that has this conversation.
    fn part(&self, conversation: ConversationId) -> MutexGuard<'_, Table> {
        // The last bits of an id are random.
        let number = usize::try_from(conversation.uuid().as_u128() % 16).unwrap_or(OTHERS);
        locked(self.others.get(number).unwrap_or(&self.first))
    }

    /// Waits for the answer to `asked` until the ticket is dropped.
    pub(crate) fn wait(&self, operator: Name, asked: &Arc<Envelope>) -> Ticket<'_> {
        let (answer, received) = oneshot::channel();
        let waiter = Waiter {
            operator,
            asked: Arc::clone(asked),
            answer,
        };
        let mut table = self.part(asked.conversation);
        // Nearly always the only one.
        let waiters = table.entry(asked.conversation);
        waiters
            .or_insert_with(|| Vec::with_capacity(1))
            .push(waiter);
        drop(table);
        Ticket {
            waiting: self,
            asked: Arc::clone(asked),
            answer: received,
            is_answered: false,
            refusal: None,
        }
    }

    /// Delivers `answer` to the request that waits for it; `false` if none does.
    ///
    /// `agree` is accepted without ending the wait, because the result is still to come.
    pub(crate) fn answer(&self, operator: &Name, answer: &Arc<Envelope>) -> bool {
        let mut table = self.part(answer.conversation);
        let Some(waiters) = table.get_mut(&answer.conversation) else {
            return false;
        };
        let wanted = |waiter: &Waiter| {
            waiter.operator == *operator
                && (answer.in_reply_to.is_none() || waiter.asked.is_answered_by(answer))
        };
        let Some(place) = waiters.iter().position(wanted) else {
            return false;
        };
        if answer.performative == Performative::Agree {
            let is_streamed = answer.is_part() || answer.is_reset();
            if let Some(waiter) = waiters.get(place).filter(|_| is_streamed) {
                self.listeners
                    .send(&Channel::Parts(waiter.asked.id), answer);
            }
            return true;
        }
        let waiter = waiters.swap_remove(place);
        // Clients that repeated the request wait for the same reply.
        let request = waiter.asked.id;
        let repeated: Vec<Waiter> = waiters
            .extract_if(.., |other| other.asked.id == request)
            .collect();
        if waiters.is_empty() {
            table.remove(&answer.conversation);
        }
        drop(table);
        let mut is_delivered = false;
        for waiter in std::iter::once(waiter).chain(repeated) {
            is_delivered |= waiter.answer.send(Ok(Arc::clone(answer))).is_ok();
        }
        is_delivered
    }

    /// An operator whose request waits in this conversation.
    pub(crate) fn operator_in(&self, conversation: ConversationId) -> Option<Name> {
        let table = self.part(conversation);
        Some(table.get(&conversation)?.first()?.operator.clone())
    }

    /// Whether no request waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.parts().all(|part| locked(part).is_empty())
    }

    /// Ends all waits without an answer.
    pub(crate) fn end(&self) {
        for part in self.parts() {
            let _ended = mem::take(&mut *locked(part));
        }
    }

    fn parts(&self) -> impl Iterator<Item = &Part> {
        std::iter::once(&self.first).chain(&self.others)
    }

    /// Ends the wait for the answer to `asked`: it was not delivered to its receiver. `None`: it may have been.
    pub(crate) fn refuse(&self, asked: &Arc<Envelope>, refusal: Option<Refusal>) {
        let mut table = self.part(asked.conversation);
        let waiters = table.get_mut(&asked.conversation);
        let waiter = waiters.and_then(|waiters| {
            let is_meant = |waiter: &Waiter| Arc::ptr_eq(&waiter.asked, asked);
            let place = waiters.iter().position(is_meant)?;
            Some(waiters.swap_remove(place))
        });
        if table.get(&asked.conversation).is_some_and(Vec::is_empty) {
            table.remove(&asked.conversation);
        }
        drop(table);
        if let (Some(waiter), Some(refusal)) = (waiter, refusal) {
            let _not_awaited = waiter.answer.send(Err(Box::new(refusal)));
        }
    }

    fn forget(&self, asked: &Arc<Envelope>) {
        let mut table = self.part(asked.conversation);
        if let Some(waiters) = table.get_mut(&asked.conversation) {
            // Not by id, which repeated requests share.
            waiters.retain(|waiter| !Arc::ptr_eq(&waiter.asked, asked));
            if waiters.is_empty() {
                table.remove(&asked.conversation);
            }
        }
    }
}

fn locked(part: &Part) -> MutexGuard<'_, Table> {
    part.0.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A waiting request. Dropping it removes the request from the table.
pub(crate) struct Ticket<'a> {
    waiting: &'a Waiting,
    asked: Arc<Envelope>,
    answer: oneshot::Receiver<WaitResult>,
    /// Whether the answer was received: then the request is no longer in the table.
    is_answered: bool,
    /// Why another node refused the request.
    refusal: Option<Refusal>,
}

impl Ticket<'_> {
    /// The answer; `None` if it can no longer arrive.
    ///
    /// # Cancel safety
    /// Safe: call the function again, or drop the ticket.
    pub(crate) async fn answer(&mut self) -> Option<Arc<Envelope>> {
        let outcome = (&mut self.answer).await.ok()?;
        self.is_answered = true;
        match outcome {
            Ok(answer) => Some(answer),
            Err(refusal) => {
                self.refusal = Some(*refusal);
                None
            }
        }
    }

    /// Why another node refused the request, if that is why there is no answer.
    pub(crate) fn take_refusal(&mut self) -> Option<Refusal> {
        self.refusal.take()
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        if !self.is_answered {
            self.waiting.forget(&self.asked);
        }
    }
}
