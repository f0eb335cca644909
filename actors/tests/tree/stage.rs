//! A supervision tree for tests: agents are closures, time is tokio's, and every hop is recorded.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc, Mutex,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use caxton_actors::{
    agent::{RetryPolicy, Run},
    ca::{Certificates, Renewal},
    envelope::{Delivery, Envelope, Hop, Performative, Protocol},
    gateway::{AdmissionLimits, Gateway, QUEUE_MAX},
    new_message::NewMessage,
    policy::PolicyMessage,
    ports::{
        Accepts, Call, CallResult, Clock, Delivered, Denials, Digest, Hops, Ids, Instance,
        InstanceSlot, Ledger, ProgramFailure, Programs, Progress, Reaction, Refusals,
        RefusedMessage, Rest, StartOrder, TokenAuthority, Usage, Version, unix_ms,
    },
    registry::Deployment,
    supervision::Intensity,
    tree::{Tree, TreeParts},
};
use caxton_capabilities::{
    AccessSnapshot, Address, AgentId, AgentKeys, CHANCE_BYTES, ConversationId, Denied, Deployed,
    Grant, HolderKey, Issuer, IssuerKey, Issuers, LIFETIME_SECONDS_MAX, MessageId, Moment,
    Policies, PolicyAction, PolicyRequest, Principal, PrincipalId, ResourceId, Rights, Ruling,
    Token, TraceId, Triggers, Trust,
};
use futures_util::future::BoxFuture;
use tokio::{sync::Semaphore, time::Instant};
use uuid::Uuid;

use crate::ledger::TestLedger;

/// What a program does next.
#[expect(clippy::large_enum_variant, reason = "one exists at a time")]
pub(crate) enum Move {
    /// Continues outside the actor, as a program with tasks does.
    Await(BoxFuture<'static, Result<Reaction, ProgramFailure>>),
    Ask(NewMessage),
    End(Result<Reaction, ProgramFailure>),
}

/// What a program knows when it decides that.
pub(crate) struct Scene<'a> {
    pub(crate) message: &'a Envelope,
    /// The results of its calls so far.
    pub(crate) replies: &'a [CallResult],
    pub(crate) order: &'a StartOrder,
}

impl Scene<'_> {
    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.message.content).unwrap()
    }

    /// A key of the agent as text.
    pub(crate) fn key(&self, key: &str) -> String {
        let value = self
            .order
            .home
            .ledger()
            .kv_get(self.order.keys_id(), key)
            .unwrap();
        String::from_utf8(value.unwrap_or_default()).unwrap()
    }
}

pub(crate) type Play = Arc<dyn Fn(&Scene<'_>) -> Move + Send + Sync>;

/// How long each call may take.
pub(crate) const WAIT: Duration = Duration::from_secs(60);

/// Clock, ids and recorded hops of a test.
pub(crate) struct World {
    zero: Instant,
    next: AtomicU64,
    queue_max: u64,
    /// Seconds by which the wall clock was set.
    pub(crate) step_s: AtomicI64,
    pub(crate) confirmed_ms: Mutex<Option<u64>>,
    pub(crate) hops: Mutex<Vec<Hop>>,
    /// Runs while the next hop is recorded.
    pub(crate) at_next_hop: Mutex<Option<Box<dyn FnOnce() + Send>>>,
    /// Sender and receiver of each message that was denied.
    pub(crate) denied: Mutex<Vec<(String, String)>>,
    /// The refused messages of agents.
    pub(crate) refused: Mutex<Vec<(AgentId, RefusedMessage)>>,
}

impl Clock for World {
    fn now(&self) -> SystemTime {
        let start = 1_000_000_u64.saturating_add_signed(self.step_s.load(Ordering::Relaxed));
        SystemTime::UNIX_EPOCH + Duration::from_secs(start) + self.zero.elapsed()
    }

    fn confirmed_ms(&self) -> Option<u64> {
        *self.confirmed_ms.lock().unwrap()
    }
}

impl Hops for World {
    fn record(&self, hop: Hop) {
        self.hops.lock().unwrap().push(hop);
        let action = self.at_next_hop.lock().unwrap().take();
        if let Some(action) = action {
            action();
        }
    }
}

impl Denials for World {
    fn denied(
        &self,
        sender: &Principal,
        receiver: &Principal,
        _trace: Option<TraceId>,
        _why: &Denied,
    ) {
        let whose = (sender.to_string(), receiver.to_string());
        self.denied.lock().unwrap().push(whose);
    }
}

impl Refusals for World {
    fn refused(&self, agent: AgentId, messages: &[RefusedMessage]) {
        let messages = messages.iter().map(|message| (agent, message.clone()));
        self.refused.lock().unwrap().extend(messages);
    }

    fn discarded(&self, _: AgentId, _: &Envelope, _: &ProgramFailure) {}
}

impl World {
    fn uuid(&self) -> Uuid {
        Uuid::from_u128(u128::from(1 + self.next.fetch_add(1, Ordering::Relaxed)))
    }

    pub(crate) fn now_ms(&self) -> u64 {
        unix_ms(self.now())
    }
}

impl Ids for World {
    fn message(&self) -> MessageId {
        MessageId::from_uuid(self.uuid())
    }
    fn conversation(&self) -> ConversationId {
        ConversationId::from_uuid(self.uuid())
    }
    fn agent(&self) -> AgentId {
        AgentId::from_uuid(self.uuid())
    }
    fn trace(&self) -> TraceId {
        TraceId::from_u128(self.uuid().as_u128()).unwrap()
    }
}

impl Certificates for World {
    fn not_after(&self) -> SystemTime {
        self.now() + Duration::from_secs(1_000_000)
    }
    fn renew_before(&self) -> Duration {
        Duration::from_secs(1)
    }
    fn check_every(&self) -> Duration {
        Duration::from_secs(60)
    }
    fn renew(&self) -> Result<Renewal, String> {
        Ok(Renewal::Done)
    }
}

/// The closures that act as programs, by agent name, and blocked starts.
#[derive(Default)]
pub(crate) struct Cast {
    plays: Mutex<HashMap<String, Play>>,
    held: Mutex<HashMap<String, Arc<Semaphore>>>,
    /// That of the latest tree.
    pub(crate) gateway: Arc<Mutex<Option<Gateway>>>,
}

struct Playing(Play, StartOrder);

impl Playing {
    fn next(
        self: Box<Self>,
        envelope: Arc<Envelope>,
        mut replies: Vec<CallResult>,
    ) -> BoxFuture<'static, Progress> {
        let scene = Scene {
            message: &envelope,
            replies: &replies,
            order: &self.1,
        };
        let progress = match (self.0)(&scene) {
            Move::End(result) => Progress::Done(Delivered {
                instance: Some(self as Box<dyn Instance>),
                result,
                usage: Usage {
                    memory_peak: 100,
                    ..Usage::default()
                },
            }),
            Move::Await(rest) => Progress::CallsOut(Rest(Box::pin(async move {
                Progress::Done(Delivered {
                    instance: None,
                    result: rest.await,
                    usage: Usage::default(),
                })
            }))),
            Move::Ask(request) => Progress::Asks(Box::new(Call {
                request,
                timeout: WAIT,
                resume: Box::new(move |reply| {
                    replies.push(reply);
                    self.next(envelope, replies)
                }),
            })),
        };
        Box::pin(async move { progress })
    }
}

impl Instance for Playing {
    fn run(&self) -> Option<&Arc<Run>> {
        self.1.run.as_ref()
    }

    fn deliver(self: Box<Self>, envelope: Arc<Envelope>) -> BoxFuture<'static, Progress> {
        self.next(envelope, Vec::new())
    }

    fn into_slot(self: Box<Self>) -> Option<Arc<dyn InstanceSlot>> {
        Some(Arc::<Self>::from(self))
    }
}

/// [`Cast::hold`] does not block these starts.
impl InstanceSlot for Playing {
    fn start(
        self: Arc<Self>,
        order: StartOrder,
    ) -> BoxFuture<'static, Result<Box<dyn Instance>, ProgramFailure>> {
        assert_eq!(order.version.program, self.1.version.program);
        let instance: Box<dyn Instance> = Box::new(Self(Arc::clone(&self.0), order));
        Box::pin(async move { Ok(instance) })
    }
}

impl Programs for Cast {
    fn run_time_limit(&self, _version: &Version) -> Duration {
        Duration::MAX
    }

    fn journal_limit(&self, version: &Version) -> usize {
        version
            .limits
            .get("journal_bytes")
            .map_or(0, |bytes| usize::try_from(*bytes).unwrap())
    }

    fn memory_limit(&self, version: &Version) -> u64 {
        version
            .limits
            .get("memory_bytes")
            .copied()
            .unwrap_or_default()
    }

    fn start(
        &self,
        order: StartOrder,
    ) -> BoxFuture<'static, Result<Box<dyn Instance>, ProgramFailure>> {
        let name = order.address.without_entity().to_string();
        let held = self
            .held
            .lock()
            .unwrap()
            .get(&order.address.to_string())
            .cloned();
        let play = self.plays.lock().unwrap().get(&name).cloned();
        Box::pin(async move {
            if let Some(held) = held {
                let _go = held.acquire().await;
            }
            Ok(
                Box::new(Playing(play.expect("a program for the agent"), order))
                    as Box<dyn Instance>,
            )
        })
    }
}

impl Cast {
    /// Blocks starts of `name` until the returned semaphore has permits.
    pub(crate) fn hold(&self, name: &str) -> Arc<Semaphore> {
        let gate = Arc::new(Semaphore::new(0));
        let mut held = self.held.lock().unwrap();
        held.insert(name.to_owned(), Arc::clone(&gate));
        gate
    }
}

/// The part of the built-in policies that these tests need.
#[derive(Debug)]
struct Rules;

impl Policies for Rules {
    fn epoch(&self) -> u64 {
        1
    }

    fn decide(&self, request: &PolicyRequest) -> Ruling {
        let sends = request.action == PolicyAction::Send;
        let permitted = match (&request.principal.id, &request.resource.id) {
            (PrincipalId::Operator(name), _) => sends || name.as_str() != "guest",
            (PrincipalId::Agent(from), ResourceId::Agent(to)) => {
                sends && (from.tenant == to.tenant || to.agent.as_str() == "open")
            }
            (PrincipalId::Agent(_) | PrincipalId::Node, _) => sends,
            (PrincipalId::ApiKey(_), _) => false,
        };
        if permitted {
            Ruling::Permit(["test/rule".into()].into())
        } else {
            Ruling::NoRule
        }
    }
}

fn issuer() -> IssuerKey {
    IssuerKey::from_secret(&[7; 64]).unwrap()
}

fn trust() -> Trust {
    let end = Moment::from_seconds(0).unwrap().after(u64::MAX);
    let own = Issuer::of_cluster(issuer().public().clone(), end).unwrap();
    let issuers = Issuers::try_new("acme.example".parse().unwrap(), 1, [own]).unwrap();
    Trust::new(
        Arc::new(Rules),
        Arc::new(AccessSnapshot::new(issuers)),
        None,
    )
}

/// Issues every requested token, valid from now.
pub(crate) struct Issuing(pub(crate) Arc<World>);

impl TokenAuthority for Issuing {
    fn issue(&self, agent: &Address, version: &Version) -> Result<Vec<u8>, String> {
        let grants = version
            .rights
            .iter()
            .map(|text| text.parse::<Grant>().unwrap());
        let begin = Moment::of(self.0.now()).unwrap();
        let deployed = Deployed {
            trust_domain: "acme.example".parse().unwrap(),
            behalf: &version.deployed_by,
            agent,
            holder: self.key(agent).public(),
            rights: Rights::try_new(grants).unwrap(),
            times: (begin, begin.after(LIFETIME_SECONDS_MAX)),
        };
        let token = Token::for_agent(&issuer(), deployed, &[1; CHANCE_BYTES]).unwrap();
        Ok(token.to_bytes())
    }

    fn key(&self, agent: &Address) -> HolderKey {
        AgentKeys::from_secret(&[7; 64]).of(agent)
    }
}

/// A running tree. Its state is shared so that another tree can start on it.
pub(crate) struct Stage {
    pub(crate) tree: Tree,
    pub(crate) world: Arc<World>,
    pub(crate) ledger: Arc<TestLedger>,
    pub(crate) cast: Arc<Cast>,
}

impl Stage {
    pub(crate) async fn new() -> Self {
        Self::with_ids_after(0).await
    }

    /// A tree whose ids begin after `last`, so that two trees have different ones.
    pub(crate) async fn with_ids_after(last: u64) -> Self {
        Self::with_queues_of(QUEUE_MAX, last).await
    }

    /// The same with queues that are full at so many messages.
    pub(crate) async fn with_queues_of(queue_max: u64, last: u64) -> Self {
        let world = World {
            queue_max,
            zero: Instant::now(),
            next: AtomicU64::new(last),
            step_s: AtomicI64::new(0),
            confirmed_ms: Mutex::default(),
            hops: Mutex::default(),
            at_next_hop: Mutex::default(),
            denied: Mutex::default(),
            refused: Mutex::default(),
        };
        let world = Arc::new(world);
        let ledger = TestLedger::new(world.clone());
        Self::on(world, ledger, Arc::default()).await
    }

    /// Another node, which has the same programs.
    pub(crate) async fn beside(&self) -> Self {
        let (world, cast) = (Arc::clone(&self.world), Arc::clone(&self.cast));
        let ledger = TestLedger::new(world.clone());
        Self::on(world, ledger, cast).await
    }

    pub(crate) async fn on(world: Arc<World>, ledger: Arc<TestLedger>, cast: Arc<Cast>) -> Self {
        Self::with_store(world, Arc::clone(&ledger), cast, ledger).await
    }

    /// A tree that uses `store` in place of `ledger`.
    pub(crate) async fn with_store(
        world: Arc<World>,
        ledger: Arc<TestLedger>,
        cast: Arc<Cast>,
        store: Arc<dyn Ledger>,
    ) -> Self {
        let parts = TreeParts {
            trust: trust(),
            authority: Arc::new(Issuing(world.clone())),
            ledger: store,
            certificates: world.clone(),
            ids: world.clone(),
            clock: world.clone(),
            hops: world.clone(),
            denials: world.clone(),
            refusals: world.clone(),
            admission: AdmissionLimits {
                entity_instances_max: 4,
                message_bytes_max: 1 << 20,
                mailbox_max: 64,
                queue_max: world.queue_max,
                tenant_bytes_max: 1 << 20,
            },
            retry: RetryPolicy {
                attempts_max: 3,
                first: Duration::from_millis(100),
                longest: Duration::from_secs(1),
            },
            conversations_max: 64,
            versions_kept: 20,
            agent_intensity: Intensity {
                restarts: 5,
                period: Duration::from_secs(10),
            },
            seed: 1,
            grace: Duration::from_secs(1),
        };
        let programs = cast.clone();
        let started = Tree::start(parts, |gateway| {
            *programs.gateway.lock().unwrap() = Some(gateway.clone());
            programs
        });
        let tree = started.await.unwrap();
        let stage = Self {
            tree,
            world,
            ledger,
            cast,
        };
        stage.tree.loaded().await.unwrap();
        stage
    }

    /// Stops the tree and starts another on the same ledger.
    pub(crate) async fn restarted(self) -> Self {
        self.tree.stop(Duration::from_secs(1)).await;
        Self::on(self.world, self.ledger, self.cast).await
    }

    /// The ledgers that a crash before each commit since [`TestLedger::begin_history`] would have left.
    pub(crate) fn after_each_crash(&self) -> impl Iterator<Item = Arc<TestLedger>> {
        let images = self.ledger.take_history();
        assert!(!images.is_empty());
        (images.into_iter()).map(|image| TestLedger::on(image, self.world.clone()))
    }

    pub(crate) fn deployment(name: &str, program: u8, protocols: &[Protocol]) -> Deployment {
        Deployment {
            idle_after_ms: None,
            card: caxton_actors::ports::Card::default(),
            address: name.parse().unwrap(),
            by: "operator:admin".parse().unwrap(),
            program: Digest([program; 32]),
            source: name.to_owned(),
            limits: BTreeMap::new(),
            protocols: protocols.to_vec(),
            services: vec![],
            rights: vec!["send acme/*".into(), "send default/*".into()],
            accepts: Accepts::default(),
            environment: BTreeMap::new(),
            manifest: vec![],
            if_version: None,
            triggers: Triggers::default(),
            canary: None,
            force: false,
            entities: None,
        }
    }

    /// Changes the access snapshot and waits until the change is in effect.
    pub(crate) async fn change_snapshot(&self, change: impl FnOnce(&mut AccessSnapshot)) {
        let mut published = self.tree.trust.clone();
        let before = published.latest();
        let mut snapshot = AccessSnapshot::clone(before.snapshot());
        snapshot.epoch += 1;
        change(&mut snapshot);
        let next = Trust::new(Arc::clone(before.policies()), Arc::new(snapshot), None);
        let epoch = next.epoch();
        let place = self.tree.policy.admit().await;
        let _sent = place.send(PolicyMessage::Replace(next));
        published
            .wait_for(|trust| trust.epoch() == epoch)
            .await
            .unwrap();
    }

    /// Sets the program of `name`, from its next instance on.
    pub(crate) fn play(
        &self,
        name: &str,
        play: impl Fn(&Envelope) -> Result<Reaction, ProgramFailure> + Send + Sync + 'static,
    ) {
        self.direct(name, move |scene| Move::End(play(scene.message)));
    }

    /// The same for a program that calls others.
    pub(crate) fn direct(
        &self,
        name: &str,
        play: impl Fn(&Scene<'_>) -> Move + Send + Sync + 'static,
    ) {
        let mut plays = self.cast.plays.lock().unwrap();
        plays.insert(name.to_owned(), Arc::new(play));
    }

    pub(crate) async fn deploy(&self, name: &str, protocols: &[Protocol]) {
        let deployment = Self::deployment(name, 1, protocols);
        self.tree.registry.deploy(deployment, false).await.unwrap();
    }

    /// A message from an operator to `name`.
    pub(crate) fn order(&self, name: &str, content: &str, delivery: Delivery) -> NewMessage {
        let (sender, receiver) = ("operator:admin".parse(), name.parse());
        let content = content.as_bytes().into();
        NewMessage {
            delivery: Some(delivery),
            ..NewMessage::new(
                sender.unwrap(),
                receiver.unwrap(),
                Performative::Inform,
                content,
            )
        }
    }
}

/// A message of a reaction.
pub(crate) fn draft(id: MessageId, performative: Performative, receiver: &str) -> NewMessage {
    let receiver = receiver.parse().unwrap();
    NewMessage {
        id: Some(id),
        // The gateway replaces this with the agent's address.
        ..NewMessage::new(Principal::Node, receiver, performative, Arc::from([]))
    }
}
