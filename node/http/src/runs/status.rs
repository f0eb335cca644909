//! Shows and cancels a run.

use axum::{Json, http::StatusCode};
use caxton_actors::{
    gateway::RequestError,
    runs::{Cancellation, RunRecord, RunState, SignalError},
};
use caxton_api::{
    queries::RunQuery,
    types::{CancelRun, Run},
};
use caxton_capabilities::{
    Address,
    PolicyAction::{Approve, ContentRead, Logs, Read, Stop},
};
use tokio::task::spawn_blocking;

use super::{
    access::{is_sender, may},
    find,
    lists::interrupted,
    view,
};
use crate::{
    access::{change_record, line, with_message, with_reason},
    call::Call,
    convert,
    permit::Permitted,
    plan::{Done, Plan},
    problem::{Answer, Failure},
};

pub(crate) async fn get_run(call: &Call) -> Answer<Json<Run>> {
    let RunQuery { brief } = call.query()?;
    let run = find(call, Read).await?;
    let is_of_user = call.caller.user.is_some();
    let mut summary = view::run(&run.record);
    // Servers, rules and operators are the application's own business.
    if is_of_user {
        (summary.waits_for, summary.cancellation) = (Vec::new(), None);
    }
    if (brief == Some(true) || is_of_user) && !run.record.state.has_ended() {
        return Ok(Json(summary));
    }
    let record = run.record.clone();
    // The steps of an unfinished run are read from its whole journal.
    let details = spawn_blocking(move || run.details())
        .await
        .map_err(interrupted)??;
    let mut result = details.result.as_deref().map(convert::message);
    if let Some(result) = &mut result
        && !sees_content(call, &record).await?
    {
        (result.content, result.content_base64) = (None, None);
    }
    if is_of_user {
        return Ok(Json(Run { result, ..summary }));
    }
    let mut approvals = Vec::from_iter(details.approvals.iter().map(view::approval));
    // SECURITY: a sender can read its run.
    if !may(call, Approve, &record) {
        let decisions = approvals
            .iter_mut()
            .flat_map(|approval| &mut approval.decisions);
        decisions.for_each(|decision| decision.reason.clear());
    }
    let spent = || details.steps.iter().map(|step| step.spent);
    Ok(Json(Run {
        calls: Some(
            spent()
                .map(|spent| spent.calls)
                .fold(0, u64::saturating_add),
        ),
        tokens: Some(
            spent()
                .map(|spent| spent.tokens)
                .fold(0, u64::saturating_add),
        ),
        steps: details.steps.iter().map(view::step).collect(),
        approvals,
        result,
        // SECURITY: it can name the functions of the program, and quote its errors.
        reason: record
            .failure
            .as_ref()
            .filter(|_| may(call, Logs, &record))
            .map(|failure| failure.reason.clone()),
        ..summary
    }))
}

async fn sees_content(call: &Call, run: &RunRecord) -> Answer<bool> {
    if is_sender(call, run) {
        return Ok(true);
    }
    let is_permitted = may(call, ContentRead, run);
    if is_permitted {
        // The permit records who has read the content.
        call.context
            .agent(&call.caller, ContentRead, &run.receiver)
            .await?;
    }
    Ok(is_permitted)
}

pub(crate) async fn cancel_run(call: &Call) -> Answer<Plan<'_>> {
    let CancelRun {
        reason,
        message,
        force,
    } = call.body()?;
    let message = line("message", message)?;
    if force && call.caller.user.is_some() {
        return Err(Failure::invalid(
            "an end user cannot skip the compensation of a run: omit `force`",
        ));
    }
    let change = change_record(&call.context.seen(&call.caller), reason)?;
    let run = find(call, Stop).await?;
    let (node, record) = (call.node()?, &run.record);
    if record.state.has_ended() && record.state != RunState::Cancelled {
        return Err(SignalError::Ended.into());
    }
    let is_requested = record
        .cancellation
        .as_ref()
        .is_some_and(|earlier| earlier.is_forced || !force);
    if is_requested || record.state.has_ended() {
        // The earlier request may not be committed yet.
        if let Some(earlier) = record.cancellation.as_ref().filter(|_| !call.is_dry_run)
            && let Err(SignalError::Ledger(error)) =
                node.tree.gateway.cancel_run(&run, earlier).await
        {
            return Err(error.into());
        }
        return Ok(Plan::unchanged(
            "the run is already cancelled",
            StatusCode::NO_CONTENT,
        ));
    }
    let how = if force {
        "at once, without compensation"
    } else {
        "and lets its program compensate"
    };
    let effect = format!("cancels run {} of {} {how}", record.id, record.receiver);
    let details = with_reason(
        format!("run {}{}", record.id, if force { ", forced" } else { "" }),
        &change,
    );
    let details = with_message(details, &message);
    let cancellation = Cancellation {
        by: node.principal().clone(),
        at_ms: change.at_ms,
        reason: message,
        is_forced: force,
    };
    Ok(Plan::new(effect, async move {
        node.tree.gateway.cancel_run(&run, &cancellation).await?;
        Ok(Done::new(details, StatusCode::NO_CONTENT))
    }))
}

/// The error of a sender who has waited in vain, with the command that continues to wait if the message is a run.
pub(crate) fn no_reply(node: &Permitted, receiver: &Address, error: RequestError) -> Failure {
    let (RequestError::NoAnswer { accepted, .. } | RequestError::NodeStopped { accepted }) = &error
    else {
        return error.into();
    };
    let (gateway, command) = (
        &node.tree.gateway,
        format!("caxton run wait {}", accepted.id),
    );
    if matches!(gateway.find_run(accepted.id), Ok(Some(_))) {
        Failure::from(error).command(command)
    } else if (accepted.duplicate || accepted.sequence.is_some())
        && gateway.routes().get(receiver).is_none()
    {
        // Only the agent's node knows its limits.
        Failure::from(error).finding(format!(
            "if the agent has a journal, its run continues: {command}"
        ))
    } else {
        error.into()
    }
}
