//! The functions that a node offers to a program: [`Context`], and the trait [`Host`] behind it.
//!
//! In a compiled program the host is the node (the imports of `wit/agent.wit`). In native tests it is
//! [`crate::fake::Node`].
//!
//! Authority needs the feature `authority`, and calls, timers and subscriptions need `calls`: a program imports every
//! interface that [`Host`] calls, and each import must be granted and signed.

#[cfg(feature = "authority")]
use crate::Narrowing;
use crate::bindings::caxton::agent;
#[cfg(feature = "calls")]
use crate::{CallError, Due, Message, Timer};
use crate::{Error, Level, Outgoing};

#[cfg(feature = "calls")]
pub(crate) mod calls;
pub(crate) mod external;
#[cfg(feature = "wasi")]
mod wasi;

/// A program's access to its node during one reaction.
pub struct Context {
    host: Box<dyn Host>,
}

impl std::fmt::Debug for Context {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Context { .. }")
    }
}

impl Context {
    /// The context of the node that runs this program. It exists only in a compiled program.
    #[must_use]
    pub fn of_node() -> Self {
        Self::with(TheNode)
    }

    /// A context with another host, for tests.
    #[must_use]
    pub fn with(host: impl Host + 'static) -> Self {
        Self {
            host: Box::new(host),
        }
    }

    /// Queues a message and returns its id. Most programs return their messages instead.
    ///
    /// # Errors
    /// See [`Host::send`].
    pub fn send(&self, message: Outgoing) -> Result<String, Error> {
        self.host.send(message)
    }

    /// Running agents of the same tenant that offer a service, sorted.
    #[must_use]
    pub fn find(&self, service: &str) -> Vec<String> {
        self.host.find(service)
    }

    /// The agent's own durable keys.
    pub fn kv(&self) -> Kv<'_> {
        Kv { host: &*self.host }
    }

    /// A secret's raw value, which needs the right `secret NAME`. Prefer [`Context::secret_placeholder`].
    ///
    /// # Errors
    /// See [`Host::secret`].
    pub fn secret(&self, name: &str) -> Result<Vec<u8>, Error> {
        self.host.secret(name)
    }

    /// Calls the tool `SERVER/TOOL` with a JSON object. Returns JSON, which [`ToolResult`](crate::ToolResult) reads.
    ///
    /// # Errors
    /// See [`Host::call_tool`].
    pub fn call_tool(&self, name: &str, arguments: &str) -> Result<String, Error> {
        self.host.call_tool(name, arguments)
    }

    /// Writes one line of the agent's log.
    pub fn log(&self, level: Level, text: &str) {
        self.host.log(level, text);
    }

    /// Logs at `info`.
    pub fn info(&self, text: &str) {
        self.log(Level::Info, text);
    }

    /// Logs at `warn`.
    pub fn warn(&self, text: &str) {
        self.log(Level::Warn, text);
    }
}

/// Durable keys, by default of up to 256 bytes with values of up to 8 MiB. Reads see the writes of the same reaction.
pub struct Kv<'a> {
    host: &'a dyn Host,
}

impl std::fmt::Debug for Kv<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Kv { .. }")
    }
}

impl Kv<'_> {
    /// The value of a key.
    ///
    /// # Errors
    /// See [`Host::get`].
    pub fn get(&self, key: &str) -> Result<Option<Vec<u8>>, Error> {
        self.host.get(key)
    }

    /// Writes a key.
    ///
    /// # Errors
    /// See [`Host::set`].
    pub fn set(&self, key: &str, value: impl AsRef<[u8]>) -> Result<(), Error> {
        self.host.set(key, value.as_ref())
    }

    /// Removes a key, if it exists.
    ///
    /// # Errors
    /// See [`Host::delete`].
    pub fn delete(&self, key: &str) -> Result<(), Error> {
        self.host.delete(key)
    }

    /// All keys with a prefix, in byte order, without a limit.
    ///
    /// # Errors
    /// See [`Host::list_keys`].
    pub fn keys(&self, prefix: &str) -> Result<Vec<String>, Error> {
        /// The most keys that one call of the contract returns.
        const PAGE: u32 = 1_000;
        let mut keys: Vec<String> = Vec::new();
        loop {
            let page = self
                .host
                .list_keys(prefix, keys.last().map(String::as_str), PAGE)?;
            let is_last = page.len() < PAGE as usize;
            keys.extend(page);
            if is_last {
                return Ok(keys);
            }
        }
    }
}

/// The imports of the contract.
struct TheNode;

impl Host for TheNode {
    fn send(&self, message: Outgoing) -> Result<String, Error> {
        agent::messaging::send(&message)
    }
    fn find(&self, service: &str) -> Vec<String> {
        agent::messaging::find(service)
    }
    fn get(&self, key: &str) -> Result<Option<Vec<u8>>, Error> {
        agent::kv::get(key)
    }
    fn set(&self, key: &str, value: &[u8]) -> Result<(), Error> {
        agent::kv::set(key, value)
    }
    fn delete(&self, key: &str) -> Result<(), Error> {
        agent::kv::delete(key)
    }
    fn list_keys(
        &self,
        prefix: &str,
        start_after: Option<&str>,
        limit: u32,
    ) -> Result<Vec<String>, Error> {
        agent::kv::list_keys(prefix, start_after, limit)
    }
    fn secret(&self, name: &str) -> Result<Vec<u8>, Error> {
        agent::secrets::get(name)
    }
    fn call_tool(&self, name: &str, arguments: &str) -> Result<String, Error> {
        agent::tools::call(name, arguments)
    }
    fn log(&self, level: Level, text: &str) {
        agent::log::write(level, text);
    }
    #[cfg(not(target_arch = "wasm32"))]
    fn external(&self) -> &dyn external::External {
        self
    }
    #[cfg(feature = "authority")]
    fn narrow(&self, limits: &Narrowing) -> Result<(), Error> {
        agent::authority::narrow(limits)
    }
    #[cfg(feature = "authority")]
    fn delegate(&self, receiver: &str, limits: &Narrowing) -> Result<(), Error> {
        agent::authority::delegate(receiver, limits)
    }
    #[cfg(feature = "authority")]
    fn act_for_sender(&self) -> Result<(), Error> {
        agent::authority::act_for_sender()
    }
    #[cfg(feature = "calls")]
    fn ask(&self, request: Outgoing) -> Result<Message, CallError> {
        agent::calls::ask(&request)
            .map_err(|agent::calls::CallError { kind, reason }| CallError { kind, reason })
    }
    #[cfg(feature = "calls")]
    fn set_timer(&self, name: &str, due: Due, media: &str, content: &[u8]) -> Result<(), Error> {
        agent::timers::set(name, due, media, content)
    }
    #[cfg(feature = "calls")]
    fn cancel_timer(&self, name: &str) -> Result<bool, Error> {
        agent::timers::cancel(name)
    }
    #[cfg(feature = "calls")]
    fn list_timers(
        &self,
        prefix: &str,
        start_after: Option<&str>,
        limit: u32,
    ) -> Result<Vec<Timer>, Error> {
        agent::timers::list_timers(prefix, start_after, limit)
    }
    #[cfg(feature = "calls")]
    fn subscribe(&self, topic: &str) -> Result<(), Error> {
        agent::topics::subscribe(topic)
    }
    #[cfg(feature = "calls")]
    fn unsubscribe(&self, topic: &str) -> Result<(), Error> {
        agent::topics::unsubscribe(topic)
    }
}

/// Installs a hook that writes panics to the agent's log. Without it a program only traps.
pub(crate) fn report_panics() {
    #[cfg(target_arch = "wasm32")]
    {
        static ONCE: std::sync::Once = std::sync::Once::new();
        ONCE.call_once(|| {
            std::panic::set_hook(Box::new(|panic| {
                agent::log::write(Level::Error, &panic.to_string())
            }));
        });
    }
}

impl Context {
    /// Logs at `debug`.
    pub fn debug(&self, text: &str) {
        self.log(Level::Debug, text);
    }

    /// Logs at `error`.
    pub fn error(&self, text: &str) {
        self.log(Level::Error, text);
    }

    /// Narrows the authority that later messages carry. It cannot be widened again in this reaction, and
    /// the messages that [`crate::Agent::handle`] returns are narrowed too. See [`crate::authority`].
    ///
    /// # Errors
    /// See [`Host::narrow`].
    #[cfg(feature = "authority")]
    pub fn narrow(&self, limits: &Narrowing) -> Result<(), Error> {
        self.host.narrow(limits)
    }

    /// Delegates a part of this agent's authority with later messages to `receiver`, an agent of the same tenant. While
    /// it handles such a message, it may use that part or delegate a part of it, up to five agents deep.
    ///
    /// # Errors
    /// See [`Host::delegate`].
    #[cfg(feature = "authority")]
    pub fn delegate(&self, receiver: &str, limits: &Narrowing) -> Result<(), Error> {
        self.host.delegate(receiver, limits)
    }

    /// Later messages carry the authority that the sender of the message being handled delegated, in place of
    /// this agent's own. They are still sent in this agent's name, and policies must permit this agent and each
    /// agent on whose behalf it acts.
    ///
    /// # Errors
    /// See [`Host::act_for_sender`].
    #[cfg(feature = "authority")]
    pub fn act_for_sender(&self) -> Result<(), Error> {
        self.host.act_for_sender()
    }
}

impl Kv<'_> {
    /// Up to `limit` keys with a prefix (1,000 at most), in byte order, after `start_after`: one step of a migration.
    ///
    /// # Errors
    /// See [`Host::list_keys`].
    pub fn page(
        &self,
        prefix: &str,
        start_after: Option<&str>,
        limit: u32,
    ) -> Result<Vec<String>, Error> {
        self.host.list_keys(prefix, start_after, limit)
    }
}

/// The imports of the contract as a trait, so that a test can replace the node.
pub trait Host {
    /// Queues a message, which is sent when the reaction returns `Ok`. Returns the message's id.
    ///
    /// # Errors
    /// [`Error::Denied`], [`Error::NotFound`], [`Error::Quota`] or [`Error::Invalid`]; the message is then not queued.
    fn send(&self, message: Outgoing) -> Result<String, Error>;
    /// Running agents of the same tenant that offer a service, sorted.
    fn find(&self, service: &str) -> Vec<String>;
    /// The value of a key, as this reaction sees it.
    ///
    /// # Errors
    /// The errors of the node.
    fn get(&self, key: &str) -> Result<Option<Vec<u8>>, Error>;
    /// Writes a key.
    ///
    /// # Errors
    /// [`Error::Quota`] if the key, the value or the total is too large.
    fn set(&self, key: &str, value: &[u8]) -> Result<(), Error>;
    /// Removes a key, if it exists.
    ///
    /// # Errors
    /// The errors of the node.
    fn delete(&self, key: &str) -> Result<(), Error>;
    /// Up to `limit` keys with a prefix, in byte order, after `start_after`.
    ///
    /// # Errors
    /// The errors of the node.
    fn list_keys(
        &self,
        prefix: &str,
        start_after: Option<&str>,
        limit: u32,
    ) -> Result<Vec<String>, Error>;
    /// A secret's bytes.
    ///
    /// # Errors
    /// [`Error::Denied`] or [`Error::NotFound`].
    fn secret(&self, name: &str) -> Result<Vec<u8>, Error>;
    /// Calls a tool with JSON and returns its JSON answer.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the arguments do not match the schema. Only after [`Error::Failed`] the tool may have run.
    fn call_tool(&self, name: &str, arguments: &str) -> Result<String, Error>;
    /// Writes one line of the agent's log.
    fn log(&self, level: Level, text: &str);
    /// HTTP, models and the other imports that a compiled program calls directly. By default all are denied.
    #[cfg(not(target_arch = "wasm32"))]
    fn external(&self) -> &dyn external::External {
        &external::Offline
    }

    /// Environment variables with their values. In native builds only, as the next two functions: a compiled program
    /// calls the node.
    #[cfg(all(feature = "wasi", not(target_arch = "wasm32")))]
    fn environment(&self) -> Vec<(String, String)> {
        Vec::new()
    }
    /// The time in milliseconds since the Unix epoch.
    #[cfg(all(feature = "wasi", not(target_arch = "wasm32")))]
    fn now(&self) -> u64 {
        let since = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }
    /// A random number.
    #[cfg(all(feature = "wasi", not(target_arch = "wasm32")))]
    fn random(&self) -> u64 {
        use std::hash::{BuildHasher, RandomState};
        RandomState::new().hash_one(())
    }
    /// Random bytes.
    #[cfg(all(feature = "wasi", not(target_arch = "wasm32")))]
    fn random_bytes(&self, len: usize) -> Vec<u8> {
        let numbers = std::iter::repeat_with(|| self.random().to_le_bytes());
        numbers.flatten().take(len).collect()
    }

    /// Narrows the authority that later messages carry.
    ///
    /// # Errors
    /// [`Error::Denied`] if the limits would add authority, [`Error::Invalid`], or [`Error::Quota`] after 16 calls of
    /// this and the next two functions in one reaction. A host without them denies every call.
    #[cfg(feature = "authority")]
    fn narrow(&self, _limits: &Narrowing) -> Result<(), Error> {
        Err(not_offered())
    }
    /// Delegates a part of the agent's authority with later messages to `receiver`.
    ///
    /// # Errors
    /// See [`Host::narrow`].
    #[cfg(feature = "authority")]
    fn delegate(&self, _receiver: &str, _limits: &Narrowing) -> Result<(), Error> {
        Err(not_offered())
    }
    /// Later messages carry the authority that the sender of the message being handled delegated.
    ///
    /// # Errors
    /// [`Error::Denied`] if the sender delegated nothing or after [`Host::narrow`]; see there for the others.
    #[cfg(feature = "authority")]
    fn act_for_sender(&self) -> Result<(), Error> {
        Err(not_offered())
    }

    /// Sends a request at once and waits for its reply.
    ///
    /// # Errors
    /// See [`CallError`]. A host without this and the next five functions denies every call.
    #[cfg(feature = "calls")]
    fn ask(&self, _request: Outgoing) -> Result<Message, CallError> {
        Err(CallError::new("denied", "this host has no calls"))
    }
    /// Sets a timer, in place of one with the same name.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a malformed name or content type, or a time after the year 9999. [`Error::Quota`] above the
    /// limits `timers` and `kv_value_bytes`.
    #[cfg(feature = "calls")]
    fn set_timer(
        &self,
        _name: &str,
        _due: Due,
        _content_type: &str,
        _content: &[u8],
    ) -> Result<(), Error> {
        Err(unsupported("timers"))
    }
    /// Cancels a timer, and returns whether it existed.
    ///
    /// # Errors
    /// The errors of the node.
    #[cfg(feature = "calls")]
    fn cancel_timer(&self, _name: &str) -> Result<bool, Error> {
        Err(unsupported("timers"))
    }
    /// Up to `limit` timers whose names have a prefix, in byte order, after `start_after`.
    ///
    /// # Errors
    /// The errors of the node.
    #[cfg(feature = "calls")]
    fn list_timers(
        &self,
        _prefix: &str,
        _start_after: Option<&str>,
        _limit: u32,
    ) -> Result<Vec<Timer>, Error> {
        Err(unsupported("timers"))
    }
    /// Subscribes to a topic.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a malformed name, [`Error::Quota`] above 64 topics.
    #[cfg(feature = "calls")]
    fn subscribe(&self, _topic: &str) -> Result<(), Error> {
        Err(unsupported("topics"))
    }
    /// Ends a subscription, if it exists.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a malformed name or a topic of the deployment.
    #[cfg(feature = "calls")]
    fn unsubscribe(&self, _topic: &str) -> Result<(), Error> {
        Err(unsupported("topics"))
    }
}

#[cfg(feature = "calls")]
fn unsupported(interface: &str) -> Error {
    Error::Denied(format!("this host has no {interface}"))
}

#[cfg(feature = "authority")]
fn not_offered() -> Error {
    Error::Denied("no authority is handed on here".to_owned())
}
