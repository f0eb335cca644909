//! Programs: how they are started, receive a message, and react or fail.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use caxton_capabilities::{Address, AgentId, Shard, Topic, Verified};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::{EntityRef, agents::Version};
use crate::{
    agent::Run,
    envelope::{Budget, Envelope, Spending},
    gateway::Home,
    key_copy::KeyCopy,
    new_message::NewMessage,
    timers::TimerChanges,
};

/// How a program failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{reason}")]
pub struct ProgramFailure {
    /// A stable word (`trap`, `out-of-time`, `agent-error`, ...).
    pub kind: &'static str,
    /// One line, without contents of messages.
    pub reason: String,
    /// Set if the program refused the message itself and continues; `true` if it did not understand the message.
    pub own: Option<bool>,
    /// Whether a retry cannot succeed.
    pub lasting: bool,
    /// The text of the exception that ended the program, with several lines. It may quote contents of messages: only for
    /// the agent's log and for those who deploy it, never for senders, traces or dead letters.
    pub exception: Option<String>,
}

impl ProgramFailure {
    /// The kind of failures that the node caused.
    pub(crate) const UNAVAILABLE: &'static str = "unavailable";

    /// The kind for a remote agent whose device does not receive messages. The attempt does not count.
    pub const OFFLINE: &'static str = "offline";
    /// The kind for an instance that the sandbox has no room for.
    pub const AT_CAPACITY: &'static str = "at-capacity";

    /// The node failed to provide something that the program needs, such as reading a key. SECURITY: `reason` has no text that the
    /// program has chosen, because senders of any class receive it.
    #[must_use]
    pub const fn unavailable(reason: String) -> Self {
        Self {
            kind: Self::UNAVAILABLE,
            reason,
            own: None,
            lasting: false,
            exception: None,
        }
    }

    /// A failure that a retry would repeat, and that the program has not reported itself.
    #[must_use]
    pub const fn lasting(kind: &'static str, reason: String) -> Self {
        Self {
            kind,
            reason,
            own: None,
            lasting: true,
            exception: None,
        }
    }

    /// Whether the node caused the failure. Such attempts are not counted: a message must not become a dead letter
    /// because a disk was full for a while.
    #[must_use]
    pub fn is_of_node(&self) -> bool {
        self.kind == Self::UNAVAILABLE
    }
}

/// The tokens of a message: the one it is sent with, and the one that it delegates to the receiver.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Authorship {
    /// A sealed token; `None` for the agent's own, not narrowed.
    pub token: Option<Verified>,
    /// A token with which the receiver can act on behalf of the sender while it handles the message.
    pub delegated_token: Option<Arc<[u8]>>,
    /// See [`Envelope::budget`].
    pub budget: Option<Box<Budget>>,
}

/// The effects of a reaction, which are applied together.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Reaction {
    /// Messages, in order.
    pub sent: Vec<NewMessage>,
    /// Keys to set and to delete.
    pub writes: BTreeMap<String, Option<Vec<u8>>>,
    /// Timers to set and to cancel.
    pub timers: TimerChanges,
    /// Subscriptions to begin (`true`) and to end.
    pub subscriptions: BTreeMap<Topic, bool>,
}

/// The resources that a reaction used.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Usage {
    /// CPU time of the program.
    pub cpu: Duration,
    /// Time from start to end.
    pub wall: Duration,
    /// Calls to the host.
    pub host_calls: u32,
    /// Peak of memory in bytes.
    pub memory_peak: u64,
    /// Its external calls, and those of the agents that share its budget.
    pub spent: Spending,
}

/// The result of delivering one message.
pub struct Delivered {
    /// The instance, unless it ended or must be replaced.
    pub instance: Option<Box<dyn Instance>>,
    /// The reaction, or the failure.
    pub result: Result<Reaction, ProgramFailure>,
    /// The resources used.
    pub usage: Usage,
}

impl fmt::Debug for Delivered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Delivered")
            .field("alive", &self.instance.is_some())
            .field("result", &self.result)
            .field("usage", &self.usage)
            .finish()
    }
}

/// How far a reaction has come.
#[derive(Debug)]
pub enum Progress {
    /// It has ended.
    Done(Delivered),
    /// It waits for another agent. Dropping the call ends the instance.
    Asks(Box<Call>),
    /// It has begun a call outside the cluster, which cannot be undone. Dropping the rest ends the instance.
    CallsOut(Rest),
}

/// The rest of a reaction.
pub struct Rest(pub BoxFuture<'static, Progress>);

impl fmt::Debug for Rest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rest").finish_non_exhaustive()
    }
}

/// A reaction that calls another agent.
pub struct Call {
    /// The request. The actor gives it its id and label.
    pub request: NewMessage,
    /// How long the reply may take.
    pub timeout: Duration,
    /// Continues the reaction.
    pub resume: Box<dyn FnOnce(CallResult) -> BoxFuture<'static, Progress> + Send>,
}

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call")
            .field("receiver", &self.request.receiver)
            .finish_non_exhaustive()
    }
}

/// The reply to a call.
pub type CallResult = Result<Arc<Envelope>, CallFailure>;

/// Why a call has no reply.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CallFailure {
    /// A stable word (`no-reply`, `cycle`, `trap`, ...).
    pub kind: String,
    /// One line.
    pub reason: String,
    /// What the receiver has spent before it failed.
    #[serde(skip)]
    pub budget: Option<Box<Budget>>,
}

impl CallFailure {
    pub(crate) fn new(kind: &str, reason: String) -> Self {
        let kind = kind.to_owned();
        Self {
            kind,
            reason,
            budget: None,
        }
    }
}

/// One running copy of a program. It may run in this process or in another one.
pub trait Instance: Send {
    /// Delivers one message. Dropping the future ends the instance.
    fn deliver(self: Box<Self>, envelope: Arc<Envelope>) -> BoxFuture<'static, Progress>;

    /// The run for which it was started.
    fn run(&self) -> Option<&Arc<Run>> {
        None
    }

    /// Ends the instance, and keeps its slot if it has one.
    fn into_slot(self: Box<Self>) -> Option<Arc<dyn InstanceSlot>> {
        None
    }
}

/// The capacity that an instance had in the sandbox. No other agent or entity gets it until it is dropped.
pub trait InstanceSlot: Send + Sync {
    /// As [`Programs::start`], for the same program. It also succeeds in a full sandbox.
    fn start(
        self: Arc<Self>,
        order: StartOrder,
    ) -> BoxFuture<'static, Result<Box<dyn Instance>, ProgramFailure>>;
}

/// A request to start an instance.
#[derive(Clone, Debug)]
pub struct StartOrder {
    /// The agent.
    pub agent: AgentId,
    /// The address of the agent, or of its entity.
    pub address: Address,
    /// The version to run.
    pub version: Arc<Version>,
    /// Where the agent's keys are.
    pub home: Arc<Home>,
    /// The copy of them that a migration reads, or a query beside a run.
    pub copy: Option<Arc<KeyCopy>>,
    /// The only attempt that the instance makes, if that has a journal.
    pub run: Option<Arc<Run>>,
}

impl StartOrder {
    /// The id under which the ledger has the keys that the instance reads.
    #[must_use]
    pub fn keys_id(&self) -> AgentId {
        let agent = self.agent;
        let entity = self.address.entity.clone();
        entity.map_or(agent, |id| {
            EntityRef {
                agent: Shard::of(&id).id(agent),
                id,
            }
            .key()
        })
    }
}

/// Runs the programs of this node.
pub trait Programs: Send + Sync + 'static {
    /// Starts an instance under the limits of its version.
    fn start(
        &self,
        order: StartOrder,
    ) -> BoxFuture<'static, Result<Box<dyn Instance>, ProgramFailure>>;

    /// The memory that an instance of the version may have, in bytes.
    fn memory_limit(&self, version: &Version) -> u64;

    /// The size that the journal of a run may have, in bytes; 0 if the version has no journal.
    fn journal_limit(&self, version: &Version) -> usize;

    /// The time after which the node cancels a run of the version.
    fn run_time_limit(&self, version: &Version) -> Duration;
}
