//! The shared engine: one pool of instances, one epoch ticker and one slow lane for all programs of a node.
//!
//! Only [`tunables`] sets what compiled code depends on, so that the compile child and the node agree. The pool's
//! sizes are not part of that: the child has no pool.

use std::path::Path;
use std::sync::Arc;

use wasmtime::{Config, PoolingAllocationConfig, Strategy, WasmFeatures};

use crate::backtrace;
use crate::capacity::{Capacity, Rooms};
use crate::lane::SlowLane;
use crate::limits::Limits;
use crate::link;
use crate::program::{LoadError, Program};
use crate::state::State;
use crate::ticker::Ticker;

/// Stack of a program: 512 KiB, half of its fiber's. Deeper recursion traps.
const WASM_STACK_BYTES: usize = 512 << 10;
/// Stack of a fiber: the program's, and as much again for host calls. 1 MiB of address space for each
/// agent, of which two or three pages become resident.
const FIBER_STACK_BYTES: usize = 1 << 20;
/// Dropped instances whose slots are still being cleaned.
const LEAVING_MAX: usize = 64;
/// Heap for one core instance's tables of functions, globals and imports; Python's largest takes 0.5 MiB.
const CORE_INSTANCE_BYTES_MAX: usize = 2 << 20;
/// The same for a whole component.
const COMPONENT_INSTANCE_BYTES_MAX: usize = 4 << 20;
/// Memory that is zeroed instead of returned to the kernel: restarting a small program takes 3 µs instead of 5.
/// Costs up to 128 KiB of resident memory for each slot that was ever used.
const MEMORY_KEEP_RESIDENT_BYTES: usize = 128 << 10;
/// The same for tables.
const TABLE_KEEP_RESIDENT_BYTES: usize = 16 << 10;

/// The size of an engine.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct EngineConfig {
    /// Limit of live instances, at most 20,000. See [`crate::agents_by_map_count`].
    pub agents_max: usize,
    /// Threads for long reactions: one for each core.
    pub slow_lane_threads: usize,
    /// Whether those threads get only processor time that nothing else on the machine wants. Also for workers.
    pub is_idle_priority: bool,
}

impl EngineConfig {
    /// An engine for as many agents as a process with `max_map_count` kernel mappings can hold.
    #[must_use]
    pub fn for_host(max_map_count: u64, cores: usize) -> Self {
        Self {
            agents_max: crate::capacity::agents_by_map_count(max_map_count),
            slow_lane_threads: cores.max(1),
            is_idle_priority: true,
        }
    }

    /// An engine for `agents_max` agents on `cores` cores.
    #[must_use]
    pub fn for_agents(agents_max: usize, cores: usize) -> Self {
        Self {
            agents_max,
            slow_lane_threads: cores.max(1),
            is_idle_priority: true,
        }
    }
}

/// The engine could not be created. Nothing is left running.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// The pool cannot be created: too little address space, too few mappings, or a machine
    /// that wasmtime does not support.
    #[error("creating a pool for {agents_max} agents")]
    Pool {
        /// The number of agents.
        agents_max: usize,
        /// wasmtime's error.
        source: wasmtime::Error,
    },
    /// A thread could not be started.
    #[error("starting the thread of the {what}")]
    Thread {
        /// The purpose of the thread.
        what: &'static str,
        /// The system's error.
        source: std::io::Error,
    },
}

/// Runs programs. Cheap to clone; all clones share one engine.
#[derive(Clone)]
pub struct Engine {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) wasm: wasmtime::Engine,
    pub(crate) linker: wasmtime::component::Linker<State>,
    pub(crate) rooms: Arc<Rooms>,
    pub(crate) lane: SlowLane,
    pub(crate) ticker: Ticker,
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Engine")
            .field("capacity", &self.capacity())
            .finish_non_exhaustive()
    }
}

impl Engine {
    /// Creates the pool and starts the threads.
    ///
    /// # Errors
    /// The pool or a thread could not be created; nothing is left running.
    pub fn new(config: EngineConfig) -> Result<Self, EngineError> {
        let capacity = Capacity::for_agents(config.agents_max);
        let mut wasm = tunables();
        wasm.allocation_strategy(pool(&capacity));
        Self::start(
            &wasm,
            capacity,
            config.slow_lane_threads,
            config.is_idle_priority,
        )
    }

    /// The engine of a worker. It has no pool, whose mappings would cost each tenant megabytes; the node counts its instances.
    pub(crate) fn of_worker(
        slow_lane_threads: usize,
        is_idle_priority: bool,
    ) -> Result<Self, EngineError> {
        Self::start(
            &tunables(),
            Capacity::for_agents(usize::MAX),
            slow_lane_threads,
            is_idle_priority,
        )
    }

    pub(crate) fn is_idle_priority(&self) -> bool {
        self.inner.lane.is_idle_priority
    }

    fn start(
        wasm: &Config,
        capacity: Capacity,
        slow_lane_threads: usize,
        is_idle_priority: bool,
    ) -> Result<Self, EngineError> {
        let pool_error = |source| EngineError::Pool {
            agents_max: capacity.agents.max,
            source,
        };
        let wasm = wasmtime::Engine::new(wasm).map_err(pool_error)?;
        let linker = link::linker(&wasm).map_err(pool_error)?;
        let thread_error = |what| move |source| EngineError::Thread { what, source };
        let lane = SlowLane::start(slow_lane_threads, is_idle_priority)
            .map_err(thread_error("slow lane"))?;
        let ticker = Ticker::start(wasm.weak()).map_err(thread_error("epoch ticker"))?;
        Ok(Self {
            inner: Arc::new(Inner {
                wasm,
                linker,
                rooms: Rooms::new(capacity),
                lane,
                ticker,
            }),
        })
    }

    /// Use and limits of the engine's resources.
    #[must_use]
    pub fn capacity(&self) -> Capacity {
        self.inner.rooms.snapshot()
    }

    /// Loads a program compiled by [`crate::Compiler`]. Reads the whole file, so large programs should not be loaded on
    /// an async thread (35 MB of Python take some 40 ms).
    ///
    /// # Errors
    /// The file cannot be read, is damaged, or was compiled by another version: compile the program again.
    pub fn load(&self, artifact: &Path) -> Result<Program, LoadError> {
        Program::load(self, artifact)
    }

    /// Stops the ticker and the slow lane. A running short reaction is finished; a long one ends at
    /// its next interruption with [`crate::Fault::Stopped`], as does every later one.
    pub fn stop(self) {
        self.inner.stop();
    }
}

impl Inner {
    fn stop(&self) {
        self.ticker.stop();
        self.lane.stop();
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.stop();
    }
}

/// The settings that compiled code depends on, the same for the node and its compile child.
pub(crate) fn tunables() -> Config {
    let mut config = Config::new();
    // SECURITY: Cranelift only; the other compiler had four sandbox escapes in 2026.
    config.strategy(Strategy::Cranelift);
    config.concurrency_support(false);
    config.epoch_interruption(true);
    config.memory_init_cow(true);
    config.max_wasm_stack(WASM_STACK_BYTES);
    config.async_stack_size(FIBER_STACK_BYTES);
    config.wasm_memory64(false);
    // SECURITY: this build lacks wasmtime's features `gc` and `threads`. A module that uses these proposals could call
    // a missing builtin and abort the process (GHSA-rc4p-x33f-vpr2, GHSA-2674-w29h-wqvj).
    config.wasm_features(WasmFeatures::GC | WasmFeatures::THREADS, false);
    config.wasm_backtrace_max_frames(backtrace::CAPTURED_MAX);
    config
}

/// An engine that only compiles. It has no pool, so it works within a limit of address space.
pub(crate) fn compiling_engine() -> wasmtime::Result<wasmtime::Engine> {
    wasmtime::Engine::new(&tunables())
}

fn pool(capacity: &Capacity) -> PoolingAllocationConfig {
    let largest = Limits::largest();
    let count = |n: usize| u32::try_from(n.saturating_add(LEAVING_MAX)).unwrap_or(u32::MAX);
    let each = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
    let instances = capacity.agents.max.saturating_mul(largest.instances);
    let mut pool = PoolingAllocationConfig::new();
    pool.total_component_instances(count(capacity.agents.max))
        // Core instances live on the heap; this number is a check, not a reservation.
        .total_core_instances(count(instances))
        .total_memories(count(capacity.memories.max))
        .total_tables(count(capacity.tables.max))
        .total_stacks(count(capacity.agents.max))
        .max_core_instances_per_component(each(largest.instances))
        .max_memories_per_component(each(largest.memories))
        .max_tables_per_component(each(largest.tables))
        .max_memories_per_module(each(largest.memories))
        .max_tables_per_module(each(largest.tables))
        .max_memory_size(largest.memory_bytes)
        .table_elements(largest.table_elements)
        .max_component_instance_size(COMPONENT_INSTANCE_BYTES_MAX)
        .max_core_instance_size(CORE_INSTANCE_BYTES_MAX)
        .linear_memory_keep_resident(MEMORY_KEEP_RESIDENT_BYTES)
        .table_keep_resident(TABLE_KEEP_RESIDENT_BYTES)
        .pagemap_scan(wasmtime::Enabled::Auto);
    pool
}
