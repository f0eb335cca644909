//! Polls a connection again at once if it has woken itself.
//!
//! hyper passes the body of a request through a channel to a handler on the same task, which wakes that task. The runtime
//! takes this for a task that yields: it puts the task at the end of its queue and wakes another worker thread, which
//! finds nothing to do. That costs more than handling a message.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures_util::task::AtomicWaker;

/// Polls in a row, so that a future that really yields cannot keep a worker thread.
const POLLS_MAX: usize = 2;

/// Bits of [`Relay::state`].
const POLLING: u8 = 1;
const WOKEN: u8 = 2;

/// The waker of the future. It wakes the task only between polls.
#[derive(Default)]
struct Relay {
    state: AtomicU8,
    task: AtomicWaker,
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.fetch_or(WOKEN, Ordering::AcqRel) & POLLING == 0 {
            self.task.wake();
        }
    }
}

/// The output of `future`.
///
/// # Cancel safety
/// As safe as `future`.
pub(super) async fn absorb_own_wakes<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let relay = Arc::<Relay>::default();
    let waker = Waker::from(Arc::clone(&relay));
    poll_fn(|context| {
        relay.task.register(context.waker());
        for _ in 0..POLLS_MAX {
            // INVARIANT: a wake-up before this swap is seen by the poll, one during the poll by the next swap, and a later
            // one reaches the task.
            relay.state.swap(POLLING, Ordering::AcqRel);
            let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
            let was_woken = relay.state.swap(0, Ordering::AcqRel) & WOKEN != 0;
            if polled.is_ready() || !was_woken {
                return polled;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::{cell::RefCell, sync::atomic::AtomicUsize};

    use super::*;

    /// A task that counts its wake-ups.
    #[derive(Default)]
    struct Task(AtomicUsize);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn task_is_woken_from_outside_and_by_a_future_that_keeps_yielding() {
        for (own_wakes, polls, task_wakes) in [(0, 1, 0), (1, 2, 0), (100, 2, 1)] {
            let wakers = RefCell::new(Vec::new());
            let future = poll_fn(|context| {
                if wakers.borrow().len() < own_wakes {
                    context.waker().wake_by_ref();
                }
                wakers.borrow_mut().push(context.waker().clone());
                Poll::<()>::Pending
            });
            let task = Arc::<Task>::default();
            let waker = Waker::from(Arc::clone(&task));
            let mut future = pin!(absorb_own_wakes(future));
            let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
            assert!(polled.is_pending());
            assert_eq!(wakers.borrow().len(), polls, "{own_wakes} own wake-ups");
            assert_eq!(task.0.load(Ordering::Relaxed), task_wakes);
            wakers.borrow()[0].wake_by_ref();
            assert_eq!(task.0.load(Ordering::Relaxed), task_wakes + 1);
        }
    }
}
