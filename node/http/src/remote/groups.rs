//! Groups: list and show them, and add and remove remote agents. The groups of an operator are set with the operator.

use std::collections::BTreeMap;

use axum::{Json, http::StatusCode};
use caxton_access::state::Access;
use caxton_api::{
    queries::PageQuery,
    types::{Group, Page},
};
use caxton_capabilities::Name;
use caxton_devices::Devices;

use super::facts::devices;
use crate::{
    call::Call,
    extract::shown,
    page::{limit, page},
    plan::{Edit, Plan},
    problem::{Answer, Failure},
};

pub(crate) async fn list_groups(call: &Call) -> Answer<Json<Page<Group>>> {
    let query: PageQuery = call.query()?;
    let limit = limit(query.limit)?;
    let node = call.node()?;
    let after = query.cursor.unwrap_or_default();
    let all = groups(&node.access.in_force().access).into_values();
    let listed = all.filter(|group| group.name > after).take(limit + 1);
    Ok(Json(page(listed.collect(), limit, |group| {
        group.name.clone()
    })))
}

pub(crate) async fn get_group(call: &Call) -> Answer<Json<Group>> {
    let text = call.text("group").to_owned();
    let node = call.node()?;
    let found = groups(&node.access.in_force().access).remove(&text);
    let unknown = || Failure::not_found(format!("unknown group `{}`", shown(&text)));
    found.map(Json).ok_or_else(unknown)
}

pub(crate) async fn add_to_group(call: &Call) -> Answer<Plan<'_>> {
    let (node, group, agent): (_, Name, _) =
        (call.node()?, call.name("group")?, call.address("agent")?);
    let devices = devices(node)?;
    if devices.enrolment(&agent).is_none() {
        let detail =
            format!("unknown remote agent `{agent}`: only enrolled agents can be in a group");
        return Err(Failure::not_found(detail));
    }
    let (effect, details) = (
        format!("adds agent {agent} to group {group}"),
        format!("added {agent}"),
    );
    let edit = Edit::new(effect, move |access| access.add_to_group(&group, &agent));
    Ok(edit.details(details).then(|_reached| confirm(devices)))
}

pub(crate) async fn remove_from_group(call: &Call) -> Answer<Plan<'_>> {
    let (group, agent): (Name, _) = (call.name("group")?, call.address("agent")?);
    let devices = devices(call.node()?)?;
    let (effect, details) = (
        format!("removes agent {agent} from group {group}"),
        format!("removed {agent}"),
    );
    let edit = Edit::new(effect, move |access| {
        access.remove_from_group(&group, &agent)
    });
    Ok(edit.details(details).then(|_reached| confirm(devices)))
}

/// Waits until the nodes have ended the sessions that policies no longer permit.
async fn confirm(devices: &Devices) -> Answer<StatusCode> {
    devices.confirm().await;
    Ok(StatusCode::NO_CONTENT)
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
    for (agent, groups) in access.groups.iter() {
        for group in groups {
            let agents = &mut named(&mut all, group.as_str()).agents;
            agents.push(agent.to_string());
        }
    }
    for (operator, row) in access.operators.iter() {
        for group in &row.groups {
            named(&mut all, group).operators.push(operator.to_string());
        }
    }
    all
}
