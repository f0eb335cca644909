//! Calls of a program to servers outside the cluster: HTTP requests, models, tools and secrets.
//!
//! The host performs each call in the background, and the program takes its events one by one. So a program can wait for several
//! calls at once, and a call that is not read uses no memory beyond its next event.

use std::pin::Pin;
use std::time::Duration;

use wasmtime::Result;

use crate::bindings::{
    AgentError, CallError, Completion, HttpRequest, HttpResponse, Message, Prompt, PromptOptions,
    Tool, http, models, parts, secrets, tools,
};
use crate::draft::{Over, ReactionDraft};
use crate::fault::Fault;
use crate::limits::Limits;
use crate::state::State;

/// Headers, turns, tools and tool calls of one request. Longer lists do not pass from a worker to its node.
const ITEMS_MAX: usize = 4_096;

/// The next event of one of several calls, with the number of its call; `None` after the timeout.
pub type AwaitedEvent = Pin<Box<dyn Future<Output = Option<(u32, ExternalEvent)>> + Send>>;

/// A call, and the events that answer it unless it fails.
#[derive(Clone, Debug, PartialEq)]
pub enum ExternalCall {
    /// [`ExternalEvent::Response`].
    Fetch(HttpRequest),
    /// [`ExternalEvent::Head`], any [`ExternalEvent::Data`], and [`ExternalEvent::End`]. The request's timeout applies to each.
    FetchStream(HttpRequest),
    /// [`ExternalEvent::Completion`].
    Complete(Prompt, Option<Box<PromptOptions>>),
    /// Any [`ExternalEvent::Text`], and [`ExternalEvent::Completion`].
    CompleteStream(Prompt, Option<Box<PromptOptions>>),
    /// A model, texts and the length of their vectors. [`ExternalEvent::Value`] has all numbers, as little-endian `f32`.
    Embed(String, Vec<String>, Option<u32>),
    /// A tool with its arguments. [`ExternalEvent::Value`] has its result.
    Tool(String, String),
    /// [`ExternalEvent::Tools`].
    ListTools,
    /// [`ExternalEvent::Value`] has the value of the secret with this name.
    Secret(String),
    /// A part of the reply with its media type. [`ExternalEvent::End`] follows when it has left.
    Part(String, Vec<u8>),
}

/// What the host reports of a call.
#[derive(Clone, PartialEq)]
pub enum ExternalEvent {
    /// A response without its body.
    Head(HttpResponse),
    /// The next bytes of the body.
    Data(Vec<u8>),
    /// The next text of a completion.
    Text(String),
    /// The call has ended.
    End,
    /// A whole response.
    Response(HttpResponse),
    /// A whole completion.
    Completion(Completion),
    /// The tools that the agent may call.
    Tools(Vec<Tool>),
    /// The result of a tool, embeddings, or the value of a secret.
    Value(Vec<u8>),
    /// The reply to a [`crate::Task::Ask`].
    Reply(Box<Message>),
    /// The value of a [`crate::Task::Promise`].
    Resolved(Vec<u8>),
    /// The call has failed.
    Failed(CallError),
}

impl std::fmt::Debug for ExternalEvent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // SECURITY: a value may be a secret.
        match self {
            Self::Failed(error) => f.debug_tuple("Failed").field(error).finish(),
            _ => f.write_str("ExternalEvent(..)"),
        }
    }
}

impl ExternalEvent {
    /// Whether no event of the same call follows.
    #[must_use]
    pub const fn is_last(&self) -> bool {
        !matches!(self, Self::Head(_) | Self::Data(_) | Self::Text(_))
    }

    pub(crate) fn is_suspension(&self) -> bool {
        matches!(self, Self::Failed(error) if error.is_suspension())
    }

    /// Replaces a reply above the limit `message_bytes` by a failure.
    pub(crate) fn checked(self, limits: &Limits) -> Self {
        let Self::Reply(reply) = self else {
            return self;
        };
        ReactionDraft::check_reply(limits, Ok(*reply))
            .map_or_else(Self::Failed, |reply| Self::Reply(Box::new(reply)))
    }

    /// The error of a call that ends with this event instead of the expected one.
    pub(crate) fn into_error(self) -> CallError {
        match self {
            Self::Failed(error) => error,
            _ => CallError::new("invalid", "the call is of another kind"),
        }
    }
}

/// The host calls that a model's piece returns to its program: to read it, and to pass it on. The model decides how many pieces
/// there are, and `external_bytes` bounds them.
pub(crate) const CALLS_OF_PIECE: u32 = 2;

impl ExternalCall {
    /// Checks the size of the call against the limit `external_bytes`.
    ///
    /// # Errors
    /// [`AgentError::Quota`].
    pub fn check(&self, limits: &Limits) -> Result<(), AgentError> {
        let (bytes, items) = match self {
            Self::Fetch(request) | Self::FetchStream(request) => {
                let headers = request.headers.iter();
                let headers: usize = headers.map(|(name, value)| name.len() + value.len()).sum();
                let bytes = request.method.len() + request.url.len() + headers + request.body.len();
                (bytes, request.headers.len())
            }
            Self::Complete(prompt, options) | Self::CompleteStream(prompt, options) => {
                let calls = prompt.turns.iter().map(|turn| turn.tool_calls.len());
                let items = prompt.turns.len() + prompt.tools.len() + calls.sum::<usize>();
                let (bytes, images) =
                    (options.as_ref()).map_or((0, 0), |one| (one.bytes(), one.images.len()));
                (prompt.bytes() + bytes, items + images)
            }
            Self::Embed(model, texts, _) => {
                let bytes: usize = texts.iter().map(String::len).sum();
                (model.len() + bytes, texts.len())
            }
            Self::Tool(name, arguments) => (name.len() + arguments.len(), 0),
            Self::ListTools => (0, 0),
            Self::Secret(name) => (name.len(), 0),
            Self::Part(content_type, content) => {
                let bytes = content_type.len() + content.len();
                return Ok(Over::check("message_bytes", bytes, limits.message_bytes)?);
            }
        };
        if items > ITEMS_MAX {
            return Err(AgentError::Quota(format!(
                "a call has at most {ITEMS_MAX} headers, or texts, or turns, tools, tool calls and images"
            )));
        }
        Ok(Over::check("external_bytes", bytes, limits.external_bytes)?)
    }
}

impl Prompt {
    /// The bytes of all its texts.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let turns = self.turns.iter().map(|turn| {
            let calls = turn.tool_calls.iter();
            let calls = calls.map(|call| call.id.len() + call.name.len() + call.arguments.len());
            let answered = turn.tool_call_id.as_ref().map_or(0, String::len);
            turn.text.len() + answered + calls.sum::<usize>()
        });
        let tools = self.tools.iter();
        let tools =
            tools.map(|tool| tool.name.len() + tool.description.len() + tool.input_schema.len());
        self.model.len() + turns.chain(tools).sum::<usize>()
    }
}

impl PromptOptions {
    fn bytes(&self) -> usize {
        let images = self.images.iter().map(|(_, url)| url);
        let texts = images.chain(&self.tool_choice).chain(&self.schema);
        texts.map(String::len).sum()
    }
}

impl State {
    /// Starts a call, and returns its number.
    pub(crate) fn begin_external(&self, call: ExternalCall) -> Result<u32, CallError> {
        call.check(&self.limits)?;
        Ok(self.host.begin_external(call)?)
    }

    /// Waits for the next event of one of `calls`. The wait counts neither as `wall` nor as `cpu`.
    pub(crate) async fn external_event(
        &mut self,
        calls: Vec<u32>,
        timeout: Option<Duration>,
    ) -> Result<Option<(u32, ExternalEvent)>> {
        let Some((call, event)) = self.wait(self.host.external_event(calls, timeout)).await? else {
            return Ok(None);
        };
        if event.is_suspension() {
            return Err(self.stop(Fault::Suspended));
        }
        if matches!(event, ExternalEvent::Text(_)) {
            self.calls = self.calls.saturating_sub(CALLS_OF_PIECE);
        }
        Ok(Some((call, event.checked(&self.limits))))
    }

    async fn next_event(&mut self, call: u32) -> Result<ExternalEvent> {
        let event = self.external_event(vec![call], None).await?;
        let ended = || ExternalEvent::Failed(CallError::new("failed", "the reaction has ended"));
        Ok(event.map_or_else(ended, |(_, event)| event))
    }

    /// Makes a call that has one event.
    async fn external(&mut self, call: ExternalCall) -> Result<ExternalEvent> {
        self.charge()?;
        match self.begin_external(call) {
            Ok(call) => self.next_event(call).await,
            Err(error) => Ok(ExternalEvent::Failed(error)),
        }
    }
}

impl From<CallError> for AgentError {
    fn from(CallError { kind, reason }: CallError) -> Self {
        match kind.as_str() {
            "denied" => Self::Denied(reason),
            "not-found" => Self::NotFound(reason),
            "quota" | "busy" => Self::Quota(reason),
            "invalid" => Self::Invalid(reason),
            "failed" => Self::Failed(reason),
            // The variants of the contract are fixed.
            _ => Self::Failed(format!("{kind}: {reason}")),
        }
    }
}

impl From<CallError> for models::ModelError {
    fn from(CallError { kind, reason }: CallError) -> Self {
        Self { kind, reason }
    }
}

impl secrets::Host for State {
    async fn get(&mut self, name: String) -> Result<Result<Vec<u8>, AgentError>> {
        Ok(match self.external(ExternalCall::Secret(name)).await? {
            ExternalEvent::Value(value) => Ok(value),
            other => Err(other.into_error().into()),
        })
    }

    fn placeholder(&mut self, name: String) -> Result<Result<String, AgentError>> {
        self.charge()?;
        Ok(self.host.placeholder(&name))
    }
}

impl tools::Host for State {
    async fn call(
        &mut self,
        name: String,
        arguments: String,
    ) -> Result<Result<String, AgentError>> {
        Ok(
            match self.external(ExternalCall::Tool(name, arguments)).await? {
                ExternalEvent::Value(json) => Ok(String::from_utf8(json)?),
                other => Err(other.into_error().into()),
            },
        )
    }

    async fn list_tools(&mut self) -> Result<Result<Vec<Tool>, AgentError>> {
        Ok(match self.external(ExternalCall::ListTools).await? {
            ExternalEvent::Tools(tools) => Ok(tools),
            other => Err(other.into_error().into()),
        })
    }
}

impl http::Host for State {
    async fn fetch(
        &mut self,
        request: HttpRequest,
    ) -> Result<Result<HttpResponse, http::FetchError>> {
        Ok(match self.external(ExternalCall::Fetch(request)).await? {
            ExternalEvent::Response(response) => Ok(response),
            other => {
                let CallError { kind, reason } = other.into_error();
                Err(http::FetchError { kind, reason })
            }
        })
    }
}

impl models::Host for State {
    async fn complete(&mut self, prompt: Prompt) -> Result<Result<Completion, models::ModelError>> {
        let call = ExternalCall::Complete(prompt, self.prompt_options.take());
        Ok(match self.external(call).await? {
            ExternalEvent::Completion(completion) => Ok(completion),
            other => Err(other.into_error().into()),
        })
    }

    fn start(&mut self, prompt: Prompt) -> Result<Result<u32, models::ModelError>> {
        self.charge()?;
        let call = ExternalCall::CompleteStream(prompt, self.prompt_options.take());
        Ok(self.begin_external(call).map_err(Into::into))
    }

    async fn next_piece(&mut self, id: u32) -> Result<Result<models::Piece, models::ModelError>> {
        self.charge()?;
        Ok(match self.next_event(id).await? {
            ExternalEvent::Text(text) => Ok(models::Piece::Text(text)),
            ExternalEvent::Completion(completion) => Ok(models::Piece::Done(completion)),
            other => Err(other.into_error().into()),
        })
    }

    fn close(&mut self, id: u32) -> Result<()> {
        self.charge()?;
        self.host.end_external(id);
        Ok(())
    }

    fn set_options(&mut self, options: PromptOptions) -> Result<()> {
        self.charge()?;
        self.prompt_options = Some(Box::new(options));
        Ok(())
    }

    async fn embed(
        &mut self,
        model: String,
        texts: Vec<String>,
        dimensions: Option<u32>,
    ) -> Result<Result<Vec<Vec<f32>>, models::ModelError>> {
        let (count, call) = (texts.len(), ExternalCall::Embed(model, texts, dimensions));
        Ok(match self.external(call).await? {
            ExternalEvent::Value(bytes) => {
                let (numbers, _) = bytes.as_chunks();
                let vectors = numbers.chunks((numbers.len() / count.max(1)).max(1));
                let vector =
                    |one: &[[u8; 4]]| one.iter().copied().map(f32::from_le_bytes).collect();
                Ok(vectors.map(vector).collect())
            }
            other => Err(other.into_error().into()),
        })
    }
}

impl parts::Host for State {
    async fn send_now(
        &mut self,
        content_type: String,
        content: Vec<u8>,
    ) -> Result<Result<(), AgentError>> {
        Ok(
            match self
                .external(ExternalCall::Part(content_type, content))
                .await?
            {
                ExternalEvent::End => Ok(()),
                other => Err(other.into_error().into()),
            },
        )
    }
}
