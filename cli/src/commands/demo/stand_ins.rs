//! A stand-in for a model and one for a shop, which follow a script. The nodes reach them over HTTP, as they reach real servers.

use std::{
    future::{IntoFuture as _, pending},
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use aws_lc_rs::{constant_time::verify_slices_are_equal, rand};
use axum::{
    Json, Router,
    extract::{Request, State},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse as _, Response},
    routing::post,
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use http::{StatusCode, header::AUTHORIZATION};
use serde_json::{Value, json};
use tokio::{net::TcpListener, sync::Notify, task::JoinSet};

pub(super) const MODEL_PATH: &str = "/v1";
pub(super) const SHOP_PATH: &str = "/mcp";

/// What the model asks the shop for.
const REFUND: &str = r#"{"order":1042,"amount":250}"#;

/// What the servers have seen.
#[derive(Default)]
pub(super) struct Script {
    /// The API key of both servers.
    pub(super) key: String,
    /// The model has the result of the refund, and has begun the answer that it never finishes.
    pub(super) answering: Notify,
    answers: AtomicUsize,
    refunds: AtomicUsize,
}

impl Script {
    /// The shop counts each call, and ignores its idempotency key.
    pub(super) fn refunds(&self) -> usize {
        self.refunds.load(Ordering::Relaxed)
    }
}

/// The servers run until this is dropped.
pub(super) struct StandIns {
    pub(super) address: SocketAddr,
    pub(super) script: Arc<Script>,
    _server: JoinSet<io::Result<()>>,
}

pub(super) async fn start() -> io::Result<StandIns> {
    let mut key = [0; 24];
    rand::fill(&mut key).map_err(io::Error::other)?;
    let script = Arc::new(Script {
        key: URL_SAFE_NO_PAD.encode(key),
        ..Script::default()
    });
    let routes = Router::new()
        .route(&format!("{MODEL_PATH}/chat/completions"), post(model))
        .route(SHOP_PATH, post(shop))
        .layer(from_fn_with_state(Arc::clone(&script), authenticate))
        .with_state(Arc::clone(&script));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let (address, mut server) = (listener.local_addr()?, JoinSet::new());
    server.spawn(axum::serve(listener, routes).into_future());
    Ok(StandIns {
        address,
        script,
        _server: server,
    })
}

async fn authenticate(State(script): State<Arc<Script>>, request: Request, next: Next) -> Response {
    let expected = format!("Bearer {}", script.key);
    let presented = request.headers().get(AUTHORIZATION);
    match presented.map(|key| verify_slices_are_equal(key.as_bytes(), expected.as_bytes())) {
        Some(Ok(())) => next.run(request).await,
        Some(Err(_)) | None => StatusCode::UNAUTHORIZED.into_response(),
    }
}

/// OpenAI's chat completions: first a call of the tool, then an answer with its result.
async fn model(State(script): State<Arc<Script>>, Json(prompt): Json<Value>) -> Json<Value> {
    let mut messages = at(&prompt, "/messages").as_array().into_iter().flatten();
    let (message, reason) = match messages.find(|message| at(message, "/role") == "tool") {
        None => {
            let name = at(&prompt, "/tools/0/function/name");
            let function = json!({ "name": name, "arguments": REFUND });
            let call = json!({ "id": "call_1", "type": "function", "function": function });
            let message = json!({ "role": "assistant", "tool_calls": [call] });
            (message, "tool_calls")
        }
        Some(_) if script.answers.fetch_add(1, Ordering::Relaxed) == 0 => {
            script.answering.notify_one();
            return pending().await;
        }
        Some(result) => {
            let result = at(result, "/content").as_str().unwrap_or_default();
            let text = format!("I am sorry about your kettle. {result}");
            (json!({ "role": "assistant", "content": text }), "stop")
        }
    };
    Json(json!({ "choices": [{ "index": 0, "message": message, "finish_reason": reason }] }))
}

/// An MCP server with the tool `refund`.
async fn shop(State(script): State<Arc<Script>>, Json(call): Json<Value>) -> Response {
    let result = match at(&call, "/method").as_str() {
        Some("initialize") => json!({
            "protocolVersion": at(&call, "/params/protocolVersion"),
            "capabilities": { "tools": {} },
            "serverInfo": { "name": "stand-in", "version": "1" },
        }),
        Some("notifications/initialized") => return StatusCode::ACCEPTED.into_response(),
        Some("tools/list") => json!({ "tools": [{
            "name": "refund",
            "description": "Refunds an order",
            "inputSchema": {
                "type": "object",
                "properties": { "order": { "type": "integer" }, "amount": { "type": "number" } },
            },
        }] }),
        Some("tools/call") => {
            script.refunds.fetch_add(1, Ordering::Relaxed);
            let arguments = at(&call, "/params/arguments");
            let (amount, order) = (at(arguments, "/amount"), at(arguments, "/order"));
            let text = format!("The shop has refunded {amount} for order {order}.");
            json!({ "content": [{ "type": "text", "text": text }] })
        }
        _ => return StatusCode::BAD_REQUEST.into_response(),
    };
    Json(json!({ "jsonrpc": "2.0", "id": at(&call, "/id"), "result": result })).into_response()
}

fn at<'a>(document: &'a Value, pointer: &str) -> &'a Value {
    document.pointer(pointer).unwrap_or(&Value::Null)
}
