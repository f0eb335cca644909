//! Traces made from hops.

use super::*;
use caxton_actors::envelope::{Delivery, Performative};
use caxton_capabilities::ConversationId;
use std::time::Duration;
use uuid::Uuid;

const MS: Duration = Duration::from_millis(1);

fn id(number: u128) -> MessageId {
    MessageId::from_uuid(Uuid::from_u128(number))
}

fn trace() -> TraceId {
    TraceId::from_u128(9).unwrap()
}

fn hop(message: u128, at_us: u64, step: Step) -> Hop {
    Hop {
        tenant: None,
        trace: trace(),
        message: id(message),
        at_us,
        step,
    }
}

fn accepted(message: u128, at_us: u64, from: &str, to: &str, cause: Option<u128>) -> Hop {
    let step = Step::Accepted {
        sender: from.parse().unwrap(),
        receiver: to.parse().unwrap(),
        performative: Performative::Request,
        conversation: ConversationId::from_uuid(Uuid::from_u128(1)),
        cause: cause.map(id),
        rule: "builtin/owner".into(),
        chain: Vec::new(),
        bytes: 3,
        delivery: Delivery::AtLeastOnce,
    };
    hop(message, at_us, step)
}

fn started(attempt: u32) -> Step {
    Step::Started {
        waited: 2 * MS,
        version: 4,
        attempt,
    }
}

fn handled() -> Step {
    Step::Handled {
        cpu: MS,
        wall: 3 * MS,
        host_calls: 5,
        memory: 64,
    }
}

#[test]
fn refused_messages_are_in_the_trace_with_the_reason() {
    let unsent = Step::Unsent {
        sender: "acme/one".parse().unwrap(),
        receiver: "other/two".parse().unwrap(),
        performative: Performative::Inform,
        conversation: ConversationId::from_uuid(Uuid::from_u128(1)),
        cause: id(1),
        bytes: 7,
        kind: "denied",
        reason: "no".to_owned(),
    };
    let hops = [
        accepted(1, 1_000, "operator:admin", "acme/one", None),
        hop(1, 2_000, started(1)),
        hop(2, 3_000, unsent),
        hop(1, 4_000, handled()),
    ];
    let folded = fold("node-1", trace(), &hops, false).unwrap();
    let [_asked, unsent] = &folded.messages[..] else {
        panic!("{folded:?}")
    };
    assert_eq!(unsent.receiver, "other/two");
    assert_eq!(unsent.cause, folded.messages[0].message.clone().into());
    assert_eq!(
        (&*unsent.state, unsent.reason.as_deref()),
        ("refused", Some("denied: no"))
    );
    assert_eq!((unsent.accepted_us, unsent.ended_us), (2_000, Some(2_000)));
    assert!(concerns(&hops, |agent| agent.to_string() == "other/two"));
}

#[test]
fn request_and_reply_are_summarized_with_offsets_from_the_start() {
    let hops = [
        accepted(1, 1_000, "operator:admin", "acme/one", None),
        hop(1, 3_000, started(1)),
        accepted(2, 5_000, "acme/one", "operator:admin", Some(1)),
        hop(2, 5_100, Step::Answered),
        hop(1, 6_000, handled()),
    ];
    let folded = fold("node-1", trace(), &hops, false).unwrap();
    assert_eq!(
        (folded.took_us, folded.messages.len(), folded.truncated),
        (5_000, 2, false)
    );
    let [asked, answer] = &folded.messages[..] else {
        panic!("{folded:?}")
    };
    assert_eq!(
        (asked.state.as_str(), asked.cause.as_deref()),
        ("handled", None)
    );
    assert_eq!(
        (asked.accepted_us, asked.started_us, asked.ended_us),
        (0, Some(2_000), Some(5_000))
    );
    assert_eq!(
        (asked.waited_us, asked.cpu_us, asked.host_calls),
        (Some(2_000), Some(1_000), Some(5))
    );
    assert_eq!(
        (asked.memory_bytes, asked.version, asked.attempts),
        (Some(64), Some(4), 1)
    );
    assert_eq!(
        (answer.state.as_str(), answer.cause.clone()),
        ("answered", Some(id(1).to_string()))
    );
    assert_eq!(
        (answer.accepted_us, answer.ended_us, answer.attempts),
        (4_000, Some(4_100), 0)
    );
}

#[test]
fn a_successful_retry_clears_the_reason_of_the_failure() {
    let failed = |retry| Step::Failed {
        kind: "trap",
        reason: "unreachable".into(),
        retry,
    };
    let begun = || accepted(1, 0, "operator:admin", "acme/one", None);
    let well = [
        begun(),
        hop(1, 1, started(1)),
        hop(1, 2, failed(true)),
        hop(1, 3, started(2)),
        hop(1, 4, handled()),
    ];
    let message = &fold("node-1", trace(), &well, false).unwrap().messages[0];
    assert_eq!(
        (message.state.as_str(), message.attempts, &message.reason),
        ("handled", 2, &None)
    );
    let again = &fold("node-1", trace(), &well[..4], false).unwrap().messages[0];
    assert_eq!((again.state.as_str(), again.ended_us), ("started", None));
    assert_eq!(again.reason.as_deref(), Some("trap: unreachable"));
    let dead = Step::DeadLettered {
        reason: "given up".into(),
    };
    let badly = [
        begun(),
        hop(1, 1, started(1)),
        hop(1, 2, failed(false)),
        hop(1, 3, dead),
    ];
    let message = &fold("node-1", trace(), &badly, false).unwrap().messages[0];
    assert_eq!(
        (message.state.as_str(), message.reason.as_deref()),
        ("dead-lettered", Some("given up"))
    );
}

#[test]
fn messages_without_an_accepted_hop_are_omitted() {
    let hops = [
        hop(1, 10, handled()),
        accepted(2, 20, "acme/one", "acme/two", Some(1)),
    ];
    let folded = fold("node-1", trace(), &hops, true).unwrap();
    assert!(folded.truncated);
    assert_eq!(folded.messages.len(), 1);
    assert_eq!(folded.messages[0].accepted_us, 10);
    assert!(fold("node-1", trace(), &[], false).is_none());
    assert!(summary(trace(), &hops[..1]).is_none());
}

#[test]
fn contents_are_added_only_to_readable_messages() {
    let content = |message, start: &[u8]| {
        let step = Step::Content {
            content_type: "text/plain".into(),
            start: start.into(),
        };
        hop(message, 5, step)
    };
    let hops = [
        accepted(1, 0, "operator:admin", "acme/one", None),
        content(1, b"h\xc3"),
        accepted(2, 10, "acme/one", "other/two", Some(1)),
        content(2, b"secret"),
        accepted(3, 20, "other/two", "acme/one", Some(2)),
        content(3, b"\xff\x00"),
    ];
    let mut folded = fold("node-1", trace(), &hops, false).unwrap();
    assert!(folded.messages.iter().all(|one| one.content.is_none()));
    assert_eq!(folded.messages[0].ended_us, None, "a content is not a step");
    add_contents(&mut folded, &hops, &HashSet::from([id(1), id(3)]));
    let texts = |at: usize| {
        let content = folded.messages[at].content.as_ref()?;
        Some((content.text.clone(), content.kept_bytes))
    };
    assert_eq!(texts(0), Some((Some("h".to_owned()), 2)), "a cut character");
    assert_eq!(texts(1), None);
    assert_eq!(texts(2), Some((None, 2)), "binary");
    assert_eq!(
        parties(&hops)[&id(1)],
        ["acme/one".parse::<Address>().unwrap()]
    );
    assert_eq!(parties(&hops)[&id(2)].len(), 2);
}

#[test]
fn a_trace_concerns_senders_and_receivers() {
    let hops = [
        accepted(1, 10, "operator:admin", "acme/one", None),
        accepted(2, 20, "acme/one", "acme/two", Some(1)),
    ];
    assert!(concerns(&hops, |agent| agent.to_string() == "acme/two"));
    assert!(!concerns(&hops, |agent| agent.to_string() == "other/two"));
    assert_eq!(summary(trace(), &hops).unwrap().messages, 2);
}

#[test]
fn faults_are_hidden_unless_the_receiver_may_be_traced() {
    let reason = "unreachable in `secret_function`";
    let failed = Step::Failed {
        kind: "trap",
        reason: reason.to_owned(),
        retry: false,
    };
    let dead = Step::DeadLettered {
        reason: reason.to_owned(),
    };
    let hops = [
        accepted(1, 0, "acme/one", "other/two", None),
        hop(1, 1, started(1)),
        hop(1, 2, failed),
        hop(1, 3, dead),
    ];
    let seen_by = |agent: &str| {
        let mut hops = hops.clone();
        hide_faults(&mut hops, &BTreeSet::from([agent.parse().unwrap()]));
        format!("{hops:?}")
    };
    assert_eq!(seen_by("other/two").matches("secret_function").count(), 2);
    let of_sender = seen_by("acme/one");
    assert!(!of_sender.contains("secret_function"), "{of_sender}");
    assert!(of_sender.contains("trap"), "{of_sender}");
}
