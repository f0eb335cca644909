//! Writes to the agent's log, and masks the secrets that its program has read.

use caxton_actors::{
    envelope,
    ports::{ProgramFailure, Reaction},
};
use caxton_capabilities::Principal;
use caxton_sandbox as sandbox;

use super::AgentHost;
use crate::{failures::bounded, refusals::line_time};

impl AgentHost {
    pub(crate) fn write_log(&self, level: &str, text: &str) {
        let at = line_time(&*self.node.environment);
        let message = self.authority.handled();
        self.node.logs.write(
            &self.address.tenant,
            self.agent,
            message,
            at,
            level,
            &self.noted.masked(text),
        );
    }

    /// Writes a fault to the agent's log, so that its author sees why a message failed.
    pub(crate) fn note(&self, fault: &sandbox::Fault) {
        match fault {
            sandbox::Fault::Agent(error) => {
                self.write_log("node", &format!("{fault}: {}", bounded(error.text())));
            }
            sandbox::Fault::Suspended => {}
            other => self.write_log("node", &other.to_string()),
        }
    }

    /// Logs a negative reply to a webhook whose sender does not wait for it.
    pub(crate) fn note_refused_hook(&self, reaction: &Reaction) {
        use envelope::Performative::{Failure, NotUnderstood, Refuse};
        let mut replies = reaction
            .sent
            .iter()
            .filter(|sent| matches!(sent.receiver, Principal::Operator(_)));
        if let Some(reply) =
            replies.find(|reply| matches!(reply.performative, Failure | NotUnderstood | Refuse))
        {
            let text = format!(
                "the reply `{}` to a webhook is dropped; with `caxton hook add --wait` the agent gets a `request`, and the sender its reply",
                reply.performative
            );
            self.write_log("node", &text);
        }
    }

    /// A failure without the secrets that the program has read: its texts reach senders, traces and dead letters.
    pub(crate) fn masked(&self, mut failure: ProgramFailure) -> ProgramFailure {
        for text in failure.exception.iter_mut().chain([&mut failure.reason]) {
            *text = self.noted.masked(text).into_owned();
        }
        failure
    }
}
