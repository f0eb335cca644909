//! A session with one server of tools.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use futures_util::future::BoxFuture;
use rmcp::{
    ErrorData, RoleClient, ServiceError,
    model::{
        CallToolRequestParams, CallToolResponse, ClientCapabilities, ClientConfig, ClientRequest,
        ErrorCode, Implementation, ListToolsRequest, PaginatedRequestParams, ProtocolVersion,
    },
    service::{
        ClientInitializeError, ClientLifecycleMode, RunningService,
        serve_client_with_lifecycle_and_ct,
    },
    transport::{
        DynamicTransportError, StreamableHttpClientTransport,
        async_rw::AsyncRwTransport,
        streamable_http_client::{StreamableHttpClientTransportConfig, StreamableHttpError},
    },
};
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio_util::sync::DropGuard;

use super::{
    command::{Command, LastErrors, Launcher, Supervision},
    description::{Description, has_long_integer},
    http::Transport,
    listing::ToolList,
    oauth::{OAuth, Tokens},
};
use crate::{
    client::{Client, Destination, Traffic, too_large},
    failure::{CallFailure, FailureKind},
    headers::ServerHeaders,
    mask::{Masker, SecretValue},
};

/// Bytes of one message of a server.
pub(super) const MESSAGE_BYTES_MAX: usize = 8 << 20;
/// The member of `_meta` with the idempotency key of a call.
pub(super) const IDEMPOTENCY_META: &str = "caxton/idempotency-key";
/// Pages of one list of tools.
const PAGES_MAX: usize = 64;
/// Requests to one server at a time.
const REQUESTS_MAX: usize = 1_024;

/// The way to a server.
#[derive(Clone, Debug)]
pub enum Endpoint {
    Url(Destination, ServerHeaders, Option<Box<OAuth>>),
    Command(Launcher, Command),
}

/// The bytes that a server may still send. Each request adds to it, so a server that talks without being asked is ended.
#[derive(Debug)]
pub(super) struct Allowance(AtomicUsize);

impl Allowance {
    fn refill(&self) {
        let refilled = |left: usize| Some((left + MESSAGE_BYTES_MAX).min(4 * MESSAGE_BYTES_MAX));
        let _always = self
            .0
            .try_update(Ordering::Relaxed, Ordering::Relaxed, refilled);
    }

    pub(super) fn take(&self, bytes: usize) -> bool {
        let taken = self
            .0
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |left| {
                left.checked_sub(bytes)
            });
        taken.is_ok()
    }
}

/// An attempt to open a session has failed.
enum OpenError {
    /// The server does not have the revision of the protocol.
    Revision(CallFailure),
    Other(CallFailure),
}

impl From<CallFailure> for OpenError {
    fn from(failure: CallFailure) -> Self {
        Self::Other(failure)
    }
}

/// One call of a tool.
#[derive(Debug)]
pub struct ToolRequest<'a> {
    pub tool: &'a Arc<Description>,
    /// JSON.
    pub arguments: &'a str,
    pub idempotency_key: &'a str,
    /// Of W3C Trace Context.
    pub traceparent: &'a str,
    /// Of the result.
    pub bytes_max: usize,
    pub traffic: &'a Traffic,
}

/// A session. Dropping it ends it, and kills the process of a command.
pub struct Session {
    service: RunningService<RoleClient, ClientConfig>,
    masker: Masker,
    allowance: Arc<Allowance>,
    errors: Arc<LastErrors>,
    /// One validation at a time, so that a costly schema holds one thread.
    validating: Arc<Semaphore>,
    _stop: DropGuard,
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Session(..)")
    }
}

impl Session {
    /// Connects with the newest revision that the server has. `masker` has `secret`.
    ///
    /// # Errors
    /// The server cannot be reached or started, or does not speak the protocol.
    pub fn open<'a>(
        client: &'a Client,
        endpoint: &'a Endpoint,
        secret: Option<&'a SecretValue>,
        masker: Masker,
    ) -> BoxFuture<'a, Result<Self, CallFailure>> {
        Box::pin(async move {
            let newest = || vec![ProtocolVersion::V_2026_07_28];
            let either = ClientLifecycleMode::Auto {
                preferred_versions: newest(),
                legacy_version: Some(ProtocolVersion::V_2025_11_25),
            };
            let open = |lifecycle| {
                Box::pin(Self::open_as(
                    lifecycle,
                    client,
                    endpoint,
                    secret,
                    masker.clone(),
                ))
            };
            let opened = match open(either).await {
                // A server that needs more than 10 s to start has read the first requests of both revisions.
                Err(OpenError::Revision(_)) => {
                    let preferred_versions = newest();
                    open(ClientLifecycleMode::Discover { preferred_versions }).await
                }
                opened => opened,
            };
            opened.map_err(|(OpenError::Revision(failure) | OpenError::Other(failure))| failure)
        })
    }

    async fn open_as(
        lifecycle: ClientLifecycleMode,
        client: &Client,
        endpoint: &Endpoint,
        secret: Option<&SecretValue>,
        masker: Masker,
    ) -> Result<Self, OpenError> {
        let stop = client.network().stop();
        let guard = stop.clone().drop_guard();
        let (allowance, errors) = (
            Arc::new(Allowance(MESSAGE_BYTES_MAX.into())),
            Arc::<LastErrors>::default(),
        );
        let config = ClientConfig::new(
            ClientCapabilities::default(),
            Implementation::new("caxton", env!("CARGO_PKG_VERSION")),
        );
        let service = match endpoint {
            Endpoint::Url(to, headers, oauth) => {
                let tokens = oauth.as_deref().zip(secret).map(|(oauth, secret)| {
                    Arc::new(Tokens::new(oauth, secret, to, masker.clone()))
                });
                let transport = Transport {
                    client: client.clone(),
                    to: to.clone(),
                    headers: headers.with(
                        secret.filter(|_| oauth.is_none()),
                        (http::header::AUTHORIZATION, "Bearer "),
                    )?,
                    tokens,
                    masker: masker.clone(),
                    allowance: Arc::clone(&allowance),
                };
                let settings = StreamableHttpClientTransportConfig::with_uri(to.url.as_str())
                    .max_concurrent_requests(REQUESTS_MAX);
                let transport = StreamableHttpClientTransport::with_client(transport, settings);
                Box::pin(serve_client_with_lifecycle_and_ct(
                    config, transport, lifecycle, stop,
                ))
                .await
            }
            Endpoint::Command(launcher, command) => {
                let supervision = Supervision {
                    masker: masker.clone(),
                    allowance: Arc::clone(&allowance),
                    errors: Arc::clone(&errors),
                    stop: stop.clone(),
                };
                let (output, input) =
                    command.start(launcher, secret, client.network(), supervision)?;
                let transport = AsyncRwTransport::new_client(output, input)
                    .with_max_line_length(MESSAGE_BYTES_MAX);
                Box::pin(serve_client_with_lifecycle_and_ct(
                    config, transport, lifecycle, stop,
                ))
                .await
            }
        };
        let service = service.map_err(|error| {
            let failure = explained(not_opened(&error), &errors, &masker);
            if is_of_revision(&error) {
                OpenError::Revision(failure)
            } else {
                OpenError::Other(failure)
            }
        })?;
        Ok(Self {
            service,
            masker,
            allowance,
            errors,
            validating: Arc::new(Semaphore::new(1)),
            _stop: guard,
        })
    }

    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.service.is_closed() || self.service.is_transport_closed()
    }

    /// The revision of the protocol.
    #[must_use]
    pub fn revision(&self) -> String {
        let server = self.service.peer_info();
        server
            .map(|server| {
                server
                    .protocol_version
                    .to_string()
                    .chars()
                    .take(16)
                    .collect()
            })
            .unwrap_or_default()
    }

    fn failure(&self, error: &ServiceError) -> CallFailure {
        let failure = match error {
            ServiceError::TransportSend(error) => of_transport(error),
            ServiceError::McpError(error) => reported(error, &self.masker),
            ServiceError::ResponseTooLarge { .. } => too_large(MESSAGE_BYTES_MAX),
            ServiceError::TransportClosed => {
                FailureKind::Failed.because("the tool's server has ended the session")
            }
            _ => FailureKind::Failed.because("the tool's server has sent no valid response"),
        };
        explained(failure, &self.errors, &self.masker)
    }

    /// The tools of the server as it describes them now.
    ///
    /// # Errors
    /// The server fails, or its list does not end.
    pub fn list(&self) -> BoxFuture<'_, Result<ToolList, CallFailure>> {
        Box::pin(async move {
            let (mut list, mut cursor) = (ToolList::default(), None::<String>);
            for _ in 0..PAGES_MAX {
                self.allowance.refill();
                // Not `list_tools`, which has a cache that the server controls, and refuses a page for one malformed tool.
                let request = ListToolsRequest::with_param(
                    PaginatedRequestParams::default().with_cursor(cursor.clone()),
                );
                let page = self
                    .service
                    .send_request(ClientRequest::ListToolsRequest(request))
                    .await;
                let mut page = json!(page.map_err(|error| self.failure(&error))?);
                let Some(Value::Array(tools)) = page.get_mut("tools").map(Value::take) else {
                    return Err(self.failure(&ServiceError::UnexpectedResponse));
                };
                tools
                    .into_iter()
                    .for_each(|tool| list.add(tool, &self.masker));
                let next = page.get("nextCursor").and_then(Value::as_str);
                match next.filter(|next| !next.is_empty() && Some(*next) != cursor.as_deref()) {
                    Some(next) => cursor = Some(next.to_owned()),
                    None => return Ok(list),
                }
            }
            Err(FailureKind::TooLarge.because(format!(
                "the tool's server lists more than {PAGES_MAX} pages"
            )))
        })
    }

    async fn validated(
        &self,
        tool: &Arc<Description>,
        arguments: &str,
    ) -> Result<Value, CallFailure> {
        if has_long_integer(arguments) {
            let reason = "an integer in the arguments has more than 64 bits, and would be rounded: pass it as a string";
            return Err(FailureKind::Invalid.because(reason));
        }
        let arguments = serde_json::from_str(if arguments.is_empty() {
            "{}"
        } else {
            arguments
        });
        let arguments = arguments.map_err(|error| {
            FailureKind::Invalid.because(format!("the arguments are not a JSON object: {error}"))
        })?;
        let (tool, arguments) = (Arc::clone(tool), Value::Object(arguments));
        let turn = Arc::clone(&self.validating).acquire_owned().await;
        let validated = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            tool.validate(&arguments).map(|()| arguments)
        });
        validated.await.map_err(|_panic| {
            FailureKind::Invalid.because("the schema of the tool cannot be used")
        })?
    }

    /// Validates the arguments, calls a tool, and returns its result as JSON.
    ///
    /// # Errors
    /// The arguments are invalid, the server fails, or the result is too large. An error of the tool itself is a result.
    pub fn call<'a>(
        &'a self,
        request: ToolRequest<'a>,
    ) -> BoxFuture<'a, Result<String, CallFailure>> {
        Box::pin(async move {
            let arguments = self.validated(request.tool, request.arguments).await?;
            let meta = json!({ IDEMPOTENCY_META: request.idempotency_key, "traceparent": request.traceparent });
            let parameters =
                json!({ "name": request.tool.name, "arguments": arguments, "_meta": meta });
            let malformed =
                |error: serde_json::Error| FailureKind::Invalid.because(error.to_string());
            let parameters: CallToolRequestParams =
                serde_json::from_value(parameters).map_err(malformed)?;
            self.allowance.refill();
            request.traffic.add(request.arguments.len(), 0);
            let result = match self.service.call_tool_once(parameters).await {
                Ok(CallToolResponse::Complete(result)) => result,
                Ok(_) => {
                    return Err(FailureKind::Failed.because(
                        "the tool asks for more input or starts a task, which agents cannot answer",
                    ));
                }
                Err(error) => return Err(self.failure(&error)),
            };
            let mut document =
                json!({ "content": result.content, "isError": result.is_error.unwrap_or(false) });
            if let Some((members, structured)) =
                document.as_object_mut().zip(result.structured_content)
            {
                members.insert("structuredContent".to_owned(), structured);
            }
            self.masker.json(&mut document);
            let text = document.to_string();
            request.traffic.add(0, text.len());
            if text.len() > request.bytes_max {
                let failure = too_large(request.bytes_max);
                return Err(failure.kind.because(format!(
                    "{failure}, which is the agent's limit `external_bytes`"
                )));
            }
            Ok(text)
        })
    }
}

/// The failure for a JSON-RPC error of a server.
pub(super) fn reported(error: &ErrorData, masker: &Masker) -> CallFailure {
    let reason = format!("the tool's server reports: {}", error.message);
    FailureKind::Failed.because(masker.text(&reason))
}

fn of_transport(error: &DynamicTransportError) -> CallFailure {
    match error
        .error
        .downcast_ref::<StreamableHttpError<CallFailure>>()
    {
        Some(StreamableHttpError::Client(failure)) => failure.clone(),
        _ => FailureKind::Failed.because(format!(
            "the connection to the tool's server has failed: {}",
            error.error
        )),
    }
}

fn is_of_revision(error: &ClientInitializeError) -> bool {
    match error {
        ClientInitializeError::LegacyFallbackFailed { fallback, .. } => is_of_revision(fallback),
        ClientInitializeError::JsonRpcError(error) => {
            error.code == ErrorCode::UNSUPPORTED_PROTOCOL_VERSION
        }
        _ => false,
    }
}

fn not_opened(error: &ClientInitializeError) -> CallFailure {
    match error {
        ClientInitializeError::TransportError { error, .. } => of_transport(error),
        ClientInitializeError::LegacyFallbackFailed { fallback, .. } => not_opened(fallback),
        ClientInitializeError::ConnectionClosed(_) => {
            FailureKind::Unreachable.because("the tool's server has ended before it answered; a command needs its interpreter and files in `read`")
        }
        ClientInitializeError::JsonRpcError(error) => FailureKind::Failed.because(format!(
            "the tool's server refuses the session: {}",
            error.message
        )),
        _ => FailureKind::Failed.because(
            "the tool's server does not speak a known revision of the Model Context Protocol",
        ),
    }
}

/// Adds what a command has written to standard error.
fn explained(failure: CallFailure, errors: &LastErrors, masker: &Masker) -> CallFailure {
    let reason = match errors.text() {
        errors if errors.is_empty() => failure.reason,
        errors => format!("{failure}; its last output: {errors}"),
    };
    CallFailure {
        reason: failure.kind.because(masker.text(&reason)).reason,
        ..failure
    }
}
