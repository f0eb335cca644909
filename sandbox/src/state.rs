//! The state of an instance in its store: the host, the limits, the running reaction, and the accounting of
//! memory and time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use wasmtime::{ResourceLimiter, Result, Trap, WasmBacktrace};

use crate::PromptOptions;
use crate::backtrace;
use crate::bindings::Level;
use crate::clock::{self, PollClock};
use crate::draft::{Over, ReactionDraft};
use crate::fault::{Fault, first_line};
use crate::host::Host;
use crate::limits::Limits;
use crate::log_budget::{LineDecision, LogBudget, one_line};
use crate::ticker::Running;
use crate::wasi;

/// How long a reaction may wait for cores, besides its `wall`.
const CORE_WAIT_MAX: Duration = Duration::from_secs(60);

/// Bytes of linear memory, all memories of the instance together.
#[derive(Debug, Default)]
pub(crate) struct MemoryUse {
    pub(crate) now: usize,
    pub(crate) peak: usize,
    /// The last growth that was granted, subtracted again if the pool then fails to provide it.
    granted: usize,
    /// Whether a growth was refused in this reaction: a trap after that is most likely its consequence.
    refused: bool,
}

pub(crate) struct State {
    pub(crate) host: Arc<dyn Host>,
    pub(crate) limits: Arc<Limits>,
    /// The program's environment variables.
    pub(crate) environment: Arc<BTreeMap<String, String>>,
    /// The text that the program carries, see `compile::argument`.
    pub(crate) argument: Option<Arc<str>>,
    /// `None` until the program calls a function of WASI.
    pub(crate) wasi: Option<Box<wasi::Context>>,
    pub(crate) draft: ReactionDraft,
    pub(crate) memory: MemoryUse,
    logs: LogBudget,
    /// The last error of the reaction, if the rate limit dropped it. Before a trap it is the text of a panic.
    dropped_error: Option<String>,
    pub(crate) clock: Arc<PollClock>,
    /// When the reaction ends even if it has only waited for a core.
    deadline: Instant,
    /// How long the reaction has slept.
    pub(crate) slept: Duration,
    /// Keeps the ticker active while the program reacts to a message.
    pub(crate) running: Option<Running>,
    /// Host calls of the reaction.
    pub(crate) calls: u32,
    /// Those of the next prompt.
    pub(crate) prompt_options: Option<Box<PromptOptions>>,
    /// Whether the host is in another process.
    pub(crate) is_in_worker: bool,
    /// The reason why the sandbox stopped the program, if it did.
    stopped_for: Option<Fault>,
}

impl State {
    pub(crate) fn new(
        host: Arc<dyn Host>,
        limits: Arc<Limits>,
        environment: Arc<BTreeMap<String, String>>,
    ) -> Self {
        let now = clock::now();
        Self {
            logs: LogBudget::new(limits.log_lines_per_s, now),
            dropped_error: None,
            deadline: now + limits.wall + CORE_WAIT_MAX,
            slept: Duration::ZERO,
            draft: ReactionDraft::default(),
            memory: MemoryUse::default(),
            clock: Arc::new(PollClock::new()),
            running: None,
            calls: 0,
            prompt_options: None,
            is_in_worker: false,
            stopped_for: None,
            wasi: None,
            argument: None,
            host,
            limits,
            environment,
        }
    }

    /// Starts the clocks for a reaction.
    pub(crate) fn begin(&mut self, now: Instant) {
        self.calls = 0;
        self.prompt_options = None;
        self.memory.refused = false;
        self.memory.peak = self.memory.now;
        self.deadline = now + self.limits.wall + CORE_WAIT_MAX;
        self.slept = Duration::ZERO;
        self.stopped_for = None;
        self.clock.reset(now);
    }

    /// Ends a reaction. Drops the rest of the draft: it belongs to no later reaction,
    /// and ten thousand idle agents must not hold two megabytes each.
    pub(crate) fn end(&mut self) {
        self.running = None;
        self.draft = ReactionDraft::default();
        self.dropped_error = None;
        if self.wasi.is_some() {
            self.end_lines();
            self.wasi().end();
        }
    }

    /// Counts one host call; `Err` traps the program.
    pub(crate) fn charge(&mut self) -> Result<()> {
        self.calls = self.calls.saturating_add(1);
        match Over::calls(self.calls, &self.limits) {
            Ok(()) => Ok(()),
            Err(over) => Err(self.stop(over.into())),
        }
    }

    /// Checks the size of a result before the node creates it; `Err` traps the program.
    pub(crate) fn check_copy(&mut self, bytes: usize) -> Result<()> {
        Over::check("copy_bytes", bytes, self.limits.copy_bytes)
            .map_err(|over| self.stop(over.into()))
    }

    /// Writes a line of `log.write`.
    pub(crate) fn log(&mut self, level: Level, text: &str) {
        let is_dropped = !self.log_line(level, text);
        if level == Level::Error {
            self.dropped_error = is_dropped.then(|| one_line(text, self.limits.log_line_bytes));
        }
    }

    /// Writes one line to the agent's log; `false` if the rate limit drops it.
    pub(crate) fn log_line(&mut self, level: Level, text: &str) -> bool {
        let LineDecision::Write { dropped } = self.logs.line(clock::now()) else {
            return false;
        };
        self.report_dropped(dropped);
        self.host
            .log(level, one_line(text, self.limits.log_line_bytes));
        true
    }

    fn report_dropped(&self, dropped: u64) {
        if dropped > 0 {
            let text = format!("{dropped} log lines dropped: over the rate limit");
            self.host.log(Level::Warn, text);
        }
    }

    /// Completes the log of an instance that ends by a fault: no later line can report what was dropped.
    fn end_log(&mut self) {
        if let Some(text) = self.dropped_error.take() {
            self.log_above_limit(text);
        }
        let dropped = self.logs.take_dropped();
        self.report_dropped(dropped);
    }

    /// Writes an error that the rate limit has dropped, because it names the cause of a fault.
    pub(crate) fn log_above_limit(&mut self, line: String) {
        self.logs.forget_dropped();
        self.host.log(Level::Error, line);
    }

    /// What is left of `wall`, which counts running and sleeping. Must be called within a poll.
    pub(crate) fn wall_left(&self) -> Duration {
        self.limits
            .wall
            .saturating_sub(self.clock.charged() + self.slept)
    }

    /// Whether the program has exceeded a time limit. Called each millisecond while it runs.
    pub(crate) fn must_end(&mut self) -> bool {
        // One reading for both limits: if they are equal, a later one could blame `wall` for a program that has only computed.
        let cpu = self.clock.charged();
        let (limit, max) = if cpu >= self.limits.cpu {
            ("cpu", self.limits.cpu)
        } else if cpu + self.slept >= self.limits.wall || clock::now() >= self.deadline {
            ("wall", self.limits.wall)
        } else {
            return false;
        };
        self.stopped_for = Some(Fault::OutOfTime { limit, max });
        true
    }

    /// Interrupts a long host call like running code: others can continue, and `Err` traps a program that has exceeded a
    /// time limit.
    pub(crate) async fn interrupt(&mut self) -> Result<()> {
        if self.must_end() {
            return Err(wasmtime::Error::new(Trap::Interrupt));
        }
        tokio::task::yield_now().await;
        Ok(())
    }

    /// Waits without running: the deadline moves, and the ticker may sleep. `Err` traps the program
    /// because the engine was stopped meanwhile.
    pub(crate) async fn wait<T>(&mut self, future: impl Future<Output = T>) -> Result<T> {
        let paused = self.running.take().map(Running::pause);
        self.clock.wait_begins();
        let output = future.await;
        self.deadline += self.clock.wait_ends();
        if let Some(paused) = paused {
            self.running = Some(paused.resume().ok_or_else(|| self.stop(Fault::Stopped))?);
        }
        Ok(output)
    }

    /// Ends the program with `fault`: a host call must return the error.
    pub(crate) fn stop(&mut self, fault: Fault) -> wasmtime::Error {
        let error = wasmtime::Error::new(fault.clone());
        self.stopped_for = Some(fault);
        error
    }

    /// Converts the error of a failed call, and adds the text of an exception.
    pub(crate) fn fault(&mut self, error: &wasmtime::Error) -> Fault {
        let mut fault = self.cause(error);
        if let Fault::Trap { exception, .. } | Fault::Exit { exception, .. } = &mut fault {
            *exception = self.exception();
        }
        if !matches!(fault, Fault::Suspended) {
            self.end_log();
        }
        fault
    }

    /// The reason of a failed call: the sandbox's own has precedence over wasmtime's.
    fn cause(&mut self, error: &wasmtime::Error) -> Fault {
        if let Some(fault) = self.stopped_for.take() {
            return fault;
        }
        let trap = error.downcast_ref::<Trap>();
        // In wasmtime 48 the error of the copy quota has no type, only this text.
        let text = first_line(error);
        if text.contains("too much data is being copied") {
            let max = u64::try_from(self.limits.copy_bytes).unwrap_or(u64::MAX);
            return Over {
                limit: "copy_bytes",
                value: max.saturating_add(1),
                max,
            }
            .into();
        }
        if self.memory.refused && !matches!(trap, Some(Trap::StackOverflow)) {
            return Fault::OutOfMemory {
                max: self.limits.memory_bytes,
            };
        }
        let mut code = trap.map_or(text, backtrace::reason);
        if let Some(frames) = error.downcast_ref::<WasmBacktrace>() {
            code.push_str(&backtrace::place(frames));
        }
        Fault::trap(code)
    }
}

impl ResourceLimiter for State {
    fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> Result<bool> {
        let more = desired.saturating_sub(current);
        let total = self.memory.now.saturating_add(more);
        if total > self.limits.memory_bytes || maximum.is_some_and(|max| desired > max) {
            self.memory.refused = true;
            return Ok(false);
        }
        self.memory.now = total;
        self.memory.granted = more;
        self.memory.peak = self.memory.peak.max(total);
        Ok(true)
    }

    fn memory_grow_failed(&mut self, _: wasmtime::Error) -> Result<()> {
        let granted = std::mem::take(&mut self.memory.granted);
        self.memory.now = self.memory.now.saturating_sub(granted);
        self.memory.refused = true;
        Ok(())
    }

    fn table_growing(&mut self, _: usize, desired: usize, maximum: Option<usize>) -> Result<bool> {
        Ok(desired <= self.limits.table_elements && maximum.is_none_or(|max| desired <= max))
    }

    fn instances(&self) -> usize {
        self.limits.instances
    }

    fn tables(&self) -> usize {
        self.limits.tables
    }

    fn memories(&self) -> usize {
        self.limits.memories
    }
}
