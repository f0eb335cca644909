//! Metrics of agents, their messages, and restarts of actors.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use caxton_actors::{gateway::AgentPort, ports::Desired, supervision::ChildStatus};
use caxton_api::types::LatencyBucket;
use caxton_store::StoredLedger;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

use super::{StateLabel, counter_of, gauge_of};
use crate::{app::App, convert::count};

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct ActorLabel {
    actor: String,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct TenantLabel {
    tenant: String,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct StoredLabels {
    tenant: String,
    kind: &'static str,
}

pub(super) fn register(app: &App, registry: &mut Registry) {
    agents(app, registry);
    messages(app, registry);
    storage(app, registry);
    latency(app, registry);
    calls(app, registry);
    restarts(app, registry);
}

/// The ports of the agents and the active entities.
fn actors(app: &App) -> Vec<Arc<AgentPort>> {
    let routes = app.tree.gateway.routes();
    let entities = routes
        .units()
        .into_iter()
        .flat_map(|unit| unit.active_entity_ports());
    entities.chain(routes.all()).collect()
}

fn agents(app: &App, registry: &mut Registry) {
    let mut states: BTreeMap<&str, u64> = [("running", 0), ("stopped", 0), ("down", 0)].into();
    let queued: usize = actors(app).iter().map(|port| port.queued().0).sum();
    for port in app.tree.gateway.routes().all() {
        let state = match (port.desired(), port.is_up()) {
            (Desired::Stopped, _) => "stopped",
            (Desired::Running, true) => "running",
            (Desired::Running, false) => "down",
        };
        *states.entry(state).or_default() += 1;
    }
    let family = Family::<StateLabel, Gauge>::default();
    for (state, number) in states {
        let labels = StateLabel {
            state: state.to_owned(),
        };
        family
            .get_or_create(&labels)
            .set(i64::try_from(number).unwrap_or(i64::MAX));
    }
    registry.register(
        "caxton_agents",
        "Agents by state; down: should run, but does not accept messages",
        family,
    );
    registry.register(
        "caxton_mailbox_messages",
        "Messages waiting for agents or being handled",
        gauge_of(count(queued)),
    );
    let room = app.wasm.capacity().agents;
    registry.register(
        "caxton_instances",
        "Live instances of programs",
        gauge_of(count(room.used)),
    );
    registry.register(
        "caxton_instances_max",
        "Maximum number of live instances",
        gauge_of(count(room.max)),
    );
}

fn storage(app: &App, registry: &mut Registry) {
    let stored = Family::<StoredLabels, Gauge>::default();
    let limits = Family::<TenantLabel, Gauge>::default();
    let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    for tenant in app.store.meter().all().into_keys() {
        let room = app.tree.gateway.storage_room(&tenant);
        let (tenant, bytes) = (tenant.to_string(), room.stored());
        for (kind, bytes) in [
            ("state", bytes.lasting_state()),
            ("expiring-runs", bytes.expiring),
            ("messages", bytes.messages),
            ("dead-letters", bytes.dead_letters),
            ("requests", bytes.requests),
        ] {
            let tenant = tenant.clone();
            (stored.get_or_create(&StoredLabels { tenant, kind })).set(signed(bytes));
        }
        (limits.get_or_create(&TenantLabel { tenant })).set(signed(room.limit()));
    }
    registry.register(
        "caxton_tenant_stored_bytes",
        "What a tenant stores on this node, by kind",
        stored,
    );
    registry.register(
        "caxton_tenant_stored_bytes_max",
        "The total at which its new work is refused: its quota, or its share of the disk",
        limits,
    );
}

fn messages(app: &App, registry: &mut Registry) {
    registry.register(
        "caxton_messages_accepted",
        "Messages accepted since the start",
        counter_of(app.traces.accepted()),
    );
    registry.register(
        "caxton_messages_failed",
        "Failed attempts of agents to handle a message since the start",
        counter_of(app.traces.failed()),
    );
    registry.register(
        "caxton_messages_refused",
        "Messages of agents that were refused, and accepted ones that were refused while they waited, since the start",
        counter_of(app.traces.refused()),
    );
    if let Ok(number) = app.total(StoredLedger::pending_count) {
        registry.register(
            "caxton_messages_stored",
            "Durable messages that are not handled yet, also those of stopped agents",
            gauge_of(number),
        );
    }
    // A store that cannot be read shows in `caxton_store_trouble`; a missing value is better than a wrong one.
    if let Ok(number) = app.total(StoredLedger::dead_letter_count) {
        registry.register(
            "caxton_dead_letters",
            "Dead letters in the store",
            gauge_of(number),
        );
    }
    if let Some(partitions) = &app.partitions {
        let (copies, led) = (
            partitions.service.layout().copies_on(&app.about.name),
            partitions.service.ledgers().len(),
        );
        let layout = partitions.service.layout();
        let leaderless = layout
            .partitions
            .keys()
            .filter(|id| app.tree.gateway.running_leader_of(**id).is_none());
        let gauges = [
            (
                "caxton_partition_copies",
                "Partitions with a copy on this node",
                copies,
            ),
            (
                "caxton_partitions_led",
                "Partitions whose agents run on this node",
                led,
            ),
            (
                "caxton_partitions_without_leader",
                "Partitions of which this node knows no leader",
                leaderless.count(),
            ),
        ];
        for (name, help, number) in gauges {
            registry.register(name, help, gauge_of(count(number)));
        }
    }
    let (hops, lines) = app.kept.losses();
    registry.register(
        "caxton_trace_hops_not_kept",
        "Trace hops that were not saved to disk: too many at once, or the disk failed",
        counter_of(hops),
    );
    registry.register(
        "caxton_log_lines_not_kept",
        "Lines of agents' logs that were not saved to disk",
        counter_of(lines),
    );
}

/// From the figures that agents keep for `caxton top`: a histogram of the node would be shared by all threads.
fn latency(app: &App, registry: &mut Registry) {
    let (ports, now) = (
        app.tree.gateway.routes().one_per_agent(),
        app.environment.now(),
    );
    let buckets = ports
        .iter()
        .flat_map(|port| port.status.recent.read(now).latencies);
    let p99_us = LatencyBucket::p99_us(
        buckets.map(|(up_to_us, messages)| LatencyBucket { up_to_us, messages }),
    );
    let gauge = Gauge::<f64, AtomicU64>::default();
    gauge.set(Duration::from_micros(p99_us.unwrap_or(0)).as_secs_f64());
    let help = "Time within which 99 % of the messages of the last 5 to 10 seconds were handled; 0 without messages";
    registry.register("caxton_message_latency_p99_seconds", help, gauge);
}

/// Calls, timers and canaries.
fn calls(app: &App, registry: &mut Registry) {
    let (ports, totals) = (app.tree.gateway.routes().all(), app.tree.gateway.totals());
    let waiting = actors(app)
        .into_iter()
        .filter(|port| port.waits_for().is_some());
    let canaries = ports.iter().filter(|port| port.canary().is_some());
    for (name, help, number) in [
        (
            "caxton_calls_waiting",
            "Agents that wait for the reply to a call",
            waiting.count(),
        ),
        (
            "caxton_canaries",
            "Versions that run as a canary",
            canaries.count(),
        ),
    ] {
        registry.register(name, help, gauge_of(count(number)));
    }
    for (name, help, total) in [
        (
            "caxton_calls_failed",
            "Calls that returned an error to their program",
            &totals.calls_failed,
        ),
        (
            "caxton_timers_fired",
            "Timers and occurrences of schedules that fired",
            &totals.timers_fired,
        ),
        (
            "caxton_canaries_rolled_back",
            "Canaries that the node rolled back",
            &totals.canaries_rolled_back,
        ),
    ] {
        registry.register(name, help, counter_of(total.load(Ordering::Relaxed)));
    }
    registry.register(
        "caxton_broken_invariants",
        "Assertions of the store that have failed",
        counter_of(caxton_store::invariants::broken_count()),
    );
}

/// Restarts of the node's own actors, and of all agents together: a series for each agent would be too many.
fn restarts(app: &App, registry: &mut Registry) {
    let family = Family::<ActorLabel, Counter>::default();
    for child in app.tree.root().status() {
        let labels = ActorLabel {
            actor: format!("node/{}", child.name),
        };
        family.get_or_create(&labels).inc_by(child.restarts);
        if !child.children.is_empty() || child.restarts_removed > 0 {
            let labels = ActorLabel {
                actor: format!("node/{}/*", child.name),
            };
            family.get_or_create(&labels).inc_by(restarts_below(&child));
        }
    }
    registry.register(
        "caxton_actor_restarts",
        "Restarts of actors since the start",
        family,
    );
}

/// All restarts below a supervisor, those of removed children included: a counter never decreases.
fn restarts_below(status: &ChildStatus) -> u64 {
    let children = status.children.iter();
    children.fold(status.restarts_removed, |sum, child| {
        let own = child.restarts.saturating_add(restarts_below(child));
        sum.saturating_add(own)
    })
}
