//! The recent work of this node, its agents and their entities, which `caxton top` shows.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

use axum::Json;
use caxton_actors::{
    gateway::{AgentPort, RecentWork},
    ports::Desired,
};
use caxton_api::{
    queries::LoadQuery,
    types::{AgentLoad, EntityLoad, LatencyBucket, LoadOrder, NodeLoad, Page},
};
use caxton_capabilities::{AccessSnapshot, Address, PolicyAction, ResourceId, TenantId};
use caxton_cluster::checks::CheckStatus;
use caxton_store::StoredLedger;

use super::{
    call::Call,
    convert::count,
    entities::EXAMINED_MAX,
    extract::name,
    health,
    nodes::resident_bytes,
    problem::{Answer, Failure},
};
use crate::{findings, nodes::own_page};

/// Agents of each node in a response, by default and at most.
const AGENTS: usize = 100;
const AGENTS_MAX: usize = 1_000;

pub(crate) async fn list_load(call: &Call) -> Answer<Json<Page<NodeLoad>>> {
    let mut query: LoadQuery = call.query()?;
    let (limit, cursor) = (query.limit, query.cursor.take());
    let load = own(call, query)?;
    own_page(call.node()?, limit, cursor.as_deref(), |_name| load)
}

/// The work of this node.
pub(super) fn own(call: &Call, query: LoadQuery) -> Answer<NodeLoad> {
    let context = &call.context;
    let agents_max = query.agents.unwrap_or(AGENTS);
    if !(1..=AGENTS_MAX).contains(&agents_max) {
        return Err(Failure::invalid(format!(
            "`agents` must be 1 to {AGENTS_MAX}"
        )));
    }
    let tenant = query
        .tenant
        .as_deref()
        .map(|text| name::<TenantId>("tenant", text));
    let tenant = tenant.transpose()?;
    let node = call.node()?;
    let (own, now) = (node.about.name.to_string(), context.now());
    let filter = query.filter.unwrap_or_default();
    let order = query.order.unwrap_or_default();
    let mut ports = context.routes().one_per_agent();
    ports.retain(|port| {
        tenant
            .as_ref()
            .is_none_or(|tenant| port.address.tenant == *tenant)
    });
    let trust = node.tree.trust.now();
    let (mut busiest, mut latencies, mut messages_per_s) = (Vec::new(), BTreeMap::new(), 0.0);
    for port in &ports {
        let work = port.status.recent.read(now);
        let mut load = agent(port, &work, &own, trust.snapshot());
        load.mailbox = load
            .mailbox
            .max(node.waiting(port.home.partition(), port.id));
        let is_online = || {
            node.devices
                .as_ref()
                .is_some_and(|devices| devices.is_online(&port.address))
        };
        if load.state == "running" && port.version().is_remote() && !is_online() {
            "offline".clone_into(&mut load.state);
        }
        messages_per_s += load.messages_per_s;
        let is_listed = query.troubled != Some(true) || findings::of_agent(&load).is_some();
        busiest.extend((is_listed && matches(&filter, &load.agent, port)).then_some(load));
        for (up_to_us, messages) in work.latencies {
            *latencies.entry(up_to_us).or_default() += messages;
        }
    }
    order.sort(&mut busiest);
    busiest.truncate(agents_max);
    let entities = match query.entities {
        Some(true) => entities(call, &ports, &filter, order, agents_max)?,
        Some(false) | None => Vec::new(),
    };
    let problems = context
        .checks()
        .into_iter()
        .filter(|check| check.outcome != CheckStatus::Pass);
    // SECURITY: the right to read a tenant does not include the figures of the node.
    let is_of_node = tenant.is_none();
    Ok(NodeLoad {
        name: own,
        agents: count(
            ports
                .iter()
                .filter(|port| port.address.shard.is_none())
                .count(),
        ),
        messages_per_s,
        latencies: buckets(&latencies).collect(),
        memory_bytes: is_of_node.then(resident_bytes),
        dead_letters: node
            .total(StoredLedger::dead_letter_count)
            .ok()
            .filter(|_| is_of_node),
        problems: problems.map(health::shape).collect(),
        busiest,
        entities,
    })
}

/// Whether the filter is a part of the address, or the start of the agent's id.
fn matches(filter: &str, address: &str, port: &AgentPort) -> bool {
    address.contains(filter)
        || (filter.contains('_') && port.agent_id().to_string().starts_with(filter))
}

/// The first `most` active entities of these agents that the caller may read.
fn entities(
    call: &Call,
    agents: &[Arc<AgentPort>],
    filter: &str,
    order: LoadOrder,
    most: usize,
) -> Answer<Vec<EntityLoad>> {
    let (node, routes) = (call.node()?, call.context.routes());
    let (trust, mut found) = (node.tree.trust.now(), Vec::new());
    for shard in (agents.iter()).flat_map(|port| routes.shards_of(&port.address.without_entity())) {
        let active = shard.active_entity_ports().into_iter();
        let loads =
            active.filter_map(|port| entity(&port, node.about.name.as_str(), trust.snapshot()));
        found.extend(loads.filter(|load| matches(filter, &load.entity, &shard)));
    }
    order.sort_entities(&mut found);
    found.truncate(EXAMINED_MAX);
    // SECURITY: a policy can deny single entities to callers who may read their tenant.
    let may_read = |load: &EntityLoad| {
        let resource = Address::parse_actor(&load.entity).map(ResourceId::Agent);
        resource.is_ok_and(|id| call.context.may_on(&call.caller, PolicyAction::Read, id))
    };
    Ok(found.into_iter().filter(may_read).take(most).collect())
}

fn entity(port: &AgentPort, node: &str, snapshot: &AccessSnapshot) -> Option<EntityLoad> {
    let counters = port.entity_counters()?;
    Some(EntityLoad {
        entity: port.address.to_string(),
        node: node.to_owned(),
        state: state(port, &port.address, snapshot).to_owned(),
        mailbox: count(port.queued().0),
        handled: counters.handled.load(Ordering::Relaxed),
        failed: counters.failed.load(Ordering::Relaxed),
        cpu_us: counters.cpu_us.load(Ordering::Relaxed),
        memory_bytes: counters.memory_bytes.load(Ordering::Relaxed),
    })
}

fn buckets(latencies: &BTreeMap<u64, u64>) -> impl Iterator<Item = LatencyBucket> {
    (latencies.iter()).map(|(&up_to_us, &messages)| LatencyBucket { up_to_us, messages })
}

/// The state of the agent or entity with this address.
fn state(port: &AgentPort, address: &Address, snapshot: &AccessSnapshot) -> &'static str {
    match port.desired() {
        Desired::Stopped => "stopped",
        Desired::Running if snapshot.is_frozen => "frozen",
        Desired::Running if snapshot.stops(address, port.version().number).is_some() => "suspended",
        // An entity is listed before its actor has started.
        Desired::Running if address.entity.is_none() && !port.is_up() => "down",
        Desired::Running => "running",
    }
}

fn agent(port: &AgentPort, work: &RecentWork, node: &str, snapshot: &AccessSnapshot) -> AgentLoad {
    let address = port.address.without_entity();
    let (mailbox, mailbox_max) = port.queued();
    let messages = u32::try_from(work.latencies.values().sum::<u64>()).unwrap_or(u32::MAX);
    let seconds = work.period.as_secs_f64().max(1.0);
    AgentLoad {
        agent: address.to_string(),
        only_entities: port.address.shard.is_some(),
        node: node.to_owned(),
        state: state(port, &address, snapshot).to_owned(),
        revoked: snapshot.revoked_agents.contains(&*address),
        version: port.version().number,
        mailbox: count(mailbox),
        mailbox_max: count(mailbox_max),
        messages_per_s: f64::from(messages) / seconds,
        p99_us: LatencyBucket::p99_us(buckets(&work.latencies)),
        cpu_percent: 100.0 * work.cpu.as_secs_f64() / seconds,
        memory_bytes: port.status.memory_bytes.load(Ordering::Relaxed),
        failures_per_s: f64::from(work.failures) / seconds,
        failed: port.status.failed.load(Ordering::Relaxed),
    }
}
