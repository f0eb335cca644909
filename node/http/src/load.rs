//! The recent work of this node and of its agents, which `caxton top` shows.

use std::{collections::BTreeMap, sync::atomic::Ordering};

use axum::Json;
use caxton_actors::{
    gateway::{AgentPort, RecentWork},
    ports::Desired,
};
use caxton_api::{
    queries::LoadQuery,
    types::{AgentLoad, LatencyBucket, NodeLoad, Page},
};
use caxton_capabilities::{AccessSnapshot, TenantId};
use caxton_cluster::checks::CheckStatus;
use caxton_store::StoredLedger;

use super::{
    call::Call,
    convert::count,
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
    let mut ports = node.tree.gateway.routes().all();
    ports.retain(|port| {
        tenant
            .as_ref()
            .is_none_or(|tenant| port.address.tenant == *tenant)
    });
    let trust = node.tree.trust.now();
    let is_wanted = |port: &AgentPort| {
        port.address.to_string().contains(&filter)
            || (filter.contains('_') && port.id.to_string().starts_with(&filter))
    };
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
        busiest.extend((is_listed && is_wanted(port)).then_some(load));
        for (up_to_us, messages) in work.latencies {
            *latencies.entry(up_to_us).or_default() += messages;
        }
    }
    query.order.unwrap_or_default().sort(&mut busiest);
    busiest.truncate(agents_max);
    let problems = context
        .checks()
        .into_iter()
        .filter(|check| check.outcome != CheckStatus::Pass);
    // SECURITY: the right to read a tenant does not include the figures of the node.
    let is_of_node = tenant.is_none();
    Ok(NodeLoad {
        name: own,
        agents: count(ports.len()),
        messages_per_s,
        latencies: buckets(&latencies).collect(),
        memory_bytes: is_of_node.then(resident_bytes),
        dead_letters: node
            .total(StoredLedger::dead_letter_count)
            .ok()
            .filter(|_| is_of_node),
        problems: problems.map(health::shape).collect(),
        busiest,
    })
}

fn buckets(latencies: &BTreeMap<u64, u64>) -> impl Iterator<Item = LatencyBucket> {
    (latencies.iter()).map(|(&up_to_us, &messages)| LatencyBucket { up_to_us, messages })
}

fn agent(port: &AgentPort, work: &RecentWork, node: &str, snapshot: &AccessSnapshot) -> AgentLoad {
    let state = match port.desired() {
        Desired::Stopped => "stopped",
        Desired::Running if snapshot.is_frozen => "frozen",
        Desired::Running
            if snapshot
                .stops(&port.address, port.version().number)
                .is_some() =>
        {
            "suspended"
        }
        Desired::Running if port.is_up() => "running",
        Desired::Running => "down",
    };
    let (mailbox, mailbox_max) = port.queued();
    let messages = u32::try_from(work.latencies.values().sum::<u64>()).unwrap_or(u32::MAX);
    let seconds = work.period.as_secs_f64().max(1.0);
    AgentLoad {
        agent: port.address.to_string(),
        node: node.to_owned(),
        state: state.to_owned(),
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
