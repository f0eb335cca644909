//! Why an external call has failed, as a program receives it.

use http::StatusCode;

/// The longest reason, in characters: it may quote a server.
const REASON_CHARS_MAX: usize = 600;

/// The class of a failure.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum FailureKind {
    /// A right, a policy, the binding of a secret or the address check forbids the call.
    Denied,
    Invalid,
    NotFound,
    /// A limit or a budget is used up.
    Quota,
    /// Too many calls at a time, here or at the server.
    Busy,
    /// No connection was made.
    Unreachable,
    /// The timeout has passed.
    NoReply,
    TooLarge,
    /// The connection broke, or the server's response is an error or malformed.
    Failed,
}

impl FailureKind {
    /// The word in the contract, in traces and in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Denied => "denied",
            Self::Invalid => "invalid",
            Self::NotFound => "not-found",
            Self::Quota => "quota",
            Self::Busy => "busy",
            Self::Unreachable => "unreachable",
            Self::NoReply => "no-reply",
            Self::TooLarge => "too-large",
            Self::Failed => "failed",
        }
    }

    /// A failure of this kind. The reason is cut to one line.
    pub fn because(self, reason: impl AsRef<str>) -> CallFailure {
        let letters = reason.as_ref().chars().take(REASON_CHARS_MAX);
        let reason = letters.map(|letter| if letter.is_control() { ' ' } else { letter });
        CallFailure {
            kind: self,
            reason: reason.collect(),
            is_transient: matches!(self, Self::Busy | Self::Unreachable),
            retry_after: None,
        }
    }
}

/// An external call has failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{reason}")]
pub struct CallFailure {
    pub kind: FailureKind,
    /// One line, without values of secrets.
    pub reason: String,
    /// Whether the same request may succeed soon.
    pub is_transient: bool,
    /// The server's `Retry-After`.
    pub retry_after: Option<String>,
}

impl CallFailure {
    /// Adds what the response that has caused it says about a retry.
    #[must_use]
    pub fn of_response(mut self, status: StatusCode, retry_after: Option<&str>) -> Self {
        let is_transient = status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error();
        self.is_transient |= is_transient && self.kind != FailureKind::Quota;
        self.retry_after = retry_after.map(str::to_owned);
        self
    }
}

/// The innermost cause of an error: the outer ones of HTTP libraries only name their layer.
pub(crate) fn root_cause<'a>(
    mut error: &'a (dyn std::error::Error + 'static),
) -> &'a (dyn std::error::Error + 'static) {
    while let Some(source) = error.source() {
        error = source;
    }
    error
}
