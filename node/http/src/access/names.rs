//! The names of agents: which agent has one now, and whether a new agent may have it.

use caxton_access::service::ChangeAccessError;
use caxton_capabilities::{Address, AgentId};
use caxton_metadata::AgentRow;

use super::tenants;
use crate::{app::App, problem::Answer};

/// The id of the agent that has this name, on any node.
pub(crate) fn agent_id(node: &App, agent: &Address) -> Option<AgentId> {
    let listed = || {
        let name = AgentRow::name(agent.tenant.as_str(), agent.agent.as_str());
        let row = node.cluster.as_ref()?.control.get(&name)?;
        Some(AgentRow::decode(&row.bytes).ok()?.id)
    };
    let port = node.tree.gateway.routes().get(agent);
    port.map(|port| port.id).or_else(listed)
}

/// Checks that an agent may be deployed under this name. Returns whether its tenant does not exist yet.
pub(crate) async fn admit_agent(node: &App, agent: &Address) -> Answer<bool> {
    let is_new_tenant = tenants::admit(node, &agent.tenant).await?;
    if agent_id(node, agent).is_none() {
        let refused = node.access.in_force().access.refuse_reserved_agent(agent);
        refused.map_err(ChangeAccessError::Change)?;
    }
    Ok(is_new_tenant)
}
