//! Ollama's chat.

use serde_json::{Map, Value, json};

use super::{
    draft::{Draft, arguments, items, number, text},
    opaque::gather,
    prompt::{Format, ToolChoice, Turn},
    request::Outgoing,
};

pub(super) fn request(outgoing: &Outgoing<'_>) -> Value {
    let Outgoing {
        model,
        prompt,
        is_streamed,
        ..
    } = outgoing;
    let mut options = Map::from_iter([("num_predict".to_owned(), prompt.tokens_max.into())]);
    options.extend(
        prompt
            .temperature
            .map(|value| ("temperature".to_owned(), value.into())),
    );
    let stop = Some(prompt.options.stop.clone()).filter(|stop| !stop.is_empty());
    options.extend(stop.map(|stop| ("stop".to_owned(), stop.into())));
    options.extend(
        prompt
            .options
            .top_p
            .map(|value| ("top_p".to_owned(), value.into())),
    );
    let has_tools = !prompt.tools.is_empty() && prompt.options.tool_choice != ToolChoice::None;
    json!({
        "model": model.name,
        "messages": prompt.turns.iter().map(|turn| message(turn, outgoing)).collect::<Value>(),
        "tools": has_tools.then(|| prompt.functions()),
        "format": match &prompt.options.format {
            Format::Text => Value::Null,
            Format::Json => "json".into(),
            Format::Schema { schema, .. } => schema.clone(),
        },
        "options": options,
        "stream": is_streamed,
        // Otherwise the server drops what exceeds its window, before and during the completion.
        "truncate": false,
        "shift": false,
    })
}

fn message(turn: &Turn, outgoing: &Outgoing<'_>) -> Value {
    let role = turn.role.as_str();
    // A result names its tool, not its call.
    if let Some(id) = &turn.tool_call_id {
        let mut calls = outgoing
            .prompt
            .turns
            .iter()
            .flat_map(|turn| &turn.tool_calls);
        let name = calls
            .find(|call| call.id == *id)
            .map_or("", |call| &call.name);
        return json!({ "role": role, "content": turn.marked_result(), "tool_name": name });
    }
    if !turn.images.is_empty() {
        let images: Vec<_> = turn.images.iter().map(|image| &image.base64).collect();
        return json!({ "role": role, "content": turn.text, "images": images });
    }
    let calls = turn.tool_calls.iter();
    let calls =
        calls.map(|call| json!({ "function": { "name": call.name, "arguments": call.object() } }));
    outgoing.with_members(
        turn,
        json!({ "role": role, "content": turn.text, "tool_calls": calls.collect::<Value>() }),
    )
}

/// Reads a whole response, or one line of a stream.
pub(super) fn read(document: &Value, draft: &mut Draft) {
    draft.text += text(document, "/message/content");
    gather(
        &mut draft.opaque.turn,
        document.get("message").unwrap_or(&Value::Null),
    );
    for call in items(document, "/message/tool_calls") {
        let (id, name) = (text(call, "/id"), text(call, "/function/name"));
        draft.add_call(None, id, name, &arguments(call, "/function/arguments"));
    }
    draft.set_stop_reason(text(document, "/done_reason"));
    draft.set_tokens(
        number(document, "/prompt_eval_count"),
        number(document, "/eval_count"),
    );
    draft.is_complete |= document.get("done") == Some(&Value::Bool(true));
}
