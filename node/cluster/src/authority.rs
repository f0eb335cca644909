//! Opens the cluster's certificate authority on the node that leads the control group, and closes it when another leads.
//!
//! Other members of the group that can sign keep a copy of the authority's folder and decrypt its keys beforehand, so that
//! an election adds almost nothing to the time without a CA.

use std::{
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
    sync::{
        Arc, Mutex, OnceLock, PoisonError, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime},
};

use caxton_access::service::RevocationLists;
use caxton_ca::{CaFolder, Files, authority_folder, write_files};
use caxton_mesh::{Mesh, PeerName, membership::Member};
use caxton_metadata::Role;
use futures_util::stream::{self, BoxStream};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    ca::{Ca, CaPlacement, CaServiceError, rows},
    import::is_replaced,
    maintenance::{CA_FACT, STATE_FACT},
    own_lists::renewed_without_ca,
    state::{Rank, SignedState},
};

/// Delay before a CA that could not be opened is tried again. It doubles with each failure, because each attempt commits.
const RETRY: Duration = Duration::from_secs(1);
/// The longest such delay.
const RETRY_MAX: Duration = Duration::from_secs(30);
/// How long a request waits for the CA of a node that was just elected.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// How much longer it waits for an attempt in progress. After a start of all nodes, none has decrypted the keys beforehand, and a
/// busy machine needs seconds for each.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(20);
const MAINTAIN_EVERY: Duration = Duration::from_secs(1);
/// How often a node that does not lead looks for new keys.
const PREPARE_EVERY: Duration = Duration::from_secs(10);

/// The error while no control node can act as the CA.
pub const NO_PASSPHRASE: &str = "no control node with the CA's passphrase is running, so nothing was changed: start one, or set or correct security.ca_passphrase_file on another control node and restart it";

/// The certificate authority of a cluster, as one of its members sees it.
pub struct MemberCa {
    placement: CaPlacement,
    open: watch::Sender<Option<Arc<Ca>>>,
    /// The term in which the CA was opened.
    term: Mutex<u64>,
    /// Members have a later state than this node, whose disk was restored.
    waits_for_members: AtomicBool,
    mesh: OnceLock<Weak<Mesh>>,
    /// Held while the folder is copied, which goes on for a moment when this node is elected.
    copying: Arc<tokio::sync::Mutex<()>>,
    /// Held during an attempt to open the CA.
    opening: tokio::sync::Mutex<()>,
}

impl fmt::Debug for MemberCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemberCa").finish_non_exhaustive()
    }
}

impl MemberCa {
    pub(crate) fn new(placement: CaPlacement) -> Self {
        Self {
            placement,
            open: watch::Sender::new(None),
            term: Mutex::default(),
            waits_for_members: AtomicBool::new(false),
            mesh: OnceLock::new(),
            copying: Arc::default(),
            opening: tokio::sync::Mutex::default(),
        }
    }

    /// Connects the mesh.
    pub(super) fn attach(&self, mesh: &Arc<Mesh>) {
        let _once = self.mesh.set(Arc::downgrade(mesh));
        if let Some(ca) = self.ca() {
            ca.attach(mesh);
        }
    }

    /// The CA, if it runs on this node now.
    pub fn ca(&self) -> Option<Arc<Ca>> {
        let open = self.open.borrow();
        open.as_ref().filter(|ca| ca.is_open()).cloned()
    }

    /// The CA, if this node leads. Just after an election this waits until it is open.
    pub async fn acting(&self) -> Option<Arc<Ca>> {
        if let Some(ca) = self.ca() {
            return Some(ca);
        }
        self.leads()?;
        let mut open = self.open.subscribe();
        let opened = open.wait_for(|ca| ca.as_ref().is_some_and(|ca| ca.is_open()));
        if timeout(OPEN_TIMEOUT, opened).await.is_err() {
            drop(timeout(ATTEMPT_TIMEOUT, self.opening.lock()).await);
        }
        self.ca()
    }

    /// Whether this node leads, but cannot decrypt the keys of the CA. It hands the leadership to a node that can, if one
    /// runs.
    pub fn lacks_passphrase(&self) -> bool {
        self.leads().is_some() && !self.placement.control.can_sign()
    }

    /// Notifies when the CA is opened or closed on this node.
    pub(crate) fn changes(&self) -> watch::Receiver<Option<Arc<Ca>>> {
        self.open.subscribe()
    }

    /// The newest cluster state of this node, and its changes.
    pub(crate) fn state(&self) -> watch::Receiver<Arc<SignedState>> {
        self.placement.state.state()
    }

    /// The term in which this node leads.
    fn leads(&self) -> Option<u64> {
        match *self.placement.control.role().borrow() {
            Role::Leader { term } => Some(term),
            Role::Follower { .. } => None,
        }
    }

    /// The other members that are connected.
    fn connected(&self) -> Vec<PeerName> {
        let Some(mesh) = self.mesh.get().and_then(Weak::upgrade) else {
            return Vec::new();
        };
        let view = mesh.view().borrow().clone();
        let others = view
            .members
            .iter()
            .filter(|member| !member.is_own && member.is_connected);
        others.map(|member| Arc::clone(&member.name)).collect()
    }

    /// Opens the CA if this node leads.
    ///
    /// # Errors
    /// As [`Ca::open`].
    pub(super) async fn open(&self, is_first: bool) -> Result<(), CaServiceError> {
        let Some(term) = self.leads() else {
            return Ok(());
        };
        let _until_the_end = self.opening.lock().await;
        self.close().await;
        drop(self.copying.lock().await);
        let ca = Ca::open(self.placement.clone(), is_first).await?;
        if let Some(mesh) = self.mesh.get().and_then(Weak::upgrade) {
            ca.attach(&mesh);
        }
        *self.term.lock().unwrap_or_else(PoisonError::into_inner) = term;
        self.open.send_replace(Some(ca));
        tracing::info!(
            term,
            "this node acts as the cluster's certificate authority"
        );
        Ok(())
    }

    /// Delays the CA of a node that leads alone, but whose members have a later state: until they show that none of them
    /// acts as the CA.
    ///
    /// SECURITY: otherwise an old copy of a node would sign states that outrank those of the cluster.
    pub(super) fn wait_for_members(&self) {
        self.waits_for_members.store(true, Ordering::Release);
    }

    /// Whether the CA must wait still.
    fn must_wait(&self) -> bool {
        if !self.waits_for_members.load(Ordering::Acquire) {
            return false;
        }
        let Some(mesh) = self.mesh.get().and_then(Weak::upgrade) else {
            return true;
        };
        let view = mesh.view().borrow().clone();
        let others = view.members.iter().filter(|member| !member.is_own);
        let is_known =
            |member: &&Member| member.is_connected && member.facts.contains_key(STATE_FACT);
        let known = others.clone().filter(is_known).count();
        let is_another = others
            .clone()
            .any(|member| member.is_connected && member.facts.contains_key(CA_FACT));
        let must_wait = is_another
            || self.is_replaced(others.clone())
            || known == 0
            || known * 2 < others.count();
        self.waits_for_members.store(must_wait, Ordering::Release);
        must_wait
    }

    /// Whether other nodes have continued the CA since this node's control group was saved. During an election none of them
    /// acts as the CA.
    fn is_replaced<'a>(&self, mut others: impl Iterator<Item = &'a Member>) -> bool {
        let current = self.placement.state.current();
        let has_group = |member: &Member| {
            let mark = member.facts.get(STATE_FACT);
            let rank = mark.and_then(|mark| mark.parse::<Rank>().ok());
            member.is_connected && rank.is_some_and(Rank::has_control_group)
        };
        // The members' state is fetched within a second.
        (!current.rank.has_control_group() && others.any(has_group))
            || is_replaced(
                &self.placement.control,
                &current,
                self.placement.environment.now(),
            )
    }

    /// Closes the CA of a node that does not lead, or leads only an old copy of the control group.
    ///
    /// Changes that only such a copy has committed are void. With them, this node would refuse the cluster's state.
    async fn withdraw(&self) {
        let ca = self.open.borrow().clone();
        self.close().await;
        let state = &self.placement.state;
        if let Some(agreed) = ca.and_then(|ca| ca.agreed())
            && !state.current().rank.has_control_group()
            && let Err(error) = state.publish(SignedState::clone(&agreed))
        {
            tracing::warn!(%error, "the cluster's state could not be written to the disk");
        }
    }

    /// Closes the CA of an old copy of a node that has met the cluster.
    pub(super) async fn stand_back(&self) {
        self.wait_for_members();
        self.withdraw().await;
    }

    async fn close(&self) {
        let former = self.open.send_replace(None);
        if let Some(ca) = former {
            ca.close().await;
        }
    }

    /// The CA, if it was opened in this term.
    fn ca_of(&self, term: u64) -> Option<Arc<Ca>> {
        let opened = *self.term.lock().unwrap_or_else(PoisonError::into_inner);
        self.ca().filter(|_| opened == term)
    }

    /// Renews the revocation lists of a cluster that can elect no leader without them.
    pub(super) async fn renew_lists(&self, seeds: &[SocketAddr]) {
        match renewed_without_ca(&self.placement, seeds, &self.copying).await {
            Ok(None) => {}
            Ok(Some(renewed)) => {
                tracing::warn!("no member had valid revocation lists: this node has renewed them");
                if let Err(error) = self.placement.state.take(renewed) {
                    tracing::warn!(%error, "the cluster's state could not be saved");
                }
            }
            Err(error) => tracing::warn!(%error, "this node cannot renew the revocation lists"),
        }
    }

    /// Maintains the CA while it runs on this node, until this is dropped. A provider that hangs delays only this loop.
    pub(super) async fn maintain(&self) {
        let mut ticks = tokio::time::interval(MAINTAIN_EVERY);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut logged, mut required): (Option<String>, _) = (None, Vec::new());
        let (mut job, mut backlog) = (None, 0);
        loop {
            ticks.tick().await;
            let CaPlacement {
                keys,
                provider,
                control,
                ..
            } = &self.placement;
            if provider.is_some() {
                let files = control.list(&format!("{}0/keys/", rows::FILES));
                if files != required {
                    keys.require(files.iter().map(|(_, row)| &*row.bytes));
                    required = files;
                }
                control.note_provider(keys.providers.have_required());
            }
            let Some(ca) = self.ca() else {
                job = None;
                continue;
            };
            let job = job.get_or_insert_with(|| self.placement.environment.job("rotation-ca"));
            let done = ca.maintain().await;
            if let Ok(behind) = done {
                backlog = behind as u64;
                job.succeed(backlog);
            }
            // Another node may lead since.
            let error = done.err().filter(|_| ca.is_open());
            if error.is_some() {
                job.fail("its keys or revocation lists cannot be renewed", backlog);
            }
            let error = error.map(|error| error.to_string());
            if error.is_some() && error != logged {
                tracing::error!(error, "certificate authority maintenance failed");
            }
            logged = error;
        }
    }

    /// Keeps a copy of the authority's folder and decrypts new keys, as long as this node does not lead.
    async fn prepare(&self) {
        let mut revision = self.placement.control.revision();
        let mut prepared: Vec<String> = Vec::new();
        let mut logged: Option<String> = None;
        loop {
            let files = rows::files(&self.placement.control);
            let names: Vec<String> = files.keys().cloned().collect();
            let has_files = !names.is_empty();
            if names != prepared && has_files {
                let copied = self.copy(files).await;
                self.placement.control.note_authority(copied.is_ok());
                let error = copied.err().map(|error| error.to_string());
                if error.is_none() {
                    prepared = names;
                } else if error != logged {
                    let error = error.as_deref();
                    tracing::error!(
                        error,
                        "this node cannot act as the cluster's certificate authority: check security.ca_passphrase_file and security.ca_provider"
                    );
                }
                logged = error;
            }
            // After a start, the files arrive with the rows of the group.
            if has_files {
                sleep(PREPARE_EVERY).await;
            }
            if revision.changed().await.is_err() {
                return;
            }
        }
    }

    async fn copy(&self, files: Files) -> Result<(), CaServiceError> {
        let CaPlacement { keys, provider, .. } = &self.placement;
        let keys = match keys.for_files(&files) {
            Some(keys) => keys,
            // Another member of the group signs.
            None if keys.passphrase.is_none() && provider.is_none() => return Ok(()),
            None => return Err(CaServiceError::NoPassphrase),
        };
        let path = authority_folder(&self.placement.data);
        let copying = Arc::clone(&self.copying).lock_owned().await;
        let copied = tokio::task::spawn_blocking(move || {
            let _until_the_end = copying;
            write_files(&path, &files)?;
            // The passphrase remembers the keys that it has decrypted.
            CaFolder::open(&path, keys).map(drop)
        });
        copied
            .await
            .map_err(|_stopping| CaServiceError::Stopping)??;
        Ok(())
    }
}

impl RevocationLists for MemberCa {
    fn valid_until(&self) -> Option<SystemTime> {
        let state = self.placement.state.current();
        (state.bundle.revocations().valid_until()).filter(|_| self.ca().is_none())
    }

    fn changes(&self) -> BoxStream<'static, ()> {
        let watched = (self.state(), self.open.subscribe());
        Box::pin(stream::unfold(
            watched,
            |(mut state, mut open)| async move {
                let changed = tokio::select! {
                    changed = state.changed() => changed,
                    changed = open.changed() => changed,
                };
                changed.ok().map(|()| ((), (state, open)))
            },
        ))
    }
}

/// Whether the CA was not opened only for lack of a passphrase, while a connected control node can sign and take over.
fn is_expected(
    error: &CaServiceError,
    can_sign: &BTreeMap<String, bool>,
    connected: &[PeerName],
) -> bool {
    matches!(error, CaServiceError::NoPassphrase)
        && connected
            .iter()
            .any(|name| can_sign.get(&**name) == Some(&true))
}

/// The delay after so many failures in a row.
fn retry_after(failures: u32) -> Duration {
    let doubled = 2_u32.saturating_pow(failures.saturating_sub(1));
    RETRY.saturating_mul(doubled).min(RETRY_MAX)
}

/// Follows the leadership of the control group until the node stops.
pub async fn run(authority: Arc<MemberCa>, stop: CancellationToken) {
    let mut role = authority.placement.control.role();
    let (mut logged, mut failures) = (None, 0);
    loop {
        role.mark_unchanged();
        let Some(term) = authority.leads() else {
            (logged, failures) = (None, 0);
            authority.withdraw().await;
            authority.waits_for_members.store(false, Ordering::Release);
            tokio::select! {
                () = stop.cancelled() => break,
                changed = role.changed() => if changed.is_err() { break },
                () = authority.prepare() => break,
            }
            continue;
        };
        if authority.ca_of(term).is_none() && !authority.must_wait() {
            let opened = authority.open(false).await;
            authority.placement.control.note_authority(opened.is_ok());
            let failure = opened.err().map(|error| {
                let signers = authority.placement.control.control_nodes();
                (
                    error.to_string(),
                    is_expected(&error, &signers, &authority.connected()),
                )
            });
            match &failure {
                Some((_, true)) if failure != logged => tracing::info!(
                    "this node leads without the CA's passphrase: a control node that has it will take over"
                ),
                Some((error, false)) if failure != logged => {
                    tracing::error!(%error, "the cluster's certificate authority cannot be opened on this node");
                }
                _ => {}
            }
            failures = if failure.is_some() { failures + 1 } else { 0 };
            logged = failure;
        } else {
            failures = 0;
        }
        let open = authority.ca_of(term);
        let ended = async {
            match &open {
                Some(ca) => ca.closed().await,
                None => sleep(retry_after(failures)).await,
            }
        };
        tokio::select! {
            () = stop.cancelled() => break,
            changed = role.changed() => if changed.is_err() { break },
            () = ended => {}
        }
    }
    authority.close().await;
}

#[cfg(test)]
mod access_tests;
#[cfg(test)]
mod tests;
