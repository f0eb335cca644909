//! The service of this node's copies, and what its tasks share.

use std::{
    collections::{BTreeMap, HashSet},
    fmt,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use arc_swap::{ArcSwap, ArcSwapOption};
use caxton_actors::ports::{Clock, Digest, PartitionId};
use caxton_capabilities::Name;
use caxton_store::{Options, StoredLedger, copies::CopyRows};
use tokio::{sync::watch, time::Instant};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    copy::LocalCopy,
    links::{Links, Urgency},
    reports::Peers,
    session::Session,
    wire::{Call, encode},
};
use crate::{
    layout::Layout,
    locked,
    ports::{CallError, Cluster, Disk, DiskId, Host},
    report::Fitness,
};

/// What the service is made of.
pub struct ServiceParts {
    /// The name of this node.
    pub own: Name,
    pub labels: BTreeMap<String, String>,
    pub cluster: Arc<dyn Cluster>,
    pub disk: Arc<dyn Disk>,
    pub clock: Arc<dyn Clock>,
    pub options: Options,
    pub sealing: caxton_store::Sealing,
}

impl fmt::Debug for ServiceParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceParts")
            .field("own", &self.own)
            .finish_non_exhaustive()
    }
}

/// Keeps this node's copies of partitions.
pub struct CopyService {
    pub(super) parts: ServiceParts,
    pub(super) links: Links,
    pub(super) revision: watch::Receiver<u64>,
    layout: ArcSwap<(u64, Arc<Layout>)>,
    /// `None` until the control group has confirmed it.
    pub(super) disk_id: Mutex<Option<DiskId>>,
    pub(super) session: ArcSwapOption<Session>,
    /// Why the disk cannot be used.
    pub(super) trouble: Mutex<Option<String>>,
    pub(super) peers: Peers,
    /// Notifies when other nodes should receive a new report.
    pub(super) changed: watch::Sender<()>,
    /// Since when each member has been down, as far as this node has seen.
    pub(super) down_since: Mutex<BTreeMap<Name, Instant>>,
    /// Held while the layout is changed.
    pub(super) planning: tokio::sync::Mutex<()>,
    /// Held while partitions are handed over.
    pub(super) balancing: tokio::sync::Mutex<()>,
    pub(super) is_disk_short: AtomicBool,
    pub(super) is_leaving: AtomicBool,
    pub(super) is_stopping: AtomicBool,
    pub(super) stop: CancellationToken,
    pub(super) tasks: TaskTracker,
}

impl fmt::Debug for CopyService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CopyService")
            .field("own", self.own())
            .finish_non_exhaustive()
    }
}

impl CopyService {
    pub fn new(parts: ServiceParts) -> Arc<Self> {
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        Arc::new(Self {
            links: Links::new(Arc::clone(&parts.cluster), tasks.clone(), stop.clone()),
            revision: parts.cluster.revision(),
            layout: ArcSwap::from_pointee((u64::MAX, Arc::default())),
            parts,
            disk_id: Mutex::default(),
            session: ArcSwapOption::empty(),
            trouble: Mutex::default(),
            peers: Peers::default(),
            changed: watch::Sender::default(),
            down_since: Mutex::default(),
            planning: tokio::sync::Mutex::default(),
            balancing: tokio::sync::Mutex::default(),
            is_disk_short: AtomicBool::new(false),
            is_leaving: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            stop,
            tasks,
        })
    }

    /// Starts the tasks, which run until [`Self::stop`].
    pub fn start(self: &Arc<Self>, host: &Arc<dyn Host>) {
        self.peers.connect(host);
        self.tasks
            .spawn(Arc::clone(self).keep_disk(Arc::clone(host)));
        self.spawn(Arc::clone(self).inform_members());
        self.spawn(Arc::clone(self).plan());
        self.spawn(Arc::clone(self).keep_balance());
    }

    /// Runs a task until the service stops.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks
            .spawn(self.stop.clone().run_until_cancelled_owned(task));
    }

    /// Stops all agents and copies, and saves the rows.
    pub async fn stop(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    pub const fn own(&self) -> &Name {
        &self.parts.own
    }

    pub fn cluster(&self) -> &dyn Cluster {
        &*self.parts.cluster
    }

    /// The layout in this node's rows.
    pub fn layout(&self) -> Arc<Layout> {
        let (revision, known) = (*self.revision.borrow(), self.layout.load());
        if known.0 == revision {
            return Arc::clone(&known.1);
        }
        let layout = Arc::new(Layout::read(self.cluster()));
        self.layout.store(Arc::new((revision, Arc::clone(&layout))));
        layout
    }

    /// Why the disk cannot be used.
    pub fn trouble(&self) -> Option<String> {
        locked(&self.trouble).clone()
    }

    pub(super) fn fitness(&self) -> Fitness {
        if self.is_stopping.load(Ordering::Acquire) {
            Fitness::Stopping
        } else if self.is_disk_short.load(Ordering::Acquire) {
            Fitness::DiskShort
        } else if self.cluster().is_drained() || self.is_leaving.load(Ordering::Acquire) {
            Fitness::Drained
        } else {
            Fitness::Fit
        }
    }

    pub(super) fn copy(&self, partition: PartitionId) -> Option<Arc<LocalCopy>> {
        self.session.load().as_ref()?.copy(partition)
    }

    pub(super) fn copies(&self) -> Vec<Arc<LocalCopy>> {
        self.session
            .load()
            .as_ref()
            .map(|session| session.copies())
            .unwrap_or_default()
    }

    /// The ledger of a partition whose agents run on this node.
    pub fn ledger(&self, partition: PartitionId) -> Option<StoredLedger> {
        self.copy(partition)?.ledger()
    }

    /// The ledgers of all such partitions.
    pub fn ledgers(&self) -> Vec<StoredLedger> {
        self.copies()
            .iter()
            .filter_map(|copy| copy.ledger())
            .collect()
    }

    /// The rows of all copies, whether they lead or not.
    pub fn rows(&self) -> Vec<Arc<CopyRows>> {
        let copies = self.copies().into_iter();
        copies.map(|copy| Arc::clone(&copy.rows)).collect()
    }

    /// The programs that the copies use; `None` if they cannot be read now.
    pub fn used_programs(&self) -> Option<HashSet<Digest>> {
        let Some(session) = self.session.load_full() else {
            return (!self.parts.disk.is_used()).then(HashSet::new);
        };
        let mut used = HashSet::new();
        for rows in session.rows.all() {
            used.extend(rows.view().0.used_programs().ok()?);
        }
        Some(used)
    }

    /// Sends a request to [`Host::serve`] of another node.
    pub async fn call_host(
        &self,
        to: &Name,
        urgency: Urgency,
        request: &[u8],
    ) -> Result<Vec<u8>, CallError> {
        self.links
            .call(to, urgency, encode(&Call::Host, request))
            .await
    }

    /// Asks the planner to move all copies to other nodes; with `false` no longer.
    pub fn set_leaving(&self, is_leaving: bool) {
        self.is_leaving.store(is_leaving, Ordering::Release);
        self.changed.send_replace(());
    }
}
