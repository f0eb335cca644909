//! Table tests of the agent's core.

use caxton_capabilities::ConversationId;
use uuid::Uuid;

use super::*;
use crate::testing::envelope;

fn job(sequence: Option<u64>, conversation: u128) -> Job {
    let id = Uuid::from_u128(u128::from(sequence.unwrap_or(999)));
    let envelope = Envelope {
        conversation: ConversationId::from_uuid(Uuid::from_u128(conversation)),
        ..envelope(id, "acme/peer", "acme/self")
    };
    Job::new(Arc::new(envelope), sequence, None, Instant::now())
}

fn core() -> Core {
    let retry = RetryPolicy {
        attempts_max: 3,
        first: Duration::from_millis(100),
        longest: Duration::from_millis(150),
    };
    Core::new(retry, vec![], 8)
}

fn trap() -> ProgramFailure {
    ProgramFailure {
        kind: "trap",
        reason: "unreachable".into(),
        own: None,
        lasting: false,
        exception: None,
    }
}

fn run(verdict: ArrivalDecision) -> Job {
    match verdict {
        ArrivalDecision::Run(job) => job,
        other => panic!("not run: {other:?}"),
    }
}

#[tokio::test]
async fn duplicate_message_is_run_once() {
    let mut core = core();
    run(core.offered(job(Some(7), 1), 0).unwrap());
    assert!(core.offered(job(Some(7), 1), 0).is_err());
    run(core.offered(job(Some(8), 1), 0).unwrap());
}

#[tokio::test]
async fn overtaken_message_is_run_if_still_in_the_ledger() {
    let mut core = core();
    run(core.offered(job(Some(8), 1), 0).unwrap());
    let Overtaken(late) = core.offered(job(Some(7), 2), 0).unwrap_err();
    run(core.recovered(*late, 0));
    run(core.offered(job(Some(9), 1), 0).unwrap());
}

#[tokio::test]
async fn parked_message_that_is_read_again_is_not_duplicated() {
    let mut core = core();
    let first = run(core.offered(job(Some(1), 1), 0).unwrap());
    core.failed(first, &trap());
    assert!(matches!(
        core.offered(job(Some(2), 1), 0).unwrap(),
        ArrivalDecision::Parked
    ));
    for sequence in [1, 2] {
        let again = core.recovered(job(Some(sequence), 1), 0);
        assert!(matches!(again, ArrivalDecision::Seen), "{sequence}");
    }
}

#[tokio::test]
async fn failed_message_delays_only_its_conversation() {
    let mut core = core();
    let first = run(core.offered(job(Some(1), 1), 0).unwrap());
    let conversation = first.envelope.conversation;
    assert!(matches!(
        core.failed(first, &trap()),
        AfterFault::Retry { attempts: 1, .. }
    ));
    assert!(matches!(
        core.offered(job(Some(2), 1), 0).unwrap(),
        ArrivalDecision::Parked
    ));
    run(core.offered(job(Some(3), 2), 0).unwrap());
    let again = run(core.due(conversation, 0).unwrap());
    assert_eq!(again.sequence, Some(1));
    let next = run(core.unparked(conversation, 0).unwrap());
    assert_eq!(next.sequence, Some(2), "the parked message comes next");
    assert!(core.unparked(conversation, 0).is_none());
    run(core.offered(job(Some(4), 1), 0).unwrap());
}

#[tokio::test]
async fn poison_message_is_dropped_after_its_attempts_with_growing_delays() {
    let mut core = core();
    let mut job = run(core.offered(job(Some(1), 1), 0).unwrap());
    let conversation = job.envelope.conversation;
    for expected in [100, 150] {
        match core.failed(job, &trap()) {
            AfterFault::Retry { wait, .. } => assert_eq!(wait, Duration::from_millis(expected)),
            other => panic!("{other:?}"),
        }
        job = run(core.due(conversation, 0).unwrap());
    }
    assert!(matches!(core.failed(job, &trap()), AfterFault::GiveUp(job) if job.attempts == 3));
    assert!(core.unparked(conversation, 0).is_none());
}

#[tokio::test]
async fn non_durable_message_is_not_retried() {
    let mut core = core();
    let job = run(core.offered(job(None, 1), 0).unwrap());
    assert!(matches!(core.failed(job, &trap()), AfterFault::GiveUp(_)));
}

#[tokio::test]
async fn message_refused_by_the_program_is_not_retried() {
    let mut core = core();
    let job = run(core.offered(job(Some(1), 1), 0).unwrap());
    let fault = ProgramFailure {
        kind: "agent-error",
        reason: "no".into(),
        own: Some(true),
        lasting: true,
        exception: None,
    };
    let after = core.failed(job, &fault);
    assert!(matches!(
        after,
        AfterFault::Answer {
            performative: Performative::NotUnderstood,
            ..
        }
    ));
}

#[tokio::test]
async fn message_past_its_reply_by_is_not_run() {
    let mut core = core();
    let mut late = job(Some(1), 1);
    let mut envelope = (*late.envelope).clone();
    envelope.reply_by = Some(99);
    late.envelope = Arc::new(envelope);
    assert!(matches!(
        core.offered(late, 100).unwrap(),
        ArrivalDecision::TooLate(_)
    ));
}

#[tokio::test]
async fn late_answer_is_refused_also_without_a_protocol() {
    let mut core = core();
    core.declare(vec![Protocol::Request]);
    let request = Envelope {
        performative: Performative::Request,
        reply_with: Some("question".into()),
        reply_by: Some(100),
        ..envelope(Uuid::from_u128(1), "acme/self", "acme/peer")
    };
    let inform = |in_reply_to: &str| {
        let answer = Envelope {
            performative: Performative::Inform,
            conversation: request.conversation,
            in_reply_to: Some(in_reply_to.into()),
            ..envelope(Uuid::from_u128(2), "acme/peer", "acme/self")
        };
        Job::new(Arc::new(answer), None, None, Instant::now())
    };
    core.says(&request, false).unwrap();
    let mut report = job(None, 1);
    report.overdue = core.overdue(101).map(Box::new);
    run(core.recovered(report, 101));
    let late = core.offered(inform("question"), 102).unwrap();
    assert!(matches!(late, ArrivalDecision::Illegal(..)), "{late:?}");
    run(core.offered(inform("another"), 102).unwrap());
    let mut too_late = inform("question");
    Arc::make_mut(&mut too_late.envelope).sender = Principal::Node;
    let second = core.offered(too_late, 102).unwrap();
    assert!(matches!(second, ArrivalDecision::Reported(_)), "{second:?}");
    // The late answer is not taken for that to the next request.
    let retry = Envelope {
        reply_with: Some("retry".into()),
        ..request.clone()
    };
    core.says(&retry, false).unwrap();
    let late = core.offered(inform("question"), 102).unwrap();
    assert!(matches!(late, ArrivalDecision::Illegal(..)), "{late:?}");
    run(core.offered(inform("retry"), 102).unwrap());
    core.says(&request, false).unwrap();
    run(core.offered(inform("question"), 103).unwrap());
}

#[tokio::test]
async fn request_is_repeated_after_its_deadline_and_only_the_second_is_answered() {
    let mut core = core();
    core.declare(vec![Protocol::Request]);
    let conversation = job(None, 1).envelope.conversation;
    let request = |label: &str, by_ms| {
        let request = Envelope {
            performative: Performative::Request,
            conversation,
            reply_with: Some(label.into()),
            reply_by: Some(by_ms),
            delivery: Delivery::AtMostOnce,
            ..envelope(Uuid::from_u128(1), "acme/peer", "acme/self")
        };
        Job::new(Arc::new(request), None, None, Instant::now())
    };
    let inform = |in_reply_to: &str| Envelope {
        performative: Performative::Inform,
        conversation,
        protocol: Some(Protocol::Request),
        in_reply_to: Some(in_reply_to.into()),
        ..envelope(Uuid::from_u128(2), "acme/self", "acme/peer")
    };
    run(core.offered(request("first", 10_000), 0).unwrap());
    assert_eq!(core.next_due(), None, "the deadline is the peer's");
    assert_eq!(core.conversation_writes(), []);
    let early = core.offered(request("early", 20_000), 5_000).unwrap();
    assert!(matches!(early, ArrivalDecision::Illegal(..)), "{early:?}");
    run(core.offered(request("second", 20_000), 10_001).unwrap());
    assert_eq!(
        core.says(&inform("first"), false).unwrap_err().to_string(),
        "`inform` is illegal after the reply-by of the message that it answers"
    );
    core.says(&inform("second"), false).unwrap();
}

#[tokio::test]
async fn agent_with_a_protocol_sends_a_request_to_itself() {
    let mut core = core();
    core.declare(vec![Protocol::Request]);
    let request = Envelope {
        performative: Performative::Request,
        ..envelope(Uuid::from_u128(1), "acme/self", "acme/self")
    };
    core.says(&request, false).unwrap();
    let job = Job::new(Arc::new(request), None, None, Instant::now());
    run(core.offered(job, 0).unwrap());
}

#[tokio::test]
async fn parked_timeout_is_reported_after_a_waiting_run() {
    let mut core = core();
    let failed = run(core.offered(job(Some(1), 1), 0).unwrap());
    core.failed(failed, &trap());
    core.declare(vec![Protocol::Request]);
    let request = Envelope {
        reply_by: Some(100),
        ..envelope(Uuid::from_u128(2), "acme/self", "acme/peer")
    };
    core.says(&request, false).unwrap();
    let report = |core: &mut Core| {
        let mut report = job(None, 1);
        report.overdue = Some(Box::new(core.overdue(101).unwrap()));
        core.recovered(report, 101)
    };
    assert!(matches!(report(&mut core), ArrivalDecision::Parked));
    core.set_waiting_run(true);
    run(core.due(request.conversation, 101).unwrap());
    let postponed = core.unparked(request.conversation, 101);
    assert!(matches!(postponed, Some(ArrivalDecision::Parked)));
    assert!(core.unparked(request.conversation, 101).is_none());
    core.set_waiting_run(false);
    assert_eq!(core.next_due(), Some(100));
    run(report(&mut core));
    assert_eq!(core.next_due(), None);
}
