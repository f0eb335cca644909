//! The streams of server-sent events of the other members. One that ends, because its node restarts, is opened again behind
//! its last event; those of members that come back or join are added.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use axum::{
    body::Bytes,
    http::{HeaderMap, response::Parts},
    response::Response,
};
use caxton_mesh::{PeerName, membership::State};
use futures_util::{
    Stream, StreamExt as _,
    stream::{self, BoxStream, SelectAll},
};
use tokio::time::{Interval, MissedTickBehavior, interval, timeout};

use super::{
    body::RequestBody,
    forwarding::{Forwarding, add_authorization},
    peers::{Outgoing, Peers, SendError},
    streams::{events, events_up_to},
};
use crate::{extract::Caller, problem::Answer};

/// How long a node may take to begin its stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// How often streams are opened to members that have none.
const OPEN_EVERY: Duration = Duration::from_secs(1);
const LAST_EVENT_ID: &str = "last-event-id";

/// Largest event of one member's stream: a message of 64 MiB in base 64.
const EVENT_BYTES_MAX: usize = 96 << 20;

impl Forwarding {
    /// Opens a stream of one member after the event `last`. `headers` are those of the caller's request.
    ///
    /// # Errors
    /// The member does not answer, or does not accept the caller's credential from this node.
    pub(crate) async fn open_stream(
        &self,
        caller: &Caller,
        headers: &HeaderMap,
        member: &PeerName,
        path: String,
        last: String,
    ) -> Answer<(Parts, BoxStream<'static, Bytes>)> {
        let mut request = behind(&self.outgoing(caller, "GET", path)?, Some(&last));
        add_authorization(&mut request, headers);
        let mut body = RequestBody::EMPTY;
        let (head, body) = self
            .peers()
            .send(member, &request, &mut body)
            .await?
            .into_parts();
        Ok((head, events_up_to(body, EVENT_BYTES_MAX).boxed()))
    }

    /// Whether [`Self::open_stream`] would have to wait until another stream is closed.
    pub(crate) fn is_out_of_streams(&self, member: &PeerName) -> bool {
        self.peers().is_out_of_streams(member)
    }
}

/// The answer of a member to a request for its stream.
pub(super) enum MemberStream {
    Open(Response),
    /// It will not accept the same request later.
    Refused,
    /// It cannot be reached, or serves no requests now.
    Away,
}

impl MemberStream {
    pub(super) async fn open(peers: &Peers, member: &PeerName, request: &Outgoing) -> Self {
        let mut body = RequestBody::EMPTY;
        let sent = peers.send(member, request, &mut body);
        match timeout(OPEN_TIMEOUT, sent).await {
            Ok(Ok(response)) if response.status().is_success() => Self::Open(response),
            Ok(Ok(response)) if response.status().is_client_error() => Self::Refused,
            Ok(Err(SendError::NotTrusted(_))) => Self::Refused,
            Ok(Ok(_) | Err(_)) | Err(_) => Self::Away,
        }
    }

    /// The events with their member, and `None` at the end of a stream that can be opened again.
    fn events(self, member: PeerName) -> BoxStream<'static, MemberEvent> {
        let end = stream::iter([(Arc::clone(&member), None)]);
        match self {
            Self::Open(response) => events(response.into_body())
                .map(move |event| (Arc::clone(&member), Some(event)))
                .chain(end)
                .boxed(),
            Self::Refused => stream::empty().boxed(),
            Self::Away => end.boxed(),
        }
    }
}

type MemberEvent = (PeerName, Option<Bytes>);

/// The streams of all other members.
pub(super) struct OtherStreams {
    peers: Arc<Peers>,
    /// None without a credential that other nodes accept.
    request: Option<Outgoing>,
    /// Members with a stream, and those that refused it.
    known: HashSet<PeerName>,
    /// The id of the last event of each member.
    last: HashMap<PeerName, String>,
    all: SelectAll<BoxStream<'static, MemberEvent>>,
    pause: Interval,
}

impl OtherStreams {
    pub(super) fn new(peers: Arc<Peers>, request: Option<Outgoing>) -> Self {
        let mut pause = interval(OPEN_EVERY);
        pause.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            peers,
            request,
            known: HashSet::new(),
            last: HashMap::new(),
            all: SelectAll::new(),
            pause,
        }
    }

    pub(super) fn add(&mut self, member: &PeerName, stream: MemberStream) {
        self.known.insert(Arc::clone(member));
        self.all.push(stream.events(Arc::clone(member)));
    }

    /// The events of all members. They end only with `lagged`: events were lost, and the client must learn of it.
    pub(super) fn events(self) -> impl Stream<Item = Bytes> + Send + 'static {
        stream::unfold(Some(self), async |streams| {
            let mut streams = streams?;
            let event = streams.next().await;
            let is_last = event.starts_with(b"event: lagged");
            Some((event, (!is_last).then_some(streams)))
        })
    }

    async fn next(&mut self) -> Bytes {
        loop {
            tokio::select! {
                Some((member, event)) = self.all.next() => {
                    let Some(event) = event else {
                        self.known.remove(&member);
                        continue;
                    };
                    if let Some(id) = id_of(&event) {
                        self.last.insert(member, id);
                    }
                    return event;
                }
                _ = self.pause.tick() => self.open_missing(),
            }
        }
    }

    /// Opens streams to members that are alive and have none.
    fn open_missing(&mut self) {
        let Some(request) = &self.request else { return };
        let view = self.peers.mesh().view().borrow().clone();
        for member in view.members.iter().filter(|member| !member.is_own) {
            if member.state != State::Alive || !self.known.insert(Arc::clone(&member.name)) {
                continue;
            }
            let (peers, name) = (Arc::clone(&self.peers), Arc::clone(&member.name));
            let request = behind(request, self.last.get(&name));
            let opened = async move {
                let stream = MemberStream::open(&peers, &name, &request).await;
                stream.events(name)
            };
            self.all.push(stream::once(opened).flatten().boxed());
        }
    }
}

/// The request for the events behind the last one.
fn behind(request: &Outgoing, last: Option<&String>) -> Outgoing {
    let mut request = request.clone();
    if let Some(last) = last {
        let headers = &mut request.headers.0;
        headers.retain(|(name, _)| name != LAST_EVENT_ID);
        headers.push((LAST_EVENT_ID.to_owned(), last.as_bytes().to_vec()));
    }
    request
}

/// The id of an event, if it has one.
fn id_of(event: &[u8]) -> Option<String> {
    let mut lines = event.split(|byte| *byte == b'\n');
    let id = lines.find_map(|line| line.strip_prefix(b"id:"))?;
    Some(String::from_utf8_lossy(id).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_of_an_event_is_found() {
        let event = b"event: log\nid: 7@acme/one\ndata: id: 8\n\n";
        assert_eq!(id_of(event).as_deref(), Some("7@acme/one"));
        assert_eq!(id_of(b":\n\n"), None);
    }

    #[tokio::test]
    async fn only_streams_that_were_not_refused_are_opened_again() {
        let member: PeerName = "node-2".into();
        let events = |stream: MemberStream| stream.events(Arc::clone(&member)).collect::<Vec<_>>();
        let response = Response::new(axum::body::Body::from("data: one\n\n"));
        let one = Bytes::from_static(b"data: one\n\n");
        let end: MemberEvent = (Arc::clone(&member), None);
        assert_eq!(
            events(MemberStream::Open(response)).await,
            [(Arc::clone(&member), Some(one)), end.clone()]
        );
        assert_eq!(events(MemberStream::Away).await, [end]);
        assert!(events(MemberStream::Refused).await.is_empty());
    }
}
