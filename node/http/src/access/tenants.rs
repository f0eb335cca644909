//! Tenants: quotas, blocks and deletion.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use axum::{Json, http::StatusCode};
use caxton_access::{
    service::ChangeAccessError,
    state::{Access, Level, Team, TenantRow, of_tenant},
};
use caxton_actors::{
    ports::{AgentRecord, Ledger as _, unix_ms},
    registry::PageOf,
};
use caxton_api::{
    codes,
    queries::PageQuery,
    types::{Page, Tenant, TenantSpec, counted},
};
use caxton_capabilities::{PolicyAction, ResourceId, TenantId};
use caxton_cluster::directory;

use super::{change_record, erasure, missing, teams::permit_owner, usage::AgentsByTenant};
use crate::{
    access::saved,
    app::App,
    call::Call,
    convert::rfc3339_ms,
    dry_run,
    page::{limit, page},
    permit::{Permitted, RequestedAction},
    plan::{Edit, Plan},
    problem::{Answer, Failure},
};

pub(crate) async fn list_tenants(call: &Call) -> Answer<Json<Page<Tenant>>> {
    let (context, caller) = (&call.context, &call.caller);
    let query: PageQuery = call.query()?;
    let limit = limit(query.limit)?;
    let after = query.cursor.unwrap_or_default();
    let node = call.node()?;
    let in_force = node.access.in_force();
    let mut names: BTreeSet<TenantId> = in_force.access.tenants.keys().cloned().collect();
    let agents = AgentsByTenant::read(node);
    names.extend(agents.begun.keys().cloned());
    let may = |tenant: &TenantId| {
        let requested =
            RequestedAction::new(PolicyAction::Read, ResourceId::Tenant(tenant.clone()));
        context.may(caller, &requested)
    };
    let names = names
        .into_iter()
        .filter(|name| name.as_str() > after.as_str());
    let tenants: Vec<Tenant> = names
        .filter(may)
        .take(limit + 1)
        .map(|name| shape(&name, in_force.access.tenants.get(&name), &agents, node))
        .collect();
    Ok(Json(page(tenants, limit, |tenant| tenant.name.clone())))
}

pub(crate) async fn get_tenant(call: &Call) -> Answer<Json<Tenant>> {
    find_tenant(call.node()?, &call.name("tenant")?).map(Json)
}

pub(crate) fn find_tenant(node: &Permitted, tenant: &TenantId) -> Answer<Tenant> {
    let in_force = node.access.in_force();
    let row = in_force.access.tenants.get(tenant);
    let agents = AgentsByTenant::read(node);
    if row.is_none() && !agents.begun.contains_key(tenant) {
        return Err(missing("tenant", tenant.as_str()));
    }
    Ok(Tenant {
        teams: teams(&in_force.access, tenant),
        classes: of_tenant(&in_force.access.classes, tenant)
            .map(|(name, class)| (name.agent.to_string(), super::classes::described(*class)))
            .collect(),
        ..shape(tenant, row, &agents, node)
    })
}

fn teams(access: &Access, tenant: &TenantId) -> BTreeMap<String, Vec<String>> {
    let mut teams = BTreeMap::<_, Vec<_>>::new();
    for (operator, row) in access.operators.iter() {
        for group in row
            .groups
            .iter()
            .filter(|group| group.parse().is_ok_and(|team: Team| team.tenant == *tenant))
        {
            teams
                .entry(group.clone())
                .or_default()
                .push(operator.to_string());
        }
    }
    teams
}

pub(crate) async fn set_tenant(call: &Call) -> Answer<Plan<'_>> {
    let (node, tenant): (_, TenantId) = (call.node()?, call.name("tenant")?);
    let (TenantSpec { quota, change }, made) = (call.body()?, change_record(node, None)?);
    let limits = quota
        .iter()
        .flatten()
        .chain(&change)
        .map(|(limit, most)| format!("{limit} {most}"));
    let limits = limits.reduce(|all, one| format!("{all}, {one}"));
    let is_kept = quota.is_none() && find_tenant(node, &tenant).is_ok();
    let otherwise = if is_kept {
        "the same quota"
    } else {
        "no quota"
    };
    let limits = limits.as_deref().unwrap_or(otherwise);
    let verb = find_tenant(node, &tenant).map_or("creates", |_exists| "changes");
    let effect = format!("{verb} tenant {tenant}: {limits}");
    let status = saved(node.access.in_force().access.tenants.contains_key(&tenant));
    let (changed, level) = (tenant.clone(), call.level(PolicyAction::TenantAdmin)?);
    let edit = Edit::new(effect, move |access| {
        access.change_tenant(&changed, quota, change, made, level)
    });
    Ok(edit.respond(move || Ok((status, Json(find_tenant(node, &tenant)?)))))
}

pub(crate) async fn delete_tenant(call: &Call) -> Answer<Plan<'_>> {
    let tenant: TenantId = call.name("tenant")?;
    let node = permit_owner(call, &tenant, false).await?;
    let access = call.context.access();
    let external = [
        (of_tenant(&access.secrets, &tenant).count(), "secret"),
        (of_tenant(&access.models, &tenant).count(), "model"),
        (of_tenant(&access.tools, &tenant).count(), "tool server"),
        (of_tenant(&access.databases, &tenant).count(), "database"),
        (of_tenant(&access.hooks, &tenant).count(), "webhook"),
    ];
    if external.iter().all(|(count, _)| *count == 0) {
        find_tenant(node, &tenant)?;
    }
    let agents = dry_run::agents(node, |agent, _| agent.tenant == tenant);
    let external = external
        .map(|(count, what)| counted(count, what))
        .join(", ");
    let effect = format!(
        "deletes tenant {tenant}: {agents} with their entities, keys, messages and dead letters, {external}, its teams, and all roles in it"
    );
    let (record, changed) = (change_record(node, None)?, tenant.clone());
    // The permit is either the owner's or one for the cluster.
    let level = match node.requested().action {
        PolicyAction::ClusterAdmin => Level::Cluster,
        action => call.level(action)?,
    };
    let edit = Edit::new(effect, move |access| {
        access.begin_deletion(&changed, record, level)
    });
    Ok(edit.respond(move || {
        let row = node.access.in_force().access.tenants.get(&tenant).cloned();
        Ok((
            StatusCode::ACCEPTED,
            Json(shape(
                &tenant,
                row.as_ref(),
                &AgentsByTenant::read(node),
                node,
            )),
        ))
    }))
}

/// Checks that something may be created in a tenant. Returns whether that tenant does not exist yet.
pub(crate) async fn admit(node: &App, tenant: &TenantId) -> Answer<bool> {
    let access = Arc::clone(&node.access.in_force().access);
    (access.refuse_deleting(tenant))
        .map_err(|error| Failure::new(codes::CONFLICT, error.to_string()))?;
    let is_listed = || {
        node.cluster.as_ref().is_some_and(|cluster| {
            directory::has_agents(&cluster.control, &cluster.state().borrow(), tenant)
        })
    };
    if access.tenants.contains_key(tenant) || is_listed() {
        return Ok(false);
    }
    let first = PageOf {
        tenant: Some(tenant.clone()),
        after: None,
        limit: 1,
    };
    let is_new = node.tree.registry.page(first).await?.is_empty();
    if is_new {
        (access.refuse_reserved_tenant(tenant)).map_err(ChangeAccessError::Change)?;
    }
    let is_new = is_new && tenant.as_str() != "default";
    if is_new && !node.config.agents.create_tenants {
        let detail = format!(
            "unknown tenant `{tenant}`, and agents.create_tenants is false: check the name, or run caxton tenant create {tenant}"
        );
        return Err(Failure::not_found(detail).command("caxton tenant list"));
    }
    Ok(is_new)
}

pub(crate) async fn block_tenant(call: &Call) -> Answer<Plan<'_>> {
    block(call, true)
}

pub(crate) async fn unblock_tenant(call: &Call) -> Answer<Plan<'_>> {
    block(call, false)
}

fn block(call: &Call, on: bool) -> Answer<Plan<'_>> {
    let (node, tenant): (_, TenantId) = (call.node()?, call.name("tenant")?);
    find_tenant(node, &tenant)?;
    let (record, level) = (
        change_record(node, None)?,
        call.level(PolicyAction::Freeze)?,
    );
    let agents = dry_run::agents(node, |agent, _| agent.tenant == tenant);
    let verb = if on { "stops" } else { "unblocks" };
    let (effect, changed) = (format!("{verb} tenant {tenant}: {agents}"), tenant.clone());
    let edit = Edit::new(effect, move |access| {
        access.block_tenant(&changed, record, on, level)
    });
    Ok(edit.then(move |_reached| async move {
        if let Some(devices) = node.devices.as_ref().filter(|_| on) {
            devices.confirm().await;
        }
        find_tenant(node, &tenant).map(Json)
    }))
}

/// When the first agent of each tenant was created, on any member. This is the start of tenants that no operator created.
pub(super) fn begun(node: &App) -> BTreeMap<TenantId, u64> {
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
    agents: &AgentsByTenant,
    node: &App,
) -> Tenant {
    let made = row.map(|row| row.made.at_ms);
    // Without a row and agents, the last agent was removed just now.
    let made = made.or_else(|| agents.begun.get(tenant).copied());
    let made = made.unwrap_or_else(|| unix_ms(node.environment.now()));
    let state = match row {
        Some(row) if row.deleting.is_some() => "deleting",
        Some(row) if row.blocked.is_some() => "blocked",
        Some(_) | None => "active",
    };
    let deletion = row.and_then(|row| Some((tenant.clone(), row.deleting.as_ref()?.at_ms)));
    Tenant {
        name: tenant.to_string(),
        state: state.to_owned(),
        waiting_for: deletion
            .and_then(|deletion| Some(erasure::pending(node, &deletion)?.to_string())),
        quota: row.map(|row| row.quota.clone()).unwrap_or_default(),
        usage: agents.usage(tenant, node),
        roles: row
            .iter()
            .flat_map(|row| &row.group_roles)
            .map(|(group, held)| format!("{group} {}", held.role))
            .collect(),
        classes: BTreeMap::new(),
        teams: BTreeMap::new(),
        created_at: rfc3339_ms(made),
        created_by: row.map_or_else(|| "node".to_owned(), |row| row.made.by.clone()),
    }
}

#[cfg(test)]
mod tests {
    use caxton_actors::ports::Desired;
    use caxton_capabilities::{AgentId, Principal};

    use super::*;

    #[test]
    fn a_tenant_is_as_old_as_its_first_agent() {
        let agent = |address: &str, created_ms: u64| AgentRecord {
            entity_topics: BTreeSet::new(),
            is_sharded: false,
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
