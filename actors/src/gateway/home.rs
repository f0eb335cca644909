//! The home of an agent: the ledger that stores it. A node has one for its pinned agents, and one for each partition while
//! it leads that partition.
//!
//! A home ends with its leadership. If the node is elected again, its agents start in a new one, so that a reaction which
//! read the earlier state cannot be committed.

use std::{
    fmt, mem,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use caxton_capabilities::{Address, HolderPublic, Principal};
use tokio_util::sync::CancellationToken;

use super::{AdmissionLimits, remote::Outboxes};
use crate::ports::{Carried, Ledger, PartitionId, TokenAuthority, remote::AgentDirectory};

/// A ledger, with what its agents share.
pub struct Home {
    partition: Option<PartitionId>,
    ledger: Arc<dyn Ledger>,
    pub(crate) authority: Arc<dyn TokenAuthority>,
    /// Enters the agents of a partition in the cluster's directory.
    pub(crate) directory: Option<Arc<dyn AgentDirectory>>,
    is_open: AtomicBool,
    /// The state of `closed`, which is read for each message, without its lock.
    is_closed: AtomicBool,
    closed: CancellationToken,
    pub(super) outboxes: Outboxes,
    pub(super) queue_max: u64,
    /// Messages that agents have left to the next leader. Their mailboxes bound the number.
    carried: Mutex<Vec<Carried>>,
}

impl fmt::Debug for Home {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Home")
            .field("partition", &self.partition)
            .field("is_open", &self.is_open)
            .finish_non_exhaustive()
    }
}

impl Home {
    /// The home of the agents that are pinned to this node. It is always open.
    pub(super) fn of_node(
        ledger: Arc<dyn Ledger>,
        authority: Arc<dyn TokenAuthority>,
        limits: &AdmissionLimits,
    ) -> Self {
        Self {
            partition: None,
            ledger,
            authority,
            directory: None,
            is_open: AtomicBool::new(true),
            is_closed: AtomicBool::new(false),
            closed: CancellationToken::new(),
            outboxes: Outboxes::default(),
            queue_max: limits.queue_max,
            carried: Mutex::default(),
        }
    }

    /// The home of a partition that this node has begun to lead. It receives messages once it is opened.
    #[must_use]
    pub fn of_partition(
        partition: PartitionId,
        ledger: Arc<dyn Ledger>,
        authority: Arc<dyn TokenAuthority>,
        directory: Arc<dyn AgentDirectory>,
        limits: &AdmissionLimits,
    ) -> Self {
        Self {
            partition: Some(partition),
            directory: Some(directory),
            is_open: AtomicBool::new(false),
            ..Self::of_node(ledger, authority, limits)
        }
    }

    /// The partition; `None` for the pinned agents.
    #[must_use]
    pub const fn partition(&self) -> Option<PartitionId> {
        self.partition
    }

    /// The ledger of its agents.
    #[must_use]
    pub const fn ledger(&self) -> &Arc<dyn Ledger> {
        &self.ledger
    }

    /// The key that holds the tokens of one of its agents.
    #[must_use]
    pub fn holder_of(&self, agent: &Address) -> HolderPublic {
        self.authority.key(agent).public()
    }

    /// Whether a sender in this home gets a new token when its issuer can no longer run the agent. An entity has that of its agent, which
    /// may be in a partition before the entity is.
    pub(super) fn replaces_token_of(&self, sender: &Principal) -> bool {
        self.partition.is_some() || sender.as_agent().is_some_and(|one| one.entity.is_some())
    }

    /// Whether its agents receive messages.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire) && !self.is_closed()
    }

    /// Whether its agents are loaded, and have not received what the former leader has left.
    pub(crate) fn is_loading(&self) -> bool {
        !self.is_open.load(Ordering::Acquire) && !self.is_closed()
    }

    pub(super) fn set_open(&self) {
        self.is_open.store(true, Ordering::Release);
    }

    /// Ends the home: its agents begin no further reaction, and new messages go to the next leader.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.closed.cancel();
    }

    /// Whether the home has ended.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Waits until the home has ended.
    ///
    /// # Cancel safety
    /// Safe: the function only waits.
    pub async fn closed(&self) {
        self.closed.cancelled().await;
    }

    pub(super) fn carry(&self, message: Carried) {
        let mut carried = self.carried.lock().unwrap_or_else(PoisonError::into_inner);
        carried.push(message);
    }

    /// The messages that its agents have left to the next leader, in their order.
    #[must_use]
    pub fn take_carried(&self) -> Vec<Carried> {
        mem::take(&mut self.carried.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
