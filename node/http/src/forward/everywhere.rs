//! Answers a request with what all nodes know: runs it here and on every other member, and merges the responses.

use std::{sync::Arc, time::Duration};

use axum::{
    Json,
    body::{Body, Bytes, to_bytes},
    extract::{Query, Request},
    http::{Method, StatusCode, Uri, header},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use caxton_api::{
    PROBLEM_JSON,
    operations::{List, Merge},
    paths::{self, fill},
    types::{AuditLine, MessageStatus, Page, Trace},
};
use caxton_capabilities::{Reason, TraceId};
use caxton_cluster::clock_difference::ahead_us;
use caxton_mesh::{PeerName, membership::State};
use futures_util::future::{join, join_all};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::time::timeout;

use super::{
    body::RequestBody,
    forwarding::{Forwarding, add_authorization},
    merge::{self, AuditCursor},
    other_streams::{MemberStream, OtherStreams},
    peers::{AnsweredElsewhere, Outgoing},
    streams, trace_parts,
};
use crate::{
    call::Call,
    extract::TraceParam,
    page,
    problem::{Answer, Failure},
};

/// How long a node may take to answer. Then its items are missing.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Largest response of a node: a message of 64 MiB in base 64.
pub(super) const RESPONSE_BYTES_MAX: usize = 96 << 20;

/// The parameters of lists that matter here.
#[derive(Debug, Default, Deserialize)]
struct Paging {
    limit: Option<usize>,
    tail: Option<usize>,
    cursor: Option<String>,
    /// Whether to list the events of all audit logs. A client that exports a log needs only that one.
    cluster: Option<bool>,
}

/// The response of a node.
struct Found {
    node: String,
    status: StatusCode,
    body: Bytes,
    /// How far the clock of the node is ahead, in microseconds.
    ahead_us: i64,
}

impl Found {
    /// The response for the client, as it is.
    fn into_response(self) -> Response {
        let content_type = if self.status.is_success() {
            "application/json"
        } else {
            PROBLEM_JSON
        };
        let headers = [(header::CONTENT_TYPE, content_type)];
        let mut response = (self.status, headers, self.body).into_response();
        response.extensions_mut().insert(AnsweredElsewhere);
        response
    }

    fn parse<T: DeserializeOwned>(&self) -> Answer<T> {
        serde_json::from_slice(&self.body).map_err(|error| {
            tracing::warn!(%error, peer = &*self.node, "the response of a node cannot be merged");
            Failure::internal("the response of a node cannot be read", &error)
        })
    }
}

impl Forwarding {
    /// Runs a request on all nodes and merges their responses. Nodes that do not answer are named in the response.
    ///
    /// Only some nodes of a trace know the message or conversation by which a client asks for it. So these nodes say which
    /// trace it is, and then all are asked for that.
    pub(super) async fn everywhere(
        &self,
        merge: Merge,
        request: Request,
        next: Next,
    ) -> Answer<Response> {
        if merge == Merge::List(List::Agents) && !self.others().0.is_empty() {
            return self
                .list_agents(List::Agents, |_| true, request, next)
                .await;
        }
        if merge == Merge::List(List::Traces)
            && request.method() == Method::GET
            && !self.others().0.is_empty()
        {
            return self.list_traces(request, next).await;
        }
        let is_known = trace_id(request.uri()).is_none_or(|id| id.parse::<TraceId>().is_ok());
        let is_search = merge == Merge::Trace && request.method() == Method::GET && !is_known;
        if !is_search || self.others().0.is_empty() {
            return self.ask_all(merge, request, next).await;
        }
        let (mut head, _) = request.into_parts();
        let asked = head.uri.clone();
        // Without the query, because contents are shown only once.
        if let Ok(uri) = asked.path().parse::<Uri>() {
            head.uri = uri;
        }
        let search = Request::from_parts(head.clone(), Body::empty());
        let response = self.ask_all(merge, search, next.clone()).await?;
        if !response.status().is_success() {
            return Ok(response);
        }
        let body = to_bytes(response.into_body(), RESPONSE_BYTES_MAX).await;
        let body =
            body.map_err(|error| Failure::internal("the response cannot be merged", &error))?;
        let found = serde_json::from_slice::<Trace>(&body);
        let found = found.map_err(|error| Failure::internal("the trace cannot be read", &error))?;
        let path = fill(paths::TRACE, &[&found.trace]);
        let query = asked.query().map(|query| format!("?{query}"));
        let uri = [path, query.unwrap_or_default()].concat().parse::<Uri>();
        head.uri = uri.map_err(|error| Failure::internal("the trace has no path", &error))?;
        head.extensions.insert(TraceParam(found.trace));
        let request = Request::from_parts(head, Body::empty());
        self.ask_all(merge, request, next).await
    }

    /// The items of a list that the other nodes have for a caller.
    pub(crate) async fn gather<T: DeserializeOwned>(&self, call: &Call, path: &str) -> Page<T> {
        let (asked, missing_nodes) = self.others();
        let outgoing = self.outgoing(&call.caller, "GET", path.to_owned()).ok();
        let outgoing = outgoing.map(|mut outgoing| {
            add_authorization(&mut outgoing, call.headers());
            outgoing
        });
        let ask = |member| self.ask(Merge::List(List::Nodes), member, outgoing.clone());
        let mut all = Page {
            missing_nodes,
            ..Page::default()
        };
        for (member, answer) in asked.iter().zip(join_all(asked.iter().map(ask)).await) {
            let answer = answer.filter(|answer| answer.status.is_success());
            match answer.and_then(|answer| answer.parse::<Page<T>>().ok()) {
                Some(page) => all.items.extend(page.items),
                None => all.missing_nodes.push(member.to_string()),
            }
        }
        all
    }

    /// Runs a request here and on all other nodes.
    pub(super) async fn ask_all(
        &self,
        merge: Merge,
        mut request: Request,
        next: Next,
    ) -> Answer<Response> {
        let (asked, mut missing) = self.others();
        if *request.method() == Method::HEAD || (asked.is_empty() && missing.is_empty()) {
            return Ok(next.run(request).await);
        }
        if let Merge::List(List::Agents | List::Cards | List::Tokens | List::EntitySubscriptions) =
            merge
        {
            missing.retain(|node| self.locations().may_have_agents(node));
        }
        if let Merge::List(List::Runs | List::Approvals) = merge {
            missing.retain(|node| self.locations().may_have_agents(node));
            missing.extend(self.locations().missing_leaders());
        }
        match merge {
            Merge::Only => return self.first_found(&asked, missing, request, next).await,
            Merge::LogStream | Merge::MessageStream => {
                let is_of_messages = merge == Merge::MessageStream;
                let response = self.streams(asked, missing, is_of_messages, request, next);
                return Ok(response.await);
            }
            Merge::List(_)
            | Merge::Audit
            | Merge::Trace
            | Merge::TraceParts
            | Merge::Status
            | Merge::Run => {}
        }
        let paging = Query::<Paging>::try_from_uri(request.uri());
        let paging = paging.map(|Query(paging)| paging).unwrap_or_default();
        if merge == Merge::Audit && paging.cluster != Some(true) {
            return Ok(next.run(request).await);
        }
        let positions = paging.cursor.as_deref().filter(|_| merge == Merge::Audit);
        let positions = match positions.map(AuditCursor::parse) {
            None => AuditCursor::default(),
            Some(Some(positions)) => positions,
            // A position in the log of this node, from before it was in a cluster.
            Some(None) => return Ok(next.run(request).await),
        };
        let own = self.own().to_string();
        // Without a credential that other nodes accept, the client gets what this node has.
        let outgoing = self.outgoing_of(&request).ok();
        let calls = asked.iter().map(|member| {
            let outgoing = outgoing.clone().map(|outgoing| Outgoing {
                path: at_position(merge, &outgoing.path, positions.of(member)),
                ..outgoing
            });
            self.ask(merge, member, outgoing)
        });
        let path = request.uri().to_string();
        if let Ok(uri) = at_position(merge, &path, positions.of(&own)).parse::<Uri>() {
            *request.uri_mut() = uri;
        }
        let (response, answers) = join(next.run(request), join_all(calls)).await;
        let status = response.status();
        if !status.is_success() && !has_nothing(merge, status) {
            return Ok(response);
        }
        let mut found = Vec::new();
        for (member, answer) in asked.iter().zip(answers) {
            match answer {
                Some(answer) if answer.status.is_success() => found.push(answer),
                // The node has nothing of it.
                Some(answer) if has_nothing(merge, answer.status) => {}
                Some(_) | None => missing.push(member.to_string()),
            }
        }
        if status.is_success() {
            let body = to_bytes(response.into_body(), RESPONSE_BYTES_MAX).await;
            let body =
                body.map_err(|error| Failure::internal("the response cannot be merged", &error))?;
            let own = Found {
                node: own,
                status,
                body,
                ahead_us: 0,
            };
            found.insert(0, own);
        } else if found.is_empty() {
            return Ok(unknown(response, missing));
        }
        missing.sort_unstable();
        merged(merge, &found, paging, positions, missing)
    }

    /// The members that can be asked, and the names of those that are down.
    pub(super) fn others(&self) -> (Vec<PeerName>, Vec<String>) {
        let view = self.mesh().view().borrow().clone();
        let (mut asked, mut missing) = (Vec::new(), Vec::new());
        for member in view.members.iter().filter(|member| !member.is_own) {
            match member.state {
                State::Alive | State::Suspect => asked.push(Arc::clone(&member.name)),
                State::Down => missing.push(member.name.to_string()),
                State::Left => {}
            }
        }
        (asked, missing)
    }

    /// The response of one member; none if it does not answer in time.
    async fn ask(
        &self,
        merge: Merge,
        member: &PeerName,
        outgoing: Option<Outgoing>,
    ) -> Option<Found> {
        let outgoing = Outgoing {
            is_for_all: true,
            ..outgoing?
        };
        let asking = async {
            let mut body = RequestBody::EMPTY;
            let sent = self.peers().send(member, &outgoing, &mut body);
            let response = sent.await.ok()?;
            let status = response.status();
            let body = to_bytes(response.into_body(), RESPONSE_BYTES_MAX).await;
            Some((status, body.ok()?))
        };
        let difference = async {
            if merge == Merge::Trace {
                ahead_us(self.mesh(), self.environment(), member).await
            } else {
                None
            }
        };
        let limit = ANSWER_TIMEOUT + self.locations().invitation_time();
        let both = timeout(limit, join(asking, difference)).await;
        let (answer, ahead_us) = both.ok()?;
        let (status, body) = answer?;
        Some(Found {
            node: member.to_string(),
            status,
            body,
            ahead_us: ahead_us.unwrap_or(0),
        })
    }

    /// The events of all nodes.
    async fn streams(
        &self,
        asked: Vec<PeerName>,
        mut missing: Vec<String>,
        is_of_messages: bool,
        request: Request,
        next: Next,
    ) -> Response {
        let outgoing = self.outgoing_of(&request).ok();
        let outgoing = outgoing.map(|outgoing| Outgoing {
            is_for_all: true,
            ..outgoing
        });
        let peers = self.peers();
        let calls = asked.iter().map(|member| {
            let outgoing = outgoing.as_ref();
            async move {
                match outgoing {
                    Some(outgoing) => MemberStream::open(peers, member, outgoing).await,
                    None => MemberStream::Refused,
                }
            }
        });
        let (own, opened) = join(next.run(request), join_all(calls)).await;
        if !own.status().is_success() {
            return own;
        }
        let mut others = OtherStreams::new(Arc::clone(peers), outgoing);
        for (member, stream) in asked.iter().zip(opened) {
            if !matches!(stream, MemberStream::Open(_)) {
                missing.push(member.to_string());
            }
            others.add(member, stream);
        }
        streams::join(own, others.events(), is_of_messages, &missing)
    }

    /// The response of the node that has the resource: this one, or else the first other one.
    async fn first_found(
        &self,
        others: &[PeerName],
        mut missing: Vec<String>,
        request: Request,
        next: Next,
    ) -> Answer<Response> {
        let outgoing = self.outgoing_of(&request).ok();
        let own = next.run(request).await;
        if !has_nothing(Merge::Only, own.status()) {
            return Ok(own);
        }
        let calls = others
            .iter()
            .map(|member| self.ask(Merge::Only, member, outgoing.clone()));
        // The node does not accept the credential from this one, or serves no requests now.
        let cannot_answer = [StatusCode::UNAUTHORIZED, StatusCode::SERVICE_UNAVAILABLE];
        for (member, answer) in others.iter().zip(join_all(calls).await) {
            match answer.filter(|answer| !cannot_answer.contains(&answer.status)) {
                Some(answer) if has_nothing(Merge::Only, answer.status) => {}
                Some(answer) => return Ok(answer.into_response()),
                None => missing.push(member.to_string()),
            }
        }
        Ok(unknown(own, missing))
    }
}

/// The last part of the path of a request for a trace.
fn trace_id(uri: &Uri) -> Option<&str> {
    uri.path().rsplit('/').next()
}

/// Whether a node answers so if it does not have the resource. Callers who may see only some agents cannot
/// distinguish a missing resource from one that is denied.
fn has_nothing(merge: Merge, status: StatusCode) -> bool {
    let may_be_elsewhere = matches!(merge, Merge::Only | Merge::Trace);
    status == StatusCode::NOT_FOUND || (may_be_elsewhere && status == StatusCode::FORBIDDEN)
}

/// The response of this node, which does not have the resource. Nodes that did not answer are named: they may have it.
fn unknown(mut own: Response, missing: Vec<String>) -> Response {
    if !missing.is_empty()
        && let Some(failure) = own.extensions_mut().remove::<Failure>()
    {
        let finding = |node: &String| format!("node `{node}` did not answer and may have it");
        let findings = missing.iter().map(finding).collect();
        return failure.findings(findings).into_response();
    }
    own
}

/// The path of a request for the events of one audit log behind this position; other paths are unchanged.
fn at_position(merge: Merge, path: &str, position: Option<u64>) -> String {
    if merge != Merge::Audit {
        return path.to_owned();
    }
    let (route, query) = path.split_once('?').unwrap_or((path, ""));
    let others = query.split('&').filter(|pair| !pair.is_empty());
    let others = others.filter(|pair| !pair.starts_with("cursor="));
    let mut pairs: Vec<String> = others.map(str::to_owned).collect();
    pairs.extend(position.map(|position| format!("cursor={position}")));
    if pairs.is_empty() {
        return route.to_owned();
    }
    format!("{route}?{}", pairs.join("&"))
}

/// The response for the client.
fn merged(
    merge: Merge,
    found: &[Found],
    paging: Paging,
    positions: AuditCursor,
    mut missing_nodes: Vec<String>,
) -> Answer<Response> {
    let limit = page::limit(paging.limit)?;
    Ok(match merge {
        Merge::List(list) => {
            let pages = found.iter().map(Found::parse::<Page<Value>>);
            let pages = pages.collect::<Answer<Vec<_>>>()?;
            if matches!(list, List::Runs | List::Approvals) {
                // A node marks its page while an agent moves.
                missing_nodes.extend(pages.iter().flat_map(|page| page.missing_nodes.clone()));
                missing_nodes.sort_unstable();
                missing_nodes.dedup();
            }
            let tail = paging.tail.filter(|_| paging.cursor.is_none());
            let page = match tail {
                Some(tail) if list == List::LogLines => merge::last_lines(pages, tail.min(limit)),
                _ => merge::pages(list, pages, limit),
            };
            Json(Page {
                missing_nodes,
                ..page
            })
            .into_response()
        }
        Merge::TraceParts => {
            let pages = found.iter().map(Found::parse::<Page<Value>>);
            let pages = pages.collect::<Answer<Vec<_>>>()?;
            let parts = pages.into_iter().flat_map(|page| page.items).collect();
            Json(Page {
                missing_nodes,
                ..page::whole(parts)
            })
            .into_response()
        }
        Merge::Audit => {
            let page = |found: &Found| -> Answer<_> {
                Ok((found.node.clone(), found.parse::<Page<AuditLine>>()?))
            };
            let pages = found.iter().map(page).collect::<Answer<Vec<_>>>()?;
            let tail = paging.tail.filter(|_| paging.cursor.is_none());
            let page = merge::events(pages, positions, limit, tail);
            Json(Page {
                missing_nodes,
                ..page
            })
            .into_response()
        }
        Merge::Trace => {
            let part = |found: &Found| -> Answer<_> {
                Ok(trace_parts::Part {
                    trace: found.parse::<Trace>()?,
                    ahead_us: found.ahead_us,
                })
            };
            let parts = found.iter().map(part).collect::<Answer<Vec<_>>>()?;
            let mut ids: Vec<String> = parts.iter().map(|part| part.trace.trace.clone()).collect();
            ids.sort_unstable();
            ids.dedup();
            if ids.len() > 1 {
                let detail = "this is the prefix of several ids";
                return Err(Failure::invalid(detail)
                    .reason(Reason::AmbiguousId)
                    .findings(ids));
            }
            let whole = trace_parts::join(parts);
            let whole = whole.ok_or_else(|| Failure::not_found("unknown trace"))?;
            Json(Trace {
                missing_nodes,
                ..whole
            })
            .into_response()
        }
        Merge::Status | Merge::Only | Merge::Run | Merge::LogStream | Merge::MessageStream => {
            let all = found.iter().map(Found::parse::<MessageStatus>);
            let all = all.collect::<Answer<Vec<_>>>()?;
            let status = merge::status(all);
            let mut status = status.ok_or_else(|| Failure::not_found("unknown message"))?;
            if status.state == "unknown" {
                status.missing_nodes = missing_nodes;
            }
            Json(status).into_response()
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_that_may_have_an_unknown_resource_is_named() {
        let own = || Failure::not_found("unknown dead letter").into_response();
        let shown = |missing: &[&str]| {
            let missing = missing.iter().map(|name| (*name).to_owned()).collect();
            let response = unknown(own(), missing);
            assert_eq!(response.status(), StatusCode::NOT_FOUND);
            format!("{:?}", response.extensions().get::<Failure>())
        };
        assert!(shown(&["node-3"]).contains("`node-3` did not answer"));
        assert!(!shown(&[]).contains("did not answer"));
    }

    #[test]
    fn error_of_the_node_that_has_the_resource_is_shown_as_it_is() {
        assert!(has_nothing(Merge::Only, StatusCode::FORBIDDEN));
        assert!(!has_nothing(Merge::Only, StatusCode::TOO_MANY_REQUESTS));
        let found = Found {
            node: "node-2".to_owned(),
            status: StatusCode::TOO_MANY_REQUESTS,
            body: Bytes::from_static(b"{}"),
            ahead_us: 0,
        };
        let response = found.into_response();
        assert_eq!(response.headers()[header::CONTENT_TYPE], PROBLEM_JSON);
        assert!(response.extensions().get::<AnsweredElsewhere>().is_some());
    }

    #[tokio::test]
    async fn empty_pages_of_runs_keep_their_cursor_and_their_gap() {
        let page = r#"{"items":[],"next":"7-msg_0","missing_nodes":["a partition"]}"#;
        let found = ["node-1", "node-2"].map(|node| Found {
            node: node.to_owned(),
            status: StatusCode::OK,
            body: Bytes::from_static(page.as_bytes()),
            ahead_us: 0,
        });
        let (merge, paging) = (Merge::List(List::Runs), Paging::default());
        let response = merged(merge, &found, paging, AuditCursor::default(), Vec::new());
        let body = to_bytes(response.unwrap().into_body(), 1_000).await;
        assert_eq!(body.unwrap(), page);
    }

    #[test]
    fn each_audit_log_is_read_from_its_own_position() {
        let check = |path: &str, position, expected: &str| {
            assert_eq!(at_position(Merge::Audit, path, position), expected);
        };
        check(
            "/x?limit=2&cursor=node-1%3A5",
            Some(7),
            "/x?limit=2&cursor=7",
        );
        check("/x?cursor=node-1%3A5", None, "/x");
        check("/x", Some(0), "/x?cursor=0");
        let other = Merge::List(List::Agents);
        assert_eq!(
            at_position(other, "/x?cursor=a%2Fb", Some(1)),
            "/x?cursor=a%2Fb"
        );
    }
}
