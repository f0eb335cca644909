//! Clients of the API that receive a stream of messages: the publications on a topic, or the parts of a reply.
//!
//! A sender never waits for a listener. One that falls too far behind loses its place, and learns of it.

use std::{
    collections::{HashMap, VecDeque},
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock},
};

use caxton_capabilities::{MessageId, TenantId, Topic};
use tokio::sync::Notify;

use crate::envelope::Envelope;

/// Messages that may wait for one listener.
const MESSAGES_MAX: usize = 1_024;
/// No message is added to so many bytes: × 64 streams = 256 MiB, and one message more for each.
const BYTES_MAX: usize = 4 << 20;

/// What a listener receives.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Channel {
    /// The publications that are made on this node.
    Topic(TenantId, Topic),
    /// The parts of the reply to a request that waits on this node.
    Parts(MessageId),
}

/// The listener has fallen behind, and receives nothing more.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{lost} messages were lost, because the client reads too slowly")]
pub struct Lagged {
    /// Messages that it has missed so far.
    pub lost: u64,
}

#[derive(Default)]
struct Queue {
    messages: VecDeque<Arc<Envelope>>,
    bytes: usize,
    lost: u64,
}

#[derive(Default)]
struct Inbox {
    queue: Mutex<Queue>,
    changed: Notify,
}

impl Inbox {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The listeners of a node. Their number is bounded by that of the API's streams.
#[derive(Clone, Default)]
pub(super) struct Listeners(Arc<RwLock<HashMap<Channel, Vec<Arc<Inbox>>>>>);

impl Listeners {
    pub(super) fn add(&self, channel: Channel) -> Listener {
        let inbox = Arc::<Inbox>::default();
        let mut all = self.0.write().unwrap_or_else(PoisonError::into_inner);
        all.entry(channel.clone())
            .or_default()
            .push(Arc::clone(&inbox));
        let all = self.clone();
        Listener {
            all,
            channel,
            inbox,
        }
    }

    pub(super) fn send(&self, channel: &Channel, message: &Arc<Envelope>) {
        let all = self.0.read().unwrap_or_else(PoisonError::into_inner);
        for inbox in all.get(channel).into_iter().flatten() {
            let mut queue = inbox.queue();
            if queue.lost > 0 || queue.messages.len() >= MESSAGES_MAX || queue.bytes >= BYTES_MAX {
                queue.lost += 1;
            } else {
                queue.bytes += message.content.len();
                queue.messages.push_back(Arc::clone(message));
            }
            inbox.changed.notify_one();
        }
    }
}

/// Receives the messages of a channel until it is dropped.
pub struct Listener {
    all: Listeners,
    channel: Channel,
    inbox: Arc<Inbox>,
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Listener").field(&self.channel).finish()
    }
}

impl Listener {
    /// As [`Self::recv`]; `None` if that would wait.
    pub fn try_recv(&mut self) -> Option<Result<Arc<Envelope>, Lagged>> {
        let mut queue = self.inbox.queue();
        let Some(message) = queue.messages.pop_front() else {
            return (queue.lost > 0).then_some(Err(Lagged { lost: queue.lost }));
        };
        queue.bytes -= message.content.len();
        Some(Ok(message))
    }

    /// The next message.
    ///
    /// # Errors
    /// The next message was lost.
    ///
    /// # Cancel safety
    /// Safe: no message is lost.
    pub async fn recv(&mut self) -> Result<Arc<Envelope>, Lagged> {
        loop {
            if let Some(next) = self.try_recv() {
                return next;
            }
            self.inbox.changed.notified().await;
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let mut all = self.all.0.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(inboxes) = all.get_mut(&self.channel) {
            inboxes.retain(|inbox| !Arc::ptr_eq(inbox, &self.inbox));
            if inboxes.is_empty() {
                all.remove(&self.channel);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::testing::envelope;

    #[test]
    fn listener_that_never_reads_is_bounded_and_delays_no_other() {
        for (bytes, kept) in [(1, MESSAGES_MAX), (1 << 20, 4)] {
            let message = Arc::new(Envelope {
                content: vec![0; bytes].into(),
                ..envelope(Uuid::from_u128(1), "acme/one", "node")
            });
            let (all, channel) = (Listeners::default(), Channel::Parts(message.id));
            let (mut slow, mut fast) = (all.add(channel.clone()), all.add(channel.clone()));
            for _ in 0..2_000 {
                all.send(&channel, &message);
                assert!(matches!(fast.try_recv(), Some(Ok(_))));
            }
            let received = std::iter::from_fn(|| slow.try_recv()?.ok()).count();
            assert_eq!(received, kept);
            // It has room again, but would have a gap.
            all.send(&channel, &message);
            let lost = 2_001 - kept as u64;
            assert_eq!(slow.try_recv(), Some(Err(Lagged { lost })));
            drop((slow, fast));
            assert!(all.0.read().unwrap().is_empty());
        }
    }
}
