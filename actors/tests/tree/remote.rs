//! Agents on two nodes: two trees, connected by a wire that a test can cut.

use std::{
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};

use caxton_actors::{
    envelope::{Delivery, Envelope, Performative, Step},
    gateway::{Refusal, RequestError},
    ports::{Ids as _, Ledger as _, Reaction},
    registry::RegistryError,
};
use caxton_capabilities::{
    AccessSnapshot, Address, MessageId, Narrowing, Principal, Revoked, Token,
};
use tokio::task::JoinSet;
use uuid::Builder;

use crate::{
    stage::{Stage, draft},
    wire::{Wire, name, outbox_for, run_outboxes, without_tokens},
};

pub(crate) const ASKER: &str = "acme/asker";
pub(crate) const HELPER: &str = "acme/helper";

/// Two connected nodes. The helper runs on the second one and answers requests with their contents.
pub(crate) async fn cluster() -> (Arc<Wire>, Stage, Stage) {
    let wire = Arc::<Wire>::default();
    let (one, two) = (Stage::new().await, Stage::with_ids_after(1_000_000).await);
    wire.connect("node-1", &one);
    wire.connect("node-2", &two);
    let world = Arc::clone(&two.world);
    two.play(HELPER, move |asked| {
        let mut reaction = Reaction::default();
        if asked.performative == Performative::Request {
            let mut answer = draft(
                world.message(),
                Performative::Inform,
                &asked.sender.to_string(),
            );
            answer.content = Arc::clone(&asked.content);
            answer.in_reply_to = Some(asked.label());
            reaction.sent.push(answer);
        }
        Ok(reaction)
    });
    two.deploy(HELPER, &[]).await;
    (wire, one, two)
}

/// Deploys the asker on the first node: it forwards what an operator sends, and keeps all other contents that it receives.
pub(crate) async fn asker(stage: &Stage) -> Arc<Mutex<Vec<String>>> {
    let received: Arc<Mutex<Vec<String>>> = Arc::default();
    let (kept, world) = (Arc::clone(&received), Arc::clone(&stage.world));
    stage.play(ASKER, move |message: &Envelope| {
        let mut reaction = Reaction::default();
        if matches!(message.sender, Principal::Operator(_)) {
            let id = world.message();
            let mut request = draft(id, Performative::Request, HELPER);
            request.content = Arc::clone(&message.content);
            reaction.sent.push(request);
        } else if message.performative != Performative::Query {
            let text = String::from_utf8(message.content.to_vec()).unwrap();
            kept.lock().unwrap().push(text);
        }
        Ok(reaction)
    });
    stage.deploy(ASKER, &[]).await;
    received
}

pub(crate) async fn until(holds: impl Fn() -> bool) {
    let look = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let looked = tokio::time::timeout(Duration::from_secs(30), look).await;
    looked.expect("the condition holds in time");
}

/// An operator's message that waits for its reply.
async fn request(stage: &Stage, content: &str) -> Result<String, RequestError> {
    let mut order = stage.order(HELPER, content, Delivery::AtMostOnce);
    order.performative = Performative::Request;
    let answered = stage
        .tree
        .gateway
        .request(order, Duration::from_secs(5))
        .await;
    answered.map(|(_, answer)| String::from_utf8(answer.content.to_vec()).unwrap())
}

#[tokio::test(start_paused = true)]
async fn agents_on_two_nodes_converse() {
    let (_wire, one, two) = cluster().await;
    let received = asker(&one).await;
    let order = one.order(ASKER, "hello", Delivery::AtMostOnce);
    let trace = one.tree.gateway.send(order).await.unwrap().trace;
    until(|| !received.lock().unwrap().is_empty()).await;
    assert_eq!(*received.lock().unwrap(), ["hello"]);
    // Both nodes recorded their steps under the same trace.
    let hops = two.world.hops.lock().unwrap();
    let handled = |step: &Step| matches!(step, Step::Handled { .. });
    assert!(
        hops.iter()
            .any(|hop| hop.trace == trace && handled(&hop.step))
    );
}

#[tokio::test(start_paused = true)]
async fn operator_receives_the_reply_on_the_node_that_was_asked() {
    let (_wire, one, _two) = cluster().await;
    assert_eq!(request(&one, "hello").await.unwrap(), "hello");
}

#[tokio::test(start_paused = true)]
async fn deadline_of_a_request_does_not_depend_on_the_clock_of_the_other_node() {
    let (wire, _one, _two) = cluster().await;
    tokio::time::sleep(Duration::from_secs(3_600)).await;
    // The clock of a stage starts with it, so this one is an hour behind.
    let three = Stage::with_ids_after(2_000_000).await;
    wire.connect("node-3", &three);
    let mut order = three.order(HELPER, "hello", Delivery::AtMostOnce);
    order.performative = Performative::Request;
    order.reply_by = Some(three.world.now_ms() + 10_000);
    let gateway = &three.tree.gateway;
    let answered = gateway.request(order, Duration::from_secs(5)).await;
    let (_accepted, answer) = answered.unwrap();
    assert_eq!(*answer.content, *b"hello");
}

#[tokio::test(start_paused = true)]
async fn message_to_a_node_that_is_down_is_refused_at_once() {
    let (wire, one, _two) = cluster().await;
    wire.is_cut.store(true, Ordering::Relaxed);
    let begun = tokio::time::Instant::now();
    let refused = request(&one, "hello").await.unwrap_err();
    assert!(
        matches!(refused, RequestError::Refused(Refusal::Unreachable { .. })),
        "{refused}"
    );
    let order = one.order(HELPER, "hello", Delivery::AtMostOnce);
    let refused = one.tree.gateway.send(order).await.unwrap_err();
    assert_eq!(refused.kind(), "unreachable");
    assert!(begun.elapsed() < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn message_that_may_have_been_handled_fails_and_is_not_refused() {
    let (wire, one, _two) = cluster().await;
    let _received = asker(&one).await;
    wire.is_lossy.store(true, Ordering::Relaxed);
    let order = one.order(ASKER, "hello", Delivery::AtMostOnce);
    one.tree.gateway.send(order).await.unwrap();
    let answered = |wanted: Performative| {
        let hops = one.world.hops.lock().unwrap();
        hops.iter().any(|hop| {
            matches!(&hop.step, Step::Accepted { sender: Principal::Node, receiver, performative, .. }
                if receiver.to_string() == ASKER && *performative == wanted)
        })
    };
    until(|| answered(Performative::Failure)).await;
    assert!(!answered(Performative::Refuse));
}

#[tokio::test(start_paused = true)]
async fn durable_messages_wait_for_a_node_and_keep_their_order() {
    let (wire, one, two) = cluster().await;
    let received = asker(&one).await;
    wire.is_cut.store(true, Ordering::Relaxed);
    for content in ["first", "second", "third"] {
        let order = one.order(ASKER, content, Delivery::AtLeastOnce);
        one.tree.gateway.send(order).await.unwrap();
    }
    let outbox = outbox_for(HELPER);
    let ledger = Arc::clone(&one.ledger);
    let count = move || ledger.pending(outbox, 0, 10).unwrap().len();
    until(|| count() == 3).await;
    // The sender restarts before the other node is back.
    let one = one.restarted().await;
    wire.connect("node-1", &one);
    wire.is_cut.store(false, Ordering::Relaxed);
    let _outboxes = run_outboxes(&[&one, &two]);
    until(|| received.lock().unwrap().len() == 3).await;
    until(|| count() == 0).await;
    assert_eq!(*received.lock().unwrap(), ["first", "second", "third"]);
}

#[tokio::test(start_paused = true)]
async fn messages_to_others_continue_while_an_agent_is_busy() {
    const REVOKED: &str = "acme/revoked";
    let (wire, one, two) = cluster().await;
    two.play(REVOKED, |_| Ok(Reaction::default()));
    two.deploy(REVOKED, &[]).await;
    wire.is_cut.store(true, Ordering::Relaxed);
    // More than are read at once.
    for number in 0..200 {
        let to = if number < 199 { REVOKED } else { HELPER };
        let order = one.order(to, "hello", Delivery::AtLeastOnce);
        one.tree.gateway.send(order).await.unwrap();
    }
    let revoked: Address = REVOKED.parse().unwrap();
    let revoke = |snapshot: &mut AccessSnapshot| {
        snapshot.revoked_agents.insert(revoked);
    };
    one.change_snapshot(revoke).await;
    wire.is_cut.store(false, Ordering::Relaxed);
    let _outboxes = run_outboxes(&[&one]);
    let count = |to| one.ledger.pending(outbox_for(to), 0, 300).unwrap().len();
    until(|| count(HELPER) == 0).await;
    assert_eq!(count(REVOKED), 199);
}

#[tokio::test(start_paused = true)]
async fn large_durable_messages_are_sent_in_several_parts() {
    let (wire, one, _two) = cluster().await;
    wire.is_cut.store(true, Ordering::Relaxed);
    let content = "x".repeat(512 << 10);
    for _ in 0..40 {
        let order = one.order(HELPER, &content, Delivery::AtLeastOnce);
        one.tree.gateway.send(order).await.unwrap();
    }
    wire.is_cut.store(false, Ordering::Relaxed);
    let _outboxes = run_outboxes(&[&one]);
    let outbox = outbox_for(HELPER);
    until(|| one.ledger.pending(outbox, 0, 1).unwrap().is_empty()).await;
    let most = wire.delivered_bytes_max.load(Ordering::Relaxed);
    assert!(most <= 10 << 20, "{most} bytes of 20 MiB at once");
}

#[tokio::test(start_paused = true)]
async fn durable_message_of_a_new_agent_waits_until_the_other_node_knows_it() {
    let (wire, one, two) = cluster().await;
    let received = asker(&one).await;
    let asker: Address = ASKER.parse().unwrap();
    let entry = wire.agents.lock().unwrap().remove(&asker).unwrap();
    let _outboxes = run_outboxes(&[&one, &two]);
    let order = one.order(ASKER, "hello", Delivery::AtLeastOnce);
    one.tree.gateway.send(order).await.unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(received.lock().unwrap().is_empty());
    wire.agents.lock().unwrap().insert(asker, entry);
    until(|| !received.lock().unwrap().is_empty()).await;
    assert_eq!(*received.lock().unwrap(), ["hello"]);
}

#[tokio::test(start_paused = true)]
async fn outbox_is_blocked_from_a_minute_without_a_delivery_until_the_next_one() {
    let (wire, one, two) = cluster().await;
    let received = asker(&one).await;
    wire.is_cut.store(true, Ordering::Relaxed);
    let _outboxes = run_outboxes(&[&one, &two]);
    let order = one.order(ASKER, "hello", Delivery::AtLeastOnce);
    one.tree.gateway.send(order).await.unwrap();
    for (seconds, blocked) in [(58, 0), (4, 1), (600, 1)] {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        assert_eq!(one.tree.gateway.blocked_receivers(), blocked);
    }
    wire.is_cut.store(false, Ordering::Relaxed);
    until(|| !received.lock().unwrap().is_empty()).await;
    assert_eq!(one.tree.gateway.blocked_receivers(), 0);
}

#[tokio::test(start_paused = true)]
async fn durable_message_to_a_revoked_agent_waits_until_it_is_reinstated() {
    let (wire, one, two) = cluster().await;
    let received = asker(&one).await;
    wire.is_cut.store(true, Ordering::Relaxed);
    let order = one.order(ASKER, "hello", Delivery::AtLeastOnce);
    one.tree.gateway.send(order).await.unwrap();
    let outbox = outbox_for(HELPER);
    until(|| one.ledger.pending(outbox, 0, 10).unwrap().len() == 1).await;
    let helper: Address = HELPER.parse().unwrap();
    let revoke = |snapshot: &mut AccessSnapshot| {
        snapshot.revoked_agents.insert(helper.clone());
    };
    two.change_snapshot(revoke).await;
    wire.is_cut.store(false, Ordering::Relaxed);
    let _outboxes = run_outboxes(&[&one, &two]);
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(one.ledger.pending(outbox, 0, 10).unwrap().len(), 1);
    // The sender's node learns of the revocation later.
    one.change_snapshot(revoke).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(one.ledger.pending(outbox, 0, 10).unwrap().len(), 1);
    for stage in [&two, &one] {
        let reinstate = |snapshot: &mut AccessSnapshot| {
            snapshot.revoked_agents.remove(&helper);
        };
        stage.change_snapshot(reinstate).await;
    }
    until(|| received.lock().unwrap().len() == 1).await;
    assert_eq!(*received.lock().unwrap(), ["hello"]);
}

#[tokio::test(start_paused = true)]
async fn client_that_repeats_a_request_through_another_node_receives_its_reply() {
    let (wire, one, two) = cluster().await;
    let three = Stage::with_ids_after(2_000_000).await;
    wire.connect("node-3", &three);
    let mut order = one.order(HELPER, "hello", Delivery::AtLeastOnce);
    order.performative = Performative::Request;
    let keyed = Builder::from_custom_bytes([7; 16]).into_uuid();
    order.id = Some(MessageId::from_uuid(keyed));
    let _outboxes = run_outboxes(&[&one, &three]);
    for stage in [&one, &three] {
        let gateway = &stage.tree.gateway;
        let answered = gateway.request(order.clone(), Duration::from_secs(5)).await;
        let (_accepted, answer) = answered.unwrap();
        assert_eq!(*answer.content, *b"hello");
    }
    let port = two.tree.gateway.routes().get(&HELPER.parse().unwrap());
    let handled = port.unwrap().status.handled.load(Ordering::Relaxed);
    assert_eq!(handled, 1, "the request is handled once");

    let four = Stage::with_ids_after(3_000_000).await;
    wire.connect("node-4", &four);
    order.content = Arc::from(*b"another");
    let _outboxes = run_outboxes(&[&four]);
    let other = four.tree.gateway.request(order, Duration::from_secs(5));
    let (_accepted, answer) = other.await.unwrap();
    assert_eq!(answer.performative, Performative::Refuse);
}

#[tokio::test(start_paused = true)]
async fn clients_on_all_nodes_receive_the_reply_that_is_still_to_come() {
    const SLOW: &str = "acme/slow";
    let (wire, one, two) = cluster().await;
    let three = Stage::with_ids_after(2_000_000).await;
    wire.connect("node-3", &three);
    // It replies to the last request when it receives something else.
    let (asked, world) = (Mutex::new(None), Arc::clone(&two.world));
    two.play(SLOW, move |message| {
        let mut reaction = Reaction::default();
        let mut asked = asked.lock().unwrap();
        if message.performative == Performative::Request {
            *asked = Some((
                message.conversation,
                message.sender.clone(),
                message.label(),
            ));
        } else if let Some((conversation, client, label)) = asked.take() {
            let id = world.message();
            let mut reply = draft(id, Performative::Inform, &client.to_string());
            (reply.conversation, reply.in_reply_to) = (Some(conversation), Some(label));
            reaction.sent.push(reply);
        }
        Ok(reaction)
    });
    two.deploy(SLOW, &[]).await;
    let _outboxes = run_outboxes(&[&one, &three]);
    let mut order = one.order(SLOW, "hello", Delivery::AtLeastOnce);
    order.performative = Performative::Request;
    let keyed = Builder::from_custom_bytes([7; 16]).into_uuid();
    order.id = Some(MessageId::from_uuid(keyed));
    let mut clients = JoinSet::new();
    for stage in [&one, &two, &three] {
        let (gateway, order) = (stage.tree.gateway.clone(), order.clone());
        clients.spawn(async move { gateway.request(order, Duration::from_secs(60)).await });
    }
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(clients.try_join_next().is_none(), "there is no reply yet");
    let wake = two.order(SLOW, "now", Delivery::AtMostOnce);
    two.tree.gateway.send(wake).await.unwrap();
    for (_accepted, reply) in clients.join_all().await.into_iter().map(Result::unwrap) {
        assert_eq!(reply.performative, Performative::Inform);
    }
}

#[tokio::test(start_paused = true)]
async fn token_that_only_the_receiver_knows_to_be_revoked_is_refused() {
    let (_wire, one, two) = cluster().await;
    let received = asker(&one).await;
    let asker: Address = ASKER.parse().unwrap();
    let record = one.tree.registry.get(asker).await.unwrap();
    let token = Token::from_bytes(&record.current_version().unwrap().token).unwrap();
    let revoked = Revoked::try_new(2, token.ids().last().copied(), []).unwrap();
    two.change_snapshot(|snapshot| snapshot.revoked = revoked)
        .await;
    let order = one.order(ASKER, "hello", Delivery::AtMostOnce);
    one.tree.gateway.send(order).await.unwrap();
    until(|| !received.lock().unwrap().is_empty()).await;
    let answers = received.lock().unwrap().clone();
    assert!(
        answers[0].contains("denied") && answers[0].contains("revoked"),
        "{answers:?}"
    );
    assert_eq!(handled(&two), 0);
}

/// The number of messages that the helper has handled.
fn handled(stage: &Stage) -> u64 {
    let port = stage.tree.gateway.routes().get(&HELPER.parse().unwrap());
    port.unwrap().status.handled.load(Ordering::Relaxed)
}

#[tokio::test(start_paused = true)]
async fn authority_can_be_delegated_to_an_agent_on_another_node() {
    let (_wire, one, two) = cluster().await;
    let _received = asker(&one).await;
    let [asker, helper]: [Address; 2] = [ASKER, HELPER].map(|name| name.parse().unwrap());
    let (from, to) = (&one.tree.gateway, &two.tree.gateway);
    let own = from.own(&asker).unwrap();
    let part = from.hand_on(&asker, &own, &helper, Narrowing::default());
    let held = to.delegated_token(&part.unwrap()).unwrap();
    let sealed = to.seal(&helper, &held).unwrap();
    assert_eq!(sealed.issued_for(), Some(&asker));
}

#[tokio::test(start_paused = true)]
async fn node_cannot_send_as_an_agent_of_another_node() {
    let (wire, one, two) = cluster().await;
    let _received = asker(&one).await;
    let third = Stage::with_ids_after(2_000_000).await;
    wire.connect("node-3", &third);
    let mut forged = one.order(HELPER, "hello", Delivery::AtMostOnce);
    forged.sender = ASKER.parse().unwrap();
    let message = without_tokens(&third, forged);
    let refused = two.tree.gateway.receive(&name("node-3"), message, false);
    assert!(
        refused
            .unwrap_err()
            .to_string()
            .contains("does not run on the node"),
        "the asker runs on node-1"
    );
}

#[tokio::test(start_paused = true)]
async fn durable_message_of_an_agent_whose_name_another_node_has_entered_is_given_up() {
    let (wire, one, two) = cluster().await;
    let _received = asker(&one).await;
    let _outboxes = run_outboxes(&[&one, &two]);
    let entry = (ASKER.parse().unwrap(), name("node-3"));
    wire.agents.lock().unwrap().extend([entry]);
    let order = one.order(ASKER, "hello", Delivery::AtLeastOnce);
    one.tree.gateway.send(order).await.unwrap();
    until(|| one.ledger.letters().len() == 1).await;
    assert_eq!(handled(&two), 0);
}

#[tokio::test(start_paused = true)]
async fn name_of_an_agent_exists_once_in_the_cluster() {
    let (_wire, one, two) = cluster().await;
    one.play(HELPER, |_| Ok(Reaction::default()));
    let deployment = Stage::deployment(HELPER, 1, &[]);
    let refused = one.tree.registry.deploy(deployment.clone(), false).await;
    let refused = refused.unwrap_err();
    assert!(matches!(refused, RegistryError::Directory(_)), "{refused}");
    assert!(refused.to_string().contains("node-2"), "{refused}");
    two.tree
        .registry
        .remove(HELPER.parse().unwrap())
        .await
        .unwrap();
    one.tree.registry.deploy(deployment, false).await.unwrap();
}
