//! The commands that the published architecture names work as they are written there.

use std::ffi::OsString;

use super::{folder_for_output, parse};

fn command(line: &str) -> String {
    let words = ["caxton", "security"].into_iter().chain(line.split(' '));
    let words: Vec<OsString> = words.map(OsString::from).collect();
    let parsed = parse(&folder_for_output(&words));
    format!(
        "{:?}",
        parsed
            .unwrap_or_else(|error| panic!("{line}: {error}"))
            .command
    )
}

#[test]
fn documented_security_commands_parse() {
    for (documented, usual) in [
        (
            "init-ca --ca-cert ./ca.crt --ca-key ./ca.key",
            "init-ca --ca-cert ./ca.crt --dir ./ca.key",
        ),
        (
            "gen-cert --node-id node-1 --ca-cert ./ca.crt --ca-key ./ca.key --output ./certs/",
            "gen-cert --node-id node-1 --ca-cert ./ca.crt --dir ./ca.key --out ./certs/",
        ),
        (
            "renew-cert --before-expiry 30d",
            "renew-cert --before-expiry 30d --dir ca.key",
        ),
    ] {
        assert_eq!(command(documented), command(usual));
    }
}
