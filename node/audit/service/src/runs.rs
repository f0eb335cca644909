//! Records requested and expired approvals, and the ends of runs. No event has the content of a call.
//!
//! All have the result `success`, because the log would only count repeated failures, and each event is needed: for a receipt,
//! or for the webhook.

use std::sync::Arc;

use caxton_actors::runs::{Approval, ApprovalState, RunDetails, RunObserver, RunRecord};
use caxton_audit::{Event, EventType, Text, receipt::Recorded};
use caxton_capabilities::{Address, Digest, TraceId};

use super::{Audit, receipt::statement};

/// A digest and the start of a target. With it, the longest line fits into the queue of messages.
const REASON_BYTES_MAX: usize = 256;

/// The audit log as the observer of runs.
#[derive(Debug)]
pub struct RunEvents(pub Arc<Audit>);

impl RunObserver for RunEvents {
    fn approval_changed(&self, approval: &Approval) {
        let (kind, action) = match approval.state {
            ApprovalState::Pending => (EventType::ApprovalRequested, "approval.request"),
            ApprovalState::Expired => (EventType::ApprovalExpired, "approval.expire"),
            // The request of an operator records their decision.
            ApprovalState::Approved | ApprovalState::Refused | ApprovalState::Withdrawn => return,
        };
        let event = self
            .0
            .event(kind, action, &format!("approval:{}", approval.id()));
        let reason = format!("{} {}", approval.call.digest, approval.call.target);
        self.0
            .append_of_run(of_agent(event, &approval.agent, approval.trace, &reason));
    }

    fn run_ended(&self, record: &RunRecord, details: &RunDetails) {
        if !details.steps.is_empty() {
            let digest = Digest::of(statement(record, details).as_bytes());
            self.0
                .append_of_run(end_event(&self.0, record, digest, Recorded::AtEnd));
        }
    }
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
