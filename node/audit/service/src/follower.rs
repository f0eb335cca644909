//! Reads the events of this node's audit log as they are acknowledged. It does not run while the log does not grow.

use std::{path::PathBuf, sync::Arc, time::Duration};

use caxton_audit::{ReadLogError, Reader, Record, SignedCheckpoint};
use tokio::{
    sync::watch,
    task::{JoinHandle, spawn_blocking},
    time::{Instant, sleep_until},
};

use super::Audit;

/// Lines that are read at once: at most 16 MiB.
const LINES_MAX: u64 = 1_000;
/// Lines gather for this long, so that a busy log does not cause a read for each.
const GATHER: Duration = Duration::from_millis(200);
/// The pause after a failed read.
const RETRY: Duration = Duration::from_secs(30);

type Batch = Result<(Reader, Vec<Record>), ReadLogError>;

/// A position in the log.
#[derive(Debug)]
pub struct Follower {
    folder: PathBuf,
    checkpoints: watch::Receiver<Arc<SignedCheckpoint>>,
    position: u64,
    /// Stays open, because a new one reads its segment from the start.
    reader: Option<Reader>,
    reading: Option<JoinHandle<Batch>>,
    not_before: Instant,
}

impl Follower {
    /// Starts at line `from`, or at the end of the log if that is earlier.
    pub fn new(audit: &Audit, from: u64) -> Self {
        Self {
            folder: audit.folder().to_owned(),
            checkpoints: audit.checkpoints(),
            position: from.min(audit.checkpoint().checkpoint().size),
            reader: None,
            reading: None,
            not_before: Instant::now(),
        }
    }

    /// The number of the next line.
    pub const fn position(&self) -> u64 {
        self.position
    }

    /// Waits for the next lines; `None` when the log is closed.
    ///
    /// # Cancel safety
    /// The next call returns the lines.
    pub async fn next(&mut self) -> Option<Vec<Record>> {
        loop {
            if let Some(reading) = &mut self.reading {
                let batch = reading.await;
                self.reading = None;
                match batch.ok()? {
                    Ok((reader, records)) => {
                        self.position = reader.position();
                        self.reader = Some(reader);
                        return Some(records);
                    }
                    Err(error) => {
                        tracing::warn!(%error, "new events of the audit log cannot be read");
                        self.not_before = Instant::now() + RETRY;
                    }
                }
            }
            let position = self.position;
            let has_grown = |signed: &Arc<SignedCheckpoint>| signed.checkpoint().size > position;
            self.checkpoints.wait_for(has_grown).await.map(drop).ok()?;
            sleep_until(self.not_before).await;
            let size = self.checkpoints.borrow().checkpoint().size;
            let end = size.min(position + LINES_MAX);
            if end == size {
                self.not_before = Instant::now() + GATHER;
            }
            let (folder, reader) = (self.folder.clone(), self.reader.take());
            self.reading = Some(spawn_blocking(move || {
                // Erasing old text and repairs replace the file of an open reader.
                let continued = reader.and_then(|reader| read(reader, end).ok());
                continued.map_or_else(|| read(Reader::open(&folder, position)?, end), Ok)
            }));
        }
    }
}

fn read(mut reader: Reader, end: u64) -> Batch {
    let mut records = Vec::new();
    while let Some(record) = reader.next(end)? {
        records.push(record);
    }
    Ok((reader, records))
}
