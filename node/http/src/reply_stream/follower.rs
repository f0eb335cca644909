//! Follows the run of a streamed request, on whichever node has it, also over failovers.
//!
//! Only the receiver's node knows whether a durable request is a run. So that node is asked at growing intervals, and a last time
//! when a message in reply proves that it has accepted the request.
//!
//! A node has only a few streams from each other node, and a run can wait for days. So while all of them are open, followers take
//! turns: each closes its stream after a short time, and continues later from its position.

use std::{sync::Arc, time::Duration};

use axum::http::{HeaderMap, HeaderValue, StatusCode};
use caxton_actors::{
    ports::PartitionId,
    runs::parts::{PartPosition, PartReader},
};
use caxton_api::{codes, paths, types::ReplyEvent};
use caxton_capabilities::{Address, MessageId, TraceId};
use caxton_mesh::PeerName;
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    extract::Caller,
    forward::searched_partitions,
    permit::HandlerContext,
    problem::{Answer, Failure},
    run_stream::{self, ENDED_TRACE, RunEvents},
};

/// Before the first search: about the time to commit a request. It is tripled for each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// Between searches in this node, and for a run that is known to exist.
const RETRY: Duration = Duration::from_millis(250);
/// How often a silent stream checks where the receiver runs. The connection to a killed node looks open for seconds.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long a follower keeps its stream while none is free.
const TURN: Duration = Duration::from_millis(100);
/// The longest pause between the turns of a silent run. The pause doubles up to this, and the reply ends it.
const SILENT_PAUSE_MAX: Duration = Duration::from_secs(4);
/// How long a reply waits for each part before it: longer than an election.
const CATCH_UP: Duration = Duration::from_secs(10);

pub(super) type FollowedEvent = Answer<(PartPosition, ReplyEvent)>;

/// What has arrived for a request.
#[derive(Clone, Default)]
pub(super) struct Progress {
    /// Any message in reply.
    pub(super) accepted: CancellationToken,
    /// Its result.
    pub(super) answered: CancellationToken,
}

/// A durable request that its caller may send.
pub(super) struct FollowedRequest {
    pub(super) context: Arc<HandlerContext>,
    pub(super) caller: Caller,
    pub(super) headers: HeaderMap,
    pub(super) receiver: Address,
    pub(super) id: MessageId,
    pub(super) trace: TraceId,
    pub(super) progress: Progress,
}

enum Search {
    /// With its [`ENDED_TRACE`].
    Found(RunEvents, Option<HeaderValue>),
    NotFound,
    /// A limit has refused the search, it has failed, or it has not read the receiver's ledger.
    Busy,
}

impl FollowedRequest {
    /// The parts and resets of its run after `position`; none if it is no run. An error is the last item.
    pub(super) fn follow(self, position: PartPosition) -> BoxStream<'static, FollowedEvent> {
        let follower = Follower {
            request: self,
            position,
            is_run: position.count > 0,
            is_busy: false,
            node: None,
            events: None,
            connected: Instant::now(),
            silent_pause: Duration::ZERO,
        };
        let events = stream::unfold(Some(Box::new(follower)), |follower| async move {
            let mut follower = follower?;
            let event = follower.next().await?;
            let rest = event.is_ok().then_some(follower);
            Some((event, rest))
        });
        events.boxed()
    }

    /// The receiver's node, if that is another one. A forwarded request is never forwarded again.
    fn other_node(&self) -> Option<PeerName> {
        let forwarding = self.context.forwarding.as_ref();
        forwarding
            .filter(|_| self.caller.origin.forwarded_by.is_none())?
            .node_of(&self.receiver)
    }

    fn partition(&self) -> Option<PartitionId> {
        let node = self.context.seen(&self.caller);
        node.tree.gateway.partition_of(&self.receiver)
    }

    /// Whether a search of this node misses no ledger that a later search could read.
    fn can_search_here(&self) -> bool {
        let node = self.context.seen(&self.caller);
        let port = node.tree.gateway.routes().get(&self.receiver);
        match port {
            Some(port) => port.home.is_open() && port.home.ledger().is_leased(),
            // A partition has no leader during an election.
            None => self.partition().is_none() || self.caller.origin.forwarded_by.is_some(),
        }
    }

    async fn search(&self, node: Option<&PeerName>, position: PartPosition) -> Search {
        let Some((forwarding, node)) = self.context.forwarding.as_ref().zip(node) else {
            return self.search_here(position);
        };
        let path = paths::fill(paths::RUN_STREAM, &[&self.id.to_string()]);
        match forwarding
            .open_stream(
                &self.caller,
                &self.headers,
                node,
                path,
                position.to_string(),
            )
            .await
        {
            Ok((mut head, events)) if head.status.is_success() => {
                let events = events.filter_map(|event| std::future::ready(parse(&event)));
                Search::Found(events.boxed(), head.headers.remove(ENDED_TRACE))
            }
            Ok((head, _))
                if head.status == StatusCode::TOO_MANY_REQUESTS
                    || head.status.is_server_error()
                    || has_skipped(&head.headers, self.partition()) =>
            {
                Search::Busy
            }
            Err(failure)
                if [codes::BUSY, codes::NOT_READY, codes::NO_ANSWER].contains(&failure.code()) =>
            {
                Search::Busy
            }
            Ok(_) | Err(_) => Search::NotFound,
        }
    }

    fn search_here(&self, position: PartPosition) -> Search {
        let node = self.context.seen(&self.caller);
        let could_search = self.can_search_here();
        match node.tree.gateway.find_run(self.id) {
            // SECURITY: the key may have been used for another receiver, to which the caller may no longer send.
            Ok(Some(run))
                if run.record.sender == self.caller.principal
                    && run.record.receiver == self.receiver =>
            {
                let ended_trace = run_stream::ended_trace(&run.record);
                Search::Found(
                    run_stream::events(PartReader::new(&node.tree.gateway, run, position)),
                    ended_trace,
                )
            }
            Ok(_) if could_search && self.can_search_here() => Search::NotFound,
            Ok(_) | Err(_) => Search::Busy,
        }
    }
}

/// Whether a node that has not found the run could not read this partition, as a leader whose lease has lapsed.
fn has_skipped(response: &HeaderMap, partition: Option<PartitionId>) -> bool {
    searched_partitions(response)
        .zip(partition)
        .is_some_and(|(searched, partition)| !searched.contains(&partition))
}

/// An event of another node; `None` for a comment.
fn parse(event: &[u8]) -> Option<(PartPosition, ReplyEvent)> {
    let text = str::from_utf8(event).ok()?;
    let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
    Some((
        PartPosition::parse(field("id: ")?)?,
        serde_json::from_str(field("data: ")?).ok()?,
    ))
}

struct Follower {
    request: FollowedRequest,
    position: PartPosition,
    /// Whether the request is known to be a run.
    is_run: bool,
    /// Whether the last search was [`Search::Busy`].
    is_busy: bool,
    /// The other node from which the events come.
    node: Option<PeerName>,
    events: Option<RunEvents>,
    /// When `events` was opened.
    connected: Instant,
    /// Before the next turn; zero after an event.
    silent_pause: Duration,
}

impl Follower {
    async fn next(&mut self) -> Option<FollowedEvent> {
        let answered = self.request.progress.answered.clone();
        let overdue = async {
            answered.cancelled().await;
            sleep(CATCH_UP).await;
        };
        tokio::select! {
            biased;
            event = self.next_event() => return event.map(Ok),
            () = overdue => {}
        }
        let failure = Failure::new(
            codes::NOT_READY,
            "the request was answered, but the parts of its reply cannot be read",
        );
        (self.is_run || self.is_busy)
            .then(|| Err(failure.command(format!("caxton run show {}", self.request.id))))
    }

    /// Whether others may wait for its stream. An answered request keeps it, because its run has ended.
    fn must_take_turns(&self) -> bool {
        let other = self
            .request
            .context
            .forwarding
            .as_ref()
            .zip(self.node.as_ref());
        !self.request.progress.answered.is_cancelled()
            && other.is_some_and(|(forwarding, node)| forwarding.is_out_of_streams(node))
    }

    async fn next_event(&mut self) -> Option<(PartPosition, ReplyEvent)> {
        loop {
            let takes_turns = self.must_take_turns();
            let Some(events) = &mut self.events else {
                if !self.silent_pause.is_zero() {
                    let answered = self.request.progress.answered.cancelled();
                    let _answered_or_due = timeout(self.silent_pause, answered).await;
                }
                self.events = Some(self.connect().await?);
                self.connected = Instant::now();
                continue;
            };
            let next = timeout(if takes_turns { TURN } else { CHECK_EVERY }, events.next()).await;
            match next {
                Ok(Some((position, event))) => {
                    (self.position, self.silent_pause) = (position, Duration::ZERO);
                    if takes_turns && self.connected.elapsed() > TURN {
                        self.events = None;
                    }
                    return event.sent.is_none().then_some((position, event));
                }
                Err(_silent) if self.must_take_turns() => {
                    self.events = None;
                    self.silent_pause = (self.silent_pause * 2).clamp(TURN, SILENT_PAUSE_MAX);
                }
                Err(_silent) if self.request.other_node() == self.node => {}
                Ok(None) | Err(_) => self.events = None,
            }
        }
    }

    /// Waits until the run is found; `None` if the request is not a run.
    async fn connect(&mut self) -> Option<RunEvents> {
        let (request, mut pause) = (&self.request, FIRST_PAUSE);
        loop {
            if self.is_run || self.is_busy {
                sleep(RETRY).await;
            } else {
                let _accepted_or_due = timeout(pause, request.progress.accepted.cancelled()).await;
            }
            let is_accepted = request.progress.accepted.is_cancelled();
            self.node = request.other_node();
            let search = request.search(self.node.as_ref(), self.position).await;
            self.is_busy = matches!(search, Search::Busy);
            match search {
                // An ended run of another request may belong to an expired use of the same key.
                Search::Found(events, ended_trace)
                    if is_accepted
                        || self.is_run
                        || ended_trace.as_ref().is_none_or(|trace| {
                            trace.as_bytes() == request.trace.to_string().as_bytes()
                        }) =>
                {
                    self.is_run = true;
                    return Some(events);
                }
                Search::NotFound if is_accepted && !self.is_run => return None,
                Search::Found(..) | Search::NotFound | Search::Busy => {}
            }
            pause = pause.saturating_mul(3);
            if self.node.is_none() {
                pause = pause.min(RETRY);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_without_the_partition_of_the_receiver_is_inconclusive() {
        for (searched, partition, expected) in [
            ("1 2", Some(2), false),
            ("1 12", Some(2), true),
            ("", Some(2), true),
            ("", None, false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("caxton-searched", HeaderValue::from_static(searched));
            assert_eq!(has_skipped(&headers, partition.map(PartitionId)), expected);
        }
        assert!(!has_skipped(&HeaderMap::new(), Some(PartitionId(2))));
    }
}
