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
    pub(super) fn object(&self) -> Value {
        let parsed = serde_json::from_str(&self.arguments).ok();
        parsed.filter(Value::is_object).unwrap_or_else(|| json!({}))
    }
}

#[derive(Clone, Debug)]
pub struct Turn {
    pub role: Role,
    pub text: String,
    pub tool_calls: Vec<ToolCall>,
    /// The call that a turn of a tool answers.
    pub tool_call_id: Option<String>,
}

#[derive(Clone, Debug)]
pub struct Prompt {
    pub turns: Vec<Turn>,
    pub tools: Vec<Description>,
    pub tokens_max: u64,
    pub temperature: Option<f64>,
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
        } else if self.tokens_max == 0 {
            "the maximum of tokens must be at least 1"
        } else {
            return Ok(());
        };
        Err(FailureKind::Invalid.because(reason))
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
        for call in self.turns.iter_mut().flat_map(|turn| &mut turn.tool_calls) {
            let known = names.iter().find(|(_, old)| *old == call.name);
            call.name = known.map_or_else(|| plain_name(&call.name), |(new, _)| new.clone());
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
