//! What the agents of a run do.
//!
//! A client draws a *task*: a message with the steps of its reaction, such as messages to other agents, which are tasks again. Each
//! agent appends the tasks that it handles to a log in its state. So the logs at the end show what has happened to every message.
//!
//! - `agents`: their names
//! - `task`: draws tasks, and keeps what is known of each
//! - `program`: the program of all agents; `run`: its calls, through the real journal; `server`: what they go to
//! - `client`: sends tasks, and repeats them; `stream`: follows their parts
//! - `operator`: deploys, stops, moves and removes agents; `restore`: backs them up, and restores one

pub(crate) mod agents;
pub(crate) mod client;
pub(crate) mod operator;
mod program;
pub(crate) mod restore;
mod run;
mod server;
mod stream;
pub(crate) mod task;

pub(crate) use program::{Entry, Sandbox, read_log};
pub(crate) use task::TaskId;
