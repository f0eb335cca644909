//! The check of scheduled backups.

use std::time::{Duration, SystemTime};

use super::Check;

/// A backup is overdue after its interval and half of it again, but not within this time after it was due.
const GRACE_MIN: Duration = Duration::from_secs(600);

/// The scheduled backups of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupFacts {
    /// The time, the size, and the path or URL of the last complete one.
    pub taken: Option<SystemTime>,
    pub bytes: u64,
    pub name: String,
    pub every: Duration,
    /// When this node started.
    pub started: SystemTime,
    /// What has gone wrong in the last attempt.
    pub failure: Option<String>,
}

impl BackupFacts {
    /// The age at which the last backup is overdue.
    #[must_use]
    pub fn age_max(&self) -> Duration {
        self.every + GRACE_MIN.max(self.every / 2)
    }

    /// The age of the last complete backup. Without one: how long this node has run.
    #[must_use]
    pub fn age(&self, now: SystemTime) -> Duration {
        now.duration_since(self.taken.unwrap_or(self.started))
            .unwrap_or_default()
    }
}

pub(super) fn check(backups: &BackupFacts, now: SystemTime) -> Check {
    let name = "backups";
    let last = match backups.taken {
        Some(_) => format!("the last complete backup is {}", backups.name),
        None => "there is no complete backup yet".to_owned(),
    };
    if let Some(failure) = &backups.failure {
        let remedy = "correct the cause on the node that leads, which tries again by itself";
        return Check::warn(name, format!("{failure}; {last}"), remedy);
    }
    if backups.age(now) > backups.age_max() {
        let remedy =
            "give all control nodes the settings `backup`, and read the log of the one that leads";
        return Check::warn(name, format!("a backup is overdue; {last}"), remedy);
    }
    Check::pass(name, last)
}

#[cfg(test)]
mod tests {
    use super::{super::CheckStatus, *};

    #[test]
    fn backup_is_overdue_after_one_and_a_half_intervals() {
        let hour = |hours: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(hours * 3_600);
        let outcome = |taken: Option<u64>, now| {
            let backups = BackupFacts {
                taken: taken.map(hour),
                bytes: 0,
                name: String::new(),
                every: Duration::from_secs(86_400),
                started: hour(100),
                failure: None,
            };
            check(&backups, hour(now)).outcome
        };
        let outcomes = [
            outcome(Some(70), 106),
            outcome(Some(70), 107),
            outcome(None, 136),
            outcome(None, 137),
        ];
        assert_eq!(
            outcomes,
            [
                CheckStatus::Pass,
                CheckStatus::Warn,
                CheckStatus::Pass,
                CheckStatus::Warn
            ]
        );
    }
}
