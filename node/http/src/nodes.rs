//! The node, the authenticated caller, and the limits of programs.

use std::fs;

use axum::{Json, extract::State};
use caxton_actors::ca::Certificates as _;
use caxton_api::{
    codes, paths,
    types::{LimitInfo, Node, Page, Problem, Reloaded, Whoami},
};
use caxton_capabilities::{PolicyAction, ResourceId};
use caxton_control::checks::{CheckStatus, Phase};
use caxton_sandbox::LIMITS;
use caxton_store::StoredLedger;
use serde::Deserialize;
use tokio::sync::oneshot;

use super::{
    app::ReloadRequest,
    convert::{count, rfc3339},
    extract::{Caller, NoQuery, PathParam, QueryParams, shown},
    page::{limit, number, page, whole},
    permit::{HandlerContext, Permitted, Shared},
    problem::{Answer, Failure},
};
use crate::dry_run::{DryRunQuery, Outcome, planned, unchanged};

/// The page to show.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct PageQuery {
    /// Maximum number of items on the page, 1 to 1,000; absent: 100.
    #[param(minimum = 1, maximum = 1000)]
    pub(super) limit: Option<usize>,
    /// `next` of the previous page.
    pub(super) cursor: Option<String>,
}

/// Shows the authenticated caller.
#[utoipa::path(get, path = paths::WHOAMI, tag = "nodes",
    responses((status = 200, description = "The authenticated caller", body = Whoami)))]
pub(super) async fn whoami(
    State(plane): Shared,
    caller: Caller,
    _none: NoQuery,
) -> Answer<Json<Whoami>> {
    plane.refuse_when_stale(&caller).await?;
    Ok(Json(Whoami {
        principal: caller.principal.to_string(),
        method: caller.method.as_str().to_owned(),
        credential: caller.credential.clone(),
        roles: plane.roles(&caller),
        scopes: (caller.key_owner.scopes.iter())
            .map(ToString::to_string)
            .collect(),
        node: plane.about().name.to_string(),
    }))
}

/// Lists the nodes of the cluster, by name.
#[utoipa::path(get, path = paths::NODES, tag = "nodes", params(PageQuery),
    responses((status = 200, description = "A page of nodes", body = Page<Node>)))]
pub(super) async fn list_nodes(
    State(plane): Shared,
    caller: Caller,
    QueryParams(query): QueryParams<PageQuery>,
) -> Answer<Json<Page<Node>>> {
    limit(query.limit)?;
    let node = plane.read_node(&caller).await?;
    let behind = query
        .cursor
        .as_deref()
        .is_none_or(|after| node.about.name.as_str() > after);
    let items = if behind {
        vec![shape(&plane, &node)?]
    } else {
        Vec::new()
    };
    Ok(Json(whole(items)))
}

/// Shows a node.
#[utoipa::path(get, path = paths::NODE, tag = "nodes",
    params(("node" = String, Path, description = "Name of the node")),
    responses((status = 200, description = "The node", body = Node)))]
pub(super) async fn get_node(
    State(plane): Shared,
    caller: Caller,
    PathParam(name): PathParam,
    _none: NoQuery,
) -> Answer<Json<Node>> {
    let node = plane.read_node(&caller).await?;
    require_own(&node, &name)?;
    Ok(Json(shape(&plane, &node)?))
}

/// The page with this node's item of a list that has one for each node, by name.
pub(super) fn own_page<T>(
    node: &Permitted<'_>,
    most: Option<usize>,
    cursor: Option<&str>,
    item: impl FnOnce(String) -> T,
) -> Answer<Json<Page<T>>> {
    limit(most)?;
    let is_behind = cursor.is_none_or(|after| node.about.name.as_str() > after);
    Ok(Json(whole(Vec::from_iter(
        is_behind.then(|| item(node.about.name.to_string())),
    ))))
}

/// Refuses the name of another node: the request would have been forwarded to a known one.
pub(super) fn require_own(node: &Permitted<'_>, name: &str) -> Answer<()> {
    let (name, own) = (shown(name), &node.about.name);
    if name == own.as_str() {
        return Ok(());
    }
    Err(Failure::not_found(format!(
        "unknown node `{name}`; this node is `{own}`"
    )))
}

/// Makes a node read its configuration and the files of its API certificate again, as SIGHUP does.
#[utoipa::path(post, path = paths::NODE_RELOAD, tag = "nodes",
    params(("node" = String, Path, description = "Name of the node"), DryRunQuery),
    responses((status = 200, description = "The settings that changed", body = Reloaded),
        (status = 409, description = "A file is invalid: the node keeps what it read from it before", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn reload_node(
    State(plane): Shared,
    caller: Caller,
    PathParam(name): PathParam,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<Json<Reloaded>>> {
    // SECURITY: problems quote the file, which the role that operates nodes may not read.
    let node = plane
        .permit(&caller, PolicyAction::ClusterAdmin, ResourceId::Cluster)
        .await?;
    require_own(&node, &name)?;
    let (reply, replied) = oneshot::channel();
    let stopping = || Failure::new(codes::NOT_READY, "the node is stopping");
    let sent = node.reloads.send(ReloadRequest { dry_run, reply }).await;
    sent.map_err(|_closed| stopping())?;
    let reloaded = replied
        .await
        .map_err(|_closed| stopping())?
        .map_err(|problems| {
            let detail = "a file is invalid: the node keeps what it read from it before";
            let failure = Failure::new(codes::CONFLICT, detail).findings(problems);
            failure.remedy("correct the file on the node's machine, and reload again")
        })?;
    if !dry_run {
        return Ok(Outcome::Done(Json(reloaded)));
    }
    let changed = [
        ("at once", &reloaded.applied),
        ("after a restart", &reloaded.after_restart),
    ];
    let changed = changed.iter().filter(|(_, settings)| !settings.is_empty());
    let changed: Vec<String> = changed
        .map(|(when, settings)| format!("{} {when}", settings.join(", ")))
        .collect();
    if changed.is_empty() {
        return unchanged(&format!("the settings of {name} are those of its files"));
    }
    planned(format!(
        "changes settings of {name}: {}",
        changed.join("; ")
    ))
}

fn shape(plane: &HandlerContext, node: &Permitted<'_>) -> Answer<Node> {
    let about = &node.about;
    let phase = *node.phase.borrow();
    let state = match phase {
        Phase::Starting => "starting",
        Phase::Ready if CheckStatus::worst(&plane.checks()) == CheckStatus::Fail => "not-ready",
        Phase::Ready => "ready",
        Phase::Draining => "draining",
    };
    let running = node
        .tree
        .gateway
        .routes()
        .all()
        .iter()
        .filter(|port| port.is_up())
        .count();
    Ok(Node {
        name: about.name.to_string(),
        spiffe_id: about.spiffe_id.clone(),
        state: state.to_owned(),
        development: about.development,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        address: (node.cluster.as_ref())
            .map_or(about.address, |cluster| cluster.reachable(about.address))
            .to_string(),
        gateway: (node.devices.as_ref()).and_then(|devices| Some(devices.address()?.to_owned())),
        started_at: rfc3339(about.started),
        agents_running: count(running),
        agents_max: about.agents_max,
        agents_max_reason: about.agents_max_reason.clone(),
        memory_bytes: resident_bytes(),
        ca_fingerprint: node.identity.roots().fingerprint,
        certificate_expires_at: rfc3339(node.identity.not_after()),
        data: about.data.clone(),
        persistent: about.persistent,
        messages_accepted: node.traces.accepted(),
        dead_letters: node.total(StoredLedger::dead_letter_count)?,
    })
}

/// Resident memory of this process; 0 if `/proc` is not available.
pub fn resident_bytes() -> u64 {
    // A read of procfs comes from memory and does not wait for a disk.
    fs::read_to_string("/proc/self/status")
        .ok()
        .and_then(|status| resident_of(&status))
        .unwrap_or(0)
}

fn resident_of(status: &str) -> Option<u64> {
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kib.checked_mul(1 << 10)
}

/// Lists the limits of programs with defaults and bounds.
#[utoipa::path(get, path = paths::LIMITS, tag = "nodes", params(PageQuery),
    responses((status = 200, description = "The limits", body = Page<LimitInfo>)))]
pub(super) async fn list_limits(
    State(plane): Shared,
    caller: Caller,
    QueryParams(query): QueryParams<PageQuery>,
) -> Answer<Json<Page<LimitInfo>>> {
    let limit = limit(query.limit)?;
    let node = plane.read_node(&caller).await?;
    // Defaults of this node take precedence over those of the sandbox.
    let defaults = node.wasm.effective_limits(&Default::default());
    // The table does not change while the node runs, so a position in it can be the cursor.
    let after = query.cursor.as_deref().map(number).transpose()?;
    let behind = after.map_or(0, |after| after.saturating_add(1));
    let items = LIMITS
        .iter()
        .enumerate()
        .skip(usize::try_from(behind).unwrap_or(usize::MAX))
        .take(limit + 1)
        .map(|(place, info)| {
            let info = LimitInfo {
                name: info.name.to_owned(),
                unit: unit(info.unit).to_owned(),
                default: defaults.get(info.name).copied().unwrap_or(info.default),
                max: info.max,
                doc: info.price.to_owned(),
            };
            (place, info)
        });
    let Page { items, next, .. } = page(items.collect(), limit, |(place, _)| place.to_string());
    Ok(Json(Page {
        items: items.into_iter().map(|(_, info)| info).collect(),
        next,
        ..Page::default()
    }))
}

/// The unit as the API names it.
fn unit(unit: &str) -> &str {
    match unit {
        "ms" => "milliseconds",
        "bytes" | "byte" => "bytes",
        _ => "count",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resident_memory_is_read_from_proc() {
        assert_eq!(
            resident_of("Name:\tx\nVmRSS:\t    1024 kB\n"),
            Some(1 << 20)
        );
        assert_eq!(resident_of("Name:\tx\n"), None);
        assert!(resident_bytes() > 1 << 20);
    }
}
