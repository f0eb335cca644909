//! Notices when the parts that a client has received as messages are no longer those of the present attempt.
//!
//! Before a further attempt without a journal, the receiver's node withdraws them with a reset. A new leader of its partition begins
//! that attempt before it knows where the client waits, so its reset and its first parts are lost. The stream can then only fail.

use std::mem;

use caxton_actors::gateway::Gateway;
use caxton_capabilities::{Address, Name};

/// The parts that the client has received as messages since the last reset.
pub(super) struct UnstoredParts {
    gateway: Gateway,
    receiver: Address,
    /// Only a durable request is tried again.
    is_durable: bool,
    are_shown: bool,
    /// The leader of the receiver's partition at the first of them.
    leader: Option<Name>,
}

impl UnstoredParts {
    pub(super) fn new(gateway: &Gateway, receiver: Address, is_durable: bool) -> Self {
        Self {
            gateway: gateway.clone(),
            receiver,
            is_durable,
            are_shown: false,
            leader: None,
        }
    }

    fn present_leader(&self) -> Option<Name> {
        let partition = self.gateway.partition_of(&self.receiver)?;
        self.gateway.leader_of(partition)
    }

    pub(super) fn add(&mut self) {
        if !mem::replace(&mut self.are_shown, true) && self.is_durable {
            self.leader = self.present_leader();
        }
    }

    /// Returns whether there were any.
    pub(super) fn withdraw(&mut self) -> bool {
        self.leader = None;
        mem::take(&mut self.are_shown)
    }

    /// Whether the attempt that has sent them may have been replaced without a reset.
    pub(super) fn has_other_leader(&self) -> bool {
        (self.leader.as_ref())
            .is_some_and(|first| self.present_leader().is_some_and(|now| now != *first))
    }
}
