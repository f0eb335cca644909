//! Exports the audit log in the background, to a syslog receiver or a file.
//!
//! - `syslog`: over TLS (RFC 5425)
//! - `file`: lines for a collector on this machine
//!
//! The export position is saved once the target has the lines. A line that is exported twice has the same sequence
//! number twice.

mod file;
mod syslog;

use std::{
    fmt, fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use caxton_audit::{
    Origin, ReadLogError, Reader, Record, SegmentError, SignedCheckpoint,
    export::{self, Form},
};
use caxton_environment::{jobs::Job, outbound::ConnectorError};

pub(crate) use syslog::Receiver;
use tokio::{sync::watch, task::spawn_blocking, time::sleep};
use tokio_util::sync::CancellationToken;

use caxton_config::{Export, ExportForm, ExportTo};
use caxton_files::durable;

use super::{Audit, Hold};

/// File with the export position of a syslog receiver: the sequence number of the next line.
pub(crate) const POSITION: &str = "audit.exported";
/// The same for an export file, which may be used beside a receiver.
const FILE_POSITION: &str = "audit.exported.file";

/// The file with a target's export position. In some data folders an export file that was the only target uses the
/// receiver's position file; it is renamed, so that a receiver that is added later gets the log from its first line.
pub(crate) fn position(data: &Path, to: &ExportTo, is_only: bool) -> PathBuf {
    let (common, own) = (data.join(POSITION), data.join(FILE_POSITION));
    match to {
        ExportTo::Syslog { .. } => common,
        ExportTo::File(_) => {
            if is_only && !own.exists() {
                // Without the position the file gets lines twice, which readers of the export must expect.
                let _not_there = fs::rename(&common, &own);
            }
            own
        }
    }
}
/// Lines of one session, which are sent again if it fails.
const LINES_MAX: usize = 1_000;
/// Bytes of one session, which are in memory at once. The last line may exceed this.
const BYTES_MAX: usize = 4 << 20;
/// Lines gather for this long, so that a busy node does not need a handshake for each.
const GATHER: Duration = Duration::from_secs(1);
/// Delays after a failed session: the first, and the longest.
const PAUSE_FIRST: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The exporter cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum StartExportError {
    #[error("audit.export.ca: `{path}`: {why}")]
    Ca { path: PathBuf, why: ConnectorError },
    /// The receiver's address has no valid host name.
    #[error("audit.export.address: `{0}` is not `HOST:PORT`")]
    Address(String),
}

/// An export session failed. Its lines are sent again.
#[derive(Debug, thiserror::Error)]
enum SessionError {
    #[error("the audit log cannot be read")]
    Read(#[from] ReadLogError),
    #[error("a line of the audit log cannot be exported")]
    Line(#[from] SegmentError),
    #[error("sending to the receiver failed: {0}")]
    Network(#[from] io::Error),
    #[error("writing to the file failed: {0}")]
    File(#[source] io::Error),
    #[error("the file ends with an incomplete line that is not from this log")]
    Foreign,
    #[error("the receiver closed the connection before all lines were sent")]
    Early,
    #[error("the receiver did not finish within {:?}", syslog::SESSION_MAX)]
    Slow,
    #[error("the export position cannot be saved: {0}")]
    Keep(String),
    #[error("the node is stopping")]
    Stopping,
}

impl SessionError {
    /// The text without paths and host names.
    fn public_text(&self) -> String {
        match self {
            Self::Network(error) => format!("sending to the receiver failed: {}", error.kind()),
            Self::File(error) => format!("writing to the file failed: {}", error.kind()),
            Self::Keep(_) => "the export position cannot be saved".to_owned(),
            other => other.to_string(),
        }
    }
}

/// The target of an export.
pub(crate) enum Target {
    Syslog(Receiver),
    /// A file that lines are appended to.
    File(PathBuf),
}

impl Target {
    /// A line in the format of the target.
    fn line(&self, form: Form, origin: &Origin, record: &Record) -> Result<Vec<u8>, SegmentError> {
        match self {
            Self::Syslog(_) => export::framed(form, origin, record),
            Self::File(_) => export::lined(form, origin, record),
        }
    }

    /// Sends or writes lines, and returns when the target has them.
    async fn take(&self, bytes: Vec<u8>) -> Result<(), SessionError> {
        match self {
            Self::Syslog(receiver) => receiver.take(&bytes).await,
            Self::File(path) => {
                let path = path.clone();
                let appended = spawn_blocking(move || file::append(&path, &bytes)).await;
                appended.map_err(|_cancelled| SessionError::Stopping)?
            }
        }
    }
}

/// Exports the log to one target, from a saved position.
pub struct Exporter {
    pub(crate) folder: PathBuf,
    pub(crate) position: PathBuf,
    pub(crate) origin: Origin,
    pub(crate) form: Form,
    pub(crate) target: Arc<Target>,
    pub(crate) checkpoint: watch::Receiver<Arc<SignedCheckpoint>>,
    pub(crate) hold: Hold,
    pub(crate) job: Job,
}

/// Checks that events can be exported to this target, as far as the files of this machine show.
///
/// # Errors
/// The receiver's CA certificate cannot be read.
pub fn check_export(to: &Export) -> Result<(), StartExportError> {
    match &to.to {
        ExportTo::Syslog { address, ca } => Receiver::new(address, ca).map(drop),
        ExportTo::File(_) => Ok(()),
    }
}

impl Audit {
    /// The exporter to a configured receiver or file; `is_only` if there is no other target.
    ///
    /// # Errors
    /// The receiver's CA certificate cannot be read.
    pub fn exporter(
        &self,
        data: &Path,
        to: &Export,
        is_only: bool,
    ) -> Result<Exporter, StartExportError> {
        let (name, target) = match &to.to {
            ExportTo::Syslog { address, ca } => (
                "audit-export-syslog",
                Target::Syslog(Receiver::new(address, ca)?),
            ),
            ExportTo::File(path) => ("audit-export-file", Target::File(path.clone())),
        };
        Ok(Exporter {
            folder: self.folder.clone(),
            position: position(data, &to.to, is_only),
            origin: self.checkpoint().checkpoint().origin.clone(),
            form: match to.format {
                ExportForm::Syslog => Form::Line,
                ExportForm::Ndjson => Form::Ndjson,
                ExportForm::Ocsf => Form::Ocsf,
                ExportForm::Nested => Form::Nested,
            },
            target: Arc::new(target),
            checkpoint: self.checkpoint.clone(),
            hold: self.hold(),
            job: self.environment.job(name),
        })
    }
}

impl fmt::Debug for Exporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Exporter")
            .field("position", &self.position)
            .finish_non_exhaustive()
    }
}

impl Exporter {
    /// Exports the log until the node stops.
    pub async fn run(self, stop: CancellationToken) {
        stop.run_until_cancelled(self.forward()).await;
    }

    async fn forward(mut self) {
        let mut next = self.kept();
        let mut pause = PAUSE_FIRST;
        loop {
            self.hold.release_before(next);
            let size = self.checkpoint.borrow_and_update().checkpoint().size;
            if next >= size {
                if self.checkpoint.changed().await.is_err() {
                    return;
                }
                sleep(GATHER).await;
                continue;
            }
            self.job.begin(size - next);
            match self.session(next, size).await {
                Ok(reached) => {
                    if self.job.succeed(size.saturating_sub(reached)) {
                        tracing::info!(sequence = reached, "audit log export has resumed");
                    }
                    (next, pause) = (reached, PAUSE_FIRST);
                }
                Err(error) => {
                    if self.job.fail(error.public_text(), size - next) {
                        tracing::warn!(%error, sequence = next, "audit log export failed and will be retried");
                    }
                    sleep(pause).await;
                    pause = (pause * 2).min(PAUSE_MAX);
                }
            }
        }
    }

    /// Exports the next lines from `next` and saves the position after them.
    async fn session(&self, next: u64, size: u64) -> Result<u64, SessionError> {
        let (folder, origin, form) = (self.folder.clone(), self.origin.clone(), self.form);
        let target = Arc::clone(&self.target);
        let read = spawn_blocking(move || {
            let mut reader = Reader::open(&folder, next)?;
            if reader.position() > next {
                let lines = reader.position() - next;
                tracing::warn!(
                    lines,
                    "retention has deleted lines of the audit log before they were exported"
                );
            }
            lines(&mut reader, size, |record| {
                target.line(form, &origin, record)
            })
        });
        let (bytes, reached) = read.await.map_err(|_cancelled| SessionError::Stopping)??;
        self.target.take(bytes).await?;
        let position = self.position.clone();
        let keep = move || durable::write(&position, format!("{reached}\n").as_bytes(), 0o600);
        let kept = spawn_blocking(keep).await;
        let kept = kept.map_err(|_cancelled| SessionError::Stopping)?;
        kept.map_err(|error| SessionError::Keep(error.to_string()))?;
        Ok(reached)
    }

    /// The saved export position. If it is not valid, the export starts from the beginning: duplicate lines are better
    /// than missing ones.
    fn kept(&self) -> u64 {
        let text = match fs::read_to_string(&self.position) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return 0,
            Err(error) => {
                tracing::warn!(%error, "the audit export position cannot be read: the export starts from the beginning");
                return 0;
            }
        };
        let size = self.checkpoint.borrow().checkpoint().size;
        let kept = text.trim_end().parse::<u64>().ok();
        kept.filter(|next| *next <= size).unwrap_or_else(|| {
            tracing::warn!(
                "the audit export position does not match this log: the export starts from the beginning"
            );
            0
        })
    }
}

/// The lines of one session, and the sequence number after them.
fn lines(
    reader: &mut Reader,
    size: u64,
    line: impl Fn(&Record) -> Result<Vec<u8>, SegmentError>,
) -> Result<(Vec<u8>, u64), SessionError> {
    let mut bytes = Vec::new();
    for _ in 0..LINES_MAX {
        if bytes.len() >= BYTES_MAX {
            break;
        }
        let Some(record) = reader.next(size)? else {
            break;
        };
        bytes.extend_from_slice(&line(&record)?);
    }
    Ok((bytes, reader.position()))
}

#[cfg(test)]
mod tests;
