//! Decides whether the outcome of a test is allowed, from what clients were told and what agents have stored.
//!
//! Each client sends numbered messages in one conversation, one after the other. An agent appends each message to its journal,
//! adds one to its count, replies with that count, and forwards the message to a second agent, which does the same.
//!
//! [`runs`] judges runs, with their cancellations and approvals.
#![forbid(unsafe_code)]

pub mod runs;

use std::collections::{BTreeMap, BTreeSet};

/// A message: its conversation, and its number in that.
pub type Message = (u32, u32);

/// What a client was told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The message is durable.
    Acknowledged,
    /// It is durable, and was handled as the agent's message with this count.
    Replied(u64),
    /// It has no effect.
    Refused,
    /// Nothing, or that it may have an effect.
    Unknown,
}

/// The state of an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Journal {
    /// The handled messages, each with the count that it made.
    pub entries: Vec<(u64, Message)>,
    /// The count.
    pub count: u64,
}

/// Everything about one pair of agents, once the cluster is idle.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The messages that were sent to the first agent.
    pub sent: BTreeMap<Message, Outcome>,
    /// The state of the first agent.
    pub first: Journal,
    /// The state of the second agent.
    pub second: Journal,
}

/// A reason why a history is not allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Violation {
    /// An acknowledged message was not handled.
    Lost(Message),
    /// A message was handled more than once.
    Repeated(Message),
    /// A message was handled that was refused, or never sent.
    Invented(Message),
    /// A message was handled after one that was sent after its acknowledgement.
    Overtaken(Message),
    /// A reply does not match the journal: it came from a state that was never committed.
    FalseReply(Message),
    /// The counts in a journal are not 1, 2, 3 and so on up to the agent's count.
    WrongSum,
    /// A message that the first agent has forwarded did not reach the second.
    NotForwarded(Message),
    /// The second agent has handled this message where the first has another one of its conversation, or none.
    Diverged(Message),
}

impl Journal {
    fn messages(&self) -> impl Iterator<Item = Message> {
        self.entries.iter().map(|(_, message)| *message)
    }

    fn check(&self, violations: &mut Vec<Violation>) -> BTreeSet<Message> {
        if !self
            .entries
            .iter()
            .map(|(count, _)| *count)
            .eq(1..=self.count)
        {
            violations.push(Violation::WrongSum);
        }
        let mut handled = BTreeSet::new();
        violations.extend(
            self.messages()
                .filter(|message| !handled.insert(*message))
                .map(Violation::Repeated),
        );
        handled
    }
}

impl History {
    /// The number of messages that clients can rely on.
    #[must_use]
    pub fn acknowledged(&self) -> usize {
        self.sent
            .keys()
            .filter(|message| self.is_acknowledged(**message))
            .count()
    }

    fn is_acknowledged(&self, message: Message) -> bool {
        matches!(
            self.sent.get(&message),
            Some(Outcome::Acknowledged | Outcome::Replied(_))
        )
    }

    /// All reasons why this history is not allowed.
    #[must_use]
    pub fn violations(&self) -> Vec<Violation> {
        let mut violations = Vec::new();
        let (handled, forwarded) = (
            self.first.check(&mut violations),
            self.second.check(&mut violations),
        );
        let entries: BTreeSet<_> = self.first.entries.iter().copied().collect();
        for (message, outcome) in &self.sent {
            if self.is_acknowledged(*message) && !handled.contains(message) {
                violations.push(Violation::Lost(*message));
            }
            if matches!(outcome, Outcome::Replied(count) if !entries.contains(&(*count, *message)))
            {
                violations.push(Violation::FalseReply(*message));
            }
        }
        let mut highest: BTreeMap<u32, u32> = BTreeMap::new();
        for message in self.first.messages() {
            if matches!(self.sent.get(&message), None | Some(Outcome::Refused)) {
                violations.push(Violation::Invented(message));
            }
            let highest = highest.entry(message.0).or_default();
            if *highest > message.1 && self.is_acknowledged(message) {
                violations.push(Violation::Overtaken(message));
            }
            *highest = message.1.max(*highest);
        }
        violations.extend(
            handled
                .difference(&forwarded)
                .copied()
                .map(Violation::NotForwarded),
        );
        for conversation in handled
            .union(&forwarded)
            .map(|message| message.0)
            .collect::<BTreeSet<_>>()
        {
            let mut first = (self.first.messages())
                .filter(|message| message.0 == conversation && forwarded.contains(message));
            let mut second = (self.second.messages()).filter(|message| message.0 == conversation);
            let other = second.find(|message| first.next() != Some(*message));
            violations.extend(other.map(Violation::Diverged));
        }
        violations
    }
}

#[cfg(test)]
mod tests {
    use super::{Outcome::*, Violation::*, *};

    fn journal(numbers: &[u32]) -> Journal {
        let entries: Vec<_> = (1..)
            .zip(numbers.iter().map(|number| (0, *number)))
            .collect();
        Journal {
            count: entries.len() as u64,
            entries,
        }
    }

    fn check(outcomes: &[Outcome], first: &[u32], second: &[u32], expected: &[Violation]) {
        let sent = (0..)
            .map(|number| (0, number))
            .zip(outcomes.iter().copied())
            .collect();
        assert_eq!(
            History {
                sent,
                first: journal(first),
                second: journal(second)
            }
            .violations(),
            expected
        );
    }

    #[test]
    fn message_with_an_unknown_outcome_may_be_missing_or_late() {
        check(&[Unknown, Replied(1), Refused], &[1], &[1], &[]);
        check(&[Unknown, Replied(1)], &[1, 0], &[1, 0], &[]);
    }

    #[test]
    fn each_violation_is_found() {
        check(&[Acknowledged], &[], &[], &[Lost((0, 0))]);
        check(
            &[Acknowledged],
            &[0, 0],
            &[0, 0],
            &[Repeated((0, 0)), Repeated((0, 0))],
        );
        check(
            &[Refused],
            &[0, 1],
            &[0, 1],
            &[Invented((0, 0)), Invented((0, 1))],
        );
        check(
            &[Acknowledged, Unknown],
            &[1, 0],
            &[1, 0],
            &[Overtaken((0, 0))],
        );
        check(&[Replied(2)], &[0], &[0], &[FalseReply((0, 0))]);
        check(&[Acknowledged], &[0], &[], &[NotForwarded((0, 0))]);
        check(&[Unknown, Unknown], &[0, 1], &[1, 0], &[Diverged((0, 1))]);
        check(&[Unknown], &[], &[0], &[Diverged((0, 0))]);
        let first = Journal {
            count: 1,
            ..Journal::default()
        };
        assert_eq!(
            History {
                first,
                ..History::default()
            }
            .violations(),
            [WrongSum]
        );
    }
}
