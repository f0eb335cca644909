//! New events of the audit log as a stream. Every change of the cluster is one of them.

use std::{collections::VecDeque, sync::Arc};

use axum::{extract::State, http::HeaderMap, response::Response};
use caxton_api::{paths, types::AuditLine};
use caxton_capabilities::{PolicyAction, ResourceId};
use caxton_control::audit::follower::Follower;
use serde::Deserialize;

use super::filter::{Conditions, Filter};
use crate::{
    extract::{Caller, QueryParams},
    permit::Shared,
    problem::Answer,
    streams::{self, Next, Source, StreamRights},
};

/// Selects events.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct EventsQuery {
    /// Only events whose type starts with this text, such as `agent.` or `authorization.deny`.
    #[serde(rename = "type")]
    kind: Option<String>,
    /// Only events whose actor contains this text.
    actor: Option<String>,
    /// Only events whose resource contains this text.
    resource: Option<String>,
    /// Only events with this result: `success`, `denied` or `failure`.
    result: Option<String>,
    /// Only events that contain this text in any field, in any letter case.
    text: Option<String>,
    /// Whether to include permitted messages, and permitted requests that only look at something; absent: `true`.
    routine: Option<bool>,
}

/// Streams new events of the audit logs of all nodes.
///
/// The id of an event is `NODE:SEQUENCE`. With it as `Last-Event-ID`, the log of that node continues after the event.
#[utoipa::path(get, path = paths::AUDIT_STREAM, tag = "audit", params(EventsQuery),
    responses((status = 200, description = "Server-sent events `audit`", body = AuditLine, content_type = "text/event-stream")))]
pub(crate) async fn stream_audit(
    State(plane): Shared,
    caller: Caller,
    headers: HeaderMap,
    QueryParams(EventsQuery {
        kind,
        actor,
        resource,
        result,
        text,
        routine,
    }): QueryParams<EventsQuery>,
) -> Answer<Response> {
    let filter = Filter::parse(Conditions {
        kind,
        actor,
        resource,
        result,
        text,
        routine,
        ..Conditions::default()
    })?;
    let node = plane
        .permit(&caller, PolicyAction::AuditRead, ResourceId::AuditLog)
        .await?;
    let name = node.about.name.to_string();
    let last = headers.get("last-event-id").and_then(|id| {
        id.to_str()
            .ok()?
            .strip_prefix(&name)?
            .strip_prefix(':')?
            .parse()
            .ok()
    });
    let follower = Follower::new(
        &node.audit,
        last.map_or(u64::MAX, |last: u64| last.saturating_add(1)),
    );
    let source = Events {
        name,
        filter,
        follower,
        waiting: VecDeque::new(),
    };
    let rights = StreamRights {
        plane: Arc::clone(&plane),
        rights: vec![node.requested().clone()],
        caller,
    };
    Ok(streams::answer(
        source,
        rights,
        node.stop.clone(),
        plane.stream_slot()?,
    ))
}

struct Events {
    name: String,
    filter: Filter,
    follower: Follower,
    waiting: VecDeque<AuditLine>,
}

impl Source for Events {
    type Item = AuditLine;

    const EVENT: &'static str = "audit";

    fn id(sequence: u64, line: &AuditLine) -> String {
        format!("{}:{sequence}", line.node.as_deref().unwrap_or_default())
    }

    async fn next(&mut self) -> Next<AuditLine> {
        loop {
            if let Some(line) = self.waiting.pop_front() {
                return Next::Item(
                    line.sequence,
                    AuditLine {
                        node: Some(self.name.clone()),
                        ..line
                    },
                );
            }
            let Some(records) = self.follower.next().await else {
                return Next::End;
            };
            self.waiting.extend(
                records
                    .iter()
                    .filter(|record| self.filter.matches(record))
                    .map(super::shape),
            );
        }
    }
}
