//! Merges the messages in the ledger with those in the mailbox, in the order in which they were accepted. The agent reads a durable
//! message from the ledger in two cases:
//! - It has missed the message, because its mailbox was full or its actor did not run.
//! - The task that has stored the message is late: meanwhile the sender has repeated it through another node, was told that it is
//!   stored, and has sent the next one.

use std::{collections::HashSet, sync::Arc};

use ractor::ActorProcessingErr;
use tokio::time::Instant;

use super::{actor::AgentState, core::Job, message::AgentMessage};
use crate::{gateway::backlog::Tally, ports::Pending};

/// Durable messages read from the ledger at a time.
pub(super) const PAGE: usize = 64;

/// How far an actor has read the ledger.
#[derive(Debug)]
pub(super) struct Reading {
    /// The last message that was pending when the actor started.
    at_start: u64,
    pub(super) has_begun: bool,
    /// No message up to this sequence is still on its way from the ledger to the actor.
    arrived: u64,
    /// The sequence in the last `CatchUp` that the actor has sent to itself.
    reminded: u64,
    /// The message that ran before older ones, because it had made calls.
    resumed: u64,
    pub(super) offline: Tally,
}

impl Reading {
    pub(super) fn new(at_start: u64) -> Self {
        Self {
            at_start,
            has_begun: false,
            arrived: 0,
            reminded: 0,
            resumed: 0,
            offline: Tally::default(),
        }
    }

    /// `missed`, including the messages from before the start, which its sender may not have known of.
    pub(super) fn with_start(&self, missed: u64) -> u64 {
        missed.max(self.at_start)
    }

    /// The sequence up to which the ledger must be read before `message` is handled.
    pub(super) fn due_before(&self, message: &AgentMessage) -> Option<u64> {
        let last = self.with_start(message.missed());
        (last > self.arrived || !self.has_begun).then_some(last)
    }
}

impl Job {
    /// A message that was read from the ledger.
    pub(super) fn stored(pending: Pending) -> Self {
        let sequence = Some(pending.sequence);
        Self {
            attempts: pending.attempts,
            may_have_begun: true,
            ..Self::new(pending.envelope, sequence, None, Instant::now())
        }
    }
}

impl AgentState {
    /// Runs the pending messages up to the sequence `last`, merged with those of the former leader. Those that also arrive in the
    /// mailbox are then duplicates.
    pub(super) async fn catch_up(&mut self, last: u64) -> Result<(), ActorProcessingErr> {
        if !self.reading.has_begun && self.has_journal && self.suspended.is_none() {
            self.resume_calls().await?;
        }
        while self.reading.arrived < last && !self.leaves_all() && !self.core.is_blocked {
            let port = &self.arguments.port;
            let ledger = port.home.ledger();
            let mut page = ledger.pending(port.id, self.reading.arrived, PAGE)?;
            page.retain(|pending| pending.sequence <= last);
            let read = page.get(PAGE - 1).map_or(last, |pending| pending.sequence);
            for pending in page {
                self.run_stored(Job::stored(pending)).await?;
            }
            self.reading.arrived = read;
            if read < last {
                // Messages that are parked already are only read.
                tokio::task::yield_now().await;
            }
        }
        self.reading.has_begun = true;
        self.run_carried(|_| true).await
    }

    /// Runs the message whose calls the last incarnation has interrupted. Older ones may be pending, because they waited for a retry or
    /// were overtaken, and could change the keys from which it has made its requests.
    async fn resume_calls(&mut self) -> Result<(), ActorProcessingErr> {
        let port = Arc::clone(&self.arguments.port);
        let (mut read, mut passed) = (0, HashSet::new());
        while read < self.reading.at_start {
            let page = port.home.ledger().pending(port.id, read, PAGE)?;
            read = page.last().map_or(u64::MAX, |pending| pending.sequence);
            for pending in page {
                let (sequence, job) = (pending.sequence, Job::stored(pending));
                // A replayed dead letter has calls too, and keeps its place behind the messages of its sender.
                let is_next =
                    passed.insert((job.envelope.conversation, job.envelope.sender.clone()));
                if is_next && sequence <= self.reading.at_start && self.has_calls(&job)? {
                    self.run_stored(job).await?;
                    self.reading.resumed = sequence;
                    return Ok(());
                }
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    pub(super) async fn run_stored(&mut self, job: Job) -> Result<(), ActorProcessingErr> {
        let conversation = job.envelope.conversation;
        self.run_carried(|carried| {
            carried.envelope.conversation == conversation && carried.follows < job.sequence
        })
        .await?;
        if self.is_left(&job) {
            return Ok(());
        }
        let is_new = self.core.is_new(&job) || job.sequence < Some(self.reading.resumed);
        if self.arguments.port.home.partition().is_some() && is_new {
            self.arguments.gateway.record_taken_over(&job.envelope);
        }
        let decision = self.core.recovered(job, self.now_ms());
        self.act(decision).await?;
        self.unpark(conversation).await
    }

    /// Puts a `CatchUp` at the end of the mailbox if messages were missed, whose own may have found it full.
    pub(super) fn look_for_missed(&mut self) {
        let (port, reading) = (&self.arguments.port, &mut self.reading);
        let missed = port.missed.last();
        if missed <= reading.arrived {
            if !self.core.has_parked() && !self.core.is_blocked {
                port.offline.clear();
                if port.mailbox.queued() <= 1 {
                    port.pressure.set_called(false);
                }
            }
        } else if reading.reminded <= reading.arrived && self.suspended.is_none() {
            reading.reminded = missed;
            // Without a slot: it is the only one. If the actor ends, the next one reads the ledger.
            let _ending = port.mailbox.send_unmetered(AgentMessage::CatchUp(missed));
        }
    }

    /// Runs the messages that `job` has overtaken, if they have its sender and conversation. They are duplicates when they arrive.
    ///
    /// Others are not run early: they could overtake a message of their own sender that is not durable.
    pub(super) async fn run_overtaken(
        &mut self,
        job: &Job,
        sequence: u64,
    ) -> Result<(), ActorProcessingErr> {
        let (mut read, mut arrived) = (self.reading.arrived, sequence);
        while read + 1 < sequence && !self.is_draining() && !self.core.is_blocked {
            let port = &self.arguments.port;
            let ledger = port.home.ledger();
            // Nearly always it is `job` itself.
            if ledger
                .next_pending(port.id, read)?
                .is_none_or(|next| next >= sequence)
            {
                break;
            }
            let next = ledger.pending(port.id, read, 1)?.pop();
            let Some(pending) = next.filter(|pending| pending.sequence < sequence) else {
                break;
            };
            read = pending.sequence;
            let earlier = Job::stored(pending);
            if self.core.holds(&earlier) {
                continue;
            }
            let (one, other) = (&earlier.envelope, &job.envelope);
            if one.conversation == other.conversation && one.sender == other.sender {
                let decision = self.core.recovered(earlier, self.now_ms());
                self.act(decision).await?;
            } else {
                arrived = arrived.min(read - 1);
            }
        }
        self.reading.arrived = self.reading.arrived.max(arrived);
        Ok(())
    }
}
