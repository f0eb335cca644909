//! Topics for operators: publish, and subscribe as a stream.
//!
//! A topic is no resource of its own. Publishing is sending to each subscriber, and a publication is shown to those who may read the
//! contents of its publisher's messages.

use std::{collections::HashSet, sync::Arc};

use axum::{
    Json,
    response::{IntoResponse as _, Response},
};
use caxton_actors::{
    envelope::{Delivery, Envelope},
    gateway::{COPIES_MAX, Channel, DURABLE_COPY_BYTES_MAX, Lagged, Listener, Refusal},
    labels,
    new_message::NewMessage,
    ports::unix_ms,
};
use caxton_api::{
    codes,
    types::{DryRun, Publication, Publish, Published, RefusedCopy, SendMessage, counted},
};
use caxton_capabilities::{
    Address, Classification, PolicyAction, Principal, ResourceId, TenantId, Topic,
};
use futures_util::{StreamExt as _, stream};

use super::{
    access::classes::{declared, refuse_lower_receiver},
    call::Call,
    convert,
    extract::{Caller, name},
    messages::{KeyedMessage, refuse_on_excluded_node, refuse_on_full_disk, refuse_other},
    new_message::{id_of, idempotency_key, new_message},
    permit::{HandlerContext, RequestedAction},
    problem::{Answer, Failure},
    streams::{self, Next, Source, StreamRights},
};

/// Copies that are sent at the same time, and share their flushes.
const COPIES_AT_ONCE: usize = 256;
/// The content in an event, which other nodes forward only up to 1 MiB.
const STREAMED_BYTES_MAX: usize = 128 << 10;
/// Publishers for which a stream remembers that the audit log has its access.
const AUDITED_MAX: usize = 4_096;

/// The agent whose rights decide about the publications of operators. A policy for all agents of the tenant covers it.
fn stand_in(tenant: &TenantId, topic: &Topic) -> Address {
    Address::new(tenant.clone(), topic.service())
}

/// A denial of the stand-in, in the words of a policy.
fn for_all_agents(denial: &Failure, stand_in: &Address) -> Failure {
    let detail = denial
        .detail()
        .replace(&stand_in.to_string(), &format!("{}/*", stand_in.tenant));
    denial.clone().with_detail(detail)
}

pub(crate) async fn publish(call: &Call) -> Answer<Response> {
    let (context, caller) = (&call.context, &call.caller);
    let tenant = call.text("tenant").to_owned();
    let topic = call.text("topic").to_owned();
    let body: Publish = call.body()?;
    let headers = call.headers();
    let trace = call.trace;
    let (tenant, topic): (TenantId, Topic) = (name("tenant", &tenant)?, name("topic", &topic)?);
    let (key, stand_in) = (idempotency_key(headers)?, stand_in(&tenant, &topic));
    let class = declared(body.classification.as_deref())?;
    let body = SendMessage {
        performative: Some("inform".to_owned()),
        content: body.content,
        content_base64: body.content_base64,
        content_type: body.content_type,
        delivery: body.delivery,
        ..SendMessage::default()
    };
    let now_ms = unix_ms(context.now());
    let message = NewMessage {
        id: None,
        receiver: Principal::Node,
        reply_with: Some(labels::of_topic(&topic)),
        ..new_message(
            body,
            &caller.principal,
            stand_in.clone(),
            key,
            trace,
            now_ms,
        )?
    };
    refuse_on_full_disk(context)?;
    refuse_on_excluded_node(context, &message)?;
    let permitted = context.agent(caller, PolicyAction::Send, &stand_in).await;
    let node = permitted.map_err(|denial| for_all_agents(&denial, &stand_in))?;
    let gateway = &node.tree.gateway;
    if gateway.may_miss_subscribers() {
        let detail = "this node has not caught up with its cluster since its start, and may not know all subscribers";
        return Err(Failure::new(codes::NOT_READY, detail).retry_after(1));
    }
    let subscribers = gateway.subscribers(&tenant, &topic);
    check_size(
        &message,
        subscribers.len(),
        gateway.limits().message_bytes_max,
    )?;
    if call.is_dry_run {
        let subscribers = counted(subscribers.len(), "subscriber");
        let effect = format!("publishes on topic `{topic}` to {subscribers}");
        return Ok(Json(DryRun::new(effect)).into_response());
    }
    let keyed = key.map(|_| KeyedMessage::of(&message));
    let send = |agent: Address| {
        let copy = NewMessage {
            id: key.map(|key| id_of(&caller.principal, &format!("{key} {topic} {agent}"))),
            ..message.for_subscriber(&topic, agent.clone())
        };
        let keyed = keyed.as_ref().map(|keyed| keyed.to(copy.receiver.clone()));
        async move {
            let sent = async {
                let node = context.agent(caller, PolicyAction::Send, &agent).await?;
                refuse_lower_receiver(context, caller, class, &agent).await?;
                refuse_other(&node, &gateway.send(copy).await?, keyed.as_ref())
            };
            let reason = sent.await.err()?.detail().to_owned();
            let agent = agent.to_string();
            Some(RefusedCopy { agent, reason })
        }
    };
    let has_entities = subscribers.iter().any(|one| one.entity.is_some());
    let results: Vec<_> = stream::iter(subscribers)
        .map(send)
        .buffered(COPIES_AT_ONCE)
        .collect()
        .await;
    // The clients that listen to a topic have no class.
    if class.is_none_or(|class| class <= Classification::Internal) {
        gateway.announce(tenant, topic.clone(), message);
    }
    Ok(Json(Published {
        topic: topic.to_string(),
        trace: trace.to_string(),
        accepted: convert::count(results.iter().filter(|refused| refused.is_none()).count()),
        has_entities,
        refused: results.into_iter().flatten().collect(),
    })
    .into_response())
}

fn check_size(message: &NewMessage, copies: usize, max: usize) -> Answer<()> {
    let bytes = message.content.len();
    if bytes > max {
        return Err(Refusal::TooLarge { bytes, max }.into());
    }
    let is_durable = message.delivery == Some(Delivery::AtLeastOnce);
    if copies > COPIES_MAX || (is_durable && copies.saturating_mul(bytes) > DURABLE_COPY_BYTES_MAX)
    {
        let detail = format!(
            "the topic has {copies} subscribers; a publication may have {COPIES_MAX} copies, and {DURABLE_COPY_BYTES_MAX} bytes in durable ones"
        );
        return Err(Failure::new(codes::TOO_LARGE, detail));
    }
    Ok(())
}

pub(crate) async fn subscribe(call: &Call) -> Answer<Response> {
    let (context, caller) = (&call.context, &call.caller);
    let tenant = call.text("tenant").to_owned();
    let topic = call.text("topic").to_owned();
    let (tenant, topic): (TenantId, Topic) = (name("tenant", &tenant)?, name("topic", &topic)?);
    let stand_in = stand_in(&tenant, &topic);
    let permitted = context
        .agent(caller, PolicyAction::ContentRead, &stand_in)
        .await;
    let node = permitted.map_err(|denial| for_all_agents(&denial, &stand_in))?;
    let slot = context.stream_slot()?;
    let source = Publications {
        listener: node.tree.gateway.listen(Channel::Topic(tenant, topic)),
        context: Arc::clone(context),
        caller: caller.clone(),
        next: None,
        audited: HashSet::new(),
        sent: 0,
    };
    let rights = StreamRights {
        context: Arc::clone(context),
        caller: caller.clone(),
        rights: vec![node.requested().clone()],
    };
    Ok(streams::answer(source, rights, node.stop.clone(), slot))
}

struct Publications {
    listener: Listener,
    context: Arc<HandlerContext>,
    caller: Caller,
    /// A publication whose access is being audited.
    next: Option<Arc<Envelope>>,
    audited: HashSet<Address>,
    sent: u64,
}

impl Publications {
    /// Whether the caller may read what this agent publishes. The first access is an event in the audit log.
    async fn may_read(&mut self, agent: &Address) -> bool {
        let (action, resource) = (
            PolicyAction::ContentRead,
            self.context.resource(ResourceId::Agent(agent.clone())),
        );
        let requested = RequestedAction { action, resource };
        if !self.context.may(&self.caller, &requested) {
            return false;
        }
        if !self.audited.contains(agent) {
            if self
                .context
                .permit_action(&self.caller, requested)
                .await
                .is_err()
            {
                return false;
            }
            if self.audited.len() == AUDITED_MAX {
                self.audited.clear();
            }
            self.audited.insert(agent.clone());
        }
        true
    }
}

impl Source for Publications {
    type Item = Publication;
    const EVENT: &'static str = "message";

    async fn next(&mut self) -> Next<Publication> {
        loop {
            let envelope = match self.next.clone() {
                Some(envelope) => envelope,
                None => match self.listener.recv().await {
                    Ok(envelope) => Arc::clone(self.next.insert(envelope)),
                    Err(Lagged { lost }) => return Next::Lagged(lost),
                },
            };
            let is_shown = match envelope.sender.as_agent() {
                Some(agent) => self.may_read(agent).await,
                None => true,
            };
            self.next = None;
            if is_shown {
                self.sent += 1;
                return Next::Item(self.sent, publication(&envelope, &self.context));
            }
        }
    }
}

fn publication(envelope: &Envelope, context: &HandlerContext) -> Publication {
    let whole = &envelope.content;
    let end = match std::str::from_utf8(whole) {
        Ok(text) => text.floor_char_boundary(STREAMED_BYTES_MAX),
        Err(_binary) => whole.len().min(STREAMED_BYTES_MAX),
    };
    let (content, content_base64) = convert::content(whole.get(..end).unwrap_or_default());
    Publication {
        message: envelope.id.to_string(),
        at: convert::rfc3339(context.now()),
        sender: envelope.sender.to_string(),
        content_type: envelope.content_type.to_string(),
        bytes: convert::count(whole.len()),
        content,
        content_base64,
    }
}
