//! What the requests of all providers have in common. An error is the reason for the program.

use caxton_egress::{
    models::{Format, Image, Options, Prompt, Role, ToolCall, ToolChoice, Turn},
    tools::Description,
};
use serde_json::{Value, json};

use crate::json::{field, is_true, shown, text};

/// Fields that only tune a provider. The operator sets those with the model.
const TUNING: [&str; 19] = [
    "cache_control",
    "frequency_penalty",
    "include",
    "metadata",
    "prediction",
    "presence_penalty",
    "prompt_cache_key",
    "prompt_cache_options",
    "prompt_cache_retention",
    "reasoning",
    "reasoning_effort",
    "safety_identifier",
    "seed",
    "service_tier",
    "speed",
    "store",
    "thinking",
    "user",
    "verbosity",
];
/// Turns, tools, tool calls and images of one prompt, as for the node's own interface.
const ITEMS_MAX: usize = 4_096;

/// Refuses the fields besides `known`, a list with spaces, unless they have their default.
pub(super) fn refuse_others(body: &Value, known: &str) -> Result<(), String> {
    let is_default = |name: &str, value: &Value| {
        value.is_null()
            || *value == false
            || (name == "n" && *value == 1)
            || (name == "truncation" && *value == "disabled")
    };
    let is_known =
        |name: &str| TUNING.contains(&name) || known.split(' ').any(|known| known == name);
    let mut fields = body.as_object().into_iter().flatten();
    let other = fields.find(|(name, value)| !is_known(name) && !is_default(name, value));
    other.map_or(Ok(()), |(name, _)| Err(unsupported("the field", name)))
}

pub(super) fn unsupported(what: &str, name: &str) -> String {
    format!(
        "the node's models do not support {what} `{}`; with a secret as its key, a library reaches the provider itself",
        shown(name)
    )
}

/// An optional field of this type.
pub(super) fn typed<'a, T>(
    body: &'a Value,
    pointer: &str,
    read: impl Fn(&'a Value) -> Option<T>,
) -> Result<Option<T>, String> {
    let wrong = || format!("`{}` has the wrong type", pointer.trim_start_matches('/'));
    field(body, pointer)
        .map(|value| read(value).ok_or_else(wrong))
        .transpose()
}

/// An optional array.
pub(super) fn list<'a>(body: &'a Value, pointer: &str) -> Result<&'a [Value], String> {
    Ok(typed(body, pointer, Value::as_array)?.map_or(&[], Vec::as_slice))
}

/// One text, or a list of them.
pub(super) fn texts(value: &Value) -> Option<Vec<String>> {
    let all = value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice);
    all.iter()
        .map(|one| one.as_str().map(str::to_owned))
        .collect()
}

pub(super) fn role(message: &Value) -> Result<Role, String> {
    match text(message, "/role") {
        "system" | "developer" => Ok(Role::System),
        "user" => Ok(Role::User),
        "assistant" => Ok(Role::Assistant),
        "tool" => Ok(Role::Tool),
        other => Err(unsupported("the role", other)),
    }
}

/// A turn with this content: a text, or a list of parts.
pub(super) fn turn(role: Role, content: Option<&Value>) -> Result<Turn, String> {
    let mut turn = Turn::new(role, String::new());
    match content {
        None => {}
        Some(Value::String(text)) => turn.text.clone_from(text),
        Some(Value::Array(parts)) => parts
            .iter()
            .try_for_each(|part| add_part(&mut turn, part))?,
        Some(_) => return Err("a content must be a text or a list".to_owned()),
    }
    Ok(turn)
}

/// Adds a text or an image in the form of any provider.
pub(super) fn add_part(turn: &mut Turn, part: &Value) -> Result<(), String> {
    let own = |pointer| text(part, pointer).to_owned();
    match text(part, "/type") {
        "text" | "input_text" | "output_text" => add_text(turn, text(part, "/text")),
        "refusal" => add_text(turn, text(part, "/refusal")),
        "image_url" => turn
            .images
            .push(Image::from_data_url(text(part, "/image_url/url"))?),
        "input_image" => turn
            .images
            .push(Image::from_data_url(text(part, "/image_url"))?),
        "image" if text(part, "/source/type") == "base64" => turn.images.push(Image {
            media_type: own("/source/media_type"),
            base64: own("/source/data"),
        }),
        "image" => turn.images.push(Image::from_data_url("")?),
        other => return Err(unsupported("contents of the type", other)),
    }
    Ok(())
}

/// Those of a model stay as it has written them: the ids of its calls can have places in them.
pub(super) fn add_text(turn: &mut Turn, text: &str) {
    if !turn.text.is_empty() && turn.role != Role::Assistant {
        turn.text.push('\n');
    }
    turn.text += text;
}

/// A tool whose `kind` is that of a function.
pub(super) fn tool(
    kind: &str,
    function: Option<&Value>,
    schema: &str,
) -> Result<Description, String> {
    let function = function.filter(|_| matches!(kind, "" | "function" | "custom"));
    let function = function.filter(|function| {
        !text(function, "/name").is_empty()
            && (kind != "custom" || field(function, schema).is_some())
    });
    let function = function.ok_or_else(|| unsupported("this tool of the type", kind))?;
    Ok(Description {
        name: text(function, "/name").to_owned(),
        description: text(function, "/description").to_owned(),
        input_schema: field(function, schema)
            .cloned()
            .unwrap_or_else(|| json!({ "type": "object" })),
    })
}

/// A call as OpenAI writes it.
pub(super) fn tool_call(id: &str, function: &Value) -> ToolCall {
    ToolCall {
        id: id.to_owned(),
        name: text(function, "/name").to_owned(),
        arguments: text(function, "/arguments").to_owned(),
    }
}

/// `name` points to the name of a chosen tool.
fn tool_choice(choice: Option<&Value>, name: &str) -> Result<ToolChoice, String> {
    let Some(choice) = choice else {
        return Ok(ToolChoice::Auto);
    };
    match choice.as_str().unwrap_or(text(choice, "/type")) {
        "auto" => Ok(ToolChoice::Auto),
        "none" => Ok(ToolChoice::None),
        "required" | "any" => Ok(ToolChoice::Required),
        "function" | "tool" => Ok(ToolChoice::Tool(text(choice, name).to_owned())),
        other => Err(unsupported("the tool choice", other)),
    }
}

/// `details` points to the object with the schema.
fn format(format: Option<&Value>, details: &str) -> Result<Format, String> {
    let Some(format) = format else {
        return Ok(Format::Text);
    };
    let details = format.pointer(details).unwrap_or(format);
    match text(format, "/type") {
        "text" => Ok(Format::Text),
        "json_object" => Ok(Format::Json),
        "json_schema" => Ok(Format::Schema {
            name: field(details, "/name")
                .and_then(Value::as_str)
                .unwrap_or("response")
                .to_owned(),
            schema: field(details, "/schema")
                .ok_or("the format `json_schema` needs a `schema`")?
                .clone(),
            is_strict: is_true(details, "/strict"),
        }),
        other => Err(unsupported("the format", other)),
    }
}

/// Where a protocol has the settings of a prompt.
pub(super) struct Pointers {
    pub(super) tokens_max: &'static str,
    pub(super) stop: &'static str,
    pub(super) format: &'static str,
    /// Inside the format, and inside the tool choice.
    pub(super) format_details: &'static str,
    pub(super) chosen_name: &'static str,
}

pub(super) fn prompt(
    body: &Value,
    turns: Vec<Turn>,
    tools: Vec<Description>,
    at: &Pointers,
) -> Result<Prompt, String> {
    let inner: usize = turns
        .iter()
        .map(|turn| turn.tool_calls.len() + turn.images.len())
        .sum();
    if turns.len() + tools.len() + inner > ITEMS_MAX {
        return Err(format!(
            "a prompt has at most {ITEMS_MAX} turns, tools, tool calls and images"
        ));
    }
    let tokens_max =
        typed(body, at.tokens_max, Value::as_u64)?.or(typed(body, "/max_tokens", Value::as_u64)?);
    let is_parallel = typed(body, "/parallel_tool_calls", Value::as_bool)?;
    Ok(Prompt {
        turns,
        tools,
        tokens_max: tokens_max.unwrap_or(u64::MAX),
        temperature: typed(body, "/temperature", Value::as_f64)?,
        options: Options {
            tool_choice: tool_choice(field(body, "/tool_choice"), at.chosen_name)?,
            has_single_call: is_parallel == Some(false)
                || is_true(body, "/tool_choice/disable_parallel_tool_use"),
            format: format(field(body, at.format), at.format_details)?,
            stop: typed(body, at.stop, texts)?.unwrap_or_default(),
            top_p: typed(body, "/top_p", Value::as_f64)?,
        },
    })
}
