//! Answers to calls that arrive while no reaction waits for them, and cancellations. The program never receives one as a message.

use std::sync::Arc;

use caxton_capabilities::Principal;
use ractor::ActorProcessingErr;

use super::{
    actor::AgentState,
    call::{RECEIVER_CANCELLED, failure_in},
    core::Job,
    journal::{self, Entry, Journal, Outcome},
};
use crate::{
    envelope::{Envelope, Performative, Step},
    own_keys::Writes,
    ports::{LedgerError, Mark},
};

impl AgentState {
    /// Keeps a reply for the next attempt of its reaction. If there is none, a durable reply becomes a dead letter: it shows that a
    /// call took effect after its caller had given up.
    pub(super) async fn late_reply(&mut self, job: Job) -> Result<(), ActorProcessingErr> {
        let (port, reply) = (Arc::clone(&self.arguments.port), &job.envelope);
        if let Some(sequence) = job.sequence {
            let next = port
                .home
                .ledger()
                .pending(port.id, sequence.saturating_sub(1), 1)?;
            if next.iter().all(|pending| pending.sequence != sequence) {
                return Ok(()); // A reaction has taken it from the ledger.
            }
        }
        if reply.cancelled_run().is_some() {
            self.arguments.gateway.cancel_for_caller(reply).await?;
            self.arguments.gateway.record(reply, Step::Answered);
            return self.end(&job, Mark::Done(reply.id), None).await;
        }
        if reply.performative == Performative::Agree {
            return self
                .skip(job, "answered", "a call waits only for the last reply")
                .await;
        }
        if self.version.is_remote() {
            // Its calls are not durable, and a stored reply stays pending when a call takes it.
            if self.arguments.gateway.still_permits(reply).is_ok() {
                port.awaiting.offer_beside(reply);
            }
            return self.end(&job, Mark::Done(reply.id), None).await;
        }
        if let Some(entry) = self.entry_with(reply)? {
            let mark = job.sequence.map_or(Mark::None, |_| Mark::Done(reply.id));
            match self.write(port.settlement(mark, entry)).await {
                Ok(_) => {
                    self.arguments.gateway.record(reply, Step::Answered);
                    return Ok(());
                }
                Err(LedgerError::Quota { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let (kind, reason) = (
            "too-late",
            "no call waits for this reply: it is late, or its sender was not the one asked",
        );
        if reply.sender == Principal::Node
            && [kind, RECEIVER_CANCELLED].contains(&&*failure_in(reply).kind)
        {
            let reason = "the call has ended, and its request has expired or was cancelled";
            return self.skip(job, "answered", reason).await;
        }
        let step = Step::Refused {
            kind,
            reason: reason.to_owned(),
        };
        self.arguments.gateway.record(reply, step);
        let letter = self.dead_letter(&job, kind, reason);
        self.end(&job, Mark::Dead(letter), None).await
    }

    /// The entry of the journal with this reply, if one still needs it.
    fn entry_with(&self, reply: &Arc<Envelope>) -> Result<Option<Writes>, LedgerError> {
        let journal = Journal(self.arguments.port.own_keys());
        let call = reply.answered_call().unwrap_or_default();
        let Some(Entry { request, outcome }) = journal.entry(call)? else {
            return Ok(None);
        };
        let is_of_receiver = reply.sender == request.receiver;
        let is_needed = match outcome {
            Outcome::Sent => is_of_receiver || reply.sender == Principal::Node,
            // The request has failed, and an operator has replayed it.
            Outcome::Replied(first) => {
                is_of_receiver && first.sender == Principal::Node && journal.is_last(call)?
            }
            Outcome::Failed(_) => false,
        };
        let outcome = Outcome::Replied(Arc::clone(reply));
        let is_kept = is_needed && self.arguments.gateway.still_permits(reply).is_ok();
        Ok(is_kept.then(|| [journal::write(call, &Entry { request, outcome })].into()))
    }
}
