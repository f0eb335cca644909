//! The worker process: loads programs, confines itself, and runs instances until the node closes its socket.

use std::collections::HashMap;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::pin::pin;
use std::process::ExitCode;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use caxton_capabilities::Digest;
use tokio::runtime::Builder;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, timeout_at};

use super::channel::{Receiver, lock, read_frame, split, write_frame};
use super::confine;
use super::protocol::{Answer, Effects, Order, Ready, Report};
use super::proxy::{Calls, Proxy};
use crate::clock::PollClock;
use crate::{Delivered, Engine, Fault, Instance, Limits, Message, Program, Usage};

/// Threads for the long reactions of one tenant, if the machine has as many cores.
const SLOW_THREADS_MAX: usize = 4;
/// How long a reaction may wait for cores, besides its `wall`: a little later the node takes the worker for hung.
const STARVED_AFTER: Duration = Duration::from_secs(8);

/// Native code that receives each log line of a program, and returns the line to write. With it a test gives a program what an
/// escape from WebAssembly would. The product has none.
pub type Escape = fn(&str) -> String;

/// Serves the node that has started this process through [`crate::Workers`]. MUST be the first thing that the process does: it
/// closes all other files, and drops its privileges permanently.
pub fn run_worker(escape: Option<Escape>) -> ExitCode {
    confine::close_inherited();
    match serve(escape) {
        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => ExitCode::FAILURE,
        Ok(()) | Err(_) => ExitCode::SUCCESS,
    }
}

fn socket(descriptor: BorrowedFd<'_>) -> io::Result<UnixStream> {
    descriptor.try_clone_to_owned().map(UnixStream::from)
}

fn serve(escape: Option<Escape>) -> io::Result<()> {
    let mut node = socket(io::stdin().as_fd())?;
    let (short, long) = (socket(io::stdout().as_fd())?, socket(io::stderr().as_fd())?);
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let prepared = confine::begin().and_then(|has_landlock| {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let programs = load(&mut node, cores.min(SLOW_THREADS_MAX))?;
        let sockets = runtime.block_on(async { split(node.try_clone()?) })?;
        confine::complete()?;
        Ok((has_landlock, runtime, programs, sockets))
    });
    let ready = prepared.as_ref().map(|(has_landlock, ..)| *has_landlock);
    let ready: Ready = ready.map_err(ToString::to_string);
    write_frame(&node, &ready)?;
    let (_, runtime, programs, (orders, answers)) = prepared?;
    let instances = Arc::new(Instances {
        programs,
        calls: Arc::new(Calls::new(short, long, escape)),
        slots: Mutex::default(),
    });
    // As a task: waking the future of `block_on` would cost two system calls.
    let serving = runtime.spawn(async move {
        tokio::select! {
            biased;
            error = instances.calls.reports.send_all(answers) => Err(error),
            ended = instances.follow(orders) => ended,
        }
    });
    let ended = runtime.block_on(serving);
    runtime.shutdown_background();
    ended?
}

fn load(node: &mut UnixStream, slow_threads: usize) -> io::Result<HashMap<Digest, Program>> {
    let is_idle_priority = read_frame(node)?;
    let engine = Engine::of_worker(slow_threads, is_idle_priority).map_err(io::Error::other)?;
    let mut programs = HashMap::new();
    while let Some(artifact) = read_frame::<Option<Vec<u8>>>(node)? {
        let program = Program::of_bytes(&engine, &artifact, Path::new("from the node"));
        let program = program.map_err(io::Error::other)?;
        program.prepare_memory().map_err(io::Error::other)?;
        programs.insert(program.digest(), program);
    }
    Ok(programs)
}

enum Slot {
    Idle(Instance),
    Running(AbortHandle),
}

struct Instances {
    programs: HashMap<Digest, Program>,
    calls: Arc<Calls>,
    slots: Mutex<HashMap<u64, Slot>>,
}

impl Instances {
    async fn follow(self: &Arc<Self>, mut orders: Receiver) -> io::Result<()> {
        let mut tasks = JoinSet::new();
        loop {
            let (id, order): (u64, Order) = tokio::select! {
                biased;
                // Without its answer the node would wait until it ends this worker.
                Some(Err(error)) = next_panic(&mut tasks) => return Err(error),
                order = orders.next(|| usize::MAX) => order?,
            };
            let asking = lock(&self.calls.asking).remove(&id);
            if matches!(order, Order::Reply(_) | Order::Event(_)) {
                let _ended = asking.is_some_and(|asking| asking.send(order).is_ok());
                continue;
            }
            let (slot, this) = (lock(&self.slots).remove(&id), Arc::clone(self));
            let task = match (order, slot) {
                (
                    Order::Start {
                        program,
                        limits,
                        environment,
                    },
                    _,
                ) => tasks.spawn(async move {
                    this.start(id, program, limits, environment).await;
                }),
                (Order::Deliver(message), Some(Slot::Idle(instance))) => {
                    tasks.spawn(async move { this.deliver(id, instance, message).await })
                }
                (Order::Deliver(_) | Order::Reply(_) | Order::Event(_), _) => {
                    return Err(io::ErrorKind::InvalidInput.into());
                }
                (Order::Remove, slot) => {
                    if let Some(Slot::Running(task)) = slot {
                        task.abort();
                    }
                    continue;
                }
            };
            // INVARIANT: this runtime has one thread, so the task has not run yet.
            lock(&self.slots).insert(id, Slot::Running(task));
        }
    }

    async fn start(
        &self,
        id: u64,
        program: Digest,
        limits: Limits,
        environment: Vec<(String, String)>,
    ) {
        let host = Arc::new(Proxy {
            instance: id,
            calls: Arc::clone(&self.calls),
        });
        let (wall, environment) = (limits.wall, Arc::new(environment.into_iter().collect()));
        let started = match self.programs.get(&program) {
            Some(program) => {
                within(
                    wall,
                    None,
                    program.start(Arc::new(limits), environment, host),
                )
                .await
            }
            None => Err(Fault::Stopped),
        };
        match started.flatten() {
            Ok(instance) => {
                let answer = Answer {
                    result: Ok(Effects::default()),
                    is_alive: true,
                    recycle: false,
                    usage: Usage::default(),
                };
                self.answer(id, Some(instance.in_worker()), answer);
            }
            Err(fault) => self.answer(id, None, Answer::failed(fault)),
        }
    }

    async fn deliver(&self, id: u64, instance: Instance, message: Message) {
        let Delivered {
            instance,
            recycle,
            result,
            usage,
        } = match within(
            instance.wall(),
            Some(instance.clock()),
            instance.deliver(message),
        )
        .await
        {
            Ok(delivered) => delivered,
            Err(fault) => return self.answer(id, None, Answer::failed(fault)),
        };
        let result = result.map(|reaction| {
            // The node already has the messages to which it gave an id.
            let returned = reaction.sent.into_iter().filter(|(id, _)| id.is_empty());
            Effects {
                returned: returned.map(|(_, message)| message).collect(),
                writes: reaction.writes.into_iter().collect(),
            }
        });
        let is_alive = instance.is_some();
        self.answer(
            id,
            instance,
            Answer {
                result,
                is_alive,
                recycle,
                usage,
            },
        );
    }

    fn answer(&self, id: u64, instance: Option<Instance>, answer: Answer) {
        match instance {
            Some(instance) => lock(&self.slots).insert(id, Slot::Idle(instance)),
            None => lock(&self.slots).remove(&id),
        };
        self.calls.reports.push(&(id, Report::Done(answer)));
    }
}

/// Forgets tasks that have ended, and returns when one has panicked, or none is left.
async fn next_panic(tasks: &mut JoinSet<()>) -> Option<io::Result<()>> {
    loop {
        if let Err(error) = tasks.join_next().await?
            && error.is_panic()
        {
            return Some(Err(error.into()));
        }
    }
}

/// The output of `work`, unless it runs much longer than `wall`. The waits on its `clock` do not count.
async fn within<T>(
    wall: Duration,
    clock: Option<Arc<PollClock>>,
    work: impl Future<Output = T>,
) -> Result<T, Fault> {
    let (mut work, unmoved) = (pin!(work), Instant::now() + wall + STARVED_AFTER);
    let mut deadline = unmoved;
    loop {
        if let Ok(output) = timeout_at(deadline, &mut work).await {
            return Ok(output);
        }
        deadline = unmoved
            + clock
                .as_ref()
                .map_or(Duration::ZERO, |clock| clock.waited());
        if deadline <= Instant::now() {
            let (limit, max) = ("wall", wall);
            return Err(Fault::OutOfTime { limit, max });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn reaction_that_gets_no_core_is_abandoned() {
        let wall = Duration::from_secs(1);
        let taking = |seconds| within(wall, None, tokio::time::sleep(Duration::from_secs(seconds)));
        assert!(taking(8).await.is_ok());
        assert!(matches!(
            taking(10).await,
            Err(Fault::OutOfTime { limit: "wall", .. })
        ));
    }
}
