//! Simulated nodes, their network, and clients.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use caxton_actors::ports::PartitionId;
use caxton_capabilities::Name;
use caxton_history::{History, Message, Outcome};
use caxton_metadata::{AgentRow, Change, Row};
use caxton_partitions::{
    health::Health,
    ports::Host,
    service::{CopyService, Creation, ServiceParts},
};
use caxton_store::{Options, StagedAgent};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use crate::{
    Bug,
    agents::{Agent, PAIRS, SimulatedHost, address_of, journal},
    disk::{Platter, SimulatedDisk},
    locked,
    moves::entry_in,
    view::View,
};

/// The pause of a client between two attempts.
const PAUSE: Duration = Duration::from_millis(60);

pub(crate) fn name(node: usize) -> Name {
    format!("node-{node}").parse().unwrap()
}

#[derive(Clone)]
pub(crate) struct Running {
    pub(crate) service: Arc<CopyService>,
    host: Arc<SimulatedHost>,
    pub(crate) is_running: Arc<AtomicBool>,
}

#[derive(Default)]
pub(crate) struct Machine {
    pub(crate) platter: Arc<Mutex<Platter>>,
    pub(crate) running: Option<Running>,
    /// Its packets wait, in both directions.
    pub(crate) is_paused: bool,
    pub(crate) is_drained: bool,
    pub(crate) clock_ahead: Duration,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) rows: BTreeMap<String, Row>,
    pub(crate) machines: BTreeMap<usize, Machine>,
    /// Senders with the receivers that their packets do not reach.
    pub(crate) cuts: BTreeSet<(usize, usize)>,
    pub(crate) loss_percent: u64,
    pub(crate) delay_ms: u64,
    /// Of all requests between nodes.
    pub(crate) request_bytes: usize,
    pub(crate) chance: u64,
    sent: BTreeMap<Agent, BTreeMap<Message, Outcome>>,
}

/// A number below `bound` (SplitMix64).
pub(crate) fn below(state: &mut u64, bound: u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (mixed ^ (mixed >> 31)) % bound
}

pub(crate) struct World {
    pub(crate) state: Mutex<State>,
    pub(crate) revision: watch::Sender<u64>,
    pub(crate) bug: Option<Bug>,
    /// The partitions into which agents should move.
    pub(crate) wanted: Arc<Mutex<BTreeMap<Agent, PartitionId>>>,
    has_enough: AtomicBool,
    clients: Mutex<JoinSet<()>>,
}

impl World {
    /// Three nodes, with all partitions healthy.
    pub(crate) async fn new(seed: u64, bug: Option<Bug>) -> Arc<Self> {
        let state = Mutex::new(State {
            chance: seed,
            ..State::default()
        });
        let world = Arc::new(Self {
            state,
            revision: watch::Sender::new(1),
            bug,
            wanted: Arc::default(),
            has_enough: AtomicBool::new(false),
            clients: Mutex::default(),
        });
        (0..3).for_each(|node| world.start(node));
        let service = world.node(0).unwrap().service;
        while service.layout().disks.len() < 3 {
            sleep(PAUSE).await;
        }
        for id in 1..=2 * PAIRS {
            let entry = entry_in(PartitionId(id), PartitionId(id)).encode();
            let change = Change {
                conditions: Vec::new(),
                writes: vec![(
                    AgentRow::name("acme", &format!("journal-{id}")),
                    Some(entry),
                )],
            };
            service.cluster().commit(change).await.unwrap();
            service
                .partition(Creation::Hashed(PartitionId(id), None))
                .await
                .unwrap();
        }
        world.until_healthy().await;
        world
    }

    pub(crate) fn with<T>(&self, node: usize, change: impl FnOnce(&mut Machine) -> T) -> T {
        change(locked(&self.state).machines.entry(node).or_default())
    }

    pub(crate) fn node(&self, node: usize) -> Option<Running> {
        locked(&self.state).machines.get(&node)?.running.clone()
    }

    pub(crate) fn members(&self) -> Vec<usize> {
        locked(&self.state).machines.keys().copied().collect()
    }

    fn running(&self) -> Vec<Running> {
        self.members()
            .into_iter()
            .filter_map(|node| self.node(node))
            .collect()
    }

    /// The nodes that run the agents of a partition, including deposed leaders.
    pub(crate) fn leaders(&self, partition: PartitionId) -> Vec<usize> {
        self.members()
            .into_iter()
            .filter(|node| {
                self.node(*node)
                    .is_some_and(|node| node.service.ledger(partition).is_some())
            })
            .collect()
    }

    /// The nodes that run an agent.
    pub(crate) fn runners(&self, agent: Agent) -> Vec<usize> {
        let runs = |node: &usize| {
            self.node(*node)
                .is_some_and(|node| node.host.running(agent).is_some())
        };
        self.members().into_iter().filter(runs).collect()
    }

    /// The partition of an agent, by the directory.
    pub(crate) fn partition_of(&self, agent: Agent) -> PartitionId {
        let name = AgentRow::name("acme", address_of(agent).agent.as_str());
        let entry = AgentRow::decode(&locked(&self.state).rows[&name].bytes);
        entry.unwrap().partition.unwrap().id
    }

    /// Starts a node, which joins if it is new.
    pub(crate) fn start(self: &Arc<Self>, node: usize) {
        if self.node(node).is_some() {
            return;
        }
        let is_running = Arc::new(AtomicBool::new(true));
        let view = Arc::new(View {
            world: Arc::clone(self),
            node,
            is_running: Arc::clone(&is_running),
        });
        let disk = Arc::new(SimulatedDisk::new(
            self.with(node, |machine| Arc::clone(&machine.platter)),
            Arc::clone(&is_running),
            self.bug,
        ));
        let parts = ServiceParts {
            own: name(node),
            labels: BTreeMap::new(),
            cluster: view.clone(),
            disk,
            clock: view,
            options: Options::default(),
            sealing: caxton_store::Sealing::default(),
        };
        let (service, host) = (
            CopyService::new(parts),
            Arc::new(SimulatedHost {
                bug: self.bug,
                wanted: Arc::clone(&self.wanted),
                ..SimulatedHost::default()
            }),
        );
        host.service.set(Arc::downgrade(&service)).unwrap();
        service.start(&(Arc::clone(&host) as Arc<dyn Host>));
        self.with(node, |machine| {
            machine.running = Some(Running {
                service,
                host,
                is_running,
            })
        });
    }

    /// Cuts the power of these nodes at the same moment.
    pub(crate) async fn crash(&self, nodes: &[usize]) {
        let crashed: Vec<_> = nodes
            .iter()
            .filter_map(|node| self.with(*node, |machine| machine.running.take()))
            .collect();
        crashed
            .iter()
            .for_each(|node| node.is_running.store(false, SeqCst));
        for node in crashed {
            node.service.stop().await;
        }
    }

    /// What a node reports about the partitions.
    pub(crate) async fn health(&self, node: usize) -> Vec<Health> {
        let service = self.node(node).unwrap().service;
        service.refresh_reports().await;
        service.planner().health()
    }

    pub(crate) async fn until_healthy(&self) {
        let (deadline, node) = (Instant::now() + Duration::from_secs(120), self.members()[0]);
        loop {
            let health = self.health(node).await;
            if health
                .iter()
                .all(|partition| partition.is_complete() && partition.survives == Some(1))
            {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "the cluster does not heal: {health:#?}"
            );
            sleep(Duration::from_millis(200)).await;
        }
    }

    /// Ends all faults, and starts all nodes.
    pub(crate) fn heal(self: &Arc<Self>) {
        let mut state = locked(&self.state);
        (state.cuts, state.loss_percent, state.delay_ms) = (BTreeSet::new(), 0, 0);
        for machine in state.machines.values_mut() {
            let mut platter = locked(&machine.platter);
            (
                platter.is_full,
                platter.fails_to_flush,
                machine.is_paused,
                machine.is_drained,
            ) = (false, false, false, false);
        }
        drop(state);
        self.members().into_iter().for_each(|node| self.start(node));
    }

    /// Cuts both directions between `node` and each of `others`.
    pub(crate) fn cut(&self, node: usize, others: &[usize]) {
        locked(&self.state).cuts.extend(
            others
                .iter()
                .flat_map(|other| [(node, *other), (*other, node)]),
        );
    }

    /// Sends a request to one node, and records what it says.
    pub(crate) async fn send(&self, node: usize, agent: Agent, message: Message) -> Outcome {
        let Some(running) = self
            .node(node)
            .filter(|_| !self.with(node, |machine| machine.is_paused))
        else {
            return Outcome::Refused;
        };
        let answered = timeout(Duration::from_secs(3), running.host.request(agent, message)).await;
        let outcome = answered
            .ok()
            .filter(|_| running.is_running.load(SeqCst))
            .unwrap_or(Outcome::Unknown);
        let mut state = locked(&self.state);
        let known = state
            .sent
            .entry(agent)
            .or_default()
            .entry(message)
            .or_insert(Outcome::Refused);
        if outcome != Outcome::Refused {
            *known = outcome;
        }
        outcome
    }

    /// Starts clients. Each repeats every other message until it is acknowledged.
    pub(crate) fn start_clients(self: &Arc<Self>) {
        for conversation in 0..2 * PAIRS {
            let (world, agent) = (Arc::clone(self), PartitionId(1 + conversation % PAIRS));
            locked(&self.clients).spawn(async move {
                let mut number = 0;
                while !world.has_enough.load(SeqCst) {
                    sleep(PAUSE).await;
                    let leaders = world.runners(agent);
                    let chosen = below(
                        &mut locked(&world.state).chance,
                        leaders.len().max(1) as u64,
                    );
                    let Some(node) = leaders.get(usize::try_from(chosen).unwrap()) else {
                        continue;
                    };
                    let outcome = world
                        .send(*node, agent, (conversation.into(), number))
                        .await;
                    number += u32::from(
                        number % 2 == 0
                            || matches!(outcome, Outcome::Acknowledged | Outcome::Replied(_)),
                    );
                }
            });
        }
    }

    /// Heals the cluster, waits until it is idle, and returns the history of each pair of agents.
    pub(crate) async fn finish(self: &Arc<Self>) -> Vec<History> {
        self.heal();
        locked(&self.wanted).clear();
        self.has_enough.store(true, SeqCst);
        let clients = std::mem::take(&mut *locked(&self.clients));
        clients.join_all().await;
        sleep(Duration::from_secs(10)).await;
        let deadline = Instant::now() + Duration::from_secs(120);
        let journal = |id| {
            let (agent, nodes) = (PartitionId(id), self.running());
            (nodes.iter())
                .find_map(|node| journal(&node.service.ledger(self.partition_of(agent))?, agent))
        };
        let history = |id| {
            let sent = locked(&self.state)
                .sent
                .get(&PartitionId(id))
                .cloned()
                .unwrap_or_default();
            Some(History {
                sent,
                first: journal(id)?,
                second: journal(id + PAIRS)?,
            })
        };
        loop {
            if let Some(histories) = (1..=PAIRS).map(history).collect() {
                self.crash(&self.members()).await;
                return histories;
            }
            assert!(
                Instant::now() < deadline,
                "messages still wait, or agents move: {:?} in {:?}",
                self.unfinished(),
                self.health(self.members()[0]).await
            );
            sleep(Duration::from_millis(500)).await;
        }
    }

    /// The number of waiting messages, and the staged agents, of each ledger that has any.
    pub(crate) fn unfinished(&self) -> Vec<(PartitionId, u64, Vec<StagedAgent>)> {
        let nodes = self.running();
        let of = |partition| {
            let ledger = (nodes.iter()).find_map(|node| node.service.ledger(partition))?;
            let (waiting, staged) = (ledger.pending_count().ok()?, ledger.staged().ok()?);
            (waiting > 0 || !staged.is_empty()).then_some((partition, waiting, staged))
        };
        (1..=2 * PAIRS).map(PartitionId).filter_map(of).collect()
    }

    /// Carries a packet. Never returns if it is lost.
    pub(crate) async fn carry(&self, from: usize, to: usize) {
        let (is_lost, delay_ms) = {
            let state = &mut *locked(&self.state);
            let is_lost = state.cuts.contains(&(from, to))
                || below(&mut state.chance, 100) < state.loss_percent;
            (is_lost, 1 + below(&mut state.chance, state.delay_ms + 1))
        };
        if is_lost {
            std::future::pending::<()>().await;
        }
        sleep(Duration::from_millis(delay_ms)).await;
        while [from, to].iter().any(|node| {
            locked(&self.state)
                .machines
                .get(node)
                .is_some_and(|machine| machine.is_paused)
        }) {
            sleep(PAUSE).await;
        }
    }
}
