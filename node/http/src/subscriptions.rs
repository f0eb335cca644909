//! Cancels a subscription that a program has made. It outlasts the version, which may no longer know it.

use axum::{extract::State, http::StatusCode};
use caxton_api::{codes, paths, types::Problem};
use caxton_audit::EventType;
use caxton_capabilities::{PolicyAction, Topic};
use serde::Deserialize;

use super::{
    dry_run::{Outcome, planned},
    extract::{AgentPath, Caller, QueryParams, name},
    permit::Shared,
    problem::{Answer, Failure},
    timers::port,
};

/// A subscription to cancel.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct SubscriptionQuery {
    /// The name of the topic.
    topic: String,
    /// Only report what the request would do; absent: `false`.
    #[serde(default)]
    dry_run: bool,
}

/// Cancels a subscription of the agent's program. Copies that it was sent before are still delivered.
#[utoipa::path(delete, path = paths::AGENT_SUBSCRIPTIONS, tag = "agents",
    params(("tenant" = String, Path, description = "Name of the tenant"), ("agent" = String, Path, description = "Name of the agent"), SubscriptionQuery),
    responses((status = 204, description = "The subscription was cancelled"),
        (status = 409, description = "The deployment names the topic, or the agent has been handling one message for ten seconds", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn cancel_subscription(
    State(plane): Shared,
    caller: Caller,
    AgentPath(address): AgentPath,
    QueryParams(SubscriptionQuery { topic, dry_run }): QueryParams<SubscriptionQuery>,
) -> Answer<Outcome<StatusCode>> {
    let topic: Topic = name("topic", &topic)?;
    let node = plane
        .agent(&caller, PolicyAction::KvWrite, &address)
        .await?;
    let port = port(&node, &address).await?;
    if port.version().triggers.topics.contains(&topic) {
        let detail = format!(
            "topic `{topic}` is part of the agent's deployment: deploy it without this topic"
        );
        return Err(Failure::new(codes::CONFLICT, detail));
    }
    let exists = if dry_run {
        port.subscribed().contains(&topic)
    } else {
        node.tree.gateway.unsubscribe(&port, &topic).await?
    };
    let subscription = format!("subscription to topic `{topic}`");
    if !exists {
        return Err(Failure::not_found(format!("unknown {subscription}")));
    }
    if dry_run {
        return planned(format!("cancels the {subscription} of agent {address}"));
    }
    node.record_event(&caller, EventType::ResourceDeleted, &subscription)
        .await;
    let _repeated_on_failure = node.tree.registry.list_subscriptions(address).await;
    Ok(Outcome::Done(StatusCode::NO_CONTENT))
}
