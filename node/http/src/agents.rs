//! Agents: list, show, start, stop, roll back and remove. Deployments are in `deploy`.

use axum::Json;
use caxton_actors::{
    ports::{AgentRecord, Desired},
    registry::{PageOf, PlanResult, RegistryError},
    timers::StoredTimers,
};
use caxton_api::{
    codes,
    queries::AgentsQuery,
    types::{Agent, DryRun, Page, Rollback, counted},
};
use caxton_capabilities::{
    Address, AgentId, Name, PolicyAction, PolicyContext, PolicyRequest, PolicyResource, Principal,
    Reason, ResourceId, TenantId,
};
use caxton_partitions::Placed;
use caxton_store::StoredLedger;
use tokio::time::Instant;

use super::{
    access::erasure::contents,
    call::Call,
    convert,
    deploy::{Report, committed},
    deploy_changes::refuse_widened,
    entities,
    error_codes::nearest,
    extract::{name, shown},
    incomplete::stored,
    page::{limit, page},
    permit::Permitted,
    plan::{Done, Plan},
    problem::{Answer, Failure},
    remote::facts::refuse_remote,
    token_rights::check_returning,
};

/// States of an agent.
const STATES: [&str; 7] = [
    "running",
    "starting",
    "restarting",
    "stopped",
    "failed",
    "suspended",
    "frozen",
];

pub(crate) async fn list_agents(call: &Call) -> Answer<Json<Page<Agent>>> {
    let query: AgentsQuery = call.query()?;
    let limit = limit(query.limit)?;
    let tenant: Option<TenantId> = query
        .tenant
        .as_deref()
        .map(|text| name("tenant", text))
        .transpose()?;
    let state = query.state.as_deref().map(known_state).transpose()?;
    let deployer = query
        .deployed_by
        .as_deref()
        .map(|text| name("deployed_by", text));
    let deployer: Option<Name> = deployer.transpose()?;
    let node = call.node()?;
    let found = select(node, tenant, query.cursor.as_deref(), limit, |record| {
        let is_wanted = state.is_none_or(|wanted| {
            let port = node.tree.gateway.routes().get(&record.address);
            convert::agent_state(node, record, port.as_deref()) == wanted
        });
        let is_wanted = is_wanted
            && deployer
                .as_ref()
                .is_none_or(|operator| is_deployed_by(record, operator));
        is_wanted.then(|| convert::agent(node, record))
    })
    .await?;
    Ok(Json(page(found, limit, |agent| {
        format!("{}/{}", agent.tenant, agent.name)
    })))
}

/// Whether this operator has deployed the current version of an agent.
pub(super) fn is_deployed_by(record: &AgentRecord, operator: &Name) -> bool {
    (record.current_version()).is_some_and(
        |version| matches!(&version.deployed_by, Principal::Operator(name) if name == operator),
    )
}

/// The items for the agents of this node behind `cursor`: more than `limit` if there is another page.
pub(super) async fn select<T>(
    node: &Permitted,
    tenant: Option<TenantId>,
    cursor: Option<&str>,
    limit: usize,
    item_of: impl Fn(&AgentRecord) -> Option<T>,
) -> Answer<Vec<T>> {
    let after = cursor.map(str::parse::<Address>).transpose();
    let mut found = Vec::new();
    let mut next = PageOf {
        tenant,
        after: after.map_err(|_error| super::page::bad_cursor())?,
        // One more shows whether there is another page.
        limit: limit + 1,
    };
    while found.len() <= limit {
        let records = node.tree.registry.page(next.clone()).await?;
        next.after = records.last().map(|record| record.address.clone());
        found.extend(records.iter().filter_map(&item_of));
        if records.len() < next.limit {
            break;
        }
    }
    Ok(found)
}

fn known_state(text: &str) -> Answer<&'static str> {
    STATES
        .into_iter()
        .find(|known| *known == text)
        .ok_or_else(|| {
            let (text, known) = (shown(text), STATES.join(", "));
            Failure::invalid(format!("unknown state `{text}`; expected one of {known}"))
        })
}

pub(crate) async fn get_agent(call: &Call) -> Answer<Json<Agent>> {
    let address = call.address("agent")?;
    let node = call.node()?;
    let record = agent_record(node, &address).await?;
    Ok(Json(current(node, &record).await))
}

/// An agent with the figures that its entities have on all nodes now.
async fn current(node: &Permitted, record: &AgentRecord) -> Agent {
    let gateway = &node.tree.gateway;
    if let Some(port) = gateway.routes().get(&record.address) {
        gateway.refresh_shards(&port).await;
    }
    convert::whole_agent(node, record)
}

pub(crate) async fn start_agent(call: &Call) -> Answer<Plan<'_>> {
    set_desired(call, Desired::Running).await
}

pub(crate) async fn stop_agent(call: &Call) -> Answer<Plan<'_>> {
    set_desired(call, Desired::Stopped).await
}

async fn set_desired(call: &Call, desired: Desired) -> Answer<Plan<'_>> {
    let (node, address) = (call.node()?, call.address("agent")?);
    let (verb, done, goal) = match desired {
        Desired::Running => ("starts", "started", "running"),
        Desired::Stopped => ("stops", "stopped", "stopped"),
    };
    let record = agent_record(node, &address).await?;
    let before = convert::agent(node, &record);
    let (dry_run, outcome) = if before.state == goal {
        (
            DryRun::unchanged(&format!("agent {address} is {goal} already")),
            "unchanged",
        )
    } else {
        let waiting = counted(before.mailbox, "message");
        (
            DryRun::new(format!("{verb} agent {address}: {waiting} in its mailbox")),
            done,
        )
    };
    Ok(Plan::shown_as(dry_run, async move {
        let changed = node.tree.registry.set_desired(address, desired).await;
        let (record, failure) = stored(changed, record).map_err(|error| unknown(node, error))?;
        let agent = Agent {
            outcome: Some(outcome.to_owned()),
            ..convert::whole_agent(node, &record)
        };
        Ok(Done::new(format!("version {}", record.current), Json(agent)).incomplete(failure))
    }))
}

pub(crate) async fn roll_back_agent(call: &Call) -> Answer<Plan<'_>> {
    let (node, address, begun) = (call.node()?, call.address("agent")?, Instant::now());
    let (body, registry): (Rollback, _) = (call.body()?, &node.tree.registry);
    let record = agent_record(node, &address).await?;
    refuse_remote(&record)?;
    let plan = registry.rollback(address.clone(), body.version, body.force, true);
    let plan = plan.await.map_err(|error| unknown(node, error))?;
    let (before, version) = (record.current_version(), plan.record.current);
    if let Some((before, after)) = before.zip(plan.record.current_version())
        && before.number != version
    {
        if let Some(key) = node.manifests.retired_signer(after) {
            let detail = format!(
                "version {version} of `{address}` was signed with the deployer key `{key}`, which was deleted"
            );
            return Err(Failure::new(codes::CONFLICT, detail)
                .remedy("deploy that program again, so that your own key signs it")
                .reason(Reason::DeployerDeleted));
        }
        let rights = [&before.rights[..], &after.rights];
        check_returning(&call.context, &call.caller, &address, rights).await?;
        if !body.grant {
            refuse_widened(node, &address, before, after).await?;
        }
    }
    let report = Report {
        before: before.cloned(),
        is_new_tenant: false,
        begun,
    };
    let dry_run = if plan.outcome == PlanResult::Unchanged {
        DryRun::unchanged(&format!(
            "version {version} of {address} is the current one"
        ))
    } else {
        let fields = Vec::from_iter(plan.changes.iter().map(|change| change.field.as_str()));
        let (changes, fields) = (counted(fields.len(), "change"), fields.join(", "));
        DryRun::new(format!(
            "rolls agent {address} back to version {version}, if that passes its trial: {changes} ({fields})"
        ))
    };
    Ok(Plan::shown_as(dry_run, async move {
        // SECURITY: the version that was checked, whatever has changed meanwhile.
        let result = registry.rollback(address.clone(), Some(version), body.force, false);
        let (plan, failure) = stored(result.await, plan).map_err(|error| unknown(node, error))?;
        let failure = failure.map(|failure| {
            failure
                .finding(format!(
                    "name version {version} when you repeat it, or the agent goes back one more"
                ))
                .command(format!("caxton agent rollback {address} --to {version}"))
        });
        Ok(committed(node, &plan, ", by a rollback", &report).incomplete(failure))
    }))
}

pub(crate) async fn remove_agent(call: &Call) -> Answer<Plan<'_>> {
    let (node, address) = (call.node()?, call.address("agent")?);
    let record = agent_record(node, &address).await?;
    let before = current(node, &record).await;
    let (entities, id) = (lost_entities(&before), record.id);
    let preview = async move { Ok(Json(DryRun::new(removal(node, &record, &entities).await?))) };
    Ok(Plan::with_preview(preview, async move {
        // SECURITY: first, so that no crash leaves its grants to a later agent of this name.
        node.access.retire_agent(&address, id).await?;
        let record = remove(node, address)
            .await
            .map_err(|error| unknown(node, error))?;
        contents::until_erased(node).await;
        let (details, sequence) = (format!("was version {}", record.current), record.sequence);
        Ok(Done::new(details, Json(Agent { sequence, ..before })))
    }))
}

/// Removes an agent that runs on this node, with its log and the key of its device.
pub(crate) async fn remove(
    node: &crate::app::App,
    address: Address,
) -> Result<AgentRecord, RegistryError> {
    let record = node.tree.registry.remove(address).await?;
    let is_remote = record
        .current_version()
        .is_some_and(|version| version.is_remote());
    if let Some(devices) = node.devices.as_ref().filter(|_| is_remote) {
        devices.release_name(&record.address).await;
    }
    if let Ok(ledger) = node.ledger(record.partition) {
        // A mark without its agent means nothing.
        let _remains = Placed::Fixed.write(&ledger, &record.address).await;
    }
    node.logs.forget(record.id);
    node.freed.notify_one();
    Ok(record)
}

/// The entities of an agent, for the effect of its removal; empty if it has none.
fn lost_entities(agent: &Agent) -> String {
    let bound = agent.outdated_shards.map_or("", |_| "at least ");
    match agent.entities.unwrap_or(0) {
        0 if bound.is_empty() => String::new(),
        entities => format!(
            ", {bound}{} including all data,",
            counted(entities, "entity")
        ),
    }
}

/// The effect of removing an agent.
async fn removal(node: &Permitted, record: &AgentRecord, entities: &str) -> Answer<String> {
    let versions = counted(record.versions.len(), "version");
    let ledger = node.ledger(record.partition)?;
    let own = if entities.is_empty() { "" } else { "its own " };
    let (address, lost) = (&record.address, lost_data(&ledger, record.id).await?);
    Ok(format!(
        "deletes agent {address} with {versions}{entities} and {own}{lost}"
    ))
}

/// The keys, timers and messages of an agent or entity, for the effect of its deletion.
pub(super) async fn lost_data(ledger: &StoredLedger, id: AgentId) -> Answer<String> {
    let keys = counted(entities::key_count(ledger, id).await?, "stored key");
    let keys = match StoredTimers::of(ledger, id).count()? {
        0 => keys,
        timers => format!("{} besides {keys}", counted(timers, "timer")),
    };
    let waiting = match ledger.waiting_count(id)? {
        0 => "no durable message waits".to_owned(),
        1 => "1 durable message becomes a dead letter".to_owned(),
        waiting => format!("{waiting} durable messages become dead letters"),
    };
    Ok(format!("{keys}; {waiting}"))
}

/// The record of an agent, or of an entity's shard. For an unknown one the error suggests a similar name that the caller may see.
pub(super) async fn agent_record(node: &Permitted, address: &Address) -> Answer<AgentRecord> {
    match node.tree.registry.get(address.clone()).await {
        Err(RegistryError::Unknown(_)) => Err(missing(node, address)),
        found => Ok(found?),
    }
}

/// The failure for an error of the registry, with a suggestion for an unknown agent.
fn unknown(node: &Permitted, error: RegistryError) -> Failure {
    match error {
        RegistryError::Unknown(address) => missing(node, &address),
        error => error.into(),
    }
}

/// The failure for an agent or entity that this node does not run.
fn missing(node: &Permitted, address: &Address) -> Failure {
    let is_led = |partition| {
        node.partitions
            .as_ref()
            .is_some_and(|all| all.leads(partition) && !all.is_moving(address))
    };
    let (gateway, agent) = (&node.tree.gateway, address.without_entity().into_owned());
    // It may have been loaded since it was looked for.
    let must_repeat = |id| !is_led(id) || gateway.routes().get(address).is_some();
    if let Some(partition) = gateway.partition_of(address).filter(|id| must_repeat(*id)) {
        return RegistryError::NotLeader(partition).into();
    }
    if address.entity.is_some() && gateway.exists(&agent) {
        return entities::unknown(address);
    }
    Failure::from(RegistryError::Unknown(agent)).similar(suggestion(node, address))
}

/// The agent of the same tenant with the most similar name, if the caller may see it.
pub(super) fn suggestion(node: &Permitted, address: &Address) -> Option<Address> {
    let ports = node.tree.gateway.routes().all();
    let placed = node
        .partitions
        .as_ref()
        .map(|all| all.agents_of(Some(&address.tenant)))
        .unwrap_or_default();
    let all = ports.iter().map(|port| &port.address).chain(&placed);
    let same = all.filter(|at| at.tenant == address.tenant && at.agent != address.agent);
    let names: Vec<&str> = same.map(|at| at.agent.as_str()).collect();
    let close = nearest(address.agent.as_str(), names.into_iter())?;
    let close = Address::new(address.tenant.clone(), close.parse().ok()?);
    let trust = node.tree.trust.now();
    let now = node.environment.now();
    let request = PolicyRequest {
        principal: trust.snapshot().principal(node.principal()),
        action: PolicyAction::Read,
        resource: PolicyResource::new(ResourceId::Agent(close.clone())),
        context: PolicyContext::at(now),
    };
    trust.decide(&request, now).ok().map(|_rule| close)
}
