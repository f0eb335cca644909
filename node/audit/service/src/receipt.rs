//! The statement of an ended run: its program, its authority, and the hashes of what it received and sent.
//!
//! INVARIANT: a stored run always gives the same bytes. Only their hash is kept when it ends, and an export computes them
//! again. Other fields need another [`FORMAT`].

use std::fmt::Display;

use caxton_actors::runs::{Approval, RunDetails, RunRecord, RunStep};
use caxton_audit::receipt::FORMAT;
use caxton_capabilities::Digest;
use serde_json::{Value, json};

/// JSON with sorted keys and without spaces. It has no reasons, because they can quote contents.
pub fn statement(record: &RunRecord, details: &RunDetails) -> String {
    let cancellation = record.cancellation.as_ref().map(|request| json!({ "by": text(&request.by), "at_ms": request.at_ms, "forced": request.is_forced }));
    let mut statement = json!({
        "format": FORMAT,
        "run": text(&record.id),
        "agent": text(&record.receiver),
        "trace": text(&record.trace),
        "program": text(&record.program),
        "version": record.version,
        "deployed_by": details.deployed_by.as_ref().map(text),
        "sender": text(&record.sender),
        "chain": Value::from_iter(details.chain.iter().map(text)),
        "sender_tokens": Value::from_iter(details.sender_tokens.iter().map(text)),
        "agent_tokens": Value::from_iter(details.agent_tokens.iter().map(text)),
        "message": details.content.as_ref().map(text),
        "steps": Value::from_iter(details.steps.iter().map(step)),
        "approvals": Value::from_iter(details.approvals.iter().map(approval)),
        "result": details.result.as_ref().map(|reply| text(&Digest::of(&reply.content))),
        "state": record.state.as_str(),
        "failure": record.failure.as_ref().map(|failure| &failure.kind),
        "cancellation": cancellation,
        "started_ms": record.started_ms,
        "ended_ms": record.ended_ms,
    });
    statement.sort_all_objects();
    statement.to_string()
}

fn text<T: Display>(value: &T) -> String {
    value.to_string()
}

fn step(step: &RunStep) -> Value {
    json!({
        "number": step.number,
        "target": step.target,
        "request": text(&step.request),
        "response": step.response.as_ref().map(text),
        "failed": step.is_failure,
        "ended_ms": step.ended_ms,
    })
}

fn approval(approval: &Approval) -> Value {
    let decisions = approval.decisions.iter().map(|decision| json!({ "by": text(&decision.by), "at_ms": decision.at_ms, "approved": decision.is_approved }));
    json!({
        "step": approval.step,
        "target": approval.call.target,
        "digest": text(&approval.call.digest),
        "state": approval.state.as_str(),
        "rules": approval.call.terms.rules,
        "approvers_needed": approval.call.terms.approvers,
        "decisions": Value::from_iter(decisions),
    })
}
