//! The error of every call: a kind for programs, and a text for people.

use std::{fmt, io, path::PathBuf};

/// A failed call.
#[derive(Debug)]
#[non_exhaustive]
pub enum Error {
    /// The socket cannot be opened.
    NotRunning {
        /// The socket's path.
        socket: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The connection is closed, for this reason. Open requests may have taken effect; connect again.
    Disconnected(String),
    /// The request was refused or has no result. The connection is still usable.
    Request {
        /// A word such as `denied`, `unknown-receiver`, `offline`, `busy`, `no-reply`, `invalid` or `interrupted`.
        kind: String,
        /// An explanation for people.
        reason: String,
    },
    /// The message with this id has ended already.
    Ended(String),
    /// Another loop already receives the messages of this connection.
    Receiving,
}

impl Error {
    /// The kind of [`Error::Request`], or `not-running`, `disconnected`, `ended` or `receiving`.
    pub fn kind(&self) -> &str {
        match self {
            Self::NotRunning { .. } => "not-running",
            Self::Disconnected(_) => "disconnected",
            Self::Request { kind, .. } => kind,
            Self::Ended(_) => "ended",
            Self::Receiving => "receiving",
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.kind())?;
        match self {
            Self::NotRunning { socket, source } => write!(
                f,
                "cannot open `{}` ({}): run `caxton agent connect` as this user, or set CAXTON_AGENT_SOCKET to its socket",
                socket.display(),
                source.kind()
            ),
            Self::Disconnected(reason) | Self::Request { reason, .. } => f.write_str(reason),
            Self::Ended(id) => write!(f, "message `{id}` has ended already"),
            Self::Receiving => {
                f.write_str("another loop already receives the messages of this connection")
            }
        }
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::NotRunning { source, .. } => Some(source),
            _ => None,
        }
    }
}
