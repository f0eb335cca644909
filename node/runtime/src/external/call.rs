//! One external call: its caller, its deadline, and its events.

use std::{
    borrow::Cow,
    sync::{Arc, Mutex, OnceLock, PoisonError, atomic::AtomicBool},
    time::Duration,
};

use caxton_actors::{
    agent::{OpenTask, Run},
    envelope::{Delivery, Envelope, Performative},
    labels,
    new_message::NewMessage,
    ports::{Authorship, PartitionId, ProgramFailure},
    runs::HeldCall,
};
use caxton_capabilities::{
    Address, AgentId, Digest, ExternalKind, Name, Principal, Refusal, Verified,
};
use caxton_egress::{CallFailure, FailureKind, Masker, SecretValue};
use caxton_sandbox::{CallError, ExternalCall, ExternalEvent, Limits};
use caxton_store::history::logs::LineMessage;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout_at},
};

use super::{
    libraries::library_request,
    record::Record,
    retries::{Retries, retry_after},
    run_budget::Charge,
    service::External,
};
use crate::{host::ProgramHost, refusals::line_time};

/// What the calls of one instance leave for its host.
#[derive(Default)]
pub(crate) struct CallEffects {
    /// The failure of the node during the current message, if any.
    pub(crate) outage: Mutex<Option<String>>,
    /// The values that the program has read, which are masked in its log.
    revealed: Mutex<Masker>,
    /// Whether the program has received a result from a journal.
    pub(super) has_stored_results: AtomicBool,
}

impl CallEffects {
    /// Notes a failure of the node. A run stores nothing after it: its repetition must not receive that failure again.
    pub(crate) fn note_outage(&self, run: Option<&Run>, reason: String) {
        if let Some(run) = run {
            run.halt(ProgramFailure::unavailable(reason.clone()));
        }
        *self.outage.lock().unwrap_or_else(PoisonError::into_inner) = Some(reason);
    }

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
    pub(crate) run: Option<Arc<Run>>,
    /// Whether the program runs on a device.
    pub(crate) is_remote: bool,
    /// Set when its step of the run has begun.
    pub(crate) task: Option<OpenTask>,
    pub(crate) charge: Arc<Charge>,
    /// Whether a library has received the head of its response.
    pub(crate) has_responded: AtomicBool,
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
    /// The time for all its attempts, and when that ends.
    time: Duration,
    deadline: Instant,
    retries: Retries,
    /// Set if it is repeated after this pause.
    pause: OnceLock<Duration>,
    /// The digest that operators have approved.
    pub(super) approved: Option<Digest>,
    /// Set if it is repeated after their approval.
    pub(super) held: OnceLock<HeldCall>,
}

/// Each attempt is authorized, counted and traced on its own, and has the same idempotency key.
pub(super) async fn with_retries(
    caller: &Caller,
    position: Position,
    mut request: ExternalCall,
    events: &mpsc::Sender<ExternalEvent>,
) -> Result<ExternalEvent, CallFailure> {
    let requested = match &request {
        ExternalCall::Fetch(request) => request.timeout_ms.map(Duration::from_millis),
        _ => None,
    };
    let time = caller.limits.wait.min(requested.unwrap_or(Duration::MAX));
    let mut approved = caller.earlier_approval().await?;
    let (mut deadline, mut retries) =
        (Instant::now() + time, Retries::of(&request, &caller.limits));
    loop {
        let mut call = Call {
            caller,
            service: &caller.node.external,
            position,
            record: Record::begin(caller, &request),
            events,
            time,
            deadline,
            retries,
            pause: OnceLock::new(),
            approved,
            held: OnceLock::new(),
        };
        let may_be_held = caller.task.is_some() && call.service.has_approval_rules();
        let mut copy = (retries.has_next() || may_be_held).then(|| request.clone());
        let result = call.within_limits(request).await;
        if let Some(held) = call.held.take()
            && let Some(copy) = copy.take()
        {
            call.record.end_as_held();
            approved = Box::pin(caller.decision(Some(held))).await?;
            (request, deadline) = (copy, Instant::now() + time);
            continue;
        }
        let pause = result
            .as_ref()
            .err()
            .and_then(|failure| call.pause_after(failure));
        call.record.end(result.as_ref().err());
        let Some((pause, copy)) = pause.zip(copy) else {
            return result;
        };
        retries.made += 1;
        caller.log(&format!(
            "retry {} of the call follows in {} ms",
            retries.made,
            pause.as_millis()
        ));
        sleep(pause).await;
        request = copy;
    }
}

pub(super) fn late(time: Duration) -> CallFailure {
    FailureKind::NoReply.because(format!(
        "the server has not answered within {} ms",
        time.as_millis()
    ))
}

impl Caller {
    /// What is masked in every result: in a run, whose results are stored, the secrets that the program has read.
    pub(super) fn masker(&self) -> Masker {
        let revealed = || {
            self.effects
                .revealed
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .clone()
        };
        self.run.as_ref().map(|_| revealed()).unwrap_or_default()
    }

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
            &self.address.tenant,
            self.id,
            Some(self.line_message()),
            at,
            "node",
            &self.effects.masked(text),
        );
    }

    pub(super) async fn send_part(
        &self,
        content_type: String,
        content: Vec<u8>,
    ) -> Result<ExternalEvent, CallFailure> {
        let handled = &self.handled;
        if !caxton_actors::envelope::is_content_type(&content_type) {
            return Err(FailureKind::Invalid.because("the content type must be `type/subtype`"));
        }
        if let Some(run) = &self.run {
            let sent = Box::pin(run.send_part(content_type, content)).await;
            return Ok(sent.map_or_else(
                |failure| ExternalEvent::Failed(CallError::new(&failure.kind, failure.reason)),
                |()| ExternalEvent::End,
            ));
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

        let work = async {
            let is_of_library = library_request(&request).is_some();
            match request {
                ExternalCall::Fetch(request) if is_of_library => {
                    Box::pin(self.serve_library(request, false)).await
                }
                ExternalCall::FetchStream(request) if is_of_library => {
                    Box::pin(self.serve_library(request, true)).await
                }
                ExternalCall::Fetch(request) => self.fetch(request).await,
                ExternalCall::FetchStream(request) => self.fetch_stream(request).await,
                ExternalCall::Complete(prompt, options) => {
                    Box::pin(self.complete(prompt, options, false)).await
                }
                ExternalCall::CompleteStream(prompt, options) => {
                    Box::pin(self.complete(prompt, options, true)).await
                }
                ExternalCall::Embed(model, texts, dimensions) => {
                    Box::pin(self.embed_texts(&model, &texts, dimensions)).await
                }
                ExternalCall::Tool(name, arguments) if self.record.is_of_database() => {
                    Box::pin(self.call_database(&name, &arguments)).await
                }
                ExternalCall::Tool(name, arguments) => {
                    Box::pin(self.call_tool(&name, &arguments)).await
                }
                ExternalCall::ListTools => Box::pin(self.list_tools()).await,
                ExternalCall::Secret(name) => self.read_secret(&name).await,
                ExternalCall::Part(..) => Ok(ExternalEvent::End),
            }
        };
        timeout_at(self.deadline, work).await.map_err(|_late| {
            let cause = if self.time == self.caller.limits.wait {
                ", which is the agent's limit `wait`"
            } else {
                ""
            };
            FailureKind::NoReply.because(format!("{}{cause}", late(self.time)))
        })?
    }

    /// The pause after which the call is repeated if it ends with `failure`. Once it has returned one, it returns the same.
    pub(super) fn pause_after(&self, failure: &CallFailure) -> Option<Duration> {
        if !failure.is_transient || self.pause.get().is_some() {
            return self.pause.get().copied();
        }
        let environment = &self.service.environment;
        let requested = failure
            .retry_after
            .as_deref()
            .and_then(|header| retry_after(header, environment.now()));
        let ([chance], left) = (
            environment.bytes(),
            self.deadline.saturating_duration_since(Instant::now()),
        );
        let pause = self.retries.pause(requested, left, chance);
        if pause.is_none() && self.retries.has_next() {
            self.caller.log("the call is not retried, because the pause would exceed its timeout or the limit `wait`");
        }
        pause.map(|pause| *self.pause.get_or_init(|| pause))
    }

    /// Passes on an event that is not the last, when the program has taken the one before.
    pub(super) async fn emit(&self, event: ExternalEvent) {
        // Without a receiver this task is being cancelled.
        let _ended = self.events.send(event).await;
    }

    /// Whether this call was certainly not made before. A durable message may have been handled before a crash.
    pub(super) fn is_first_attempt(&self) -> bool {
        self.retries.made == 0
            && self.caller.handled.delivery == Delivery::AtMostOnce
            && !self.caller.is_remote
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

    /// A secret, model, database or server of tools of the agent's tenant.
    pub(super) fn named(&self, kind: ExternalKind, name: &str) -> Result<Address, CallFailure> {
        let name: Name = name.parse().map_err(|error| {
            FailureKind::Invalid.because(format!("invalid name of a {kind}: {error}"))
        })?;
        Ok(Address::new(self.caller.address.tenant.clone(), name))
    }

    /// The reaction then has no effect, and a durable message is handled again.
    pub(super) fn note_outage(&self, reason: &str) {
        self.caller
            .effects
            .note_outage(self.caller.run.as_deref(), reason.to_owned());
    }
}
