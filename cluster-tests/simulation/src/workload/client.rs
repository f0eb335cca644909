//! Clients. Each sends its tasks one after the other, in one conversation, to any node. It repeats a durable one under the same
//! idempotency key until it is accepted, and sometimes gives up instead.

use std::{sync::Arc, time::Duration};

use caxton_actors::{
    envelope::{Delivery, Performative},
    gateway::{Accepted, Refusal, RequestError},
    new_message::NewMessage,
    ports::LedgerError,
};
use caxton_capabilities::{Address, ConversationId, Digest, MessageId, Principal};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use uuid::{Builder, Uuid};

use super::{
    agents,
    program::message,
    stream,
    task::{self, Answer, Attempt, Manner, Mix, Origin, Step, TaskId},
};
use crate::{
    chance, cluster,
    events::{self, Subject},
    machine::NodeId,
    node::Node,
    scheduler,
};

/// How long a node waits for a reply, and how long a client waits for a node.
const REPLY_WITHIN: Duration = Duration::from_secs(2);
const ANSWER_WITHIN: Duration = Duration::from_secs(4);

pub(crate) fn operator() -> Principal {
    "operator:admin".parse().expect("it is a valid principal")
}

/// Sends tasks until `enough` is cancelled. It pauses for up to `pause_ms_max` before each.
pub(crate) async fn keep_sending(
    client: usize,
    mix: Mix,
    pause_ms_max: u64,
    enough: CancellationToken,
) {
    use Manner::{AtMostOnce, Inform, Query, Request};
    while !enough.is_cancelled() {
        sleep(chance::millis(0..=pause_ms_max)).await;
        let manner = chance::pick(&[Inform, Inform, Request, Request, Request, AtMostOnce, Query]);
        let is_durable = matches!(manner, Inform | Request);
        let depth = if is_durable { 2 } else { 0 };
        let id = mix.task(agents::any(), Origin::Client(client, manner), depth);
        if task::with(id, |task| task.steps.contains(&Step::Part)) {
            tokio::spawn(stream::follow(id));
        }
        loop {
            let attempt = send(id, node_for(&task::receiver(id))).await;
            // A client also repeats a request whose answer it has lost.
            let is_done = attempt.is_accepted() && chance::percent(95);
            if is_done || !is_durable || chance::percent(10) || enough.is_cancelled() {
                break;
            }
            sleep(chance::millis(10..=300)).await;
        }
    }
}

/// The API passes a request for a pinned agent to its node.
pub(crate) fn node_for(receiver: &Address) -> NodeId {
    if *receiver == agents::address(agents::PINNED) {
        return agents::PINNED_NODE;
    }
    chance::pick(&cluster::members())
}

/// The id of a client's durable task, which its idempotency key decides.
pub(super) fn key_of(id: TaskId) -> MessageId {
    let key = Digest::of(id.to_string().as_bytes())
        .0
        .first_chunk()
        .copied();
    MessageId::from_uuid(Builder::from_custom_bytes(key.unwrap_or_default()).into_uuid())
}

/// Sends the task of a client once, and records the answer.
pub(crate) async fn send(id: TaskId, node: NodeId) -> Attempt {
    let (Origin::Client(client, manner), receiver) =
        (task::with(id, |task| task.origin), task::receiver(id))
    else {
        unreachable!("agents send the other tasks");
    };
    let (performative, delivery) = match manner {
        Manner::Inform => (Performative::Inform, Delivery::AtLeastOnce),
        Manner::Request => (Performative::Request, Delivery::AtLeastOnce),
        Manner::AtMostOnce => (Performative::Request, Delivery::AtMostOnce),
        Manner::Query => (Performative::Query, Delivery::AtMostOnce),
    };
    let message = NewMessage {
        id: (delivery == Delivery::AtLeastOnce).then(|| key_of(id)),
        sender: operator(),
        conversation: Some(ConversationId::from_uuid(Uuid::from_u128(
            1 + client as u128,
        ))),
        delivery: Some(delivery),
        ..message(id, performative)
    };
    let sent_ms = scheduler::now_ms();
    events::record(
        Subject::Task(id),
        format!("client {client} sends {manner:?} for {receiver} to {node}"),
    );
    let answer = if cluster::running(node).is_some() {
        let answer = cluster::on(node, |node| submit(node, id, message));
        let answer = timeout(ANSWER_WITHIN, answer).await;
        answer.ok().flatten().unwrap_or(Answer::Unknown)
    } else {
        Answer::Refused("down")
    };
    events::record(
        Subject::Task(id),
        format!("client {client} gets {answer:?}"),
    );
    let attempt = Attempt {
        sent_ms,
        answered_ms: scheduler::now_ms(),
        answer,
    };
    task::with(id, |task| task.attempts.push(attempt.clone()));
    attempt
}

async fn submit(node: Arc<Node>, id: TaskId, message: NewMessage) -> Answer {
    let (gateway, is_durable) = (&node.tree.gateway, message.id.is_some());
    let accepted = |accepted: Accepted| match accepted.duplicate {
        _ if !is_durable => Answer::Unknown,
        true => Answer::Duplicate,
        false => Answer::Accepted,
    };
    if message.performative == Performative::Inform {
        return (gateway.send(message).await).map_or_else(|why| refused(id, &why), accepted);
    }
    match gateway.request(message, REPLY_WITHIN).await {
        Ok((first, reply)) => {
            let text = String::from_utf8_lossy(&reply.content);
            text.parse()
                .map(Answer::Replied)
                .unwrap_or_else(|_failure| {
                    events::record(Subject::Task(id), format!("the reply is {text}"));
                    accepted(first)
                })
        }
        Err(RequestError::Refused(refusal)) => refused(id, &refusal),
        Err(
            RequestError::NoAnswer {
                accepted: first, ..
            }
            | RequestError::NodeStopped { accepted: first },
        ) => accepted(first),
    }
}

fn refused(id: TaskId, refusal: &Refusal) -> Answer {
    events::reach(&format!("a client was refused: {}", refusal.kind()));
    events::record(Subject::Task(id), refusal.to_string());
    match refusal {
        Refusal::NoLeader {
            may_be_stored: true,
            ..
        }
        | Refusal::NotDurable(LedgerError::Deposed) => Answer::Unknown,
        _ => Answer::Refused(refusal.kind()),
    }
}
