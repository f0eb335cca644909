//! Applies the security rules to new events of this node's audit log, and records their alerts in the same log.
//!
//! So an alert is signed, exported and searched like any event, and the log is the queue of the webhook.

mod position;
mod rules;
mod webhook;

use std::{
    collections::{BTreeMap, VecDeque},
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use caxton_api::types::Alert;
use caxton_audit::{Event, EventType, Line, Record, Severity};
use caxton_audit_service::{Audit, follower::Follower};
use caxton_config::Secret;
use caxton_egress::{Client, Destination};
use caxton_environment::Environment;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::{position::Position, rules::Rules, webhook::Webhook};

/// The file of the data folder with the next line for the rules.
const CHECKED: &str = "audit.alerted";
/// The same for each type of event that the webhook receives.
///
/// SECURITY: approvals have their own position, so that thousands of them do not delay an alert.
const DELIVERED: [(EventType, &str); 2] = [
    (EventType::AlertRaised, "audit.alerted.webhook"),
    (EventType::ApprovalRequested, "audit.alerted.approvals"),
];
/// Alerts in memory.
const RECENT_MAX: usize = 100;
/// The pause while the audit log cannot be written.
const RETRY: Duration = Duration::from_secs(5);
/// Nearly all lines of a busy node. Its text cannot occur inside a value, whose quotes are escaped.
const ALLOWED: &[u8] = br#""event_type":"authorization.allow""#;

/// The parts of a node that alerts need.
#[derive(Debug)]
pub struct AlertParts<'a> {
    /// The settings.
    pub config: &'a caxton_config::Alerts,
    /// The receiver of the webhook.
    pub to: Option<Destination>,
    /// The secret that signs its requests.
    pub secret: Option<Secret>,
    /// The client for it.
    pub client: &'a Client,
    /// The SPIFFE id of the node.
    pub source: &'a str,
    /// The data folder.
    pub data: &'a Path,
    /// The audit log.
    pub audit: &'a Arc<Audit>,
    /// The clock.
    pub environment: &'a Arc<Environment>,
    /// The owner of the tasks.
    pub tasks: &'a TaskTracker,
    /// Ends them.
    pub stop: &'a CancellationToken,
}

#[derive(Debug, Default)]
struct Raised {
    recent: VecDeque<Alert>,
    counts: BTreeMap<String, u64>,
    last_s: BTreeMap<String, i64>,
    webhook_failures: u64,
    webhook_error: Option<String>,
}

/// The alerts of this node since its start.
#[derive(Debug, Default)]
pub struct Alerts {
    raised: Mutex<Raised>,
}

impl Alerts {
    /// Starts the rules and the webhook, each where it has stopped.
    #[must_use]
    pub fn start(parts: AlertParts<'_>) -> Arc<Self> {
        let alerts = Arc::new(Self::default());
        if !parts.config.enabled {
            return alerts;
        }
        let window_ms = u64::try_from(parts.config.window.as_millis()).unwrap_or(u64::MAX);
        let rules = Rules::new(parts.config.denials, window_ms);
        if let Some(to) = parts.to {
            let webhook = Arc::new(Webhook {
                to,
                secret: parts.secret,
                client: parts.client.clone(),
                source: parts.source.to_owned(),
                environment: Arc::clone(parts.environment),
                alerts: Arc::clone(&alerts),
            });
            for (kind, file) in DELIVERED {
                let (position, follower) = Position::open(parts.data.join(file), parts.audit);
                let delivering = Arc::clone(&webhook).run(kind, position, follower);
                parts
                    .tasks
                    .spawn(parts.stop.clone().run_until_cancelled_owned(delivering));
            }
        }
        let (position, follower) = Position::open(parts.data.join(CHECKED), parts.audit);
        let raising = Arc::clone(&alerts).raise(rules, Arc::clone(parts.audit), position, follower);
        parts
            .tasks
            .spawn(parts.stop.clone().run_until_cancelled_owned(raising));
        alerts
    }

    async fn raise(
        self: Arc<Self>,
        mut rules: Rules,
        audit: Arc<Audit>,
        mut position: Position,
        mut follower: Follower,
    ) {
        position.advance(follower.position()).await;
        while let Some(records) = follower.next().await {
            let alerts = Vec::from_iter(
                records
                    .iter()
                    .filter_map(|record| rules.apply(&event_of(record)?)),
            );
            for alert in &alerts {
                let timestamp = audit.event(EventType::AlertRaised, "", "").timestamp;
                let alert = Event {
                    timestamp,
                    ..alert.clone()
                };
                while audit.record(alert.clone()).await.is_err() {
                    tokio::time::sleep(RETRY).await;
                }
                self.remember(shape(&alert));
            }
            if alerts.is_empty() {
                position.advance(follower.position()).await;
            } else {
                position.save(follower.position()).await;
            }
        }
    }

    fn remember(&self, alert: Alert) {
        let Alert {
            rule,
            severity,
            text,
            ..
        } = &alert;
        tracing::info!(rule, severity, text, "security alert");
        let mut raised = self.locked();
        *raised.counts.entry(rule.clone()).or_default() += 1;
        if let Ok(at) = alert.at.parse::<jiff::Timestamp>() {
            raised.last_s.insert(rule.clone(), at.as_second());
        }
        if raised.recent.len() == RECENT_MAX {
            // Routine changes must not displace an attack.
            let oldest = raised.recent.iter().position(|one| one.severity == "low");
            raised.recent.remove(oldest.unwrap_or(0));
        }
        raised.recent.push_back(alert);
    }

    fn locked(&self) -> MutexGuard<'_, Raised> {
        self.raised.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The last alerts, oldest first.
    #[must_use]
    pub fn recent(&self) -> Vec<Alert> {
        self.locked().recent.iter().cloned().collect()
    }

    /// The number of alerts of each rule, also if it is zero: a series must exist before it can increase.
    #[must_use]
    pub fn counts(&self) -> Vec<(&'static str, u64)> {
        let raised = self.locked();
        rules::NAMES
            .map(|rule| (rule, raised.counts.get(rule).copied().unwrap_or(0)))
            .into()
    }

    /// The time of the last alert of each rule, in seconds since the epoch; 0 without one.
    #[must_use]
    pub fn last_times(&self) -> Vec<(&'static str, i64)> {
        let raised = self.locked();
        let last = |rule| raised.last_s.get(rule).copied().unwrap_or(0);
        rules::NAMES.map(|rule| (rule, last(rule))).into()
    }

    /// Failed requests to the webhook.
    #[must_use]
    pub fn webhook_failures(&self) -> u64 {
        self.locked().webhook_failures
    }

    /// The cause of the last failure, while an alert waits for the webhook.
    #[must_use]
    pub fn webhook_error(&self) -> Option<String> {
        self.locked().webhook_error.clone()
    }

    fn note_delivery(&self, error: Option<String>) {
        let mut raised = self.locked();
        raised.webhook_failures += u64::from(error.is_some());
        raised.webhook_error = error;
    }
}

/// The event of a line, unless it is a permitted request.
fn event_of(record: &Record) -> Option<Event> {
    let Line::Text(line) = &record.line else {
        return None;
    };
    let is_allowed = line
        .windows(ALLOWED.len())
        .take(64)
        .any(|part| part == ALLOWED);
    if is_allowed {
        None
    } else {
        Event::from_line(line).ok()
    }
}

fn shape(event: &Event) -> Alert {
    let severity = match event.severity {
        Severity::Info | Severity::Low => "low",
        Severity::Medium => "medium",
        Severity::High | Severity::Critical => "high",
    };
    Alert {
        at: event.timestamp.to_string(),
        node: event
            .context
            .node
            .as_ref()
            .map(|node| node.as_str().to_owned())
            .unwrap_or_default(),
        rule: event.action.as_str().to_owned(),
        severity: severity.to_owned(),
        actor: event.actor.as_str().to_owned(),
        resource: event.resource.as_str().to_owned(),
        text: event
            .outcome
            .reason
            .as_ref()
            .map(|text| text.as_str().to_owned())
            .unwrap_or_default(),
        address: event
            .context
            .address
            .as_ref()
            .map(|address| address.as_str().to_owned()),
    }
}
