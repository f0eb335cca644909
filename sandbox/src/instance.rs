//! One running copy of a program, which handles one message at a time.
//!
//! [`Instance::deliver`] consumes the instance and returns it with the result. An instance that trapped is not
//! returned, so it cannot be used again.

use std::sync::Arc;
use std::time::Duration;

use wasmtime::Store;

use crate::bindings::{Agent, Message};
use crate::capacity::AgentPermit;
use crate::clock::{self, PollClock};
use crate::draft::{Over, Reaction};
use crate::fault::Fault;
use crate::program::Program;
use crate::state::State;

/// The resources that a reaction used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Processor time.
    pub cpu: Duration,
    /// Time from delivery to end, without the waits for replies.
    pub wall: Duration,
    /// Calls to the node.
    pub host_calls: u32,
    /// Peak of linear memory, in bytes.
    pub memory_peak: usize,
    /// Current linear memory, in bytes; 0 if the instance has ended.
    pub memory: usize,
}

/// The result of delivering one message.
#[derive(Debug)]
pub struct Delivered<I = Instance> {
    /// The instance, for the next message. `None` if it has ended and a new one must be started.
    pub instance: Option<I>,
    /// Whether the instance ended because it was due to be replaced, not because of a failure.
    pub recycle: bool,
    /// The reaction, or the failure.
    pub result: Result<Reaction, Fault>,
    /// The resources used.
    pub usage: Usage,
}

impl<I> Delivered<I> {
    /// The same result, with its instance converted.
    pub fn map<J>(self, convert: impl FnOnce(I) -> J) -> Delivered<J> {
        Delivered {
            instance: self.instance.map(convert),
            recycle: self.recycle,
            result: self.result,
            usage: self.usage,
        }
    }
}

/// One running copy of a program.
pub struct Instance {
    live: Box<Live>,
    program: Program,
    handled: u64,
    last_was_long: bool,
}

impl std::fmt::Debug for Instance {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Instance")
            .field("program", &self.program.digest())
            .field("handled", &self.handled)
            .field("memory_bytes", &self.memory_bytes())
            .finish_non_exhaustive()
    }
}

/// The store with its instance and reserved resources, which moves between the lanes.
pub(crate) struct Live {
    store: Store<State>,
    agent: Agent,
    // Last: resources are released after the store is dropped.
    _permit: Arc<AgentPermit>,
}

impl Live {
    pub(crate) fn new(store: Store<State>, agent: Agent, permit: Arc<AgentPermit>) -> Self {
        Self {
            store,
            agent,
            _permit: permit,
        }
    }

    /// Handles one message. The `bool` is `true` if the instance can be used again.
    async fn react(&mut self, message: &Message) -> (Result<Reaction, Fault>, bool) {
        self.store.set_epoch_deadline(1);
        let handler = self.agent.caxton_agent_handler();
        let answer = handler.call_handle_message(&mut self.store, message).await;
        let state = self.store.data_mut();
        match answer {
            Ok(Ok(returned)) => (state.conclude(returned), true),
            Ok(Err(error)) => (Err(Fault::Agent(error)), true),
            Err(error) => (Err(state.fault(&error)), false),
        }
    }
}

impl State {
    /// Adds the returned messages to the draft and completes the reaction.
    fn conclude(&mut self, returned: Vec<crate::bindings::Outgoing>) -> Result<Reaction, Fault> {
        for message in returned {
            if self.is_in_worker {
                // The node admits it with the answer, which saves a round trip.
                self.draft
                    .add_with(&self.limits, message, |_| Ok(String::new()))?;
            } else {
                self.draft.add(&self.limits, &*self.host, message)?;
            }
        }
        Ok(std::mem::take(&mut self.draft).finish())
    }
}

/// The result of a lane, with the usage read from the store.
struct LaneResult {
    live: Option<Box<Live>>,
    result: Result<Reaction, Fault>,
    usage: Usage,
}

impl LaneResult {
    /// Ends the reaction and reads its usage.
    fn of(mut live: Box<Live>, result: Result<Reaction, Fault>, is_usable: bool) -> Self {
        let state = live.store.data_mut();
        state.end();
        let usage = Usage {
            host_calls: state.calls,
            memory_peak: state.memory.peak,
            memory: if is_usable { state.memory.now } else { 0 },
            ..Usage::default()
        };
        Self {
            live: is_usable.then_some(live),
            result,
            usage,
        }
    }
}

impl Instance {
    pub(crate) fn new(program: Program, live: Live) -> Self {
        Self {
            live: Box::new(live),
            program,
            handled: 0,
            last_was_long: false,
        }
    }

    /// Leaves the admission of returned messages to the node. They have no id.
    pub(crate) fn in_worker(mut self) -> Self {
        self.live.store.data_mut().is_in_worker = true;
        self
    }

    /// Its limit `wall`.
    pub(crate) fn wall(&self) -> Duration {
        self.live.store.data().limits.wall
    }

    /// The clock of its reactions.
    pub(crate) fn clock(&self) -> Arc<PollClock> {
        Arc::clone(&self.live.store.data().clock)
    }

    /// Current linear memory, in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.live.store.data().memory.now
    }

    /// The number of messages delivered.
    #[must_use]
    pub fn handled(&self) -> u64 {
        self.handled
    }

    /// The program it is a copy of.
    #[must_use]
    pub fn program(&self) -> &Program {
        &self.program
    }

    /// Delivers one message and waits for the reaction, within the limits of the instance.
    ///
    /// # Cancel safety
    /// Dropping the future drops the instance; the reaction has no effect.
    pub async fn deliver(mut self, message: Message) -> Delivered {
        let limits = &self.live.store.data().limits;
        let messages_max = limits.recycle_after_messages;
        let memory_max = limits.recycle_at_memory_bytes();
        if let Err(over) = Over::check("message_bytes", message.bytes(), limits.message_bytes) {
            return Delivered {
                usage: Usage {
                    memory: self.memory_bytes(),
                    memory_peak: self.memory_bytes(),
                    ..Usage::default()
                },
                instance: Some(self),
                recycle: false,
                result: Err(over.into()),
            };
        }
        // Borrowed: all threads would contend for the engine's reference count.
        let engine = &self.program.engine().inner;
        let Some(running) = engine.ticker.enter() else {
            return stopped();
        };
        let begun = clock::now();
        let state = self.live.store.data_mut();
        state.begin(begun);
        state.running = Some(running);
        let poll_clock = Arc::clone(&self.live.store.data().clock);
        let mut live = self.live;
        let work = Box::pin(async move {
            let (result, is_usable) = live.react(&message).await;
            LaneResult::of(live, result, is_usable)
        });
        let ran = engine.lane.run(&poll_clock, self.last_was_long, work);
        let Ok(ran) = ran.await else {
            return stopped();
        };
        let LaneResult {
            live,
            result,
            mut usage,
        } = ran.output;
        usage.cpu = poll_clock.spent();
        usage.wall = if ran.was_uninterrupted {
            usage.cpu
        } else {
            clock::now().saturating_duration_since(begun + poll_clock.waited())
        };
        let handled = self.handled.saturating_add(1);
        let instance = live.map(|live| Self {
            live,
            program: self.program,
            handled,
            last_was_long: ran.was_long,
        });
        let is_due = handled >= messages_max || usage.memory >= memory_max;
        let recycle = is_due && instance.is_some();
        Delivered {
            instance: instance.filter(|_| !recycle),
            recycle,
            result,
            usage,
        }
    }
}

impl Instance {
    /// Calls the program without time limit, accounting or lanes, and drops the result. Only a baseline for
    /// benchmarks, never for a tenant's message.
    ///
    /// # Errors
    /// The program trapped; the instance cannot be used again.
    pub async fn call_bare(&mut self, message: &Message) -> Result<(), Fault> {
        /// A deadline that is never reached.
        const NEVER: u64 = 1 << 40;
        let live = &mut self.live;
        live.store.set_epoch_deadline(NEVER);
        let handler = live.agent.caxton_agent_handler();
        let answer = handler.call_handle_message(&mut live.store, message).await;
        match answer {
            Ok(_answer) => Ok(()),
            Err(error) => Err(live.store.data_mut().fault(&error)),
        }
    }
}

fn stopped() -> Delivered {
    Delivered {
        instance: None,
        recycle: false,
        result: Err(Fault::Stopped),
        usage: Usage::default(),
    }
}
