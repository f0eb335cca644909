//! The ledger of a node on a disk in memory, with the faults that a test asks for.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::{poll_fn, ready},
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
};

use caxton_actors::{
    envelope::Envelope,
    own_keys::{INDEXED, RUNS, Writes},
    ports::{
        Acceptance, AgentRecord, Clock, DeadLetter, Deletion, Early, EntityPage, EntityQuery,
        EntityRecord, EntityRef, EntityTotals, KeyedRequest, Ledger, LedgerError, Mark, Pending,
        QueueSize, Settlement, TenantStorage, remote::OutboxId,
    },
};
use caxton_capabilities::{AgentId, ConversationId, EntityId, MessageId, Name, TenantId, Topic};
use caxton_store::{DeadLetterFilter, OpenVolume, Options, Store, StoredLedger};
use futures_util::future::BoxFuture;
use tempfile::TempDir;
use tokio::{
    sync::{Semaphore, watch},
    task::JoinSet,
};

use crate::disk::{Disk, Image};

type Written<T> = BoxFuture<'static, Result<T, LedgerError>>;

pub(crate) struct TestLedger {
    stored: Arc<StoredLedger>,
    disk: Arc<Disk>,
    /// Whether the writer stands still.
    is_held: watch::Sender<bool>,
    /// Permits for removals. A test takes them to block removals.
    pub(crate) removals: Arc<Semaphore>,
    /// If set, every write fails because the disk is full.
    pub(crate) is_full: AtomicBool,
    /// If set, the disk is full once the next message is accepted.
    pub(crate) fills_with_next: AtomicBool,
    /// If set, the next message of another node is refused, but not at once.
    pub(crate) fails_next_late: AtomicBool,
    /// The next `last_pending` fails, which delays the wake-up of an agent.
    pub(crate) fails_next_wake: AtomicBool,
    /// How many pending messages, and how many keys about runs, were read.
    pub(crate) messages_read: AtomicUsize,
    pub(crate) run_keys_read: AtomicUsize,
    _owned: (JoinSet<()>, Store, TempDir),
}

impl TestLedger {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        static EMPTY: LazyLock<Image> = LazyLock::new(Image::formatted);
        Self::on(EMPTY.clone(), clock)
    }

    /// Opens what a crash has left.
    pub(crate) fn on(image: Image, clock: Arc<dyn Clock>) -> Arc<Self> {
        let (disk, folder) = (Disk::new(image), tempfile::tempdir().unwrap());
        let (store, mut writer) = OpenVolume::new(disk.clone())
            .store(folder.path(), Options::default(), clock)
            .unwrap();
        let (is_held, mut held) = watch::channel(false);
        let (log, mut tasks) = (store.log(), JoinSet::new());
        tasks.spawn(async move {
            let mut write = poll_fn(|context| {
                log.step();
                writer.as_mut().poll(context)
            });
            while held.wait_for(|is_held| !is_held).await.is_ok() {
                tokio::select! {
                    biased;
                    _ = held.changed() => {}
                    () = &mut write => return,
                }
            }
        });
        Arc::new(Self {
            stored: store.ledger(),
            disk,
            is_held,
            removals: Arc::new(Semaphore::new(1)),
            is_full: AtomicBool::new(false),
            fills_with_next: AtomicBool::new(false),
            fails_next_late: AtomicBool::new(false),
            fails_next_wake: AtomicBool::new(false),
            messages_read: AtomicUsize::new(0),
            run_keys_read: AtomicUsize::new(0),
            _owned: (tasks, store, folder),
        })
    }

    /// From now on messages and reactions are applied, and not committed.
    pub(crate) fn hold_commits(&self) {
        self.is_held.send_replace(true);
    }

    pub(crate) fn release_commits(&self) {
        self.is_held.send_replace(false);
    }

    /// The commits that were held find the disk full.
    pub(crate) fn lose_commits(&self) {
        self.disk.fails_next.store(true, Relaxed);
        self.release_commits();
    }

    pub(crate) fn begin_history(&self) {
        *self.disk.history.lock().unwrap() = Some(Vec::new());
    }

    /// The disk before each commit since [`Self::begin_history`]: all that a crash could have left.
    pub(crate) fn take_history(&self) -> Vec<Image> {
        self.disk.history.lock().unwrap().take().unwrap()
    }

    /// The keys of all agents, also those of the runtime.
    pub(crate) fn kv(&self) -> BTreeMap<(AgentId, String), Vec<u8>> {
        let mut all = BTreeMap::new();
        for agent in self.agents().unwrap() {
            for key in self.kv_keys(agent.id, "", None, usize::MAX).unwrap() {
                let value = self.stored.kv_get(agent.id, &key).unwrap();
                all.extend(value.map(|value| ((agent.id, key), value)));
            }
        }
        all
    }

    /// Changes keys behind the back of their agent.
    pub(crate) async fn write_keys(&self, agent: AgentId, writes: Writes) {
        let settlement = Settlement {
            agent,
            entity: None,
            mark: Mark::None,
            writes,
            outgoing: Vec::new(),
            replies: Vec::new(),
            refused: Vec::new(),
        };
        self.stored.settle(settlement).await.unwrap();
    }

    /// Deletes the keys of all agents.
    pub(crate) async fn clear_keys(&self) {
        for (agent, key) in self.kv().into_keys() {
            self.write_keys(agent, [(key, None)].into()).await;
        }
    }

    pub(crate) fn pending_count(&self) -> usize {
        self.stored.pending_count().unwrap().try_into().unwrap()
    }

    /// The oldest is first.
    pub(crate) fn letters(&self) -> Vec<DeadLetter> {
        let all = DeadLetterFilter::default();
        let mut letters = self.stored.dead_letters(&all, None, usize::MAX).unwrap();
        letters.reverse();
        letters
    }

    /// Makes the dead letters pending again.
    pub(crate) async fn replay(&self, agent: AgentId) {
        for letter in self.letters() {
            let replayed = self.stored.replay(letter.envelope.id, agent).await;
            assert!(replayed.unwrap().is_some());
        }
    }

    fn unless_full<T: Send + 'static>(&self, write: impl FnOnce() -> Written<T>) -> Written<T> {
        if self.is_full.load(Relaxed) {
            return Box::pin(ready(Err(LedgerError::DiskFull)));
        }
        write()
    }

    fn after_message(&self) {
        if self.fills_with_next.swap(false, Relaxed) {
            self.is_full.store(true, Relaxed);
        }
    }
}

/// Methods without faults.
macro_rules! unchanged {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($argument: $type),*) -> $result {
            self.stored.$name($($argument),*)
        })*
    };
}

impl Ledger for TestLedger {
    fn accept(&self, agent: AgentId, envelope: Arc<Envelope>) -> Written<Acceptance> {
        let accepted = self.unless_full(|| self.stored.accept(agent, envelope));
        self.after_message();
        accepted
    }

    fn accept_early(&self, agent: AgentId, envelope: &Arc<Envelope>) -> Option<Early<Acceptance>> {
        let has_space = !self.is_full.load(Relaxed);
        let accepted = has_space.then(|| self.stored.accept_early(agent, envelope))??;
        self.after_message();
        Some(accepted)
    }

    fn accept_from(
        &self,
        from: &Name,
        follows: Option<MessageId>,
        agent: AgentId,
        envelope: Arc<Envelope>,
    ) -> Written<Acceptance> {
        if self.fails_next_late.swap(false, Relaxed) {
            return Box::pin(async {
                tokio::task::yield_now().await;
                Err(LedgerError::Busy)
            });
        }
        self.unless_full(|| self.stored.accept_from(from, follows, agent, envelope))
    }

    fn settle(&self, settlement: Settlement) -> Written<Vec<Acceptance>> {
        self.unless_full(|| self.stored.settle(settlement))
    }

    fn settle_early(
        &self,
        settlement: &Settlement,
        follows: u64,
    ) -> Option<Early<Vec<Acceptance>>> {
        let has_space = !self.is_full.load(Relaxed);
        has_space.then(|| self.stored.settle_early(settlement, follows))?
    }

    fn save_agent(&self, record: AgentRecord) -> Written<u64> {
        self.unless_full(|| self.stored.save_agent(record))
    }

    fn save_migrated(&self, record: AgentRecord, writes: Writes) -> Written<u64> {
        self.unless_full(|| self.stored.save_migrated(record, writes))
    }

    fn remove_agent(&self, agent: AgentId, at_ms: u64) -> Written<u64> {
        let removed = self.stored.remove_agent(agent, at_ms);
        let removals = Arc::clone(&self.removals);
        Box::pin(async move {
            let _passed = removals.acquire().await;
            removed.await
        })
    }

    fn pending(
        &self,
        agent: AgentId,
        after: u64,
        limit: usize,
    ) -> Result<Vec<Pending>, LedgerError> {
        let page = self.stored.pending(agent, after, limit)?;
        self.messages_read.fetch_add(page.len(), Relaxed);
        Ok(page)
    }

    fn last_pending(&self, agent: AgentId) -> Result<u64, LedgerError> {
        if self.fails_next_wake.swap(false, Relaxed) {
            return Err(LedgerError::Busy);
        }
        self.stored.last_pending(agent)
    }

    fn kv_get(&self, agent: AgentId, key: &str) -> Result<Option<Vec<u8>>, LedgerError> {
        let is_of_run = key.starts_with(INDEXED) || key.starts_with(RUNS);
        self.run_keys_read.fetch_add(is_of_run.into(), Relaxed);
        self.stored.kv_get(agent, key)
    }

    unchanged! {
        fn stored(message: MessageId) -> Written<()>;
        fn forget_requests(requests: &[MessageId]) -> ();
        fn next_pending(agent: AgentId, after: u64) -> Result<Option<u64>, LedgerError>;
        fn position_of(message: MessageId) -> Result<Option<(AgentId, u64)>, LedgerError>;
        fn committed_envelope(message: MessageId) -> Result<Option<Arc<Envelope>>, LedgerError>;
        fn indexed(prefix: &str, after: Option<&str>, limit: usize) -> Result<Vec<(String, AgentId)>, LedgerError>;
        fn outboxes() -> Result<Vec<OutboxId>, LedgerError>;
        fn has_unsent(outbox: AgentId, conversation: ConversationId) -> Result<bool, LedgerError>;
        fn upgrade_outboxes() -> Written<()>;
        fn keyed_request(request: MessageId) -> Result<Option<KeyedRequest>, LedgerError>;
        fn kept_bytes(agent: AgentId) -> Result<u64, LedgerError>;
        fn tenant_storage(tenant: &TenantId) -> TenantStorage;
        fn queue_size(queue: AgentId) -> Result<QueueSize, LedgerError>;
        fn kv_keys(agent: AgentId, prefix: &str, after: Option<&str>, limit: usize) -> Result<Vec<String>, LedgerError>;
        fn entity(entity: &EntityRef) -> Result<Option<EntityRecord>, LedgerError>;
        fn entity_totals(agent: AgentId) -> Result<EntityTotals, LedgerError>;
        fn entities(shard: AgentId, prefix: &str, after: Option<&str>, limit: usize) -> Result<Vec<(EntityId, EntityRecord)>, LedgerError>;
        fn entity_topics(shard: AgentId) -> Result<BTreeSet<(Topic, EntityId)>, LedgerError>;
        fn find_entities(agent: AgentId, query: EntityQuery, cursor: Option<&str>, limit: usize) -> Result<EntityPage, LedgerError>;
        fn delete_entity(entity: EntityRef, deletion: Deletion) -> Written<bool>;
        fn agents() -> Result<Vec<AgentRecord>, LedgerError>;
        fn put_dead_letter(letter: DeadLetter) -> Written<()>;
    }
}
