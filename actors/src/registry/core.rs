//! Plans deployments and rollbacks. Pure: record and request come in, the plan goes out.

use std::collections::{BTreeMap, BTreeSet};

use caxton_capabilities::{
    AccessSnapshot, Address, AgentId, EntityTerms, Name, Principal, Triggers,
};

use super::{
    rollout::{FormatRule, refuse_as_canary},
    settings::{Change, diff},
};
use crate::{
    envelope::Protocol,
    ports::{
        Accepts, AgentRecord, Canary, CanaryShare, Card, Desired, Digest, REMOTE_PROGRAM,
        StateFormat, Version,
    },
};

/// An agent ends its instance after so long without a message, unless its deployment says otherwise: ten minutes.
pub const IDLE_AFTER_MS: u64 = 600_000;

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
    /// Its schedules and topics.
    pub triggers: Triggers,
    /// Set if it has entities.
    pub entities: Option<EntityTerms>,
    /// When the idle agent ends its instance: 0 for never, and `None` for the default.
    pub idle_after_ms: Option<u64>,
    /// What it tells its callers about itself.
    pub card: Card,
    /// Set if the new version runs beside the current one at first.
    pub canary: Option<CanaryShare>,
    /// Whether the program may declare an earlier format than the keys have.
    pub force: bool,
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
    pub(super) format: FormatRule,
}

impl Plan {
    /// The plan that leaves `record` as it is.
    pub(super) fn unchanged(record: &AgentRecord, force: bool) -> Self {
        Self {
            outcome: PlanResult::Unchanged,
            record: record.clone(),
            changes: Vec::new(),
            format: FormatRule::of(record, force),
        }
    }

    /// Skips revoked numbers for the new version of a deployment. Without that, a new agent with the name of a removed one
    /// would inherit the revocations of its versions.
    pub(super) fn skip_revoked(&mut self, snapshot: &AccessSnapshot) {
        let record = &mut self.record;
        if let Some(version) = record
            .versions
            .last_mut()
            .filter(|new| new.token.is_empty())
        {
            version.number = snapshot.unrevoked_number(&record.address, version.number);
            let canary = record.canary.as_mut();
            *canary.map_or(&mut record.current, |canary| &mut canary.version) = version.number;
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
    /// The agent's record is lost, but some of its shards are not.
    #[error(
        "entities of a lost agent `{0}` still exist: restore the agent from a backup to keep them. --force, or `force` in the body of a request, deletes them"
    )]
    EntitiesOfLost(Address),
    /// The version cannot run beside the current one.
    #[error("the version cannot be a canary: {0}")]
    NoCanary(String),
    /// The version was not written for the stored keys.
    #[error(
        "the agent's keys have format {stored}, but the version uses format {declared}. --force, or `force` in the body of a request, permits that but converts no key: the version reads them as they are, and a later deployment of a higher format migrates them again"
    )]
    OtherFormat {
        /// The format of the keys.
        stored: StateFormat,
        /// The format of the version.
        declared: StateFormat,
    },
}

impl Deployment {
    /// Compares the request with the current record. The newest `kept` versions are retained.
    ///
    /// # Errors
    /// `if_version` names another version, or the version cannot be a canary.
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
            if self.canary.is_some() {
                return Err(PlanError::NoCanary(
                    "the agent has no version to compare it with".to_owned(),
                ));
            }
            let version = self.version(1, now_ms);
            return Ok(Plan {
                format: FormatRule::default(),
                outcome: PlanResult::Created,
                changes: diff(None, &version),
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
                    subscribed: BTreeSet::new(),
                    canary: None,
                    last_canary: None,
                    is_sharded: self.entities.is_some(),
                    entity_topics: BTreeSet::new(),
                },
            });
        };
        let number = record.versions.last().map_or(0, |version| version.number) + 1;
        let version = self.version(number, now_ms);
        if let Some(canary) = record.canary
            && diff(record.canary_version(), &version).is_empty()
        {
            return Ok(Plan::of_canary(record, canary, self.canary));
        }
        let mut plan = Plan::unchanged(record, self.force);
        plan.changes = diff(record.current_version(), &version);
        let replaced = Some("another deployment has replaced it");
        if plan.changes.is_empty() {
            plan.set_canary(None, replaced);
            return Ok(plan);
        }
        if self.canary.is_some() {
            refuse_as_canary(&plan.changes)?;
        } else {
            plan.record.current = number;
        }
        plan.set_canary(
            self.canary.map(|share| Canary {
                version: number,
                share,
            }),
            replaced,
        );
        plan.outcome = PlanResult::Updated;
        let planned = &mut plan.record;
        planned.is_sharded |= self.entities.is_some();
        planned.versions.push(version);
        let mut surplus = planned.versions.len().saturating_sub(kept.max(1));
        planned.versions.retain(|old| {
            let is_dropped = surplus > 0 && old.number != planned.current && old.number != number;
            surplus -= usize::from(is_dropped);
            !is_dropped
        });
        Ok(plan)
    }

    /// The version that it would create, without a token.
    #[must_use]
    pub fn version(&self, number: u64, now_ms: u64) -> Version {
        let idle_default_ms = (self.program != REMOTE_PROGRAM).then_some(IDLE_AFTER_MS);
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
            triggers: self.triggers.clone(),
            entities: self.entities,
            idle_after_ms: self.idle_after_ms.or(idle_default_ms).filter(|ms| *ms > 0),
            state_format: StateFormat::default(),
            is_rejected: false,
            card: self.card.clone(),
            has_current_defaults: true,
        }
    }
}

/// Plans a rollback to `wanted`, or to the version before the current one. During a canary that is the current one.
///
/// # Errors
/// That version is not retained, or has another format of keys.
pub(super) fn plan_rollback(
    record: &AgentRecord,
    wanted: Option<u64>,
    force: bool,
) -> Result<Plan, PlanError> {
    let before = || {
        let is_earlier =
            |version: &&Version| version.number < record.current && !version.is_rejected;
        record
            .versions
            .iter()
            .filter(is_earlier)
            .map(|version| version.number)
            .max()
    };
    let number = (wanted.or(record.canary.map(|_| record.current)))
        .or_else(before)
        .ok_or(PlanError::NoSuchVersion(record.current.saturating_sub(1)))?;
    let target = record
        .versions
        .iter()
        .find(|version| version.number == number);
    let target = target.ok_or(PlanError::NoSuchVersion(number))?;
    let mut plan = Plan::unchanged(record, force);
    let declared = target.state_format;
    if let Some(stored) = plan
        .format
        .stored
        .filter(|stored| *stored != declared && !force)
    {
        return Err(PlanError::OtherFormat { stored, declared });
    }
    plan.changes = diff(record.current_version(), target);
    let is_promoted = record.canary.is_some_and(|canary| canary.version == number);
    plan.set_canary(
        None,
        (!is_promoted).then_some("an operator has rolled it back"),
    );
    if number != record.current {
        (plan.outcome, plan.record.current) = (PlanResult::Updated, number);
    }
    for version in plan
        .record
        .versions
        .iter_mut()
        .filter(|version| version.number == number)
    {
        version.is_rejected = false;
    }
    Ok(plan)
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

#[cfg(test)]
pub(super) mod tests;
