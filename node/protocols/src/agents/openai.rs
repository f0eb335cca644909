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
    response::{self, Refusal},
    transcript::{Diverged, Transcript},
    waiting::Form,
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
    let body: Value = match serde_json::from_slice(&request.body) {
        Ok(body) => body,
        Err(error) => {
            let refusal = Refusal::new(codes::BAD_REQUEST, format!("invalid body: {error}"));
            return refused(&request, &refusal);
        }
    };
    let (patience, form) = (request.patience(), Form::of(is_true(&body, "/stream")));
    let response = async move {
        let completed = completion(&request, body).await;
        completed.unwrap_or_else(|refusal| refused(&request, &refusal))
    };
    patience.respond(form, response).await
}

fn refused(request: &Request, refusal: &Refusal) -> Response {
    let mut response = refusal.respond(&error(refusal));
    // OpenAI's clients repeat such requests. Without a key of their own that would be a second message.
    let is_safe = refusal.status == 429
        || (refusal.status > 502 && request.header("idempotency-key").is_some());
    if !is_safe {
        response
            .headers_mut()
            .insert("x-should-retry", HeaderValue::from_static("false"));
    }
    response
}

async fn completion(request: &Request, body: Value) -> Result<Response, Refusal> {
    let invalid = |reason| Refusal::new(codes::BAD_REQUEST, reason);
    check(&body).map_err(invalid)?;
    let message = message_of(receiver(request, &body).await?, &body);
    let message = SendMessage {
        idempotency_key: Some(request.idempotency_key()),
        ..message
    };
    let head = ResponseHead {
        id: request.api.unique_key(),
        created_s: request.api.now_s(),
        model: text(&body, "/model").to_owned(),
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

/// The address for a request. That of an agent with entities always has an entity: all users would share the agent's own state.
async fn receiver(request: &Request, body: &Value) -> Result<String, Refusal> {
    let model = text(body, "/model");
    let (tenant, agent) = model.split_once('/').unwrap_or(("default", model));
    if agent.contains('/') {
        return Ok(model.to_owned());
    }
    // SECURITY: a page can put any name into its request.
    if let Some(user) = &request.user {
        return Ok(format!("{tenant}/{agent}/{user}"));
    }
    // OpenAI has replaced the first by the second. The message is authorized for the entity that they name.
    let user = ["/user", "/safety_identifier"]
        .map(|name| text(body, name))
        .into_iter()
        .find(|user| !user.is_empty());
    match (request.client().card(tenant, agent).await, user) {
        (Ok(card), _) if !card.has_entities => Ok(model.to_owned()),
        // A key for single entities may not read the card.
        (Ok(_) | Err(Refusal { status: 403, .. }), Some(user)) => {
            Ok(format!("{tenant}/{agent}/{user}"))
        }
        (Ok(_), None) => Err(Refusal::new(
            codes::BAD_REQUEST,
            format!(
                "agent `{tenant}/{agent}` keeps a state for each user: give the user's id as a text in `user`, or use the model `{tenant}/{agent}/ID`"
            ),
        )),
        (Err(refusal), _) => Err(refusal),
    }
}

/// Refuses what an agent cannot follow.
fn check(body: &Value) -> Result<(), &'static str> {
    if text(body, "/model").is_empty() {
        return Err("`model` must name an agent: AGENT, TENANT/AGENT or TENANT/AGENT/ID");
    }
    let last = items(body, "/messages").last();
    if last.is_none_or(|last| text(last, "/role") != "user") {
        return Err("`messages` must end with a message of the role `user`");
    }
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
    Ok(())
}

/// An entity keeps its own history, so it gets only the last message.
fn message_of(to: String, body: &Value) -> SendMessage {
    let (all, is_entity) = (items(body, "/messages"), to.splitn(3, '/').count() == 3);
    let messages = match all.last() {
        Some(last) if is_entity => std::slice::from_ref(last),
        _ => all,
    };
    let only = messages.first().filter(|_| messages.len() == 1);
    let (content_type, content) = match only.and_then(plain_text) {
        Some(text) => ("text/plain", text),
        None => (
            "application/json",
            json!({ "messages": messages }).to_string(),
        ),
    };
    SendMessage {
        to,
        content: Some(content),
        content_type: Some(content_type.to_owned()),
        ..SendMessage::default()
    }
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
            let message = message_of(model.to_owned(), &json!({ "messages": messages }));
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
        assert!(check(&valid).is_ok());
        let tools = json!([{ "type": "function", "function": { "name": "price" } }]);
        for unused in [
            json!({ "tools": [] }),
            json!({ "tools": tools, "tool_choice": "none" }),
        ] {
            assert!(check(&with(valid.clone(), unused)).is_ok());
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
            let reason = check(&with(valid.clone(), json!({ name: value }))).unwrap_err();
            assert!(reason.contains(&format!("`{name}`")), "{reason}");
        }
    }
}
