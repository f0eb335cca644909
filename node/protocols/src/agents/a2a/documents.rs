//! Runs and messages as the documents of A2A, and back. Pure.

use caxton_api::types::{Message, Run, SendMessage};
use serde_json::{Value, json};

use crate::{
    agents::client::{json_in, success},
    json::{field, items, text, with},
};

/// The content of the message in the parameters of a request.
pub(super) fn content_of(params: &Value) -> Result<SendMessage, &'static str> {
    let parts = items(params, "/message/parts");
    let texts: Option<Vec<_>> = parts
        .iter()
        .map(|part| field(part, "/text")?.as_str())
        .collect();
    let (content, content_base64, usual_type) = match (parts, texts) {
        ([_, ..], Some(texts)) => (Some(texts.join("\n")), None, "text/plain"),
        ([only], _) if only.get("data").is_some() => (
            only.get("data").map(Value::to_string),
            None,
            "application/json",
        ),
        ([only], _) if only.get("raw").is_some_and(Value::is_string) => (
            None,
            Some(text(only, "/raw").to_owned()),
            "application/octet-stream",
        ),
        _ => return Err("a message has parts with `text`, or one part with `data` or `raw`"),
    };
    let own_type = Some(text(params, "/message/parts/0/mediaType")).filter(|own| !own.is_empty());
    Ok(SendMessage {
        content,
        content_base64,
        content_type: Some(own_type.unwrap_or(usual_type).to_owned()),
        ..SendMessage::default()
    })
}

pub(super) fn part(message: &Message) -> Value {
    let content = match (json_in(message), &message.content) {
        (Some(data), _) => json!({ "data": data }),
        (None, Some(text)) => json!({ "text": text }),
        (None, None) => json!({ "raw": message.content_base64 }),
    };
    with(content, json!({ "mediaType": message.content_type }))
}

/// The entity of a run, or else its conversation.
pub(super) fn context(run: &Run) -> &str {
    run.agent.splitn(3, '/').nth(2).unwrap_or(&run.conversation)
}

/// The agent's message at the end of a run.
pub(super) fn message(run: &Run, parts: &[Value]) -> Value {
    let id = run.result.as_ref().map_or(&run.id, |reply| &reply.id);
    json!({ "messageId": id, "contextId": context(run), "role": "ROLE_AGENT", "parts": parts })
}

pub(super) fn status(run: &Run) -> Value {
    let refusal = run
        .result
        .clone()
        .and_then(|reply| success(Some(reply)).err());
    let state = match (&*run.state, refusal.as_ref().map(|refusal| &*refusal.code)) {
        ("queued", _) => "TASK_STATE_SUBMITTED",
        ("running" | "waiting", _) => "TASK_STATE_WORKING",
        ("cancelled", _) => "TASK_STATE_CANCELED",
        (_, Some("refuse" | "not-understood")) => "TASK_STATE_REJECTED",
        ("succeeded", None) => "TASK_STATE_COMPLETED",
        _ => "TASK_STATE_FAILED",
    };
    let reason = refusal
        .map(|refusal| refusal.message)
        .or_else(|| run.fault.clone());
    let reason =
        reason.map(|reason| json!({ "message": message(run, &[json!({ "text": reason })]) }));
    let time = run.ended_at.as_ref().map(|at| json!({ "timestamp": at }));
    with(
        with(json!({ "state": state }), reason.unwrap_or_default()),
        time.unwrap_or_default(),
    )
}

/// The artifact with the reply, if the run has a successful one.
pub(super) fn reply(run: &Run) -> Option<Value> {
    let reply = success(run.result.clone()).ok()?;
    Some(json!({ "artifactId": "reply", "name": "reply", "parts": [part(&reply)] }))
}

pub(super) fn task(run: &Run) -> Value {
    json!({ "id": run.id, "contextId": context(run), "status": status(run), "artifacts": Vec::from_iter(reply(run)) })
}
