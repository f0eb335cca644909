//! This node's copy of the cluster state. Newer states replace it here.
//!
//! SECURITY: a state is in force before it is on disk, so freezes and revocations reach a node whose disk is full.

use std::{
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime},
};

use caxton_environment::key_files::IdentityError;
use tokio::{runtime::Handle, sync::watch, task::JoinSet, time::sleep};

use super::{
    contact, files,
    state::{SignedState, StateError},
};

/// Delay before a state that could not be saved is written again.
const SAVE_AGAIN: Duration = Duration::from_secs(2);

/// The newest cluster state of this node.
#[derive(Debug)]
pub(crate) struct StateSync {
    state: watch::Sender<Arc<SignedState>>,
    file: Arc<StateFile>,
    /// Repeats a failed write. The task ends with this value.
    retry: Mutex<JoinSet<()>>,
}

/// The state on disk.
#[derive(Debug)]
struct StateFile {
    data: PathBuf,
    /// The state in force, until it is written. Held during a change: several members may send states at the same time.
    unsaved: Mutex<Option<Arc<SignedState>>>,
}

impl StateFile {
    fn unsaved(&self) -> MutexGuard<'_, Option<Arc<SignedState>>> {
        self.unsaved.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn save(&self) -> Result<(), IdentityError> {
        let mut unsaved = self.unsaved();
        if let Some(state) = &*unsaved {
            files::write_state(&self.data, state)
                .inspect_err(|_| contact::mark_unsaved(&self.data))?;
        }
        *unsaved = None;
        Ok(())
    }

    async fn save_later(self: Arc<Self>) {
        loop {
            sleep(SAVE_AGAIN).await;
            if self.save().is_ok() {
                return tracing::info!("the cluster's state is saved again");
            }
        }
    }
}

impl StateSync {
    pub(crate) fn new(state: SignedState, data: PathBuf) -> Self {
        let unsaved = Mutex::default();
        Self {
            state: watch::Sender::new(Arc::new(state)),
            file: Arc::new(StateFile { data, unsaved }),
            retry: Mutex::default(),
        }
    }

    /// The current state, and its changes.
    pub(crate) fn state(&self) -> watch::Receiver<Arc<SignedState>> {
        self.state.subscribe()
    }

    /// The current state.
    pub(crate) fn current(&self) -> Arc<SignedState> {
        Arc::clone(&self.state.borrow())
    }

    /// Replaces the state by the next one that this node's CA has signed and committed. It is in effect even if the file
    /// cannot be written.
    pub(crate) fn publish(&self, next: SignedState) -> Result<(), IdentityError> {
        self.replace(next, |_| true)
    }

    /// Verifies a state from a member, and adopts it if it is newer. It is in effect even if the file cannot be written.
    pub(crate) fn receive(&self, bytes: &[u8], now: SystemTime) -> Result<(), StateError> {
        if let Some(newer) = self.current().next(bytes, now)?
            && let Err(error) = self.take(newer)
        {
            tracing::error!(%error, "the cluster's state is in force, but could not be saved: the write is repeated");
        }
        Ok(())
    }

    /// Adopts a verified state, unless it is older. After an error the newest state is in effect, but not on disk yet.
    pub(crate) fn take(&self, newer: SignedState) -> Result<(), IdentityError> {
        self.replace(newer, |newer| newer.rank > self.current().rank)
    }

    fn replace(
        &self,
        next: SignedState,
        is_wanted: impl FnOnce(&SignedState) -> bool,
    ) -> Result<(), IdentityError> {
        let mut unsaved = self.file.unsaved();
        if is_wanted(&next) {
            let next = Arc::new(next);
            *unsaved = Some(Arc::clone(&next));
            self.state.send_replace(next);
        }
        drop(unsaved);
        let saved = self.file.save();
        if saved.is_err()
            && let Ok(runtime) = Handle::try_current()
        {
            let mut retry = JoinSet::new();
            retry.spawn_on(Arc::clone(&self.file).save_later(), &runtime);
            *self.retry.lock().unwrap_or_else(PoisonError::into_inner) = retry;
        }
        saved
    }
}
