//! Metrics of the cluster's members and connections.

use caxton_mesh::membership::State as MemberState;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

use super::{StateLabel, counter_of};
use crate::app::App;

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct CodeLabel {
    code: String,
}

/// Metrics of the cluster; none on a standalone node.
pub(super) fn register(app: &App, registry: &mut Registry) {
    let Some(cluster) = &app.cluster else {
        return;
    };
    let view = cluster.mesh.view().borrow().clone();
    let members = Family::<StateLabel, Gauge>::default();
    for state in MemberState::ALL {
        let labels = StateLabel {
            state: state.word().to_owned(),
        };
        let seen = i64::try_from(view.of(state).count()).unwrap_or(i64::MAX);
        members.get_or_create(&labels).set(seen);
    }
    registry.register(
        "caxton_members",
        "Members by state, as this node sees them",
        members,
    );
    let watch = cluster.mesh.watch();
    let refused = Family::<CodeLabel, Counter>::default();
    for (code, times) in watch.refusals() {
        let labels = CodeLabel {
            code: format!("0x{code:02x}"),
        };
        refused.get_or_create(&labels).inc_by(times);
    }
    registry.register(
        "caxton_mesh_refused",
        "Connections refused, by code (docs/internals/formats/wire.md)",
        refused,
    );
    let (broken, shed) = watch.handshakes_lost();
    let mut counter = |name: &str, help: &str, value: u64| {
        registry.register(name, help, counter_of(value));
    };
    counter(
        "caxton_mesh_handshakes_broken",
        "Handshakes that were interrupted",
        broken,
    );
    counter(
        "caxton_mesh_handshakes_shed",
        "Handshakes refused because too many were in progress",
        shed,
    );
    counter(
        "caxton_mesh_violations",
        "Protocol violations by peers",
        watch.violations(),
    );
    counter(
        "caxton_mesh_gossip_dropped",
        "Gossip messages dropped",
        watch.gossip_lost(),
    );
}
