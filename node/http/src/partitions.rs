//! The partitions of the cluster, and their recovery after the loss of a majority.

use std::sync::Arc;

use axum::{Json, extract::State};
use caxton_api::{
    codes, paths,
    types::{Page, Partition, PartitionCopy, Recovery, counted},
};
use caxton_audit::EventType;
use caxton_capabilities::{PolicyAction, ResourceId};
use caxton_partitions::{Partitions, health::Health};

use crate::{
    app::App,
    convert::count,
    dry_run::{DryRunQuery, Outcome, planned, unchanged},
    extract::{Caller, QueryParams},
    nodes::PageQuery,
    page::{limit, number, page},
    permit::Shared,
    problem::{Answer, Failure},
};

pub(super) fn partitions(node: &App) -> Answer<&Arc<Partitions>> {
    node.partitions
        .as_ref()
        .ok_or_else(|| Failure::not_found("this node is not a member of a cluster"))
}

/// Lists the partitions, by what their nodes report now.
#[utoipa::path(get, path = paths::PARTITIONS, tag = "cluster", params(PageQuery),
    responses((status = 200, description = "A page of partitions, by number", body = Page<Partition>)))]
pub(super) async fn list_partitions(
    State(plane): Shared,
    caller: Caller,
    QueryParams(query): QueryParams<PageQuery>,
) -> Answer<Json<Page<Partition>>> {
    let (limit, after) = (
        limit(query.limit)?,
        query.cursor.as_deref().map(number).transpose()?,
    );
    let node = plane.read_node(&caller).await?;
    let all = partitions(&node)?.health().await.into_iter().map(shape);
    let behind = all
        .filter(|partition| Some(partition.id) > after)
        .take(limit + 1);
    Ok(Json(page(behind.collect(), limit, |partition| {
        partition.id.to_string()
    })))
}

fn shape(health: Health) -> Partition {
    let state = match &health.leader {
        Some(_) if health.is_complete() => "healthy",
        Some(_) => "degraded",
        None if health.needs_recovery => "lost",
        None => "unavailable",
    };
    let labels = health
        .constraint
        .labels
        .iter()
        .map(|(key, value)| format!("{key}={value}"));
    let copy = |(node, state): &(
        caxton_capabilities::Name,
        caxton_partitions::health::CopyState,
    )| PartitionCopy {
        node: node.to_string(),
        state: state.word().to_owned(),
    };
    Partition {
        id: health.id.0.into(),
        state: state.to_owned(),
        leader: health.leader.as_ref().map(ToString::to_string),
        agents: health.agents,
        survives: health.survives.map(count),
        copies: health.copies.iter().map(copy).collect(),
        constraints: health
            .constraint
            .nodes
            .iter()
            .map(ToString::to_string)
            .chain(labels)
            .collect(),
    }
}

/// Lets the partitions begin again that have lost their majority for good.
///
/// Each continues from its newest remaining copy. Acknowledged messages that only the lost copies had are lost. A copy counts as
/// lost when its node was removed from the cluster, or its files are gone or damaged.
#[utoipa::path(post, path = paths::RECOVERY, tag = "cluster", params(DryRunQuery),
    responses((status = 200, description = "The partitions that begin again", body = Recovery)))]
pub(super) async fn recover(
    State(plane): Shared,
    caller: Caller,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<Json<Recovery>>> {
    let node = plane
        .permit(&caller, PolicyAction::ClusterAdmin, ResourceId::Cluster)
        .await?;
    let recovered = partitions(&node)?.service.recover(dry_run).await;
    let recovered = recovered.map_err(|error| Failure::new(codes::NOT_READY, error.to_string()))?;
    let ids = |has_copy: bool| {
        recovered
            .iter()
            .filter(|(_, source)| source.is_some() == has_copy)
            .map(|(id, _)| id.0.into())
            .collect()
    };
    let recovery = Recovery {
        continued: ids(true),
        emptied: ids(false),
    };
    let named = |ids: &[u64]| {
        let numbers: Vec<String> = ids.iter().map(ToString::to_string).collect();
        let count = counted(ids.len(), "partition");
        if ids.is_empty() {
            count
        } else {
            format!("{count} ({})", numbers.join(", "))
        }
    };
    let effect = format!(
        "continues {} from one copy, without the messages that only lost copies had, and empties {} without any copy",
        named(&recovery.continued),
        named(&recovery.emptied)
    );
    match (dry_run, recovered.is_empty()) {
        (true, true) => return unchanged("no partition has lost its majority for good"),
        (true, false) => return planned(effect),
        (false, true) => {}
        (false, false) => {
            node.record_event(&caller, EventType::ResourceUpdated, &effect)
                .await
        }
    }
    Ok(Outcome::Done(Json(recovery)))
}
