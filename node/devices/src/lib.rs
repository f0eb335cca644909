//! Remote agents in a cluster. `caxton-remote` speaks to their devices; this crate decides, stores and routes.
//!
//! A remote agent is an ordinary agent whose instance is a device. So it has a *home*, the node that runs its actor, and a *gateway*,
//! the node that the device is connected to. The gateway authenticates and authorizes the connection; the home keeps the session, and
//! authorizes each message.
//!
//! | module | responsibility |
//! |---|---|
//! | `service` | the handle, and where an agent's home is |
//! | `rows`, `tokens` | what the control group stores; enrolment tokens |
//! | `enrolment` | enrols, renews and unenrols, on the node with the CA |
//! | `authorize`, `events` | whether a device may be connected; audit events |
//! | `connections` | the gateway's part: attaches each connection to its home |
//! | `homes` | the home's part: sessions, requests of devices, and their messages |
//! | `tunnels` | routes packets, and authorizes flows |
//! | `incidents` | lists and terminates sessions in the whole cluster |
//! | `relay`, `calls` | frames and requests between nodes |
//! | `upkeep` | follows revocations, leaders and time |
#![forbid(unsafe_code)]
#![expect(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "a name that needs no comment has none, and errors are documented where they are defined"
)]

mod authorize;
mod calls;
mod connections;
mod enrolment;
mod events;
mod homes;
mod incidents;
mod relay;
mod rows;
mod service;
mod tokens;
mod tunnels;
mod upkeep;

pub use caxton_remote::{gateway::Outbox, protocol::Posture};
pub use homes::WithDevices;
pub use incidents::{Confirmation, Counts, SessionState, SessionView, Sessions};
pub use rows::{AgentSettings, Enrolment, Scope, TokenRow, TokenTerms};
pub use service::{Devices, DevicesError, DevicesParts};

fn locked<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex
        .lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner)
}
