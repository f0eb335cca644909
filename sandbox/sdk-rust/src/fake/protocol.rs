//! The interaction protocols of the agent's conversations, enforced as a node does it for an agent that declares them.
//!
//! Sources: FIPA SC00026H (request), SC00027H (query), SC00029H (contract net). `agree` may be omitted, and
//! `not-understood` ends a conversation in any state.

use std::collections::BTreeMap;

use crate::Performative as Act;

/// The names of the protocols.
pub(super) const PROTOCOLS: [&str; 3] = ["request", "query", "contract-net"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Start,
    Asked,
    Called,
    Proposed,
    Agreed,
    Cancelling,
}

#[derive(Debug, Clone, Copy)]
struct Open {
    protocol: &'static str,
    state: State,
    /// Whether the agent started the conversation.
    is_initiator: bool,
}

/// One message of a conversation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Said<'a> {
    pub(super) conversation: &'a str,
    /// The other party.
    pub(super) peer: &'a str,
    pub(super) protocol: Option<&'a str>,
    pub(super) performative: Act,
    /// Whether the agent sends the message and does not receive it.
    pub(super) by_agent: bool,
    /// Whether the message is apart from the exchange being handled. Then it may have any performative, unless it names
    /// a protocol or a conversation is open.
    pub(super) is_apart: bool,
}

/// The declared protocols and the open conversations, by entity, id and peer.
#[derive(Debug, Default)]
pub(super) struct Conversations {
    pub(super) declared: Vec<&'static str>,
    /// The entity of the running reaction.
    pub(super) entity: Option<String>,
    open: BTreeMap<(Option<String>, String, String), Open>,
}

impl Conversations {
    /// Records a message. The error is the reason why it is illegal; then nothing has changed.
    pub(super) fn record(&mut self, said: Said<'_>) -> Result<(), String> {
        if said.peer == "node" {
            return Ok(());
        }
        let key = (
            self.entity.clone(),
            said.conversation.to_owned(),
            said.peer.to_owned(),
        );
        let known = self.open.get(&key).copied();
        let first = || {
            Some(Open {
                protocol: self.first_protocol(&said)?,
                state: State::Start,
                is_initiator: said.by_agent,
            })
        };
        let Some(now) = known.or_else(first) else {
            return Ok(());
        };
        let by_initiator = now.is_initiator == said.by_agent;
        match next(now.protocol, now.state, by_initiator, said.performative) {
            Some(State::Start) => {
                self.open.remove(&key);
                Ok(())
            }
            Some(state) => {
                self.open.insert(key, Open { state, ..now });
                Ok(())
            }
            None if known.is_none() && said.is_apart && said.protocol.is_none() => Ok(()),
            None => Err(format!(
                "`{}` is illegal in state `{}` of protocol `{}`",
                name(said.performative),
                format!("{:?}", now.state).to_lowercase(),
                now.protocol
            )),
        }
    }

    /// Ends a conversation, as the node's answer for a failed program does.
    pub(super) fn end(&mut self, conversation: &str, peer: &str) {
        self.open.remove(&(
            self.entity.clone(),
            conversation.to_owned(),
            peer.to_owned(),
        ));
    }

    /// Ends all conversations of the entity.
    pub(super) fn end_all(&mut self) {
        self.open.retain(|(entity, ..), _| *entity != self.entity);
    }

    /// The declared protocol that covers the first message of a conversation.
    fn first_protocol(&self, said: &Said<'_>) -> Option<&'static str> {
        let declared = |name: &str| self.declared.iter().copied().find(|known| *known == name);
        if let Some(named) = said.protocol.and_then(declared) {
            return Some(named);
        }
        match said.performative {
            Act::Request => declared("request"),
            Act::Query => declared("query"),
            Act::Cfp | Act::Propose | Act::AcceptProposal | Act::RejectProposal => {
                declared("contract-net")
            }
            Act::Agree | Act::Refuse | Act::Cancel => self.declared.first().copied(),
            Act::Inform | Act::Failure | Act::NotUnderstood | Act::Subscribe => None,
        }
    }
}

/// The state after a message; `None` if the message is illegal.
fn next(protocol: &str, state: State, by_initiator: bool, act: Act) -> Option<State> {
    use State as S;
    match (by_initiator, state, act) {
        (true, S::Start, Act::Request) if protocol == "request" => Some(S::Asked),
        (true, S::Start, Act::Query) if protocol == "query" => Some(S::Asked),
        (true, S::Start, Act::Cfp) if protocol == "contract-net" => Some(S::Called),
        (false, S::Asked, Act::Agree) => Some(S::Agreed),
        (false, S::Asked | S::Called | S::Cancelling, Act::Refuse) => Some(S::Start),
        (false, S::Asked | S::Agreed | S::Cancelling, Act::Inform | Act::Failure) => Some(S::Start),
        (false, S::Called, Act::Propose) => Some(S::Proposed),
        (true, S::Proposed, Act::AcceptProposal) => Some(S::Agreed),
        (true, S::Proposed, Act::RejectProposal) => Some(S::Start),
        (true, S::Asked | S::Called | S::Proposed | S::Agreed, Act::Cancel) => Some(S::Cancelling),
        // Sent before the participant received the `cancel`.
        (false, S::Cancelling, Act::Agree | Act::Propose) => Some(S::Cancelling),
        (_, state, Act::NotUnderstood) if state != S::Start => Some(S::Start),
        _ => None,
    }
}

/// The performative's name in the standard.
pub(super) fn name(act: Act) -> &'static str {
    match act {
        Act::Request => "request",
        Act::Query => "query",
        Act::Inform => "inform",
        Act::Propose => "propose",
        Act::AcceptProposal => "accept-proposal",
        Act::RejectProposal => "reject-proposal",
        Act::Cfp => "cfp",
        Act::Agree => "agree",
        Act::Refuse => "refuse",
        Act::Failure => "failure",
        Act::NotUnderstood => "not-understood",
        Act::Subscribe => "subscribe",
        Act::Cancel => "cancel",
    }
}
