//! Health probes for load balancers and service managers, the only paths without authentication; and the checks of all
//! nodes, for operators.

use axum::{Json, extract::State, http::StatusCode};
use caxton_api::{
    paths,
    types::{Health, HealthCheck, NodeChecks, Page},
};
use caxton_control::checks::{Check, CheckStatus, connections};

use super::{
    extract::{Caller, NoQuery, QueryParams},
    nodes::PageQuery,
    page::{limit, whole},
    permit::Shared,
    problem::Answer,
};

/// Reports that the node is running.
#[utoipa::path(get, path = paths::LIVE, tag = "health", security(()),
    responses((status = 200, description = "The node is running", body = Health)))]
pub(super) async fn live(_none: NoQuery) -> Json<Health> {
    Json(health(Vec::new()))
}

/// Reports whether the node is ready for requests, with the result of every check.
#[utoipa::path(get, path = paths::READY, tag = "health", security(()),
    responses((status = 200, description = "The node is ready; the status is `pass`, or `warn` with the reason in a check", body = Health),
        (status = 503, description = "The node is not ready; the reasons are in the failed checks", body = Health)))]
pub(super) async fn ready(State(plane): Shared, _none: NoQuery) -> (StatusCode, Json<Health>) {
    let checks = plane.checks();
    let status = match CheckStatus::worst(&checks) {
        CheckStatus::Pass | CheckStatus::Warn => StatusCode::OK,
        CheckStatus::Fail => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, Json(health(checks)))
}

/// Lists the checks of all nodes, by name.
///
/// Each node runs the checks of `/health/ready`, and tests its connections to the other members: ports, clocks, MTU and seeds.
#[utoipa::path(get, path = paths::CHECKS, tag = "health", params(PageQuery),
    responses((status = 200, description = "A page of nodes with their checks", body = Page<NodeChecks>)))]
pub(super) async fn list_checks(
    State(plane): Shared,
    caller: Caller,
    QueryParams(query): QueryParams<PageQuery>,
) -> Answer<Json<Page<NodeChecks>>> {
    limit(query.limit)?;
    let node = plane.read_node(&caller).await?;
    let name = node.about.name.to_string();
    if query.cursor.is_some_and(|after| name <= after) {
        return Ok(Json(Page::default()));
    }
    let mut checks = plane.checks();
    if let Some(cluster) = &node.cluster {
        let seeds = node.config.mesh.join.0.clone();
        checks.extend(connections::check(cluster, &node.environment, &seeds).await);
    }
    let checks = checks.into_iter().map(shape).collect();
    Ok(Json(whole(vec![NodeChecks { name, checks }])))
}

fn health(checks: Vec<Check>) -> Health {
    let failed = checks
        .iter()
        .filter(|check| check.outcome == CheckStatus::Fail);
    Health {
        status: CheckStatus::worst(&checks).word().to_owned(),
        reasons: failed.map(|check| check.text.clone()).collect(),
        checks: checks.into_iter().map(shape).collect(),
    }
}

pub(super) fn shape(check: Check) -> HealthCheck {
    HealthCheck {
        name: check.name.to_owned(),
        status: check.outcome.word().to_owned(),
        text: check.text,
        remedy: check.remedy,
    }
}
