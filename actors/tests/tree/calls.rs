//! Agents that ask each other.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use caxton_actors::{
    envelope::{Delivery, Performative},
    gateway::Pause,
    new_message::NewMessage,
    ports::Desired,
};
use tokio::time::Instant;

use crate::{
    script::{Do, add, ask, pass},
    stage::{Stage, WAIT},
};

const BOTH: [Delivery; 2] = [Delivery::AtMostOnce, Delivery::AtLeastOnce];

fn trap_once() -> Do {
    Do::TrapOnce("once".to_owned())
}

#[tokio::test(start_paused = true)]
async fn reaction_continues_with_the_reply() {
    for delivery in BOTH {
        let stage = Stage::scripted(&["ann", "bob", "cat"]).await;
        let script = [
            ask("bob", [add("n"), ask("cat", [add("n"), add("n")])]),
            ask("bob", [add("n")]),
        ];
        assert_eq!(stage.run("ann", &script, delivery).await, "1 1 2 2");
        assert_eq!(stage.all_keys().len(), 2, "the journal is empty again");
    }
}

#[tokio::test(start_paused = true)]
async fn call_that_is_not_durable_writes_nothing() {
    let stage = Stage::scripted(&["ann", "bob"]).await;
    stage.ledger.begin_history();
    assert_eq!(
        stage
            .run("ann", &[ask("bob", [])], Delivery::AtMostOnce)
            .await,
        ""
    );
    assert_eq!(stage.ledger.take_history().len(), 0);
}

#[tokio::test(start_paused = true)]
async fn retry_receives_the_same_reply_without_a_second_request() {
    let stage = Stage::scripted(&["ann", "bob"]).await;
    let script = [ask("bob", [add("n")]), ask("bob", [add("n")]), trap_once()];
    assert_eq!(
        stage.run("ann", &script, Delivery::AtLeastOnce).await,
        "1 2"
    );
    assert_eq!(stage.keys(), ["bob/n=2"]);
}

#[tokio::test(start_paused = true)]
async fn no_message_changes_the_keys_between_two_attempts_with_calls() {
    let stage = Stage::scripted(&["ann", "bob"]).await;
    stage
        .tell(
            "ann",
            &[
                add("n"),
                ask("bob", []),
                Do::Keep("first".to_owned()),
                trap_once(),
            ],
        )
        .await;
    assert_eq!(
        stage.run("ann", &[add("n")], Delivery::AtLeastOnce).await,
        "2"
    );
}

#[tokio::test(start_paused = true)]
async fn retry_that_asks_something_else_has_diverged() {
    let (first, others) = (
        ask("bob", [add("n")]),
        [
            vec![ask("bob", [add("m")])],
            vec![ask("cat", [add("n")])],
            vec![],
        ],
    );
    for second in others {
        let stage = Stage::scripted(&["ann", "bob", "cat"]).await;
        let varying = Do::Depending("once".to_owned(), vec![first.clone()], second);
        stage.tell("ann", &[add("own"), varying, trap_once()]).await;
        pass(5).await;
        assert_eq!(
            (stage.letters(), stage.keys()),
            (vec!["diverged".into()], vec!["bob/n=1".into()])
        );
    }
}

#[tokio::test(start_paused = true)]
async fn cycle_is_refused_at_once_with_its_path() {
    for delivery in BOTH {
        let (stage, begun) = (
            Stage::scripted(&["ann", "bob", "cat"]).await,
            Instant::now(),
        );
        let own = stage.run("ann", &[ask("ann", [])], delivery).await;
        assert_eq!(own, "cycle: acme/ann → acme/ann");
        let long = stage
            .run(
                "ann",
                &[ask("bob", [ask("cat", [ask("bob", [add("n")])])])],
                delivery,
            )
            .await;
        assert_eq!(long, "cycle: acme/bob → acme/cat → acme/bob");
        assert!(begun.elapsed().as_secs() < 1 && stage.keys().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn message_that_is_sent_during_a_call_begins_a_new_chain() {
    let stage = Stage::scripted(&["ann", "bob", "cat"]).await;
    let back = Do::Send("cat".to_owned(), vec![ask("ann", [add("n")])]);
    stage.tell("ann", &[ask("bob", [back])]).await;
    pass(1).await;
    assert_eq!(stage.keys(), ["ann/n=1"]);
}

#[tokio::test(start_paused = true)]
async fn other_message_of_the_receiver_is_not_its_reply() {
    for delivery in BOTH {
        let stage = Stage::scripted(&["ann", "bob"]).await;
        let back = Do::Send("ann".to_owned(), vec![add("told")]);
        assert_eq!(
            stage
                .run("ann", &[ask("bob", [back, add("n")])], delivery)
                .await,
            "1"
        );
        pass(1).await;
        assert_eq!(stage.keys(), ["ann/told=1", "bob/n=1"]);
    }
}

#[tokio::test(start_paused = true)]
async fn chain_of_calls_is_bounded() {
    let names: Vec<String> = (0..18).map(|number| format!("no-{number}")).collect();
    let stage = Stage::scripted(&names.iter().map(String::as_str).collect::<Vec<_>>()).await;
    for (waiting, expected) in [
        (16, "1"),
        (
            17,
            "too-deep: at most 16 agents may wait in one chain of calls",
        ),
    ] {
        let chain = names[1..=waiting]
            .iter()
            .rev()
            .fold(add("n"), |inner, name| ask(name, [inner]));
        assert_eq!(
            stage.run("no-0", &[chain], Delivery::AtMostOnce).await,
            expected
        );
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_agent_handles_no_other_message() {
    for delivery in BOTH {
        let (stage, begun) = (Stage::scripted(&["ann", "bob"]).await, Instant::now());
        let (first, second) = ([ask("bob", [Do::Quiet]), add("n")], [add("n")]);
        let later = async {
            pass(1).await;
            (stage.run("ann", &second, delivery).await, begun.elapsed())
        };
        let (first, (second, waited)) = tokio::join!(stage.run("ann", &first, delivery), later);
        assert!(
            first.starts_with("no-reply: `acme/bob` did not reply within 60000 ms"),
            "{first}"
        );
        assert_eq!((second.as_str(), waited.as_secs()), ("2", WAIT.as_secs()));
    }
}

#[tokio::test(start_paused = true)]
async fn independent_chains_that_wait_for_each_other_end_by_timeout() {
    let stage = Stage::scripted(&["ann", "bob", "slow"]).await;
    let slow = |name: &str| ask("slow", [Do::TrapOnce(name.to_owned())]);
    stage
        .tell(
            "ann",
            &[
                slow("1"),
                ask("bob", [add("n")]),
                Do::Keep("got".to_owned()),
            ],
        )
        .await;
    stage
        .tell(
            "bob",
            &[
                slow("2"),
                ask("ann", [add("n")]),
                Do::Keep("got".to_owned()),
            ],
        )
        .await;
    pass(WAIT.as_secs() - 1).await;
    assert_eq!(stage.keys(), [""; 0]);
    pass(5).await;
    let keys = stage.keys().join("\n");
    assert!(
        ["ann/n=1", "bob/n=1", "no-reply"]
            .iter()
            .all(|part| keys.contains(part)),
        "{keys}"
    );
    assert_eq!(
        stage.letters().len(),
        keys.matches("no-reply").count(),
        "each late reply is a dead letter"
    );
    assert!(stage.letters().iter().all(|kind| kind == "too-late") && !keys.contains("unexpected"));
}

#[tokio::test(start_paused = true)]
async fn reply_passes_a_full_mailbox() {
    let stage = Stage::scripted(&["ann", "bob"]).await;
    let script = [ask("bob", [trap_once(), add("n")])];
    let flood = async {
        tokio::time::sleep(Duration::from_millis(1)).await;
        let message = || stage.order("acme/ann", "[]", Delivery::AtMostOnce);
        while stage.tree.gateway.send(message()).await.is_ok() {}
    };
    let (reply, ()) = tokio::join!(stage.run("ann", &script, Delivery::AtLeastOnce), flood);
    assert_eq!(reply, "1");
}

#[tokio::test(start_paused = true)]
async fn failures_of_the_receiver_reach_the_caller() {
    let stage = Stage::scripted(&["ann", "bob", "off"]).await;
    stage
        .tree
        .registry
        .set_desired("acme/off".parse().unwrap(), Desired::Stopped)
        .await
        .unwrap();
    for (call, kind) in [
        (ask("nobody", []), "unknown-receiver: "),
        (ask("off", []), "stopped: "),
        (ask("bob", [trap_once()]), "trap: "),
    ] {
        let reply = stage.run("ann", &[call], Delivery::AtMostOnce).await;
        assert!(reply.starts_with(kind), "{reply}");
    }
}

#[tokio::test(start_paused = true)]
async fn failure_that_a_later_call_depends_on_is_repeated() {
    let stage = Stage::scripted(&["ann", "bob"]).await;
    let begun = Instant::now();
    let script = [
        ask("bob", [add("n"), Do::Quiet]),
        ask("bob", [add("n")]),
        trap_once(),
    ];
    let reply = stage.run("ann", &script, Delivery::AtLeastOnce).await;
    assert!(
        reply.starts_with("no-reply: ") && reply.ends_with(" 2"),
        "{reply}"
    );
    assert_eq!(
        begun.elapsed().as_secs(),
        WAIT.as_secs(),
        "the retry does not wait again"
    );
}

#[tokio::test(start_paused = true)]
async fn call_continues_after_a_restart_and_after_a_full_disk() {
    for is_restart in [true, false] {
        let mut stage = Stage::scripted(&["ann", "bob"]).await;
        let b = "acme/bob".parse().unwrap();
        stage
            .tell(
                "ann",
                &[
                    ask("bob", [trap_once(), add("n")]),
                    Do::Keep("got".to_owned()),
                ],
            )
            .await;
        tokio::time::sleep(Duration::from_millis(1)).await;
        let port = stage
            .tree
            .gateway
            .routes()
            .get(&"acme/ann".parse().unwrap())
            .unwrap();
        assert_eq!(port.waits_for(), Some(b));
        if is_restart {
            stage = stage.restarted().await;
        } else {
            let ledger = Arc::clone(&stage.ledger);
            ledger.is_full.store(true, Ordering::Relaxed);
            pass(3 * WAIT.as_secs()).await;
            ledger.is_full.store(false, Ordering::Relaxed);
        }
        pass(2 * WAIT.as_secs()).await;
        assert_eq!(
            stage.keys(),
            ["ann/got=1", "bob/n=1"],
            "restart: {is_restart}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn replay_of_a_diverged_message_sends_only_the_calls_that_are_new() {
    let call = |key| ask("bob", [add(key)]);
    let before = vec![call("old"), call("twice"), call("twice"), call("last")];
    for (after, expected) in [
        (
            vec![call("new"), call("twice"), call("twice"), call("last")],
            vec![
                "ann/got=1 1 2 1",
                "bob/last=1",
                "bob/new=1",
                "bob/old=1",
                "bob/twice=2",
            ],
        ),
        (
            vec![call("last"), call("twice"), call("twice"), call("twice")],
            vec!["ann/got=1 1 2 3", "bob/last=1", "bob/old=1", "bob/twice=3"],
        ),
    ] {
        let stage = Stage::scripted(&["ann", "bob"]).await;
        let varying = Do::Depending("once".to_owned(), before.clone(), after);
        let (in_replay, keep) = (
            Do::TrapOnce("replay".to_owned()),
            Do::Keep("got".to_owned()),
        );
        stage
            .tell("ann", &[varying, trap_once(), in_replay, keep])
            .await;
        pass(5).await;
        assert_eq!(stage.letters(), ["diverged"]);
        let port = stage
            .tree
            .gateway
            .routes()
            .get(&"acme/ann".parse().unwrap())
            .unwrap();
        stage.ledger.replay(port.id).await;
        let stage = stage.restarted().await;
        pass(5).await;
        assert_eq!(stage.keys(), expected);
        assert_eq!(stage.letters(), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn interrupted_reaction_is_repeated_before_any_other_message() {
    for is_restart in [true, false] {
        let mut stage = Stage::scripted(&["ann", "bob"]).await;
        let set = async |stage: &Stage, agent: &str, desired| {
            let registry = &stage.tree.registry;
            registry
                .set_desired(agent.parse().unwrap(), desired)
                .await
                .unwrap();
        };
        set(&stage, "acme/bob", Desired::Stopped).await;
        // The older message waits for its retry, and the newer one is not durable.
        stage.tell("ann", &[trap_once(), add("key")]).await;
        stage
            .tell("ann", &[Do::AskAbout("bob".to_owned(), "key".to_owned())])
            .await;
        let newer = stage.script("ann", &[add("key")], Delivery::AtMostOnce);
        stage.tree.gateway.send(newer).await.unwrap();
        pass(1).await;
        if is_restart {
            stage = stage.restarted().await;
        } else {
            set(&stage, "acme/ann", Desired::Stopped).await;
            set(&stage, "acme/ann", Desired::Running).await;
        }
        set(&stage, "acme/bob", Desired::Running).await;
        pass(5).await;
        assert_eq!(stage.letters(), [""; 0], "restart: {is_restart}");
        assert_eq!(
            stage.keys(),
            ["ann/key=1", "bob/key-=1"],
            "restart: {is_restart}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn stop_during_a_call_answers_all_senders() {
    let stage = Stage::scripted(&["ann", "bob"]).await;
    let answer = async |steps: &[Do]| {
        let request = NewMessage {
            performative: Performative::Request,
            ..stage.script("ann", steps, Delivery::AtMostOnce)
        };
        let (_, reply) = stage.tree.gateway.request(request, WAIT).await.unwrap();
        serde_json::from_slice::<serde_json::Value>(&reply.content).unwrap()["error"].clone()
    };
    let waiting = [ask("bob", [Do::Quiet])];
    let later = async {
        pass(1).await;
        answer(&waiting).await
    };
    let stop = async {
        pass(2).await;
        let ann = "acme/ann".parse().unwrap();
        stage
            .tree
            .registry
            .set_desired(ann, Desired::Stopped)
            .await
            .unwrap();
    };
    let (first, second, ()) = tokio::join!(answer(&waiting), later, stop);
    assert_eq!([first, second], ["interrupted", "stopped"]);
}

#[tokio::test(start_paused = true)]
async fn pause_between_attempts_is_shown_and_delays_an_operator_but_no_stop() {
    for is_stopped in [false, true] {
        let stage = Stage::scripted(&["ann", "bob"]).await;
        let (gateway, ann) = (&stage.tree.gateway, "acme/ann".parse().unwrap());
        let timer = Do::After(60_000, "tea".to_owned(), Vec::new());
        stage
            .tell("ann", &[ask("bob", []), timer, trap_once()])
            .await;
        tokio::time::sleep(Duration::from_millis(10)).await;
        let (port, begun) = (gateway.routes().get(&ann).unwrap(), Instant::now());
        assert_eq!(port.paused_for(), Some(Pause::Retry));
        if is_stopped {
            stage
                .tree
                .registry
                .set_desired(ann, Desired::Stopped)
                .await
                .unwrap();
            assert!(begun.elapsed() < Duration::from_millis(50));
        }
        // Only the second attempt sets the timer.
        assert_eq!(
            gateway.cancel_timer(&port, "tea").await.unwrap(),
            !is_stopped
        );
        assert_eq!(port.paused_for(), None);
    }
}
