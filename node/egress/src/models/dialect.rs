//! The variants of OpenAI's protocol. A node learns what a model needs from its refusals, which cost nothing.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
};

use http::StatusCode;

/// Models that one tenant's client remembers.
const REMEMBERED_MAX: usize = 256;

/// How a prompt with tools is sent.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) enum ToolsVia {
    #[default]
    Chat,
    Responses,
    /// For a server without Responses.
    ChatWithoutReasoning,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) struct Dialect {
    /// `max_completion_tokens`, not `max_tokens`. Some servers ignore the former, so it is not the first choice.
    pub(super) has_completion_tokens: bool,
    pub(super) lacks_stream_options: bool,
    pub(super) lacks_encrypted_reasoning: bool,
    pub(super) tools: ToolsVia,
}

impl Dialect {
    /// What to try after a refusal. No step can be taken twice, so the attempts end.
    pub(super) fn after(self, status: StatusCode, body: &str, has_tools: bool) -> Option<Self> {
        let is_invalid =
            [StatusCode::BAD_REQUEST, StatusCode::UNPROCESSABLE_ENTITY].contains(&status);
        let is_missing = [
            StatusCode::NOT_FOUND,
            StatusCode::METHOD_NOT_ALLOWED,
            StatusCode::NOT_IMPLEMENTED,
        ]
        .contains(&status);
        let names = |words: &[&str]| is_invalid && words.iter().any(|word| body.contains(word));
        let is_unsupported =
            names(&["max_tokens"]) && names(&["max_completion_tokens", "unsupported_parameter"]);
        let mut next = self;
        match self.tools {
            _ if is_unsupported && !self.has_completion_tokens => next.has_completion_tokens = true,
            _ if names(&["stream_options"]) => next.lacks_stream_options = true,
            _ if names(&[
                "Encrypted content is not supported",
                "reasoning.encrypted_content",
            ]) =>
            {
                next.lacks_encrypted_reasoning = true
            }
            ToolsVia::Chat if has_tools && names(&["/responses", "reasoning_effort"]) => {
                next.tools = ToolsVia::Responses
            }
            ToolsVia::Responses if has_tools && is_missing => {
                next.tools = ToolsVia::ChatWithoutReasoning
            }
            _ => {}
        }
        (next != self).then_some(next)
    }

    /// Ends the idempotency key: a server may repeat its refusal for a key that it knows.
    pub(super) fn key_suffix(self) -> String {
        let flags = [
            self.has_completion_tokens,
            self.lacks_stream_options,
            self.lacks_encrypted_reasoning,
        ];
        match flags
            .into_iter()
            .fold(self.tools as u8, |all, flag| 2 * all + u8::from(flag))
        {
            0 => String::new(),
            number => format!("-{number}"),
        }
    }
}

/// What the last accepted request to each model has needed.
#[derive(Debug, Default)]
pub(crate) struct Dialects(Mutex<HashMap<String, Dialect>>);

impl Dialects {
    pub(super) fn of(&self, model: &str) -> Dialect {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.get(model).copied().unwrap_or_default()
    }

    pub(super) fn set(&self, model: String, dialect: Dialect) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if dialect == Dialect::default() {
            known.remove(&model);
            return;
        }
        if known.len() >= REMEMBERED_MAX {
            known.clear();
        }
        known.insert(model, dialect);
    }
}
