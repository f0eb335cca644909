//! Routes of access control: tenants, operators, credentials, policies, revocations and the freeze.

pub(super) mod agent_revocation;
pub(crate) mod api_keys;
pub(super) mod certificates;
pub(super) mod classes;
pub(crate) mod descendants;
pub(crate) mod erasure;
pub(super) mod freeze;
mod levels;
pub(crate) mod lineage;
pub(crate) mod names;
pub(super) mod operators;
pub(super) mod passwords;
pub(super) mod policies;
pub(super) mod questions;
pub(super) mod revocations;
pub(crate) mod summary;
pub(super) mod teams;
pub(super) mod tenants;
pub(super) mod tokens;
mod usage;

use axum::http::StatusCode;
use caxton_access::state::ChangeRecord;
use caxton_actors::ports::unix_ms;
use caxton_capabilities::{Name, Principal, environment::mask};

use super::{
    extract::shown,
    permit::Permitted,
    problem::{Answer, Failure},
};

/// Longest reason, in characters.
const REASON_CHARS_MAX: usize = 200;

/// The record of a change by the permitted caller: who, when and why. Credentials in the reason are masked.
pub(super) fn change_record(node: &Permitted, reason: Option<String>) -> Answer<ChangeRecord> {
    Ok(ChangeRecord {
        by: node.principal().to_string(),
        at_ms: unix_ms(node.environment.now()),
        reason: line("reason", reason)?,
    })
}

/// An operator's text in this field of a request, without credentials that were pasted into it.
pub(super) fn line(field: &str, text: Option<String>) -> Answer<String> {
    let text = text.unwrap_or_default();
    if text.chars().count() > REASON_CHARS_MAX || text.chars().any(char::is_control) {
        let detail = format!("{field} must be one line of at most {REASON_CHARS_MAX} characters");
        return Err(Failure::invalid(detail));
    }
    Ok(mask(&text))
}

/// The details of an audit event, with what the caller has told the program.
pub(super) fn with_message(details: String, message: &str) -> String {
    if message.is_empty() {
        details
    } else {
        format!("{details}, message: {message}")
    }
}

/// The details of an audit event, with the reason for the change if the caller gave one.
pub(super) fn with_reason(details: String, record: &ChangeRecord) -> String {
    if record.reason.is_empty() {
        details
    } else {
        format!("{details}, reason: {}", record.reason)
    }
}

/// The operator who is permitted.
pub(super) fn operator(node: &Permitted) -> Answer<Name> {
    match node.principal() {
        Principal::Operator(name) => Ok(name.clone()),
        other => Err(Failure::invalid(format!("`{other}` is not an operator"))),
    }
}

fn missing(kind: &str, name: &str) -> Failure {
    Failure::not_found(format!("unknown {kind} `{}`", shown(name)))
}

/// The status after a resource was created, or replaced if it `existed`.
pub(super) const fn saved(existed: bool) -> StatusCode {
    if existed {
        StatusCode::OK
    } else {
        StatusCode::CREATED
    }
}
