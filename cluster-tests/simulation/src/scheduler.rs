//! Virtual time, and the processes that run in it: one for each start of a node, and the *director*, which has clients and faults.
//!
//! Each process is a tokio runtime with a paused clock. So a kill is exact: the runtime is dropped, and no task runs another line.
//! Processes reach each other only by [`post`], which takes at least a millisecond. A *step* lets one process catch up with the time,
//! gives it the jobs that are due, and runs it until it is idle.
//!
//! tokio does not tell when the next timer of a runtime is due. So a process without jobs gets a step every [`IDLE_STEP_MS`], and
//! others see what its timers have caused up to that much later, as they would on a busy machine.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    rc::Rc,
    time::Duration,
};

use tokio::{
    runtime::{Builder, Runtime},
    sync::oneshot,
    time::{Instant, advance, sleep_until},
};

use crate::{events, machine::NodeId};

const IDLE_STEP_MS: u64 = 8;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProcessId(u32);

/// It is started first.
pub(crate) const DIRECTOR: ProcessId = ProcessId(0);

type Job = Box<dyn FnOnce()>;

struct Process {
    node: Option<NodeId>,
    runtime: Rc<Runtime>,
    /// Its start, by the clock of the simulation and by that of its runtime.
    started: (u64, Instant),
    /// By their time, and then in the order of their posts.
    jobs: BTreeMap<(u64, u64), Job>,
    idle_step_ms: u64,
    is_paused: bool,
    has_been_paused: bool,
}

#[derive(Default)]
struct Scheduler {
    now_ms: u64,
    current: ProcessId,
    started: u32,
    posted: u64,
    processes: BTreeMap<ProcessId, Process>,
    agenda: BTreeSet<(u64, ProcessId)>,
    /// A runtime cannot be dropped within a step.
    killed: Vec<Process>,
}

crate::state!(Scheduler);

/// The time since the start of the run.
pub(crate) fn now_ms() -> u64 {
    state(|all| all.now_ms)
}

/// The process that has the present step. It may have been killed in it.
pub(crate) fn current() -> ProcessId {
    state(|all| all.current)
}

/// The node of that process; `None` for the director, and after a kill.
pub(crate) fn current_node() -> Option<NodeId> {
    state(|all| all.processes.get(&all.current)?.node)
}

pub(crate) fn is_alive(process: ProcessId) -> bool {
    state(|all| all.processes.contains_key(&process))
}

pub(crate) fn is_paused(process: ProcessId) -> bool {
    state(|all| all.processes.get(&process).is_some_and(|one| one.is_paused))
}

pub(crate) fn start(node: Option<NodeId>) -> ProcessId {
    let runtime = Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime without threads and sockets needs nothing of the system");
    let origin = {
        let _entered = runtime.enter();
        Instant::now()
    };
    state(|all| {
        let id = ProcessId(all.started);
        all.started += 1;
        let process = Process {
            node,
            runtime: Rc::new(runtime),
            started: (all.now_ms, origin),
            jobs: BTreeMap::new(),
            idle_step_ms: 0,
            is_paused: false,
            has_been_paused: false,
        };
        all.processes.insert(id, process);
        id
    })
}

/// Ends a process. If it has the present step, its tasks run until they wait, and what they post is lost.
pub(crate) fn kill(process: ProcessId) {
    state(|all| all.killed.extend(all.processes.remove(&process)));
}

/// Stops or continues a process, as `SIGSTOP` and `SIGCONT` do.
pub(crate) fn set_paused(process: ProcessId, is_paused: bool) {
    state(|all| {
        if let Some(one) = all.processes.get_mut(&process) {
            one.has_been_paused |= is_paused;
            one.is_paused = is_paused;
            all.agenda.insert((all.now_ms + 1, process));
        }
    });
}

/// Lets a process run `job` after a delay, unless it is killed before.
pub(crate) fn post(to: ProcessId, delay_ms: u64, job: impl FnOnce() + 'static) {
    if is_alive(to) && is_alive(current()) {
        state(|all| {
            let due_ms = all.now_ms + delay_ms.max(1);
            all.posted += 1;
            all.agenda.insert((due_ms, to));
            let process = all.processes.get_mut(&to).expect("it is alive");
            process.jobs.insert((due_ms, all.posted), Box::new(job));
        });
    }
}

/// Runs a future in a process. Returns `None` if that is killed first.
pub(crate) async fn run_in<T: Send + 'static>(
    process: ProcessId,
    work: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let (caller, (reply, answer)) = (current(), oneshot::channel());
    post(process, 1, move || {
        tokio::spawn(async move {
            let result = work.await;
            post(caller, 1, move || drop(reply.send(result)));
        });
    });
    answer.await.ok()
}

/// Runs `direct` in the director, and all processes that it starts, until it has ended or an invariant is broken.
pub(crate) fn run(direct: impl Future<Output = ()> + Send + 'static) {
    assert_eq!(start(None), DIRECTOR, "a thread has one run");
    post(DIRECTOR, 1, || {
        tokio::spawn(async {
            direct.await;
            kill(DIRECTOR);
        });
    });
    while is_alive(DIRECTOR) && !events::has_failed() {
        drop(state(|all| mem::take(&mut all.killed)));
        let next = state(|all| all.agenda.pop_first());
        let (now_ms, process) = next.expect("the director has a further step");
        step(now_ms, process);
    }
}

fn step(now_ms: u64, id: ProcessId) {
    let due = state(|all| {
        let process = all.processes.get_mut(&id).filter(|one| !one.is_paused)?;
        (all.now_ms, all.current) = (now_ms, id);
        all.agenda.remove(&(process.idle_step_ms, id));
        process.idle_step_ms = now_ms + IDLE_STEP_MS;
        all.agenda.insert((process.idle_step_ms, id));
        let later = process.jobs.split_off(&(now_ms + 1, 0));
        let jobs = mem::replace(&mut process.jobs, later);
        // The idle step that was removed may have had the time of this job.
        let next_job = process.jobs.keys().next();
        all.agenda.extend(next_job.map(|(due_ms, _)| (*due_ms, id)));
        let now = process.started.1 + Duration::from_millis(now_ms - process.started.0);
        let jumps = mem::take(&mut process.has_been_paused);
        Some((Rc::clone(&process.runtime), now, jumps, jobs))
    });
    let Some((runtime, now, jumps, jobs)) = due else {
        return;
    };
    runtime.block_on(async {
        if jumps {
            // All its timers fire at once, and not one after the other.
            advance(now.saturating_duration_since(Instant::now())).await;
        } else if Instant::now() < now {
            sleep_until(now).await;
        }
        jobs.into_values().for_each(|job| job());
        // A paused clock advances only when no task can run.
        sleep_until(now + Duration::from_millis(1)).await;
    });
}
