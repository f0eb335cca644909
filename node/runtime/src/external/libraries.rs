//! Serves the HTTP requests in which the library of a provider has the node's key: each is a call of a model, with its rights,
//! budgets, approvals and retries. `caxton_protocols::models` translates them. A journal stores the response like any other.

use std::{sync::atomic::Ordering, time::Duration};

use caxton_access::state::of_tenant;
use caxton_actors::ports::unix_ms;
use caxton_capabilities::{Action, ExternalKind, PolicyAction};
use caxton_egress::{CallFailure, FailureKind, models::Prompt};
use caxton_protocols::models::{ModelRequest, ResponseWriter, Work, error_response, is_for_node};
use caxton_sandbox::{ExternalCall, ExternalEvent, HttpRequest, HttpResponse};
use serde_json::Value;
use tokio::sync::mpsc;

use super::{
    call::{Call, Caller, Position, with_retries},
    models::{IMAGE_TOKENS, ModelCall, Output, tokens_of},
};

/// The request, if a call is one of a library to the node's models.
pub(super) fn library_request(call: &ExternalCall) -> Option<&HttpRequest> {
    match call {
        ExternalCall::Fetch(request) | ExternalCall::FetchStream(request)
            if is_for_node(&request.headers) =>
        {
            Some(request)
        }
        _ => None,
    }
}

/// Makes such a call. A failure before the response has begun becomes a response, so that the library reports its cause.
pub(super) async fn respond(
    caller: &Caller,
    position: Position,
    call: ExternalCall,
    events: &mpsc::Sender<ExternalEvent>,
) -> Result<ExternalEvent, CallFailure> {
    let is_chunked = matches!(call, ExternalCall::FetchStream(_));
    let (status, headers, body) = match with_retries(caller, position, call, events).await {
        Err(failure) if !caller.has_responded.load(Ordering::Relaxed) => error_response(&failure),
        result => return result,
    };
    let head = HttpResponse {
        status,
        headers,
        body: Vec::new(),
    };
    if !is_chunked {
        return Ok(ExternalEvent::Response(HttpResponse {
            body: body.into(),
            ..head
        }));
    }
    for event in [ExternalEvent::Head(head), ExternalEvent::Data(body.into())] {
        // Without a receiver this task is being cancelled.
        let _ended = events.send(event).await;
    }
    Ok(ExternalEvent::End)
}

/// The response to a library. Its head waits for the first bytes, so that an earlier failure has its status.
struct LibraryResponse<'a> {
    call: &'a Call<'a>,
    writer: ResponseWriter,
    pause_max: Duration,
    /// Set if the program takes the body at once.
    whole: Option<Vec<u8>>,
    bytes: usize,
}

impl LibraryResponse<'_> {
    fn head(&self) -> HttpResponse {
        HttpResponse {
            status: 200,
            headers: self.writer.headers(),
            body: Vec::new(),
        }
    }

    async fn write(&mut self, text: String) -> Result<(), CallFailure> {
        let caller = self.call.caller;
        self.bytes += text.len();
        if self.bytes > caller.limits.external_bytes {
            let max = caller.limits.external_bytes;
            return Err(FailureKind::TooLarge.because(format!("the response has more than {max} bytes, which is the agent's limit `external_bytes`")));
        }
        if let Some(whole) = &mut self.whole {
            whole.extend(text.as_bytes());
            return Ok(());
        }
        if !caller.has_responded.swap(true, Ordering::Relaxed) {
            self.call.emit(ExternalEvent::Head(self.head())).await;
        }
        self.call.emit(ExternalEvent::Data(text.into())).await;
        Ok(())
    }
}

impl Output for LibraryResponse<'_> {
    fn is_streamed(&self) -> bool {
        self.writer.is_streamed()
    }

    fn pause_max(&self) -> Duration {
        self.pause_max
    }

    async fn pass_on(&mut self, text: String) -> Result<(), CallFailure> {
        let events = self.writer.text(&text);
        self.write(events).await
    }
}

/// By the size of the request, in which base 64 says nothing about the tokens of an image.
fn estimate(body: &[u8], prompt: &Prompt) -> u64 {
    let images = || prompt.turns.iter().flat_map(|turn| &turn.images);
    let encoded: usize = images().map(|image| image.base64.len()).sum();
    tokens_of(body.len().saturating_sub(encoded)) + images().count() as u64 * IMAGE_TOKENS
}

impl Call<'_> {
    /// The name of the model that a library means: the one with this name, or else one that its provider calls so. Of those it is
    /// the first that the agent may use.
    fn model_named(&self, wanted: &str) -> Result<String, CallFailure> {
        let in_force = self.service.access.in_force();
        let all = || of_tenant(&in_force.access.models, &self.caller.address.tenant);
        let may_use = |name: &&str| {
            let request = (PolicyAction::Execute, ExternalKind::Model, *name);
            self.right(Action::Model, name)
                .is_ok_and(|right| self.decide(&in_force, Some(&right), request, None).is_ok())
        };
        let own = all().filter(|(name, _)| name.agent.as_str() == wanted);
        let names: Vec<&str> = own
            .chain(all().filter(|(_, row)| row.model == wanted))
            .map(|(name, _)| name.agent.as_str())
            .collect();
        if let Some(name) = names
            .iter()
            .copied()
            .find(may_use)
            .or(names.first().copied())
        {
            return Ok(name.to_owned());
        }
        let usable: Vec<_> = all()
            .map(|(name, _)| name.agent.as_str())
            .filter(may_use)
            .collect();
        Err(FailureKind::NotFound.because(format!(
            "the tenant has no model `{wanted}`: `caxton model add` adds it. The agent may use: {}",
            if usable.is_empty() {
                "none".to_owned()
            } else {
                usable.join(", ")
            }
        )))
    }

    pub(super) async fn serve_library(
        &self,
        request: HttpRequest,
        is_chunked: bool,
    ) -> Result<ExternalEvent, CallFailure> {
        let now_s = unix_ms(self.service.environment.now()) / 1_000;
        let ModelRequest {
            model,
            work,
            writer,
        } = ModelRequest::parse(
            (&request.method, &request.url, &request.body),
            self.idempotency_key(),
            now_s,
        )?;
        self.record.set_target(&model);
        let name = self.model_named(&model)?;
        self.record.set_target(&name);
        // As the node has read it: of two equal keys only the last counts.
        let shown = || {
            format!(
                "{:#}",
                serde_json::from_slice::<Value>(&request.body).unwrap_or_default()
            )
        };
        let show = Box::new(|| (format!("model {name}"), shown().into()));
        let mut response = LibraryResponse {
            call: self,
            writer,
            pause_max: request
                .timeout_ms
                .map_or(Duration::MAX, Duration::from_millis),
            whole: (!is_chunked).then(Vec::new),
            bytes: 0,
        };
        let rest = match work {
            Work::Complete(prompt) => {
                let call = ModelCall {
                    name: &name,
                    estimate: estimate(&request.body, &prompt),
                    show,
                };
                let completion = self.generate(call, *prompt, &mut response).await?;
                response.writer.finish(&completion)
            }
            Work::Embed { texts, dimensions } => {
                let embeddings = self.embed((&name, show), &texts, dimensions).await?;
                response.writer.embeddings(&embeddings)
            }
        };
        response.write(rest).await?;
        let head = response.head();
        Ok(response.whole.map_or(ExternalEvent::End, |body| {
            ExternalEvent::Response(HttpResponse { body, ..head })
        }))
    }
}
