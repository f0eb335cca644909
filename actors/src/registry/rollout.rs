//! Plans canaries, and decides whether a version may use the agent's keys. Pure.

use super::{
    core::{Plan, PlanError, PlanResult},
    settings::{Change, diff},
};
use crate::ports::{AgentRecord, Canary, CanaryResult, CanaryShare, StateFormat, Version};

/// What a plan permits if the program declares another format of keys than the stored one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct FormatRule {
    /// The format of the stored keys; `None` for a new agent.
    pub(super) stored: Option<StateFormat>,
    pub(super) is_forced: bool,
}

impl FormatRule {
    pub(super) fn of(record: &AgentRecord, is_forced: bool) -> Self {
        let stored = record.current_version().map(|version| version.state_format);
        Self { stored, is_forced }
    }

    /// The format from which the keys must be migrated, if any.
    pub(super) fn migration(
        self,
        declared: StateFormat,
        is_canary: bool,
    ) -> Result<Option<StateFormat>, PlanError> {
        match self.stored.filter(|stored| *stored != declared) {
            None => Ok(None),
            Some(stored) if is_canary => Err(PlanError::NoCanary(format!(
                "it changes the format of keys from {stored} to {declared}, and both versions would use the same keys"
            ))),
            Some(stored) if stored < declared => Ok(Some(stored)),
            Some(_) if self.is_forced => Ok(None),
            Some(stored) => Err(PlanError::OtherFormat { stored, declared }),
        }
    }
}

impl AgentRecord {
    /// The version that runs as a canary.
    #[must_use]
    pub fn canary_version(&self) -> Option<&Version> {
        let number = self.canary?.version;
        self.versions
            .iter()
            .find(|version| version.number == number)
    }

    /// Ends the canary, if there is one: with a reason it is rolled back, and otherwise becomes the current version.
    pub(super) fn end_canary(&mut self, reason: Option<String>) {
        let Some(Canary { version, .. }) = self.canary.take() else {
            return;
        };
        if reason.is_none() {
            self.current = version;
        }
        for kept in self
            .versions
            .iter_mut()
            .filter(|kept| kept.number == version)
        {
            kept.is_rejected = reason.is_some();
        }
        self.last_canary = Some(CanaryResult { version, reason });
    }
}

impl Plan {
    /// The plan for a deployment of the version that is the canary already: it continues with this share, or is promoted.
    pub(super) fn of_canary(
        record: &AgentRecord,
        canary: Canary,
        share: Option<CanaryShare>,
    ) -> Self {
        let mut plan = Self::unchanged(record, false);
        match share {
            Some(share) => plan.set_canary(Some(Canary { share, ..canary }), None),
            None => {
                let promoted = record.canary_version();
                plan.changes =
                    promoted.map_or_else(Vec::new, |new| diff(record.current_version(), new));
                plan.set_canary(None, None);
            }
        }
        plan
    }

    /// Replaces the canary. `reason` is why another one is rolled back.
    pub(super) fn set_canary(&mut self, canary: Option<Canary>, reason: Option<&str>) {
        let before = self.record.canary;
        if before == canary {
            return;
        }
        if before.map(|canary| canary.version) != canary.map(|canary| canary.version) {
            self.record.end_canary(reason.map(str::to_owned));
        }
        self.record.canary = canary;
        self.outcome = PlanResult::Updated;
        let ending = reason.map_or("promoted", |_| "rolled back");
        let shown = |canary: Canary| format!("version {}, {}", canary.version, canary.share);
        self.changes.push(Change {
            field: "canary".to_owned(),
            from: before.map(shown),
            to: Some(canary.map_or_else(|| ending.to_owned(), shown)),
        });
    }
}

/// Checks that a version with these changes can run beside the current one, whose token, terms and triggers it shares.
pub(super) fn refuse_as_canary(changes: &[Change]) -> Result<(), PlanError> {
    let is_own = |field: &str| {
        ["program", "limits.", "environment."]
            .iter()
            .any(|own| field.starts_with(own))
    };
    match changes.iter().find(|change| !is_own(&change.field)) {
        Some(Change { field, .. }) => Err(PlanError::NoCanary(format!(
            "it changes `{field}`, and a canary may change only program, limits and environment"
        ))),
        None => Ok(()),
    }
}
