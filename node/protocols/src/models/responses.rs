//! OpenAI's Responses.
//!
//! Unless a request has `store: false`, its client may expect the provider to store the output, and later refer to a message by its id.
//! The node stores nothing, so the id of such a message contains its text. A streamed message gets its id before its text. It is
//! followed by an empty item of reasoning with such an id, which clients return with it.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use caxton_egress::models::{Completion, Prompt, Role, ToolCall, Turn};
use serde_json::{Value, json};

use super::{
    ResponseWriter,
    fields::{self, Pointers, list, unsupported},
};
use crate::json::{field, named_event, text, with};

const FIELDS: &str = "model instructions input tools tool_choice parallel_tool_calls text max_output_tokens temperature top_p stream stream_options";
const POINTERS: Pointers = Pointers {
    tokens_max: "/max_output_tokens",
    stop: "/stop",
    format: "/text/format",
    format_details: "",
    chosen_name: "/name",
};
/// Precedes the text in the id of a message.
const TEXT_MARK: &str = ".text.";
/// Precedes the id with the text of a streamed message.
const REASONING: &str = "rs_";

pub(super) fn prompt(body: &Value) -> Result<Prompt, String> {
    fields::refuse_others(body, FIELDS)?;
    let instructions =
        field(body, "/instructions").map(|text| fields::turn(Role::System, Some(text)));
    let mut turns = Vec::from_iter(instructions.transpose()?);
    match field(body, "/input") {
        Some(Value::Array(items)) => {
            for (index, item) in items.iter().enumerate() {
                add_item(&mut turns, item, items.get(index + 1))?;
            }
        }
        input => turns.push(fields::turn(
            Role::User,
            Some(input.ok_or("`input` is missing")?),
        )?),
    }
    let tools = list(body, "/tools")?.iter();
    let tools = tools.map(|tool| fields::tool(text(tool, "/type"), Some(tool), "/parameters"));
    fields::prompt(body, turns, tools.collect::<Result<_, _>>()?, &POINTERS)
}

fn add_item(turns: &mut Vec<Turn>, item: &Value, next: Option<&Value>) -> Result<(), String> {
    let id = text(item, "/id");
    let turn = match text(item, "/type") {
        "" | "message" => fields::turn(fields::role(item)?, field(item, "/content"))?,
        "reasoning" => return Ok(()),
        "item_reference" if id.starts_with(REASONING) => return Ok(()),
        "item_reference" => {
            let unknown = "the node stores no items: send the item itself, or set `store` to false. With the AI SDK, build the program with the `sdk` folder of a new project. Otherwise `openai(MODEL)` needs @ai-sdk/openai 3.0.73, and a history with its reasoning";
            let following = next.and_then(|next| text(next, "/id").strip_prefix(REASONING));
            let whole = following.filter(|following| following.starts_with(id));
            Turn::new(
                Role::Assistant,
                text_in(whole.unwrap_or(id)).ok_or(unknown)?,
            )
        }
        "function_call" => Turn {
            tool_calls: vec![fields::tool_call(text(item, "/call_id"), item)],
            ..Turn::new(Role::Assistant, String::new())
        },
        "function_call_output" => Turn {
            tool_call_id: Some(text(item, "/call_id").to_owned()),
            ..fields::turn(Role::Tool, field(item, "/output"))?
        },
        other => return Err(unsupported("items of the type", other)),
    };
    match turns.last_mut() {
        // The calls of one completion are one turn with its text.
        Some(last) if last.role == Role::Assistant && !turn.tool_calls.is_empty() => {
            last.tool_calls.extend(turn.tool_calls)
        }
        _ => turns.push(turn),
    }
    Ok(())
}

fn text_in(id: &str) -> Option<String> {
    String::from_utf8(
        BASE64_URL_SAFE_NO_PAD
            .decode(id.split_once(TEXT_MARK)?.1)
            .ok()?,
    )
    .ok()
}

fn response(writer: &ResponseWriter) -> Value {
    json!({
        "id": format!("resp_{}", writer.head.id), "object": "response", "created_at": writer.head.created_s, "model": writer.head.model,
        "status": "in_progress", "output": [], "error": null, "incomplete_details": null,
        "parallel_tool_calls": true, "tool_choice": "auto", "tools": [], "store": false,
    })
}

fn message_id(writer: &ResponseWriter) -> String {
    format!("msg_{}", writer.head.id)
}

fn text_part(text: &str) -> Value {
    json!({ "type": "output_text", "text": text, "annotations": [] })
}

fn call_item(writer: &ResponseWriter, index: usize, call: &ToolCall) -> Value {
    let id = format!("fc_{}-{index}", writer.head.id);
    json!({ "type": "function_call", "id": id, "status": "completed", "call_id": call.id, "name": call.name, "arguments": call.arguments })
}

fn event(writer: &mut ResponseWriter, kind: &str, fields: Value) -> String {
    let number = json!({ "sequence_number": writer.events });
    writer.events += 1;
    named_event(&format!("response.{kind}"), with(number, fields))
}

/// An event about the only part of the message.
fn part_event(writer: &mut ResponseWriter, kind: &str, fields: Value) -> String {
    let place = json!({ "item_id": message_id(writer), "output_index": 0, "content_index": 0 });
    event(writer, kind, with(place, fields))
}

fn created(writer: &mut ResponseWriter) -> String {
    let fields = json!({ "response": response(writer) });
    event(writer, "created", fields)
}

pub(super) fn text_events(writer: &mut ResponseWriter, text: &str) -> String {
    let mut events = String::new();
    if writer.events == 0 {
        let item = json!({ "type": "message", "id": message_id(writer), "status": "in_progress", "role": "assistant", "content": [] });
        events += &created(writer);
        events += &event(
            writer,
            "output_item.added",
            json!({ "output_index": 0, "item": item }),
        );
        events += &part_event(
            writer,
            "content_part.added",
            json!({ "part": text_part("") }),
        );
    }
    events
        + &part_event(
            writer,
            "output_text.delta",
            json!({ "delta": text, "logprobs": [] }),
        )
}

pub(super) fn finish(writer: &mut ResponseWriter, completion: &Completion) -> String {
    let cut = match &*completion.stop_reason {
        "length" => Some(json!({ "reason": "max_output_tokens" })),
        "content_filter" | "refusal" => Some(json!({ "reason": "content_filter" })),
        _ => None,
    };
    let status = if cut.is_some() {
        "incomplete"
    } else {
        "completed"
    };
    let mut output = Vec::new();
    if !completion.text.is_empty() {
        let whole = [
            &message_id(writer),
            TEXT_MARK,
            &BASE64_URL_SAFE_NO_PAD.encode(&completion.text),
        ]
        .concat();
        let message = |id: &str| json!({ "type": "message", "id": id, "status": status, "role": "assistant", "content": [text_part(&completion.text)] });
        output = if !writer.may_refer_to_items {
            vec![message(&message_id(writer))]
        } else if writer.is_streamed {
            let reasoning =
                json!({ "type": "reasoning", "id": ([REASONING, &whole].concat()), "summary": [] });
            vec![message(&message_id(writer)), reasoning]
        } else {
            vec![message(&whole)]
        };
    }
    let calls = completion
        .tool_calls
        .iter()
        .enumerate()
        .map(|(index, call)| call_item(writer, index, call));
    output.extend(calls);
    let (input, written) = completion.tokens();
    let usage = json!({
        "input_tokens": input, "output_tokens": written, "total_tokens": input.saturating_add(written),
        "input_tokens_details": { "cached_tokens": 0 }, "output_tokens_details": { "reasoning_tokens": 0 },
    });
    let whole = with(
        response(writer),
        json!({ "status": status, "incomplete_details": cut, "output": output, "usage": usage }),
    );
    if !writer.is_streamed {
        return whole.to_string();
    }
    let mut rest = if writer.events == 0 {
        created(writer)
    } else {
        String::new()
    };
    for (index, item) in output.iter().enumerate() {
        if let Some(arguments) = item.get("arguments") {
            let (place, empty) = (
                json!({ "item_id": item.get("id"), "output_index": index }),
                json!({ "status": "in_progress", "arguments": "" }),
            );
            rest += &event(
                writer,
                "output_item.added",
                json!({ "output_index": index, "item": with(item.clone(), empty) }),
            );
            rest += &event(
                writer,
                "function_call_arguments.delta",
                with(place.clone(), json!({ "delta": arguments })),
            );
            rest += &event(
                writer,
                "function_call_arguments.done",
                with(
                    place,
                    json!({ "name": item.get("name"), "arguments": arguments }),
                ),
            );
        } else if text(item, "/type") == "reasoning" {
            rest += &event(
                writer,
                "output_item.added",
                json!({ "output_index": index, "item": item }),
            );
        } else {
            rest += &part_event(
                writer,
                "output_text.done",
                json!({ "text": completion.text, "logprobs": [] }),
            );
            rest += &part_event(
                writer,
                "content_part.done",
                json!({ "part": text_part(&completion.text) }),
            );
        }
        rest += &event(
            writer,
            "output_item.done",
            json!({ "output_index": index, "item": item }),
        );
    }
    rest + &event(writer, status, json!({ "response": whole }))
}
