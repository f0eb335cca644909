//! The local endpoint: HTTP on loopback, at which the libraries of a program reach the models and tools of the cluster. Each request
//! becomes a `post` for the message that its program has. It listens once a program has asked for it.
//!
//! SECURITY: every user and web page of the device can reach loopback. So a request needs the key that a program has received on the
//! socket, which is valid until that program closes it.

use std::{
    collections::HashMap,
    convert::Infallible,
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use caxton_capabilities::{Digest, hex::hex};
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use http_body_util::{BodyExt as _, Limited, StreamBody};
use hyper::{
    body::{Frame, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{
    net::TcpListener,
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::task::TaskTracker;

use super::{
    programs::{Input, Outlet},
    switchboard::ProgramId,
};
use crate::protocol::{Content, Event, Request, WITHDRAWN, line, locked, random};

/// Further connections and requests wait. The second is the node's limit of open calls.
const CONNECTIONS_MAX: usize = 256;
const REQUESTS_MAX: usize = 16;
/// The default of the limit `external_bytes` with a journal.
const BODY_BYTES_MAX: usize = 16 << 20;
/// For the head of a request, for its body, and for each piece of a response to be read.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(60);
/// After the system has refused to accept a connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The switchboard takes each request for a program. Those on the socket have lower ids.
const FIRST_ID: ProgramId = 1 << 62;
const TOOLS_PATH: &str = "/mcp";

type Body = StreamBody<BoxStream<'static, io::Result<Frame<Bytes>>>>;
type Response = http::Response<Body>;

struct Shared {
    inputs: mpsc::Sender<Input>,
    /// By the digests of their keys, so the time of a lookup reveals nothing about a key.
    programs: Mutex<HashMap<[u8; 32], ProgramId>>,
    places: Arc<Semaphore>,
    next_id: AtomicU64,
    /// Each ends with its call, or with the service's `inputs`.
    calls: TaskTracker,
}

/// Dropping it closes the listener and its connections.
pub(super) struct Endpoint {
    shared: Arc<Shared>,
    address: Option<SocketAddr>,
    keys: HashMap<ProgramId, String>,
    server: JoinSet<()>,
}

impl Endpoint {
    pub(super) fn new(inputs: mpsc::Sender<Input>) -> Self {
        let shared = Shared {
            inputs,
            programs: Mutex::default(),
            places: Arc::new(Semaphore::new(REQUESTS_MAX)),
            next_id: AtomicU64::new(FIRST_ID),
            calls: TaskTracker::new(),
        };
        Self {
            shared: Arc::new(shared),
            address: None,
            keys: HashMap::new(),
            server: JoinSet::new(),
        }
    }

    fn listen(&mut self) -> io::Result<SocketAddr> {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let (address, listener) = (listener.local_addr()?, TcpListener::from_std(listener)?);
        self.server.spawn(serve(listener, Arc::clone(&self.shared)));
        Ok(*self.address.insert(address))
    }

    /// The line that answers `endpoint`.
    pub(super) fn grant(&mut self, program: ProgramId, r#ref: u64) -> io::Result<Bytes> {
        let url = format!("http://{}", self.address.map_or_else(|| self.listen(), Ok)?);
        let key = self
            .keys
            .entry(program)
            .or_insert_with(|| hex(&random::<24>()));
        locked(&self.shared.programs).insert(Digest::of(key.as_bytes()).0, program);
        Ok(line(
            &json!({ "type": "endpoint", "ref": r#ref, "url": url, "key": key }),
        ))
    }

    /// Revokes the keys of programs that have left.
    pub(super) fn retain(&mut self, is_connected: impl Fn(ProgramId) -> bool) {
        self.keys.retain(|program, _| is_connected(*program));
        locked(&self.shared.programs).retain(|_, program| is_connected(*program));
    }
}

async fn serve(listener: TcpListener, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        if connections.len() >= CONNECTIONS_MAX {
            connections.join_next().await;
        }
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let (_only_slower, shared) = (stream.set_nodelay(true), Arc::clone(&shared));
        let service = service_fn(move |request| {
            let shared = Arc::clone(&shared);
            async move { Ok::<_, Infallible>(shared.respond(request).await) }
        });
        let mut server = http1::Builder::new();
        server
            .timer(TokioTimer::new())
            .header_read_timeout(CLIENT_TIMEOUT);
        connections.spawn(server.serve_connection(TokioIo::new(stream), service));
    }
}

fn response(
    status: StatusCode,
    content_type: &str,
    body: BoxStream<'static, io::Result<Bytes>>,
) -> Response {
    let frames = body.map(|piece| piece.map(Frame::data));
    let mut response = Response::new(StreamBody::new(frames.boxed()));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.extend(
        content_type
            .parse()
            .map(|value| (header::CONTENT_TYPE, value)),
    );
    // The node has made the retries that the agent's limits allow.
    headers.insert("x-should-retry", HeaderValue::from_static("false"));
    response
}

fn json_response(status: StatusCode, document: &Value) -> Response {
    let body = stream::iter([Ok(Bytes::from(document.to_string()))]);
    response(status, "application/json", body.boxed())
}

/// As the libraries of OpenAI and Anthropic read it.
fn error(status: StatusCode, kind: &str, reason: &str) -> Response {
    let error = json!({ "message": reason, "type": kind, "code": kind });
    json_response(status, &json!({ "type": "error", "error": error }))
}

/// The response to a failed call. A client of MCP needs the `id` of its request.
fn failure(mcp_id: Option<Value>, kind: &str, reason: &str) -> Response {
    const INTERNAL_ERROR: i32 = -32603;
    if let Some(id) = mcp_id {
        let error = json!({ "code": INTERNAL_ERROR, "message": format!("{reason} ({kind})") });
        return json_response(
            StatusCode::OK,
            &json!({ "jsonrpc": "2.0", "id": id, "error": error }),
        );
    }
    let status = match kind {
        "invalid" => StatusCode::BAD_REQUEST,
        WITHDRAWN => StatusCode::GONE,
        "too-large" => StatusCode::PAYLOAD_TOO_LARGE,
        "quota" | "busy" => StatusCode::TOO_MANY_REQUESTS,
        _ => StatusCode::BAD_GATEWAY,
    };
    error(status, kind, reason)
}

fn mcp_id(body: &[u8]) -> Option<Value> {
    #[derive(Deserialize)]
    struct Call {
        id: Value,
    }
    serde_json::from_slice(body).ok().map(|call: Call| call.id)
}

impl Shared {
    fn program_with_key(&self, headers: &HeaderMap) -> Option<ProgramId> {
        let bearer = headers
            .get(header::AUTHORIZATION)
            .and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
        let keys = bearer
            .into_iter()
            .chain(headers.get("x-api-key").map(HeaderValue::as_bytes));
        let programs = locked(&self.programs);
        keys.filter_map(|key| programs.get(&Digest::of(key).0))
            .copied()
            .next()
    }

    async fn respond(&self, request: http::Request<Incoming>) -> Response {
        let (head, body) = request.into_parts();
        let Some(owner) = self.program_with_key(&head.headers) else {
            let reason = "the key is missing, or its program has closed the socket: `endpoint` on the socket gives one";
            return error(StatusCode::UNAUTHORIZED, "unauthenticated", reason);
        };
        if head.method != Method::POST {
            return error(
                StatusCode::METHOD_NOT_ALLOWED,
                "invalid",
                "the endpoint takes only POST",
            );
        }
        let place = Arc::clone(&self.places).acquire_owned().await.ok();
        let body = match timeout(CLIENT_TIMEOUT, Limited::new(body, BODY_BYTES_MAX).collect()).await
        {
            Ok(Ok(body)) => body.to_bytes(),
            Ok(Err(_)) => {
                return failure(
                    None,
                    "too-large",
                    "the body exceeds 16 MiB, or has broken off",
                );
            }
            Err(_late) => {
                return failure(None, "invalid", "the body has not arrived within a minute");
            }
        };
        let headers = head
            .headers
            .iter()
            .filter(|(name, _)| name.as_str().starts_with("mcp-"));
        let post = Request::Post {
            r#ref: 0,
            attempt: None,
            path: head.uri.path().to_owned(),
            headers: headers
                .filter_map(|(name, value)| {
                    Some((name.to_string(), value.to_str().ok()?.to_owned()))
                })
                .collect(),
            content: Content::of(&body),
        };
        let mcp_id = (head.uri.path() == TOOLS_PATH)
            .then(|| mcp_id(&body))
            .flatten();
        let (sender, mut events) = mpsc::channel(1);
        let ids = (self.next_id.fetch_add(1, Ordering::Relaxed), owner);
        self.calls
            .spawn(follow(self.inputs.clone(), ids, post, sender, place));
        let (status, content_type) = match events.recv().await {
            Some(Event::Head {
                status,
                content_type,
                ..
            }) => (status, content_type),
            Some(Event::Error { kind, reason, .. }) => return failure(mcp_id, &kind, &reason),
            _ => return failure(mcp_id, "failed", "the call has no response"),
        };
        let pieces = stream::unfold(events, async |mut events| {
            let piece = match events.recv().await {
                Some(Event::End { .. }) => return None,
                Some(Event::Data { content, .. }) => content.into_bytes().map(Bytes::from).ok(),
                _ => None,
            };
            // An error closes the connection, so that the library does not take a part of the body for all of it.
            Some((
                piece.ok_or_else(|| io::Error::other("the call has failed")),
                events,
            ))
        });
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY);
        response(status, &content_type, pieces.boxed())
    }
}

/// Makes a call, and passes its events on. It keeps its place until the call has ended, also if its client has left.
async fn follow(
    inputs: mpsc::Sender<Input>,
    (id, owner): (ProgramId, ProgramId),
    post: Request,
    events: mpsc::Sender<Event>,
    _place: Option<OwnedSemaphorePermit>,
) -> Option<()> {
    let ((outlet, mut lines), mut events) = (Outlet::new(), Some(events));
    inputs.send(Input::Joined(id, outlet)).await.ok()?;
    inputs
        .send(Input::Post(id, owner, Box::new(post)))
        .await
        .ok()?;
    while let Some((received, _room)) = lines.recv().await {
        let event = serde_json::from_slice(&received).unwrap_or(Event::Unknown);
        let is_paused = matches!(event, Event::Data { paused: true, .. });
        let is_last = !matches!(event, Event::Head { .. } | Event::Data { .. });
        if let Some(reader) = &events
            && reader.send_timeout(event, CLIENT_TIMEOUT).await.is_err()
        {
            events = None;
        }
        if is_last {
            break;
        }
        if is_paused {
            let resume = line(&Request::Resume { r#ref: 0 });
            inputs.send(Input::Line(id, resume.into())).await.ok()?;
        }
    }
    inputs.send(Input::Ended(id)).await.ok()
}
