//! Requests between the hosts of two nodes, and their errors.

use std::{sync::Arc, time::Duration};

use caxton_actors::{
    gateway::Accepted,
    ports::{
        Digest, Leaders, LedgerError, PartitionId, Submission, remote::NotDelivered, time_for,
    },
    registry::RegistryError,
};
use caxton_capabilities::{Address, Name};
use caxton_consensus::partition::REQUEST_BYTES_MAX;
use caxton_mesh::{
    CallHandler, Caller, NOT_SERVED,
    call::{Call, CallKind, Raw},
};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{
    backup::{CaptureCall, EntityImport},
    imports::Arrival,
    partitions::Partitions,
    ports::{CallError, Refusal},
    service::{
        CopyService, Urgency,
        wire::{decode, encode},
    },
    shards::ShardCall,
    transfer::Import,
};

/// The requests of [`crate::service`], and their results.
pub(crate) const BUNDLE: Call<Raw, Raw> = Call::new(CallKind::Partitions);
pub(crate) const PROGRAM: Call<Digest, Raw> = Call::new(CallKind::Program);
/// The request is the id of a backup and one of its views. The answer is empty after the last rows.
pub(crate) const BACKUP_ROWS: Call<(u64, Option<PartitionId>), Raw> =
    Call::new(CallKind::BackupRows);

// The largest request of a replica fits into a call, with the header of its bundle.
const _: () = assert!(REQUEST_BYTES_MAX + 1_024 <= CallKind::Partitions.request_bytes_max());

/// How long an operation waits for the leader of a partition: several elections.
pub(crate) const LEADER_WITHIN: Duration = Duration::from_secs(8);
/// The pause between two attempts to reach it.
const REPEAT_AFTER: Duration = Duration::from_millis(10);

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
    /// The answer is a sequence with the address and the entry of each agent that is complete.
    Import(PartitionId, Vec<Import>, Vec<(Address, Arrival)>),
    /// Is answered when the imported agents with rows in the directory run.
    Promote(PartitionId, Address),
    Capture(CaptureCall),
    Shards(ShardCall),
    /// The answer is empty unless the entity exists already.
    RestoreEntity(Box<EntityImport>),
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
        let urgency = if matches!(submission, Submission::Message { .. }) {
            Urgency::Commit
        } else {
            Urgency::Immediate
        };
        let request = encode(&HostCall::Submit(partition, submission), &[]);
        Box::pin(async move {
            match service.call_host(&node, urgency, &request).await {
                Ok(answer) => decode(&answer).map_err(NotDelivered::Unknown)?.0,
                Err(CallError::Unknown(reason)) => Err(NotDelivered::Unknown(reason)),
                Err(unsent @ (CallError::Unsent(_) | CallError::Refused(_))) => {
                    Err(NotDelivered::Unreachable(unsent.to_string()))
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
        self.call_encoded(to, limit, &encode(call, &[])).await
    }

    async fn call_encoded(
        self: &Arc<Self>,
        to: &Name,
        limit: Duration,
        request: &[u8],
    ) -> Result<Vec<u8>, CallError> {
        if to == self.service.own() {
            return crate::ports::Host::serve(Arc::clone(self), to, request)
                .await
                .map_err(CallError::Refused);
        }
        self.service
            .call_host(to, Urgency::Slow(limit), request)
            .await
    }

    /// Sends a request to the leader of a partition, and again while that changes. It MUST be safe to repeat.
    pub(crate) async fn call_leader(
        self: &Arc<Self>,
        partition: PartitionId,
        call: &HostCall,
    ) -> Result<Vec<u8>, PartitionError> {
        let request = &encode(call, &[]);
        let attempt = || async move {
            let leader = self.service.leader_of(partition);
            let leader = leader.ok_or(CallError::Refused(Refusal::NotLeader))?;
            self.call_encoded(&leader, LEADER_WITHIN, request).await
        };
        repeat(partition, request.len(), attempt).await
    }

    pub(crate) async fn answer(
        self: &Arc<Self>,
        from: &Name,
        request: &[u8],
    ) -> Result<Vec<u8>, Refusal> {
        match decode(request)?.0 {
            HostCall::Submit(partition, submission) => Ok(encode(
                &self.gateway.submitted(from, partition, submission).await,
                &[],
            )),
            HostCall::Compile(partition, program) => {
                Box::pin(self.compile(partition, program, Some(from))).await?;
                Ok(Vec::new())
            }
            HostCall::Import(partition, parts, arrivals) => {
                Box::pin(self.import(from, partition, parts, arrivals)).await
            }
            HostCall::Promote(partition, agent) => {
                self.promote(partition, &agent).await.map(|()| Vec::new())
            }
            HostCall::Shards(call) => Ok(Box::pin(self.serve_shards(from, call)).await?),
            HostCall::RestoreEntity(import) => Box::pin(self.import_entity(from, *import)).await,
            HostCall::Capture(call) => Ok(Box::pin(self.capture(from, call)).await?),
        }
    }
}

/// Repeats a request of this size until a leader answers it. There is time for two attempts that both reach their timeout.
/// Without a leader, the size adds no time.
async fn repeat<F: Future<Output = Result<Vec<u8>, CallError>>>(
    partition: PartitionId,
    bytes: usize,
    mut attempt: impl FnMut() -> F,
) -> Result<Vec<u8>, PartitionError> {
    let deadline = Instant::now() + 2 * (LEADER_WITHIN + time_for(bytes));
    let mut paused = Duration::ZERO;
    loop {
        match attempt().await {
            Ok(answer) => return Ok(answer),
            Err(CallError::Refused(Refusal::Other(reason))) => {
                return Err(PartitionError::Conflict(reason));
            }
            Err(error) if Instant::now() >= deadline || paused >= 2 * LEADER_WITHIN => {
                tracing::warn!(%partition, bytes, %error, "no leader of the partition has answered a request");
                return Err(PartitionError::no_leader(partition));
            }
            Err(_) => {}
        }
        sleep(REPEAT_AFTER).await;
        paused += REPEAT_AFTER;
    }
}

impl CallHandler for Partitions {
    fn call<'a>(
        &'a self,
        from: &'a Caller,
        kind: CallKind,
        request: Vec<u8>,
    ) -> BoxFuture<'a, Result<Vec<u8>, String>> {
        Box::pin(async move {
            match kind {
                CallKind::Partitions => {
                    let name = from.name.parse();
                    let name: Name = name.map_err(|_invalid| "the caller has no valid name")?;
                    let Raw(bundle) = BUNDLE.request(request)?;
                    Ok(BUNDLE.answer(Raw(self.service.serve(&name, &bundle).await?)))
                }
                CallKind::Program => {
                    let program = self.stored_program(PROGRAM.request(request)?).await?;
                    Ok(PROGRAM.answer(Raw(program)))
                }
                CallKind::BackupRows => {
                    let (id, source) = BACKUP_ROWS.request(request)?;
                    Ok(BACKUP_ROWS.answer(Raw(self.next_rows(id, source).await?)))
                }
                _ => Err(NOT_SERVED.to_owned()),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn request_of_any_size_has_two_attempts() {
        for bytes in [0, 16 << 20, 64 << 20] {
            let mut attempts = 0;
            let attempt = || {
                attempts += 1;
                async move {
                    sleep(LEADER_WITHIN + time_for(bytes)).await;
                    Err(CallError::Refused(Refusal::NotLeader))
                }
            };
            repeat(PartitionId(1), bytes, attempt).await.unwrap_err();
            assert_eq!(attempts, 2, "{bytes} bytes");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn request_of_any_size_waits_16_s_for_a_leader() {
        for bytes in [0, 64 << 20] {
            let begun = Instant::now();
            let attempt = || async { Err(CallError::Refused(Refusal::NotLeader)) };
            repeat(PartitionId(1), bytes, attempt).await.unwrap_err();
            assert_eq!(begun.elapsed().as_secs(), 16, "{bytes} bytes");
        }
    }
}
