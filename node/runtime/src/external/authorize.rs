//! Decides whether an external call is permitted, by the agent's token and by the policies, and audits refusals.

use caxton_access::service::InForce;
use caxton_audit::{CHAIN_MAX, Ending, Event, EventType, Severity, Text};
use caxton_capabilities::{
    Action, Classification, ExternalCaller, ExternalKind, PolicyAction, Reason, Refusal, Resource,
    ResourceId, Right, TokenDenied, allow::DeniedReason,
};
use caxton_egress::{CallFailure, FailureKind};

use super::{
    call::{Call, Caller},
    permit::Target,
};

impl Call<'_> {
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

    /// A model, a database or a server of tools with the name `server`, of which the right names `thing`.
    pub(super) fn target<'a>(
        &self,
        (action, thing): (Action, &str),
        (kind, server): (ExternalKind, &'a str),
    ) -> Result<Target<'a>, CallFailure> {
        Ok(Target {
            right: self.right(action, thing)?,
            request: (PolicyAction::Execute, kind, server),
            classification: None,
        })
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
        let failure = self.audit_denial(
            request,
            &reason,
            &refusal.public_text(),
            Some(refusal.reason()),
        );
        if let Some(stale) = in_force.trust().is_stale(self.service.environment.now()) {
            self.note_outage(&format!("`{action}` of a {kind} is not permitted: {stale}"));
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
        self.audit_denial(request, reason, details, None)
    }

    fn audit_denial(
        &self,
        request: (PolicyAction, ExternalKind, &str),
        reason: &str,
        details: &str,
        code: Option<Reason>,
    ) -> CallFailure {
        let failure = FailureKind::Denied.because(reason);
        let mut event = self
            .event(EventType::AuthorizationDeny, request)
            .because(code);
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

    /// An audit event with the chain of callers.
    pub(super) fn event(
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
}
