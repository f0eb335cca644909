//! Sends lost rows to the leader, and commits those of other members. `lost` has the rules.
//!
//! SECURITY: any member can send rows, so the leader takes only those with its own tag. It can send an old one again, which changes
//! nothing: the timeline includes it, or the row records that it was recovered.

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use caxton_audit::{Ending, EventType};
use caxton_files::{data_file, durable};
use caxton_mesh::call::{Call, CallKind};
use caxton_metadata::{Role, codec::decode_exact, control_folder};
use tokio::time::{sleep, timeout};

use super::{
    AccessReplica,
    lost::LostRows,
    stored::{Stamp, Stored},
};
use crate::service::ChangeAccessError;

/// The answer is the leader's last change, with which it has the rows.
pub(super) const RECOVER: Call<LostRows, Stamp> = Call::new(CallKind::RecoverAccess);
/// Bytes of rows in one call, unless a single row is larger.
const CALL_BYTES: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(15);
const RETRY: Duration = Duration::from_millis(500);
const FILE_BYTES_MAX: usize = 256 << 20;
const VERSION: u8 = 1;

/// The lost rows on disk: the node's copy of the replicated state no longer has them.
#[derive(Debug)]
pub(super) struct LostFile(PathBuf);

impl LostFile {
    pub(super) fn new(data: &Path) -> Self {
        Self(control_folder(data).join("copy.lost"))
    }

    pub(super) fn read(&self) -> LostRows {
        let read = match durable::read(&self.0, FILE_BYTES_MAX) {
            Err(error) if error.source.kind() == ErrorKind::NotFound => return LostRows::new(),
            read => read.ok(),
        };
        let rows = read.and_then(|bytes| decode_exact(bytes.strip_prefix(&[VERSION])?).ok());
        rows.unwrap_or_else(|| {
            tracing::error!(path = %self.0.display(), "changes that a restore has lost cannot be read: repeat recent revocations");
            LostRows::new()
        })
    }

    pub(super) fn write(&self, rows: &LostRows) {
        if rows.is_empty() {
            let _sent_again_otherwise = data_file::remove(&self.0);
            return;
        }
        let bytes = postcard::to_vec(&(VERSION, rows)).unwrap_or_default();
        if let Err(error) = durable::write(&self.0, &bytes, 0o600) {
            tracing::error!(%error, "changes that a restore has lost cannot be saved: keep this node running until the leader has them");
        }
    }
}

impl AccessReplica {
    /// Sends lost rows whenever there are some.
    pub(super) async fn send_lost_rows(self: Arc<Self>) {
        let mut current = self.current();
        while current.wait_for(|now| now.has_lost).await.is_ok() {
            if let Err(error) = self.send_some().await {
                tracing::debug!(error, "the leader has not recovered the lost rows yet");
                sleep(RETRY).await;
            }
        }
    }

    async fn send_some(&self) -> Result<(), String> {
        let (mut rows, mut bytes) = (LostRows::new(), 0);
        for (name, row) in &self.held.lock().await.rows.lost {
            bytes += name.len() + row.bytes.len();
            if bytes > CALL_BYTES && !rows.is_empty() {
                break;
            }
            rows.insert(Arc::clone(name), row.clone());
        }
        let role = self.control.role().borrow().clone();
        let stamp = match role {
            Role::Leader { .. } => self
                .recover(self.control.name(), &rows)
                .await
                .map_err(|error| error.to_string())?,
            Role::Follower { leader } => {
                let leader = leader.ok_or("no node leads")?;
                let answer = self.control.call(&leader, RECOVER, rows.clone(), TIMEOUT);
                answer.await.map_err(|error| error.to_string())?
            }
        };
        // The rows stay in force here until the committed ones replace them, also on the disk.
        let mut current = self.current();
        let arrived = timeout(
            TIMEOUT,
            current.wait_for(|now| now.timeline.includes(stamp)),
        );
        if arrived.await.is_err() || !self.control.save_copy().await {
            return Err("this node does not have the recovered rows".to_owned());
        }
        let mut held = self.held.lock().await;
        held.rows.lost.retain(|name, _| !rows.contains_key(name));
        self.lost_file.write(&held.rows.lost);
        self.publish(&held).map_err(|error| error.to_string())
    }

    /// Commits the lost rows of a member.
    pub(super) async fn recover(
        &self,
        peer: &str,
        lost: &LostRows,
    ) -> Result<Stamp, ChangeAccessError> {
        let (mut draft, key) = (self.draft().await?, self.key()?);
        let (own, forged): (Vec<_>, Vec<_>) = (lost.iter())
            .partition(|(name, row)| Stored::verified(name, &row.bytes, &key).is_some());
        if !forged.is_empty() {
            tracing::error!(
                peer,
                rows = forged.len(),
                "a member has sent access rows that this cluster has not written: they are ignored"
            );
        }
        let rows = draft.held.rows.recovered(own);
        let Some(checked) = draft.unlimited(&rows)? else {
            return Ok(draft.held.rows.timeline.clone().unwrap_or_default().last());
        };
        let stamp = draft.commit(checked).await?;
        tracing::warn!(
            peer,
            rows = rows.len(),
            "the cluster was restored from a backup: later operators, keys, policies and revocations of a member are recovered"
        );
        let event = (self.audit).event(
            EventType::OperatorUpdated,
            "recover",
            &format!("node:{peer}"),
        );
        let words = format!(
            "restored from a backup: recovered {} that this member had, epoch {}",
            caxton_api::types::counted(rows.len(), "later row"),
            stamp.epoch
        );
        self.audit.append(event.ended(Ending::Success, &words));
        Ok(stamp)
    }
}
