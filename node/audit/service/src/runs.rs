//! Records requested and expired approvals, and the ends of runs. No event has the content of a call.
//!
//! All have the result `success`, because the log would only count repeated failures, and each event is needed: for a receipt,
//! or for the webhook.

use std::{collections::BTreeSet, pin::Pin, sync::Arc, time::Duration};

use caxton_actors::{
    gateway::Gateway,
    runs::{Approval, ApprovalState, RunDetails, RunObserver, RunRecord},
};
use caxton_audit::{
    Event, EventType, Text,
    receipt::{Recorded, retain_missing},
};
use caxton_capabilities::{Address, Digest, TraceId};
use tokio_util::sync::CancellationToken;

use super::{Audit, receipt::statement};

/// A digest and the start of a target. With it, the longest line fits into the queue of messages.
const REASON_BYTES_MAX: usize = 256;
/// How often the ledgers are searched for events that are not in the log yet: one read of an index in each.
const LOOK_EVERY: Duration = Duration::from_secs(2);

type IsRecorded = Pin<Box<dyn Future<Output = bool> + Send>>;

/// The audit log as the observer of runs.
#[derive(Debug)]
pub struct RunEvents(pub Arc<Audit>);

impl RunObserver for RunEvents {
    fn approval_event(&self, approval: &Approval) -> Option<String> {
        let (kind, action) = match approval.state {
            ApprovalState::Pending => (EventType::ApprovalRequested, "approval.request"),
            ApprovalState::Expired => (EventType::ApprovalExpired, "approval.expire"),
            // The request of an operator records their decision.
            ApprovalState::Approved | ApprovalState::Refused | ApprovalState::Withdrawn => {
                return None;
            }
        };
        let event = self
            .0
            .event(kind, action, &format!("approval:{}", approval.id()));
        let reason = format!("{} {}", approval.call.digest, approval.call.target);
        Some(of_agent(event, &approval.agent, approval.trace, &reason).to_line())
    }

    fn end_event(&self, record: &RunRecord, details: &RunDetails) -> Option<String> {
        (!details.steps.is_empty()).then(|| {
            let digest = Digest::of(statement(record, details).as_bytes());
            end_event(&self.0, record, digest, Recorded::AtEnd).to_line()
        })
    }

    fn record(&self, line: &str) -> IsRecorded {
        let queued = event_of(line).map(|event| self.0.enqueue(event));
        Box::pin(async move {
            match queued {
                Some(Ok(is_done)) => is_done.await == Ok(Ok(())),
                Some(Err(_)) => false,
                None => true,
            }
        })
    }

    fn record_missing(&self, lines: Vec<String>) -> IsRecorded {
        let (events, audit) = (Self(Arc::clone(&self.0)), Arc::clone(&self.0));
        let search = move || {
            let mut lines = BTreeSet::from_iter(lines);
            let size = audit.checkpoint().checkpoint().size;
            retain_missing(audit.folder(), size, &mut lines).map(|()| lines)
        };
        Box::pin(async move {
            if !events.0.is_writable() {
                return false;
            }
            let Ok(Ok(missing)) = tokio::task::spawn_blocking(search).await else {
                return false;
            };
            // All are queued first, so that they share their flushes. A line begins with its time, so they are in order.
            let queued = Vec::from_iter(missing.iter().map(|line| events.record(line)));
            let mut is_complete = true;
            for is_recorded in queued {
                is_complete &= is_recorded.await;
            }
            is_complete
        })
    }

    fn append(&self, line: &str) {
        if let Some(event) = event_of(line) {
            self.0.append(event);
        }
    }
}

/// SECURITY: a line can come from a restored backup, which must not write events of other types.
fn event_of(line: &str) -> Option<Event> {
    let event = Event::from_line(line.as_bytes()).ok().filter(|event| {
        matches!(
            event.event_type,
            EventType::RunEnded | EventType::ApprovalRequested | EventType::ApprovalExpired
        )
    });
    if event.is_none() {
        tracing::warn!("a stored audit event of a run is damaged, and is skipped");
    }
    event
}

/// Writes the events that were committed with runs and have not reached the log, until the node stops.
pub async fn record_left_events(audit: Arc<Audit>, gateway: Gateway, stop: CancellationToken) {
    let mut tick = tokio::time::interval(LOOK_EVERY);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let record = async {
        loop {
            tick.tick().await;
            gateway.audit_left_events(audit.started_ms).await;
        }
    };
    stop.run_until_cancelled(record).await;
}

/// The event with the hash of a run's statement.
pub fn end_event(
    audit: &Audit,
    record: &RunRecord,
    statement: Digest,
    recorded: Recorded,
) -> Event {
    let event = audit.event(
        EventType::RunEnded,
        recorded.as_str(),
        &format!("run:{}", record.id),
    );
    of_agent(
        event,
        &record.receiver,
        record.trace,
        &statement.to_string(),
    )
}

fn of_agent(mut event: Event, agent: &Address, trace: TraceId, reason: &str) -> Event {
    event.actor = Text::escape(&agent.to_string());
    event.outcome.reason = Text::try_new(Text::<REASON_BYTES_MAX>::escape(reason).as_str()).ok();
    event.context.tenant = Some(Text::escape(agent.tenant.as_str()));
    event.context.trace_id = Some(Text::escape(&trace.to_string()));
    event
}

#[cfg(test)]
mod tests {
    use caxton_audit::Timestamp;

    use super::*;
    use crate::messages::EVENT_BYTES_MAX;

    #[test]
    fn longest_event_fits_into_the_queue() {
        let (quotes, name) = ("\"".repeat(1_000), "n".repeat(63));
        let resource = format!("approval:{name}.{}", u32::MAX);
        let event = Event::new(
            Timestamp::from_millis(0),
            EventType::ApprovalRequested,
            "",
            "approval.request",
            &resource,
        );
        let agent = format!("{name}/{name}").parse().unwrap();
        let mut event = of_agent(event, &agent, "1".repeat(32).parse().unwrap(), &quotes);
        (event.actor, event.context.node) = (Text::escape(&quotes), Some(Text::escape(&name)));
        assert!(event.outcome.reason.is_some() && event.to_line().len() < EVENT_BYTES_MAX);
    }
}
