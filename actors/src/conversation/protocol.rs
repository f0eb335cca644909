//! The interaction protocols as state machines: which performative may follow which.
//!
//! Sources: FIPA SC00026H (request), SC00027H (query), SC00029H (contract net). Departures, to keep programs
//! that answer at once simple: `agree` may be omitted before `inform` or `failure`, and
//! `not-understood` ends a conversation in any state.

use crate::envelope::{Performative, Protocol};

/// The role of a party in a conversation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// Started the conversation.
    Initiator,
    /// The other party.
    Participant,
}

impl Role {
    pub(super) const fn other(self) -> Self {
        match self {
            Self::Initiator => Self::Participant,
            Self::Participant => Self::Initiator,
        }
    }

    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Initiator => "initiator",
            Self::Participant => "participant",
        }
    }

    pub(super) fn parse(word: &str) -> Option<Self> {
        [Self::Initiator, Self::Participant]
            .into_iter()
            .find(|role| role.as_str() == word)
    }
}

/// The state of a conversation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum State {
    /// No message yet, or the conversation is over.
    Start,
    /// After `request` or `query`.
    Asked,
    /// After `cfp`.
    Called,
    /// After `propose`.
    Proposed,
    /// After `agree` or `accept-proposal`: a result is due.
    Agreed,
    /// After `cancel`: a final answer is due.
    Cancelling,
}

impl State {
    /// The state's name, as in errors.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Asked => "asked",
            Self::Called => "called",
            Self::Proposed => "proposed",
            Self::Agreed => "agreed",
            Self::Cancelling => "cancelling",
        }
    }

    /// The role that sends the next message.
    pub(super) const fn turn(self) -> Role {
        match self {
            Self::Start | Self::Proposed => Role::Initiator,
            Self::Asked | Self::Called | Self::Agreed | Self::Cancelling => Role::Participant,
        }
    }

    pub(super) fn parse(word: &str) -> Option<Self> {
        [
            Self::Asked,
            Self::Called,
            Self::Proposed,
            Self::Agreed,
            Self::Cancelling,
        ]
        .into_iter()
        .find(|state| state.as_str() == word)
    }
}

/// The state after `act` by `role`; `None` if the act is illegal in `state`.
#[must_use]
pub fn next(protocol: Protocol, state: State, role: Role, act: Performative) -> Option<State> {
    use Performative as P;
    use State as S;
    let contract_net = protocol == Protocol::ContractNet;
    match (role, state, act) {
        (Role::Initiator, S::Start, P::Request) if protocol == Protocol::Request => Some(S::Asked),
        (Role::Initiator, S::Start, P::Query) if protocol == Protocol::Query => Some(S::Asked),
        (Role::Initiator, S::Start, P::Cfp) if contract_net => Some(S::Called),
        (Role::Participant, S::Asked, P::Agree) => Some(S::Agreed),
        (Role::Participant, S::Asked | S::Called, P::Refuse) => Some(S::Start),
        (Role::Participant, S::Asked | S::Agreed | S::Cancelling, P::Inform | P::Failure) => {
            Some(S::Start)
        }
        (Role::Participant, S::Called, P::Propose) => Some(S::Proposed),
        (Role::Initiator, S::Proposed, P::AcceptProposal) => Some(S::Agreed),
        (Role::Initiator, S::Proposed, P::RejectProposal) => Some(S::Start),
        (Role::Initiator, S::Asked | S::Called | S::Proposed | S::Agreed, P::Cancel) => {
            Some(S::Cancelling)
        }
        // Sent before the participant received the `cancel`.
        (Role::Participant, S::Cancelling, P::Agree | P::Propose) => Some(S::Cancelling),
        (Role::Participant, S::Cancelling, P::Refuse) => Some(S::Start),
        (_, S::Asked | S::Called | S::Proposed | S::Agreed | S::Cancelling, P::NotUnderstood) => {
            Some(S::Start)
        }
        _ => None,
    }
}

/// The protocol that `act` starts, if any.
#[must_use]
pub const fn begins(act: Performative) -> Option<Protocol> {
    match act {
        Performative::Request => Some(Protocol::Request),
        Performative::Query => Some(Protocol::Query),
        Performative::Cfp => Some(Protocol::ContractNet),
        _ => None,
    }
}

/// An illegal act. The conversation is unchanged.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("`{act}` is illegal {}", self.cause())]
pub struct Illegal {
    /// The act.
    pub act: Performative,
    /// The protocol.
    pub protocol: Protocol,
    /// The state of the conversation.
    pub state: State,
    /// Why it is illegal.
    pub cause: Cause,
}

/// Why an act is illegal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// The protocol does not allow it in this state.
    State,
    /// It answers a message whose deadline has ended the conversation.
    Late,
    /// It has a deadline, and its sender already waits for so many.
    Deadlines(usize),
}

impl Illegal {
    fn cause(&self) -> String {
        let (state, protocol) = (self.state.as_str(), self.protocol);
        match self.cause {
            Cause::State => format!("in state `{state}` of protocol `{protocol}`"),
            Cause::Late => "after the reply-by of the message that it answers".to_owned(),
            Cause::Deadlines(open) => format!(
                "while its sender waits for {open} other answers with a reply-by (64 times messages.conversation_max)"
            ),
        }
    }
}
