//! Finds a run and authorizes the caller. A run that a caller may not see is unknown to them.

use caxton_actors::runs::{FoundRun, RunRecord};
use caxton_capabilities::{
    MessageId,
    PolicyAction::{self, ContentRead, Read, Stop},
    ResourceId,
};

use crate::{
    call::Call,
    problem::{Answer, Failure},
};

/// The run in the path, if the caller may do `action` to its agent or entity. The request then has its permit.
///
/// For the run's sender, `send` replaces `read`, `content-read` and `stop`.
pub(crate) async fn find(call: &Call, action: PolicyAction) -> Answer<FoundRun> {
    let id = call.name("run")?;
    find_by_id(call, id, action).await?.ok_or_else(|| {
        Failure::not_found(format!("unknown run `{id}`"))
            .remedy("use the id of a durable message to an agent with a journal; an ended run is kept for at least a day if it has made a call, and otherwise for ten minutes")
            .command("caxton run list")
    })
}

/// As [`find`]; `None` for a missing or hidden run.
pub(super) async fn find_by_id(
    call: &Call,
    id: MessageId,
    action: PolicyAction,
) -> Answer<Option<FoundRun>> {
    call.context.refuse_when_stale(&call.caller).await?;
    let Some(run) = call.context.seen(&call.caller).tree.gateway.find_run(id)? else {
        return Ok(None);
    };
    let (is_permitted, is_own) = (may(call, action, &run.record), is_sender(call, &run.record));
    let is_replaced = !is_permitted && is_own && matches!(action, Read | ContentRead | Stop);
    let action = if is_replaced {
        PolicyAction::Send
    } else {
        action
    };
    // Also for a hidden run, so that the denial is audited.
    match call
        .permit(action, ResourceId::Agent(run.record.receiver.clone()))
        .await
    {
        Ok(_) => Ok(Some(run)),
        Err(failure) if is_permitted || is_own || may(call, Read, &run.record) => Err(failure),
        Err(_hidden) => Ok(None),
    }
}

pub(super) fn may(call: &Call, action: PolicyAction, run: &RunRecord) -> bool {
    call.context.may_on(
        &call.caller,
        action,
        ResourceId::Agent(run.receiver.clone()),
    )
}

/// SECURITY: the name is not enough. The sender may have lost the right, or may use a key with other scopes.
pub(super) fn is_sender(call: &Call, run: &RunRecord) -> bool {
    call.caller.principal == run.sender && may(call, PolicyAction::Send, run)
}
