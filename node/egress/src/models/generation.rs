//! One call of a model: sends the prompt, and reads the response as it arrives.

use std::{fmt, mem, sync::Arc};

use futures_util::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use serde_json::Value;
use sse_stream::SseStream;

use super::{
    anthropic,
    draft::{Draft, text},
    ollama, openai,
    prompt::{Completion, Prompt},
};
use crate::{
    client::{Body, Client, Destination, Request, Response, Traffic, too_large},
    failure::{CallFailure, FailureKind, root_cause},
    fetch::IDEMPOTENCY_KEY,
    inject::credential_header,
    mask::{MaskedStream, Masker, SecretValue},
};

/// A stream has some 200 bytes around each token, so it may be this many times larger than its text.
const STREAM_OVERHEAD: usize = 8;
/// Tool calls in one completion.
const CALLS_MAX: usize = 128;

/// The protocol of a model's server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Provider {
    OpenAi,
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
}

impl Model {
    fn endpoint(&self) -> Destination {
        let (version, operation) = match self.provider {
            Provider::OpenAi => ("/v1", "/chat/completions"),
            Provider::Anthropic => ("/v1", "/messages"),
            Provider::Ollama => ("/api", "/chat"),
        };
        let base = self.base.url.path().trim_end_matches('/');
        let base = base.strip_suffix(operation).unwrap_or(base);
        // Servers with OpenAI's protocol have many prefixes.
        let has_version =
            base.ends_with(version) || (self.provider == Provider::OpenAi && !base.is_empty());
        let mut endpoint = self.base.clone();
        endpoint
            .url
            .set_path(&[base, if has_version { "" } else { version }, operation].concat());
        endpoint
    }

    fn headers(&self, idempotency_key: &str) -> Result<HeaderMap, CallFailure> {
        let mut headers = HeaderMap::new();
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
        let (name, prefix) = if self.provider == Provider::Anthropic {
            headers.insert(
                "anthropic-version",
                HeaderValue::from_static(anthropic::VERSION),
            );
            ("x-api-key", "")
        } else {
            ("authorization", "Bearer ")
        };
        if let Some(key) = &self.key {
            headers.insert(name, credential_header(prefix, key)?);
        }
        Ok(headers)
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
        let mut document = match self.provider {
            Provider::OpenAi => openai::request(self, &prompt, is_streamed),
            Provider::Anthropic => anthropic::request(self, &prompt, is_streamed),
            Provider::Ollama => ollama::request(self, &prompt, is_streamed),
        };
        if let Some(members) = document.as_object_mut() {
            members.retain(|_, member| !member.is_null());
        }
        let request = Request {
            method: Method::POST,
            to: &self.endpoint(),
            headers: self.headers(idempotency_key)?,
            body: document.to_string().into(),
            masker: self.masker.clone(),
            bytes_max: bytes_max.saturating_mul(if is_streamed { STREAM_OVERHEAD } else { 1 }),
            traffic: Arc::clone(traffic),
        };
        let response = client.send(request).await?;
        if !response.status.is_success() {
            return Err(refusal(response, &self.masker).await);
        }
        Ok(Generation {
            provider: self.provider,
            documents: documents(response),
            draft: Draft::default(),
            masked: Some(self.masker.clone().stream()),
            masker: self.masker.clone(),
            text: String::new(),
            names,
            earlier_calls: prompt.turns.iter().map(|turn| turn.tool_calls.len()).sum(),
            bytes_max,
        })
    }
}

/// The message of a provider's error, in any of their forms.
fn error_message(document: &Value) -> Option<String> {
    let error = document.get("error").filter(|error| !error.is_null())?;
    let message = error.as_str().unwrap_or(text(error, "/message"));
    Some(if message.is_empty() {
        error.to_string()
    } else {
        message.to_owned()
    })
}

async fn refusal(mut response: Response, masker: &Masker) -> CallFailure {
    let (status, wait) = (
        response.status,
        response.header("retry-after").map(str::to_owned),
    );
    let mut body = Vec::new();
    while let Ok(Some(bytes)) = response.body.next().await {
        body.extend(bytes);
    }
    let message = serde_json::from_slice(&body)
        .ok()
        .as_ref()
        .and_then(error_message);
    let message = message.unwrap_or_else(|| String::from_utf8_lossy(&body).into_owned());
    let wait = wait
        .map(|wait| format!(" (retry-after: {wait})"))
        .unwrap_or_default();
    let is_overloaded = [
        StatusCode::TOO_MANY_REQUESTS,
        StatusCode::SERVICE_UNAVAILABLE,
    ]
    .contains(&status)
        || status == 529;
    let kind = match status {
        _ if is_overloaded => FailureKind::Busy,
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => FailureKind::Denied,
        StatusCode::NOT_FOUND => FailureKind::NotFound,
        _ if status.is_client_error() || status.is_redirection() => FailureKind::Invalid,
        _ => FailureKind::Failed,
    };
    kind.because(masker.text(&format!(
        "the model's server answers {status}{wait}: {}",
        message.trim()
    )))
}

/// The JSON texts of a response: server-sent events, lines, or the whole body.
fn documents(response: Response) -> BoxStream<'static, Result<Vec<u8>, CallFailure>> {
    if response.is_of_type("text/event-stream") {
        let events = SseStream::from_bytes_stream(response.body.into_stream());
        let events = events.map_ok(|event| event.data.unwrap_or_default().into_bytes());
        let malformed =
            || FailureKind::Failed.because("the model's server has sent a malformed event");
        return events
            .map_err(move |error| {
                root_cause(&error)
                    .downcast_ref()
                    .cloned()
                    .unwrap_or_else(malformed)
            })
            .boxed();
    }
    if response.is_of_type("application/x-ndjson") {
        return stream::try_unfold((response.body, Vec::new()), next_line).boxed();
    }
    stream::once(response.body.collect()).boxed()
}

/// A body, and its bytes that are no whole line yet.
type Lines = (Body, Vec<u8>);

async fn next_line((mut body, mut unread): Lines) -> Result<Option<(Vec<u8>, Lines)>, CallFailure> {
    let mut end = memchr::memchr(b'\n', &unread);
    while end.is_none() {
        let Some(bytes) = body.next().await? else {
            return Ok((!unread.is_empty()).then(|| (unread, (body, Vec::new()))));
        };
        end = memchr::memchr(b'\n', &bytes).map(|at| unread.len() + at);
        unread.extend(bytes);
    }
    let line = unread.drain(..=end.unwrap_or_default()).collect();
    Ok(Some((line, (body, unread))))
}

/// A completion that a server is generating. Dropping it ends the request.
pub struct Generation {
    provider: Provider,
    documents: BoxStream<'static, Result<Vec<u8>, CallFailure>>,
    draft: Draft,
    /// The text is masked again after it is decoded: a value could be spread over events. `None` at the end.
    masked: Option<MaskedStream>,
    masker: Masker,
    text: String,
    /// The names of tools for the provider and for the program.
    names: Vec<(String, String)>,
    earlier_calls: usize,
    bytes_max: usize,
}

impl fmt::Debug for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Generation(..)")
    }
}

impl Generation {
    /// The next text; `None` at the end.
    ///
    /// # Errors
    /// The server reports an error, or its response is malformed, too large or cut off.
    pub async fn next(&mut self) -> Result<Option<String>, CallFailure> {
        while self.masked.is_some() {
            let piece = match self.documents.try_next().await? {
                Some(document) if document.trim_ascii() != b"[DONE]" => {
                    self.read(document.trim_ascii())?
                }
                None if !self.draft.is_complete => {
                    return Err(FailureKind::Failed.because("the response ends before the completion does; check the model's provider and URL"));
                }
                _ => {
                    let rest = self.masked.take().map(MaskedStream::finish);
                    String::from_utf8_lossy(&rest.unwrap_or_default()).into_owned()
                }
            };
            self.text += &piece;
            let calls = self.draft.calls.values();
            let calls: usize = calls
                .map(|call| call.id.len() + call.name.len() + call.arguments.len())
                .sum();
            if self.text.len() + calls > self.bytes_max {
                return Err(too_large(self.bytes_max));
            }
            if !piece.is_empty() {
                return Ok(Some(piece));
            }
        }
        Ok(None)
    }

    fn read(&mut self, document: &[u8]) -> Result<String, CallFailure> {
        if document.is_empty() {
            return Ok(String::new());
        }
        let failed = |reason: String| FailureKind::Failed.because(self.masker.text(&reason));
        let document: Value = serde_json::from_slice(document)
            .map_err(|error| failed(format!("the model's response is not JSON: {error}")))?;
        if let Some(message) = error_message(&document) {
            return Err(failed(format!("the model's server reports: {message}")));
        }
        match self.provider {
            Provider::OpenAi => openai::read(&document, &mut self.draft),
            Provider::Anthropic => anthropic::read(&document, &mut self.draft),
            Provider::Ollama => ollama::read(&document, &mut self.draft),
        }
        if self.draft.calls.len() > CALLS_MAX {
            return Err(FailureKind::TooLarge.because(format!(
                "the model requests more than {CALLS_MAX} tool calls"
            )));
        }
        let text = mem::take(&mut self.draft.text);
        Ok(self
            .masked
            .as_mut()
            .map(|masked| masked.push_text(&text))
            .unwrap_or_default())
    }

    /// The whole completion, after [`Self::next`] has returned `None`.
    #[must_use]
    pub fn finish(self) -> Completion {
        let mut tool_calls: Vec<_> = self.draft.calls.into_values().collect();
        for (number, call) in (self.earlier_calls + 1..).zip(&mut tool_calls) {
            let known = self.names.iter().find(|(new, _)| *new == call.name);
            call.name = known.map_or_else(|| self.masker.text(&call.name), |(_, old)| old.clone());
            call.id = if call.id.is_empty() {
                format!("call_{number}")
            } else {
                self.masker.text(&call.id)
            };
            call.arguments = self.masker.text(if call.arguments.is_empty() {
                "{}"
            } else {
                &call.arguments
            });
        }
        let stop_reason = match self.draft.stop_reason.as_deref() {
            None | Some("end") if !tool_calls.is_empty() => "tool-calls",
            reason => reason.unwrap_or("end"),
        };
        Completion {
            text: self.text,
            stop_reason: self.masker.text(stop_reason),
            tool_calls,
            input_tokens: self.draft.input_tokens,
            output_tokens: self.draft.output_tokens,
        }
    }
}
