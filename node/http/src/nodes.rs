//! The node, the authenticated caller, and the limits of programs.

use std::fs;

use axum::Json;
use caxton_actors::ca::Certificates as _;
use caxton_api::{
    codes,
    queries::PageQuery,
    types::{DryRun, LimitInfo, Node, Page, Reloaded, Whoami},
};
use caxton_cluster::checks::{CheckStatus, Phase};
use caxton_sandbox::LIMITS;
use caxton_store::StoredLedger;
use tokio::sync::oneshot;

use super::{
    app::ReloadRequest,
    call::Call,
    convert::{count, rfc3339},
    page::{limit, number, page, whole},
    permit::{HandlerContext, Permitted},
    plan::{Done, Plan},
    problem::{Answer, Failure},
};

pub(crate) async fn whoami(call: &Call) -> Answer<Json<Whoami>> {
    let (context, caller) = (&call.context, &call.caller);
    context.refuse_when_stale(caller).await?;
    Ok(Json(Whoami {
        principal: caller.principal.to_string(),
        method: caller.method.as_str().to_owned(),
        credential: caller.credential.clone(),
        roles: context.roles(caller),
        scopes: (caller.key_owner.scopes.iter())
            .map(ToString::to_string)
            .collect(),
        node: context.about().name.to_string(),
    }))
}

pub(crate) async fn list_nodes(call: &Call) -> Answer<Json<Page<Node>>> {
    let context = &call.context;
    let query: PageQuery = call.query()?;
    limit(query.limit)?;
    let node = call.node()?;
    let behind = query
        .cursor
        .as_deref()
        .is_none_or(|after| node.about.name.as_str() > after);
    let items = if behind {
        vec![shape(context, node)?]
    } else {
        Vec::new()
    };
    Ok(Json(whole(items)))
}

pub(crate) async fn get_node(call: &Call) -> Answer<Json<Node>> {
    let context = &call.context;
    let node = call.node()?;
    Ok(Json(shape(context, node)?))
}

/// The page with this node's item of a list that has one for each node, by name.
pub(super) fn own_page<T>(
    node: &Permitted,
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

pub(crate) async fn reload_node(call: &Call) -> Answer<Plan<'_>> {
    let node = call.node()?;
    let preview = async move {
        let (name, reloaded) = (&node.about.name, reload(node, true).await?);
        Ok(Json(match changes(&reloaded) {
            Some(changes) => DryRun::new(format!("changes settings of {name}: {changes}")),
            None => DryRun::unchanged(&format!("the settings of {name} are those of its files")),
        }))
    };
    Ok(Plan::with_preview(preview, async move {
        let reloaded = reload(node, false).await?;
        let details = changes(&reloaded).unwrap_or_else(|| "no setting has changed".to_owned());
        Ok(Done::new(details, Json(reloaded)))
    }))
}

/// SECURITY: problems quote the file, which the role that operates nodes may not read.
async fn reload(node: &Permitted, dry_run: bool) -> Answer<Reloaded> {
    let (reply, replied) = oneshot::channel();
    let stopping = || Failure::new(codes::NOT_READY, "the node is stopping");
    let sent = node.reloads.send(ReloadRequest { dry_run, reply }).await;
    sent.map_err(|_closed| stopping())?;
    replied
        .await
        .map_err(|_closed| stopping())?
        .map_err(|problems| {
            let detail = "a file is invalid: the node keeps what it read from it before";
            let failure = Failure::new(codes::CONFLICT, detail).findings(problems);
            failure.remedy("correct the file on the node's machine, and reload again")
        })
}

/// The settings that have changed, in words.
fn changes(reloaded: &Reloaded) -> Option<String> {
    let changed = [
        ("at once", &reloaded.applied),
        ("after a restart", &reloaded.after_restart),
    ];
    let changed = changed.iter().filter(|(_, settings)| !settings.is_empty());
    let changed: Vec<String> = changed
        .map(|(when, settings)| format!("{} {when}", settings.join(", ")))
        .collect();
    (!changed.is_empty()).then(|| changed.join("; "))
}

fn shape(context: &HandlerContext, node: &Permitted) -> Answer<Node> {
    let about = &node.about;
    let phase = *node.phase.borrow();
    let state = match phase {
        Phase::Starting => "starting",
        Phase::Ready if CheckStatus::worst(&context.checks()) == CheckStatus::Fail => "not-ready",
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

pub(crate) async fn list_limits(call: &Call) -> Answer<Json<Page<LimitInfo>>> {
    let query: PageQuery = call.query()?;
    let limit = limit(query.limit)?;
    let node = call.node()?;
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
