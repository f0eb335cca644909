//! Lets one request at a time obtain a program that the node lacks. The others wait, and then find it stored.
//!
//! Otherwise each of many first deployments would unpack or fetch its own copy, and take a place in the compiler's queue.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError, Weak},
};

use caxton_actors::ports::Digest;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

/// The programs that requests are obtaining.
#[derive(Debug, Default)]
pub struct Arrivals(Mutex<HashMap<Digest, Weak<AsyncMutex<()>>>>);

impl Arrivals {
    /// Waits until no other request is obtaining this program.
    pub async fn lock(&self, program: Digest) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            locks.retain(|_, lock| lock.strong_count() > 0);
            let entry = locks.entry(program).or_default();
            let lock = entry.upgrade().unwrap_or_default();
            *entry = Arc::downgrade(&lock);
            lock
        };
        lock.lock_owned().await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn only_requests_for_the_same_program_wait_and_unused_locks_are_dropped() {
        let (arrivals, [one, other]) = (Arrivals::default(), [Digest([1; 32]), Digest([2; 32])]);
        let first = arrivals.lock(one).await;
        assert!(arrivals.lock(one).now_or_never().is_none());
        assert!(arrivals.lock(other).now_or_never().is_some());
        drop(first);
        assert!(arrivals.lock(one).now_or_never().is_some());
        assert_eq!(arrivals.0.lock().unwrap().len(), 1);
    }
}
