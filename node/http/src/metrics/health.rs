//! Metrics of the readiness checks and of the values behind them.

use std::time::UNIX_EPOCH;

use caxton_cluster::checks::{Check, CheckStatus, Facts, Fill, jobs::trouble, judge};
use caxton_environment::disk::Space;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{family::Family, gauge::Gauge},
    registry::{Registry, Unit},
};

use super::gauge_of;

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct CheckLabel {
    check: String,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct ValidityLabels {
    kind: String,
    name: String,
}

/// The readiness checks and the values behind them: expiry times and free space.
pub(super) fn register(facts: &Facts, registry: &mut Registry) {
    let checks = Family::<CheckLabel, Gauge>::default();
    for Check { name, outcome, .. } in judge(facts) {
        let labels = CheckLabel {
            check: name.to_owned(),
        };
        checks.get_or_create(&labels).set(match outcome {
            CheckStatus::Pass => 0,
            CheckStatus::Warn => 1,
            CheckStatus::Fail => 2,
        });
    }
    registry.register(
        "caxton_check",
        "Checks of /health/ready: 0 pass, 1 warn, 2 fail",
        checks,
    );
    let expiry = Family::<ValidityLabels, Gauge>::default();
    for one in &facts.validities {
        let labels = ValidityLabels {
            kind: one.kind.word().to_owned(),
            name: one.name.clone(),
        };
        let at = one.not_after.duration_since(UNIX_EPOCH).unwrap_or_default();
        let at = i64::try_from(at.as_secs()).unwrap_or(i64::MAX);
        expiry.get_or_create(&labels).set(at);
    }
    registry.register_with_unit(
        "caxton_expiry_timestamp",
        "Expiry of certificates, revocation lists, policies and keys, in Unix time",
        Unit::Seconds,
        expiry,
    );
    register_jobs(facts, registry);
    let mut gauge = |name: &str, help: &str, value: u64| {
        registry.register(name, help, gauge_of(value));
    };
    if let Some(Space { free, size }) = facts.disk {
        gauge("caxton_disk_free_bytes", "Free space for data", free);
        gauge(
            "caxton_disk_size_bytes",
            "Size of the disk with the data",
            size,
        );
    }
    if let Some(backups) = &facts.backups {
        let help = "Age of the last complete scheduled backup; without one, the time since the node started";
        gauge(
            "caxton_backup_age_seconds",
            help,
            backups.age(facts.now).as_secs(),
        );
        let help = "The age at which that backup is overdue";
        gauge(
            "caxton_backup_age_max_seconds",
            help,
            backups.age_max().as_secs(),
        );
        gauge("caxton_backup_bytes", "Size of that backup", backups.bytes);
    }
    if let Some(mirror) = &facts.mirror {
        gauge(
            "caxton_mirror_lag_seconds",
            "Time since this node's part of the mirrors was last current",
            mirror.lag.as_secs(),
        );
    }
    let Fill { used, max } = facts.audit_queue;
    gauge(
        "caxton_audit_queue",
        "Events waiting to be written to the audit log",
        used,
    );
    let help = "Maximum number of waiting events; beyond it requests are refused";
    gauge("caxton_audit_queue_max", help, max);
}

/// The last success and the backlog of each job in the background, and whether it fails.
fn register_jobs(facts: &Facts, registry: &mut Registry) {
    let [last, backlog, failing] = [(); 3].map(|()| Family::<_, Gauge>::default());
    for job in facts.all_jobs() {
        let at = job
            .last_success
            .and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        for (family, value) in [
            (&last, at.unwrap_or_default().as_secs()),
            (&backlog, job.backlog),
            (&failing, trouble(&job, facts.now).is_some().into()),
        ] {
            let gauge = family.get_or_create(&[("name", job.name)]);
            gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        }
    }
    registry.register(
        "caxton_job_last_success_timestamp_seconds",
        "When a job in the background last succeeded, in Unix time; 0 if it has not since the start",
        last,
    );
    registry.register(
        "caxton_job_backlog",
        "Items that wait for that job",
        backlog,
    );
    registry.register(
        "caxton_job_failing",
        "1 while that job fails or hangs",
        failing,
    );
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use caxton_cluster::checks::{Kind, Phase, Validity};
    use prometheus_client::encoding::text;

    use super::*;

    /// A drained node with an API key that expires on day 1,100 of the Unix epoch.
    fn facts() -> Facts {
        let day = |days: u64| UNIX_EPOCH + Duration::from_secs(days * 86_400);
        let key = Validity::new(Kind::ApiKey, day(1_100)).from(day(900));
        Facts {
            now: day(1_000),
            phase: Phase::Ready,
            is_draining: true,
            is_frozen: false,
            frozen_since: None,
            is_store_writable: true,
            is_store_in_place: true,
            is_audit_writable: true,
            audit_verification: None,
            jobs: Vec::new(),
            disk_usage: caxton_cluster::checks::DiskUsage::default(),
            tenants: Vec::new(),
            blocked_receivers: 0,
            audit_queue: Fill {
                used: 1,
                max: 4_096,
            },
            disk: Some(Space {
                free: 50 << 30,
                size: 100 << 30,
            }),
            dead_letters: Some(3),
            other_members: None,
            control_group: None,
            validities: vec![key.named("ci")],
            secrets: None,
            backups: None,
            mirror: None,
            changed_tools: 0,
            key_providers: [].into(),
            is_without_jwt_keys: false,
            protections: Default::default(),
            partitions: None,
            contradicting_clocks: None,
            is_frozen_locally: false,
            has_workers: false,
            encryption: None,
        }
    }

    #[test]
    fn expiry_and_free_space_are_metrics() {
        let facts = facts();
        let mut registry = Registry::default();
        register(&facts, &mut registry);
        let mut encoded = String::new();
        text::encode(&mut encoded, &registry).unwrap();
        for line in [
            "caxton_check{check=\"disk\"} 0",
            "caxton_check{check=\"drain\"} 1",
            // Day 1,100 of the Unix epoch.
            "caxton_expiry_timestamp_seconds{kind=\"api-keys\",name=\"ci\"} 95040000",
            "caxton_disk_free_bytes 53687091200",
            "caxton_audit_queue 1",
        ] {
            assert!(
                encoded.lines().any(|found| found == line),
                "{line}: {encoded}"
            );
        }
    }
}
