//! The host of an instance in a worker: forwards each call to the node, and waits for its result.

use std::collections::HashMap;
use std::io::{self, BufReader};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex};
use std::thread::{self, ThreadId};
use std::time::Duration;

use tokio::sync::oneshot;

use super::channel::{Outbox, lock, read_frame, write_frame};
use super::child::Escape;
use super::protocol::{Call, Order, Report};
use super::wire::Wire;
use crate::{
    AgentError, AwaitedEvent, AwaitedReply, CallError, ExternalCall, Host, Level, Narrowing,
    NewTimer, Outgoing, ProgramClock, Task, Timer,
};

/// The ways to the node.
pub(super) struct Calls {
    /// The thread of short reactions, and its socket.
    main: ThreadId,
    short: Mutex<BufReader<UnixStream>>,
    long: Mutex<BufReader<UnixStream>>,
    escape: Option<Escape>,
    pub(super) reports: Outbox,
    /// The instances that wait for a reply or an event.
    pub(super) asking: Mutex<HashMap<u64, oneshot::Sender<Order>>>,
}

impl Calls {
    pub(super) fn new(short: UnixStream, long: UnixStream, escape: Option<Escape>) -> Self {
        Self {
            main: thread::current().id(),
            short: Mutex::new(BufReader::new(short)),
            long: Mutex::new(BufReader::new(long)),
            escape,
            reports: Outbox::default(),
            asking: Mutex::default(),
        }
    }
}

pub(super) struct Proxy {
    pub(super) instance: u64,
    pub(super) calls: Arc<Calls>,
}

impl Proxy {
    /// Sends a report, and waits for the order that continues the reaction.
    fn report(&self, report: Report) -> oneshot::Receiver<Order> {
        let (order, ordered) = oneshot::channel();
        lock(&self.calls.asking).insert(self.instance, order);
        self.calls.reports.push(&(self.instance, report));
        ordered
    }

    fn call<T: Wire>(&self, call: Call) -> Result<T, AgentError> {
        let calls = &*self.calls;
        let is_short = thread::current().id() == calls.main;
        let mut socket = lock(if is_short { &calls.short } else { &calls.long });
        let sent = write_frame(socket.get_ref(), &(self.instance, call));
        // The node has ended, or is about to end this worker.
        let lost = |error: io::Error| Err(AgentError::Failed(error.to_string()));
        sent.and_then(|()| read_frame(&mut *socket))
            .unwrap_or_else(lost)
    }
}

/// The node ends a worker that sends a longer list, so a program must not be able to cause one.
fn bounded(limits: &Narrowing) -> Result<Narrowing, AgentError> {
    let rights = limits.rights.as_ref().map_or(0, Vec::len);
    let performatives = limits.performatives.as_ref().map_or(0, Vec::len);
    if rights.max(performatives) > String::LIST_MAX {
        return Err(AgentError::Invalid(format!(
            "a narrowing has at most {} rights and performatives",
            String::LIST_MAX
        )));
    }
    Ok(limits.clone())
}

impl Host for Proxy {
    fn log(&self, level: Level, text: String) {
        let text = match self.calls.escape {
            Some(escape) => escape(&text),
            None => text,
        };
        let _written: Result<(), _> = self.call(Call::Log(level, text));
    }

    fn admit(&self, message: &Outgoing) -> Result<String, AgentError> {
        self.call(Call::Admit(message.clone()))
    }

    fn narrow(&self, limits: &Narrowing) -> Result<(), AgentError> {
        self.call(Call::Narrow(bounded(limits)?))
    }

    fn delegate(&self, receiver: &str, limits: &Narrowing) -> Result<(), AgentError> {
        self.call(Call::Delegate(receiver.to_owned(), bounded(limits)?))
    }

    fn act_for_sender(&self) -> Result<(), AgentError> {
        self.call(Call::ActForSender)
    }

    /// The node keeps the time.
    fn ask(&self, request: Outgoing, _timeout: Duration) -> AwaitedReply {
        let ordered = self.report(Report::Asks(request));
        Box::pin(async move {
            match ordered.await {
                Ok(Order::Reply(reply)) => reply,
                _ => Err(CallError::new("stopped", "the instance was removed")),
            }
        })
    }

    fn set_timer(&self, timer: NewTimer) -> Result<(), AgentError> {
        self.call(Call::SetTimer(timer))
    }

    fn cancel_timer(&self, name: &str) -> Result<bool, AgentError> {
        self.call(Call::CancelTimer(name.to_owned()))
    }

    fn timers(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<Timer>, AgentError> {
        self.call(Call::Timers(
            prefix.to_owned(),
            after.map(str::to_owned),
            limit,
        ))
    }

    fn set_subscribed(&self, topic: &str, is_subscribed: bool) -> Result<(), AgentError> {
        self.call(Call::SetSubscribed(topic.to_owned(), is_subscribed))
    }

    fn find(&self, service: &str) -> Vec<String> {
        let found: String = self
            .call(Call::Find(service.to_owned()))
            .unwrap_or_default();
        found.lines().map(str::to_owned).collect()
    }

    fn kv_get(&self, key: &str) -> Result<Option<Vec<u8>>, AgentError> {
        self.call(Call::Get(key.to_owned()))
    }

    fn kv_keys(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, AgentError> {
        self.call(Call::Keys(
            prefix.to_owned(),
            after.map(str::to_owned),
            limit,
        ))
    }

    fn placeholder(&self, name: &str) -> Result<String, AgentError> {
        self.call(Call::Placeholder(name.to_owned()))
    }

    fn begin_external(&self, call: ExternalCall) -> Result<u32, AgentError> {
        self.call(Call::BeginExternal(call))
    }

    fn begin_task(&self, task: Task) -> Result<u32, AgentError> {
        self.call(Call::BeginTask(task))
    }

    fn promise_url(&self, name: &str) -> Result<String, AgentError> {
        self.call(Call::PromiseUrl(name.to_owned()))
    }

    fn external_event(&self, calls: Vec<u32>, timeout: Option<Duration>) -> AwaitedEvent {
        let ordered = self.report(Report::Awaits(calls, timeout));
        Box::pin(async move {
            match ordered.await {
                Ok(Order::Event(event)) => event,
                _ => None,
            }
        })
    }

    fn end_external(&self, call: u32) {
        let _ended: Result<(), _> = self.call(Call::EndExternal(call));
    }

    fn time(&self, clock: ProgramClock, now_ns: u64) -> u64 {
        self.call(Call::Time(clock, now_ns)).unwrap_or(now_ns)
    }

    fn random(&self, length: usize) -> Option<Vec<u8>> {
        self.call(Call::Random(length)).unwrap_or_default()
    }
}
