//! Messages between the gateways of two nodes.
//!
//! The sender's gateway authorizes a message and sends it with its tokens; the receiver's gateway authorizes it again. A
//! message that is not durable is refused at once if the other node cannot be reached. A durable one waits in an outbox.
//!
//! - this file: sends messages to agents on other nodes, and replies to operators who wait there
//! - `arrival`: admits messages of other nodes; `tokens`: checks their tokens
//! - `origins`: remembers where operators wait
//! - `channel`: the way of a message to an agent in another ledger
//! - `refusal`: refusals as gateways send them to each other
//! - `inbound_order`: keeps the order of the durable messages that arrive together

mod arrival;
mod channel;
mod inbound_order;
mod origins;
mod refusal;
mod tokens;

use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::{Duration, SystemTime},
};

use caxton_capabilities::{
    Address, ConversationId, Denied, MessageId, Name, Principal, Refusal as WhyDenied, Right,
    TenantId,
};
use tokio::{
    sync::{RwLock, oneshot},
    time::{Instant, sleep},
};

pub(super) use arrival::is_well_formed;
pub use arrival::{Stored, Storing};
pub use channel::{OutboxPause, OutboxWriter, from_outbox};
pub(super) use channel::{Outboxes, RemotePath};
use channel::{Posted, Target, Transits};
pub use inbound_order::InboundOrder;
use origins::{Origin, Origins};
pub(super) use tokens::{ArrivedTokens, is_about_issuer, issued_by_its_node};

use super::{
    handle::Gateway,
    order::{Accepted, Refusal},
};
use crate::{
    envelope::{Envelope, Performative, Step},
    ports::{
        Directory as _, has_idempotency_key,
        remote::{NotDelivered, OtherNodes, RepeatedRequest, WaitingOperator},
        unix_ms,
    },
};

/// How long a node that has just started may take to learn of an agent: it usually reaches the leader by then.
const KNOWN_WITHIN: Duration = Duration::from_secs(3);
/// How long a node may lag behind a deployment that it has forwarded.
const FOUND_WITHIN: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(2);

/// What the gateway knows of other nodes.
pub(super) struct Remote {
    /// Absent outside a cluster.
    others: OnceLock<OtherNodes>,
    origins: Origins,
    transits: Transits,
    /// Locked for writing while the outboxes are paused.
    outboxes_run: Arc<RwLock<()>>,
}

impl fmt::Debug for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Remote").finish_non_exhaustive()
    }
}

impl Remote {
    pub(super) fn new() -> Self {
        Self {
            others: OnceLock::new(),
            origins: Origins::new(),
            transits: Transits::default(),
            outboxes_run: Arc::default(),
        }
    }
}

/// The low half of an id, which is random.
pub(super) fn hash(conversation: ConversationId) -> u64 {
    conversation.uuid().as_u64_pair().1
}

/// The request with an idempotency key that `reply` answers: the one that it names, or its cause.
fn keyed_request_of(reply: &Envelope, cause: Option<MessageId>) -> Option<MessageId> {
    let named = reply.in_reply_to.as_deref();
    let named = named.and_then(|label| label.parse().ok());
    named.or(cause).filter(|id| has_idempotency_key(*id))
}

impl Gateway {
    /// Connects the gateway to those of other nodes. A second call changes nothing.
    pub fn connect(&self, others: OtherNodes) {
        let _once = self.0.remote.others.set(others);
    }

    /// The other nodes; `None` outside a cluster.
    pub(crate) fn others(&self) -> Option<&OtherNodes> {
        self.0.remote.others.get()
    }

    /// Running agents of `tenant` in the whole cluster that offer `service`, sorted.
    #[must_use]
    pub fn find(&self, tenant: &TenantId, service: &str) -> Vec<Address> {
        let mut found = self.0.routes.find(tenant, service);
        if let Some(others) = self.others() {
            let remote = others.agents.find(tenant, service).into_iter();
            found.extend(remote.filter(|agent| self.is_on_running_node(agent)));
            found.sort();
            found.dedup();
        }
        found
    }

    /// Whether `agent` runs on another node that is not down.
    #[must_use]
    pub fn is_on_running_node(&self, agent: &Address) -> bool {
        match self.target_of(agent) {
            Some(Target::Node(node)) => self
                .others()
                .is_some_and(|all| !all.gateways.is_down(&node)),
            // Another copy takes over within seconds, and messages wait for it.
            Some(Target::Partition(_)) => true,
            None => false,
        }
    }

    /// Whether the directory has `agent` in a partition, or on another node.
    pub(crate) fn is_elsewhere(&self, agent: &Address) -> bool {
        self.target_of(agent).is_some()
    }

    /// Whether `agent` exists, as far as this node knows.
    #[must_use]
    pub fn exists(&self, agent: &Address) -> bool {
        self.0.routes.get(agent).is_some() || self.is_elsewhere(agent)
    }

    /// Whether this node has not caught up with its cluster since its start.
    pub(crate) fn is_behind(&self) -> bool {
        self.others().is_some_and(|all| all.agents.is_behind())
    }

    /// Waits some seconds if `agent` may be unknown only because this node has not caught up since its start.
    pub async fn until_known(&self, agent: &Address) {
        if self.is_behind() {
            Box::pin(self.look_for(agent, KNOWN_WITHIN, || self.is_behind())).await;
        }
    }

    /// Whether the cluster confirms that `agent` does not exist. This node's copy of the directory can lack a new agent.
    pub(super) async fn is_certainly_absent(&self, agent: &Address) -> bool {
        let is_current = match self.others() {
            Some(others) => others.agents.refresh().await,
            None => true,
        };
        is_current && !self.exists(agent)
    }

    /// Waits some seconds until this node knows an agent that another one has just created.
    pub async fn until_found(&self, agent: &Address) {
        self.look_for(agent, FOUND_WITHIN, || true).await;
    }

    async fn look_for(&self, agent: &Address, within: Duration, may_exist: impl Fn() -> bool) {
        let deadline = Instant::now() + within;
        while may_exist() && !self.exists(agent) && Instant::now() < deadline {
            sleep(LOOK_EVERY).await;
        }
    }

    /// The operator who waits in a conversation, and at which node.
    pub(super) fn waiting_in(&self, conversation: ConversationId) -> Option<(Name, Name)> {
        match self.0.waiting.operator_in(conversation) {
            Some(operator) => Some((operator, self.own_name()?.clone())),
            None => self.0.remote.origins.last_in(conversation),
        }
    }

    /// Remembers that `operator` waits at `node` in the conversation of `message`.
    pub(super) fn remember_waiting(
        &self,
        conversation: ConversationId,
        message: MessageId,
        operator: &Name,
        node: &Name,
    ) {
        (self.0.remote.origins).remember(conversation, message, operator, node);
    }

    /// The operator who waits in the conversation of a message between two agents, unless that is on the node `to`.
    fn waiting_operator(&self, envelope: &Envelope, to: &Name) -> Option<WaitingOperator> {
        envelope
            .sender
            .as_agent()
            .and(envelope.receiver.as_agent())?;
        if let Some(name) = self.0.waiting.operator_in(envelope.conversation) {
            return Some(WaitingOperator { name, node: None });
        }
        let (name, node) = self.0.remote.origins.last_in(envelope.conversation)?;
        (node != *to).then_some(WaitingOperator {
            name,
            node: Some(node),
        })
    }

    /// Sends the message of an operator, which is not durable, to another node. Returns when that node has accepted it; or
    /// at once if the operator waits for the reply, because the reply proves that, and a refusal ends the wait.
    pub(super) async fn commit_remote(
        &self,
        envelope: Arc<Envelope>,
        path: RemotePath,
        is_awaited: bool,
    ) -> Result<Accepted, Refusal> {
        let accepted = Accepted {
            id: envelope.id,
            conversation: envelope.conversation,
            trace: envelope.trace.trace,
            sequence: None,
            partition: None,
            duplicate: false,
        };
        let mut posted = path.posted(&envelope, None);
        if is_awaited {
            let (gateway, asked) = (self.clone(), Arc::clone(&envelope));
            let done = move |result: Result<(), NotDelivered>| {
                let Err(error) = result else { return };
                let is_unknown = matches!(error, NotDelivered::Unknown(_));
                let refusal = gateway.undelivered(error, &asked.receiver);
                gateway.record_refused(&asked, &refusal);
                let refusal = (!is_unknown).then_some(refusal);
                gateway.0.waiting.refuse(&asked, refusal);
            };
            self.post(posted, Box::new(done));
            return Ok(accepted);
        }
        let (done, result) = oneshot::channel();
        let done = Box::new(move |result| drop(done.send(result)));
        posted.is_hurried = true;
        self.post(posted, done);
        // The channel is closed only if the node stops.
        let result = result.await.unwrap_or_else(|_stopping| {
            Err(NotDelivered::Unknown("this node is stopping".to_owned()))
        });
        result.map_err(|error| {
            let refusal = self.undelivered(error, &envelope.receiver);
            self.record_refused(&envelope, &refusal);
            refusal
        })?;
        Ok(accepted)
    }

    /// Sends a message of an agent, which is not durable, to another node. A refusal becomes an answer to the agent.
    pub(super) fn send_remote(
        &self,
        envelope: &Arc<Envelope>,
        path: RemotePath,
        cause: Option<MessageId>,
    ) {
        let (gateway, sent) = (self.clone(), Arc::clone(envelope));
        let done = move |result: Result<(), NotDelivered>| {
            if let Err(error) = result {
                // Without an answer of the other node the message may have been handled.
                let performative = if matches!(error, NotDelivered::Unknown(_)) {
                    Performative::Failure
                } else {
                    Performative::Refuse
                };
                let refusal = gateway.undelivered(error, &sent.receiver);
                gateway.report_undelivered(&sent, &refusal, performative);
            }
        };
        self.post(path.posted(envelope, cause), Box::new(done));
    }

    /// Reports a message that another node did not accept in the same way as one that this node refuses.
    fn report_undelivered(
        &self,
        envelope: &Arc<Envelope>,
        refusal: &Refusal,
        performative: Performative,
    ) {
        self.record_refused(envelope, refusal);
        let (kind, reason) = (refusal.kind(), refusal.to_string());
        self.answer_for(envelope, performative, kind, &reason);
        self.report_to_sender(envelope, kind, &reason);
    }

    /// Sends an answer to the other nodes at which the operator waits for it. Returns `false` if no such node is known.
    /// `is_answered`: it was delivered to a request on this node.
    pub(super) fn answer_remotely(
        &self,
        operator: &Name,
        answer: &Arc<Envelope>,
        cause: Option<MessageId>,
        is_answered: bool,
    ) -> bool {
        let mut origins = (self.0.remote.origins).of(operator, answer, cause, is_answered);
        // The requests of this node in the same conversation have had their turn.
        origins.retain(|origin| {
            !self.is_own(&origin.node) || origin.conversation != answer.conversation
        });
        let is_known = !origins.is_empty();
        for origin in origins {
            self.answer_at(origin, answer, cause);
        }
        is_known
    }

    /// Sends an answer to an operator who waits at `origin`.
    fn answer_at(&self, origin: Origin, answer: &Arc<Envelope>, cause: Option<MessageId>) {
        let Origin { node, conversation } = origin;
        let answer = if answer.conversation == conversation {
            Arc::clone(answer)
        } else {
            Arc::new(Envelope {
                conversation,
                ..Envelope::clone(answer)
            })
        };
        if self.is_own(&node) {
            if let Principal::Operator(operator) = &answer.receiver {
                self.0.waiting.answer(operator, &answer);
            }
            return;
        }
        let (gateway, sent, to) = (self.clone(), Arc::clone(&answer), node.clone());
        let done = move |result: Result<(), NotDelivered>| {
            if let Err(error) = result {
                let refusal = Refusal::of_remote(error, &sent.receiver, &to);
                gateway.record_refused(&sent, &refusal);
            }
        };
        self.post_to_node(&node, Posted::plain(answer, cause), Box::new(done));
    }

    /// Sends an answer of the runtime to an agent on another node.
    pub(super) fn answer_agent(&self, answer: &Arc<Envelope>, asked: MessageId) {
        let (gateway, sent) = (self.clone(), Arc::clone(answer));
        let done = move |result: Result<(), NotDelivered>| {
            if let Err(error) = result {
                let (kind, reason) = ("unreachable", error.to_string());
                gateway.record(&sent, Step::Refused { kind, reason });
            }
        };
        self.post(
            Posted::plain(Arc::clone(answer), Some(asked)),
            Box::new(done),
        );
    }

    /// Asks the receiver's node for the reply to a repeated request, if the receiver is on another node.
    pub(super) fn ask_again(&self, asked: &Envelope) {
        let (Some(others), Principal::Agent(receiver), Some(repeated)) =
            (self.others(), &asked.receiver, RepeatedRequest::of(asked))
        else {
            return;
        };
        if self.0.routes.get(receiver).is_some() {
            return;
        }
        if let Some(node) = others.agents.node_of(receiver) {
            others.gateways.ask_again(&node, repeated);
        }
    }

    /// The time, unless this node may decide nothing now.
    pub(super) fn decides_now(&self) -> Result<SystemTime, &'static str> {
        let now = self.now();
        match self.0.parts.trust.now().is_stale(now) {
            Some(reason) => Err(reason.text()),
            None => Ok(now),
        }
    }
}

/// The message as another node receives it, with the time that is left until `reply_by` instead of that time: the clocks of
/// nodes differ.
pub(super) fn in_transit(envelope: &Arc<Envelope>, now: impl Fn() -> SystemTime) -> Arc<Envelope> {
    let Some(by_ms) = envelope.reply_by else {
        return Arc::clone(envelope);
    };
    Arc::new(Envelope {
        reply_by: Some(by_ms.saturating_sub(unix_ms(now()))),
        ..Envelope::clone(envelope)
    })
}

/// Undoes [`in_transit`].
pub(super) fn on_arrival(envelope: &mut Envelope, now: SystemTime) {
    let by_ms = |left_ms: u64| unix_ms(now).saturating_add(left_ms);
    envelope.reply_by = envelope.reply_by.map(by_ms);
}

/// The refusal of a message whose token is not valid.
fn denied(envelope: &Envelope, refusal: WhyDenied) -> Refusal {
    Refusal::Denied(Denied {
        asked: Right::send(&envelope.receiver).to_string(),
        refusal,
    })
}
