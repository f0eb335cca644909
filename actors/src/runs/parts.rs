//! The parts of a run's reply, as a log that clients read from any position.
//!
//! Decision: a part is visible before it is stored, because a commit for each token would cost more than the model. Parts are stored
//! with the commits of the journal. The price: a crash can lose parts that a client has seen, and then that client gets a reset.
//!
//! - `core`: the log, its epochs and its rows
//! - `writer`: the attempts of a run, and its end
//! - `reader`: one client
//! - `streams`: connects readers to the attempt that is in memory

mod core;
mod reader;
mod streams;
mod writer;

pub(super) use self::core::prefix;
pub use self::core::{Part, PartEvent, PartPosition};
pub use reader::PartReader;
pub(crate) use streams::Streams;
pub(crate) use writer::{PartLog, close, delete};
