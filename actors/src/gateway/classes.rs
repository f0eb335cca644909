//! What the classes of agents mean for calls and traces. Authorization decides where a message may go.

use caxton_capabilities::{Address, Classification, Principal};

use super::{core::NoRoute, handle::Gateway};
use crate::{
    envelope::{Envelope, Step},
    ports::ProgramFailure,
};

const HIDDEN: &str = "classified: the agent's log has the reason";

impl Gateway {
    /// Refuses a call whose reply would be refused, so that it has no effect and its caller does not wait.
    pub(super) fn refuse_call_upward(&self, request: &Envelope) -> Result<(), NoRoute> {
        match (request.callers.last(), request.receiver.as_agent()) {
            (Some(caller), Some(receiver))
                if !self
                    .0
                    .parts
                    .trust
                    .now()
                    .snapshot()
                    .may_flow(receiver, caller) =>
            {
                Err(NoRoute::NotAccepted(
                    "the reply would have a higher class than its caller",
                ))
            }
            _ => Ok(()),
        }
    }

    /// Whether `reader` may have a text that a program has chosen. The node's answers, dead letters and last errors have neither a class
    /// nor a tenant's key.
    pub(crate) fn may_disclose(&self, agent: &Address, reader: &Principal) -> bool {
        let trust = self.0.parts.trust.now();
        let access = trust.snapshot();
        (reader.as_agent()).is_none_or(|reader| access.may_flow(agent, reader))
            && access.holds(agent) != Classification::Restricted
    }

    /// The reason of an agent's fault, as `reader` may have it.
    pub(crate) fn disclosed_reason(
        &self,
        agent: &Address,
        reader: &Principal,
        fault: &ProgramFailure,
    ) -> String {
        if fault.is_of_node() || self.may_disclose(agent, reader) {
            fault.reason.clone()
        } else {
            HIDDEN.to_owned()
        }
    }

    /// Whether the clients that listen to a topic get the publications of an agent. They have no class, and so count as internal.
    pub(super) fn may_reach_clients(&self, publisher: &Address) -> bool {
        let class = self.0.parts.trust.now().snapshot().class(publisher);
        class.is_none_or(|class| class.sends <= Classification::Internal)
    }

    /// The step without what a restricted agent has received or written; `None` if that is all of it.
    pub(super) fn without_restricted(&self, envelope: &Envelope, mut step: Step) -> Option<Step> {
        let is_restricted = |party: &Principal| {
            let agent = party.as_agent();
            agent.is_some_and(|agent| {
                self.0.parts.trust.now().snapshot().holds(agent) == Classification::Restricted
            })
        };
        match &mut step {
            Step::Content { .. }
                if is_restricted(&envelope.sender) || is_restricted(&envelope.receiver) =>
            {
                return None;
            }
            // The program chooses its errors, and the paths of its requests.
            Step::Failed { kind, reason, .. }
                if *kind != ProgramFailure::UNAVAILABLE && is_restricted(&envelope.receiver) =>
            {
                HIDDEN.clone_into(reason);
            }
            Step::External(call) if is_restricted(&envelope.receiver) => {
                if let Some((path, _)) = call.target.match_indices('/').nth(2) {
                    call.target.truncate(path);
                }
            }
            _ => {}
        }
        Some(step)
    }
}
