//! Tenants: quotas and blocks.

use std::collections::{BTreeMap, BTreeSet};

use axum::{Json, extract::State, http::StatusCode};
use caxton_actors::ports::{AgentRecord, Ledger as _, unix_ms};
use caxton_api::{
    paths,
    types::{Page, Problem, Tenant, TenantWish},
};
use caxton_audit::EventType;
use caxton_capabilities::{PolicyAction, ResourceId, TenantId};
use caxton_control::{
    access::document::{Access, TenantRow},
    directory,
};

use super::{change_record, missing};
use crate::{
    app::App,
    convert::{count, rfc3339_ms},
    dry_run::{self, DryRunQuery, Outcome},
    extract::{Caller, JsonBody, NoQuery, PathParam, QueryParams, name},
    nodes::PageQuery,
    page::{limit, page},
    permit::{HandlerContext, Permitted, RequestedAction, Shared},
    problem::Answer,
};

/// Lists the tenants that the caller may see.
#[utoipa::path(get, path = paths::TENANTS, tag = "access", params(PageQuery),
    responses((status = 200, description = "A page of tenants, by name", body = Page<Tenant>)))]
pub(crate) async fn list_tenants(
    State(plane): Shared,
    caller: Caller,
    QueryParams(query): QueryParams<PageQuery>,
) -> Answer<Json<Page<Tenant>>> {
    let limit = limit(query.limit)?;
    let after = query.cursor.unwrap_or_default();
    plane.refuse_when_stale(&caller).await?;
    let node = plane.seen(&caller);
    let in_force = node.access.in_force();
    let mut names: BTreeSet<TenantId> = in_force.access.tenants.keys().cloned().collect();
    let begun = begun(&node);
    names.extend(begun.keys().cloned());
    let may = |tenant: &TenantId| {
        let requested =
            RequestedAction::new(PolicyAction::Read, ResourceId::Tenant(tenant.clone()));
        plane.may(&caller, &requested)
    };
    let names = names
        .into_iter()
        .filter(|name| name.as_str() > after.as_str());
    let tenants: Vec<Tenant> = names
        .filter(may)
        .take(limit + 1)
        .map(|name| shape(&name, in_force.access.tenants.get(&name), &begun, &node))
        .collect();
    Ok(Json(page(tenants, limit, |tenant| tenant.name.clone())))
}

/// Shows one tenant.
#[utoipa::path(get, path = paths::TENANT, tag = "access",
    params(("tenant" = String, Path, description = "Name of the tenant")),
    responses((status = 200, description = "The tenant", body = Tenant)))]
pub(crate) async fn get_tenant(
    State(plane): Shared,
    caller: Caller,
    PathParam(text): PathParam,
    _none: NoQuery,
) -> Answer<Json<Tenant>> {
    let tenant: TenantId = name("tenant", &text)?;
    let node = plane.read_tenant(&caller, Some(&tenant)).await?;
    find_tenant(&node, &tenant).map(Json)
}

fn find_tenant(node: &Permitted<'_>, tenant: &TenantId) -> Answer<Tenant> {
    let in_force = node.access.in_force();
    let row = in_force.access.tenants.get(tenant);
    let begun = begun(node);
    if row.is_none() && !begun.contains_key(tenant) {
        return Err(missing("tenant", tenant.as_str()));
    }
    Ok(shape(tenant, row, &begun, node))
}

/// Creates or updates a tenant.
///
/// The quotas in the body replace the current ones.
#[utoipa::path(put, path = paths::TENANT, tag = "access", request_body = TenantWish,
    params(("tenant" = String, Path, description = "Name of the tenant"), DryRunQuery),
    responses((status = 200, description = "The tenant was updated or is unchanged", body = Tenant),
        (status = 201, description = "The tenant was created", body = Tenant),
        (status = 409, description = "The access document is read-only on this node", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "A value is out of bounds", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn set_tenant(
    State(plane): Shared,
    caller: Caller,
    PathParam(text): PathParam,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
    JsonBody(body): JsonBody<TenantWish>,
) -> Answer<Outcome<(StatusCode, Json<Tenant>)>> {
    let tenant: TenantId = name("tenant", &text)?;
    let node = administer(&plane, &caller, &tenant).await?;
    let made = change_record(&node, None)?;
    let limits = body
        .quota
        .iter()
        .map(|(limit, most)| format!("{limit} {most}"));
    let quota = limits.reduce(|all, one| format!("{all}, {one}"));
    let change = |access: &mut Access| access.set_tenant(&tenant, body.quota, made);
    if dry_run {
        let verb = find_tenant(&node, &tenant).map_or("creates", |_exists| "changes");
        let effect = format!(
            "{verb} tenant {tenant}: {}",
            quota.as_deref().unwrap_or("no quota")
        );
        return node.plan_change(effect, false, change).await;
    }
    let changed = node
        .change(&caller, EventType::TenantUpdated, change)
        .await?;
    let status = if changed.0 {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    Ok(Outcome::Done((status, Json(find_tenant(&node, &tenant)?))))
}

async fn administer<'a>(
    plane: &'a HandlerContext,
    caller: &Caller,
    tenant: &TenantId,
) -> Answer<Permitted<'a>> {
    let id = ResourceId::Tenant(tenant.clone());
    plane.permit(caller, PolicyAction::TenantAdmin, id).await
}

/// Blocks a tenant.
///
/// Its agents stop, and can neither send nor receive. Waiting messages are kept.
#[utoipa::path(post, path = paths::TENANT_BLOCK, tag = "access",
    params(("tenant" = String, Path, description = "Name of the tenant"), DryRunQuery),
    responses((status = 200, description = "The tenant is blocked", body = Tenant),
        (status = 409, description = "The access document is read-only on this node", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn block_tenant(
    State(plane): Shared,
    caller: Caller,
    PathParam(text): PathParam,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<Json<Tenant>>> {
    block(&plane, &caller, &text, true, dry_run).await
}

/// Unblocks a tenant.
#[utoipa::path(delete, path = paths::TENANT_BLOCK, tag = "access",
    params(("tenant" = String, Path, description = "Name of the tenant"), DryRunQuery),
    responses((status = 200, description = "The tenant is active", body = Tenant),
        (status = 409, description = "The access document is read-only on this node", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn unblock_tenant(
    State(plane): Shared,
    caller: Caller,
    PathParam(text): PathParam,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<Json<Tenant>>> {
    block(&plane, &caller, &text, false, dry_run).await
}

async fn block(
    plane: &HandlerContext,
    caller: &Caller,
    text: &str,
    on: bool,
    dry_run: bool,
) -> Answer<Outcome<Json<Tenant>>> {
    let tenant: TenantId = name("tenant", text)?;
    let id = ResourceId::Tenant(tenant.clone());
    let node = plane.permit(caller, PolicyAction::Freeze, id).await?;
    find_tenant(&node, &tenant)?;
    let record = change_record(&node, None)?;
    let kind = if on {
        EventType::TenantBlocked
    } else {
        EventType::TenantUnblocked
    };
    let change = |access: &mut Access| access.block_tenant(&tenant, record, on);
    if dry_run {
        let agents = dry_run::agents(&node, |agent, _| agent.tenant == tenant);
        let verb = if on { "stops" } else { "unblocks" };
        return node
            .plan_change(format!("{verb} tenant {tenant}: {agents}"), false, change)
            .await;
    }
    node.change(caller, kind, change).await?;
    if let Some(devices) = node.devices.as_ref().filter(|_| on) {
        devices.confirm().await;
    }
    find_tenant(&node, &tenant).map(Json).map(Outcome::Done)
}

/// When the first agent of each tenant was created, on any member. This is the start of tenants that no operator created.
fn begun(node: &App) -> BTreeMap<TenantId, u64> {
    let mut begun = first_agents(node.store.agents().unwrap_or_default());
    if let Some(cluster) = &node.cluster {
        let state = cluster.state().borrow().clone();
        for (tenant, created_ms) in directory::tenants(&cluster.control, &state) {
            let first = begun.entry(tenant).or_insert(created_ms);
            *first = created_ms.min(*first);
        }
    }
    begun
}

fn first_agents(agents: Vec<AgentRecord>) -> BTreeMap<TenantId, u64> {
    let mut begun = BTreeMap::new();
    for agent in agents {
        let first = begun.entry(agent.address.tenant).or_insert(u64::MAX);
        *first = agent.created_ms.min(*first);
    }
    begun
}

fn shape(
    tenant: &TenantId,
    row: Option<&TenantRow>,
    begun: &BTreeMap<TenantId, u64>,
    node: &App,
) -> Tenant {
    let made = row.map(|row| row.made.at_ms);
    // Without a row and agents, the last agent was removed just now.
    let made = made.or_else(|| begun.get(tenant).copied());
    let made = made.unwrap_or_else(|| unix_ms(node.environment.now()));
    let blocked = row.is_some_and(|row| row.blocked.is_some());
    Tenant {
        name: tenant.to_string(),
        state: if blocked { "blocked" } else { "active" }.to_owned(),
        quota: row.map(|row| row.quota.clone()).unwrap_or_default(),
        usage: usage(tenant, node),
        created_at: rfc3339_ms(made),
        created_by: row.map_or_else(|| "node".to_owned(), |row| row.made.by.clone()),
    }
}

/// The agents of the tenant in the whole cluster, and their use of this node.
fn usage(tenant: &TenantId, node: &App) -> BTreeMap<String, u64> {
    let ports = node.tree.gateway.routes().all();
    let own = || ports.iter().filter(|port| port.address.tenant == *tenant);
    let memory = own().map(|port| {
        let bytes = &port.status.memory_bytes;
        bytes.load(std::sync::atomic::Ordering::Relaxed)
    });
    let kept = own().map(|port| node.stored_bytes(port).unwrap_or(0)).sum();
    BTreeMap::from([
        (
            "agents".to_owned(),
            count(dry_run::agent_count(node, |agent, _| {
                agent.tenant == *tenant
            })),
        ),
        ("memory_bytes".to_owned(), memory.sum()),
        ("storage_bytes".to_owned(), kept),
    ])
}

#[cfg(test)]
mod tests {
    use caxton_actors::ports::Desired;
    use caxton_capabilities::{AgentId, Principal};

    use super::*;

    #[test]
    fn a_tenant_is_as_old_as_its_first_agent() {
        let agent = |address: &str, created_ms: u64| AgentRecord {
            id: AgentId::from_uuid(uuid::Uuid::from_u128(created_ms.into())),
            address: address.parse().unwrap(),
            created_ms,
            owner: Principal::Operator("admin".parse().unwrap()),
            desired: Desired::Running,
            current: 1,
            versions: Vec::new(),
            sequence: 0,
            partition: None,
            canary: None,
            last_canary: None,
            subscribed: BTreeSet::new(),
        };
        let agents = vec![
            agent("default/second", 9),
            agent("default/first", 7),
            agent("acme/first", 8),
        ];
        let begun = first_agents(agents);
        let of = |tenant: &str| begun.get(&tenant.parse().unwrap()).copied();
        assert_eq!(
            (of("default"), of("acme"), of("other")),
            (Some(7), Some(8), None)
        );
    }
}
