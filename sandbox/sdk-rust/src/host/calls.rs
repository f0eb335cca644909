//! Calls of other agents, timers and subscriptions, with the feature `calls`.
//!
//! Timers and subscriptions take effect with the reaction, as keys do. A request of [`Context::ask`] does not: it leaves
//! at once, and its effect stands if the reaction fails.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::Context;
pub use crate::bindings::caxton::agent::timers::{Due, Timer};
use crate::{CallError, Error, Message, Outgoing, Performative, whole_ms};

impl Context {
    /// Sends a `request` to an agent and waits for its reply, which may be its `refuse` or `failure`.
    ///
    /// The agent handles no other message meanwhile. If a durable message is handled again, its durable requests are not
    /// sent again and get the stored replies. They must then be the same, so without a journal they must not contain the
    /// time or random numbers.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn ask(&self, receiver: &str, content: impl Into<Vec<u8>>) -> Result<Message, CallError> {
        self.ask_with(Outgoing::new(Performative::Request, receiver, content))
    }

    /// [`Context::ask`] with another performative, content type or delivery, or a timeout ([`Outgoing::reply_within`]).
    /// The node sets `reply-with`.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn ask_with(&self, request: Outgoing) -> Result<Message, CallError> {
        self.host.ask(request)
    }

    /// Sets a timer that is due this long after the end of the reaction, in place of one with the same name. It arrives
    /// as a durable `inform` with this content: see [`Message::timer`].
    ///
    /// # Errors
    /// See [`Host::set_timer`](super::Host::set_timer).
    pub fn after(
        &self,
        delay: Duration,
        name: &str,
        content: impl AsRef<[u8]>,
    ) -> Result<(), Error> {
        self.set_timer(name, Due::AfterMs(whole_ms(delay)), "text/plain", content)
    }

    /// [`Context::after`] for a point in time. A time in the past is due at once.
    ///
    /// # Errors
    /// See [`Host::set_timer`](super::Host::set_timer).
    pub fn at(
        &self,
        time: impl Into<SystemTime>,
        name: &str,
        content: impl AsRef<[u8]>,
    ) -> Result<(), Error> {
        let since = time.into().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.set_timer(name, Due::AtMs(whole_ms(since)), "text/plain", content)
    }

    /// Sets a timer with a time in milliseconds and any content type. A name has 1 to 100 bytes without control
    /// characters.
    ///
    /// # Errors
    /// See [`Host::set_timer`](super::Host::set_timer).
    pub fn set_timer(
        &self,
        name: &str,
        due: Due,
        content_type: &str,
        content: impl AsRef<[u8]>,
    ) -> Result<(), Error> {
        self.host
            .set_timer(name, due, content_type, content.as_ref())
    }

    /// Cancels a timer, and returns whether it existed. It is not delivered, even if it was due.
    ///
    /// # Errors
    /// See [`Host::cancel_timer`](super::Host::cancel_timer).
    pub fn cancel_timer(&self, name: &str) -> Result<bool, Error> {
        self.host.cancel_timer(name)
    }

    /// All timers whose names have a prefix, in byte order, except the one being handled.
    ///
    /// # Errors
    /// See [`Host::list_timers`](super::Host::list_timers).
    pub fn timers(&self, prefix: &str) -> Result<Vec<Timer>, Error> {
        /// The most timers that one call of the contract returns.
        const PAGE: u32 = 1_000;
        let mut timers: Vec<Timer> = Vec::new();
        loop {
            let last = timers.last().map(|timer| timer.name.as_str());
            let page = self.host.list_timers(prefix, last, PAGE)?;
            let is_last = page.len() < PAGE as usize;
            timers.extend(page);
            if is_last {
                return Ok(timers);
            }
        }
    }

    /// Subscribes to a topic of the tenant, durably. A second subscription changes nothing. See [`Message::topic`].
    ///
    /// # Errors
    /// See [`Host::subscribe`](super::Host::subscribe).
    pub fn subscribe(&self, topic: &str) -> Result<(), Error> {
        self.host.subscribe(topic)
    }

    /// Ends a subscription, if it exists.
    ///
    /// # Errors
    /// See [`Host::unsubscribe`](super::Host::unsubscribe).
    pub fn unsubscribe(&self, topic: &str) -> Result<(), Error> {
        self.host.unsubscribe(topic)
    }
}
