//! The error of all calls that wait for an answer from outside the reaction.

use std::fmt;

use crate::Error;

/// How a cancellation starts in [`Error::Failed`], which has no kind.
const CANCELLED_PREFIX: &str = "cancelled: ";

/// Why a call of an agent, an HTTP server or a model has no answer. With `?` it becomes [`Error::Failed`] with the text
/// `KIND: REASON`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallError {
    /// A stable word.
    ///
    /// Of an agent: after `no-reply`, `unreachable` and `reply-refused` the request may have been handled, or may still
    /// be. After all others it has no effect: `cycle`, `too-deep`, `denied`, `not-accepted`, `unknown-receiver`,
    /// `stopped`, `busy`, `too-large`, `quota`, `invalid`, or a fault of the receiver, such as `agent-error` or `trap`.
    ///
    /// Of an HTTP server or a model: after `denied`, `invalid`, `not-found`, `quota`, `busy` and `unreachable` the
    /// request was not sent, unless the reason names a redirect. After `no-reply`, `too-large` and `failed` it may have
    /// had an effect. `busy` and `failed` are also the errors of a model's provider.
    pub kind: String,
    /// The explanation for people.
    pub reason: String,
}

impl CallError {
    /// An error for a test or another [`Host`](crate::Host).
    #[must_use]
    pub fn new(kind: &str, reason: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            reason: reason.to_owned(),
        }
    }

    /// Whether the run was cancelled. The call may have had an effect, and later calls are made, so they can undo it.
    #[must_use]
    #[inline]
    pub fn is_cancelled(&self) -> bool {
        self.kind == "cancelled"
            || (self.kind == "failed" && self.reason.starts_with(CANCELLED_PREFIX))
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.kind, self.reason)
    }
}

impl std::error::Error for CallError {}

impl From<CallError> for Error {
    fn from(error: CallError) -> Self {
        Self::Failed(error.to_string())
    }
}

/// The kind is the name of the case in the contract, such as `not-found`.
impl From<Error> for CallError {
    fn from(error: Error) -> Self {
        let (kind, reason) = match error {
            Error::Denied(reason) => ("denied", reason),
            Error::NotFound(reason) => ("not-found", reason),
            Error::Quota(reason) => ("quota", reason),
            Error::Invalid(reason) => ("invalid", reason),
            Error::Failed(reason) => ("failed", reason),
        };
        let kind = kind.to_owned();
        Self { kind, reason }
    }
}

impl Error {
    /// [`CallError::is_cancelled`] after `?`, and for [`Context::call_tool`](crate::Context::call_tool).
    #[must_use]
    #[inline]
    pub fn is_cancelled(&self) -> bool {
        matches!(self, Self::Failed(text) if text.starts_with(CANCELLED_PREFIX))
    }
}
