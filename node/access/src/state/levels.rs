//! The level at which a restriction was set. Only that level, or a higher one, can loosen it.
//!
//! A quota, a block, the revocation of an agent and a class are all treated as a limit, of which the lower value is the
//! stricter. Each level can have its own value, so a tenant can tighten the cluster's quota and return to it. A restriction
//! without a row is the cluster's: that is the usual case, and the safe one for the data of 0.2.

use std::{collections::BTreeMap, fmt};

use caxton_capabilities::{Address, AgentClass, Classification, TenantId};
use serde::{Deserialize, Serialize};

use super::{Access, ChangeError, TenantRow};

/// How far the authority of a caller reaches, lowest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Level {
    Tenant,
    AllTenants,
    Cluster,
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tenant => "its tenant",
            Self::AllTenants => "all tenants",
            Self::Cluster => "the cluster",
        })
    }
}

/// The limit that each level has set.
pub(super) type Limits = BTreeMap<Level, u64>;

/// Something that limits a tenant or an agent.
#[derive(Clone, Copy, Debug)]
pub(super) enum Restriction<'a> {
    Quota(&'a TenantId, &'a str),
    Block(&'a TenantId),
    Revocation(&'a Address),
    /// The class of what an agent stores, or with `true` of what it sends.
    Class(&'a Address, bool),
}

impl Restriction<'_> {
    /// The name of its row, which begins with its tenant and a space or a slash.
    fn key(self) -> String {
        match self {
            Self::Quota(tenant, name) => format!("{tenant} quota {name}"),
            Self::Block(tenant) => format!("{tenant} block"),
            Self::Revocation(agent) => format!("{agent} revocation"),
            Self::Class(agent, false) => format!("{agent} holds"),
            Self::Class(agent, true) => format!("{agent} sends"),
        }
    }

    fn described(self, limit: u64) -> String {
        match self {
            Self::Quota(tenant, name) => {
                format!("the quota `{name}` of {limit} for tenant `{tenant}`")
            }
            Self::Block(tenant) => format!("the block of tenant `{tenant}`"),
            Self::Revocation(agent) => format!("the revocation of `{agent}`"),
            Self::Class(agent, _) => format!("the class of `{agent}`"),
        }
    }
}

/// A class as a limit.
const fn class_limit(class: Classification) -> u64 {
    match class {
        Classification::Restricted => 0,
        Classification::Confidential => 1,
        Classification::Internal => 2,
        Classification::Public => 3,
    }
}

impl Access {
    /// Records that `level` changes a limit from `before` to `after`; none is no limit. The caller makes the change itself.
    ///
    /// # Errors
    /// A higher level has set a stricter limit.
    pub(super) fn restrict(
        &mut self,
        restriction: Restriction<'_>,
        level: Level,
        before: Option<u64>,
        after: Option<u64>,
    ) -> Result<(), ChangeError> {
        let key = restriction.key();
        let mut limits = before.map_or_else(Limits::new, |before| {
            let recorded = self.levels.get(&key).cloned();
            recorded.unwrap_or_else(|| [(Level::Cluster, before)].into())
        });
        limits.retain(|other, _| *other > level);
        // INVARIANT: a lower level has only a stricter limit, so the first one is the strictest.
        let ceiling = limits
            .first_key_value()
            .map(|(level, limit)| (*level, *limit));
        match (ceiling, after) {
            (Some((level, limit)), _) if after.is_none_or(|after| after > limit) => {
                let what = restriction.described(limit);
                return Err(ChangeError::SetAbove { what, level });
            }
            (_, Some(after)) if ceiling.is_none_or(|(_, limit)| after < limit) => {
                limits.insert(level, after);
            }
            _ => {}
        }
        if limits.keys().all(|level| *level == Level::Cluster) {
            self.levels.remove(&key);
        } else {
            self.levels.insert(key, limits);
        }
        Ok(())
    }

    /// Sets the class of an agent.
    pub fn classify(
        &mut self,
        agent: &Address,
        class: AgentClass,
        level: Level,
    ) -> Result<(), ChangeError> {
        let before = self.classes.get(agent).copied();
        for is_sent in [false, true] {
            let limit =
                |class: AgentClass| class_limit(if is_sent { class.sends } else { class.holds });
            self.restrict(
                Restriction::Class(agent, is_sent),
                level,
                before.map(limit),
                Some(limit(class)),
            )?;
        }
        self.classes.insert(agent.clone(), class);
        Ok(())
    }

    /// Sets the levels of a restored tenant's quotas and block, from its row and levels at several times. Each level gets its strictest
    /// limit.
    pub(super) fn merge_levels(
        &mut self,
        tenant: &TenantId,
        states: &[(&TenantRow, BTreeMap<String, Limits>)],
    ) {
        let mut all = BTreeMap::<String, Limits>::new();
        for (row, levels) in states {
            let quotas =
                (row.quota.iter()).map(|(name, most)| (Restriction::Quota(tenant, name), *most));
            let block = row
                .blocked
                .as_ref()
                .map(|_| (Restriction::Block(tenant), 0));
            for (restriction, limit) in quotas.chain(block) {
                let recorded = levels.get(&restriction.key()).cloned();
                let merged = all.entry(restriction.key()).or_default();
                for (level, limit) in recorded.unwrap_or_else(|| [(Level::Cluster, limit)].into()) {
                    let known = merged.entry(level).or_insert(limit);
                    *known = limit.min(*known);
                }
            }
        }
        for (key, mut limits) in all {
            let higher = limits.clone();
            limits.retain(|level, limit| {
                higher
                    .iter()
                    .all(|(other, most)| other <= level || *most > *limit)
            });
            if limits.keys().any(|level| *level != Level::Cluster) {
                self.levels.insert(key, limits);
            }
        }
    }

    /// Removes the rows of a deleted tenant and its agents. The revocations that stay are the cluster's from then on.
    pub(super) fn forget_levels(&mut self, tenant: &TenantId) {
        for key in Vec::from_iter(self.levels_of(tenant).map(|(key, _)| key.clone())) {
            self.levels.remove(&key);
        }
    }

    /// The rows of a tenant and its agents.
    pub(super) fn levels_of(&self, tenant: &TenantId) -> impl Iterator<Item = (&String, &Limits)> {
        [" ", "/"].into_iter().flat_map(move |separator| {
            let start = format!("{tenant}{separator}");
            let rows = self.levels.range(start.clone()..);
            rows.take_while(move |(key, _)| key.starts_with(&start))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Level::*, *};

    /// Whether the last of these changes of one limit is permitted. All others must be.
    fn is_permitted(changes: &[(Level, Option<u64>)]) -> bool {
        let (mut access, tenant, mut before) = (Access::default(), "acme".parse().unwrap(), None);
        let results = changes.iter().map(|(level, after)| {
            let before = std::mem::replace(&mut before, *after);
            access
                .restrict(
                    Restriction::Quota(&tenant, "agents"),
                    *level,
                    before,
                    *after,
                )
                .is_ok()
        });
        let mut results = Vec::from_iter(results);
        let last = results.pop().unwrap();
        assert!(results.iter().all(|is_ok| *is_ok), "{changes:?}");
        last
    }

    #[test]
    fn limit_is_loosened_only_at_its_level_or_above() {
        let levels = [Tenant, AllTenants, Cluster];
        for (setter, caller) in levels
            .iter()
            .flat_map(|setter| levels.map(|caller| (*setter, caller)))
        {
            for looser in [Some(11), None] {
                assert_eq!(
                    is_permitted(&[(setter, Some(10)), (caller, looser)]),
                    caller >= setter
                );
            }
            assert!(is_permitted(&[(setter, Some(10)), (caller, Some(10))]));
            assert!(is_permitted(&[(setter, Some(10)), (caller, Some(9))]));
        }
    }

    #[test]
    fn tenant_returns_to_the_limit_that_it_has_tightened_and_no_further() {
        let tightened = |last| {
            [
                (Cluster, Some(10)),
                (AllTenants, Some(8)),
                (Tenant, Some(5)),
                last,
            ]
        };
        assert!(is_permitted(&tightened((Tenant, Some(8)))));
        assert!(!is_permitted(&tightened((Tenant, Some(9)))));
        assert!(is_permitted(&tightened((AllTenants, Some(10)))));
        assert!(!is_permitted(&tightened((AllTenants, None))));
    }

    #[test]
    fn tenant_is_not_deleted_below_the_level_of_its_block_or_quota() {
        let tenant = "acme".parse().unwrap();
        let record = || crate::state::ChangeRecord {
            by: "operator:ada".to_owned(),
            at_ms: 1,
            reason: String::new(),
        };
        for (setter, is_block) in [
            (Tenant, true),
            (Tenant, false),
            (Cluster, true),
            (Cluster, false),
        ] {
            let mut access = Access::default();
            if is_block {
                access
                    .block_tenant(&tenant, record(), true, setter)
                    .unwrap();
            } else {
                let quota = [("agents".to_owned(), 1)].into();
                access
                    .change_tenant(&tenant, None, quota, record(), setter)
                    .unwrap();
            }
            assert_eq!(
                access.begin_deletion(&tenant, record(), Tenant).is_ok(),
                setter == Tenant
            );
        }
    }

    #[test]
    fn repetition_raises_the_level_of_a_limit_and_never_lowers_it() {
        assert!(!is_permitted(&[
            (Tenant, Some(0)),
            (Cluster, Some(0)),
            (Tenant, None)
        ]));
        assert!(!is_permitted(&[
            (Cluster, Some(0)),
            (Tenant, Some(0)),
            (Tenant, None)
        ]));
        assert!(is_permitted(&[
            (Cluster, Some(0)),
            (Cluster, None),
            (Tenant, Some(0)),
            (Tenant, None)
        ]));
    }
}
