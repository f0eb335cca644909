//! Serves OpenAI's API, MCP and A2A. `caxton_protocols` translates them into requests of this API, which carry the caller's
//! own credential and pass through the same middleware as those of clients.

use std::sync::Arc;

use axum::{
    Router,
    body::Body,
    extract::Request,
    http::{HeaderMap, HeaderName, header},
    response::Response,
};
use caxton_actors::ports::unix_ms;
use caxton_api::codes;
use caxton_protocols::agents::{self, Api};
use futures_util::future::BoxFuture;
use tower::ServiceExt as _;

use crate::{
    call::Call,
    credentials::Presented,
    extract::Peer,
    observe::traceparent,
    permit::HandlerContext,
    problem::{Answer, Failure},
};

/// The headers that identify a client.
const OF_CLIENT: [HeaderName; 4] = [
    header::AUTHORIZATION,
    header::USER_AGENT,
    header::FORWARDED,
    HeaderName::from_static("x-forwarded-for"),
];

/// The routes that translations call. The server attaches them to each request of a client.
#[derive(Clone)]
pub(crate) struct InnerRoutes(pub(crate) Router);

/// Marks the request of a translation, whose client's request was already counted as a message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Translated;

/// The API, as one client may use it.
struct ClientApi {
    context: Arc<HandlerContext>,
    routes: Router,
    headers: HeaderMap,
    peer: Option<Peer>,
    presented: Option<Arc<Presented>>,
}

impl Api for ClientApi {
    fn call(&self, mut request: Request<Body>) -> BoxFuture<'static, Response> {
        request.headers_mut().extend(self.headers.clone());
        let extensions = request.extensions_mut();
        extensions.insert(Translated);
        self.peer.and_then(|peer| extensions.insert(peer));
        self.presented
            .clone()
            .and_then(|presented| extensions.insert(presented));
        let routes = self.routes.clone();
        Box::pin(async move {
            let Ok(response) = routes.oneshot(request).await;
            response
        })
    }

    fn unique_key(&self) -> String {
        self.context.fresh_trace().to_string()
    }

    fn now_s(&self) -> u64 {
        unix_ms(self.context.now()) / 1_000
    }
}

/// Where the client reaches this API.
fn base_url(call: &Call) -> String {
    let host = call.uri().authority().map(ToString::to_string);
    let host = host.or_else(|| Some(call.headers().get(header::HOST)?.to_str().ok()?.to_owned()));
    let host = host.unwrap_or_else(|| call.context.about().address.to_string());
    call.context
        .config()
        .api
        .public_url
        .clone()
        .unwrap_or(format!("https://{host}"))
}

/// MCP's Streamable HTTP requires that a server refuses the pages of other sites.
fn check_origin(call: &Call) -> Answer<()> {
    let Some(origin) = call.headers().get(header::ORIGIN) else {
        return Ok(());
    };
    let (origin, api) = (
        origin.to_str().unwrap_or_default(),
        &call.context.config().api,
    );
    if origin == base_url(call) || api.allowed_origins.0.contains(origin) {
        return Ok(());
    }
    Err(Failure::new(
        codes::FORBIDDEN,
        "the request's `Origin` is not in `api.allowed_origins`",
    ))
}

pub(crate) async fn translate(call: &Call) -> Answer<Response> {
    if call.operation.id == "call_mcp" {
        check_origin(call)?;
    }
    let unknown = || Failure::new(codes::INTERNAL, "the operation has no translation");
    let InnerRoutes(routes) = call.extension().ok_or_else(unknown)?;
    let own = call
        .headers()
        .iter()
        .filter(|(name, _)| OF_CLIENT.contains(name));
    let mut headers: HeaderMap = own
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect();
    let (name, trace) = traceparent(call.trace);
    headers.extend(trace.parse().ok().map(|trace| (name, trace)));
    let request = agents::Request {
        api: Arc::new(ClientApi {
            context: Arc::clone(&call.context),
            routes: routes.clone(),
            headers,
            peer: call.extension().copied(),
            presented: call.extension().cloned(),
        }),
        headers: call.headers().clone(),
        body: call.foreign_json().await?,
        agent: [call.text("tenant"), call.text("agent")].map(str::to_owned),
        base_url: base_url(call),
        user: call.caller.user.as_ref().map(ToString::to_string),
    };
    Ok(agents::respond(call.operation.id, request)
        .ok_or_else(unknown)?
        .await)
}
