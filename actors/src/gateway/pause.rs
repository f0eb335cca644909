//! Shows operators why a running agent handles no message.

use std::sync::{MutexGuard, PoisonError};

use super::AgentPort;

/// What a running agent waits for, other than a reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pause {
    /// The next attempt of a message that has made calls.
    Retry,
    /// The migration of its keys.
    Migration,
    /// Room in the queue of a receiver, for which too many of its messages wait.
    Backlog,
    /// Room in the storage of its tenant.
    Storage,
}

impl Pause {
    /// The word in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Retry => "retry",
            Self::Migration => "migration",
            Self::Backlog => "backlog",
            Self::Storage => "storage",
        }
    }
}

/// Shows a pause until it is dropped.
pub(crate) struct ShownPause<'a>(&'a AgentPort, Pause);

impl Drop for ShownPause<'_> {
    fn drop(&mut self) {
        self.0.locked_pause().take_if(|shown| *shown == self.1);
    }
}

impl AgentPort {
    /// Why it handles no message now.
    #[must_use]
    pub fn paused_for(&self) -> Option<Pause> {
        *self.locked_pause()
    }

    /// A migration can begin during a wait for room, and is shown instead.
    pub(crate) fn show_paused(&self, pause: Pause) -> ShownPause<'_> {
        *self.locked_pause() = Some(pause);
        ShownPause(self, pause)
    }

    fn locked_pause(&self) -> MutexGuard<'_, Option<Pause>> {
        self.pause.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
