//! Who sends to whom, counted from the hops in the ring of traces. Nothing is counted without a request.

use std::{collections::HashMap, sync::Arc};

use axum::Json;
use caxton_actors::envelope::Step;
use caxton_api::{
    queries::TrafficQuery,
    types::{Flow, NodeTraffic, Page},
};
use caxton_capabilities::{PolicyAction, Principal, ResourceId, TenantId};
use caxton_store::history::traces::TraceRing;

use super::{
    call::Call,
    extract::name,
    nodes::own_page,
    problem::{Answer, Failure},
};

const FLOWS_MAX: usize = 1_000;

pub(crate) async fn list_traffic(call: &Call) -> Answer<Json<Page<NodeTraffic>>> {
    let (context, caller) = (&call.context, &call.caller);
    let query: TrafficQuery = call.query()?;
    let tenant: Option<TenantId> = query
        .tenant
        .as_deref()
        .map(|text| name("tenant", text))
        .transpose()?;
    let node = match &tenant {
        Some(tenant) => {
            context
                .permit(
                    caller,
                    PolicyAction::Trace,
                    ResourceId::Tenant(tenant.clone()),
                )
                .await?
        }
        None => context.read_node(caller).await?,
    };
    let traces = Arc::clone(&node.traces);
    let flows = tokio::task::spawn_blocking(move || flows(&traces, tenant.as_ref())).await;
    let flows =
        flows.map_err(|error| Failure::internal("reading the traces was interrupted", &error))?;
    own_page(&node, query.limit, query.cursor.as_deref(), |name| {
        NodeTraffic { name, flows }
    })
}

fn flows(traces: &TraceRing, tenant: Option<&TenantId>) -> Vec<Flow> {
    let is_wanted = |party: &Principal| {
        tenant.is_none_or(|tenant| {
            party
                .as_agent()
                .is_some_and(|agent| agent.tenant == *tenant)
        })
    };
    let mut pairs: HashMap<(Principal, Principal), Flow> = HashMap::new();
    for hops in traces.parts() {
        let (mut parties, mut ends) = (HashMap::new(), HashMap::new());
        for hop in &hops {
            if let Step::Accepted {
                sender, receiver, ..
            }
            | Step::Unsent {
                sender, receiver, ..
            } = &hop.step
                && (is_wanted(sender) || is_wanted(receiver))
            {
                parties.insert(hop.message, (sender, receiver));
            }
            // Whether the message has failed, and whether it was refused.
            let end = match hop.step {
                Step::Handled { .. } | Step::Answered | Step::Unread => (false, false),
                Step::Failed { .. } | Step::DeadLettered { .. } => (true, false),
                Step::Refused { .. } | Step::Unsent { .. } => (false, true),
                _ => continue,
            };
            ends.insert(hop.message, end);
        }
        for (message, (sender, receiver)) in parties {
            if let Some(&(has_failed, is_refused)) = ends.get(&message) {
                let flow = pairs.entry((sender.clone(), receiver.clone())).or_default();
                flow.messages += 1;
                flow.failed += u64::from(has_failed);
                flow.refused += u64::from(is_refused);
            }
        }
    }
    let named = pairs.into_iter().map(|((sender, receiver), flow)| Flow {
        sender: sender.to_string(),
        receiver: receiver.to_string(),
        ..flow
    });
    let mut flows = NodeTraffic::merge(vec![NodeTraffic {
        name: String::new(),
        flows: named.collect(),
    }]);
    flows.truncate(FLOWS_MAX);
    flows
}
