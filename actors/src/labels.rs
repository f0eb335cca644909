//! The labels (`reply-with`, `in-reply-to`) that begin with `caxton:`. They mark calls, timers, publications and parts of replies,
//! so that all of these are ordinary messages for programs, stores and other nodes.
//!
//! SECURITY: any sender can write such a label, so none grants anything. A timer is recognized by its sender `node`, and the reply
//! to a call is never passed to a program that does not wait for it.

use std::sync::Arc;

use caxton_capabilities::{Address, ConversationId, MessageId, Principal, Topic};
use uuid::Builder;

use crate::envelope::{Envelope, Performative};

const CALL: &str = "caxton:ask:";
const CANCEL: &str = "caxton:cancel:";
const TIMER: &str = "caxton:timer:";
const SCHEDULE: &str = "caxton:schedule:";
const TOPIC: &str = "caxton:topic:";
/// The label of one of several parts of a reply.
pub const PART: &str = "caxton:part";
/// The label with which the node withdraws the parts of earlier attempts that had no journal.
pub(crate) const RESET: &str = "caxton:reset";
/// The delivery of a webhook; its name follows, and then `:` and the type of the event if the sender names one.
pub const HOOK: &str = "caxton:hook:";

/// FNV-1a with 128 bits: distinct, but not secure.
pub(crate) fn hash(texts: &[&str]) -> u128 {
    const BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = 0x0100_0000_0000_0000_0000_013b;
    let bytes = texts.iter().flat_map(|text| text.bytes().chain([0]));
    bytes.fold(BASIS, |hash, byte| {
        (hash ^ u128::from(byte)).wrapping_mul(PRIME)
    })
}

/// Identifies the caller in a label. An agent that forwards a request with its label still receives the answers.
fn tag(caller: &Address) -> u128 {
    let (tenant, agent) = (caller.tenant.as_str(), caller.agent.as_str());
    let hashed = match &caller.entity {
        Some(id) => hash(&[tenant, agent, id.as_str()]),
        None => hash(&[tenant, agent]),
    };
    hashed & 0xffff_ffff_ffff
}

/// The label of a request of `caller`.
pub(crate) fn of_call(caller: &Address, call: impl std::fmt::Display) -> Arc<str> {
    format!("{CALL}{:x}:{call}", tag(caller)).into()
}

/// The call of `receiver` that a message answers, if any.
#[must_use]
pub fn answered_call<'a>(receiver: &Principal, in_reply_to: Option<&'a str>) -> Option<&'a str> {
    let (caller, call) = in_reply_to?.strip_prefix(CALL)?.split_once(':')?;
    (u128::from_str_radix(caller, 16) == Ok(tag(receiver.as_agent()?))).then_some(call)
}

/// Whether the journal of its caller has a call: only those have a number.
pub(crate) fn is_durable_call(call: &str) -> bool {
    call.contains('/')
}

pub(crate) fn of_cancellation(run: MessageId) -> Arc<str> {
    format!("{CANCEL}{run}").into()
}

pub(crate) fn of_timer(name: &str) -> Arc<str> {
    [TIMER, name].concat().into()
}

pub(crate) fn of_schedule(name: &str) -> Arc<str> {
    [SCHEDULE, name].concat().into()
}

/// The label of a publication.
#[must_use]
pub fn of_topic(topic: &Topic) -> Arc<str> {
    [TOPIC, topic.as_str()].concat().into()
}

/// The conversation in which a subscriber receives a topic, so that publications keep their order.
pub(crate) fn topic_conversation(topic: &Topic, subscriber: &Address) -> ConversationId {
    let (tenant, agent) = (subscriber.tenant.as_str(), subscriber.agent.as_str());
    let hashed = match &subscriber.entity {
        Some(id) => hash(&[topic.as_str(), tenant, agent, id.as_str()]),
        None => hash(&[topic.as_str(), tenant, agent]),
    };
    let bytes = hashed.to_be_bytes();
    ConversationId::from_uuid(Builder::from_custom_bytes(bytes).into_uuid())
}

impl Envelope {
    /// The call of its receiver that this message answers, if any.
    pub(crate) fn answered_call(&self) -> Option<&str> {
        answered_call(&self.receiver, self.in_reply_to.as_deref())
    }

    /// The run that this message cancels, if any. No program receives it.
    pub(crate) fn cancelled_run(&self) -> Option<MessageId> {
        let label = self
            .reply_with
            .as_deref()
            .filter(|_| self.performative == Performative::Cancel)?;
        label.strip_prefix(CANCEL)?.parse().ok()
    }

    /// Whether this is neither a reply nor a cancellation for a run that has begun.
    pub(crate) fn starts_run(&self) -> bool {
        self.answered_call().is_none() && self.cancelled_run().is_none()
    }

    /// The name of the timer that this message delivers, if any.
    #[must_use]
    pub fn timer(&self) -> Option<&str> {
        let label = self.reply_with.as_deref();
        label
            .filter(|_| self.sender == Principal::Node)?
            .strip_prefix(TIMER)
    }

    /// The topic on which this message was published, if any.
    #[must_use]
    pub fn topic(&self) -> Option<&str> {
        self.reply_with.as_deref()?.strip_prefix(TOPIC)
    }

    /// Whether this is a timer, an occurrence of a schedule, a publication, or a webhook that is already acknowledged: no
    /// sender waits for the node's answer to these.
    pub(crate) fn is_triggered(&self) -> bool {
        let is_schedule =
            |label: &str| self.sender == Principal::Node && label.starts_with(SCHEDULE);
        self.timer().or_else(|| self.topic()).is_some()
            || self.reply_with.as_deref().is_some_and(is_schedule)
            || (self.performative == Performative::Inform && self.is_hook())
    }

    /// Whether this is the delivery of a webhook.
    #[must_use]
    pub fn is_hook(&self) -> bool {
        let label = self.reply_with.as_deref();
        label.is_some_and(|label| label.starts_with(HOOK))
    }

    /// See [`Step::NodeRole`](crate::envelope::Step::NodeRole). The name of a timer is data of its agent, and is left out.
    pub(crate) fn node_role(&self) -> Option<String> {
        let label = self.reply_with.as_deref()?;
        if self.sender == Principal::Node {
            let schedule = label
                .strip_prefix(SCHEDULE)
                .map(|name| format!("schedule {name}"));
            return schedule.or_else(|| self.timer().map(|_| "timer".to_owned()));
        }
        let topic = self.topic().filter(|_| self.receiver == Principal::Node)?;
        Some(format!("topic {}", topic.parse::<Topic>().ok()?))
    }

    /// Whether this is one of several parts of a reply.
    pub(crate) fn is_part(&self) -> bool {
        self.performative == Performative::Agree && self.reply_with.as_deref() == Some(PART)
    }

    /// Whether this withdraws the parts before it.
    #[must_use]
    pub fn is_reset(&self) -> bool {
        self.sender == Principal::Node
            && self.performative == Performative::Agree
            && self.reply_with.as_deref() == Some(RESET)
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::testing::envelope;

    #[test]
    fn only_the_caller_recognizes_the_answer_to_its_call() {
        let label = of_call(&"acme/one".parse().unwrap(), "7");
        let answered = |by: &str| answered_call(&by.parse().unwrap(), Some(&label));
        assert_eq!(answered("acme/one"), Some("7"));
        assert_eq!(answered("acme/two"), None);
        assert_eq!(answered("operator:ann"), None);
    }

    #[test]
    fn only_the_node_delivers_timers() {
        let from = |sender| Envelope {
            reply_with: Some(of_timer("tea")),
            ..envelope(Uuid::from_u128(1), sender, "acme/one")
        };
        assert_eq!(from("node").timer(), Some("tea"));
        assert_eq!(from("acme/two").timer(), None);
    }

    #[test]
    fn only_the_node_withdraws_parts() {
        let from = |sender| Envelope {
            performative: Performative::Agree,
            reply_with: Some(RESET.into()),
            ..envelope(Uuid::from_u128(1), sender, "acme/one")
        };
        assert!(from("node").is_reset());
        assert!(!from("acme/two").is_reset());
    }
}
