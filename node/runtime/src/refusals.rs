//! Reports refused messages in the log of the agent that sent them, where its author looks for errors.

use std::sync::Arc;

use caxton_actors::{
    envelope::Envelope,
    ports::{Clock, ProgramFailure, Refusals, RefusedMessage},
};
use caxton_capabilities::AgentId;
use caxton_store::history::logs::{LineMessage, Logs};

/// Lines per reaction, which may send a thousand messages; the others are only counted.
const LINES_MAX: usize = 20;

/// Writes refused messages to the logs of agents.
#[derive(Debug)]
pub struct RefusalLog<C> {
    pub logs: Arc<Logs>,
    pub clock: Arc<C>,
}

impl<C: Clock> Refusals for RefusalLog<C> {
    fn refused(&self, agent: AgentId, messages: &[RefusedMessage]) {
        let at = line_time(&*self.clock);
        let Some(sender) = messages
            .iter()
            .find_map(|one| one.envelope.sender.as_agent())
        else {
            return;
        };
        let write = |message, text: &str| {
            self.logs
                .write(&sender.tenant, agent, message, at.clone(), "node", text);
        };
        for message in messages.iter().take(LINES_MAX) {
            let envelope = &message.envelope;
            let about = LineMessage {
                id: envelope.id,
                trace: envelope.trace.trace,
                entity: envelope.sender.as_agent().and_then(|of| of.entity.clone()),
            };
            let text = format!(
                "{} to {} was refused: {}: {} ({})",
                envelope.performative, envelope.receiver, message.kind, message.reason, envelope.id
            );
            write(Some(about), &text);
        }
        let more = messages.len().saturating_sub(LINES_MAX);
        if more > 0 {
            write(None, &format!("{more} more messages were refused"));
        }
    }

    fn discarded(&self, agent: AgentId, handled: &Envelope, fault: &ProgramFailure) {
        let Some(receiver) = handled.receiver.as_agent() else {
            return;
        };
        let about = LineMessage {
            id: handled.id,
            trace: handled.trace.trace,
            entity: receiver.entity.clone(),
        };
        let text = format!(
            "the reaction was discarded: {}: {}",
            fault.kind, fault.reason
        );
        self.logs.write(
            &receiver.tenant,
            agent,
            Some(about),
            line_time(&*self.clock),
            "node",
            &text,
        );
    }
}

/// The time of a log line: UTC with six decimals, so that times sort as texts.
pub(crate) fn line_time(clock: &impl Clock) -> String {
    let at = jiff::Timestamp::try_from(clock.now()).unwrap_or_default();
    format!("{at:.6}")
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use caxton_actors::envelope::{Delivery, Performative, TraceParent};
    use caxton_capabilities::{Principal, TraceId};

    use super::*;

    struct Noon;

    impl Clock for Noon {
        fn now(&self) -> SystemTime {
            SystemTime::UNIX_EPOCH + Duration::from_secs(12 * 3_600)
        }
    }

    fn refused() -> RefusedMessage {
        let parse = |text: &str| text.parse::<Principal>().unwrap();
        let envelope = Envelope {
            id: "msg_00000000000000000000000001".parse().unwrap(),
            performative: Performative::Inform,
            sender: parse("acme/one/alice"),
            receiver: parse("acme/two"),
            conversation: "cnv_00000000000000000000000002".parse().unwrap(),
            protocol: None,
            reply_with: None,
            in_reply_to: None,
            reply_by: None,
            content_type: "text/plain".into(),
            content: Arc::from(&b"a secret"[..]),
            delivery: Delivery::AtMostOnce,
            tokens: Vec::new(),
            behalf: Vec::new(),
            delegated_token: None,
            callers: Vec::new(),
            budget: None,
            trace: TraceParent {
                trace: TraceId::from_u128(3).unwrap(),
                cause: None,
            },
        };
        RefusedMessage {
            envelope: Arc::new(envelope),
            kind: "busy",
            reason: "`acme/two` is busy".to_owned(),
        }
    }

    #[test]
    fn refused_messages_are_in_the_log_of_their_sender() {
        let logs = Arc::<Logs>::default();
        let log = RefusalLog {
            logs: Arc::clone(&logs),
            clock: Arc::new(Noon),
        };
        let agent: AgentId = "agt_00000000000000000000000009".parse().unwrap();
        log.refused(agent, &vec![refused(); LINES_MAX + 3]);
        let lines = logs.tail(agent, None, usize::MAX);
        assert_eq!(lines.len(), LINES_MAX + 1);
        let id = refused().envelope.id.to_string();
        let text = format!("inform to acme/two was refused: busy: `acme/two` is busy ({id})");
        let first = &lines[0];
        assert_eq!((&*first.level, &first.text), ("node", &text));
        assert_eq!(first.message, Some(id));
        assert_eq!(first.entity.as_deref(), Some("alice"));
        assert_eq!(first.at, "1970-01-01T12:00:00.000000Z");
        let last = &lines[LINES_MAX];
        assert_eq!(last.text, "3 more messages were refused");
    }
}
