//! Whether this node's part of the mirrors is current.

use std::time::{Duration, SystemTime};

use caxton_environment::jobs::JobStatus;

use super::{Check, ago};

/// Rounds take milliseconds, and a new connection some seconds.
const LAG_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorFacts {
    /// The time since all that this node writes was last current, or since its start if it never was.
    pub lag: Duration,
    /// Whether a server has not been current since the start.
    pub is_starting: bool,
    /// Audit events that are not in the mirror yet.
    pub backlog: u64,
    /// Why a server is not written now.
    pub failure: Option<String>,
}

impl MirrorFacts {
    pub(super) fn job(&self, now: SystemTime) -> JobStatus {
        let behind =
            (self.lag > LAG_MAX).then(|| format!("the mirror is {} s behind", self.lag.as_secs()));
        JobStatus {
            name: "mirror",
            last_success: now.checked_sub(self.lag).filter(|_| !self.is_starting),
            backlog: self.backlog,
            failure: self.failure.clone().or(behind),
            busy_since: None,
        }
    }
}

pub(super) fn check(mirror: &MirrorFacts, now: SystemTime) -> Check {
    let (name, job) = ("mirror", mirror.job(now));
    let wait = "wait while it catches up, or give its server more resources";
    match (job.failure, job.last_success) {
        (Some(failure), _) if mirror.failure.is_some() => {
            let remedy =
                "correct the server or the settings `mirror`: the node catches up by itself";
            Check::warn(name, failure, remedy)
        }
        (Some(behind), _) => Check::warn(name, behind, wait),
        (None, None) => Check::warn(name, "the mirror has not been written yet", wait),
        (None, Some(at)) => Check::pass(
            name,
            format!(
                "this node's part of the mirror is current, as of {}",
                ago(at, now)
            ),
        ),
    }
}
