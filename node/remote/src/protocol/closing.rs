//! Why a connection ends, and whether its session ends with it.

use std::time::Duration;

use quinn::{Connection, ConnectionError};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::printable;

/// QUIC's application error codes, in their order.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum CloseCode {
    Goodbye,
    Protocol,
    Unavailable,
    Draining,
    Denied,
    Revoked,
    Terminated,
    Expired,
    Replaced,
    Certificate,
    NotEnrolled,
    Slow,
    Moving,
}

const CODES: [(CloseCode, &str); 13] = [
    (CloseCode::Goodbye, "goodbye"),
    (CloseCode::Protocol, "protocol"),
    (CloseCode::Unavailable, "unavailable"),
    (CloseCode::Draining, "draining"),
    (CloseCode::Denied, "denied"),
    (CloseCode::Revoked, "revoked"),
    (CloseCode::Terminated, "terminated"),
    (CloseCode::Expired, "expired"),
    (CloseCode::Replaced, "replaced"),
    (CloseCode::Certificate, "certificate"),
    (CloseCode::NotEnrolled, "not-enrolled"),
    (CloseCode::Slow, "slow"),
    (CloseCode::Moving, "moving"),
];

impl CloseCode {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        CODES.get(self as usize).map_or("", |(_, name)| name)
    }

    /// Whether the session cannot be continued.
    #[must_use]
    pub const fn ends_session(self) -> bool {
        matches!(
            self,
            Self::Goodbye
                | Self::Protocol
                | Self::Denied
                | Self::Revoked
                | Self::Terminated
                | Self::Expired
                | Self::NotEnrolled
        )
    }

    pub fn because(self, reason: impl Into<String>) -> Closed {
        Closed {
            code: self,
            reason: reason.into(),
        }
    }
}

/// The end of a connection.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{reason}")]
pub struct Closed {
    pub code: CloseCode,
    pub reason: String,
}

impl Closed {
    pub(crate) fn send(&self, connection: &Connection) {
        caxton_mesh::congestion::close(connection, self.code as u32, self.told());
    }

    /// The reason for the device. SECURITY: an operator's name and reason are for the audit log, and the device may be a thief's.
    #[must_use]
    pub fn told(&self) -> &str {
        match self.code {
            CloseCode::Revoked => "the agent was revoked",
            CloseCode::Terminated => "an operator has terminated the session",
            _ => &self.reason,
        }
    }

    /// Why a stream of `connection` has ended. Its end can arrive just before that of the connection.
    pub(crate) async fn of(connection: &Connection) -> Self {
        match Box::pin(timeout(Duration::from_secs(1), connection.closed())).await {
            Ok(error) => error.into(),
            Err(_still_open) => CloseCode::Protocol.because("a stream of the session was closed"),
        }
    }
}

impl From<ConnectionError> for Closed {
    fn from(error: ConnectionError) -> Self {
        /// The TLS alerts about a certificate, as QUIC's codes (RFC 9001, section 4.8).
        const OF_CERTIFICATE: [u64; 7] = [0x12a, 0x12b, 0x12c, 0x12d, 0x12e, 0x130, 0x131];
        match error {
            ConnectionError::ApplicationClosed(close) => {
                let known = usize::try_from(close.error_code.into_inner())
                    .ok()
                    .and_then(|code| CODES.get(code));
                let code = known.map_or(CloseCode::Unavailable, |(code, _)| *code);
                code.because(printable(&String::from_utf8_lossy(&close.reason)))
            }
            ConnectionError::ConnectionClosed(close)
                if OF_CERTIFICATE.contains(&close.error_code.into()) =>
            {
                CloseCode::Certificate.because("the gateway has rejected the certificate")
            }
            ConnectionError::TimedOut => {
                CloseCode::Unavailable.because("the connection has timed out")
            }
            other => CloseCode::Unavailable.because(printable(&other.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_those_of_the_specification() {
        let specification = include_str!("../../../../docs/internals/formats/remote.md");
        for (number, (code, name)) in CODES.into_iter().enumerate() {
            assert_eq!(code as usize, number);
            let start = format!("| {number} | `{name}` | ");
            let row = specification
                .lines()
                .find_map(|row| row.strip_prefix(&start))
                .unwrap();
            assert_eq!(row.starts_with("ends"), code.ends_session(), "{name}");
        }
    }
}
