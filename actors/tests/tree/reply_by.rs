//! A sender that sets `reply_by` receives an answer or a failure by then, or soon after.

use std::{sync::Arc, time::Duration};

use caxton_actors::{
    envelope::{Delivery, Envelope, Performative, Protocol, Step},
    gateway::RequestError,
    new_message::ProtocolChoice,
    ports::{Desired, Ids as _, ProgramFailure, Reaction},
};
use tokio::sync::mpsc;

use crate::stage::{Stage, draft};

const MANAGER: &str = "acme/manager";
const WORKER: &str = "acme/worker";
const NET: &[Protocol] = &[Protocol::ContractNet];

/// The messages that the manager received, in order: sender, performative, message and time.
struct ManagerInbox(mpsc::Receiver<(String, Performative, Arc<Envelope>, u64)>);

impl ManagerInbox {
    async fn next(&mut self) -> (String, Performative, Arc<Envelope>, u64) {
        tokio::time::timeout(Duration::from_secs(3_600), self.0.recv())
            .await
            .expect("a message arrives within the hour")
            .unwrap()
    }

    fn nothing_more(&mut self) -> bool {
        self.0.try_recv().is_err()
    }
}

/// A manager that calls for a proposal of the worker within `within` for each message of an operator, and a
/// worker that answers with `answer`.
async fn stage(
    within: Duration,
    answer: impl Fn(&Envelope) -> Option<Performative> + Send + Sync + 'static,
) -> (Stage, ManagerInbox) {
    stage_of(within, true, answer).await
}

/// The same. Without `handles_failures` the manager traps on a `failure`.
async fn stage_of(
    within: Duration,
    handles_failures: bool,
    answer: impl Fn(&Envelope) -> Option<Performative> + Send + Sync + 'static,
) -> (Stage, ManagerInbox) {
    let stage = Stage::new().await;
    let (report, received) = mpsc::channel(64);
    let world = Arc::clone(&stage.world);
    stage.play(MANAGER, move |message| {
        if message.sender.to_string() == "node" && message.in_reply_to.is_none() {
            return Ok(Reaction::default()); // The health message.
        }
        let now = world.now_ms();
        let mut reaction = Reaction::default();
        if message.sender.to_string() == "operator:admin" {
            let mut cfp = draft(world.message(), Performative::Cfp, WORKER);
            cfp.reply_with = Some("the call".into());
            cfp.protocol = ProtocolChoice::Named(Protocol::ContractNet);
            cfp.reply_by = Some(now + u64::try_from(within.as_millis()).unwrap());
            reaction.sent.push(cfp);
        } else {
            let word = (
                message.sender.to_string(),
                message.performative,
                Arc::new(message.clone()),
                now,
            );
            report.try_send(word).unwrap();
            if message.performative == Performative::Failure && !handles_failures {
                return Err(trap());
            }
        }
        Ok(reaction)
    });
    let world = Arc::clone(&stage.world);
    stage.play(WORKER, move |message| {
        let mut reaction = Reaction::default();
        if let Some(act) = answer(message) {
            let mut answer = draft(world.message(), act, MANAGER);
            answer.in_reply_to = message.reply_with.clone();
            reaction.sent.push(answer);
        }
        Ok(reaction)
    });
    stage.deploy(MANAGER, NET).await;
    stage.deploy(WORKER, NET).await;
    (stage, ManagerInbox(received))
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

fn silent(_: &Envelope) -> Option<Performative> {
    None
}

async fn go(stage: &Stage, delivery: Delivery) {
    let order = stage.order(MANAGER, "go", delivery);
    stage.tree.gateway.send(order).await.unwrap();
}

/// Runs all ready tasks without advancing the time.
async fn settle() {
    for _ in 0..200 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test(start_paused = true)]
async fn sender_without_an_answer_by_reply_by_receives_a_failure() {
    for delivery in [Delivery::AtMostOnce, Delivery::AtLeastOnce] {
        let (stage, mut received) = stage(Duration::from_secs(5), silent).await;
        let before = stage.world.now_ms();
        go(&stage, delivery).await;
        let (who, act, message, at) = received.next().await;
        assert_eq!((who.as_str(), act), ("node", Performative::Failure));
        assert_eq!(message.in_reply_to.as_deref(), Some("the call"));
        assert_eq!(message.protocol, Some(Protocol::ContractNet));
        assert_eq!(message.delivery, delivery);
        let content = String::from_utf8_lossy(&message.content);
        assert!(
            content.contains("\"no-reply\"") && content.contains(WORKER),
            "{content}"
        );
        assert!(at > before + 5_000 && at < before + 5_100, "{at}");
        let hops = stage.world.hops.lock().unwrap();
        let failure = hops.iter().find(|hop| hop.message == message.id).unwrap();
        let Step::Accepted { cause, .. } = &failure.step else {
            panic!("{failure:?}");
        };
        let cause = cause.unwrap();
        let asked = hops.iter().find(|hop| hop.message == cause).unwrap();
        assert_eq!(
            failure.trace, asked.trace,
            "the failure is in the trace of the message that it answers"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn answer_in_time_is_the_only_one() {
    let (stage, mut received) = stage(Duration::from_secs(5), |message| {
        (message.performative == Performative::Cfp).then_some(Performative::Propose)
    })
    .await;
    go(&stage, Delivery::AtLeastOnce).await;
    assert_eq!(received.next().await.1, Performative::Propose);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(received.nothing_more());
}

#[tokio::test(start_paused = true)]
async fn reply_by_survives_a_restart_of_the_node() {
    let (stage, mut received) = stage(Duration::from_secs(5), silent).await;
    go(&stage, Delivery::AtMostOnce).await;
    settle().await;
    let stage = stage.restarted().await;
    assert_eq!(received.next().await.1, Performative::Failure);
    let stage = stage.restarted().await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(received.nothing_more(), "the failure is not repeated");
    drop(stage);
}

#[tokio::test(start_paused = true)]
async fn timeout_report_that_the_program_fails_on_becomes_a_dead_letter() {
    let (stage, mut received) = stage_of(Duration::from_secs(5), false, silent).await;
    go(&stage, Delivery::AtLeastOnce).await;
    assert_eq!(received.next().await.1, Performative::Failure);
    settle().await;
    let stage = stage.restarted().await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(received.nothing_more());
    let letters = stage.ledger.letters();
    assert_eq!(letters.len(), 1);
    assert_eq!(letters[0].kind, "trap");
}

#[tokio::test(start_paused = true)]
async fn timeout_during_a_stop_is_reported_at_the_next_start() {
    let (stage, mut received) = stage(Duration::from_secs(5), silent).await;
    go(&stage, Delivery::AtLeastOnce).await;
    settle().await;
    let (registry, manager) = (&stage.tree.registry, || MANAGER.parse().unwrap());
    registry
        .set_desired(manager(), Desired::Stopped)
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(received.nothing_more());
    registry
        .set_desired(manager(), Desired::Running)
        .await
        .unwrap();
    assert_eq!(received.next().await.1, Performative::Failure);
}

#[tokio::test(start_paused = true)]
async fn queued_answer_is_in_time() {
    let (stage, mut received) = stage(Duration::from_secs(5), silent).await;
    go(&stage, Delivery::AtLeastOnce).await;
    settle().await;
    // The answer is durable, and the manager is stopped when the time ends.
    let manager = || MANAGER.parse().unwrap();
    let registry = &stage.tree.registry;
    registry
        .set_desired(manager(), Desired::Stopped)
        .await
        .unwrap();
    let conversation = stage
        .world
        .hops
        .lock()
        .unwrap()
        .iter()
        .find_map(|hop| match &hop.step {
            Step::Accepted {
                conversation,
                performative: Performative::Cfp,
                ..
            } => Some(*conversation),
            _ => None,
        });
    let mut answer = stage.order(MANAGER, "late", Delivery::AtLeastOnce);
    answer.sender = WORKER.parse().unwrap();
    answer.performative = Performative::Propose;
    answer.in_reply_to = Some("the call".into());
    answer.conversation = conversation;
    stage.tree.gateway.send(answer).await.unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;
    registry
        .set_desired(manager(), Desired::Running)
        .await
        .unwrap();
    assert_eq!(received.next().await.1, Performative::Propose);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(received.nothing_more());
}

#[tokio::test(start_paused = true)]
async fn operator_does_not_wait_beyond_its_reply_by() {
    let (stage, _received) = stage(Duration::from_secs(5), silent).await;
    let mut order = stage.order(WORKER, "?", Delivery::AtMostOnce);
    order.performative = Performative::Query;
    order.reply_by = Some(stage.world.now_ms() + 1_500);
    let answer = stage
        .tree
        .gateway
        .request(order, Duration::from_secs(600))
        .await;
    match answer {
        Err(RequestError::NoAnswer { waited, .. }) => {
            assert_eq!(waited, Duration::from_millis(1_500));
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn all_timeouts_of_one_agent_are_reported() {
    let (stage, mut received) = stage(Duration::from_secs(5), silent).await;
    let mut conversations = Vec::new();
    for _ in 0..40 {
        go(&stage, Delivery::AtLeastOnce).await;
    }
    for _ in 0..40 {
        let (_, act, message, _) = received.next().await;
        assert_eq!(act, Performative::Failure);
        conversations.push(message.conversation);
    }
    conversations.sort_unstable();
    conversations.dedup();
    assert_eq!(conversations.len(), 40, "each conversation once");
    assert!(received.nothing_more());
}
