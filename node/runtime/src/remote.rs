//! The calls of a program that runs on a device: requests to its local endpoint, and parts of its reply. They have the host of a
//! program in the sandbox, and so its rights, budgets, approvals and journal.

use std::{collections::BTreeMap, sync::Arc};

use caxton_actors::{
    envelope::{Envelope, Spending},
    ports::{ProgramFailure, Reaction, StartOrder},
    runs::CANCELLED,
};
use caxton_egress::FailureKind;
use caxton_protocols::{
    models::{NODE_KEY, error_response},
    tools::{Response, ToolsRequest, ToolsWork},
};
use caxton_sandbox::{CallError, ExternalCall, ExternalEvent, Host as _, HttpRequest, SUSPENDED};

use crate::{host::ProgramHost, imports::AgentHost};

const MODEL_PATHS: [&str; 4] = [
    "/v1/chat/completions",
    "/v1/responses",
    "/v1/embeddings",
    "/v1/messages",
];
const TOOLS_PATH: &str = "/mcp";

/// A call that has not begun.
#[derive(Debug)]
pub struct RemoteCall {
    call: ExternalCall,
    tools: Option<ToolsRequest>,
}

impl RemoteCall {
    /// A request to the local endpoint.
    ///
    /// # Errors
    /// Its response, if it needs no call.
    pub fn post(
        path: &str,
        headers: &BTreeMap<String, String>,
        body: Vec<u8>,
    ) -> Result<Self, Response> {
        if path == TOOLS_PATH {
            let (request, work) = ToolsRequest::parse(headers, &body)?;
            let call = match work {
                ToolsWork::List => ExternalCall::ListTools,
                ToolsWork::Call(name, arguments) => ExternalCall::Tool(name, arguments),
            };
            let tools = Some(request);
            return Ok(Self { call, tools });
        }
        if !MODEL_PATHS.contains(&path) {
            let paths = MODEL_PATHS.join(", ");
            let reason = format!("the endpoint has only the paths {paths} and {TOOLS_PATH}");
            let (status, _, body) = error_response(&FailureKind::NotFound.because(reason));
            return Err((status, body));
        }
        // SECURITY: with this key a request never leaves the node.
        let call = ExternalCall::FetchStream(HttpRequest {
            method: "POST".to_owned(),
            url: format!("https://device.invalid{path}"),
            headers: vec![("x-api-key".to_owned(), NODE_KEY.to_owned())],
            body,
            timeout_ms: None,
            follow_redirects: false,
        });
        Ok(Self { call, tools: None })
    }

    #[must_use]
    pub const fn part(content_type: String, content: Vec<u8>) -> Self {
        let call = ExternalCall::Part(content_type, content);
        Self { call, tools: None }
    }
}

/// A call that has begun.
#[derive(Debug)]
pub struct BegunCall {
    number: u32,
    tools: Option<ToolsRequest>,
}

/// What a call reports. Only the first two are followed by more.
#[derive(Debug)]
pub enum CallEvent {
    /// The status and the content type.
    Head(u16, String),
    Data(Vec<u8>),
    End,
    Whole(Response),
    Failed {
        kind: String,
        reason: String,
    },
    /// The run waits for an approval, or was cancelled. The program must not take that for an error of the call, and handle it.
    EndsAttempt(ProgramFailure),
}

/// One attempt of a message on a device. Dropping it cancels its calls.
pub struct RemoteHost(AgentHost);

impl std::fmt::Debug for RemoteHost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RemoteHost")
    }
}

impl RemoteHost {
    /// # Errors
    /// This node cannot use a secret of the agent's models or tools, or cannot audit a restricted message.
    pub async fn new(
        node: &ProgramHost,
        order: &StartOrder,
        handled: Arc<Envelope>,
    ) -> Result<Self, ProgramFailure> {
        node.require_secrets(order, false).await?;
        let audited = node.external.audit_read(&handled).await;
        audited.map_err(ProgramFailure::unavailable)?;
        let limits = Arc::new(node.limits_of(&order.version)?);
        let host = AgentHost::new(order, node.clone(), limits);
        host.authority.begin(Some(handled));
        Ok(Self(host))
    }

    /// # Errors
    /// The kind and the reason, if the call exceeds a limit.
    pub fn begin(
        &self,
        RemoteCall { call, tools }: RemoteCall,
    ) -> Result<BegunCall, (String, String)> {
        call.check(&self.0.limits)
            .and_then(|()| self.0.begin_external(call))
            .map(|number| BegunCall { number, tools })
            .map_err(CallError::from)
            .map_err(|error| (error.kind, error.reason))
    }

    /// # Cancel safety
    /// Safe: no event is lost.
    pub async fn next(&self, call: &BegunCall) -> CallEvent {
        let event = self.0.external_event(vec![call.number], None).await;
        match (event.map(|(_, event)| event), &call.tools) {
            (Some(ExternalEvent::Failed(error)), _) if error.kind == SUSPENDED => {
                let reason = "the run waits for an approval, and is then delivered again";
                CallEvent::EndsAttempt(ProgramFailure::unavailable(reason.to_owned()))
            }
            (Some(ExternalEvent::Failed(error)), _) if error.kind == CANCELLED => {
                CallEvent::EndsAttempt(ProgramFailure::lasting(CANCELLED, error.reason))
            }
            (Some(ExternalEvent::Failed(error)), Some(request)) => {
                CallEvent::Whole(request.failed(&error.kind, &error.reason))
            }
            (Some(ExternalEvent::Failed(CallError { kind, reason })), None) => {
                CallEvent::Failed { kind, reason }
            }
            (Some(ExternalEvent::Tools(tools)), Some(request)) => {
                let fields = tools
                    .iter()
                    .map(|tool| [&*tool.name, &tool.description, &tool.input_schema]);
                CallEvent::Whole(request.listed(fields))
            }
            (Some(ExternalEvent::Value(result)), Some(request)) => {
                CallEvent::Whole(request.called(&result))
            }
            (Some(ExternalEvent::Head(head)), None) => {
                let mut headers = head.headers.into_iter();
                let found = headers.find(|(name, _)| name == "content-type");
                CallEvent::Head(head.status, found.unwrap_or_default().1)
            }
            (Some(ExternalEvent::Data(bytes)), None) => CallEvent::Data(bytes),
            (Some(ExternalEvent::End), None) => CallEvent::End,
            _ => CallEvent::Failed {
                kind: FailureKind::Failed.as_str().to_owned(),
                reason: "the node has ended the call".to_owned(),
            },
        }
    }

    /// Writes a line of the node into the agent's log.
    pub fn log(&self, text: &str) {
        self.0.write_log("node", text);
    }

    /// Ends the attempt. Returns its result, unless the node has failed meanwhile, and what it has spent.
    pub async fn end(
        &self,
        result: Result<Reaction, ProgramFailure>,
    ) -> (Result<Reaction, ProgramFailure>, Spending) {
        self.0.authority.begin(None);
        if self.0.run.is_some() && result.is_ok() {
            Box::pin(self.0.close_calls()).await;
        }
        let (_, spent) = self.0.take_effects();
        let outage = self.0.take_outage().map(ProgramFailure::unavailable);
        (outage.map_or(result, Err), spent)
    }
}
