//! The reasons why a reaction or a start failed.

use std::time::Duration;

use crate::bindings::{AgentError, SUSPENDED};
use crate::draft::{Over, QueueError};

/// A reaction or a start failed. Nothing that the reaction sent or wrote has an effect.
///
/// The text never quotes a payload; [`AgentError::text`] and [`Fault::exception`] have the program's own texts.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Fault {
    /// The program returned an error, or a message that the node refused. The instance
    /// can still be used.
    #[error("the program returned the error `{}`", .0.kind())]
    Agent(AgentError),
    /// The program trapped. The instance has ended.
    #[error("the program trapped: {code}")]
    Trap {
        /// The trap, as reported by wasmtime, and the functions in which it happened.
        code: String,
        /// See [`Fault::exception`].
        exception: String,
    },
    /// The program called `exit`, in a reaction or in a start function. The instance has ended.
    #[error("{}", exit_text(*.status, .exception))]
    Exit {
        /// The status that the program gave.
        status: u8,
        /// See [`Fault::exception`].
        exception: String,
    },
    /// The reaction took too long. The instance has ended.
    #[error("the reaction exceeded the limit `{limit}` of {} ms", .max.as_millis())]
    OutOfTime {
        /// `wall` or `cpu`.
        limit: &'static str,
        /// The limit's value.
        max: Duration,
    },
    /// The program needed more memory than its limit, and trapped. The instance has ended.
    #[error("the program exceeded the limit `memory_bytes` of {max} bytes")]
    OutOfMemory {
        /// The limit's value in bytes.
        max: usize,
    },
    /// A limit was exceeded. The instance can still be used if only the size or number of messages was too large; it
    /// has ended if the program was interrupted.
    #[error("limit `{limit}` exceeded: {value}, allowed are {max}")]
    OverLimit {
        /// The limit's name.
        limit: &'static str,
        /// The value.
        value: u64,
        /// The limit's value.
        max: u64,
    },
    /// The program could not be started because of an error in the program.
    #[error("the program did not start: {detail}")]
    Start {
        /// The reason, as reported by wasmtime.
        detail: String,
    },
    /// The node has no capacity for another instance. Nothing was started; a later attempt may succeed.
    #[error("this node has reached its limit of {max} {what}")]
    AtCapacity {
        /// The exhausted resource: agents, memories, tables or mappings.
        what: &'static str,
        /// The limit.
        max: usize,
    },
    /// The host answered a wait with [`SUSPENDED`], and repeats the reaction later. The instance has ended.
    #[error("the run was suspended")]
    Suspended,
    /// The engine was stopped. The instance has ended.
    #[error("the engine was stopped")]
    Stopped,
    /// The worker process ended during the reaction, perhaps because of this program. The instance has ended.
    #[error("the worker process of the tenant was lost: {detail}")]
    WorkerLost {
        /// Its exit status, or why the node killed it.
        detail: String,
    },
    /// The node cannot start a worker process. A later attempt may succeed.
    #[error("cannot start a worker process for the tenant: {detail}")]
    NoWorker {
        /// The reason.
        detail: String,
    },
}

impl Fault {
    pub(crate) fn trap(code: String) -> Self {
        let exception = String::new();
        Self::Trap { code, exception }
    }

    pub(crate) fn exit(status: u8) -> Self {
        let exception = String::new();
        Self::Exit { status, exception }
    }

    /// What the program wrote to standard error in the reaction that it ended by a trap, such as the traceback of an
    /// exception: at most 2 KiB. It may quote a payload, so only the program's owner may read it.
    #[must_use]
    pub fn exception(&self) -> Option<&str> {
        match self {
            Self::Trap { exception, .. } | Self::Exit { exception, .. } => {
                Some(exception.as_str()).filter(|text| !text.is_empty())
            }
            _ => None,
        }
    }

    /// A stable word for metrics, audit records and dead letters.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Agent(error) => error.kind(),
            Self::Trap { .. } => "trap",
            Self::Exit { .. } => "exit",
            Self::OutOfTime { limit: "cpu", .. } => "out-of-cpu-time",
            Self::OutOfTime { .. } => "out-of-wall-time",
            Self::OutOfMemory { .. } => "out-of-memory",
            Self::OverLimit { .. } => "over-limit",
            Self::Start { .. } => "start",
            Self::AtCapacity { .. } => "at-capacity",
            Self::Suspended => SUSPENDED,
            Self::Stopped => "stopped",
            Self::WorkerLost { .. } => "worker-lost",
            Self::NoWorker { .. } => "no-worker",
        }
    }
}

/// Python and JavaScript end with status 1 after they have written an exception.
fn exit_text(status: u8, exception: &str) -> String {
    if status == 1 && !exception.is_empty() {
        "the program ended with an error; see its log".to_owned()
    } else {
        format!("the program ended itself with status {status}")
    }
}

impl From<Over> for Fault {
    fn from(over: Over) -> Self {
        Self::OverLimit {
            limit: over.limit,
            value: over.value,
            max: over.max,
        }
    }
}

impl From<QueueError> for Fault {
    fn from(error: QueueError) -> Self {
        match error {
            QueueError::Over(over) => over.into(),
            QueueError::Refused(refused) => Self::Agent(refused),
        }
    }
}

/// The first line of a wasmtime error, shortened for logs.
pub(crate) fn first_line(error: &wasmtime::Error) -> String {
    let text = error.root_cause().to_string();
    crate::log_budget::one_line(text.lines().next().unwrap_or_default(), 160)
}
