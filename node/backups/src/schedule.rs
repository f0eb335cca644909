//! The leader of the control group takes a backup when the last one is `backup.every` old.
//!
//! Between backups it looks whether the last one is still in the storage, and takes another at once if not.
//!
//! It writes each result into a row. So another leader continues the schedule, and each node with these settings reports the age
//! of the last backup, also while a node without them leads.

use std::{
    error::Error as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use caxton_actors::ports::unix_ms;
use caxton_audit::{Ending, EventType};
use caxton_audit_service::Audit;
use caxton_ca::Passphrase;
use caxton_capabilities::hex::hex;
use caxton_cluster::checks::BackupFacts;
use caxton_config::{Backup, BackupLocation, Config};
use caxton_environment::Environment;
use caxton_metadata::{Change, ControlState, Role};
use caxton_partitions::Partitions;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::{draft, names::BackupName, storage::Storage};

const ROW: &str = "backups/last";
/// The longest sleep: the wall clock can jump, the machine can be suspended, and the backup can be deleted.
const SLEEP_MAX: Duration = Duration::from_secs(20);
/// The pause after a failure. It doubles with each further one, up to the last and to `backup.every`.
const RETRY_FIRST: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(3_600);

/// The row, as JSON.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Status {
    /// The last complete backup.
    last: Option<Stored>,
    /// What has gone wrong in the last attempt.
    failure: Option<String>,
    /// Why the storage could not be asked for that backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unseen: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Stored {
    to: String,
    name: String,
    taken_ms: u64,
    bytes: u64,
}

/// The settings, checked before the node starts.
#[derive(Debug)]
pub struct Schedule {
    settings: Backup,
    to: String,
    storage: Storage,
    data: PathBuf,
    /// When this node last found the last backup in the storage.
    seen: Mutex<Option<SystemTime>>,
}

impl Schedule {
    /// `None` without `backup.to`. The storage is not contacted: its outage must not keep a node from starting.
    pub fn open(config: &Config, data: &Path) -> Result<Option<Self>, String> {
        let Some(location) = &config.backup.to else {
            return Ok(None);
        };
        let real = |path: &Path| {
            path.canonicalize()
                .unwrap_or_else(|_missing| path.to_owned())
        };
        if matches!(location, BackupLocation::Folder(folder) if real(folder).starts_with(real(data)))
        {
            return Err(
                "`backup.to` is inside the data folder, and would be lost with it".to_owned(),
            );
        }
        let schedule = Self {
            settings: config.backup.clone(),
            to: location.to_string(),
            storage: Storage::open(config, location).map_err(|error| error.to_string())?,
            data: data.to_owned(),
            seen: Mutex::default(),
        };
        schedule.passphrase()?;
        Ok(Some(schedule))
    }

    fn passphrase(&self) -> Result<Passphrase, String> {
        let file = self.settings.passphrase_file.clone().unwrap_or_default();
        Passphrase::from_file(&file).map_err(|error| {
            let cause = error.source().map(|cause| format!(": {cause}"));
            format!(
                "`backup.passphrase_file`: {error}{}",
                cause.unwrap_or_default()
            )
        })
    }
}

/// The scheduled backups of a running node.
#[derive(Debug)]
pub struct Backups {
    pub schedule: Schedule,
    pub partitions: Arc<Partitions>,
    pub control: Arc<ControlState>,
    pub audit: Arc<Audit>,
    pub environment: Arc<Environment>,
}

impl Backups {
    fn status(&self) -> Status {
        let row = self.control.get(ROW);
        row.and_then(|row| serde_json::from_slice(&row.bytes).ok())
            .unwrap_or_default()
    }

    /// The state for the health check and the metrics of a node that has run since `started`.
    #[must_use]
    pub fn facts(&self, started: SystemTime) -> BackupFacts {
        let Status {
            last,
            failure,
            unseen,
        } = self.status();
        let is_leader = matches!(*self.control.role().borrow(), Role::Leader { .. });
        let seen = *self
            .schedule
            .seen
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        BackupFacts {
            taken: (last.as_ref())
                .and_then(|last| UNIX_EPOCH.checked_add(Duration::from_millis(last.taken_ms))),
            bytes: last.as_ref().map_or(0, |last| last.bytes),
            name: last
                .map(|last| format!("{}/{}", last.to, last.name))
                .unwrap_or_default(),
            every: self.schedule.settings.every,
            started,
            seen: seen.filter(|_| is_leader),
            failure: failure.or(unseen),
        }
    }

    /// A backup from the far future was taken with a wrong clock, and delays none.
    fn until_due(&self) -> Duration {
        let last = self
            .status()
            .last
            .filter(|last| last.to == self.schedule.to);
        let age = last.map(|last| {
            Duration::from_millis(unix_ms(self.environment.now()).abs_diff(last.taken_ms))
        });
        age.map_or(Duration::ZERO, |age| {
            self.schedule.settings.every.saturating_sub(age)
        })
    }

    /// Runs until it is dropped.
    pub async fn run(&self) {
        let (mut role, mut pause) = (self.control.role(), RETRY_FIRST);
        while role
            .wait_for(|role| matches!(role, Role::Leader { .. }))
            .await
            .is_ok()
        {
            let wait = self.until_due();
            if !wait.is_zero() {
                if self.look().await {
                    sleep(self.until_due().min(SLEEP_MAX)).await;
                }
            } else if self.attempt().await {
                pause = RETRY_FIRST;
            } else {
                sleep(pause.min(self.schedule.settings.every)).await;
                pause = (2 * pause).min(RETRY_MAX);
            }
        }
    }

    /// Looks for the last backup in the storage. Returns `false` once it is recorded as gone, so that the next is due.
    async fn look(&self) -> bool {
        let mut status = self.status();
        let Some(Stored {
            to, name, bytes, ..
        }) = status.last.clone()
        else {
            return true;
        };
        let found = self.schedule.storage.has(&name, bytes).await;
        let unseen = (found.as_ref().err()).map(|error| format!("cannot list `{to}`: {error}"));
        if matches!(found, Ok(false)) {
            tracing::warn!(
                to,
                name,
                "the last backup is gone or cut short; the node takes another"
            );
            let failure = Some(format!("`{to}/{name}` is gone or cut short"));
            return !self
                .commit(&Status {
                    failure,
                    ..Status::default()
                })
                .await;
        }
        if found.is_ok() {
            *self
                .schedule
                .seen
                .lock()
                .unwrap_or_else(PoisonError::into_inner) = Some(self.environment.now());
        }
        if unseen.is_some() != status.unseen.is_some() {
            status.unseen = unseen;
            self.commit(&status).await;
        }
        true
    }

    async fn commit(&self, status: &Status) -> bool {
        let change = Change {
            conditions: Vec::new(),
            writes: vec![(ROW.to_owned(), serde_json::to_vec(status).ok())],
        };
        let committed = self.control.commit_here(change).await;
        if let Err(error) = &committed {
            tracing::warn!(%error, "cannot record the result of the scheduled backup");
        }
        committed.is_ok()
    }

    /// Returns whether a complete backup was stored and recorded.
    async fn attempt(&self) -> bool {
        let mut stored = None;
        let failure = self.take(&mut stored).await.err();
        if let Some(reason) = &failure {
            tracing::warn!(
                to = self.schedule.to,
                reason,
                "the scheduled backup has failed"
            );
            self.record(EventType::AdminCreated, "", Ending::Failure, reason);
        }
        let is_stored = stored.is_some();
        let status = Status {
            last: stored.or_else(|| self.status().last),
            failure,
            unseen: None,
        };
        self.commit(&status).await && is_stored
    }

    /// Sets `stored` once a complete backup is stored, also if older ones cannot be deleted.
    async fn take(&self, stored: &mut Option<Stored>) -> Result<(), String> {
        let Schedule {
            settings,
            to,
            storage,
            data,
            ..
        } = &self.schedule;
        // First, so that an outage of the storage costs the cluster no work.
        let earlier = storage.list().await;
        let earlier = earlier.map_err(|error| format!("cannot list `{to}`: {error}"))?;
        let draft = draft::take(
            &self.partitions,
            settings.with_ca,
            self.schedule.passphrase()?,
            data.clone(),
        )
        .await;
        let draft::Draft {
            file,
            bytes,
            header,
        } = draft.map_err(|error| {
            format!(
                "cannot take the backup{}: {error}",
                if settings.with_ca {
                    " with `backup.with_ca`"
                } else {
                    ""
                }
            )
        })?;
        let at = UNIX_EPOCH + Duration::from_millis(header.taken_ms);
        let name = BackupName::new(hex(&header.group), at, !header.gaps.is_empty());
        let written = storage.store(&name, file).await;
        written.map_err(|error| format!("cannot write to `{to}`: {error}"))?;
        tracing::info!(to, %name, bytes, "stored a scheduled backup");
        let details = format!(
            "{bytes} bytes in {to}{}",
            if settings.with_ca {
                ", with the CA"
            } else {
                ""
            }
        );
        self.record(
            EventType::AdminCreated,
            &name.to_string(),
            Ending::Success,
            &details,
        );
        *stored = (!name.is_partial).then(|| Stored {
            to: to.clone(),
            name: name.to_string(),
            taken_ms: header.taken_ms,
            bytes,
        });
        for expired in name.replaces(earlier, settings.keep) {
            let deleted = storage.delete(&expired).await;
            deleted.map_err(|error| format!("cannot delete `{to}/{expired}`: {error}"))?;
            self.record(
                EventType::AdminDeleted,
                &expired.to_string(),
                Ending::Success,
                to,
            );
        }
        match header.gaps.first() {
            Some(gap) => Err(format!("`{name}` is partial: it lacks {}", gap.text)),
            None => Ok(()),
        }
    }

    fn record(&self, kind: EventType, name: &str, ending: Ending, details: &str) {
        let resource = if name.is_empty() {
            "backup".to_owned()
        } else {
            format!("backup:{name}")
        };
        self.audit.append(
            self.audit
                .event(kind, "backup", &resource)
                .ended(ending, details),
        );
    }
}
