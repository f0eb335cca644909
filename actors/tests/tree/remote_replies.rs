//! Replies and services of agents on other nodes.

use std::{
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};

use caxton_actors::{
    envelope::{Delivery, Performative},
    ports::{Desired, Ids as _, Ledger as _, ProgramFailure, Reaction, remote::outbox_of},
};
use caxton_capabilities::Address;
use tokio::task::JoinSet;

use crate::{
    remote::{ASKER, HELPER, asker, cluster, until},
    stage::{Stage, draft},
    wire::name,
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
    let mut outboxes = JoinSet::new();
    for (from, to) in [(&three, "node-1"), (&two, "node-1"), (&one, "node-2")] {
        let gateway = from.tree.gateway.clone();
        outboxes.spawn(async move { gateway.run_outbox(name(to)).await });
    }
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

#[tokio::test(start_paused = true)]
async fn failure_of_a_durable_request_waits_for_its_sender() {
    let stage = Stage::new().await;
    let_helper_fail(&stage);
    stage.deploy(HELPER, &[]).await;
    let received = asker(&stage).await;
    let (gateway, registry) = (&stage.tree.gateway, &stage.tree.registry);
    let port = |name: &str| gateway.routes().get(&name.parse().unwrap()).unwrap();
    let pending = |name: &str| stage.ledger.pending(port(name).id, 0, 9).unwrap().len();
    let set = |name: &str, desired| registry.set_desired(name.parse().unwrap(), desired);
    set(HELPER, Desired::Stopped).await.unwrap();
    let order = stage.order(ASKER, "hello", Delivery::AtLeastOnce);
    gateway.send(order).await.unwrap();
    until(|| pending(HELPER) == 1).await;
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
    let mut outboxes = JoinSet::new();
    let gateway = one.tree.gateway.clone();
    outboxes.spawn(async move { gateway.run_outbox(name("node-2")).await });
    let order = one.order(ASKER, "hello", Delivery::AtLeastOnce);
    one.tree.gateway.send(order).await.unwrap();
    let outbox = outbox_of(&name("node-1"));
    until(|| two.ledger.pending(outbox, 0, 9).unwrap().len() == 1).await;
    let gateway = two.tree.gateway.clone();
    outboxes.spawn(async move { gateway.run_outbox(name("node-1")).await });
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
    let mut outboxes = JoinSet::new();
    let gateway = one.tree.gateway.clone();
    outboxes.spawn(async move { gateway.run_outbox(name("node-2")).await });
    let outbox = outbox_of(&name("node-2"));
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
