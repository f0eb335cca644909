//! The size of the document. It travels in the signed cluster state, which has 4.5 MiB with its certificates and
//! revocation lists. Everything but revocations stops growing early, so that an emergency finds room.

use super::{Access, ChangeError, ChangeRecord};

/// Above this only revocations, blocks and the freeze can be added.
const GROWTH_BYTES_MAX: usize = 3 << 20;
/// Above this revocations are stored without their reasons, which the audit log has.
const REASONS_BYTES_MAX: usize = 7 << 19;
/// Above this no token, agent or version is added to its list: their number has no other bound. It is more than a full
/// document of version 0.1, and 8,000 revocations more than [`GROWTH_BYTES_MAX`].
const LISTS_BYTES_MAX: usize = 33 << 17;

impl Access {
    /// Makes the successor of `before` fit into the cluster state.
    ///
    /// # Errors
    /// The document has no room for the change.
    pub(crate) fn fit(&mut self, before: &Self) -> Result<(), ChangeError> {
        let bytes = self.encode().len();
        if bytes <= GROWTH_BYTES_MAX {
            return Ok(());
        }
        if self.bytes_without_revocations() > before.bytes_without_revocations() {
            return Err(ChangeError::Full {
                what: "bytes in the access document",
                max: GROWTH_BYTES_MAX,
            });
        }
        if bytes > REASONS_BYTES_MAX {
            self.revocations().for_each(|record| record.reason.clear());
        }
        if self.listed() > before.listed() && self.encode().len() > LISTS_BYTES_MAX {
            return Err(ChangeError::Invalid(
                "the lists of revoked tokens, agents and versions are full: block the tenant, revoke the operator, or \
                 freeze all programs"
                    .to_owned(),
            ));
        }
        Ok(())
    }

    fn listed(&self) -> usize {
        self.tokens.len() + self.agents.len() + self.deployments.len()
    }

    fn revocations(&mut self) -> impl Iterator<Item = &mut ChangeRecord> {
        let keys = self.keys.values_mut().map(|row| &mut row.revoked);
        let operators = self.operators.values_mut().map(|row| &mut row.revoked);
        let tenants = self.tenants.values_mut().map(|row| &mut row.blocked);
        keys.chain(operators)
            .chain(tenants)
            .flatten()
            .chain(self.tokens.values_mut())
            .chain(self.agents.values_mut())
            .chain(self.deployments.values_mut())
    }

    fn bytes_without_revocations(&self) -> usize {
        let mut rest = self.clone();
        rest.keys.values_mut().for_each(|row| row.revoked = None);
        (rest.operators.values_mut()).for_each(|row| row.revoked = None);
        rest.tenants.values_mut().for_each(|row| row.blocked = None);
        rest.tokens.clear();
        rest.agents.clear();
        rest.deployments.clear();
        (rest.frozen, rest.sign_outs) = (None, 0);
        rest.encode().len()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use caxton_capabilities::{Address, Name};

    use super::*;
    use crate::cluster::state::STATE_BYTES_MAX;

    fn record(reason: &str) -> ChangeRecord {
        ChangeRecord {
            by: "operator:admin".to_owned(),
            at_ms: 1_800_000_000_000,
            reason: reason.to_owned(),
        }
    }

    fn name(text: &str) -> Name {
        text.parse().unwrap()
    }

    fn agent(number: usize) -> Address {
        format!("acme/agent-{number}").parse().unwrap()
    }

    fn set_groups(access: &mut Access, operator: &str, bytes: usize) -> Result<(), ChangeError> {
        let groups = BTreeSet::from(["g".repeat(bytes)]);
        let set = access.set_operator(&name(operator), BTreeSet::new(), groups, record(""));
        set.map(drop)
    }

    fn of_size(bytes: usize) -> Access {
        let mut access = Access::default();
        set_groups(&mut access, "thief", 0).unwrap();
        let rest = bytes - access.encode().len();
        set_groups(&mut access, "thief", rest).unwrap();
        access
    }

    fn changed(
        before: &Access,
        change: impl FnOnce(&mut Access) -> Result<(), ChangeError>,
    ) -> Result<Access, ChangeError> {
        let mut next = before.clone();
        change(&mut next)?;
        next.fit(before).map(|()| next)
    }

    #[test]
    fn full_document_shrinks_and_does_not_grow() {
        let full = of_size(GROWTH_BYTES_MAX);
        assert_eq!(full.clone().fit(&Access::default()), Ok(()));
        let grown = changed(&full, |next| set_groups(next, "ada", 1));
        assert!(matches!(grown, Err(ChangeError::Full { .. })));
        let shrunk = changed(&of_size(4 << 20), |next| {
            set_groups(next, "thief", GROWTH_BYTES_MAX)
        });
        assert!(shrunk.is_ok());
    }

    #[test]
    fn full_document_takes_revocations_and_a_freeze() {
        for (bytes, kept) in [(GROWTH_BYTES_MAX, "stolen"), (4 << 20, "")] {
            let next = changed(&of_size(bytes), |next| {
                (next.frozen, next.sign_outs) = (Some(record("stolen")), 1);
                next.revoke_agent(&agent(1), record("stolen"))?;
                next.revoke_operator(&name("thief"), Some(record("stolen")))
            });
            let next = next.unwrap();
            assert_eq!(next.agents.get(&agent(1)), Some(&record(kept)));
            assert_eq!(next.frozen, Some(record("stolen")));
        }
    }

    #[test]
    fn full_lists_of_revocations_leave_room_for_the_other_emergency_actions() {
        let revoke = |before: &Access, numbers: std::ops::Range<usize>| {
            changed(before, |next| {
                (numbers.into_iter())
                    .try_for_each(|one| next.revoke_agent(&agent(one), record(&"x".repeat(200))))
            })
        };
        let many = revoke(&of_size(GROWTH_BYTES_MAX), 0..10_000).unwrap();
        assert!(revoke(&many, 10_000..20_000).is_err());
        let stopped = changed(&of_size(LISTS_BYTES_MAX), |next| {
            next.frozen = Some(record("stolen"));
            next.revoke_operator(&name("thief"), Some(record("stolen")))
        });
        assert!(stopped.unwrap().encode().len() + (256 << 10) < STATE_BYTES_MAX);
    }
}
