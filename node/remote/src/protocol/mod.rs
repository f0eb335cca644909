//! What both ends share. The bytes are specified in docs/internals/formats/remote.md.

mod closing;
mod control;
mod enrolment;
mod lines;
mod messages;
pub(crate) mod proxy;
pub(crate) mod tls;

pub use closing::{CloseCode, Closed};
pub use control::{
    FromDevice, FromGateway, Hello, Posture, TunnelGrant, TunnelRequest, Update, Welcome,
};
pub use enrolment::{EnrollAnswer, EnrollIntent, EnrollToken, ParseTokenError, RefusalKind};
pub(crate) use enrolment::{EnrollLine, proof_bytes};
pub use lines::line;
pub(crate) use lines::{Lines, base64_bytes, write_line};
pub use messages::{
    Attempt, CALL_TIMEOUT_MS, CAPACITY_MAX, Content, Event, Incoming, OPEN_REQUESTS_MAX, Outgoing,
    Request, WITHDRAWN,
};

/// The UDP port of gateways.
pub const PORT: u16 = 4600;

/// Limits of a line of enrolment or control. The gateway's contain certificates and revocation lists.
pub(crate) const DEVICE_LINE_BYTES_MAX: usize = 32 << 10;
pub(crate) const GATEWAY_LINE_BYTES_MAX: usize = 256 << 10;

/// Random bytes from the system's generator.
pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).expect("aws-lc aborts instead of failing");
    bytes
}

/// A text of the other end, for a terminal or a log: one line of at most 400 characters.
pub(crate) fn printable(text: &str) -> String {
    text.chars()
        .filter(|letter| !letter.is_control())
        .take(400)
        .collect()
}

pub(crate) fn locked<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex
        .lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner)
}
