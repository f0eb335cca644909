//! Requests for the node that leads a partition, which can change at any moment.

use std::time::Duration;

use axum::{
    extract::Request,
    http::{StatusCode, header},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use caxton_actors::ports::PartitionId;
use caxton_capabilities::Address;
use caxton_mesh::PeerName;
use caxton_partitions::{PartitionError, Partitions};
use tokio::time::{Instant, sleep};

use super::{body::RequestBody, forwarding::Forwarding, peers::SendError};
use crate::problem::{Answer, Failure};

/// How long a request waits for a leader: several elections.
const LEADER_WITHIN: Duration = Duration::from_secs(8);

/// The pause before a request is repeated, in which this node learns of a handover.
const RETRY_AFTER: Duration = Duration::from_millis(25);

/// How long a former leader may take to answer: it may be gone without a trace.
const REPLACED_GRACE: Duration = Duration::from_secs(2);

/// Passes `attempt` the leader of a partition, or `None` for this node. A request that was refused without any effect is repeated
/// if its node no longer leads.
///
/// The connection to a killed node looks open for seconds, and the outcome of a request on it would be unknown. So another node
/// must answer a question first, which costs a round trip.
pub(crate) async fn at_leader<F: Future<Output = Answer<Response>>>(
    partitions: &Partitions,
    agent: &Address,
    mut partition: PartitionId,
    attempt: impl Fn(Option<PeerName>) -> F,
) -> Answer<Response> {
    let (service, deadline) = (&partitions.service, Instant::now() + LEADER_WITHIN);
    let listed = || partitions.partition_of(agent);
    let mut before = listed();
    loop {
        if before != listed() {
            before = listed();
            partition = before.unwrap_or(partition);
        }
        let leader = partitions
            .leader(partition, deadline)
            .await
            .ok_or_else(|| PartitionError::no_leader(partition))?;
        let other = (leader != *service.own()).then(|| PeerName::from(leader.as_str()));
        let is_gone = || service.leader_of(partition).as_ref() != Some(&leader);
        let is_ready = match other {
            Some(_) => partitions.is_answering(&leader, partition).await,
            None => !partitions.is_moving(agent) && before == listed(),
        };
        if !is_ready {
            if Instant::now() > deadline {
                return Err(PartitionError::no_leader(partition).into());
            }
            sleep(RETRY_AFTER).await;
            continue;
        }
        let replaced = async {
            // A node that was only busy reports again, and then answers.
            let mut heard = Instant::now();
            while heard.elapsed() < REPLACED_GRACE {
                sleep(10 * RETRY_AFTER).await;
                if !is_gone() || other.is_none() || service.has_report(&leader) {
                    heard = Instant::now();
                }
            }
        };
        let response = tokio::select! {
            response = attempt(other.clone()) => response.unwrap_or_else(|failure| failure.into_response()),
            () = replaced => return Ok(unanswered(leader.as_str().into())),
        };
        if response.status() != StatusCode::SERVICE_UNAVAILABLE || Instant::now() > deadline {
            return Ok(response);
        }
        sleep(RETRY_AFTER).await;
        // A leader refuses requests before the others learn of its successor, and until it has loaded its agents.
        let is_changing =
            (response.headers().get(header::RETRY_AFTER)).is_some_and(|seconds| seconds == "0");
        if !is_gone() && !is_changing && response.extensions().get::<Elsewhere>().is_none() {
            return Ok(response);
        }
    }
}

/// Marks the refusal of a node that does not lead, or cannot be reached.
#[derive(Clone, Copy)]
struct Elsewhere;

/// Marks the error for a request that a leader has not answered, and that may have taken effect.
#[derive(Clone, Copy)]
struct Unanswered;

fn unanswered(leader: PeerName) -> Response {
    let mut response = Failure::from(SendError::Lost(leader)).into_response();
    response.extensions_mut().insert(Unanswered);
    response
}

impl Forwarding {
    /// Runs a request about an agent on the leader of its partition. If that is lost, its successor answers one that only reads.
    pub(super) async fn to_partition(
        &self,
        partitions: &Partitions,
        (agent, partition): (&Address, PartitionId),
        request: Request,
        next: Next,
    ) -> Answer<Response> {
        let outgoing = self.outgoing_of(&request);
        let (head, body) = request.into_parts();
        let body = tokio::sync::Mutex::new(RequestBody::read(body).await?);
        let attempt = async |leader: Option<PeerName>| {
            let mut body = body.lock().await;
            if body.is_taken() {
                return Err(PartitionError::no_leader(partition).into());
            }
            let Some(leader) = leader else {
                let request = Request::from_parts(head.clone(), body.take()?);
                return Ok(next.clone().run(request).await);
            };
            let outgoing = outgoing.as_ref().map_err(Clone::clone)?;
            match self.peers().send(&leader, outgoing, &mut body).await {
                Err(SendError::NotLeader | SendError::Unreachable(_)) => {
                    let mut response =
                        Failure::from(PartitionError::no_leader(partition)).into_response();
                    response.extensions_mut().insert(Elsewhere);
                    Ok(response)
                }
                Err(SendError::Lost(leader)) => Ok(unanswered(leader)),
                sent => Ok(sent?),
            }
        };
        let response = at_leader(partitions, agent, partition, &attempt).await?;
        if head.method.is_safe() && response.extensions().get::<Unanswered>().is_some() {
            return at_leader(partitions, agent, partition, &attempt).await;
        }
        Ok(response)
    }
}
