//! The recent work of this node and of its agents, which `caxton top` shows.

use std::{collections::BTreeMap, sync::atomic::Ordering};

use axum::{Json, extract::State};
use caxton_actors::{
    gateway::{AgentPort, RecentWork},
    ports::Desired,
};
use caxton_api::{
    paths,
    types::{AgentLoad, LatencyBucket, LoadOrder, NodeLoad, Page},
};
use caxton_capabilities::{Standing, TenantId};
use caxton_control::checks::CheckStatus;
use caxton_store::StoredLedger;
use serde::Deserialize;

use super::{
    convert::count,
    extract::{Caller, QueryParams, name},
    health,
    nodes::resident_bytes,
    page::{limit, whole},
    permit::Shared,
    problem::{Answer, Failure},
};

/// Agents of each node in a response, by default and at most.
const AGENTS: usize = 100;
const AGENTS_MAX: usize = 1_000;

/// Selects agents.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct LoadQuery {
    /// Only agents of this tenant.
    tenant: Option<String>,
    /// List only agents whose `tenant/agent` contains this text, or whose id begins with it. The totals include the others.
    filter: Option<String>,
    /// The order of the agents; absent: `mailbox`.
    #[param(inline)]
    order: Option<LoadOrder>,
    /// Maximum number of agents of each node, 1 to 1,000; absent: 100.
    #[param(minimum = 1, maximum = 1000)]
    agents: Option<usize>,
    /// Maximum number of nodes on the page, 1 to 1,000; absent: 100.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
    /// `next` of the previous page.
    cursor: Option<String>,
}

/// Lists the work of all nodes in the last 5 to 10 seconds, each with its busiest agents.
#[utoipa::path(get, path = paths::LOAD, tag = "nodes", params(LoadQuery),
    responses((status = 200, description = "A page of nodes, by name", body = Page<NodeLoad>)))]
pub(super) async fn list_load(
    State(plane): Shared,
    caller: Caller,
    QueryParams(query): QueryParams<LoadQuery>,
) -> Answer<Json<Page<NodeLoad>>> {
    limit(query.limit)?;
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
    let node = plane.read_tenant(&caller, tenant.as_ref()).await?;
    let (own, now) = (node.about.name.to_string(), plane.now());
    if query.cursor.is_some_and(|after| own <= after) {
        return Ok(Json(Page::default()));
    }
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
        let mut load = agent(port, &work, &own, trust.standing());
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
        busiest.extend(is_wanted(port).then_some(load));
        for (up_to_us, messages) in work.latencies {
            *latencies.entry(up_to_us).or_default() += messages;
        }
    }
    query.order.unwrap_or_default().sort(&mut busiest);
    busiest.truncate(agents_max);
    let problems = plane
        .checks()
        .into_iter()
        .filter(|check| check.outcome != CheckStatus::Pass);
    // SECURITY: the right to read a tenant does not include the figures of the node.
    let is_of_node = tenant.is_none();
    Ok(Json(whole(vec![NodeLoad {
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
    }])))
}

fn buckets(latencies: &BTreeMap<u64, u64>) -> impl Iterator<Item = LatencyBucket> {
    (latencies.iter()).map(|(&up_to_us, &messages)| LatencyBucket { up_to_us, messages })
}

fn agent(port: &AgentPort, work: &RecentWork, node: &str, standing: &Standing) -> AgentLoad {
    let state = match port.desired() {
        Desired::Stopped => "stopped",
        Desired::Running if standing.is_frozen => "frozen",
        Desired::Running
            if standing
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
