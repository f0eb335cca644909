//! The interfaces that a node implements for its actors: a durable ledger, programs, ids, a clock, traces.
//!
//! Actors know only these traits, not how data is stored or sent or how programs run.

mod agents;
mod entities;
mod ledger;
mod partitions;
mod programs;
pub mod remote;
mod storage;

pub use remote::RemoteAgents;

use std::{sync::Arc, time::SystemTime};

pub use caxton_capabilities::Digest;
use caxton_capabilities::{
    Address, AgentId, ConversationId, Denied, MessageId, Principal, TenantId, TraceId,
};

pub use agents::{
    Accepts, AgentRecord, Canary, CanaryResult, CanaryShare, Card, Desired, REMOTE_PROGRAM,
    StateFormat, TokenAuthority, Version,
};
pub use entities::{
    Deletion, EntityEvent, EntityPage, EntityQuery, EntityRecord, EntityRef, EntityTotals,
};
pub use ledger::{
    Acceptance, DeadLetter, Early, KeyedRequest, Ledger, LedgerError, Mark, Pending, Settlement,
    has_client_key, has_idempotency_key, label_id, time_for, with_stored_reply,
};
pub use partitions::{Carried, CarriedMessage, Leaders, PartitionId, Submission};
pub use programs::{
    Authorship, Call, CallFailure, CallResult, Delivered, Instance, InstanceSlot, ProgramFailure,
    Programs, Progress, Reaction, Rest, StartOrder, Usage,
};
pub use storage::{QueueSize, StoredBytes, TenantStorage};

use crate::envelope::{Envelope, Hop};

/// Makes ids. Ids of messages increase on one node.
pub trait Ids: Send + Sync + 'static {
    /// A new message's id.
    fn message(&self) -> MessageId;
    /// The same, for a caller that has just read the wall clock.
    fn message_at(&self, _now: SystemTime) -> MessageId {
        self.message()
    }
    /// A new conversation's id.
    fn conversation(&self) -> ConversationId;
    /// The same, for a caller that has just read the wall clock.
    fn conversation_at(&self, _now: SystemTime) -> ConversationId {
        self.conversation()
    }
    /// A new agent's id.
    fn agent(&self) -> AgentId;
    /// A new trace's id.
    fn trace(&self) -> TraceId;
}

/// The wall clock.
pub trait Clock: Send + Sync + 'static {
    /// The current time.
    fn now(&self) -> SystemTime;

    /// The time in Unix milliseconds without the steps of the clock that are not confirmed; `None` if it is not watched.
    /// Entities are used at the later of both times and expire by the earlier, so that such a step deletes none.
    fn confirmed_ms(&self) -> Option<u64> {
        None
    }
}

/// Records hops. Never blocks; if the buffer is full, the oldest hops are dropped.
pub trait Hops: Send + Sync + 'static {
    /// Records one hop.
    fn record(&self, hop: Hop);

    /// How many bytes of each message's content are recorded; 0 for none.
    fn content_bytes_max(&self) -> usize {
        0
    }
}

/// Records messages that policies or tokens denied. Never blocks.
pub trait Denials: Send + Sync + 'static {
    /// Records a denied message. `trace` is `None` if a program was refused before the message had one.
    fn denied(
        &self,
        sender: &Principal,
        receiver: &Principal,
        trace: Option<TraceId>,
        why: &Denied,
    );
}

/// A message of an agent that was not delivered.
#[derive(Clone, PartialEq, Debug)]
pub struct RefusedMessage {
    /// The message.
    pub envelope: Arc<Envelope>,
    /// A stable word (`denied`, `busy`, `illegal-act`, ...).
    pub kind: &'static str,
    /// One line.
    pub reason: String,
}

/// Reports refused messages to the author of the agent that sent them. Never blocks.
pub trait Refusals: Send + Sync + 'static {
    /// Reports the refused messages of one reaction of `agent`, in order.
    fn refused(&self, agent: AgentId, messages: &[RefusedMessage]);

    /// Reports a reaction to `handled` that the node has discarded, although its program has not failed.
    fn discarded(&self, agent: AgentId, handled: &Envelope, fault: &ProgramFailure);
}

/// Finds agents of a tenant by the services they offer.
pub trait Directory: Send + Sync + 'static {
    /// Running agents of `tenant` that offer `service`, sorted.
    fn find(&self, tenant: &TenantId, service: &str) -> Vec<Address>;
}

/// Milliseconds since the Unix epoch; 0 before it.
#[must_use]
pub fn unix_ms(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH)
        .map_or(0, |since| {
            u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
        })
}
