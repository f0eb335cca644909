//! The Model Context Protocol over Streamable HTTP: each agent with a description is a tool.
//!
//! There are no sessions, so any node serves any request. That takes a few methods, which are written out here: the server of
//! `rmcp` would add more than a megabyte to the binary.

use axum::response::{IntoResponse as _, Response};
use caxton_api::{
    codes,
    types::{Card, Message, SendMessage},
};
use caxton_egress::tools::Description;
use http::StatusCode;
use serde_json::{Value, json};

use super::{
    Request,
    client::{json_in, success},
    jsonrpc::{self, Call, Error},
    response::{self, Refusal},
};
use crate::json::{field, items, shown, text, with};

/// The revision in which each request names its version, and those that begin with `initialize`.
const STATELESS: &str = "2026-07-28";
const WITH_HANDSHAKE: [&str; 3] = ["2025-11-25", "2025-06-18", "2025-03-26"];
const HEADER_MISMATCH: i32 = -32020;
const UNSUPPORTED_VERSION: i32 = -32022;
/// The argument that names an entity.
const ENTITY: &str = "entity";

pub(super) async fn call(request: Request) -> Response {
    let call = match Call::parse(&request.body) {
        Ok(call) if call.id.is_null() => return StatusCode::ACCEPTED.into_response(),
        Ok(call) => call,
        Err(error) => return error.respond(&Value::Null),
    };
    match result(&request, &call).await {
        Ok(result) => response::json(200, &jsonrpc::result(&call.id, &result)),
        Err(error) => error.respond(&call.id),
    }
}

async fn result(request: &Request, call: &Call) -> Result<Value, Error> {
    let is_stateless = is_stateless(request, call).map_err(|error| error.with_status(400))?;
    let server = json!({ "name": "caxton", "version": env!("CARGO_PKG_VERSION") });
    let capabilities = json!({ "tools": {} });
    let result = match (&*call.method, is_stateless) {
        ("initialize", false) => {
            let wanted = text(&call.params, "/protocolVersion");
            let version = WITH_HANDSHAKE
                .into_iter()
                .find(|known| *known == wanted)
                .unwrap_or(WITH_HANDSHAKE[0]);
            json!({ "protocolVersion": version, "capabilities": capabilities, "serverInfo": server })
        }
        ("ping", false) => json!({}),
        ("server/discover", true) => {
            json!({ "supportedVersions": [STATELESS], "capabilities": capabilities })
        }
        ("tools/list", _) => {
            list_tools(
                request,
                field(&call.params, "/cursor").and_then(Value::as_str),
            )
            .await?
        }
        ("tools/call", _) => call_tool(request, &call.params).await?,
        (method, _) => {
            return Err(Error::unknown_method(method).with_status(if is_stateless {
                404
            } else {
                200
            }));
        }
    };
    if !is_stateless {
        return Ok(result);
    }
    let result = with(
        result,
        json!({ "resultType": "complete", "_meta": { "io.modelcontextprotocol/serverInfo": server } }),
    );
    // The list depends on the credential, and changes with each deployment.
    let caching =
        (call.method != "tools/call").then(|| json!({ "cacheScope": "private", "ttlMs": 0 }));
    Ok(with(result, caching.unwrap_or_default()))
}

/// Whether the request is of the revision [`STATELESS`].
///
/// SECURITY: a proxy may have decided by the headers, so they must agree with the body.
fn is_stateless(request: &Request, call: &Call) -> Result<bool, Error> {
    let meta = |name: &str| {
        field(
            &call.params,
            &format!("/_meta/io.modelcontextprotocol~1{name}"),
        )
    };
    let (named, header) = (
        meta("protocolVersion"),
        request.header("mcp-protocol-version"),
    );
    if named.is_none() && header.is_none_or(|version| WITH_HANDSHAKE.contains(&version)) {
        return Ok(false);
    }
    let unsupported = |version: &str| {
        let mut error = Error::new(UNSUPPORTED_VERSION, "unsupported protocol version");
        error.data = Some(json!({ "supported": [STATELESS], "requested": shown(version) }));
        error
    };
    let Some(version) = named
        .and_then(Value::as_str)
        .filter(|_| meta("clientCapabilities").is_some())
    else {
        let other = header.filter(|version| *version != STATELESS);
        return Err(other.map_or_else(
            || {
                Error::invalid(
                    "`params._meta` needs the protocol version and the client's capabilities",
                )
            },
            unsupported,
        ));
    };
    let name = (call.method == "tools/call").then(|| ("mcp-name", text(&call.params, "/name")));
    let mut expected = [
        ("mcp-protocol-version", version),
        ("mcp-method", &call.method),
    ]
    .into_iter()
    .chain(name);
    if let Some((header, _)) =
        expected.find(|(header, value)| request.header(header) != Some(value))
    {
        return Err(Error::new(
            HEADER_MISMATCH,
            format!("the header `{header}` does not match the body"),
        ));
    }
    if version == STATELESS {
        Ok(true)
    } else {
        Err(unsupported(version))
    }
}

/// Models accept no slash in the name of a tool, and the name of an agent has no underscore.
fn tool_of(card: &Card) -> Option<Description> {
    let own = card
        .input_schema
        .as_deref()
        .and_then(|schema| serde_json::from_str(schema).ok());
    let mut input_schema = own.unwrap_or_else(|| {
        json!({ "type": "object", "properties": { "message": { "type": "string", "description": "The request" } }, "required": ["message"] })
    });
    if card.has_entities {
        let id = json!({ ENTITY: { "type": "string", "description": "The id of the user, order or job. Each id has its own state" } });
        // The agent's own description of it stands.
        let properties = with(
            id,
            field(&input_schema, "/properties")
                .cloned()
                .unwrap_or_default(),
        );
        let others = items(&input_schema, "/required")
            .iter()
            .filter(|name| *name != ENTITY)
            .cloned();
        let required: Value = others.chain([ENTITY.into()]).collect();
        input_schema = with(
            input_schema,
            json!({ "properties": properties, "required": required }),
        );
    }
    Some(Description {
        name: if card.tenant == "default" {
            card.name.clone()
        } else {
            format!("{}_{}", card.tenant, card.name)
        },
        description: card.description.clone()?,
        input_schema,
    })
}

async fn list_tools(request: &Request, cursor: Option<&str>) -> Result<Value, Error> {
    if cursor.is_some() {
        return Err(Error::invalid("the list has only one page"));
    }
    // Many clients read only the first page.
    let listed = |card: Card| {
        tool_of(&card).map(|tool| json!({ "name": tool.name, "description": tool.description, "inputSchema": tool.input_schema }))
    };
    Ok(json!({ "tools": request.client().all_cards(listed).await? }))
}

async fn call_tool(request: &Request, params: &Value) -> Result<Value, Error> {
    let name = text(params, "/name");
    let (tenant, agent) = name.split_once('_').unwrap_or(("default", name));
    let unknown = || Error::invalid(format!("unknown tool `{}`", shown(name)));
    let card = match request.client().card(tenant, agent).await {
        // A client would take the status 403 for the end of its credential.
        Err(Refusal {
            status: 400 | 403 | 404 | 422,
            ..
        }) => return Err(unknown()),
        card => card?,
    };
    let tool = tool_of(&card).ok_or_else(unknown)?;
    let arguments = field(params, "/arguments")
        .cloned()
        .unwrap_or_else(|| json!({}));
    let checked =
        tokio::task::spawn_blocking(move || tool.validate(&arguments).map(|()| arguments)).await;
    // A model can correct what it is told in a result.
    let arguments =
        match checked.map_err(|_stopped| Refusal::new(codes::NOT_READY, "the node is stopping"))? {
            Ok(arguments) => arguments,
            Err(failure) => return Ok(failed(&failure.reason)),
        };
    let message = SendMessage {
        idempotency_key: Some(request.idempotency_key()),
        ..message_of(&card, arguments)
    };
    Ok(
        match request
            .client()
            .ask(message)
            .await
            .and_then(|sent| success(sent.answer))
        {
            Ok(reply) => content_of(&reply),
            Err(refusal) => failed(&format!("{} ({})", refusal.message, refusal.code)),
        },
    )
}

fn message_of(card: &Card, mut arguments: Value) -> SendMessage {
    let mut to = format!("{}/{}", card.tenant, card.name);
    if let Some(id) = arguments
        .as_object_mut()
        .filter(|_| card.has_entities)
        .and_then(|all| all.remove(ENTITY))
    {
        to = format!(
            "{to}/{}",
            id.as_str().map_or_else(|| id.to_string(), str::to_owned)
        );
    }
    let (content_type, content) = match card.input_schema {
        Some(_) => ("application/json", arguments.to_string()),
        None => ("text/plain", text(&arguments, "/message").to_owned()),
    };
    SendMessage {
        to,
        content: Some(content),
        content_type: Some(content_type.to_owned()),
        ..SendMessage::default()
    }
}

fn failed(reason: &str) -> Value {
    json!({ "content": [{ "type": "text", "text": reason }], "isError": true })
}

fn content_of(reply: &Message) -> Value {
    let (media_type, bytes) = (&reply.content_type, &reply.content_base64);
    let block = match (&reply.content, media_type.split('/').next()) {
        (Some(text), _) => json!({ "type": "text", "text": text }),
        (None, Some(kind @ ("image" | "audio"))) => {
            json!({ "type": kind, "data": bytes, "mimeType": media_type })
        }
        (None, _) => {
            json!({ "type": "resource", "resource": { "uri": format!("urn:caxton:{}", reply.id), "mimeType": media_type, "blob": bytes } })
        }
    };
    let structured = json_in(reply)
        .filter(Value::is_object)
        .map(|object| json!({ "structuredContent": object }));
    with(
        json!({ "content": [block], "isError": false }),
        structured.unwrap_or_default(),
    )
}
