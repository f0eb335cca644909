//! The runs of this node that have a reader, or an attempt that sends parts. Others use no memory here.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use caxton_capabilities::MessageId;
use tokio::sync::watch;

use super::core::Log;

pub(super) type SharedLog = Arc<Mutex<Log>>;
/// The log of the last attempt that has added parts, until the run ends.
type Latest = watch::Sender<Option<SharedLog>>;

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Each run has the number of its handles.
#[derive(Clone, Debug, Default)]
pub(crate) struct Streams(Arc<Mutex<HashMap<MessageId, (usize, Latest)>>>);

impl Streams {
    pub(super) fn join(&self, run: MessageId) -> StreamHandle {
        let mut all = lock(&self.0);
        let (handles, latest) = all.entry(run).or_default();
        *handles += 1;
        StreamHandle {
            streams: self.clone(),
            run,
            latest: latest.clone(),
        }
    }

    /// Wakes the readers of a run whose end is committed.
    pub(crate) fn ended(&self, run: MessageId) {
        if let Some((_, latest)) = lock(&self.0).get(&run) {
            latest.send_replace(None);
        }
    }
}

/// Keeps a run in [`Streams`].
#[derive(Debug)]
pub(super) struct StreamHandle {
    streams: Streams,
    run: MessageId,
    pub(super) latest: Latest,
}

impl Drop for StreamHandle {
    fn drop(&mut self) {
        let mut all = lock(&self.streams.0);
        match all.get_mut(&self.run) {
            Some((handles, _)) if *handles > 1 => *handles -= 1,
            _ => drop(all.remove(&self.run)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_is_known_until_its_last_handle_is_dropped() {
        let (streams, run) = (
            Streams::default(),
            MessageId::from_uuid(uuid::Uuid::from_u128(1)),
        );
        let (writer, reader) = (streams.join(run), streams.join(run));
        let changes = reader.latest.subscribe();
        drop(writer);
        streams.ended(run);
        assert!(changes.has_changed().unwrap());
        drop(reader);
        assert!(lock(&streams.0).is_empty());
    }
}
