//! The oldest log that a member may vote for.
//!
//! A member votes only for logs that are as recent as its own. A restored disk has lowered that bar, and a member cannot tell
//! a restored disk from a time of absence. So it compares each log with an entry that was committed when it started, too.
//! It can still elect a complete member before it has caught up.

use serde::{Deserialize, Serialize};

use crate::{ports::VoterId, wire::Request};

/// A committed entry. A member votes for no log that ends before it, its own included. Ordered as the engine orders entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Floor {
    /// The term in which the entry was written.
    pub term: u64,
    /// The leader that wrote it: a term can have several, one after the other.
    pub leader: VoterId,
    /// The position of the entry.
    pub index: u64,
}

impl Request {
    /// Whether this asks for a vote for a log that ends before `floor`.
    pub(crate) fn is_below(&self, floor: Option<Floor>) -> bool {
        let (Self::Vote(request) | Self::PreVote(request)) = self else {
            return false;
        };
        let last = request.last_log_id.map(|id| Floor {
            term: id.committed_leader_id().term,
            leader: VoterId(id.committed_leader_id().node_id),
            index: id.index(),
        });
        last < floor
    }
}
