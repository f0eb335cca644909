//! The invariants by name, and the report of a broken one.

use std::{collections::BTreeSet, fmt};

use tracing::Level;

use crate::{
    cluster::PROGRESS_WITHIN,
    events::{self, Subject},
    workload::task::{self, Origin, TaskId},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Invariant {
    Once,
    State,
    Order,
    Calls,
    Owner,
    Duplicate,
    Stream,
    Progress,
    Recovery,
    Assertion,
    /// What a scenario with a fixed story expects.
    Story,
}

impl Invariant {
    const fn text(self) -> &'static str {
        match self {
            Self::Once => {
                "a message that was acknowledged or committed takes effect once, and no other one does"
            }
            Self::State => {
                "state is the result of the committed reactions, and replies come from that state"
            }
            Self::Order => {
                "the messages of one sender to one receiver keep their order in a conversation"
            }
            Self::Calls => "a finished call is not made again",
            Self::Owner => {
                "an agent has one owner, and replicas at the same index have the same rows"
            }
            Self::Duplicate => {
                "the answer `duplicate` implies that the receiver has the effect, also after a restore"
            }
            Self::Stream => "a stream ends with exactly the parts of the committed attempt",
            Self::Progress => "when the faults end, all queues drain and all runs end",
            Self::Recovery => "a node starts from whatever a crash has left on its disk",
            Self::Assertion => "no assertion of the product fails, and nothing panics",
            Self::Story => "the scenario takes its course",
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Violation {
    invariant: Invariant,
    text: String,
    /// The messages concerned.
    tasks: Vec<TaskId>,
    /// Whether it may be over a moment later, because a timer or a move is still to come.
    pub(super) may_pass: bool,
}

impl Violation {
    pub(crate) const fn new(invariant: Invariant, text: String) -> Self {
        Self {
            invariant,
            text,
            tasks: Vec::new(),
            may_pass: false,
        }
    }

    pub(crate) fn of(invariant: Invariant, task: TaskId, text: String) -> Self {
        Self::new(invariant, format!("{task}: {text}")).and(task)
    }

    pub(crate) fn late(what: &str) -> Self {
        let text = format!("not within {PROGRESS_WITHIN:?}: {what}");
        Self::new(Invariant::Progress, text)
    }

    pub(super) fn and(mut self, task: TaskId) -> Self {
        self.tasks.push(task);
        self
    }

    pub(super) const fn for_now(mut self) -> Self {
        self.may_pass = true;
        self
    }
}

/// With the history of its messages and of those that have caused them, between the faults and the warnings of the nodes.
impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parent = |id: &TaskId| match task::with(*id, |task| task.origin) {
            Origin::Step(parent) => Some(parent),
            Origin::Client(..) => None,
        };
        let chain = |id: &TaskId| std::iter::successors(Some(*id), parent);
        let tasks: BTreeSet<_> = self.tasks.iter().flat_map(chain).collect();
        f.write_str(&events::history(|subject| match subject {
            Subject::Task(task) => tasks.contains(&task),
            Subject::Cluster => true,
            Subject::Log(level) => level <= Level::WARN,
        }))?;
        for id in tasks {
            let task = task::with(id, |task| task.clone());
            writeln!(
                f,
                "{id} is for {}, from {:?}, with {:?}",
                task.receiver, task.origin, task.steps
            )?;
        }
        writeln!(f, "broken: {}", self.invariant.text())?;
        f.write_str(&self.text)
    }
}
