//! OpenAI's chat completions, which many other servers also offer.

use serde_json::{Value, json};

use super::{
    dialect::ToolsVia,
    draft::{Draft, arguments, items, number, text},
    opaque::{gather, plain_id},
    prompt::{Format, ToolCall, Turn},
    request::Outgoing,
};

pub(super) fn request(outgoing: &Outgoing<'_>) -> Value {
    let Outgoing {
        model,
        prompt,
        dialect,
        is_streamed,
        ..
    } = outgoing;
    let maximum = if dialect.has_completion_tokens {
        "max_completion_tokens"
    } else {
        "max_tokens"
    };
    let has_tools = !prompt.tools.is_empty();
    json!({
        "model": model.name,
        "messages": prompt.turns.iter().map(|turn| message(turn, outgoing)).collect::<Value>(),
        "tools": has_tools.then(|| prompt.functions()),
        "reasoning_effort": (has_tools && dialect.tools == ToolsVia::ChatWithoutReasoning).then_some("none"),
        maximum: prompt.tokens_max,
        "temperature": prompt.temperature,
        "top_p": prompt.options.top_p,
        "stop": Some(&prompt.options.stop).filter(|stop| !stop.is_empty()),
        "tool_choice": prompt.tool_choice(|name| json!({ "type": "function", "function": { "name": name } })),
        "parallel_tool_calls": prompt.parallel_calls(),
        "response_format": match &prompt.options.format {
            Format::Text => Value::Null,
            Format::Json => json!({ "type": "json_object" }),
            Format::Schema { name, schema, is_strict } => {
                json!({ "type": "json_schema", "json_schema": { "name": name, "schema": schema, "strict": is_strict } })
            }
        },
        "stream": is_streamed,
        "stream_options": (*is_streamed && !dialect.lacks_stream_options).then(|| json!({ "include_usage": true })),
    })
}

fn message(turn: &Turn, outgoing: &Outgoing<'_>) -> Value {
    let call = |call: &ToolCall| {
        let mut members = outgoing
            .opaque(call)
            .map(|parts| parts.call.clone())
            .unwrap_or_default();
        let function = json!({ "name": call.name, "arguments": call.valid_arguments() });
        let own = [
            ("id", plain_id(&call.id).into()),
            ("type", "function".into()),
            ("function", function),
        ];
        members.extend(own.map(|(name, value)| (name.to_owned(), value)));
        members
    };
    let role = turn.role.as_str();
    match &turn.tool_call_id {
        Some(id) => {
            json!({ "role": role, "content": turn.marked_result(), "tool_call_id": plain_id(id) })
        }
        None if !turn.images.is_empty() => {
            let images = turn.images.iter().map(
                |image| json!({ "type": "image_url", "image_url": { "url": image.data_url() } }),
            );
            let text =
                (!turn.text.is_empty()).then(|| json!({ "type": "text", "text": turn.text }));
            json!({ "role": role, "content": images.chain(text).collect::<Value>() })
        }
        None if turn.tool_calls.is_empty() => json!({ "role": role, "content": turn.text }),
        None => {
            let calls: Value = turn.tool_calls.iter().map(call).collect();
            outgoing.with_members(
                turn,
                json!({ "role": role, "content": turn.text, "tool_calls": calls }),
            )
        }
    }
}

/// Reads a whole response, or one chunk of a stream.
pub(super) fn read(document: &Value, draft: &mut Draft) {
    let tokens = |name: &str| number(document, &format!("/usage/{name}_tokens"));
    draft.set_tokens_with_total(tokens("prompt"), tokens("completion"), tokens("total"));
    let delta = document
        .pointer("/choices/0/delta")
        .filter(|delta| delta.is_object());
    let whole = document
        .pointer("/choices/0/message")
        .filter(|message| message.is_object() && delta.is_none());
    if let Some(message) = whole.or(delta) {
        gather(&mut draft.opaque.turn, message);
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
            let arguments = arguments(call, "/function/arguments");
            let at = match whole {
                Some(_) => draft.add_call(None, id, name, &arguments),
                None => draft.add_part(number(call, "/index"), id, name, &arguments),
            };
            if let Some(known) = draft.calls.get_mut(at) {
                gather(&mut known.opaque.call, call);
            }
        }
    }
    draft.set_stop_reason(text(document, "/choices/0/finish_reason"));
    draft.is_complete |= whole.is_some() || draft.stop.is_some();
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
            assert_eq!(call.valid_arguments(), sent);
        }
    }
}
