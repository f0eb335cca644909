//! The copies on an opened disk: opens those that the layout assigns to it, and deletes the others.
//!
//! After a failed write or flush nothing is repeated. The session ends, and the next one reads what the disk really contains.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use caxton_actors::{blocking::spawn_blocking, ports::PartitionId};
use caxton_consensus::{
    Journal, VoterId,
    partition::{self, OpenReplicaError, ReplicaParts, retire},
};
use caxton_metadata::PartitionRow;
use caxton_store::{
    copies::Copies,
    log::{GroupId, GroupLog, LogError, Record},
};
use futures_util::future::join_all;
use tokio::{sync::Notify, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{
    copy::{LocalCopy, Route},
    disk::Ending,
    handle::CopyService,
};
use crate::{
    locked,
    ports::{CopyLog, DiskError, Host, Space},
};

/// The time between two comparisons with the layout, if nothing is notified.
const COMPARE_EVERY: Duration = Duration::from_secs(2);

/// The log, and what has happened to it.
pub(super) struct WatchedLog {
    pub(super) log: Arc<dyn CopyLog>,
    /// Bytes of all entries of this session.
    pub(super) written: AtomicU64,
    failure: Arc<OnceLock<String>>,
}

impl Journal for WatchedLog {
    fn submit(&self, records: Vec<Record>, done: Box<dyn FnOnce(Result<(), LogError>) + Send>) {
        for record in &records {
            if let Record::Entry { bytes, .. } = record {
                // An entry takes more memory than its bytes.
                self.written
                    .fetch_add(bytes.len() as u64 + 128, Ordering::Relaxed);
            }
        }
        let failure = Arc::clone(&self.failure);
        let noted = move |result: Result<(), LogError>| {
            if let Err(error) = &result {
                let _first = failure.set(error.to_string());
            }
            done(result);
        };
        self.log.submit(records, Box::new(noted));
    }
}

/// An opened disk.
pub(super) struct Session {
    disk: u64,
    pub(super) rows: Arc<Copies>,
    pub(super) log: Arc<WatchedLog>,
    open: ArcSwap<BTreeMap<PartitionId, Arc<LocalCopy>>>,
    /// Copies that wait for their replacement, with the reason.
    pub(super) damaged: Mutex<BTreeMap<PartitionId, (VoterId, String)>>,
    /// Whether the copies accept entries.
    pub(super) has_room: AtomicBool,
    /// Notified when a copy has ended by itself.
    pub(super) copy_ended: Arc<Notify>,
    ending: Mutex<Option<Ending>>,
    pub(super) ended: CancellationToken,
}

/// The logs that were read and not changed since; `None` for a changed one.
type Logs = BTreeMap<GroupId, Option<GroupLog>>;

fn failed(error: impl ToString) -> DiskError {
    DiskError::Failed(error.to_string())
}

impl Session {
    /// Opens the disk, and returns when all its copies are closed again.
    pub(super) async fn run(
        service: &Arc<CopyService>,
        host: &Arc<dyn Host>,
        disk: u64,
        compact: bool,
    ) -> Ending {
        let opened = service.on_disk(move |files| {
            let (rows, log) = files.open(compact)?;
            Ok((rows, log.groups()?, log))
        });
        let (rows, logs, log) = match opened.await {
            Ok(opened) => opened,
            Err(error) => return Ending::Error(error),
        };
        let session = Arc::new(Self {
            disk,
            rows: Arc::new(rows),
            log: Arc::new(WatchedLog {
                log,
                written: AtomicU64::new(0),
                failure: Arc::default(),
            }),
            open: ArcSwap::default(),
            damaged: Mutex::default(),
            has_room: AtomicBool::new(true),
            copy_ended: Arc::default(),
            ending: Mutex::default(),
            ended: service.stop.child_token(),
        });
        service.session.store(Some(Arc::clone(&session)));
        service.set_trouble(None);
        let logs = logs
            .into_iter()
            .map(|(group, log)| (group, Some(log)))
            .collect();
        tokio::join!(
            session.follow_layout(service, host, logs),
            session.keep_up(service, &**host)
        );

        service.session.store(None);
        let copies = session.open.swap(Arc::default());
        join_all(copies.values().map(|copy| copy.close())).await;
        if session.failure().is_none() && service.parts.disk.space() != Space::Full {
            // The log contains the same; this only shortens the next start.
            let _replayed_then = session.save().await;
        }
        service.changed.send_replace(());
        let ending = locked(&session.ending).take();
        ending
            .filter(|_| !service.stop.is_cancelled())
            .unwrap_or(Ending::Stopped)
    }

    pub(super) fn end(&self, ending: Ending) {
        locked(&self.ending).get_or_insert(ending);
        self.ended.cancel();
    }

    pub(super) fn failure(&self) -> Option<DiskError> {
        self.log
            .failure
            .get()
            .map(String::as_str)
            .or(self.rows.failure())
            .map(failed)
    }

    pub(super) async fn save(&self) -> Result<(), DiskError> {
        let rows = Arc::clone(&self.rows);
        spawn_blocking(move || rows.save())
            .await
            .map_err(failed)?
            .map_err(failed)
    }

    pub(super) fn copy(&self, partition: PartitionId) -> Option<Arc<LocalCopy>> {
        self.open.load().get(&partition).cloned()
    }

    pub(super) fn copies(&self) -> Vec<Arc<LocalCopy>> {
        self.open.load().values().cloned().collect()
    }

    fn set_copy(&self, partition: PartitionId, copy: Option<Arc<LocalCopy>>) {
        let mut open = BTreeMap::clone(&self.open.load());
        open.remove(&partition);
        open.extend(copy.map(|copy| (partition, copy)));
        self.open.store(Arc::new(open));
    }

    async fn follow_layout(
        &self,
        service: &Arc<CopyService>,
        host: &Arc<dyn Host>,
        mut logs: Logs,
    ) {
        let mut revision = service.revision.clone();
        loop {
            revision.mark_unchanged();
            let layout = service.layout();
            for (partition, row) in &layout.partitions {
                if self.ended.is_cancelled() {
                    return;
                }
                let wanted = layout
                    .copy_on(*partition, service.own(), self.disk)
                    .map(|copy| copy.voter);
                let adjusted = async {
                    self.close_unwanted(service, *partition, wanted).await?;
                    match wanted {
                        Some(voter) => {
                            self.open(service, host, (*partition, voter), row, &mut logs)
                                .await
                        }
                        None => self.delete(*partition, row, &mut logs).await,
                    }
                };
                if let Err(error) = adjusted.await {
                    return self.end(Ending::Error(error));
                }
            }
            tokio::select! {
                () = self.ended.cancelled() => return,
                Ok(()) = revision.changed() => {}
                () = self.copy_ended.notified() => {}
                () = sleep(COMPARE_EVERY) => {}
            }
        }
    }

    /// Closes a copy that has another voter than `wanted`, or has ended by itself.
    async fn close_unwanted(
        &self,
        service: &CopyService,
        partition: PartitionId,
        wanted: Option<VoterId>,
    ) -> Result<(), DiskError> {
        locked(&self.damaged).retain(|id, (voter, _)| *id != partition || Some(*voter) == wanted);
        let is_unwanted =
            |copy: &Arc<LocalCopy>| Some(copy.replica.id()) != wanted || copy.has_ended();
        let Some(copy) = self.copy(partition).filter(is_unwanted) else {
            return Ok(());
        };
        let trouble = copy.trouble();
        self.set_copy(partition, None);
        copy.close().await;
        service.changed.send_replace(());
        if let Some(error) = self.failure() {
            return Err(error);
        }
        if let Some(reason) = trouble {
            self.note_damage(partition, copy.replica.id(), reason);
        }
        // A copy is opened at the position that the database has.
        self.save().await
    }

    fn note_damage(&self, partition: PartitionId, voter: VoterId, reason: String) {
        tracing::warn!(
            partition = partition.0,
            reason,
            "a copy of a partition is damaged, and will be replaced"
        );
        locked(&self.damaged).insert(partition, (voter, reason));
    }

    async fn open(
        &self,
        service: &Arc<CopyService>,
        host: &Arc<dyn Host>,
        (partition, id): (PartitionId, VoterId),
        row: &PartitionRow,
        logs: &mut Logs,
    ) -> Result<(), DiskError> {
        if self.copy(partition).is_some() || locked(&self.damaged).contains_key(&partition) {
            return Ok(());
        }
        let group = GroupId(partition.0.into());
        let log = match logs.insert(group, None) {
            Some(Some(log)) => log,
            None => GroupLog::default(),
            Some(None) => {
                let log = Arc::clone(&self.log.log);
                let mut all = spawn_blocking(move || log.groups())
                    .await
                    .map_err(failed)??;
                all.remove(&group).unwrap_or_default()
            }
        };
        let is_founder = row.founding.voters.contains(&id);
        let opened = partition::open(ReplicaParts {
            partition,
            id,
            succeeds: row.founding.from.filter(|_| is_founder),
            copies: Arc::clone(&self.rows),
            journal: self.log.clone(),
            log,
            transport: Arc::new(Route {
                service: Arc::downgrade(service),
                partition,
            }),
        });
        match opened.await {
            Ok(opened) => {
                let copy = LocalCopy::start(service, host, opened, Arc::clone(&self.copy_ended));
                self.set_copy(partition, Some(copy));
            }
            Err(OpenReplicaError::Disk(reason)) => return Err(DiskError::Failed(reason)),
            Err(OpenReplicaError::Damaged(reason)) => match self.failure() {
                Some(error) => return Err(error),
                None => self.note_damage(partition, id, reason),
            },
        }
        service.changed.send_replace(());
        Ok(())
    }

    /// Deletes a copy that its partition no longer lists.
    async fn delete(
        &self,
        partition: PartitionId,
        row: &PartitionRow,
        logs: &mut Logs,
    ) -> Result<(), DiskError> {
        let head = self.rows.get(partition).map(|rows| rows.head());
        // A row that does not know the voter is older than the copy.
        let Some(head) =
            head.filter(|head| !head.position.is_empty() && head.voter < row.next_voter)
        else {
            return Ok(());
        };
        logs.insert(GroupId(partition.0.into()), None);
        let journal: Arc<dyn Journal> = self.log.clone();
        retire(&self.rows, &journal, partition, VoterId(head.voter))
            .await
            .map_err(failed)
    }
}
