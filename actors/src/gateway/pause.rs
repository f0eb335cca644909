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
}

impl Pause {
    /// The word in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Retry => "retry",
            Self::Migration => "migration",
        }
    }
}

/// Shows a pause until it is dropped.
pub(crate) struct ShownPause<'a>(&'a AgentPort);

impl Drop for ShownPause<'_> {
    fn drop(&mut self) {
        *self.0.locked_pause() = None;
    }
}

impl AgentPort {
    /// Why it handles no message now.
    #[must_use]
    pub fn paused_for(&self) -> Option<Pause> {
        *self.locked_pause()
    }

    /// The caller holds `reacting`, so pauses do not overlap.
    pub(crate) fn show_paused(&self, pause: Pause) -> ShownPause<'_> {
        *self.locked_pause() = Some(pause);
        ShownPause(self)
    }

    fn locked_pause(&self) -> MutexGuard<'_, Option<Pause>> {
        self.pause.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
