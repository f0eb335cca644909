//! A simulated cluster: the directory of its agents, and the connections between its gateways, which a test can cut.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use caxton_actors::{
    envelope::{Envelope, TraceParent},
    gateway::{Accepted, Gateway, InboundOrder},
    new_message::NewMessage,
    ports::{
        AgentRecord, Ids as _, Leaders, PartitionId, RemoteAgents, Submission,
        remote::{
            AgentDirectory, DirectoryError, NotDelivered, OtherNodes, OutboxId, PostResult,
            RemoteGateways, RemoteMessage, RepeatedRequest, delegates,
        },
    },
};
use caxton_capabilities::{Address, AgentId, AgentKeys, HolderPublic, KeyId, Name, TenantId};
use futures_util::future::BoxFuture;
use tokio::task::JoinSet;
use tokio_util::task::TaskTracker;

use crate::stage::Stage;

/// The delay of a slow wire.
const SLOW: Duration = Duration::from_secs(3);

/// The directory and the connections of a simulated cluster.
#[derive(Default)]
pub(crate) struct Wire {
    gateways: Mutex<BTreeMap<Name, Gateway>>,
    pub(crate) agents: Mutex<BTreeMap<Address, Name>>,
    /// An entry that a node receives just when it is asked whether it is behind.
    pub(crate) late_entry: Mutex<Option<(Address, Name)>>,
    /// The node that has issued all tokens has no copy of any partition. The entries of the agents do not show it yet.
    pub(crate) has_lost_issuer: AtomicBool,
    /// No node can confirm that it has all entries.
    pub(crate) is_stale: AtomicBool,
    pub(crate) is_cut: AtomicBool,
    /// Messages arrive, but not the answers to them.
    pub(crate) is_lossy: AtomicBool,
    /// Messages that are not durable take [`SLOW`].
    pub(crate) is_slow: AtomicBool,
    /// This many of them are refused, as by a node that the receiver has left.
    pub(crate) moved: AtomicUsize,
    delayed: TaskTracker,
    /// Is called instead of the next delivery of durable messages, and returns the code of their refusal.
    refusal: Mutex<Option<Box<dyn FnOnce() -> u16 + Send>>>,
    /// Bytes of the contents that were delivered at once, at most.
    pub(crate) delivered_bytes_max: AtomicUsize,
}

/// A node's view of it.
#[derive(Clone)]
struct Side {
    own: Name,
    wire: Arc<Wire>,
}

pub(crate) fn name(text: &str) -> Name {
    text.parse().unwrap()
}

/// The outbox for an agent.
pub(crate) fn outbox_for(agent: &str) -> AgentId {
    OutboxId::of(&agent.parse().unwrap()).id
}

/// Delivers the durable messages of these nodes, until the result is dropped.
pub(crate) fn run_outboxes(stages: &[&Stage]) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    for stage in stages {
        let gateway = stage.tree.gateway.clone();
        tasks.spawn(async move { gateway.run_outboxes(gateway.node_home()).await });
    }
    tasks
}

/// A message as the node of `stage` sends it to another one.
pub(crate) fn without_tokens(stage: &Stage, message: NewMessage) -> RemoteMessage {
    let world = &stage.world;
    let envelope = Envelope {
        id: world.message(),
        performative: message.performative,
        sender: message.sender,
        receiver: message.receiver,
        conversation: message.conversation.unwrap_or_else(|| world.conversation()),
        protocol: None,
        reply_with: None,
        in_reply_to: None,
        reply_by: None,
        content_type: message.content_type,
        content: message.content,
        delivery: message.delivery.unwrap(),
        tokens: Vec::new(),
        behalf: Vec::new(),
        delegated_token: None,
        callers: Vec::new(),
        budget: None,
        trace: TraceParent {
            trace: world.trace(),
            cause: None,
        },
    };
    RemoteMessage {
        envelope: Arc::new(envelope),
        token: None,
        own: None,
        cause: None,
        is_hurried: true,
        waiting: None,
    }
}

impl Side {
    fn gateway(&self, node: &Name) -> Result<Gateway, NotDelivered> {
        let gateways = self.wire.gateways.lock().unwrap();
        let gateway = gateways.get(node).cloned();
        gateway
            .filter(|_| !self.wire.is_cut.load(Ordering::Relaxed))
            .ok_or_else(|| NotDelivered::Unreachable("the node is down".to_owned()))
    }
}

impl RemoteAgents for Side {
    fn node_of(&self, agent: &Address) -> Option<Name> {
        let agents = self.wire.agents.lock().unwrap();
        agents.get(agent).filter(|node| **node != self.own).cloned()
    }

    fn refresh(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { !self.wire.is_stale.load(Ordering::SeqCst) })
    }

    fn is_behind(&self) -> bool {
        let late = self.wire.late_entry.lock().unwrap().take();
        self.wire.agents.lock().unwrap().extend(late);
        false
    }

    /// Each agent offers the service with its name.
    fn find(&self, _tenant: &TenantId, service: &str) -> Vec<Address> {
        let agents = self.wire.agents.lock().unwrap();
        let offers = |agent: &&Address| agent.agent.as_str() == service;
        agents.keys().filter(offers).cloned().collect()
    }

    fn offering(
        &self,
        _tenant: &TenantId,
        _service: &Name,
    ) -> Arc<std::collections::BTreeSet<Address>> {
        Arc::default()
    }

    fn holder_of(&self, _agent: &Address) -> Option<HolderPublic> {
        let keys = AgentKeys::from_secret(&[7; 64]);
        delegates().map(|agent| keys.of(&agent).public())
    }

    fn is_issuer_of(&self, _agent: &Address, _issuer: &KeyId) -> bool {
        true
    }

    fn is_issuer_in(&self, _partition: PartitionId, _issuer: &KeyId) -> bool {
        !self.wire.has_lost_issuer.load(Ordering::Relaxed)
    }
}

impl AgentDirectory for Side {
    fn enter(&self, agent: &AgentRecord) -> BoxFuture<'static, Result<(), DirectoryError>> {
        let mut agents = self.wire.agents.lock().unwrap();
        let node = agents
            .entry(agent.address.clone())
            .or_insert(self.own.clone());
        let entered = if *node == self.own {
            Ok(())
        } else {
            let (agent, node) = (agent.address.clone(), node.clone());
            Err(DirectoryError::Taken { agent, node })
        };
        Box::pin(async move { entered })
    }

    fn leave(&self, agent: &AgentRecord) -> BoxFuture<'static, Result<(), DirectoryError>> {
        let mut agents = self.wire.agents.lock().unwrap();
        if agents.get(&agent.address) == Some(&self.own) {
            agents.remove(&agent.address);
        }
        Box::pin(async move { Ok(()) })
    }
}

impl RemoteGateways for Side {
    fn post(&self, node: &Name, message: RemoteMessage, done: PostResult) {
        let mut gateway = self.gateway(node);
        let fewer = |left: usize| left.checked_sub(1);
        if (self
            .wire
            .moved
            .try_update(Ordering::Relaxed, Ordering::Relaxed, fewer))
        .is_ok()
        {
            let text = "moved".to_owned();
            gateway = Err(NotDelivered::Refused { code: 13, text });
        }
        if self.wire.is_slow.load(Ordering::Relaxed) {
            let own = self.own.clone();
            let due = tokio::time::Instant::now() + SLOW;
            // Timers that are due together fire in any order.
            let due = due + Duration::from_millis(self.wire.delayed.len() as u64);
            return drop(self.wire.delayed.spawn(async move {
                tokio::time::sleep_until(due).await;
                done(gateway.and_then(|gateway| gateway.receive(&own, message, false)));
            }));
        }
        let mut result = gateway.and_then(|gateway| gateway.receive(&self.own, message, false));
        if self.wire.is_lossy.load(Ordering::Relaxed) {
            result = Err(NotDelivered::Unknown("the connection was lost".to_owned()));
        }
        done(result);
    }

    fn is_down(&self, node: &Name) -> bool {
        self.gateway(node).is_err()
    }

    fn ask_again(&self, node: &Name, repeated: RepeatedRequest) {
        if let Ok(gateway) = self.gateway(node) {
            let _other_content = gateway.repeat(&self.own, &repeated);
        }
    }

    fn deliver<'a>(
        &'a self,
        node: &'a Name,
        messages: Vec<RemoteMessage>,
    ) -> BoxFuture<'a, Vec<Result<(), NotDelivered>>> {
        let sizes = messages
            .iter()
            .map(|message| message.envelope.content.len());
        let most = &self.wire.delivered_bytes_max;
        most.fetch_max(sizes.sum(), Ordering::Relaxed);
        if let Some(refuse) = self.wire.refusal.lock().unwrap().take() {
            let (code, text) = (refuse(), "refused".to_owned());
            let refusals = vec![Err(NotDelivered::Refused { code, text }); messages.len()];
            return Box::pin(async { refusals });
        }
        Box::pin(async move {
            let mut results = Vec::new();
            for message in messages {
                let storing = self.gateway(node).and_then(|gateway| {
                    InboundOrder::default().store(&gateway, &self.own, message)
                });
                results.push(match storing {
                    Ok(storing) => storing.stored().await.deliver(),
                    Err(error) => Err(error),
                });
            }
            results
        })
    }
}

/// For a node that must know its own name, in a cluster without partitions.
pub(crate) struct NoLeaders;

impl Leaders for NoLeaders {
    fn submit(
        &self,
        _node: &Name,
        _partition: PartitionId,
        _submission: Submission,
    ) -> BoxFuture<'static, Result<Accepted, NotDelivered>> {
        Box::pin(async { Err(NotDelivered::Unreachable("no leader".to_owned())) })
    }
}

impl Wire {
    /// Refuses the next durable messages with the code that `refuse` returns.
    pub(crate) fn refuse_once(&self, refuse: impl FnOnce() -> u16 + Send + 'static) {
        *self.refusal.lock().unwrap() = Some(Box::new(refuse));
    }

    /// The directory as the node `own` uses it.
    pub(crate) fn directory(self: &Arc<Self>, own: &str) -> Arc<dyn AgentDirectory> {
        let (own, wire) = (name(own), Arc::clone(self));
        Arc::new(Side { own, wire })
    }

    pub(crate) fn connect(self: &Arc<Self>, own: &str, stage: &Stage) {
        let side = Side {
            own: name(own),
            wire: Arc::clone(self),
        };
        let gateway = &stage.tree.gateway;
        gateway.connect(OtherNodes {
            agents: Arc::new(side.clone()),
            directory: Arc::new(side.clone()),
            gateways: Arc::new(side),
        });
        self.gateways
            .lock()
            .unwrap()
            .insert(name(own), gateway.clone());
    }
}
