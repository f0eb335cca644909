//! An agent reacts before the commit of a message, and before that of its last reaction. Nothing leaves before its commit.

use std::{sync::Arc, time::Duration};

use caxton_actors::{
    envelope::{Delivery, Envelope, Performative},
    gateway::RequestError,
    new_message::NewMessage,
    ports::Ids as _,
};
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;

use crate::{
    script::{Do, add, ask, pass},
    stage::Stage,
};

type Reply = JoinHandle<Result<Arc<Envelope>, RequestError>>;

/// Sends a request, and lets the agents work on it.
async fn request(stage: &Stage, steps: &[Do], delivery: Delivery) -> Reply {
    let request = NewMessage {
        performative: Performative::Request,
        ..stage.script("one", steps, delivery)
    };
    let gateway = stage.tree.gateway.clone();
    let reply = TaskTracker::new().spawn(async move {
        let answered = gateway.request(request, Duration::from_secs(600)).await;
        answered.map(|(_, reply)| reply)
    });
    tokio::time::sleep(Duration::from_millis(1)).await;
    reply
}

async fn text(reply: Reply) -> String {
    String::from_utf8(reply.await.unwrap().unwrap().content.to_vec()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn reactions_overlap_and_are_answered_after_their_commit() {
    let stage = Stage::scripted(&["one"]).await;
    stage.ledger.hold_commits();
    let mut replies = Vec::new();
    for delivery in [
        Delivery::AtLeastOnce,
        Delivery::AtMostOnce,
        Delivery::AtLeastOnce,
    ] {
        replies.push(request(&stage, &[add("n")], delivery).await);
    }
    // It changes nothing, and could have read the keys of the others.
    replies.push(request(&stage, &[], Delivery::AtMostOnce).await);
    pass(5).await;
    assert_eq!(stage.keys(), ["one/n=3"]);
    assert!(replies.iter().all(|reply| !reply.is_finished()));
    stage.ledger.release_commits();
    for (reply, expected) in replies.into_iter().zip(["1", "2", "3", ""]) {
        assert_eq!(text(reply).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn lost_commit_takes_the_later_reactions_and_the_instance_with_it() {
    let stage = Stage::scripted(&["one"]).await;
    let port = stage.tree.gateway.routes().all().remove(0);
    let instances = || {
        port.status
            .instances
            .load(std::sync::atomic::Ordering::Relaxed)
    };
    assert_eq!(
        stage.run("one", &[add("n")], Delivery::AtLeastOnce).await,
        "1"
    );
    let before = instances();
    stage.ledger.hold_commits();
    let durable = request(&stage, &[add("n")], Delivery::AtLeastOnce).await;
    let writing = request(&stage, &[add("n")], Delivery::AtMostOnce).await;
    let reading = request(&stage, &[], Delivery::AtMostOnce).await;
    stage.ledger.lose_commits();
    assert!(matches!(
        durable.await.unwrap(),
        Err(RequestError::Refused(_))
    ));
    for reply in [writing, reading] {
        assert!(text(reply).await.contains("not-durable"));
    }
    pass(5).await;
    assert_eq!(instances(), before + 1);
    assert_eq!(
        stage.run("one", &[add("n")], Delivery::AtLeastOnce).await,
        "2"
    );
}

#[tokio::test(start_paused = true)]
async fn calls_wait_for_the_commit_of_what_their_reaction_has_read() {
    for earlier in [true, false] {
        let stage = Stage::scripted(&["one", "two"]).await;
        stage.ledger.hold_commits();
        let first = [add("n")];
        let _first = request(
            &stage,
            if earlier { &first } else { &[] },
            Delivery::AtMostOnce,
        )
        .await;
        let delivery = if earlier {
            Delivery::AtMostOnce
        } else {
            Delivery::AtLeastOnce
        };
        let reply = request(&stage, &[ask("two", [add("m")])], delivery).await;
        pass(1).await;
        let is_asked = || {
            (stage.world.hops.lock().unwrap().iter())
                .any(|hop| format!("{:?}", hop.step).contains("two"))
        };
        let is_stored = stage.all_keys().keys().any(|key| key.contains("ask/"));
        assert!(!is_asked() && !is_stored);
        stage.ledger.release_commits();
        assert_eq!(text(reply).await, "1");
        assert!(is_asked());
    }
}

#[tokio::test(start_paused = true)]
async fn external_call_after_a_lost_reaction_is_refused() {
    let stage = Stage::scripted(&["one"]).await;
    stage.ledger.hold_commits();
    let _reply = request(&stage, &[add("n")], Delivery::AtMostOnce).await;
    let (gateway, handled) = (stage.tree.gateway.clone(), stage.world.message());
    let call = TaskTracker::new().spawn(async move {
        gateway
            .until_stored(&"acme/one".parse().unwrap(), handled)
            .await
    });
    pass(1).await;
    stage.ledger.lose_commits();
    assert!(call.await.unwrap().is_err());
}

#[tokio::test(start_paused = true)]
async fn agent_waits_after_a_message_that_a_later_durable_one_could_overtake() {
    let stage = Stage::scripted(&["one", "two"]).await;
    stage.ledger.hold_commits();
    let steps = [add("n"), Do::Send("two".to_owned(), vec![add("m")])];
    let first = request(&stage, &steps, Delivery::AtMostOnce).await;
    let second = request(&stage, &[add("n")], Delivery::AtMostOnce).await;
    pass(1).await;
    // Nothing was applied early.
    assert_eq!(stage.keys(), [""; 0]);
    stage.ledger.release_commits();
    assert_eq!([text(first).await, text(second).await], ["1", "2"]);
}

#[tokio::test(start_paused = true)]
async fn operator_changes_keys_of_the_runtime_only_after_the_commits() {
    let stage = Stage::scripted(&["one"]).await;
    let port = stage.tree.gateway.routes().all().remove(0);
    stage.ledger.hold_commits();
    let _reply = request(&stage, &[add("n")], Delivery::AtMostOnce).await;
    let gateway = stage.tree.gateway.clone();
    let topic = "news".parse().unwrap();
    let ended = TaskTracker::new().spawn(async move { gateway.unsubscribe(&port, &topic).await });
    pass(1).await;
    assert!(!ended.is_finished());
    stage.ledger.release_commits();
    ended.await.unwrap().unwrap();
}
