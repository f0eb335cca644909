//! The thread that verifies this node's audit log while it runs, as `caxton audit verify` does.
//!
//! It reads the whole log again after its files have changed, and rests 200 times as long as that has kept the processor
//! busy. So an edit of a small log is found within seconds, and a large log costs half a percent of a core.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError, SyncSender, TryRecvError, sync_channel},
    },
    time::{Duration, SystemTime},
};

use caxton_audit::{SignedCheckpoint, Terms, VerifierKey, verify};
use caxton_environment::{Environment, jobs::Job};
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::watch;

/// The pause after a verification, as a multiple of its processor time, and its bounds.
const REST: u32 = 200;
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// Files that look unchanged are read again after this time: a failing disk does not change their dates.
const UNCHANGED_MAX: Duration = Duration::from_secs(600);

/// The result of reading the whole log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verification {
    /// When the reading began.
    pub at: SystemTime,
    /// The lines that are those which the node has signed.
    pub lines: u64,
    /// The first difference, or why the files cannot be read.
    pub finding: Option<String>,
}

pub(super) struct Verifier {
    pub(super) folder: PathBuf,
    pub(super) key: VerifierKey,
    pub(super) checkpoint: watch::Receiver<Arc<SignedCheckpoint>>,
    pub(super) environment: Arc<Environment>,
    pub(super) result: watch::Sender<Option<Verification>>,
}

impl Verifier {
    /// The thread ends when the returned sender is used or dropped. It only reads, so nothing waits for it.
    pub(super) fn start(self) -> io::Result<SyncSender<()>> {
        let (stop, stopped) = sync_channel(1);
        let job = self.environment.job("audit-verification");
        std::thread::Builder::new()
            .name("verification".to_owned())
            .spawn(move || {
                crate::upkeep::lower_priority();
                self.run(&job, &stopped);
            })?;
        Ok(stop)
    }

    fn run(&self, job: &Job, stopped: &Receiver<()>) {
        loop {
            let (files, begun, busy) = (states(&self.folder), Environment::instant(), busy_time());
            // Retention replaces files while they are read. Damage is still there the second time.
            let first = self.verify();
            let found = match first.finding {
                Some(_) => self.verify(),
                None => first,
            };
            if stopped.try_recv() != Err(TryRecvError::Empty) {
                return;
            }
            let size = self.checkpoint.borrow().checkpoint().size;
            let backlog = size.saturating_sub(found.lines);
            match &found.finding {
                None => drop(job.succeed(backlog)),
                Some(finding) if job.fail(finding, backlog) => {
                    tracing::error!(finding, "the audit log is not what this node has signed");
                }
                Some(_) => {}
            }
            let is_sound = found.finding.is_none();
            self.result.send_replace(Some(found));
            let pause = (busy_time().saturating_sub(busy) * REST).clamp(PAUSE_MIN, PAUSE_MAX);
            loop {
                if stopped.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
                let age = Environment::instant() - begun;
                if !is_sound || age >= UNCHANGED_MAX || states(&self.folder) != files {
                    break;
                }
            }
        }
    }

    fn verify(&self) -> Verification {
        let at = self.environment.now();
        // The head in memory shows files that were put back to an earlier state.
        let head = self.checkpoint.borrow().note();
        let terms = Terms {
            older: Some(head.as_bytes()),
            growing: true,
            ..Terms::new(&self.key)
        };
        let (lines, finding) = match verify(&self.folder, &terms) {
            Ok(report) => (
                report.lines,
                report.findings.first().map(ToString::to_string),
            ),
            Err(error) => (0, Some(format!("unreadable: {}", error.kind()))),
        };
        Verification { at, lines, finding }
    }
}

/// The identity, size and time of last change of each file. Unlike the time of modification, that one cannot be set.
fn states(folder: &Path) -> Vec<(u64, u64, i64, i64)> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let files = entries.filter_map(|entry| entry.metadata().ok());
    files
        .map(|file| (file.ino(), file.len(), file.ctime(), file.ctime_nsec()))
        .collect()
}

/// The processor time of this thread.
fn busy_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}
