//! A remote agent whose device does not receive messages. Durable ones stay in the ledger, and take neither memory nor attempts: the
//! agent reads them in their order when the device is back. Others are refused.

use ractor::ActorProcessingErr;

use super::{
    actor::{AgentArguments, AgentState},
    core::Job,
    order::Reading,
};
use crate::{
    envelope::{Performative, Step},
    ports::ProgramFailure,
};

impl AgentState {
    /// Leaves a durable message in the ledger, and with it all later ones; refuses any other.
    pub(super) fn pass_over(&mut self, job: &Job) {
        let AgentArguments { gateway, port, .. } = &self.arguments;
        let kind = ProgramFailure::OFFLINE;
        if job.sequence.is_some() {
            self.is_offline = true;
            return;
        }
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
    }

    /// Makes the next message read the ledger from its beginning.
    pub(super) fn come_online(&mut self) -> Result<(), ActorProcessingErr> {
        if std::mem::take(&mut self.is_offline) {
            self.reading = Reading::new(self.arguments.port.miss_all()?);
        }
        Ok(())
    }
}
