#![doc = include_str!("../README.md")]

mod agent;
mod connection;
mod error;
mod incoming;
mod message;

pub use agent::{Agent, Status, connect, default_socket};
pub use error::Error;
pub use incoming::{Incoming, Messages};
pub use message::{Message, Outgoing, Sent};
