//! Messages: send a message, show its status, and stream messages live.

use std::{collections::BTreeSet, sync::Arc};

use axum::{
    Json,
    body::Body,
    http::{HeaderMap, HeaderValue, Method, StatusCode, header},
    response::{IntoResponse as _, Response},
};
use caxton_actors::{
    envelope::{Delivery, Envelope},
    gateway::{Accepted, Observer, Refusal, RequestError},
    new_message::NewMessage,
    ports::{KeyedRequest, Ledger as _, PartitionId, unix_ms},
};
use caxton_api::{
    codes, paths,
    queries::StreamQuery,
    types::{Leader, MessageEvent, MessageStatus, SendMessage, Sent},
};
use caxton_capabilities::{
    Address, Digest, EntityId, MessageId, Moment, PolicyAction, Principal, Reason, ResourceId,
    TraceId,
};
use caxton_files::full_disk;
use caxton_store::{MessageState, StoredLedger};
use serde::Serialize;
use tokio::{sync::broadcast::error::RecvError, time::Instant};

use super::{
    access::classes::{declared, refuse_lower_receiver},
    agents::suggestion,
    call::Call,
    convert::{message, micros, passing},
    entities::entity_id,
    extract::{Caller, name},
    forward::Resend,
    message_path,
    new_message::{key_of, new_message, receiver, wait},
    permit::{HandlerContext, Permitted},
    problem::{Answer, Failure},
    streams::{self, Next, Source, StreamRights},
};
use crate::{
    ledgers::{number, unless_deposed},
    runs,
};

/// Most agents that one stream can be filtered by.
const AGENTS_MAX: usize = 64;

/// The usual size of a response with a short reply.
const SENT_BYTES: usize = 1_024;

/// Why no agent answers during a freeze.
const FROZEN: &str =
    "an operator has frozen all programs: the message is handled when they run again";

/// Refuses messages before they fill the space that operators need: each is also an event in the audit log.
pub(super) fn refuse_on_full_disk(context: &HandlerContext) -> Answer<()> {
    if context.is_disk_full() {
        return Err(Failure::new(codes::NOT_DURABLE, full_disk::NO_SPACE));
    }
    Ok(())
}

/// Refuses a durable message on a node that reaches no other one again: neither it nor its effects might arrive.
pub(super) fn refuse_on_excluded_node(
    context: &HandlerContext,
    message: &NewMessage,
) -> Answer<()> {
    if message.delivery == Some(Delivery::AtLeastOnce) && context.is_excluded() {
        let detail =
            "this node is no longer a member of its cluster, and accepts no durable messages";
        return Err(Failure::new(codes::NOT_READY, detail).remedy("use another node"));
    }
    Ok(())
}

pub(crate) async fn send_message(call: &Call) -> Answer<Response> {
    let (context, caller) = (&call.context, &call.caller);
    let body: SendMessage = call.body()?;
    let headers = call.headers();
    let trace = call.trace;
    let (receiver, dry_run) = (receiver(&body.to)?, call.is_dry_run);
    // SECURITY: only the receiver's node verifies signatures, so that each is used once in the whole cluster.
    // Only that node knows what the receiver accepts, which a dry run reports.
    if (body.signature.is_some() || dry_run)
        && caller.origin.forwarded_by.is_none()
        && let Some(forwarding) = &context.forwarding
        && let Some(to) = forwarding.node_of(&receiver)
    {
        let request = Resend {
            to,
            method: Method::POST,
            path: [paths::MESSAGES, if dry_run { "?dry_run=true" } else { "" }].concat(),
            headers,
            body: &body,
        };
        return Box::pin(forwarding.resend(caller, request)).await;
    }
    if dry_run {
        let plan = message_path::plan(context, caller, trace, headers, receiver, body);
        return Ok(Json(Box::pin(plan).await?).into_response());
    }
    let (status, sent) = send_here(context, caller, trace, headers, receiver, body, None).await?;
    respond(status, &sent, 1)
}

/// A response with the results of this many messages. `Json` would grow its buffer several times.
pub(super) fn respond(
    status: StatusCode,
    results: &impl Serialize,
    messages: usize,
) -> Answer<Response> {
    let mut body = Vec::with_capacity(messages * SENT_BYTES);
    serde_json::to_writer(&mut body, results)
        .map_err(|error| Failure::internal("the answer cannot be encoded", &error))?;
    let json = HeaderValue::from_static("application/json");
    Ok((status, [(header::CONTENT_TYPE, json)], Body::from(body)).into_response())
}

/// Sends a message through the gateway of this node, with this `id` unless an idempotency key gives it one.
pub(super) async fn send_here(
    context: &HandlerContext,
    caller: &Caller,
    trace: TraceId,
    headers: &HeaderMap,
    receiver: Address,
    mut body: SendMessage,
    id: Option<MessageId>,
) -> Answer<(StatusCode, Sent)> {
    let mut wait = wait(body.wait_ms)?;
    caller.check_message(&body)?;
    let (signature, is_queued) = (body.signature.take(), body.queue);
    let key = key_of(headers, &body)?.map(|key| caller.own_key(key));
    let key = key.as_deref();
    let now_ms = unix_ms(context.now());
    let sender = &caller.principal;
    let class = declared(body.classification.as_deref())?;
    let mut outgoing = new_message(body, sender, receiver.clone(), key, trace, now_ms)?;
    if is_queued && (wait.is_some() || outgoing.delivery != Some(Delivery::AtLeastOnce)) {
        return Err(Failure::invalid(
            "only a message with at-least-once delivery can be queued, and its reply cannot be awaited",
        ));
    }
    refuse_on_full_disk(context)?;
    refuse_on_excluded_node(context, &outgoing)?;
    let node = context
        .permit(
            caller,
            PolicyAction::Send,
            ResourceId::Agent(receiver.clone()),
        )
        .await?;
    refuse_lower_receiver(context, caller, class, &receiver).await?;
    if let Some(text) = signature {
        let now = Moment::of(context.now());
        let now = now.ok_or_else(|| {
            Failure::new(
                codes::NOT_READY,
                "the clock of the node is set to an impossible time",
            )
        })?;
        context
            .signatures
            .check(&text, &outgoing, &context.access(), now)?;
        outgoing.is_signed = true;
    }
    outgoing.id = outgoing.id.or(id);
    node.tree.gateway.until_known(&receiver).await;
    let begun = Instant::now();
    let keyed = key.map(|_| KeyedMessage::of(&outgoing));
    if let (Some(keyed), Some(id)) = (&keyed, outgoing.id) {
        match earlier(&node, id, keyed)? {
            Earlier::Answered(answered) if wait.is_some() => {
                return Ok((StatusCode::OK, *answered));
            }
            Earlier::Forgotten => wait = None,
            Earlier::Answered(_) | Earlier::None => {}
        }
    }
    let signed_for = outgoing.is_signed.then(|| outgoing.receiver.clone());
    let refused = |refusal: Refusal| match &signed_for {
        Some(agent) => refused(&node, &receiver, refusal.of_signed(agent, false)),
        None => refused(&node, &receiver, refusal),
    };
    let Some(wait) = wait else {
        let gateway = &node.tree.gateway;
        let accepted = if is_queued {
            gateway.queue(outgoing).await
        } else {
            gateway.send(outgoing).await
        };
        let accepted = accepted.map_err(refused)?;
        refuse_other(&node, &accepted, keyed.as_ref())?;
        let mut sent = sent(&node, caller, &accepted);
        if is_queued && accepted.partition.is_none() && gateway.partition_of(&receiver).is_some() {
            (sent.state, sent.durable) = (Some("queued".to_owned()), false);
        }
        return Ok((StatusCode::ACCEPTED, sent));
    };
    let is_removed = || {
        let gateway = &node.tree.gateway;
        gateway.routes().get(&receiver).is_none() && !gateway.is_on_running_node(&receiver)
    };
    match node.tree.gateway.request(outgoing, wait).await {
        Ok((accepted, answer)) => {
            refuse_other(&node, &accepted, keyed.as_ref())?;
            // A stored reply was routed by the conversation of the repetition.
            let answer = Some(caxton_api::types::Message {
                conversation: accepted.conversation.to_string(),
                ..message(&answer)
            });
            let took_us = Some(micros(begun.elapsed()));
            Ok((
                StatusCode::OK,
                Sent {
                    answer,
                    took_us,
                    ..sent(&node, caller, &accepted)
                },
            ))
        }
        Err(RequestError::Refused(refusal)) => Err(refused(refusal)),
        // The first request was handled. Its reply is no longer stored, or its agent was removed without one.
        Err(RequestError::NoAnswer {
            accepted, waited, ..
        }) if accepted.duplicate
            && waited < wait
            && (accepted.partition.is_some() || is_removed()) =>
        {
            Ok((StatusCode::ACCEPTED, sent(&node, caller, &accepted)))
        }
        Err(error @ (RequestError::NoAnswer { .. } | RequestError::NodeStopped { .. })) => {
            let failure = runs::status::no_reply(&node, &receiver, error);
            let is_frozen = node.tree.trust.now().snapshot().is_frozen;
            Err(if is_frozen {
                failure.findings(vec![FROZEN.to_owned()])
            } else {
                failure
            })
        }
    }
}

/// What is known of an earlier request with the same idempotency key.
enum Earlier {
    /// Nothing, or it has no reply yet.
    None,
    /// Its reply. The agent may be stopped or removed since.
    Answered(Box<Sent>),
    /// It was handled, and its reply is no longer stored.
    Forgotten,
}

/// What must be the same in each request with one idempotency key.
pub(super) struct KeyedMessage {
    receiver: Principal,
    content: Digest,
}

impl KeyedMessage {
    pub(super) fn of(message: &NewMessage) -> Self {
        Self {
            receiver: message.receiver.clone(),
            content: Digest::of(&message.content),
        }
    }

    /// The same content for another receiver.
    pub(super) const fn to(&self, receiver: Principal) -> Self {
        let content = self.content;
        Self { receiver, content }
    }

    /// # Errors
    /// The key was used for another message: its reply must not be returned to this request.
    fn check(&self, first: &KeyedRequest) -> Answer<()> {
        if first.receiver == self.receiver && first.content == self.content {
            return Ok(());
        }
        Err(Failure::invalid(KEY_REUSED).reason(Reason::IdempotencyKeyReused))
    }
}

const KEY_REUSED: &str =
    "the Idempotency-Key was used for a message with another receiver or content: use a new key";

/// Repeats the check of [`earlier`] for a request that was accepted at the same time as the first one.
pub(super) fn refuse_other(
    node: &Permitted,
    accepted: &Accepted,
    keyed: Option<&KeyedMessage>,
) -> Answer<()> {
    let Some(keyed) = keyed.filter(|_| accepted.duplicate) else {
        return Ok(());
    };
    let first = node.store.keyed_request(accepted.id)?;
    first.map_or(Ok(()), |first| keyed.check(&first))
}

/// # Errors
/// As [`KeyedMessage::check`].
fn earlier(node: &Permitted, id: MessageId, keyed: &KeyedMessage) -> Answer<Earlier> {
    let Some(request) = node.store.keyed_request(id)? else {
        return Ok(if node.store.is_settled_for(&keyed.receiver, id)? {
            Earlier::Forgotten
        } else {
            Earlier::None
        });
    };
    keyed.check(&request)?;
    if request.is_reply_lost {
        return Ok(Earlier::Forgotten);
    }
    let gateway = &node.tree.gateway;
    let is_final = |reply: &Arc<Envelope>| !gateway.may_be_replaced(reply, &keyed.receiver);
    let Some(reply) = request.reply.filter(is_final) else {
        return Ok(Earlier::None);
    };
    Ok(Earlier::Answered(Box::new(Sent {
        message: id.to_string(),
        conversation: request.conversation.to_string(),
        trace: request.trace.to_string(),
        durable: true,
        sequence: None,
        partition: None,
        state: None,
        leader: None,
        duplicate: true,
        answer: Some(message(&reply)),
        took_us: None,
    })))
}

pub(super) fn refused(node: &Permitted, receiver: &Address, refusal: Refusal) -> Failure {
    match (&refusal, suggestion(node, receiver)) {
        (Refusal::UnknownReceiver(_), Some(close)) => Failure::from(refusal).similar(Some(close)),
        _ => refusal.into(),
    }
}

/// The other node that leads a partition.
fn leader(node: &Permitted, partition: PartitionId) -> Option<Leader> {
    let leader = node.tree.gateway.leader_of(partition);
    let leader = leader.filter(|leader| *leader != node.about.name)?;
    let view = Arc::clone(&node.cluster.as_ref()?.mesh.view().borrow());
    let api = view.member(leader.as_str())?.facts.get("api")?.clone();
    let node = leader.to_string();
    Some(Leader { node, api })
}

fn sent(node: &Permitted, caller: &Caller, accepted: &Accepted) -> Sent {
    Sent {
        leader: accepted
            .partition
            .filter(|_| caller.user.is_none())
            .and_then(|partition| leader(node, partition)),
        message: accepted.id.to_string(),
        conversation: accepted.conversation.to_string(),
        trace: accepted.trace.to_string(),
        // Only durable messages are recognized as duplicates.
        durable: accepted.duplicate || accepted.sequence.is_some(),
        sequence: accepted.sequence,
        partition: number(accepted.partition),
        state: None,
        duplicate: accepted.duplicate,
        answer: None,
        took_us: None,
    }
}

pub(crate) async fn get_message(call: &Call) -> Answer<Json<MessageStatus>> {
    let text = call.text("message").to_owned();
    let node = call.node()?;
    let id: MessageId = name("message", &text)?;
    let mut found = (MessageState::Unknown, StoredLedger::clone(&node.store));
    for ledger in node.ledgers() {
        let state =
            unless_deposed(ledger.message_state(id).map(Some))?.unwrap_or(MessageState::Unknown);
        // An outbox has finished with a message when its receiver's ledger has stored it.
        let rank = |state: &MessageState| match state {
            MessageState::Unknown => 0,
            MessageState::Done => 1,
            MessageState::Pending { .. } => 2,
            MessageState::Dead => 3,
        };
        if rank(&state) > rank(&found.0) {
            found = (state, ledger);
        }
    }
    let (state, attempts) = match found.0 {
        MessageState::Pending { attempts } => ("pending", attempts),
        MessageState::Done => ("done", 0),
        MessageState::Dead => (
            "dead",
            found.1.dead_letter(id)?.map_or(0, |letter| letter.attempts),
        ),
        MessageState::Unknown => ("unknown", 0),
    };
    Ok(Json(MessageStatus {
        message: text,
        state: state.to_owned(),
        attempts,
        sequence: None,
        partition: number(found.1.partition()),
        missing_nodes: Vec::new(),
    }))
}

pub(crate) async fn stream_messages(call: &Call) -> Answer<Response> {
    let (context, caller) = (&call.context, &call.caller);
    let query: StreamQuery = call.query()?;
    let entity = entity_id(query.entity.as_deref())?;
    let agents = match query.agents.as_deref() {
        Some(text) => Some(addresses(text, entity.as_ref())?),
        None if entity.is_some() => return Err(Failure::invalid("`entity` needs `agents`")),
        None => None,
    };
    let mut permitted: Vec<Permitted> = Vec::new();
    match &agents {
        None => permitted.push(context.read_node(caller).await?),
        Some(agents) => {
            for agent in agents {
                permitted.push(context.agent(caller, PolicyAction::Trace, agent).await?);
            }
        }
    }
    let Some(node) = permitted.first() else {
        return Err(Failure::invalid("agents is empty"));
    };
    let slot = context.stream_slot()?;
    let source = Messages {
        envelopes: node.tree.gateway.observe(),
        agents,
        context: Arc::clone(context),
        caller: caller.clone(),
        sent: 0,
    };
    let stop = node.stop.clone();
    let rights = permitted
        .iter()
        .map(|node| node.requested().clone())
        .collect();
    let rights = StreamRights {
        context: Arc::clone(context),
        caller: caller.clone(),
        rights,
    };
    Ok(streams::answer(source, rights, stop, slot))
}

/// The agents in a list, or their `entity`. Ids are not in the list, because they can contain commas.
fn addresses(text: &str, entity: Option<&EntityId>) -> Answer<BTreeSet<Address>> {
    let address = |text| {
        let agent = receiver(text)?;
        if agent.entity.is_some() {
            return Err(Failure::invalid(
                "agents: give the id of an entity in `entity`",
            ));
        }
        Ok(Address {
            entity: entity.cloned(),
            ..agent
        })
    };
    let agents = text
        .split(',')
        .map(address)
        .collect::<Answer<BTreeSet<_>>>()?;
    if agents.len() > AGENTS_MAX {
        return Err(Failure::invalid(format!(
            "agents: at most {AGENTS_MAX} are permitted"
        )));
    }
    Ok(agents)
}

struct Messages {
    envelopes: Observer,
    agents: Option<BTreeSet<Address>>,
    context: Arc<HandlerContext>,
    caller: Caller,
    sent: u64,
}

impl Source for Messages {
    type Item = MessageEvent;
    const EVENT: &'static str = "message";

    async fn next(&mut self) -> Next<MessageEvent> {
        loop {
            match self.envelopes.recv().await {
                Ok(envelope) if self.concerns(&envelope) => {
                    self.sent += 1;
                    return Next::Item(self.sent, passing(&envelope, self.context.now()));
                }
                Ok(_other) => {}
                Err(RecvError::Lagged(lost)) => return Next::Lagged(lost),
                Err(RecvError::Closed) => return Next::End,
            }
        }
    }
}

impl Messages {
    fn concerns(&self, envelope: &Envelope) -> bool {
        let Some(agents) = &self.agents else {
            return true;
        };
        // SECURITY: a policy can deny single entities of a permitted agent.
        let may_trace = |entity: &Address| {
            let resource = ResourceId::Agent(entity.clone());
            self.context
                .may_on(&self.caller, PolicyAction::Trace, resource)
        };
        [&envelope.sender, &envelope.receiver]
            .into_iter()
            .filter_map(Principal::as_agent)
            .any(|party| {
                agents.contains(party)
                    || (agents.contains(&*party.without_entity()) && may_trace(party))
            })
    }
}
