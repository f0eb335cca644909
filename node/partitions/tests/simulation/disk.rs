//! A disk in memory, which loses what was not flushed when its node crashes.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use caxton_consensus::Journal;
use caxton_partitions::ports::{CopyLog, Disk, DiskError, DiskId, Space};
use caxton_store::{
    copies::Copies,
    log::{GroupId, GroupLog, LogError, Record},
};
use tokio::{runtime::Handle, time::sleep};

use crate::{Bug, locked};

const FLUSH: Duration = Duration::from_millis(2);
/// When a log that acknowledges too early flushes.
const LATE_FLUSH: Duration = Duration::from_millis(500);

type Done = Box<dyn FnOnce(Result<(), LogError>) + Send>;

/// Records, and who waits for them.
type Unflushed = (Vec<Record>, Option<Done>);

/// What survives a crash.
#[derive(Default)]
pub(crate) struct Platter {
    id: Option<DiskId>,
    rows: Option<Copies>,
    log: BTreeMap<GroupId, GroupLog>,
    pub(crate) is_full: bool,
    pub(crate) fails_to_flush: bool,
}

impl Platter {
    /// Loses all files; with the bug, not the id.
    pub(crate) fn wipe(&mut self, bug: Option<Bug>) {
        let id = self
            .id
            .filter(|_| bug == Some(Bug::ReusesIdentityWithEmptyDisk));
        *self = Self {
            id,
            ..Self::default()
        };
    }
}

/// The disk, as one run of a node uses it.
#[derive(Clone)]
pub(crate) struct SimulatedDisk {
    platter: Arc<Mutex<Platter>>,
    is_running: Arc<AtomicBool>,
    unflushed: Arc<Mutex<VecDeque<Unflushed>>>,
    runtime: Handle,
    bug: Option<Bug>,
}

impl SimulatedDisk {
    pub(crate) fn new(
        platter: Arc<Mutex<Platter>>,
        is_running: Arc<AtomicBool>,
        bug: Option<Bug>,
    ) -> Self {
        Self {
            platter,
            is_running,
            unflushed: Arc::default(),
            runtime: Handle::current(),
            bug,
        }
    }

    fn flush_oldest(&self) {
        let (records, done) = locked(&self.unflushed).pop_front().unwrap();
        let mut platter = locked(&self.platter);
        let is_written = self.is_running.load(SeqCst) && !platter.is_full;
        // After a failed flush the records may be on the disk or not.
        for record in records
            .iter()
            .filter(|_| is_written && !(platter.fails_to_flush && records.len() % 2 == 0))
            .collect::<Vec<_>>()
        {
            let log = platter.log.entry(record.group()).or_default();
            let has_voted = matches!(record, Record::Vote { .. }) && log.entries.len() > 3;
            if !(has_voted && self.bug == Some(Bug::VoteNotFlushed)) {
                log.add(record);
            }
        }
        let is_flushed = is_written && !platter.fails_to_flush;
        drop(platter);
        if let Some(done) = done {
            done(if is_flushed {
                Ok(())
            } else {
                Err(LogError::Uncertain("simulated".into()))
            });
        }
    }
}

impl Journal for SimulatedDisk {
    fn submit(&self, records: Vec<Record>, done: Done) {
        let (delay, done) = if self.bug == Some(Bug::AcknowledgesBeforeFlush) {
            done(Ok(()));
            (LATE_FLUSH, None)
        } else {
            (FLUSH, Some(done))
        };
        locked(&self.unflushed).push_back((records, done));
        let disk = self.clone();
        self.runtime.spawn(async move {
            sleep(delay).await;
            disk.flush_oldest();
        });
    }
}

impl CopyLog for SimulatedDisk {
    fn groups(&self) -> Result<BTreeMap<GroupId, GroupLog>, DiskError> {
        Ok(locked(&self.platter).log.clone())
    }

    /// Many once the log has some length, so that it is purged and members receive all rows.
    fn files(&self) -> usize {
        let entries: usize = locked(&self.platter)
            .log
            .values()
            .map(|log| log.entries.len())
            .sum();
        if self.bug.is_none() { entries / 100 } else { 1 }
    }
}

impl Disk for SimulatedDisk {
    fn id(&self) -> Result<Option<DiskId>, DiskError> {
        Ok(locked(&self.platter).id)
    }

    fn set_id(&self, id: DiskId) -> Result<(), DiskError> {
        locked(&self.platter).id = Some(id);
        Ok(())
    }

    fn is_used(&self) -> bool {
        locked(&self.platter).rows.is_some()
    }

    fn open(&self, _compact: bool) -> Result<(Copies, Arc<dyn CopyLog>), DiskError> {
        let mut platter = locked(&self.platter);
        if platter.is_full || platter.fails_to_flush {
            return Err(DiskError::Failed("simulated".to_owned()));
        }
        let rows = platter
            .rows
            .get_or_insert_with(|| Copies::in_memory().unwrap());
        Ok((rows.as_saved().unwrap(), Arc::new(self.clone())))
    }

    fn discard(&self) -> Result<(), DiskError> {
        locked(&self.platter).wipe(None);
        Ok(())
    }

    /// A crashed node saves no rows.
    fn space(&self) -> Space {
        if locked(&self.platter).is_full || !self.is_running.load(SeqCst) {
            Space::Full
        } else {
            Space::Enough
        }
    }
}
