//! The Model Context Protocol over Streamable HTTP: each agent with a description is a tool.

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
    waiting::Form,
};
use crate::{
    json::{field, items, shown, text, with},
    mcp::{Method, Revision, failed},
};

/// The argument that names an entity.
const ENTITY: &str = "entity";

pub(super) async fn call(request: Request) -> Response {
    let call = match Call::parse(&request.body) {
        Ok(call) if call.id.is_null() => return StatusCode::ACCEPTED.into_response(),
        Ok(call) => call,
        Err(error) => return error.respond(&Value::Null),
    };
    let patience = request.patience();
    let response = async move {
        match result(&request, &call).await {
            Ok(result) => response::json(200, &jsonrpc::result(&call.id, &result)),
            Err(error) => error.respond(&call.id),
        }
    };
    patience.respond(Form::Json, response).await
}

async fn result(request: &Request, call: &Call) -> Result<Value, Error> {
    let (revision, method) = Revision::of(&request.headers, call)?;
    let result = match method {
        Method::Answered(result) => result,
        Method::ListTools => list_tools(request).await?,
        Method::CallTool => call_tool(request, &call.params).await?,
    };
    Ok(revision.complete(call, result))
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

async fn list_tools(request: &Request) -> Result<Value, Error> {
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
    let arguments =
        match checked.map_err(|_stopped| Refusal::new(codes::NOT_READY, "the node is stopping"))? {
            Ok(arguments) => arguments,
            Err(failure) => return Ok(failed(&failure.reason)),
        };
    // The agent's own schema may permit `null`, which would be one entity for all who have no id.
    let is_id = |id: &Value| id.is_string() || id.is_number();
    if card.has_entities && !arguments.get(ENTITY).is_some_and(is_id) {
        return Ok(failed("`entity` must be the id of a user, order or job"));
    }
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
