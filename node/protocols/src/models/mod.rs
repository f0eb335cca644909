//! A program calls a model of its node with the library of a provider. Pure.
//!
//! A request with the key [`NODE_KEY`] never leaves the node, whatever its host: its path names the protocol, and its body becomes
//! a prompt. So any library reaches a model of any provider. A field that would change the result is followed or refused, never
//! dropped.
//!
//! ```text
//! chat, responses, embeddings   OpenAI's protocols
//! anthropic                     Anthropic's messages
//!   fields                        what their requests have in common
//! ```

mod anthropic;
mod chat;
mod embeddings;
mod fields;
mod responses;
#[cfg(test)]
mod tests;

use caxton_egress::{
    CallFailure, FailureKind,
    models::{Completion, Embeddings, Prompt},
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    chat::ResponseHead,
    json::{is_true, shown, text, with},
};

/// The API key that stands for the models of the node. It is no secret: the agent's rights decide.
pub const NODE_KEY: &str = "caxton-models";

/// Whether a request with these headers is for the models of the node.
#[must_use]
pub fn is_for_node(headers: &[(String, String)]) -> bool {
    headers.iter().any(|(name, value)| {
        let is_bearer = name.eq_ignore_ascii_case("authorization")
            && value.strip_prefix("Bearer ") == Some(NODE_KEY);
        is_bearer || (name.eq_ignore_ascii_case("x-api-key") && value == NODE_KEY)
    })
}

/// The model that a body names; empty if it is invalid.
#[must_use]
pub fn model_in(body: &[u8]) -> String {
    #[derive(Deserialize)]
    struct Named {
        model: String,
    }
    serde_json::from_slice::<Named>(body)
        .map(|named| named.model)
        .unwrap_or_default()
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Protocol {
    Chat,
    Responses,
    Anthropic,
    Embeddings,
}

impl Protocol {
    fn of(url: &str) -> Option<Self> {
        let path = url.split(['?', '#']).next()?;
        let all = [
            ("/chat/completions", Self::Chat),
            ("/responses", Self::Responses),
            ("/messages", Self::Anthropic),
            ("/embeddings", Self::Embeddings),
        ];
        all.into_iter()
            .find_map(|(end, protocol)| path.ends_with(end).then_some(protocol))
    }
}

#[derive(Debug)]
pub enum Work {
    /// Without a maximum of the program, `tokens_max` is `u64::MAX`.
    Complete(Box<Prompt>),
    Embed {
        texts: Vec<String>,
        dimensions: Option<u64>,
    },
}

/// The request of a library.
#[derive(Debug)]
pub struct ModelRequest {
    /// The name under which an operator has added it, or that of its provider.
    pub model: String,
    pub work: Work,
    pub writer: ResponseWriter,
}

impl ModelRequest {
    /// `id` and `now_s` appear in the response.
    ///
    /// # Errors
    /// The request is invalid, or has a field that the node cannot follow.
    pub fn parse(
        (method, url, body): (&str, &str, &[u8]),
        id: String,
        now_s: u64,
    ) -> Result<Self, CallFailure> {
        let protocol = Protocol::of(url).filter(|_| method.eq_ignore_ascii_case("POST")).ok_or_else(|| {
            FailureKind::NotFound.because(format!(
                "the key `{NODE_KEY}` reaches the node's models by POST to /chat/completions, /responses, /embeddings and /messages; other requests need a secret"
            ))
        })?;
        let invalid = |reason: String| FailureKind::Invalid.because(reason);
        let body: Value = serde_json::from_slice(body)
            .map_err(|error| invalid(format!("the body is not JSON: {error}")))?;
        let model = text(&body, "/model").to_owned();
        if model.is_empty() {
            return Err(invalid("`model` is missing".to_owned()));
        }
        let complete = |prompt| Work::Complete(Box::new(prompt));
        let work = match protocol {
            Protocol::Chat => chat::prompt(&body).map(complete),
            Protocol::Responses => responses::prompt(&body).map(complete),
            Protocol::Anthropic => anthropic::prompt(&body).map(complete),
            Protocol::Embeddings => embeddings::work(&body),
        };
        let writer = ResponseWriter {
            protocol,
            head: ResponseHead {
                id,
                created_s: now_s,
                model: shown(&model),
            },
            is_streamed: is_true(&body, "/stream") && protocol != Protocol::Embeddings,
            has_usage: is_true(&body, "/stream_options/include_usage"),
            may_refer_to_items: body.get("store") != Some(&Value::Bool(false)),
            is_base64: text(&body, "/encoding_format") == "base64",
            events: 0,
        };
        Ok(Self {
            model,
            work: work.map_err(invalid)?,
            writer,
        })
    }
}

/// Writes the body of a response in the protocol of its request.
#[derive(Debug)]
pub struct ResponseWriter {
    protocol: Protocol,
    head: ResponseHead,
    is_streamed: bool,
    /// Whether a stream of chat completions ends with the usage.
    has_usage: bool,
    /// Whether the client of Responses may later send the id of an item instead of the item.
    may_refer_to_items: bool,
    /// Whether vectors are sent in base 64.
    is_base64: bool,
    /// The events of the stream so far.
    events: u64,
}

impl ResponseWriter {
    #[must_use]
    pub const fn is_streamed(&self) -> bool {
        self.is_streamed
    }

    #[must_use]
    pub fn headers(&self) -> Vec<(String, String)> {
        let media_type = if self.is_streamed {
            "text/event-stream"
        } else {
            "application/json"
        };
        vec![("content-type".to_owned(), media_type.to_owned())]
    }

    /// The events for the next text of a stream.
    pub fn text(&mut self, text: &str) -> String {
        match self.protocol {
            Protocol::Responses => responses::text_events(self, text),
            Protocol::Anthropic => anthropic::text_events(self, text),
            Protocol::Chat | Protocol::Embeddings => chat::text_events(self, text),
        }
    }

    /// The rest of a stream, or else the whole body.
    pub fn finish(&mut self, completion: &Completion) -> String {
        match self.protocol {
            Protocol::Responses => responses::finish(self, completion),
            Protocol::Anthropic => anthropic::finish(self, completion),
            Protocol::Chat | Protocol::Embeddings => chat::finish(self, completion),
        }
    }

    #[must_use]
    pub fn embeddings(&self, embeddings: &Embeddings) -> String {
        embeddings::response(self, embeddings)
    }

    /// Whether the stream has had no event. It has one after this call.
    const fn begin(&mut self) -> bool {
        self.events += 1;
        self.events == 1
    }
}

/// The status, headers and body with which libraries raise their usual exceptions. Its `code` is the kind of the failure.
#[must_use]
pub fn error_response(failure: &CallFailure) -> (u16, Vec<(String, String)>, String) {
    let status = match failure.kind {
        FailureKind::Invalid => 400,
        FailureKind::Denied => 403,
        FailureKind::NotFound => 404,
        FailureKind::TooLarge => 413,
        FailureKind::Quota | FailureKind::Busy => 429,
        FailureKind::Unreachable | FailureKind::Failed => 502,
        FailureKind::NoReply => 504,
    };
    // The node has made the retries that the agent's limits allow. Those of a library would multiply them.
    let headers = [
        ("content-type", "application/json"),
        ("x-should-retry", "false"),
    ];
    // Anthropic's errors have the fields of OpenAI's, and this one.
    let body = with(
        json!({ "type": "error" }),
        crate::chat::error(status, failure.kind.as_str(), &failure.reason),
    );
    (
        status,
        headers
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        body.to_string(),
    )
}
