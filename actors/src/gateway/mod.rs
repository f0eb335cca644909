//! The gateway: admission, authorization and routing of each message.
//!
//! Decision: the data path is a function on a shared handle ([`Gateway`]), called on the sender's
//! task; the gateway's actor only wakes agents with unread durable messages. A mailbox hop through one
//! actor would cost a wake-up of about 9 µs each way and put every message of the node in one queue.
//! The price: the tables are shared and locked, for nanoseconds and never across an await.
//! A sender that waits for the reply of an idle agent even runs its program: see `agent/shared.rs`.

mod accepts;
mod actor;
mod admission;
mod answer;
mod authority;
pub(crate) mod backlog;
mod calls;
mod cancel;
mod classes;
mod core;
mod decision;
mod deliver;
mod devices;
mod final_answer;
mod handle;
mod home;
mod listeners;
mod meter;
mod missed;
mod observers;
mod order;
mod partitions;
mod pause;
mod port;
mod pressure;
mod rates;
pub(crate) mod recent;
mod remote;
mod repeated;
mod reservation;
mod routes;
mod storage;
mod timers;
mod topics;
mod totals;
mod traced_streams;
mod waiting;

pub use accepts::SENDERS_MAX;
pub(crate) use actor::{GatewayActor, GatewayMessage};
pub(crate) use admission::ReservedBytes;
pub use admission::{AdmissionLimits, BusyWith};
pub use backlog::QUEUE_MAX;
pub(crate) use calls::{Reply, Wait};
pub use cancel::CancelError;
pub(crate) use cancel::REACTION_ENDS_WITHIN;
pub(crate) use deliver::Prepared;
pub use devices::OpenCall;
pub(crate) use final_answer::FinalAnswer;

pub use self::core::RouteRequest;
pub use handle::{Gateway, GatewayParts};
pub use home::Home;
pub use listeners::{Channel, Lagged, Listener};
pub use observers::Observer;
pub use order::{Accepted, Refusal, RequestError};
pub use pause::Pause;
pub use port::{AgentPort, Handover, PortStatus};
pub use recent::{RecentMessages, RecentWork};
pub use remote::{InboundOrder, OutboxPause, OutboxWriter, Stored, Storing, from_outbox};
pub(crate) use repeated::{labelled, replied};
pub use routes::Routes;
pub use storage::StorageRoom;
pub(crate) use storage::{Fit, Growth};
pub use topics::{COPIES_MAX, DURABLE_COPY_BYTES_MAX};
pub use totals::Totals;
