//! Anthropic's messages.

use serde_json::{Value, json};

use super::{
    draft::{Draft, arguments, items, number, text},
    opaque::{extend_block, is_opaque_block, plain_id},
    prompt::{Format, Prompt, Role, ToolChoice, Turn},
    request::Outgoing,
};

/// The value of the header `anthropic-version`.
pub(super) const VERSION: &str = "2023-06-01";

pub(super) fn request(outgoing: &Outgoing<'_>) -> Value {
    let Outgoing {
        model,
        prompt,
        is_streamed,
        ..
    } = outgoing;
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
            Some((last, content)) if *last == role => content.extend(blocks(turn, outgoing)),
            _ => messages.push((role, blocks(turn, outgoing))),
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
        "top_p": prompt.options.top_p,
        "stop_sequences": Some(&prompt.options.stop).filter(|stop| !stop.is_empty()),
        "tool_choice": tool_choice(prompt),
        "output_config": match &prompt.options.format {
            Format::Schema { schema, .. } => json!({ "format": { "type": "json_schema", "schema": schema } }),
            Format::Text | Format::Json => Value::Null,
        },
        "stream": is_streamed,
    })
}

fn tool_choice(prompt: &Prompt) -> Value {
    let is_single = prompt.options.has_single_call;
    match &prompt.options.tool_choice {
        _ if prompt.tools.is_empty() => Value::Null,
        ToolChoice::Auto if !is_single => Value::Null,
        ToolChoice::Auto => json!({ "type": "auto", "disable_parallel_tool_use": true }),
        ToolChoice::None => json!({ "type": "none" }),
        ToolChoice::Required => json!({ "type": "any", "disable_parallel_tool_use": is_single }),
        ToolChoice::Tool(name) => {
            json!({ "type": "tool", "name": name, "disable_parallel_tool_use": is_single })
        }
    }
}

fn blocks(turn: &Turn, outgoing: &Outgoing<'_>) -> Vec<Value> {
    if turn.role == Role::Tool {
        let id = turn.tool_call_id.as_deref().map(plain_id);
        return vec![if turn.is_error {
            json!({ "type": "tool_result", "tool_use_id": id, "content": turn.text, "is_error": true })
        } else {
            json!({ "type": "tool_result", "tool_use_id": id, "content": turn.text })
        }];
    }
    let text = |text: &str, _phase| json!({ "type": "text", "text": text });
    let images = turn.images.iter();
    let images = images.map(|image| json!({ "type": "image", "source": { "type": "base64", "media_type": image.media_type, "data": image.base64 } }));
    let rest = outgoing.blocks(turn, text, |call| json!({ "type": "tool_use", "id": plain_id(&call.id), "name": call.name, "input": call.object() }));
    images.chain(rest).collect()
}

/// Reads a whole response, or one event of a stream.
pub(super) fn read(document: &Value, draft: &mut Draft) {
    let index = number(document, "/index");
    match text(document, "/type") {
        "message" => {
            for block in items(document, "/content") {
                draft.add_text(text(block, "/text"));
                draft
                    .opaque
                    .before
                    .extend(is_opaque_block(block).then(|| block.clone()));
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
        "content_block_start" => {
            let block = document
                .get("content_block")
                .filter(|block| is_opaque_block(block));
            draft.opaque.before.extend(block.cloned());
        }
        "content_block_delta"
            if ["thinking_delta", "signature_delta"].contains(&text(document, "/delta/type")) =>
        {
            if let (Some(Value::Object(block)), Some(Value::Object(part))) =
                (draft.opaque.before.last_mut(), document.get("delta"))
            {
                extend_block(block, part);
            }
        }
        "content_block_delta" => {
            draft.add_text(text(document, "/delta/text"));
            if let Some(call) = draft.call_at(index) {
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
