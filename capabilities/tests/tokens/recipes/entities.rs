//! Vectors with entities as subjects and in rights.

use serde_json::json;

use super::{Made, made};
use crate::tokens::cast::{BEGIN, first, holder, issued, terms};

const RIGHT: &str = "send acme/chat/é #1/*";
const AGENT: &str = "acme/one";
const ENTITY: &str = "acme/one/ann@example.com";

/// A request with a token for `subject` that was narrowed to [`RIGHT`].
fn asked(subject: &str, presenter: &str, right: &str, expect: &str) -> Made {
    let mut next = terms(&[RIGHT], None);
    next.subject = Some(subject.parse().unwrap());
    let parent = issued(first(&["send acme/chat"], Some(&holder(11))));
    let token = parent.attenuate(&holder(11), next, [2; 16]).unwrap();
    let request = json!({ "right": right, "presenter": presenter, "now": BEGIN });
    let rest = json!({ "now": BEGIN, "request": request, "expect": expect });
    let name = format!("{presenter} with a token for {subject}: {right}");
    made(&name, token.to_bytes(), rest)
}

pub(super) fn valid() -> [Made; 2] {
    [AGENT, ENTITY].map(|subject| asked(subject, ENTITY, RIGHT, "allowed"))
}

pub(super) fn denied() -> [Made; 3] {
    [
        asked(ENTITY, AGENT, RIGHT, "denied: subject"),
        asked(ENTITY, ENTITY, "send acme/chat", "denied: right"),
        asked(ENTITY, ENTITY, "send acme/chat/é #1/a", "denied: right"),
    ]
}
