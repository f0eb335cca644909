//! Schedules reactions. Each starts on its caller's task; after 2 ms of processor time it continues
//! in the slow lane: a separate runtime whose threads run at idle priority. One that only computes briefly between its waits stays,
//! like a series of short reactions: in the slow lane each of its calls would wake another thread twice.
//!
//! So short reactions never wait behind long ones: measured with sixteen
//! tenants spinning on two cores, a neighbour's round trip stays below 5 µs instead of 2 ms and more.
//! While no core is idle, as during a compilation, those threads hardly run. Long reactions then share one thread at normal
//! priority.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;

use crate::clock::{self, PollClock};

/// Processor time a reaction may use at normal priority: two interruptions, which come each millisecond. Long enough to
/// start every demo program, short enough not to delay others noticeably.
const FAST_BUDGET: Duration = Duration::from_millis(2);

/// The same for an instance whose last reaction was long: it moves at the first interruption. Also what a long reaction may use
/// between two waits.
const REPEAT_BUDGET: Duration = Duration::from_micros(250);

/// A thread that loses its core for so long within one poll, which takes a millisecond, is starved.
const STARVED_AFTER: Duration = Duration::from_millis(50);
/// How long reactions avoid the starved threads before they try them again.
const RELIEF_FOR: Duration = Duration::from_secs(5);

/// The engine was stopped while the reaction ran.
#[derive(Debug)]
pub(crate) struct LaneStopped;

/// A reaction's output, and how it ran.
#[derive(Debug)]
pub(crate) struct Ran<T> {
    pub(crate) output: T,
    /// Whether it ran in one piece: then its processor time is all its time.
    pub(crate) was_uninterrupted: bool,
    /// Whether it continued on the slow lane.
    pub(crate) was_long: bool,
}

/// Until when the threads at idle priority count as starved.
#[derive(Debug, Default)]
struct Starvation(Mutex<Option<Instant>>);

impl Starvation {
    /// Notes the time that a poll has waited for a core. Returns whether the threads are starved.
    fn after(&self, waited: Duration, now: Instant) -> bool {
        let mut until = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if waited >= STARVED_AFTER {
            *until = Some(now + RELIEF_FOR);
        }
        until.is_some_and(|until| now < until)
    }
}

#[derive(Debug)]
pub(crate) struct SlowLane {
    handle: Handle,
    /// The thread at normal priority, if the others have idle priority.
    relief: Option<Handle>,
    starvation: Arc<Starvation>,
    runtimes: Mutex<Vec<Runtime>>,
    pub(crate) is_idle_priority: bool,
}

fn runtime(threads: usize, is_idle_priority: bool) -> std::io::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(threads.max(1))
        .thread_name("caxton-slow-lane")
        // Programs can sleep.
        .enable_time()
        .on_thread_start(move || {
            if is_idle_priority {
                run_at_idle_priority();
            }
        })
        .build()
}

impl SlowLane {
    pub(crate) fn start(threads: usize, is_idle_priority: bool) -> std::io::Result<Self> {
        let main = runtime(threads, is_idle_priority)?;
        let relief = is_idle_priority.then(|| runtime(1, false)).transpose()?;
        Ok(Self {
            handle: main.handle().clone(),
            relief: relief.as_ref().map(|runtime| runtime.handle().clone()),
            starvation: Arc::default(),
            runtimes: Mutex::new([main].into_iter().chain(relief).collect()),
            is_idle_priority,
        })
    }

    /// Stops the threads without waiting; their reactions are dropped at the next interruption.
    pub(crate) fn stop(&self) {
        let runtimes =
            std::mem::take(&mut *self.runtimes.lock().unwrap_or_else(PoisonError::into_inner));
        runtimes.into_iter().for_each(Runtime::shutdown_background);
    }

    /// Runs `work` on this task while it is short, then on the slow lane. The caller boxes it, so that the futures around
    /// it stay small.
    ///
    /// # Cancel safety
    /// Dropping the future ends the work at its next interruption and drops what it owns.
    pub(crate) async fn run<F>(
        &self,
        clock: &Arc<PollClock>,
        last_was_long: bool,
        mut work: Pin<Box<F>>,
    ) -> Result<Ran<F::Output>, LaneStopped>
    where
        F: Future + Send + 'static,
        F::Output: Send,
    {
        let (mut was_uninterrupted, mut before_wait) = (true, Duration::ZERO);
        let short = poll_fn(|context| {
            clock.poll_begins();
            let poll = work.as_mut().poll(context);
            let spent = clock.poll_ends();
            let is_long = if last_was_long {
                spent >= REPEAT_BUDGET
            } else {
                // The first poll includes time in which the kernel ran another thread, so one late interruption proves nothing.
                spent >= FAST_BUDGET && !was_uninterrupted
            };
            if clock.is_waiting() {
                before_wait = spent;
            }
            let is_busy = spent.saturating_sub(before_wait) >= REPEAT_BUDGET;
            match poll {
                Poll::Ready(output) => Poll::Ready(Some(output)),
                Poll::Pending if is_long && is_busy => Poll::Ready(None),
                Poll::Pending => {
                    was_uninterrupted = false;
                    clock.use_thread_clock();
                    Poll::Pending
                }
            }
        });
        if let Some(output) = short.await {
            return Ok(Ran {
                output,
                was_uninterrupted,
                was_long: false,
            });
        }
        clock.use_thread_clock();
        let output = self.finish(clock, work).await?;
        Ok(Ran {
            output,
            was_uninterrupted: false,
            was_long: true,
        })
    }

    async fn finish<F>(
        &self,
        clock: &Arc<PollClock>,
        mut work: Pin<Box<F>>,
    ) -> Result<F::Output, LaneStopped>
    where
        F: Future + Send + 'static,
        F::Output: Send,
    {
        loop {
            let relief = self
                .relief
                .as_ref()
                .filter(|_| self.starvation.after(Duration::ZERO, clock::now()));
            let starvation = self.relief.as_ref().map(|_| Arc::clone(&self.starvation));
            let stay = stay(work, Arc::clone(clock), starvation, relief.is_some());
            let mut task = Owned(relief.unwrap_or(&self.handle).spawn(stay));
            work = match (&mut task.0).await {
                Ok(Ok(output)) => return Ok(output),
                Ok(Err(unfinished)) => unfinished,
                // A panic in the host's code is resumed on the caller's task, as without lanes.
                Err(error) => match error.try_into_panic() {
                    Ok(panic) => std::panic::resume_unwind(panic),
                    Err(_) => return Err(LaneStopped),
                },
            };
        }
    }
}

/// Polls `work` until it ends, or returns it when it belongs on the other threads.
async fn stay<F: Future>(
    mut work: Pin<Box<F>>,
    clock: Arc<PollClock>,
    starvation: Option<Arc<Starvation>>,
    is_relieved: bool,
) -> Result<F::Output, Pin<Box<F>>> {
    let output = poll_fn(|context| {
        let (begun, before) = (clock::now(), clock.spent());
        clock.poll_begins();
        let poll = work.as_mut().poll(context);
        let (ran, now) = (clock.poll_ends().saturating_sub(before), clock::now());
        let waited = if is_relieved {
            Duration::ZERO
        } else {
            (now - begun).saturating_sub(ran)
        };
        let is_starved = starvation
            .as_ref()
            .is_some_and(|known| known.after(waited, now));
        match poll {
            Poll::Pending if is_starved != is_relieved => Poll::Ready(None),
            poll => poll.map(Some),
        }
    });
    output.await.ok_or(work)
}

/// A task that is aborted when dropped.
struct Owned<T>(JoinHandle<T>);

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[expect(
    unsafe_code,
    reason = "no safe crate sets a thread's scheduling policy"
)]
fn run_at_idle_priority() {
    // The kernel's `sched_param` is one integer. musl's has more fields, and its `sched_setscheduler` always fails.
    let (call, priority): (_, libc::c_int) = (libc::SYS_sched_setscheduler, 0);
    // SAFETY: 0 is the calling thread, the pointer is valid for the call, and the kernel only reads it.
    let done = unsafe { libc::syscall(call, 0, libc::SCHED_IDLE, &raw const priority) };
    if done != 0 {
        let error = std::io::Error::last_os_error();
        tracing::warn!(%error, "idle priority is not available: long reactions run at normal priority");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The scheduling policy of the lane's thread.
    fn policy(is_idle_priority: bool) -> Option<String> {
        let lane = SlowLane::start(1, is_idle_priority).unwrap();
        let status = lane
            .handle
            .spawn(async { std::fs::read_to_string("/proc/thread-self/stat") });
        let caller = Builder::new_current_thread().build().unwrap();
        let status = caller.block_on(status).unwrap().unwrap();
        lane.stop();
        // proc(5): the 41st field is the policy, the 39th after the name in parentheses.
        let mut fields = status.rsplit(')').next()?.split_whitespace();
        fields.nth(38).map(str::to_owned)
    }

    #[tokio::test]
    #[expect(
        clippy::disallowed_methods,
        reason = "the thread must stand still within a poll"
    )]
    async fn reaction_that_loses_its_core_continues_at_normal_priority() {
        let lane = SlowLane::start(1, true).unwrap();
        let clock = Arc::new(PollClock::new());
        clock.use_thread_clock();
        let policy = || {
            let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
            stat.rsplit_once(") ")
                .unwrap()
                .1
                .split(' ')
                .nth(38)
                .unwrap()
                .parse::<i32>()
                .unwrap()
        };
        let work = async move {
            let before = policy();
            // To the lane this looks like a core that others have taken.
            std::thread::sleep(STARVED_AFTER * 2);
            tokio::task::yield_now().await;
            (before, policy())
        };
        let policies = lane.finish(&clock, Box::pin(work)).await.unwrap();
        assert_eq!(policies, (libc::SCHED_IDLE, libc::SCHED_OTHER));
        assert!(
            !lane
                .starvation
                .after(Duration::ZERO, clock::now() + RELIEF_FOR)
        );
        lane.stop();
    }

    #[test]
    fn slow_lane_runs_only_on_idle_processors() {
        assert_eq!(policy(true), Some(libc::SCHED_IDLE.to_string()));
        assert_eq!(policy(false), Some(libc::SCHED_OTHER.to_string()));
    }

    #[tokio::test]
    async fn reaction_is_long_only_if_it_computes_between_its_waits() {
        let lane = SlowLane::start(1, false).unwrap();
        for (between, is_long) in [(Duration::ZERO, false), (REPEAT_BUDGET, true)] {
            let clock = Arc::new(PollClock::new());
            clock.reset(clock::now());
            let own = Arc::clone(&clock);
            let work = Box::pin(async move {
                while own.in_poll() < FAST_BUDGET {}
                own.wait_begins();
                tokio::task::yield_now().await;
                own.wait_ends();
                let begun = own.in_poll();
                while own.in_poll() < begun + between {}
                tokio::task::yield_now().await;
            });
            let ran = lane.run(&clock, false, work).await.unwrap();
            assert_eq!(ran.was_long, is_long);
        }
        lane.stop();
    }

    #[tokio::test]
    async fn reaction_that_was_delayed_once_is_not_long() {
        let lane = SlowLane::start(1, false).unwrap();
        for (interruptions, is_long) in [(1, false), (2, true)] {
            let clock = Arc::new(PollClock::new());
            // The first poll begins with the reaction, so the clock counts this delay.
            clock.reset(clock::now());
            while clock.in_poll() < FAST_BUDGET {}
            let work = Box::pin(async move {
                for _ in 0..interruptions {
                    tokio::task::yield_now().await;
                }
            });
            assert_eq!(
                lane.run(&clock, false, work).await.unwrap().was_long,
                is_long
            );
        }
        lane.stop();
    }
}
