//! The state of an agent, which its actor shares with senders. A sender that waits for the reply handles its message itself
//! if the agent is idle: that saves two switches of tasks, and often the wake-up of a thread.
//!
//! Decision: a sender only does the first *poll* of a message, which nothing interrupts on the actor's task either. So
//! everything that an actor promises stays true:
//! - Order: a sender handles its message only if no other one is in the mailbox.
//! - Long messages: what is not done after the first poll is continued by the actor.
//! - Supervision: if the message fails or panics, the actor fails.
//! - Stop and drain: the actor waits for a message that a sender handles. A kill discards it.
//!
//! The price: a program that computes for long delays its sender by up to a millisecond, until it is interrupted.

use std::{
    any::Any,
    cell::Cell,
    fmt,
    future::pending,
    mem,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
};

use ractor::{ActorId, ActorProcessingErr};
use tokio::sync::Notify;
use tokio_util::sync::ReusableBoxFuture;

use super::{actor::AgentState, message::AgentMessage};
use crate::supervision::{Admitted, BoundedRef};

/// Messages that senders handle inside each other on one thread's stack, as in a chain of calls. Each needs up to 150 KiB in an
/// unoptimized build, and a thread has 2 MiB. The actor handles a deeper one.
const NESTED_TURNS_MAX: u8 = 4;

thread_local! {
    static NESTED_TURNS: Cell<u8> = const { Cell::new(0) };
}

/// The state after a message, and whether the message was handled.
type Handled = (Box<AgentState>, Result<(), ActorProcessingErr>);
/// The handling of a message, in memory that is used again for the next one.
type Handling = ReusableBoxFuture<'static, Handled>;

/// Where the state is.
enum Phase {
    /// Here: the agent is idle.
    Idle(Box<AgentState>, Handling),
    /// At the actor or a sender.
    Busy,
    /// A sender began to handle a message, which the actor continues.
    Begun(Handling),
    /// A message of a sender failed, so the actor fails.
    Failed(ActorProcessingErr),
    /// Handling a message of a sender panicked, so the actor panics.
    Panicked(Box<dyn Any + Send>),
    /// The actor has ended.
    Ended,
}

/// The state of one incarnation of an agent.
pub(crate) struct SharedState {
    /// The actor that owns the state.
    incarnation: ActorId,
    phase: Mutex<Phase>,
    /// Notified when a sender returns the state.
    returned: Notify,
}

impl fmt::Debug for SharedState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedState")
    }
}

impl SharedState {
    fn phase(&self) -> MutexGuard<'_, Phase> {
        self.phase.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the state. If the actor has ended, the state is dropped.
    fn put(&self, next: Phase) {
        let mut phase = self.phase();
        if matches!(*phase, Phase::Ended) {
            return;
        }
        *phase = next;
        drop(phase);
        self.returned.notify_one();
    }
}

/// The actor's reference to the state. Dropping it ends the state.
pub(crate) struct OwnedState(Arc<SharedState>);

impl OwnedState {
    pub(super) fn new(state: AgentState, incarnation: ActorId) -> Self {
        let handling = ReusableBoxFuture::new(pending());
        Self(Arc::new(SharedState {
            incarnation,
            phase: Mutex::new(Phase::Idle(Box::new(state), handling)),
            returned: Notify::new(),
        }))
    }

    /// Takes the state, after the message that a sender began.
    ///
    /// # Errors
    /// That message failed, so the actor must fail.
    pub(super) async fn take(&self) -> Result<(Box<AgentState>, Handling), ActorProcessingErr> {
        loop {
            let phase = mem::replace(&mut *self.0.phase(), Phase::Busy);
            match phase {
                Phase::Idle(state, handling) => return Ok((state, handling)),
                Phase::Begun(mut handling) => {
                    let (state, result) = (&mut handling).await;
                    return result.map(|()| (state, handling));
                }
                Phase::Failed(error) => return Err(error),
                Phase::Panicked(panic) => resume_unwind(panic),
                // A sender has it, for one poll.
                Phase::Busy | Phase::Ended => self.0.returned.notified().await,
            }
        }
    }

    pub(super) fn put(&self, state: Box<AgentState>, handling: Handling) {
        self.0.put(Phase::Idle(state, handling));
    }

    /// Handles a message of the mailbox, after the one that a sender began.
    pub(super) async fn handle(
        &self,
        message: Admitted<AgentMessage>,
    ) -> Result<(), ActorProcessingErr> {
        let (state, mut handling) = self.take().await?;
        handling.set(handled(state, message));
        let (state, result) = (&mut handling).await;
        result?;
        self.put(state, handling);
        Ok(())
    }

    /// The state, for senders.
    pub(super) fn shared(&self) -> Arc<SharedState> {
        Arc::clone(&self.0)
    }
}

impl Drop for OwnedState {
    fn drop(&mut self) {
        // Dropped without the lock.
        let _last = mem::replace(&mut *self.0.phase(), Phase::Ended);
    }
}

async fn handled(mut state: Box<AgentState>, message: Admitted<AgentMessage>) -> Handled {
    let result = state.handle(message).await;
    (state, result)
}

/// The state of an idle agent, taken by a sender, which MUST call [`Turn::handle`].
pub(crate) struct Turn {
    shared: Arc<SharedState>,
    state: Box<AgentState>,
    handling: Handling,
}

impl Turn {
    /// Takes the state for a message that has a slot in `mailbox`. `None` if the actor must handle the message.
    pub(crate) fn begin(
        shared: Arc<SharedState>,
        mailbox: &BoundedRef<AgentMessage>,
    ) -> Option<Self> {
        if NESTED_TURNS.get() >= NESTED_TURNS_MAX {
            return None;
        }
        let mut phase = shared.phase();
        // The state of a killed actor can exist for a moment after the next incarnation has started.
        let is_first = mailbox.queued() <= 1 && mailbox.is_running_as(shared.incarnation);
        let taken = match mem::replace(&mut *phase, Phase::Busy) {
            Phase::Idle(state, handling) if is_first => Some((state, handling)),
            other => {
                *phase = other;
                None
            }
        };
        drop(phase);
        let (state, handling) = taken?;
        Some(Self {
            shared,
            state,
            handling,
        })
    }

    /// Handles a message, or begins to, and then wakes the actor.
    pub(crate) fn handle(
        self,
        message: Admitted<AgentMessage>,
        mailbox: &BoundedRef<AgentMessage>,
    ) {
        let Self {
            shared,
            state,
            mut handling,
        } = self;
        handling.set(handled(state, message));
        // The actor polls again at once, so nothing has to wake this task.
        let mut context = Context::from_waker(Waker::noop());
        let outer = NESTED_TURNS.replace(NESTED_TURNS.get() + 1);
        let polled = catch_unwind(AssertUnwindSafe(|| handling.poll(&mut context)));
        NESTED_TURNS.set(outer);
        let next = match polled {
            Ok(Poll::Ready((state, Ok(())))) => {
                shared.put(Phase::Idle(state, handling));
                return;
            }
            Ok(Poll::Ready((_, Err(error)))) => Phase::Failed(error),
            Ok(Poll::Pending) => Phase::Begun(handling),
            Err(panic) => Phase::Panicked(panic),
        };
        shared.put(next);
        // Without a slot, because the message has one. If the actor ends, it waits for this message first.
        let _awake = mailbox.send_unmetered(AgentMessage::Continue);
    }
}
