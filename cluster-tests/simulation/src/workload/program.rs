//! The program of all agents, in place of the sandbox. It performs the steps of a task, appends the task to its log, and replies with
//! the length of that log.

use std::{sync::Arc, time::Duration};

use caxton_actors::{
    agent::Run,
    envelope::{Envelope, Performative},
    gateway::Gateway,
    labels,
    new_message::NewMessage,
    ports::{
        AgentRecord, Delivered, Digest, Ids as _, Instance, Ledger, LedgerError, PartitionId,
        ProgramFailure, Programs, Progress, Reaction, Rest, StartOrder, Usage, Version,
    },
    timers::{Due, NewTimer},
};
use caxton_capabilities::{AgentId, ConversationId, Principal};
use caxton_environment::Environment;
use caxton_partitions::ports::Runtime;
use caxton_store::Store;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::{
    agents,
    run::Calls,
    task::{self, CONTENT_TYPE, Step, TaskId},
};
use crate::events::{self, Subject};

const LENGTH: &str = "length";
const LOG: &str = "log/";

/// A task in the log of its agent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// From 1.
    pub(crate) position: u64,
    pub(crate) task: TaskId,
    pub(crate) conversation: ConversationId,
    /// The result of each call and request, with its step. `None` for a failure.
    pub(crate) results: Vec<(usize, Option<u64>)>,
    /// The parts that the attempt has streamed.
    pub(crate) parts: Vec<u8>,
    /// The tasks that the attempt has not sent, because its node did not know the vault.
    pub(crate) unsent: Vec<TaskId>,
}

fn decoded<T: for<'a> Deserialize<'a>>(value: &[u8]) -> T {
    postcard::from_bytes(value).expect("only this program writes the state")
}

/// The length that an agent or entity has stored, and its entries.
pub(crate) fn read_log(
    ledger: &dyn Ledger,
    keys: AgentId,
) -> Result<(u64, Vec<Entry>), LedgerError> {
    let mut entries = Vec::new();
    for key in ledger.kv_keys(keys, LOG, None, usize::MAX)? {
        entries.extend(ledger.kv_get(keys, &key)?.as_deref().map(decoded::<Entry>));
    }
    Ok((
        ledger.kv_get(keys, LENGTH)?.as_deref().map_or(0, decoded),
        entries,
    ))
}

/// The programs of a node. They are real files, which partitions distribute; all run the same code.
#[derive(Clone)]
pub(crate) struct Sandbox {
    store: Arc<Store>,
    environment: Arc<Environment>,
}

impl Sandbox {
    pub(crate) const fn new(store: Arc<Store>, environment: Arc<Environment>) -> Self {
        Self { store, environment }
    }

    pub(crate) fn programs(self, gateway: &Gateway) -> Arc<dyn Programs> {
        Arc::new(Host {
            sandbox: self,
            gateway: gateway.clone(),
        })
    }
}

impl Runtime for Sandbox {
    fn is_stored(&self, program: Digest) -> bool {
        self.store.program_bytes(program).is_ok()
    }

    fn prepare<'a>(
        &'a self,
        program: Digest,
        fetch: BoxFuture<'a, Result<Vec<u8>, String>>,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            if !self.is_stored(program) {
                let stored = self.store.put_program(&fetch.await?);
                stored.map_err(|error| error.to_string())?;
            }
            Ok(())
        })
    }

    fn memory_limit(&self, _version: &Version) -> u64 {
        0
    }

    fn has_locked_secrets(&self) -> bool {
        false
    }

    fn may_lack_secret(&self, _agent: &AgentRecord) -> bool {
        false
    }

    fn is_calling(&self, _partition: PartitionId) -> bool {
        false
    }
}

#[derive(Clone)]
struct Host {
    sandbox: Sandbox,
    gateway: Gateway,
}

impl Programs for Host {
    fn start(
        &self,
        order: StartOrder,
    ) -> BoxFuture<'static, Result<Box<dyn Instance>, ProgramFailure>> {
        let host = self.clone();
        Box::pin(async move {
            if !host.sandbox.is_stored(order.version.program) {
                return Err(unavailable("this node lacks the program"));
            }
            Ok(Box::new(Program { host, order }) as Box<dyn Instance>)
        })
    }

    fn memory_limit(&self, version: &Version) -> u64 {
        self.sandbox.memory_limit(version)
    }

    fn journal_limit(&self, _version: &Version) -> usize {
        1 << 20
    }

    fn run_time_limit(&self, _version: &Version) -> Duration {
        Duration::from_hours(24)
    }
}

fn unavailable(reason: impl ToString) -> ProgramFailure {
    ProgramFailure::unavailable(reason.to_string())
}

struct Program {
    host: Host,
    order: StartOrder,
}

impl Instance for Program {
    fn run(&self) -> Option<&Arc<Run>> {
        self.order.run.as_ref()
    }

    fn deliver(self: Box<Self>, handled: Arc<Envelope>) -> BoxFuture<'static, Progress> {
        let id = TaskId::of(&handled);
        let steps = id.map_or_default(|id| task::with(id, |task| task.steps.clone()));
        let is_call = |step: &Step| {
            matches!(
                step,
                Step::Ask(_) | Step::Call | Step::Sleep(_) | Step::Part
            )
        };
        let calls_out = steps.iter().any(is_call);
        let reacting = Box::pin(async move {
            let result = match id {
                Some(id) => self.react(&handled, id, &steps).await,
                // The trial of a new version, or the node's report of a failed message.
                None => Ok(Reaction::default()),
            };
            if let (Some(id), Err(failure)) = (id, &result) {
                let text = format!("the attempt ends: {}: {failure}", failure.kind);
                events::record(Subject::Task(id), text);
            }
            Progress::Done(Delivered {
                instance: result.is_ok().then_some(self as Box<dyn Instance>),
                result,
                usage: Usage::default(),
            })
        });
        if calls_out {
            return Box::pin(async { Progress::CallsOut(Rest(reacting)) });
        }
        reacting
    }
}

/// The message of a task. The gateway enters the sender.
pub(super) fn message(id: TaskId, performative: Performative) -> NewMessage {
    let receiver = Principal::Agent(task::receiver(id));
    NewMessage {
        content_type: CONTENT_TYPE.into(),
        ..NewMessage::new(Principal::Node, receiver, performative, id.content())
    }
}

impl Program {
    fn length(&self) -> Result<u64, ProgramFailure> {
        let (ledger, keys) = (&**self.order.home.ledger(), self.order.keys_id());
        let value = match &self.order.copy {
            Some(copy) => copy.get(ledger, keys, LENGTH),
            None => ledger.kv_get(keys, LENGTH),
        };
        Ok(value.map_err(unavailable)?.as_deref().map_or(0, decoded))
    }

    fn with_id(&self, message: NewMessage) -> NewMessage {
        let new = self.host.sandbox.environment.message();
        NewMessage {
            id: Some(self.run().map_or(new, |run| run.message_id(new))),
            ..message
        }
    }

    async fn react(
        &self,
        handled: &Envelope,
        id: TaskId,
        steps: &[Step],
    ) -> Result<Reaction, ProgramFailure> {
        let (mut reaction, mut length) = (Reaction::default(), self.length()?);
        let own = &self.order.address;
        events::record(
            Subject::Task(id),
            format!(
                "{own} reacts to {:?} from {}, with {length} entries",
                handled.performative, handled.sender
            ),
        );
        if handled.performative != Performative::Query {
            let (mut calls, mut unsent) = (Calls::new(self.run().cloned(), id), Vec::new());
            for (number, step) in steps.iter().enumerate() {
                calls.perform(handled, number, step).await?;
                match step {
                    Step::Send(next) if self.is_not_found(*next) => unsent.push(*next),
                    _ => self.add(id, step, &mut reaction)?,
                }
            }
            length += 1;
            let entry = Entry {
                position: length,
                task: id,
                conversation: handled.conversation,
                results: calls.results,
                parts: calls.parts,
                unsent,
            };
            reaction.writes = [
                (LENGTH.to_owned(), postcard::to_vec(&length).ok()),
                (format!("{LOG}{length:08}"), postcard::to_vec(&entry).ok()),
            ]
            .into();
        }
        if let Performative::Request | Performative::Query = handled.performative {
            let (to, content) = (handled.sender.clone(), length.to_string().into_bytes());
            reaction.sent.push(self.with_id(NewMessage {
                in_reply_to: Some(handled.label()),
                ..NewMessage::new(Principal::Node, to, Performative::Inform, content.into())
            }));
        }
        Ok(reaction)
    }

    /// The host of a real program refuses a message for an unknown agent at once. Only the vault is ever removed.
    fn is_not_found(&self, id: TaskId) -> bool {
        let receiver = task::receiver(id);
        agents::is_vault(&receiver) && !self.host.gateway.exists(&receiver)
    }

    /// Adds the effect of a step that is no call.
    fn add(&self, id: TaskId, step: &Step, reaction: &mut Reaction) -> Result<(), ProgramFailure> {
        match step {
            Step::Send(next) => {
                (reaction.sent).push(self.with_id(message(*next, Performative::Inform)))
            }
            Step::Timer(after_ms, next) => {
                let timer = NewTimer {
                    due: Due::After(*after_ms),
                    content_type: CONTENT_TYPE.into(),
                    content: next.content(),
                };
                reaction
                    .timers
                    .insert(format!("task-{}", next.0), Some(timer));
            }
            Step::Publish(tasks) => self.publish(tasks, reaction)?,
            Step::Trap(times) => {
                let traps = task::with(id, |task| {
                    task.traps += 1;
                    task.traps
                });
                if traps <= *times {
                    return Err(ProgramFailure {
                        lasting: false,
                        ..ProgramFailure::lasting("trap", "unreachable".to_owned())
                    });
                }
            }
            Step::Ask(_) | Step::Call | Step::Sleep(_) | Step::Part => {}
        }
        Ok(())
    }

    /// Sends each subscriber that the node knows its own task, so that the check sees which of them it has missed.
    fn publish(&self, tasks: &[TaskId], reaction: &mut Reaction) -> Result<(), ProgramFailure> {
        let (gateway, topic) = (&self.host.gateway, agents::topic());
        if gateway.may_miss_subscribers() {
            return Err(unavailable("this node may not know all subscribers"));
        }
        let subscribers = gateway.subscribers(&self.order.address.tenant, &topic);
        for id in tasks {
            let publication = NewMessage {
                reply_with: Some(labels::of_topic(&topic)),
                ..message(*id, Performative::Inform)
            };
            let subscriber = task::receiver(*id);
            if subscribers.contains(&subscriber) {
                reaction
                    .sent
                    .push(publication.for_subscriber(&topic, subscriber));
            }
        }
        Ok(())
    }
}
