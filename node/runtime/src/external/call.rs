//! One external call: its deadline, the authority that it needs, and the audit of the secrets that it uses.

use std::{
    borrow::Cow,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use caxton_actors::{
    envelope::{Delivery, Envelope, Performative},
    labels,
    new_message::NewMessage,
    ports::Authorship,
};
use caxton_audit::{CHAIN_MAX, Ending, Event, EventType, Severity, Text};
use caxton_capabilities::{
    Action, Address, AgentId, Digest, ExternalCaller, ExternalKind, Name, PolicyAction, Principal,
    Refusal, Resource, ResourceId, Right, TokenDenied, Verified, allow::DeniedReason,
};
use caxton_control::access::{
    document::{Classification, SecretRow},
    service::InForce,
};
use caxton_egress::{CallFailure, FailureKind, Masker, Placeholder, SecretValue};
use caxton_sandbox::{AgentError, CallError, ExternalCall, ExternalEvent, Limits};
use caxton_store::history::logs::LineMessage;
use tokio::{sync::mpsc, time::timeout};

use super::{record::Record, service::External, values::ValueError};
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
    pub(crate) id: AgentId,
    pub(crate) address: Address,
    pub(crate) token: Result<Verified, Refusal>,
    pub(crate) handled: Arc<Envelope>,
    pub(crate) limits: Arc<Limits>,
    pub(crate) effects: Arc<CallEffects>,
}

/// A call in progress.
pub(super) struct Call<'a> {
    pub(super) caller: &'a Caller,
    pub(super) service: &'a External,
    /// Its number in the reaction, from 1.
    number: u32,
    pub(super) record: Record<'a>,
    pub(super) events: &'a mpsc::Sender<ExternalEvent>,
}

/// Performs a call, and sends its events.
pub(super) async fn perform(
    caller: Caller,
    number: u32,
    request: ExternalCall,
    events: mpsc::Sender<ExternalEvent>,
) {
    let result = match request {
        ExternalCall::Part(content_type, content) => caller.send_part(content_type, content).await,
        request => {
            let service = &*caller.node.external;
            let call = Call {
                caller: &caller,
                service,
                number,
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

    /// The same for each attempt of the reaction, and different for each agent, message and call.
    pub(super) fn idempotency_key(&self) -> String {
        let Caller { id, handled, .. } = self.caller;
        let digest = Digest::of(format!("{id} {} {}", handled.id, self.number).as_bytes());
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

    /// The right to a secret, model or tool with this name.
    pub(super) fn right(&self, action: Action, name: &str) -> Result<Right, CallFailure> {
        let thing = name
            .parse()
            .map_err(|error| FailureKind::Invalid.because(format!("invalid name: {error}")))?;
        Ok(Right::new(
            action,
            Resource::Thing(self.caller.address.tenant.clone(), thing),
        ))
    }

    /// Decides by the token, if the use needs a right, and by the policies.
    pub(super) fn decide(
        &self,
        in_force: &InForce,
        right: Option<&Right>,
        (action, kind, name): (PolicyAction, ExternalKind, &str),
        classification: Option<Classification>,
    ) -> Result<(), Refusal> {
        let (
            Caller {
                address: agent,
                handled,
                ..
            },
            now,
        ) = (self.caller, self.service.environment.now());
        let (trust, token) = (
            in_force.trust(),
            self.caller.token.as_ref().map_err(Clone::clone)?,
        );
        let caller = ExternalCaller {
            agent,
            token,
            conversation: Some(handled.conversation),
        };
        let behalf = right
            .map(|right| trust.token_allows(caller, right, now))
            .transpose()?;
        let resource = ResourceId::External(kind, agent.tenant.clone(), name.into());
        let classification = classification.map(Classification::as_str);
        trust.policies_permit(
            agent,
            &behalf.unwrap_or_default(),
            (action, resource),
            classification,
            now,
        )
    }

    /// [`Self::decide`], with an audit event for a refusal.
    pub(super) fn authorize(
        &self,
        in_force: &InForce,
        right: Option<&Right>,
        request: (PolicyAction, ExternalKind, &str),
        classification: Option<Classification>,
    ) -> Result<(), CallFailure> {
        let Err(refusal) = self.decide(in_force, right, request, classification) else {
            return Ok(());
        };
        let (action, kind, name) = request;
        let reason = match (&refusal, right) {
            (
                Refusal::Token(TokenDenied {
                    reason: DeniedReason::Right,
                    ..
                }),
                Some(right),
            ) => format!("the agent has no right `{right}`"),
            _ => format!("`{action}` of {kind} `{name}` is not permitted: {refusal}"),
        };
        let failure = self.deny(request, &reason, &refusal.public_text());
        if in_force
            .trust()
            .is_stale(self.service.environment.now())
            .is_some()
        {
            self.note_outage(&reason);
        }
        Err(failure)
    }

    /// Audits a refusal. Only the audit log gets `details`.
    pub(super) fn deny(
        &self,
        request: (PolicyAction, ExternalKind, &str),
        reason: &str,
        details: &str,
    ) -> CallFailure {
        let failure = FailureKind::Denied.because(reason);
        let mut event = self.event(EventType::AuthorizationDeny, request);
        event.severity = Severity::Low;
        let words = if details.is_empty() {
            failure.reason.clone()
        } else {
            format!("{failure} ({details})")
        };
        self.service
            .audit
            .append(event.ended(Ending::Denied, &self.caller.effects.masked(&words)));
        failure
    }

    fn event(
        &self,
        kind: EventType,
        (action, resource, name): (PolicyAction, ExternalKind, &str),
    ) -> Event {
        let Caller {
            address,
            handled,
            token,
            ..
        } = self.caller;
        let resource = format!("{resource}:{}/{name}", address.tenant);
        let mut event = self.service.audit.event(
            kind,
            action.as_str(),
            &self.caller.effects.masked(&resource),
        );
        event.actor = Text::escape(&address.to_string());
        event.context.tenant = Some(Text::escape(address.tenant.as_str()));
        event.context.trace_id = Some(Text::escape(&handled.trace.trace.to_string()));
        event.context.credential_id = token
            .iter()
            .flat_map(|token| token.token().ids())
            .next()
            .map(|id| Text::escape(&id.to_string()));
        // Those on whose behalf the message was sent, the agents that wait for the reply, its sender, and this agent.
        let callers = handled.callers.iter().map(ToString::to_string);
        let all = handled
            .behalf
            .iter()
            .map(ToString::to_string)
            .chain(callers);
        let mut chain: Vec<String> = all
            .chain([handled.sender.to_string(), address.to_string()])
            .collect();
        chain.dedup();
        chain.drain(1..=chain.len().saturating_sub(CHAIN_MAX).min(chain.len() - 1));
        event.context.chain = chain
            .iter()
            .map(|one| Text::escape(one))
            .collect::<Vec<_>>()
            .try_into()
            .unwrap_or_default();
        event
    }

    /// The reaction then has no effect, and a durable message is handled again.
    fn note_outage(&self, reason: &str) {
        *self
            .caller
            .effects
            .outage
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = Some(reason.to_owned());
    }

    pub(super) fn unavailable(&self, name: &Address, error: &ValueError) -> CallFailure {
        let reason = format!(
            "node `{}` cannot use secret `{name}`: {error}",
            self.service.node
        );
        if error.is_of_node() {
            self.note_outage(&reason);
        }
        FailureKind::NotFound.because(reason)
    }

    /// The value of a secret whose use is permitted. The use is audited first.
    pub(super) async fn use_secret(
        &self,
        (name, row): (&Address, &SecretRow),
        action: PolicyAction,
        purpose: &str,
        masker: &mut Masker,
    ) -> Result<Arc<SecretValue>, CallFailure> {
        let value = self.service.value(name, row, masker).await;
        let value = value.map_err(|error| self.unavailable(name, &error))?;
        let words = format!(
            "{}, version {}, {}",
            row.classification,
            row.version,
            self.caller.effects.masked(purpose)
        );
        let event = self.event(
            EventType::AuthorizationAllow,
            (action, ExternalKind::Secret, name.agent.as_str()),
        );
        let (event, audit) = (event.ended(Ending::Success, &words), &self.service.audit);
        let is_grave =
            action == PolicyAction::SecretRead || row.classification == Classification::Restricted;
        let recorded = if is_grave || self.service.audits_before {
            audit.record(event).await
        } else {
            audit.record_message(event).await
        };
        // SECURITY: a use that cannot be audited is refused.
        recorded.map_err(|error| {
            let reason = format!("the use of secret `{name}` cannot be audited: {error}");
            self.note_outage(&reason);
            FailureKind::Busy.because(reason)
        })?;
        self.record.add_secret(&name.agent);
        Ok(value)
    }

    /// The row of a secret that was granted to the agent.
    pub(super) fn granted<'r>(
        &self,
        in_force: &'r InForce,
        name: &Address,
        action: PolicyAction,
    ) -> Result<&'r SecretRow, CallFailure> {
        let agent = &self.caller.address;
        let row = in_force
            .access
            .secrets
            .get(name)
            .filter(|row| row.is_granted(&agent.agent));
        row.ok_or_else(|| {
            self.deny(
                (action, ExternalKind::Secret, name.agent.as_str()),
                &not_granted(&name.agent, agent),
                "",
            )
        })
    }

    async fn read_secret(&self, name: &str) -> Result<ExternalEvent, CallFailure> {
        let (in_force, address) = (
            self.service.access.in_force(),
            self.named(ExternalKind::Secret, name)?,
        );
        let request = (PolicyAction::SecretRead, ExternalKind::Secret, name);
        let row = self.granted(&in_force, &address, request.0)?;
        self.authorize(
            &in_force,
            Some(&self.right(Action::Secret, name)?),
            request,
            Some(row.classification),
        )?;
        if row.classification == Classification::Restricted {
            return Err(self.deny(
                request,
                &format!("secret `{name}` is restricted: programs can use only its placeholder"),
                "",
            ));
        }
        let value = self
            .use_secret(
                (&address, row),
                request.0,
                "read by the program",
                &mut Masker::default(),
            )
            .await?;
        self.caller
            .effects
            .revealed
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .add(&value);
        Ok(ExternalEvent::Value(value.expose().to_vec()))
    }
}

impl External {
    /// The placeholder of a secret for an agent that it was granted to.
    pub(crate) fn placeholder(
        &self,
        name: &str,
        id: AgentId,
        agent: &Address,
    ) -> Result<String, AgentError> {
        let name: Name = name
            .parse()
            .map_err(|error| AgentError::Invalid(format!("invalid name of a secret: {error}")))?;
        let in_force = self.access.in_force();
        let row = in_force
            .access
            .secrets
            .get(&Address::new(agent.tenant.clone(), name.clone()));
        let row = row
            .filter(|row| row.is_granted(&agent.agent))
            .ok_or_else(|| AgentError::Denied(not_granted(&name, agent)))?;
        Ok(Placeholder::new(&name, row.salt.as_bytes(), id.uuid().as_bytes()).to_string())
    }
}

/// Does not tell an agent which secrets exist.
fn not_granted(secret: &Name, agent: &Address) -> String {
    format!(
        "secret `{secret}` does not exist or is not granted to the agent: caxton secret grant {}/{secret} --to {}",
        agent.tenant, agent.agent
    )
}
