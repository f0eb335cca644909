//! Begins and ends the drain of a node. A drain succeeds only if no agent runs on the node afterwards, so that it is safe to stop.

use std::collections::BTreeSet;

use axum::http::StatusCode;
use caxton_actors::ports::Desired;
use caxton_api::{
    codes,
    types::{DryRun, counted},
};
use caxton_capabilities::Address;

use super::{
    call::Call,
    permit::Permitted,
    plan::{Done, Plan},
    problem::{Answer, Failure},
};

pub(crate) async fn drain_node(call: &Call) -> Answer<Plan<'_>> {
    let node = call.node()?;
    let pinned = running_agents(node, true);
    if let Some(first) = pinned.first() {
        let detail = format!(
            "{} would stop with node `{}`: unpin or stop each first",
            counted(pinned.len(), "pinned agent"),
            node.about.name
        );
        return Err(refusal_for_pinned(detail, first, &pinned));
    }
    Ok(drain(node, true))
}

pub(crate) async fn undrain_node(call: &Call) -> Answer<Plan<'_>> {
    Ok(drain(call.node()?, false))
}

fn drain(node: &Permitted, on: bool) -> Plan<'_> {
    let name = &node.about.name;
    let led = match node.ledgers().len() - 1 {
        0 => String::new(),
        led => format!("hands over {}, ", counted(led, "partition")),
    };
    let dry_run = match (node.drain.is_on(), on) {
        (false, true) => DryRun::new(format!("{led}closes {name} to new agents")),
        (true, false) => DryRun::new(format!("opens {name} to new agents")),
        (true, true) => DryRun::unchanged(&format!("{name} is drained already")),
        (false, false) => DryRun::unchanged(&format!("{name} is not drained")),
    };
    let effect = dry_run.effect.clone();
    Plan::shown_as(dry_run, async move {
        node.drain
            .set(on)
            .map_err(|error| Failure::internal("the drain could not be saved", &error))?;
        if on {
            let remaining = match &node.partitions {
                Some(partitions) => partitions.service.hand_over().await,
                None => 0,
            };
            tracing::info!(
                remaining_partitions = remaining,
                "node drained: it accepts no new agents"
            );
        } else {
            tracing::info!("drain ended: the node accepts new agents");
        }
        let remaining = running_agents(node, false);
        let unsafe_to_stop = (on && !remaining.is_empty()).then(|| {
            let agents = counted(remaining.len(), "agent");
            let detail = format!(
                "node `{name}` accepts no new agents, but no other node can take over {agents} now"
            );
            Failure::new(codes::CONFLICT, detail).command("caxton cluster partitions".to_owned())
        });
        Ok(Done::new(effect, StatusCode::NO_CONTENT).incomplete(unsafe_to_stop))
    })
}

/// The agents that run on this node, or whose entities do: the pinned ones, or else those in partitions.
fn running_agents(node: &Permitted, is_pinned: bool) -> Vec<Address> {
    let mut ports = node.tree.gateway.routes().units();
    ports.retain(|port| {
        port.home.partition().is_none() == is_pinned
            && port.home.is_open()
            && port.desired() == Desired::Running
    });
    let agents = ports.iter().map(|port| &port.address);
    let agents = agents.map(|at| Address::new(at.tenant.clone(), at.agent.clone()));
    Vec::from_iter(BTreeSet::from_iter(agents))
}

/// The refusal of a drain or departure because of pinned agents, with the command that moves the `first`.
pub(super) fn refusal_for_pinned(detail: String, first: &Address, all: &[Address]) -> Failure {
    const NAMED_MAX: usize = 10;
    let named = all
        .iter()
        .take(NAMED_MAX)
        .map(|agent| format!("agent {agent}"));
    Failure::new(codes::CONFLICT, detail)
        .findings(named.collect())
        .command(format!("caxton agent unpin {first}"))
}
