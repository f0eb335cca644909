//! Groups: list and show them, and add and remove remote agents. The groups of an operator are set with the operator.

use std::collections::BTreeMap;

use axum::{
    Json,
    extract::{FromRequestParts, State},
    http::{StatusCode, request::Parts},
};
use caxton_api::{
    paths,
    types::{Group, Page, Problem},
};
use caxton_audit::EventType;
use caxton_capabilities::{Address, Name, PolicyAction, ResourceId};
use caxton_control::access::document::Access;

use super::facts::{devices, refuse_earlier_member};
use crate::{
    action_events::ActionEvent,
    dry_run::{DryRunQuery, Outcome},
    extract::{Caller, NoQuery, PathParam, QueryParams, name, path, shown},
    nodes::PageQuery,
    page::{limit, page},
    permit::Shared,
    problem::{Answer, Failure},
};

/// The group and the agent of a path.
#[derive(Debug)]
pub(crate) struct MemberPath(Name, Address);

impl<S: Sync + Send> FromRequestParts<S> for MemberPath {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Answer<Self> {
        let (group, tenant, agent) = path::<(String, String, String), S>(parts, state).await?;
        let agent = Address::new(name("tenant", &tenant)?, name("agent", &agent)?);
        Ok(Self(name("group", &group)?, agent))
    }
}

/// Lists groups with their agents and operators.
#[utoipa::path(get, path = paths::GROUPS, tag = "remote agents", params(PageQuery),
    responses((status = 200, description = "A page of groups, by name", body = Page<Group>)))]
pub(crate) async fn list_groups(
    State(plane): Shared,
    caller: Caller,
    QueryParams(query): QueryParams<PageQuery>,
) -> Answer<Json<Page<Group>>> {
    let limit = limit(query.limit)?;
    let node = plane.read_cluster(&caller).await?;
    let after = query.cursor.unwrap_or_default();
    let all = groups(&node.access.in_force().access).into_values();
    let listed = all.filter(|group| group.name > after).take(limit + 1);
    Ok(Json(page(listed.collect(), limit, |group| {
        group.name.clone()
    })))
}

/// Shows a group.
#[utoipa::path(get, path = paths::GROUP, tag = "remote agents",
    params(("group" = String, Path, description = "Name of the group")),
    responses((status = 200, description = "The group", body = Group)))]
pub(crate) async fn get_group(
    State(plane): Shared,
    caller: Caller,
    PathParam(text): PathParam,
    _none: NoQuery,
) -> Answer<Json<Group>> {
    let node = plane.read_cluster(&caller).await?;
    let found = groups(&node.access.in_force().access).remove(&text);
    let unknown = || Failure::not_found(format!("unknown group `{}`", shown(&text)));
    found.map(Json).ok_or_else(unknown)
}

/// Adds a remote agent to a group.
#[utoipa::path(put, path = paths::GROUP_AGENT, tag = "remote agents",
    params(("group" = String, Path, description = "Name of the group"), ("tenant" = String, Path, description = "Name of the tenant"),
        ("agent" = String, Path, description = "Name of the agent"), DryRunQuery),
    responses((status = 204, description = "The agent is in the group"),
        (status = 409, description = "This node is in no cluster, or a member runs an earlier release", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn add_to_group(
    State(plane): Shared,
    caller: Caller,
    MemberPath(group, agent): MemberPath,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<StatusCode>> {
    let id = ResourceId::Group(group.clone());
    let node = plane.permit(&caller, PolicyAction::GroupAdmin, id).await?;
    let devices = devices(&node)?;
    if devices.enrolment(&agent).is_none() {
        let detail =
            format!("unknown remote agent `{agent}`: only enrolled agents can be in a group");
        return Err(Failure::not_found(detail));
    }
    refuse_earlier_member(&node)?;
    let change = |access: &mut Access| access.add_to_group(&group, &agent);
    if dry_run {
        let effect = format!("adds agent {agent} to group {group}");
        return node.plan_change(effect, false, change).await;
    }
    let words = format!("added {agent}");
    node.change(&caller, event(&words), change).await?;
    // A policy can forbid the members of the group to connect.
    devices.confirm().await;
    Ok(Outcome::Done(StatusCode::NO_CONTENT))
}

/// Removes an agent from a group.
///
/// Its session ends if policies no longer permit it.
#[utoipa::path(delete, path = paths::GROUP_AGENT, tag = "remote agents",
    params(("group" = String, Path, description = "Name of the group"), ("tenant" = String, Path, description = "Name of the tenant"),
        ("agent" = String, Path, description = "Name of the agent"), DryRunQuery),
    responses((status = 204, description = "The agent was removed from the group"),
        (status = 409, description = "This node is in no cluster", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn remove_from_group(
    State(plane): Shared,
    caller: Caller,
    MemberPath(group, agent): MemberPath,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<StatusCode>> {
    let id = ResourceId::Group(group.clone());
    let node = plane.permit(&caller, PolicyAction::GroupAdmin, id).await?;
    let devices = devices(&node)?;
    let change = |access: &mut Access| access.remove_from_group(&group, &agent);
    if dry_run {
        let effect = format!("removes agent {agent} from group {group}");
        return node.plan_change(effect, false, change).await;
    }
    let words = format!("removed {agent}");
    node.change(&caller, event(&words), change).await?;
    devices.confirm().await;
    Ok(Outcome::Done(StatusCode::NO_CONTENT))
}

const fn event(words: &str) -> ActionEvent<'_> {
    ActionEvent {
        kind: EventType::GroupUpdated,
        words,
        force: false,
    }
}

/// All groups, by name.
fn groups(access: &Access) -> BTreeMap<String, Group> {
    fn named<'a>(all: &'a mut BTreeMap<String, Group>, name: &str) -> &'a mut Group {
        all.entry(name.to_owned()).or_insert_with(|| Group {
            name: name.to_owned(),
            ..Group::default()
        })
    }
    let mut all = BTreeMap::new();
    for (agent, groups) in &access.groups {
        for group in groups {
            let agents = &mut named(&mut all, group.as_str()).agents;
            agents.push(agent.to_string());
        }
    }
    for (operator, row) in &access.operators {
        for group in &row.groups {
            named(&mut all, group).operators.push(operator.to_string());
        }
    }
    all
}
