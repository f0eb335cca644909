//! The handle of a ledger, wherever its rows are: in the store of this node, in a partition that it leads, or in a view that no
//! longer changes. Reads run on the caller's thread; writes are sent to the ledger's writer.

use std::{
    collections::HashSet,
    fmt,
    sync::{
        Arc, PoisonError,
        atomic::Ordering,
        mpsc::{Receiver, RecvTimeoutError, sync_channel},
    },
    time::Duration,
};

use caxton_actors::ports::{Digest, Ledger, LedgerError, PartitionId};
use caxton_capabilities::{AgentId, MessageId};
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

use super::{
    copies::Leading,
    local::{Access, Shared},
    queue::{Queue, Task, WAITING_MAX},
    read::{KvUsage, MessageState, ReadError, Reader},
    recent::Tables,
    sealing::Sealing,
    store::SMALL_BYTES,
    tables::NODE_PREFIX,
    transaction::{Applied, Group},
    uncommitted::Uncommitted,
};

/// How long a read blocks its thread while the database is reopened. Only a large one takes longer.
const REOPENING_MAX: Duration = Duration::from_secs(2);
/// How often it does so. On a full disk each attempt to save closes the database again, after a pause that doubles.
const REOPENINGS_MAX: usize = 6;

/// Where the rows of a ledger are.
#[derive(Clone)]
pub(super) enum Source {
    Node(Arc<Shared>),
    Partition(Arc<Leading>),
    View(Arc<Tables>),
}

/// Agents with their keys and messages. Cheap to clone.
///
/// Reads see all acknowledged writes. Writes are sent to the writer when they are called, before their future is polled, and
/// in the order of the calls.
#[derive(Clone)]
pub struct StoredLedger {
    pub(super) source: Source,
    /// See [`Self::for_agents`].
    is_for_agents: bool,
    pub(super) sealing: Sealing,
}

impl fmt::Debug for StoredLedger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StoredLedger")
            .field(&self.partition())
            .finish()
    }
}

impl Source {
    /// Selects rows. `select` MUST NOT read the disk.
    pub(super) fn select<T>(&self, select: impl FnOnce(&Tables) -> T) -> Result<T, ReadError> {
        match self {
            Self::Node(shared) => {
                match &*shared.access.read().unwrap_or_else(PoisonError::into_inner) {
                    Access::Open(open) => Ok(select(&open.tables)),
                    Access::Failed(reason) => Err(ReadError::Reopening(reason.clone())),
                    Access::Closed => Err(ReadError::Ledger(LedgerError::Closed)),
                }
            }
            Self::Partition(leading) => leading.select(select).map_err(ReadError::Ledger),
            Self::View(tables) => Ok(select(tables)),
        }
    }

    /// The error for an operation whose writer has ended.
    pub(super) const fn ended(&self) -> LedgerError {
        match self {
            Self::Partition(_) => LedgerError::Deposed,
            Self::Node(_) | Self::View(_) => LedgerError::Closed,
        }
    }

    /// Whether the data of agents is likely to be committed.
    pub(super) fn is_writable(&self) -> bool {
        match self {
            Self::Node(shared) => shared.is_writable(),
            Self::Partition(leading) => !leading.is_disk_short(),
            Self::View(_) => false,
        }
    }

    fn queue(&self) -> Option<&Queue> {
        match self {
            Self::Node(shared) => Some(&shared.queue),
            Self::Partition(leading) => Some(&leading.queue),
            Self::View(_) => None,
        }
    }
}

impl StoredLedger {
    pub(super) fn new(source: Source) -> Self {
        Self {
            source,
            is_for_agents: false,
            sealing: Sealing::default(),
        }
    }

    /// The handle for the actors of its agents, which can write early. It reads the messages of an agent also before they are
    /// committed, and so the keys that the agent has written early. Outboxes and replies are read as they are committed.
    #[must_use]
    pub fn for_agents(&self) -> Self {
        Self {
            is_for_agents: true,
            ..self.clone()
        }
    }

    /// What is not committed yet, if this handle uses it.
    pub(super) fn uncommitted(&self) -> Option<&Uncommitted> {
        let queue = self.source.queue().filter(|_| self.is_for_agents);
        queue.map(|queue| &queue.uncommitted)
    }

    /// The partition that this node leads through this handle, if any.
    #[must_use]
    pub fn partition(&self) -> Option<PartitionId> {
        match &self.source {
            Source::Partition(leading) => Some(leading.partition()),
            Source::Node(_) | Source::View(_) => None,
        }
    }

    /// The ledger as it is now, for reading. The database cannot use its pages again while the view exists.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn view(&self) -> Result<Self, LedgerError> {
        let tables = self.read(|reader| reader.select(Tables::clone))?;
        Ok(Self::new(Source::View(Arc::new(tables))))
    }

    /// The programs of all versions of its agents, also of those that are moving.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn used_programs(&self) -> Result<HashSet<Digest>, LedgerError> {
        // In this order: an agent can become a regular one meanwhile.
        let moving = self
            .staged()?
            .into_iter()
            .filter_map(|staged| staged.record);
        let agents = moving.chain(self.agents()?);
        let versions = agents.flat_map(|agent| agent.versions);
        Ok(versions
            .filter_map(|version| version.stored_program())
            .collect())
    }

    /// The state of a message.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn message_state(&self, id: MessageId) -> Result<MessageState, LedgerError> {
        self.read(|reader| reader.message_state(id))
    }

    /// The number and size of an agent's keys.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn usage(&self, agent: AgentId) -> Result<KvUsage, LedgerError> {
        self.read(|reader| reader.usage(agent))
    }

    /// The number of durable messages that are not handled yet, also those of stopped agents.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn pending_count(&self) -> Result<u64, LedgerError> {
        self.read(|reader| reader.pending_count())
    }

    /// A value that the node stores for itself.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn meta_get(&self, name: &str) -> Result<Option<Vec<u8>>, LedgerError> {
        self.read(|reader| reader.fact(name))
    }

    /// Stores a value for the node itself.
    pub fn meta_put(
        &self,
        name: &str,
        value: Vec<u8>,
    ) -> BoxFuture<'static, Result<(), LedgerError>> {
        let name = name.to_owned();
        self.submit(SMALL_BYTES + value.len(), WAITING_MAX, move |group| {
            group.put_fact(&name, &value)
        })
    }

    /// Deletes such a value.
    pub fn meta_remove(&self, name: &str) -> BoxFuture<'static, Result<(), LedgerError>> {
        let name = format!("{NODE_PREFIX}{name}");
        self.submit(SMALL_BYTES, WAITING_MAX, move |group| {
            group.changed |= group.meta.remove(&name)?.is_some();
            Ok(())
        })
    }

    /// The names of the values that start with `prefix`.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn meta_names(&self, prefix: &str) -> Result<Vec<String>, LedgerError> {
        self.read(|reader| reader.fact_names(prefix))
    }

    /// Returns when all earlier writes are durable. On the leader of a partition that confirms that it still leads.
    pub fn flush(&self) -> BoxFuture<'static, Result<(), LedgerError>> {
        self.submit(SMALL_BYTES, WAITING_MAX, |_group| Ok(()))
    }

    /// Reads from the last committed state. If the writer has to reopen the database, this waits for it.
    pub(super) fn read<T>(
        &self,
        read: impl Fn(&Reader<'_>) -> Result<T, ReadError>,
    ) -> Result<T, LedgerError> {
        let mut done = read(&Reader(self));
        for _ in 0..REOPENINGS_MAX {
            let (Err(ReadError::Reopening(_)), Source::Node(shared)) = (&done, &self.source) else {
                break;
            };
            let waited = self.reopen(shared).recv_timeout(REOPENING_MAX);
            done = read(&Reader(self));
            if waited == Err(RecvTimeoutError::Timeout)
                || shared.stays_closed.load(Ordering::Acquire)
            {
                break;
            }
        }
        let done = done.map_err(LedgerError::from);
        // After a failed read redb returns only errors. The caller does not wait.
        match (&done, &self.source) {
            (Err(LedgerError::Unreadable(_)), Source::Node(shared)) => drop(self.reopen(shared)),
            (Err(LedgerError::Unreadable(reason)), Source::Partition(leading)) => {
                leading.fail(reason);
            }
            _ => {}
        }
        done
    }

    /// Makes the writer reopen the database if it has failed. The channel closes when the writer has tried.
    fn reopen(&self, shared: &Shared) -> Receiver<()> {
        let (open, closed) = sync_channel(0);
        shared.has_failed_read.store(true, Ordering::Release);
        drop(self.submit(SMALL_BYTES, WAITING_MAX, move |_group| {
            let _dropped_with_the_operation = &open;
            Ok(())
        }));
        closed
    }

    /// Sends an operation to the writer. The future waits until its group is durable.
    pub(super) fn submit<T, F>(
        &self,
        bytes: usize,
        waiting_max: usize,
        work: F,
    ) -> BoxFuture<'static, Result<T, LedgerError>>
    where
        T: Send + 'static,
        F: FnMut(&mut Group<'_>) -> Applied<T> + Send + 'static,
    {
        let (reply, answer) = oneshot::channel();
        let job = Box::new(Task::new(bytes, work, reply));
        let queue = self.source.queue().ok_or(LedgerError::Closed);
        let sent = queue.and_then(|queue| queue.send(job, waiting_max));
        let ended = self.source.ended();
        Box::pin(async move {
            sent?;
            // The writer drops the reply if it has ended before the operation.
            answer.await.unwrap_or(Err(ended))
        })
    }
}
