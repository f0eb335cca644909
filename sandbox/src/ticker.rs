//! The thread that interrupts programs: it increments the engine's epoch each millisecond while reactions
//! run, and sleeps if there are none for a while, so that an idle node does not wake the processor.

use std::sync::atomic::{
    AtomicBool, AtomicUsize,
    Ordering::{Relaxed, SeqCst},
};
use std::sync::{Arc, OnceLock, Weak};
use std::thread::{self, JoinHandle, Thread};
use std::time::Duration;

use wasmtime::EngineWeak;

/// Interval of interruptions.
const TICK: Duration = Duration::from_millis(1);
/// Ticks without a reaction after which the thread sleeps. The next reaction wakes it, which takes longer than a short
/// reaction itself; each tick costs about as much.
const IDLE_TICKS: u32 = 20;
/// Counters of running reactions. Threads use different ones, so that they do not contend for one cache line.
const COUNTERS: usize = 16;

/// The reactions that one thread started.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Counter {
    running: AtomicUsize,
    /// Whether one has started since the last tick. Most end before the next.
    has_started: AtomicBool,
    /// The ticker's state and thread, for reactions that resume.
    ticker: OnceLock<(Weak<Shared>, Thread)>,
}

/// Numbers the threads that start reactions.
static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static COUNTER: usize = THREADS.fetch_add(1, Relaxed) % COUNTERS;
}

#[derive(Debug, Default)]
struct Shared {
    running: [Arc<Counter>; COUNTERS],
    asleep: AtomicBool,
    stopped: AtomicBool,
}

impl Shared {
    /// Registers a running reaction. `None` if the ticker was stopped: then nothing could interrupt the reaction.
    fn enter(&self, thread: &Thread) -> Option<Running> {
        // INVARIANT: a counter is incremented before `stopped` and `asleep` are read, and the thread reads all counters
        // after it reads or sets those; so at least one sees the other, and no reaction runs without ticks.
        let counter = self.running.get(COUNTER.with(|number| *number))?;
        counter.has_started.store(true, Relaxed);
        counter.running.fetch_add(1, SeqCst);
        let running = Running(Arc::clone(counter));
        if self.stopped.load(SeqCst) {
            return None;
        }
        if self.asleep.load(SeqCst) {
            thread.unpark();
        }
        Some(running)
    }

    fn is_over(&self) -> bool {
        self.stopped.load(SeqCst) && self.is_idle()
    }

    fn is_idle(&self) -> bool {
        let mut counters = self.running.iter();
        counters.all(|counter| counter.running.load(SeqCst) == 0)
    }

    /// Whether a reaction runs, or has run since the last call.
    fn was_used(&self) -> bool {
        let counters = self.running.iter();
        let started = counters.filter(|counter| counter.has_started.swap(false, Relaxed));
        started.count() > 0 || !self.is_idle()
    }
}

#[derive(Debug)]
pub(crate) struct Ticker {
    shared: Arc<Shared>,
    thread: Thread,
    // Kept so that the thread has an owner; it ends by itself after `stop`.
    _handle: JoinHandle<()>,
}

/// Keeps the ticker active until dropped.
#[derive(Debug)]
pub(crate) struct Running(Arc<Counter>);

/// A reaction that waits, and needs no interruptions meanwhile.
#[derive(Debug)]
pub(crate) struct Paused(Arc<Counter>);

impl Running {
    pub(crate) fn pause(self) -> Paused {
        Paused(Arc::clone(&self.0))
    }
}

impl Paused {
    /// As [`Ticker::enter`].
    pub(crate) fn resume(self) -> Option<Running> {
        let (shared, thread) = self.0.ticker.get()?;
        shared.upgrade()?.enter(thread)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, SeqCst);
    }
}

impl Ticker {
    pub(crate) fn start(engine: EngineWeak) -> std::io::Result<Self> {
        Self::calling(move || engine.upgrade().map(|engine| engine.increment_epoch()))
    }

    /// A ticker that calls `interrupt` at each tick, until it returns `None`.
    fn calling(interrupt: impl Fn() -> Option<()> + Send + 'static) -> std::io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let for_thread = Arc::clone(&shared);
        let handle = thread::Builder::new()
            .name("caxton-epoch".to_owned())
            .spawn(move || tick(&for_thread, interrupt))?;
        for counter in &shared.running {
            (counter.ticker).get_or_init(|| (Arc::downgrade(&shared), handle.thread().clone()));
        }
        Ok(Self {
            shared,
            thread: handle.thread().clone(),
            _handle: handle,
        })
    }

    /// Registers a running reaction. `None` if the ticker was stopped: then nothing could interrupt the reaction.
    pub(crate) fn enter(&self) -> Option<Running> {
        self.shared.enter(&self.thread)
    }

    /// Prevents new reactions. The thread ends after the last running one.
    pub(crate) fn stop(&self) {
        self.shared.stopped.store(true, SeqCst);
        self.thread.unpark();
    }
}

fn tick(shared: &Shared, interrupt: impl Fn() -> Option<()>) {
    let mut idle = 0_u32;
    while !shared.is_over() {
        thread::park_timeout(TICK);
        if interrupt().is_none() {
            return;
        }
        if shared.was_used() {
            idle = 0;
            continue;
        }
        idle = idle.saturating_add(1);
        if idle < IDLE_TICKS {
            continue;
        }
        shared.asleep.store(true, SeqCst);
        while !shared.was_used() && !shared.stopped.load(SeqCst) {
            thread::park();
        }
        shared.asleep.store(false, SeqCst);
        idle = 0;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;

    use super::*;

    #[test]
    fn reaction_between_two_ticks_ends_the_sleep() {
        let (ticked, ticks) = sync_channel(1_024);
        let ticker = Ticker::calling(move || ticked.try_send(()).ok()).unwrap();
        let count_ticks = || {
            for _ in 0..IDLE_TICKS {
                ticks.recv_timeout(Duration::from_secs(30)).unwrap();
            }
            while !ticker.shared.asleep.load(SeqCst) {
                thread::yield_now();
            }
        };
        count_ticks();
        assert_eq!(ticks.try_iter().count(), 0, "an idle ticker sleeps");
        // Otherwise each of these reactions would have to wake the thread.
        for _ in 0..3 {
            drop(ticker.enter());
            count_ticks();
        }
        ticker.stop();
    }
}
