//! The calls of the agent: replies that a test scripts, and the stored replies of durable messages.
//!
//! No time passes during a call, and protocols do not apply to it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use super::{Node, State};
use crate::{CallError, Delivery, Error, Message, Outgoing, Performative, YEAR_MS, entities};

/// The kinds of refusals and timeouts. A node stores these only with a later durable call, which may depend on them.
const UNANSWERED: [&str; 13] = [
    "denied",
    "not-accepted",
    "unknown-receiver",
    "stopped",
    "busy",
    "too-large",
    "quota",
    "invalid",
    "cycle",
    "too-deep",
    "no-reply",
    "unreachable",
    "reply-refused",
];

#[derive(Debug, Default)]
pub(super) struct Calls {
    /// By receiver, as the test named it. The last match applies.
    responders: Vec<(String, Responder)>,
    asked: Vec<Outgoing>,
    /// The durable calls of each message whose reaction has not succeeded yet, by its id.
    stored: BTreeMap<String, Vec<StoredCall>>,
    reaction: Option<Reaction>,
}

#[derive(Debug)]
struct Reaction {
    handled: Message,
    durable_calls: usize,
    /// How the reaction differs from an earlier one to the same message.
    divergence: Option<String>,
}

#[derive(Debug)]
struct StoredCall {
    request: Message,
    result: Result<Message, CallError>,
}

type Respond = dyn FnMut(&Message) -> Result<Outgoing, CallError>;

#[derive(Clone)]
struct Responder(Rc<RefCell<Respond>>);

impl fmt::Debug for Responder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Responder(..)")
    }
}

impl Node {
    /// Scripts the replies of a receiver, in place of earlier ones. A call of any other agent fails with
    /// `unknown-receiver`. An `agree` is no reply, so the call fails with `no-reply`. An agent covers its entities, and
    /// the latest match applies.
    ///
    /// ```
    /// use caxton_sdk::{CallError, Performative, fake::Node};
    ///
    /// let node = Node::default();
    /// node.on_ask("stock", |request| Ok(request.reply(Performative::Inform, "reserved")));
    /// node.on_ask("payments", |_| Err(CallError::new("stopped", "for maintenance")));
    /// ```
    pub fn on_ask(
        &self,
        receiver: &str,
        responder: impl FnMut(&Message) -> Result<Outgoing, CallError> + 'static,
    ) {
        let responder = Responder(Rc::new(RefCell::new(responder)));
        let calls = &mut self.state.borrow_mut().calls;
        calls.responders.push((receiver.to_owned(), responder));
    }

    /// The requests of all reactions, failed ones included. A request with a stored reply is not sent again.
    #[must_use]
    pub fn asked(&self) -> Vec<Outgoing> {
        self.state.borrow().calls.asked.clone()
    }

    /// Serves a call. Nothing is borrowed while the responder runs, so it may read the node.
    pub(super) fn call(&self, request: Outgoing) -> Result<Message, CallError> {
        #[cfg(feature = "authority")]
        self.record_deed(super::Deed::Send(request.receiver.clone()))
            .map_err(refusal)?;
        let (delivered, responder) = {
            let state = &mut *self.state.borrow_mut();
            let delivered = state.admit_request(&request)?;
            if let Some(result) = state.calls.replay(&delivered) {
                return result;
            }
            state.calls.asked.push(request);
            let responder = state.calls.responder_for(&delivered);
            (delivered, responder)
        };
        let reply = responder.and_then(|responder| responder.0.borrow_mut()(&delivered));
        let state = &mut *self.state.borrow_mut();
        let result = reply.and_then(|reply| state.receive_reply(reply, &delivered));
        state.calls.store(delivered, &result);
        result
    }
}

impl State {
    /// Checks and counts a request. Returns it as its receiver gets it.
    fn admit_request(&mut self, request: &Outgoing) -> Result<Message, CallError> {
        let id = self.new_id();
        let outside = || CallError::new("invalid", "a call needs a reaction");
        let handled = &self.calls.reaction.as_ref().ok_or_else(outside)?.handled;
        if request.receiver == "node" || entities::split(&request.receiver).0.contains(':') {
            let reason = format!("`{}` is not an agent", request.receiver);
            return Err(CallError::new("invalid", &reason));
        }
        self.limits.send(request).map_err(refusal)?;
        let receiver = address(&request.receiver, &handled.receiver);
        if receiver == handled.receiver {
            return Err(CallError::new("cycle", &format!("{receiver} → {receiver}")));
        }
        let has_passed = |ms| ms == 0 || (u128::from(ms) > YEAR_MS && ms <= self.clock.now_ms);
        if request.reply_by.is_some_and(has_passed) {
            return Err(CallError::new("quota", "the `reply-by` has passed"));
        }
        Ok(Message {
            receiver,
            reply_with: Some(id.clone()),
            ..stamp(request.clone(), id, handled)
        })
    }

    fn receive_reply(&mut self, reply: Outgoing, request: &Message) -> Result<Message, CallError> {
        if reply.performative == Performative::Agree {
            let reason = format!("`{}` did not reply", request.receiver);
            return Err(CallError::new("no-reply", &reason));
        }
        let reply = stamp(reply, self.new_id(), request);
        self.limits.record(&reply);
        Ok(reply)
    }
}

impl Calls {
    pub(super) fn begin(&mut self, message: &Message) {
        if let Some(stored) = self.stored.get_mut(&message.id) {
            let answered = stored.iter().rposition(StoredCall::is_answered);
            stored.truncate(answered.map_or(0, |last| last + 1));
        }
        self.reaction = Some(Reaction {
            handled: message.clone(),
            durable_calls: 0,
            divergence: None,
        });
    }

    /// Fails a reaction that diverged, whatever it returned. A successful one drops its stored replies.
    pub(super) fn end(&mut self, answer: Result<(), Error>) -> Result<(), Error> {
        let Some(reaction) = self.reaction.take() else {
            return answer;
        };
        if let Some(divergence) = reaction.divergence {
            return Err(Error::Failed(format!("diverged: {divergence}")));
        }
        answer?;
        if reaction.handled.delivery == Delivery::AtMostOnce {
            return Ok(());
        }
        let made = reaction.durable_calls;
        let stored = self.stored.get(&reaction.handled.id).map_or(0, Vec::len);
        if made < stored {
            let text = format!("diverged: the reaction made {made} of its {stored} stored calls");
            return Err(Error::Failed(text));
        }
        self.stored.remove(&reaction.handled.id);
        Ok(())
    }

    /// The result of a request that must not be sent: it was sent before, or the reaction diverged.
    fn replay(&mut self, request: &Message) -> Option<Result<Message, CallError>> {
        let reaction = self.reaction.as_mut()?;
        if reaction.divergence.is_none() && reaction.stores(request) {
            let stored = self.stored.get(&reaction.handled.id)?;
            let stored = stored.get(reaction.durable_calls)?;
            reaction.durable_calls += 1;
            if is_repetition(request, &stored.request) {
                return Some(stored.result.clone());
            }
            let number = reaction.durable_calls;
            reaction.divergence = Some(format!("call {number} differs from the stored call"));
        }
        let divergence = reaction.divergence.as_ref()?;
        Some(Err(CallError::new("diverged", divergence)))
    }

    fn store(&mut self, request: Message, result: &Result<Message, CallError>) {
        let reaction = self.reaction.as_mut();
        if let Some(reaction) = reaction.filter(|reaction| reaction.stores(&request)) {
            reaction.durable_calls += 1;
            let stored = self.stored.entry(reaction.handled.id.clone()).or_default();
            let result = result.clone();
            stored.push(StoredCall { request, result });
        }
    }

    fn responder_for(&self, request: &Message) -> Result<Responder, CallError> {
        let mut responders = self.responders.iter().rev();
        let covering = [&*request.receiver, entities::split(&request.receiver).0];
        let found =
            responders.find(|(name, _)| covering.contains(&&*address(name, &request.sender)));
        let reason = || format!("unknown agent `{}`", request.receiver);
        found
            .map(|(_, responder)| responder.clone())
            .ok_or_else(|| CallError::new("unknown-receiver", &reason()))
    }
}

impl StoredCall {
    fn is_answered(&self) -> bool {
        !matches!(&self.result, Err(error) if UNANSWERED.contains(&&*error.kind))
    }
}

impl Reaction {
    fn stores(&self, request: &Message) -> bool {
        [self.handled.delivery, request.delivery] == [Delivery::AtLeastOnce; 2]
    }
}

fn is_repetition(request: &Message, stored: &Message) -> bool {
    request.receiver == stored.receiver
        && request.performative == stored.performative
        && request.conversation_id == stored.conversation_id
        && request.content_type == stored.content_type
        && request.content == stored.content
}

/// The full address of a name that the agent `own` uses.
fn address(name: &str, own: &str) -> String {
    match own.split_once('/') {
        Some((tenant, _)) if !name.contains('/') => format!("{tenant}/{name}"),
        _ => name.to_owned(),
    }
}

/// A message of the reaction to `handled`, with the fields that a node fills in.
fn stamp(sent: Outgoing, id: String, handled: &Message) -> Message {
    Message {
        id,
        performative: sent.performative,
        sender: handled.receiver.clone(),
        receiver: sent.receiver,
        conversation_id: sent
            .conversation_id
            .unwrap_or_else(|| handled.conversation_id.clone()),
        protocol: sent.protocol.filter(|name| name != "none"),
        reply_with: sent.reply_with,
        in_reply_to: sent.in_reply_to,
        reply_by: sent.reply_by,
        content_type: sent.content_type,
        content: sent.content,
        delivery: sent.delivery.unwrap_or(handled.delivery),
    }
}

/// The error of a request that the node does not send.
fn refusal(error: Error) -> CallError {
    match error {
        Error::Denied(reason) => CallError::new("denied", &reason),
        Error::NotFound(reason) => CallError::new("unknown-receiver", &reason),
        Error::Quota(reason) => CallError::new("quota", &reason),
        Error::Invalid(reason) | Error::Failed(reason) => CallError::new("invalid", &reason),
    }
}
