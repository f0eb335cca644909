//! The agent of this device, as a local program uses it.

use std::{
    env,
    fmt::Display,
    os::unix::net::UnixStream,
    panic::{self, AssertUnwindSafe},
    path::{Path, PathBuf},
    sync::{Arc, atomic::AtomicBool},
    thread,
    time::Duration,
};

use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::{Error, Incoming, Message, Messages, Outgoing, Sent, connection::Connection};

/// `$CAXTON_AGENT_SOCKET`, or `agent.sock` in the device's folder.
pub fn default_socket() -> PathBuf {
    let variable = |name| {
        env::var_os(name)
            .filter(|value| !value.is_empty())
            .map(PathBuf::from)
    };
    let state = || {
        variable("XDG_STATE_HOME")
            .unwrap_or_else(|| env::home_dir().unwrap_or_default().join(".local/state"))
    };
    let folder = || variable("CAXTON_DEVICE_DIR").unwrap_or_else(|| state().join("caxton/device"));
    variable("CAXTON_AGENT_SOCKET").unwrap_or_else(|| folder().join("agent.sock"))
}

/// Connects to `caxton agent connect` at the [`default_socket`].
///
/// # Errors
/// [`Error::NotRunning`].
pub fn connect() -> Result<Agent, Error> {
    Agent::connect(default_socket())
}

/// A connection to the agent, until it is dropped. Its methods block, and several threads may call them.
#[derive(Debug)]
pub struct Agent {
    connection: Arc<Connection>,
    is_receiving: AtomicBool,
}

/// The state of `caxton agent connect`.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct Status {
    /// `connected` or `connecting`.
    pub state: String,
    /// The id of the session.
    pub session: Option<String>,
    /// The other fields of `caxton agent status -o json`.
    #[serde(flatten)]
    pub fields: Map<String, Value>,
}

impl Agent {
    /// Connects to `caxton agent connect` at this socket.
    ///
    /// # Errors
    /// [`Error::NotRunning`].
    pub fn connect(socket: impl AsRef<Path>) -> Result<Self, Error> {
        let not_running = |source| Error::NotRunning {
            socket: socket.as_ref().to_owned(),
            source,
        };
        let connection = Arc::new(Connection::new(
            UnixStream::connect(&socket).map_err(not_running)?,
        ));
        let reader = Arc::clone(&connection);
        thread::spawn(move || reader.read());
        Ok(Self {
            connection,
            is_receiving: AtomicBool::new(false),
        })
    }

    /// Closes the connection. [`messages`](Self::messages) and [`serve`](Self::serve) end, and open requests fail.
    pub fn close(&self) {
        self.connection.close();
    }

    /// Returns when the message is accepted, and stored if it is durable.
    ///
    /// # Errors
    /// After the kinds `interrupted` and `disconnected` the message may have been sent: repeat it with a [key](Outgoing::key).
    pub fn send(&self, to: &str, message: impl Into<Outgoing>) -> Result<Sent, Error> {
        let mut message = message.into();
        let mut line = json!({"type": "send"});
        if let Some(key) = message.key.take() {
            line["key"] = key.into();
        }
        line["message"] = message.encode(Some(to));
        self.connection.request(line, Duration::ZERO)
    }

    /// Returns the reply, which may be a `refuse` or a `failure`. The timeout is at most 10 minutes.
    ///
    /// # Errors
    /// After the kinds `no-reply`, `interrupted` and `disconnected` the request may still take effect.
    pub fn ask(
        &self,
        to: &str,
        request: impl Into<Outgoing>,
        timeout: Duration,
    ) -> Result<Message, Error> {
        self.connection.ask(to, request.into(), timeout)
    }

    /// The agents that offer a service.
    ///
    /// # Errors
    /// The name is invalid, or the daemon has no session.
    pub fn find(&self, service: &str) -> Result<Vec<String>, Error> {
        #[derive(Deserialize)]
        struct Found {
            agents: Vec<String>,
        }
        Ok(self
            .connection
            .request::<Found>(json!({"type": "find", "service": service}), Duration::ZERO)?
            .agents)
    }

    /// The state of the daemon, also while it has no session.
    ///
    /// # Errors
    /// The connection is closed.
    pub fn status(&self) -> Result<Status, Error> {
        let mut status: Status = self
            .connection
            .request(json!({"type": "status"}), Duration::ZERO)?;
        status
            .fields
            .retain(|name, _| name != "type" && name != "ref");
        Ok(status)
    }

    /// The messages to the agent.
    pub fn messages(&self) -> Messages<'_> {
        Messages::new(&self.connection, &self.is_receiving)
    }

    /// Calls the handler for each message until [`close`](Self::close).
    ///
    /// An open message is done after `Ok`. It fails with retry after a panic or `Err`, whose text is the reason.
    ///
    /// # Errors
    /// The first error of [`messages`](Self::messages).
    pub fn serve<E: Display>(
        &self,
        mut handler: impl FnMut(&Incoming<'_>) -> Result<(), E>,
    ) -> Result<(), Error> {
        loop {
            match self.serve_until_error(&mut handler) {
                // The end of a message was refused, and its sender has received a failure.
                Err(error @ Error::Request { .. }) => eprintln!("caxton-remote: {error}"),
                ended => return ended,
            }
        }
    }

    fn serve_until_error<E: Display>(
        &self,
        handler: &mut impl FnMut(&Incoming<'_>) -> Result<(), E>,
    ) -> Result<(), Error> {
        for message in self.messages() {
            let message = message?;
            let reason = match panic::catch_unwind(AssertUnwindSafe(|| handler(&message))) {
                Ok(Ok(())) => continue,
                Ok(Err(error)) => error.to_string(),
                Err(_) => "the handler panicked".to_owned(),
            };
            // The handler may have ended the message. If the connection is lost, the loop reports that.
            let _ = message.retry(&reason);
        }
        Ok(())
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.close();
    }
}
