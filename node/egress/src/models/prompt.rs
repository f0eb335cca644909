//! What is sent to a model and what it returns, in the same form for all providers.

use serde_json::{Value, json};

use crate::{
    failure::{CallFailure, FailureKind},
    tools::Description,
};

/// The longest name of a tool that providers accept.
const NAME_BYTES_MAX: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    System,
    User,
    Assistant,
    Tool,
}

impl Role {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::System => "system",
            Self::User => "user",
            Self::Assistant => "assistant",
            Self::Tool => "tool",
        }
    }
}

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct ToolCall {
    pub id: String,
    pub name: String,
    /// JSON, as the model wrote it.
    pub arguments: String,
}

impl ToolCall {
    /// Servers refuse a turn with the malformed arguments that their own model has written.
    pub(super) fn valid_arguments(&self) -> &str {
        let is_object =
            serde_json::from_str::<Value>(&self.arguments).is_ok_and(|value| value.is_object());
        if is_object { &self.arguments } else { "{}" }
    }

    /// The arguments as an object, which is empty if the model has written something else.
    #[must_use]
    pub fn object(&self) -> Value {
        let parsed = serde_json::from_str(&self.arguments).ok();
        parsed.filter(Value::is_object).unwrap_or_else(|| json!({}))
    }
}

/// SECURITY: never a URL, which the provider would fetch for a program that has no right to it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Image {
    pub media_type: String,
    pub base64: String,
}

impl Image {
    /// # Errors
    /// The URL does not contain the image.
    pub fn from_data_url(url: &str) -> Result<Self, &'static str> {
        let inline = url
            .strip_prefix("data:")
            .and_then(|rest| rest.split_once(";base64,"));
        let (media_type, base64) = inline.ok_or("an image must be in the request, in base 64: the provider must not fetch a URL for a program")?;
        let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte);
        if !media_type.starts_with("image/") || !base64.bytes().all(is_digit) {
            return Err(
                "an image needs a type such as `image/png`, and base 64 without white space",
            );
        }
        Ok(Self {
            media_type: media_type.to_owned(),
            base64: base64.to_owned(),
        })
    }

    pub(super) fn data_url(&self) -> String {
        format!("data:{};base64,{}", self.media_type, self.base64)
    }
}

#[derive(Clone, Debug)]
pub struct Turn {
    pub role: Role,
    pub text: String,
    /// Only in a turn of the user. They precede its text.
    pub images: Vec<Image>,
    pub tool_calls: Vec<ToolCall>,
    /// The call that a turn of a tool answers.
    pub tool_call_id: Option<String>,
    /// Whether that call has failed.
    pub is_error: bool,
}

#[derive(Clone, Debug)]
pub struct Prompt {
    pub turns: Vec<Turn>,
    pub tools: Vec<Description>,
    pub tokens_max: u64,
    pub temperature: Option<f64>,
    pub options: Options,
}

/// What a prompt demands of its completion. A provider that cannot follow one of these gets no request.
#[derive(Clone, Default, PartialEq, Debug)]
pub struct Options {
    pub tool_choice: ToolChoice,
    /// Whether the model may request only one call.
    pub has_single_call: bool,
    pub format: Format,
    /// Texts that end the completion.
    pub stop: Vec<String>,
    pub top_p: Option<f64>,
}

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub enum ToolChoice {
    #[default]
    Auto,
    None,
    /// Any of the tools.
    Required,
    Tool(String),
}

/// The format of a completion's text.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub enum Format {
    #[default]
    Text,
    /// Any JSON object.
    Json,
    /// `is_strict` is OpenAI's, which then accepts only a subset of JSON Schema.
    Schema {
        name: String,
        schema: Value,
        is_strict: bool,
    },
}

impl Turn {
    #[must_use]
    pub const fn new(role: Role, text: String) -> Self {
        Self {
            role,
            text,
            images: Vec::new(),
            tool_calls: Vec::new(),
            tool_call_id: None,
            is_error: false,
        }
    }

    /// The result of a tool, for a provider that has no flag for a failure.
    pub(super) fn marked_result(&self) -> String {
        let mark = if self.is_error { "Error: " } else { "" };
        format!("{mark}{}", self.text)
    }
}

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Completion {
    pub text: String,
    pub tool_calls: Vec<ToolCall>,
    /// `end`, `length`, `tool-calls`, or the provider's own word.
    pub stop_reason: String,
    /// As the provider reports them, if it does.
    pub input_tokens: Option<u64>,
    pub output_tokens: Option<u64>,
}

impl Completion {
    /// Those of the input and of the output; 0 if they are unknown.
    #[must_use]
    pub fn tokens(&self) -> (u64, u64) {
        (
            self.input_tokens.unwrap_or(0),
            self.output_tokens.unwrap_or(0),
        )
    }
}

impl Prompt {
    /// # Errors
    /// No provider would accept it.
    pub fn check(&self) -> Result<(), CallFailure> {
        let is_unrelated = |turn: &Turn| turn.role == Role::Tool && turn.tool_call_id.is_none();
        let reason = if self.turns.iter().all(|turn| turn.role == Role::System) {
            "a prompt needs a turn of the user"
        } else if self.turns.iter().any(is_unrelated) {
            "a turn of a tool needs the id of its call"
        } else if self
            .temperature
            .is_some_and(|value| !(0.0..=2.0).contains(&value))
        {
            "the temperature must be 0 to 2"
        } else if self
            .turns
            .iter()
            .any(|turn| turn.role != Role::User && !turn.images.is_empty())
        {
            "only a turn of the user can have images"
        } else if !self.has_chosen_tool() {
            "the choice of a tool needs that tool in the prompt"
        } else if self.tokens_max == 0 {
            "the maximum of tokens must be at least 1"
        } else {
            return Ok(());
        };
        Err(FailureKind::Invalid.because(reason))
    }

    fn has_chosen_tool(&self) -> bool {
        match &self.options.tool_choice {
            ToolChoice::Auto | ToolChoice::None => true,
            ToolChoice::Required => !self.tools.is_empty(),
            ToolChoice::Tool(name) => self.tools.iter().any(|tool| tool.name == *name),
        }
    }

    /// The choice in OpenAI's words; `null` if the request needs none.
    pub(super) fn tool_choice(&self, named: impl Fn(&str) -> Value) -> Value {
        match &self.options.tool_choice {
            _ if self.tools.is_empty() => Value::Null,
            ToolChoice::Auto => Value::Null,
            ToolChoice::None => "none".into(),
            ToolChoice::Required => "required".into(),
            ToolChoice::Tool(name) => named(name),
        }
    }

    /// `Some(false)` if the model must not request several calls.
    pub(super) fn parallel_calls(&self) -> Option<bool> {
        (self.options.has_single_call && !self.tools.is_empty()).then_some(false)
    }

    /// Renames the tools as providers require. Returns each new name with the old one.
    pub(super) fn rename_tools(&mut self) -> Vec<(String, String)> {
        let mut names: Vec<(String, String)> = Vec::new();
        for (number, tool) in self.tools.iter_mut().enumerate() {
            let mut name = plain_name(&tool.name);
            if names.iter().any(|(taken, _)| *taken == name) {
                let suffix = format!("_{number}");
                name.truncate(NAME_BYTES_MAX - suffix.len());
                name += &suffix;
            }
            names.push((name.clone(), std::mem::replace(&mut tool.name, name)));
        }
        let chosen = match &mut self.options.tool_choice {
            ToolChoice::Tool(name) => Some(name),
            _ => None,
        };
        let calls = self.turns.iter_mut().flat_map(|turn| &mut turn.tool_calls);
        for name in calls.map(|call| &mut call.name).chain(chosen) {
            let known = names.iter().find(|(_, old)| old == name);
            *name = known.map_or_else(|| plain_name(name), |(new, _)| new.clone());
        }
        names
    }

    /// The tools as OpenAI and Ollama take them.
    pub(super) fn functions(&self) -> Value {
        let function = |tool: &Description| {
            json!({
                "type": "function",
                "function": { "name": tool.name, "description": tool.description, "parameters": tool.input_schema },
            })
        };
        self.tools.iter().map(function).collect()
    }
}

fn plain_name(name: &str) -> String {
    let plain = |letter: char| {
        if letter.is_ascii_alphanumeric() || letter == '-' {
            letter
        } else {
            '_'
        }
    };
    name.replace('/', "__")
        .chars()
        .map(plain)
        .take(NAME_BYTES_MAX)
        .collect()
}
