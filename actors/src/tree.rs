//! The supervision tree: all actors of a node, in start order.
//!
//! ```text
//! root (one-for-one: each actor restarts from published or durable state)
//! ├ policy ─ publishes policies and standing
//! ├ auth ─── publishes the trust made from them
//! ├ ca ───── renews the node's certificate
//! ├ pulse ── publishes the node's health
//! ├ gateway ─ wakes agents with unread durable messages
//! ├ agents (one-for-one, with a separate intensity for each agent)
//! └ registry ─ loads, deploys, stops and removes agents
//! ```

use std::{fmt, sync::Arc, time::Duration};

use caxton_capabilities::Trust;
use futures_util::future::join_all;
use tokio::sync::watch;

use crate::{
    agent::RetryPolicy,
    auth::{AuthActor, AuthArguments, AuthMessage, PublishedTrust, TrustPublisher},
    ca::{CaActor, CaArguments, CaMessage, Certificates},
    entities::ActorParts,
    gateway::{AdmissionLimits, Gateway, GatewayActor, GatewayMessage, GatewayParts, Routes},
    policy::{PolicyActor, PolicyMessage},
    ports::{Clock, Denials, Hops, Ids, Ledger, Programs, Refusals, TokenAuthority},
    pulse::{Health, PulseActor, PulseArguments, PulseMessage},
    registry::{Registry, RegistryActor, RegistryArguments, RegistryMessage, Runner},
    supervision::{
        Backoff, BoundedRef, ChildSpec, Escalation, Intensity, Rules, StartError, StopReport,
        Strategy, Supervisor, SupervisorHandle, SupervisorSpec,
    },
};

/// Mailbox slots of a system actor: its senders are few and wait for answers.
const SYSTEM_MAILBOX: usize = 256;
/// Additional slots that are reserved for ticks.
const SYSTEM_RESERVED: usize = 4;

/// The parts of a tree.
#[derive(Clone)]
pub struct TreeParts {
    /// The initial trust.
    pub trust: Trust,
    /// Issues the tokens of agents.
    pub authority: Arc<dyn TokenAuthority>,
    /// The durable ledger.
    pub ledger: Arc<dyn Ledger>,
    /// The node's certificate.
    pub certificates: Arc<dyn Certificates>,
    /// Makes ids.
    pub ids: Arc<dyn Ids>,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// Records hops.
    pub hops: Arc<dyn Hops>,
    /// Records denied messages.
    pub denials: Arc<dyn Denials>,
    /// Reports refused messages of agents.
    pub refusals: Arc<dyn Refusals>,
    /// Limits of messages in flight.
    pub admission: AdmissionLimits,
    /// Attempts and delays for durable messages.
    pub retry: RetryPolicy,
    /// Limit of open conversations of an agent.
    pub conversations_max: usize,
    /// Retained versions of each agent, at least one.
    pub versions_kept: usize,
    /// The restart intensity of an agent's actor.
    pub agent_intensity: Intensity,
    /// The seed of backoff's jitter.
    pub seed: u64,
    /// How long stopping all agents may take.
    pub grace: Duration,
}

impl fmt::Debug for TreeParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TreeParts")
            .field("admission", &self.admission)
            .finish_non_exhaustive()
    }
}

/// A running tree, with the handles for the rest of the node.
#[derive(Clone, Debug)]
pub struct Tree {
    /// The data path.
    pub gateway: Gateway,
    /// Agents and their versions.
    pub registry: Registry,
    /// The latest trust.
    pub trust: PublishedTrust,
    /// The latest health.
    pub health: watch::Receiver<Health>,
    /// Replaces policies.
    pub policy: BoundedRef<PolicyMessage>,
    root: SupervisorHandle,
    agents: SupervisorHandle,
}

impl Tree {
    /// Starts all actors, in order. `programs` gets the gateway, through which programs send messages.
    ///
    /// # Errors
    /// An actor did not start; those started before it are stopped again.
    pub async fn start(
        parts: TreeParts,
        programs: impl FnOnce(&Gateway) -> Arc<dyn Programs>,
    ) -> Result<Self, StartError> {
        let policies = TrustPublisher::new(parts.trust.clone());
        let trust = TrustPublisher::new(parts.trust.clone());
        let health = watch::Sender::new(Health::default());
        let gateway_parts = GatewayParts {
            limits: parts.admission,
            trust: trust.subscribe(),
            ledger: Arc::clone(&parts.ledger),
            ids: Arc::clone(&parts.ids),
            clock: Arc::clone(&parts.clock),
            hops: Arc::clone(&parts.hops),
            denials: Arc::clone(&parts.denials),
            refusals: Arc::clone(&parts.refusals),
            authority: Arc::clone(&parts.authority),
        };
        let gateway = Gateway::new(gateway_parts, Arc::new(Routes::default()));
        let (trust_now, health_now) = (trust.subscribe(), health.subscribe());

        let (policy_child, policy) = policy_child(policies.clone());
        let auth_child = auth_child(policies.subscribe(), trust);
        let ca_child = ca_child(&parts);
        let pulse_child = pulse_child(health);
        let gateway_child = gateway_child(gateway.clone());
        let (agents_child, agents) = agents_child(&parts);
        let programs = programs(&gateway);
        gateway
            .runs()
            .programs
            .get_or_init(|| Arc::downgrade(&programs));
        let (registry_child, registry) =
            registry_child(&parts, programs, gateway.clone(), agents.clone());

        let children = vec![
            policy_child,
            auth_child,
            ca_child,
            pulse_child,
            gateway_child,
            agents_child,
            registry_child,
        ];
        let rules = Rules {
            // Each system actor restarts from published or durable state, so the others
            // need not be restarted with it.
            strategy: Strategy::OneForOne,
            intensity: Intensity {
                restarts: 20,
                period: Duration::from_secs(10),
            },
            backoff: BACKOFF,
            escalation: Escalation::Supervisor,
        };
        let root = Supervisor::start(SupervisorSpec {
            rules,
            children,
            seed: parts.seed,
        })
        .await?;
        Ok(Self {
            gateway,
            registry,
            trust: trust_now,
            health: health_now,
            policy,
            root,
            agents,
        })
    }

    /// The root supervisor, to read the status, restart actors, or wait for the end.
    #[must_use]
    pub const fn root(&self) -> &SupervisorHandle {
        &self.root
    }

    /// The supervisor of agents.
    #[must_use]
    pub const fn agents(&self) -> &SupervisorHandle {
        &self.agents
    }

    /// Waits until all agents of the ledger are loaded: before that they are unknown to senders.
    ///
    /// # Errors
    /// The tree gave up; the reason.
    ///
    /// # Cancel safety
    /// Safe: the function only waits.
    pub async fn loaded(&self) -> Result<(), String> {
        tokio::select! {
            () = self.registry.loaded() => Ok(()),
            ended = self.root.ended() => {
                Err(ended.gave_up.unwrap_or_else(|| "the node was stopped".to_owned()))
            }
        }
    }

    /// Stops all actors in reverse order.
    pub async fn stop(&self, grace: Duration) -> StopReport {
        let (agents, begun) = (self.gateway.routes().units(), tokio::time::Instant::now());
        let entities = join_all(agents.iter().map(|agent| agent.entities.stop()));
        let _still_stopping = tokio::time::timeout(grace / 2, entities).await;
        let report = self.root.stop(grace.saturating_sub(begun.elapsed())).await;
        // Pending writes are answered before the ledger is closed.
        let _late = tokio::time::timeout(grace, self.gateway.committed()).await;
        report
    }
}

const BACKOFF: Backoff = Backoff {
    first: Duration::from_millis(10),
    cap: Duration::from_secs(5),
    reset_after: Duration::from_secs(30),
};

fn mailbox<M: Send + 'static>() -> BoundedRef<M> {
    BoundedRef::new(SYSTEM_MAILBOX, SYSTEM_RESERVED)
}

/// A child whose actor starts with `arguments` each time.
macro_rules! child {
    ($name:literal, $mailbox:expr, $actor:expr, $arguments:expr) => {{
        let (mailbox, arguments) = ($mailbox.clone(), $arguments);
        let bounded = mailbox.clone();
        ChildSpec::actor($name, $name, &bounded, move |context| {
            let (mailbox, arguments) = (mailbox.clone(), arguments.clone());
            Box::pin(async move { context.spawn(&mailbox, $actor, arguments).await })
        })
    }};
}

fn policy_child(published: TrustPublisher) -> (ChildSpec, BoundedRef<PolicyMessage>) {
    let mailbox = mailbox();
    (child!("policy", mailbox, PolicyActor, published), mailbox)
}

fn auth_child(policies: PublishedTrust, trust: TrustPublisher) -> ChildSpec {
    let mailbox: BoundedRef<AuthMessage> = mailbox();
    let arguments = AuthArguments {
        policies,
        trust,
        mailbox: mailbox.clone(),
    };
    child!("auth", mailbox, AuthActor, arguments)
}

fn ca_child(parts: &TreeParts) -> ChildSpec {
    let mailbox: BoundedRef<CaMessage> = mailbox();
    let arguments = CaArguments {
        certificates: Arc::clone(&parts.certificates),
        clock: Arc::clone(&parts.clock),
        mailbox: mailbox.clone(),
    };
    child!("ca", mailbox, CaActor, arguments)
}

fn pulse_child(health: watch::Sender<Health>) -> ChildSpec {
    let mailbox: BoundedRef<PulseMessage> = mailbox();
    let arguments = PulseArguments {
        health,
        mailbox: mailbox.clone(),
    };
    child!("pulse", mailbox, PulseActor, arguments)
}

fn gateway_child(gateway: Gateway) -> ChildSpec {
    let mailbox: BoundedRef<GatewayMessage> = mailbox();
    let arguments = (gateway, mailbox.clone());
    child!("gateway", mailbox, GatewayActor, arguments)
}

fn agents_child(parts: &TreeParts) -> (ChildSpec, SupervisorHandle) {
    let rules = Rules {
        strategy: Strategy::OneForOne,
        intensity: parts.agent_intensity,
        backoff: BACKOFF,
        escalation: Escalation::Child,
    };
    let spec = SupervisorSpec {
        rules,
        children: Vec::new(),
        seed: parts.seed,
    };
    ChildSpec::supervisor("agents", spec, parts.grace)
}

fn registry_child(
    parts: &TreeParts,
    programs: Arc<dyn Programs>,
    gateway: Gateway,
    agents: SupervisorHandle,
) -> (ChildSpec, Registry) {
    let mailbox: BoundedRef<RegistryMessage> = mailbox();
    let runner = Runner {
        home: Arc::clone(gateway.node_home()),
        registry: Registry(mailbox.clone()),
        actors: Arc::new(ActorParts {
            gateway: gateway.clone(),
            registry: Registry(mailbox.clone()),
            programs: Arc::clone(&programs),
            retry: parts.retry,
            conversations_max: parts.conversations_max,
        }),
        gateway,
        programs,
        agents,
    };
    let arguments = RegistryArguments {
        runner,
        mailbox: mailbox.clone(),
        versions_kept: parts.versions_kept,
    };
    (
        child!("registry", mailbox, RegistryActor, arguments),
        Registry(mailbox),
    )
}
