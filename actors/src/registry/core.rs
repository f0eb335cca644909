//! Plans deployments and rollbacks. Pure: record and request come in, the plan goes out.

use std::collections::{BTreeMap, BTreeSet};

use caxton_capabilities::{Address, AgentId, Name, Principal, Standing};

use crate::{
    envelope::Protocol,
    ports::{Accepts, AgentRecord, Desired, Digest, Version},
};

/// A requested deployment of an agent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Deployment {
    /// The agent's address.
    pub address: Address,
    /// The deployer.
    pub by: Principal,
    /// The program.
    pub program: Digest,
    /// The origin of the program, as given by the deployer.
    pub source: String,
    /// Limits that differ from the defaults.
    pub limits: BTreeMap<String, u64>,
    /// Protocols to enforce.
    pub protocols: Vec<Protocol>,
    /// Services to offer.
    pub services: Vec<Name>,
    /// The rights of its token, each as `ACTION PATTERN`.
    pub rights: Vec<String>,
    /// The messages that it accepts.
    pub accepts: Accepts,
    /// The variables that the program reads, by name.
    pub environment: BTreeMap<String, String>,
    /// The bytes of the signed manifest; empty for an unsigned deployment.
    pub manifest: Vec<u8>,
    /// The version that must be current; 0 if the agent must not exist.
    pub if_version: Option<u64>,
}

/// One difference between two versions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    /// The field that differs.
    pub field: String,
    /// The value before.
    pub from: Option<String>,
    /// The value after.
    pub to: Option<String>,
}

/// The result of a plan.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PlanResult {
    /// A new agent.
    Created,
    /// A new version of the agent, or a new token for the current one.
    Updated,
    /// The agent is already as requested.
    Unchanged,
}

impl PlanResult {
    /// The name of the result.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Updated => "updated",
            Self::Unchanged => "unchanged",
        }
    }
}

/// A planned deployment or rollback.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Plan {
    /// The result.
    pub outcome: PlanResult,
    /// The planned record.
    pub record: AgentRecord,
    /// The differences.
    pub changes: Vec<Change>,
}

impl Plan {
    /// Skips revoked numbers for the new version of a deployment. Without that, a new agent with the name of a removed one
    /// would inherit the revocations of its versions.
    pub(super) fn skip_revoked(&mut self, standing: &Standing) {
        let record = &mut self.record;
        if let Some(version) = record.versions.last_mut() {
            version.number = standing.unrevoked_number(&record.address, version.number);
            record.current = version.number;
        }
    }

    /// Requests a new token for the current version, on behalf of the deployer, because its own was `refused`.
    pub(super) fn replace_token(&mut self, refused: &str, by: &Principal, now_ms: u64) {
        let current = self.record.current;
        let mut versions = self.record.versions.iter_mut();
        let Some(version) = versions.find(|version| version.number == current) else {
            return;
        };
        version.token.clear();
        version.deployed_by = by.clone();
        version.deployed_ms = now_ms;
        self.outcome = PlanResult::Updated;
        self.changes.push(Change {
            field: "token".to_owned(),
            from: Some(refused.to_owned()),
            to: Some("new".to_owned()),
        });
    }
}

/// The plan is not possible. Nothing was changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PlanError {
    /// Another version is current.
    #[error("the current version is {current}, not {wanted}")]
    VersionMismatch {
        /// The version in use; 0 if the agent does not exist.
        current: u64,
        /// The version that the caller expected.
        wanted: u64,
    },
    /// The version does not exist or is no longer retained.
    #[error("{}", match .0 {
        0 => "the agent has no earlier version".to_owned(),
        number => format!("cannot roll back to version {number}: it does not exist or is no longer kept"),
    })]
    NoSuchVersion(u64),
}

impl Deployment {
    /// Compares the request with the current record. The newest `kept` versions are retained.
    ///
    /// # Errors
    /// `if_version` names another version.
    pub fn plan(
        &self,
        record: Option<&AgentRecord>,
        now_ms: u64,
        kept: usize,
        new_id: impl FnOnce() -> AgentId,
    ) -> Result<Plan, PlanError> {
        let current = record.map_or(0, |record| record.current);
        if let Some(wanted) = self.if_version.filter(|wanted| *wanted != current) {
            return Err(PlanError::VersionMismatch { current, wanted });
        }
        let Some(record) = record else {
            let version = self.version(1, now_ms);
            return Ok(Plan {
                outcome: PlanResult::Created,
                changes: changes(None, &version),
                record: AgentRecord {
                    id: new_id(),
                    address: self.address.clone(),
                    created_ms: now_ms,
                    owner: self.by.clone(),
                    desired: Desired::Running,
                    current: 1,
                    versions: vec![version],
                    sequence: 0,
                    partition: None,
                },
            });
        };
        let number = record.versions.last().map_or(0, |version| version.number) + 1;
        let version = self.version(number, now_ms);
        let changes = changes(record.current_version(), &version);
        let mut planned = record.clone();
        if changes.is_empty() {
            return Ok(Plan {
                outcome: PlanResult::Unchanged,
                record: planned,
                changes,
            });
        }
        planned.current = number;
        planned.desired = Desired::Running;
        planned.versions.push(version);
        let surplus = planned.versions.len().saturating_sub(kept.max(1));
        planned.versions.drain(..surplus);
        Ok(Plan {
            outcome: PlanResult::Updated,
            record: planned,
            changes,
        })
    }

    fn version(&self, number: u64, now_ms: u64) -> Version {
        Version {
            number,
            program: self.program,
            source: self.source.clone(),
            deployed_ms: now_ms,
            deployed_by: self.by.clone(),
            limits: self.limits.clone(),
            protocols: self.protocols.clone(),
            services: self.services.clone(),
            rights: self.rights.clone(),
            accepts: self.accepts.clone(),
            environment: self.environment.clone(),
            token: Vec::new(),
            manifest: self.manifest.clone(),
        }
    }
}

/// Plans a rollback to `wanted`, or to the version before the current one.
///
/// # Errors
/// That version is not retained.
pub(super) fn plan_rollback(record: &AgentRecord, wanted: Option<u64>) -> Result<Plan, PlanError> {
    let before = || {
        let earlier = record
            .versions
            .iter()
            .filter(|version| version.number < record.current);
        earlier.map(|version| version.number).max()
    };
    let number = wanted
        .or_else(before)
        .ok_or(PlanError::NoSuchVersion(record.current.saturating_sub(1)))?;
    let target = record
        .versions
        .iter()
        .find(|version| version.number == number);
    let target = target.ok_or(PlanError::NoSuchVersion(number))?;
    let changes = changes(record.current_version(), target);
    let outcome = if number == record.current {
        PlanResult::Unchanged
    } else {
        PlanResult::Updated
    };
    let mut planned = record.clone();
    planned.current = number;
    Ok(Plan {
        outcome,
        record: planned,
        changes,
    })
}

impl AgentRecord {
    /// The version in use.
    #[must_use]
    pub fn current_version(&self) -> Option<&Version> {
        self.versions
            .iter()
            .find(|version| version.number == self.current)
    }
}

/// The differences between two versions; the source is not compared.
fn changes(before: Option<&Version>, after: &Version) -> Vec<Change> {
    let mut changes = Vec::new();
    let mut compare = |field: &str, from: Option<String>, to: Option<String>| {
        if from != to {
            changes.push(Change {
                field: field.to_owned(),
                from,
                to,
            });
        }
    };
    compare(
        "program",
        before.map(|version| version.program.to_string()),
        Some(after.program.to_string()),
    );
    let nothing = BTreeMap::new();
    let limits = before.map_or(&nothing, |version| &version.limits);
    compare_entries("limits", limits, &after.limits, &mut compare);
    let list = |words: Vec<String>| (!words.is_empty()).then(|| words.join(", "));
    let protocols =
        |version: &Version| list(version.protocols.iter().map(ToString::to_string).collect());
    let services =
        |version: &Version| list(version.services.iter().map(ToString::to_string).collect());
    compare("protocols", before.and_then(protocols), protocols(after));
    compare("services", before.and_then(services), services(after));
    let rights = |version: &Version| list(version.rights.clone());
    compare("rights", before.and_then(rights), rights(after));
    let accepts = |version: &Version| version.accepts.public_text();
    compare("accepts", before.and_then(accepts), accepts(after));
    let nothing = BTreeMap::new();
    let variables = before.map_or(&nothing, |version| &version.environment);
    compare_entries("environment", variables, &after.environment, &mut compare);
    changes
}

/// Compares two maps entry by entry, each as `FIELD.NAME`.
fn compare_entries<T: ToString>(
    field: &str,
    before: &BTreeMap<String, T>,
    after: &BTreeMap<String, T>,
    mut compare: impl FnMut(&str, Option<String>, Option<String>),
) {
    let names: BTreeSet<_> = before.keys().chain(after.keys()).collect();
    for name in names {
        let shown = |all: &BTreeMap<String, T>| all.get(name).map(T::to_string);
        compare(&format!("{field}.{name}"), shown(before), shown(after));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    const KEPT: usize = 20;

    fn deployment(program: u8) -> Deployment {
        Deployment {
            address: "acme/one".parse().unwrap(),
            by: "operator:admin".parse().unwrap(),
            program: Digest([program; 32]),
            source: "one.wasm".into(),
            limits: BTreeMap::new(),
            protocols: vec![],
            services: vec![],
            rights: vec!["send acme/*".into()],
            accepts: Accepts::default(),
            environment: BTreeMap::new(),
            manifest: vec![],
            if_version: None,
        }
    }

    fn id() -> AgentId {
        AgentId::from_uuid(Uuid::from_u128(1))
    }

    #[test]
    fn repeated_deployment_changes_nothing() {
        let first = deployment(1).plan(None, 5, KEPT, id).unwrap();
        assert_eq!(first.outcome, PlanResult::Created);
        let mut again = deployment(1);
        again.source = "renamed.wasm".into();
        let second = again.plan(Some(&first.record), 9, KEPT, id).unwrap();
        assert_eq!(
            (second.outcome, second.changes),
            (PlanResult::Unchanged, vec![])
        );
        assert_eq!(second.record, first.record);
    }

    #[test]
    fn changed_limit_makes_a_new_version_and_is_named() {
        let first = deployment(1).plan(None, 5, KEPT, id).unwrap().record;
        let mut more = deployment(1);
        more.limits.insert("memory_bytes".into(), 1);
        let plan = more.plan(Some(&first), 9, KEPT, id).unwrap();
        assert_eq!(plan.record.current, 2);
        let change = Change {
            field: "limits.memory_bytes".into(),
            from: None,
            to: Some("1".into()),
        };
        assert_eq!(plan.changes, vec![change]);
    }

    #[test]
    fn each_changed_variable_is_named_and_a_rollback_restores_it() {
        let with = |variables: &[(&str, &str)]| {
            let variables = variables.iter();
            let variables = variables.map(|(name, value)| ((*name).into(), (*value).into()));
            Deployment {
                environment: variables.collect(),
                ..deployment(1)
            }
        };
        let change = |name: &str, from: Option<&str>, to: Option<&str>| Change {
            field: format!("environment.{name}"),
            from: from.map(Into::into),
            to: to.map(Into::into),
        };
        let first = with(&[("CITY", "Graz"), ("LOG", "info")]);
        let first = first.plan(None, 5, KEPT, id).unwrap().record;
        let second = with(&[("CITY", "Linz"), ("AREA", "")]);
        let second = second.plan(Some(&first), 9, KEPT, id).unwrap();
        assert_eq!(
            second.changes,
            [
                change("AREA", None, Some("")),
                change("CITY", Some("Graz"), Some("Linz")),
                change("LOG", Some("info"), None),
            ]
        );
        let back = plan_rollback(&second.record, None).unwrap();
        let restored = back.record.current_version().unwrap();
        assert_eq!(restored.environment["CITY"], "Graz");
        assert_eq!(back.changes.len(), 3);
    }

    #[test]
    fn if_version_detects_concurrent_changes() {
        let first = deployment(1).plan(None, 5, KEPT, id).unwrap().record;
        let guarded = |wanted| Deployment {
            if_version: Some(wanted),
            ..deployment(2)
        };
        let mismatch = Err(PlanError::VersionMismatch {
            current: 1,
            wanted: 0,
        });
        assert_eq!(guarded(0).plan(Some(&first), 9, KEPT, id), mismatch);
        assert!(guarded(1).plan(Some(&first), 9, KEPT, id).is_ok());
        assert!(guarded(0).plan(None, 9, KEPT, id).is_ok());
    }

    #[test]
    fn only_one_version_is_kept_if_configured() {
        let first = deployment(1).plan(None, 0, 1, id).unwrap().record;
        let second = deployment(2).plan(Some(&first), 1, 1, id).unwrap().record;
        assert_eq!((second.versions.len(), second.current), (1, 2));
        assert!(second.current_version().is_some());
        assert!(plan_rollback(&second, None).is_err());
    }

    #[test]
    fn rollback_finds_only_retained_versions() {
        let mut record = deployment(0).plan(None, 0, KEPT, id).unwrap().record;
        for program in 1..=30 {
            record = deployment(program)
                .plan(Some(&record), u64::from(program), KEPT, id)
                .unwrap()
                .record;
        }
        assert_eq!((record.versions.len(), record.current), (KEPT, 31));
        assert_eq!(
            plan_rollback(&record, Some(1)),
            Err(PlanError::NoSuchVersion(1))
        );
        let back = plan_rollback(&record, None).unwrap();
        assert_eq!(
            (back.record.current, back.outcome),
            (30, PlanResult::Updated)
        );
        let next = deployment(99)
            .plan(Some(&back.record), 99, KEPT, id)
            .unwrap();
        assert_eq!(next.record.current, 32, "numbers are not used twice");
    }
}
