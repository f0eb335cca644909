//! The durable state of a node: agents, their keys and their messages.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use caxton_capabilities::{
    AgentId, ConversationId, Digest, EntityId, MessageId, Name, Principal, TenantId, Topic, TraceId,
};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use uuid::{Builder, Variant};

use super::{
    Deletion, EntityEvent, EntityPage, EntityQuery, EntityRecord, EntityRef, EntityTotals,
    QueueSize, TenantStorage, agents::AgentRecord, remote::OutboxId,
};
use crate::envelope::Envelope;

/// A ledger operation failed. It had no effect, unless the doc of the call says otherwise.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LedgerError {
    /// The disk cannot be written. The node refuses durable messages meanwhile.
    #[error("the store cannot be written: {0}")]
    Unwritable(Arc<str>),
    /// The disk is full, which an operator can fix.
    #[error("no space left on the data disk")]
    DiskFull,
    /// The store cannot be read.
    #[error("the store cannot be read: {0}")]
    Unreadable(Arc<str>),
    /// This node cannot use the key of a tenant, which encrypts its restricted content.
    #[error("{0}")]
    Locked(Arc<str>),
    /// Too many operations are waiting.
    #[error("the store is busy")]
    Busy,
    /// The agent would exceed its storage limit or the length of a key's name.
    #[error("limit of {max} {what} for each agent reached")]
    Quota {
        /// What is limited, as a text.
        what: &'static str,
        /// The limit.
        max: u64,
    },
    /// The agent was removed.
    #[error("the agent was removed")]
    AgentRemoved,
    /// The condition of [`Mark::If`] or [`Mark::IfKept`] does not hold.
    #[error("the key was changed meanwhile")]
    Changed,
    /// The agent is leaving this ledger, or does not run in it yet. Nothing was changed.
    #[error("the agent is moving to another partition")]
    Moving,
    /// The store was closed.
    #[error("the store is closed")]
    Closed,
    /// This node has lost the leadership of the partition. A change may have been committed all the same.
    #[error("this node no longer leads the agent's partition; a change may have taken effect")]
    Deposed,
}

impl LedgerError {
    /// Whether the cause is the node and not the request: a retry may succeed later.
    #[must_use]
    pub const fn is_outage(&self) -> bool {
        match self {
            Self::Unwritable(_)
            | Self::DiskFull
            | Self::Unreadable(_)
            | Self::Locked(_)
            | Self::Busy
            | Self::Moving
            | Self::Closed
            | Self::Deposed => true,
            Self::Quota { .. } | Self::AgentRemoved | Self::Changed => false,
        }
    }
}

/// The result of accepting a durable message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Acceptance {
    /// The sequence of the change, which orders accepted messages on this node; it grows and is never
    /// reused. For a duplicate: the sequence of the known message's last change.
    pub sequence: u64,
    /// Whether the id was accepted before; then nothing was written.
    pub duplicate: bool,
}

impl Acceptance {
    /// The receiver was removed: the message is a dead letter.
    pub const DEAD: Self = Self {
        sequence: 0,
        duplicate: false,
    };
}

/// A durable message that is not handled yet.
#[derive(Clone, PartialEq, Debug)]
pub struct Pending {
    /// Its sequence in the ledger.
    pub sequence: u64,
    /// The number of attempts so far.
    pub attempts: u32,
    /// The message.
    pub envelope: Arc<Envelope>,
}

/// What the ledger records about the handled message.
#[derive(Clone, PartialEq, Debug)]
pub enum Mark {
    /// Nothing: the message is not durable.
    None,
    /// The message is done and is not handled again.
    Done(MessageId),
    /// The message will be retried.
    Retry {
        /// The message.
        message: MessageId,
        /// The number of attempts so far.
        attempts: u32,
    },
    /// The message becomes a dead letter.
    Dead(DeadLetter),
    /// Nothing, but the settlement fails with [`LedgerError::Changed`] unless a message is pending and a key has a value.
    If {
        /// A message of the settlement's agent.
        message: MessageId,
        /// A key of that agent.
        key: String,
        /// The digest of its value; `None` if it must have none.
        value: Option<Digest>,
    },
    /// Nothing, but the settlement fails with [`LedgerError::Changed`] unless its agent has all these keys.
    IfKept(Vec<String>),
}

/// The durable effects of one reaction, applied completely or not at all.
#[derive(Clone, Debug)]
pub struct Settlement {
    /// The agent whose keys are written, or the [key](EntityRef::key) of an entity.
    pub agent: AgentId,
    /// That entity, with the change of its record.
    pub entity: Option<(EntityRef, EntityEvent)>,
    /// The record of the handled message.
    pub mark: Mark,
    /// Keys to set (`Some`) and to delete (`None`).
    pub writes: BTreeMap<String, Option<Vec<u8>>>,
    /// Durable messages that the reaction sent, with their receivers.
    pub outgoing: Vec<(AgentId, Arc<Envelope>)>,
    /// Replies to requests with an idempotency key, each with the id of the request or its [`label_id`]. Only the first reply is stored.
    pub replies: Vec<(MessageId, Arc<Envelope>)>,
    /// Durable messages that the reaction sent, and that were refused.
    pub refused: Vec<DeadLetter>,
}

/// A write that the ledger has applied, and has not committed yet.
pub struct Early<T> {
    /// Its result, if it is committed.
    pub result: T,
    /// The number of its entry, from 1.
    pub entry: u64,
    /// Its commit, which MUST be awaited: the first poll requests it.
    pub committed: BoxFuture<'static, Result<(), LedgerError>>,
}

impl<T> std::fmt::Debug for Early<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Early").field(&self.entry).finish()
    }
}

/// A request with an idempotency key, as the ledger remembers it.
#[derive(Clone, PartialEq, Debug)]
pub struct KeyedRequest {
    /// Its conversation.
    pub conversation: ConversationId,
    /// Its trace.
    pub trace: TraceId,
    /// Its receiver.
    pub receiver: Principal,
    /// The digest of its content.
    pub content: Digest,
    /// The first reply, if there was one.
    pub reply: Option<Arc<Envelope>>,
    /// Whether no reply is stored, and none will be.
    pub is_reply_lost: bool,
}

/// Whether a message was sent with an idempotency key. The ids of such messages are made from the key: they are the
/// only ones with version 8 (RFC 9562).
#[must_use]
pub fn has_idempotency_key(message: MessageId) -> bool {
    message.uuid().get_version_num() == 8
}

/// The id by which a [settlement](Settlement::replies) names the request that `sender` has sent with this `reply-with`.
#[must_use]
pub fn label_id(sender: &Principal, conversation: ConversationId, label: &str) -> MessageId {
    let digest =
        Digest::of(format!("caxton/label/v1\0{sender}\0{conversation}\0{label}").as_bytes());
    let bytes = digest.0.first_chunk().copied().unwrap_or_default();
    MessageId::from_uuid(Builder::from_custom_bytes(bytes).into_uuid())
}

/// The time that a request of this size gets in addition, to be sent and stored by all copies: a second for each MiB.
#[must_use]
pub const fn time_for(bytes: usize) -> std::time::Duration {
    std::time::Duration::from_secs((bytes >> 20) as u64)
}

/// Whether a client chose the key of a message. The ledger keeps such an id for its whole window.
#[must_use]
pub fn has_client_key(message: MessageId) -> bool {
    has_idempotency_key(message) && message.uuid().get_variant() == Variant::RFC4122
}

/// The id of a request whose reply the ledger stores, as for an idempotency key. It keeps its order in time, and has
/// another variant than the key of a client.
#[must_use]
pub fn with_stored_reply(id: MessageId) -> MessageId {
    let custom = Builder::from_custom_bytes(id.uuid().into_bytes());
    MessageId::from_uuid(custom.with_variant(Variant::Future).into_uuid())
}

/// A message that could not be delivered or handled.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct DeadLetter {
    /// The message.
    pub envelope: Arc<Envelope>,
    /// Time of the failure: milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The number of attempts so far.
    pub attempts: u32,
    /// A stable word (`trap`, `out-of-time`, ...).
    pub kind: String,
    /// One line.
    pub reason: String,
}

/// The durable state of the node. Acknowledged changes survive `kill -9` and power loss.
///
/// If the future of a write is dropped, the write is still applied completely or not at all; the caller does not learn
/// which.
///
/// The messages of an agent, and the keys that it has written [early](Self::settle_early), are read also before their commit.
///
/// A message for an entity is stored with the id of its agent, and read with the [key](EntityRef::key) of the entity.
pub trait Ledger: Send + Sync + 'static {
    /// Whether reads are known to be current: no other node can lead the partition now. If not, an empty settlement finds out.
    fn is_leased(&self) -> bool {
        true
    }

    /// Stores a message for `agent`, once for each id. Fails if `agent` was removed.
    fn accept(
        &self,
        agent: AgentId,
        envelope: Arc<Envelope>,
    ) -> BoxFuture<'static, Result<Acceptance, LedgerError>>;

    /// [`Self::accept`] with the result at once, so that the agent can react before the commit. `None` if nothing was done:
    /// then [`Self::accept`] stores the message, or says why it cannot.
    fn accept_early(
        &self,
        _agent: AgentId,
        _envelope: &Arc<Envelope>,
    ) -> Option<Early<Acceptance>> {
        None
    }

    /// The same for [`Self::settle`]. It is committed only if the entry that it `follows` is; 0 stands for none.
    fn settle_early(
        &self,
        _settlement: &Settlement,
        _follows: u64,
    ) -> Option<Early<Vec<Acceptance>>> {
        None
    }

    /// Waits until a message that an agent has received is committed. Fails if it was lost.
    fn stored(&self, _message: MessageId) -> BoxFuture<'static, Result<(), LedgerError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// May delete the replies to these requests, whose keys a node has made and no longer uses.
    fn forget_requests(&self, _requests: &[MessageId]) {}

    /// [`Self::accept`] for a message of another node, which may send its last ones again after any time: these are
    /// duplicates also when their ids are no longer remembered.
    ///
    /// Fails with [`LedgerError::Busy`] if the message that this one `follows` is not stored.
    fn accept_from(
        &self,
        from: &Name,
        follows: Option<MessageId>,
        agent: AgentId,
        envelope: Arc<Envelope>,
    ) -> BoxFuture<'static, Result<Acceptance, LedgerError>>;

    /// Applies the effects of a reaction. The storage limit of the agent does not apply with [`Mark::Dead`], so that a dead letter
    /// always keeps its journal. Returns the acceptance of each outgoing message, in order;
    /// [`Acceptance::DEAD`] for one whose receiver was removed.
    fn settle(
        &self,
        settlement: Settlement,
    ) -> BoxFuture<'static, Result<Vec<Acceptance>, LedgerError>>;

    /// Pending messages of `agent` by sequence, after `after`, at most `limit`.
    ///
    /// # Errors
    /// The store cannot be read.
    fn pending(
        &self,
        agent: AgentId,
        after: u64,
        limit: usize,
    ) -> Result<Vec<Pending>, LedgerError>;

    /// The sequence of the first of them, without reading the message.
    ///
    /// # Errors
    /// The store cannot be read.
    fn next_pending(&self, agent: AgentId, after: u64) -> Result<Option<u64>, LedgerError> {
        Ok(self
            .pending(agent, after, 1)?
            .pop()
            .map(|next| next.sequence))
    }

    /// The sequence of the last pending message of `agent`; 0 if it has none.
    ///
    /// # Errors
    /// The store cannot be read.
    fn last_pending(&self, agent: AgentId) -> Result<u64, LedgerError>;

    /// The mailbox and the sequence of a message that the committed rows have as pending.
    ///
    /// # Errors
    /// The store cannot be read.
    fn position_of(&self, message: MessageId) -> Result<Option<(AgentId, u64)>, LedgerError>;

    /// The envelope of such a message, also while its end waits for a commit.
    ///
    /// # Errors
    /// The store cannot be read.
    fn committed_envelope(&self, message: MessageId) -> Result<Option<Arc<Envelope>>, LedgerError>;

    /// [`Self::kv_keys`] for the committed [indexed](crate::own_keys::INDEXED) keys of all agents and entities, each with its owner.
    /// Arguments and results omit the prefix that marks them.
    ///
    /// # Errors
    /// The store cannot be read.
    fn indexed(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<(String, AgentId)>, LedgerError>;

    /// The outboxes that have messages.
    ///
    /// # Errors
    /// The store cannot be read.
    fn outboxes(&self) -> Result<Vec<OutboxId>, LedgerError>;

    /// Whether an outbox has a message of this conversation, committed or not.
    ///
    /// # Errors
    /// The store cannot be read.
    fn has_unsent(
        &self,
        outbox: AgentId,
        conversation: ConversationId,
    ) -> Result<bool, LedgerError>;

    /// Moves the messages in outboxes of Caxton 0.1 into those of their receivers, in their order. It can be interrupted and repeated.
    fn upgrade_outboxes(&self) -> BoxFuture<'static, Result<(), LedgerError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// A request with an idempotency key; `None` if it was never accepted, or is no longer remembered.
    ///
    /// # Errors
    /// The store cannot be read.
    fn keyed_request(&self, request: MessageId) -> Result<Option<KeyedRequest>, LedgerError>;

    /// The value of a key of `agent`. Reads come from memory or the page cache.
    ///
    /// # Errors
    /// The store cannot be read.
    fn kv_get(&self, agent: AgentId, key: &str) -> Result<Option<Vec<u8>>, LedgerError>;

    /// Total size of all keys and values of `agent` and its entities, and of their records, in bytes.
    ///
    /// # Errors
    /// The store cannot be read.
    fn kept_bytes(&self, agent: AgentId) -> Result<u64, LedgerError>;

    /// What a tenant stores on the disk of this ledger. It reads no rows, so it is cheap enough for each message.
    fn tenant_storage(&self, tenant: &TenantId) -> TenantStorage;

    /// The size of the mailbox of an agent or entity, or of an outbox.
    ///
    /// # Errors
    /// The store cannot be read.
    fn queue_size(&self, queue: AgentId) -> Result<QueueSize, LedgerError>;

    /// Keys of `agent` that start with `prefix`, in byte order, after `after`, at most `limit`.
    ///
    /// # Errors
    /// The store cannot be read.
    fn kv_keys(
        &self,
        agent: AgentId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, LedgerError>;

    /// The record of an entity, also before its commit.
    ///
    /// # Errors
    /// The store cannot be read.
    fn entity(&self, entity: &EntityRef) -> Result<Option<EntityRecord>, LedgerError>;

    /// The number and size of an agent's entities, also before their commit.
    ///
    /// # Errors
    /// The store cannot be read.
    fn entity_totals(&self, agent: AgentId) -> Result<EntityTotals, LedgerError>;

    /// The entities of a shard whose ids start with `prefix`, in byte order, after `after`, at most `limit`.
    ///
    /// # Errors
    /// The store cannot be read.
    fn entities(
        &self,
        shard: AgentId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<(EntityId, EntityRecord)>, LedgerError>;

    /// The committed subscriptions of a shard's entities.
    ///
    /// # Errors
    /// The store cannot be read.
    fn entity_topics(&self, shard: AgentId) -> Result<BTreeSet<(Topic, EntityId)>, LedgerError>;

    /// At most `limit` entities of `agent`, from the cursor of an earlier page.
    ///
    /// # Errors
    /// The store cannot be read.
    fn find_entities(
        &self,
        agent: AgentId,
        query: EntityQuery,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<EntityPage, LedgerError>;

    /// Deletes an entity, in as many commits as its size needs. Returns whether it existed and met the condition. After an error its
    /// deletion may have begun.
    fn delete_entity(
        &self,
        entity: EntityRef,
        deletion: Deletion,
    ) -> BoxFuture<'static, Result<bool, LedgerError>>;

    /// Writes an agent's record. Returns the sequence of this change.
    fn save_agent(&self, record: AgentRecord) -> BoxFuture<'static, Result<u64, LedgerError>>;

    /// [`Self::save_agent`] together with changes of the agent's keys.
    fn save_migrated(
        &self,
        record: AgentRecord,
        writes: BTreeMap<String, Option<Vec<u8>>>,
    ) -> BoxFuture<'static, Result<u64, LedgerError>>;

    /// Removes an agent with its record, keys and entities; its pending messages become dead letters.
    /// Returns the sequence of this change.
    fn remove_agent(
        &self,
        agent: AgentId,
        at_ms: u64,
    ) -> BoxFuture<'static, Result<u64, LedgerError>>;

    /// Every agent's record, by address.
    ///
    /// # Errors
    /// The store cannot be read.
    fn agents(&self) -> Result<Vec<AgentRecord>, LedgerError>;

    /// Adds a dead letter for a message that was not durable.
    fn put_dead_letter(&self, letter: DeadLetter) -> BoxFuture<'static, Result<(), LedgerError>>;
}
