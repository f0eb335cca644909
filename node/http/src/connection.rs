//! HTTP on one connection: its limits and timeouts.
//!
//! A connection is closed if its first request does not start within `api.header_timeout`, or the next one within
//! `api.keep_alive`. The head of a request must arrive within `api.header_timeout` of its first byte. hyper's own
//! timeout for heads would also run between requests, so it is disabled, and [`Activity`] applies these times to
//! HTTP/1.1 and HTTP/2.
//!
//! A handler can take over a connection of HTTP/1.1 by an upgrade. These timeouts end there, and the handler applies its
//! own; the connection keeps its slot until the handler drops it.

use std::{
    convert::Infallible,
    future::poll_fn,
    io,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{
    body::Body,
    http::{Request, Response},
};
use futures_util::future::Either;
use hyper::{
    body::Incoming,
    rt::Executor,
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, sleep_until},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    activity::{Activity, Due, Timeouts},
    connection_limit::ConnectionSlot,
};

/// Streams of one HTTP/2 connection: × 1,024 connections, each an authenticated request.
const H2_STREAMS_MAX: u32 = 128;
/// Largest request head, and what HTTP/1.1 reads ahead: twice the longest JSON Web Token.
const H2_HEADER_BYTES_MAX: u32 = 32 << 10;
const H1_BUFFER_BYTES_MAX: usize = 32 << 10;
/// Most headers of a request.
const H1_HEADERS_MAX: usize = 64;
/// Streams that a client may reset before they were accepted, and streams that the node may reset because of client
/// errors, before the connection is closed (CVE-2023-44487, CVE-2025-8671).
const H2_PENDING_RESETS_MAX: usize = 20;
const H2_ERROR_RESETS_MAX: usize = 100;
/// Buffer for the response of one stream.
const H2_SEND_BYTES_MAX: usize = 64 << 10;
/// How often a silent HTTP/2 client is pinged, and how long it has to answer.
const H2_PING_EVERY: Duration = Duration::from_secs(20);
const H2_PING_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a connection may take to close gracefully.
const CLOSING: Duration = Duration::from_secs(5);

/// The tasks of connections and HTTP/2 streams, which have an owner and an end.
#[derive(Clone)]
pub(super) struct Tasks {
    pub(super) connections: TaskTracker,
    pub(super) end: CancellationToken,
}

impl<F> Executor<F> for Tasks
where
    F: Future + Send + 'static,
    F::Output: Send,
{
    fn execute(&self, task: F) {
        let end = self.end.clone();
        self.connections.spawn(async move {
            end.run_until_cancelled(task).await;
        });
    }
}

/// Why a connection ended.
#[derive(Debug)]
pub(super) enum Ended {
    /// Client and server were done.
    Closed,
    /// The client did not send a request, or read a response, in time.
    TooSlow,
    /// The connection failed.
    Broken(Box<dyn std::error::Error + Send + Sync>),
}

/// A connection to serve.
pub(super) struct Connection<I> {
    pub(super) stream: I,
    pub(super) slot: ConnectionSlot,
    /// Whether the TLS handshake selected HTTP/2.
    pub(super) is_h2: bool,
    pub(super) activity: Arc<Activity>,
    pub(super) timeouts: Timeouts,
    pub(super) tasks: Tasks,
    /// Cancelled when the node stops; open requests are then finished.
    pub(super) stop: CancellationToken,
}

impl<I: AsyncRead + AsyncWrite + Unpin + Send + 'static> Connection<I> {
    /// Calls `answer` for each request until the connection ends.
    pub(crate) async fn serve<F>(self, answer: impl Fn(Request<Incoming>) -> F) -> Ended
    where
        F: Future<Output = Result<Response<Body>, Infallible>> + Send + 'static,
    {
        let Self {
            stream,
            slot,
            is_h2,
            activity,
            timeouts,
            tasks,
            stop,
        } = self;
        let stream = Watched {
            stream,
            // HTTP/2 also sends frames outside of requests, such as answers to pings.
            heads: (!is_h2).then(|| Arc::clone(&activity)),
            _slot: slot,
        };
        let (stream, service) = (TokioIo::new(stream), service_fn(answer));
        // The version is not guessed from the first bytes, because a client that sends none would then have no timeout.
        let mut connection = pin!(if is_h2 {
            Either::Left(http_2(tasks).serve_connection(stream, service))
        } else {
            Either::Right(http_1().serve_connection(stream, service).with_upgrades())
        });
        let mut stopped = pin!(stop.cancelled());
        // One timer for the whole connection: to postpone it for each request is cheaper than to make another one.
        let mut timer = pin!(sleep_until(Instant::now() + timeouts.first));
        let mut closing: Option<Instant> = None;
        poll_fn(|context| {
            activity.run();
            loop {
                if let Poll::Ready(ended) = connection.as_mut().poll(context) {
                    let broken = |error: hyper::Error| Ended::Broken(error.into());
                    return Poll::Ready(ended.map_or_else(broken, |()| Ended::Closed));
                }
                let mut close = || {
                    match connection.as_mut().as_pin_mut() {
                        Either::Left(connection) => connection.graceful_shutdown(),
                        Either::Right(connection) => connection.graceful_shutdown(),
                    }
                    Some(Instant::now() + CLOSING)
                };
                if closing.is_none() && stopped.as_mut().poll(context).is_ready() {
                    closing = close();
                    continue;
                }
                let due = activity.sleep(timeouts, context.waker());
                let at = match (closing, due) {
                    (Some(end), Some(Due::Idle(_))) => Some(end),
                    (_, due) => due.map(Due::at),
                };
                let Some(at) = at else {
                    return Poll::Pending;
                };
                if timer.deadline() != at {
                    timer.as_mut().reset(at);
                }
                ready!(timer.as_mut().poll(context));
                match due {
                    Some(Due::Idle(_)) if closing.is_none() => closing = close(),
                    _ => return Poll::Ready(Ended::TooSlow),
                }
            }
        })
        .await
    }
}

/// HTTP/1.1 with its limits.
fn http_1() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(None)
        .max_headers(H1_HEADERS_MAX)
        .max_buf_size(H1_BUFFER_BYTES_MAX);
    builder
}

/// HTTP/2 with its limits.
fn http_2(tasks: Tasks) -> http2::Builder<Tasks> {
    let mut builder = http2::Builder::new(tasks);
    builder
        .timer(TokioTimer::new())
        .max_concurrent_streams(H2_STREAMS_MAX)
        .max_header_list_size(H2_HEADER_BYTES_MAX)
        .max_pending_accept_reset_streams(H2_PENDING_RESETS_MAX)
        .max_local_error_reset_streams(H2_ERROR_RESETS_MAX)
        .max_send_buf_size(H2_SEND_BYTES_MAX)
        .keep_alive_interval(H2_PING_EVERY)
        .keep_alive_timeout(H2_PING_TIMEOUT);
    builder
}

/// A stream that reports when the head of a request starts to arrive.
struct Watched<I> {
    stream: I,
    heads: Option<Arc<Activity>>,
    /// Part of the stream, so that an upgraded connection keeps it.
    _slot: ConnectionSlot,
}

impl<I: AsyncRead + Unpin> AsyncRead for Watched<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        if let Some(activity) = &self.heads
            && buffer.filled().len() > before
        {
            activity.received();
        }
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for Watched<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{
            connection_limit::ConnectionSlots,
            request_body::{Exchange, Kept},
        },
        *,
    };
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

    const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: node\r\n\r\n";

    const CLIENT: std::net::IpAddr = std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    /// Both ends of an HTTP/1.1 connection with default timeouts.
    fn pair(tasks: &TaskTracker, slot: ConnectionSlot) -> (DuplexStream, Connection<DuplexStream>) {
        let (client, stream) = tokio::io::duplex(64 << 10);
        let connection = Connection {
            stream,
            slot,
            is_h2: false,
            activity: Activity::new(),
            timeouts: Timeouts {
                first: Duration::from_secs(10),
                between: Duration::from_secs(60),
            },
            tasks: Tasks {
                connections: tasks.clone(),
                end: CancellationToken::new(),
            },
            stop: CancellationToken::new(),
        };
        (client, connection)
    }

    /// The client's end of a connection on which every request is answered with `ok`.
    fn connected(tasks: &TaskTracker) -> DuplexStream {
        let (client, connection) = pair(tasks, ConnectionSlots::new(1).take(CLIENT).unwrap());
        let counted = Arc::clone(&connection.activity);
        let lingering = connection.tasks.clone();
        tasks.spawn(connection.serve(move |request| {
            let exchange = Exchange {
                body: Kept::new(request.into_body()),
                open_request: counted.begin(),
                tasks: lingering.clone(),
            };
            let answer = Response::builder().header("content-length", 2);
            let answer = answer.body(Body::from("ok")).unwrap();
            async move { Ok(exchange.until_read(answer)) }
        }));
        client
    }

    async fn ask(client: &mut DuplexStream) {
        ask_with(client, REQUEST).await;
    }

    async fn ask_with(client: &mut DuplexStream, head: &[u8]) {
        client.write_all(head).await.unwrap();
        let mut answer = Vec::new();
        while !answer.ends_with(b"ok") {
            assert!(client.read_buf(&mut answer).await.unwrap() > 0, "closed");
        }
    }

    /// Waits until the server closes the connection, and returns the seconds until then.
    async fn closed_after(client: &mut DuplexStream) -> u64 {
        let begun = Instant::now();
        let mut rest = Vec::new();
        client.read_to_end(&mut rest).await.unwrap();
        assert!(rest.is_empty(), "{rest:?}");
        begun.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_http_1_connection_closes_after_the_keep_alive_time() {
        let mut client = connected(&TaskTracker::new());
        ask(&mut client).await;
        for _ in 0..3 {
            tokio::time::sleep(Duration::from_secs(59)).await;
            ask(&mut client).await;
        }
        assert_eq!(closed_after(&mut client).await, 60);
    }

    #[tokio::test(start_paused = true)]
    async fn an_upgraded_connection_keeps_its_slot_and_outlives_the_keep_alive_time() {
        let slots = ConnectionSlots::new(1);
        let (mut client, connection) = pair(&TaskTracker::new(), slots.take(CLIENT).unwrap());
        let head = b"GET / HTTP/1.1\r\nhost: node\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n";
        client.write_all(head).await.unwrap();
        let upgrade = std::sync::Mutex::new(None);
        let ended = connection.serve(|request| {
            *upgrade.lock().unwrap() = Some(hyper::upgrade::on(request));
            let answer = Response::builder().status(101).body(Body::empty());
            std::future::ready(Ok(answer.unwrap()))
        });
        assert!(matches!(ended.await, Ended::Closed));
        let upgrade = upgrade.into_inner().unwrap().unwrap();
        let mut upgraded = TokioIo::new(upgrade.await.unwrap());

        tokio::time::sleep(Duration::from_secs(600)).await;
        client.write_u8(7).await.unwrap();
        assert_eq!(upgraded.read_u8().await.unwrap(), 7);
        assert!(slots.take(CLIENT).is_none());
        drop(upgraded);
        assert!(slots.take(CLIENT).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_request_body_does_not_close_the_connection() {
        let mut client = connected(&TaskTracker::new());
        let head = b"POST / HTTP/1.1\r\nhost: node\r\ncontent-length: 100000\r\n\r\n";
        for _ in 0..3 {
            ask_with(&mut client, head).await;
            for _ in 0..10 {
                tokio::time::sleep(Duration::from_millis(100)).await;
                client.write_all(&[b'a'; 10_000]).await.unwrap();
            }
        }
        // The late body did not count as a head: the connection is idle as after any request.
        tokio::time::sleep(Duration::from_secs(59)).await;
        ask(&mut client).await;
        assert_eq!(closed_after(&mut client).await, 60);
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_closes_if_the_request_body_never_arrives() {
        let mut client = connected(&TaskTracker::new());
        let head = b"POST / HTTP/1.1\r\nhost: node\r\ncontent-length: 9\r\n\r\n";
        ask_with(&mut client, head).await;
        assert_eq!(closed_after(&mut client).await, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn every_request_head_must_arrive_within_ten_seconds() {
        let tasks = TaskTracker::new();
        assert_eq!(closed_after(&mut connected(&tasks)).await, 10);
        let mut client = connected(&tasks);
        ask(&mut client).await;
        tokio::time::sleep(Duration::from_secs(30)).await;
        client.write_all(b"GET / HT").await.unwrap();
        tokio::time::sleep(Duration::from_secs(9)).await;
        // More bytes do not extend the timeout.
        client.write_all(b"TP/1.1\r\n").await.unwrap();
        assert_eq!(closed_after(&mut client).await, 1);
    }
}
