//! The reactions of an agent whose commits are still to come.
//!
//! An agent begins its next reaction as soon as the ledger has applied the last one, so many reactions of one agent share an
//! entry. What they send waits here, and a task releases it in the order of the reactions.
//!
//! ```text
//!   actor:   react 1 │ react 2 │ react 3 │ react 4 │ …
//!   ledger:          │◀─── commit 1 ───▶│◀─ commit 2, 3 ─▶│
//!   task:                               release 1         release 2, 3
//! ```
//!
//! INVARIANT: nothing leaves before its commit. Whatever else an agent does (a call, an answer of the node, a stop) first waits
//! until this queue is empty. After a lost commit all later reactions fail too, and the actor restarts: its instance has seen them.

use std::{
    collections::VecDeque,
    fmt,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use caxton_capabilities::{Address, MessageId};
use futures_util::future::BoxFuture;
use tokio::sync::{Notify, OwnedMutexGuard};

use super::{
    message::AgentMessage,
    release::{Reacted, not_durable},
};
use crate::{
    gateway::{AgentPort, Gateway},
    ports::{Acceptance, Early, LedgerError},
};

/// Reactions, and the messages that they have sent, that may wait for their commits. The messages have places in the mailboxes
/// of their receivers, so a larger number would let one agent fill those.
const WAITING_MAX: usize = 256;

/// A reaction, and its commit unless it has changed nothing.
struct Waiting {
    reacted: Reacted,
    acceptances: Vec<Acceptance>,
    committed: Option<BoxFuture<'static, Result<(), LedgerError>>>,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Waiting>,
    /// The size of these reactions and of the one that the task has taken, as [`WAITING_MAX`] counts it. The task runs unless it is 0.
    size: usize,
    /// The entry of the last one; 0 if none waits.
    last_entry: u64,
    failure: Option<LedgerError>,
}

/// The uncommitted reactions of one agent. They outlive its actor.
#[derive(Default)]
pub(crate) struct Commits {
    state: Mutex<State>,
    /// Whether a reaction waits or has failed, for each message without the lock.
    is_open: AtomicBool,
    emptied: Notify,
}

impl fmt::Debug for Commits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Commits").finish_non_exhaustive()
    }
}

impl Commits {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether all reactions so far are committed and released.
    pub(super) fn are_done(&self) -> bool {
        !self.is_open.load(Ordering::Acquire)
    }

    /// The error of a commit that was lost.
    pub(super) fn failure(&self) -> Option<LedgerError> {
        if self.are_done() {
            return None;
        }
        self.state().failure.clone()
    }

    /// The entry that a further reaction follows; `None` if it must not be added.
    pub(super) fn room_for(&self, reacted: &Reacted) -> Option<u64> {
        let state = self.state();
        let has_room = state.size + reacted.size() <= WAITING_MAX && state.failure.is_none();
        has_room.then_some(state.last_entry)
    }

    /// Waits until all reactions so far are released.
    ///
    /// # Errors
    /// One of them was lost.
    ///
    /// # Cancel safety
    /// Safe: the function only waits.
    pub(super) async fn done(&self) -> Result<(), LedgerError> {
        while !self.are_done() {
            let emptied = self.emptied.notified();
            {
                let state = self.state();
                if state.size == 0 {
                    return state.failure.clone().map_or(Ok(()), Err);
                }
            }
            emptied.await;
        }
        Ok(())
    }

    /// Waits for the reactions of the last actor. The next one starts from the ledger, so their failure does not concern it.
    pub(super) async fn begin_again(&self) {
        let _lost = self.done().await;
        self.state().failure = None;
        self.is_open.store(false, Ordering::Release);
    }

    /// Releases a reaction after `early` is committed, and after all earlier ones. Only for the actor.
    pub(super) fn add(
        gateway: &Gateway,
        port: &Arc<AgentPort>,
        reacted: Reacted,
        early: Option<Early<Vec<Acceptance>>>,
    ) {
        let mut state = port.commits.state();
        let is_first = state.size == 0;
        state.size += reacted.size();
        let (acceptances, committed) = match early {
            Some(early) => {
                state.last_entry = early.entry;
                (early.result, Some(early.committed))
            }
            None => (Vec::new(), None),
        };
        state.queue.push_back(Waiting {
            reacted,
            acceptances,
            committed,
        });
        port.commits.is_open.store(true, Ordering::Release);
        drop(state);
        if is_first {
            gateway.spawn(release_all(gateway.clone(), Arc::clone(port)));
        }
    }
}

async fn release_all(gateway: Gateway, port: Arc<AgentPort>) {
    let commits = &port.commits;
    let (mut next, mut failure) = {
        let mut state = commits.state();
        (state.queue.pop_front(), state.failure.clone())
    };
    while let Some(waiting) = next {
        if let (Some(committed), None) = (waiting.committed, &failure) {
            failure = committed.await.err();
            port.status.note_outage(failure.as_ref());
        }
        let size = waiting.reacted.size();
        match &failure {
            None => (waiting.reacted).release(&gateway, &port, waiting.acceptances, gateway.now()),
            Some(error) => not_durable(&gateway, &port, &waiting.reacted.job, error),
        }
        let mut state = commits.state();
        state.size -= size;
        state.failure.clone_from(&failure);
        next = state.queue.pop_front();
        if next.is_none() {
            state.last_entry = 0;
            commits.is_open.store(failure.is_some(), Ordering::Release);
        }
    }
    commits.emptied.notify_waiters();
    if failure.is_some() {
        // An idle actor learns of it. One that has ended needs not.
        let _ended = port.mailbox.send_unmetered(AgentMessage::Continue);
    }
}

impl AgentPort {
    /// Waits until no reaction runs or waits for its commit, and keeps the next one from beginning.
    pub async fn between_reactions(&self) -> OwnedMutexGuard<()> {
        let lock = Arc::clone(&self.reacting).lock_owned().await;
        // The ledger does not contain a lost reaction, so its keys are current in both cases.
        let _lost = self.commits.done().await;
        lock
    }

    /// Waits until the message `handled` and all earlier reactions are committed, so that its reaction may act outside the ledger.
    pub(super) async fn until_stored(&self, handled: MessageId) -> Result<(), LedgerError> {
        self.commits.done().await?;
        self.home.ledger().stored(handled).await
    }
}

impl Gateway {
    /// Waits until all that the reaction of `agent` to `handled` has read is committed. An external call MUST NOT begin before.
    ///
    /// # Errors
    /// It was lost, so the reaction can have no effect.
    ///
    /// # Cancel safety
    /// Safe: the function only waits.
    pub async fn until_stored(
        &self,
        agent: &Address,
        handled: MessageId,
    ) -> Result<(), LedgerError> {
        let port = self
            .routes()
            .actor(agent)
            .ok_or(LedgerError::AgentRemoved)?;
        port.until_stored(handled).await
    }
}
