//! This node's copies of partitions.
//!
//! - `handle`: the service, and what its tasks share
//! - `disk`: the identity of the disk; opens it, and again after a failure
//! - `session`: the copies on an opened disk; `upkeep`: their clock, saving and purging
//! - `copy`: one copy; `leadership`: its time as the leader
//! - `balance`: hands leadership to the node that should have it
//! - `reports`: exchanges reports, and knows the leaders
//! - `planning`: changes the layout while this node leads the control group
//! - `links`: bundles requests; `wire`: their format; `serve`: answers them

mod balance;
mod copy;
mod disk;
mod handle;
mod leadership;
mod links;
mod planning;
mod reports;
mod serve;
mod session;
mod upkeep;
pub(crate) mod wire;

pub use handle::{CopyService, ServiceParts};
pub use links::Urgency;
pub use planning::Creation;
