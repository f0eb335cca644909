//! A request whose reply is streamed in parts.
//!
//! The parts of a run come from its log, by `follower`. Those of other reactions are messages, which come from a listener. The client
//! receives the run's parts first, then those messages, and then the result.

mod follower;
mod unstored;

use std::{collections::HashSet, sync::Arc};

use axum::{http::Method, response::Response};
use caxton_actors::{
    envelope::{Delivery, Envelope},
    gateway::{Channel, Lagged, Listener},
    ports::{Ids as _, with_stored_reply},
    runs::parts::PartPosition,
};
use caxton_api::{
    codes, paths,
    types::{ReplyEvent, Reset, SendMessage, Sent},
    waits::HEAD_WITHIN,
};
use caxton_capabilities::{MessageId, PolicyAction, ResourceId, TraceId};
use futures_util::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, OptionFuture},
    stream::BoxStream,
};
use tokio::time::timeout;

use self::{
    follower::{FollowedEvent, FollowedRequest, Progress},
    unstored::UnstoredParts,
};
use super::{
    call::Call,
    convert,
    forward::Resend,
    messages::{send_here, send_message},
    new_message::{delivery, id_of, key_of, receiver},
    permit::RequestedAction,
    problem::{Answer, Failure},
    run_stream::{last_position, named},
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
    let keyed = key_of(headers, &body)?.map(|key| id_of(&caller.principal, &caller.own_key(key)));
    let position = if keyed.is_some() {
        last_position(headers)?
    } else {
        PartPosition::default()
    };
    let is_durable = delivery(&body, keyed.is_some())? == Delivery::AtLeastOnce;
    let id = keyed.unwrap_or_else(|| {
        let id = node.environment.message();
        // The next leader of a partition finds a durable request by its stored reply.
        if is_durable {
            with_stored_reply(id)
        } else {
            id
        }
    });
    let slot = context.reply_slot()?;
    let requested = RequestedAction {
        action: PolicyAction::Send,
        resource: context.resource(ResourceId::Agent(receiver.clone())),
    };
    let progress = Progress::default();
    // SECURITY: the run of a repeated request has parts before `send_here` has refused the repetition.
    let run = (is_durable && context.may(caller, &requested)).then(|| {
        let request = FollowedRequest {
            context: Arc::clone(context),
            caller: caller.clone(),
            headers: headers.clone(),
            receiver: receiver.clone(),
            id,
            trace,
            progress: progress.clone(),
        };
        request.follow(position)
    });
    let unstored = UnstoredParts::new(&node.tree.gateway, receiver.clone(), is_durable);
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
        has_ended: false,
        first: None,
        id,
        run,
        progress,
        position: (position.count > 0).then_some(position),
        logged: HashSet::new(),
        unstored,
        message: None,
        trace,
        sent: 0,
    };
    match timeout(HEAD_WITHIN, parts.step()).await.ok() {
        Some(Step::Ended(Some(Err(failure)))) => return Err(failure),
        step => parts.first = step,
    }
    let rights = StreamRights {
        context: Arc::clone(context),
        caller: caller.clone(),
        rights: vec![requested],
    };
    Ok(streams::answer(parts, rights, node.stop.clone(), slot))
}

enum Step {
    /// A part or a reset.
    Event(Box<ReplyEvent>),
    Lagged(u64),
    /// With the result of the request, the first time.
    Ended(Option<Answer<Box<Sent>>>),
}

struct Parts {
    id: MessageId,
    /// The events of the request's run, until they end or it is known to have none.
    run: Option<BoxStream<'static, FollowedEvent>>,
    progress: Progress,
    /// After the last of these events.
    position: Option<PartPosition>,
    /// The run's parts that also arrive as messages.
    logged: HashSet<String>,
    unstored: UnstoredParts,
    listener: Listener,
    /// The listener's next message, while parts of the run may be left.
    message: Option<Result<Arc<Envelope>, Lagged>>,
    request: Option<BoxFuture<'static, Answer<Sent>>>,
    /// The result of the request, while parts before it are left.
    result: Option<Answer<Box<Sent>>>,
    has_ended: bool,
    /// The step that has decided the status of the response.
    first: Option<Step>,
    trace: TraceId,
    sent: u64,
}

impl Parts {
    /// Cancel safe.
    async fn step(&mut self) -> Step {
        loop {
            if self.run.is_none()
                && let Some(step) = self.step_after_run()
            {
                return step;
            }
            tokio::select! {
                biased;
                Some(result) = OptionFuture::from(self.request.as_mut()) => self.end(result),
                message = self.listener.recv(), if self.message.is_none() => {
                    self.message = Some(message);
                    self.progress.accepted.cancel();
                }
                Some(event) = OptionFuture::from(self.run.as_mut().map(|run| run.next())) => match event {
                    Some(Ok((position, event))) => return self.step_of_run(position, event),
                    Some(Err(failure)) => self.end(Err(failure)),
                    None => self.run = None,
                },
            }
        }
    }

    fn end(&mut self, result: Answer<Sent>) {
        self.progress.accepted.cancel();
        self.progress.answered.cancel();
        if result.is_err() && self.run.take().is_some() && self.position.is_some() {
            // Parts of the run are left, and no message may overtake them.
            self.message = None;
            while matches!(self.listener.try_recv(), Some(Ok(_))) {}
        }
        (self.request, self.result) = (None, Some(result.map(Box::new)));
    }

    fn step_of_run(&mut self, position: PartPosition, event: ReplyEvent) -> Step {
        self.position = Some(position);
        if let Some(part) = &event.part
            && part.id != position.part_id(self.id).to_string()
        {
            self.logged.insert(part.id.clone());
        }
        Step::Event(Box::new(event))
    }

    /// The next step, if it needs no wait.
    fn step_after_run(&mut self) -> Option<Step> {
        if self.has_ended {
            return Some(Step::Ended(None));
        }
        while let Some(message) = self.message.take().or_else(|| self.listener.try_recv()) {
            let message = match message {
                Ok(message) => message,
                Err(Lagged { lost }) => return Some(Step::Lagged(lost)),
            };
            let mut event = ReplyEvent::default();
            if message.is_reset() {
                let keep = self.position.map_or(0, |position| position.count);
                event.reset = self.unstored.withdraw().then_some(Reset { keep });
            } else if self.unstored.has_other_leader() {
                return Some(self.end_after_failover());
            } else if !self.logged.contains(&message.id.to_string()) {
                self.unstored.add();
                event.part = Some(convert::message(&message));
            }
            if event.reset.is_some() || event.part.is_some() {
                return Some(Step::Event(Box::new(event)));
            }
        }
        let result = self.result.take()?;
        if result.is_ok() && self.unstored.has_other_leader() {
            return Some(self.end_after_failover());
        }
        self.has_ended = true;
        Some(Step::Ended(Some(result)))
    }

    fn end_after_failover(&mut self) -> Step {
        self.has_ended = true;
        Step::Ended(Some(Err(Failure::new(
            codes::NOT_READY,
            "another node has taken over the agent in the middle of its answer, whose parts are not stored: deploy the agent with a journal",
        ))))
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
            Step::Event(next) => event = *next,
            Step::Lagged(lost) => return Next::Lagged(lost),
            Step::Ended(Some(Ok(sent))) => event.sent = Some(*sent),
            Step::Ended(Some(Err(failure))) => event.problem = Some(failure.problem(self.trace)),
            Step::Ended(None) => return Next::End,
        }
        self.sent += 1;
        let id = self.position.map(|position| position.to_string());
        named(id.unwrap_or_else(|| self.sent.to_string()), event)
    }
}
