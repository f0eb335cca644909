//! The identity of this node's disk, and opening it.
//!
//! A copy must never vote with less than it has acknowledged. So a disk that is empty, damaged, or older than the control
//! group remembers gets a new id, under which none of the former copies exist. The planner then replaces them.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use caxton_actors::blocking::spawn_blocking;
use caxton_metadata::{Change, DiskRow};
use tokio::time::{sleep, timeout};

use super::{handle::CopyService, session::Session};
use crate::{
    locked,
    ports::{Disk, DiskError, DiskId, Host},
};

/// The pause after a failure of the disk.
const REOPEN_AFTER: Duration = Duration::from_secs(2);

/// The pause while the control group is not available.
const RETRY_AFTER: Duration = Duration::from_millis(25);

/// Why the copies were closed.
#[derive(Debug)]
pub(super) enum Ending {
    Stopped,
    /// Removed agents have left free pages, and the disk is nearly full.
    Compact,
    Error(DiskError),
}

impl CopyService {
    pub(super) async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Disk) -> Result<T, DiskError> + Send + 'static,
    ) -> Result<T, DiskError> {
        let disk = Arc::clone(&self.parts.disk);
        let done = spawn_blocking(move || work(&*disk)).await;
        done.unwrap_or_else(|error| Err(DiskError::Failed(error.to_string())))
    }

    /// Keeps the copies open until the service stops.
    pub(super) async fn keep_disk(self: Arc<Self>, host: Arc<dyn Host>) {
        let mut compact = false;
        loop {
            let ending = match self.stop.run_until_cancelled(self.until_needed()).await {
                None => Ending::Stopped,
                Some(Ok(disk)) => Session::run(&self, &host, disk, compact).await,
                Some(Err(error)) => Ending::Error(error),
            };
            compact = matches!(ending, Ending::Compact);
            let failure = match ending {
                Ending::Stopped => return,
                Ending::Compact => continue,
                Ending::Error(DiskError::Damaged(reason)) => {
                    tracing::warn!(
                        reason,
                        "this node discards its copies of partitions, and receives new ones from other nodes"
                    );
                    *locked(&self.disk_id) = None;
                    match self.on_disk(|disk| disk.discard()).await {
                        Ok(()) => continue,
                        Err(error) => error.to_string(),
                    }
                }
                Ending::Error(DiskError::Failed(reason)) => reason,
            };
            self.set_trouble(Some(failure));
            self.stop.run_until_cancelled(sleep(REOPEN_AFTER)).await;
        }
    }

    pub(super) fn set_trouble(&self, trouble: Option<String>) {
        let before = std::mem::replace(&mut *locked(&self.trouble), trouble.clone());
        match (before, trouble) {
            (None, Some(error)) => tracing::error!(
                error,
                "the copies of partitions cannot be written; other nodes take over"
            ),
            (Some(_), None) => tracing::info!("the copies of partitions are open again"),
            (None, None) | (Some(_), Some(_)) => {}
        }
        self.changed.send_replace(());
    }

    /// Returns the id of the disk once it has copies, or should have some.
    async fn until_needed(&self) -> Result<u64, DiskError> {
        let known = *locked(&self.disk_id);
        let disk = match known {
            Some(disk) => disk,
            None => self.claim_disk().await?,
        };
        let mut revision = self.revision.clone();
        while !self.parts.disk.is_used() && self.layout().copies_on(self.own()) == 0 {
            let _changed_or_due = timeout(REOPEN_AFTER, revision.changed()).await;
        }
        Ok(disk.id)
    }

    /// Counts this start on the disk, and then in the control group.
    async fn claim_disk(&self) -> Result<DiskId, DiskError> {
        let mut pause = RETRY_AFTER;
        while !self.cluster().has_caught_up() {
            sleep(pause).await;
            pause = (pause + Duration::from_millis(1)).min(10 * RETRY_AFTER);
        }
        let (found, layout) = (self.on_disk(|disk| disk.id()).await?, self.layout());
        if let Some((found, row)) = found.zip(layout.disks.get(self.own()))
            && (row.id != found.id || row.starts > found.starts)
            && row.starts >= found.starts
            && self.parts.disk.is_used()
        {
            return Err(DiskError::Damaged(
                "the files were restored from a backup, or the id of the disk is damaged"
                    .to_owned(),
            ));
        }
        if found.is_none() && layout.copies_on(self.own()) > 0 {
            tracing::warn!(
                "this node has lost its copies of partitions, and receives new ones from other nodes"
            );
        }
        let recorded = layout.disks.get(self.own()).map_or(0, |row| row.starts);
        let disk = DiskId {
            id: found.map_or_else(|| self.cluster().random(), |found| found.id),
            starts: found.map_or(0, |found| found.starts).max(recorded) + 1,
        };
        self.on_disk(move |files| files.set_id(disk)).await?;
        while !self.publish_disk(disk).await {
            sleep(10 * RETRY_AFTER).await;
        }
        *locked(&self.disk_id) = Some(disk);
        Ok(disk)
    }

    /// Returns whether the control group has the row of this disk.
    pub(super) async fn publish_disk(&self, disk: DiskId) -> bool {
        let row = DiskRow {
            id: disk.id,
            starts: disk.starts,
            labels: self.parts.labels.clone(),
            is_leaving: self.is_leaving.load(Ordering::Acquire),
        };
        if self.layout().disks.get(self.own()) == Some(&row) {
            return true;
        }
        let writes = vec![(DiskRow::name(self.own()), Some(row.encode()))];
        self.cluster()
            .commit(Change {
                conditions: Vec::new(),
                writes,
            })
            .await
            .is_ok()
    }
}
