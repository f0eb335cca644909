//! Audit events of enrolments and sessions. Their actor is the agent.

use std::net::SocketAddr;

use caxton_audit::{Ending, Event, EventType, Text};
use caxton_audit_service::Unaudited;
use caxton_capabilities::{Address, Reason, Refusal, SessionId};
use caxton_remote::{
    gateway::{EnrollRequest, Session},
    protocol::{EnrollAnswer, EnrollIntent, RefusalKind},
};

use crate::{Devices, locked};

const REFUSALS_PER_S: u32 = 10;
/// Events that wait for the log together; its queue has 4,096 places.
pub(crate) const AUDIT_PLACES: usize = 256;

impl Devices {
    /// An event about an agent, and the session if it has one.
    pub(crate) fn event(
        &self,
        kind: EventType,
        action: &str,
        agent: &Address,
        session: Option<SessionId>,
        address: impl ToString,
    ) -> Event {
        let mut event = self.parts.audit.event(kind, action, &agent.to_string());
        event.actor = Text::escape(&agent.to_string());
        event.context.tenant = Some(Text::escape(agent.tenant.as_str()));
        event.context.address = Some(Text::escape(&address.to_string()));
        event.context.credential_id = session.map(|session| Text::escape(&session.to_string()));
        event
    }

    pub(crate) fn session_event(&self, kind: EventType, session: &Session) -> Event {
        let mut event = self.event(
            kind,
            "connect",
            &session.agent,
            session.id(),
            session.address(),
        );
        event.context.certificate_fingerprint =
            Some(Text::escape(&session.certificate.to_string()));
        event
    }

    pub(crate) fn audit_denied_session(&self, session: &Session, refusal: &Refusal) {
        let device = session.posture().device();
        let words = format!(
            "{}; device {} {}, {}",
            refusal.public_text(),
            device.os,
            device.version,
            device.posture
        );
        self.parts.audit.append(
            self.session_event(EventType::AuthorizationDeny, session)
                .ended(Ending::Denied, &words)
                .because(refusal.reason()),
        );
    }

    pub(crate) async fn audit_enrolment(
        &self,
        kind: EventType,
        agent: &Address,
        from: SocketAddr,
        ending: Ending,
        words: &str,
    ) -> Result<(), Unaudited> {
        self.parts
            .audit
            .record(
                self.event(kind, "enroll", agent, None, from)
                    .ended(ending, words),
            )
            .await
    }

    /// Records an event that nothing waits for. Unlike `append` it loses none when thousands of sessions end at once.
    pub(crate) fn audit(&self, event: Event) {
        self.spawn(|this| async move {
            let _place = this.audit_places.acquire().await;
            if let Err(_busy) = this.parts.audit.record(event.clone()).await {
                this.parts.audit.append(event);
            }
        });
    }

    /// SECURITY: strangers cause these events, so beyond a few each second only the metrics count them.
    pub(crate) fn audit_refused_enrolment(&self, request: &EnrollRequest, answer: &EnrollAnswer) {
        let EnrollAnswer::Refused { kind, reason } = answer else {
            return;
        };
        {
            let (mut count, second) = (locked(&self.refusals), self.uptime().as_secs());
            *count = (second, if count.0 == second { count.1 + 1 } else { 1 });
            if count.1 > REFUSALS_PER_S {
                return;
            }
        }
        let (action, name) = match &request.intent {
            EnrollIntent::Enroll { name, .. } => ("enroll", name.to_string()),
            EnrollIntent::Renew { agent } => ("renew", agent.to_string()),
            EnrollIntent::Unenroll { agent } => ("unenroll", agent.to_string()),
        };
        let mut event = self
            .parts
            .audit
            .event(EventType::AuthenticationFailure, action, &name);
        event.outcome.reason_code = Some(match kind {
            RefusalKind::Revoked => Reason::AgentRevoked,
            RefusalKind::TokenRevoked => Reason::EnrollmentTokenRevoked,
            _ => Reason::InvalidCredential,
        });
        event.actor = Text::escape("unknown");
        event.context.address = Some(Text::escape(&request.address.ip().to_string()));
        self.parts
            .audit
            .append(event.ended(Ending::Denied, &format!("{}: {reason}", kind.as_str())));
    }
}
