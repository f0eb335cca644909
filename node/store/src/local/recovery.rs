//! Pauses after a failed write, reopens the database after a failure, and describes it.

use std::{
    error::Error as _,
    sync::{Arc, PoisonError, atomic::Ordering},
    time::Duration,
};

use caxton_actors::ports::LedgerError;
use caxton_files::full_disk::{NO_SPACE, is_caused_by_full, is_full};
use redb::StorageError;
use tokio::time::Instant;

use super::{Access, Local};
use crate::{
    file::{OpenStoreError, damage},
    log::LogError,
    replay,
};

/// The longest pause after repeated failures; each pause is twice as long as the one before.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The pause for a damaged store, which is verified completely each time.
const DAMAGED_PAUSE: Duration = Duration::from_secs(60);

impl Local {
    /// The reason for the current pause, if any. After the pause, reopens the database if it is still closed.
    pub(super) fn paused(&mut self) -> Option<Arc<str>> {
        let reason = || {
            let known = self
                .shared
                .trouble
                .read()
                .unwrap_or_else(PoisonError::into_inner);
            known.clone().unwrap_or_else(|| "unknown error".into())
        };
        let Some((until, pause)) = self.pause else {
            return self.unsaved.is_log_full().then(reason);
        };
        if Instant::now() < until {
            return Some(reason());
        }
        let failed = matches!(
            &*self
                .shared
                .access
                .read()
                .unwrap_or_else(PoisonError::into_inner),
            Access::Failed(_)
        );
        if failed && let Err(error) = self.reopen() {
            self.pause = Some((
                Instant::now() + pause,
                (pause * 2).min(PAUSE_MAX.max(pause)),
            ));
            self.shared.set_trouble(Some(error.clone()));
            return Some(error);
        }
        None
    }

    /// Forgets the last failure, if no other one remains.
    pub(super) fn clear_trouble(&self) {
        if self.pause.is_none() && !self.unsaved.has_failed() && !self.is_from_reserve {
            self.shared.set_trouble(None);
        }
    }

    /// Records that the log refused a group. The database is not affected.
    pub(super) fn refuse(&mut self, reason: Arc<str>) -> LedgerError {
        if self.pause.is_none() {
            tracing::error!(file = %self.path.display(), error = %reason, "cannot write to the store");
        }
        self.pause_writes(reason.clone());
        unwritable(reason)
    }

    /// Refuses writes for a while, twice as long after each failure.
    fn pause_writes(&mut self, reason: Arc<str>) {
        let pause = self
            .pause
            .map_or_else(|| self.medium.pause(), |(_, pause)| pause);
        self.shared.set_trouble(Some(reason));
        self.pause = Some((Instant::now() + pause, (pause * 2).min(PAUSE_MAX)));
    }

    /// Reopens the database after any failure of it.
    pub(super) fn recover(&mut self, error: &StorageError) -> LedgerError {
        // A write that has just failed is the cause of this error. The rows of a successful one are read again.
        let cause = self
            .saver
            .wait()
            .and_then(Result::err)
            .filter(|cause| !matches!(cause, StorageError::PreviousIo));
        let error = cause.as_ref().unwrap_or(error);
        let failure = match unreadable(error) {
            Some(reason) => self.recover_from_read(reason),
            None => self.fail(&describe(error)),
        };
        if cause.is_some() {
            self.postpone_save();
        }
        failure
    }

    /// Records a failed write to the database and reopens it, so that reads still work.
    pub(super) fn fail(&mut self, reason: &str) -> LedgerError {
        let reason: Arc<str> = reason.into();
        if self.pause.is_none() {
            tracing::error!(file = %self.path.display(), error = %reason, "cannot write to the store");
        }
        // redb locks the file, so the failed database must be dropped before the next is opened.
        drop(self.saver.wait());
        self.shared.set_access(Access::Failed(reason.clone()));
        if let Err(error) = self.reopen() {
            tracing::error!(file = %self.path.display(), error = %error, "cannot reopen the store");
        }
        self.pause_writes(reason.clone());
        unwritable(reason)
    }

    /// Reopens the database after a failed read, without a pause, because writes work.
    fn recover_from_read(&mut self, reason: String) -> LedgerError {
        let reason: Arc<str> = reason.into();
        if self.damage.as_ref() != Some(&reason) {
            tracing::error!(file = %self.path.display(), error = %reason, "cannot read a part of the store");
            self.damage = Some(reason.clone());
        }
        self.shared.set_access(Access::Failed(reason.clone()));
        match self.reopen() {
            Ok(()) => LedgerError::Unreadable(reason),
            // redb verifies all pages when it reopens. A damaged store serves no more data.
            Err(damaged) => {
                self.shared.set_trouble(Some(damaged.clone()));
                self.pause = Some((Instant::now() + DAMAGED_PAUSE, DAMAGED_PAUSE));
                LedgerError::Unreadable(damaged)
            }
        }
    }

    fn reopen(&mut self) -> Result<(), Arc<str>> {
        let reopened = replay::reopen(&self.path, self.medium.as_ref(), &self.log);
        (self.shared.stays_closed).store(reopened.is_err(), Ordering::Release);
        match reopened {
            Ok(complete) => {
                self.counters = complete.counters;
                self.unsaved.reopened(complete.unsaved);
                // The log may have an entry that the failed database has not received. The next read reports an error.
                let _unreadable = self.shared.metered.load(&complete.open.tables);
                self.shared.set_access(Access::Open(complete.open));
                Ok(())
            }
            Err(error) => {
                let reason = with_source(&error);
                self.shared.set_access(Access::Failed(reason.clone()));
                Err(reason)
            }
        }
    }
}

/// Describes a failed write.
pub(super) fn describe(error: &StorageError) -> String {
    match error {
        StorageError::Io(error) if is_full(error) => NO_SPACE.to_owned(),
        other => other.to_string(),
    }
}

/// Describes why the log refused a group.
pub(super) fn refusal(error: &LogError) -> Arc<str> {
    match error {
        LogError::Full => NO_SPACE.into(),
        other => other.to_string().into(),
    }
}

pub(super) fn unwritable(reason: Arc<str>) -> LedgerError {
    match &*reason {
        NO_SPACE => LedgerError::DiskFull,
        _ => LedgerError::Unwritable(reason),
    }
}

/// Describes a failed read, in this transaction or earlier on a caller's thread. `None` for failed writes.
pub(super) fn unreadable(error: &StorageError) -> Option<String> {
    match error {
        StorageError::PreviousIo => Some("an earlier read failed".to_owned()),
        other => damage(other),
    }
}

/// An error and its source in one line, because a ledger's error contains only text.
fn with_source(error: &OpenStoreError) -> Arc<str> {
    if is_caused_by_full(error) {
        return NO_SPACE.into();
    }
    match error.source() {
        Some(source) => format!("{error}: {source}").into(),
        None => error.to_string().into(),
    }
}
