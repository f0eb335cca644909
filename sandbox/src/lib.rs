//! The sandbox: compiles tenants' programs in a separate process and runs them within limits.
//!
//! A program is a WebAssembly component of the world `caxton:agent/agent` (`wit/agent.wit`). It handles one
//! message at a time and answers with messages; it has no access to anything but [`Host`] and a small part of WASI.
//!
//! ```text
//! bytes -> Compiler::compile -> Compiled -> Engine::load -> Program::start -> Instance::deliver -> Reaction
//!          a child process      a file       shared code     3 to 600 µs      1.5 µs and up
//! ```
//!
//! | file | responsibility |
//! |---|---|
//! | `limits` | all limits with default, maximum and cost |
//! | `compile/` | the compile child, its confinement, the cache of compiled programs |
//! | `artifact`, `digest` | the cache's file format; the digest of a program |
//! | `engine`, `capacity` | the shared pool of instances and its capacity |
//! | `program`, `instance` | loading, starting, delivering |
//! | `state`, `link`, `draft` | one reaction: its resources, host calls and effects |
//! | `external` | calls of HTTP servers, models and tools |
//! | `tasks` | calls, sleeps and promises that a program awaits later |
//! | `wasi/` | clocks, random numbers, environment, output and HTTP |
//! | `worker/` | the same in a confined process for each tenant |
//! | `fault`, `backtrace` | why a reaction failed, and in which functions |
//! | `lane`, `ticker`, `clock` | scheduling, interruption and time measurement |
//!
//! Decisions. **One long-lived instance for each agent**, not one for each message: 1.5 µs instead of 13, and starting
//! one for each message gets slower with more threads; the price is that a program's memory outlives a
//! message, so the instance is replaced after a number of messages and at a share of its memory. **Epochs, not
//! fuel**: a tick each millisecond costs programs less and bounds real time; the price is that two runs of
//! one program are not interrupted at the same instruction.
#![deny(unsafe_code)] // Not `forbid`: loading code, scheduling and workers need exceptions.

mod artifact;
mod backtrace;
mod bindings;
mod capacity;
mod clock;
mod compile;
mod draft;
mod engine;
mod external;
mod fault;
#[cfg(any(test, fuzzing))]
#[path = "../fuzz/mod.rs"]
pub mod fuzz;
mod host;
mod instance;
mod lane;
mod limits;
mod link;
mod log_budget;
mod program;
mod state;
mod tasks;
mod ticker;
mod wasi;
mod worker;

pub use bindings::{
    AgentError, CallError, Completion, Delivery, Due, HttpRequest, HttpResponse, Level, Message,
    Narrowing, Outgoing, Performative, Prompt, PromptOptions, Role, SUSPENDED, Timer, Tool,
    ToolCall, Turn,
};
pub use capacity::{Capacity, Needs, Reservation, Room, agents_by_map_count};
pub use caxton_capabilities::Digest;
pub use compile::{
    CompileError, CompileLimits, Compiled, Compiler, CompilerConfig, Confined, OpenCompilerError,
    Refusal, compile_child,
};
pub use draft::Reaction;
pub use engine::{Engine, EngineConfig, EngineError};
pub use external::{AwaitedEvent, ExternalCall, ExternalEvent};
pub use fault::Fault;
pub use host::{AwaitedReply, Host, NewTimer, ProgramClock, Task};
pub use instance::{Delivered, Instance, Usage};
pub use limits::{LIMITS, LimitError, LimitInfo, Limits, UNLIMITED};
pub use program::{LoadError, Program};
pub use worker::{
    Artifacts, Cgroup, CgroupError, Escape, IsolatedInstance, IsolatedStart, Workers,
    WorkersConfig, run_worker,
};
