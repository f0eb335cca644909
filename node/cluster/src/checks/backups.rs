//! The check of scheduled backups.

use std::time::{Duration, SystemTime};

use caxton_environment::jobs::JobStatus;

use super::{Check, ago};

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
    /// When this node last found that backup in the storage. Only the node that leads looks there.
    pub seen: Option<SystemTime>,
    /// What has gone wrong in the last attempt to take a backup, or to find it.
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

    /// The backlog is the backup that is due.
    pub(super) fn job(&self, now: SystemTime) -> JobStatus {
        JobStatus {
            name: "backups",
            last_success: self.taken,
            backlog: (self.taken.is_none() || self.age(now) >= self.every).into(),
            failure: self.failure.clone(),
            busy_since: None,
        }
    }
}

pub(super) fn check(backups: &BackupFacts, now: SystemTime) -> Check {
    let name = "backups";
    let last = match backups.taken {
        Some(at) => format!(
            "the last complete backup is {}, taken {}",
            backups.name,
            ago(at, now)
        ),
        None => "there is no complete backup yet".to_owned(),
    };
    if let Some(failure) = &backups.failure {
        let remedy = "correct the cause on the node that leads, which tries again by itself";
        return Check::warn(name, format!("{failure}; {last}"), remedy);
    }
    let remedy =
        "give all control nodes the settings `backup`, and read the log of the one that leads";
    if backups.age(now) > backups.age_max() {
        return Check::warn(name, format!("a backup is overdue; {last}"), remedy);
    }
    match (backups.taken, backups.seen) {
        (None, _) => Check::warn(name, last, format!("wait for the first one, or {remedy}")),
        (Some(_), Some(seen)) => {
            Check::pass(name, format!("{last} and found there {}", ago(seen, now)))
        }
        (Some(_), None) => Check::pass(
            name,
            format!("{last}; the node that leads checks that it is still there"),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::{super::CheckStatus, *};

    #[test]
    fn check_warns_without_a_backup_and_after_one_and_a_half_intervals() {
        let hour = |hours: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(hours * 3_600);
        let outcome = |taken: Option<u64>, now| {
            let backups = BackupFacts {
                taken: taken.map(hour),
                bytes: 0,
                name: String::new(),
                every: Duration::from_secs(86_400),
                started: hour(100),
                seen: None,
                failure: None,
            };
            check(&backups, hour(now)).outcome
        };
        let outcomes = [
            outcome(Some(70), 106),
            outcome(Some(70), 107),
            outcome(None, 100),
            outcome(None, 137),
        ];
        assert_eq!(
            outcomes,
            [
                CheckStatus::Pass,
                CheckStatus::Warn,
                CheckStatus::Warn,
                CheckStatus::Warn
            ]
        );
    }
}
