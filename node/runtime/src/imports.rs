//! The imports of a program: the functions that it can call on its node. Implements the sandbox's `Host`.

mod tasks;

use std::{
    fmt::Display,
    future::ready,
    mem,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use caxton_actors::{
    agent::{DELETE_ENTITY_CONTENT_TYPE, Run},
    conversation::RESERVED,
    envelope::{self, Spending, reply_by_at},
    gateway::{COPIES_MAX, DURABLE_COPY_BYTES_MAX, Refusal, RouteRequest},
    key_copy::KeyCopy,
    labels,
    new_message::NewMessage,
    ports::{
        Authorship, Ids as _, Ledger, LedgerError, PartitionId, ProgramFailure, Reaction,
        StartOrder, unix_ms,
    },
    timers::StoredTimers,
};
use caxton_capabilities::{Address, AgentId, MessageId, Principal, Topic};
use caxton_sandbox::{
    self as sandbox, AgentError, AwaitedEvent, AwaitedReply, ExternalCall, Host, Level, Limits,
    Narrowing, NewTimer, Outgoing, ProgramClock, Task, Timer,
};

use crate::{
    authority::{AdmittedMessage, SenderAuthority},
    calls::Requests,
    external::{CallEffects, OpenCalls, RunBudget, Work},
    failures::{bounded, fault_of},
    host::ProgramHost,
    messages::{Parsed, invalid, performative_of, topic},
    refusals::line_time,
    triggers::{Timers, TriggerChanges},
};

/// The host of one instance.
pub(crate) struct AgentHost {
    agent: AgentId,
    /// The id under which the ledger has its keys.
    keys: AgentId,
    address: Address,
    /// The ledger with its keys.
    partition: Option<PartitionId>,
    ledger: Arc<dyn Ledger>,
    pub(crate) authority: SenderAuthority,
    node: ProgramHost,
    /// Shared with the tasks of its external calls.
    noted: Arc<CallEffects>,
    /// Whether a `send` during the current message has failed because its receiver is stopped.
    has_met_stopped: AtomicBool,
    /// The keys that a migration reads, or a query beside a run. Neither may have other effects.
    copy: Option<Arc<KeyCopy>>,
    pub(crate) run: Option<Arc<Run>>,
    limits: Arc<Limits>,
    pub(crate) requests: Arc<Requests>,
    effects: Mutex<Effects>,
}

/// What the current reaction has done besides messages and keys.
#[derive(Default)]
struct Effects {
    triggers: TriggerChanges,
    /// Copies of its publications, and the bytes of the durable ones.
    copies: usize,
    durable_bytes: usize,
    /// `None` until its first external call.
    external: Option<OpenCalls>,
    budget: Option<Arc<RunBudget>>,
}

impl Host for AgentHost {
    fn log(&self, level: Level, text: String) {
        // The log has these lines from before the wait.
        if level != Level::Error && self.run.as_deref().is_some_and(Run::is_catching_up) {
            return;
        }
        let level = match level {
            Level::Debug => "debug",
            Level::Info => "info",
            Level::Warn => "warn",
            Level::Error => "error",
        };
        self.write_log(level, &text);
    }

    fn admit(&self, message: &Outgoing) -> Result<String, AgentError> {
        let id = self.node.environment.message();
        let id = self.run.as_ref().map_or(id, |run| run.message_id(id));
        let parsed = self.parse(message)?;
        if parsed.receiver == Principal::Node && message.reply_with.as_deref() == Some(labels::PART)
        {
            return Err(invalid(
                "a part cannot go to `node`: keep the sender and the reply token of the request, and address it to these",
            ));
        }
        if parsed.receiver == Principal::Node
            && parsed.topic.is_none()
            && message.content_type == DELETE_ENTITY_CONTENT_TYPE
        {
            self.refuse_on_copy()?;
            if self.address.entity.is_none() {
                return Err(invalid("only an entity can delete itself"));
            }
        }
        let me = Principal::Agent(self.address.clone());
        let subscribers = match &parsed.topic {
            Some(topic) => self.subscribers(topic, parsed.delivery, message.content.len())?,
            None => Vec::new(),
        };
        let delivery = parsed.delivery.unwrap_or(envelope::Delivery::AtLeastOnce);
        let authorship = self.authority.authorship(&parsed.receiver);
        let route_request = RouteRequest {
            sender: &me,
            receiver: &parsed.receiver,
            delivery,
            performative: performative_of(message.performative),
            bytes: message.content.len(),
            conversation: parsed
                .conversation
                .or_else(|| self.authority.conversation()),
            token: authorship.token.as_ref(),
            is_signed: false,
            answers_call: self.answers_call(&parsed.receiver, message),
        };
        let gateway = &self.node.gateway;
        let permitted = gateway
            .may_send(&route_request)
            .and_then(|()| gateway.may_publish(&route_request, &subscribers));
        permitted.map_err(|refusal| {
            if gateway.is_caused_by_node(&route_request, &refusal) {
                self.failed(&refusal)
            } else {
                let is_stopped = matches!(refusal, Refusal::Stopped(_));
                self.has_met_stopped.fetch_or(is_stopped, Ordering::Relaxed);
                refused(refusal)
            }
        })?;
        self.authority.admitted(AdmittedMessage {
            id,
            parsed,
            authorship,
            subscribers,
        });
        Ok(id.to_string())
    }

    fn ask(&self, request: Outgoing, timeout: Duration) -> AwaitedReply {
        self.ask_and_wait(request, timeout)
            .unwrap_or_else(|error| Box::pin(ready(Err(error.into()))))
    }

    fn set_timer(&self, timer: NewTimer) -> Result<(), AgentError> {
        self.refuse_on_copy()?;
        self.with_timers(|changes, timers| changes.set(timers, timer, self.limits.timers))?
    }

    fn cancel_timer(&self, name: &str) -> Result<bool, AgentError> {
        self.refuse_on_copy()?;
        self.with_timers(|changes, timers| changes.cancel(timers, name))
    }

    fn timers(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<Timer>, AgentError> {
        self.with_timers(|changes, timers| changes.list(timers, prefix, after, limit))
    }

    fn set_subscribed(&self, name: &str, is_subscribed: bool) -> Result<(), AgentError> {
        self.refuse_on_copy()?;
        let topic = topic(name)?;
        // The trial of a new agent has no port, and no effect.
        let Some(port) = self.node.gateway.routes().actor(&self.address) else {
            return Ok(());
        };
        self.effects()
            .triggers
            .subscribe(&port, topic, is_subscribed)
    }

    fn narrow(&self, limits: &Narrowing) -> Result<(), AgentError> {
        self.authority.narrow(limits)
    }

    fn delegate(&self, receiver: &str, limits: &Narrowing) -> Result<(), AgentError> {
        self.authority.delegate(receiver, limits)
    }

    fn act_for_sender(&self) -> Result<(), AgentError> {
        self.authority.act_for_sender()
    }

    fn find(&self, service: &str) -> Vec<String> {
        let found = self.node.gateway.find(&self.address.tenant, service);
        let found = found.iter().map(ToString::to_string).collect();
        match &self.run {
            Some(run) => run.found(found),
            None => found,
        }
    }

    fn time(&self, clock: ProgramClock, now_ns: u64) -> u64 {
        self.run.as_ref().map_or(now_ns, |run| match clock {
            ProgramClock::Wall => run.wall_clock(now_ns),
            ProgramClock::Monotonic => run.monotonic_clock(now_ns),
        })
    }

    fn random(&self, length: usize) -> Option<Vec<u8>> {
        Some(
            self.run
                .as_ref()?
                .random(length, || self.node.environment.bytes()),
        )
    }

    fn kv_get(&self, key: &str) -> Result<Option<Vec<u8>>, AgentError> {
        refuse_reserved(key)?;
        let value = match &self.copy {
            Some(copy) => copy.get(&*self.ledger, self.keys, key),
            None => self.ledger.kv_get(self.keys, key),
        };
        value.map_err(|error| self.failed(&error))
    }

    fn kv_keys(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, AgentError> {
        refuse_reserved(prefix)?;
        // The runtime's own keys sort before all others except those that start with U+0000.
        let own = format!("{RESERVED}\u{10ffff}");
        let after = after.filter(|after| **after > *own).unwrap_or(&own);
        let keys = match &self.copy {
            Some(copy) => copy.keys(&*self.ledger, self.keys, prefix, Some(after), limit),
            None => self.ledger.kv_keys(self.keys, prefix, Some(after), limit),
        };
        keys.map_err(|error| self.failed(&error))
    }

    fn placeholder(&self, name: &str) -> Result<String, AgentError> {
        self.node
            .external
            .placeholder(name, self.agent, &self.address)
    }

    fn begin_external(&self, call: ExternalCall) -> Result<u32, AgentError> {
        self.begin(Work::External(call))
    }

    fn begin_task(&self, task: Task) -> Result<u32, AgentError> {
        self.begin(self.work_of(task)?)
    }

    fn promise_url(&self, name: &str) -> Result<String, AgentError> {
        let url = self.run.as_ref().and_then(|run| run.promise_url(name));
        url.ok_or_else(|| AgentError::NotFound("the run has not started this promise".to_owned()))
    }

    fn external_event(&self, calls: Vec<u32>, timeout: Option<Duration>) -> AwaitedEvent {
        self.effects()
            .external
            .get_or_insert_default()
            .event(&self.node.external, calls, timeout)
    }

    fn end_external(&self, call: u32) {
        self.effects()
            .external
            .iter()
            .for_each(|calls| calls.end(&self.node.external, call));
    }
}

impl AgentHost {
    pub(crate) fn new(order: &StartOrder, node: ProgramHost, limits: Arc<Limits>) -> Self {
        let address = order.address.clone();
        Self {
            agent: order.agent,
            keys: order.keys_id(),
            partition: order.home.partition(),
            ledger: Arc::clone(order.home.ledger()),
            authority: SenderAuthority::new(
                address.clone(),
                node.gateway.clone(),
                Arc::clone(&node.environment),
            ),
            address,
            node,
            noted: Arc::default(),
            has_met_stopped: AtomicBool::new(false),
            copy: order.copy.clone(),
            run: order.run.clone(),
            limits,
            requests: Arc::default(),
            effects: Mutex::default(),
        }
    }

    fn effects(&self) -> MutexGuard<'_, Effects> {
        self.effects.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The timers and subscriptions that were changed since the last call, and what was spent. Cancels external calls that are still open.
    pub(crate) fn take_effects(&self) -> (TriggerChanges, Spending) {
        let Effects {
            triggers, budget, ..
        } = mem::take(&mut *self.effects());
        (
            triggers,
            budget.map(|budget| budget.used()).unwrap_or_default(),
        )
    }

    fn now_ms(&self) -> u64 {
        unix_ms(self.node.environment.now())
    }

    fn refuse_on_copy(&self) -> Result<(), AgentError> {
        let denied = || match self.authority.envelope() {
            Some(handled) if handled.sender != Principal::Node => {
                self.failed(&"meanwhile a query can only read keys and reply")
            }
            _ => AgentError::Denied("a migration can change only keys".to_owned()),
        };
        self.copy.is_none().then_some(()).ok_or_else(denied)
    }

    fn with_timers<T>(
        &self,
        call: impl FnOnce(&mut TriggerChanges, Timers<'_>) -> Result<T, LedgerError>,
    ) -> Result<T, AgentError> {
        let handled = self.authority.envelope();
        let timers = Timers {
            stored: StoredTimers::of(&*self.ledger, self.keys),
            handled: handled.as_deref(),
            now_ms: self.now_ms(),
        };
        call(&mut self.effects().triggers, timers).map_err(|error| self.failed(&error))
    }

    /// Whether a message answers a call, by its label or by the id of its request.
    fn answers_call(&self, receiver: &Principal, message: &Outgoing) -> bool {
        let named = message.in_reply_to.as_deref();
        let is_call =
            |asked: &envelope::Envelope| !asked.callers.is_empty() && asked.sender == *receiver;
        labels::answered_call(receiver, named).is_some()
            || (self.authority.envelope()).is_some_and(|asked| {
                is_call(&asked) && named.is_some_and(|id| id.parse() == Ok(asked.id))
            })
    }

    /// The subscribers of a publication, if their copies are within the limits of the reaction.
    fn subscribers(
        &self,
        topic: &Topic,
        delivery: Option<envelope::Delivery>,
        bytes: usize,
    ) -> Result<Vec<Address>, AgentError> {
        self.refuse_on_copy()?;
        let gateway = &self.node.gateway;
        if gateway.may_miss_subscribers() {
            return Err(self.failed(&"this node has not caught up with its cluster since its start, and may not know all subscribers"));
        }
        let found = gateway.subscribers(&self.address.tenant, topic);
        let delivery = delivery.or_else(|| Some(self.authority.envelope()?.delivery));
        let stored = if delivery == Some(envelope::Delivery::AtLeastOnce) {
            bytes
        } else {
            0
        };
        let mut effects = self.effects();
        let (copies, durable_bytes) = (
            effects.copies + found.len(),
            effects.durable_bytes + found.len() * stored,
        );
        if copies > COPIES_MAX || durable_bytes > DURABLE_COPY_BYTES_MAX {
            return Err(AgentError::Quota(format!(
                "the publications of one reaction may have {COPIES_MAX} copies, and {DURABLE_COPY_BYTES_MAX} bytes in durable ones"
            )));
        }
        (effects.copies, effects.durable_bytes) = (copies, durable_bytes);
        Ok(found)
    }

    /// Records a failure of the node, so that the current message has no effect and a durable one is handled again.
    fn failed(&self, error: &dyn Display) -> AgentError {
        self.noted
            .note_outage(self.run.as_deref(), error.to_string());
        AgentError::Failed(error.to_string())
    }

    pub(crate) fn take_outage(&self) -> Option<String> {
        let mut outage = self
            .noted
            .outage
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        outage.take()
    }

    pub(crate) fn take_met_stopped(&self) -> bool {
        self.has_met_stopped.swap(false, Ordering::Relaxed)
    }

    fn write_log(&self, level: &str, text: &str) {
        let at = line_time(&*self.node.environment);
        let message = self.authority.handled();
        self.node
            .logs
            .write(self.agent, message, at, level, &self.noted.masked(text));
    }

    /// Writes a fault to the agent's log, so that its author sees why a message failed.
    pub(crate) fn note(&self, fault: &sandbox::Fault) {
        match fault {
            sandbox::Fault::Agent(error) => {
                self.write_log("node", &format!("{fault}: {}", bounded(error.text())));
            }
            sandbox::Fault::Suspended => {}
            other => self.write_log("node", &other.to_string()),
        }
    }

    /// Logs a negative reply to a webhook whose sender does not wait for it.
    pub(crate) fn note_refused_hook(&self, reaction: &Reaction) {
        use envelope::Performative::{Failure, NotUnderstood, Refuse};
        let mut replies = reaction
            .sent
            .iter()
            .filter(|sent| matches!(sent.receiver, Principal::Operator(_)));
        if let Some(reply) =
            replies.find(|reply| matches!(reply.performative, Failure | NotUnderstood | Refuse))
        {
            let text = format!(
                "the reply `{}` to a webhook is dropped; with `caxton hook add --wait` the agent gets a `request`, and the sender its reply",
                reply.performative
            );
            self.write_log("node", &text);
        }
    }

    /// A failure without the secrets that the program has read: its texts reach senders, traces and dead letters.
    pub(crate) fn masked(&self, mut failure: ProgramFailure) -> ProgramFailure {
        for text in failure.exception.iter_mut().chain([&mut failure.reason]) {
            *text = self.noted.masked(text).into_owned();
        }
        failure
    }

    pub(crate) fn reaction_of(
        &self,
        reaction: sandbox::Reaction,
        triggers: TriggerChanges,
    ) -> Result<Reaction, ProgramFailure> {
        let invalid = |error: &AgentError| fault_of(&sandbox::Fault::Agent(error.clone()));
        if let Some(key) = reaction.writes.keys().find(|key| key.starts_with(RESERVED)) {
            return refuse_reserved(key)
                .map(|()| Reaction::default())
                .map_err(|error| invalid(&error));
        }
        let mut sent = Vec::with_capacity(reaction.sent.len());
        for (id, message) in reaction.sent {
            let id: Option<MessageId> = id.parse().ok();
            let admitted = id.and_then(|id| self.authority.take(id));
            let admitted = admitted.ok_or_else(|| ProgramFailure {
                kind: "internal",
                reason: "the host did not admit a message of the reaction".to_owned(),
                own: None,
                lasting: true,
                exception: None,
            })?;
            let AdmittedMessage {
                id,
                mut parsed,
                authorship,
                subscribers,
            } = admitted;
            let topic = parsed.topic.take();
            let mut draft = self.draft_of(Some(id), parsed, authorship, message);
            let Some(topic) = topic else {
                sent.push(draft);
                continue;
            };
            draft.reply_with = Some(labels::of_topic(&topic));
            sent.push(draft.clone());
            sent.extend(
                subscribers
                    .into_iter()
                    .map(|agent| draft.for_subscriber(&topic, agent)),
            );
        }
        Ok(Reaction {
            sent,
            writes: reaction.writes,
            timers: triggers.timers,
            subscriptions: triggers.subscriptions,
        })
    }

    /// Parses and checks a message from the program.
    fn parse(&self, message: &Outgoing) -> Result<Parsed, AgentError> {
        let bytes_max = self.node.gateway.limits().message_bytes_max;
        Parsed::of(message, &self.address.tenant, bytes_max)
    }

    fn draft_of(
        &self,
        id: Option<MessageId>,
        parsed: Parsed,
        authority: Authorship,
        message: Outgoing,
    ) -> NewMessage {
        let Parsed {
            receiver,
            conversation,
            protocol,
            delivery,
            ..
        } = parsed;
        NewMessage {
            id,
            sender: Principal::Agent(self.address.clone()),
            performative: performative_of(message.performative),
            receiver,
            conversation,
            protocol,
            reply_with: message.reply_with.map(Into::into),
            in_reply_to: message.in_reply_to.map(Into::into),
            reply_by: message
                .reply_by
                .map(|named| reply_by_at(named, self.now_ms())),
            content_type: message.content_type.into(),
            content: message.content.into(),
            delivery,
            trace: None,
            authority,
            is_signed: false,
        }
    }
}

fn refuse_reserved(key: &str) -> Result<(), AgentError> {
    if key.starts_with(RESERVED) {
        return Err(invalid(
            "keys that start with U+0001 are reserved for the runtime",
        ));
    }
    Ok(())
}

fn refused(refusal: Refusal) -> AgentError {
    let text = refusal.to_string();
    match refusal {
        Refusal::Denied(_)
        | Refusal::DeniedRemotely(_)
        | Refusal::NotAccepted { .. }
        | Refusal::NoEntities(_)
        | Refusal::EntityLimit(_)
        | Refusal::Unsigned(_) => AgentError::Denied(text),
        Refusal::UnknownReceiver(_) => AgentError::NotFound(text),
        Refusal::TooLarge { .. } | Refusal::TooLargeForReceiver(_) => AgentError::Quota(text),
        Refusal::Stopped(_)
        | Refusal::Busy { .. }
        | Refusal::NotDurable(_)
        | Refusal::Draining
        | Refusal::NotKnownYet(_)
        | Refusal::Moved(_)
        | Refusal::NoLeader { .. }
        | Refusal::NotVerified { .. }
        | Refusal::KeyReused
        | Refusal::Forgotten
        | Refusal::Unreachable { .. } => AgentError::Failed(text),
    }
}
