//! The host of a simulated node. Each of the first partitions begins with one agent that keeps a journal, and half of these forward
//! each message through an outbox. Like real agents, they react before a message is committed, and do not wait for the commit of a
//! reaction.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet, VecDeque},
    sync::{Arc, Mutex, OnceLock, Weak},
    time::Duration,
};

use caxton_actors::{
    envelope::{Delivery, Envelope, Performative, TraceParent},
    ports::{
        Acceptance, AgentRecord, Carried, Desired, Digest, Early, Ledger as _, LedgerError, Mark,
        PartitionId, Settlement, remote::OutboxId,
    },
};
use caxton_capabilities::{Address, AgentId, ConversationId, MessageId, Name, Principal, TraceId};
use caxton_history::{Journal, Message, Outcome};
use caxton_partitions::{
    ports::{Agents, Host, Refusal},
    service::{CopyService, Urgency},
    transfer::{self, Import},
};
use caxton_store::StoredLedger;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Notify, oneshot},
    time::sleep,
};
use uuid::{Builder, Uuid};

use crate::{Bug, locked};

/// The agent `n` forwards to `n + PAIRS`.
pub(crate) const PAIRS: u16 = 2;

/// An agent, by the partition in which it begins.
pub(crate) type Agent = PartitionId;

pub(crate) fn id_of(agent: Agent) -> AgentId {
    AgentId::from_uuid(Uuid::from_u128(agent.0.into()))
}

pub(crate) fn number_of(agent: AgentId) -> Agent {
    PartitionId(agent.uuid().as_u128().try_into().unwrap())
}

pub(crate) fn address_of(agent: Agent) -> Address {
    format!("acme/journal-{agent}").parse().unwrap()
}

/// A request between hosts.
#[derive(Serialize, Deserialize)]
pub(crate) enum Call {
    /// From the outbox of the first partition, for an agent of the second.
    Forward(PartitionId, PartitionId, Agent, Message),
    Import(PartitionId, Vec<Import>),
}

/// The message of a client has an idempotency key, and a forwarded one has not.
fn envelope(receiver: Agent, message: Message) -> Arc<Envelope> {
    let id = Uuid::from_u128(u128::from(message.0) << 64 | u128::from(message.1));
    let (id, sender) = match receiver.0.checked_sub(PAIRS) {
        Some(sender @ 1..) => (id, Principal::Agent(address_of(PartitionId(sender)))),
        _ => (
            Builder::from_custom_bytes(id.into_bytes()).into_uuid(),
            Principal::Node,
        ),
    };
    Arc::new(Envelope {
        id: MessageId::from_uuid(id),
        performative: Performative::Request,
        sender,
        receiver: Principal::Agent(address_of(receiver)),
        conversation: ConversationId::from_uuid(Uuid::from_u128(message.0.into())),
        protocol: None,
        reply_with: None,
        in_reply_to: None,
        reply_by: None,
        content_type: "text/plain".into(),
        content: postcard::to_vec(&message).unwrap().into(),
        delivery: Delivery::AtLeastOnce,
        tokens: Vec::new(),
        behalf: Vec::new(),
        delegated_token: None,
        callers: Vec::new(),
        budget: None,
        trace: TraceParent {
            trace: TraceId::from_u128(1).unwrap(),
            cause: None,
        },
    })
}

fn read<T: serde::de::DeserializeOwned>(
    ledger: &StoredLedger,
    agent: Agent,
    key: &str,
) -> Result<Option<T>, LedgerError> {
    Ok(ledger
        .kv_get(id_of(agent), key)?
        .map(|value| postcard::from_bytes(&value).unwrap()))
}

fn count(ledger: &StoredLedger, agent: Agent) -> Result<u64, LedgerError> {
    Ok(read(ledger, agent, "count")?.unwrap_or(0))
}

/// The journal of an agent, once no message waits in its ledger and no agent moves.
pub(crate) fn journal(ledger: &StoredLedger, agent: Agent) -> Option<Journal> {
    let keys = ledger.kv_keys(id_of(agent), "0", None, usize::MAX).ok()?;
    let entries = keys
        .iter()
        .map(|key| Some((key.parse().ok()?, read(ledger, agent, key).ok()??)));
    let journal = Journal {
        entries: entries.collect::<Option<_>>()?,
        count: count(ledger, agent).ok()?,
    };
    // If a move's leader is lost before it has stopped the agent, the receiver keeps the first parts until the next attempt.
    let is_settled = (ledger.staged().ok()?.iter()).all(|one| one.record.is_none());
    (ledger.pending_count().ok()? == 0 && is_settled).then_some(journal)
}

fn settlement(agent: AgentId, mark: Mark) -> Settlement {
    Settlement {
        entity: None,
        agent,
        mark,
        writes: BTreeMap::new(),
        outgoing: Vec::new(),
        replies: Vec::new(),
        refused: Vec::new(),
    }
}

#[derive(Default)]
pub(crate) struct SimulatedHost {
    pub(crate) service: OnceLock<Weak<CopyService>>,
    pub(crate) bug: Option<Bug>,
    pub(crate) led: Mutex<BTreeMap<PartitionId, Weak<Led>>>,
    /// What the instance of each agent has counted, which only a bug keeps after a lost entry.
    pub(crate) counted: Mutex<BTreeMap<Agent, u64>>,
    /// The partitions into which agents should move.
    pub(crate) wanted: Arc<Mutex<BTreeMap<Agent, PartitionId>>>,
}

/// A reaction to a message, with its reply.
type Reacted = (Early<Vec<Acceptance>>, (Agent, Message), u64);

pub(crate) struct Led {
    pub(crate) host: Arc<SimulatedHost>,
    pub(crate) partition: PartitionId,
    pub(crate) ledger: StoredLedger,
    pub(crate) running: Mutex<BTreeSet<Agent>>,
    /// Held during a reaction.
    pub(crate) reacting: tokio::sync::Mutex<()>,
    pub(crate) arrived: Notify,
    forwarded: Notify,
    waiting: Mutex<BTreeMap<(Agent, Message), oneshot::Sender<u64>>>,
    /// The reactions that wait for their commits.
    uncommitted: Mutex<VecDeque<Reacted>>,
    reacted: Notify,
}

impl SimulatedHost {
    fn led(&self, partition: PartitionId) -> Option<Arc<Led>> {
        self.service.get()?.upgrade()?.ledger(partition)?;
        locked(&self.led).get(&partition)?.upgrade()
    }

    /// The ledger in which this node runs an agent. It does not ask the directory, so that a second owner has an effect.
    pub(crate) fn running(&self, agent: Agent) -> Option<Arc<Led>> {
        let partitions: Vec<_> = locked(&self.led).keys().copied().collect();
        let mut led = partitions.into_iter().filter_map(|one| self.led(one));
        led.find(|led| locked(&led.running).contains(&agent))
    }

    pub(crate) fn service(&self) -> Result<Arc<CopyService>, LedgerError> {
        (self.service.get().and_then(Weak::upgrade)).ok_or(LedgerError::Closed)
    }

    /// Sends a request to the leader of a partition, once.
    pub(crate) async fn call(
        self: &Arc<Self>,
        to: PartitionId,
        call: &Call,
    ) -> Result<(), LedgerError> {
        let (service, request) = (self.service()?, postcard::to_vec(call).unwrap());
        let is_served = match service.leader_of(to) {
            Some(node) if node == *service.own() => {
                Arc::clone(self).serve(&node, &request).await.is_ok()
            }
            Some(node) => (service.call_host(&node, Urgency::Commit, &request).await).is_ok(),
            None => false,
        };
        is_served.then_some(()).ok_or(LedgerError::Busy)
    }

    /// A durable request of a client.
    pub(crate) async fn request(&self, agent: Agent, message: Message) -> Outcome {
        let Some(led) = self.running(agent) else {
            return Outcome::Refused;
        };
        let (asked, (reply, replied)) = (envelope(agent, message), oneshot::channel());
        locked(&led.waiting).insert((agent, message), reply);
        let accepted = match led.ledger.accept_early(id_of(agent), &asked) {
            Some(_) if self.bug == Some(Bug::RepliesBeforeCommit) => {
                led.arrived.notify_one();
                return replied.await.map_or(Outcome::Unknown, Outcome::Replied);
            }
            Some(early) => {
                led.arrived.notify_one();
                early.committed.await.map(|()| early.result)
            }
            None => led.ledger.accept(id_of(agent), asked).await,
        };
        let Ok(acceptance) = accepted else {
            return Outcome::Unknown;
        };
        led.arrived.notify_one();
        drop(led);
        if acceptance.duplicate {
            return Outcome::Acknowledged;
        }
        replied
            .await
            .map_or(Outcome::Acknowledged, Outcome::Replied)
    }
}

impl Host for SimulatedHost {
    fn agents(self: Arc<Self>, partition: PartitionId, ledger: StoredLedger) -> Arc<dyn Agents> {
        let (arrived, forwarded) = (Notify::new(), Notify::new());
        let led = Arc::new(Led {
            host: Arc::clone(&self),
            partition,
            ledger: ledger.for_agents(),
            running: Mutex::default(),
            reacting: tokio::sync::Mutex::default(),
            uncommitted: Mutex::default(),
            reacted: Notify::new(),
            arrived,
            forwarded,
            waiting: Mutex::default(),
        });
        locked(&self.led).insert(partition, Arc::downgrade(&led));
        led
    }

    fn set_leader(&self, _partition: PartitionId, _leader: Option<Name>) {}

    fn prepare(&self, _partition: PartitionId, _programs: HashSet<Digest>) -> BoxFuture<'_, bool> {
        Box::pin(async { true })
    }

    fn has_locked_secrets(&self) -> bool {
        false
    }

    fn lacks_secret(&self, _ledger: &StoredLedger) -> bool {
        false
    }

    fn is_calling_out(&self, _partition: PartitionId) -> bool {
        false
    }

    fn refuse(&self, _messages: Vec<Carried>) {}

    fn serve<'a>(
        self: Arc<Self>,
        _from: &'a Name,
        request: &'a [u8],
    ) -> BoxFuture<'a, Result<Vec<u8>, Refusal>> {
        Box::pin(async move {
            let served = match postcard::from_bytes(request).unwrap() {
                Call::Forward(from, to, agent, message) => {
                    let led = self
                        .led(to)
                        .filter(|led| locked(&led.running).contains(&agent));
                    let (led, from) = (led.ok_or(Refusal::NotLeader)?, format!("partition-{from}"));
                    let (from, message) = (from.parse().unwrap(), envelope(agent, message));
                    let accepted = led.ledger.accept_from(&from, None, id_of(agent), message);
                    accepted.await.map(|_| led.arrived.notify_one())
                }
                Call::Import(to, parts) => {
                    transfer::import(&self.led(to).ok_or(Refusal::NotLeader)?.ledger, parts).await
                }
            };
            served.map_err(|error| error.to_string())?;
            Ok(Vec::new())
        })
    }
}

impl Led {
    async fn react(&self, agent: Agent, message: Message, mark: Mark) -> Result<(), LedgerError> {
        let (mut count, mut settlement) = (
            count(&self.ledger, agent)? + 1,
            settlement(id_of(agent), mark),
        );
        if self.host.bug == Some(Bug::KeepsLostReaction) {
            let mut counted = locked(&self.host.counted);
            let counted = counted.entry(agent).or_default();
            count = count.max(*counted + 1);
            *counted = count;
        }
        settlement
            .writes
            .insert(format!("{count:012}"), postcard::to_vec(&message).ok());
        settlement
            .writes
            .insert("count".to_owned(), postcard::to_vec(&count).ok());
        let next = PartitionId(agent.0 + PAIRS);
        let forwarded = (OutboxId::of(&address_of(next)).id, envelope(next, message));
        settlement
            .outgoing
            .extend((agent.0 <= PAIRS).then_some(forwarded));
        let message = (agent, message);
        // A lost entry ends the ledger of a partition, so no reaction can follow one.
        if let Some(early) = self.ledger.settle_early(&settlement, 0) {
            if self.host.bug == Some(Bug::RepliesBeforeCommit) {
                self.release(message, count);
            }
            locked(&self.uncommitted).push_back((early, message, count));
            self.reacted.notify_one();
            return Ok(());
        }
        self.ledger.settle(settlement).await?;
        self.release(message, count);
        Ok(())
    }

    fn release(&self, message: (Agent, Message), count: u64) {
        self.forwarded.notify_one();
        locked(&self.waiting)
            .remove(&message)
            .map(|reply| reply.send(count));
    }

    async fn release_next(&self) -> Result<(), LedgerError> {
        let next = locked(&self.uncommitted).pop_front();
        match next {
            Some((early, message, count)) => {
                early.committed.await?;
                self.release(message, count);
            }
            None => self.reacted.notified().await,
        }
        Ok(())
    }

    async fn handle_next(&self) -> Result<(), LedgerError> {
        let reacting = self.reacting.lock().await;
        let running = locked(&self.running).clone();
        for agent in running {
            if let Some(next) = self.ledger.pending(id_of(agent), 0, 1)?.pop() {
                let message = postcard::from_bytes(&next.envelope.content).unwrap();
                return self
                    .react(agent, message, Mark::Done(next.envelope.id))
                    .await;
            }
        }
        drop(reacting);
        self.arrived.notified().await;
        Ok(())
    }

    async fn forward_next(&self) -> Result<(), LedgerError> {
        let outboxes = self.ledger.outboxes()?;
        if outboxes.is_empty() {
            self.forwarded.notified().await;
        }
        let mut result = Ok(());
        for outbox in outboxes {
            result = result.and(self.forward(&outbox).await);
        }
        result
    }

    async fn forward(&self, outbox: &OutboxId) -> Result<(), LedgerError> {
        let skipped = usize::from(self.host.bug == Some(Bug::SkipsMessage));
        let Some(next) = self.ledger.pending(outbox.id, 0, 1 + skipped)?.pop() else {
            return Ok(());
        };
        let (entry, _) = transfer::entry(self.host.service()?.cluster(), &outbox.receiver);
        let (entry, message) = (entry.unwrap(), postcard::from_bytes(&next.envelope.content));
        let to = entry.partition.unwrap().id;
        let call = Call::Forward(self.partition, to, number_of(entry.id), message.unwrap());
        self.host.call(to, &call).await?;
        let done = settlement(outbox.id, Mark::Done(next.envelope.id));
        self.ledger.settle(done).await.map(drop)
    }

    async fn prepare(&self) -> Result<(), LedgerError> {
        let first = self.partition;
        if first.0 <= 2 * PAIRS && self.ledger.meta_get("created")?.is_none() {
            let (address, desired) = (address_of(first), Desired::Running);
            let record = AgentRecord {
                entity_topics: BTreeSet::new(),
                is_sharded: false,
                id: id_of(first),
                address,
                created_ms: 0,
                owner: Principal::Node,
                desired,
                current: 0,
                versions: Vec::new(),
                sequence: 0,
                partition: None,
                canary: None,
                last_canary: None,
                subscribed: BTreeSet::new(),
            };
            self.ledger.save_agent(record).await?;
            self.ledger.meta_put("created", Vec::new()).await?;
        }
        let agents = self.ledger.agents()?.into_iter();
        *locked(&self.running) = agents.map(|record| number_of(record.id)).collect();
        let last = read(
            &self.ledger,
            first,
            &format!("{:012}", count(&self.ledger, first)?),
        )?;
        if let (Some(Bug::AppliesTwiceAfterRestart), Some(last)) = (self.host.bug, last) {
            self.react(first, last, Mark::None).await?;
        }
        if self.host.bug == Some(Bug::LosesOutbox) {
            for outbox in self.ledger.outboxes()? {
                for lost in self.ledger.pending(outbox.id, 0, usize::MAX)? {
                    let done = settlement(outbox.id, Mark::Done(lost.envelope.id));
                    self.ledger.settle(done).await?;
                }
            }
        }
        Ok(())
    }
}

async fn repeat<F: Future<Output = Result<(), LedgerError>>>(step: impl Fn() -> F) {
    loop {
        if step().await.is_err() {
            sleep(Duration::from_millis(50)).await;
        }
    }
}

impl Agents for Led {
    fn load(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { self.prepare().await.map_err(|error| error.to_string()) })
    }

    fn run(&self, _carried: Vec<Carried>) -> BoxFuture<'_, ()> {
        Box::pin(async {
            tokio::join!(
                repeat(|| self.handle_next()),
                repeat(|| self.release_next()),
                repeat(|| self.forward_next()),
                repeat(|| self.move_next())
            );
        })
    }

    fn release(&self, _force: bool) -> BoxFuture<'_, bool> {
        Box::pin(async { true })
    }

    fn take_carried(&self) -> Vec<Carried> {
        Vec::new()
    }
}
