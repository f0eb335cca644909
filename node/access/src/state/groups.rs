//! The groups of agents. A group has no row of its own: it exists while it has members. The groups of an operator are
//! in the operator's row, and policies name both kinds as `Group::"name"`.

use std::collections::BTreeSet;

use caxton_capabilities::{Address, Name};

use super::{Access, ChangeError, bounded, unknown};

/// Groups of one agent. Each is a parent of the principal in every decision about the agent.
const GROUPS_MAX: usize = 16;

impl Access {
    /// Replaces the groups of an agent. An empty set removes the agent from all groups.
    pub fn set_groups(
        &mut self,
        agent: &Address,
        groups: BTreeSet<Name>,
    ) -> Result<(), ChangeError> {
        if groups.is_empty() {
            self.groups.remove(agent);
            return Ok(());
        }
        bounded(groups.len() - 1, "groups of one agent", GROUPS_MAX)?;
        self.groups.insert(agent.clone(), groups);
        Ok(())
    }

    /// Adds an agent to a group. Adding a member again changes nothing.
    pub fn add_to_group(&mut self, group: &Name, agent: &Address) -> Result<(), ChangeError> {
        let mut groups = self.groups.get(agent).cloned().unwrap_or_default();
        groups.insert(group.clone());
        self.set_groups(agent, groups)
    }

    /// Removes a member from a group.
    pub fn remove_from_group(&mut self, group: &Name, agent: &Address) -> Result<(), ChangeError> {
        let mut groups = self.groups.get(agent).cloned().unwrap_or_default();
        if !groups.remove(group) {
            return Err(unknown("group member", agent));
        }
        self.set_groups(agent, groups)
    }
}

#[cfg(test)]
mod tests {
    use caxton_capabilities::{Issuers, Principal};

    use super::*;

    fn name(text: &str) -> Name {
        text.parse().unwrap()
    }

    fn agent(number: usize) -> Address {
        format!("acme/laptop-{number}").parse().unwrap()
    }

    fn names(count: usize, length: usize) -> BTreeSet<Name> {
        let one = |number| name(&format!("g{number:0length$}"));
        (0..count).map(one).collect()
    }

    fn is_full(result: Result<(), ChangeError>, limit: usize) -> bool {
        matches!(result, Err(ChangeError::Full { max, .. }) if max == limit)
    }

    #[test]
    fn agent_without_groups_has_no_row() {
        let (mut access, staff) = (Access::default(), name("staff"));
        access.add_to_group(&staff, &agent(1)).unwrap();
        access.add_to_group(&staff, &agent(1)).unwrap();
        assert_eq!(*access.groups, [(agent(1), [staff.clone()].into())].into());
        access.remove_from_group(&staff, &agent(1)).unwrap();
        assert!(access.groups.is_empty());
        let again = access.remove_from_group(&staff, &agent(1));
        assert!(matches!(again, Err(ChangeError::Unknown { .. })));
    }

    #[test]
    fn agent_has_at_most_sixteen_groups() {
        let mut access = Access::default();
        access.set_groups(&agent(1), names(GROUPS_MAX, 2)).unwrap();
        let before = access.clone();
        let added = access.add_to_group(&name("staff"), &agent(1));
        assert!(is_full(added, GROUPS_MAX));
        assert_eq!(access, before);
    }

    #[test]
    fn adopted_export_adds_only_agents_without_groups() {
        let (mut own, mut other) = (Access::default(), Access::default());
        own.add_to_group(&name("staff"), &agent(1)).unwrap();
        other.add_to_group(&name("robots"), &agent(1)).unwrap();
        other.add_to_group(&name("robots"), &agent(2)).unwrap();
        own.adopt(&other);
        assert_eq!(own.groups[&agent(1)], [name("staff")].into());
        assert_eq!(own.groups[&agent(2)], [name("robots")].into());
    }

    #[test]
    fn agent_has_its_groups_as_principal_and_as_resource() {
        let mut access = Access::default();
        access.add_to_group(&name("staff"), &agent(1)).unwrap();
        let issuers = Issuers::try_new("acme.example".parse().unwrap(), 1, []).unwrap();
        let snapshot = access.snapshot(issuers);
        let facts = |number| snapshot.principal(&Principal::Agent(agent(number))).facts;
        assert_eq!(facts(1).groups, ["staff".into()].into());
        assert!(facts(2).groups.is_empty());
        assert_eq!(access.directory().agents, [(agent(1), facts(1))].into());
    }
}
