//! Anthropic's messages.

use serde_json::{Value, json};

use super::{
    draft::{Draft, arguments, items, number, text},
    generation::Model,
    prompt::{Prompt, Role, Turn},
};

/// The value of the header `anthropic-version`.
pub(super) const VERSION: &str = "2023-06-01";

pub(super) fn request(model: &Model, prompt: &Prompt, is_streamed: bool) -> Value {
    let mut system = Vec::new();
    let mut messages: Vec<(&str, Vec<Value>)> = Vec::new();
    for turn in &prompt.turns {
        let role = if turn.role == Role::Assistant {
            "assistant"
        } else {
            "user"
        };
        match messages.last_mut() {
            _ if turn.role == Role::System => system.push(turn.text.as_str()),
            // The results of all calls of one turn must be in one message.
            Some((last, content)) if *last == role => content.extend(blocks(turn)),
            _ => messages.push((role, blocks(turn))),
        }
    }
    let messages = messages
        .into_iter()
        .map(|(role, content)| json!({ "role": role, "content": content }));
    let tools = prompt.tools.iter();
    let tools = tools.map(|tool| json!({ "name": tool.name, "description": tool.description, "input_schema": tool.input_schema }));
    json!({
        "model": model.name,
        "system": (!system.is_empty()).then(|| system.join("\n\n")),
        "messages": messages.collect::<Value>(),
        "tools": (!prompt.tools.is_empty()).then(|| tools.collect::<Value>()),
        "max_tokens": prompt.tokens_max,
        "temperature": prompt.temperature,
        "stream": is_streamed,
    })
}

fn blocks(turn: &Turn) -> Vec<Value> {
    if turn.role == Role::Tool {
        return vec![
            json!({ "type": "tool_result", "tool_use_id": turn.tool_call_id, "content": turn.text }),
        ];
    }
    let text = (!turn.text.is_empty()).then(|| json!({ "type": "text", "text": turn.text }));
    let calls = turn.tool_calls.iter();
    let calls = calls.map(|call| json!({ "type": "tool_use", "id": call.id, "name": call.name, "input": call.object() }));
    text.into_iter().chain(calls).collect()
}

/// Reads a whole response, or one event of a stream.
pub(super) fn read(document: &Value, draft: &mut Draft) {
    let index = number(document, "/index");
    match text(document, "/type") {
        "message" => {
            for block in items(document, "/content") {
                draft.text += text(block, "/text");
                if text(block, "/type") == "tool_use" {
                    draft.add_call(
                        None,
                        text(block, "/id"),
                        text(block, "/name"),
                        &arguments(block, "/input"),
                    );
                }
            }
            draft.set_stop_reason(text(document, "/stop_reason"));
            draft.is_complete = true;
        }
        "content_block_start" if text(document, "/content_block/type") == "tool_use" => {
            draft.add_call(
                index,
                text(document, "/content_block/id"),
                text(document, "/content_block/name"),
                "",
            );
        }
        "content_block_delta" => {
            draft.text += text(document, "/delta/text");
            if let Some(call) = index.and_then(|index| draft.calls.get_mut(&index)) {
                call.arguments += text(document, "/delta/partial_json");
            }
        }
        "message_delta" => draft.set_stop_reason(text(document, "/delta/stop_reason")),
        "message_stop" => draft.is_complete = true,
        _ => {}
    }
    if let Some(usage) = document.get("usage").or(document.pointer("/message/usage")) {
        let inputs = [
            "/input_tokens",
            "/cache_creation_input_tokens",
            "/cache_read_input_tokens",
        ];
        let input = inputs
            .into_iter()
            .filter_map(|name| number(usage, name))
            .reduce(u64::saturating_add);
        draft.set_tokens(input, number(usage, "/output_tokens"));
    }
}
