//! Shows, approves and refuses held calls.

use axum::Json;
use caxton_actors::runs::{Approval, ApprovalState, Decision, FoundRun, SignalError, Words};
use caxton_api::types::{self, NewDecision, NewRefusal};
use caxton_capabilities::{Digest, MessageId, PolicyAction};
use tokio::task::spawn_blocking;

use super::{access::find_by_id, lists::interrupted, view};
use crate::{
    access::{change_record, line, with_message, with_reason},
    call::Call,
    convert,
    extract::shown,
    permit::Permitted,
    plan::{Done, Plan},
    problem::{Answer, Failure},
};

async fn find_approval(call: &Call) -> Answer<(FoundRun, Approval)> {
    let text = call.text("approval");
    let (run, step) = Approval::parse_id(text).ok_or_else(|| {
        Failure::invalid(format!(
            "approval `{}` must have the form msg_….STEP",
            shown(text)
        ))
    })?;
    let run = find_by_id(call, run, PolicyAction::Approve)
        .await?
        .ok_or_else(|| {
            Failure::not_found(format!("unknown approval `{}`", shown(text)))
                .command("caxton approval list")
        })?;
    let approval = run.approval(step)?.ok_or(SignalError::UnknownApproval)?;
    Ok((run, approval))
}

pub(crate) async fn get_approval(call: &Call) -> Answer<Json<types::Approval>> {
    let (run, approval) = find_approval(call).await?;
    let (mut shown, content) = (view::approval(&approval), &approval.call.content.0);
    let all = spawn_blocking(move || run.details())
        .await
        .map_err(interrupted)??
        .approvals;
    shown.earlier_refusals = view::earlier_refusals(&approval, &all);
    // The end of the run deletes the content.
    if !content.is_empty() || approval.state == ApprovalState::Pending {
        (shown.content, shown.content_base64) = convert::content(content);
    }
    Ok(Json(shown))
}

pub(crate) async fn grant_approval(call: &Call) -> Answer<Plan<'_>> {
    let NewDecision { reason, digest } = call.body()?;
    decide(call, true, reason, digest, String::new()).await
}

pub(crate) async fn refuse_approval(call: &Call) -> Answer<Plan<'_>> {
    let NewRefusal {
        reason,
        message,
        digest,
    } = call.body()?;
    decide(call, false, reason, digest, line("message", message)?).await
}

fn parse_digest(text: &str) -> Answer<Digest> {
    let digest = text.strip_prefix("sha256:").and_then(Digest::from_hex);
    digest.ok_or_else(|| Failure::invalid("digest must be `sha256:` and 64 hexadecimal digits"))
}

async fn decide(
    call: &Call,
    is_approved: bool,
    reason: Option<String>,
    digest: Option<String>,
    message: String,
) -> Answer<Plan<'_>> {
    let digest = digest.as_deref().map(parse_digest).transpose()?;
    let change = change_record(&call.context.seen(&call.caller), reason)?;
    let (run, mut planned) = find_approval(call).await?;
    let (node, step, digest) = (
        call.node()?,
        planned.step,
        digest.unwrap_or(planned.call.digest),
    );
    // The digest comes before the target, which can be longer than the text of an event.
    let details = with_reason(
        format!(
            "approval {}, digest {digest}, target {}",
            planned.id(),
            planned.call.target
        ),
        &change,
    );
    let details = with_message(details, &message);
    // SECURITY: every key, token, certificate and session of an operator has the same principal, so each operator counts once.
    let decision = Decision {
        by: node.principal().clone(),
        at_ms: change.at_ms,
        is_approved,
        words: Words::new(&change.reason, &message),
    };
    if planned.has_decision(digest, &decision) {
        // The earlier decision may not be committed yet.
        let gateway = &node.tree.gateway;
        if !call.is_dry_run
            && let Err(SignalError::Ledger(error)) =
                gateway.decide_approval(&run, step, digest, &decision).await
        {
            return Err(error.into());
        }
        let reason = match planned.state {
            ApprovalState::Pending => {
                "you have approved the call, which waits for another operator"
            }
            _ => "you have already decided this",
        };
        return Ok(Plan::unchanged(reason, Json(view::approval(&planned))));
    }
    planned.decide(digest, decision.clone())?;
    let held = format!("the call `{}` of {}", planned.call.target, planned.agent);
    let effect = match planned.state {
        ApprovalState::Approved => format!("permits {held} once"),
        ApprovalState::Pending => format!("approves {held}, which then waits for another operator"),
        _ => format!("refuses {held}"),
    };
    Ok(Plan::new(effect, async move {
        let decided = node
            .tree
            .gateway
            .decide_approval(&run, step, digest, &decision)
            .await?;
        Ok(Done::new(details, Json(view::approval(&decided))))
    }))
}

/// The warning before a replay of a run whose calls were refused. It has no notes, because the caller may not be an approver.
pub(crate) async fn refusals_of(node: &Permitted, id: MessageId) -> Answer<String> {
    let Some(run) = node.tree.gateway.find_run(id)? else {
        return Ok(String::new());
    };
    let all = spawn_blocking(move || run.details())
        .await
        .map_err(interrupted)??
        .approvals;
    let last = all
        .iter()
        .rfind(|approval| approval.state == ApprovalState::Refused);
    Ok(last.map_or_else(String::new, |refused| {
        format!(
            "; an operator has refused its call `{}` ({}), which it can ask for again",
            refused.call.target,
            refused.id()
        )
    }))
}
