//! Tasks, and what clients, programs and the server have seen of each. A message contains only the number of its task, and padding.

use std::{collections::BTreeMap, fmt, sync::Arc};

use caxton_actors::envelope::Envelope;
use caxton_capabilities::Address;
use serde::{Deserialize, Serialize};

use super::{agents, stream::Stream};
use crate::{chance, cluster::ATTEMPTS_MAX};

pub(super) const CONTENT_TYPE: &str = "text/x-task";

/// Each fifth message has this size. A receiver with little room refuses it, and still has room for the next one.
const LARGE_BYTES: usize = 3 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct TaskId(pub(super) usize);

impl TaskId {
    pub(crate) fn of(envelope: &Envelope) -> Option<Self> {
        let content = (&*envelope.content_type == CONTENT_TYPE).then_some(&envelope.content)?;
        let number = str::from_utf8(content).ok()?.split(' ').next()?;
        number.parse().ok().map(Self)
    }

    pub(super) fn content(self) -> Arc<[u8]> {
        let number = self.0.to_string().into_bytes();
        if self.0 % 5 != 4 {
            return number.into();
        }
        let mut padded = [b' '; LARGE_BYTES];
        (padded.iter_mut().zip(number)).for_each(|(byte, digit)| *byte = digit);
        padded.into()
    }
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "task {}", self.0)
    }
}

/// What a reaction does besides writing its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Send(TaskId),
    /// For the agent itself, after so many milliseconds.
    Timer(u64, TaskId),
    /// One task for each subscriber.
    Publish(Vec<TaskId>),
    Ask(TaskId),
    /// Calls the server outside the cluster.
    Call,
    Sleep(u64),
    /// Streams a part to the client. Another attempt may send another one, as a model does.
    Part,
    /// Fails so many attempts, with [`u32::MAX`] all.
    Trap(u32),
}

impl Step {
    /// The tasks that are committed with the reaction.
    pub(crate) fn sent(&self) -> &[TaskId] {
        match self {
            Self::Send(task) | Self::Timer(_, task) => std::slice::from_ref(task),
            Self::Publish(tasks) => tasks,
            Self::Ask(_) | Self::Call | Self::Sleep(_) | Self::Part | Self::Trap(_) => &[],
        }
    }
}

/// How a client sends a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Manner {
    /// Durable, without waiting for a reply.
    Inform,
    Request,
    /// A request that is not durable.
    AtMostOnce,
    /// It only reads the length of the log.
    Query,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// With its number.
    Client(usize, Manner),
    /// A step of this task.
    Step(TaskId),
}

/// What a client was told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The message has no effect, for this reason.
    Refused(&'static str),
    /// Nothing, or that it may have an effect.
    Unknown,
    Accepted,
    /// It was accepted before.
    Duplicate,
    /// With the length of the log.
    Replied(u64),
}

/// One request of a client.
#[derive(Clone, Debug)]
pub(crate) struct Attempt {
    pub(crate) sent_ms: u64,
    pub(crate) answered_ms: u64,
    pub(crate) answer: Answer,
}

impl Attempt {
    pub(crate) const fn is_accepted(&self) -> bool {
        !matches!(self.answer, Answer::Refused(_) | Answer::Unknown)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Task {
    pub(crate) receiver: Address,
    pub(crate) origin: Origin,
    pub(crate) steps: Vec<Step>,
    pub(crate) attempts: Vec<Attempt>,
    pub(super) traps: u32,
    /// The results that a program has received, by step, each with when it first has.
    pub(crate) results: BTreeMap<usize, (Option<u64>, u64)>,
    /// What its client has of its stream, if it follows that.
    pub(crate) stream: Option<Stream>,
}

impl Task {
    pub(crate) fn always_traps(&self) -> bool {
        self.steps.contains(&Step::Trap(u32::MAX))
    }
}

crate::state!(Vec<Task>);

pub(crate) fn with<T>(id: TaskId, change: impl FnOnce(&mut Task) -> T) -> T {
    state(|tasks| change(tasks.get_mut(id.0).expect("no task is removed")))
}

pub(crate) fn receiver(id: TaskId) -> Address {
    with(id, |task| task.receiver.clone())
}

pub(crate) fn all() -> BTreeMap<TaskId, Task> {
    state(|tasks| (0..).map(TaskId).zip(tasks.iter().cloned()).collect())
}

/// A task without steps.
pub(crate) fn plain(receiver: Address, origin: Origin) -> TaskId {
    state(|tasks| {
        tasks.push(Task {
            receiver,
            origin,
            steps: Vec::new(),
            attempts: Vec::new(),
            traps: 0,
            results: BTreeMap::new(),
            stream: None,
        });
        TaskId(tasks.len() - 1)
    })
}

/// The kinds of steps that a run has. Runs that lack some kinds go deeper into the others.
#[derive(Clone, Debug)]
pub(crate) struct Mix(Vec<Kind>);

#[derive(Clone, Copy, Debug)]
enum Kind {
    Send,
    /// Many messages for one receiver, which fill its queue.
    Burst,
    Timer,
    Publish,
    Ask,
    Call,
    Sleep,
    Stream,
    Trap,
}

impl Mix {
    pub(crate) fn draw() -> Self {
        use Kind::{Ask, Burst, Call, Publish, Send, Sleep, Stream, Timer, Trap};
        let all = [
            Send, Send, Burst, Timer, Publish, Ask, Ask, Call, Call, Sleep, Stream, Stream, Trap,
        ];
        let drawn = all.into_iter().filter(|_| chance::percent(75));
        Self(drawn.chain([Send]).collect())
    }

    pub(crate) fn only_sends() -> Self {
        Self(vec![Kind::Send])
    }

    pub(crate) fn only_bursts() -> Self {
        Self(vec![Kind::Burst])
    }

    /// A task whose steps go up to `depth` agents further.
    pub(crate) fn task(&self, receiver: Address, origin: Origin, depth: u32) -> TaskId {
        let id = plain(receiver.clone(), origin);
        if depth > 0 && !agents::is_vault(&receiver) {
            let mut steps: Vec<_> = (0..chance::pick(&[0, 1, 1, 2]))
                .flat_map(|_| self.steps(id, &receiver, depth - 1))
                .collect();
            steps.dedup_by(|one, other| matches!((one, other), (Step::Trap(_), Step::Trap(_))));
            with(id, |task| task.steps = steps);
        }
        id
    }

    fn steps(&self, id: TaskId, own: &Address, depth: u32) -> Vec<Step> {
        let task = |receiver| self.task(receiver, Origin::Step(id), depth);
        let step = match chance::pick(&self.0) {
            Kind::Publish if own.tenant.as_str() == "acme" => {
                Step::Publish(agents::SUBSCRIBERS.map(agents::address).map(task).into())
            }
            Kind::Send | Kind::Publish => Step::Send(task(agents::any())),
            Kind::Burst => {
                let receiver = agents::any();
                let send = |_| Step::Send(plain(receiver.clone(), Origin::Step(id)));
                return (0..chance::number(3..=8)).map(send).collect();
            }
            Kind::Timer => Step::Timer(chance::pick(&[0, 50, 4_000]), task(own.clone())),
            Kind::Ask => Step::Ask(task(agents::callee_of(own))),
            Kind::Call => Step::Call,
            // After more than a second the run leaves memory.
            Kind::Sleep => Step::Sleep(chance::pick(&[20, 1_500])),
            Kind::Stream if matches!(with(id, |task| task.origin), Origin::Client(..)) => {
                return vec![Step::Part; chance::count(1..=4)];
            }
            Kind::Stream => return Vec::new(),
            Kind::Trap => Step::Trap(chance::pick(&[1, 1, ATTEMPTS_MAX - 2, u32::MAX])),
        };
        vec![step]
    }
}
