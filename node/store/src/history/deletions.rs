//! The agents and entities that this node has deleted, until a task has erased their contents.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, watch};

use super::erasure::Erasure;

/// Erasures that wait, at up to 500 bytes each. Beyond that the oldest are merged.
const WAITING_MAX: usize = 4_096;

/// Erasures for the one task that carries them out. Adding one never blocks.
#[derive(Debug, Default)]
pub struct Deletions {
    /// With the number of all that were ever added.
    waiting: Mutex<(Vec<Erasure>, u64)>,
    /// The number of all that the task has carried out.
    done: watch::Sender<u64>,
    added: Notify,
    awaited: Notify,
}

impl Deletions {
    fn waiting(&self) -> MutexGuard<'_, (Vec<Erasure>, u64)> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds the erasure for a deletion that has taken effect.
    pub fn add(&self, erasure: Erasure) {
        let (all, count) = &mut *self.waiting();
        all.push(erasure);
        *count += 1;
        Self::bound(all);
        self.added.notify_one();
    }

    /// Merges the oldest erasures of a list that is too long.
    pub fn bound(all: &mut Vec<Erasure>) {
        while all.len() > WAITING_MAX {
            Erasure::merge_oldest(all);
        }
    }

    /// Waits until the task has carried out the erasures that were added so far.
    pub async fn until_done(&self) {
        let count = self.waiting().1;
        self.awaited.notify_one();
        let mut done = self.done.subscribe();
        let _never_closed = done.wait_for(|done| *done >= count).await.is_ok();
    }

    /// Removes the waiting erasures. The number is for [`Self::set_done`].
    pub fn take(&self) -> (Vec<Erasure>, u64) {
        let (all, count) = &mut *self.waiting();
        (std::mem::take(all), *count)
    }

    /// Reports that the erasures up to this number were carried out.
    pub fn set_done(&self, count: u64) {
        self.done.send_replace(count);
    }

    /// Waits for a new erasure.
    pub async fn until_added(&self) {
        self.added.notified().await;
    }

    /// Waits for a call of [`Self::until_done`].
    pub async fn until_awaited(&self) {
        self.awaited.notified().await;
    }
}
