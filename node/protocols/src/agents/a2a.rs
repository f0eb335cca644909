//! A2A 1.0 in its binding to JSON-RPC. A task is a run; an agent without a journal answers with a message.

pub(super) mod card;
mod documents;
mod list;
mod updates;

use std::time::Duration;

use axum::response::Response;
use caxton_api::{
    codes,
    types::{Card, Message, Run, SendMessage, Sent},
};
use caxton_capabilities::{Digest, hex::hex};
use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    Request,
    client::{Client, success},
    events::{Event, Events},
    jsonrpc::{self, Call, Error},
    response::{self, Refusal},
    waiting::Form,
};
use crate::json::{event, field, is_true, shown, text};

const TASK_NOT_FOUND: i32 = -32001;
const TASK_NOT_CANCELABLE: i32 = -32002;
const PUSH_NOT_SUPPORTED: i32 = -32003;
const UNSUPPORTED_OPERATION: i32 = -32004;
const CONTENT_TYPE_NOT_SUPPORTED: i32 = -32005;
const VERSION_NOT_SUPPORTED: i32 = -32009;

/// How long `CancelTask` waits for the end of a run, which may compensate first: 5 s.
const CANCEL_CHECKS_MAX: usize = 25;
const CANCEL_PAUSE: Duration = Duration::from_millis(200);

/// The parts of one answer without a journal, as JSON: as many as a run may have.
const COLLECTED_BYTES_MAX: usize = 16 << 20;

pub(super) async fn call(request: Request) -> Response {
    let call = match Call::parse(&request.body) {
        Ok(call) => call,
        Err(error) => return error.respond(&Value::Null),
    };
    let is_stream = matches!(&*call.method, "SendStreamingMessage" | "SubscribeToTask");
    let patience = request.patience();
    let response = async move {
        let responded = respond(&request, &call).await;
        responded.unwrap_or_else(|error| error.respond(&call.id))
    };
    patience.respond(Form::of(is_stream), response).await
}

async fn respond(request: &Request, Call { id, method, params }: &Call) -> Result<Response, Error> {
    let is_other = |version: &str| version != "1.0" && !version.starts_with("1.0.");
    if request.header("a2a-version").is_some_and(is_other) || method.contains('/') {
        return Err(Error::new(
            VERSION_NOT_SUPPORTED,
            "the node speaks version 1.0 of A2A",
        ));
    }
    let agent = Agent {
        client: request.client(),
        card: card::described(request).await?,
    };
    if field(params, "/configuration/taskPushNotificationConfig").is_some()
        || method.contains("PushNotification")
    {
        return Err(Error::new(
            PUSH_NOT_SUPPORTED,
            "the node sends no push notifications: use SubscribeToTask",
        ));
    }
    let continued = text(params, "/message/taskId");
    if !continued.is_empty() {
        agent.run(&json!({ "id": continued })).await?;
        return Err(Error::new(
            UNSUPPORTED_OPERATION,
            "a task takes no further message: give only its `contextId`",
        ));
    }
    let result = match method.as_str() {
        "SendMessage" => agent.send(params).await?,
        "SendStreamingMessage" => return agent.stream(id, params).await,
        "SubscribeToTask" => return agent.subscribe(id, params).await,
        "GetTask" => documents::task(&agent.run(params).await?),
        "CancelTask" => documents::task(&agent.cancel(params).await?),
        "ListTasks" => list::tasks(&agent, params).await?,
        "GetExtendedAgentCard" => {
            return Err(Error::new(
                UNSUPPORTED_OPERATION,
                "the agent has only one card",
            ));
        }
        method => return Err(Error::unknown_method(method)),
    };
    Ok(response::json(200, &jsonrpc::result(id, &result)))
}

struct Agent {
    client: Client,
    card: Card,
}

impl Agent {
    fn address(&self) -> String {
        format!("{}/{}", self.card.tenant, self.card.name)
    }

    /// A context is an entity, or else a conversation. The id of the message is its idempotency key.
    fn message_of(&self, params: &Value) -> Result<SendMessage, Error> {
        let (id, context) = (
            text(params, "/message/messageId"),
            text(params, "/message/contextId"),
        );
        if id.is_empty() {
            return Err(Error::invalid("`message.messageId` is missing"));
        }
        let content = documents::content_of(params)
            .map_err(|reason| Error::new(CONTENT_TYPE_NOT_SUPPORTED, reason))?;
        let key = hex(&Digest::of(json!([self.address(), context, id]).to_string().as_bytes()).0);
        let (to, conversation) = match (self.card.has_entities, context) {
            (true, "") => (
                format!("{}/{}", self.address(), key.get(..32).unwrap_or_default()),
                None,
            ),
            (true, entity) => (format!("{}/{entity}", self.address()), None),
            (false, "") => (self.address(), None),
            (false, id) if id.starts_with("cnv_") => (self.address(), Some(id.to_owned())),
            (false, _) => {
                return Err(Error::invalid(
                    "an agent without entities takes only a `contextId` that it has returned",
                ));
            }
        };
        Ok(SendMessage {
            to,
            conversation,
            idempotency_key: Some(format!("a2a-{key}")),
            ..content
        })
    }

    async fn send(&self, params: &Value) -> Result<Value, Error> {
        let message = self.message_of(params)?;
        let to = message.to.clone();
        if !self.card.has_journal {
            return Ok(answer(&run_of(to, self.client.ask(message).await?), &[]));
        }
        let mut run = run_of(to.clone(), self.client.send(message.clone()).await?);
        if !is_true(params, "/configuration/returnImmediately") {
            run = match self.client.ask(message).await {
                Ok(sent) => ended(&self.client, run_of(to, sent)).await,
                // The client continues with the task.
                Err(Refusal { status: 504, .. }) => self.client.run(&run.id).await?,
                Err(refusal) => return Err(refusal.into()),
            };
        }
        Ok(json!({ "task": documents::task(&run) }))
    }

    async fn stream(self, id: &Value, params: &Value) -> Result<Response, Error> {
        let message = self.message_of(params)?;
        if !self.card.has_journal {
            let to = message.to.clone();
            let (parts, sent) = collected(self.client.stream(message).await?).await?;
            let only = event(&jsonrpc::result(id, &answer(&run_of(to, sent), &parts)));
            return Ok(response::events(stream::iter([only]).boxed()));
        }
        // The first event needs the id of the run. Its parts are stored, so none is lost before the second request.
        let run = run_of(message.to.clone(), self.client.send(message.clone()).await?);
        let client = self.client.clone();
        Ok(updates::respond(
            self.client,
            id,
            run,
            Box::pin(async move { client.stream(message).await }),
        ))
    }

    async fn subscribe(self, id: &Value, params: &Value) -> Result<Response, Error> {
        let run = self.run(params).await?;
        if run.has_ended() {
            return Err(Error::new(
                UNSUPPORTED_OPERATION,
                "the task has ended: use GetTask",
            ));
        }
        let events = self.client.stream_run(&run.id).await?;
        Ok(updates::respond(
            self.client,
            id,
            run,
            Box::pin(std::future::ready(Ok(events))),
        ))
    }

    /// The run that the parameters name, if it is one of this agent.
    async fn run(&self, params: &Value) -> Result<Run, Error> {
        let id = text(params, "/id");
        let unknown = || Error::new(TASK_NOT_FOUND, format!("unknown task `{}`", shown(id)));
        if !id.starts_with("msg_") {
            return Err(unknown());
        }
        match self.client.run(id).await {
            Ok(run)
                if run
                    .agent
                    .split('/')
                    .take(2)
                    .eq([&self.card.tenant, &self.card.name]) =>
            {
                Ok(run)
            }
            Ok(_)
            | Err(Refusal {
                status: 404 | 422, ..
            }) => Err(unknown()),
            Err(refusal) => Err(refusal.into()),
        }
    }

    async fn cancel(&self, params: &Value) -> Result<Run, Error> {
        let mut run = self.run(params).await?;
        match self.client.cancel_run(&run.id).await {
            Err(Refusal { status: 409, .. }) => {
                return Err(Error::new(TASK_NOT_CANCELABLE, "the task has ended"));
            }
            cancelled => cancelled?,
        }
        for _ in 0..CANCEL_CHECKS_MAX {
            if run.has_ended() {
                break;
            }
            sleep(CANCEL_PAUSE).await;
            run = self.client.run(&run.id).await?;
        }
        Ok(run)
    }
}

/// The valid parts of a stream, and its result. A2A streams only tasks, and an agent without a journal has no tasks.
async fn collected(mut events: Events) -> Result<(Vec<Message>, Sent), Refusal> {
    let (mut parts, mut bytes) = (Vec::new(), 0);
    loop {
        match events.next().await? {
            Event::Part(part) => {
                bytes += documents::part(&part).to_string().len();
                if bytes > COLLECTED_BYTES_MAX {
                    let reason = "the parts of this answer are too large for one message: deploy the agent with a journal";
                    return Err(Refusal::new(codes::TOO_LARGE, reason));
                }
                parts.push(*part);
            }
            Event::Reset(keep) => parts.truncate(keep),
            Event::Result(sent) => return Ok((parts, *sent)),
        }
    }
}

/// The answer of an agent without a journal: its `parts` and its reply, or only a reply that repeats them.
fn answer(run: &Run, parts: &[Message]) -> Value {
    let Ok(reply) = success(run.result.clone()) else {
        return json!({ "task": documents::task(run) });
    };
    let text: Option<String> = parts.iter().map(|part| part.content.as_deref()).collect();
    let is_repeated =
        (text.zip(reply.content.as_ref())).is_some_and(|(text, reply)| reply.starts_with(&text));
    let earlier = if is_repeated { &[] } else { parts };
    let all = Vec::from_iter(earlier.iter().chain([&reply]).map(documents::part));
    json!({ "message": documents::message(run, &all) })
}

/// What an accepted message shows of its run.
fn run_of(agent: String, sent: Sent) -> Run {
    let state = if sent.answer.is_some() {
        "succeeded"
    } else {
        "queued"
    };
    Run {
        id: sent.message,
        agent,
        conversation: sent.conversation,
        state: state.to_owned(),
        result: sent.answer,
        ..Run::default()
    }
}

/// Only the stored run shows that it was cancelled. It is gone if its entity has deleted itself.
async fn ended(client: &Client, answered: Run) -> Run {
    client
        .run(&answered.id)
        .await
        .ok()
        .filter(Run::has_ended)
        .unwrap_or(answered)
}
