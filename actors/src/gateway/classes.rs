//! What the classes of agents mean for calls and traces. Authorization decides where a message may go.

use caxton_capabilities::{Address, Classification, Principal};

use super::{core::NoRoute, handle::Gateway};
use crate::{
    envelope::{Envelope, Step},
    ports::ProgramFailure,
};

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

    /// The reason of an agent's fault, as `reader` may have it. The program chooses that text, and the node's answers and dead letters
    /// have neither a class nor a tenant's key. The reason of a fault of the node has nothing of the program, and is in no log.
    pub(crate) fn disclosed_reason(
        &self,
        agent: &Address,
        reader: &Principal,
        fault: &ProgramFailure,
    ) -> String {
        let trust = self.0.parts.trust.now();
        let access = trust.snapshot();
        let is_lower = (reader.as_agent()).is_some_and(|reader| !access.may_flow(agent, reader));
        let is_classified = is_lower || access.holds(agent) == Classification::Restricted;
        if is_classified && !fault.is_of_node() {
            return "classified: the agent's log has the reason".to_owned();
        }
        fault.reason.clone()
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
            Step::Failed { kind, .. } if *kind == ProgramFailure::UNAVAILABLE => {}
            // The program chooses its errors, and the paths of its requests.
            Step::Failed { reason, .. } | Step::DeadLettered { reason }
                if is_restricted(&envelope.receiver) =>
            {
                "restricted: the agent's log has the reason".clone_into(reason);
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
