//! The responses of OpenAI's chat completions.

use serde_json::{Value, json};

use crate::json::{event, with};

/// The last event of a stream.
pub(crate) const DONE: &str = "data: [DONE]\n\n";

/// What every chunk of a response repeats.
#[derive(Clone, Debug)]
pub(crate) struct ResponseHead {
    pub(crate) id: String,
    pub(crate) created_s: u64,
    pub(crate) model: String,
}

impl ResponseHead {
    fn document(&self, kind: &str, choices: &[Value]) -> Value {
        json!({ "id": format!("chatcmpl-{}", self.id), "object": kind, "created": self.created_s, "model": self.model, "choices": choices })
    }

    pub(crate) fn completion(&self, message: Value, finish_reason: &str) -> Value {
        let message = with(json!({ "role": "assistant" }), message);
        self.document(
            "chat.completion",
            &[json!({ "index": 0, "message": message, "finish_reason": finish_reason })],
        )
    }

    pub(crate) fn first_chunk(&self) -> String {
        self.chunk(&json!({ "role": "assistant", "content": "" }), None)
    }

    pub(crate) fn text_chunk(&self, text: &str) -> String {
        self.chunk(&json!({ "content": text }), None)
    }

    /// The chunk without choices that follows the last one.
    pub(crate) fn usage_chunk(&self, usage: &Value) -> String {
        event(&with(
            self.document("chat.completion.chunk", &[]),
            json!({ "usage": usage }),
        ))
    }

    pub(crate) fn chunk(&self, delta: &Value, finish_reason: Option<&str>) -> String {
        let choice = json!({ "index": 0, "delta": delta, "finish_reason": finish_reason });
        event(&self.document("chat.completion.chunk", &[choice]))
    }
}

/// The body of an error response, or the data of the event that ends a stream.
#[must_use]
pub fn error(status: u16, code: &str, message: &str) -> Value {
    let kind = match status {
        401 => "authentication_error",
        403 => "permission_error",
        404 => "not_found_error",
        429 => "rate_limit_error",
        500.. => "api_error",
        _ => "invalid_request_error",
    };
    json!({ "error": { "message": message, "type": kind, "param": null, "code": code } })
}
