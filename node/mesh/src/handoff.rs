//! Runs the next task of a message's path on the thread that woke it.
//!
//! A message passes five tasks between the socket and the socket. Tokio keeps three of them on one thread, and wakes another
//! thread for the rest, which takes longer than all their work. So a task of the mesh that wakes a *follower* polls it itself,
//! directly after its own poll, when it holds no lock. Everything else is scheduled by tokio as usual.

use std::{
    any::Any,
    cell::RefCell,
    collections::VecDeque,
    future::poll_fn,
    io,
    net::UdpSocket,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU8, AtomicU64, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    time::Instant,
};

use futures_util::{future::BoxFuture, task::AtomicWaker};
use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};

/// Followers that one poll of a task runs, so that the other tasks of its thread get their turn.
const FOLLOWERS_MAX: usize = 3;

/// Bits of [`Follower::state`].
const POLLING: u8 = 1;
const WOKEN: u8 = 2;

static MESHES: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static LEADING: RefCell<Leading> = const {
        RefCell::new(Leading { mesh: None, room: 0, woken: VecDeque::new() })
    };
}

/// The poll of a task that runs on this thread.
struct Leading {
    /// `None` outside such a poll.
    mesh: Option<Handoff>,
    /// Followers that it may still take.
    room: usize,
    woken: VecDeque<Arc<Follower>>,
}

/// The tasks of one mesh. Another mesh of the process may use another runtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Handoff(u64);

impl Handoff {
    pub(crate) fn new() -> Self {
        Self(MESHES.fetch_add(1, Ordering::Relaxed))
    }

    /// Runs `future`, and the followers that it wakes.
    pub(crate) async fn lead<T>(self, future: impl Future<Output = T>) -> T {
        let mut future = std::pin::pin!(future);
        poll_fn(|context| self.with_followers(|| future.as_mut().poll(context))).await
    }

    /// As [`Self::lead`], and other tasks may poll `future`. It MUST NOT block, because they wait for it.
    pub(crate) async fn follow(self, future: BoxFuture<'static, ()>) {
        let owner = Owner(Arc::new(Follower {
            mesh: self,
            state: AtomicU8::new(0),
            task: AtomicWaker::new(),
            work: Mutex::new(Work::Running(future)),
        }));
        self.lead(poll_fn(|context| owner.poll(context))).await;
    }

    fn with_followers<T>(self, poll: impl FnOnce() -> T) -> T {
        let Some(_scope) = Scope::enter(self) else {
            return poll();
        };
        let polled = poll();
        while let Some(follower) = next_woken() {
            if follower.poll_once() {
                follower.task.wake();
            }
        }
        polled
    }
}

fn next_woken() -> Option<Arc<Follower>> {
    LEADING.with_borrow_mut(|leading| leading.woken.pop_front())
}

/// Ends the lead of a task, also after its panic.
struct Scope;

impl Scope {
    /// `None` within another scope.
    fn enter(mesh: Handoff) -> Option<Self> {
        LEADING.with_borrow_mut(|leading| {
            leading.mesh.is_none().then(|| {
                (leading.mesh, leading.room) = (Some(mesh), FOLLOWERS_MAX);
                Self
            })
        })
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        LEADING.with_borrow_mut(|leading| leading.mesh = None);
        while let Some(follower) = next_woken() {
            follower.task.wake();
        }
    }
}

enum Work {
    Running(BoxFuture<'static, ()>),
    /// The panic is resumed on the follower's own task.
    Panicked(Box<dyn Any + Send>),
    Ended,
}

/// A future with a task of its own, which other tasks may poll too.
///
/// INVARIANT: the thread that sets `WOKEN` outside a poll, or finds it set at the end of one, causes another poll.
struct Follower {
    mesh: Handoff,
    state: AtomicU8,
    task: AtomicWaker,
    work: Mutex<Work>,
}

impl Follower {
    fn work(&self) -> MutexGuard<'_, Work> {
        self.work.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Polls the future, or leaves that to the thread that polls it now. Returns whether it has ended.
    fn poll_once(self: &Arc<Self>) -> bool {
        let taken = |state| {
            Some(if state & POLLING == 0 {
                POLLING
            } else {
                state | WOKEN
            })
        };
        let (Ok(before) | Err(before)) =
            self.state
                .try_update(Ordering::AcqRel, Ordering::Acquire, taken);
        if before & POLLING != 0 {
            return false;
        }
        let mut work = self.work();
        if let Work::Running(future) = &mut *work {
            let waker = Waker::from(Arc::clone(self));
            let poll = || future.as_mut().poll(&mut Context::from_waker(&waker));
            match catch_unwind(AssertUnwindSafe(poll)) {
                Ok(Poll::Pending) => {}
                Ok(Poll::Ready(())) => *work = Work::Ended,
                Err(panic) => *work = Work::Panicked(panic),
            }
        }
        let has_ended = !matches!(*work, Work::Running(_));
        drop(work);
        if self.state.swap(0, Ordering::AcqRel) & WOKEN != 0 && !has_ended {
            // Perhaps it yields, so tokio decides when it continues.
            self.task.wake();
        }
        has_ended
    }
}

impl Wake for Follower {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.fetch_or(WOKEN, Ordering::AcqRel) != 0 {
            return;
        }
        // A thread that ends has no `LEADING` any more.
        let is_taken = LEADING.try_with(|leading| {
            let mut leading = leading.borrow_mut();
            let is_taken = leading.mesh == Some(self.mesh) && leading.room > 0;
            if is_taken {
                leading.room -= 1;
                leading.woken.push_back(Arc::clone(self));
            }
            is_taken
        });
        if is_taken != Ok(true) {
            self.task.wake();
        }
    }
}

/// A follower on its own task. Dropping it drops the future.
struct Owner(Arc<Follower>);

impl Owner {
    fn poll(&self, context: &Context<'_>) -> Poll<()> {
        self.0.task.register(context.waker());
        if !self.0.poll_once() {
            return Poll::Pending;
        }
        if let Work::Panicked(panic) = self.end() {
            resume_unwind(panic);
        }
        Poll::Ready(())
    }

    fn end(&self) -> Work {
        std::mem::replace(&mut *self.0.work(), Work::Ended)
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        drop(self.end());
    }
}

/// A runtime for another QUIC endpoint of the process, on which a packet does not change its thread.
#[must_use]
pub fn runtime() -> Arc<dyn Runtime> {
    Arc::new(Handoff::new())
}

/// Tokio for quinn, whose tasks become followers.
impl Runtime for Handoff {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
    }

    fn spawn(&self, future: BoxFuture<'static, ()>) {
        TokioRuntime.spawn(Box::pin(self.follow(future)));
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

#[cfg(test)]
mod tests;
