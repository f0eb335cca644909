//! What leaves the node after the commit of a reaction: its messages, and the answers to those that were refused.

use std::{
    sync::{Arc, atomic::Ordering},
    time::SystemTime,
};

use super::{core::Job, run_end::EndedRun};
use crate::{
    envelope::{Envelope, Performative, Step},
    gateway::{AgentPort, FinalAnswer, Gateway, Prepared, Refusal},
    ports::{Acceptance, LedgerError, RefusedMessage, Usage},
};

/// A reaction that has ended.
pub(super) struct Reacted {
    pub(super) job: Job,
    pub(super) usage: Usage,
    /// Its messages, in their order.
    pub(super) prepared: Vec<Prepared>,
    /// The messages that the node has refused.
    pub(super) unsent: Vec<RefusedMessage>,
    /// Its answers to those, and to the message of a run that has timed out.
    pub(super) answers: Vec<FinalAnswer>,
    pub(super) run: Option<Box<EndedRun>>,
}

pub(super) fn refused_message(envelope: Arc<Envelope>, refusal: &Refusal) -> RefusedMessage {
    RefusedMessage {
        envelope,
        kind: refusal.kind(),
        reason: refusal.to_string(),
    }
}

impl Reacted {
    /// Itself and its messages.
    pub(super) fn size(&self) -> usize {
        1 + self.prepared.len()
    }

    /// Whether the next reaction may begin before this one is released. A durable message of that one could overtake a message
    /// that is not durable: receivers and outboxes read the ledger.
    pub(super) fn may_overlap(&self) -> bool {
        let keeps_order = |ready: &Prepared| {
            ready.durable_for().is_some() || ready.envelope.receiver.as_agent().is_none()
        };
        self.unsent.is_empty() && self.answers.is_empty() && self.prepared.iter().all(keeps_order)
    }

    /// Sends its messages. `acceptances` begins with those of the durable ones.
    pub(super) fn release(
        self,
        gateway: &Gateway,
        port: &AgentPort,
        acceptances: Vec<Acceptance>,
        now: SystemTime,
    ) {
        let Self {
            job,
            usage,
            prepared,
            mut unsent,
            answers,
            run,
        } = self;
        if let Some(run) = run {
            run.report(gateway);
        }
        let handled = Step::Handled {
            cpu: usage.cpu,
            wall: usage.wall,
            host_calls: usage.host_calls,
            memory: usage.memory_peak,
        };
        gateway.record_at(now, &job.envelope, handled);
        port.status.handled.fetch_add(1, Ordering::Relaxed);
        port.count_for_entity(|counters| &counters.handled, 1);
        port.status.recent.add(now, job.since.elapsed());
        let cause = job.envelope.id;
        drop(job); // Frees its capacity before the messages it caused are delivered.
        let mut acceptances = acceptances.into_iter();
        let mut refused = Vec::new();
        for ready in prepared {
            let acceptance = ready.durable_for().and_then(|_| acceptances.next());
            let envelope = Arc::clone(&ready.envelope);
            if let Err(refusal) = gateway.dispatch(ready, acceptance, now) {
                refused.push(refused_message(envelope, &refusal));
            }
        }
        for message in &unsent {
            gateway.record_unsent(message, cause);
        }
        for answer in &answers {
            gateway.deliver_final(answer);
        }
        for message in &refused {
            let (kind, reason) = (message.kind, &message.reason);
            gateway.answer_for(&message.envelope, Performative::Refuse, kind, reason);
        }
        unsent.append(&mut refused);
        // A publication is only for those who are there to receive it.
        unsent.retain(|one| {
            one.envelope.topic().is_none() || !["stopped", "unknown-receiver"].contains(&one.kind)
        });
        report_refused(gateway, port, &unsent);
    }
}

/// Counts refused messages of a reaction as failures of its agent, and reports them to its author. A program may ignore the
/// answers, and messages such as `failure` get none.
fn report_refused(gateway: &Gateway, port: &AgentPort, messages: &[RefusedMessage]) {
    let Some(last) = messages.last() else {
        return;
    };
    let count = u64::try_from(messages.len()).unwrap_or(u64::MAX);
    port.status.failed.fetch_add(count, Ordering::Relaxed);
    let (receiver, kind, reason) = (&last.envelope.receiver, last.kind, &last.reason);
    port.status
        .set_error(&format!("{kind}: message to {receiver} refused: {reason}"));
    gateway.parts().refusals.refused(port.agent_id(), messages);
}

/// Reports a reaction that the ledger has not committed, and that therefore has no effect. The next incarnation retries a durable
/// message; the sender of any other gets an answer now.
pub(super) fn not_durable(gateway: &Gateway, port: &AgentPort, job: &Job, error: &LedgerError) {
    let reason = error.to_string();
    port.status.set_error(&reason);
    if job.sequence.is_none() {
        let step = Step::Failed {
            kind: "not-durable",
            reason: reason.clone(),
            retry: false,
        };
        gateway.record(&job.envelope, step);
        gateway.answer_for(&job.envelope, Performative::Failure, "not-durable", &reason);
    }
}
