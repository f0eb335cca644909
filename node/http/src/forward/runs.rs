//! Requests about one run. Its id does not say where it is, so all nodes are asked, and the one that has it answers.
//!
//! Each other node names the partitions that it has searched. While a partition changes its leader no node names it, and the client
//! gets 503 instead of 404.

use std::{collections::BTreeSet, time::Duration};

use axum::{
    body::Bytes,
    extract::Request,
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use caxton_actors::ports::PartitionId;
use caxton_api::codes;
use caxton_capabilities::{Address, Reason};
use caxton_mesh::PeerName;
use caxton_partitions::PartitionError;
use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use tokio::time::{sleep, timeout};

use super::{
    body::RequestBody,
    forwarding::{Forwarding, head},
    leaders::at_leader,
    peers::{Outgoing, SendError},
    wire::Proof,
};
use crate::{
    extract::{UnauthenticatedRequest, bounded_body},
    problem::{Answer, Failure},
};

/// In the response of a node that does not have the run: the partitions that it has searched, separated by spaces.
const SEARCHED: HeaderName = HeaderName::from_static("caxton-searched");
/// How long a node may take to answer. For a receipt it searches its audit log.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(12);
/// The pauses before the nodes are asked again. Together they outlast an election.
const PAUSES_MS: [u64; 6] = [100, 400, 1_000, 2_000, 2_000, 2_500];
/// The largest value of a promise fits, with each byte escaped for JSON.
const BODY_BYTES_MAX: usize = 2 << 20;
/// That is 1 Mbit/s for the largest body.
const BODY_TIMEOUT: Duration = Duration::from_secs(16);

/// The partitions in [`SEARCHED`]; `None` without that header.
pub(crate) fn searched_partitions(headers: &HeaderMap) -> Option<Vec<PartitionId>> {
    let numbers = headers.get(SEARCHED)?.to_str().unwrap_or_default();
    let numbers = numbers.split(' ').filter_map(|number| number.parse().ok());
    Some(numbers.map(PartitionId).collect())
}

/// The responses of the nodes that have not found a run.
#[derive(Default)]
struct Search {
    searched: BTreeSet<PartitionId>,
    /// The nodes that have not searched.
    missing: Vec<String>,
    /// The error of one of them.
    error: Option<Response>,
}

impl Search {
    /// Returns the response if it is from the node that has the run.
    fn add(&mut self, node: &str, response: Response) -> Option<Response> {
        if let Some(partitions) = searched_partitions(response.headers()) {
            self.searched.extend(partitions);
        } else if matches!(response.status().as_u16(), 401 | 429 | 503) {
            self.add_error(node, response);
        } else {
            return Some(response);
        }
        None
    }

    /// A timeout is never replaced, because the request may have taken effect.
    fn add_error(&mut self, node: &str, response: Response) {
        self.missing.push(node.to_owned());
        if self
            .error
            .as_ref()
            .is_none_or(|earlier| earlier.status() != StatusCode::GATEWAY_TIMEOUT)
        {
            self.error = Some(response);
        }
    }

    /// `None` if the run certainly does not exist.
    fn failure(
        self,
        partitions: &[PartitionId],
        may_have_agents: &dyn Fn(&str) -> bool,
    ) -> Option<Response> {
        let failure: Failure = match partitions.iter().find(|id| !self.searched.contains(id)) {
            Some(partition) => PartitionError::no_leader(*partition).into(),
            None => {
                let node = self.missing.iter().find(|node| may_have_agents(node))?;
                Failure::new(
                    codes::NOT_READY,
                    format!("node `{node}` did not answer and may have the run"),
                )
            }
        };
        Some(self.error.unwrap_or_else(|| failure.into_response()))
    }
}

impl Forwarding {
    /// Runs the request on this node, and marks the response if the run is not here.
    pub(super) async fn search_here(&self, request: Request, next: Next) -> Response {
        let before = self.locations().led();
        let mut response = next.run(request).await;
        let failure = response.extensions().get::<Failure>();
        let is_for = |reason| failure.is_some_and(|failure| failure.is_for(reason));
        if is_for(Reason::OutOfDate) || is_for(Reason::Isolated) {
            // This node denies every request, so its denial must not pass for that of the run's node.
            let detail = "a node that may have the run is out of contact with its cluster";
            return Failure::new(codes::NOT_READY, detail).into_response();
        }
        if response.status() == StatusCode::NOT_FOUND && !is_for(Reason::UnknownStep) {
            let after = self.locations().led();
            let numbers = Vec::from_iter(before.intersection(&after).map(|id| id.0.to_string()));
            if let Ok(numbers) = HeaderValue::try_from(numbers.join(" ")) {
                response.headers_mut().insert(SEARCHED, numbers);
            }
        }
        response
    }

    /// The response of the node that has the run.
    pub(super) async fn to_run(&self, request: Request, next: Next) -> Answer<Response> {
        let outgoing = self.outgoing_of(&request);
        let (head, body) = request.into_parts();
        let body = bounded_body(&head.headers, body, BODY_BYTES_MAX, BODY_TIMEOUT).await?;
        let mut pauses = PAUSES_MS.into_iter();
        loop {
            let request = Request::from_parts(head.clone(), body.clone().into());
            let own = self.search_here(request, next.clone()).await;
            let unknown = own.extensions().get::<Failure>().cloned();
            let Some(unknown) = unknown.filter(|_| {
                own.headers().contains_key(SEARCHED)
                    || own.status() == StatusCode::SERVICE_UNAVAILABLE
            }) else {
                return Ok(own);
            };
            let (others, missing) = self.others();
            let mut search = Search {
                missing,
                ..Search::default()
            };
            search.add(self.own().as_str(), own);
            let mut answers = FuturesUnordered::new();
            for node in &others {
                answers.push(self.ask_about_run(
                    node,
                    outgoing.as_ref().map_err(Clone::clone)?,
                    &body,
                ));
            }
            while let Some((node, answer)) = answers.next().await {
                match answer.map(|response| search.add(node, response)) {
                    Ok(Some(found)) => return Ok(found),
                    Ok(None) => {}
                    Err(error) => search.add_error(node, Failure::from(error).into_response()),
                }
            }
            let locations = self.locations();
            let failure = search.failure(&locations.used_partitions(), &|node| {
                locations.may_have_agents(node)
            });
            let failure = failure.ok_or(unknown)?;
            match pauses.next() {
                Some(pause) if failure.status() == StatusCode::SERVICE_UNAVAILABLE => {
                    sleep(Duration::from_millis(pause)).await
                }
                _ => return Ok(failure),
            }
        }
    }

    async fn ask_about_run<'a>(
        &self,
        node: &'a PeerName,
        outgoing: &Outgoing,
        body: &Bytes,
    ) -> (&'a PeerName, Result<Response, SendError>) {
        let limit = ANSWER_TIMEOUT + self.locations().invitation_time();
        let mut body = RequestBody::Whole(body.clone());
        let sent = timeout(limit, self.peers().send(node, outgoing, &mut body)).await;
        (
            node,
            sent.unwrap_or_else(|_late| Err(SendError::Lost(PeerName::clone(node)))),
        )
    }

    /// Posts a request whose proof is in its path to the node of an agent or entity. `here` answers it on this node.
    pub(crate) async fn anonymous_to_agent<'a>(
        &self,
        origin: &UnauthenticatedRequest,
        agent: &Address,
        path: String,
        body: &Bytes,
        here: &(dyn Fn() -> BoxFuture<'a, Answer<Response>> + Sync),
    ) -> Answer<Response> {
        let (outgoing, locations) = (&head(origin, "POST", path, Proof::Header), self.locations());
        let is_absent = || match locations.partition_of(agent) {
            Some((all, id)) => !locations.led().contains(&id) || all.is_moving(agent),
            None => false,
        };
        let attempt = |node: Option<PeerName>| async move {
            if let Some(node) = node {
                let mut body = RequestBody::Whole(body.clone());
                return self
                    .peers()
                    .send(&node, outgoing, &mut body)
                    .await
                    .map_err(Failure::from);
            }
            let was_absent = is_absent();
            let response = here().await.into_response();
            // A client does not repeat a request after 404.
            if response.status() == StatusCode::NOT_FOUND && (was_absent || is_absent()) {
                return Err(
                    Failure::new(codes::NOT_READY, "the agent is changing its node").retry_after(0),
                );
            }
            Ok(response)
        };
        match locations.partition_of(agent) {
            _ if origin.forwarded_by.is_some() => attempt(None).await,
            Some((all, id)) => at_leader(all, agent, id, attempt).await,
            None => attempt(self.node_of(agent)).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The status for the client, in a cluster with partitions 1 and 2. Each response has a node, a status and searched partitions.
    fn outcome(responses: &[(&str, u16, &'static str)]) -> u16 {
        let mut search = Search::default();
        for &(node, status, searched) in responses {
            let mut response = StatusCode::from_u16(status).unwrap().into_response();
            if status == 404 {
                response
                    .headers_mut()
                    .insert(SEARCHED, HeaderValue::from_static(searched));
            }
            if status == 504 {
                search.add_error(node, response);
            } else if let Some(found) = search.add(node, response) {
                return found.status().as_u16();
            }
        }
        let failure = search.failure(&[1, 2].map(PartitionId), &|node| node == "pinned");
        failure.map_or(404, |response| response.status().as_u16())
    }

    #[test]
    fn run_is_unknown_only_if_every_ledger_was_searched() {
        assert_eq!(outcome(&[("a", 404, "1"), ("b", 404, "2")]), 404);
        assert_eq!(outcome(&[("a", 404, "1"), ("b", 404, "")]), 503);
        assert_eq!(outcome(&[("a", 404, "1 2"), ("b", 503, "")]), 404);
        assert_eq!(outcome(&[("a", 404, "1 2"), ("pinned", 503, "")]), 503);
        assert_eq!(outcome(&[("a", 429, ""), ("b", 409, "")]), 409);
        assert_eq!(outcome(&[("a", 504, ""), ("b", 503, "")]), 504);
    }
}
