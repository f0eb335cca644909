//! A model, and the request that sends a prompt to it.

use std::{collections::HashMap, sync::Arc};

use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use serde_json::{Map, Value, json};

use super::{
    anthropic,
    dialect::{Dialect, ToolsVia},
    errors::{error_in, kind_of, message_of, tool_named},
    generation::Generation,
    ollama,
    opaque::{Opaque, Phase, TextPlace},
    openai,
    prompt::{Format, Options, Prompt, ToolCall, ToolChoice, Turn},
    responses,
};
use crate::{
    client::{Client, Destination, Request, Traffic},
    failure::{CallFailure, FailureKind},
    fetch::IDEMPOTENCY_KEY,
    headers::{ServerHeaders, names_credential},
    mask::{Masker, SecretValue},
    tools::{Description, schema},
};

/// A stream has some 200 bytes around each token, so it may be this many times larger than its text.
const STREAM_OVERHEAD: usize = 8;
/// The fields that come from the program or count for budgets.
const OWN_FIELDS: [&str; 10] = [
    "model",
    "messages",
    "input",
    "system",
    "tools",
    "stream",
    "n",
    "max_tokens",
    "max_completion_tokens",
    "max_output_tokens",
];

/// The protocol of a model's server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Provider {
    OpenAi,
    OpenAiResponses,
    Anthropic,
    Ollama,
}

/// A model and the way to it.
#[derive(Clone, Debug)]
pub struct Model {
    pub provider: Provider,
    /// With or without the version, as each provider's own libraries take it.
    pub base: Destination,
    /// The provider's name of the model.
    pub name: String,
    pub key: Option<Arc<SecretValue>>,
    /// Has the key.
    pub masker: Masker,
    pub headers: ServerHeaders,
    /// Merged into each request; `null` removes a field (RFC 7396).
    pub fields: Map<String, Value>,
}

/// # Errors
/// One of an operator's fields is the node's own, or has a credential.
pub fn check_fields(fields: &Map<String, Value>) -> Result<(), CallFailure> {
    for (name, value) in fields {
        let reason = if name.starts_with("max_") && OWN_FIELDS.contains(&name.as_str()) {
            format!("the node sets the field `{name}` itself: use --max-tokens")
        } else if OWN_FIELDS.contains(&name.as_str()) {
            format!("the node sets the field `{name}` itself")
        } else if value.is_string() && names_credential(name) && !name.ends_with("cache_key") {
            format!(
                "field `{name}` has a credential, which all who may list it could read: use --secret"
            )
        } else {
            continue;
        };
        return Err(FailureKind::Invalid.because(reason));
    }
    Ok(())
}

/// The tokens that these fields set aside for thinking. Anthropic refuses a maximum that is not above them.
#[must_use]
pub fn thinking_tokens(fields: &Map<String, Value>) -> Option<u64> {
    fields.get("thinking")?.get("budget_tokens")?.as_u64()
}

pub(super) fn merge(into: &mut Map<String, Value>, patch: &Map<String, Value>) {
    for (name, value) in patch {
        match (into.get_mut(name), value) {
            (_, Value::Null) => drop(into.remove(name)),
            (Some(Value::Object(inner)), Value::Object(patch)) => merge(inner, patch),
            _ => drop(into.insert(name.clone(), value.clone())),
        }
    }
}

/// What a provider's file writes its request from.
pub(super) struct Outgoing<'a> {
    pub(super) model: &'a Model,
    pub(super) prompt: &'a Prompt,
    pub(super) is_streamed: bool,
    pub(super) dialect: Dialect,
    /// By the id of their call.
    opaque: HashMap<&'a str, Opaque>,
}

impl Outgoing<'_> {
    pub(super) fn opaque(&self, call: &ToolCall) -> Option<&Opaque> {
        self.opaque.get(call.id.as_str())
    }

    /// Adds the opaque members of a turn to its message.
    pub(super) fn with_members(&self, turn: &Turn, mut message: Value) -> Value {
        if let Some(members) = message.as_object_mut() {
            let parts = turn.tool_calls.iter().filter_map(|call| self.opaque(call));
            members.extend(parts.flat_map(|parts| parts.turn.clone()));
        }
        message
    }

    /// A turn as blocks in the model's own order. Text without a known place follows the first reasoning.
    pub(super) fn blocks(
        &self,
        turn: &Turn,
        text_block: impl Fn(&str, Option<Phase>) -> Value,
        call_block: impl Fn(&ToolCall) -> Value,
    ) -> Vec<Value> {
        let before = |call| self.opaque(call).map_or(&[][..], |parts| &parts.before);
        let mut all = turn.tool_calls.iter().flat_map(before);
        let has_places = all.any(|block| TextPlace::of(block).is_some());
        let mut rest = turn.text.as_str();
        let mut take_text = |bytes: usize, phase| {
            let (text, later) = rest.split_at(rest.floor_char_boundary(bytes));
            rest = later;
            (!text.is_empty()).then(|| text_block(text, phase))
        };
        let mut blocks = Vec::new();
        for call in &turn.tool_calls {
            for block in before(call) {
                blocks.extend(match TextPlace::of(block) {
                    Some(place) => take_text(place.text_bytes, place.phase),
                    None => Some(block.clone()),
                });
            }
            if !has_places {
                blocks.extend(take_text(usize::MAX, None));
            }
            blocks.push(call_block(call));
        }
        blocks.extend(take_text(usize::MAX, None));
        blocks
    }

    fn protocol(&self) -> Provider {
        let needs_responses =
            self.dialect.tools == ToolsVia::Responses && !self.prompt.tools.is_empty();
        if needs_responses {
            Provider::OpenAiResponses
        } else {
            self.model.provider
        }
    }

    fn body(&self) -> String {
        let mut document = match self.protocol() {
            Provider::OpenAi => openai::request(self),
            Provider::OpenAiResponses => responses::request(self),
            Provider::Anthropic => anthropic::request(self),
            Provider::Ollama => ollama::request(self),
        };
        if let Some(members) = document.as_object_mut() {
            members.retain(|_, member| !member.is_null());
            merge(members, &self.model.fields);
            // Responses has another name for it.
            if self.protocol() == Provider::OpenAiResponses
                && let Some(effort) = members.remove("reasoning_effort")
            {
                merge(
                    members,
                    &Map::from_iter([("reasoning".to_owned(), json!({ "effort": effort }))]),
                );
            }
        }
        document.to_string()
    }

    /// Refuses an option that the protocol lacks: its server would ignore it.
    fn check_options(&self) -> Result<(), CallFailure> {
        let Options {
            tool_choice,
            format,
            stop,
            ..
        } = &self.prompt.options;
        let is_forced = matches!(tool_choice, ToolChoice::Required | ToolChoice::Tool(_));
        let reason = match self.protocol() {
            Provider::OpenAiResponses if !stop.is_empty() => {
                "OpenAI's Responses has no stop sequences"
            }
            Provider::Anthropic if *format == Format::Json => {
                "Anthropic needs a schema for a completion in JSON"
            }
            Provider::Ollama if is_forced || self.prompt.parallel_calls().is_some() => {
                "Ollama cannot demand a tool call, or limit their number"
            }
            _ => return Ok(()),
        };
        Err(FailureKind::Invalid.because(reason))
    }
}

impl Model {
    const fn is_of_openai(&self) -> bool {
        matches!(self.provider, Provider::OpenAi | Provider::OpenAiResponses)
    }

    /// The URL of an operation, such as `/embeddings`.
    pub(super) fn endpoint(&self, operation: &str) -> Destination {
        let version = if self.provider == Provider::Ollama {
            "/api"
        } else {
            "/v1"
        };
        let base = self.base.url.path().trim_end_matches('/');
        let mut whole = [operation, "/chat/completions"].into_iter();
        let base = whole.find_map(|end| base.strip_suffix(end)).unwrap_or(base);
        // Servers with OpenAI's protocol have many prefixes.
        let has_version = base.ends_with(version) || (self.is_of_openai() && !base.is_empty());
        let mut endpoint = self.base.clone();
        endpoint
            .url
            .set_path(&[base, if has_version { "" } else { version }, operation].concat());
        endpoint
    }

    pub(super) fn request_headers(&self, idempotency_key: &str) -> Result<HeaderMap, CallFailure> {
        let is_anthropic = self.provider == Provider::Anthropic;
        let usual = if is_anthropic {
            (HeaderName::from_static("x-api-key"), "")
        } else {
            (header::AUTHORIZATION, "Bearer ")
        };
        let mut headers = self.headers.with(self.key.as_deref(), usual)?;
        headers.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/json"),
        );
        headers.extend(
            idempotency_key
                .parse()
                .ok()
                .map(|key| (IDEMPOTENCY_KEY, key)),
        );
        if is_anthropic {
            headers
                .entry("anthropic-version")
                .or_insert(HeaderValue::from_static(anthropic::VERSION));
        }
        Ok(headers)
    }

    /// The failure for a response to a request with these tools.
    pub(super) fn refusal(
        &self,
        status: StatusCode,
        wait: Option<&str>,
        body: &str,
        tools: &[Description],
    ) -> CallFailure {
        let document = serde_json::from_str(body).unwrap_or_default();
        let error = error_in(&document);
        let message = error.map_or_else(|| body.to_owned(), message_of);
        let pause = wait
            .map(|wait| format!(" (retry-after: {wait})"))
            .unwrap_or_default();
        let tool =
            tool_named(&message, tools).map(|tool| format!(" about the tool `{}`", tool.name));
        let reason = format!(
            "the model's server answers {status}{pause}{}: {}",
            tool.unwrap_or_default(),
            message.trim()
        );
        kind_of(status, error.unwrap_or(&Value::Null))
            .because(self.masker.text(&reason))
            .of_response(status, wait)
    }

    /// Sends a prompt, and returns when the server has accepted it.
    ///
    /// # Errors
    /// The server cannot be reached, or has refused the prompt.
    pub async fn generate(
        &self,
        client: &Client,
        mut prompt: Prompt,
        is_streamed: bool,
        idempotency_key: &str,
        (traffic, bytes_max): (&Arc<Traffic>, usize),
    ) -> Result<Generation, CallFailure> {
        let names = prompt.rename_tools();
        for tool in &mut prompt.tools {
            schema::adapt_for_model(&mut tool.input_schema, self.is_of_openai());
        }
        let (known_as, mut bytes_left) = (
            format!("{:?} {} {}", self.provider, self.name, self.base.url),
            bytes_max,
        );
        let calls = prompt.turns.iter().flat_map(|turn| &turn.tool_calls);
        let opaque = calls.filter_map(|call| {
            Some((
                call.id.as_str(),
                Opaque::of_id(&call.id, &self.name, &mut bytes_left)?,
            ))
        });
        let mut outgoing = Outgoing {
            model: self,
            prompt: &prompt,
            is_streamed,
            dialect: client.dialects.of(&known_as),
            opaque: opaque.collect(),
        };
        loop {
            outgoing.check_options()?;
            let operation = match outgoing.protocol() {
                Provider::OpenAi => "/chat/completions",
                Provider::OpenAiResponses => "/responses",
                Provider::Anthropic => "/messages",
                Provider::Ollama => "/chat",
            };
            let request = Request {
                method: Method::POST,
                to: &self.endpoint(operation),
                headers: self
                    .request_headers(&[idempotency_key, &outgoing.dialect.key_suffix()].concat())?,
                body: outgoing.body().into(),
                masker: self.masker.clone(),
                bytes_max: bytes_max.saturating_mul(if is_streamed { STREAM_OVERHEAD } else { 1 }),
                traffic: Arc::clone(traffic),
            };
            let response = client.send(request).await?;
            if response.status.is_success() {
                client.dialects.set(known_as, outgoing.dialect);
                return Ok(Generation::new(
                    (self, outgoing.protocol()),
                    response,
                    (&prompt, names),
                    bytes_max,
                ));
            }
            let (status, wait) = (
                response.status,
                response.header("retry-after").map(str::to_owned),
            );
            let body = response.body.collect().await.unwrap_or_default();
            let body = String::from_utf8_lossy(&body);
            let has_choice = self.provider == Provider::OpenAi && !prompt.tools.is_empty();
            match outgoing
                .dialect
                .after(status, &body, has_choice)
                .filter(|_| self.is_of_openai())
            {
                Some(next) => outgoing.dialect = next,
                None => {
                    let failure = self.refusal(status, wait.as_deref(), &body, &prompt.tools);
                    // The server may have changed.
                    if failure.kind == FailureKind::Invalid {
                        client.dialects.set(known_as, Dialect::default());
                    }
                    return Err(failure);
                }
            }
        }
    }
}
