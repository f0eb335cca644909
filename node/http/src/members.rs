//! The members of the cluster, as this node sees them.

use std::{collections::BTreeMap, sync::Arc};

use axum::{Json, response::Response};
use caxton_api::{
    queries::PageQuery,
    types::{Member, Page},
};
use caxton_cluster::{
    directory,
    maintenance::{CA_FACT, DRAIN_FACT},
    readiness::failing_checks,
    start::Cluster,
};
use caxton_mesh::membership::{self, SharedView};
use caxton_metadata::DiskRow;
use tokio::sync::watch;

use super::{
    call::Call,
    cluster::part,
    convert::{count, rfc3339, rfc3339_ms},
    extract::shown,
    page::{limit, page},
    problem::{Answer, Failure},
    streams::{Next, Source},
};

pub(crate) async fn list_members(call: &Call) -> Answer<Json<Page<Member>>> {
    let query: PageQuery = call.query()?;
    let limit = limit(query.limit)?;
    let node = call.node()?;
    let cluster = part(node)?;
    let view = cluster.mesh.view().borrow().clone();
    let after = query.cursor.unwrap_or_default();
    let members: Vec<Member> = view
        .members
        .iter()
        .filter(|member| *member.name > *after.as_str())
        .take(limit + 1)
        .map(|member| shape(cluster, member))
        .collect();
    Ok(Json(page(members, limit, |member| member.name.clone())))
}

pub(crate) async fn get_member(call: &Call) -> Answer<Json<Member>> {
    let name = call.text("member").to_owned();
    let node = call.node()?;
    let cluster = part(node)?;
    let view = cluster.mesh.view().borrow().clone();
    let member = view
        .member(&name)
        .ok_or_else(|| Failure::not_found(format!("unknown member `{}`", shown(&name))))?;
    Ok(Json(shape(cluster, member)))
}

pub(crate) async fn stream_members(call: &Call) -> Answer<Response> {
    let node = call.node()?;
    part(node)?;
    let changes = Changes {
        app: Arc::clone(node),
        view: part(node)?.mesh.view(),
        sent: BTreeMap::new(),
        waiting: Vec::new(),
        number: 0,
        begun: false,
    };
    call.stream(changes)
}

/// Members whose state changed.
struct Changes {
    app: Arc<crate::app::App>,
    view: watch::Receiver<SharedView>,
    sent: BTreeMap<String, Member>,
    waiting: Vec<Member>,
    number: u64,
    begun: bool,
}

impl Source for Changes {
    type Item = Member;
    const EVENT: &'static str = "member";

    /// # Cancel safety
    /// Members taken from the view stay in `waiting` until they are sent.
    async fn next(&mut self) -> Next<Member> {
        loop {
            if let Some(member) = self.waiting.pop() {
                self.number += 1;
                return Next::Item(self.number, member);
            }
            if self.begun && self.view.changed().await.is_err() {
                return Next::End;
            }
            self.begun = true;
            let Some(cluster) = &self.app.cluster else {
                return Next::End;
            };
            let view = self.view.borrow_and_update().clone();
            for member in view.members.iter().rev() {
                let member = shape(cluster, member);
                let before = self.sent.get(&member.name);
                // Facts that change every second, such as the load, do not count as a change.
                let is_news = before.is_none_or(|before| {
                    (&before.state, before.generation, before.is_connected)
                        != (&member.state, member.generation, member.is_connected)
                });
                if is_news {
                    self.sent.insert(member.name.clone(), member.clone());
                    self.waiting.push(member);
                }
            }
        }
    }
}

pub(super) fn all(cluster: &Cluster) -> Vec<Member> {
    let view = cluster.mesh.view().borrow().clone();
    view.members.iter().map(|one| shape(cluster, one)).collect()
}

fn shape(cluster: &Cluster, member: &membership::Member) -> Member {
    let fact = |key: &str| member.facts.get(key).cloned();
    let number = |key: &str| fact(key).and_then(|text| text.parse::<u64>().ok());
    let shown = if member.is_own {
        Some(rfc3339(cluster.mesh.credentials().not_after()))
    } else {
        let certificate = cluster.mesh.certificate_of(&member.name);
        certificate.map(|certificate| rfc3339(certificate.not_after))
    };
    let control_nodes = cluster.control.control_nodes();
    // A member that was lost while it led cannot withdraw what it reported. Before its first rows this node knows no leader.
    let leads =
        control_nodes.is_empty() || cluster.leader().is_some_and(|name| name == member.name);
    let disk = (member.name.parse().ok())
        .and_then(|name| cluster.control.get(&DiskRow::name(&name)))
        .and_then(|row| DiskRow::decode(&row.bytes));
    let labels = disk.iter().flat_map(|disk| &disk.labels);
    let pinned_agents = (member.state.word() == "down").then(|| {
        let pinned = directory::placements(&cluster.control, &cluster.state().borrow());
        count(
            pinned
                .iter()
                .filter(|(_, node)| node.as_str() == &*member.name)
                .count(),
        )
    });
    Member {
        pinned_agents,
        labels: labels
            .map(|(key, value)| format!("{key}={value}"))
            .collect(),
        name: member.name.to_string(),
        state: member.state.word().to_owned(),
        is_own: member.is_own,
        address: member.address.map(|address| address.to_string()),
        api: fact("api"),
        agents: number("agents"),
        load: fact("load"),
        version: fact("version"),
        is_ca: leads && member.facts.contains_key(CA_FACT),
        is_control_node: control_nodes.contains_key(&*member.name),
        is_draining: member.facts.contains_key(DRAIN_FACT),
        failing_checks: failing_checks(&member.facts),
        certificate_expires_at: shown.or_else(|| number("certificate").map(rfc3339_ms)),
        generation: member.life.generation,
        incarnation: member.life.incarnation,
        is_connected: member.is_connected,
        is_relayed: member.is_relayed,
    }
}
