//! Keeps durable messages in the order of the ledger. Each is put into the mailbox by the task that has stored it, and that task can
//! be late: meanwhile its sender repeats the message through another node, is told that it is stored, and sends the next one.

use ractor::ActorProcessingErr;
use tokio::time::Instant;

use super::{actor::AgentState, core::Job};
use crate::ports::Pending;

impl Job {
    /// A message that was read from the ledger.
    pub(super) fn stored(pending: Pending) -> Self {
        let sequence = Some(pending.sequence);
        Self {
            attempts: pending.attempts,
            ..Self::new(pending.envelope, sequence, None, Instant::now())
        }
    }
}

impl AgentState {
    /// Runs the messages that `job` has overtaken, if they have its sender and conversation. They are duplicates when they arrive.
    ///
    /// Others are not run early: they could overtake a message of their own sender that is not durable.
    pub(super) async fn run_overtaken(
        &mut self,
        job: &Job,
        sequence: u64,
    ) -> Result<(), ActorProcessingErr> {
        let (mut read, mut arrived) = (self.arrived, sequence);
        while read + 1 < sequence && !self.is_draining() {
            let port = &self.arguments.port;
            let next = port.home.ledger().pending(port.id, read, 1)?.pop();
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
        self.arrived = self.arrived.max(arrived);
        Ok(())
    }
}
