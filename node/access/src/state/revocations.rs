//! Revocations of capability tokens, agents and versions of agents.

use caxton_capabilities::{Address, TokenId};

use super::{Access, ChangeError, ChangeRecord, Level, levels::Restriction, unknown};

impl Access {
    /// Revokes a capability token and all tokens derived from it.
    pub fn revoke_token(&mut self, id: TokenId, record: ChangeRecord) -> Result<(), ChangeError> {
        self.tokens.add(id, record);
        Ok(())
    }

    /// Revokes the authority of an agent with its entities, or of one entity.
    pub fn revoke_agent(
        &mut self,
        agent: &Address,
        record: ChangeRecord,
        level: Level,
    ) -> Result<(), ChangeError> {
        let before = self.agents.get(agent).map(|_| 0);
        self.restrict(Restriction::Revocation(agent), level, before, Some(0))?;
        self.agents.add(agent.clone(), record);
        Ok(())
    }

    /// Ends one revocation: a revoked entity is not reinstated with its agent.
    pub fn reinstate_agent(&mut self, agent: &Address, level: Level) -> Result<(), ChangeError> {
        let before = self.agents.get(agent).map(|_| 0);
        self.restrict(Restriction::Revocation(agent), level, before, None)?;
        let gone = self.agents.remove(agent);
        gone.map(drop)
            .ok_or_else(|| unknown("revoked agent", agent))
    }

    /// Revokes one version of an agent.
    pub fn revoke_deployment(
        &mut self,
        agent: &Address,
        number: u64,
        record: ChangeRecord,
    ) -> Result<(), ChangeError> {
        let key = format!("{agent}@{number}");
        self.deployments.add(key, record);
        Ok(())
    }
}

/// Parses an agent and a version number: `TENANT/AGENT@NUMBER`.
pub fn deployment(text: &str) -> Option<(Address, u64)> {
    let (agent, number) = text.rsplit_once('@')?;
    let (tenant, agent) = agent.split_once('/')?;
    let address = Address::new(tenant.parse().ok()?, agent.parse().ok()?);
    Some((address, number.parse().ok()?))
}
