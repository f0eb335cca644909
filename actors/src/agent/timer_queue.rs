//! Fires the timers and schedules of an agent, between two of its messages. One sleeping task for each agent waits for the earliest.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use caxton_capabilities::{Name, Schedule};
use jiff::Timestamp;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};

use super::{actor::AgentState, message::AgentMessage};
use crate::{
    envelope::Envelope,
    gateway::AgentPort,
    labels,
    own_keys::Writes,
    ports::{LedgerError, Mark, Settlement, Version},
    timers::{Cause, Moment, TimerChanges},
};

/// Timers that fire in one commit. The next ones follow when these are handled, behind the messages that have arrived meanwhile.
const FIRED_AT_ONCE: usize = 64;
/// No timer fires while so many messages wait in memory for a retry.
const PARKED_MAX: usize = 1_024;
/// The pause while timers cannot fire.
const POSTPONED_BY: Duration = Duration::from_millis(250);
/// The longest sleep. A step of the clock ends it earlier.
const SLEEP_MAX: Duration = Duration::from_secs(3_600);

/// The schedules of a deployment are those of its agent, not of the entities.
fn schedules<'a>(port: &AgentPort, version: &'a Version) -> &'a BTreeMap<Name, Schedule> {
    static NONE: BTreeMap<Name, Schedule> = BTreeMap::new();
    port.entity
        .as_ref()
        .map_or(&version.triggers.schedules, |_| &NONE)
}

/// The clock of an agent's timers.
#[derive(Debug)]
pub(super) struct TimerQueue {
    /// The steady time at an instant.
    origin: (Instant, u64),
    /// When the actor must look at its timers.
    next: Option<Instant>,
    /// The sleeping task, and when it ends.
    sleeper: Option<(Instant, JoinSet<()>)>,
}

impl TimerQueue {
    pub(super) fn new(
        port: &AgentPort,
        has_own_keys: bool,
        now_ms: u64,
    ) -> Result<Self, LedgerError> {
        let (timers, now) = (port.timers(), Instant::now());
        let is_needed =
            (has_own_keys && timers.exist()?) || !schedules(port, &port.version()).is_empty();
        let steady_ms = if has_own_keys {
            timers.moment(now_ms)?.steady_ms
        } else {
            now_ms
        };
        Ok(Self {
            origin: (now, steady_ms),
            next: is_needed.then_some(now),
            sleeper: None,
        })
    }

    /// Makes the actor look at its timers within this time.
    pub(super) fn look_within(&mut self, wait: Duration) {
        let at = Instant::now() + wait.min(SLEEP_MAX);
        self.next = Some(self.next.map_or(at, |next| next.min(at)));
    }

    /// Notes that the actor was woken. Until it has looked, that is still due.
    pub(super) fn fired(&mut self) {
        (self.next, self.sleeper) = (Some(Instant::now()), None);
    }

    /// Starts the sleeping task, unless it ends in time.
    pub(super) fn arm(&mut self, port: &Arc<AgentPort>) {
        let Some(at) = self.next else { return };
        if self.sleeper.as_ref().is_some_and(|(end, _)| *end <= at) {
            return;
        }
        let (port, mut task) = (Arc::clone(port), JoinSet::new());
        task.spawn(async move {
            if at > Instant::now() {
                sleep_until(at).await;
            }
            // Without a slot: each incarnation has one of these at a time.
            let due = || AgentMessage::TimerDue(port.missed.last());
            // The mailbox leads to a new incarnation only a moment after its start. The task ends with its incarnation.
            while port.mailbox.send_unmetered(due()).is_err() {
                sleep_until(Instant::now() + POSTPONED_BY).await;
            }
        });
        self.sleeper = Some((at, task));
    }
}

impl AgentState {
    pub(super) fn moment(&self) -> Moment {
        let (at, steady_ms) = self.timer_queue.origin;
        let elapsed_ms = u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX);
        Moment {
            steady_ms: steady_ms.saturating_add(elapsed_ms),
            wall_ms: self.now_ms(),
        }
    }

    /// Adds the writes for the end of a timer's message, and for the timers that its reaction has changed.
    pub(super) fn change_timers(
        &mut self,
        handled: &Envelope,
        changes: TimerChanges,
        writes: &mut Writes,
    ) -> Result<(), LedgerError> {
        if changes.is_empty() && handled.timer().is_none() {
            return Ok(());
        }
        let now = self.moment();
        for new in changes.values().flatten() {
            self.timer_queue.look_within(new.due.wait(now.wall_ms));
        }
        let mut edit = self.arguments.port.timers().edit(now)?;
        if let Some(name) = handled.timer() {
            edit.delivered(name, handled.id)?;
        }
        let cause = Cause {
            conversation: handled.conversation,
            // Otherwise a timer that sets itself again would make one endless trace.
            message: (handled.timer().is_none()).then_some((handled.id, handled.trace.trace)),
        };
        edit.apply(changes, cause)?;
        writes.append(&mut edit.finish());
        Ok(())
    }

    /// Stores the messages of the timers and schedules that are due. The actor reads them from the ledger.
    pub(super) async fn fire_timers(&mut self) -> Result<(), LedgerError> {
        let _lock = self.lock().await;
        self.adopt();
        self.timer_queue.next = None;
        let (gateway, port) = (
            self.arguments.gateway.clone(),
            Arc::clone(&self.arguments.port),
        );
        let (timers, now) = (port.timers(), self.moment());
        if self.is_draining()
            || self.suspended.is_some()
            || (schedules(&port, &self.version).is_empty() && !timers.exist()?)
        {
            return Ok(());
        }
        let is_ready = self.is_held().is_none() && self.core.parked() < PARKED_MAX;
        let Some(permit) = gateway.permit_of_node(&port).filter(|_| is_ready) else {
            self.timer_queue.look_within(POSTPONED_BY);
            return Ok(());
        };
        let (ids, mut messages) = (&gateway.parts().ids, Vec::new());
        let blank = || gateway.message_of_node(&port);
        let mut schedules = timers.occurrences(schedules(&port, &self.version), now.wall_ms)?;
        for (name, due_ms) in &schedules.due {
            let due = Timestamp::from_millisecond(due_ms.cast_signed()).unwrap_or_default();
            let message = Envelope {
                reply_with: Some(labels::of_schedule(name.as_str())),
                content: due.to_string().into_bytes().into(),
                ..blank()
            };
            messages.push(Arc::new(message));
        }
        let (mut edit, mut next_ms) = (timers.edit(now)?, schedules.next_ms);
        for (fired, (due_ms, name)) in timers
            .earliest(now, FIRED_AT_ONCE + 1)?
            .into_iter()
            .enumerate()
        {
            if due_ms > now.wall_ms || fired == FIRED_AT_ONCE {
                next_ms = next_ms.into_iter().chain([due_ms]).min();
                break;
            }
            let mut message = blank();
            let (timer, cause) = edit.fire(&name, message.id)?;
            (message.content_type, message.content) = (timer.content_type, timer.content);
            (message.conversation, message.reply_with) =
                (cause.conversation, Some(labels::of_timer(&name)));
            message.trace.trace = cause
                .message
                .map_or_else(|| ids.trace(), |(_, trace)| trace);
            message.trace.cause = cause.message.map(|(id, _)| id);
            messages.push(Arc::new(message));
        }
        schedules.writes.append(&mut edit.finish());
        if let Some(next_ms) = next_ms {
            self.timer_queue
                .look_within(Duration::from_millis(next_ms.saturating_sub(now.wall_ms)));
        }
        if schedules.writes.is_empty() {
            return Ok(());
        }
        let settlement = Settlement {
            outgoing: (messages.iter())
                .map(|message| (port.unit().id, Arc::clone(message)))
                .collect(),
            ..port.settlement(Mark::None, schedules.writes)
        };
        let accepted = match self.write(settlement).await {
            // The agent continues, and may delete keys.
            Err(error @ LedgerError::Quota { .. }) => {
                port.status
                    .set_error(&format!("timers cannot fire: {error}"));
                self.timer_queue.next = None;
                self.timer_queue.look_within(POSTPONED_BY);
                return Ok(());
            }
            written => written?,
        };
        for message in &messages {
            gateway.record_accepted(message, &permit, gateway.now());
        }
        if let Some(last) = accepted.last() {
            let fired = u64::try_from(messages.len()).unwrap_or(u64::MAX);
            gateway
                .totals()
                .timers_fired
                .fetch_add(fired, Ordering::Relaxed);
            port.missed.note(last.sequence);
        }
        Ok(())
    }
}
