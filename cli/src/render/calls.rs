//! The external calls of a message in a trace.

use caxton_api::types::{TracedCall, counted};

use crate::values::{bytes, micros, sanitize};

/// The line of one call, below that of its message.
pub(super) fn line(call: &TracedCall) -> String {
    let mut facts = vec![format!("{} in {}", call.outcome, micros(call.took_us))];
    match call.tokens {
        Some(tokens) => facts.push(counted(tokens, "token")),
        None if call.received_bytes > 0 => facts.push(bytes(call.received_bytes)),
        None => {}
    }
    if call.kind != "secret" {
        facts.extend(call.secrets.iter().map(|secret| format!("secret {secret}")));
    }
    let text = format!("  ↗ {} {}: {}", call.kind, call.target, facts.join(", "));
    sanitize(&text, false) + "\n"
}
