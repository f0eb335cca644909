//! The thread that writes hops and log lines ten times per second, their loading at the start, and their erasure.

use std::{
    collections::HashSet,
    fmt, fs, io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use caxton_actors::envelope::Hop;
use caxton_capabilities::AgentId;

use super::{
    Erased,
    queue::Queue,
    record::{Row, write},
    rows::LineRow,
    segments::{self, Segments},
    shares::ShareOf,
};
use crate::history::{
    logs::Logs,
    traces::{Cursor, TraceRing},
};

/// The time between two writes, which `kill -9` may lose. Sending messages never wakes this thread.
const WRITE_EVERY: Duration = Duration::from_millis(100);
/// Hops of one tenant copied at once from each of the ring's sixteen parts: 80,000 per second, about 16 MB of disk and a few
/// percent of a CPU core. Recording in that part waits meanwhile, for about 20 µs.
const PART_HOPS_MAX: usize = 512;
/// The folder for the files, in the data folder.
const FOLDER: &str = "history";

/// Disk space for each kind of record; with 0 nothing is written.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// For hops of messages.
    pub hop_bytes_max: u64,
    /// For lines of agents' logs.
    pub log_bytes_max: u64,
    /// Hops that are loaded, which is the size of the ring.
    pub hops_max: usize,
}

/// The history cannot be opened. Its files are unchanged.
#[derive(Debug, thiserror::Error)]
#[error("cannot access the folder of traces and logs `{path}`")]
pub struct OpenHistoryError {
    path: PathBuf,
    source: io::Error,
}

/// A history that is being written.
pub struct History {
    queue: Arc<Queue>,
    writer: Arc<Mutex<Writer>>,
    thread: Mutex<Option<(SyncSender<()>, JoinHandle<()>)>>,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("History").finish_non_exhaustive()
    }
}

impl History {
    /// Loads the history in `folder` into `ring` and, for existing `agents`, into `logs`. Then writes new hops of
    /// `ring` and new lines of `queue`. Blocks while it loads.
    ///
    /// # Errors
    /// The folder or its files cannot be accessed, or the thread cannot be started.
    pub fn open(
        folder: &Path,
        bounds: Bounds,
        queue: &Arc<Queue>,
        ring: &Arc<TraceRing>,
        logs: &Logs,
        agents: &HashSet<AgentId>,
    ) -> Result<Self, OpenHistoryError> {
        let path = folder.join(FOLDER);
        let wrong = |source| {
            let path = path.clone();
            OpenHistoryError { path, source }
        };
        let mut made = fs::DirBuilder::new();
        made.recursive(true).mode(0o700);
        made.create(&path).map_err(wrong)?;
        let hops = Segments::open(&path, "hops", bounds.hop_bytes_max).map_err(wrong)?;
        let lines = Segments::open(&path, "logs", bounds.log_bytes_max).map_err(wrong)?;
        for (tenant, files) in hops.files() {
            for hop in read_hops(&files, bounds.hops_max).map_err(wrong)? {
                ring.restore(tenant.clone(), hop);
            }
        }
        // The share without a tenant is the first, and has the oldest lines.
        for (tenant, files) in lines.files() {
            for path in files {
                let rows = read::<LineRow>(&path).map_err(wrong)?;
                for row in rows.into_iter().filter(|row| agents.contains(&row.agent)) {
                    let (agent, line) = row.line();
                    logs.restore(tenant.clone(), agent, line);
                }
            }
        }
        let (stop, stopped) = sync_channel(1);
        let mut read = Cursor::default();
        let _restored = ring.since(&mut read, 0);
        let writer = Arc::new(Mutex::new(Writer {
            ring: Arc::clone(ring),
            read,
            queue: Arc::clone(queue),
            hops,
            lines,
            failed: false,
        }));
        let shared = Arc::clone(&writer);
        let thread = thread::Builder::new()
            .name("caxton-history".into())
            .spawn(move || run(&shared, &stopped))
            .map_err(wrong)?;
        queue.open();
        Ok(Self {
            queue: Arc::clone(queue),
            writer,
            thread: Mutex::new(Some((stop, thread))),
        })
    }

    /// Erases records in the files, and in the lines that wait for them. The ring must have been erased before. Blocks while it reads
    /// all files of traces, and nothing is written meanwhile.
    ///
    /// # Errors
    /// A file can be neither replaced nor deleted. Others may have been erased.
    pub fn apply(&self, erased: &Erased) -> io::Result<()> {
        let mut writer = locked(&self.writer);
        writer.write();
        // A message from another tenant is in the share of that one.
        for (tenant, _) in writer.hops.files() {
            let mut messages = erased.messages(tenant.as_ref());
            writer.hops.rewrite(&tenant, |hops: &mut Vec<Hop>| {
                for hop in &*hops {
                    messages.note(hop);
                }
                let mut is_changed = false;
                hops.retain_mut(|hop| messages.erase(hop, &mut is_changed));
                is_changed
            })?;
        }
        for (tenant, _) in writer.lines.files() {
            let share = tenant.as_ref();
            if erased.concerns(share) {
                writer.lines.rewrite(&tenant, |rows: &mut Vec<LineRow>| {
                    let before = rows.len();
                    rows.retain(|row| {
                        !erased.has_line(share, row.agent, row.entity.as_deref(), &row.at)
                    });
                    rows.len() < before
                })?;
            }
        }
        Ok(())
    }

    /// Writes and flushes the rest, and ends the thread. Blocks for about one flush. Closing again does nothing.
    pub fn close(&self) {
        self.queue.close();
        let mut thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((stop, thread)) = thread.take() {
            drop(stop);
            if thread.join().is_err() {
                tracing::error!("the writer of traces and logs panicked");
            }
        }
    }
}

impl Drop for History {
    fn drop(&mut self) {
        self.close();
    }
}

struct Writer {
    ring: Arc<TraceRing>,
    read: Cursor,
    queue: Arc<Queue>,
    hops: Segments,
    lines: Segments,
    failed: bool,
}

fn locked(writer: &Mutex<Writer>) -> MutexGuard<'_, Writer> {
    writer.lock().unwrap_or_else(PoisonError::into_inner)
}

fn run(writer: &Mutex<Writer>, stopped: &Receiver<()>) {
    loop {
        let over = stopped.recv_timeout(WRITE_EVERY) != Err(RecvTimeoutError::Timeout);
        let mut writer = locked(writer);
        writer.write();
        if over {
            let flushed = writer.hops.flush().and_then(|()| writer.lines.flush());
            writer.note(flushed);
            return;
        }
    }
}

/// Appends the rows of each tenant. Returns the number of those that were not written, and the last error.
fn append<T: Row>(
    segments: &mut Segments,
    shares: impl IntoIterator<Item = (ShareOf, Vec<T>)>,
) -> (u64, io::Result<()>) {
    let (mut lost, mut result) = (0, Ok(()));
    for (tenant, rows) in shares {
        let mut bytes = Vec::new();
        for row in &rows {
            write(&mut bytes, row);
        }
        if let Err(error) = segments.append(&tenant, &bytes) {
            (lost, result) = (lost + rows.len() as u64, Err(error));
        }
    }
    (lost, result.and(segments.trim()))
}

impl Writer {
    fn write(&mut self) {
        let (hops, passed) = self.ring.shares_since(&mut self.read, PART_HOPS_MAX);
        let lines = self.queue.take();
        self.queue.lost(passed, 0);
        if hops.is_empty() && lines.is_empty() {
            return;
        }
        let lines = lines.into_iter().map(|(tenant, lines)| {
            let rows = lines
                .into_iter()
                .map(|(agent, line)| LineRow::of(agent, line));
            (Some(tenant), rows.collect::<Vec<_>>())
        });
        let (hops_lost, hops_written) = append(&mut self.hops, hops);
        let (lines_lost, lines_written) = append(&mut self.lines, lines);
        self.queue.lost(hops_lost, lines_lost);
        self.note(hops_written.and(lines_written));
    }

    /// Logs the first failure of the disk, and its recovery.
    fn note(&mut self, result: io::Result<()>) {
        match (&result, self.failed) {
            (Err(error), false) => {
                tracing::warn!(%error, "cannot write traces and logs of agents: they are only in memory");
            }
            (Ok(()), true) => tracing::info!("traces and logs of agents are written again"),
            (Err(_), true) | (Ok(()), false) => {}
        }
        self.failed = result.is_err();
    }
}

/// At most `max` of the newest hops in these files, the oldest first.
fn read_hops(files: &[PathBuf], max: usize) -> io::Result<Vec<Hop>> {
    let (mut newest_first, mut count) = (Vec::new(), 0);
    for path in files.iter().rev() {
        if count >= max {
            break;
        }
        let hops = read::<Hop>(path)?;
        count += hops.len();
        newest_first.push(hops);
    }
    let oldest_first = newest_first.into_iter().rev().flatten();
    Ok(oldest_first.skip(count.saturating_sub(max)).collect())
}

fn read<T: Row>(path: &Path) -> io::Result<Vec<T>> {
    let (rows, is_intact) = segments::read(path)?;
    if !is_intact {
        // A power failure or a full disk can damage the end of a file. The records behind it are lost.
        tracing::warn!(file = %path.display(), "the end of a file with traces or logs is damaged: the rest is skipped");
    }
    Ok(rows)
}

#[cfg(test)]
mod tests;
