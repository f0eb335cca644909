//! The checks of jobs in the background: exports of the audit log, OTLP, and rotations of keys.

use std::time::{Duration, SystemTime};

use caxton_api::types::counted;
use caxton_environment::jobs::JobStatus;

use super::{Check, Facts, ago, span};

/// An attempt that should take a minute hangs after this time.
const BUSY_MAX: Duration = Duration::from_secs(120);

/// Each check, with whose name those of its jobs begin, and its remedy.
const CHECKS: [(&str, &str); 3] = [
    (
        "audit-export",
        "repair the receiver or the file's folder; the node's log has the error. The node tries again by itself, and erases no event that it has not exported",
    ),
    (
        "otlp",
        "repair the collector or the variables OTEL_*; the node's log has the error. What is not exported meanwhile is dropped",
    ),
    (
        "rotation",
        "see the node's log for the cause; the node tries again by itself",
    ),
];

/// What a job is called in a sentence, and what its backlog counts.
fn words(job: &str) -> (&str, &str) {
    match job {
        "audit-export-file" => ("the export of the audit log to a file", "event"),
        "audit-export-syslog" => ("the export of the audit log to its receiver", "event"),
        "otlp-traces" => ("the export of traces", "span"),
        "otlp-metrics" => ("the export of metrics", "metric"),
        "otlp-logs" => ("the export of logs", "record"),
        "rotation-ca" => ("the rotation of the CA", "certificate"),
        "rotation-secrets" => ("the rotation of the keys of secrets", "secret"),
        "rotation-data-key" => ("the rotation of the data key", "file"),
        other => (other, "item"),
    }
}

/// Why a job does not work.
pub fn trouble(job: &JobStatus, now: SystemTime) -> Option<String> {
    let busy = job
        .busy_since
        .and_then(|since| now.duration_since(since).ok());
    let hang = busy.filter(|busy| *busy > BUSY_MAX);
    (job.failure.clone()).or_else(|| Some(format!("it has not responded for {}", span(hang?))))
}

fn describe(job: &JobStatus, now: SystemTime) -> String {
    let (name, item) = words(job.name);
    let backlog = counted(usize::try_from(job.backlog).unwrap_or(usize::MAX), item);
    let last = job.last_success.map(|at| ago(at, now));
    match (trouble(job, now), last) {
        (None, None) => format!("{name} has not run yet"),
        (None, Some(last)) => format!("{name} succeeded {last}, with a backlog of {backlog}"),
        (Some(why), None) => format!("{name} fails ({why}), with a backlog of {backlog}"),
        (Some(why), Some(last)) => {
            format!("{name} fails ({why}), with a backlog of {backlog}; it last succeeded {last}")
        }
    }
}

pub(super) fn checks(facts: &Facts) -> impl Iterator<Item = Check> {
    CHECKS.into_iter().filter_map(|(name, remedy)| {
        let own = facts.jobs.iter().filter(|job| job.name.starts_with(name));
        let (failing, working): (Vec<_>, Vec<_>) =
            own.partition(|job| trouble(job, facts.now).is_some());
        let text = |jobs: &[&JobStatus]| {
            Vec::from_iter(jobs.iter().map(|job| describe(job, facts.now))).join("; ")
        };
        if failing.is_empty() {
            (!working.is_empty()).then(|| Check::pass(name, text(&working)))
        } else {
            Some(Check::warn(name, text(&failing), remedy))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::{
        super::{CheckStatus, tests::healthy},
        *,
    };

    #[test]
    fn job_that_fails_or_hangs_is_a_warning_with_its_backlog_and_last_success() {
        let check = |failure: Option<&str>, busy_s: u64| {
            let mut facts = healthy();
            facts.jobs = vec![JobStatus {
                name: "audit-export-file",
                last_success: Some(facts.now - Duration::from_secs(600)),
                backlog: 7,
                failure: failure.map(str::to_owned),
                busy_since: Some(facts.now - Duration::from_secs(busy_s)),
            }];
            let [check] = Vec::from_iter(checks(&facts)).try_into().unwrap();
            (check.outcome, check.text)
        };
        assert_eq!(check(None, 120).0, CheckStatus::Pass);
        assert_eq!(check(None, 121).0, CheckStatus::Warn);
        let text = "the export of the audit log to a file fails (no folder), with a backlog of 7 events; it last succeeded 10 minutes ago";
        assert_eq!(
            check(Some("no folder"), 0),
            (CheckStatus::Warn, text.to_owned())
        );
    }
}
