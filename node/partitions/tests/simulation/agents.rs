//! The host of a simulated node. Each partition has one agent that keeps a journal; those of the first partitions forward each
//! message through their outbox. Like real agents, they react before a message is committed, and do not wait for the commit of a
//! reaction.

use std::{
    collections::{BTreeMap, HashSet, VecDeque},
    sync::{Arc, Mutex, OnceLock, Weak},
    time::Duration,
};

use caxton_actors::{
    envelope::{Delivery, Envelope, Performative, TraceParent},
    ports::{
        Acceptance, AgentRecord, COMMON_OUTBOX, Carried, Desired, Digest, Early, Ledger as _,
        LedgerError, Mark, PartitionId, Settlement,
    },
};
use caxton_capabilities::{AgentId, ConversationId, MessageId, Name, Principal, TraceId};
use caxton_history::{Journal, Message, Outcome};
use caxton_partitions::{
    ports::{Agents, Host, Refusal},
    service::{CopyService, Urgency},
};
use caxton_store::StoredLedger;
use futures_util::future::BoxFuture;
use tokio::{
    sync::{Notify, oneshot},
    time::sleep,
};
use uuid::Uuid;

use crate::{Bug, locked};

/// The agent of partition `n` forwards to that of `n + PAIRS`.
pub(crate) const PAIRS: u16 = 2;

const AGENT: AgentId = AgentId::from_uuid(Uuid::from_u128(1));

fn envelope(message: Message, is_forwarded: bool) -> Arc<Envelope> {
    let id = u128::from(message.0) << 64 | u128::from(message.1) << 1 | u128::from(is_forwarded);
    Arc::new(Envelope {
        id: MessageId::from_uuid(Uuid::from_u128(id)),
        performative: Performative::Request,
        sender: Principal::Node,
        receiver: "acme/journal".parse().unwrap(),
        conversation: ConversationId::from_uuid(Uuid::from_u128(message.0.into())),
        protocol: None,
        reply_with: None,
        in_reply_to: None,
        reply_by: None,
        content_type: "text/plain".into(),
        content: postcard::to_allocvec(&message).unwrap().into(),
        delivery: Delivery::AtLeastOnce,
        tokens: Vec::new(),
        behalf: Vec::new(),
        delegated_token: None,
        callers: Vec::new(),
        trace: TraceParent {
            trace: TraceId::from_u128(1).unwrap(),
            span: 0,
        },
    })
}

fn read<T: serde::de::DeserializeOwned>(
    ledger: &StoredLedger,
    key: &str,
) -> Result<Option<T>, LedgerError> {
    Ok(ledger
        .kv_get(AGENT, key)?
        .map(|value| postcard::from_bytes(&value).unwrap()))
}

fn count(ledger: &StoredLedger) -> Result<u64, LedgerError> {
    Ok(read(ledger, "count")?.unwrap_or(0))
}

/// The journal in a ledger, once no message waits there.
pub(crate) fn journal(ledger: &StoredLedger) -> Option<Journal> {
    let keys = ledger.kv_keys(AGENT, "0", None, usize::MAX).ok()?;
    let entries = keys
        .iter()
        .map(|key| Some((key.parse().ok()?, read(ledger, key).ok()??)));
    let journal = Journal {
        entries: entries.collect::<Option<_>>()?,
        count: count(ledger).ok()?,
    };
    (ledger.pending_count().ok()? == 0).then_some(journal)
}

fn settlement(mark: Mark) -> Settlement {
    Settlement {
        agent: AGENT,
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
    pub(crate) counted: Mutex<BTreeMap<PartitionId, u64>>,
}

/// A reaction to a message, with its reply.
type Reacted = (Early<Vec<Acceptance>>, Message, u64);

pub(crate) struct Led {
    host: Arc<SimulatedHost>,
    partition: PartitionId,
    ledger: StoredLedger,
    arrived: Notify,
    forwarded: Notify,
    waiting: Mutex<BTreeMap<Message, oneshot::Sender<u64>>>,
    /// The reactions that wait for their commits.
    uncommitted: Mutex<VecDeque<Reacted>>,
    reacted: Notify,
}

impl SimulatedHost {
    fn led(&self, partition: PartitionId) -> Option<Arc<Led>> {
        self.service.get()?.upgrade()?.ledger(partition)?;
        locked(&self.led).get(&partition)?.upgrade()
    }

    /// A durable request of a client.
    pub(crate) async fn request(&self, partition: PartitionId, message: Message) -> Outcome {
        let Some(led) = self.led(partition) else {
            return Outcome::Refused;
        };
        let (asked, (reply, replied)) = (envelope(message, false), oneshot::channel());
        locked(&led.waiting).insert(message, reply);
        let accepted = match led.ledger.accept_early(AGENT, &asked) {
            Some(_) if self.bug == Some(Bug::RepliesBeforeCommit) => {
                led.arrived.notify_one();
                return replied.await.map_or(Outcome::Unknown, Outcome::Replied);
            }
            Some(early) => {
                led.arrived.notify_one();
                early.committed.await.map(|()| early.result)
            }
            None => led.ledger.accept(AGENT, asked).await,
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

    /// Stores a forwarded message.
    fn serve<'a>(
        self: Arc<Self>,
        _from: &'a Name,
        request: &'a [u8],
    ) -> BoxFuture<'a, Result<Vec<u8>, Refusal>> {
        Box::pin(async move {
            let (partition, message) = postcard::from_bytes(request).unwrap();
            let led = self.led(partition).ok_or(Refusal::NotLeader)?;
            led.ledger
                .accept(AGENT, envelope(message, true))
                .await
                .map_err(|error| error.to_string())?;
            led.arrived.notify_one();
            Ok(Vec::new())
        })
    }
}

impl Led {
    async fn react(&self, message: Message, mark: Mark) -> Result<(), LedgerError> {
        let (mut count, mut settlement) = (count(&self.ledger)? + 1, settlement(mark));
        if self.host.bug == Some(Bug::KeepsLostReaction) {
            let mut counted = locked(&self.host.counted);
            let counted = counted.entry(self.partition).or_default();
            count = count.max(*counted + 1);
            *counted = count;
        }
        settlement
            .writes
            .insert(format!("{count:012}"), postcard::to_allocvec(&message).ok());
        settlement
            .writes
            .insert("count".to_owned(), postcard::to_allocvec(&count).ok());
        settlement
            .outgoing
            .extend((self.partition.0 <= PAIRS).then(|| (COMMON_OUTBOX, envelope(message, true))));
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

    fn release(&self, message: Message, count: u64) {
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
        match self.ledger.pending(AGENT, 0, 1)?.pop() {
            Some(next) => {
                self.react(
                    postcard::from_bytes(&next.envelope.content).unwrap(),
                    Mark::Done(next.envelope.id),
                )
                .await?
            }
            None => self.arrived.notified().await,
        }
        Ok(())
    }

    async fn forward_next(&self) -> Result<(), LedgerError> {
        let Some(next) = self.ledger.pending(COMMON_OUTBOX, 0, 1)?.pop() else {
            self.forwarded.notified().await;
            return Ok(());
        };
        let (service, to) = (
            self.host
                .service
                .get()
                .and_then(Weak::upgrade)
                .ok_or(LedgerError::Closed)?,
            PartitionId(self.partition.0 + PAIRS),
        );
        let request = [
            postcard::to_allocvec(&to).unwrap().as_slice(),
            &next.envelope.content,
        ]
        .concat();
        let is_stored = match service.leader_of(to) {
            Some(node) if node == *service.own() => {
                Arc::clone(&self.host).serve(&node, &request).await.is_ok()
            }
            Some(node) => service
                .call_host(&node, Urgency::Commit, &request)
                .await
                .is_ok(),
            None => false,
        };
        if !is_stored {
            return Err(LedgerError::Busy);
        }
        self.ledger
            .settle(Settlement {
                agent: COMMON_OUTBOX,
                ..settlement(Mark::Done(next.envelope.id))
            })
            .await
            .map(drop)
    }

    async fn prepare(&self) -> Result<(), LedgerError> {
        if self.ledger.agents()?.is_empty() {
            let (address, desired) = ("acme/journal".parse().unwrap(), Desired::Running);
            let record = AgentRecord {
                id: AGENT,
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
                subscribed: std::collections::BTreeSet::new(),
            };
            self.ledger.save_agent(record).await?;
        }
        let last = read(&self.ledger, &format!("{:012}", count(&self.ledger)?))?;
        if let (Some(Bug::AppliesTwiceAfterRestart), Some(last)) = (self.host.bug, last) {
            self.react(last, Mark::None).await?;
        }
        if self.host.bug == Some(Bug::LosesOutbox) {
            for lost in self.ledger.pending(COMMON_OUTBOX, 0, usize::MAX)? {
                self.ledger
                    .settle(Settlement {
                        agent: COMMON_OUTBOX,
                        ..settlement(Mark::Done(lost.envelope.id))
                    })
                    .await?;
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
                repeat(|| self.forward_next())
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
