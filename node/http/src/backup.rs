//! Backup and restore. The bodies have the format of `caxton backup`, which also encrypts them.

use axum::{
    body::Body,
    extract::State,
    http::header,
    response::{IntoResponse as _, Response},
};
use caxton_api::{
    paths,
    types::{Problem, counted},
};
use caxton_audit::EventType;
use caxton_capabilities::{PolicyAction, ResourceId};
use caxton_partitions::backup::Restored;
use futures_util::TryStreamExt as _;

use crate::{
    action_events::ActionEvent,
    extract::{Caller, NoQuery, OCTETS, octets},
    partitions::partitions,
    permit::Shared,
    problem::Answer,
};

/// The largest step: 2 MiB and one part, which can end with a message of 64 MiB.
const STEP_BYTES_MAX: usize = 72 << 20;

/// The schema of a binary body.
#[derive(utoipa::ToSchema)]
#[schema(value_type = String, format = Binary)]
#[expect(dead_code, reason = "only its schema is used")]
struct Binary(Vec<u8>);

/// Takes a backup of all agents, with their keys, messages and programs, and of the access document.
///
/// The response is not encrypted. If it ends early, the backup has failed.
#[utoipa::path(get, path = paths::BACKUP, tag = "cluster",
    responses((status = 200, description = "The backup", body = inline(Binary), content_type = "application/octet-stream"),
        (status = 409, description = "Another backup is being taken", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn take_backup(
    State(plane): Shared,
    caller: Caller,
    _none: NoQuery,
) -> Answer<Response> {
    let node = plane
        .permit(&caller, PolicyAction::ClusterAdmin, ResourceId::Cluster)
        .await?;
    let items = partitions(&node)?.backup().await?;
    node.record_event(&caller, EventType::ResourceCreated, "backup")
        .await;
    let items = items.inspect_err(|error| tracing::warn!(%error, "a backup has failed"));
    Ok(([(header::CONTENT_TYPE, OCTETS)], Body::from_stream(items)).into_response())
}

/// Performs one step of a restore. Agents start only with the last one.
#[utoipa::path(post, path = paths::RESTORE, tag = "cluster",
    request_body(content = inline(Binary), content_type = "application/octet-stream", description = "A step that `caxton restore` has made"),
    responses((status = 200, description = "The input for the last step", body = inline(Binary), content_type = "application/octet-stream"),
        (status = 409, description = "An agent exists", body = Problem, content_type = "application/problem+json"),
        (status = 413, description = "The body is too large", body = Problem, content_type = "application/problem+json"),
        (status = 415, description = "The body is not `application/octet-stream`", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "The step is malformed, or no node meets a constraint", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn restore(
    State(plane): Shared,
    caller: Caller,
    _none: NoQuery,
    request: axum::extract::Request,
) -> Answer<Response> {
    let node = plane
        .permit(&caller, PolicyAction::ClusterAdmin, ResourceId::Cluster)
        .await?;
    let step = octets(request, &plane, STEP_BYTES_MAX).await?;
    let mut answer = Vec::new();
    match Box::pin(partitions(&node)?.restore(&step)).await? {
        Restored::Answer(bytes) => answer = bytes,
        Restored::Access(document) => {
            let words = "operators, tenants, policies, revocations, and any secrets, models, tools and webhooks of a backup";
            // It can add an administrator, which raises an alert.
            let event = ActionEvent {
                words,
                ..EventType::OperatorUpdated.into()
            };
            let adopt = |access: &mut caxton_control::access::document::Access| {
                access.adopt(*document);
                Ok(())
            };
            node.change(&caller, event, adopt).await?;
        }
        Restored::Finished(agents) => {
            // The reason of an event has 512 bytes, and an address up to 128.
            let mut names = agents.iter().map(ToString::to_string).peekable();
            let mut words = format!("{} restored", counted(agents.len(), "agent"));
            loop {
                let mut separator = ": ";
                while let Some(name) = names.next_if(|name| words.len() + name.len() < 480) {
                    words.extend([separator, &name]);
                    separator = ", ";
                }
                node.record_event(&caller, EventType::ResourceCreated, &words)
                    .await;
                if names.peek().is_none() {
                    break;
                }
                "also restored".clone_into(&mut words);
            }
        }
    }
    Ok(([(header::CONTENT_TYPE, OCTETS)], answer).into_response())
}
