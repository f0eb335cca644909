//! The data path: handles each message on the task of its sender.

use std::{
    fmt,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime},
};

use caxton_capabilities::{Address, MessageId, Permit, Principal, TokenCache};
use tokio::{
    sync::{broadcast, watch},
    time::Instant,
};
use tokio_util::task::TaskTracker;

use super::{
    Home, Totals,
    admission::{AdmissionLimits, TenantBudgets},
    authority::DELEGATED_TOKENS_MAX,
    observers::{Observer, Observers},
    order::{Accepted, Refusal, RequestError},
    partitions::Partitions,
    rates::{Counted, KEYS_MAX},
    remote::Remote,
    routes::Routes,
    timers::Timers,
    traced_streams::TracedStreams,
    waiting::{Ticket, Waiting},
};
use crate::{
    agent::AgentMessage,
    auth::PublishedTrust,
    entities::InstancePool,
    envelope::{Envelope, Hop, Step},
    new_message::NewMessage,
    ports::{
        CanaryResult, Clock, Denials, Hops, Ids, Ledger, LedgerError, Refusals, RefusedMessage,
        TokenAuthority,
    },
    rates::Rates,
    runs::Runs,
};

/// Results of canaries that a reader may fall behind.
const CANARY_RESULTS_MAX: usize = 1_024;

/// The parts of a gateway.
#[derive(Clone)]
pub struct GatewayParts {
    /// Limits of messages in flight.
    pub limits: AdmissionLimits,
    /// The trust that `auth` publishes.
    pub trust: PublishedTrust,
    /// The durable ledger.
    pub ledger: Arc<dyn Ledger>,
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
    /// Issues the tokens of agents and holds their keys.
    pub authority: Arc<dyn TokenAuthority>,
}

impl fmt::Debug for GatewayParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GatewayParts")
            .field("limits", &self.limits)
            .finish_non_exhaustive()
    }
}

pub(super) struct Inner {
    pub(super) parts: GatewayParts,
    pub(super) routes: Arc<Routes>,
    /// The home of the agents that are pinned to this node.
    pub(super) home: Arc<Home>,
    pub(super) partitions: Partitions,
    budgets: TenantBudgets,
    instances: Arc<InstancePool>,
    pub(super) rates: Rates<Counted>,
    pub(super) begun: Instant,
    pub(super) delegated_token: Mutex<TokenCache>,
    pub(super) waiting: Waiting,
    pub(super) timers: Timers,
    observers: Observers,
    draining: watch::Sender<bool>,
    /// The value of `draining`, which is read for each message, without the lock of its channel.
    is_draining: AtomicBool,
    pub(super) remote: Remote,
    pub(super) tasks: TaskTracker,
    canaries: broadcast::Sender<(Address, CanaryResult)>,
    totals: Totals,
    runs: Runs,
    traced_streams: TracedStreams,
    pub(super) receiver_limit: std::sync::OnceLock<ReceiverLimit>,
}

/// The size of the largest message that a version can receive; `None` without a limit of its own.
pub(super) type ReceiverLimit = Box<dyn Fn(&crate::ports::Version) -> Option<usize> + Send + Sync>;

/// Every message of the node passes through it. Cheap to clone; survives restarts of the gateway's actor.
#[derive(Clone)]
pub struct Gateway(pub(super) Arc<Inner>);

impl fmt::Debug for Gateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gateway")
            .field("routes", &self.0.routes.len())
            .finish_non_exhaustive()
    }
}

impl Gateway {
    /// A gateway without routes.
    #[must_use]
    pub fn new(parts: GatewayParts, routes: Arc<Routes>) -> Self {
        let home = Home::of_node(
            Arc::clone(&parts.ledger),
            Arc::clone(&parts.authority),
            &parts.limits,
        );
        Self(Arc::new(Inner {
            home: Arc::new(home),
            partitions: Partitions::default(),
            instances: Arc::new(InstancePool::new(parts.limits.entity_instances_max)),
            parts,
            routes,
            budgets: TenantBudgets::default(),
            rates: Rates::new(KEYS_MAX),
            begun: Instant::now(),
            delegated_token: Mutex::new(TokenCache::new(DELEGATED_TOKENS_MAX)),
            waiting: Waiting::default(),
            timers: Timers::default(),
            observers: Observers::new(),
            draining: watch::channel(false).0,
            is_draining: AtomicBool::new(false),
            remote: Remote::new(),
            receiver_limit: std::sync::OnceLock::new(),
            tasks: TaskTracker::new(),
            canaries: broadcast::Sender::new(CANARY_RESULTS_MAX),
            totals: Totals::default(),
            runs: Runs::default(),
            traced_streams: TracedStreams::default(),
        }))
    }

    /// The routes of this node.
    #[must_use]
    pub fn routes(&self) -> &Arc<Routes> {
        &self.0.routes
    }

    /// The limits of messages in flight.
    #[must_use]
    pub fn limits(&self) -> &AdmissionLimits {
        &self.0.parts.limits
    }

    /// Counts of rare events.
    #[must_use]
    pub fn totals(&self) -> &Totals {
        &self.0.totals
    }

    /// The epoch of the current trust.
    pub(crate) fn epoch(&self) -> u64 {
        self.0.parts.trust.now().epoch()
    }

    pub(crate) fn parts(&self) -> &GatewayParts {
        &self.0.parts
    }

    pub(crate) fn runs(&self) -> &Runs {
        &self.0.runs
    }

    pub(crate) fn instances(&self) -> &Arc<InstancePool> {
        &self.0.instances
    }

    pub(crate) fn budget(
        &self,
        tenant: &caxton_capabilities::TenantId,
    ) -> super::admission::TenantBudget {
        self.0.budgets.of(tenant, &self.0.parts.limits)
    }

    /// Messages as they are accepted. An observer that falls behind by 1,024 gets an error and skips them.
    #[must_use]
    pub fn observe(&self) -> Observer {
        self.0.observers.add()
    }

    /// The canaries that this node ends by itself, from now on.
    #[must_use]
    pub fn canary_results(&self) -> broadcast::Receiver<(Address, CanaryResult)> {
        self.0.canaries.subscribe()
    }

    pub(crate) fn report_canary(&self, agent: Address, result: CanaryResult) {
        let _no_reader = self.0.canaries.send((agent, result));
    }

    /// Refuses new messages from the API; agents can still send to each other. They finish their messages in progress and
    /// leave durable ones that wait to the next start.
    pub fn drain(&self) {
        self.0.is_draining.store(true, Ordering::Release);
        self.0.draining.send_replace(true);
        // Agents with messages that wait for a retry would otherwise notice it only then.
        for port in self.0.routes.actors() {
            if port.queued().0 > 0 {
                // An agent that restarts notices it at its start.
                let _restarting = port.mailbox.send_unmetered(AgentMessage::Drain);
            }
        }
    }

    /// Ends the requests that still wait for an answer. Call it after [`Self::drain`], when no message is under way.
    ///
    /// # Cancel safety
    /// Safe: call the function again.
    pub async fn end_waits(&self) {
        if self.0.waiting.is_empty() {
            return;
        }
        // An agent frees the slot of a message before it sends the answer. Once it handles another one, it has sent it.
        for port in self.0.routes.actors() {
            let _stopped = port.mailbox.try_send_control(AgentMessage::Drain);
        }
        while self.under_way() > 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        self.0.waiting.end();
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.0.is_draining.load(Ordering::Acquire)
    }

    /// Waits until the gateway drains.
    ///
    /// # Cancel safety
    /// Safe: the function only waits.
    pub(crate) async fn drained(&self) {
        let mut draining = self.0.draining.subscribe();
        // The sender is this gateway's own.
        let _drains = draining.wait_for(|on| *on).await;
    }

    /// Waits until no message is being stored.
    ///
    /// # Cancel safety
    /// Safe: the function only waits.
    pub(crate) async fn committed(&self) {
        self.0.tasks.close();
        self.0.tasks.wait().await;
    }

    /// Messages queued or being handled on this node.
    #[must_use]
    pub fn under_way(&self) -> usize {
        self.0
            .routes
            .actors()
            .iter()
            .map(|port| port.queued().0)
            .sum()
    }

    /// Sends a message, and returns when it was accepted, and stored if it is at-least-once.
    ///
    /// # Errors
    /// The message was refused and has no effect.
    ///
    /// # Cancel safety
    /// If the future is dropped, the message may or may not be accepted. With an id chosen by the sender it is safe to
    /// send it again.
    pub async fn send(&self, message: NewMessage) -> Result<Accepted, Refusal> {
        match self.committing(&message) {
            Some(partition) => Box::pin(self.send_to_partition(partition, message)).await,
            None => self.queue(message).await,
        }
    }

    /// [`Self::send`] without waiting for a partition: a durable message for one is stored only on this node, until the
    /// partition can be reached.
    ///
    /// # Errors
    /// The message was refused and has no effect.
    pub async fn queue(&self, message: NewMessage) -> Result<Accepted, Refusal> {
        match self.prepare_new(message) {
            Ok(prepared) => self.commit(prepared).await,
            Err((unsent, refusal @ Refusal::UnknownReceiver(_))) => {
                Ok(Box::pin(self.sent_to_removed(&unsent, refusal)).await?.0)
            }
            Err((unsent, refusal)) => self.accepted_before(&unsent, refusal),
        }
    }

    /// Sends a message and waits for the answer; `agree` is not the answer.
    ///
    /// # Errors
    /// The message was refused, or no answer arrived within `timeout`, by its `reply_by`, or before the node stopped.
    pub async fn request(
        &self,
        message: NewMessage,
        timeout: Duration,
    ) -> Result<(Accepted, Arc<Envelope>), RequestError> {
        let by = message.reply_by.map(|by_ms| {
            Duration::from_millis(by_ms.saturating_sub(crate::ports::unix_ms(self.now())))
        });
        let timeout = by.map_or(timeout, |by| timeout.min(by));
        if let Some(partition) = self.committing(&message) {
            return Box::pin(self.request_from_partition(partition, message, timeout)).await;
        }
        let begun = Instant::now();
        let deadline = begun + timeout;
        let (asked, accepted, answer) = match self.prepare_new(message) {
            Ok(mut prepared) => {
                prepared.is_awaited = true;
                let asked = Arc::clone(&prepared.envelope);
                let mut ticket = self.ticket(&asked);
                let accepted = self.commit(prepared).await?;
                let answer = match &mut ticket {
                    _ if accepted.duplicate => {
                        self.reply_to_repeated(&accepted, &asked, deadline).await?
                    }
                    Some(ticket) => {
                        let answer = self.0.timers.timeout_at(deadline, ticket.answer());
                        let answer = answer.await.flatten();
                        if let Some(refusal) = ticket.take_refusal() {
                            return Err(refusal.into());
                        }
                        answer
                    }
                    None => None,
                };
                (asked, accepted, answer)
            }
            Err((asked, refusal @ Refusal::Busy { .. })) => {
                let accepted = self.accepted_before(&asked, refusal)?;
                let answer = self.reply_to_repeated(&accepted, &asked, deadline).await?;
                (asked, accepted, answer)
            }
            Err((asked, refusal @ Refusal::UnknownReceiver(_))) => {
                let (accepted, answer) = Box::pin(self.sent_to_removed(&asked, refusal)).await?;
                (asked, accepted, answer)
            }
            Err((_unsent, refusal)) => return Err(refusal.into()),
        };
        match answer {
            Some(answer) => Ok((accepted, answer)),
            None if self.is_draining() && Instant::now() < deadline => {
                Err(RequestError::NodeStopped { accepted })
            }
            None => Err(RequestError::NoAnswer {
                accepted,
                // Shorter if the connection to the receiver's node was lost.
                waited: timeout.min(begun.elapsed()),
                outage: self.outage(&asked.receiver),
            }),
        }
    }

    /// Runs a task that outlives its caller.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> tokio::task::JoinHandle<T> {
        self.0.tasks.spawn(task)
    }

    /// The outage of the ledger that affects an agent, if any.
    pub(crate) fn outage(&self, receiver: &Principal) -> Option<LedgerError> {
        let port = self.routes().get(receiver.as_agent()?)?;
        port.status.outage()
    }

    pub(super) fn ticket(&self, asked: &Arc<Envelope>) -> Option<Ticket<'_>> {
        match &asked.sender {
            Principal::Operator(name) => Some(self.0.waiting.wait(name.clone(), asked)),
            Principal::Agent(_) | Principal::Node => None,
        }
    }

    pub(crate) fn now(&self) -> SystemTime {
        self.0.parts.clock.now()
    }

    /// Adds a hop to the trace of a message.
    pub fn record(&self, envelope: &Envelope, step: Step) {
        self.record_at(self.now(), envelope, step);
    }

    /// The same, for a caller that has just read the clock.
    pub(crate) fn record_at(&self, now: SystemTime, envelope: &Envelope, step: Step) {
        if envelope.is_reset()
            || (envelope.is_part() && self.0.traced_streams.omits(envelope, &step))
        {
            return;
        }
        let Some(step) = self.without_restricted(envelope, step) else {
            return;
        };
        // The sender comes first, so that a tenant cannot fill the share of another by sending to it.
        let agent = (envelope.sender.as_agent()).or_else(|| envelope.receiver.as_agent());
        let hop = Hop {
            tenant: agent.map(|agent| agent.tenant.clone()),
            trace: envelope.trace.trace,
            message: envelope.id,
            at_us: unix_us(now),
            step,
        };
        self.0.parts.hops.record(hop);
    }

    pub(crate) fn record_refused(&self, envelope: &Envelope, refusal: &Refusal) {
        self.record(
            envelope,
            Step::Refused {
                kind: refusal.kind(),
                reason: refusal.to_string(),
            },
        );
    }

    /// Records a message that a reaction could not send.
    pub(crate) fn record_unsent(&self, unsent: &RefusedMessage, cause: MessageId) {
        let envelope = &unsent.envelope;
        let step = Step::Unsent {
            sender: envelope.sender.clone(),
            receiver: envelope.receiver.clone(),
            performative: envelope.performative,
            conversation: envelope.conversation,
            cause,
            bytes: u64::try_from(envelope.content.len()).unwrap_or(u64::MAX),
            kind: unsent.kind,
            reason: unsent.reason.clone(),
        };
        self.record(envelope, step);
    }

    pub(crate) fn record_accepted(
        &self,
        envelope: &Arc<Envelope>,
        permit: &Permit,
        now: SystemTime,
    ) {
        if envelope.is_reset() {
            return;
        }
        self.0.observers.send(envelope);
        self.record_at(
            now,
            envelope,
            Step::Accepted {
                sender: envelope.sender.clone(),
                receiver: envelope.receiver.clone(),
                performative: envelope.performative,
                conversation: envelope.conversation,
                cause: envelope.trace.cause,
                rule: Arc::clone(permit.rule()),
                chain: chain(permit),
                bytes: u64::try_from(envelope.content.len()).unwrap_or(u64::MAX),
                delivery: envelope.delivery,
            },
        );
        if let Some(role) = envelope.node_role() {
            self.record_at(now, envelope, Step::NodeRole(role.into()));
        }
        self.record_content(now, envelope);
    }

    /// Records a message that an earlier leader may have accepted, so that its next steps on this node are shown. The hop has no rule.
    pub(crate) fn record_taken_over(&self, envelope: &Envelope) {
        let step = Step::Accepted {
            sender: envelope.sender.clone(),
            receiver: envelope.receiver.clone(),
            performative: envelope.performative,
            conversation: envelope.conversation,
            cause: envelope.trace.cause,
            rule: Arc::default(),
            chain: Vec::new(),
            bytes: u64::try_from(envelope.content.len()).unwrap_or(u64::MAX),
            delivery: envelope.delivery,
        };
        self.record(envelope, step);
    }

    /// Records the start of the content, if the node keeps contents.
    fn record_content(&self, now: SystemTime, envelope: &Envelope) {
        let content = &envelope.content;
        let bytes_max = self.0.parts.hops.content_bytes_max();
        if bytes_max == 0 || content.is_empty() {
            return;
        }
        // A larger content is copied, so that the trace does not keep it in memory.
        let start = match content.get(..bytes_max) {
            Some(start) if content.len() > bytes_max => Arc::from(start),
            Some(_) | None => Arc::clone(content),
        };
        let content_type = Arc::clone(&envelope.content_type);
        self.record_at(
            now,
            envelope,
            Step::Content {
                content_type,
                start,
            },
        );
    }
}

/// The subjects of the token's blocks, from the principal on whose behalf the message is sent to the sender, without
/// repetitions.
fn chain(permit: &Permit) -> Vec<Principal> {
    let mut chain = permit.allowed().map_or_else(Vec::new, |allowed| {
        allowed.subjects().flatten().cloned().collect()
    });
    chain.dedup();
    chain
}

fn unix_us(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH)
        .map_or(0, |since| {
            u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
        })
}
