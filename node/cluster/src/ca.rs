//! The running CA, on the node that leads the control group: its roster, and its authority in a folder.
//!
//! - `rows`: commits everything to the replicated state
//! - `join_tokens`: creates and revokes join tokens
//! - `issue`: admits members, and issues certificates to members and operators
//! - `revocation`: removes members, and revokes certificates
//! - `presented`: revokes certificates that members present for revoked keys
//! - `rotate`: new intermediates and roots
//! - `publication`: signs the cluster state and sends it to the members
//! - `restore`: merges a later state of the members after a restore from a backup
//!
//! INVARIANT: a result is committed to the replicated state before it is returned: first the authority's files, then the
//! roster, then the cluster state. Changes are made one after the other. After any of these steps another node can
//! continue: what was committed without the next step is harmless or completed when a CA opens.

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex as StdMutex, OnceLock, PoisonError, RwLock, Weak, atomic::AtomicBool},
    time::{Duration, SystemTime},
};

use caxton_actors::ports::LedgerError;
use caxton_audit::{Ending, EventType};
use caxton_audit_service::Audit;
use caxton_ca::{
    CaError, CaFolder, CaReport, CaView, Files, KeyAccess, Responsible, authority_folder, keys_of,
    write_files,
};
use caxton_environment::{Environment, clocks::Disagreement, key_files::IdentityError};
use caxton_mesh::Mesh;
use caxton_metadata::{CommitError, ControlState};
use caxton_pki::ServerName;
use tokio::sync::{Mutex, MutexGuard};

use super::{
    roster::{Roster, TooManyTokens},
    state::{self, SignedState},
    state_sync::StateSync,
};

mod issue;
mod join_tokens;
mod offline;
mod presented;
mod publication;
mod restore;
mod revocation;
mod rotate;
pub(crate) mod rows;

pub use caxton_ca::Rotation;
pub use caxton_ca::{Files as AuthorityFiles, are_plain};
pub(crate) use issue::RenewRequest;
pub use join_tokens::TokenMade;
pub(super) use join_tokens::last_neighbour_token;
pub use offline::discards_changes;
pub use revocation::RevokedCertificates;
use rotate::RotationProgress;
use rows::{CaRows, ROSTER};
pub use rows::{FILES, files_in};

/// Prefix of the rows that name the voters of the control group.
pub(super) const VOTERS: &str = "voters/";

/// The operation failed. Earlier results stay in effect.
#[derive(Debug, thiserror::Error)]
pub enum CaServiceError {
    #[error("the change of the certificate authority was not committed: {0}")]
    Commit(#[from] CommitError),
    /// Another node leads, or this one opens the authority again.
    #[error("this node no longer acts as the CA: try again in a few seconds")]
    Closed,
    #[error(
        "this node leads the cluster, but cannot sign: the keys of the authority are encrypted or in a provider. Set security.ca_passphrase_file, or security.ca_provider"
    )]
    NoPassphrase,
    #[error("the CA's roster is damaged")]
    Damaged(#[source] serde_json::Error),
    #[error("the data of an earlier version cannot be read: {0}")]
    Ledger(#[from] LedgerError),
    #[error(transparent)]
    TooManyTokens(#[from] TooManyTokens),
    #[error(transparent)]
    Authority(#[from] CaError),
    #[error("the cluster's state could not be created")]
    State,
    #[error(transparent)]
    File(#[from] IdentityError),
    #[error("the node is stopping")]
    Stopping,
    #[error(transparent)]
    Clock(#[from] Disagreement),
}

impl CaServiceError {
    /// Whether a key provider does not work.
    pub fn is_of_provider(&self) -> bool {
        matches!(self, Self::Authority(error) if error.fault() == Responsible::Provider)
    }
}

/// The cluster and node of a CA, its settings, and where it stores its data. The same for each CA that the node opens.
#[derive(Clone)]
pub(crate) struct CaPlacement {
    pub(crate) cluster: String,
    /// The name of this node.
    pub(crate) node: String,
    /// Host names of this node's HTTPS API besides loopback, as chosen by its operator.
    pub(crate) hosts: Vec<ServerName<'static>>,
    pub(crate) lifetime: Duration,
    pub(crate) data: PathBuf,
    /// Opens the keys of the authority.
    pub(crate) keys: Arc<KeyAccess>,
    /// `security.ca_provider`.
    pub(crate) provider: Option<caxton_config::KeyProvider>,
    pub(crate) control: Arc<ControlState>,
    /// The node's cluster state, which the CA replaces.
    pub(crate) state: Arc<StateSync>,
    pub(crate) audit: Arc<Audit>,
    pub(crate) environment: Arc<Environment>,
}

/// The running CA.
pub struct Ca {
    /// `None` once this CA is closed, so that another one can use the folder.
    folder: Arc<StdMutex<Option<CaFolder>>>,
    placement: CaPlacement,
    rows: CaRows,
    /// The files that were committed last, and their edition. Locked while the folder is changed.
    files: Mutex<(u64, Files)>,
    /// Locked during each change.
    roster: Mutex<Roster>,
    /// A copy for readers, who do not wait for a commit.
    shown: RwLock<Arc<Roster>>,
    mesh: OnceLock<Weak<Mesh>>,
    progress: StdMutex<RotationProgress>,
    /// When a provider last failed in a rotation that was due.
    failed_rotation: StdMutex<Option<tokio::time::Instant>>,
    /// The cluster state lacks a change that is committed.
    is_unpublished: AtomicBool,
    /// The last state could not be written to the disk, which was logged.
    is_unwritten: AtomicBool,
    /// The last state that members had confirmed, while newer ones are not confirmed.
    agreed: StdMutex<Option<Arc<SignedState>>>,
    /// A state from a member that is to be merged.
    offered: StdMutex<Option<Vec<u8>>>,
    /// The highest merged version: the next state has a higher one.
    floor: StdMutex<u64>,
    /// When this process started, by the clock that expires join tokens.
    started_ms: u64,
}

impl fmt::Debug for Ca {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ca")
            .field("cluster", &self.placement.cluster)
            .finish_non_exhaustive()
    }
}

impl Ca {
    /// Opens the authority from the replicated state, on the node that leads, and continues what an earlier CA has begun.
    /// With `is_first` the node has just started, and its data folder may have been changed or restored meanwhile.
    ///
    /// # Errors
    /// Another node leads, this one cannot decrypt the keys, or something cannot be read, written or committed.
    pub(crate) async fn open(
        placement: CaPlacement,
        is_first: bool,
    ) -> Result<Arc<Self>, CaServiceError> {
        let environment = &placement.environment;
        let rows = CaRows::open(&placement.control, &placement.node, environment).await?;
        let roster: Roster = match rows.read(ROSTER) {
            Some(bytes) => serde_json::from_slice(&bytes).map_err(CaServiceError::Damaged)?,
            None => Roster::default(),
        };
        let now = environment.now();
        if let Some(bytes) = rows.read(rows::STATE) {
            let committed = state::own(&bytes, now).map_err(|_damaged| CaServiceError::State)?;
            // This node may not have received it yet. A later one is merged below.
            placement.state.take(committed)?;
        }
        let committed = rows.files();
        let keeps_changes = is_first && placement.control.is_only_voter();
        let (folder, files) = open_folder(&placement, committed.clone(), keeps_changes).await?;
        if files != committed {
            rows.commit(rows::changed(&committed, &files)).await?;
        }
        let started_ms = environment.expiry_ms();
        let ca = Arc::new(Self {
            files: Mutex::new((folder.edition(), files)),
            folder: Arc::new(StdMutex::new(Some(folder))),
            placement,
            rows,
            shown: RwLock::new(Arc::new(roster.clone())),
            roster: Mutex::new(roster),
            mesh: OnceLock::new(),
            progress: StdMutex::default(),
            failed_rotation: StdMutex::default(),
            is_unpublished: AtomicBool::new(false),
            is_unwritten: AtomicBool::new(false),
            agreed: StdMutex::default(),
            offered: StdMutex::default(),
            floor: StdMutex::default(),
            started_ms,
        });
        ca.recover(is_first).await?;
        let roster = ca.roster.lock().await;
        // Completes interrupted removals.
        let removed: Vec<String> = roster.names(true);
        let completed = ca.work(move |folder, now| {
            folder.renew_lists(now)?;
            for name in removed {
                folder.revoke_member(&name, now)?;
            }
            Ok(())
        });
        // What needs a provider that is down is left to `maintain`.
        let unless_down = |error: CaServiceError| {
            if error.is_of_provider() {
                Ok(())
            } else {
                Err(error)
            }
        };
        completed.await.or_else(unless_down)?;
        ca.publish_changes(&roster, true)
            .await
            .or_else(unless_down)?;
        drop(roster);
        Ok(ca)
    }

    /// Ends this CA: its folder is released when the current change has ended, and nothing is committed any more.
    pub(crate) async fn close(&self) {
        self.rows.closed().cancel();
        let folder = Arc::clone(&self.folder);
        let closed = tokio::task::spawn_blocking(move || {
            drop(folder.lock().unwrap_or_else(PoisonError::into_inner).take());
        });
        // The runtime is stopping, and with it the process.
        let _stopping = closed.await;
    }

    /// Whether this CA was not closed, by [`Self::close`] or a failed commit.
    pub(crate) fn is_open(&self) -> bool {
        !self.rows.closed().is_cancelled()
    }

    /// Returns when this CA is closed.
    pub(crate) async fn closed(&self) {
        self.rows.closed().cancelled().await;
    }

    /// Runs work on the folder outside the runtime's threads, because it signs and flushes, and commits the changed
    /// files.
    async fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut CaFolder, SystemTime) -> Result<T, CaServiceError> + Send + 'static,
    ) -> Result<T, CaServiceError> {
        if !self.is_open() {
            return Err(CaServiceError::Closed);
        }
        // A revocation does not wait until the clock is corrected: members also accept it from a list that is not valid
        // yet.
        let environment = &self.placement.environment;
        let now = environment.signing_time();
        let now = now.unwrap_or_else(|_disagreement| environment.now());
        let mut committed = self.files.lock().await;
        let (folder, edition) = (Arc::clone(&self.folder), committed.0);
        let keys = keys_of(&committed.1);
        let worked = tokio::task::spawn_blocking(move || {
            let mut folder = folder.lock().unwrap_or_else(PoisonError::into_inner);
            let folder = folder.as_mut().ok_or(CaServiceError::Closed)?;
            let result = work(folder, now);
            // Work that failed may have completed some of its steps.
            let files = folder.changed_files(edition, &keys)?;
            let files = files.map(|files| (folder.edition(), files));
            Ok::<_, CaServiceError>((result, files))
        });
        let (result, files) = worked
            .await
            .map_err(|_stopping| CaServiceError::Stopping)??;
        if let Some(files) = files {
            let writes = rows::changed(&committed.1, &files.1);
            self.rows.commit(writes).await?;
            *committed = files;
        }
        result
    }

    /// Connects the mesh, whose members new nodes are told about.
    pub(crate) fn attach(&self, mesh: &Arc<Mesh>) {
        let _once = self.mesh.set(Arc::downgrade(mesh));
    }

    /// The current roster.
    pub fn roster(&self) -> Arc<Roster> {
        Arc::clone(&self.shown.read().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn data(&self) -> &Path {
        &self.placement.data
    }

    /// The time by which join tokens and certificates expire.
    fn now_ms(&self) -> u64 {
        self.placement.environment.expiry_ms()
    }

    /// Checks that most members do not contradict this node's clock, so that it may sign certificates.
    fn check_clock(&self) -> Result<(), CaServiceError> {
        self.placement.environment.signing_time()?;
        Ok(())
    }

    /// Replaces the roster, once the next one is committed.
    async fn replace_roster(
        &self,
        roster: &mut MutexGuard<'_, Roster>,
        next: Roster,
    ) -> Result<(), CaServiceError> {
        if next != **roster {
            let writes = vec![(ROSTER.to_owned(), Some(encode_roster(&next)))];
            self.rows.commit(writes).await?;
            *self.shown.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(next.clone());
            **roster = next;
        }
        Ok(())
    }

    /// A report of the authority's certificates, keys and lists.
    pub async fn report(&self) -> Result<CaReport, CaServiceError> {
        let members = self.members(&*self.roster.lock().await);
        self.work(move |folder, now| Ok(folder.report_of_cluster(&members, now)?))
            .await
    }

    /// Records an action of the authority in the audit log. Requests over the API are recorded there, before the
    /// action.
    fn record_event(&self, kind: EventType, action: &str, resource: &str, words: &str) {
        let event = self.placement.audit.event(kind, action, resource);
        self.placement.audit.append(match words {
            "" => event,
            words => event.ended(Ending::Success, words),
        });
    }

    fn mesh(&self) -> Option<Arc<Mesh>> {
        self.mesh.get()?.upgrade()
    }
}

/// The name of a member in the audit log.
fn node_named(name: &str) -> String {
    format!("node:{name}")
}

pub(super) fn encode_roster(roster: &Roster) -> Vec<u8> {
    serde_json::to_vec(roster).expect("the roster has only string keys")
}

/// Writes the authority's committed files into the node's folder and opens it. Returns the files that are in use.
///
/// With `keeps_changes` the folder is used as it is if it continues the committed authority: an operator has changed it
/// while the node was stopped, or has moved a root's key elsewhere.
async fn open_folder(
    placement: &CaPlacement,
    committed: Files,
    keeps_changes: bool,
) -> Result<(CaFolder, Files), CaServiceError> {
    let path = authority_folder(&placement.data);
    let (keys, now) = (Arc::clone(&placement.keys), placement.environment.now());
    let opened = tokio::task::spawn_blocking(move || {
        let held = CaView::find(&path).ok().flatten();
        let held = held.filter(|held| keeps_changes && held.continues(&committed, now));
        let files = held.and_then(|held| held.files().ok());
        let files = files.unwrap_or(committed);
        write_files(&path, &files)?;
        let keys = CaView::read(&path)?.opened_by(&keys);
        let folder = CaFolder::open(&path, keys.ok_or(CaServiceError::NoPassphrase)?)?;
        if let Some(note) = folder.passphrase_note() {
            tracing::warn!("{note}");
        }
        Ok((folder, files))
    });
    opened.await.map_err(|_stopping| CaServiceError::Stopping)?
}
