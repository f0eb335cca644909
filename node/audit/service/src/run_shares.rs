//! Bounds the events of runs that wait for the disk. They report what is committed already, so their source cannot be slowed.
//!
//! A tenant may have as many events of one type as there is room left. So a busy one gets half of the room, and leaves the
//! rest to other tenants and to its own approvals.

use std::collections::BTreeMap;

use caxton_audit::{Event, EventType};

/// Half of the queue of messages. One tenant with 500 runs a second outlasts a flush of two seconds.
const EVENTS_MAX: usize = super::WAITING_MAX / 2;

#[derive(Debug, Default)]
pub(super) struct RunShares {
    waiting: BTreeMap<(EventType, String), usize>,
    total: usize,
}

/// `None` for the event of a message.
fn share_of(event: &Event) -> Option<(EventType, String)> {
    let tenant = event.context.tenant.as_ref()?;
    let is_of_run = matches!(
        event.event_type,
        EventType::RunEnded | EventType::ApprovalRequested | EventType::ApprovalExpired
    );
    is_of_run.then(|| (event.event_type, tenant.to_string()))
}

impl RunShares {
    pub(super) fn has_room(&self, event: &Event) -> bool {
        share_of(event).is_some_and(|share| {
            self.waiting.get(&share).copied().unwrap_or(0) + self.total < EVENTS_MAX
        })
    }

    pub(super) fn add(&mut self, event: &Event) {
        if let Some(share) = share_of(event) {
            *self.waiting.entry(share).or_default() += 1;
            self.total += 1;
        }
    }

    pub(super) fn remove(&mut self, event: &Event) {
        if let Some(share) = share_of(event)
            && let Some(count) = self.waiting.get_mut(&share)
        {
            *count -= 1;
            self.total -= 1;
            if *count == 0 {
                self.waiting.remove(&share);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use caxton_audit::{Text, Timestamp};

    use super::*;
    use crate::messages::MessageEvents;

    #[test]
    fn busy_tenant_leaves_room_for_others_and_for_its_approvals() {
        let data = tempfile::tempdir().unwrap();
        let queue = MessageEvents::new(data.path());
        let fill = |kind, tenant| {
            let mut event = Event::new(Timestamp::from_millis(0), kind, "", "", "");
            event.context.tenant = Some(Text::escape(tenant));
            (0..EVENTS_MAX)
                .filter(|_| queue.push_of_run(event.clone()).is_ok())
                .count()
        };
        assert_eq!(fill(EventType::RunEnded, "busy"), EVENTS_MAX / 2);
        assert_eq!(fill(EventType::ApprovalRequested, "busy"), EVENTS_MAX / 4);
        assert_eq!(fill(EventType::RunEnded, "other"), EVENTS_MAX / 8);
        queue.put_back(queue.take(usize::MAX));
        assert_eq!(fill(EventType::RunEnded, "busy"), 0, "after a failed write");
        queue.take(usize::MAX);
        assert_eq!(fill(EventType::RunEnded, "busy"), EVENTS_MAX / 2);
    }
}
