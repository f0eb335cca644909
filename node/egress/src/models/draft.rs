//! A completion while its parts arrive.

use std::collections::BTreeMap;

use serde_json::Value;

use super::prompt::ToolCall;

#[derive(Debug, Default)]
pub(super) struct Draft {
    /// Text that has not been passed on yet.
    pub(super) text: String,
    /// By the provider's index.
    pub(super) calls: BTreeMap<u64, ToolCall>,
    pub(super) stop_reason: Option<String>,
    pub(super) input_tokens: Option<u64>,
    pub(super) output_tokens: Option<u64>,
    /// Whether the provider has marked the end. Without that the completion was cut off.
    pub(super) is_complete: bool,
}

/// The text at a JSON pointer; empty if it is missing.
pub(super) fn text<'a>(document: &'a Value, pointer: &str) -> &'a str {
    document
        .pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

pub(super) fn number(document: &Value, pointer: &str) -> Option<u64> {
    document.pointer(pointer)?.as_u64()
}

pub(super) fn items<'a>(document: &'a Value, pointer: &str) -> &'a [Value] {
    document
        .pointer(pointer)
        .and_then(Value::as_array)
        .map_or(&[], Vec::as_slice)
}

/// Arguments that are JSON inside a string, or an object.
pub(super) fn arguments(document: &Value, pointer: &str) -> String {
    match document.pointer(pointer) {
        Some(Value::String(text)) => text.clone(),
        Some(Value::Null) | None => String::new(),
        Some(other) => other.to_string(),
    }
}

impl Draft {
    /// Adds a part of a tool call; without an index, another call.
    pub(super) fn add_call(&mut self, index: Option<u64>, id: &str, name: &str, arguments: &str) {
        let next = self
            .calls
            .keys()
            .next_back()
            .map_or(0, |last| last.saturating_add(1));
        let call = self.calls.entry(index.unwrap_or(next)).or_default();
        for (own, new) in [(&mut call.id, id), (&mut call.name, name)] {
            if own.is_empty() {
                new.clone_into(own);
            }
        }
        call.arguments += arguments;
    }

    pub(super) fn set_stop_reason(&mut self, word: &str) {
        let reason = match word {
            "" => return,
            "stop" | "end_turn" | "stop_sequence" => "end",
            "length" | "max_tokens" => "length",
            "tool_calls" | "tool_use" => "tool-calls",
            other => other,
        };
        self.stop_reason = Some(reason.chars().take(64).collect());
    }

    /// Later figures replace earlier ones.
    pub(super) fn set_tokens(&mut self, input: Option<u64>, output: Option<u64>) {
        self.input_tokens = input.or(self.input_tokens);
        self.output_tokens = output.or(self.output_tokens);
    }
}
