//! Runs, approvals and their errors, as the API shows them. Contents are added by the handlers that have authorized them.

use caxton_actors::runs::{Approval, RunRecord, RunState, RunStep, SignalError};
use caxton_api::{codes, types};
use caxton_capabilities::Reason;

use crate::{
    convert::{rfc3339_ms, words},
    problem::Failure,
};

pub(super) fn run(record: &RunRecord) -> types::Run {
    let failure = record.failure.as_ref();
    types::Run {
        id: record.id.to_string(),
        agent: record.receiver.to_string(),
        sender: record.sender.to_string(),
        state: record.state.to_string(),
        conversation: record.conversation.to_string(),
        trace: record.trace.to_string(),
        version: record.version,
        program: crate::convert::program(record.program),
        started_at: (record.state != RunState::Queued).then(|| rfc3339_ms(record.started_ms)),
        ended_at: record.ended_ms.map(rfc3339_ms),
        waits_for: record.waits_for.clone(),
        fault: failure.map(|failure| failure.kind.clone()),

        cancellation: record
            .cancellation
            .as_ref()
            .map(|request| types::RunCancellation {
                by: request.by.to_string(),
                at: rfc3339_ms(request.at_ms),
                reason: request.reason.clone(),
                force: request.is_forced,
            }),
        ..types::Run::default()
    }
}

pub(super) fn step(step: &RunStep) -> types::RunStep {
    let state = match step.response {
        None => "unfinished",
        Some(_) if step.is_failure => "failed",
        Some(_) => "succeeded",
    };
    types::RunStep {
        number: step.number.into(),
        target: step.target.clone(),
        state: state.to_owned(),
        request: step.request.to_string(),
        response: step.response.map(|digest| digest.to_string()),
        ended_at: step.ended_ms.map(rfc3339_ms),
        calls: step.spent.calls,
        tokens: step.spent.tokens,
    }
}

pub(super) fn approval(approval: &Approval) -> types::Approval {
    let decisions = approval
        .decisions
        .iter()
        .map(|decision| types::ApprovalDecision {
            by: decision.by.to_string(),
            at: rfc3339_ms(decision.at_ms),
            approved: decision.is_approved,
            reason: decision.words.note().to_owned(),
            message: decision.words.message().to_owned(),
        });
    types::Approval {
        id: approval.id(),
        run: approval.run.to_string(),
        step: approval.step.into(),
        agent: approval.agent.to_string(),
        sender: approval.sender.to_string(),
        state: approval.state.to_string(),
        target: approval.call.target.clone(),
        digest: approval.call.digest.to_string(),
        rules: words(&approval.call.terms.rules),
        approvers: approval.call.terms.approvers.into(),
        requested_at: rfc3339_ms(approval.requested_ms),
        expires_at: rfc3339_ms(approval.expires_ms()),
        decisions: decisions.collect(),
        earlier_refusals: Vec::new(),
        content: None,
        content_base64: None,
    }
}

/// The refusals of other calls of a run to the target of `approval`.
pub(super) fn earlier_refusals(
    approval: &Approval,
    all: &[Approval],
) -> Vec<types::EarlierRefusal> {
    let earlier = all
        .iter()
        .filter(|other| other.step < approval.step && other.call.target == approval.call.target);
    let refusals = earlier.filter_map(|other| {
        let refusal = other
            .decisions
            .iter()
            .find(|decision| !decision.is_approved)?;
        Some(types::EarlierRefusal {
            approval: other.id(),
            same_content: other.call.digest == approval.call.digest,
            by: refusal.by.to_string(),
            at: rfc3339_ms(refusal.at_ms),
            reason: refusal.words.note().to_owned(),
        })
    });
    refusals.collect()
}

impl From<SignalError> for Failure {
    fn from(error: SignalError) -> Self {
        let text = error.to_string();
        match error {
            SignalError::UnknownPromise | SignalError::UnknownApproval => Self::not_found(text)
                .reason(Reason::UnknownStep)
                .remedy("caxton run show RUN lists its steps, and what it waits for"),
            SignalError::Ended | SignalError::Resolved | SignalError::Decided(_) => {
                Self::new(codes::CONFLICT, text)
                    .remedy("caxton run show RUN has the outcome, which cannot be changed")
            }
            SignalError::OtherContent => Self::new(codes::CONFLICT, text)
                .remedy("read the call again: caxton approval show ID"),
            SignalError::TooLarge(_) => Self::new(codes::TOO_LARGE, text),
            SignalError::Ledger(error) => error.into(),
        }
    }
}
