//! How far the authority of a caller reaches, which decides whose restrictions they can loosen.

use caxton_access::state::Level;
use caxton_capabilities::{PolicyAction, ResourceId, hex::hex};

use crate::{call::Call, permit::RequestedAction, problem::Answer};

impl Call {
    /// The level of a caller who may do `action` in one tenant.
    pub(super) fn level(&self, action: PolicyAction) -> Answer<Level> {
        let (context, caller) = (&self.context, &self.caller);
        // No role, policy or scope names this tenant, so only authority over all tenants reaches it.
        let any = format!("any-{}", hex(&self.node()?.environment.bytes::<16>())).parse()?;
        if !context.may_on(caller, action, ResourceId::Tenant(any)) {
            return Ok(Level::Tenant);
        }
        let action = match action {
            PolicyAction::Freeze => action,
            _ => PolicyAction::ClusterAdmin,
        };
        let of_cluster = RequestedAction::new(action, ResourceId::Cluster);
        // An administrator's key for all quotas needs no scope for the cluster.
        let is_cluster = context.may(caller, &of_cluster)
            || context.operator_may(&caller.key_owner.operator, &of_cluster);
        Ok(if is_cluster {
            Level::Cluster
        } else {
            Level::AllTenants
        })
    }
}
