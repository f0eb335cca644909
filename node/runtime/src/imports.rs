//! The imports of a program: the functions that it can call on its node. Implements the sandbox's `Host`.

mod log;
mod sending;
mod tasks;

use std::{
    fmt::Display,
    future::ready,
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::AtomicBool},
    time::Duration,
};

use caxton_actors::{
    agent::Run,
    conversation::RESERVED,
    envelope::Spending,
    key_copy::KeyCopy,
    ports::{Ledger, LedgerError, PartitionId, StartOrder, unix_ms},
    timers::StoredTimers,
};
use caxton_capabilities::{Address, AgentId, Principal};
use caxton_sandbox::{
    AgentError, AwaitedEvent, AwaitedReply, ExternalCall, Host, Level, Limits, Narrowing, NewTimer,
    Outgoing, ProgramClock, Task, Timer,
};

pub(crate) use self::tasks::is_trial;
use crate::{
    authority::SenderAuthority,
    calls::Requests,
    external::{CallEffects, OpenCalls, RunBudget, SharedLimits, Work},
    host::ProgramHost,
    messages::{invalid, topic},
    triggers::{Timers, TriggerChanges},
};

/// The host of one instance.
pub(crate) struct AgentHost {
    agent: AgentId,
    /// The id under which the ledger has its keys.
    keys: AgentId,
    address: Address,
    /// The ledger with its keys.
    partition: Option<PartitionId>,
    ledger: Arc<dyn Ledger>,
    pub(crate) authority: SenderAuthority,
    node: ProgramHost,
    /// Shared with the tasks of its external calls.
    noted: Arc<CallEffects>,
    /// Whether a `send` during the current message has failed because its receiver is stopped.
    has_met_stopped: AtomicBool,
    /// The keys that a migration reads, or a query beside a run. Neither may have other effects.
    copy: Option<Arc<KeyCopy>>,
    pub(crate) run: Option<Arc<Run>>,
    is_remote: bool,
    pub(crate) limits: Arc<Limits>,
    shared_limits: SharedLimits,
    pub(crate) requests: Arc<Requests>,
    effects: Mutex<Effects>,
}

/// What the current reaction has done besides messages and keys.
#[derive(Default)]
struct Effects {
    triggers: TriggerChanges,
    /// Copies of its publications, and the bytes of the durable ones.
    copies: usize,
    durable_bytes: usize,
    /// `None` until its first external call.
    external: Option<OpenCalls>,
    budget: Option<Arc<RunBudget>>,
}

impl Host for AgentHost {
    fn log(&self, level: Level, text: String) {
        // The log has these lines from before the wait.
        if level != Level::Error && self.run.as_deref().is_some_and(Run::is_catching_up) {
            return;
        }
        let level = match level {
            Level::Debug => "debug",
            Level::Info => "info",
            Level::Warn => "warn",
            Level::Error => "error",
        };
        self.write_log(level, &text);
    }

    fn admit(&self, message: &Outgoing) -> Result<String, AgentError> {
        self.admit_message(message)
    }

    fn ask(&self, request: Outgoing, timeout: Duration) -> AwaitedReply {
        self.ask_and_wait(request, timeout)
            .unwrap_or_else(|error| Box::pin(ready(Err(error.into()))))
    }

    fn set_timer(&self, timer: NewTimer) -> Result<(), AgentError> {
        self.refuse_on_copy()?;
        self.with_timers(|changes, timers| changes.set(timers, timer, self.limits.timers))?
    }

    fn cancel_timer(&self, name: &str) -> Result<bool, AgentError> {
        self.refuse_on_copy()?;
        self.with_timers(|changes, timers| changes.cancel(timers, name))
    }

    fn timers(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<Timer>, AgentError> {
        self.with_timers(|changes, timers| changes.list(timers, prefix, after, limit))
    }

    fn set_subscribed(&self, name: &str, is_subscribed: bool) -> Result<(), AgentError> {
        self.refuse_on_copy()?;
        let topic = topic(name)?;
        // The trial of a new agent has no port, and no effect.
        let Some(port) = self.node.gateway.routes().actor(&self.address) else {
            return Ok(());
        };
        self.effects()
            .triggers
            .subscribe(&port, topic, is_subscribed)
    }

    fn narrow(&self, limits: &Narrowing) -> Result<(), AgentError> {
        self.authority.narrow(limits)
    }

    fn delegate(&self, receiver: &str, limits: &Narrowing) -> Result<(), AgentError> {
        self.authority.delegate(receiver, limits)
    }

    fn act_for_sender(&self) -> Result<(), AgentError> {
        self.authority.act_for_sender()
    }

    fn find(&self, service: &str) -> Vec<String> {
        let found = self.node.gateway.find(&self.address.tenant, service);
        let found = found.iter().map(ToString::to_string).collect();
        match &self.run {
            Some(run) => run.found(found),
            None => found,
        }
    }

    fn time(&self, clock: ProgramClock, now_ns: u64) -> u64 {
        self.run.as_ref().map_or(now_ns, |run| match clock {
            ProgramClock::Wall => run.wall_clock(now_ns),
            ProgramClock::Monotonic => run.monotonic_clock(now_ns),
            ProgramClock::MonotonicAhead => run.next_monotonic_clock(),
        })
    }

    fn random(&self, length: usize) -> Option<Vec<u8>> {
        Some(
            self.run
                .as_ref()?
                .random(length, || self.node.environment.bytes()),
        )
    }

    fn kv_get(&self, key: &str) -> Result<Option<Vec<u8>>, AgentError> {
        refuse_reserved(key)?;
        let value = match &self.copy {
            Some(copy) => copy.get(&*self.ledger, self.keys, key),
            None => self.ledger.kv_get(self.keys, key),
        };
        value.map_err(|error| self.failed(&error))
    }

    fn kv_keys(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, AgentError> {
        refuse_reserved(prefix)?;
        // The runtime's own keys sort before all others except those that start with U+0000.
        let own = format!("{RESERVED}\u{10ffff}");
        let after = after.filter(|after| **after > *own).unwrap_or(&own);
        let keys = match &self.copy {
            Some(copy) => copy.keys(&*self.ledger, self.keys, prefix, Some(after), limit),
            None => self.ledger.kv_keys(self.keys, prefix, Some(after), limit),
        };
        keys.map_err(|error| self.failed(&error))
    }

    fn placeholder(&self, name: &str) -> Result<String, AgentError> {
        self.node
            .external
            .placeholder(name, self.agent, &self.address)
    }

    fn begin_external(&self, call: ExternalCall) -> Result<u32, AgentError> {
        self.begin(Work::External(call))
    }

    fn begin_task(&self, task: Task) -> Result<u32, AgentError> {
        self.begin(self.work_of(task)?)
    }

    fn promise_url(&self, name: &str) -> Result<String, AgentError> {
        let url = self.run.as_ref().and_then(|run| run.promise_url(name));
        url.ok_or_else(|| AgentError::NotFound("the run has not started this promise".to_owned()))
    }

    fn external_event(&self, calls: Vec<u32>, timeout: Option<Duration>) -> AwaitedEvent {
        self.effects()
            .external
            .get_or_insert_default()
            .event(&self.node.external, calls, timeout)
    }

    fn end_external(&self, call: u32) {
        self.effects()
            .external
            .iter()
            .for_each(|calls| calls.end(&self.node.external, call));
    }
}

impl AgentHost {
    pub(crate) fn new(order: &StartOrder, node: ProgramHost, limits: Arc<Limits>) -> Self {
        let address = order.address.clone();
        Self {
            agent: order.agent,
            keys: order.keys_id(),
            partition: order.home.partition(),
            ledger: Arc::clone(order.home.ledger()),
            authority: SenderAuthority::new(
                address.clone(),
                node.gateway.clone(),
                Arc::clone(&node.environment),
            ),
            address,
            shared_limits: SharedLimits {
                calls: node.wasm.is_set(&order.version, "run_calls"),
                tokens: node.wasm.is_set(&order.version, "run_tokens"),
            },
            node,
            noted: Arc::default(),
            has_met_stopped: AtomicBool::new(false),
            copy: order.copy.clone(),
            run: order.run.clone(),
            is_remote: order.version.is_remote(),
            limits,
            requests: Arc::default(),
            effects: Mutex::default(),
        }
    }

    fn effects(&self) -> MutexGuard<'_, Effects> {
        self.effects.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The timers and subscriptions that were changed since the last call, and what was spent. Cancels external calls that are still open.
    pub(crate) fn take_effects(&self) -> (TriggerChanges, Spending) {
        let Effects {
            triggers, budget, ..
        } = mem::take(&mut *self.effects());
        (
            triggers,
            budget.map(|budget| budget.used()).unwrap_or_default(),
        )
    }

    fn now_ms(&self) -> u64 {
        unix_ms(self.node.environment.now())
    }

    fn refuse_on_copy(&self) -> Result<(), AgentError> {
        let denied = || match self.authority.envelope() {
            Some(handled) if handled.sender != Principal::Node => {
                self.failed(&"meanwhile a query can only read keys and reply")
            }
            _ => AgentError::Denied("a migration can change only keys".to_owned()),
        };
        self.copy.is_none().then_some(()).ok_or_else(denied)
    }

    fn with_timers<T>(
        &self,
        call: impl FnOnce(&mut TriggerChanges, Timers<'_>) -> Result<T, LedgerError>,
    ) -> Result<T, AgentError> {
        let handled = self.authority.envelope();
        let timers = Timers {
            stored: StoredTimers::of(&*self.ledger, self.keys),
            handled: handled.as_deref(),
            now_ms: self.now_ms(),
        };
        call(&mut self.effects().triggers, timers).map_err(|error| self.failed(&error))
    }

    /// Records a failure of the node, so that the current message has no effect and a durable one is handled again.
    fn failed(&self, error: &dyn Display) -> AgentError {
        self.noted
            .note_outage(self.run.as_deref(), error.to_string());
        AgentError::Failed(error.to_string())
    }

    pub(crate) fn take_outage(&self) -> Option<String> {
        let mut outage = self
            .noted
            .outage
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        outage.take()
    }
}

fn refuse_reserved(key: &str) -> Result<(), AgentError> {
    if key.starts_with(RESERVED) {
        return Err(invalid(
            "keys that start with U+0001 are reserved for the runtime",
        ));
    }
    Ok(())
}
