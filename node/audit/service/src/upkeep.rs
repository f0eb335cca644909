//! The thread that compresses and erases the closed segments of the audit log. No request waits for it: the writer only
//! records its events.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc::{Receiver, SyncSender, TryRecvError, sync_channel},
    },
    thread::JoinHandle,
};

use caxton_audit::{ExpireError, Log, Request, Timestamp, Upkeep};

use super::{LogCommand, holds::Holds};

/// A request to the writer, and the place for its result.
pub(super) type Asked = (Request, SyncSender<Result<u64, ExpireError>>);

#[derive(Debug)]
pub(super) enum Job {
    /// Compresses the segments before this line.
    Compress(u64),
    Expire(Timestamp),
}

/// The writer's end of that thread.
pub(super) struct UpkeepThread {
    jobs: SyncSender<Job>,
    requests: Receiver<Asked>,
    is_stopped: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl UpkeepThread {
    pub(super) fn start(
        log: &Log,
        node: &str,
        holds: Arc<Holds>,
        writer: SyncSender<LogCommand>,
    ) -> io::Result<Self> {
        let ((jobs, waiting), (asking, requests)) = (sync_channel(1), sync_channel(1));
        let is_stopped = Arc::<AtomicBool>::default();
        let (mut upkeep, node) = (log.upkeep(Arc::clone(&is_stopped)), node.to_owned());
        let mut serve = move |request| {
            let (answer, answered) = sync_channel(1);
            asking
                .send((request, answer))
                .map_err(|_closed| ExpireError::Stopped)?;
            let _awake = writer.try_send(LogCommand::Wake);
            answered.recv().unwrap_or(Err(ExpireError::Stopped))
        };
        let thread = std::thread::Builder::new()
            .name("retention".to_owned())
            .spawn(move || {
                lower_priority();
                for job in waiting {
                    perform(&mut upkeep, &job, &node, holds.first(), &mut serve);
                }
            })?;
        Ok(Self {
            jobs,
            requests,
            is_stopped,
            thread,
        })
    }

    /// Returns `false` if another job waits already.
    pub(super) fn begin(&self, job: Job) -> bool {
        self.jobs.try_send(job).is_ok()
    }

    pub(super) fn request(&self) -> Result<Asked, TryRecvError> {
        self.requests.try_recv()
    }

    pub(super) fn stop(self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        drop((self.jobs, self.requests));
        let _panic_is_logged = self.thread.join();
    }
}

/// Lets requests go before this thread.
pub(super) fn lower_priority() {
    let _as_it_is = rustix::process::setpriority_process(Some(rustix::thread::gettid()), 10);
}

fn perform(upkeep: &mut Upkeep, job: &Job, node: &str, held: u64, serve: caxton_audit::Serve<'_>) {
    let done = match job {
        Job::Compress(open) => upkeep.compress(*open),
        Job::Expire(now) => upkeep.expire(*now, node, held, serve).map(|done| {
            let (lines, deleted) = (done.lines, done.deleted);
            tracing::info!(lines, deleted, "old text was erased from the audit log");
        }),
    };
    match done {
        Ok(()) | Err(ExpireError::Stopped) => {}
        Err(error) => {
            let source = std::error::Error::source(&error).map(ToString::to_string);
            tracing::error!(%error, source, "old segments of the audit log stay as they are");
        }
    }
}
