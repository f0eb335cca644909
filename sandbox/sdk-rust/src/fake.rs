//! A fake node to test agents with plain `cargo test`.
//!
//! It keeps keys in memory, collects sent messages and undoes a failed reaction, as a node does. It checks a node's
//! default limits and, after [`Node::declare`], interaction protocols, but no rights to send.
//! HTTP servers, models, tools and secrets exist only as a test registers them; all others are denied.
//! With the feature `authority` it records how an agent uses its authority, and a test can deny such calls.
//! With the feature `calls` a test scripts the replies of other agents and moves the clock of timers.
//! With the feature `tasks` it scripts promises and cancellations.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use crate::{Agent, Context, Delivery, Error, Message, Outgoing, Performative, labels, react};

#[cfg(feature = "authority")]
mod authority;
#[cfg(feature = "calls")]
mod calls;
mod clock;
#[cfg(feature = "databases")]
mod databases;
mod entities;
mod external;
mod http;
mod imports;
mod limits;
mod migration;
mod models;
mod protocol;
mod secrets;
#[cfg(feature = "tasks")]
mod tasks;
#[cfg(feature = "calls")]
mod timers;
mod tools;
#[cfg(feature = "calls")]
mod topics;
#[cfg(feature = "authority")]
pub use authority::Deed;
use protocol::{PROTOCOLS, Said};

/// The fake node of one agent, with its keys, its log and the services of other agents.
#[derive(Debug, Clone, Default)]
pub struct Node {
    state: Rc<RefCell<State>>,
}

type Keys = BTreeMap<String, Vec<u8>>;

#[derive(Debug, Default)]
struct State {
    keys: Keys,
    entities: entities::Entities,
    services: BTreeMap<String, Vec<String>>,
    /// The messages of the running reaction so far, or those of the last one.
    sent: Vec<Outgoing>,
    log: Vec<String>,
    ids: u64,
    clock: clock::Clock,
    /// The message of the last reaction, if it is durable and the reaction failed.
    failed: Option<Message>,
    /// Whether the running reaction is a step of a migration.
    is_migrating: bool,
    limits: limits::Limits,
    conversations: protocol::Conversations,
    outside: external::Outside,
    #[cfg(feature = "wasi")]
    system: System,
    #[cfg(feature = "authority")]
    authority: authority::Authority,
    #[cfg(feature = "calls")]
    calls: calls::Calls,
    #[cfg(feature = "tasks")]
    tasks: tasks::Tasks,
    #[cfg(feature = "calls")]
    timers: timers::Timers,
    #[cfg(feature = "calls")]
    topics: topics::Topics,
    #[cfg(feature = "calls")]
    entity_topics: BTreeMap<String, topics::Topics>,
}

/// What the feature `wasi` offers to an agent.
#[cfg(feature = "wasi")]
#[derive(Debug, Default)]
struct System {
    environment: BTreeMap<String, String>,
    random: u64,
}

#[cfg(feature = "wasi")]
impl System {
    /// Not secure, but the same in each run of a test (`SplitMix64`).
    fn next_random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

impl Node {
    /// Sets the agents that `find(service)` returns.
    pub fn offer(&self, service: &str, agents: &[&str]) {
        let state = &mut *self.state.borrow_mut();
        agents.iter().for_each(|agent| state.limits.offered(agent));
        let agents = agents.iter().map(ToString::to_string).collect();
        state.services.insert(service.to_owned(), agents);
    }

    /// Enforces a protocol, as `caxton agent deploy --protocol` does: `request`, `query` or `contract-net`.
    ///
    /// # Panics
    /// For any other name.
    pub fn declare(&self, protocol: &str) {
        let known = PROTOCOLS.into_iter().find(|known| *known == protocol);
        let known = known.expect("the protocols are request, query and contract-net");
        self.state.borrow_mut().conversations.declared.push(known);
    }

    /// The default is `true`, as on a node. Without a journal no message is a run, and the fake has lower limits. It
    /// stores no results of HTTP requests, models and tools.
    pub fn set_journal(&self, has_journal: bool) {
        self.state.borrow_mut().limits.has_journal = has_journal;
    }

    /// Sets an environment variable of the agent.
    #[cfg(feature = "wasi")]
    pub fn set_env(&self, name: &str, value: &str) {
        let environment = &mut self.state.borrow_mut().system.environment;
        environment.insert(name.to_owned(), value.to_owned());
    }

    /// Stops the agent's clock at this time, in milliseconds since the Unix epoch.
    pub fn set_now(&self, ms: u64) {
        self.state.borrow_mut().clock.now_ms = ms;
    }

    /// Writes a key outside any reaction, as an earlier version of the agent left it.
    pub fn set_value(&self, key: &str, value: impl Into<Vec<u8>>) {
        let keys = &mut self.state.borrow_mut().keys;
        keys.insert(key.to_owned(), value.into());
    }

    /// The message of a schedule of the deployment, for the time of the clock.
    #[must_use]
    pub fn schedule(&self, name: &str) -> Message {
        let time = self.state.borrow().clock.rfc_3339();
        let id = self.state.borrow_mut().new_id();
        Message {
            sender: "node".to_owned(),
            conversation_id: crate::sub_conversation(&id, name),
            reply_with: Some([labels::SCHEDULE, name].concat()),
            ..message(&id, Performative::Inform, time)
        }
    }

    /// A subscriber's copy of a publication of `acme/tester`.
    ///
    /// # Panics
    /// If the topic's name is malformed.
    #[must_use]
    pub fn publication(&self, topic: &str, content: impl Into<Vec<u8>>) -> Message {
        limits::check_topic(topic).expect("a publication needs a topic");
        let id = self.state.borrow_mut().new_id();
        Message {
            reply_with: Some([labels::TOPIC, topic].concat()),
            ..message(&id, Performative::Inform, content)
        }
    }

    /// Runs one reaction and returns all sent messages. If the reaction fails, its writes, timers and subscriptions
    /// are undone and the conversation with the sender ends.
    ///
    /// With the receiver `acme/agent/ID` the reaction has the keys, timers, subscriptions and conversations of that
    /// entity. A node gives each entity its own memory, so pass another `agent` for each.
    ///
    /// A message that violates a declared protocol is not sent: it is missing here, and the log has the reason.
    ///
    /// # Errors
    /// The errors of the agent. [`Error::Invalid`] if the delivered message violates a declared protocol; the agent
    /// does not receive it. [`Error::Quota`] above the limit `host_calls`, even if the agent ignores that error.
    /// For a repeated message, see [`Node::redeliver`].
    pub fn deliver(
        &self,
        agent: &mut impl Agent,
        message: Message,
    ) -> Result<Vec<Outgoing>, Error> {
        let before = self.begin(&message)?;
        let handled = Handled::of(&message);
        let durable = (message.delivery == Delivery::AtLeastOnce).then(|| message.clone());
        let answer = react(agent, message, &mut Context::with(self.clone()));
        let answer = answer.and_then(|more| more.into_iter().try_for_each(|one| self.queue(one)));
        let state = &mut *self.state.borrow_mut();
        let answer = state.limits.check_calls().and(answer);
        #[cfg(feature = "calls")]
        let answer = state.calls.end(answer);
        #[cfg(feature = "tasks")]
        let durable = durable.filter(|_| !state.tasks.is_cancelled());
        #[cfg(feature = "tasks")]
        state.tasks.end();
        state.failed = durable.filter(|_| answer.is_err());
        if let Err(error) = answer {
            state
                .conversations
                .end(&handled.conversation, &handled.sender);
            *state.own_keys() = before;
            #[cfg(feature = "calls")]
            {
                state.timers.roll_back();
                state.own_topics().roll_back();
            }
            state.sent.clear();
            state.entities.roll_back();
            return Err(error);
        }
        state.enforce_protocols(&handled);
        state.leave_entity();
        Ok(state.sent.clone())
    }

    /// Repeats the last reaction, which failed, as a node does for a durable message after a crash, a trap or the replay
    /// of a dead letter. Durable calls get their stored replies, and their requests are not sent again.
    ///
    /// # Errors
    /// See [`Node::deliver`]. [`Error::Failed`] with a text that starts with `diverged` if the agent asks something else
    /// than before, or succeeds with fewer calls.
    ///
    /// # Panics
    /// If the last reaction succeeded or was cancelled, or its message was not [`Delivery::AtLeastOnce`].
    pub fn redeliver(&self, agent: &mut impl Agent) -> Result<Vec<Outgoing>, Error> {
        let failed = self.state.borrow().failed.clone();
        let failed = failed.expect("only a durable message whose reaction failed is repeated");
        self.deliver(agent, failed)
    }

    /// Prepares a reaction. Returns the keys for a rollback.
    fn begin(&self, message: &Message) -> Result<Keys, Error> {
        let state = &mut *self.state.borrow_mut();
        state.sent.clear();
        state.outside.begin();
        #[cfg(feature = "authority")]
        state.authority.begin();
        message.entity().map_or(Ok(()), entities::check_id)?;
        state.conversations.entity = message.entity().map(str::to_owned);
        let received = Said {
            conversation: &message.conversation_id,
            peer: &message.sender,
            protocol: message.protocol.as_deref(),
            performative: message.performative,
            by_agent: false,
            is_apart: false,
        };
        if message.topic().is_none() && !is_part(message.performative, &message.reply_with) {
            let recorded = state.conversations.record(received);
            recorded.map_err(Error::Invalid)?;
        }
        state.limits.received(message);
        state.entities.begin(message.entity());
        #[cfg(feature = "calls")]
        {
            state.calls.begin(message);
            #[cfg(feature = "tasks")]
            state.begin_tasks(message);
            state.timers.begin(message);
            state.own_topics().begin();
        }
        Ok(state.own_keys().clone())
    }

    /// Counts a call that cannot return an error. Above the limit, the reaction fails when it returns.
    fn count_call(&self) {
        self.state.borrow_mut().limits.count_call();
    }

    /// Counts a call, and refuses it above the limit.
    fn admit_call(&self) -> Result<(), Error> {
        self.count_call();
        self.state.borrow().limits.check_calls()
    }

    /// The same for a call that changes something else than keys.
    fn admit_effect(&self) -> Result<(), Error> {
        self.admit_call()?;
        self.state.borrow().check_not_migrating()
    }

    /// The same for a blocking call, which fails if the agent has not yet received a cancellation that is due.
    fn admit_wait(&self) -> Result<(), Error> {
        self.admit_effect()?;
        #[cfg(feature = "tasks")]
        self.state.borrow_mut().receive_cancellation()?;
        Ok(())
    }

    /// Checks a message and adds it to those of the reaction.
    fn queue(&self, message: Outgoing) -> Result<(), Error> {
        if entities::is_deletion(&message) {
            self.state.borrow().check_deletion()?;
        } else {
            #[cfg(feature = "authority")]
            self.record_deed(Deed::Send(message.receiver.clone()))?;
        }
        let state = &mut *self.state.borrow_mut();
        if message.receiver != "node" {
            state.check_not_migrating()?;
        }
        state.limits.send(&message)?;
        state.sent.push(message);
        Ok(())
    }

    /// The messages of the last reaction; none if it failed.
    #[must_use]
    pub fn sent(&self) -> Vec<Outgoing> {
        self.state.borrow().sent.clone()
    }

    /// Those of [`Node::sent`] whose receiver is `topic:NAME`.
    #[must_use]
    pub fn published(&self) -> Vec<Outgoing> {
        self.sent().into_iter().filter(is_publication).collect()
    }

    /// The value of a key.
    #[must_use]
    pub fn value(&self, key: &str) -> Option<Vec<u8>> {
        self.state.borrow().keys.get(key).cloned()
    }

    /// The existing keys.
    #[must_use]
    pub fn keys(&self) -> Vec<String> {
        self.state.borrow().keys.keys().cloned().collect()
    }

    /// All logged lines.
    #[must_use]
    pub fn log(&self) -> Vec<String> {
        self.state.borrow().log.clone()
    }
}

/// The message being handled, as far as the protocols of its answers depend on it.
struct Handled {
    conversation: String,
    sender: String,
    protocol: Option<String>,
    /// The agent's own tenant, with the slash.
    home: String,
}

impl Handled {
    fn of(message: &Message) -> Self {
        let tenant = message.receiver.split('/').next().unwrap_or_default();
        Self {
            conversation: message.conversation_id.clone(),
            sender: message.sender.clone(),
            protocol: message.protocol.clone(),
            home: format!("{tenant}/"),
        }
    }
}

fn is_publication(message: &Outgoing) -> bool {
    message.receiver.starts_with(labels::TOPIC_RECEIVER)
}

fn is_part(performative: Performative, reply_with: &Option<String>) -> bool {
    performative == Performative::Agree && reply_with.as_deref() == Some(labels::PART)
}

impl State {
    fn new_id(&mut self) -> String {
        self.ids += 1;
        format!("msg_sent{}", self.ids)
    }

    fn check_not_migrating(&self) -> Result<(), Error> {
        if self.is_migrating {
            return Err(Error::Denied("a migration may change only keys".to_owned()));
        }
        Ok(())
    }

    /// Removes the messages that violate a protocol, and logs the reasons.
    fn enforce_protocols(&mut self, handled: &Handled) {
        let (conversations, log) = (&mut self.conversations, &mut self.log);
        self.sent.retain(|sent| {
            if is_publication(sent) || is_part(sent.performative, &sent.reply_with) {
                return true;
            }
            let to = &sent.receiver;
            let is_full = to.contains(['/', ':']) || to == "node";
            let home = if is_full { "" } else { &*handled.home };
            let peer = format!("{home}{to}");
            let conversation = sent.conversation_id.as_ref();
            let conversation = conversation.unwrap_or(&handled.conversation);
            let is_same = *conversation == handled.conversation;
            let protocol = match sent.protocol.as_deref() {
                Some("none") => None,
                // Only an answer inherits the protocol.
                None if is_same && peer == handled.sender => handled.protocol.as_deref(),
                named => named,
            };
            let said = Said {
                conversation,
                peer: &peer,
                protocol,
                performative: sent.performative,
                by_agent: true,
                is_apart: !is_same || sent.protocol.as_deref() == Some("none"),
            };
            let recorded = conversations.record(said);
            if let Err(why) = &recorded {
                let act = protocol::name(sent.performative);
                log.push(format!(
                    "Node: {act} to {peer} was refused: illegal-act: {why}"
                ));
            }
            recorded.is_ok()
        });
    }
}

/// A message as a node delivers it, from `acme/tester` to `acme/agent`. It is durable, unless it is a `query`.
#[must_use]
pub fn message(id: &str, performative: Performative, content: impl Into<Vec<u8>>) -> Message {
    Message {
        id: id.to_owned(),
        performative,
        sender: "acme/tester".to_owned(),
        receiver: "acme/agent".to_owned(),
        conversation_id: "cnv_1".to_owned(),
        protocol: None,
        reply_with: None,
        in_reply_to: None,
        reply_by: None,
        content_type: "text/plain".to_owned(),
        content: content.into(),
        delivery: match performative {
            Performative::Query => Delivery::AtMostOnce,
            _ => Delivery::AtLeastOnce,
        },
    }
}

#[cfg(test)]
mod tests;
