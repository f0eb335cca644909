//! An agent or entity whose run waits without an instance. Durable messages stay in the ledger meanwhile, and an entity leaves memory.

use std::{collections::HashSet, sync::Arc, time::Duration};

use caxton_capabilities::MessageId;
use ractor::ActorProcessingErr;

use super::{
    actor::{AgentArguments, AgentState},
    core::Job,
    entity::with_event,
    journal::Run,
    order::PAGE,
    query,
    run::Role,
};
use crate::{
    entities::ACTIVATED_AHEAD_MS,
    envelope::Performative,
    own_keys::Writes,
    ports::{EntityEvent, LedgerError, Mark, Version},
    runs::{
        ApprovalState, RunRecord, RunState,
        signals::approvals,
        suspension::{CountedBacklog, Suspension, WakeCondition},
    },
};

impl AgentState {
    /// The version that has begun a run, unless it is revoked, no longer kept, or cannot read the keys.
    pub(super) async fn pinned_version(
        &mut self,
        run: MessageId,
    ) -> Result<Option<Arc<Version>>, ActorProcessingErr> {
        let AgentArguments {
            gateway,
            port,
            registry,
            ..
        } = &self.arguments;
        let record = RunRecord::load(port.own_keys(), run)?;
        let Some(record) = record.filter(|record| record.is_pinned && !record.state.has_ended())
        else {
            return Ok(None);
        };
        let mut known = [Role::Current, Role::Canary, Role::Pinned]
            .map(|role| self.version_of(role))
            .into_iter();
        let version = match known.find(|version| version.number == record.version) {
            Some(version) => Some(Arc::clone(version)),
            None => {
                let kept = registry
                    .get_waiting(port.unit().address.clone())
                    .await
                    .map_err(|_restarts| LedgerError::Busy)?
                    .versions;
                kept.into_iter()
                    .find(|version| version.number == record.version)
                    .map(Arc::new)
            }
        };
        let format = if port.entity.is_some() {
            self.entity.format
        } else {
            Some(self.version.state_format)
        };
        let is_revoked = gateway
            .parts()
            .trust
            .now()
            .snapshot()
            .stops(&port.address, record.version)
            .is_some();
        Ok(version.filter(|version| {
            !is_revoked && format.is_none_or(|format| format == version.state_format)
        }))
    }

    /// Stores what wakes a run whose attempt has ended in order to wait.
    pub(super) async fn suspend(&mut self, job: &Job, run: &Run) -> Result<(), ActorProcessingErr> {
        let (port, message) = (Arc::clone(&self.arguments.port), job.envelope.id);
        let Some((mut suspension, waits_for)) = run.suspension() else {
            return Ok(());
        };
        let (sequence, counted) = (job.sequence.unwrap_or_default(), self.counted.take());
        match counted.and_then(|counted| counted.rest(sequence, &job.envelope)) {
            Some(rest) => (suspension.last_counted, suspension.backlog) = rest,
            None => suspension.backlog.last = sequence,
        }
        if let Some(entity) = &port.entity {
            entity.release_subscriptions();
            self.end_instances();
        }
        for approval in approvals(port.own_keys(), message, job.envelope.trace.trace)? {
            if approval.state == ApprovalState::Pending
                && !suspension
                    .conditions
                    .contains(&WakeCondition::Decided(approval.index_key()))
            {
                run.end_approval(approval.step, ApprovalState::Withdrawn)
                    .await?;
            }
        }
        let mut writes = Writes::from_iter(self.core.conversation_writes());
        let record = RunRecord {
            state: RunState::Waiting,
            waits_for,
            ..run.record()
        };
        record.write(
            RunRecord::load(port.own_keys(), message)?.as_ref(),
            &mut writes,
        );
        suspension.write(&mut writes);
        run.parts.suspend(&mut writes);
        // Its conversation has the message already, so it must arrive again as a retry.
        let attempts = job.attempts.max(self.core.is_watched(&job.envelope).into());
        let settlement = port.settlement(Mark::Retry { message, attempts }, writes);
        self.write(with_event(
            settlement,
            EntityEvent::Evicted(Some(suspension.until_ms)),
        ))
        .await?;
        self.suspended = Some(Box::new(suspension));
        self.core.set_waiting_run(true);
        Ok(())
    }

    /// Leaves a durable message in the ledger, answers a query, and refuses any other message.
    pub(super) async fn handle_beside_run(
        &mut self,
        mut job: Job,
    ) -> Result<(), ActorProcessingErr> {
        let Some(run) = self
            .suspended
            .as_ref()
            .map(|suspension| suspension.run)
            .filter(|_| job.sequence.is_none())
        else {
            return Ok(());
        };
        let mut advice = "send the message at-least-once, or cancel the run".to_owned();
        if job.is_query() {
            let version = self
                .pinned_version(run)
                .await?
                .unwrap_or_else(|| Arc::clone(&self.version));
            let AgentArguments { gateway, port, .. } = &self.arguments;
            match query::answer(gateway, port, &version, job, || true).await {
                None => return Ok(()),
                Some(unanswered) => (job, advice) = unanswered,
            }
        }
        let reason = format!(
            "`{}` waits in its run {run}: {advice}",
            self.arguments.port.address
        );
        self.refuse(job, Performative::Refuse, "busy", &reason)
            .await
    }

    /// Continues the waiting run while it is due. Otherwise an entity is evicted, unless it `has_stayed` in memory just now.
    pub(super) async fn wake_if_due(&mut self, has_stayed: bool) -> Result<(), ActorProcessingErr> {
        let port = Arc::clone(&self.arguments.port);
        while !self.is_ending() {
            self.count_backlog().await?;
            let Some(suspension) = &self.suspended else {
                break;
            };
            if !suspension.is_due(port.own_keys(), self.now_ms())? {
                if !has_stayed {
                    port.request_eviction();
                }
                break;
            }
            let pending = port.home.ledger().pending_message(suspension.run)?;
            self.counted = pending
                .as_ref()
                .map(|(_, run)| Box::new(CountedBacklog::behind(suspension, run.sequence)));
            self.suspended = None;
            self.core.set_waiting_run(false);
            self.come_online()?;
            // No other message has made calls.
            self.reading.has_begun = true;
            self.timer_queue.look_within(Duration::ZERO);
            match pending {
                Some((_, pending)) => self.run_stored(Job::stored(pending)).await?,
                None => {
                    let mut writes = Writes::new();
                    Suspension::delete(&mut writes);
                    self.write(port.settlement(Mark::None, writes)).await?;
                }
            }
        }
        Ok(())
    }

    /// Takes the replies and cancellations among the new messages, and counts the others, so that they cannot fill the disk.
    async fn count_backlog(&mut self) -> Result<(), ActorProcessingErr> {
        let port = Arc::clone(&self.arguments.port);
        while let Some(suspension) = &mut self.suspended {
            let page = port
                .home
                .ledger()
                .pending(port.id, suspension.backlog.last, PAGE)?;
            let Some(last) = page.last().map(|pending| pending.sequence) else {
                port.offline.set(suspension.backlog);
                break;
            };
            let (later_runs, for_run): (Vec<_>, Vec<_>) = page
                .into_iter()
                .partition(|pending| pending.envelope.starts_run());
            for pending in later_runs {
                suspension.backlog.add(&pending);
                suspension.last_counted = pending.envelope.id;
            }
            suspension.backlog.last = last;
            for pending in for_run {
                self.late_reply(Job::stored(pending)).await?;
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// The end of [`Self::evict`]. An entity with a full backlog stays, because its port refuses further messages.
    pub(super) async fn evict_suspended(&mut self) -> Result<(), LedgerError> {
        let (port, now_ms) = (Arc::clone(&self.arguments.port), self.now_ms());
        let (Some(suspension), Some(entity)) = (&self.suspended, &port.entity) else {
            return Ok(());
        };
        let (keys, wake_ms) = (port.own_keys(), Some(suspension.until_ms));
        if port.offline.is_full()
            || suspension.is_due(keys, now_ms + ACTIVATED_AHEAD_MS)?
            || keys
                .ledger
                .next_pending(port.id, suspension.backlog.last)?
                .is_some()
        {
            return Ok(());
        }
        self.core.store_conversations(&HashSet::new());
        let mut writes = Writes::from_iter(self.core.conversation_writes());
        if Suspension::load(keys)?
            .is_some_and(|stored| stored.last_counted != suspension.last_counted)
        {
            suspension.write(&mut writes);
        }
        if !writes.is_empty()
            || keys
                .ledger
                .entity(&entity.stored)?
                .and_then(|record| record.wake_ms)
                != wake_ms
        {
            self.write(with_event(
                port.settlement(Mark::None, writes),
                EntityEvent::Evicted(wake_ms),
            ))
            .await?;
        }
        self.entity.is_evicted = port.try_evict();
        Ok(())
    }
}
