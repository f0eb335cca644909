//! The revocation of an agent or a user by id or name, with the paths and bodies of existing runbooks.

use std::collections::BTreeSet;

use caxton_api::{
    codes,
    types::{Incident, NewAccessRevocation},
};
use caxton_capabilities::{Address, AgentId, Name, PolicyAction, ResourceId};
use caxton_metadata::{AGENTS, AgentRow};

use super::revocations::{is_in_directory, plan};
use crate::{
    app::App,
    call::Call,
    convert::words,
    extract::shown,
    plan::Plan,
    problem::{Answer, Failure},
};

pub(crate) async fn revoke_agent(call: &Call) -> Answer<Plan<'_>> {
    agent(call, call.text("id"), "agent").await
}

pub(crate) async fn block_user(call: &Call) -> Answer<Plan<'_>> {
    let text = call.text("user_id");
    let name = text.parse::<Name>();
    if !name.is_ok_and(|name| call.context.access().operators.contains_key(&name)) {
        return agent(call, text, "operator or agent").await;
    }
    let new = NewAccessRevocation {
        operator: Some(text.to_owned()),
        reason: call.body::<Incident>()?.reason,
        ..NewAccessRevocation::default()
    };
    plan(call, new).await
}

async fn agent<'a>(call: &'a Call, text: &str, noun: &str) -> Answer<Plan<'a>> {
    let new = NewAccessRevocation {
        reason: call.body::<Incident>()?.reason,
        agent: Some(resolve(call, text, noun).await?.to_string()),
        ..NewAccessRevocation::default()
    };
    plan(call, new).await
}

/// The agent that an address, an id or a name stands for.
///
/// SECURITY: agents that the caller may neither read nor revoke are not searched, so no response reveals them.
async fn resolve(call: &Call, text: &str, noun: &str) -> Answer<Address> {
    let (context, caller) = (&call.context, &call.caller);
    if let Ok(address) = Address::parse_actor(text) {
        return Ok(address);
    }
    context.refuse_when_stale(caller).await?;
    let mut found = candidates(&context.seen(caller), text);
    found.retain(|agent| {
        let may = |action| context.may_on(caller, action, ResourceId::Agent(agent.clone()));
        may(PolicyAction::Freeze) || may(PolicyAction::Read)
    });
    if found.len() > 1 {
        let detail = format!("several tenants have an agent `{text}`: nothing was revoked");
        return Err(Failure::new(codes::CONFLICT, detail)
            .remedy("give the id of the agent, or TENANT%2FAGENT")
            .findings(words(&found)));
    }
    let unknown = || Failure::not_found(format!("unknown {noun} `{}`", shown(text)));
    found.pop_first().ok_or_else(unknown)
}

/// The agents of the cluster with this id or name. Their nodes are not asked: they may be down.
fn candidates(node: &App, text: &str) -> BTreeSet<Address> {
    let wanted: Option<AgentId> = text.parse().ok();
    let is_meant = |id, agent: &Address| wanted == Some(id) || agent.agent.as_str() == text;
    let ports = node.tree.gateway.routes().all();
    let here = ports.iter().filter(|port| is_meant(port.id, &port.address));
    let rows = node.cluster.iter().flat_map(|all| all.control.list(AGENTS));
    let listed = rows.filter_map(|(name, row)| {
        let agent: Address = name.strip_prefix(AGENTS)?.parse().ok()?;
        let id = AgentRow::decode(&row.bytes).ok()?.id;
        (is_meant(id, &agent) && is_in_directory(node, &agent)).then_some(agent)
    });
    let here = here.map(|port| port.address.clone());
    here.chain(listed).collect()
}
