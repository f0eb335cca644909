//! Health probes for load balancers and service managers, the only paths without authentication; and the checks of all
//! nodes, for operators.

use axum::{Json, extract::State, http::StatusCode};
use caxton_api::{
    queries::PageQuery,
    types::{Health, HealthCheck, NodeChecks, Page},
};
use caxton_cluster::checks::{Check, CheckStatus, connections};

use super::{
    call::Call,
    extract::NoQuery,
    page::{limit, whole},
    permit::Shared,
    problem::Answer,
};

pub(super) async fn live(_none: NoQuery) -> Json<Health> {
    Json(health(Vec::new()))
}

pub(super) async fn ready(State(context): Shared, _none: NoQuery) -> (StatusCode, Json<Health>) {
    let checks = Vec::from_iter(context.checks().into_iter().map(Check::for_anybody));
    let status = match CheckStatus::worst(&checks) {
        CheckStatus::Pass | CheckStatus::Warn => StatusCode::OK,
        CheckStatus::Fail => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, Json(health(checks)))
}

pub(crate) async fn list_checks(call: &Call) -> Answer<Json<Page<NodeChecks>>> {
    let context = &call.context;
    let query: PageQuery = call.query()?;
    limit(query.limit)?;
    let node = call.node()?;
    let name = node.about.name.to_string();
    if query.cursor.is_some_and(|after| name <= after) {
        return Ok(Json(Page::default()));
    }
    let mut checks = context.checks();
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
