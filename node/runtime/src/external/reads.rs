//! The audit of the messages that restricted agents read.

use caxton_actors::envelope::Envelope;
use caxton_audit::{Ending, Event, EventType, Text};
use caxton_capabilities::{Address, Classification, Principal};

use super::service::External;

impl External {
    /// Call it before a program receives a message or a reply.
    ///
    /// # Errors
    /// SECURITY: the read cannot be audited, and the program must not have the message.
    pub(crate) async fn audit_read(&self, message: &Envelope) -> Result<(), String> {
        // The message of an operator was audited when it was sent.
        let reader = (message.receiver.as_agent())
            .filter(|_| !matches!(message.sender, Principal::Operator(_)))
            .filter(|reader| self.is_restricted(reader));
        let Some(reader) = reader else {
            return Ok(());
        };
        let event = self.read_event(reader, message);
        let recorded = if self.audits_before {
            Box::pin(self.audit.record(event)).await
        } else {
            Box::pin(self.audit.record_message(event)).await
        };
        recorded
            .map_err(|error| format!("the read of a restricted message cannot be audited: {error}"))
    }

    pub(super) fn is_restricted(&self, agent: &Address) -> bool {
        self.access.in_force().trust().snapshot().holds(agent) == Classification::Restricted
    }

    fn read_event(&self, reader: &Address, message: &Envelope) -> Event {
        let resource = format!("{}/{}", reader.tenant, message.id);
        let event = (self.audit).event(EventType::AuthorizationAllow, "message.read", &resource);
        let reason = format!("restricted message from {}", message.sender);
        let mut event = event.ended(Ending::Success, &reason);
        event.actor = Text::escape(&reader.to_string());
        event.context.tenant = Some(Text::escape(reader.tenant.as_str()));
        event.context.trace_id = Some(Text::escape(&message.trace.trace.to_string()));
        event
    }
}
