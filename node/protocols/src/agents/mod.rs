//! Applications call agents by OpenAI's API, MCP or A2A. Each request becomes requests of the REST API with the client's own
//! credential, so authentication, policies, limits, traces and the audit log are those of that API.
//!
//! ```text
//! openai, mcp, a2a   the protocols; `jsonrpc` is the frame of the last two
//!   transcript         turns parts that a run can withdraw into text that only grows
//!   client             the operations of the REST API that they need
//!     events             reads its streams
//!   waiting            the head and keep-alives of a slow answer
//!   response           JSON, streams and refusals
//! ```

mod a2a;
mod client;
mod events;
pub(crate) mod jsonrpc;
mod mcp;
mod openai;
mod response;
mod transcript;
mod waiting;

use std::{fmt, sync::Arc};

use axum::{
    body::{Body, Bytes},
    response::Response,
};
use futures_util::{FutureExt as _, future::BoxFuture};
use http::HeaderMap;

/// The REST API of a node, with the credential of one client.
pub trait Api: Send + Sync {
    fn call(&self, request: http::Request<Body>) -> BoxFuture<'static, Response>;
    /// A random idempotency key.
    fn unique_key(&self) -> String;
    /// Seconds since the Unix epoch.
    fn now_s(&self) -> u64;
}

/// The request of an authenticated client.
pub struct Request {
    pub api: Arc<dyn Api>,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// The tenant and the agent in the path; empty if it has none.
    pub agent: [String; 2],
    /// Where the client reaches the node, without a final slash.
    pub base_url: String,
    /// For the token of an end user: the id of their entities.
    pub user: Option<String>,
}

impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Request(..)")
    }
}

impl Request {
    fn client(&self) -> client::Client {
        client::Client::new(Arc::clone(&self.api))
    }

    fn patience(&self) -> waiting::Patience {
        waiting::Patience::of(&self.headers)
    }

    fn header(&self, name: &str) -> Option<&str> {
        Some(self.headers.get(name)?.to_str().unwrap_or_default())
    }

    /// The client's own, with which it can repeat the request, or else a new one.
    fn idempotency_key(&self) -> String {
        self.header("idempotency-key")
            .map_or_else(|| self.api.unique_key(), str::to_owned)
    }
}

/// Serves the operation with this id in `caxton_api::operations`; `None` for another one.
#[must_use]
pub fn respond(operation: &str, request: Request) -> Option<BoxFuture<'static, Response>> {
    Some(match operation {
        "list_openai_models" => openai::list_models(request).boxed(),
        "create_chat_completion" => openai::complete(request).boxed(),
        "call_mcp" => mcp::call(request).boxed(),
        "get_a2a_card" => a2a::card::named(request).boxed(),
        "get_only_a2a_card" => a2a::card::only(request).boxed(),
        "call_a2a" => a2a::call(request).boxed(),
        _ => return None,
    })
}
