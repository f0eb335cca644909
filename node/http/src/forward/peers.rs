//! Sends requests to the APIs of other members, and receives their responses.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use axum::{
    body::{Body, Bytes},
    http::{HeaderName, HeaderValue, StatusCode},
    response::Response,
};
use caxton_api::codes;
use caxton_control::{cluster::api_calls::API, environment::Environment};
use caxton_mesh::{CallError, Mesh, PeerName, membership::State};
use futures_util::{StreamExt as _, stream};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
use tokio_util::task::TaskTracker;

use super::{
    parts::{Incomplete, Part, Parts},
    wire::{Call, Headers, Proof, Reply, RequestHead, decode, encode},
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
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a part of a request's body may take. Then a shorter one is sent, and the other node applies its timeouts.
const PART_TIMEOUT: Duration = Duration::from_secs(2);

/// Marks a response of another node, which is complete: errors have their body already.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AnsweredElsewhere;

/// A request for another member, without its body.
#[derive(Clone, Debug)]
pub(super) struct Outgoing {
    /// Whether only the node that leads may serve it.
    pub(super) is_for_leader: bool,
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

impl SendError {
    pub(super) fn of(member: &PeerName, error: CallError) -> Self {
        let member = Arc::clone(member);
        match error {
            CallError::Unreachable(_) => Self::Unreachable(member),
            CallError::Refused(text) => Self::Refused(member, text),
            CallError::TooLong(_) => Self::Refused(member, "the request is too large".into()),
            CallError::Timeout(_)
            | CallError::Connection(_)
            | CallError::Write(_)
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
    tasks: TaskTracker,
    capacities: Mutex<HashMap<PeerName, Capacity>>,
}

impl Peers {
    pub(super) fn new(mesh: Arc<Mesh>, environment: Arc<Environment>, tasks: TaskTracker) -> Self {
        Self {
            mesh,
            environment,
            tasks,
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

    /// Whether the cluster regards a member as down.
    fn is_down(&self, member: &PeerName) -> bool {
        let view = self.mesh.view().borrow().clone();
        let member = view.member(member);
        member.is_some_and(|member| member.state == State::Down)
    }

    /// Prepares an exchange with a member. Nothing is sent yet.
    pub(super) async fn exchange(
        &self,
        member: &PeerName,
        is_stream: bool,
    ) -> Result<Exchange, SendError> {
        // An attempt to connect would take ten seconds.
        if self.is_down(member) {
            return Err(SendError::Unreachable(Arc::clone(member)));
        }
        let reserved = self.reserve(member, is_stream).await?;
        Ok(Exchange {
            mesh: Arc::clone(&self.mesh),
            tasks: self.tasks.clone(),
            member: Arc::clone(member),
            number: u64::from_le_bytes(self.environment.bytes()),
            is_open: false,
            _reserved: reserved,
        })
    }

    /// Sends a request whose body begins with `first`, and returns the response. Its body may still be on its way.
    ///
    /// # Cancel safety
    /// A dropped call ends the request, as a client does that disconnects.
    pub(super) async fn send(
        &self,
        member: &PeerName,
        request: &Outgoing,
        first: &Part,
        rest: &mut Parts,
    ) -> Result<Response, SendError> {
        let mut exchange = self.exchange(member, request.is_stream).await?;
        let number = exchange.number;
        let head = RequestHead {
            exchange: number,
            is_last: first.is_last,
            is_for_leader: request.is_for_leader,
            method: request.method.clone(),
            path: request.path.clone(),
            headers: request.headers.clone(),
            address: request.address,
            proof: request.proof.clone(),
        };
        let begin = encode(&Call::Begin(Box::new(head)), &first.bytes);
        let mut reply = exchange.call(API, begin).await?;
        loop {
            match reply {
                (Reply::NotLeader, _) => return Err(SendError::NotLeader),
                (Reply::NotTrusted, _) => {
                    return Err(SendError::NotTrusted(Arc::clone(member)));
                }
                (Reply::Continue, _) => {
                    let Part { bytes, is_last } = rest.next(PART_TIMEOUT).await?;
                    let next = Call::Continue {
                        exchange: number,
                        is_last,
                    };
                    let sent = exchange.call(API, encode(&next, &bytes)).await;
                    // The request has begun, so it must not be repeated.
                    reply = sent.map_err(|error| match error {
                        SendError::Unreachable(member) => SendError::Lost(member),
                        other => other,
                    })?;
                }
                (
                    Reply::Response {
                        status,
                        headers,
                        is_last,
                    },
                    part,
                ) => return Ok(response(exchange, status, headers, part, is_last)),
                (Reply::Part { .. } | Reply::Cancelled, _) => {
                    return Err(SendError::Lost(Arc::clone(member)));
                }
            }
        }
    }
}

/// An exchange with another member. Dropping it ends the request there.
#[derive(Debug)]
pub(super) struct Exchange {
    mesh: Arc<Mesh>,
    tasks: TaskTracker,
    member: PeerName,
    pub(super) number: u64,
    /// Whether the member still has it.
    is_open: bool,
    _reserved: OwnedSemaphorePermit,
}

impl Drop for Exchange {
    fn drop(&mut self) {
        if !self.is_open {
            return;
        }
        let cancel = Call::Cancel {
            exchange: self.number,
        };
        let (mesh, member) = (Arc::clone(&self.mesh), Arc::clone(&self.member));
        self.tasks.spawn(async move {
            let cancel = encode(&cancel, &[]);
            let _ended_anyway = mesh.call(&member, API, cancel, CANCEL_TIMEOUT).await;
        });
    }
}

impl Exchange {
    /// Sends one call of the exchange.
    pub(super) async fn call(
        &mut self,
        kind: u16,
        body: Vec<u8>,
    ) -> Result<(Reply, Bytes), SendError> {
        self.is_open = true;
        let answer = self.mesh.call(&self.member, kind, body, CALL_TIMEOUT).await;
        let answer =
            answer.and_then(|bytes| decode::<Reply>(bytes).map_err(|_other| CallError::Malformed));
        self.is_open = match &answer {
            Ok((reply, _)) => match reply {
                Reply::Continue => true,
                Reply::Response { is_last, .. } | Reply::Part { is_last } => !is_last,
                Reply::NotLeader | Reply::NotTrusted | Reply::Cancelled => false,
            },
            // Without a connection there is nothing to cancel, and a refused call had no effect.
            Err(error) => matches!(error, CallError::Timeout(_)),
        };
        answer.map_err(|error| SendError::of(&self.member, error))
    }

    /// The next part of the response, and whether it is the last one.
    pub(super) async fn more(&mut self) -> Result<(Bytes, bool), SendError> {
        let more = Call::More {
            exchange: self.number,
        };
        match self.call(API, encode(&more, &[])).await? {
            (Reply::Part { is_last }, part) => Ok((part, is_last)),
            _ => Err(SendError::Lost(Arc::clone(&self.member))),
        }
    }
}

/// The response of another node. The rest of its body is requested as the client reads it.
fn response(
    exchange: Exchange,
    status: u16,
    headers: Headers,
    part: Bytes,
    is_last: bool,
) -> Response {
    let body = if is_last {
        Body::from(part)
    } else {
        let rest = stream::unfold(Some(exchange), async |exchange| {
            let mut exchange: Exchange = exchange?;
            match exchange.more().await {
                Ok((part, is_last)) => Some((Ok(part), (!is_last).then_some(exchange))),
                Err(_lost) => Some((Err(axum::Error::new("the response is incomplete")), None)),
            }
        });
        let first = stream::iter([Ok::<_, axum::Error>(part)]);
        Body::from_stream(first.chain(rest))
    };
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
