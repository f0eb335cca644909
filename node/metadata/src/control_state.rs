//! The handle of the replicated state on this node: open, read, stop.

use std::{
    collections::BTreeMap,
    fmt,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use caxton_consensus::{
    FoundError, VoterId,
    control::{EraseError, Group, OpenGroupError},
};
use caxton_environment::Environment;
use caxton_files::{FileError, durable};
use caxton_mesh::{
    CallError, Mesh, PeerName,
    call::{Call, Payload},
    membership::SharedView,
};
use caxton_store::log::Log;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    change::{CommitError, Entry, GroupKey, Row, with_history},
    copy_file::{CopyFile, read_copy},
    divergence::Diverged,
    network::{Connected, Network, Sender},
    permission::{ACCESS, ACCESS_KEY, members},
    published::{Changes, Cursor, Published, SharedRows},
    role::{Leading, Role},
    rows::Rows,
    survivor,
    voter_file::{VoterFile, VoterFileError},
    voter_row::VoterRow,
};

/// How long another voter may take to lead before this node stops; usually it takes milliseconds.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(1);
/// A group of one leads as soon as its log is applied.
const ALONE_TIMEOUT: Duration = Duration::from_secs(60);

/// The folder of the replicated state in this data folder.
pub fn control_folder(data: &Path) -> PathBuf {
    data.join("control")
}

/// What the replicated state needs of its node.
#[derive(Debug)]
pub struct ControlParts {
    /// The name of this node.
    pub name: PeerName,
    /// The folder for its files, which is created.
    pub folder: PathBuf,
    /// The log of this node.
    pub log: Log,
    /// The configured number of voters: `cluster.voters`.
    pub voters: usize,
    /// Whether this node can open the certificate authority.
    pub can_sign: bool,
    pub environment: Arc<Environment>,
}

/// The replicated state cannot be opened. Existing files are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum OpenControlError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Voter(#[from] VoterFileError),
    #[error(transparent)]
    Group(#[from] OpenGroupError),
    #[error("cannot found the control group")]
    Found(#[from] FoundError),
    /// Log and snapshot of an earlier part cannot be erased.
    #[error("cannot begin a new part in the control group")]
    Erase(#[from] EraseError),
    #[error("the control group of this node does not start: {0}")]
    Start(String),
    /// The first rows cannot be written.
    #[error("cannot write the first rows of the replicated state")]
    Import(#[source] CommitError),
}

/// This node's part in the control group.
#[derive(Clone, Debug)]
pub(super) struct Part {
    pub(super) id: VoterId,
    pub(super) group: Group,
}

/// The replicated state on this node.
pub struct ControlState {
    pub(super) parts: ControlParts,
    pub(super) rows: SharedRows,
    /// The file of this node's part.
    pub(super) voter: watch::Sender<Option<VoterFile>>,
    /// `None` on a node outside the group, and before a voter may take part again.
    pub(super) part: watch::Sender<Option<Part>>,
    /// `None` until the mesh runs.
    pub(super) sender: watch::Sender<Option<Sender>>,
    pub(super) role: watch::Sender<Role>,
    /// The leader that the followed member names.
    pub(super) followed_leader: watch::Sender<Option<PeerName>>,
    /// When the leader of the group last sent a request to this member.
    pub(super) heartbeat: Mutex<Option<Instant>>,
    /// Since when no node leads, as far as this node knows.
    pub(super) leaderless: Mutex<Option<Instant>>,
    /// This node could not open the certificate authority, for example because it has a wrong passphrase.
    is_locked: AtomicBool,
    /// The provider with the authority's keys does not work on this node.
    pub(super) lacks_provider: AtomicBool,
    pub(super) has_caught_up: AtomicBool,
    pub(super) diverged: Diverged,
    /// Held while this node's part begins or ends.
    pub(super) changing_part: tokio::sync::Mutex<()>,
    /// Held while a transaction is written in several entries.
    pub(super) writing_parts: tokio::sync::Mutex<()>,
    pub(super) copy_file: Arc<tokio::sync::Mutex<CopyFile>>,
    pub(super) stop: CancellationToken,
    pub(super) tasks: TaskTracker,
}

impl fmt::Debug for ControlState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ControlState")
            .field("name", &self.parts.name)
            .finish_non_exhaustive()
    }
}

impl ControlState {
    /// Opens this node's part. `import` has the rows of a new group that this node founds; `None` on a node that joined
    /// another's cluster. Once the group exists, `import` is ignored.
    ///
    /// A single node leads when this returns. A node of a larger cluster reads the rows of its last run until the mesh runs.
    pub async fn open(
        parts: ControlParts,
        import: Option<Vec<(String, Vec<u8>)>>,
    ) -> Result<Arc<Self>, OpenControlError> {
        let folder = parts.folder.clone();
        durable::make_folder(&folder)?;
        let voter = VoterFile::read(&folder)?;
        // The log of an only voter has all rows, and a copy can be older or that of another cluster.
        let recovered = survivor::recovered(&folder)?;
        let is_alone =
            recovered.is_some() || voter.map_or(import.is_some(), |voter| !voter.has_others);
        let copy = if is_alone { None } else { read_copy(&folder) };
        let state = Arc::new(Self {
            parts,
            rows: Arc::new(Published::new(copy)),
            voter: watch::Sender::new(voter),
            part: watch::Sender::new(None),
            sender: watch::Sender::new(None),
            role: watch::Sender::new(Role::Follower { leader: None }),
            followed_leader: watch::Sender::new(None),
            heartbeat: Mutex::default(),
            leaderless: Mutex::new(Some(Instant::now())),
            is_locked: AtomicBool::new(false),
            lacks_provider: AtomicBool::new(false),
            has_caught_up: AtomicBool::new(false),
            diverged: Diverged::default(),
            changing_part: tokio::sync::Mutex::default(),
            writing_parts: tokio::sync::Mutex::default(),
            copy_file: Arc::new(CopyFile::new(folder).into()),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
        });
        let opened = Arc::clone(&state).start(import, recovered).await;
        if opened.is_err() {
            state.stop().await;
        }
        opened.map(|()| state)
    }

    async fn start(
        self: Arc<Self>,
        import: Option<Vec<(String, Vec<u8>)>>,
        recovered: Option<Rows>,
    ) -> Result<(), OpenControlError> {
        if recovered.is_some() {
            self.keep_voter(self.new_voter(false))?;
        }
        self.open_alone(import.is_some()).await?;
        self.spawn(Self::watch_role);
        let part = self.part.borrow().clone();
        if let Some(part) = part {
            self.lead_alone(&part, import, recovered).await?;
        }
        self.spawn(Self::report_changes);
        self.spawn(Self::take_part_again);
        self.spawn(Self::follow);
        self.spawn(Self::catch_up);
        self.spawn(Self::keep_copy);
        self.spawn(Self::keep_members);
        Ok(())
    }

    /// Runs a task until the node stops.
    fn spawn<F: Future<Output = ()> + Send + 'static>(
        self: &Arc<Self>,
        task: impl FnOnce(Arc<Self>) -> F,
    ) {
        self.run(task(Arc::clone(self)));
    }

    /// The same for a task that uses this state.
    pub fn run(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            stop.run_until_cancelled(task).await;
        });
    }

    /// Waits until the only voter leads, and writes the first rows of a new group.
    async fn lead_alone(
        &self,
        part: &Part,
        import: Option<Vec<(String, Vec<u8>)>>,
        recovered: Option<Rows>,
    ) -> Result<(), OpenControlError> {
        let mut status = part.group.status();
        let leads = status.wait_for(|status| status.leads);
        if !matches!(timeout(ALONE_TIMEOUT, leads).await, Ok(Ok(_))) {
            let trouble = part.group.status().borrow().trouble.clone();
            let trouble = trouble.unwrap_or_else(|| "its only voter does not lead".to_owned());
            return Err(OpenControlError::Start(trouble));
        }
        if let Some(rows) = recovered {
            self.write_recovered(part, rows).await?;
        } else if self.rows.with(|rows| rows.group()) == GroupKey::default() {
            let group = with_history(self.parts.environment.bytes(), self.next_history());
            let rows = import.unwrap_or_else(|| self.saved_access());
            let entry = Entry::Found { group, rows };
            let written = self.propose(part, &entry).await;
            written.map_err(|failed| OpenControlError::Import(failed.into()))?;
        }
        let own = VoterRow {
            name: self.parts.name.to_string(),
            can_sign: self.parts.can_sign,
        };
        let written = self.write_voter(part, part.id, &own).await;
        written.map_err(OpenControlError::Import)?;
        // Readers of the role must not see a new group without a leader.
        let mut role = self.role.subscribe();
        let is_leader = |role: &Role| matches!(role, Role::Leader { .. });
        let leads = role.wait_for(is_leader);
        match timeout(ALONE_TIMEOUT, leads).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => {
                let reason = "its only voter may not act".to_owned();
                Err(OpenControlError::Start(reason))
            }
        }
    }

    /// The access state in the copy, for an only voter that has lost its log and its snapshot.
    fn saved_access(&self) -> Vec<(String, Vec<u8>)> {
        let copy = read_copy(&self.parts.folder).unwrap_or_default();
        let rows = copy.list(ACCESS).chain(copy.list(ACCESS_KEY));
        rows.map(|(name, row)| (name.to_string(), row.bytes.to_vec()))
            .collect()
    }

    /// From now on, other members can be reached. `control_nodes` returns those of the newest signed cluster state.
    pub fn attach(
        &self,
        mesh: &Arc<Mesh>,
        control_nodes: impl Fn() -> Vec<String> + Send + Sync + 'static,
    ) {
        let mesh = Arc::downgrade(mesh);
        self.connect(Arc::new(Connected {
            mesh,
            control_nodes,
        }));
    }

    /// [`Self::attach`] for another network than the mesh.
    pub fn connect(&self, network: Arc<dyn Network>) {
        self.sender.send_replace(Some(Sender(network)));
    }

    /// Waits until other members can be reached.
    pub(super) async fn connected(&self) -> Option<Sender> {
        let mut senders = self.sender.subscribe();
        let sender = senders.wait_for(Option::is_some).await.ok()?;
        sender.clone()
    }

    /// Calls another member.
    pub async fn call<Q: Payload, A: Payload>(
        &self,
        to: &PeerName,
        call: Call<Q, A>,
        request: Q,
        limit: Duration,
    ) -> Result<A, CallError> {
        let sender = self.sender.borrow().clone();
        let sender = sender.ok_or_else(|| CallError::Unreachable(Arc::clone(to)))?;
        sender.call(to, call, request, limit).await
    }

    /// The members as gossip knows them; `None` without a mesh.
    pub fn view(&self) -> Option<SharedView> {
        let view = self.sender.borrow().as_ref()?.view()?;
        Some(Arc::clone(&view.borrow()))
    }

    /// The name of this node.
    pub fn name(&self) -> &str {
        &self.parts.name
    }

    /// The names of all members, including those that are down.
    pub fn members(&self) -> Vec<String> {
        self.rows
            .with(members)
            .map(|(names, _)| names)
            .unwrap_or_default()
    }

    /// The rows whose names start with `prefix`, and that have changed since the call that returned `since`.
    pub fn changes(&self, prefix: &str, since: Cursor) -> Changes {
        self.rows.changes(since, |name| name.starts_with(prefix))
    }

    /// A row of the local copy: exact on the leader, a moment old elsewhere.
    pub fn get(&self, name: &str) -> Option<Row> {
        self.rows.get(name)
    }

    /// The rows whose names start with `prefix`, by name.
    pub fn list(&self, prefix: &str) -> Vec<(String, Row)> {
        self.rows.list(prefix)
    }

    /// Whether one of these rows is wanted. It stops at the first.
    pub fn has_row(&self, prefix: &str, is_wanted: impl Fn(&Row) -> bool) -> bool {
        self.rows
            .with(|rows| rows.list(prefix).any(|(_, row)| is_wanted(&row)))
    }

    /// The id of the group and its history. With another one, all rows of the local copy were replaced.
    pub fn group(&self) -> [u8; 16] {
        self.rows.with(|rows| rows.group())
    }

    /// The revision of the local copy, which changes with every transaction. It also notifies when the rows are replaced.
    pub fn revision(&self) -> watch::Receiver<u64> {
        self.rows.revision()
    }

    /// Who leads, now and whenever it changes.
    pub fn role(&self) -> watch::Receiver<Role> {
        self.role.subscribe()
    }

    /// How many nodes vote in the control group. A node outside it also counts members that do not vote yet.
    pub fn voters(&self) -> usize {
        let part = self.part.borrow().clone();
        let voters = part.map_or(0, |part| part.group.status().borrow().voters.len());
        if voters > 0 {
            voters
        } else {
            self.rows.with(VoterRow::all).len()
        }
    }

    /// Lets another voter lead, so that the others need no election when this node has stopped.
    async fn hand_over(&self) {
        let Some(Leading { part, status }) = self.leadership() else {
            return;
        };
        let rows = self.rows.with(VoterRow::all);
        let others = status.voters.iter().filter(|id| **id != part.id);
        let next = others.max_by_key(|id| {
            let can_sign = rows.get(*id).is_some_and(|row| row.can_sign);
            (can_sign, status.followers.get(*id).map(|one| one.position))
        });
        let Some(next) = next else { return };
        let handed_over = timeout(HAND_OVER_TIMEOUT, part.group.hand_over(*next)).await;
        if !matches!(handed_over, Ok(Ok(()))) {
            tracing::info!("no other node took over the control group; the others elect a leader");
        }
    }

    /// Ends this node's part, and returns once its writes are finished. The group goes on without it.
    pub async fn stop(&self) {
        self.hand_over().await;
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        let _last_change = self.changing_part.lock().await;
        let part = self.part.send_replace(None);
        if let Some(part) = part {
            part.group.stop().await;
        }
        self.write_copy().await;
    }

    /// The name of a member of the group.
    pub(super) fn name_of(&self, voter: VoterId) -> Option<PeerName> {
        let found = self.rows.with(|rows| VoterRow::find(rows, voter));
        found.map(|member| member.name.into())
    }

    /// Notes whether this node could open the certificate authority. If not, another one should lead.
    pub fn note_authority(&self, is_opened: bool) {
        self.is_locked.store(!is_opened, Ordering::Release);
    }

    /// Notes whether the provider with the authority's keys works on this node. If not, one on which it does should lead.
    pub fn note_provider(&self, works: bool) {
        self.lacks_provider.store(!works, Ordering::Release);
    }

    /// Whether this node can open the certificate authority.
    pub fn can_sign(&self) -> bool {
        self.parts.can_sign && !self.is_locked.load(Ordering::Acquire)
    }

    /// Whether this node has a passphrase, but cannot open the certificate authority with it.
    pub fn has_wrong_passphrase(&self) -> bool {
        self.parts.can_sign && !self.can_sign()
    }

    /// The names of the group's members, and whether each can open the certificate authority.
    pub fn control_nodes(&self) -> BTreeMap<String, bool> {
        let rows = self.rows.with(VoterRow::all).into_values();
        rows.map(|row| (row.name, row.can_sign)).collect()
    }
}
