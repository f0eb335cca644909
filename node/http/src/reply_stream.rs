//! A request whose reply is streamed in parts.

use std::sync::Arc;

use axum::{
    extract::State,
    http::{HeaderMap, Method},
    response::Response,
};
use caxton_actors::{
    gateway::{Channel, Lagged, Listener},
    ports::{Ids as _, with_stored_reply},
};
use caxton_api::{
    paths,
    types::{Problem, ReplyEvent, SendMessage, Sent},
};
use caxton_capabilities::{PolicyAction, ResourceId, TraceId};
use futures_util::{FutureExt as _, future::BoxFuture};

use super::{
    convert,
    extract::{Caller, JsonBody, NoQuery, RequestTrace},
    forward::Resend,
    messages::send_here,
    new_message::{id_of, idempotency_key, receiver},
    permit::{RequestedAction, Shared},
    problem::{Answer, Failure},
    streams::{self, Next, Source, StreamRights},
};

/// Sends a message, and streams the parts of its reply and then the reply. `wait_ms` is required, and limits the whole exchange.
///
/// Events are named `reply`. The last one has `sent` or `problem`. An error before the first part is an ordinary response. A client that
/// falls behind by 1,024 parts or 4 MiB gets a last event `lagged`. Parts are not stored: a repeated request receives only later ones.
#[utoipa::path(post, path = paths::REPLY_STREAM, tag = "messages", request_body = SendMessage,
    params(("Idempotency-Key" = Option<String>, Header, description = "1 to 128 visible ASCII characters; only for at-least-once delivery, which it makes the default")),
    responses((status = 200, description = "Server-sent events", body = ReplyEvent, content_type = "text/event-stream"),
        (status = 404, description = "The agent does not exist", body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "The agent is stopped", body = Problem, content_type = "application/problem+json"),
        (status = 413, description = "The body or the content is too large", body = Problem, content_type = "application/problem+json"),
        (status = 415, description = "The body is not JSON", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "A value is out of bounds", body = Problem, content_type = "application/problem+json"),
        (status = 504, description = "The message was accepted, but no part or reply arrived in time", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn stream_reply(
    State(plane): Shared,
    caller: Caller,
    RequestTrace(trace): RequestTrace,
    _none: NoQuery,
    headers: HeaderMap,
    JsonBody(body): JsonBody<SendMessage>,
) -> Answer<Response> {
    let receiver = receiver(&body.to)?;
    if body.wait_ms.is_none() {
        return Err(Failure::invalid("a streamed reply needs wait_ms"));
    }
    // SECURITY: only the receiver's node verifies signatures, so that each is used once in the whole cluster.
    if body.signature.is_some()
        && caller.origin.forwarded_by.is_none()
        && let Some(forwarding) = &plane.forwarding
        && let Some(to) = forwarding.node_of(&receiver)
    {
        let request = Resend {
            to,
            method: Method::POST,
            path: paths::REPLY_STREAM.to_owned(),
            headers: &headers,
            body: &body,
        };
        return Box::pin(forwarding.resend(&caller, request)).await;
    }
    // `send_here` authorizes the request; until then the listener receives nothing.
    let node = plane.seen(&caller);
    let keyed = idempotency_key(&headers)?.map(|key| id_of(&caller.principal, key));
    let id = keyed.unwrap_or_else(|| {
        let id = node.environment.message();
        // The next leader of a partition finds a durable request by its stored reply.
        let is_durable = body.delivery.as_deref() == Some("at-least-once");
        if is_durable {
            with_stored_reply(id)
        } else {
            id
        }
    });
    let slot = plane.stream_slot()?;
    let requested = RequestedAction {
        action: PolicyAction::Send,
        resource: plane.resource(ResourceId::Agent(receiver.clone())),
    };
    let (sending, sender) = (Arc::clone(&plane), caller.clone());
    let request = async move {
        let sent = send_here(&sending, &sender, trace, &headers, receiver, body, Some(id)).await;
        sent.map(|(_status, sent)| sent)
    };
    let mut parts = Parts {
        listener: node.tree.gateway.listen(Channel::Parts(id)),
        request: Some(request.boxed()),
        result: None,
        first: None,
        trace,
        sent: 0,
    };
    match parts.step().await {
        Step::Ended(Some(Err(failure))) => return Err(failure),
        step => parts.first = Some(step),
    }
    let rights = StreamRights {
        plane: Arc::clone(&plane),
        caller,
        rights: vec![requested],
    };
    Ok(streams::answer(parts, rights, node.stop.clone(), slot))
}

enum Step {
    Part(Result<caxton_api::types::Message, Lagged>),
    /// With the result of the request, the first time.
    Ended(Option<Answer<Sent>>),
}

struct Parts {
    listener: Listener,
    request: Option<BoxFuture<'static, Answer<Sent>>>,
    /// The result of the request, while parts before it are left.
    result: Option<Answer<Sent>>,
    /// The step that has decided the status of the response.
    first: Option<Step>,
    trace: TraceId,
    sent: u64,
}

impl Parts {
    async fn step(&mut self) -> Step {
        if let Some(request) = &mut self.request {
            tokio::select! {
                biased;
                result = request => (self.request, self.result) = (None, Some(result)),
                part = self.listener.recv() => return Step::Part(part.map(|part| convert::message(&part))),
            }
        }
        match self.listener.try_recv() {
            Some(part) => Step::Part(part.map(|part| convert::message(&part))),
            None => Step::Ended(self.result.take()),
        }
    }
}

impl Source for Parts {
    type Item = ReplyEvent;
    const EVENT: &'static str = "reply";

    async fn next(&mut self) -> Next<ReplyEvent> {
        let step = match self.first.take() {
            Some(step) => step,
            None => self.step().await,
        };
        let mut event = ReplyEvent::default();
        match step {
            Step::Part(Ok(part)) => event.part = Some(part),
            Step::Part(Err(Lagged { lost })) => return Next::Lagged(lost),
            Step::Ended(Some(Ok(sent))) => event.sent = Some(sent),
            Step::Ended(Some(Err(failure))) => event.problem = Some(failure.problem(self.trace)),
            Step::Ended(None) => return Next::End,
        }
        self.sent += 1;
        Next::Item(self.sent, event)
    }
}
