//! The errors of providers, in a response's status or inside a stream. Pure.

use http::StatusCode;
use serde_json::Value;

use super::draft::{number, text};
use crate::{failure::FailureKind, tools::Description};

/// The error in a document, in any of the providers' forms.
pub(super) fn error_in(document: &Value) -> Option<&Value> {
    let places = ["/error", "/0/error", "/choices/0/error", "/response/error"];
    let is_set = |error: &&Value| !error.is_null() && **error != false && **error != "";
    let inner = places
        .into_iter()
        .find_map(|place| document.pointer(place).filter(is_set));
    inner.or(
        (text(document, "/type") == "error" || text(document, "/object") == "error")
            .then_some(document),
    )
}

pub(super) fn message_of(error: &Value) -> String {
    match error.as_str().unwrap_or(text(error, "/message")) {
        "" => error.to_string(),
        message => message.to_owned(),
    }
}

/// `status` is that of the response, which is a success for an error inside a stream.
pub(super) fn kind_of(status: StatusCode, error: &Value) -> FailureKind {
    let is = |words: &[&str]| {
        ["/type", "/code"]
            .into_iter()
            .any(|name| words.contains(&text(error, name)))
    };
    let has_status = |codes: &[u64]| {
        codes.contains(&status.as_u16().into())
            || number(error, "/code").is_some_and(|code| codes.contains(&code))
    };
    match status {
        // Waiting does not help.
        _ if is(&["insufficient_quota", "billing_error"]) || has_status(&[402]) => {
            FailureKind::Quota
        }
        _ if is(&[
            "overloaded_error",
            "server_is_overloaded",
            "rate_limit_error",
            "rate_limit_exceeded",
        ]) || has_status(&[429, 503, 529]) =>
        {
            FailureKind::Busy
        }
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => FailureKind::Denied,
        StatusCode::NOT_FOUND => FailureKind::NotFound,
        _ if status.is_client_error() || status.is_redirection() => FailureKind::Invalid,
        _ => FailureKind::Failed,
    }
}

/// The tool that a message names by its position, as in `tools.3.custom` or `tools[3]`.
pub(super) fn tool_named<'a>(message: &str, tools: &'a [Description]) -> Option<&'a Description> {
    let (_, rest) = message
        .split_once("tools.")
        .or_else(|| message.split_once("tools["))?;
    let digits = rest.split(|letter: char| !letter.is_ascii_digit()).next()?;
    tools.get(digits.parse::<usize>().ok()?)
}
