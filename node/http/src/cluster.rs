//! The state of the cluster, as this node sees it.

use axum::Json;
use caxton_api::types::ClusterStatus;
use caxton_cluster::{
    directory,
    readiness::{degrading_checks, failing_checks},
    start::Cluster,
};
use caxton_mesh::membership::{SharedView, Side, State as MemberState};
use caxton_partitions::health::Health;

use super::{
    call::Call,
    convert::count,
    permit::Permitted,
    problem::{Answer, Failure},
};
use crate::partitions::partitions;

/// The cluster that this node is a member of.
pub(super) fn part(node: &Permitted) -> Answer<&Cluster> {
    node.cluster
        .as_deref()
        .ok_or_else(|| Failure::not_found("this node is not a member of a cluster".to_owned()))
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

pub(crate) async fn get_cluster(call: &Call) -> Answer<Json<ClusterStatus>> {
    let node = call.node()?;
    status(node, part(node)?).await.map(Json)
}

pub(super) async fn status(node: &Permitted, cluster: &Cluster) -> Answer<ClusterStatus> {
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
    let mut health = partitions(node)?.health().await;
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
        Side::Majority if are_all_ready && cluster.control.is_complete().await => "healthy",
        Side::Majority => "degraded",
        Side::Minority => "minority",
        Side::Isolated => "isolated",
    };
    Ok(ClusterStatus {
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
    })
}
