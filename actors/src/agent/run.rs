//! Runs one message: checks that it may run, chooses the version, and repeats its attempts while no other message may come between.

use std::{
    mem,
    sync::{Arc, atomic::Ordering},
};

use ractor::ActorProcessingErr;
use tokio::{sync::OwnedMutexGuard, time::Instant};

use super::{
    actor::AgentState,
    attempt::{Attempt, without_instance},
    core::Job,
    journal::{DIVERGED, JOURNAL_FULL, Journal, diverged},
    room::StorageVerdict,
};
use crate::{
    envelope::{Budget, Performative, Step},
    gateway::PortStatus,
    ports::{Delivered, Instance, LedgerError, ProgramFailure, Usage, Version},
    runs::CANCELLED,
};

/// Which version handles a message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Current,
    Canary,
    /// Another one, which has begun the run.
    Pinned,
}

/// The part of its agent's memory that one actor has.
pub(super) struct MemoryShare {
    status: Arc<PortStatus>,
    bytes: u64,
}

impl MemoryShare {
    pub(super) fn new(status: &Arc<PortStatus>) -> Self {
        Self {
            status: Arc::clone(status),
            bytes: 0,
        }
    }

    pub(super) fn set(&mut self, bytes: u64) {
        if bytes != self.bytes {
            // The sum wraps around too, so this also subtracts.
            self.status
                .memory_bytes
                .fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
            self.bytes = bytes;
        }
    }
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl AgentState {
    /// Excludes migrations, and an operator's changes of timers and subscriptions.
    pub(super) async fn lock(&mut self) -> OwnedMutexGuard<()> {
        let reacting = &self.arguments.port.reacting;
        match Arc::clone(reacting).try_lock_owned() {
            Ok(lock) => lock,
            Err(_) => Box::pin(Arc::clone(reacting).lock_owned()).await,
        }
    }

    pub(super) async fn run(&mut self, mut job: Job) -> Result<(), ActorProcessingErr> {
        if self.suspended.is_some() {
            return Box::pin(self.handle_beside_run(job)).await;
        }
        if self.core.is_blocked {
            return Box::pin(self.pass_over(&job)).await;
        }
        if self.arguments.port.ahead_of().is_some() {
            // Its receivers may need these bytes of their tenant.
            job.bytes = None;
            if !Box::pin(self.wait_for_receivers(&job)).await {
                self.leave_begun(job);
                return Ok(());
            }
        }
        let mut kept_lock = None;
        let (delivered, _lock) = loop {
            let lock = match kept_lock.take() {
                Some(lock) => lock,
                None => self.lock().await,
            };
            if !self.may_run() {
                drop(lock);
                if Box::pin(self.released(&job)).await {
                    continue;
                }
                self.leave_begun(job);
                return Ok(());
            }
            if let Err(reason) = self.is_still_permitted(&job) {
                let act = Performative::Refuse;
                return Box::pin(self.refuse(job, act, "revoked", &reason)).await;
            }
            if self.is_for_deleted_subscriber(&job) {
                return Box::pin(self.skip(job, "cancelled", "the subscriber was deleted")).await;
            }
            if self.is_cancelled(&job)? {
                return Box::pin(self.skip(job, "cancelled", "the timer was cancelled")).await;
            }
            if self.may_have_runs && self.has_journal && job.sequence.is_some() {
                self.pinned = Box::pin(self.pinned_version(job.envelope.id)).await?;
            }
            if self.lacks_permit() {
                Box::pin(self.obtain_instance(&job)).await;
                if self.lacks_permit() && self.is_ending() {
                    self.has_left_call = true;
                    self.leave_begun(job);
                    return Ok(());
                }
                // SECURITY: the checks above are repeated after the wait.
                kept_lock = Some(lock);
                continue;
            }
            if let Some(from) = self.outdated_format() {
                if let Err(fault) = Box::pin(self.migrate(from)).await {
                    break (without_instance(fault, Usage::default()), lock);
                }
                kept_lock = Some(lock);
                continue;
            }
            let role = self.role(&job);
            if let Some(fault) = self.cancellation_without_journal(&job, role)? {
                break (without_instance(fault, Usage::default()), lock);
            }
            // The log of a run knows which of its parts are still valid.
            if mem::replace(&mut job.may_have_begun, true)
                && self.journal_limit(&job, role).is_none()
            {
                self.arguments.gateway.withdraw_parts(&job.envelope);
            }
            let begun = self.canary.as_ref().map(|_| Instant::now());
            match self.attempt(&job, role).await {
                Attempt::Ended(
                    Delivered {
                        instance,
                        result: Err(fault),
                        ..
                    },
                    _,
                ) if fault.kind == ProgramFailure::OFFLINE => {
                    *self.instance_of(role) = instance;
                    return Box::pin(self.pass_over(&job)).await;
                }
                Attempt::Ended(mut delivered, calls) => {
                    if delivered.result.is_ok()
                        && job.sequence.is_some()
                        && self.has_journal
                        && self.journal_limit(&job, role).is_none()
                    {
                        let journal = Journal(self.arguments.port.own_keys());
                        if let Some(receiver) = journal.earlier(job.envelope.id, calls)? {
                            delivered.result = Err(diverged(calls, &receiver));
                        }
                    }
                    // After a failure of the node the program may have taken a key that could not be read for a missing one.
                    let is_outage =
                        (delivered.result.as_ref()).is_err_and(ProgramFailure::is_of_node);
                    *self.instance_of(role) = delivered
                        .instance
                        .take()
                        .filter(|_| !is_outage && role != Role::Pinned);
                    if let Some((canary, begun)) = self.canary.as_ref().zip(begun)
                        && self.is_first_ending(&job)
                        && !is_outage
                        && role != Role::Pinned
                        && !(delivered.result.as_ref()).is_err_and(|fault| fault.kind == CANCELLED)
                    {
                        canary.count(
                            role == Role::Canary,
                            &job.envelope,
                            delivered.result.as_ref().ok(),
                            begun.elapsed(),
                        );
                    }
                    if let (Role::Canary, Err(fault)) = (role, &mut delivered.result) {
                        job.canary_failed(fault);
                    }
                    self.count_usage(delivered.usage);
                    if let Ok(reaction) = &delivered.result {
                        match self.check_storage(&job, reaction).await? {
                            StorageVerdict::Commit => {}
                            StorageVerdict::Fail(fault) => {
                                self.report_discarded(&job, &fault);
                                delivered.result = Err(fault);
                            }
                            StorageVerdict::Wait(growth, limit) => {
                                // An operator must be able to delete keys meanwhile.
                                drop((delivered, lock));
                                if Box::pin(self.wait_for_storage(&job, growth, limit)).await {
                                    continue;
                                }
                                self.leave_begun(job);
                                return Ok(());
                            }
                        }
                    }
                    // The effects of its calls stand. Another message or a migration could change the keys from which it has made its
                    // requests.
                    let retry = (delivered.result.as_ref().err())
                        .and_then(|fault| Some((fault, self.core.wait_after(&job, fault)?)));
                    let (fault, wait) = match retry {
                        Some(retry) if self.has_calls(&job)? => retry,
                        Some(_) | None => break (delivered, lock),
                    };
                    Box::pin(self.pause(&mut job, fault, wait)).await?;
                    if self.is_ending() {
                        self.has_left_call = true;
                        self.leave(&job);
                        return Ok(());
                    }
                    kept_lock = Some(lock);
                }
                Attempt::Interrupted(true) if job.sequence.is_none() && job.overdue.is_none() => {
                    self.has_left_call |= self.is_ending();
                    self.abandon(&job);
                    return Ok(());
                }
                Attempt::Interrupted(true) if self.is_ending() => {
                    self.has_left_call = true;
                    self.leave_begun(job);
                    return Ok(());
                }
                Attempt::Interrupted(_) => {}
                Attempt::Suspended(run, usage) => {
                    self.count_usage(usage);
                    return Box::pin(self.suspend(&job, &run)).await;
                }
            }
        };
        let usage = delivered.usage;
        job.spent = job
            .envelope
            .budget
            .as_ref()
            .map(|_| Box::new(Budget::Spent(usage.spent)));
        if let Err(fault) = &delivered.result
            && [DIVERGED, JOURNAL_FULL].contains(&fault.kind)
        {
            self.report_discarded(&job, fault);
        }
        let ended = match delivered.result {
            Ok(reaction) => self.finish(job, reaction, usage).await,
            Err(fault) => Box::pin(self.fail(job, fault)).await,
        };
        if let Some(entity) = &self.arguments.port.entity {
            entity.release_subscriptions();
        }
        ended
    }

    /// Tells the author of the program why a reaction has no effect, although the program has not failed.
    fn report_discarded(&self, job: &Job, fault: &ProgramFailure) {
        let (refusals, port) = (
            &self.arguments.gateway.parts().refusals,
            &self.arguments.port,
        );
        refusals.discarded(port.agent_id(), &job.envelope, fault);
    }

    /// Whether no attempt before the last one has failed. Under a protocol, a wait counts as an attempt.
    fn is_first_ending(&self, job: &Job) -> bool {
        let is_woken = self.attempted.as_ref().is_some_and(|run| run.is_woken());
        job.attempts <= u32::from(is_woken && self.core.is_watched(&job.envelope))
    }

    /// Whether this is the message of a timer that was cancelled after it had fired, or deleted with its entity. A run that
    /// has made a call goes on: only its own cancellation lets it compensate.
    fn is_cancelled(&self, job: &Job) -> Result<bool, LedgerError> {
        let Some(name) = job.envelope.timer() else {
            return Ok(false);
        };
        if self.has_calls(job)? {
            return Ok(false);
        }
        let port = &self.arguments.port;
        // The timer of a replayed dead letter has ended too.
        let may_be_deleted = port.entity.is_some() && job.attempts == 0;
        Ok(port.timers().is_cancelled(job.envelope.id)?
            || (may_be_deleted && !port.timers().has_fired_as(name, job.envelope.id)?))
    }

    /// Whether an attempt has made a durable call for this message.
    pub(super) fn has_calls(&self, job: &Job) -> Result<bool, LedgerError> {
        let journal = Journal(self.arguments.port.own_keys());
        Ok(self.has_journal && journal.has_calls(job.envelope.id)?)
    }

    fn count_usage(&mut self, usage: Usage) {
        let status = &self.arguments.port.status;
        status.add_cpu(usage.cpu);
        status
            .recent
            .add_cpu(self.arguments.gateway.now(), usage.cpu);
        self.memory.set(usage.memory_peak);
        if let Some(counters) = self.arguments.port.entity_counters() {
            counters.cpu_us.fetch_add(
                u64::try_from(usage.cpu.as_micros()).unwrap_or(0),
                Ordering::Relaxed,
            );
            counters
                .memory_bytes
                .store(usage.memory_peak, Ordering::Relaxed);
        }
        self.used(usage.cpu);
    }

    /// A canary makes only first attempts, and continues them after a wait: the current version retries what it has failed on.
    pub(super) fn role(&self, job: &Job) -> Role {
        if let Some(pinned) = &self.pinned {
            return if pinned.number == self.version.number {
                Role::Current
            } else if pinned.number == self.version_of(Role::Canary).number {
                Role::Canary
            } else {
                Role::Pinned
            };
        }
        let Some(canary) = &self.canary else {
            return Role::Current;
        };
        let (trust, port) = (
            self.arguments.gateway.parts().trust.now(),
            &self.arguments.port,
        );
        let is_revoked = trust
            .snapshot()
            .stops(&port.address, canary.version.number)
            .is_some();
        if job.attempts == 0 && !is_revoked && canary.takes(&job.envelope) {
            Role::Canary
        } else {
            Role::Current
        }
    }

    pub(super) fn version_of(&self, role: Role) -> &Arc<Version> {
        let other = match role {
            Role::Current => None,
            Role::Canary => self.canary.as_ref().map(|canary| &canary.version),
            Role::Pinned => self.pinned.as_ref(),
        };
        other.unwrap_or(&self.version)
    }

    pub(super) const fn instance_of(&mut self, role: Role) -> &mut Option<Box<dyn Instance>> {
        match role {
            Role::Current => &mut self.instance,
            Role::Canary | Role::Pinned => &mut self.canary_instance,
        }
    }

    /// Leaves a message that was checked against its protocol. Its conversation is stored as it is after the message, which is not
    /// checked again.
    fn leave_begun(&mut self, mut job: Job) {
        if job.sequence.is_some() || job.overdue.is_some() {
            self.interrupted.insert(job.envelope.conversation);
        }
        job.attempts += 1;
        self.leave(&job);
    }

    /// Ends a message that is not durable, and whose calls a second attempt would repeat.
    fn abandon(&mut self, job: &Job) {
        let (gateway, kind) = (&self.arguments.gateway, "interrupted");
        let reason = "the agent was stopped, moved or suspended after it had made a call: send such messages at-least-once";
        let step = Step::Failed {
            kind,
            reason: reason.to_owned(),
            retry: false,
        };
        gateway.record(&job.envelope, step);
        gateway.answer_for(&job.envelope, Performative::Failure, kind, reason);
        self.core.answered_by_node(&job.envelope);
    }
}
