//! Answers a `query` that is not durable while a run is under way, in a second instance that reads the committed keys.
//!
//! Decision: no setting declares queries read-only. A reaction that tries more than to reply is discarded, and its message is
//! treated like any other. The price: such a query starts an instance in vain.

use std::sync::Arc;

use tokio::{sync::Mutex, time::Instant};

use super::{attempt::start_order, core::Job, message::AgentMessage, release::Reacted};
use crate::{
    entities::InstancePool,
    envelope::{Delivery, Envelope, Performative, Step},
    gateway::{AgentPort, Gateway, Prepared},
    ports::{Delivered, Progress, Reaction, StartOrder, Version},
    supervision::MailboxSlot,
};

const READ_ONLY: &str = "meanwhile a query can only read keys and reply";

/// The queries beside one attempt.
#[derive(Debug)]
pub(crate) struct Queries {
    version: Arc<Version>,
    /// One at a time.
    turn: Mutex<()>,
}

/// Lets queries pass the mailbox until it is dropped.
pub(super) struct OpenQueries<'a>(&'a AgentPort);

impl Drop for OpenQueries<'_> {
    fn drop(&mut self) {
        self.0.queries.store(None);
    }
}

impl Queries {
    pub(super) fn open<'a>(port: &'a AgentPort, version: &Arc<Version>) -> OpenQueries<'a> {
        port.queries.store(Some(Arc::new(Self {
            version: Arc::clone(version),
            turn: Mutex::default(),
        })));
        OpenQueries(port)
    }

    pub(crate) async fn answer_or_queue(
        self: Arc<Self>,
        gateway: Gateway,
        port: Arc<AgentPort>,
        job: Job,
        place: MailboxSlot<AgentMessage>,
    ) {
        let _turn = self.turn.lock().await;
        let is_under_way = || {
            port.queries
                .load()
                .as_ref()
                .is_some_and(|open| Arc::ptr_eq(open, &self))
        };
        let Some((job, _)) = answer(&gateway, &port, &self.version, job, is_under_way).await else {
            return;
        };
        let query = Arc::clone(&job.envelope);
        if place.send(AgentMessage::Deliver(Box::new(job))).is_err() {
            gateway.answer_for(
                &query,
                Performative::Refuse,
                "stopped",
                "the agent was stopped before it handled the message",
            );
        }
    }
}

/// Returns the query with a reason if it was not answered. Its keys are consistent only while the run `is_under_way`.
pub(super) async fn answer(
    gateway: &Gateway,
    port: &AgentPort,
    version: &Arc<Version>,
    job: Job,
    is_under_way: impl Fn() -> bool,
) -> Option<(Job, String)> {
    let may_answer = || {
        let is_stopped = gateway
            .parts()
            .trust
            .now()
            .snapshot()
            .stops(&port.address, version.number)
            .is_some();
        let is_permitted =
            || job.epoch == gateway.epoch() || gateway.still_permits(&job.envelope).is_ok();
        is_under_way() && !is_stopped && port.home.ledger().is_leased() && is_permitted()
    };
    let delivered = if may_answer() {
        react(gateway, port, version, &job).await
    } else {
        None
    };
    let Some(Delivered { result, usage, .. }) = delivered.filter(|_| may_answer()) else {
        return Some((job, format!("{READ_ONLY}, and only if the agent may run")));
    };
    match result {
        Ok(reaction) => {
            let Some(prepared) = replies(gateway, port, &job.envelope, reaction) else {
                return Some((job, READ_ONLY.to_owned()));
            };
            let reacted = Reacted {
                job,
                usage,
                prepared,
                unsent: Vec::new(),
                answers: Vec::new(),
                run: None,
            };
            reacted.release(gateway, port, Vec::new(), gateway.now());
        }
        Err(fault) if fault.is_of_node() => return Some((job, fault.reason)),
        Err(fault) => {
            let act = if fault.own == Some(true) {
                Performative::NotUnderstood
            } else {
                Performative::Failure
            };
            let reason = fault.own.map_or_else(
                || gateway.reason_for_sender(port, &job.envelope.sender, &fault),
                |_| gateway.disclosed_reason(&port.address, &job.envelope.sender, &fault),
            );
            gateway.record(
                &job.envelope,
                Step::Failed {
                    kind: fault.kind,
                    reason: fault.reason,
                    retry: false,
                },
            );
            gateway.answer_for(&job.envelope, act, fault.kind, &reason);
        }
    }
    None
}

/// Runs the program within the quotas of its tenant. `None` if it cannot run now, or makes a call.
async fn react(
    gateway: &Gateway,
    port: &AgentPort,
    version: &Arc<Version>,
    job: &Job,
) -> Option<Delivered> {
    let (programs, quota) = (
        gateway.runs().programs()?,
        gateway
            .parts()
            .trust
            .now()
            .snapshot()
            .quota(&port.address.tenant),
    );
    let weight = quota.memory_bytes.map_or(1, |quota| {
        port.budget
            .entities
            .weight(programs.memory_limit(version), quota)
    });
    let _permit = InstancePool::permit_for_query(port, weight).await;
    if quota.cpu_ms_per_s.is_some() && port.budget.cpu.wait(Instant::now()).is_some() {
        return None;
    }
    let instance = programs
        .start(StartOrder {
            copy: Some(Arc::default()),
            ..start_order(port, version)
        })
        .await
        .ok()?;
    gateway.record(
        &job.envelope,
        Step::Started {
            waited: job.since.elapsed(),
            version: version.number,
            attempt: 1,
        },
    );
    let Progress::Done(delivered) = instance.deliver(Arc::clone(&job.envelope)).await else {
        return None;
    };
    port.status.add_cpu(delivered.usage.cpu);
    if let Some(ms_per_s) = quota.cpu_ms_per_s {
        port.budget
            .cpu
            .used(delivered.usage.cpu, ms_per_s, Instant::now());
    }
    Some(Delivered {
        instance: None,
        ..delivered
    })
}

/// The messages of a reaction, if it has only replied.
fn replies(
    gateway: &Gateway,
    port: &AgentPort,
    query: &Envelope,
    reaction: Reaction,
) -> Option<Vec<Prepared>> {
    if !reaction.writes.is_empty()
        || !reaction.timers.is_empty()
        || !reaction.subscriptions.is_empty()
    {
        return None;
    }
    let prepare = |reply: crate::new_message::NewMessage| {
        let is_reply =
            reply.receiver == query.sender && reply.delivery != Some(Delivery::AtLeastOnce);
        let prepared = is_reply.then(|| gateway.prepare_sent(port, query, reply, gateway.now()))?;
        prepared
            .ok()
            .filter(|prepared| prepared.durable_for().is_none())
    };
    reaction.sent.into_iter().map(prepare).collect()
}
