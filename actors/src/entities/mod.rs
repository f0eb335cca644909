//! Entities: any number of actors of one agent, which are in memory only while they have work.
//!
//! An active entity has a port and an actor like those of an agent, and so the same guarantees. Its version, token, terms and counters
//! are those of its agent. An idle one is only rows of the ledger.
//!
//! ```text
//!            message, due timer             first reaction
//!   stored ─────────────────────▶ active ───────────────────▶ active, with an instance
//!      ▲                           │  ▲                          │
//!      └───── has no more work ────┘  └── idle, or others wait ──┘
//! ```
//!
//! Decision: entities are not children of the supervisor of agents. Its one mailbox would be on the path of each first message, and an
//! entity needs no restart: after a crash it is activated again from the ledger. The price: `caxton node actors` does not list them.
//!
//! - `active`: the table of a shard's active entities; activation and eviction
//! - `keys`: an operator's change of an entity's keys.
//! - `pauses`: the periods that do not count towards expiry.
//! - `task`: owns the actor of one entity
//! - `instances`: shares the node's instances among entities and tenants
//! - `upkeep`: finds idle, due and expired entities
//! - `topics`: their subscriptions
//! - `deletion`: changes entities from outside their actors
//! - `restore`: adds one from a backup
//!
//! What the actor itself does differently is in `agent/entity.rs`.

mod active;
mod deletion;
mod instances;
mod keys;
mod pauses;
mod restore;
mod task;
mod topics;
mod upkeep;

pub use active::EntityCounters;
pub(crate) use active::{Activation, ActiveEntities, ActiveEntity, ActorParts, NotActivated};
pub(crate) use instances::{InstancePermit, InstancePool, TenantInstances};
pub use restore::{RestoreError, RestoredEntity};
pub(crate) use upkeep::{ACTIVATED_AHEAD_MS, use_stored_every_ms};
