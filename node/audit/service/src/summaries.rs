//! With `audit.messages: summary`, one event stands for the permitted messages of a sender to a receiver in one second.

use std::collections::BTreeMap;

use caxton_audit::{Event, Hash, Text};
use sha2::{Digest as _, Sha256};

/// The second, the sender, the receiver, the credential and the rule. A stolen key stays apart from the others of its operator.
type Key = (i64, [String; 4]);

/// The summaries of the seconds that have not ended.
#[derive(Debug, Default)]
pub(super) struct Summaries(BTreeMap<Key, Summary>);

#[derive(Debug)]
struct Summary {
    first: Event,
    traces: Vec<String>,
}

fn text<const MAX: usize>(text: Option<&Text<MAX>>) -> String {
    text.map(Text::as_str).unwrap_or_default().to_owned()
}

impl Summaries {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn add(&mut self, mut event: Event) {
        let trace = text(event.context.trace_id.take().as_ref());
        let names = [
            event.actor.to_string(),
            event.resource.to_string(),
            text(event.context.credential_id.as_ref()),
            text(event.context.rule.as_ref()),
        ];
        let key = (event.timestamp.as_millis().div_euclid(1_000), names);
        let Some(summary) = self.0.get_mut(&key) else {
            let (first, traces) = (event, vec![trace]);
            self.0.insert(key, Summary { first, traces });
            return;
        };
        let (common, context) = (&mut summary.first.context, &event.context);
        keep_if_equal(&mut common.address, context.address.as_ref());
        keep_if_equal(&mut common.user_agent, context.user_agent.as_ref());
        keep_if_equal(
            &mut common.certificate_fingerprint,
            context.certificate_fingerprint.as_ref(),
        );
        keep_if_equal(&mut common.request, context.request.as_ref());
        summary.traces.push(trace);
    }

    /// Removes the events of all seconds but that of `now_ms`.
    pub(super) fn take_ended(&mut self, now_ms: i64) -> impl Iterator<Item = Event> {
        let is_ended = move |key: &Key, _: &mut Summary| key.0 != now_ms.div_euclid(1_000);
        self.0
            .extract_if(.., is_ended)
            .map(|(_, summary)| summary.event())
    }
}

/// A summary has a field only if all its events have the same value.
fn keep_if_equal<T: PartialEq>(common: &mut Option<T>, other: Option<&T>) {
    common.take_if(|own| Some(&*own) != other);
}

impl Summary {
    /// The trace ids are sorted, so that a client can compute the hash from its own records.
    fn event(mut self) -> Event {
        self.traces.sort_unstable();
        let mut digest = Sha256::new();
        for trace in &self.traces {
            digest.update(trace);
            digest.update("\n");
        }
        let reason = format!(
            "count={} sha256={}",
            self.traces.len(),
            Hash(digest.finalize().into())
        );
        self.first.outcome.reason = Some(Text::escape(&reason));
        self.first
    }
}

#[cfg(test)]
mod tests {
    use caxton_audit::{EventType, Timestamp};

    use super::*;

    #[test]
    fn messages_are_counted_for_each_sender_receiver_and_second() {
        let mut summaries = Summaries::default();
        for (at_ms, receiver, trace) in [
            (1_000, "a", "2"),
            (1_999, "a", "1"),
            (1_500, "b", "3"),
            (2_000, "a", "4"),
        ] {
            let (at, kind) = (Timestamp::from_millis(at_ms), EventType::AuthorizationAllow);
            let mut event = Event::new(at, kind, "operator:ada", "send", receiver);
            event.context.trace_id = Some(Text::escape(trace));
            summaries.add(event);
        }
        let ended: Vec<_> = summaries
            .take_ended(2_999)
            .map(|event| text(event.outcome.reason.as_ref()))
            .collect();
        let hash = |lines: &str| Hash(Sha256::digest(lines).into());
        assert_eq!(
            ended,
            [
                format!("count=2 sha256={}", hash("1\n2\n")),
                format!("count=1 sha256={}", hash("3\n"))
            ]
        );
        assert_eq!(summaries.len(), 1);
    }
}
