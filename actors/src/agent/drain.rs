//! An agent of a draining node finishes the message in progress. Durable messages that wait stay in the ledger for the next
//! start: handling them could take longer than the node may take to stop.
//!
//! An agent whose partition is handed over leaves all messages to the next leader. One that has interrupted a call runs no further
//! message either: that could change the keys from which the repetition makes its requests.

use std::collections::BTreeMap;

use ractor::ActorProcessingErr;

use super::{
    actor::{AgentArguments, AgentState},
    core::Job,
};
use crate::ports::{Desired, Mark};

impl AgentState {
    /// Whether the node drains, or the agent moves or leaves all messages. The agent then stops in any case.
    pub(super) fn is_draining(&self) -> bool {
        self.arguments.gateway.is_draining()
            || self.arguments.port.is_leaving()
            || self.leaves_all()
    }

    /// The same, or an operator stops the agent.
    pub(super) fn is_ending(&self) -> bool {
        self.is_draining() || self.arguments.port.desired() == Desired::Stopped
    }

    /// Whether the agent runs no further message.
    pub(super) fn leaves_all(&self) -> bool {
        self.has_left_call || self.is_handed_over() || self.is_being_deleted()
    }

    /// Whether this node no longer leads the agent's partition, or is about to cease.
    pub(super) fn is_handed_over(&self) -> bool {
        self.arguments.port.home.is_closed()
    }

    /// Leaves what is only in memory to the next leader: waiting messages, and open conversations. Without one, the senders of the
    /// messages are told.
    pub(super) async fn hand_over(&mut self) {
        let is_committed = self.arguments.port.commits.done().await.is_ok();
        let is_handed_over = self.is_handed_over();
        if !is_handed_over && !self.arguments.port.is_leaving() {
            for job in self.core.take_parked() {
                self.leave(&job);
            }
            return;
        }
        self.leave_parked();
        if !self.core.has_conversations() || !is_committed {
            return;
        }
        if is_handed_over {
            let AgentArguments { gateway, port, .. } = &self.arguments;
            for conversation in self.core.open_conversations() {
                gateway.carry_waiting(&port.home, conversation);
            }
        }
        self.core.store_conversations(&self.interrupted);
        // If the leadership is lost already, they end as after a crash.
        let settled = self.settle(Mark::None, BTreeMap::new(), Vec::new(), Vec::new());
        let _deposed = settled.await;
    }

    /// Whether a message that waits is left because the node drains: a durable one, or one that follows it in its
    /// conversation. In a handover the older messages in memory are left first.
    pub(super) fn is_left(&mut self, job: &Job) -> bool {
        if !self.is_draining() {
            return false;
        }
        if self.is_handed_over() {
            self.leave_parked();
        }
        self.note_left(job);
        self.left.contains_key(&job.envelope.conversation) || self.leaves_all()
    }

    pub(super) fn note_left(&mut self, job: &Job) {
        if let Some(sequence) = job.sequence.filter(|_| self.is_draining()) {
            let last = self.left.entry(job.envelope.conversation).or_default();
            *last = sequence.max(*last);
        }
    }

    /// The sequence of the last durable message that was left before this one in its conversation.
    pub(super) fn last_before(&self, job: &Job) -> u64 {
        let left = self.left.get(&job.envelope.conversation).copied();
        let missed = self.reading.with_start(job.missed);
        job.follows.unwrap_or(missed.max(left.unwrap_or_default()))
    }

    /// Leaves the messages that wait for a retry, those behind them and those of a former leader, if the node drains.
    pub(super) fn leave_parked(&mut self) {
        if !self.is_draining() {
            return;
        }
        let carried = std::mem::take(&mut *self.arguments.port.carried());
        for job in self.core.take_parked().into_iter().chain(carried) {
            self.left.entry(job.envelope.conversation).or_default();
            self.leave(&job);
        }
    }

    /// Runs those messages of the former leader that are due, in their order.
    pub(super) async fn run_carried(
        &mut self,
        is_due: impl Fn(&Job) -> bool,
    ) -> Result<(), ActorProcessingErr> {
        while !self.is_draining() {
            let next = {
                let mut carried = self.arguments.port.carried();
                let first = carried.iter().position(&is_due);
                first.and_then(|at| carried.remove(at))
            };
            let Some(job) = next else { break };
            let decision = self.core.recovered(job, self.now_ms());
            self.act(decision).await?;
        }
        Ok(())
    }
}
