//! The messages of an agent's actor.

use std::fmt;

use caxton_capabilities::ConversationId;

use super::core::Job;

/// A message to an agent's actor.
pub(crate) enum AgentMessage {
    /// A message for the agent.
    Deliver(Box<Job>),
    /// The durable messages up to this sequence may not have reached the mailbox.
    CatchUp(u64),
    /// The retry delay of a parked conversation is over.
    RetryDue(ConversationId),
    /// An awaited answer may be overdue, unless it is among the durable messages up to this sequence.
    ReplyDue(u64),
    /// A timer or a schedule may be due. The durable messages up to this sequence come first.
    TimerDue(u64),
    /// A new version was deployed, or the clock was set.
    Adopt,
    /// The device of a remote agent receives messages again.
    Online,
    /// An agent or entity is idle, or another entity needs its instance.
    Evict,
    /// The node drains.
    Drain,
    /// A sender began to handle a message, which the actor continues before any other.
    Continue,
}

impl AgentMessage {
    /// The sequence up to which the messages that did not reach the mailbox come before this one.
    pub(super) fn missed(&self) -> u64 {
        match self {
            Self::Deliver(job) => match job.sequence {
                Some(sequence) => job.missed.min(sequence.saturating_sub(1)),
                None => job.missed,
            },
            Self::CatchUp(missed) | Self::ReplyDue(missed) | Self::TimerDue(missed) => *missed,
            Self::RetryDue(_)
            | Self::Adopt
            | Self::Online
            | Self::Evict
            | Self::Drain
            | Self::Continue => 0,
        }
    }
}

impl fmt::Debug for AgentMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Deliver(_) => "Deliver",
            Self::CatchUp(_) => "CatchUp",
            Self::RetryDue(_) => "RetryDue",
            Self::ReplyDue(_) => "ReplyDue",
            Self::TimerDue(_) => "TimerDue",
            Self::Adopt => "Adopt",
            Self::Online => "Online",
            Self::Evict => "Evict",
            Self::Drain => "Drain",
            Self::Continue => "Continue",
        })
    }
}
