//! Actions on many dead letters, one node after the other: the client repeats its request with the cursor of the response,
//! which names the node that is next.

use axum::{
    Json,
    body::{Body, to_bytes},
    extract::Request,
    http::header,
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use caxton_api::types::{DeadLetterBatch, DeadLetterSelection};
use caxton_mesh::PeerName;

use super::{
    body::RequestBody,
    forwarding::Forwarding,
    peers::{Outgoing, SendError},
};
use crate::{
    convert::rfc3339_ms,
    problem::{Answer, Failure},
};

/// Largest selection and largest response: each has a few short texts.
const BODY_BYTES_MAX: usize = 64 << 10;

/// Where an action continues, as a cursor.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Position {
    /// On this node, behind its cursor: `NODE=CURSOR`.
    Behind(String, String),
    /// On this node, with its dead letters up to this time: `NODE@TIME`.
    Start(String, String),
}

impl Position {
    /// Parses a cursor; none if it is that of a single node.
    fn parse(text: &str) -> Option<Self> {
        let at = text.find(['=', '@'])?;
        let (node, rest) = text.split_at(at);
        let node = node.to_owned();
        let inner = rest.get(1..)?.to_owned();
        Some(if rest.starts_with('=') {
            Self::Behind(node, inner)
        } else {
            Self::Start(node, inner)
        })
    }

    fn text(&self) -> String {
        match self {
            Self::Behind(node, cursor) => format!("{node}={cursor}"),
            Self::Start(node, until) => format!("{node}@{until}"),
        }
    }

    fn node(&self) -> &str {
        match self {
            Self::Behind(node, _) | Self::Start(node, _) => node,
        }
    }
}

/// The position after a response of `node`; none after the last of `nodes`, which are sorted.
fn following(node: &str, batch: &DeadLetterBatch, nodes: &[String]) -> Option<Position> {
    if let Some(next) = &batch.next {
        return Some(Position::Behind(node.to_owned(), next.clone()));
    }
    let next = nodes.iter().find(|next| next.as_str() > node)?;
    Some(Position::Start(next.clone(), batch.until.clone()))
}

impl Forwarding {
    /// Runs the next part of an action on the dead letters of all nodes.
    pub(super) async fn node_by_node(&self, request: Request, next: Next) -> Answer<Response> {
        let (asked, mut missing_nodes) = self.others();
        if asked.is_empty() && missing_nodes.is_empty() {
            return Ok(next.run(request).await);
        }
        let outgoing = self.outgoing_of(&request);
        let (mut head, body) = request.into_parts();
        let body = to_bytes(body, BODY_BYTES_MAX).await.map_err(|_broken| {
            Failure::bad_request("the body is incomplete, or larger than a selection can be")
        })?;
        let selection = serde_json::from_slice::<DeadLetterSelection>(&body);
        let position = selection
            .as_ref()
            .ok()
            .and_then(|one| one.cursor.as_deref());
        let is_of_one_node = position.is_some_and(|cursor| Position::parse(cursor).is_none());
        let position = position.and_then(Position::parse);
        let (Ok(mut selection), false) = (selection, is_of_one_node) else {
            // The handler reports what is wrong with the body.
            let request = Request::from_parts(head, Body::from(body));
            return Ok(next.run(request).await);
        };
        let own = self.own().to_string();
        let others = asked.iter().map(ToString::to_string);
        let mut nodes: Vec<String> = others.chain([own.clone()]).collect();
        nodes.sort_unstable();
        let first = nodes.first().map_or(own.as_str(), String::as_str);
        let node = position.as_ref().map_or(first, Position::node).to_owned();
        selection.cursor = None;
        match position {
            Some(Position::Behind(_, cursor)) => selection.cursor = Some(cursor),
            Some(Position::Start(_, until)) => selection.until = Some(until),
            None => {}
        }
        let mut answered = None;
        for candidate in nodes.iter().filter(|name| **name >= node) {
            if *candidate != node
                && let Some(cursor) = selection.cursor.take()
            {
                selection.until = until(&cursor);
            }
            let bytes = serde_json::to_vec(&selection)
                .map_err(|error| Failure::internal("the request cannot be forwarded", &error))?;
            if *candidate == own {
                head.headers.remove(header::CONTENT_LENGTH);
                let request = Request::from_parts(head, Body::from(bytes));
                answered = Some((candidate, next.run(request).await));
                break;
            }
            let outgoing = outgoing.as_ref().map_err(Clone::clone)?;
            match self.send_part(candidate, outgoing, bytes).await {
                Ok(response) => {
                    answered = Some((candidate, response));
                    break;
                }
                // It has just failed, or refuses the call. Nothing was done there, and the others continue.
                Err(SendError::Unreachable(_) | SendError::Refused(..)) => {
                    missing_nodes.push(candidate.clone());
                }
                Err(error) => return Err(error.into()),
            }
        }
        let Some((node, response)) = answered else {
            return Ok(Json(DeadLetterBatch {
                matched: 0,
                done: 0,
                until: selection.until.unwrap_or_default(),
                next: None,
                missing_nodes,
            })
            .into_response());
        };
        if !response.status().is_success() {
            return Ok(response);
        }
        let unreadable = |error: &(dyn std::error::Error + 'static)| {
            Failure::internal("the response of a node cannot be read", error)
        };
        let body = to_bytes(response.into_body(), BODY_BYTES_MAX).await;
        let body = body.map_err(|error| unreadable(&error))?;
        let batch: DeadLetterBatch =
            serde_json::from_slice(&body).map_err(|error| unreadable(&error))?;
        let next = following(node, &batch, &nodes);
        Ok(Json(DeadLetterBatch {
            next: next.map(|next| next.text()),
            missing_nodes,
            ..batch
        })
        .into_response())
    }

    /// Sends the part of an action to another node.
    async fn send_part(
        &self,
        node: &str,
        outgoing: &Outgoing,
        bytes: Vec<u8>,
    ) -> Result<Response, SendError> {
        let mut outgoing = outgoing.clone();
        let headers = &mut outgoing.headers.0;
        headers.retain(|(name, _)| name != header::CONTENT_LENGTH.as_str());
        let mut body = RequestBody::Whole(bytes.into());
        let node = PeerName::from(node);
        let sent = self.peers().send(&node, &outgoing, &mut body);
        sent.await
    }
}

/// The upper bound in the cursor of a node, which starts with it in milliseconds.
fn until(cursor: &str) -> Option<String> {
    let until_ms = cursor.split('-').next()?.parse().ok()?;
    Some(rfc3339_ms(until_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn action_continues_on_the_next_node_up_to_the_same_time() {
        let nodes = ["node-1", "node-2"].map(str::to_owned);
        let batch = |next: Option<&str>| DeadLetterBatch {
            matched: 1,
            done: 1,
            until: "2026-01-01T00:00:00.000000Z".to_owned(),
            next: next.map(str::to_owned),
            missing_nodes: Vec::new(),
        };
        let check = |node: &str, next: Option<&str>, expected: Option<&str>| {
            let position = following(node, &batch(next), &nodes);
            let text = position.as_ref().map(Position::text);
            assert_eq!(text.as_deref(), expected);
            assert_eq!(text.as_deref().and_then(Position::parse), position);
        };
        check("node-1", Some("5-7-msg_a"), Some("node-1=5-7-msg_a"));
        check("node-1", None, Some("node-2@2026-01-01T00:00:00.000000Z"));
        check("node-2", None, None);
        assert_eq!(Position::parse("5-7-msg_a"), None);
        // If that node fails, the next one continues up to the same time.
        let time = until("1790000000000-7-msg_a").unwrap();
        assert!(time.starts_with("2026-09-21T"), "{time}");
    }
}
