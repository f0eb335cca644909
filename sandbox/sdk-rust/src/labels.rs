//! Timers, schedules, publications and parts of replies: ordinary messages with a reserved label in `reply-with`.
//!
//! Nothing here needs an import or a feature.

use crate::{Context, Error, Message, Outgoing, Performative};

pub(crate) const TIMER: &str = "caxton:timer:";
pub(crate) const SCHEDULE: &str = "caxton:schedule:";
pub(crate) const TOPIC: &str = "caxton:topic:";
pub(crate) const PART: &str = "caxton:part";
/// The prefix of a receiver that is a topic.
pub(crate) const TOPIC_RECEIVER: &str = "topic:";

impl Message {
    /// The name of the timer that this message delivers.
    #[must_use]
    pub fn timer(&self) -> Option<&str> {
        self.name_after(TIMER).filter(|_| self.sender == "node")
    }

    /// The name of the deployment's schedule that this message delivers. The content is the scheduled time in RFC 3339.
    #[must_use]
    pub fn schedule(&self) -> Option<&str> {
        self.name_after(SCHEDULE).filter(|_| self.sender == "node")
    }

    /// The topic on which this message was published. Its sender is the publisher.
    #[must_use]
    pub fn topic(&self) -> Option<&str> {
        self.name_after(TOPIC)
    }

    /// One part of the reply. Parts leave in order with their reaction, and a [`Message::reply`] ends them. Only a part
    /// to an operator or a waiting caller is outside any protocol. One to `node` is [`Error::Invalid`].
    #[must_use]
    pub fn part(&self, content: impl Into<Vec<u8>>) -> Outgoing {
        self.reply(Performative::Agree, content).reply_with(PART)
    }

    fn name_after(&self, prefix: &str) -> Option<&str> {
        self.reply_with.as_deref()?.strip_prefix(prefix)
    }
}

impl Outgoing {
    /// An `inform` to all subscribers of a topic in the same tenant, as `text/plain`.
    #[must_use]
    pub fn publication(topic: &str, content: impl Into<Vec<u8>>) -> Self {
        let receiver = [TOPIC_RECEIVER, topic].concat();
        Self::new(Performative::Inform, &receiver, content)
    }
}

impl Context {
    /// Queues an [`Outgoing::publication`] and returns its id. A topic without subscribers is no error.
    ///
    /// # Errors
    /// See [`Host::send`](crate::Host::send).
    pub fn publish(&self, topic: &str, content: impl Into<Vec<u8>>) -> Result<String, Error> {
        self.send(Outgoing::publication(topic, content))
    }
}
