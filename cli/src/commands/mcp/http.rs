//! The transport of `caxton mcp serve --listen`: Streamable HTTP without sessions, on loopback.

use std::{convert::Infallible, net::SocketAddr, sync::Arc, time::Duration};

use aws_lc_rs::constant_time::verify_slices_are_equal;
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, combinators::BoxBody};
use hyper::{
    body::{Bytes, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use rmcp::transport::streamable_http_server::{
    StreamableHttpServerConfig, StreamableHttpService, session::never::NeverSessionManager,
};
use serde_json::json;
use tokio::{net::TcpListener, task::JoinSet};

use super::{App, Server};
use crate::{
    context::{Secret, Target},
    error::CliError,
    exit::Exit,
    explain,
    render::shapes,
};

const PATH: &str = "/mcp";
/// Connections at the same time: the clients of one user.
const CONNECTIONS_MAX: usize = 64;
/// Timeout for the head of a request, and for an idle connection.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failed `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

struct Endpoint {
    service: StreamableHttpService<Server, NeverSessionManager>,
    key: Secret,
}

/// Serves until a signal ends the command.
pub(super) async fn serve(
    app: &App,
    target: &Target,
    address: SocketAddr,
    server: Server,
) -> Result<Exit, CliError> {
    let refused = |what: &str| CliError::new(&explain::USAGE, Exit::Usage, what);
    if !address.ip().is_loopback() {
        return Err(refused(
            "--listen needs a loopback address, because the API key would travel without TLS",
        )
        .fix("use 127.0.0.1, and reach it from other machines through an ssh tunnel"));
    }
    let key = target.api_key.clone().ok_or_else(|| {
        refused("--listen needs a context with an API key, which clients must present")
            .fix("omit --listen, or add --api-key-file")
    })?;
    let listener = TcpListener::bind(address).await;
    let listener = listener.map_err(|error| {
        refused(&format!("{address} cannot be used"))
            .because(&error)
            .fix("select another port; 0 is a free one")
    })?;
    let address = listener.local_addr()?;
    let own = address.to_string();
    let host = own.rsplit_once(':').map_or("", |(host, _port)| host);
    // SECURITY: a page of another machine must not reach the tools, also not under a name that resolves to this address.
    let config = StreamableHttpServerConfig::default()
        .with_allowed_hosts(["localhost".to_owned(), address.ip().to_string()])
        .with_allowed_origins(["localhost", host].map(|host| format!("http://{host}:*")))
        .with_legacy_session_mode(false)
        .with_json_response(true);
    let service = StreamableHttpService::new(move || Ok(server.clone()), Arc::default(), config);
    let endpoint = Arc::new(Endpoint { service, key });
    let url = format!("http://{address}{PATH}");
    app.terminal.item_as(
        &shapes::OUTCOME,
        &json!({ "outcome": "serving", "name": url }),
        |_| format!("{url}\n"),
    )?;
    app.terminal
        .hint("  clients send the context's API key as their bearer token; stop with Ctrl-C");
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        if connections.len() >= CONNECTIONS_MAX {
            connections.join_next().await;
        }
        let Ok((stream, _peer)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let endpoint = Arc::clone(&endpoint);
        let service = service_fn(move |request| Arc::clone(&endpoint).answer(request));
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new())
            .header_read_timeout(HEADER_TIMEOUT);
        connections.spawn(http.serve_connection(TokioIo::new(stream), service));
    }
}

impl Endpoint {
    async fn answer(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> http::Result<Response<BoxBody<Bytes, Infallible>>> {
        let text = |text: &'static str| Full::from(text).boxed();
        // SECURITY: other users of this machine can connect too, and must not act with this key.
        let presented = request.headers().get(header::AUTHORIZATION);
        let presented =
            presented.and_then(|value| value.as_bytes().split_at_checked("Bearer ".len()));
        let is_known = presented.is_some_and(|(scheme, key)| {
            scheme.eq_ignore_ascii_case(b"Bearer ")
                && verify_slices_are_equal(key, self.key.expose().as_bytes()).is_ok()
        });
        if !is_known {
            let response = Response::builder()
                .status(StatusCode::UNAUTHORIZED)
                .header(header::WWW_AUTHENTICATE, "Bearer");
            return response.body(text(
                "send the API key of the server's context: Authorization: Bearer cxk1_…\n",
            ));
        }
        if request.uri().path() != PATH {
            return Response::builder()
                .status(StatusCode::NOT_FOUND)
                .body(text("the endpoint is /mcp\n"));
        }
        Ok(self.service.handle(request).await)
    }
}
