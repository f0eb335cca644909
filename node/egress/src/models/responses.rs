//! OpenAI's Responses. Nothing is stored at the provider: each request has the whole conversation.

use serde::Deserialize as _;
use serde_json::{Value, json};

use super::{
    draft::{Draft, MESSAGE_SEPARATOR, arguments, items, number, text},
    opaque::{Phase, is_opaque_block, plain_id},
    prompt::{Format, Turn},
    request::Outgoing,
};

pub(super) fn request(outgoing: &Outgoing<'_>) -> Value {
    let Outgoing {
        model,
        prompt,
        dialect,
        ..
    } = outgoing;
    let tools = prompt.tools.iter().map(|tool| {
        // The default is strict, which makes every parameter required.
        json!({ "type": "function", "name": tool.name, "description": tool.description, "parameters": tool.input_schema, "strict": false })
    });
    json!({
        "model": model.name,
        "input": prompt.turns.iter().flat_map(|turn| input(turn, outgoing)).collect::<Value>(),
        "tools": (!prompt.tools.is_empty()).then(|| tools.collect::<Value>()),
        "max_output_tokens": prompt.tokens_max,
        "temperature": prompt.temperature,
        "top_p": prompt.options.top_p,
        "tool_choice": prompt.tool_choice(|name| json!({ "type": "function", "name": name })),
        "parallel_tool_calls": prompt.parallel_calls(),
        "text": match &prompt.options.format {
            Format::Text => Value::Null,
            Format::Json => json!({ "format": { "type": "json_object" } }),
            Format::Schema { name, schema, is_strict } => {
                json!({ "format": { "type": "json_schema", "name": name, "schema": schema, "strict": is_strict } })
            }
        },
        "stream": outgoing.is_streamed,
        "store": false,
        "include": (!dialect.lacks_encrypted_reasoning).then_some(["reasoning.encrypted_content"]),
    })
}

fn input(turn: &Turn, outgoing: &Outgoing<'_>) -> Vec<Value> {
    if let Some(id) = &turn.tool_call_id {
        return vec![
            json!({ "type": "function_call_output", "call_id": plain_id(id), "output": turn.marked_result() }),
        ];
    }
    let role = turn.role.as_str();
    if !turn.images.is_empty() {
        let images = turn.images.iter().map(|image| json!({ "type": "input_image", "image_url": image.data_url(), "detail": "auto" }));
        let text =
            (!turn.text.is_empty()).then(|| json!({ "type": "input_text", "text": turn.text }));
        return vec![json!({ "role": role, "content": images.chain(text).collect::<Value>() })];
    }
    if turn.tool_calls.is_empty() {
        return vec![json!({ "role": role, "content": turn.text })];
    }
    let message = |text: &str, phase: Option<Phase>| {
        let text = text.strip_prefix(MESSAGE_SEPARATOR).unwrap_or(text);
        match phase {
            Some(phase) => json!({ "role": role, "content": text, "phase": phase }),
            None => json!({ "role": role, "content": text }),
        }
    };
    outgoing.blocks(turn, message, |call| {
        json!({ "type": "function_call", "call_id": plain_id(&call.id), "name": call.name, "arguments": call.valid_arguments() })
    })
}

/// Reads a whole response, or one event of a stream.
pub(super) fn read(document: &Value, draft: &mut Draft) {
    match text(document, "/type") {
        "response.output_text.delta" | "response.refusal.delta" => {
            draft.add_text(text(document, "/delta"));
        }
        "response.output_item.added" if text(document, "/item/type") == "message" => {
            draft.begin_message(document.get("item").and_then(phase));
        }
        "response.output_item.done" => document
            .get("item")
            .into_iter()
            .for_each(|item| read_item(item, draft)),
        "response.completed" | "response.incomplete" | "response.failed" => {
            let response = document.get("response").unwrap_or(document);
            // Some servers name the calls only here.
            if draft.calls.is_empty() && !items(response, "/output").is_empty() {
                draft.opaque.before.clear();
                items(response, "/output")
                    .iter()
                    .for_each(|item| read_item(item, draft));
            }
            read_end(
                response,
                text(document, "/type").trim_start_matches("response."),
                draft,
            );
        }
        "" if document.get("output").is_some() => {
            for item in items(document, "/output") {
                if text(item, "/type") == "message" {
                    draft.begin_message(phase(item));
                    for part in items(item, "/content") {
                        draft.add_text(text(part, "/text"));
                        draft.add_text(text(part, "/refusal"));
                    }
                }
                read_item(item, draft);
            }
            read_end(document, text(document, "/status"), draft);
        }
        _ => {}
    }
}

fn phase(message: &Value) -> Option<Phase> {
    Phase::deserialize(message.get("phase")?).ok()
}

fn read_item(item: &Value, draft: &mut Draft) {
    // Without content the server would look for the item among those that it has stored.
    let has_content =
        !text(item, "/encrypted_content").is_empty() || !items(item, "/content").is_empty();
    if is_opaque_block(item) && has_content {
        let mut item = item.clone();
        item.as_object_mut()
            .into_iter()
            .for_each(|members| members.retain(|name, value| name != "status" && !value.is_null()));
        draft.opaque.before.push(item);
    } else if text(item, "/type") == "function_call" {
        draft.add_call(
            None,
            text(item, "/call_id"),
            text(item, "/name"),
            &arguments(item, "/arguments"),
        );
    }
}

fn read_end(response: &Value, status: &str, draft: &mut Draft) {
    let tokens = |name: &str| number(response, &format!("/usage/{name}_tokens"));
    draft.set_tokens_with_total(tokens("input"), tokens("output"), tokens("total"));
    draft.set_stop_reason(
        match (status, text(response, "/incomplete_details/reason")) {
            ("completed" | "", _) => "stop",
            ("incomplete", reason @ ("max_output_tokens" | "max_tokens" | "content_filter")) => {
                reason
            }
            _ => "incomplete",
        },
    );
    draft.is_complete = true;
}
