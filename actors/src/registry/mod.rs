//! The registry: agents, their versions and their desired state.
//!
//! A deployment is planned, tested, stored, and only then activated.
//!
//! - `core`: plans deployments and rollbacks; pure.
//! - `settings`: what differs between two versions, and what of it widens access; pure.
//! - `actor`: keeps the records, runs one operation at a time for each agent.
//! - `operation`: the operations on one agent.
//! - `switch`: tests a version, migrates the keys, and puts the version to use.
//! - `rollout`: plans canaries and changes of the format of keys; pure.
//! - `upkeep`: ends canaries, and lists the subscriptions of programs.
//! - `moving`: loads and releases the agents of partitions, and withdraws an agent that moves into another ledger.
//! - `shards`: stores the records of shards.
//! - `pinned`: keeps the versions that unfinished runs use.
//! - `page`: selects records for a list; pure.
//! - `revived`: stops removed agents that a restored disk contains.
//! - `room`: checks the tenant's quota; pure.
//! - `token`: whether the token of a version is still valid; pure.
//! - `handle`: the handle for the rest of the node.

mod actor;
mod core;
mod handle;
mod moving;
mod operation;
mod page;
mod pinned;
mod renewal;
mod revived;
mod rollout;
mod room;
mod settings;
mod shards;
mod switch;
mod token;
mod upkeep;

pub(crate) use actor::{RegistryActor, RegistryArguments, RegistryMessage};
pub use core::{Deployment, IDLE_AFTER_MS, Plan, PlanError, PlanResult};
pub use handle::{Registry, RegistryError};
pub(crate) use operation::Runner;
pub use page::PageOf;
pub use room::OverQuota;
pub use settings::{Change, VersionAccess};
