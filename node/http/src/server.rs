//! Sockets: TLS 1.3, HTTP/1.1 and HTTP/2 by ALPN, with limits of time and size for each step.
//!
//! Misbehaving connections are closed: the handshake and the head of a request must be complete within
//! `api.header_timeout`; writes that stall for that time fail (`write_timeout`); responses must be read within
//! `api.request_timeout`, and idle connections end after `api.keep_alive` (`connection`).

mod browsers;

use std::{
    convert::Infallible,
    net::SocketAddr,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use axum::{
    Router,
    body::Body,
    http::{HeaderValue, Request, Response, Uri, header},
    middleware::from_fn_with_state,
    routing::{get, post},
};
use caxton_access::jwks;
use caxton_api::paths;
use caxton_console::{LOGIN_PATH, PREFIX};
use futures_util::future::BoxFuture;
use hyper::{body::Incoming, rt::Executor as _};
use tokio::{
    net::{TcpListener, TcpStream},
    time::{Instant, sleep, timeout},
};
use tokio_rustls::{
    LazyConfigAcceptor,
    rustls::{self, server::Acceptor},
    server::TlsStream,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tower::ServiceExt as _;

use super::{
    activity::{Activity, OpenRequest, Timeouts},
    authenticate::authenticate,
    connection::{Connection, Ended, Tasks},
    connection_limit::{ConnectionSlot, ConnectionSlots},
    console::{self, login},
    cors::cors,
    credentials::Presented,
    extract::Peer,
    forward::ApiService,
    local_socket::{self, LocalSocket},
    observe::observe,
    own_wakes::absorb_own_wakes,
    permit::HandlerContext,
    protocols::InnerRoutes,
    request_body::{Exchange, Kept},
    routes::routes,
    streams::X_ACCEL_BUFFERING,
    write_timeout::WriteTimeout,
};
use crate::{app::App, report::report};

/// The pause after a failed `accept`, which usually means that no file descriptors are left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves until the node stops; then finishes open requests, ends streams, and returns. The local socket is bound when this
/// function returns; the future serves both.
///
/// # Cancel safety
/// Dropping the future closes all connections at once.
pub fn serve(app: Arc<App>, listener: TcpListener) -> BoxFuture<'static, ()> {
    let local = local_socket::bind(Path::new(&app.about.data));
    let cluster = app.cluster.as_ref();
    let held_calls = cluster.map(|cluster| cluster.api_calls.hold_calls());
    // Boxed, so that the handlers are compiled once, here, and not where the future is polled.
    Box::pin(serve_until_stopped(app, listener, local, held_calls))
}

async fn serve_until_stopped(
    app: Arc<App>,
    listener: TcpListener,
    local: Option<LocalSocket>,
    held_calls: impl Send,
) {
    let context = Arc::new(HandlerContext::new(Arc::clone(&app)));
    for logins in context.credentials.issuers() {
        let follow = jwks::follow(
            logins,
            app.outbound.settings.clone(),
            Arc::clone(&app.environment),
        );
        let stop = app.stop.clone();
        app.tasks.spawn(stop.run_until_cancelled_owned(follow));
    }
    app.tasks
        .spawn(report(Arc::clone(&app), Arc::clone(&context)));
    let erasure = crate::access::erasure::run(Arc::clone(&app));
    app.tasks
        .spawn(app.stop.clone().run_until_cancelled_owned(erasure));
    crate::telemetry::start_export(&app, &context);
    if let Some(socket) = local {
        let serving = local_socket::serve(socket, Arc::clone(&app), Arc::clone(&context));
        app.tasks.spawn(serving);
    }
    // Serves requests that other nodes forward, until this function returns.
    let (outer, inner) = routers(&context);
    let _api = ApiService::start(&app, &context, inner.clone());
    drop(held_calls);
    let connections = TaskTracker::new();
    let end = CancellationToken::new();
    let _end_all = end.clone().drop_guard();
    let tasks = Tasks {
        connections: connections.clone(),
        end,
    };
    let server = Arc::new(Server {
        router: outer,
        inner: InnerRoutes(inner),
        context,
        app: Arc::clone(&app),
        tasks,
        warned_minute: AtomicU64::new(0),
    });
    let slots = ConnectionSlots::new(app.config.api.connections_max);
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = app.stop.cancelled() => break,
        };
        let (socket, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "accepting a connection failed");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        if !app.config.api.filter.admits(peer.ip()) {
            tracing::debug!(%peer, "connection refused by api.allow_from or api.deny_from");
            continue;
        }
        // Closed at once, so that the client can try another node.
        let Some(slot) = slots.take(peer.ip()) else {
            tracing::debug!(%peer, "connection refused: too many connections");
            continue;
        };
        let serving = Arc::clone(&server);
        server
            .tasks
            .execute(async move { serving.connection(socket, peer, slot).await });
    }
    drop(listener);
    connections.close();
    connections.wait().await;
}

/// All routes with their middleware: for clients, with the console; and for the console, translations and other members, with the login.
fn routers(context: &Arc<HandlerContext>) -> (Router, Router) {
    let api = routes(|_| true).layer(from_fn_with_state(Arc::clone(context), authenticate));
    let finish = |routes: Router<Arc<HandlerContext>>| {
        routes
            .layer(from_fn_with_state(Arc::clone(context), observe))
            .with_state(Arc::clone(context))
    };
    let log_in =
        post(login::log_in).route_layer(from_fn_with_state(Arc::clone(context), login::at_leader));
    let inner = finish(api.clone().route(LOGIN_PATH, log_in));
    let paths = ["/", "/console", PREFIX, console::PAGES]
        .into_iter()
        .filter(|_| context.config().console.enabled);
    let pages = get(console::serve)
        .post(console::serve)
        .with_state((Arc::clone(context), inner.clone()));
    let mut outer = finish(paths.fold(api, |routes, path| routes.route(path, pages.clone())));
    if !context.config().api.allowed_origins.0.is_empty() {
        outer = outer.layer(from_fn_with_state(Arc::clone(context), cors));
    }
    (outer, inner)
}

struct Server {
    router: Router,
    inner: InnerRoutes,
    context: Arc<HandlerContext>,
    app: Arc<App>,
    tasks: Tasks,
    /// When an incompatible client was last reported; 0 for never.
    warned_minute: AtomicU64,
}

/// Whether a handshake has failed for want of a common version or algorithm.
fn is_incompatible(error: &std::io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(cause, Some(rustls::Error::PeerIncompatible(_)))
}

impl Server {
    /// True once a minute, because any stranger can cause the warning.
    fn is_warning_due(&self) -> bool {
        let minute = 1 + self.context.now_ns() / 60_000_000_000;
        self.warned_minute.swap(minute, Ordering::Relaxed) != minute
    }

    async fn connection(&self, socket: TcpStream, peer: SocketAddr, slot: ConnectionSlot) {
        let api = &self.app.config.api;
        let _slower_without = socket.set_nodelay(true);
        let socket = WriteTimeout::new(socket, api.header_timeout);
        let accept = async {
            let begun = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;
            let config =
                browsers::config_for(&begun.client_hello(), self.app.identity.server_config());
            begun.into_stream(config).await
        };
        match timeout(api.header_timeout, accept).await {
            Ok(Ok(stream)) => self.requests(stream, peer, slot).await,
            Ok(Err(error)) if is_incompatible(&error) && self.is_warning_due() => tracing::warn!(
                %peer,
                %error,
                "a client cannot connect, because the API needs TLS 1.3: give nginx `proxy_ssl_protocols TLSv1.3`"
            ),
            Ok(Err(error)) => tracing::debug!(%peer, %error, "TLS handshake failed"),
            Err(_elapsed) => tracing::debug!(%peer, "TLS handshake took too long"),
        }
    }

    async fn requests(
        &self,
        stream: TlsStream<WriteTimeout<TcpStream>>,
        peer: SocketAddr,
        slot: ConnectionSlot,
    ) {
        let api = &self.app.config.api;
        let activity = Activity::new();
        let shown = stream.get_ref().1.peer_certificates();
        let shown = shown.map(|chain| Arc::new(self.context.credentials.present(chain)));
        let is_h2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        let connection = Connection {
            stream,
            slot,
            is_h2,
            activity: Arc::clone(&activity),
            timeouts: Timeouts {
                first: api.header_timeout,
                between: api.keep_alive,
            },
            tasks: self.tasks.clone(),
            stop: self.app.stop.clone(),
        };
        let ended = connection
            .serve(|request| self.request(request, peer, shown.clone(), activity.begin()));
        match absorb_own_wakes(ended).await {
            Ended::Closed => {}
            Ended::TooSlow => tracing::debug!(%peer, "connection closed: the client is too slow"),
            Ended::Broken(error) => tracing::debug!(%peer, error = &*error, "connection failed"),
        }
    }

    /// Passes a request to the router. The request counts as open until the client has read the response.
    fn request(
        &self,
        request: Request<Incoming>,
        peer: SocketAddr,
        shown: Option<Arc<Presented>>,
        open_request: OpenRequest,
    ) -> impl Future<Output = Result<Response<Body>, Infallible>> + Send + use<> {
        let (router, inner) = (self.router.clone(), self.inner.clone());
        let limit = self.app.config.api.request_timeout;
        let tasks = self.tasks.clone();
        async move {
            let (mut head, body) = request.into_parts();
            expand_admin_path(&mut head.uri);
            let body = Kept::new(body);
            let mut request = Request::from_parts(head, Body::new(body.clone()));
            request.extensions_mut().insert(Peer(peer));
            request.extensions_mut().insert(inner);
            shown.and_then(|shown| request.extensions_mut().insert(shown));
            let answer = router.oneshot(request).await?;
            if !is_stream(&answer) {
                open_request.must_be_read_by(Instant::now() + limit);
            }
            let exchange = Exchange {
                body,
                open_request,
                tasks,
            };
            Ok(exchange.until_read(answer))
        }
    }
}

/// Runbooks write the paths below `/api/v1/admin/` without that prefix.
fn expand_admin_path(uri: &mut Uri) {
    let short = uri.path_and_query();
    let Some(short) = short.filter(|short| short.path().starts_with("/admin/")) else {
        return;
    };
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = format!("{}{short}", paths::PREFIX).parse().ok();
    if let Ok(long) = Uri::from_parts(parts) {
        *uri = long;
    }
}

/// Whether the body is produced over time: events, or a late document after its keep-alives.
fn is_stream(answer: &Response<Body>) -> bool {
    let (events, headers) = (
        HeaderValue::from_static("text/event-stream"),
        answer.headers(),
    );
    headers.get(header::CONTENT_TYPE) == Some(&events) || headers.contains_key(X_ACCEL_BUFFERING)
}
