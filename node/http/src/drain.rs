//! Begins and ends the drain of a node.

use axum::{extract::State, http::StatusCode};
use caxton_api::paths;

use super::{
    extract::{Caller, PathParam, QueryParams},
    permit::{Permitted, Shared},
    problem::{Answer, Failure},
};
use crate::{
    dry_run::{self, DryRunQuery, Outcome, planned, unchanged},
    nodes::require_own,
};
use caxton_api::types::counted;

/// Drains this node: it hands over its partitions and accepts no new agents, also after a restart.
///
/// Pinned agents keep running, and so do those of partitions that no other node can lead.
#[utoipa::path(post, path = paths::CLUSTER_DRAIN, tag = "cluster", params(DryRunQuery),
    responses((status = 204, description = "The node accepts no new agents")))]
pub(super) async fn drain_node(
    State(plane): Shared,
    caller: Caller,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<StatusCode>> {
    drain(&plane.operate(&caller).await?, true, dry_run).await
}

/// Ends the drain: this node accepts new agents again.
#[utoipa::path(delete, path = paths::CLUSTER_DRAIN, tag = "cluster", params(DryRunQuery),
    responses((status = 204, description = "The node accepts new agents")))]
pub(super) async fn undrain_node(
    State(plane): Shared,
    caller: Caller,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<StatusCode>> {
    drain(&plane.operate(&caller).await?, false, dry_run).await
}

/// Drains a node: it accepts no new agents.
#[utoipa::path(post, path = paths::NODE_DRAIN, tag = "cluster",
    params(("node" = String, Path, description = "Name of the node"), DryRunQuery),
    responses((status = 204, description = "The node accepts no new agents")))]
pub(super) async fn drain_named_node(
    State(plane): Shared,
    caller: Caller,
    PathParam(name): PathParam,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<StatusCode>> {
    let node = plane.operate(&caller).await?;
    require_own(&node, &name)?;
    drain(&node, true, dry_run).await
}

/// Ends the drain of a node.
#[utoipa::path(delete, path = paths::NODE_DRAIN, tag = "cluster",
    params(("node" = String, Path, description = "Name of the node"), DryRunQuery),
    responses((status = 204, description = "The node accepts new agents")))]
pub(super) async fn undrain_named_node(
    State(plane): Shared,
    caller: Caller,
    PathParam(name): PathParam,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<StatusCode>> {
    let node = plane.operate(&caller).await?;
    require_own(&node, &name)?;
    drain(&node, false, dry_run).await
}

async fn drain(node: &Permitted<'_>, on: bool, dry_run: bool) -> Answer<Outcome<StatusCode>> {
    if dry_run {
        let name = &node.about.name;
        let agents = dry_run::agents(node, |_, member| member == Some(name));
        let led = match node.ledgers().len() - 1 {
            0 => String::new(),
            led => format!("hands over {}, ", counted(led, "partition")),
        };
        return match (node.drain.is_on(), on) {
            (false, true) => planned(format!(
                "{led}closes {name} to new agents, and keeps its {agents}"
            )),
            (true, false) => planned(format!("opens {name} to new agents")),
            (true, true) => unchanged(&format!("{name} is drained already")),
            (false, false) => unchanged(&format!("{name} is not drained")),
        };
    }
    node.drain
        .set(on)
        .map_err(|error| Failure::internal("the drain could not be saved", &error))?;
    if on {
        let remaining = match &node.partitions {
            Some(partitions) => partitions.service.hand_over().await,
            None => 0,
        };
        tracing::info!(
            remaining_partitions = remaining,
            "node drained: it accepts no new agents"
        );
    } else {
        tracing::info!("drain ended: the node accepts new agents");
    }
    Ok(Outcome::Done(StatusCode::NO_CONTENT))
}
