//! Logs changes of the health checks, and repeats failing ones.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use caxton_access::jwt::{KeysHeld, Logins};
use caxton_cluster::checks::{
    Check, CheckStatus, DiskUsage, Facts, Fill, Kind, PartitionCounts, Validity,
    facts::{control_group, of_expiry, of_state, other_members, protections},
    judge,
};
use caxton_environment::disk::space;
use caxton_store::StoredLedger;
use tokio::{
    task::spawn_blocking,
    time::{Instant, MissedTickBehavior},
};

use crate::{access::summary::AccessSummary, app::App};

/// How often the checks run.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// How often a check that does not pass is logged again.
const REPEAT_EVERY: Duration = Duration::from_secs(3_600);

/// Checks with their own log lines: start and stop of the node, and what the mesh depends on.
const LOGGED_ELSEWHERE: [&str; 4] = ["lifecycle", "revocation-lists", "contact", "policies"];

/// Collects the facts for the checks; `logins` are the issuers of JSON Web Tokens.
pub(crate) fn observe(
    app: &App,
    access: &AccessSummary,
    logins: Option<&Logins>,
    disk_usage: DiskUsage,
) -> Facts {
    let now = app.environment.now();
    let mut validities = app.identity.validities();
    if let Some(cluster) = &app.cluster {
        validities.extend(of_state(&cluster.state().borrow()));
        validities.extend(cluster.expiries(now).into_iter().map(of_expiry));
    }
    if let Some(until) = app.tree.trust.now().fresh_until() {
        // Policies arrive with the revocation lists.
        let lists = validities
            .iter()
            .filter(|one| one.kind == Kind::RevocationList);
        let warn_before = lists.map(|list| list.warn_before).min().unwrap_or_default();
        validities.push(Validity::new(Kind::Policies, until).warn_before(warn_before));
    }
    validities.extend(access.keys.iter().cloned());
    validities.extend(app.about.ca_files.iter().cloned());
    let jwt_keys = logins.map(Logins::keys_held);
    if let Some(KeysHeld::Until { until, life }) = jwt_keys {
        validities.push(Validity::new(Kind::JwtKeys, until).warn_before(life / 2));
    }
    let freeze = app.access.in_force().access.frozen.clone();
    let freeze = freeze.or_else(|| app.access.frozen_here());
    let (used, max) = app.audit.queue();
    Facts {
        now,
        phase: *app.phase.borrow(),
        is_draining: app.drain.is_on(),
        is_frozen: app.tree.trust.now().snapshot().is_frozen,
        frozen_since: freeze
            .and_then(|record| UNIX_EPOCH.checked_add(Duration::from_millis(record.at_ms))),
        is_store_writable: app.store.trouble().is_none()
            && app
                .partitions
                .as_ref()
                .is_none_or(|all| all.service.trouble().is_none()),
        is_store_in_place: app.store.is_in_place(),
        is_audit_writable: app.audit.is_writable(),
        audit_verification: app.audit.verification(),
        jobs: app.environment.jobs(),
        audit_queue: Fill { used, max },
        disk_usage,
        disk: space(Path::new(&app.about.data)),
        dead_letters: app.total(StoredLedger::dead_letter_count).ok(),
        tenants: (app.store.meter().all().into_keys())
            .map(|tenant| {
                let room = app.tree.gateway.storage_room(&tenant);
                let (used, max) = (room.stored().total(), room.limit());
                (tenant, Fill { used, max })
            })
            .collect(),
        blocked_receivers: app.tree.gateway.blocked_receivers(),
        other_members: app.cluster.as_deref().map(other_members),
        control_group: app.cluster.as_deref().and_then(control_group),
        validities,
        has_workers: app.config.isolation == caxton_config::Isolation::Process,
        protections: app.cluster.as_deref().map(protections).unwrap_or_default(),
        partitions: app.partitions.as_ref().map(|all| {
            let (all, unreached) = all.unreached();
            let ports = app.tree.gateway.routes().all();
            let has_pinned_agents = ports.iter().any(|port| port.home.partition().is_none());
            PartitionCounts {
                all,
                unreached,
                has_pinned_agents,
            }
        }),
        contradicting_clocks: app
            .environment
            .clock_disagreement()
            .map(|found| found.members()),
        is_frozen_locally: app.access.frozen_here().is_some(),
        key_providers: app.providers.health(),
        secrets: access.secrets,
        backups: app
            .backups
            .as_ref()
            .map(|backups| backups.facts(app.about.started)),
        mirror: app.mirror.as_ref().map(|mirror| mirror.facts()),
        changed_tools: app.external.changed_tool_count(),
        encryption: app.vault.as_ref().map(|vault| vault.status()),
        is_without_jwt_keys: jwt_keys == Some(KeysHeld::Missing),
    }
}

/// Runs and logs the checks until the node stops.
pub(crate) async fn report(app: Arc<App>, context: Arc<crate::permit::HandlerContext>) {
    let (mut reported, stop) = (Reported::default(), app.stop.clone());
    let check = move || {
        context.history.note(&app);
        context.console.expire();
        context.access_summary.replace(AccessSummary::read(&app));
        context
            .disk
            .measure(&app, Duration::from_nanos(context.now_ns()));
        let facts = context.facts();
        let checks = judge(&facts);
        if let Some(cluster) = &app.cluster {
            cluster.failing_checks.update(&checks, &facts);
        }
        (checks, facts.now)
    };
    check();
    // Not logged at once: the node has just started, and has no connections to other members yet.
    let mut tick = tokio::time::interval_at(Instant::now() + LOOK_EVERY, LOOK_EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = tick.tick() => {}
        }
        // Beside the tasks, because it reads the rows of all API keys and secrets.
        let Ok((checks, now)) = spawn_blocking(check.clone()).await else {
            continue;
        };
        for Check {
            name,
            outcome,
            text,
            remedy,
        } in reported.news(checks, now)
        {
            let remedy = remedy.unwrap_or_default();
            match outcome {
                CheckStatus::Pass => tracing::info!(check = name, text, "check passes again"),
                CheckStatus::Warn => tracing::warn!(check = name, text, remedy, "check warns"),
                CheckStatus::Fail => tracing::error!(check = name, text, remedy, "check fails"),
            }
        }
    }
}

/// The failed checks with their remedies, for an operator who started the node.
pub fn failures(app: &App) -> Vec<String> {
    let checks = judge(&observe(
        app,
        &AccessSummary::read(app),
        None,
        DiskUsage::default(),
    ))
    .into_iter();
    let failed = checks.filter(|check| check.outcome == CheckStatus::Fail);
    failed
        .map(|check| format!("{}; {}", check.text, check.remedy.unwrap_or_default()))
        .collect()
}

/// Logs the result of every check, when an operator requests it by a signal.
pub fn log_all(app: &App) {
    for check in judge(&observe(
        app,
        &AccessSummary::read(app),
        None,
        DiskUsage::default(),
    )) {
        let Check {
            name,
            outcome,
            text,
            remedy,
        } = check;
        let status = outcome.word();
        tracing::info!(check = name, status, text, remedy, "state of the node");
    }
    let messages = app.tree.gateway.under_way();
    let agents = app.tree.gateway.routes().all().len();
    tracing::info!(agents, messages, "state of the node");
}

/// The last logged result of each check, and when it was logged. Checks that always passed are not logged.
#[derive(Debug, Default)]
struct Reported(BTreeMap<&'static str, (CheckStatus, SystemTime)>);

impl Reported {
    /// The checks to log now.
    fn news(&mut self, checks: Vec<Check>, now: SystemTime) -> Vec<Check> {
        // Some checks are listed only while they have a finding.
        let is_gone = |name: &&'static str| checks.iter().all(|check| check.name != *name);
        let gone = self.0.keys().copied().filter(is_gone);
        let mut news: Vec<_> = gone.map(|name| Check::pass(name, "no finding")).collect();
        news.extend(checks);
        news.retain(|check| !LOGGED_ELSEWHERE.contains(&check.name) && self.is_news(check, now));
        news
    }

    fn is_news(&mut self, check: &Check, now: SystemTime) -> bool {
        let (before, at) = *self.0.get(check.name).unwrap_or(&(CheckStatus::Pass, now));
        // The check is also repeated after the clock was set back.
        let is_due = now
            .duration_since(at)
            .is_ok_and(|since| since >= REPEAT_EVERY)
            || now < at;
        let is_news = check.outcome != before || (check.outcome != CheckStatus::Pass && is_due);
        if is_news {
            self.0.insert(check.name, (check.outcome, now));
        }
        is_news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_is_logged_on_change_and_hourly_until_it_passes() {
        let mut reported = Reported::default();
        let mut logged = |outcome: CheckStatus, seconds: u64| {
            let check = Check {
                outcome,
                ..Check::pass("disk", "")
            };
            let now = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
            !reported.news(vec![check], now).is_empty()
        };
        assert!(!logged(CheckStatus::Pass, 0));
        assert!(logged(CheckStatus::Warn, 5));
        assert!(!logged(CheckStatus::Warn, 10));
        assert!(logged(CheckStatus::Fail, 15));
        assert!(!logged(CheckStatus::Fail, 3_600));
        assert!(logged(CheckStatus::Fail, 3_615));
        assert!(logged(CheckStatus::Pass, 3_620));
        assert!(!logged(CheckStatus::Pass, 9_000));
    }

    #[test]
    fn check_that_is_no_longer_listed_passes_once() {
        let (mut reported, now) = (Reported::default(), SystemTime::UNIX_EPOCH);
        let passed = Check::pass("outboxes", "no finding");
        let warning = Check {
            outcome: CheckStatus::Warn,
            ..passed.clone()
        };
        assert_eq!(reported.news(vec![warning], now).len(), 1);
        assert_eq!(reported.news(Vec::new(), now), [passed]);
        assert_eq!(reported.news(Vec::new(), now), []);
    }
}
