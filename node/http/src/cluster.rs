//! The cluster and its members, as this node sees them.

use std::{collections::BTreeMap, sync::Arc};

use axum::{Json, extract::State, http::StatusCode, response::Response};
use caxton_actors::ports::{Ledger as _, remote::outbox_of};
use caxton_api::{
    paths,
    types::{ClusterStatus, Member, Page, Problem},
};
use caxton_capabilities::{Name, PolicyAction, ResourceId};
use caxton_control::cluster::{
    maintenance::{CA_FACT, DRAIN_FACT},
    readiness::{degrading_checks, failing_checks},
    roster::Departure,
    start::Cluster,
};
use caxton_mesh::membership::{self, SharedView, Side, State as MemberState};
use tokio::sync::watch;

use super::{
    convert::{count, rfc3339, rfc3339_ms},
    extract::{Caller, NoQuery, PathParam, QueryParams, shown},
    join_tokens::ca,
    nodes::PageQuery,
    page::{limit, page},
    permit::{Permitted, Shared},
    problem::{Answer, Failure},
    streams::{self, Next, Source},
};
use crate::{
    dry_run::{self, DryRunQuery, Outcome, planned},
    partitions::partitions,
};
use caxton_actors::ports::COMMON_OUTBOX;
use caxton_api::types::counted;
use caxton_control::{directory, replicated::DiskRow};
use caxton_partitions::health::{CopyState, Health};

/// The cluster that this node is a member of.
pub(super) fn part<'a>(node: &'a Permitted<'_>) -> Answer<&'a Cluster> {
    node.cluster
        .as_deref()
        .ok_or_else(|| Failure::not_found("this node is not a member of a cluster".to_owned()))
}

/// Whether the control group allows stopping a node. A cluster has no group until its node with the CA is upgraded.
async fn is_group_complete(cluster: &Cluster) -> bool {
    cluster.has_former_ca() || cluster.control.is_complete().await
}

/// How many more control nodes can fail; `None` without a leader.
fn control_survives(cluster: &Cluster, view: &SharedView) -> Option<usize> {
    cluster.leader()?;
    let group = cluster.control.control_nodes();
    let is_alive = |name: &&String| {
        view.member(name)
            .is_some_and(|member| member.state == MemberState::Alive)
    };
    Some(
        group
            .keys()
            .filter(is_alive)
            .count()
            .saturating_sub(group.len() / 2 + 1),
    )
}

/// Shows the cluster, as this node sees it.
#[utoipa::path(get, path = paths::CLUSTER, tag = "cluster",
    responses((status = 200, description = "The cluster", body = ClusterStatus)))]
pub(super) async fn get_cluster(
    State(plane): Shared,
    caller: Caller,
    _none: NoQuery,
) -> Answer<Json<ClusterStatus>> {
    let node = plane.read_node(&caller).await?;
    let cluster = part(&node)?;
    let view = cluster.mesh.view().borrow().clone();
    let of = |state| view.of(state).count();
    let (alive, suspect, down) = (
        of(MemberState::Alive),
        of(MemberState::Suspect),
        of(MemberState::Down),
    );
    let are_all_alive = suspect + down == 0 && alive >= view.agreed;
    let not_ready: Vec<String> = view
        .of(MemberState::Alive)
        .filter(|member| !failing_checks(&member.facts).is_empty())
        .map(|member| member.name.to_string())
        .collect();
    let mut problems: Vec<String> = crate::obstacles::cut_off(cluster)
        .iter()
        .map(|member| format!("{} has no connection to {member}", node.about.name))
        .collect();
    for member in view.of(MemberState::Alive) {
        let warning = degrading_checks(&member.facts).into_iter();
        problems.extend(
            warning.map(|check| format!("the check `{check}` does not pass on {}", member.name)),
        );
    }
    let mut health = partitions(&node)?.health().await;
    health.retain(Health::is_in_use);
    let are_all_ready = are_all_alive
        && not_ready.is_empty()
        && problems.is_empty()
        && health.iter().all(Health::is_complete);
    let (leaderless, led): (Vec<_>, Vec<_>) = health
        .iter()
        .partition(|partition| partition.leader.is_none());
    let survives = health
        .iter()
        .map(|partition| partition.survives)
        .chain([control_survives(cluster, &view)]);
    let state = match view.side {
        Side::Majority if are_all_ready && is_group_complete(cluster).await => "healthy",
        Side::Majority => "degraded",
        Side::Minority => "minority",
        Side::Isolated => "isolated",
    };
    Ok(Json(ClusterStatus {
        name: cluster.name.clone(),
        node: node.about.name.to_string(),
        state: state.to_owned(),
        agreed: count(view.agreed),
        alive: count(alive),
        suspect: count(suspect),
        down: count(down),
        not_ready,
        problems,
        mesh_address: cluster.mesh.advertised().to_string(),
        ca_fingerprint: node.identity.roots().fingerprint,
        is_ca: cluster.ca().is_some(),
        control_nodes: count(cluster.control_nodes()),
        leader: cluster.leader().map(|leader| leader.to_string()),
        is_draining: node.drain.is_on(),
        local_health: view.local_health,
        gossip_restarts: view.gossip_restarts,
        survives: survives.min().flatten().map(count),
        partitions: count(health.len()),
        partitions_without_leader: leaderless
            .iter()
            .map(|partition| partition.id.0.into())
            .collect(),
        partitions_degraded: count(
            led.iter()
                .filter(|partition| !partition.is_complete())
                .count(),
        ),
        needs_recovery: leaderless.iter().any(|partition| partition.needs_recovery),
        pinned_agents: count(
            directory::placements(&cluster.control, &cluster.state().borrow()).len(),
        ),
        refused: cluster.mesh.watch().refusals().values().sum(),
    }))
}

/// Lists the members of the cluster.
#[utoipa::path(get, path = paths::MEMBERS, tag = "cluster", params(PageQuery),
    responses((status = 200, description = "A page of members, by name", body = Page<Member>)))]
pub(super) async fn list_members(
    State(plane): Shared,
    caller: Caller,
    QueryParams(query): QueryParams<PageQuery>,
) -> Answer<Json<Page<Member>>> {
    let limit = limit(query.limit)?;
    let node = plane.read_node(&caller).await?;
    let cluster = part(&node)?;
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

/// Shows a member.
#[utoipa::path(get, path = paths::MEMBER, tag = "cluster",
    params(("member" = String, Path, description = "Name of the member")),
    responses((status = 200, description = "The member", body = Member)))]
pub(super) async fn get_member(
    State(plane): Shared,
    caller: Caller,
    PathParam(name): PathParam,
    _none: NoQuery,
) -> Answer<Json<Member>> {
    let node = plane.read_node(&caller).await?;
    let cluster = part(&node)?;
    let view = cluster.mesh.view().borrow().clone();
    let member = view
        .member(&name)
        .ok_or_else(|| Failure::not_found(format!("unknown member `{}`", shown(&name))))?;
    Ok(Json(shape(cluster, member)))
}

/// Removes a member from the cluster.
///
/// Its certificates are revoked, every node closes its connections to it, and its name becomes available.
#[utoipa::path(delete, path = paths::MEMBER, tag = "cluster",
    params(("member" = String, Path, description = "Name of the member"), DryRunQuery),
    responses((status = 204, description = "The member was removed"),
        (status = 409, description = "This node is not the CA, the member is the CA itself, or the cluster would lose its majority", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn remove_member(
    State(plane): Shared,
    caller: Caller,
    PathParam(name): PathParam,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<StatusCode>> {
    let node = plane
        .permit(&caller, PolicyAction::ClusterAdmin, ResourceId::Cluster)
        .await?;
    let ca = ca(&node).await?;
    if name == node.about.name.as_str() && !part(&node)?.is_replaceable() {
        return Err(is_the_ca());
    }
    refuse_loss_of_majority(part(&node)?, &name)?;
    let health = partitions(&node)?.health().await;
    if let needed @ 1.. = health
        .iter()
        .filter(|partition| partition.depends_on(&name))
        .count()
    {
        let detail = format!(
            "without `{}`, {} would have no majority: run caxton cluster leave with its name, which moves its copies first",
            shown(&name),
            counted(needed, "partition")
        );
        return Err(Failure::new(caxton_api::codes::CONFLICT, detail));
    }
    let unknown = || Failure::not_found(format!("unknown member `{}`", shown(&name)));
    if dry_run {
        ca.roster()
            .is_member(&name)
            .then_some(())
            .ok_or_else(unknown)?;
        let has_copy = |partition: &&Health| {
            partition
                .copies
                .iter()
                .any(|(node, _)| node.as_str() == name)
        };
        let stopped = match health
            .iter()
            .filter(has_copy)
            .filter(|partition| partition.leader.is_none())
            .count()
        {
            0 => String::new(),
            stopped => format!(
                "; {} without a leader may then need caxton cluster recover",
                counted(stopped, "partition")
            ),
        };
        let is_last_copy = |partition: &&Health| {
            let mut copies = partition.copies.iter();
            copies.all(|(node, state)| node.as_str() == name || *state == CopyState::Lost)
        };
        let only_here = health.iter().filter(has_copy).filter(is_last_copy);
        let lost = match only_here.map(|partition| partition.agents).sum::<u64>() {
            0 => String::new(),
            agents => format!(
                "; it also has the only copy of {}",
                counted(agents, "agent")
            ),
        };
        return planned(departure(&node, part(&node)?, &name) + &lost + &stopped);
    }
    let removed = ca
        .remove(&name, Departure::Removed)
        .await
        .map_err(|error| Failure::internal("the member was not removed", &error))?;
    if removed {
        Ok(Outcome::Done(StatusCode::NO_CONTENT))
    } else {
        Err(unknown())
    }
}

/// The effect of a member's removal.
fn departure(node: &Permitted<'_>, cluster: &Cluster, name: &str) -> String {
    let agents = dry_run::agents(node, |_, member| {
        member.is_some_and(|member| member.as_str() == name)
    });
    let group = cluster.control.control_nodes();
    let view = cluster.mesh.view().borrow().clone();
    let others = view
        .of(MemberState::Alive)
        .filter(|member| *member.name != *name);
    let shrinks = if group.len() >= 3 && group.contains_key(name) && others.count() < group.len() {
        format!(
            "; the control group shrinks to {}{}",
            counted(group.len() - 2, "node"),
            if group.len() == 3 {
                ", and the cluster no longer survives the failure of a node"
            } else {
                ""
            }
        )
    } else {
        String::new()
    };
    let copies = name
        .parse()
        .ok()
        .zip(node.partitions.as_ref())
        .map_or(0, |(name, all)| all.service.layout().copies_on(&name));
    let others = match copies {
        0 => String::new(),
        copies => format!(
            "; agents in its {} go on where they have other copies",
            counted(copies, "partition")
        ),
    };
    format!("removes {name} from the cluster permanently, with {agents}{shrinks}{others}")
}

pub(super) fn is_the_ca() -> Failure {
    let detail =
        "this node is the CA, and no other can take over: members could not renew their certificates. Add nodes until the cluster has three".to_owned();
    Failure::new(caxton_api::codes::CONFLICT, detail)
}

/// Refuses to remove a control node without which the running ones are no majority: they could not even agree on its removal.
fn refuse_loss_of_majority(cluster: &Cluster, leaving: &str) -> Answer<()> {
    let group = cluster.control.control_nodes();
    // The second of two has no vote.
    if group.len() < 3 || !group.contains_key(leaving) {
        return Ok(());
    }
    let view = cluster.mesh.view().borrow().clone();
    let is_running = |name: &&str| {
        let state = view.member(name).map(|member| member.state);
        matches!(state, Some(MemberState::Alive | MemberState::Suspect))
    };
    let others = group.keys().map(String::as_str);
    let others = others.filter(|name| *name != leaving);
    let (running, down): (Vec<_>, Vec<_>) = others.partition(is_running);
    if running.len() * 2 > group.len() {
        return Ok(());
    }
    let detail = format!(
        "without `{leaving}` most control nodes are gone, and nothing can be changed: first start or remove {}",
        down.join(", ")
    );
    Err(Failure::new(caxton_api::codes::CONFLICT, detail))
}

/// Refuses to leave with durable messages that this node has accepted for the agents of another one.
fn refuse_loss_of_messages(node: &Permitted<'_>, cluster: &Cluster) -> Answer<()> {
    let view = cluster.mesh.view().borrow().clone();
    if !node.store.pending(COMMON_OUTBOX, 0, 1)?.is_empty() {
        let detail = "durable messages wait on this node for agents in partitions: try again when those have a leader. To give them up, remove this node through another one";
        return Err(Failure::new(caxton_api::codes::CONFLICT, detail));
    }
    let members = view.members.iter();
    for member in members.filter_map(|member| member.name.parse::<Name>().ok()) {
        if !node.store.pending(outbox_of(&member), 0, 1)?.is_empty() {
            let detail = format!(
                "durable messages wait on this node for agents of `{member}`: start that node and try again. To give them up, remove this node through another one"
            );
            return Err(Failure::new(caxton_api::codes::CONFLICT, detail));
        }
    }
    Ok(())
}

/// Removes this node from its cluster permanently.
///
/// Its copies of partitions move to other nodes first. The CA revokes the node's certificates and frees its name; the node drains and stops.
#[utoipa::path(post, path = paths::CLUSTER_LEAVE, tag = "cluster", params(DryRunQuery),
    responses((status = 202, description = "The node is leaving"),
        (status = 409, description = "The node is the CA, the CA does not respond, the cluster would lose its majority, or durable messages wait for another node", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn leave_cluster(
    State(plane): Shared,
    caller: Caller,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<StatusCode>> {
    let node = plane
        .permit(&caller, PolicyAction::ClusterAdmin, ResourceId::Cluster)
        .await?;
    leave(&node, dry_run).await
}

/// Removes a running node from its cluster permanently.
///
/// As `POST /cluster/leave` on that node. Its connections close when it has left, so the response can be lost.
#[utoipa::path(post, path = paths::NODE_LEAVE, tag = "cluster",
    params(("node" = String, Path, description = "Name of the node"), DryRunQuery),
    responses((status = 202, description = "The node is leaving"),
        (status = 409, description = "The node is the CA, the CA does not respond, the cluster would lose its majority, or durable messages wait for another node", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn leave_named_node(
    State(plane): Shared,
    caller: Caller,
    PathParam(name): PathParam,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<StatusCode>> {
    let node = plane
        .permit(&caller, PolicyAction::ClusterAdmin, ResourceId::Cluster)
        .await?;
    crate::nodes::require_own(&node, &name)?;
    leave(&node, dry_run).await
}

async fn leave(node: &Permitted<'_>, dry_run: bool) -> Answer<Outcome<StatusCode>> {
    let cluster = part(node)?;
    if !cluster.is_replaceable() {
        return Err(is_the_ca());
    }
    refuse_loss_of_majority(cluster, node.about.name.as_str())?;
    refuse_loss_of_messages(node, cluster)?;
    let partitions = partitions(node)?;
    partitions.check_evacuation()?;
    if dry_run {
        return planned(departure(node, cluster, node.about.name.as_str()));
    }
    partitions.evacuate().await?;
    if let Err(reason) = cluster.leave().await {
        partitions.service.set_leaving(false);
        return Err(Failure::new(caxton_api::codes::CONFLICT, reason));
    }
    Ok(Outcome::Done(StatusCode::ACCEPTED))
}

/// Streams the members of the cluster: first all, then each change.
#[utoipa::path(get, path = paths::MEMBERS_STREAM, tag = "cluster",
    responses((status = 200, description = "Server-sent events `member`", body = Member, content_type = "text/event-stream")))]
pub(super) async fn stream_members(
    State(plane): Shared,
    caller: Caller,
    _none: NoQuery,
) -> Answer<Response> {
    let node = plane.read_node(&caller).await?;
    part(&node)?;
    let changes = Changes {
        app: Arc::clone(&node),
        view: part(&node)?.mesh.view(),
        sent: BTreeMap::new(),
        waiting: Vec::new(),
        number: 0,
        begun: false,
    };
    let rights = streams::StreamRights {
        rights: vec![node.requested().clone()],
        plane: Arc::clone(&plane),
        caller,
    };
    let slot = plane.stream_slot()?;
    Ok(streams::answer(changes, rights, node.stop.clone(), slot))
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
    // A member that was lost while it led cannot withdraw what it reported. A CA of an earlier version has no control group.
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
