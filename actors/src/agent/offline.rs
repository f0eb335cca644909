//! A remote agent whose device does not receive messages. Durable ones stay in the ledger, and take neither memory nor attempts: the
//! agent reads them in their order when the device is back. Others are refused.

use std::collections::BTreeMap;

use ractor::ActorProcessingErr;

use super::{
    actor::{AgentArguments, AgentState},
    core::Job,
    order::{PAGE, Reading},
};
use crate::{
    envelope::{Performative, Step},
    ports::{Mark, ProgramFailure},
};

impl AgentState {
    /// Leaves a durable message in the ledger, and with it all later ones; refuses any other.
    pub(super) async fn pass_over(&mut self, job: &Job) -> Result<(), ActorProcessingErr> {
        if job.sequence.is_some() {
            let is_judged = !std::mem::replace(&mut self.core.is_blocked, true);
            if is_judged && job.attempts == 0 && self.core.is_watched(&job.envelope) {
                // Its conversation has it already, so it must arrive again as a retry.
                let mark = Mark::Retry {
                    message: job.envelope.id,
                    attempts: 1,
                };
                self.settle(mark, BTreeMap::new(), Vec::new(), Vec::new())
                    .await?;
            }
            return self.count_waiting().await;
        }
        self.core.answered_by_node(&job.envelope);
        let AgentArguments { gateway, port, .. } = &self.arguments;
        let kind = ProgramFailure::OFFLINE;
        let reason = format!(
            "remote agent `{}` is offline, or no program on its device listens: send the message at-least-once",
            port.address
        );
        gateway.record(
            &job.envelope,
            Step::Refused {
                kind,
                reason: reason.clone(),
            },
        );
        gateway.answer_for(&job.envelope, Performative::Refuse, kind, &reason);
        gateway.report_to_sender(&job.envelope, kind, &reason);
        Ok(())
    }

    /// Counts the messages that the ledger has gained, so that senders are refused before they fill the disk.
    async fn count_waiting(&mut self) -> Result<(), ActorProcessingErr> {
        let (port, tally) = (&self.arguments.port, &mut self.reading.offline);
        loop {
            let page = port.home.ledger().pending(port.id, tally.last, PAGE)?;
            page.iter().for_each(|pending| tally.add(pending));
            if page.len() < PAGE {
                port.offline.set(*tally);
                return Ok(());
            }
            tokio::task::yield_now().await;
        }
    }

    /// Makes the next message read the ledger from its beginning.
    pub(super) fn come_online(&mut self) -> Result<(), ActorProcessingErr> {
        if self.suspended.is_none() && std::mem::take(&mut self.core.is_blocked) {
            self.arguments.port.offline.release();
            self.reading = Reading::new(self.arguments.port.miss_all()?);
        }
        Ok(())
    }
}
