//! Joins the parts of a trace that several nodes recorded into one waterfall. Pure.
//!
//! Clocks differ. Each part is first moved by the estimated difference, and then later until no message arrives before it was
//! sent.

use std::collections::{HashMap, HashSet};

use caxton_api::types::{Trace, TracedMessage};
use jiff::Timestamp;

use crate::convert::rfc3339_us;

/// The hops of one node.
#[derive(Clone, Debug)]
pub(super) struct Part {
    pub(super) trace: Trace,
    /// How far the node's clock is ahead of this node's, in microseconds.
    pub(super) ahead_us: i64,
}

/// The record of a message in one part.
struct Seen {
    part: usize,
    accepted_us: i64,
    progress: u8,
}

fn signed(us: u64) -> i64 {
    i64::try_from(us).unwrap_or(i64::MAX)
}

/// How far a message got, as one node knows it. Of two nodes the receiver's knows more: the sender's only records that it
/// accepted the message, or that a reply to it arrived. Of two leaders, the one that has finished it knows more.
fn progress(message: &TracedMessage) -> u8 {
    match &*message.state {
        "handled" | "answered" | "dead-lettered" if message.started_us.is_some() => 3,
        _ if message.started_us.is_some() || message.attempts > 0 => 2,
        "accepted" => 0,
        _ => 1,
    }
}

/// The whole trace; none without parts. All parts must be of one trace.
pub(super) fn join(parts: Vec<Part>) -> Option<Trace> {
    let mut starts: Vec<i64> = parts
        .iter()
        .map(|part| {
            let start = part.trace.started_at.parse::<Timestamp>();
            let start = start.map_or(0, Timestamp::as_microsecond);
            start.saturating_sub(part.ahead_us)
        })
        .collect();
    let mut seen: HashMap<&str, Vec<Seen>> = HashMap::new();
    for (index, part) in parts.iter().enumerate() {
        for message in &part.trace.messages {
            seen.entry(&message.message).or_default().push(Seen {
                part: index,
                accepted_us: signed(message.accepted_us),
                progress: progress(message),
            });
        }
    }
    // Each round moves at least one more node to its place.
    for _ in &parts {
        for records in seen.values() {
            correct(&mut starts, records);
        }
    }
    let first = starts.iter().copied().min()?;
    let mut messages: HashMap<String, TracedMessage> = HashMap::new();
    let (mut trace, mut end, mut truncated) = (None, 0, false);
    let has_hidden = parts.iter().any(|part| part.trace.has_hidden);
    for (part, start) in parts.into_iter().zip(starts) {
        let later = u64::try_from(start.saturating_sub(first)).unwrap_or(0);
        end = end.max(later.saturating_add(part.trace.took_us));
        truncated |= part.trace.truncated;
        trace.get_or_insert(part.trace.trace);
        for message in part.trace.messages {
            add(&mut messages, moved(message, later));
        }
    }
    let mut messages: Vec<TracedMessage> = messages.into_values().collect();
    messages.sort_by(|one, other| {
        (one.accepted_us, &one.message).cmp(&(other.accepted_us, &other.message))
    });
    // A cause that is missing may be hidden.
    truncated &= !has_hidden && is_incomplete(&messages);
    Some(Trace {
        trace: trace?,
        started_at: rfc3339_us(u64::try_from(first).unwrap_or(0)),
        took_us: end,
        messages,
        truncated,
        has_hidden,
        missing_nodes: Vec::new(),
    })
}

/// Whether a message is missing that caused another. A node reports that of its part also if another node has the message.
fn is_incomplete(messages: &[TracedMessage]) -> bool {
    let known: HashSet<&str> = messages.iter().map(|one| &*one.message).collect();
    let mut causes = messages.iter().filter_map(|one| one.cause.as_deref());
    messages.is_empty() || causes.any(|cause| !known.contains(cause))
}

/// Moves the part of a receiver that accepted the message before it was sent.
fn correct(starts: &mut [i64], records: &[Seen]) {
    let time = |starts: &[i64], record: &Seen| {
        let start = starts.get(record.part).copied().unwrap_or(0);
        start.saturating_add(record.accepted_us)
    };
    let Some(sender) = records.iter().min_by_key(|record| record.progress) else {
        return;
    };
    let sent = time(starts, sender);
    for receiver in records
        .iter()
        .filter(|record| record.progress > sender.progress)
    {
        let early = sent.saturating_sub(time(starts, receiver));
        if early > 0
            && let Some(start) = starts.get_mut(receiver.part)
        {
            *start = start.saturating_add(early);
        }
    }
}

/// The message with times from the start of the whole trace, which is `later` microseconds before that of its part.
fn moved(message: TracedMessage, later: u64) -> TracedMessage {
    let move_time = |us: u64| us.saturating_add(later);
    TracedMessage {
        accepted_us: move_time(message.accepted_us),
        started_us: message.started_us.map(move_time),
        ended_us: message.ended_us.map(move_time),
        ..message
    }
}

/// Adds a message. Of one that two nodes recorded, the receiver's record stays, with the time at which it was sent.
fn add(messages: &mut HashMap<String, TracedMessage>, message: TracedMessage) {
    let id = message.message.clone();
    let Some(other) = messages.remove(&id) else {
        messages.insert(id, message);
        return;
    };
    let (receiver, sender) = if progress(&message) > progress(&other) {
        (message, other)
    } else {
        (other, message)
    };
    // A later leader does not know why the message was accepted.
    let (rule, chain) = if receiver.rule.is_empty() {
        (sender.rule, sender.chain)
    } else {
        (receiver.rule, receiver.chain)
    };
    let whole = TracedMessage {
        rule,
        chain,
        accepted_us: receiver.accepted_us.min(sender.accepted_us),
        cause: receiver.cause.or(sender.cause),
        content: receiver.content.or(sender.content),
        node_role: receiver.node_role.or(sender.node_role),
        // An earlier leader of the partition may have made calls too.
        calls: [sender.calls, receiver.calls].concat(),
        ..receiver
    };
    messages.insert(id, whole);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(id: &str, node: &str, accepted_us: u64, started_us: Option<u64>) -> TracedMessage {
        let state = if started_us.is_some() {
            "handled"
        } else {
            "accepted"
        };
        let text = serde_json::json!({
            "message": id, "node": node, "sender": "acme/one", "receiver": "acme/two",
            "performative": "request", "conversation": "cnv_1", "bytes": 1, "rule": "builtin/owner",
            "accepted_us": accepted_us, "attempts": 0, "state": state
        });
        TracedMessage {
            started_us,
            ended_us: started_us.map(|us| us + 10),
            ..serde_json::from_value(text).unwrap()
        }
    }

    fn part(start_us: u64, ahead_us: i64, messages: Vec<TracedMessage>) -> Part {
        let trace = Trace {
            has_hidden: false,
            trace: "00000000000000000000000000000009".to_owned(),
            started_at: rfc3339_us(start_us),
            took_us: 500,
            messages,
            truncated: false,
            missing_nodes: Vec::new(),
        };
        Part { trace, ahead_us }
    }

    #[test]
    fn message_does_not_arrive_before_it_was_sent() {
        // The clock of the second node is 2 s ahead, which was estimated as 2.0001 s.
        let sender = part(1_000_000, 0, vec![message("msg_a", "node-1", 50, None)]);
        let received = vec![message("msg_a", "node-2", 0, Some(20))];
        let receiver = part(3_000_060, 2_000_100, received);
        let whole = join(vec![sender, receiver]).unwrap();
        let [message] = &whole.messages[..] else {
            panic!("{whole:?}")
        };
        assert_eq!((&*message.node, message.accepted_us), ("node-2", 50));
        assert_eq!((message.started_us, message.ended_us), (Some(70), Some(80)));
        assert_eq!(whole.started_at, rfc3339_us(1_000_000));
        assert_eq!(whole.took_us, 550);
    }

    #[test]
    fn messages_stay_below_their_cause_on_another_node() {
        let cause = Some("msg_a".to_owned());
        let sent = TracedMessage {
            cause: cause.clone(),
            ..message("msg_b", "node-1", 20, None)
        };
        let sender = vec![message("msg_a", "node-1", 0, Some(5)), sent];
        // A durable message arrives without its cause.
        let durable = vec![message("msg_b", "node-2", 0, Some(3))];
        let whole = join(vec![part(100, 0, sender.clone()), part(120, 0, durable)]).unwrap();
        let causes: Vec<_> = whole.messages.iter().map(|one| &one.cause).collect();
        assert_eq!(causes, [&None, &cause]);

        // The second node does not have the cause, and reports steps as missing.
        let received = TracedMessage {
            cause,
            ..message("msg_b", "node-2", 0, Some(3))
        };
        let mut receiver = part(120, 0, vec![received]);
        receiver.trace.truncated = true;
        let whole = join(vec![part(100, 0, sender), receiver.clone()]).unwrap();
        assert!(!whole.truncated);
        assert!(join(vec![receiver]).unwrap().truncated);
    }

    #[test]
    fn parts_of_three_nodes_follow_each_other() {
        let first = part(1_000, 0, vec![message("msg_a", "node-1", 0, None)]);
        let second = vec![
            message("msg_a", "node-2", 0, Some(5)),
            message("msg_b", "node-2", 9, None),
        ];
        let third = vec![message("msg_b", "node-3", 0, Some(3))];
        let parts = vec![part(100, 0, third), part(500, 0, second), first];
        let whole = join(parts).unwrap();
        let times = whole.messages.iter();
        let times: Vec<_> = times.map(|one| (&*one.message, one.started_us)).collect();
        assert_eq!(times, [("msg_a", Some(5)), ("msg_b", Some(12))]);
        assert!(join(Vec::new()).is_none());
    }
}
