//! Starts the security alerts and the export by OTLP, and lists the alerts.

use std::{path::Path, sync::Arc};

use axum::{Json, extract::State};
use caxton_api::{
    paths,
    types::{NodeAlerts, Page},
};
use caxton_capabilities::{PolicyAction, ResourceId};
use caxton_telemetry::{AlertParts, Alerts, Export, ExportParts};

use super::{
    app::App,
    extract::{Caller, QueryParams},
    metrics,
    nodes::{PageQuery, own_page},
    permit::{HandlerContext, Shared},
    problem::Answer,
};

pub(super) fn start_alerts(app: &App) -> Arc<Alerts> {
    Alerts::start(AlertParts {
        config: &app.config.alerts,
        to: app.outbound.webhook.clone(),
        secret: app.outbound.webhook_secret.clone(),
        client: &app.outbound.client(),
        source: &app.about.spiffe_id,
        data: Path::new(&app.about.data),
        audit: &app.audit,
        environment: &app.environment,
        tasks: &app.tasks,
        stop: &app.stop,
    })
}

pub(super) fn start_export(app: &Arc<App>, plane: &Arc<HandlerContext>) {
    let (scraped, context) = (Arc::clone(app), Arc::clone(plane));
    let export = Export::start(&ExportParts {
        variables: &app.config.otel,
        node: app.about.name.as_str(),
        cluster: app.cluster.as_ref().map_or("", |cluster| &cluster.name),
        started: app.about.started,
        traces: &app.traces,
        logs: &app.logs,
        tree: &app.tree,
        scrape: Arc::new(move || metrics::encode(&scraped, &context).ok()),
        connect: &|files| app.outbound.collector_client(files),
        environment: &app.environment,
        tasks: &app.tasks,
        stop: &app.stop,
    });
    let _first = plane.export.set(export);
}

/// Lists the last security alerts of all nodes.
///
/// The audit log has all alerts, as events of the type `administration.alert_raised`.
#[utoipa::path(get, path = paths::ALERTS, tag = "audit", params(PageQuery),
    responses((status = 200, description = "A page of nodes, by name", body = Page<NodeAlerts>)))]
pub(super) async fn list_alerts(
    State(plane): Shared,
    caller: Caller,
    QueryParams(query): QueryParams<PageQuery>,
) -> Answer<Json<Page<NodeAlerts>>> {
    // Like metrics, alerts are polled, so only a denial is an audit event.
    let node = if plane.may_on(&caller, PolicyAction::AuditRead, ResourceId::AuditLog) {
        plane.seen(&caller)
    } else {
        plane
            .permit(&caller, PolicyAction::AuditRead, ResourceId::AuditLog)
            .await?
    };
    own_page(&node, query.limit, query.cursor.as_deref(), |name| {
        NodeAlerts {
            name,
            alerts: plane.alerts.recent(),
            webhook_error: plane.alerts.webhook_error(),
        }
    })
}
