//! Receiving: the loop over the agent's messages, and the end of each one.
//!
//! The loop ends an open message, not the message's `Drop`: only the loop can tell its next turn from `?` or a panic.

use std::{
    ops::Deref,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use serde_json::{Value, json};

use crate::{
    Error, Message, Outgoing,
    connection::{Connection, lock},
};

/// A message that is being handled. [`reply`](Self::reply), [`done`](Self::done), [`fail`](Self::fail) or
/// [`retry`](Self::retry) ends it, once.
#[derive(Clone, Debug)]
pub struct Incoming<'a> {
    message: Arc<Message>,
    connection: &'a Connection,
    /// The messages for `done`; `None` after the end.
    outgoing: Arc<Mutex<Option<Vec<Value>>>>,
}

impl Incoming<'_> {
    /// Ends the message with a reply to its sender.
    ///
    /// # Errors
    /// The message has ended, or the connection is closed.
    pub fn reply(&self, reply: impl Into<Outgoing>) -> Result<(), Error> {
        self.add(None, reply.into())?;
        self.done()
    }

    /// Adds a message that is sent when this one is done: once, and not if this one fails.
    ///
    /// # Errors
    /// The message has ended.
    pub fn send(&self, to: &str, message: impl Into<Outgoing>) -> Result<(), Error> {
        self.add(Some(to), message.into())
    }

    /// As [`Agent::ask`](crate::Agent::ask), in the trace and the conversation of this message.
    ///
    /// # Errors
    /// As there, or the message has ended.
    pub fn ask(
        &self,
        to: &str,
        request: impl Into<Outgoing>,
        timeout: Duration,
    ) -> Result<Message, Error> {
        if self.is_ended() {
            return Err(self.ended());
        }
        self.connection
            .ask(to, request.into().cause(&self.id), timeout)
    }

    /// Ends the message without a reply.
    ///
    /// # Errors
    /// The message has ended, or the connection is closed.
    pub fn done(&self) -> Result<(), Error> {
        self.end(|outgoing| json!({"type": "done", "id": self.id, "send": outgoing}))
    }

    /// Ends the message with a `failure` for its sender.
    ///
    /// # Errors
    /// The message has ended, or the connection is closed.
    pub fn fail(&self, reason: &str) -> Result<(), Error> {
        self.end(|_| json!({"type": "fail", "id": self.id, "reason": reason, "retry": false}))
    }

    /// As [`fail`](Self::fail), but a durable message is delivered again, and finally becomes a dead letter.
    ///
    /// # Errors
    /// The message has ended, or the connection is closed.
    pub fn retry(&self, reason: &str) -> Result<(), Error> {
        self.end(|_| json!({"type": "fail", "id": self.id, "reason": reason, "retry": true}))
    }

    /// Whether the message has ended.
    pub fn is_ended(&self) -> bool {
        lock(&self.outgoing).is_none()
    }

    fn add(&self, to: Option<&str>, message: Outgoing) -> Result<(), Error> {
        lock(&self.outgoing)
            .as_mut()
            .ok_or_else(|| self.ended())?
            .push(message.encode(to));
        Ok(())
    }

    fn end(&self, line: impl FnOnce(Vec<Value>) -> Value) -> Result<(), Error> {
        let outgoing = lock(&self.outgoing).take().ok_or_else(|| self.ended())?;
        self.connection.write(&line(outgoing))
    }

    fn ended(&self) -> Error {
        Error::Ended(self.id.clone())
    }
}

impl Deref for Incoming<'_> {
    type Target = Message;

    fn deref(&self) -> &Message {
        &self.message
    }
}

/// The messages to the agent, one at a time. It ends after [`Agent::close`](crate::Agent::close) or an error.
///
/// A message that has not ended is done when the next one is requested. It fails with retry when this iterator is
/// dropped: after `break`, `return`, `?` or a panic.
#[derive(Debug)]
#[must_use]
pub struct Messages<'a> {
    connection: &'a Connection,
    is_receiving: &'a AtomicBool,
    /// Whether this iterator has set `is_receiving`.
    is_listener: bool,
    is_finished: bool,
    timeout: Duration,
    current: Option<Incoming<'a>>,
}

impl<'a> Messages<'a> {
    pub(crate) fn new(connection: &'a Connection, is_receiving: &'a AtomicBool) -> Self {
        Self {
            connection,
            is_receiving,
            is_listener: false,
            is_finished: false,
            timeout: Duration::MAX,
            current: None,
        }
    }

    /// Ends the iteration if no message arrives for this long.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    fn receive(&mut self) -> Result<Option<Incoming<'a>>, Error> {
        if !self.is_listener {
            if self.is_receiving.swap(true, Ordering::AcqRel) {
                return Err(Error::Receiving);
            }
            self.is_listener = true;
            self.connection.listen()?;
        }
        if let Some(open) = self.current.take().filter(|message| !message.is_ended()) {
            open.done()?;
        }
        self.current = self
            .connection
            .receive(self.timeout)?
            .map(|message| Incoming {
                message: Arc::new(message),
                connection: self.connection,
                outgoing: Arc::new(Mutex::new(Some(Vec::new()))),
            });
        Ok(self.current.clone())
    }

    fn finish(&mut self) {
        self.is_finished = true;
        if std::mem::take(&mut self.is_listener) {
            // If the connection is closed, the daemon has stopped the delivery already.
            let _ = self.connection.pause();
            if let Some(open) = self.current.take().filter(|message| !message.is_ended()) {
                let _ = open.retry("the program left its loop before the message had ended");
            }
            self.is_receiving.store(false, Ordering::Release);
        }
    }
}

impl<'a> Iterator for Messages<'a> {
    type Item = Result<Incoming<'a>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.is_finished {
            return None;
        }
        let next = self
            .receive()
            .transpose()
            .filter(|next| next.is_ok() || !self.connection.is_closed());
        if !matches!(next, Some(Ok(_))) {
            self.finish();
        }
        next
    }
}

impl Drop for Messages<'_> {
    fn drop(&mut self) {
        self.finish();
    }
}
