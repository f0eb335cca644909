//! Replies and services of agents on other nodes.

use std::{
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};

use caxton_actors::{
    envelope::{Delivery, Performative},
    gateway::Refusal,
    ports::{Desired, Ids as _, Ledger as _, ProgramFailure, Reaction},
};
use caxton_capabilities::{Address, MessageId};

use crate::{
    remote::{ASKER, HELPER, asker, cluster, until},
    stage::{Stage, draft},
    wire::{outbox_for, run_outboxes},
};

/// Starts a new instance of the helper, which plays its last program.
async fn restart_helper(stage: &Stage) {
    for desired in [Desired::Stopped, Desired::Running] {
        let (registry, helper) = (&stage.tree.registry, HELPER.parse().unwrap());
        registry.set_desired(helper, desired).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn agent_that_received_a_forwarded_request_replies_to_the_operator() {
    let (wire, one, two) = cluster().await;
    let three = Stage::with_ids_after(2_000_000).await;
    wire.connect("node-3", &three);
    asker(&one).await;
    let world = Arc::clone(&two.world);
    two.play(HELPER, move |_asked| {
        let mut reaction = Reaction::default();
        let reply = draft(world.message(), Performative::Inform, "operator:admin");
        reaction.sent.push(reply);
        Ok(reaction)
    });
    restart_helper(&two).await;
    let _outboxes = run_outboxes(&[&three, &two, &one]);
    for asked in [&one, &two, &three] {
        for delivery in [Delivery::AtMostOnce, Delivery::AtLeastOnce] {
            let order = asked.order(ASKER, "hello", delivery);
            let answered = asked.tree.gateway.request(order, Duration::from_secs(5));
            assert_eq!(answered.await.unwrap().1.sender.to_string(), HELPER);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn agent_of_a_node_that_is_down_is_not_found() {
    let (wire, one, _two) = cluster().await;
    let helper: Address = HELPER.parse().unwrap();
    let found = || one.tree.gateway.find(&helper.tenant, "helper");
    assert_eq!(found(), std::slice::from_ref(&helper));
    wire.is_cut.store(true, Ordering::Relaxed);
    assert_eq!(found(), []);
}

/// Lets the helper return an error for each request.
fn let_helper_fail(stage: &Stage) {
    stage.play(HELPER, |asked| match asked.performative {
        Performative::Request => Err(ProgramFailure {
            kind: "agent-error",
            reason: "out of stock".to_owned(),
            own: Some(false),
            lasting: false,
            exception: None,
        }),
        _ => Ok(Reaction::default()),
    });
}

/// A node on which a durable request of the asker waits for the helper, which is stopped and will fail. Also returns what
/// the asker receives.
async fn waiting_request() -> (Stage, Arc<Mutex<Vec<String>>>) {
    let stage = Stage::new().await;
    let_helper_fail(&stage);
    stage.deploy(HELPER, &[]).await;
    let received = asker(&stage).await;
    let stopped = (stage.tree.registry).set_desired(HELPER.parse().unwrap(), Desired::Stopped);
    let helper = stopped.await.unwrap().id;
    let order = stage.order(ASKER, "hello", Delivery::AtLeastOnce);
    stage.tree.gateway.send(order).await.unwrap();
    until(|| stage.ledger.pending(helper, 0, 9).unwrap().len() == 1).await;
    (stage, received)
}

#[tokio::test(start_paused = true)]
async fn failure_of_a_durable_request_waits_for_its_sender() {
    let (stage, received) = waiting_request().await;
    let (gateway, registry) = (&stage.tree.gateway, &stage.tree.registry);
    let port = |name: &str| gateway.routes().get(&name.parse().unwrap()).unwrap();
    let pending = |name: &str| stage.ledger.pending(port(name).id, 0, 9).unwrap().len();
    let set = |name: &str, desired| registry.set_desired(name.parse().unwrap(), desired);
    set(ASKER, Desired::Stopped).await.unwrap();
    set(HELPER, Desired::Running).await.unwrap();
    until(|| pending(HELPER) == 0).await;
    set(ASKER, Desired::Running).await.unwrap();
    until(|| pending(ASKER) == 0).await;
    let received = received.lock().unwrap();
    assert!(
        matches!(&received[..], [only] if only.contains("out of stock")),
        "{received:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn failure_of_a_durable_request_waits_for_the_node_of_its_sender() {
    let (_wire, one, two) = cluster().await;
    let_helper_fail(&two);
    restart_helper(&two).await;
    let received = asker(&one).await;
    let _outboxes = run_outboxes(&[&one]);
    let order = one.order(ASKER, "hello", Delivery::AtLeastOnce);
    one.tree.gateway.send(order).await.unwrap();
    let outbox = outbox_for(ASKER);
    until(|| two.ledger.pending(outbox, 0, 9).unwrap().len() == 1).await;
    let _outboxes = run_outboxes(&[&two]);
    until(|| !received.lock().unwrap().is_empty()).await;
    let received = received.lock().unwrap();
    assert!(
        matches!(&received[..], [only] if only.contains("out of stock")),
        "{received:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn message_does_not_overtake_a_durable_one_of_its_conversation() {
    let (_wire, one, two) = cluster().await;
    let arrived: Arc<Mutex<Vec<(String, Delivery)>>> = Arc::default();
    let kept = Arc::clone(&arrived);
    two.play(HELPER, move |message| {
        let text = String::from_utf8(message.content.to_vec()).unwrap();
        kept.lock().unwrap().push((text, message.delivery));
        Ok(Reaction::default())
    });
    restart_helper(&two).await;
    let conversation = Some(one.world.conversation());
    let send = |content: &str, delivery| {
        let mut order = one.order(HELPER, content, delivery);
        order.conversation = conversation;
        one.tree.gateway.send(order)
    };
    send("first", Delivery::AtLeastOnce).await.unwrap();
    send("second", Delivery::AtMostOnce).await.unwrap();
    let _outboxes = run_outboxes(&[&one]);
    let outbox = outbox_for(HELPER);
    until(|| one.ledger.pending(outbox, 0, 9).unwrap().is_empty()).await;
    send("third", Delivery::AtMostOnce).await.unwrap();
    until(|| arrived.lock().unwrap().len() == 3).await;
    let expected = [
        ("first".to_owned(), Delivery::AtLeastOnce),
        ("second".to_owned(), Delivery::AtLeastOnce),
        ("third".to_owned(), Delivery::AtMostOnce),
    ];
    assert_eq!(*arrived.lock().unwrap(), expected);
}

#[tokio::test(start_paused = true)]
async fn requests_of_one_conversation_through_two_nodes_get_their_replies() {
    let (wire, one, two) = cluster().await;
    let three = Stage::with_ids_after(2_000_000).await;
    wire.connect("node-3", &three);
    let (world, asked) = (Arc::clone(&two.world), Mutex::new(Vec::new()));
    two.play(HELPER, move |message| {
        let (mut reaction, mut asked) = (Reaction::default(), asked.lock().unwrap());
        asked.push(message.clone());
        if asked.len() == 2 {
            reaction.sent.extend(asked.iter().map(|asked| {
                let mut reply = draft(world.message(), Performative::Inform, "operator:admin");
                reply.in_reply_to = Some(asked.label());
                reply.content = Arc::clone(&asked.content);
                reply
            }));
        }
        Ok(reaction)
    });
    restart_helper(&two).await;
    let conversation = Some(one.world.conversation());
    let ask = async |stage: &Stage, content: &str| {
        let mut order = stage.order(HELPER, content, Delivery::AtMostOnce);
        order.conversation = conversation;
        let answered = stage.tree.gateway.request(order, Duration::from_secs(5));
        assert_eq!(*answered.await.unwrap().1.content, *content.as_bytes());
    };
    tokio::join!(ask(&one, "first"), ask(&three, "second"));
}

#[tokio::test(start_paused = true)]
async fn later_reply_to_a_request_with_a_label_is_stored_for_its_key() {
    let stage = Stage::new().await;
    let world = Arc::clone(&stage.world);
    stage.play(HELPER, move |message| {
        let mut reaction = Reaction::default();
        if *message.content == *b"hello" {
            let next = draft(world.message(), Performative::Inform, HELPER);
            reaction.sent.push(next);
        } else if message.sender.to_string() == HELPER {
            let mut reply = draft(world.message(), Performative::Inform, "operator:admin");
            reply.in_reply_to = Some("order".into());
            reaction.sent.push(reply);
        }
        Ok(reaction)
    });
    stage.deploy(HELPER, &[]).await;
    let mut order = stage.order(HELPER, "hello", Delivery::AtLeastOnce);
    let keyed = uuid::Builder::from_custom_bytes([7; 16]).into_uuid();
    order.id = Some(MessageId::from_uuid(keyed));
    order.reply_with = Some("order".into());
    for _ in 0..2 {
        let gateway = &stage.tree.gateway;
        let answered = gateway.request(order.clone(), Duration::from_secs(5));
        assert_eq!(answered.await.unwrap().1.sender.to_string(), HELPER);
    }
}

#[tokio::test(start_paused = true)]
async fn failed_request_of_a_removed_agent_becomes_a_dead_letter() {
    let (stage, _received) = waiting_request().await;
    let registry = &stage.tree.registry;
    registry.remove(ASKER.parse().unwrap()).await.unwrap();
    let started = registry.set_desired(HELPER.parse().unwrap(), Desired::Running);
    started.await.unwrap();
    until(|| stage.ledger.letters().len() == 1).await;
}

#[tokio::test(start_paused = true)]
async fn agent_learns_that_the_receiver_of_its_waiting_request_was_removed() {
    let (stage, received) = waiting_request().await;
    let removed = stage.tree.registry.remove(HELPER.parse().unwrap());
    removed.await.unwrap();
    let is_told = |text: &String| text.contains("agent-removed");
    until(|| received.lock().unwrap().iter().any(is_told)).await;
}

#[tokio::test(start_paused = true)]
async fn node_waits_for_an_agent_that_another_one_has_just_created() {
    let (wire, one, _two) = cluster().await;
    let (gateway, helper) = (&one.tree.gateway, HELPER.parse::<Address>().unwrap());
    let node = wire.agents.lock().unwrap().remove(&helper).unwrap();
    let mut found = std::pin::pin!(gateway.until_found(&helper));
    let early = tokio::time::timeout(Duration::from_secs(1), &mut found).await;
    assert!(early.is_err(), "the agent is not entered yet");
    wire.agents.lock().unwrap().insert(helper.clone(), node);
    let entered = tokio::time::timeout(Duration::from_secs(1), found).await;
    entered.expect("the wait ends with the entry");
}

#[tokio::test(start_paused = true)]
async fn agent_is_not_unknown_to_a_node_that_catches_up_during_the_refusal() {
    let (wire, one, _two) = cluster().await;
    let helper = HELPER.parse::<Address>().unwrap();
    let entry = wire.agents.lock().unwrap().remove_entry(&helper);
    let send = async || {
        let order = one.order(HELPER, "hello", Delivery::AtLeastOnce);
        one.tree.gateway.send(order).await
    };
    assert!(matches!(send().await, Err(Refusal::UnknownReceiver(_))));
    *wire.late_entry.lock().unwrap() = entry;
    assert!(matches!(send().await, Err(Refusal::NotKnownYet(_))));
    send().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn reaction_is_repeated_if_its_node_refuses_its_message_only_for_the_moment() {
    let (wire, one, _two) = cluster().await;
    let received = asker(&one).await;
    let helper = HELPER.parse::<Address>().unwrap();
    let entry = wire.agents.lock().unwrap().remove_entry(&helper);
    *wire.late_entry.lock().unwrap() = entry;
    let order = one.order(ASKER, "hello", Delivery::AtLeastOnce);
    one.tree.gateway.send(order).await.unwrap();
    let outbox = outbox_for(HELPER);
    until(|| !one.ledger.pending(outbox, 0, 1).unwrap().is_empty()).await;
    assert!(received.lock().unwrap().is_empty(), "nothing was refused");
}

#[tokio::test(start_paused = true)]
async fn signed_message_that_reaches_the_receiver_through_another_node_is_to_be_repeated() {
    let (_wire, one, two) = cluster().await;
    let mut deployment = Stage::deployment(HELPER, 2, &[]);
    deployment.accepts.signed = true;
    two.tree.registry.deploy(deployment, false).await.unwrap();
    let mut signed = one.order(HELPER, "pay", Delivery::AtMostOnce);
    signed.is_signed = true;
    let receiver = signed.receiver.clone();
    let refusal = one.tree.gateway.send(signed).await.unwrap_err();
    assert_eq!(
        refusal.of_signed(&receiver, false).to_string(),
        format!("the signature must be verified by the node that runs `{receiver}` now")
    );
    let denied = Refusal::DeniedRemotely("no policy permits it".into());
    assert_eq!(denied.of_signed(&receiver, false).kind(), "denied");
}

#[tokio::test(start_paused = true)]
async fn durable_message_waits_for_an_earlier_one_that_is_not() {
    let (wire, one, two) = cluster().await;
    let handled: Arc<Mutex<Vec<Delivery>>> = Arc::default();
    let kept = Arc::clone(&handled);
    two.play(HELPER, move |message| {
        kept.lock().unwrap().push(message.delivery);
        Ok(Reaction::default())
    });
    restart_helper(&two).await;
    asker(&one).await;
    let _outboxes = run_outboxes(&[&one]);
    wire.is_slow.store(true, Ordering::Relaxed);
    let conversation = Some(one.world.conversation());
    let sent = [Delivery::AtMostOnce, Delivery::AtLeastOnce];
    for delivery in sent {
        let mut order = one.order(ASKER, "hello", delivery);
        order.conversation = conversation;
        one.tree.gateway.send(order).await.unwrap();
    }
    until(|| handled.lock().unwrap().len() == sent.len()).await;
    assert_eq!(*handled.lock().unwrap(), sent);
}
