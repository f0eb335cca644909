//! How far a reader of the audit log has come, in a file of the data folder.

use std::path::PathBuf;

use caxton_audit_service::{Audit, follower::Follower};
use caxton_files::durable;

/// Lines without an alert after which the position is saved: reading them again after a crash takes some milliseconds.
const UNSAVED_MAX: u64 = 10_000;

#[derive(Debug)]
pub(super) struct Position {
    path: PathBuf,
    saved: Option<u64>,
}

impl Position {
    /// The saved position and a follower there. Without a valid file it starts at the end of the log, so that a new reader
    /// does not report the past.
    pub(super) fn open(path: PathBuf, audit: &Audit) -> (Self, Follower) {
        let saved = durable::read_text(&path, 64)
            .ok()
            .and_then(|text| text.trim().parse().ok());
        let follower = Follower::new(audit, saved.unwrap_or(u64::MAX));
        let saved = saved.filter(|saved| *saved == follower.position());
        (Self { path, saved }, follower)
    }

    /// Saves the position. If that fails, alerts may be repeated after a restart.
    pub(super) async fn save(&mut self, next: u64) {
        if self.saved.replace(next) == Some(next) {
            return;
        }
        let path = self.path.clone();
        let write = move || durable::write(&path, format!("{next}\n").as_bytes(), 0o600);
        if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
            tracing::warn!(%error, "the position of security alerts cannot be saved");
        }
    }

    /// Saves the position if the saved one is missing or far behind.
    pub(super) async fn advance(&mut self, next: u64) {
        if self.saved.is_none_or(|saved| next >= saved + UNSAVED_MAX) {
            self.save(next).await;
        }
    }
}
