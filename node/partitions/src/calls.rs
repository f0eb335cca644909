//! Requests between the hosts of two nodes, and their errors.

use std::{sync::Arc, time::Duration};

use caxton_actors::{
    gateway::Accepted,
    ports::{Digest, Leaders, LedgerError, PartitionId, Submission, remote::NotDelivered},
    registry::RegistryError,
};
use caxton_capabilities::{Address, AgentId, Name};
use caxton_store::AgentPart;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{
    backup::CaptureCall,
    partitions::Partitions,
    ports::CallError,
    service::{
        CopyService, Urgency,
        wire::{decode, encode},
    },
};

/// How long an operation waits for the leader of a partition: several elections.
pub(crate) const LEADER_WITHIN: Duration = Duration::from_secs(8);

/// The refusal of a node that does not run the partition's agents.
pub(crate) const NOT_LEADING: &str = "the node does not lead the partition";

/// An operation on partitions has failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum PartitionError {
    /// It can succeed later.
    #[error("{0}")]
    Unavailable(String),
    /// It contradicts the state of the cluster.
    #[error("{0}")]
    Conflict(String),
    /// The request is malformed.
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    Registry(#[from] RegistryError),
    #[error(transparent)]
    Ledger(#[from] LedgerError),
}

impl PartitionError {
    pub fn no_leader(partition: PartitionId) -> Self {
        Self::Unavailable(format!(
            "this node reaches no leader of partition {partition}: an election takes seconds; if this lasts, start the nodes with its copies (caxton cluster partitions)"
        ))
    }
}

/// A request for the host of another node. Later versions add variants at the end.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum HostCall {
    Submit(PartitionId, Submission),
    /// Fetches and compiles a program for a partition.
    Compile(PartitionId, Digest),
    /// The bytes of a program from this offset; none after the last.
    Program(Digest, u64),
    /// For the last part the answer is the agent's row in the directory.
    Import(PartitionId, Address, AgentId, AgentPart),
    /// Is answered when the imported agents with rows in the directory run.
    Promote(PartitionId, Address),
    Capture(CaptureCall),
}

/// Sends the durable messages of operators.
pub(crate) struct Submitter(pub(crate) Arc<CopyService>);

impl Leaders for Submitter {
    fn submit(
        &self,
        node: &Name,
        partition: PartitionId,
        submission: Submission,
    ) -> BoxFuture<'static, Result<Accepted, NotDelivered>> {
        let (service, node) = (Arc::clone(&self.0), node.clone());
        let urgency = if matches!(submission, Submission::Message(_)) {
            Urgency::Commit
        } else {
            Urgency::Immediate
        };
        let request = encode(&HostCall::Submit(partition, submission), &[]);
        Box::pin(async move {
            match service.call_host(&node, urgency, &request).await {
                Ok(answer) => decode(&answer).map_err(NotDelivered::Unknown)?.0,
                Err(CallError::Unknown(reason)) => Err(NotDelivered::Unknown(reason)),
                Err(CallError::Unsent(reason) | CallError::Refused(reason)) => {
                    Err(NotDelivered::Unreachable(reason))
                }
            }
        })
    }
}

impl Partitions {
    /// Sends a request to a node, which may be this one.
    pub(crate) async fn call(
        self: &Arc<Self>,
        to: &Name,
        limit: Duration,
        call: &HostCall,
    ) -> Result<Vec<u8>, CallError> {
        let request = encode(call, &[]);
        if to == self.service.own() {
            return crate::ports::Host::serve(Arc::clone(self), to, &request)
                .await
                .map_err(CallError::Refused);
        }
        self.service
            .call_host(to, Urgency::Slow(limit), &request)
            .await
    }

    /// Sends a request to the leader of a partition, and again while that changes. It MUST be safe to repeat.
    pub(crate) async fn call_leader(
        self: &Arc<Self>,
        partition: PartitionId,
        call: &HostCall,
    ) -> Result<Vec<u8>, PartitionError> {
        let deadline = Instant::now() + 2 * LEADER_WITHIN;
        while Instant::now() < deadline {
            if let Some(leader) = self.service.leader_of(partition) {
                match self.call(&leader, LEADER_WITHIN, call).await {
                    Ok(answer) => return Ok(answer),
                    Err(CallError::Refused(reason)) if reason != NOT_LEADING => {
                        return Err(PartitionError::Conflict(reason));
                    }
                    Err(_) => {}
                }
            }
            sleep(Duration::from_millis(10)).await;
        }
        Err(PartitionError::no_leader(partition))
    }

    pub(crate) async fn answer(
        self: &Arc<Self>,
        from: &Name,
        request: &[u8],
    ) -> Result<Vec<u8>, String> {
        match decode(request)?.0 {
            HostCall::Submit(partition, submission) => Ok(encode(
                &self
                    .parts
                    .gateway
                    .submitted(from, partition, submission)
                    .await,
                &[],
            )),
            HostCall::Compile(partition, program) => {
                Box::pin(self.compile(partition, program, Some(from)))
                    .await
                    .map(|()| Vec::new())
            }
            HostCall::Program(program, offset) => self.program_part(program, offset).await,
            HostCall::Import(partition, agent, id, part) => {
                Box::pin(self.import(from, partition, &agent, id, part)).await
            }
            HostCall::Promote(partition, agent) => {
                self.promote(partition, &agent).await.map(|()| Vec::new())
            }
            HostCall::Capture(call) => Box::pin(self.capture(from, call)).await,
        }
    }
}
