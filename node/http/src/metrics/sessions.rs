//! Metrics of this node's gateway for remote agents.

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

use super::{StateLabel, counter_of};
use crate::app::App;

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct ReasonLabel {
    reason: &'static str,
}

/// Metrics of sessions; none on a standalone node.
pub(super) fn register(app: &App, registry: &mut Registry) {
    let Some(devices) = &app.devices else {
        return;
    };
    let counts = devices.counts();
    let sessions = Family::<StateLabel, Gauge>::default();
    for (state, number) in [("active", counts.active), ("suspended", counts.suspended)] {
        let state = state.to_owned();
        let number = i64::try_from(number).unwrap_or(i64::MAX);
        sessions.get_or_create(&StateLabel { state }).set(number);
    }
    registry.register(
        "caxton_sessions",
        "Sessions of remote agents on this node, by state",
        sessions,
    );
    let refused = Family::<ReasonLabel, Counter>::default();
    for (reason, times) in counts.refused {
        refused.get_or_create(&ReasonLabel { reason }).inc_by(times);
    }
    registry.register(
        "caxton_gateway_refused",
        "Refusals of the gateway for remote agents, by reason",
        refused,
    );
    let mut counter = |name: &str, help: &str, value: u64| {
        registry.register(name, help, counter_of(value));
    };
    counter("caxton_sessions_opened", "Sessions opened", counts.opened);
    counter(
        "caxton_gateway_retries",
        "First packets that were answered by a QUIC Retry",
        counts.retries,
    );
    counter(
        "caxton_session_heartbeats",
        "Valid heartbeats of devices",
        counts.heartbeats,
    );
    counter(
        "caxton_tunnel_packets",
        "Packets forwarded through tunnels",
        counts.packets,
    );
}
