//! A ledger in memory that a test can slow down.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
};

use caxton_actors::{
    envelope::Envelope,
    own_keys::{INDEXED, RUNS, Writes},
    ports::{
        Acceptance, AgentRecord, DeadLetter, Deletion, Early, EntityPage, EntityQuery,
        EntityRecord, EntityRef, EntityTotals, KeyedRequest, Ledger, LedgerError, Mark, Pending,
        QueueSize, Settlement, StoredBytes, TenantStorage, has_idempotency_key, label_id,
        remote::{OutboxId, is_outbox},
    },
};
use caxton_capabilities::{AgentId, ConversationId, Digest, EntityId, MessageId, TenantId, Topic};
use futures_util::future::BoxFuture;
use tokio::sync::{Semaphore, watch};

#[derive(Clone, Default)]
pub(crate) struct Content {
    next: u64,
    /// How many pending messages, and how many keys about runs, were read.
    pub(crate) messages_read: usize,
    pub(crate) run_keys_read: usize,
    known: HashSet<MessageId>,
    pub(crate) pending: BTreeMap<(AgentId, u64), Pending>,
    pub(crate) kv: BTreeMap<(AgentId, String), Vec<u8>>,
    pub(crate) agents: BTreeMap<AgentId, AgentRecord>,
    pub(crate) letters: Vec<DeadLetter>,
    requests: BTreeMap<MessageId, KeyedRequest>,
    labels: BTreeMap<MessageId, MessageId>,
}

/// A ledger with the guarantees of a node's store, without a disk.
pub(crate) struct Memory {
    pub(crate) content: Mutex<Content>,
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
    /// If set, the content before each write: all that a crash could leave.
    pub(crate) history: Mutex<Option<Vec<Content>>>,
    /// While commits are held: the committed content, and the result of all later writes.
    pub(crate) held: Mutex<Option<(Content, watch::Sender<Outcome>)>>,
}

type Outcome = Option<Result<(), LedgerError>>;

impl Memory {
    /// From now on messages and reactions are applied, and not committed.
    pub(crate) fn hold_commits(&self) {
        let committed = self.content.lock().unwrap().clone();
        *self.held.lock().unwrap() = Some((committed, watch::Sender::new(None)));
    }

    /// Commits them, or loses them.
    pub(crate) fn end_commits(&self, result: Result<(), LedgerError>) {
        let (committed, outcome) = self.held.lock().unwrap().take().unwrap();
        if result.is_err() {
            let mut content = self.content.lock().unwrap();
            let next = content.next;
            *content = Content { next, ..committed };
        }
        outcome.send_replace(Some(result));
    }

    /// `result`, once all that was applied so far is committed.
    fn committed<T: Send + 'static>(
        &self,
        result: T,
    ) -> BoxFuture<'static, Result<T, LedgerError>> {
        let held = self.held.lock().unwrap();
        let outcome = held.as_ref().map(|(_, outcome)| outcome.subscribe());
        Box::pin(async move {
            if let Some(mut outcome) = outcome {
                outcome
                    .wait_for(Option::is_some)
                    .await
                    .unwrap()
                    .clone()
                    .unwrap()?;
            }
            Ok(result)
        })
    }

    fn read_committed<T>(&self, read: impl FnOnce(&Content) -> T) -> T {
        if let Some((committed, _)) = &*self.held.lock().unwrap() {
            return read(committed);
        }
        read(&self.content.lock().unwrap())
    }

    fn early<T>(&self, result: T) -> Early<T> {
        let committed = self.committed(());
        let committed = Box::pin(async move {
            tokio::task::yield_now().await;
            committed.await
        });
        Early {
            result,
            entry: 1,
            committed,
        }
    }

    fn accept_now(
        &self,
        agent: AgentId,
        envelope: Arc<Envelope>,
    ) -> Result<Acceptance, LedgerError> {
        let accepted = self.write();
        let accepted = accepted.map(|mut content| content.accept(agent, envelope));
        if self.fills_with_next.swap(false, Ordering::Relaxed) {
            self.is_full.store(true, Ordering::Relaxed);
        }
        accepted
    }

    fn settle_now(&self, settlement: Settlement) -> Result<Vec<Acceptance>, LedgerError> {
        let mut content = self.write()?;
        if let Mark::If {
            message,
            key,
            value,
        } = &settlement.mark
        {
            let owner = content.position_of(*message).map(|(owner, _)| owner);
            let stored = content.kv.get(&(settlement.agent, key.clone()));
            if owner != Some(settlement.agent) || stored.map(|bytes| Digest::of(bytes)) != *value {
                return Err(LedgerError::Changed);
            }
        }
        if let Mark::IfKept(keys) = &settlement.mark
            && !(keys.iter()).all(|key| content.kv.contains_key(&(settlement.agent, key.clone())))
        {
            return Err(LedgerError::Changed);
        }
        let has_left_outbox = is_outbox(settlement.agent)
            && matches!(settlement.mark, Mark::Done(id) if content.position_of(id).is_some_and(|(queue, _)| queue != settlement.agent));
        if has_left_outbox || !content.mark(settlement.mark) {
            let before = Acceptance {
                sequence: 0,
                duplicate: true,
            };
            return Ok(vec![before; settlement.outgoing.len()]);
        }
        content.write_keys(settlement.agent, settlement.writes);
        for (id, reply) in settlement.replies {
            let id = content.labels.get(&id).copied().unwrap_or(id);
            if let Some(request) = content.requests.get_mut(&id) {
                request.reply.get_or_insert(reply);
            }
        }
        content.letters.extend(settlement.refused);
        let accept = |(agent, envelope)| content.accept(agent, envelope);
        Ok(settlement.outgoing.into_iter().map(accept).collect())
    }

    fn later<T: Send + 'static>(
        &self,
        applied: Result<T, LedgerError>,
    ) -> BoxFuture<'static, Result<T, LedgerError>> {
        match applied {
            Ok(result) => self.committed(result),
            // The caller reads again, and must then find the change.
            Err(LedgerError::Changed) => {
                let committed = self.committed(());
                Box::pin(async move { committed.await.and(Err(LedgerError::Changed)) })
            }
            Err(error) => Box::pin(async move { Err(error) }),
        }
    }

    fn write(&self) -> Result<MutexGuard<'_, Content>, LedgerError> {
        if self.is_full.load(Ordering::Relaxed) {
            Err(LedgerError::DiskFull)
        } else {
            let content = self.content.lock().unwrap();
            if let Some(history) = &mut *self.history.lock().unwrap() {
                history.push(content.clone());
            }
            Ok(content)
        }
    }
}

impl Default for Memory {
    fn default() -> Self {
        Self {
            content: Mutex::default(),
            removals: Arc::new(Semaphore::new(1)),
            is_full: AtomicBool::new(false),
            fills_with_next: AtomicBool::new(false),
            fails_next_late: AtomicBool::new(false),
            fails_next_wake: AtomicBool::new(false),
            history: Mutex::default(),
            held: Mutex::default(),
        }
    }
}

impl Content {
    fn position_of(&self, message: MessageId) -> Option<(AgentId, u64)> {
        let mut all = self.pending.iter();
        all.find_map(|(position, one)| (one.envelope.id == message).then_some(*position))
    }

    fn accept(&mut self, agent: AgentId, envelope: Arc<Envelope>) -> Acceptance {
        let duplicate = !self.known.insert(envelope.id);
        if !duplicate {
            if has_idempotency_key(envelope.id) {
                let request = KeyedRequest {
                    conversation: envelope.conversation,
                    trace: envelope.trace.trace,
                    receiver: envelope.receiver.clone(),
                    content: Digest::of(&envelope.content),
                    reply: None,
                    is_reply_lost: false,
                };
                self.requests.insert(envelope.id, request);
                if let Some(label) = &envelope.reply_with {
                    let label = label_id(&envelope.sender, envelope.conversation, label);
                    self.labels.insert(label, envelope.id);
                }
            }
            self.next += 1;
            let (sequence, attempts) = (self.next, 0);
            let pending = Pending {
                sequence,
                attempts,
                envelope,
            };
            self.pending.insert((agent, sequence), pending);
        }
        Acceptance {
            sequence: self.next,
            duplicate,
        }
    }

    /// Makes the dead letters pending again.
    pub(crate) fn replay(&mut self, agent: AgentId) {
        for letter in std::mem::take(&mut self.letters) {
            self.known.remove(&letter.envelope.id);
            self.accept(agent, letter.envelope);
        }
    }

    fn save(&mut self, record: AgentRecord) -> u64 {
        self.next += 1;
        let sequence = self.next;
        self.agents
            .insert(record.id, AgentRecord { sequence, ..record });
        sequence
    }

    fn write_keys(&mut self, agent: AgentId, writes: Writes) {
        for (key, value) in writes {
            match value {
                Some(value) => drop(self.kv.insert((agent, key), value)),
                None => drop(self.kv.remove(&(agent, key))),
            }
        }
    }

    /// `false` if the message is settled already.
    fn mark(&mut self, mark: Mark) -> bool {
        let id = match &mark {
            Mark::Done(id) => Some(*id),
            Mark::Dead(letter) => Some(letter.envelope.id),
            Mark::None | Mark::Retry { .. } | Mark::If { .. } | Mark::IfKept(_) => None,
        };
        let is_pending = |id| self.pending.values().any(|one| one.envelope.id == id);
        if id.is_some_and(|id| self.known.contains(&id) && !is_pending(id)) {
            return false;
        }
        match mark {
            Mark::None | Mark::If { .. } | Mark::IfKept(_) => {}
            Mark::Done(id) => self.pending.retain(|_, pending| pending.envelope.id != id),
            Mark::Retry { message, attempts } => self
                .pending
                .values_mut()
                .filter(|pending| pending.envelope.id == message)
                .for_each(|pending| pending.attempts = attempts),
            Mark::Dead(letter) => {
                self.pending
                    .retain(|_, pending| pending.envelope.id != letter.envelope.id);
                self.letters.push(letter);
            }
        }
        true
    }
}

fn done<T: Send + 'static>(value: T) -> BoxFuture<'static, Result<T, LedgerError>> {
    Box::pin(async move { Ok(value) })
}

/// It has no entities: their tests use a real store.
impl Ledger for Memory {
    fn entity(&self, _: &EntityRef) -> Result<Option<EntityRecord>, LedgerError> {
        Ok(None)
    }

    fn entities(
        &self,
        _: AgentId,
        _: &str,
        _: Option<&str>,
        _: usize,
    ) -> Result<Vec<(EntityId, EntityRecord)>, LedgerError> {
        Ok(Vec::new())
    }

    fn entity_topics(&self, _: AgentId) -> Result<BTreeSet<(Topic, EntityId)>, LedgerError> {
        Ok(BTreeSet::new())
    }

    fn entity_totals(&self, _: AgentId) -> Result<EntityTotals, LedgerError> {
        Ok(EntityTotals::default())
    }

    fn find_entities(
        &self,
        _: AgentId,
        _: EntityQuery,
        _: Option<&str>,
        _: usize,
    ) -> Result<EntityPage, LedgerError> {
        Ok(EntityPage::default())
    }

    fn delete_entity(
        &self,
        _: EntityRef,
        _: Deletion,
    ) -> BoxFuture<'static, Result<bool, LedgerError>> {
        self.committed(false)
    }

    fn accept(
        &self,
        agent: AgentId,
        envelope: Arc<Envelope>,
    ) -> BoxFuture<'static, Result<Acceptance, LedgerError>> {
        self.later(self.accept_now(agent, envelope))
    }

    fn accept_early(&self, agent: AgentId, envelope: &Arc<Envelope>) -> Option<Early<Acceptance>> {
        if self.is_full.load(Ordering::Relaxed)
            || self.content.lock().unwrap().known.contains(&envelope.id)
        {
            return None;
        }
        Some(self.early(self.accept_now(agent, Arc::clone(envelope)).ok()?))
    }

    fn settle_early(
        &self,
        settlement: &Settlement,
        _follows: u64,
    ) -> Option<Early<Vec<Acceptance>>> {
        Some(self.early(self.settle_now(settlement.clone()).ok()?))
    }

    fn stored(&self, message: MessageId) -> BoxFuture<'static, Result<(), LedgerError>> {
        if self.content.lock().unwrap().known.contains(&message) {
            self.committed(())
        } else {
            done(())
        }
    }

    /// This ledger forgets no id.
    fn accept_from(
        &self,
        _from: &caxton_capabilities::Name,
        follows: Option<MessageId>,
        agent: AgentId,
        envelope: Arc<Envelope>,
    ) -> BoxFuture<'static, Result<Acceptance, LedgerError>> {
        let is_late_failure = self.fails_next_late.swap(false, Ordering::Relaxed);
        let is_missing = |id| !self.content.lock().unwrap().known.contains(&id);
        if is_late_failure || follows.is_some_and(is_missing) {
            return Box::pin(async {
                tokio::task::yield_now().await;
                Err(LedgerError::Busy)
            });
        }
        // It may come from an outbox of this ledger.
        let mut content = self.content.lock().unwrap();
        if let Some(own) = (content.position_of(envelope.id)).filter(|(queue, _)| is_outbox(*queue))
        {
            content.pending.remove(&own);
            content.known.remove(&envelope.id);
        }
        drop(content);
        self.accept(agent, envelope)
    }

    fn settle(
        &self,
        settlement: Settlement,
    ) -> BoxFuture<'static, Result<Vec<Acceptance>, LedgerError>> {
        self.later(self.settle_now(settlement))
    }

    fn pending(
        &self,
        agent: AgentId,
        after: u64,
        limit: usize,
    ) -> Result<Vec<Pending>, LedgerError> {
        let mut content = self.content.lock().unwrap();
        let of_agent = content
            .pending
            .range((agent, after + 1)..=(agent, u64::MAX));
        let page: Vec<_> = of_agent
            .take(limit)
            .map(|(_, pending)| pending.clone())
            .collect();
        content.messages_read += page.len();
        Ok(page)
    }

    fn last_pending(&self, agent: AgentId) -> Result<u64, LedgerError> {
        if self.fails_next_wake.swap(false, Ordering::AcqRel) {
            return Err(LedgerError::Busy);
        }
        let content = self.content.lock().unwrap();
        let mut of_agent = content.pending.range((agent, 0)..=(agent, u64::MAX));
        Ok(of_agent.next_back().map_or(0, |(_, last)| last.sequence))
    }

    fn committed_envelope(&self, message: MessageId) -> Result<Option<Arc<Envelope>>, LedgerError> {
        let Some((agent, sequence)) = self.position_of(message)? else {
            return Ok(None);
        };
        let next = self.pending(agent, sequence.saturating_sub(1), 1)?.pop();
        Ok(next
            .filter(|next| next.sequence == sequence)
            .map(|next| next.envelope))
    }

    fn position_of(&self, message: MessageId) -> Result<Option<(AgentId, u64)>, LedgerError> {
        Ok(self.read_committed(|content| content.position_of(message)))
    }

    fn indexed(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<(String, AgentId)>, LedgerError> {
        let all: BTreeSet<_> = self.read_committed(|content| {
            let keys = content.kv.keys();
            keys.filter_map(|(owner, key)| Some((key.strip_prefix(INDEXED)?.to_owned(), *owner)))
                .collect()
        });
        let wanted = all
            .into_iter()
            .filter(|(name, _)| name.starts_with(prefix) && Some(name.as_str()) > after);
        Ok(wanted.take(limit).collect())
    }

    fn outboxes(&self) -> Result<Vec<OutboxId>, LedgerError> {
        let content = self.content.lock().unwrap();
        let unsent = content.pending.iter().filter(|((id, _), _)| is_outbox(*id));
        Ok(unsent
            .filter_map(|(&(id, _), one)| {
                let receiver = one.envelope.receiver.as_agent()?.clone();
                Some(OutboxId { id, receiver })
            })
            .collect())
    }

    fn has_unsent(
        &self,
        outbox: AgentId,
        conversation: ConversationId,
    ) -> Result<bool, LedgerError> {
        let unsent = self.pending(outbox, 0, usize::MAX)?;
        Ok(unsent
            .iter()
            .any(|one| one.envelope.conversation == conversation))
    }

    fn keyed_request(&self, request: MessageId) -> Result<Option<KeyedRequest>, LedgerError> {
        let content = self.content.lock().unwrap();
        Ok(content.requests.get(&request).cloned())
    }

    fn kv_get(&self, agent: AgentId, key: &str) -> Result<Option<Vec<u8>>, LedgerError> {
        let mut content = self.content.lock().unwrap();
        content.run_keys_read += usize::from(key.starts_with(INDEXED) || key.starts_with(RUNS));
        Ok(content.kv.get(&(agent, key.to_owned())).cloned())
    }

    fn kept_bytes(&self, agent: AgentId) -> Result<u64, LedgerError> {
        let content = self.content.lock().unwrap();
        let own = content.kv.iter().filter(|((of, _), _)| *of == agent);
        let bytes: usize = own.map(|((_, key), value)| key.len() + value.len()).sum();
        Ok(bytes as u64)
    }

    /// All rows count for every tenant.
    fn tenant_storage(&self, _tenant: &TenantId) -> TenantStorage {
        let content = self.content.lock().unwrap();
        let state = content
            .kv
            .iter()
            .map(|((_, key), value)| key.len() + value.len());
        let stored = StoredBytes {
            state: state.sum::<usize>() as u64,
            ..StoredBytes::default()
        };
        TenantStorage {
            stored,
            ..TenantStorage::default()
        }
    }

    fn queue_size(&self, queue: AgentId) -> Result<QueueSize, LedgerError> {
        let content = self.content.lock().unwrap();
        let waiting = content.pending.range((queue, 0)..=(queue, u64::MAX));
        Ok(
            waiting.fold(QueueSize::default(), |size, (_, one)| QueueSize {
                messages: size.messages + 1,
                bytes: size.bytes + one.envelope.content.len() as u64,
            }),
        )
    }

    fn kv_keys(
        &self,
        agent: AgentId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, LedgerError> {
        let content = self.content.lock().unwrap();
        let own = content.kv.keys().filter(|(of, key)| {
            *of == agent && key.starts_with(prefix) && after.is_none_or(|after| **key > *after)
        });
        Ok(own.map(|(_, key)| key.clone()).take(limit).collect())
    }

    fn save_agent(&self, record: AgentRecord) -> BoxFuture<'static, Result<u64, LedgerError>> {
        let mut content = match self.write() {
            Ok(content) => content,
            Err(error) => return Box::pin(async move { Err(error) }),
        };
        done(content.save(record))
    }

    fn save_migrated(
        &self,
        record: AgentRecord,
        writes: Writes,
    ) -> BoxFuture<'static, Result<u64, LedgerError>> {
        match self.write() {
            Ok(mut content) => {
                content.write_keys(record.id, writes);
                done(content.save(record))
            }
            Err(error) => Box::pin(async move { Err(error) }),
        }
    }

    fn remove_agent(
        &self,
        agent: AgentId,
        _at_ms: u64,
    ) -> BoxFuture<'static, Result<u64, LedgerError>> {
        let sequence = {
            let mut content = self.content.lock().unwrap();
            content.agents.remove(&agent);
            content.next += 1;
            content.next
        };
        let removals = Arc::clone(&self.removals);
        Box::pin(async move {
            let _passed = removals.acquire().await;
            Ok(sequence)
        })
    }

    fn agents(&self) -> Result<Vec<AgentRecord>, LedgerError> {
        let content = self.content.lock().unwrap();
        let mut agents: Vec<_> = content.agents.values().cloned().collect();
        agents.sort_by(|one, other| one.address.cmp(&other.address));
        Ok(agents)
    }

    fn put_dead_letter(&self, letter: DeadLetter) -> BoxFuture<'static, Result<(), LedgerError>> {
        self.content.lock().unwrap().letters.push(letter);
        done(())
    }
}
