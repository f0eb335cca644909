//! OpenAI's API, in which the model is an agent or entity.

use axum::response::Response;
use caxton_api::{
    codes,
    types::{Card, Message, SendMessage},
};
use futures_util::{StreamExt as _, stream};
use http::HeaderValue;
use serde_json::{Value, json};

use super::{
    Request,
    client::success,
    events::{Event, Events},
    response::{self, KEEP_ALIVE, Refusal},
    transcript::{Diverged, Transcript},
};
use crate::{
    chat::{self, DONE, ResponseHead},
    json::{event, field, is_true, items, text},
};

fn error(refusal: &Refusal) -> Value {
    chat::error(refusal.status, &refusal.code, &refusal.message)
}

pub(super) async fn list_models(request: Request) -> Response {
    let model = |card: Card| {
        let id = if card.tenant == "default" {
            card.name
        } else {
            format!("{}/{}", card.tenant, card.name)
        };
        let created = card
            .created_at
            .parse()
            .map_or(0, jiff::Timestamp::as_second);
        Some(json!({ "id": id, "object": "model", "created": created, "owned_by": card.tenant }))
    };
    match request.client().all_cards(model).await {
        Ok(models) => response::json(200, &json!({ "object": "list", "data": models })),
        Err(refusal) => refusal.respond(&error(&refusal)),
    }
}

pub(super) async fn complete(request: Request) -> Response {
    completion(&request).await.unwrap_or_else(|refusal| {
        let mut response = refusal.respond(&error(&refusal));
        // OpenAI's clients repeat such requests. Without a key of their own that would be a second message.
        let is_safe = refusal.status == 429
            || (refusal.status > 502 && request.header("idempotency-key").is_some());
        if !is_safe {
            response
                .headers_mut()
                .insert("x-should-retry", HeaderValue::from_static("false"));
        }
        response
    })
}

async fn completion(request: &Request) -> Result<Response, Refusal> {
    let body: Value = serde_json::from_slice(&request.body)
        .map_err(|error| Refusal::new(codes::BAD_REQUEST, format!("invalid body: {error}")))?;
    let message = message_of(&body).map_err(|reason| Refusal::new(codes::BAD_REQUEST, reason))?;
    let message = SendMessage {
        idempotency_key: Some(request.idempotency_key()),
        ..message
    };
    let head = ResponseHead {
        id: request.api.unique_key(),
        created_s: request.api.now_s(),
        model: message.to.clone(),
    };
    if !is_true(&body, "/stream") {
        let reply = success(request.client().ask(message).await?.answer)?;
        return Ok(response::json(
            200,
            &head.completion(json!({ "content": text_of(&reply)? }), "stop"),
        ));
    }
    let mut chunks = Chunks {
        head,
        events: request.client().stream(message).await?,
        transcript: Transcript::default(),
    };
    // A failure before the first text has its status.
    let (first, is_last) = chunks.next().await?;
    let first = stream::iter([chunks.head.first_chunk(), first]);
    let rest = stream::unfold((!is_last).then_some(chunks), async |chunks| {
        let mut chunks = chunks?;
        let (next, is_last) = chunks
            .next()
            .await
            .unwrap_or_else(|refusal| (event(&error(&refusal)), true));
        Some((next, (!is_last).then_some(chunks)))
    });
    Ok(response::events(first.chain(rest).boxed()))
}

/// An entity keeps its own history, so it gets only the last message.
fn message_of(body: &Value) -> Result<SendMessage, &'static str> {
    let (to, all) = (text(body, "/model"), items(body, "/messages"));
    if to.is_empty() {
        return Err("`model` must name an agent: AGENT, TENANT/AGENT or TENANT/AGENT/ID");
    }
    let Some(last) = all.last().filter(|last| text(last, "/role") == "user") else {
        return Err("`messages` must end with a message of the role `user`");
    };
    if field(body, "/n").is_some_and(|count| count != 1) {
        return Err("an agent has one reply: omit `n`");
    }
    for (list, choice) in [("/tools", "/tool_choice"), ("/functions", "/function_call")] {
        if !items(body, list).is_empty() && text(body, choice) != "none" {
            return Err(
                "an agent calls its own tools, never those of its client: omit `tools` and `functions`",
            );
        }
    }
    if field(body, "/tool_choice").is_some_and(|choice| choice != "auto" && choice != "none") {
        return Err("an agent calls its own tools, never those of its client: omit `tool_choice`");
    }
    if field(body, "/response_format/type").is_some_and(|kind| kind != "text") {
        return Err("an agent decides the format of its reply: omit `response_format`");
    }
    let is_entity = to.splitn(3, '/').count() == 3;
    let messages = if is_entity {
        std::slice::from_ref(last)
    } else {
        all
    };
    let (content_type, content) = match plain_text(last).filter(|_| messages.len() == 1) {
        Some(text) => ("text/plain", text),
        None => (
            "application/json",
            json!({ "messages": messages }).to_string(),
        ),
    };
    Ok(SendMessage {
        to: to.to_owned(),
        content: Some(content),
        content_type: Some(content_type.to_owned()),
        ..SendMessage::default()
    })
}

fn plain_text(message: &Value) -> Option<String> {
    match field(message, "/content")? {
        Value::String(text) => Some(text.clone()),
        parts => {
            let texts = parts
                .as_array()?
                .iter()
                .map(|part| field(part, "/text")?.as_str());
            Some(texts.collect::<Option<Vec<_>>>()?.join("\n"))
        }
    }
}

fn bad_reply(code: &str, message: &str) -> Refusal {
    Refusal {
        status: 502,
        code: code.to_owned(),
        message: message.to_owned(),
        retry_after: None,
    }
}

fn text_of(message: &Message) -> Result<&str, Refusal> {
    message.content.as_deref().ok_or_else(|| {
        bad_reply(
            "not-text",
            "the agent's reply is not text: use the REST API",
        )
    })
}

impl From<Diverged> for Refusal {
    fn from(_: Diverged) -> Self {
        bad_reply(
            "diverged",
            "the agent has begun its answer again after a failure, with another text: discard this one. A request with the same Idempotency-Key returns the new one",
        )
    }
}

struct Chunks {
    head: ResponseHead,
    events: Events,
    transcript: Transcript,
}

impl Chunks {
    /// The chunks for the next event, and whether they end the stream.
    async fn next(&mut self) -> Result<(String, bool), Refusal> {
        let chunk = |text: &str| {
            if text.is_empty() {
                String::new()
            } else {
                self.head.text_chunk(text)
            }
        };
        match self.events.next().await? {
            Event::KeepAlive => Ok((KEEP_ALIVE.to_owned(), false)),
            Event::Part(part) => Ok((chunk(self.transcript.push(text_of(&part)?)?), false)),
            Event::Reset(keep) => {
                self.transcript.reset(keep);
                Ok((String::new(), false))
            }
            Event::Result(sent) => {
                let reply = success(sent.answer)?;
                let rest = chunk(self.transcript.finish(text_of(&reply)?)?);
                Ok((
                    rest + &self.head.chunk(&json!({}), Some("stop")) + DONE,
                    true,
                ))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::with;

    #[test]
    fn only_a_single_text_becomes_a_plain_message() {
        let user = |content: Value| json!({ "role": "user", "content": content });
        let history = json!([{ "role": "system", "content": "Be brief" }, user("hi".into())]);
        let image = json!([user(json!([{ "type": "image_url" }]))]);
        let whole = |messages: &Value| json!({ "messages": messages }).to_string();
        for (model, messages, expected) in [
            ("chat", &json!([user("hi".into())]), "hi".to_owned()),
            (
                "chat",
                &json!([user(json!([{ "text": "a" }, { "text": "b" }]))]),
                "a\nb".to_owned(),
            ),
            ("acme/chat/a/b", &history, "hi".to_owned()),
            ("acme/chat", &history, whole(&history)),
            ("acme/chat/ada", &image, whole(&image)),
        ] {
            let message = message_of(&json!({ "model": model, "messages": messages })).unwrap();
            assert_eq!(
                message.content_type.unwrap() == "application/json",
                expected.starts_with('{')
            );
            assert_eq!(message.content.unwrap(), expected);
        }
    }

    #[test]
    fn request_that_an_agent_cannot_follow_is_refused() {
        let valid = json!({ "model": "chat", "messages": [{ "role": "user", "content": "hi" }], "n": 1, "tool_choice": "auto" });
        assert!(message_of(&valid).is_ok());
        let tools = json!([{ "type": "function", "function": { "name": "price" } }]);
        for unused in [
            json!({ "tools": [] }),
            json!({ "tools": tools, "tool_choice": "none" }),
        ] {
            assert!(message_of(&with(valid.clone(), unused)).is_ok());
        }
        for (name, value) in [
            ("model", json!(7)),
            ("messages", json!([])),
            ("messages", json!([{ "role": "assistant" }])),
            ("n", json!(2)),
            ("tools", tools),
            ("functions", json!([{ "name": "price" }])),
            ("tool_choice", json!("required")),
            ("response_format", json!({ "type": "json_object" })),
        ] {
            let reason = message_of(&with(valid.clone(), json!({ name: value }))).unwrap_err();
            assert!(reason.contains(&format!("`{name}`")), "{reason}");
        }
    }
}
