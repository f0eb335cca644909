//! Fuzz targets: each takes any bytes, panics when a promise is broken, and returns whether the bytes were decoded.
//! The tests here are the smoke run; `fuzz_targets/` passes the same functions to cargo-fuzz, which sets `cfg(fuzzing)`.

mod cluster;
#[cfg(test)]
#[path = "../../../capabilities/fuzz/smoke.rs"]
mod smoke;

/// The cluster state that the CA signs.
pub fn state(bytes: &[u8]) -> bool {
    cluster::state(bytes)
}

/// Requests of members to the CA, and the CA's roster.
pub fn requests(bytes: &[u8]) -> bool {
    cluster::requests(bytes)
}

/// Messages between the gateways of two nodes.
pub fn messages(bytes: &[u8]) -> bool {
    crate::lanes::fuzz::messages(bytes)
}

#[cfg(test)]
mod tests {
    use super::{smoke::smoke, *};

    const FOLDER: &str = env!("CARGO_MANIFEST_DIR");

    #[test]
    fn fuzzed_cluster_state_is_decoded_or_rejected() {
        smoke(FOLDER, "state", state);
    }

    #[test]
    fn fuzzed_member_requests_and_rosters_are_decoded_or_rejected() {
        smoke(FOLDER, "requests", requests);
    }

    #[test]
    fn fuzzed_messages_between_gateways_are_decoded_or_rejected() {
        smoke(FOLDER, "messages", messages);
    }
}
