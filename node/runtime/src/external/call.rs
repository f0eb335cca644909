//! One external call: its caller, its deadline, and its events.

use std::{
    borrow::Cow,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use caxton_actors::{
    envelope::{Delivery, Envelope, Performative},
    labels,
    new_message::NewMessage,
    ports::{Authorship, PartitionId},
};
use caxton_capabilities::{
    Address, AgentId, Digest, ExternalKind, Name, Principal, Refusal, Verified,
};
use caxton_egress::{CallFailure, FailureKind, Masker, SecretValue};
use caxton_sandbox::{CallError, ExternalCall, ExternalEvent, Limits};
use caxton_store::history::logs::LineMessage;
use tokio::{sync::mpsc, time::timeout};

use super::{record::Record, service::External};
use crate::{host::ProgramHost, refusals::line_time};

/// What the calls of one instance leave for its host.
#[derive(Default)]
pub(crate) struct CallEffects {
    /// The failure of the node during the current message, if any.
    pub(crate) outage: Mutex<Option<String>>,
    /// The values that the program has read, which are masked in its log.
    revealed: Mutex<Masker>,
}

impl CallEffects {
    /// Notes that the program has read this value.
    pub(super) fn reveal(&self, value: &Arc<SecretValue>) {
        self.revealed
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .add(value);
    }

    /// A text of the program without the secrets that it has read.
    pub(crate) fn masked<'a>(&self, text: &'a str) -> Cow<'a, str> {
        let revealed = self.revealed.lock().unwrap_or_else(PoisonError::into_inner);
        if revealed.is_empty() {
            text.into()
        } else {
            revealed.text(text).into()
        }
    }
}

/// A reaction that makes a call, with the authority that it has chosen.
pub(crate) struct Caller {
    pub(crate) node: ProgramHost,
    /// The id of the agent, also if `address` is that of an entity.
    pub(crate) id: AgentId,
    pub(crate) address: Address,
    pub(crate) partition: Option<PartitionId>,
    pub(crate) token: Result<Verified, Refusal>,
    pub(crate) handled: Arc<Envelope>,
    pub(crate) limits: Arc<Limits>,
    pub(crate) effects: Arc<CallEffects>,
}

/// Which call of its reaction a call is. Calls are counted for each target, because a repeated reaction may add others: it has
/// lost its memory, and logs in again.
#[derive(Clone, Copy)]
pub(super) struct Position {
    pub(super) target: Digest,
    /// From 1.
    pub(super) number: u32,
}

/// A call in progress.
pub(super) struct Call<'a> {
    pub(super) caller: &'a Caller,
    pub(super) service: &'a External,
    position: Position,
    pub(super) record: Record<'a>,
    pub(super) events: &'a mpsc::Sender<ExternalEvent>,
}

/// Performs a call, and sends its events.
pub(super) async fn perform(
    caller: Caller,
    position: Position,
    request: ExternalCall,
    events: mpsc::Sender<ExternalEvent>,
) {
    let stored = (caller.node.gateway).until_stored(&caller.address, caller.handled.id);
    if let Err(error) = stored.await {
        let failed = CallError::new("stopped", format!("the reaction has no effect: {error}"));
        let _ended = events.send(ExternalEvent::Failed(failed)).await;
        return;
    }
    let result = match request {
        ExternalCall::Part(content_type, content) => caller.send_part(content_type, content).await,
        request => {
            let service = &*caller.node.external;
            let call = Call {
                caller: &caller,
                service,
                position,
                record: Record::begin(&caller, &request),
                events: &events,
            };
            let result = call.within_limits(request).await;
            call.record.end(result.as_ref().err());
            result
        }
    };
    let failed = |failure: CallFailure| {
        ExternalEvent::Failed(CallError::new(failure.kind.as_str(), failure.reason))
    };
    let _ended = events.send(result.unwrap_or_else(failed)).await;
}

pub(super) fn late(time: Duration) -> CallFailure {
    FailureKind::NoReply.because(format!(
        "the server has not answered within {} ms",
        time.as_millis()
    ))
}

impl Caller {
    pub(super) fn line_message(&self) -> LineMessage {
        LineMessage {
            id: self.handled.id,
            trace: self.handled.trace.trace,
            entity: self.address.entity.clone(),
        }
    }

    /// Writes a line of the node into the agent's log.
    pub(super) fn log(&self, text: &str) {
        let at = line_time(&*self.node.environment);
        self.node.logs.write(
            self.id,
            Some(self.line_message()),
            at,
            "node",
            &self.effects.masked(text),
        );
    }

    async fn send_part(
        &self,
        content_type: String,
        content: Vec<u8>,
    ) -> Result<ExternalEvent, CallFailure> {
        let handled = &self.handled;
        if !caxton_actors::envelope::is_content_type(&content_type) {
            return Err(FailureKind::Invalid.because("the content type must be `type/subtype`"));
        }
        let part = NewMessage {
            id: None,
            sender: Principal::Agent(self.address.clone()),
            receiver: handled.sender.clone(),
            performative: Performative::Agree,
            conversation: Some(handled.conversation),
            protocol: None.into(),
            reply_with: Some(labels::PART.into()),
            in_reply_to: Some(
                handled
                    .reply_with
                    .clone()
                    .unwrap_or_else(|| handled.id.to_string().into()),
            ),
            reply_by: None,
            content_type: content_type.into(),
            content: content.into(),
            delivery: Some(Delivery::AtMostOnce),
            trace: Some(handled.trace.trace),
            authority: Authorship::default(),
            is_signed: false,
        };
        if matches!(handled.sender, Principal::Operator(_)) {
            // The client may have left, which the reaction does not depend on.
            let _undelivered = self.node.gateway.send(part).await;
        }
        Ok(ExternalEvent::End)
    }
}

impl Call<'_> {
    async fn within_limits(&self, request: ExternalCall) -> Result<ExternalEvent, CallFailure> {
        let _places = self.service.admit(&self.caller.address.tenant)?;
        let wait = self.caller.limits.wait;
        let own = match &request {
            ExternalCall::Fetch(request) => request.timeout_ms.map(Duration::from_millis),
            _ => None,
        };
        let work = async {
            match request {
                ExternalCall::Fetch(request) => self.fetch(request).await,
                ExternalCall::FetchStream(request) => self.fetch_stream(request).await,
                ExternalCall::Complete(prompt) => Box::pin(self.complete(prompt, false)).await,
                ExternalCall::CompleteStream(prompt) => Box::pin(self.complete(prompt, true)).await,
                ExternalCall::Tool(name, arguments) => {
                    Box::pin(self.call_tool(&name, &arguments)).await
                }
                ExternalCall::ListTools => Box::pin(self.list_tools()).await,
                ExternalCall::Secret(name) => self.read_secret(&name).await,
                ExternalCall::Part(..) => Ok(ExternalEvent::End),
            }
        };
        let time = own.map_or(wait, |own| own.min(wait));
        timeout(time, work).await.map_err(|_late| {
            let cause = if time == wait {
                ", which is the agent's limit `wait`"
            } else {
                ""
            };
            FailureKind::NoReply.because(format!("{}{cause}", late(time)))
        })?
    }

    /// Passes on an event that is not the last, when the program has taken the one before.
    pub(super) async fn emit(&self, event: ExternalEvent) {
        // Without a receiver this task is being cancelled.
        let _ended = self.events.send(event).await;
    }

    /// The same for each attempt of the reaction, and different for each agent, entity, message and call.
    pub(super) fn idempotency_key(&self) -> String {
        let Caller { id, handled, .. } = self.caller;
        let Position { target, number } = self.position;
        let mut text = format!("{id} {} {target} {number}", handled.id);
        if let Some(entity) = &self.caller.address.entity {
            text.extend([" ", entity.as_str()]);
        }
        let digest = Digest::of(text.as_bytes());
        let bytes = digest.0.first_chunk().copied().unwrap_or_default();
        uuid::Builder::from_random_bytes(bytes)
            .into_uuid()
            .to_string()
    }

    /// A secret, model or server of tools of the agent's tenant.
    pub(super) fn named(&self, kind: ExternalKind, name: &str) -> Result<Address, CallFailure> {
        let name: Name = name.parse().map_err(|error| {
            FailureKind::Invalid.because(format!("invalid name of a {kind}: {error}"))
        })?;
        Ok(Address::new(self.caller.address.tenant.clone(), name))
    }

    /// The reaction then has no effect, and a durable message is handled again.
    pub(super) fn note_outage(&self, reason: &str) {
        *self
            .caller
            .effects
            .outage
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = Some(reason.to_owned());
    }
}
