//! Resolves promises: for operators, and for anybody who has the URL of one.
//!
//! SECURITY: the token in that URL is a credential. It appears in no error, log or audit event.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::{IntoResponse as _, Response},
};
use caxton_actors::runs::{PROMISE_BYTES_MAX, PromiseToken, SignalError};
use caxton_api::{
    codes,
    operations::LimitClass,
    paths::{self, fill},
    types::PromiseValue,
};
use caxton_capabilities::{MessageId, PolicyAction, Reason};
use futures_util::FutureExt as _;

use super::find;
use crate::{
    authenticate::{origin, refuse_stranger, require_access_state},
    call::Call,
    extract::{NoQuery, PathParam, UnauthenticatedRequest, any_body, shown},
    limits::Budget,
    new_message::content,
    permit::{HandlerContext, Shared},
    plan::{Done, Plan},
    problem::{Answer, Failure},
    request_events,
};

fn effect(run: MessageId, name: &str, value: &[u8]) -> String {
    format!(
        "resolves promise `{}` of run {run} with {} bytes",
        shown(name),
        value.len()
    )
}

pub(crate) async fn resolve_promise(call: &Call) -> Answer<Plan<'_>> {
    let body: PromiseValue = call.body()?;
    let (name, value) = (
        call.text("promise"),
        content(body.content, body.content_base64)?,
    );
    let run = find(call, PolicyAction::Send).await?;
    let node = call.node()?;
    run.check_promise(name, None, &value)?;
    let effect = effect(run.record.id, name, &value);
    Ok(Plan::new(effect.clone(), async move {
        node.tree
            .gateway
            .resolve_promise(&run, name, None, &value)
            .await?;
        Ok(Done::new(effect, StatusCode::NO_CONTENT))
    }))
}

fn unknown() -> Failure {
    Failure::not_found("unknown promise")
        .remedy("use the whole URL of a promise whose run has not ended")
}

pub(crate) async fn deliver_promise(
    State(context): Shared,
    PathParam(token): PathParam,
    _query: NoQuery,
    request: Request,
) -> Answer<Response> {
    require_access_state(&context)?;
    let origin = origin(&context, &request);
    let (_, value) = any_body(request, &context, PROMISE_BYTES_MAX).await?;
    let response = match (PromiseToken::parse(&token), &context.forwarding) {
        (None, _) => unknown().into_response(),
        (Some(token), None) => deliver(&context, &origin, &token, &value)
            .await
            .into_response(),
        (Some(token), Some(forwarding)) => {
            let path = fill(paths::PROMISE, &[&token.encode()]);
            let here = || deliver(&context, &origin, &token, &value).boxed();
            forwarding
                .anonymous_to_agent(&origin, &token.agent, path, &value, &here)
                .await?
        }
    };
    // SECURITY: the error of another node names that node, and so would show that the agent exists.
    if response.status() == StatusCode::NOT_FOUND && origin.forwarded_by.is_none() {
        return Err(refuse_stranger(&context, &origin, unknown()).await);
    }
    Ok(response)
}

async fn deliver(
    context: &HandlerContext,
    origin: &UnauthenticatedRequest,
    token: &PromiseToken,
    value: &[u8],
) -> Answer<Response> {
    let (node, run) = context.permit_promise(token, value)?.ok_or_else(unknown)?;
    context.limits().request(
        &Budget::of_promises(&token.agent),
        LimitClass::Message,
        context.now_ns(),
    )?;
    if node.tree.trust.now().is_stale(context.now()).is_some() {
        return Err(
            Failure::new(codes::NOT_READY, Reason::OutOfDate.text()).reason(Reason::OutOfDate)
        );
    }
    if context
        .access()
        .tenants
        .get(&token.agent.tenant)
        .is_some_and(|tenant| tenant.blocked.is_some())
    {
        return Err(Failure::new(codes::FORBIDDEN, Reason::TenantBlocked.text())
            .reason(Reason::TenantBlocked));
    }
    let details = effect(token.run, &token.name, value);
    let event = request_events::promise_resolved(
        origin,
        &token.agent,
        &details,
        &node.about.name,
        context.now(),
    );
    let (node, token, value) = (Arc::clone(node), token.clone(), value.to_vec());
    // The value has its audit event also if the client disconnects.
    let stored = async move {
        node.tree
            .gateway
            .resolve_promise(&run, &token.name, Some(token.secret), &value)
            .await?;
        node.audit.record_or_queue(event).await;
        Ok::<_, SignalError>(())
    };
    match context.finishing(stored.boxed()).await {
        Ok(()) => Ok(StatusCode::NO_CONTENT.into_response()),
        Err(SignalError::Ended) => Err(unknown()),
        Err(error) => Err(error.into()),
    }
}
