//! Delivers the alerts and requested approvals in the audit log to a webhook: in order, at least once, as CloudEvents 1.0 in JSON.

use std::{sync::Arc, time::Duration};

use caxton_audit::{Event, EventType, Record, Text};
use caxton_audit_service::follower::Follower;
use caxton_config::Secret;
use caxton_egress::{Client, Destination, webhook::signature_headers};
use caxton_environment::Environment;
use http::{HeaderMap, HeaderValue, Method, header};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::{Alerts, event_of, position::Position, shape};

const TIMEOUT: Duration = Duration::from_secs(15);
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// The pauses after a failure: the first, and the longest.
const PAUSE_FIRST: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Webhook {
    pub(super) to: Destination,
    pub(super) secret: Option<Secret>,
    pub(super) client: Client,
    /// The SPIFFE id of the node.
    pub(super) source: String,
    pub(super) environment: Arc<Environment>,
    pub(super) alerts: Arc<Alerts>,
}

impl Webhook {
    pub(super) async fn run(
        self: Arc<Self>,
        kind: EventType,
        mut position: Position,
        mut follower: Follower,
    ) {
        position.advance(follower.position()).await;
        while let Some(records) = follower.next().await {
            for record in &records {
                if let Some(event) = event_of(record).filter(|event| event.event_type == kind) {
                    self.deliver(record, &event).await;
                    position.save(record.sequence + 1).await;
                }
            }
            position.advance(follower.position()).await;
        }
    }

    /// Returns when the receiver has accepted the event.
    async fn deliver(&self, record: &Record, event: &Event) {
        let (kind, data) = if event.event_type == EventType::ApprovalRequested {
            ("caxton.approval.requested".to_owned(), approval(event))
        } else {
            (
                format!("caxton.alert.{}", event.action),
                json!(shape(event)),
            )
        };
        // The hash of its line is unique in all logs, and the same in each attempt.
        let id = record.line.leaf().to_string();
        let body = json!({
            "specversion": "1.0",
            "id": id,
            "source": self.source,
            "type": kind,
            "time": event.timestamp,
            "subject": event.actor,
            "datacontenttype": "application/json",
            "sequence": record.sequence.to_string(),
            "data": data,
        });
        let (body, mut pause) = (body.to_string().into_bytes(), PAUSE_FIRST);
        while let Err(error) = self.post(&id, &body).await {
            if pause == PAUSE_FIRST {
                tracing::warn!(
                    error,
                    kind,
                    "an alert cannot be delivered to `alerts.webhook_url`, and is retried"
                );
            }
            self.alerts.note_delivery(Some(error));
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
        self.alerts.note_delivery(None);
    }

    async fn post(&self, id: &str, body: &[u8]) -> Result<(), String> {
        let mut headers = HeaderMap::new();
        headers.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/cloudevents+json"),
        );
        if let Some(secret) = &self.secret {
            for (name, value) in
                signature_headers(secret.expose().as_bytes(), id, body, self.environment.now())
            {
                headers.insert(
                    name,
                    HeaderValue::try_from(value).map_err(|error| error.to_string())?,
                );
            }
        }
        let sending = self.client.exchange(
            Method::POST,
            &self.to,
            headers,
            body.to_vec(),
            RESPONSE_BYTES_MAX,
        );
        match timeout(TIMEOUT, sending).await {
            Ok(Ok((status, _))) if status.is_success() => Ok(()),
            Ok(Ok((status, _))) => Err(format!("the receiver responded with {status}")),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_elapsed) => Err("the receiver did not respond in time".to_owned()),
        }
    }
}

fn approval(event: &Event) -> Value {
    let reason = event.outcome.reason.as_ref().map_or("", Text::as_str);
    let (digest, target) = reason.split_once(' ').unwrap_or_default();
    json!({
        "approval": event.resource.as_str().strip_prefix("approval:"),
        "agent": event.actor,
        "target": target,
        "digest": digest,
    })
}
