//! The replicas of partitions on a simulated disk: the real log and the real database, with flushes that take virtual time.

use std::{
    collections::BTreeMap,
    error::Error,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use caxton_consensus::Journal;
use caxton_partitions::ports::{self, CopyLog, DiskError, DiskId, Space};
use caxton_store::{
    OpenStoreError, OpenVolume, StorageMeter,
    copies::Copies,
    log::{GroupId, GroupLog, Log, LogError, OpenLogError, Record},
};

use super::disk::Disk;
use crate::{
    chance,
    check::{Invariant, Violation},
    cluster, events, scheduler,
};

/// The disk, as one process uses it.
pub(crate) struct ReplicaDisk {
    pub(crate) disk: Disk,
    pub(crate) meter: Arc<StorageMeter>,
    pub(crate) volume: Mutex<Option<Arc<OpenVolume>>>,
}

/// A node would replace a damaged disk, and go on. But no fault here changes a flushed byte.
fn refuse(error: impl Error + Send + Sync + 'static, is_damage: bool) -> DiskError {
    let reason = format!("{:#}", anyhow::Error::new(error));
    if is_damage && scheduler::is_alive(scheduler::current()) {
        events::fail(Violation::new(Invariant::Recovery, reason.clone()));
    }
    DiskError::Failed(reason)
}

impl ports::Disk for ReplicaDisk {
    fn id(&self) -> Result<Option<DiskId>, DiskError> {
        Ok(self.disk.content().id)
    }

    fn set_id(&self, id: DiskId) -> Result<(), DiskError> {
        self.disk.content().id = Some(id);
        Ok(())
    }

    fn is_used(&self) -> bool {
        self.disk.is_formatted()
    }

    fn open(&self, _compact: bool) -> Result<(Copies, Arc<dyn CopyLog>), DiskError> {
        let mut volume = self.volume.lock().expect("a panic ends the run");
        let volume = volume.get_or_insert_with(|| Arc::new(self.disk.open()));
        let log = volume.log().map_err(|error| {
            let is_damage = matches!(
                error,
                OpenLogError::Damaged { .. } | OpenLogError::Missing { .. }
            );
            refuse(error, is_damage)
        })?;
        let rows = volume.copies(Arc::clone(&self.meter)).map_err(|error| {
            let is_damage = matches!(error, OpenStoreError::Damaged { .. });
            refuse(error, is_damage)
        })?;
        let is_flushing = Arc::default();
        Ok((rows, Arc::new(DelayedLog { log, is_flushing })))
    }

    fn discard(&self) -> Result<(), DiskError> {
        self.disk.wipe();
        self.volume.lock().expect("a panic ends the run").take();
        Ok(())
    }

    fn space(&self) -> Space {
        self.disk.content().faults.space.unwrap_or(Space::Enough)
    }
}

/// Writes what was submitted a moment later, as the thread of a log does.
struct DelayedLog {
    log: Log,
    is_flushing: Arc<AtomicBool>,
}

/// A real log also writes what is left before it closes.
impl Drop for DelayedLog {
    fn drop(&mut self) {
        self.log.step();
    }
}

impl Journal for DelayedLog {
    fn submit(&self, records: Vec<Record>, done: Box<dyn FnOnce(Result<(), LogError>) + Send>) {
        self.log.submit(records, done);
        if !self.is_flushing.swap(true, Relaxed) {
            let (log, is_flushing) = (self.log.clone(), Arc::downgrade(&self.is_flushing));
            let delay_ms = chance::number(1..=cluster::limits().flush_ms_max);
            scheduler::post(scheduler::current(), delay_ms, move || {
                if let Some(is_flushing) = is_flushing.upgrade() {
                    is_flushing.store(false, Relaxed);
                    log.step();
                }
            });
        }
    }
}

impl CopyLog for DelayedLog {
    fn groups(&self) -> Result<BTreeMap<GroupId, GroupLog>, DiskError> {
        CopyLog::groups(&self.log)
    }

    fn files(&self) -> usize {
        self.log.files() + cluster::limits().further_log_files
    }
}
