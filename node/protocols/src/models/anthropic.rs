//! Anthropic's messages.

use caxton_egress::models::{Completion, Prompt, Role, ToolCall, Turn};
use serde_json::{Value, json};

use super::{
    ResponseWriter,
    fields::{self, Pointers, list},
};
use crate::json::{field, is_true, named_event, text, with};

const FIELDS: &str = "model system messages tools tool_choice output_config max_tokens temperature top_p stop_sequences stream";
const POINTERS: Pointers = Pointers {
    tokens_max: "/max_tokens",
    stop: "/stop_sequences",
    format: "/output_config/format",
    format_details: "",
    chosen_name: "/name",
};

pub(super) fn prompt(body: &Value) -> Result<Prompt, String> {
    fields::refuse_others(body, FIELDS)?;
    let system = field(body, "/system").map(|system| fields::turn(Role::System, Some(system)));
    let mut turns = Vec::from_iter(system.transpose()?);
    for message in list(body, "/messages")? {
        add_turns(&mut turns, message)?;
    }
    let tools = list(body, "/tools")?.iter();
    let tools = tools.map(|tool| fields::tool(text(tool, "/type"), Some(tool), "/input_schema"));
    fields::prompt(body, turns, tools.collect::<Result<_, _>>()?, &POINTERS)
}

/// A message of the user has the results of tools, which are turns of their own.
fn add_turns(turns: &mut Vec<Turn>, message: &Value) -> Result<(), String> {
    let (role, content) = (fields::role(message)?, field(message, "/content"));
    let Some(Value::Array(blocks)) = content else {
        turns.push(fields::turn(role, content)?);
        return Ok(());
    };
    let mut own = Turn::new(role, String::new());
    for block in blocks {
        match text(block, "/type") {
            "tool_use" => own.tool_calls.push(ToolCall {
                arguments: field(block, "/input")
                    .map(Value::to_string)
                    .unwrap_or_default(),
                ..fields::tool_call(text(block, "/id"), block)
            }),
            "tool_result" => turns.push(Turn {
                tool_call_id: Some(text(block, "/tool_use_id").to_owned()),
                is_error: is_true(block, "/is_error"),
                ..fields::turn(Role::Tool, field(block, "/content"))?
            }),
            _ => fields::add_part(&mut own, block)?,
        }
    }
    let is_empty = own.text.is_empty() && own.images.is_empty() && own.tool_calls.is_empty();
    turns.extend((!is_empty).then_some(own));
    Ok(())
}

fn message(writer: &ResponseWriter) -> Value {
    json!({
        "id": format!("msg_{}", writer.head.id), "type": "message", "role": "assistant", "model": writer.head.model,
        "content": [], "stop_reason": null, "stop_sequence": null, "usage": { "input_tokens": 0, "output_tokens": 0 },
    })
}

fn start(writer: &ResponseWriter) -> String {
    named_event("message_start", json!({ "message": message(writer) }))
}

fn block_start(index: usize, block: &Value) -> String {
    named_event(
        "content_block_start",
        json!({ "index": index, "content_block": block }),
    )
}

fn block_delta(index: usize, delta: &Value) -> String {
    named_event(
        "content_block_delta",
        json!({ "index": index, "delta": delta }),
    )
}

fn block_stop(index: usize) -> String {
    named_event("content_block_stop", json!({ "index": index }))
}

pub(super) fn text_events(writer: &mut ResponseWriter, text: &str) -> String {
    let first = writer
        .begin()
        .then(|| start(writer) + &block_start(0, &json!({ "type": "text", "text": "" })));
    first.unwrap_or_default() + &block_delta(0, &json!({ "type": "text_delta", "text": text }))
}

pub(super) fn finish(writer: &mut ResponseWriter, completion: &Completion) -> String {
    let reason = match &*completion.stop_reason {
        "length" => "max_tokens",
        "content_filter" | "refusal" => "refusal",
        _ if completion.tool_calls.is_empty() => "end_turn",
        _ => "tool_use",
    };
    let (input, output) = completion.tokens();
    let usage = json!({ "input_tokens": input, "output_tokens": output });
    let block = |call: &ToolCall, input: Value| json!({ "type": "tool_use", "id": call.id, "name": call.name, "input": input });
    if !writer.is_streamed {
        let text = (!completion.text.is_empty())
            .then(|| json!({ "type": "text", "text": completion.text }));
        let content: Value = text
            .into_iter()
            .chain(
                completion
                    .tool_calls
                    .iter()
                    .map(|call| block(call, call.object())),
            )
            .collect();
        return with(
            message(writer),
            json!({ "content": content, "stop_reason": reason, "usage": usage }),
        )
        .to_string();
    }
    let has_text = !writer.begin();
    let mut rest = if has_text {
        block_stop(0)
    } else {
        start(writer)
    };
    for (index, call) in (usize::from(has_text)..).zip(&completion.tool_calls) {
        let arguments =
            json!({ "type": "input_json_delta", "partial_json": call.object().to_string() });
        rest.extend([
            block_start(index, &block(call, json!({}))),
            block_delta(index, &arguments),
            block_stop(index),
        ]);
    }
    rest += &named_event(
        "message_delta",
        json!({ "delta": { "stop_reason": reason, "stop_sequence": null }, "usage": usage }),
    );
    rest + &named_event("message_stop", Value::Null)
}
