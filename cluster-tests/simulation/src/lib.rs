//! A whole cluster in one thread, under a virtual clock. A seed draws its limits, its workload and its faults, and repeats them exactly.
//! `docs/internals/simulation.md` says what is real here, and what is not.
//!
//! | module | responsibility |
//! |---|---|
//! | [`chance`] | the random numbers of a seed |
//! | `scheduler` | virtual time, and the processes that run in it |
//! | `events` | what has happened: its hash, its history, and the first broken invariant |
//! | `machine` | what a node runs on: clock, disks, network and gossip |
//! | `node` | starts the real parts of a node on a machine |
//! | `cluster` | starts, kills and inspects nodes |
//! | `workload` | clients, an operator, the program of all agents, and the server that it calls |
//! | `faults` | the faults that a seed draws from |
//! | `check` | the invariants |
//! | [`scenarios`] | the random run, and runs with a fixed story |
//! | `run` | runs one of them, and reports its result |
//!
//! A run has a process of its own, and one thread in it. So its parts keep their state in thread-local variables, and the ports that
//! the product calls need no locks.
#![forbid(unsafe_code)]
#![expect(missing_docs, reason = "a name that needs no comment has none")]
#![expect(
    clippy::disallowed_methods,
    reason = "each task belongs to a simulated process, and ends with it"
)]

pub mod chance;
mod check;
mod cluster;
mod events;
mod faults;
mod machine;
mod node;
mod run;
pub mod scenarios;
mod scheduler;
mod workload;

// So that `cargo simulate` shares its libraries with `cargo test`.
use caxton_features as _;
pub use run::{Report, Settings, run};

/// Declares the state of a module. It is never dropped: the destructors of a node would use other state of the ending thread.
macro_rules! state {
    ($type:ty) => {
        thread_local! {
            static STATE: std::mem::ManuallyDrop<std::cell::RefCell<$type>> = Default::default();
        }

        /// `change` MUST NOT call or drop a part of the product, which may use this state too.
        fn state<T>(change: impl FnOnce(&mut $type) -> T) -> T {
            STATE.with(|state| change(&mut state.borrow_mut()))
        }
    };
}
pub(crate) use state;
