//! What the actor of an entity does besides that of an agent: it waits for an instance and returns it, migrates its own keys, leaves
//! memory, and deletes itself.

use std::{
    collections::HashSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use caxton_capabilities::Principal;
use tokio::time::{Instant, sleep};

use super::{
    actor::{AgentArguments, AgentState},
    core::Job,
    held::held,
    order::PAGE,
    room::may_keep,
    run::Role,
    trial::Trial,
};
use crate::{
    entities::{ACTIVATED_AHEAD_MS, InstancePermit, use_stored_every_ms},
    envelope::Performative,
    gateway::AgentPort,
    labels::topic_conversation,
    new_message::NewMessage,
    own_keys::Writes,
    ports::{
        Deletion, EntityEvent, EntityRecord, LedgerError, Mark, ProgramFailure, Settlement,
        StateFormat,
    },
    timers::cancellation,
};

/// Content type of the message to the node with which an entity deletes itself.
pub const DELETE_ENTITY_CONTENT_TYPE: &str = "application/vnd.caxton.delete-entity";

/// The pause between two attempts to start an instance in a full sandbox.
const START_AGAIN_AFTER: Duration = Duration::from_millis(20);

/// The state of an entity's actor. That of an agent has the default.
#[derive(Default)]
pub(super) struct EntityState {
    permit: Option<InstancePermit>,
    /// The format of its keys; `None` before its first reaction.
    pub(super) format: Option<StateFormat>,
    /// When it has last stored a reaction.
    stored_ms: u64,
    /// Another actor may run for the entity now.
    pub(super) is_evicted: bool,
}

impl EntityState {
    /// Reads the record, after any deletion has ended. `None` if the entity is stopped before.
    pub(super) async fn restore(port: &AgentPort) -> Result<Option<Self>, LedgerError> {
        let Some(entity) = &port.entity else {
            return Ok(Some(Self::default()));
        };
        if !entity.until_unfenced().await {
            return Ok(None);
        }
        let ledger = port.home.ledger();
        let mut record = ledger.entity(&entity.stored)?;
        if record.take_if(|record| record.deletion.is_some()).is_some() {
            ledger
                .delete_entity(entity.stored.clone(), Deletion::Begun)
                .await?;
        }
        Ok(Some(Self {
            format: record.and_then(|record| record.format),
            stored_ms: record.map_or(0, |record| record.used_ms),
            ..Self::default()
        }))
    }
}

/// Removes the requests of a reaction to delete its entity. Returns whether it had one.
pub(super) fn take_deletion(port: &AgentPort, sent: &mut Vec<NewMessage>) -> bool {
    // SECURITY: a publication is a message to the node too, and a program may pass on the content type of another sender.
    let is_deletion = |one: &mut NewMessage| {
        one.receiver == Principal::Node
            && one.performative == Performative::Request
            && one.reply_with.is_none()
            && *one.content_type == *DELETE_ENTITY_CONTENT_TYPE
    };
    port.entity.is_some() && sent.extract_if(.., is_deletion).count() > 0
}

pub(super) fn with_event(mut settlement: Settlement, event: EntityEvent) -> Settlement {
    if let Some((_, known)) = &mut settlement.entity {
        *known = event;
    }
    settlement
}

impl AgentState {
    /// Ends the instances, and returns the permit for them.
    pub(super) fn end_instances(&mut self) {
        (self.instance, self.canary_instance) = (None, None);
        if self.entity.permit.take().is_some() {
            self.slot = None;
        }
        self.memory.set(0);
        if let Some(counters) = self.arguments.port.entity_counters() {
            counters.memory_bytes.store(0, Ordering::Relaxed);
        }
    }

    /// Whether this is an entity that must call [`Self::obtain_instance`]. One of a remote agent runs on its device, and must not
    /// keep a permit from others while it waits for that.
    pub(super) fn lacks_permit(&self) -> bool {
        self.arguments.port.entity.is_some()
            && self.entity.permit.is_none()
            && !self.version.is_remote()
    }

    /// Waits for a permit, and for room in the sandbox. Returns without a permit if the program must not run, or the entity must stop.
    pub(super) async fn obtain_instance(&mut self, job: &Job) {
        let (arguments, number, role) =
            (self.arguments.clone(), self.version.number, self.role(job));
        let AgentArguments {
            gateway,
            port,
            programs,
            ..
        } = &arguments;
        let Some(entity) = &port.entity else { return };

        let weight = (self.quota().memory_bytes).map_or(1, |quota| {
            port.budget
                .entities
                .weight(programs.memory_limit(self.version_of(role)), quota)
        });
        // Calls from before its activation have not passed the gateway since. A failure of the ledger fails the reaction.
        if job
            .sequence
            .is_some_and(|sequence| sequence < entity.pending_at_start)
        {
            let behind =
                port.home
                    .ledger()
                    .pending(port.id, job.sequence.unwrap_or_default(), PAGE);
            for pending in behind.iter().flatten() {
                entity.note_call(&pending.envelope);
            }
        }
        let obtained = async {
            let pool = gateway.instances();
            let permit = pool
                .permit(port, entity, weight, job.envelope.callers.len())
                .await;
            *self.instance_of(role) = loop {
                match self.start_instance(role, Some(job)).await {
                    Err(fault) if fault.kind == ProgramFailure::AT_CAPACITY => {
                        port.status.set_error(&fault.reason);
                        let _waiter = pool.make_room();
                        sleep(START_AGAIN_AFTER).await;
                    }
                    // The attempt starts it again, and reports the failure.
                    started => break started.ok(),
                }
            };
            self.entity.permit = Some(permit);
        };
        tokio::select! {
            biased;
            () = obtained => {}
            () = held(&arguments, number) => {}
            () = port.stopped() => {}
            () = gateway.drained(), if job.sequence.is_some() => {}
        }
    }

    /// Notes that a message has run, and returns the permit if another entity needs it.
    pub(super) fn share_instance(&mut self) {
        let port = &self.arguments.port;
        let Some(entity) = &port.entity else { return };

        let terms = self.version.entities.unwrap_or_default();
        let idle_ms = (terms.idle_after_ms).min(terms.expire_after_ms.unwrap_or(u64::MAX));
        let is_last = port.mailbox.occupied() <= 1;
        if port.mailbox.queued() == 0 {
            entity.called_at_depth.send_replace(0);
        }
        // One whose first message has failed does not exist, but counts towards the limit while it is active.
        if self.entity.format.is_some()
            && (self.entity.permit.as_ref()).is_some_and(|permit| !permit.is_needed_back(port))
        {
            *entity.idle_at() = Instant::now() + Duration::from_millis(idle_ms);
            return;
        }
        *entity.idle_at() = Instant::now();
        if is_last {
            port.request_eviction();
        }
        self.end_instances();
    }

    /// The storage that the next reaction needs besides its keys and timers.
    pub(super) fn new_record_bytes(&self) -> usize {
        let is_new = self.arguments.port.entity.is_some() && self.entity.format.is_none();
        usize::try_from(u64::from(is_new) * EntityRecord::BYTES).unwrap_or(usize::MAX)
    }

    /// The format from which the keys must be migrated before the next reaction, if any.
    pub(super) fn outdated_format(&self) -> Option<StateFormat> {
        (self.entity.format).filter(|format| *format < self.version_of(Role::Pinned).state_format)
    }

    /// Migrates the keys to the format of the current version. After a failure they are unchanged.
    pub(super) async fn migrate(&mut self, from: StateFormat) -> Result<(), ProgramFailure> {
        let failure = |error: LedgerError| {
            if error.is_outage() {
                ProgramFailure::unavailable(error.to_string())
            } else {
                ProgramFailure::lasting("migration", error.to_string())
            }
        };
        (self.instance, self.canary_instance) = (None, None);
        let (to, order) = (self.version.state_format, self.start_order(Role::Current));
        let arguments @ AgentArguments {
            gateway,
            port,
            programs,
            ..
        } = &self.arguments;
        let number = order.version.number;
        let trial = Trial {
            programs: &**programs,
            ids: &*gateway.parts().ids,
            order,
        };
        let writes = tokio::select! {
            biased;
            writes = trial.migrate(from, to) => writes?,
            () = held(arguments, number) => return Err(ProgramFailure::unavailable("the migration was interrupted".to_owned())),
        };
        may_keep(gateway, &port.address.tenant, &writes)?;
        let settlement = with_event(
            port.settlement(Mark::None, writes),
            EntityEvent::Reacted(to),
        );
        self.write(settlement).await.map_err(failure)?;
        self.entity.format = Some(to);
        Ok(())
    }

    /// Adds the change of the entity's record to the settlement of a reaction. One without effects gets a settlement only if the record
    /// is missing or too old.
    pub(super) fn with_record(
        &mut self,
        settlement: Option<Settlement>,
        is_deleted: bool,
    ) -> Option<Settlement> {
        let port = &self.arguments.port;
        if port.entity.is_none() {
            return settlement;
        }
        let (format, now_ms) = (self.version_of(Role::Pinned).state_format, self.now_ms());
        let every_ms = use_stored_every_ms(&self.version.entities.unwrap_or_default());
        let is_due = is_deleted
            || self.entity.format != Some(format)
            || now_ms.abs_diff(self.entity.stored_ms) >= every_ms;
        let settlement =
            settlement.or_else(|| is_due.then(|| port.settlement(Mark::None, Writes::new())))?;
        (self.entity.format, self.entity.stored_ms) = (Some(format), now_ms);
        let event = if is_deleted {
            EntityEvent::Deleted
        } else {
            EntityEvent::Reacted(format)
        };
        Some(with_event(settlement, event))
    }

    /// Deletes the rows of an entity that has deleted itself. The actor continues as a new entity with the same id.
    pub(super) async fn finish_deletion(&mut self) -> Result<(), LedgerError> {
        self.end_instances();
        self.entity = EntityState::default();
        self.core.forget_conversations();
        let port = &self.arguments.port;
        if let Some(entity) = &port.entity {
            (port.home.ledger())
                .delete_entity(entity.stored.clone(), Deletion::Begun)
                .await?;
        }
        // The message of a timer that waits for a retry would create the entity again.
        let timers = self
            .core
            .retried()
            .filter(|message| message.timer().is_some());
        let writes: Writes = timers.map(|message| cancellation(message.id)).collect();
        if !writes.is_empty() {
            self.write(port.settlement(Mark::None, writes)).await?;
        }
        if !self.arguments.port.subscribed().is_empty() {
            self.list_subscriptions().await?;
        }
        Ok(())
    }

    /// Ends the instance. If the entity has no work, stores its conversations and the time of its next timer, and leaves memory.
    pub(super) async fn evict(&mut self) -> Result<(), LedgerError> {
        let port = Arc::clone(&self.arguments.port);
        let Some(entity) = &port.entity else {
            return Ok(());
        };
        self.end_instances();
        *entity.idle_at() = Instant::now();
        if port.mailbox.queued() > 0 || self.core.has_parked() || self.is_draining() {
            return Ok(());
        }
        let (_lock, ledger) = (self.lock().await, port.home.ledger());
        port.commits.done().await?;
        if self.suspended.is_some() {
            return self.evict_suspended().await;
        }
        let now = self.moment();
        let timers = port.timers().edit(now)?;
        let timer = timers.first_due_ms()?;
        let wake_ms = timer.into_iter().chain(self.core.next_due()).min();
        let is_due = wake_ms.is_some_and(|ms| ms <= now.wall_ms + ACTIVATED_AHEAD_MS);
        // Messages for an offline device must not take the room of the tenant's other entities. A full backlog is counted in memory.
        let waits_for_device = self.core.is_blocked && !port.offline.is_full();
        if is_due || (!waits_for_device && ledger.next_pending(port.id, 0)?.is_some()) {
            return Ok(());
        }
        self.core.store_conversations(&HashSet::new());
        let mut writes = timers.finish();
        writes.extend(self.core.conversation_writes());
        let indexed = ledger
            .entity(&entity.stored)?
            .and_then(|record| record.wake_ms);
        if !writes.is_empty() || indexed != wake_ms {
            let settlement = port.settlement(Mark::None, writes);
            self.write(with_event(settlement, EntityEvent::Evicted(wake_ms)))
                .await?;
        }
        self.entity.is_evicted = port.try_evict();
        Ok(())
    }

    /// Whether this is a publication that would create its deleted subscriber again. One that another subscriber forwards has the
    /// conversation of that one.
    pub(super) fn is_for_deleted_subscriber(&self, job: &Job) -> bool {
        let (port, message) = (&self.arguments.port, &job.envelope);
        port.entity.is_some()
            && self.entity.format.is_none()
            && message
                .topic()
                .and_then(|topic| topic.parse().ok())
                .is_some_and(|topic| {
                    message.conversation == topic_conversation(&topic, &port.address)
                })
    }

    /// Whether an operator is deleting this entity.
    pub(super) fn is_being_deleted(&self) -> bool {
        (self.arguments.port.entity.as_ref())
            .is_some_and(|entity| entity.is_deleted.load(Ordering::Acquire))
    }
}
