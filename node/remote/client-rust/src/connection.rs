//! The socket. One thread reads it, and passes each line to the request or the loop that waits for it.

use std::{
    collections::{HashMap, VecDeque},
    io::{BufRead, BufReader, Write},
    net::Shutdown,
    os::unix::net::UnixStream,
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::{Error, Message, Outgoing, message::milliseconds};

/// The protocol's limit. Further requests wait here.
const OPEN_REQUESTS_MAX: usize = 64;
/// In addition to a request's own timeout: the daemon waits up to 10 s for a gateway, and repeats durable sends.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
const STOPPED: &str = "`caxton agent connect` has stopped or closed the connection";

#[derive(Debug)]
pub(crate) struct Connection {
    socket: UnixStream,
    writing: Mutex<()>,
    /// `return` pauses too, so it must not follow a `listen`.
    switching: Mutex<()>,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    last_ref: u64,
    /// The open requests.
    answers: HashMap<u64, Option<Value>>,
    /// Messages, and errors that belong to no request.
    inbox: VecDeque<Value>,
    is_listening: bool,
    end_reason: Option<String>,
    is_closed: bool,
}

#[derive(Deserialize)]
struct Delivery {
    message: Message,
}

impl Connection {
    pub(crate) fn new(socket: UnixStream) -> Self {
        Self {
            socket,
            writing: Mutex::default(),
            switching: Mutex::default(),
            state: Mutex::default(),
            changed: Condvar::new(),
        }
    }

    /// Reads lines until the connection ends.
    pub(crate) fn read(&self) {
        for line in BufReader::new(&self.socket)
            .split(b'\n')
            .map_while(Result::ok)
        {
            match serde_json::from_slice(&line) {
                Ok(line) => self.dispatch(line),
                Err(error) if error.is_eof() => break,
                Err(_) => {
                    self.end("the socket does not belong to `caxton agent connect`: it sent an invalid line");
                    return;
                }
            }
        }
        self.end(STOPPED);
    }

    pub(crate) fn close(&self) {
        lock(&self.state).is_closed = true;
        self.end("the connection was closed by this program");
    }

    pub(crate) fn is_closed(&self) -> bool {
        lock(&self.state).is_closed
    }

    pub(crate) fn write(&self, line: &Value) -> Result<(), Error> {
        let text = line.to_string() + "\n";
        let _writing = lock(&self.writing);
        (&self.socket)
            .write_all(text.as_bytes())
            .map_err(|_| self.end(STOPPED))
    }

    pub(crate) fn request<T: DeserializeOwned>(
        &self,
        mut line: Value,
        timeout: Duration,
    ) -> Result<T, Error> {
        let reference = {
            let mut state = self.wait(Duration::MAX, |state| {
                state.answers.len() < OPEN_REQUESTS_MAX
            });
            state.last_ref += 1;
            let reference = state.last_ref;
            state.answers.insert(reference, None);
            reference
        };
        line["ref"] = reference.into();
        let timeout = timeout.saturating_add(ANSWER_TIMEOUT);
        // A failed write ends the connection, and with it the wait.
        let _ = self.write(&line);
        let mut state = self.wait(timeout, |state| {
            matches!(state.answers.get(&reference), Some(Some(_)))
        });
        let (answer, end_reason) = (
            state.answers.remove(&reference).flatten(),
            state.end_reason.clone(),
        );
        drop(state);
        self.changed.notify_all();
        match (answer, end_reason) {
            (Some(answer), _) => self.parse(answer),
            (None, Some(reason)) => Err(Error::Disconnected(reason)),
            (None, None) => Err(Error::Request {
                kind: "interrupted".to_owned(),
                reason: format!("`caxton agent connect` has not answered within {timeout:?}"),
            }),
        }
    }

    pub(crate) fn ask(
        &self,
        to: &str,
        message: Outgoing,
        timeout: Duration,
    ) -> Result<Message, Error> {
        let line = json!({"type": "ask", "message": message.encode(Some(to)), "timeout_ms": milliseconds(timeout)});
        Ok(self.request::<Delivery>(line, timeout)?.message)
    }

    pub(crate) fn listen(&self) -> Result<(), Error> {
        let _switching = lock(&self.switching);
        lock(&self.state).is_listening = true;
        self.write(&json!({"type": "listen"}))
    }

    pub(crate) fn pause(&self) -> Result<(), Error> {
        lock(&self.state).is_listening = false;
        self.write(&json!({"type": "pause"}))?;
        self.return_messages()
    }

    /// Returns the messages that have crossed a `pause`.
    fn return_messages(&self) -> Result<(), Error> {
        let _switching = lock(&self.switching);
        let mut state = lock(&self.state);
        let unwanted: VecDeque<Value>;
        let is_listening = state.is_listening;
        (unwanted, state.inbox) = state
            .inbox
            .drain(..)
            .partition(|line| !is_listening && line["type"] == "message");
        drop(state);
        unwanted.iter().try_for_each(|line| {
            self.write(&json!({"type": "return", "id": line["message"]["id"]}))
        })
    }

    /// The next message, or `None` after the timeout.
    pub(crate) fn receive(&self, timeout: Duration) -> Result<Option<Message>, Error> {
        let mut state = self.wait(timeout, |state| !state.inbox.is_empty());
        if let Some(reason) = &state.end_reason {
            return Err(Error::Disconnected(reason.clone()));
        }
        let line = state.inbox.pop_front();
        drop(state);
        line.map(|line| Ok(self.parse::<Delivery>(line)?.message))
            .transpose()
    }

    /// Waits until the condition holds, the connection ends or the timeout passes.
    fn wait(&self, timeout: Duration, holds: impl Fn(&State) -> bool) -> MutexGuard<'_, State> {
        let is_waiting = |state: &mut State| state.end_reason.is_none() && !holds(state);
        let waited = self
            .changed
            .wait_timeout_while(lock(&self.state), timeout, is_waiting);
        waited.unwrap_or_else(PoisonError::into_inner).0
    }

    fn dispatch(&self, line: Value) {
        let mut state = lock(&self.state);
        let is_unwanted = line["type"] == "message" && !state.is_listening;
        if let Some(reference) = line["ref"].as_u64() {
            state
                .answers
                .entry(reference)
                .and_modify(|answer| *answer = Some(line));
        } else if line["type"] == "message" || line["type"] == "error" {
            state.inbox.push_back(line);
        }
        drop(state);
        self.changed.notify_all();
        if is_unwanted {
            // A failed write ends the connection.
            let _ = self.return_messages();
        }
    }

    fn parse<T: DeserializeOwned>(&self, line: Value) -> Result<T, Error> {
        if line["type"] == "error" {
            let text = |field: &str| line[field].as_str().unwrap_or_default().to_owned();
            return Err(Error::Request {
                kind: text("kind"),
                reason: text("reason"),
            });
        }
        serde_json::from_value(line).map_err(|error| {
            self.end(&format!(
                "`caxton agent connect` sent an invalid line: {error}"
            ))
        })
    }

    /// Ends the connection. The error has the reason of the first call.
    fn end(&self, reason: &str) -> Error {
        let reason = lock(&self.state)
            .end_reason
            .get_or_insert_with(|| reason.to_owned())
            .clone();
        self.changed.notify_all();
        // This fails only if the peer has closed the socket already.
        let _ = self.socket.shutdown(Shutdown::Both);
        Error::Disconnected(reason)
    }
}

/// No code of the caller runs under a lock of this crate, so poisoning means nothing.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
