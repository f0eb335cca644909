//! The state of the work that a node does in the background. Each job reports here, and checks and metrics read it.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::SystemTime,
};

use crate::Environment;

/// What is known of a job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobStatus {
    /// Its label in metrics, such as `audit-export-file`.
    pub name: &'static str,
    /// When it last did its work. `None` if it has not since the node started.
    pub last_success: Option<SystemTime>,
    /// The items that wait for it: events, files, secrets or certificates.
    pub backlog: u64,
    /// Why the last attempt has failed.
    pub failure: Option<String>,
    /// When the attempt began that is in progress, if it is expected to be short.
    pub busy_since: Option<SystemTime>,
}

/// The jobs that exist.
#[derive(Debug, Default)]
pub(crate) struct Jobs(Mutex<Vec<Weak<Mutex<JobStatus>>>>);

/// Reports the state of one job, which is listed for as long as this value or a clone exists.
#[derive(Clone, Debug)]
pub struct Job {
    status: Arc<Mutex<JobStatus>>,
    environment: Arc<Environment>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Environment {
    /// Adds a job.
    pub fn job(self: &Arc<Self>, name: &'static str) -> Job {
        let status = Arc::new(Mutex::new(JobStatus {
            name,
            ..JobStatus::default()
        }));
        let mut all = lock(&self.jobs.0);
        all.retain(|job| job.strong_count() > 0);
        all.push(Arc::downgrade(&status));
        Job {
            status,
            environment: Arc::clone(self),
        }
    }

    /// The state of all jobs, by name.
    pub fn jobs(&self) -> Vec<JobStatus> {
        let existing: Vec<_> = lock(&self.jobs.0)
            .iter()
            .filter_map(Weak::upgrade)
            .collect();
        let mut all: Vec<_> = existing.iter().map(|job| lock(job).clone()).collect();
        all.sort_by_key(|job| job.name);
        all
    }
}

impl Job {
    /// An attempt begins that takes a minute at most.
    pub fn begin(&self, backlog: u64) {
        let mut status = lock(&self.status);
        (status.busy_since, status.backlog) = (Some(self.environment.now()), backlog);
    }

    /// An attempt has succeeded. Returns whether the one before it had failed.
    pub fn succeed(&self, backlog: u64) -> bool {
        let mut status = lock(&self.status);
        status.last_success = Some(self.environment.now());
        (status.busy_since, status.backlog) = (None, backlog);
        status.failure.take().is_some()
    }

    /// An attempt has failed. Returns whether it is the first of a series, which the caller logs with its details.
    ///
    /// SECURITY: `/health/ready` shows the reason without a credential, so it has no path, name or address.
    pub fn fail(&self, reason: impl Into<String>, backlog: u64) -> bool {
        let mut status = lock(&self.status);
        (status.busy_since, status.backlog) = (None, backlog);
        status.failure.replace(reason.into()).is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_keeps_its_last_success_through_failures_and_ends_with_its_owner() {
        let environment = Arc::new(Environment::new());
        let job = environment.job("export");
        assert!(!job.succeed(0));
        let last = environment.jobs()[0].last_success;
        assert_eq!([job.fail("away", 3), job.fail("away", 5)], [true, false]);
        let status = environment.jobs().remove(0);
        assert_eq!((status.last_success, status.backlog), (last, 5));
        assert!(last.is_some() && job.succeed(0));
        drop(job);
        assert_eq!(environment.jobs(), []);
    }
}
