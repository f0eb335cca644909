//! A request whose reply is streamed in parts.

use std::sync::Arc;

use axum::{http::Method, response::Response};
use caxton_actors::{
    gateway::{Channel, Lagged, Listener},
    ports::{Ids as _, with_stored_reply},
};
use caxton_api::{
    paths,
    types::{ReplyEvent, SendMessage, Sent},
};
use caxton_capabilities::{PolicyAction, ResourceId, TraceId};
use futures_util::{FutureExt as _, future::BoxFuture};

use super::{
    call::Call,
    convert,
    forward::Resend,
    messages::{send_here, send_message},
    new_message::{id_of, key_of, receiver},
    permit::RequestedAction,
    problem::{Answer, Failure},
    streams::{self, Next, Source, StreamRights},
};

pub(crate) async fn stream_reply(call: &Call) -> Answer<Response> {
    let (context, caller) = (&call.context, &call.caller);
    let body: SendMessage = call.body()?;
    let headers = call.headers();
    let trace = call.trace;
    let receiver = receiver(&body.to)?;
    if body.wait_ms.is_none() {
        return Err(Failure::invalid("a streamed reply needs wait_ms"));
    }
    if call.is_dry_run {
        return Box::pin(send_message(call)).await;
    }
    // SECURITY: only the receiver's node verifies signatures, so that each is used once in the whole cluster.
    if body.signature.is_some()
        && caller.origin.forwarded_by.is_none()
        && let Some(forwarding) = &context.forwarding
        && let Some(to) = forwarding.node_of(&receiver)
    {
        let request = Resend {
            to,
            method: Method::POST,
            path: paths::REPLY_STREAM.to_owned(),
            headers,
            body: &body,
        };
        return Box::pin(forwarding.resend(caller, request)).await;
    }
    // `send_here` authorizes the request; until then the listener receives nothing.
    let node = context.seen(caller);
    let keyed = key_of(headers, &body)?.map(|key| id_of(&caller.principal, &key));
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
    let slot = context.stream_slot()?;
    let requested = RequestedAction {
        action: PolicyAction::Send,
        resource: context.resource(ResourceId::Agent(receiver.clone())),
    };
    let (sending, sender, sent_with) = (Arc::clone(context), caller.clone(), headers.clone());
    let request = async move {
        let sent = send_here(
            &sending,
            &sender,
            trace,
            &sent_with,
            receiver,
            body,
            Some(id),
        )
        .await;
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
        context: Arc::clone(context),
        caller: caller.clone(),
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
