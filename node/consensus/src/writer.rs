//! The order in which changes of a group's log reach the disk.
//!
//! One commit is under way at a time, with all that waits. So nothing is written behind a failed write: an entry without
//! its predecessor would be a hole in the log.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use caxton_store::{
    blocking::spawn_blocking,
    log::{GroupId, Log, LogError, Record},
};
use tokio::sync::mpsc;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::ports::Journal;

/// Changes that may wait for the disk. The engine bounds the bytes: it proposes no more before these are flushed.
const WAITING_MAX: usize = 1_024;

/// Files of the log that may contain entries of this group. Each remains as a whole, also what other groups wrote to it, and is
/// read at each start. So a snapshot replaces the entries sooner if they are few, but far apart.
const FILES_MAX: usize = 2;

/// Called after the flush.
pub(crate) type Flushed = Box<dyn FnOnce(io::Result<()>) + Send>;

pub(crate) struct Change {
    records: Vec<Record>,
    flushed: Flushed,
}

/// Writes changes in the order in which they are handed in. Cheap to clone.
#[derive(Clone)]
pub(crate) enum Writer {
    /// Through a task of its own.
    Queued(mpsc::Sender<Change>),
    /// Without waiting for earlier changes, so that many groups share a flush. The log refuses an entry behind a failed one.
    Direct(Arc<dyn Journal>),
}

impl Writer {
    /// Starts the task that writes, until `stop` is cancelled. Changes that are waiting then fail. `is_scattered`
    /// receives whether the entries are in too many files.
    pub(crate) fn start(
        log: Log,
        is_scattered: Arc<AtomicBool>,
        tasks: &TaskTracker,
        stop: CancellationToken,
    ) -> Self {
        let (changes, waiting) = mpsc::channel(WAITING_MAX);
        tasks.spawn(write_all(log, is_scattered, waiting, stop));
        Self::Queued(changes)
    }

    /// Writes a change. `flushed` is called once it is on the disk, or cannot be.
    pub(crate) async fn submit(&self, records: Vec<Record>, flushed: Flushed) {
        let changes = match self {
            Self::Queued(changes) => changes,
            Self::Direct(journal) => {
                let done =
                    move |result: Result<(), LogError>| flushed(result.map_err(io::Error::other));
                return journal.submit(records, Box::new(done));
            }
        };
        if let Err(refused) = changes.send(Change { records, flushed }).await {
            (refused.0.flushed)(Err(stopped()));
        }
    }

    /// Writes a change and returns once it is on the disk.
    pub(crate) async fn commit(&self, records: Vec<Record>) -> io::Result<()> {
        let (sender, result) = tokio::sync::oneshot::channel();
        let flushed = Box::new(move |result| {
            let _gone = sender.send(result);
        });
        self.submit(records, flushed).await;
        result.await.map_err(io::Error::other)?
    }
}

fn stopped() -> io::Error {
    io::Error::other("the log of this group is closed after a failed write")
}

async fn write_all(
    log: Log,
    is_scattered: Arc<AtomicBool>,
    mut waiting: mpsc::Receiver<Change>,
    stop: CancellationToken,
) {
    while let Some(Some(first)) = stop.run_until_cancelled(waiting.recv()).await {
        let mut records = first.records;
        let mut flushed = vec![first.flushed];
        while flushed.len() < WAITING_MAX
            && let Ok(next) = waiting.try_recv()
        {
            records.extend(next.records);
            flushed.push(next.flushed);
        }
        // Not `Log::submit`: a paused clock waits for blocking tasks of the runtime, but for no other thread.
        let log = log.clone();
        let written = spawn_blocking(move || {
            log.commit(records)?;
            Ok::<_, LogError>(log.files_of(GroupId::CONTROL))
        });
        let error = match written.await {
            Ok(Ok(files)) => {
                is_scattered.store(files > FILES_MAX, Ordering::Relaxed);
                None
            }
            Ok(Err(error)) => Some(error.to_string()),
            Err(error) => Some(error.to_string()),
        };
        for flushed in flushed {
            flushed(
                error
                    .clone()
                    .map_or(Ok(()), |error| Err(io::Error::other(error))),
            );
        }
        if error.is_some() {
            break; // INVARIANT: nothing is written behind a failed write.
        }
    }
    waiting.close();
    while let Some(change) = waiting.recv().await {
        (change.flushed)(Err(stopped()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64) -> Vec<Record> {
        vec![Record::Entry {
            group: GroupId::CONTROL,
            index,
            bytes: vec![1],
        }]
    }

    #[tokio::test]
    async fn nothing_is_written_behind_a_failed_write() {
        let folder = tempfile::tempdir().unwrap();
        let log = Log::open(folder.path()).unwrap();
        let tasks = TaskTracker::new();
        let writer = Writer::start(
            log.clone(),
            Arc::default(),
            &tasks,
            CancellationToken::new(),
        );
        writer.commit(entry(1)).await.unwrap();
        // The log refuses a gap, and would accept the next entry.
        assert!(writer.commit(entry(3)).await.is_err());
        assert!(writer.commit(entry(2)).await.is_err());
        let found = log.group(GroupId::CONTROL, 0).unwrap();
        assert_eq!(found.entries.into_keys().collect::<Vec<_>>(), [1]);
    }
}
