//! The shell of an agent's actor: feeds the core. `run` passes a message to the program, and `effect` and `failure` apply the results.
//!
//! The future of the handler is copied for each message. So the futures of rare cases are boxed: the others stay small, and
//! the usual message allocates nothing for them.
//!
//! If the ledger fails, the actor ends and restarts from the ledger's contents, because its memory may contain changes
//! that were not written. That is not counted as a crash of the agent.

use std::{
    collections::{HashMap, HashSet},
    fmt,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use caxton_capabilities::ConversationId;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::{task::JoinSet, time::Instant};

use super::{
    alarm::Alarm,
    core::{ArrivalDecision, Core, Job, Overtaken, RetryPolicy},
    entity::EntityState,
    journal::{Journal, Run},
    message::AgentMessage,
    order::Reading,
    run::{MemoryShare, Role},
    shared::OwnedState,
    subscriptions,
    timer_queue::TimerQueue,
};
use crate::{
    canary::RunningCanary,
    conversation::KEPT_UNDER,
    envelope::Performative,
    gateway::{AgentPort, Gateway},
    outage::outage,
    ports::{Instance, InstanceSlot, LedgerError, Programs, Version, unix_ms},
    registry::Registry,
    runs::{
        has_run_keys,
        suspension::{CountedBacklog, Suspension},
    },
    supervision::Admitted,
};

/// How long a stopping agent may take to empty its mailbox.
pub(crate) const AGENT_DRAIN: Duration = Duration::from_secs(5);

/// The arguments of an agent's actor.
#[derive(Clone)]
pub(crate) struct AgentArguments {
    /// The agent's port.
    pub(crate) port: Arc<AgentPort>,
    /// Sends the agent's messages.
    pub(crate) gateway: Gateway,
    /// Lists the agent's subscriptions.
    pub(crate) registry: Registry,
    /// Runs programs.
    pub(crate) programs: Arc<dyn Programs>,
    /// Attempts and delays for durable messages.
    pub(crate) retry: RetryPolicy,
    /// Limit of open conversations.
    pub(crate) conversations_max: usize,
}

impl fmt::Debug for AgentArguments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AgentArguments")
            .field("agent", &self.port.address)
            .finish_non_exhaustive()
    }
}

/// The actor of one agent.
#[derive(Debug)]
pub(crate) struct AgentActor;

/// The actor's state. All of it can be restored from the ledger.
pub(crate) struct AgentState {
    pub(super) arguments: AgentArguments,
    pub(super) core: Core,
    pub(super) version: Arc<Version>,
    pub(super) instance: Option<Box<dyn Instance>>,
    /// The slot of an evicted instance, in which the next one starts.
    pub(super) slot: Option<Arc<dyn InstanceSlot>>,
    pub(super) canary: Option<Arc<RunningCanary>>,
    /// Also that of a pinned version.
    pub(super) canary_instance: Option<Box<dyn Instance>>,
    /// The version that has begun the current run.
    pub(super) pinned: Option<Arc<Version>>,
    /// The last attempt of the current run.
    pub(super) attempted: Option<Arc<Run>>,
    /// The run that waits. No other message runs meanwhile.
    pub(super) suspended: Option<Box<Suspension>>,
    pub(super) counted: Option<Box<CountedBacklog>>,
    /// Whether the journal may have entries. Otherwise it is not read.
    pub(super) has_journal: bool,
    /// The same for the records and cancellations of runs, which only an agent that has had `journal_bytes` can have.
    pub(super) may_have_runs: bool,
    /// Whether the agent stops, and has left a message that no other may overtake, such as one with calls.
    pub(super) has_left_call: bool,
    /// At most what its reactions that are not committed yet add to the total of its tenant.
    pub(super) uncommitted_bytes: u64,
    pub(super) timer_queue: TimerQueue,
    /// The delays of retries.
    pub(super) timers: JoinSet<()>,
    /// Conversations with messages that were left because the node drains, each with the sequence of the last durable one.
    pub(super) left: HashMap<ConversationId, u64>,
    pub(super) reading: Reading,
    /// Conversations whose last durable message was checked against its protocol, and then left to the next leader.
    pub(super) interrupted: HashSet<ConversationId>,
    alarm: Alarm,
    pub(super) memory: MemoryShare,
    /// After the instances, which are dropped before their permit.
    pub(super) entity: EntityState,
}

impl fmt::Debug for AgentState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AgentState")
            .field("agent", &self.arguments.port.address)
            .finish_non_exhaustive()
    }
}

impl Actor for AgentActor {
    type Msg = Admitted<AgentMessage>;
    type State = OwnedState;
    type Arguments = AgentArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<Self::Msg>,
        arguments: AgentArguments,
    ) -> Result<OwnedState, ActorProcessingErr> {
        let port = Arc::clone(&arguments.port);
        port.commits.begin_again().await;
        let entity = EntityState::restore(&port).await;
        let state = entity.and_then(|entity| AgentState::restore(arguments, entity));
        let state = state.map_err(|error| {
            port.status.note_outage(Some(&error));
            outage(error.into())
        })?;
        Ok(OwnedState::new(state, myself.get_id()))
    }

    async fn post_start(
        &self,
        _myself: ActorRef<Self::Msg>,
        owned: &mut OwnedState,
    ) -> Result<(), ActorProcessingErr> {
        let (mut state, handling) = owned.take().await?;
        state.adopt();
        if state.instance.is_none() && !state.lacks_permit() && state.is_held().is_none() {
            match state.start_instance(Role::Current, None).await {
                Ok(instance) => state.instance = Some(instance),
                // Starting is tried again with the first message, which then fails with this reason.
                Err(fault) => {
                    let AgentArguments { gateway, port, .. } = &state.arguments;
                    let reader = caxton_capabilities::Principal::Node;
                    (port.status).set_error(&gateway.disclosed_reason(
                        &port.address,
                        &reader,
                        &fault,
                    ));
                }
            }
        }
        state.set_alarm();
        let port = Arc::clone(&state.arguments.port);
        port.idle.note_use();
        owned.put(state, handling);
        port.share(owned.shared());
        Ok(())
    }

    async fn handle(
        &self,
        _myself: ActorRef<Self::Msg>,
        message: Self::Msg,
        owned: &mut OwnedState,
    ) -> Result<(), ActorProcessingErr> {
        owned.handle(message).await.map_err(outage)
    }

    async fn post_stop(
        &self,
        _myself: ActorRef<Self::Msg>,
        owned: &mut OwnedState,
    ) -> Result<(), ActorProcessingErr> {
        // From here on no sender gets the state.
        let (mut state, _handling) = owned.take().await.map_err(outage)?;
        if !state.entity.is_evicted {
            state.hand_over().await;
        }
        Ok(())
    }
}

fn restore_conversations(arguments: &AgentArguments, core: &mut Core) -> Result<(), LedgerError> {
    let ledger = arguments.port.home.ledger();
    let id = arguments.port.id;
    let most = crate::conversation::Conversations::capacity(arguments.conversations_max);
    for key in ledger.kv_keys(id, KEPT_UNDER, None, most)? {
        if let Some(value) = ledger.kv_get(id, &key)? {
            core.restore(&key, &value);
        }
    }
    Ok(())
}

impl AgentState {
    /// Without `entity` the actor runs no message.
    fn restore(
        arguments: AgentArguments,
        entity: Option<EntityState>,
    ) -> Result<Self, LedgerError> {
        let (port, version) = (&arguments.port, arguments.port.version());
        let at_start = match &port.entity {
            Some(entity) => entity.pending_at_start,
            None => {
                subscriptions::load(&arguments.gateway, port)?;
                port.miss_all()?
            }
        };
        let mut core = Core::new(
            arguments.retry,
            version.protocols.clone(),
            arguments.conversations_max,
        );
        // Most entities have none, and are activated often.
        let has_own_keys = !port.own_keys().is_empty()?;
        let mut suspended = None;
        if has_own_keys {
            restore_conversations(&arguments, &mut core)?;
            suspended = Suspension::load(port.own_keys())?.map(Box::new);
        }
        core.set_waiting_run(suspended.is_some());
        let may_have_runs = arguments.programs.journal_limit(&version) > 0
            || (has_own_keys && has_run_keys(port.own_keys())?);
        Ok(Self {
            core,
            version,
            instance: None,
            slot: None,
            canary: port.canary(),
            canary_instance: None,
            pinned: None,
            attempted: None,
            suspended,
            counted: None,
            has_journal: has_own_keys && !Journal(port.own_keys()).is_empty()?,
            may_have_runs,
            has_left_call: entity.is_none(),
            uncommitted_bytes: 0,
            entity: entity.unwrap_or_default(),
            timer_queue: TimerQueue::new(port, has_own_keys, unix_ms(arguments.gateway.now()))?,
            timers: JoinSet::new(),
            left: HashMap::new(),
            reading: Reading::new(at_start),
            interrupted: HashSet::new(),
            alarm: Alarm::default(),
            memory: MemoryShare::new(&port.status),
            arguments,
        })
    }

    pub(super) async fn handle(
        &mut self,
        message: Admitted<AgentMessage>,
    ) -> Result<(), ActorProcessingErr> {
        let (message, place) = message.into_parts();
        if self.entity.is_evicted {
            // The search may have passed it while it was still active.
            if let (AgentMessage::Online, Some(entity)) = (&message, &self.arguments.port.entity) {
                entity.shard.entities.request_search();
            }
            return Ok(());
        }
        if matches!(message, AgentMessage::Evict) {
            let Some(entity) = &self.arguments.port.entity else {
                self.evict_instance();
                return Ok(());
            };
            entity.has_evict_message.store(false, Ordering::Release);
            // Before the wait for its commits: another entity may need it.
            self.end_instances();
        }
        let commits = &self.arguments.port.commits;
        if !commits.are_done() {
            let is_reaction = matches!(
                message,
                AgentMessage::Deliver(_) | AgentMessage::CatchUp(_) | AgentMessage::Continue
            );
            // After a failure a message that is not durable still reaches its reaction, which answers it.
            if !is_reaction || self.is_draining() || commits.failure().is_some() {
                let done = Box::pin(commits.done()).await;
                if !matches!(&message, AgentMessage::Deliver(job) if job.sequence.is_none()) {
                    done?;
                }
            }
        }
        self.adopt();
        let is_eviction = matches!(message, AgentMessage::Evict);
        // Behind a waiting run the answers are still in the ledger.
        let is_alarm = matches!(message, AgentMessage::ReplyDue(_));
        let look_for_overdue = is_alarm && self.suspended.is_none();
        if is_alarm {
            self.alarm.fired();
        }
        if matches!(message, AgentMessage::TimerDue(_)) {
            self.timer_queue.fired();
        }
        if matches!(message, AgentMessage::Online) {
            self.come_online()?;
        }
        // Messages of the former leader may come first. The agent is woken when it has them.
        if self.arguments.port.home.is_loading() && !matches!(message, AgentMessage::Deliver(_)) {
            return Ok(());
        }
        if let Some(last) = self.reading.due_before(&message) {
            Box::pin(self.catch_up(last)).await?;
        }
        match message {
            AgentMessage::Deliver(mut job) => {
                job.place = Some(place);
                if let Some(sequence) = job.sequence {
                    Box::pin(self.run_overtaken(&job, sequence)).await?;
                }
                if self.is_left(&job) {
                    self.leave(&job);
                    return Ok(());
                }
                let conversation = job.envelope.conversation;
                // Only deadlines are compared with the time.
                let has_deadline = job.envelope.reply_by.is_some() || self.core.has_conversations();
                let now_ms = if has_deadline { self.now_ms() } else { 0 };
                let decision = match self.core.offered(*job, now_ms) {
                    Ok(decision) => decision,
                    Err(Overtaken(job)) => self.overtaken(*job)?,
                };
                self.act(decision).await?;
                if self.core.is_parked(conversation) {
                    Box::pin(self.unpark(conversation)).await?;
                }
            }
            AgentMessage::RetryDue(conversation) => {
                if !self.is_draining()
                    && let Some(decision) = self.core.due(conversation, self.now_ms())
                {
                    Box::pin(self.act(decision)).await?;
                    Box::pin(self.unpark(conversation)).await?;
                }
            }
            AgentMessage::TimerDue(_) => Box::pin(self.fire_timers()).await?,
            AgentMessage::Evict => Box::pin(self.evict()).await?,
            AgentMessage::CatchUp(_)
            | AgentMessage::Adopt
            | AgentMessage::Online
            | AgentMessage::ReplyDue(_)
            | AgentMessage::Drain
            | AgentMessage::Continue => {}
        }
        if self.suspended.is_some() && !self.entity.is_evicted {
            Box::pin(self.wake_if_due(is_eviction)).await?;
        }
        // Answers queued before the alarm are in time: both use the same mailbox.
        if look_for_overdue {
            Box::pin(self.report_overdue()).await?;
        }
        self.leave_parked();
        self.look_for_missed();
        self.set_alarm();
        while self.timers.try_join_next().is_some() {}
        Ok(())
    }

    pub(super) fn now_ms(&self) -> u64 {
        unix_ms(self.arguments.gateway.now())
    }

    /// Switches to a new version, if one was deployed, between two messages.
    pub(super) fn adopt(&mut self) {
        if let Some(handover) = self.arguments.port.take_handover() {
            self.core.declare(handover.version.protocols.clone());
            if self.version.triggers.schedules != handover.version.triggers.schedules {
                self.timer_queue.look_within(Duration::ZERO);
            }
            // The current version keeps its instance when a canary begins or is rolled back.
            if handover.instance.is_some() || handover.version.number != self.version.number {
                (self.instance, self.slot) = (handover.instance, None);
            }
            self.arguments.port.idle.note_use();
            self.version = handover.version;
            // A queued run may have been cancelled under a version that this actor has skipped.
            self.may_have_runs = self.may_have_runs
                || self.arguments.programs.journal_limit(&self.version) > 0
                || has_run_keys(self.arguments.port.own_keys()).unwrap_or(true);
            (self.canary, self.canary_instance) = (self.arguments.port.canary(), None);
        }
    }

    /// Decides about a message that arrived after one with a higher sequence.
    fn overtaken(&mut self, job: Job) -> Result<ArrivalDecision, LedgerError> {
        let Some(before) = job.sequence.and_then(|sequence| sequence.checked_sub(1)) else {
            return Ok(ArrivalDecision::Seen);
        };
        let ledger = self.arguments.port.home.ledger();
        let next = ledger.pending(self.arguments.port.id, before, 1)?;
        let is_unsettled = next.iter().any(|row| Some(row.sequence) == job.sequence);
        Ok(if is_unsettled {
            self.core.recovered(job, self.now_ms())
        } else {
            ArrivalDecision::Seen
        })
    }

    fn set_alarm(&mut self) {
        let (due, gateway) = (
            match &self.suspended {
                Some(run) => (!self.is_ending()).then_some(run.until_ms),
                None => self.core.next_due(),
            },
            &self.arguments.gateway,
        );
        self.alarm
            .set(due, || unix_ms(gateway.now()), &self.arguments.port);
        let stepped = &self.arguments.port.clock_stepped;
        if stepped.load(Ordering::Acquire) && stepped.swap(false, Ordering::AcqRel) {
            self.timer_queue.look_within(Duration::ZERO);
        }
        self.timer_queue.arm(&self.arguments.port);
    }

    /// Reports each missing answer to the program, as a `failure` of the node.
    async fn report_overdue(&mut self) -> Result<(), ActorProcessingErr> {
        let now_ms = self.now_ms();
        while !self.leaves_all()
            && self.suspended.is_none()
            && let Some(overdue) = self.core.overdue(now_ms)
        {
            let port = &self.arguments.port;
            let Some(word) = self.arguments.gateway.no_reply(port, &overdue) else {
                continue;
            };
            let conversation = overdue.conversation;
            let mut job = Job::new(word, None, None, Instant::now());
            job.overdue = Some(Box::new(overdue));
            let decision = self.core.recovered(job, now_ms);
            self.act(decision).await?;
            self.unpark(conversation).await?;
        }
        Ok(())
    }

    /// Runs the messages that waited behind another one of their conversation.
    pub(super) async fn unpark(
        &mut self,
        conversation: ConversationId,
    ) -> Result<(), ActorProcessingErr> {
        while !self.is_draining()
            && let Some(decision) = self.core.unparked(conversation, self.now_ms())
        {
            self.act(decision).await?;
        }
        Ok(())
    }

    pub(super) async fn act(
        &mut self,
        decision: ArrivalDecision,
    ) -> Result<(), ActorProcessingErr> {
        match decision {
            ArrivalDecision::Run(job) => {
                self.run(job).await?;
                self.after_run();
                Ok(())
            }
            ArrivalDecision::Parked | ArrivalDecision::Seen => Ok(()),
            ArrivalDecision::Illegal(job, illegal) => {
                let reason = illegal.to_string();
                let act = Performative::Refuse;
                Box::pin(self.refuse(job, act, "illegal-act", &reason)).await
            }
            ArrivalDecision::Answered(job) => {
                let reason = "the answer arrived before its timeout was reported";
                Box::pin(self.skip(job, "answered", reason)).await
            }
            ArrivalDecision::Reported(job) => {
                let reason = "the timeout of the message was reported before";
                Box::pin(self.skip(job, "answered", reason)).await
            }
            ArrivalDecision::LateReply(job) => Box::pin(self.late_reply(job)).await,
            ArrivalDecision::TooLate(job) => Box::pin(self.expire(job)).await,
        }
    }

    pub(super) fn after_run(&mut self) {
        let was_run = self.attempted.take().is_some();
        self.pinned = None;
        self.arguments.port.idle.note_use();
        self.share_instance();
        // No other message can use the instance of a run, and another entity can use its permit.
        let port = &self.arguments.port;
        if was_run && port.entity.is_some() && port.mailbox.queued() == 0 {
            self.end_instances();
        }
    }
}
