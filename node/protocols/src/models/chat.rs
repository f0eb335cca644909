//! OpenAI's chat completions.

use caxton_egress::models::{Completion, Prompt, Turn};
use serde_json::{Value, json};

use super::{
    ResponseWriter,
    fields::{self, Pointers, list},
};
use crate::{
    chat::DONE,
    json::{field, text, with},
};

const FIELDS: &str = "model messages tools tool_choice parallel_tool_calls response_format max_tokens max_completion_tokens temperature top_p stop stream stream_options";
const POINTERS: Pointers = Pointers {
    tokens_max: "/max_completion_tokens",
    stop: "/stop",
    format: "/response_format",
    format_details: "/json_schema",
    chosen_name: "/function/name",
};

pub(super) fn prompt(body: &Value) -> Result<Prompt, String> {
    fields::refuse_others(body, FIELDS)?;
    let turns = list(body, "/messages")?.iter().map(turn);
    let tools = list(body, "/tools")?.iter();
    let tools = tools
        .map(|tool| fields::tool(text(tool, "/type"), field(tool, "/function"), "/parameters"));
    fields::prompt(
        body,
        turns.collect::<Result<_, _>>()?,
        tools.collect::<Result<_, _>>()?,
        &POINTERS,
    )
}

fn turn(message: &Value) -> Result<Turn, String> {
    let calls = list(message, "/tool_calls")?.iter();
    Ok(Turn {
        tool_calls: calls
            .map(|call| fields::tool_call(text(call, "/id"), call.get("function").unwrap_or(call)))
            .collect(),
        tool_call_id: field(message, "/tool_call_id")
            .and_then(Value::as_str)
            .map(str::to_owned),
        ..fields::turn(fields::role(message)?, field(message, "/content"))?
    })
}

fn first_chunk(writer: &mut ResponseWriter) -> String {
    if writer.begin() {
        writer.head.first_chunk()
    } else {
        String::new()
    }
}

pub(super) fn text_events(writer: &mut ResponseWriter, text: &str) -> String {
    first_chunk(writer) + &writer.head.text_chunk(text)
}

pub(super) fn finish(writer: &mut ResponseWriter, completion: &Completion) -> String {
    let reason = match &*completion.stop_reason {
        "length" => "length",
        "content_filter" | "refusal" => "content_filter",
        _ if completion.tool_calls.is_empty() => "stop",
        _ => "tool_calls",
    };
    let calls: Vec<_> = completion.tool_calls.iter().enumerate().map(|(index, call)| {
        json!({ "index": index, "id": call.id, "type": "function", "function": { "name": call.name, "arguments": call.arguments } })
    }).collect();
    let calls = (!calls.is_empty()).then(|| json!({ "tool_calls": calls }));
    let (input, output) = completion.tokens();
    let usage = json!({ "prompt_tokens": input, "completion_tokens": output, "total_tokens": input.saturating_add(output) });
    if !writer.is_streamed {
        let content = Some(&completion.text).filter(|text| !text.is_empty() || calls.is_none());
        let message = with(json!({ "content": content }), calls.unwrap_or_default());
        return with(
            writer.head.completion(message, reason),
            json!({ "usage": usage }),
        )
        .to_string();
    }
    let mut rest = first_chunk(writer);
    rest.extend(calls.map(|calls| writer.head.chunk(&calls, None)));
    rest += &writer.head.chunk(&json!({}), Some(reason));
    rest.extend(writer.has_usage.then(|| writer.head.usage_chunk(&usage)));
    rest + DONE
}
