//! Sends requests to the APIs of other members, and receives their responses.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use axum::{
    body::Body,
    http::{HeaderName, HeaderValue, StatusCode},
    response::Response,
};
use caxton_api::codes;
use caxton_environment::Environment;
use caxton_mesh::{
    CallError, Mesh, PeerName,
    call::CallStream,
    membership::{State, View},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep, timeout},
};

use super::{
    body::{self, Incomplete, RequestBody},
    locations::{INVITATION, Locations},
    wire::{FORWARD, Headers, Proof, Reply, RequestHead},
};
use crate::problem::{Failure, RETRY_AFTER_S};

/// Requests to one member at a time. Each uses a QUIC stream of its connection while it waits, of which there are 128.
const REQUESTS_MAX: usize = 64;
/// Open streams of events from one member: each uses one as well.
const STREAMS_MAX: usize = 32;
/// How long a request waits while too many others wait for the member.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest call. Requests end earlier by their own timeout, and a call ends with its connection.
const CALL_TIMEOUT: Duration = Duration::from_mins(90);
/// Pause before a member is asked again that does not trust this node yet.
const TRUST_PAUSE: Duration = Duration::from_millis(100);

/// Marks a response of another node, which is complete: errors have their body already.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AnsweredElsewhere;

/// A request for another member, without its body.
#[derive(Clone, Debug)]
pub(super) struct Outgoing {
    /// Whether only the node that leads may serve it.
    pub(super) is_for_leader: bool,
    /// Whether all members are asked, as for a list.
    pub(super) is_for_all: bool,
    /// Whether the response is a stream of events.
    pub(super) is_stream: bool,
    pub(super) method: String,
    /// Path and query.
    pub(super) path: String,
    pub(super) headers: Headers,
    pub(super) address: Option<IpAddr>,
    pub(super) proof: Proof,
}

/// Another member did not answer a request.
#[derive(Debug)]
pub(super) enum SendError {
    /// It does not lead. Nothing was done.
    NotLeader,
    /// It cannot be reached. Nothing was done.
    Unreachable(PeerName),
    /// Too many requests wait for it. Nothing was done.
    Busy(PeerName),
    /// It does not accept the client's credential from this node. Nothing was done.
    NotTrusted(PeerName),
    /// It refused the call. Nothing was done.
    Refused(PeerName, Arc<str>),
    /// The connection was lost. The request may take effect.
    Lost(PeerName),
    /// The client did not send the whole body.
    Incomplete,
}

impl From<Incomplete> for SendError {
    fn from(_: Incomplete) -> Self {
        Self::Incomplete
    }
}

impl From<Incomplete> for Failure {
    fn from(incomplete: Incomplete) -> Self {
        SendError::from(incomplete).into()
    }
}

impl SendError {
    pub(super) fn of(member: &PeerName, error: CallError) -> Self {
        let member = Arc::clone(member);
        match error {
            CallError::Unreachable(_) => Self::Unreachable(member),
            CallError::Refused(text) => Self::Refused(member, text),
            CallError::TooLong { .. } => Self::Refused(member, "the request is too large".into()),
            CallError::Timeout(_)
            | CallError::Connection(_)
            | CallError::Reset
            | CallError::Malformed => Self::Lost(member),
        }
    }
}

impl From<SendError> for Failure {
    fn from(error: SendError) -> Self {
        match error {
            SendError::NotLeader => no_leader(),
            SendError::Unreachable(member) => {
                let detail = format!("node `{member}`, which must answer this, cannot be reached");
                Self::new(codes::NOT_READY, detail)
                    .retry_after(RETRY_AFTER_S)
                    .remedy("start that node; if it is lost for good: caxton cluster delete NAME")
            }
            SendError::Busy(member) => {
                let detail = format!("too many requests wait for node `{member}`");
                Self::new(codes::BUSY, detail).retry_after(RETRY_AFTER_S)
            }
            SendError::NotTrusted(member) => {
                let detail = format!(
                    "node `{member}` must answer this, and accepts this credential only directly: send the request to that node, or use a key from caxton apikey create, which works through every node"
                );
                Self::new(codes::CONFLICT, detail).command("caxton apikey create --help")
            }
            SendError::Refused(member, reason) => {
                let detail =
                    format!("node `{member}` does not accept forwarded requests now: {reason}");
                Self::new(codes::NOT_READY, detail).retry_after(RETRY_AFTER_S)
            }
            SendError::Lost(member) => {
                let detail = format!(
                    "the connection to node `{member}` was lost before it answered; the request may still take effect"
                );
                Self::new(codes::NO_ANSWER, detail)
            }
            SendError::Incomplete => {
                Self::bad_request("the connection broke while the body was sent")
            }
        }
    }
}

/// The error while no node leads.
pub(super) fn no_leader() -> Failure {
    let detail = "this node reaches no leader of the cluster now, so nothing was changed";
    Failure::new(codes::NOT_READY, detail).retry_after(RETRY_AFTER_S)
}

/// Limits the requests to one member.
#[derive(Clone, Debug)]
struct Capacity {
    requests: Arc<Semaphore>,
    streams: Arc<Semaphore>,
}

/// The APIs of other members.
#[derive(Debug)]
pub(super) struct Peers {
    mesh: Arc<Mesh>,
    environment: Arc<Environment>,
    locations: Arc<Locations>,
    capacities: Mutex<HashMap<PeerName, Capacity>>,
}

impl Peers {
    pub(super) fn new(
        mesh: Arc<Mesh>,
        environment: Arc<Environment>,
        locations: Arc<Locations>,
    ) -> Self {
        Self {
            mesh,
            environment,
            locations,
            capacities: Mutex::default(),
        }
    }

    /// The mesh to the other members.
    pub(super) fn mesh(&self) -> &Mesh {
        &self.mesh
    }

    /// Time and random numbers.
    pub(super) fn environment(&self) -> &Environment {
        &self.environment
    }

    async fn reserve(
        &self,
        member: &PeerName,
        is_stream: bool,
    ) -> Result<OwnedSemaphorePermit, SendError> {
        let capacity = {
            let mut all = self
                .capacities
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            let new = || Capacity {
                requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
                streams: Arc::new(Semaphore::new(STREAMS_MAX)),
            };
            all.entry(Arc::clone(member)).or_insert_with(new).clone()
        };
        let places = if is_stream {
            capacity.streams
        } else {
            capacity.requests
        };
        match timeout(RESERVE_TIMEOUT, places.acquire_owned()).await {
            Ok(Ok(reserved)) => Ok(reserved),
            Ok(Err(_)) | Err(_) => Err(SendError::Busy(Arc::clone(member))),
        }
    }

    /// Whether a further stream from this member would have to wait.
    pub(super) fn is_out_of_streams(&self, member: &PeerName) -> bool {
        let all = self
            .capacities
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        all.get(member)
            .is_some_and(|capacity| capacity.streams.available_permits() == 0)
    }

    /// Whether the cluster regards a member as down.
    fn is_down(&self, member: &PeerName) -> bool {
        is_down(&self.mesh.view().borrow(), member)
    }

    /// Ends a request that only reads when its member goes down. The connection to a killed node looks open for ten seconds, and
    /// another node can answer long before that.
    async fn until_down(&self, member: &PeerName) -> Option<SendError> {
        let mut view = self.mesh.view();
        view.wait_for(|view| is_down(view, member)).await.ok()?;
        Some(SendError::Unreachable(Arc::clone(member)))
    }

    /// Sends a request, and returns the response. Its body may still be on its way.
    ///
    /// Some credentials are accepted only from control nodes. While this node is becoming one, the request is repeated until
    /// the member agrees. Its answer decides, because this node's own rows can be ahead of the member's, or from before a removal.
    ///
    /// # Cancel safety
    /// A dropped call ends the request, as a client does that disconnects.
    pub(super) async fn send(
        &self,
        member: &PeerName,
        request: &Outgoing,
        body: &mut RequestBody,
    ) -> Result<Response, SendError> {
        let deadline = Instant::now() + INVITATION;
        loop {
            let sent = tokio::select! {
                biased;
                sent = self.send_once(member, request, body) => sent,
                Some(error) = self.until_down(member), if request.method == "GET" => Err(error),
            };
            // A list must stay quick while a control node is down, so only a new node lets it wait.
            let may_wait = !request.is_for_all || self.locations.is_new();
            let is_early = matches!(sent, Err(SendError::NotTrusted(_)))
                && Instant::now() < deadline
                && self.locations.expects_authority(may_wait).await;
            if !is_early {
                return sent;
            }
            sleep(TRUST_PAUSE).await;
        }
    }

    async fn send_once(
        &self,
        member: &PeerName,
        request: &Outgoing,
        body: &mut RequestBody,
    ) -> Result<Response, SendError> {
        // An attempt to connect would take ten seconds.
        if self.is_down(member) {
            return Err(SendError::Unreachable(Arc::clone(member)));
        }
        let reserved = self.reserve(member, request.is_stream).await?;
        let failed = |error| SendError::of(member, error);
        let awaits_continue = matches!(body, RequestBody::Long(_));
        let head = RequestHead {
            awaits_continue,
            is_for_leader: request.is_for_leader,
            method: request.method.clone(),
            path: request.path.clone(),
            headers: request.headers.clone(),
            address: request.address,
            proof: request.proof.clone(),
        };
        let opened = self.mesh.open(member, FORWARD, head, CALL_TIMEOUT).await;
        let CallStream { writer, mut reader } = opened.map_err(failed)?;
        let mut reply = Reply::Continue;
        if awaits_continue {
            reply = reader.answer(FORWARD, CALL_TIMEOUT).await.map_err(failed)?;
        }
        if reply == Reply::Continue {
            // A request can be refused before its body was sent.
            let answer = tokio::select! {
                biased;
                Err(incomplete) = body::send(body.take()?, writer) => return Err(incomplete.into()),
                answer = reader.answer(FORWARD, CALL_TIMEOUT) => answer,
            };
            reply = answer.map_err(failed)?;
        }
        match reply {
            Reply::Response { status, headers } => {
                Ok(response(status, headers, body::receive(reader, reserved)))
            }
            Reply::NotLeader => Err(SendError::NotLeader),
            Reply::NotTrusted => Err(SendError::NotTrusted(Arc::clone(member))),
            Reply::Continue => Err(failed(CallError::Malformed)),
        }
    }
}

fn is_down(view: &View, member: &PeerName) -> bool {
    let member = view.member(member);
    member.is_some_and(|member| member.state == State::Down)
}

fn response(status: u16, headers: Headers, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY);
    for (name, value) in headers.0 {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::try_from(value)) {
            response.headers_mut().append(name, value);
        }
    }
    response.extensions_mut().insert(AnsweredElsewhere);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(error: SendError, code: &str, text: &str) {
        let failure = Failure::from(error);
        assert_eq!(failure.code().code, code);
        assert!(failure.detail().contains(text), "{failure:?}");
    }

    #[test]
    fn errors_name_the_node_and_whether_the_request_may_take_effect() {
        let member: PeerName = "node-2".into();
        let of = |error| SendError::of(&member, error);
        let unreachable = CallError::Unreachable("node-2".into());
        check(of(unreachable), "CX0503", "`node-2`, which must answer");
        let second = Duration::from_secs(1);
        check(
            of(CallError::Timeout(second)),
            "CX0504",
            "may still take effect",
        );
        check(of(CallError::Malformed), "CX0504", "may still take effect");
        let old = CallError::Refused("no such call".into());
        check(of(old), "CX0503", "no such call");
        check(
            SendError::NotTrusted(member),
            "CX0409",
            "caxton apikey create",
        );
        check(
            SendError::NotLeader,
            "CX0503",
            "reaches no leader of the cluster now, so nothing was changed",
        );
    }
}
