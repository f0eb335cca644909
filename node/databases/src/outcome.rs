//! How a call ends without a result.

use caxton_egress::{CallFailure, FailureKind};

/// Characters of a server's message.
const MESSAGE_CHARS_MAX: usize = 2_000;

/// The SQLSTATE of a write in a transaction that only reads, as on a replica.
pub(crate) const READ_ONLY: &str = "25006";

/// The server has refused a statement or a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusal {
    /// An SQLSTATE such as `23505`, or the first word of an error of Redis.
    pub code: String,
    pub message: String,
}

impl Refusal {
    pub(crate) fn new(code: &str, message: &str) -> Self {
        Self {
            code: code.chars().take(32).collect(),
            message: message.chars().take(MESSAGE_CHARS_MAX).collect(),
        }
    }

    /// Whether it describes the role or state of the server, and not the call. After a failover its name may have another address.
    pub(crate) fn is_of_server(&self) -> bool {
        [READ_ONLY, "READONLY", "MASTERDOWN", "LOADING"].contains(&&*self.code)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Error {
    /// The connection stays usable.
    Refused(Refusal),
    /// The connection has ended, perhaps after the server has committed.
    Broken(String),
    /// The connection must not be used again.
    Failed(CallFailure),
}

impl Error {
    pub(crate) fn malformed() -> Self {
        let reason = "the server's reply is malformed: check the scheme and the port of the URL";
        FailureKind::Failed.because(reason).into()
    }

    pub(crate) fn too_large(bytes_max: usize) -> Self {
        let reason = format!("the result has more than {bytes_max} bytes");
        FailureKind::TooLarge.because(reason).into()
    }

    /// For an error of the login, after which no statement was sent.
    pub(crate) fn of_login(self) -> CallFailure {
        match self {
            Self::Refused(Refusal { code, message }) => {
                // Too many connections, a start or a stop of the server.
                let is_temporary = ["53", "57", "LOADING", "BUSY"]
                    .iter()
                    .any(|class| code.starts_with(class));
                let kind = if is_temporary {
                    FailureKind::Unreachable
                } else {
                    FailureKind::Denied
                };
                if code == "NOAUTH" {
                    return kind.because("the server asks for a password, and none is set");
                }
                kind.because(format!("the server refuses the login: {message}"))
            }
            Self::Broken(reason) => FailureKind::Unreachable.because(format!(
                "the connection has ended during the login: {reason}"
            )),
            Self::Failed(failure) => failure,
        }
    }
}

impl From<CallFailure> for Error {
    fn from(failure: CallFailure) -> Self {
        Self::Failed(failure)
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Self::Broken(error.to_string())
    }
}

impl From<Error> for CallFailure {
    fn from(error: Error) -> Self {
        match error {
            Error::Refused(Refusal { code, message }) => {
                FailureKind::Invalid.because(format!("{message} ({code})"))
            }
            Error::Broken(reason) => Self {
                // A repeated write takes effect once.
                is_transient: true,
                ..FailureKind::Failed
                    .because(format!("the connection to the server has ended: {reason}"))
            },
            Error::Failed(failure) => failure,
        }
    }
}
