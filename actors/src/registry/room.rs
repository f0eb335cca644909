//! Checks a deployment against the tenant's quota, including its other agents and running deployments.

use caxton_capabilities::{Quota, TenantId};

use crate::ports::{AgentRecord, Version, remote::TenantUsage};

/// A quota of the tenant is reached.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "quota of tenant `{tenant}` reached: {most} {what}; raise it with caxton tenant quota {tenant} {flag} {needed}"
)]
pub struct OverQuota {
    /// The tenant.
    pub tenant: TenantId,
    /// The limit.
    pub most: u64,
    /// The lowest limit that admits the deployment.
    pub needed: u64,
    /// What is limited.
    pub what: &'static str,
    /// The flag that raises the limit.
    pub flag: &'static str,
}

impl AgentRecord {
    /// The memory that its tenant's quota counts: the `limit` of each version that runs, whatever it uses.
    pub fn counted_memory(&self, limit: impl Fn(&Version) -> u64) -> u64 {
        let running = self
            .current_version()
            .into_iter()
            .chain(self.canary_version());
        running.map(limit).sum()
    }
}

/// Checks that the usage is within the quota.
pub(super) fn room(tenant: &TenantId, quota: Quota, usage: TenantUsage) -> Result<(), OverQuota> {
    let bytes = u64::try_from(usage.memory_bytes).unwrap_or(u64::MAX);
    let of = [
        (quota.agents, usage.agents, "agents", "--agents"),
        (
            quota.memory_bytes,
            bytes,
            "bytes of memory limits",
            "--memory",
        ),
    ];
    let over = |(most, has, what, flag): (Option<u64>, u64, _, _)| {
        let most = most.filter(|most| has > *most)?;
        let tenant = tenant.clone();
        Some(OverQuota {
            tenant,
            most,
            needed: has,
            what,
            flag,
        })
    };
    of.into_iter().find_map(over).map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(quota: Quota, agents: &[u64], over: Option<&str>) {
        let usage = (agents.iter().copied()).fold(TenantUsage::default(), TenantUsage::with);
        let found = room(&"acme".parse().unwrap(), quota, usage);
        assert_eq!(found.err().map(|over| over.what), over, "{agents:?}");
    }

    #[test]
    fn tenant_quota_of_agents_is_enforced() {
        let agents = Quota {
            agents: Some(2),
            ..Quota::default()
        };
        check(agents, &[1, 1], None);
        check(agents, &[1, 1, 1], Some("agents"));
        let memory = Quota {
            memory_bytes: Some(10),
            ..Quota::default()
        };
        check(memory, &[4, 6], None);
        check(memory, &[4, 7], Some("bytes of memory limits"));
        check(
            memory,
            &[u64::MAX, u64::MAX],
            Some("bytes of memory limits"),
        );
        check(Quota::default(), &[u64::MAX; 9], None);
    }
}
