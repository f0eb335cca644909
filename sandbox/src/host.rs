//! The host calls of programs. Besides these, a program can only read clocks, random numbers and its own environment
//! variables, and write to standard output ([`crate::wasi`]); it has no files and no sockets.
//!
//! The sandbox counts each call and checks its sizes before it reaches the host. It does *not* check rights:
//! the implementer must do that on every call.

use std::future::ready;
use std::pin::Pin;
use std::time::Duration;

use crate::bindings::{AgentError, CallError, Due, Level, Message, Narrowing, Outgoing, Timer};
use crate::external::{AwaitedEvent, ExternalCall, ExternalEvent};

/// The reply to a call of another agent.
pub type AwaitedReply = Pin<Box<dyn Future<Output = Result<Message, CallError>> + Send>>;

/// A timer that a program sets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTimer {
    /// Its name.
    pub name: String,
    /// When it is due.
    pub due: Due,
    /// The media type of its message.
    pub content_type: String,
    /// The content of its message.
    pub content: Vec<u8>,
}

/// A task that calls no server, and the event that ends it unless it fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Task {
    /// [`ExternalEvent::Reply`].
    Ask(Outgoing),
    /// [`ExternalEvent::End`].
    Sleep(Due),
    /// [`ExternalEvent::Resolved`] has the value of the promise with this name.
    Promise(String),
}

/// A clock that programs read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProgramClock {
    /// Since 1970.
    Wall,
    /// Since the start of the instance.
    Monotonic,
    /// The next reading of [`Self::Monotonic`] that an earlier attempt has had, or 0. Programs do not see it.
    MonotonicAhead,
}

/// The most bytes of one call of [`Host::random`]: they take 0.4 ms.
pub(crate) const RANDOM_PART_BYTES: usize = 64 << 10;

/// One agent's view of its node.
///
/// Calls run on the program's thread, during the reaction. An implementer MUST return within
/// microseconds and MUST NOT block on locks that a reaction can hold; it MUST check the agent's right on
/// each call and return [`AgentError::Denied`] with the name of the missing right.
pub trait Host: Send + Sync + 'static {
    /// Writes one line to the agent's log: from `log.write` or from standard output. Rate and length are already within
    /// the limits, and control characters removed.
    fn log(&self, level: Level, text: String);

    /// Checks that `message` may be sent, and returns its id. It is sent with the
    /// [`crate::Reaction`], and not at all if the reaction fails.
    ///
    /// # Errors
    /// The reason, which the program receives.
    fn admit(&self, message: &Outgoing) -> Result<String, AgentError>;

    /// Narrows the authority of all further messages of the running reaction.
    ///
    /// # Errors
    /// Denied if `limits` would widen the authority, or if the host does not support this.
    fn narrow(&self, _limits: &Narrowing) -> Result<(), AgentError> {
        Err(not_offered())
    }

    /// Delegates a part of the agent's authority with all further messages to `receiver`.
    ///
    /// # Errors
    /// As [`Host::narrow`].
    fn delegate(&self, _receiver: &str, _limits: &Narrowing) -> Result<(), AgentError> {
        Err(not_offered())
    }

    /// Sends all further messages with the authority that the sender of the current message delegated.
    ///
    /// # Errors
    /// Denied if the sender delegated nothing, or if the host does not support this.
    fn act_for_sender(&self) -> Result<(), AgentError> {
        Err(not_offered())
    }

    /// Sends a request at once. The future MUST end within `timeout`, and MUST NOT do the work of the call itself: it is polled
    /// on the program's small stack.
    fn ask(&self, _request: Outgoing, _timeout: Duration) -> AwaitedReply {
        Box::pin(ready(Err(unsupported("calls").into())))
    }

    /// Sets a timer with the running reaction.
    ///
    /// # Errors
    /// The timer is invalid, or the agent has too many.
    fn set_timer(&self, _timer: NewTimer) -> Result<(), AgentError> {
        Err(unsupported("timers"))
    }

    /// Cancels a timer with the running reaction. Returns whether it existed.
    ///
    /// # Errors
    /// The store cannot be read.
    fn cancel_timer(&self, _name: &str) -> Result<bool, AgentError> {
        Err(unsupported("timers"))
    }

    /// Timers as [`Host::kv_keys`] lists keys, but with the changes of the running reaction.
    ///
    /// # Errors
    /// The store cannot be read.
    fn timers(
        &self,
        _prefix: &str,
        _after: Option<&str>,
        _limit: usize,
    ) -> Result<Vec<Timer>, AgentError> {
        Err(unsupported("timers"))
    }

    /// Begins or ends a subscription with the running reaction.
    ///
    /// # Errors
    /// The topic is invalid, or the agent has too many.
    fn set_subscribed(&self, _topic: &str, _is_subscribed: bool) -> Result<(), AgentError> {
        Err(unsupported("topics"))
    }

    /// Names of running agents of the same tenant that offer `service`.
    fn find(&self, service: &str) -> Vec<String>;

    /// The committed value of `key`. The sandbox handles writes of the running reaction.
    ///
    /// # Errors
    /// Denied, or the store cannot be read.
    fn kv_get(&self, key: &str) -> Result<Option<Vec<u8>>, AgentError>;

    /// Committed keys that start with `prefix`, in byte order, after `after`, at most `limit`. Fewer than
    /// `limit` means that there are no more.
    ///
    /// # Errors
    /// Denied, or the store cannot be read.
    fn kv_keys(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, AgentError>;

    /// The placeholder of a secret.
    ///
    /// # Errors
    /// Denied or not found.
    fn placeholder(&self, _name: &str) -> Result<String, AgentError> {
        Err(unsupported("secrets"))
    }

    /// Starts an external call, and returns its number. An implementer MUST do the work in another task, MUST end it within the
    /// limits `wait`, `external_calls` and `external_bytes`, and MUST cancel it at the end of the reaction.
    ///
    /// # Errors
    /// The call was not started.
    fn begin_external(&self, _call: ExternalCall) -> Result<u32, AgentError> {
        Err(unsupported("external calls"))
    }

    /// Starts a task, which is numbered, awaited and cancelled as an external call. An implementer MUST limit the number of open
    /// tasks, and outside a run MUST end each within the limit `wait`.
    ///
    /// # Errors
    /// The task was not started.
    fn begin_task(&self, _task: Task) -> Result<u32, AgentError> {
        Err(unsupported("tasks"))
    }

    /// The URL that resolves a promise.
    ///
    /// # Errors
    /// The run has not started the promise.
    fn promise_url(&self, _name: &str) -> Result<String, AgentError> {
        Err(unsupported("promises"))
    }

    /// The next event of one of these calls. A call that is not open fails at once.
    fn external_event(&self, calls: Vec<u32>, _timeout: Option<Duration>) -> AwaitedEvent {
        let failed = ExternalEvent::Failed(unsupported("external calls").into());
        Box::pin(ready(calls.first().map(|call| (*call, failed))))
    }

    /// Cancels an external call, unless it has ended.
    fn end_external(&self, _call: u32) {}

    /// The reading that the program receives in place of `now_ns`. This method and the next are called only with
    /// [`crate::Limits::has_journal`].
    fn time(&self, _clock: ProgramClock, now_ns: u64) -> u64 {
        now_ns
    }

    /// So many secure random bytes; `None` for those of the system.
    fn random(&self, _length: usize) -> Option<Vec<u8>> {
        None
    }
}

fn unsupported(what: &str) -> AgentError {
    AgentError::Denied(format!("this host does not support {what}"))
}

fn not_offered() -> AgentError {
    AgentError::Denied("this host does not support narrowing or delegating authority".to_owned())
}
