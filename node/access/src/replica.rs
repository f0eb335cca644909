//! This node's replica of the access state: follows its rows in the replicated state, and commits edits on the leader.
//!
//! - `stored`: the format of the rows, and which changes a replica contains (pure)
//! - `rows`: applies changed rows, and makes the transaction of an edit (pure)
//! - `room`: the limits of their size (pure)
//! - `lost`: the rows that a restore has lost (pure); `recovery`: sends them to the leader
//! - `edit`: commits on the leader; `first`: the state before the first rows
//! - `retire`: lets the leader note an agent's deletion, for the node that runs the agent
//! - `members`: waits until other members have a change, and until this node has theirs
//!
//! It is opened before the mesh starts, so that it sees this node's rows before those of another node replace them.

use std::{fmt, path::Path, sync::Arc, time::Duration};

use caxton_audit_service::Audit;
use caxton_environment::Environment;
use caxton_metadata::{ACCESS, ControlState, Cursor};
use tokio::{
    sync::{Mutex, watch},
    time::{MissedTickBehavior, interval, sleep},
};

use super::{
    service::ChangeAccessError,
    state::{Access, ChangeError, RestoreReport, RowError, Wanted},
};

mod edit;
mod first;
mod lost;
mod members;
mod recovery;
mod retire;
mod room;
mod rows;
mod stored;

use edit::Leadership;
pub use first::{FIRST_ROW, Former, decode_first};
use recovery::LostFile;
use rows::Rows;
pub use rows::export;
pub(crate) use stored::Timeline;

/// Time before the leader tries again to write the first rows.
const RETRY: Duration = Duration::from_secs(1);
/// How often the leader looks for old records of deletions.
const FORGET_EVERY: Duration = Duration::from_secs(3_600);

/// The access state as this node knows it now.
#[derive(Clone, Debug, Default)]
pub(crate) struct Current {
    /// Its epoch never falls, also when a restore replaces the rows.
    pub(crate) access: Arc<Access>,
    pub(crate) timeline: Timeline,
    /// SECURITY: a node that has no rows yet knows no revocation and no policy, so it must permit nothing.
    pub(crate) is_known: bool,
    /// Whether it has rows that the leader has not recovered yet.
    has_lost: bool,
    /// What the quota `secret_bytes` of each tenant counts.
    pub(crate) secret_bytes: caxton_capabilities::SharedMap<String, i64>,
}

#[derive(Debug, Default)]
struct Held {
    rows: Rows,
    cursor: Cursor,
    leadership: Option<Leadership>,
    /// A cancelled or failed commit may still take effect.
    is_commit_open: bool,
    /// The access state of Caxton 0.1, until the leader has migrated it.
    former: Option<Access>,
}

/// Follows the committed access state, and changes it.
pub struct AccessReplica {
    control: Arc<ControlState>,
    audit: Arc<Audit>,
    environment: Arc<Environment>,
    first_key: fn(&ControlState) -> Option<[u8; 32]>,
    lost_file: LostFile,
    held: Mutex<Held>,
    current: watch::Sender<Current>,
    /// The changes by which this node decides.
    in_force: watch::Sender<Timeline>,
}

impl fmt::Debug for AccessReplica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccessReplica").finish_non_exhaustive()
    }
}

impl AccessReplica {
    /// Reads the rows, and follows them until `control` stops. A node that leads writes the first ones.
    ///
    /// # Errors
    /// The rows cannot be read, or the first ones cannot be committed.
    pub async fn open(
        data: &Path,
        control: &Arc<ControlState>,
        audit: &Arc<Audit>,
        environment: &Arc<Environment>,
        former: Former,
    ) -> Result<Arc<Self>, ChangeAccessError> {
        let lost_file = LostFile::new(data);
        let mut held = Held::default();
        held.rows.lost = lost_file.read();
        if control.get(stored::HEAD).is_none() {
            held.former = former.access;
        }
        let replica = Arc::new(Self {
            control: Arc::clone(control),
            audit: Arc::clone(audit),
            environment: Arc::clone(environment),
            first_key: former.key,
            lost_file,
            held: Mutex::new(held),
            current: watch::Sender::default(),
            in_force: watch::Sender::default(),
        });
        replica.follow_once().await?;
        control.run(Arc::clone(&replica).follow());
        control.run(Arc::clone(&replica).send_lost_rows());
        Ok(replica)
    }

    /// The state, and its changes.
    pub(crate) fn current(&self) -> watch::Receiver<Current> {
        self.current.subscribe()
    }

    pub(crate) fn secret_bytes(&self, tenant: &str) -> u64 {
        (self.current.borrow().secret_bytes.get(tenant)).map_or(0, |bytes| bytes.unsigned_abs())
    }

    pub(crate) async fn plan_restore(
        &self,
        backup: &Access,
        wanted: &Wanted,
        is_own: bool,
    ) -> Result<(Access, RestoreReport), ChangeError> {
        let held = self.held.lock().await;
        (held.rows.committed)
            .plan_restore(backup, wanted, is_own, &|name| held.rows.deleted_at(name))
    }

    /// Notes that this node decides by these changes.
    pub(crate) fn set_in_force(&self, timeline: Timeline) {
        self.in_force.send_replace(timeline);
    }

    async fn follow(self: Arc<Self>) {
        let (mut revision, mut role) = (self.control.revision(), self.control.role());
        let (mut forget, mut logged) = (interval(FORGET_EVERY), None);
        forget.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let epoch = self.current.borrow().access.epoch;
            let failure = self
                .follow_once()
                .await
                .err()
                .map(|error| error.to_string());
            if let Some(error) = failure.as_deref().filter(|_| failure != logged) {
                tracing::error!(
                    error,
                    "this node does not have the newest operators, keys, policies and revocations"
                );
            }
            if self.current.borrow().access.epoch != epoch {
                self.control.save_copy().await;
            }
            logged = failure;
            tokio::select! {
                _later = revision.changed() => {}
                _other = role.changed() => {}
                _ = forget.tick() => self.forget_deletions().await,
                () = sleep(RETRY), if logged.is_some() => {}
            }
        }
    }

    async fn follow_once(&self) -> Result<(), ChangeAccessError> {
        let mut held = self.held.lock().await;
        self.read(&mut held)?;
        if held.rows.timeline.is_none() && self.leads().is_some() {
            self.migrate(&mut held).await?;
        }
        Ok(())
    }

    /// Adopts the rows that were committed since the last call.
    fn read(&self, held: &mut Held) -> Result<(), ChangeAccessError> {
        let changes = self.control.changes(ACCESS, held.cursor);
        let lost_before = held.rows.lost.len();
        // SECURITY: an old copy of a node has led a group of its own. Its changes would revive what it does not know to be revoked.
        if changes.is_void {
            (held.rows, held.former, held.cursor) = (Rows::default(), None, Cursor::default());
        }
        let applied = held.rows.apply(&changes)?;
        if held.rows.lost.len() != lost_before {
            self.lost_file.write(&held.rows.lost);
        }
        if let Some(is_changed) = applied {
            (held.cursor, held.former) = (changes.cursor, None);
            if is_changed {
                self.publish(held)?;
            }
        } else if held.rows.timeline.is_none() {
            let committed = self.control.get(FIRST_ROW);
            let committed = committed.map(|row| decode_first(&row.bytes)).transpose()?;
            let newest = held
                .former
                .iter()
                .chain(&committed)
                .max_by_key(|access| access.epoch);
            let is_other = newest.map(|one| one.epoch) != held.former.as_ref().map(|one| one.epoch);
            held.former = newest.cloned();
            if is_other || self.current.borrow().is_known != held.former.is_some() {
                self.publish(held)?;
            }
        }
        Ok(())
    }

    fn publish(&self, held: &Held) -> Result<(), RowError> {
        let mut access = match &held.former {
            Some(former) => former.clone(),
            None => held.rows.current()?,
        };
        access.forget_edits();
        self.current.send_modify(|current| {
            if current.is_known || current.access.epoch > 0 {
                access.epoch = access.epoch.max(current.access.epoch + 1);
            }
            *current = Current {
                access: Arc::new(access),
                timeline: held.rows.timeline.clone().unwrap_or_default(),
                is_known: held.rows.timeline.is_some() || held.former.is_some(),
                has_lost: !held.rows.lost.is_empty(),
                secret_bytes: held.rows.sizes.tenants.clone(),
            };
        });
        Ok(())
    }
}
