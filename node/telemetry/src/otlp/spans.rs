//! Turns the hops of messages into spans. Pure.
//!
//! A message is one span, from its acceptance to its end, and is exported by the node on which it ends. The id of the span is
//! derived from that of the message, so the messages that it causes name it as their parent on any node.

use std::{collections::HashMap, time::Duration};

use caxton_actors::envelope::{ExternalHop, Hop, Step};
use caxton_capabilities::{MessageId, Principal, TraceId};

use super::wire::{
    Message,
    Value::{Count, Text},
};

/// Messages that have not ended, in each of two generations: some 10 MiB. The sender's node never learns of the end of a
/// message for another node, so old ones are forgotten.
const OPEN_MAX: usize = 8_192;
/// Hops of one message besides its last one.
const HOPS_MAX: usize = 128;

const KIND_CLIENT: u64 = 3;
const KIND_CONSUMER: u64 = 5;
const STATUS_ERROR: u64 = 2;

/// The messages whose spans are incomplete.
#[derive(Debug, Default)]
pub(super) struct Spans {
    newer: HashMap<MessageId, Vec<Hop>>,
    older: HashMap<MessageId, Vec<Hop>>,
}

impl Spans {
    /// The spans of the messages that end with these hops.
    pub(super) fn add(&mut self, hops: impl Iterator<Item = Hop>) -> Vec<Message> {
        let mut touched = Vec::new();
        for hop in hops.filter(|hop| !matches!(hop.step, Step::Content { .. } | Step::NodeRole(_)))
        {
            let id = hop.message;
            let known = self
                .newer
                .entry(id)
                .or_insert_with(|| self.older.remove(&id).unwrap_or_default());
            // Actors record concurrently, so the end of a message may come before its start.
            if is_end(&hop.step) || is_start(&hop.step) {
                touched.push(id);
            }
            known.truncate(HOPS_MAX);
            known.push(hop);
        }
        let mut spans = Vec::new();
        for id in touched {
            if let Some(made) = self.newer.get(&id).and_then(|hops| of_message(hops)) {
                spans.extend(made);
                self.newer.remove(&id);
            }
        }
        if self.newer.len() > OPEN_MAX {
            self.older = std::mem::take(&mut self.newer);
        }
        spans
    }
}

const fn is_start(step: &Step) -> bool {
    matches!(step, Step::Accepted { .. } | Step::Unsent { .. })
}

const fn is_end(step: &Step) -> bool {
    matches!(
        step,
        Step::Handled { .. }
            | Step::Answered
            | Step::Unread
            | Step::Refused { .. }
            | Step::Unsent { .. }
            | Step::DeadLettered { .. }
            | Step::Failed { retry: false, .. }
    )
}

/// Whether a trace is among the share `ratio`. All nodes decide alike.
pub(super) fn is_sampled(trace: TraceId, ratio: f64) -> bool {
    let [a, b, c, d, ..] = trace.as_u128().to_le_bytes();
    f64::from(u32::from_le_bytes([a, b, c, d])) < ratio * (f64::from(u32::MAX) + 1.0)
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

fn begin(hop: &Hop, number: usize, name: &str, kind: u64, start_us: u64, end_us: u64) -> Message {
    let mut span = Message::default();
    span.bytes(1, hop.trace.as_u128().to_be_bytes())
        .bytes(2, hop.message.span_id(number))
        .bytes(5, name)
        .number(6, kind)
        .fixed(7, start_us.min(end_us).saturating_mul(1_000))
        .fixed(8, end_us.saturating_mul(1_000));
    span
}

fn fail(span: &mut Message, kind: &str, reason: &str) {
    span.attribute(9, "error.type", Text(kind)).bytes(
        15,
        Message::default().bytes(2, reason).number(3, STATUS_ERROR),
    );
}

/// The span of a message and those of its external calls; none while its start or its end is missing.
fn of_message(hops: &[Hop]) -> Option<Vec<Message>> {
    let first = hops.iter().find(|hop| is_start(&hop.step))?;
    let last = hops.iter().find(|hop| is_end(&hop.step))?;
    let (Step::Accepted {
        sender,
        receiver,
        performative,
        conversation,
        bytes,
        ..
    }
    | Step::Unsent {
        sender,
        receiver,
        performative,
        conversation,
        bytes,
        ..
    }) = &first.step
    else {
        return None;
    };
    // Collectors make a series of metrics for each name and destination, so neither has the id of an entity.
    let destination = receiver.without_entity().to_string();
    let mut span = begin(
        first,
        0,
        &format!("process {destination}"),
        KIND_CONSUMER,
        first.at_us,
        last.at_us,
    );
    let tenant = [receiver, sender].into_iter().find_map(Principal::as_agent);
    span.attribute(9, "messaging.system", Text("caxton"))
        .attribute(9, "messaging.operation.name", Text("process"))
        .attribute(9, "messaging.operation.type", Text("process"))
        .attribute(9, "messaging.destination.name", Text(&destination))
        .attribute(9, "messaging.message.id", Text(&first.message.to_string()))
        .attribute(
            9,
            "messaging.message.conversation_id",
            Text(&conversation.to_string()),
        )
        .attribute(9, "messaging.message.body.size", Count(*bytes))
        .attribute(9, "caxton.sender", Text(&sender.to_string()))
        .attribute(
            9,
            "caxton.tenant",
            Text(tenant.map_or("", |agent| agent.tenant.as_str())),
        )
        .attribute(9, "caxton.performative", Text(&performative.to_string()))
        .attribute(9, "caxton.state", Text(last.step.as_str()));
    if let Some(entity) = receiver.as_agent().and_then(|to| to.entity.as_ref()) {
        span.attribute(9, "caxton.entity", Text(entity.as_str()));
    }
    let cause = match &first.step {
        Step::Accepted { cause, rule, .. } => {
            span.attribute(9, "caxton.rule", Text(rule));
            *cause
        }
        Step::Unsent { cause, .. } => Some(*cause),
        _ => None,
    };
    if let Some(cause) = cause {
        span.bytes(4, cause.span_id(0));
    }
    match &last.step {
        Step::Handled { cpu, memory, .. } => {
            span.attribute(9, "caxton.cpu_us", Count(micros(*cpu)))
                .attribute(9, "caxton.memory_bytes", Count(*memory));
        }
        Step::Refused { kind, reason }
        | Step::Unsent { kind, reason, .. }
        | Step::Failed { kind, reason, .. } => {
            fail(&mut span, kind, reason);
        }
        Step::DeadLettered { reason } => fail(&mut span, "dead-lettered", reason),
        _ => {}
    }
    let mut spans = Vec::new();
    for hop in hops {
        let mut event = Message::default();
        match &hop.step {
            Step::Started {
                version, attempt, ..
            } => event
                .attribute(3, "caxton.version", Count(*version))
                .attribute(3, "caxton.attempt", Count((*attempt).into())),
            Step::Failed { kind, reason, .. } => event
                .attribute(3, "error.type", Text(kind))
                .attribute(3, "caxton.reason", Text(reason)),
            Step::External(call) => {
                spans.push(of_call(hop, call, spans.len() + 1));
                continue;
            }
            _ => continue,
        };
        span.bytes(
            11,
            event
                .fixed(1, hop.at_us.saturating_mul(1_000))
                .bytes(2, hop.step.as_str()),
        );
    }
    spans.push(span);
    Some(spans)
}

fn of_call(hop: &Hop, call: &ExternalHop, number: usize) -> Message {
    let (name, start_us) = (
        format!("{} {}", call.kind, call.target),
        hop.at_us.saturating_sub(micros(call.took)),
    );
    let mut span = begin(hop, number, &name, KIND_CLIENT, start_us, hop.at_us);
    span.bytes(4, hop.message.span_id(0))
        .attribute(9, "caxton.outcome", Text(&call.outcome))
        .attribute(9, "caxton.sent_bytes", Count(call.sent))
        .attribute(9, "caxton.received_bytes", Count(call.received));
    if let Some(tokens) = call.tokens {
        span.attribute(9, "caxton.tokens", Count(tokens));
    }
    if call.outcome != "ok" && !call.outcome.parse().is_ok_and(|status: u16| status < 400) {
        fail(&mut span, &call.outcome, "");
    }
    span
}

#[cfg(test)]
mod tests {
    use caxton_actors::envelope::{Delivery, Performative};

    use super::*;

    fn hop(number: usize, step: Step) -> Hop {
        Hop {
            tenant: None,
            trace: TraceId::from_u128(1).unwrap(),
            message: format!("msg_{number:026}").parse().unwrap(),
            at_us: 5,
            step,
        }
    }

    fn accepted(number: usize) -> Hop {
        let step = Step::Accepted {
            sender: Principal::Node,
            receiver: Principal::Node,
            performative: Performative::Inform,
            conversation: format!("cnv_{:026}", 1).parse().unwrap(),
            cause: None,
            rule: "builtin/answer".into(),
            chain: Vec::new(),
            bytes: 0,
            delivery: Delivery::AtMostOnce,
        };
        hop(number, step)
    }

    #[test]
    fn message_is_one_span_once_its_start_and_its_end_are_known() {
        let mut spans = Spans::default();
        let failed = |retry| Step::Failed {
            kind: "trap",
            reason: String::new(),
            retry,
        };
        assert!(
            spans
                .add([accepted(1), hop(1, failed(true)), hop(2, Step::Answered)].into_iter())
                .is_empty()
        );
        let dead = hop(
            1,
            Step::DeadLettered {
                reason: String::new(),
            },
        );
        assert_eq!(
            spans
                .add([hop(1, failed(false)), dead, accepted(2)].into_iter())
                .len(),
            2
        );
        assert!(spans.newer.is_empty());
    }

    #[test]
    fn span_has_the_id_of_an_entity_only_in_its_own_attribute() {
        let mut start = accepted(1);
        if let Step::Accepted { receiver, .. } = &mut start.step {
            *receiver = Principal::parse_in(&"acme".parse().unwrap(), "acme/chat/alice").unwrap();
        }
        let span = of_message(&[start, hop(1, Step::Answered)])
            .unwrap()
            .remove(0);
        let count = |part: &[u8]| {
            span.0
                .windows(part.len())
                .filter(|found| *found == part)
                .count()
        };
        let mut attribute = Message::default();
        attribute.attribute(9, "caxton.entity", Text("alice"));
        assert_eq!(count(&attribute.0), 1);
        assert_eq!(count(b"process acme/chat"), 1);
        assert_eq!(count(b"alice"), 1);
    }

    #[test]
    fn messages_that_end_on_other_nodes_are_forgotten() {
        let mut spans = Spans::default();
        for batch in 0..40 {
            spans.add((1..=1_000).map(|number| accepted(batch * 1_000 + number)));
        }
        assert!(spans.newer.len() + spans.older.len() <= 2 * OPEN_MAX + 1_000);
    }

    #[test]
    fn sampler_selects_its_share_of_traces() {
        let traces =
            || (1..=1_000_u128).filter_map(|number| TraceId::from_u128(number * 4_294_967));
        let sampled = |ratio| traces().filter(|trace| is_sampled(*trace, ratio)).count();
        assert_eq!([sampled(0.0), sampled(0.25), sampled(1.0)], [0, 250, 1_000]);
    }
}
