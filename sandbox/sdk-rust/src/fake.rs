//! A fake node to test agents with plain `cargo test`.
//!
//! It keeps keys in memory, collects sent messages and undoes a failed reaction, as a node does. It checks a node's
//! default limits and, after [`Node::declare`], interaction protocols, but no rights: an agent may do everything here.
//! With the feature `authority` it records how an agent uses its authority, and a test can deny such calls.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

#[cfg(feature = "authority")]
use crate::Narrowing;
use crate::{Agent, Context, Delivery, Error, Host, Level, Message, Outgoing, Performative, react};

#[cfg(feature = "authority")]
mod authority;
mod limits;
mod protocol;
#[cfg(feature = "authority")]
pub use authority::Deed;
use protocol::{PROTOCOLS, Said};

/// The fake node of one agent, with its keys, its log and the services of other agents.
#[derive(Debug, Clone, Default)]
pub struct Node {
    state: Rc<RefCell<State>>,
}

#[derive(Debug, Default)]
struct State {
    keys: BTreeMap<String, Vec<u8>>,
    services: BTreeMap<String, Vec<String>>,
    /// The messages of the running reaction so far, or those of the last one.
    sent: Vec<Outgoing>,
    log: Vec<String>,
    ids: u64,
    limits: limits::Limits,
    conversations: protocol::Conversations,
    #[cfg(feature = "wasi")]
    system: System,
    #[cfg(feature = "authority")]
    authority: authority::Authority,
}

/// What the feature `wasi` offers to an agent.
#[cfg(feature = "wasi")]
#[derive(Debug, Default)]
struct System {
    environment: BTreeMap<String, String>,
    now: Option<u64>,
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

    /// Sets an environment variable of the agent.
    #[cfg(feature = "wasi")]
    pub fn set_env(&self, name: &str, value: &str) {
        let environment = &mut self.state.borrow_mut().system.environment;
        environment.insert(name.to_owned(), value.to_owned());
    }

    /// Stops the agent's clock at this time, in milliseconds since the Unix epoch.
    #[cfg(feature = "wasi")]
    pub fn set_now(&self, ms: u64) {
        self.state.borrow_mut().system.now = Some(ms);
    }

    /// Runs one reaction and returns all sent messages. If the reaction fails, its writes are undone and the
    /// conversation with the sender ends.
    ///
    /// A message that violates a declared protocol is not sent: it is missing here, and the log has the reason.
    ///
    /// # Errors
    /// The errors of the agent. [`Error::Invalid`] if the delivered message violates a declared protocol; the agent
    /// does not receive it. [`Error::Quota`] above the limit `host_calls`, even if the agent ignores that error.
    pub fn deliver(
        &self,
        agent: &mut impl Agent,
        message: Message,
    ) -> Result<Vec<Outgoing>, Error> {
        let before = self.begin(&message)?;
        let handled = Handled::of(&message);
        let answer = react(agent, message, &mut Context::with(self.clone()));
        let answer = answer.and_then(|more| more.into_iter().try_for_each(|one| self.queue(one)));
        let state = &mut *self.state.borrow_mut();
        if let Err(error) = state.limits.check_calls().and(answer) {
            state
                .conversations
                .end(&handled.conversation, &handled.sender);
            state.keys = before;
            state.sent.clear();
            return Err(error);
        }
        state.enforce_protocols(&handled);
        Ok(state.sent.clone())
    }

    /// Prepares a reaction. Returns the keys for a rollback.
    fn begin(&self, message: &Message) -> Result<BTreeMap<String, Vec<u8>>, Error> {
        let state = &mut *self.state.borrow_mut();
        state.sent.clear();
        #[cfg(feature = "authority")]
        state.authority.begin();
        let received = Said {
            conversation: &message.conversation_id,
            peer: &message.sender,
            protocol: message.protocol.as_deref(),
            performative: message.performative,
            by_agent: false,
            is_apart: false,
        };
        let recorded = state.conversations.record(received);
        recorded.map_err(Error::Invalid)?;
        state.limits.received(message);
        Ok(state.keys.clone())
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

    /// Checks a message and adds it to those of the reaction.
    fn queue(&self, message: Outgoing) -> Result<(), Error> {
        #[cfg(feature = "authority")]
        self.asked(Deed::Send(message.receiver.clone()))?;
        let state = &mut *self.state.borrow_mut();
        state.limits.check(&message, &state.sent)?;
        state.sent.push(message);
        Ok(())
    }

    /// The messages of the last reaction; none if it failed.
    #[must_use]
    pub fn sent(&self) -> Vec<Outgoing> {
        self.state.borrow().sent.clone()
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

impl State {
    /// Removes the messages that violate a protocol, and logs the reasons.
    fn enforce_protocols(&mut self, handled: &Handled) {
        let (conversations, log) = (&mut self.conversations, &mut self.log);
        self.sent.retain(|sent| {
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

impl Host for Node {
    fn send(&self, message: Outgoing) -> Result<String, Error> {
        self.admit_call()?;
        self.queue(message)?;
        let mut state = self.state.borrow_mut();
        state.ids += 1;
        Ok(format!("msg_sent{}", state.ids))
    }
    fn find(&self, service: &str) -> Vec<String> {
        self.count_call();
        self.state
            .borrow()
            .services
            .get(service)
            .cloned()
            .unwrap_or_default()
    }
    fn get(&self, key: &str) -> Result<Option<Vec<u8>>, Error> {
        self.admit_call()?;
        Ok(self.state.borrow().keys.get(key).cloned())
    }
    fn set(&self, key: &str, value: &[u8]) -> Result<(), Error> {
        self.admit_call()?;
        let state = &mut *self.state.borrow_mut();
        state.limits.write(key, value)?;
        state.keys.insert(key.to_owned(), value.to_vec());
        Ok(())
    }
    fn delete(&self, key: &str) -> Result<(), Error> {
        self.admit_call()?;
        let state = &mut *self.state.borrow_mut();
        state.limits.write(key, &[])?;
        state.keys.remove(key);
        Ok(())
    }
    fn list_keys(
        &self,
        prefix: &str,
        start_after: Option<&str>,
        limit: u32,
    ) -> Result<Vec<String>, Error> {
        self.admit_call()?;
        let state = self.state.borrow();
        let matching = state
            .keys
            .keys()
            .filter(|key| key.starts_with(prefix) && start_after.is_none_or(|s| key.as_str() > s));
        Ok(matching.take(limit as usize).cloned().collect())
    }
    fn secret(&self, name: &str) -> Result<Vec<u8>, Error> {
        self.admit_call()?;
        Err(Error::NotFound(format!("no secret `{name}` here")))
    }
    fn call_tool(&self, name: &str, _arguments: &str) -> Result<String, Error> {
        self.admit_call()?;
        Err(Error::NotFound(format!("no tool `{name}` here")))
    }
    fn log(&self, level: Level, text: &str) {
        self.count_call();
        self.state
            .borrow_mut()
            .log
            .push(format!("{level:?}: {text}"));
    }
    #[cfg(feature = "wasi")]
    fn environment(&self) -> Vec<(String, String)> {
        self.count_call();
        let environment = &self.state.borrow().system.environment;
        environment.clone().into_iter().collect()
    }
    #[cfg(feature = "wasi")]
    fn now(&self) -> u64 {
        /// The start of 2026, so that a test gives the same result on each day.
        const START_MS: u64 = 1_767_225_600_000;
        self.count_call();
        self.state.borrow().system.now.unwrap_or(START_MS)
    }
    #[cfg(feature = "wasi")]
    fn random(&self) -> u64 {
        self.count_call();
        self.state.borrow_mut().system.next_random()
    }
    #[cfg(feature = "wasi")]
    fn random_bytes(&self, len: usize) -> Vec<u8> {
        self.count_call();
        let system = &mut self.state.borrow_mut().system;
        let numbers = std::iter::repeat_with(|| system.next_random().to_le_bytes());
        numbers.flatten().take(len).collect()
    }
    #[cfg(feature = "authority")]
    fn narrow(&self, limits: &Narrowing) -> Result<(), Error> {
        self.admit_call()?;
        self.asked(Deed::Narrow(limits.clone()))
    }
    #[cfg(feature = "authority")]
    fn delegate(&self, receiver: &str, limits: &Narrowing) -> Result<(), Error> {
        self.admit_call()?;
        self.asked(Deed::Delegate(receiver.to_owned(), limits.clone()))
    }
    #[cfg(feature = "authority")]
    fn act_for_sender(&self) -> Result<(), Error> {
        self.admit_call()?;
        self.asked(Deed::ActForSender)
    }
}

/// A message as a node delivers it, from `acme/tester` to `acme/agent`.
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
        delivery: Delivery::AtMostOnce,
    }
}

#[cfg(test)]
mod tests;
