//! OpenAI's chat completions, which many other servers also offer.

use serde_json::{Value, json};

use super::{
    draft::{Draft, arguments, items, number, text},
    generation::Model,
    prompt::{Prompt, ToolCall, Turn},
};

pub(super) fn request(model: &Model, prompt: &Prompt, is_streamed: bool) -> Value {
    // OpenAI's newer models refuse the old name, and some other servers ignore the new one.
    let host = model.base.url.host_str().unwrap_or_default();
    let is_original = host.ends_with(".openai.com") || host.ends_with(".azure.com");
    let maximum = if is_original {
        "max_completion_tokens"
    } else {
        "max_tokens"
    };
    json!({
        "model": model.name,
        "messages": prompt.turns.iter().map(message).collect::<Value>(),
        "tools": (!prompt.tools.is_empty()).then(|| prompt.functions()),
        maximum: prompt.tokens_max,
        "temperature": prompt.temperature,
        "stream": is_streamed,
        "stream_options": is_streamed.then(|| json!({ "include_usage": true })),
    })
}

/// Servers refuse a turn with the malformed arguments that their own model has written.
fn valid_arguments(call: &ToolCall) -> &str {
    let is_object =
        serde_json::from_str::<Value>(&call.arguments).is_ok_and(|value| value.is_object());
    if is_object { &call.arguments } else { "{}" }
}

fn message(turn: &Turn) -> Value {
    let call = |call: &ToolCall| json!({ "id": call.id, "type": "function", "function": { "name": call.name, "arguments": valid_arguments(call) } });
    let role = turn.role.as_str();
    match &turn.tool_call_id {
        Some(id) => json!({ "role": role, "content": turn.text, "tool_call_id": id }),
        None if turn.tool_calls.is_empty() => json!({ "role": role, "content": turn.text }),
        None => {
            json!({ "role": role, "content": turn.text, "tool_calls": turn.tool_calls.iter().map(call).collect::<Value>() })
        }
    }
}

/// Reads a whole response, or one chunk of a stream.
pub(super) fn read(document: &Value, draft: &mut Draft) {
    draft.set_tokens(
        number(document, "/usage/prompt_tokens"),
        number(document, "/usage/completion_tokens"),
    );
    let whole = document.pointer("/choices/0/message");
    if let Some(message) = whole.or(document.pointer("/choices/0/delta")) {
        draft.text += text(message, "/content");
        // Some servers send a list of blocks, also of their reasoning.
        for block in items(message, "/content")
            .iter()
            .filter(|block| text(block, "/type") == "text")
        {
            draft.text += text(block, "/text");
        }
        draft.text += text(message, "/refusal");
        for call in items(message, "/tool_calls") {
            let (id, name) = (text(call, "/id"), text(call, "/function/name"));
            // Some servers give each whole call the index 0.
            let is_other = |index: &u64| {
                draft
                    .calls
                    .get(index)
                    .is_some_and(|known| !id.is_empty() && !known.id.is_empty() && known.id != id)
            };
            let index = number(call, "/index").filter(|index| whole.is_none() && !is_other(index));
            draft.add_call(index, id, name, &arguments(call, "/function/arguments"));
        }
    }
    draft.set_stop_reason(text(document, "/choices/0/finish_reason"));
    draft.is_complete |= whole.is_some() || draft.stop_reason.is_some();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_arguments_return_to_the_model_as_an_empty_object() {
        for (arguments, sent) in [
            (r#"{"b": 1, "a": 2}"#, r#"{"b": 1, "a": 2}"#),
            (r#"{"query"#, "{}"),
            ("", "{}"),
        ] {
            let call = ToolCall {
                arguments: arguments.to_owned(),
                ..ToolCall::default()
            };
            assert_eq!(valid_arguments(&call), sent);
        }
    }
}
