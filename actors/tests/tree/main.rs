//! Whole supervision trees with the real ledger on a disk in memory, closures as programs and paused time.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on is to stop")]

mod arriving;
mod authority;
mod busy_receivers;
mod calls;
mod channel;
mod crashes;
mod denied;
mod disk;
mod drain;
mod entities;
mod eviction;
mod faults;
mod given_up;
mod held;
mod idle;
mod ledger;
mod missed;
mod order;
mod outage;
mod overlap;
mod registry;
mod remote;
mod remote_replies;
mod reply_by;
mod rollouts;
mod runs;
mod script;
mod sent;
mod stage;
mod timers;
mod wire;
