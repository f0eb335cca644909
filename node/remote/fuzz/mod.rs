//! Fuzz targets: each takes any bytes, panics when an invariant is broken, and returns whether the bytes were
//! accepted. The tests here are the smoke run; `fuzz_targets/` gives the same functions to cargo-fuzz, which
//! sets `cfg(fuzzing)`.
#![expect(clippy::missing_panics_doc, reason = "a panic is the finding")]

#[cfg(test)]
#[path = "../../../capabilities/fuzz/smoke.rs"]
mod smoke;

use serde::{Serialize, de::DeserializeOwned};

use crate::protocol::{
    self, EnrollAnswer, EnrollLine, EnrollToken, Event, FromDevice, FromGateway, Request,
};

/// A value that was read is written as one line, which has the same value.
fn is_stable<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> bool {
    let Ok(value) = serde_json::from_slice::<T>(bytes) else {
        return false;
    };
    let written = protocol::line(&value);
    assert_eq!(memchr::memchr(b'\n', &written), Some(written.len() - 1));
    let again = serde_json::from_slice::<T>(&written).map(|value| protocol::line(&value));
    assert_eq!(again.ok(), Some(written));
    true
}

/// Lines of enrolment, control and messages, in both directions.
pub fn line(bytes: &[u8]) -> bool {
    if let Err(answer) = Request::parse(bytes) {
        assert!(protocol::line(&answer).len() < 2_048);
    }
    [
        is_stable::<EnrollLine>(bytes),
        is_stable::<EnrollAnswer>(bytes),
        is_stable::<FromDevice>(bytes),
        is_stable::<FromGateway>(bytes),
        is_stable::<Request>(bytes),
        is_stable::<Event>(bytes),
    ]
    .contains(&true)
}

/// Enrolment tokens.
pub fn token(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    let token = text.parse::<EnrollToken>();
    token.is_ok_and(|token| {
        assert!(token.expose().eq_ignore_ascii_case(text.trim()));
        true
    })
}

#[cfg(test)]
mod tests {
    use super::{smoke::smoke, *};

    const FOLDER: &str = env!("CARGO_MANIFEST_DIR");

    #[test]
    fn any_line_of_a_remote_agent_is_refused_or_written_again() {
        smoke(FOLDER, "line", line);
    }

    #[test]
    fn enrolment_token_has_one_spelling() {
        smoke(FOLDER, "token", token);
    }
}
