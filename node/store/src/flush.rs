//! A storage backend that repeats failed flushes and rejects changed blocks.
//!
//! After a failed `fsync` Linux marks the pages as clean: they can be read, but may never reach the disk (as
//! PostgreSQL learned in 2018). redb would find the failed commit when it reopens the file, build on it, and lose
//! later acknowledged writes with it. So the ranges written since the last successful flush are recorded. After a
//! failed flush they are read, written again and flushed before a database is opened. Then the node reads what is on
//! the disk, or the database stays closed. Failed writes need no such treatment, because the next flush includes
//! them.
//!
//! This does not cover a process that is killed between a failed flush and the next successful one.
//!
//! Data that is read is compared with the data that was written (`checksums`). redb cannot continue after a failed
//! read, so the writer reopens the database, which verifies it completely.

use std::{
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use redb::{BackendError, StorageBackend};

use super::{
    checksums::Checksums,
    opening::Progress,
    writeback::{WrittenRange, write_slices},
};

/// Bytes that are rewritten at once.
const CHUNK_BYTES: usize = 1 << 20;

/// Ranges written since the last successful flush. They outlive the database that wrote them.
#[derive(Clone, Debug, Default)]
pub(super) struct Unflushed(Arc<Mutex<UnflushedWrites>>);

#[derive(Debug, Default)]
struct UnflushedWrites {
    /// Written since the last flush.
    fresh: Vec<WrittenRange>,
    /// Not flushed successfully, so they must be rewritten.
    doubtful: Vec<WrittenRange>,
}

impl Unflushed {
    fn lock(&self) -> MutexGuard<'_, UnflushedWrites> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A backend that records unflushed writes, and rewrites those that an earlier one left.
#[derive(Debug)]
pub(super) struct FlushedBackend<B> {
    inner: B,
    unflushed: Unflushed,
    checksums: Checksums,
    progress: Option<Progress>,
    /// The file of `inner`, if it is flushed in slices.
    path: Option<PathBuf>,
    /// Whether no range of an earlier failure remains.
    is_rewritten: AtomicBool,
    /// Whether a write or a flush failed.
    has_failed: AtomicBool,
}

impl<B: StorageBackend> FlushedBackend<B> {
    pub(super) const fn new(
        inner: B,
        unflushed: Unflushed,
        checksums: Checksums,
        progress: Option<Progress>,
    ) -> Self {
        Self {
            inner,
            unflushed,
            checksums,
            progress,
            path: None,
            is_rewritten: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
        }
    }

    pub(super) fn in_slices(self, path: Option<PathBuf>) -> Self {
        Self { path, ..self }
    }

    fn flush(&self, written: &[WrittenRange]) -> Result<(), BackendError> {
        if let Some(path) = &self.path {
            write_slices(path, self.inner.len()?, written)?;
        }
        self.inner.sync_data()
    }

    fn record_failure<T>(&self, done: Result<T, BackendError>) -> Result<T, BackendError> {
        if done.is_err() {
            self.has_failed.store(true, Ordering::Release);
        }
        done
    }

    /// Rewrites ranges that may not be on the disk. Called before the first use, when the file is locked.
    fn rewrite_doubtful(&self) -> Result<(), BackendError> {
        if self.is_rewritten.load(Ordering::Acquire) {
            return Ok(());
        }
        let doubtful = std::mem::take(&mut self.unflushed.lock().doubtful);
        if let Err(error) = self.rewrite(&doubtful) {
            self.unflushed.lock().doubtful.extend(doubtful);
            return Err(error);
        }
        self.is_rewritten.store(true, Ordering::Release);
        Ok(())
    }

    fn rewrite(&self, ranges: &[WrittenRange]) -> Result<(), BackendError> {
        if ranges.is_empty() {
            return Ok(());
        }
        let end = self.inner.len()?;
        for range in ranges {
            let mut offset = range.offset;
            // The file may have been truncated meanwhile.
            let stop = range.offset.saturating_add(range.bytes as u64).min(end);
            while offset < stop {
                let bytes = usize::try_from(stop - offset)
                    .map_or(CHUNK_BYTES, |left| left.min(CHUNK_BYTES));
                let mut chunk = vec![0; bytes];
                self.inner.read(offset, &mut chunk)?;
                self.inner.write(offset, &chunk)?;
                offset += bytes as u64;
            }
        }
        self.inner.sync_data()
    }
}

impl<B: StorageBackend> StorageBackend for FlushedBackend<B> {
    fn len(&self) -> Result<u64, BackendError> {
        self.inner.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.rewrite_doubtful()?;
        if let Some(progress) = &self.progress {
            progress.read(out.len(), || self.inner.len().unwrap_or(0))?;
        }
        self.inner.read(offset, out)?;
        Ok(self.checksums.verify(offset, out)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.rewrite_doubtful()?;
        self.checksums.resized(len);
        self.record_failure(self.inner.set_len(len))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.rewrite_doubtful()?;
        self.checksums.store(false);
        let fresh = std::mem::take(&mut self.unflushed.lock().fresh);
        self.record_failure(self.flush(&fresh))
            .inspect_err(|_| self.unflushed.lock().doubtful.extend(fresh))
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.rewrite_doubtful()?;
        // Record it before the write, because a failed write may have written a part.
        let range = WrittenRange {
            offset,
            bytes: data.len(),
        };
        self.unflushed.lock().fresh.push(range);
        self.checksums.forget(offset, data.len());
        self.record_failure(self.inner.write(offset, data))?;
        self.checksums.written(offset, data);
        Ok(())
    }

    fn close(&self) -> Result<(), BackendError> {
        self.checksums
            .store(!self.has_failed.load(Ordering::Acquire));
        self.inner.close()
    }
}
