//! The order of durable messages that other nodes send at the same time.

use std::sync::{Arc, Mutex, atomic::Ordering};

use caxton_actors::{
    envelope::Delivery,
    gateway::{InboundOrder, Stored},
    ports::{
        Ids as _, ProgramFailure, Reaction,
        remote::{NotDelivered, RemoteMessage},
    },
};
use caxton_capabilities::ConversationId;

use crate::{
    remote::{cluster, until},
    stage::Stage,
    wire::{name, without_tokens},
};

const RECORDER: &str = "acme/recorder";

/// A node with an agent that records the contents of its messages, and fails at its first attempt with `trap`.
struct Receiver {
    stage: Stage,
    handled: Arc<Mutex<Vec<String>>>,
}

impl Receiver {
    async fn new() -> Self {
        let (_wire, _one, stage) = cluster().await;
        let handled: Arc<Mutex<Vec<String>>> = Arc::default();
        let kept = Arc::clone(&handled);
        stage.play(RECORDER, move |message| {
            let (mut kept, text) = (
                kept.lock().unwrap(),
                String::from_utf8_lossy(&message.content).into_owned(),
            );
            let fails = text == "trap" && !kept.contains(&text);
            kept.push(text);
            if fails {
                return Err(ProgramFailure {
                    kind: "trap",
                    reason: "unreachable".into(),
                    own: None,
                    lasting: false,
                    exception: None,
                });
            }
            Ok(Reaction::default())
        });
        stage.deploy(RECORDER, &[]).await;
        // The health check of the deployment.
        handled.lock().unwrap().clear();
        let receiver = Self { stage, handled };
        // An agent that starts reads all messages from the ledger.
        let first = receiver.message(receiver.stage.world.conversation(), "start");
        receiver.store(&first).await.deliver().unwrap();
        receiver.expect(&["start"]).await;
        receiver
    }

    fn message(&self, conversation: ConversationId, content: &str) -> RemoteMessage {
        let mut order = self.stage.order(RECORDER, content, Delivery::AtLeastOnce);
        order.conversation = Some(conversation);
        without_tokens(&self.stage, order)
    }

    async fn store(&self, message: &RemoteMessage) -> Stored {
        let gateway = &self.stage.tree.gateway;
        let storing = InboundOrder::default().store(gateway, &name("node-1"), message.clone());
        storing.unwrap().stored().await
    }

    /// Checks what the agent has handled since the last call.
    async fn expect(&self, contents: &[&str]) {
        until(|| self.handled.lock().unwrap().len() >= contents.len()).await;
        assert_eq!(std::mem::take(&mut *self.handled.lock().unwrap()), contents);
    }
}

#[tokio::test(start_paused = true)]
async fn message_that_was_repeated_is_handled_before_the_next_although_its_delivery_is_late() {
    let node = Receiver::new().await;
    let [one, other] = [(); 2].map(|()| node.stage.world.conversation());
    let (first, second) = (node.message(one, "first"), node.message(one, "second"));
    let late = node.store(&first).await;
    // The next leader of the sender repeats it.
    node.store(&first).await.deliver().unwrap();
    node.store(&node.message(other, "other"))
        .await
        .deliver()
        .unwrap();
    node.expect(&["other"]).await;
    node.store(&second).await.deliver().unwrap();
    node.expect(&["first", "second"]).await;
    late.deliver().unwrap();
    node.store(&node.message(one, "third"))
        .await
        .deliver()
        .unwrap();
    node.expect(&["third"]).await;
}

#[tokio::test(start_paused = true)]
async fn overtaken_message_that_fails_is_retried_before_the_next() {
    let node = Receiver::new().await;
    let conversation = node.stage.world.conversation();
    let late = node.store(&node.message(conversation, "trap")).await;
    node.store(&node.message(conversation, "second"))
        .await
        .deliver()
        .unwrap();
    late.deliver().unwrap();
    node.store(&node.message(conversation, "third"))
        .await
        .deliver()
        .unwrap();
    node.expect(&["trap", "trap", "second", "third"]).await;
}

#[tokio::test(start_paused = true)]
async fn message_is_refused_if_the_one_before_it_turns_out_not_to_be_stored() {
    let node = Receiver::new().await;
    let (gateway, conversation) = (&node.stage.tree.gateway, node.stage.world.conversation());
    let messages = ["first", "second"].map(|content| node.message(conversation, content));
    let mut inbound_order = InboundOrder::default();
    node.stage
        .ledger
        .fails_next_late
        .store(true, Ordering::Relaxed);
    for is_stored in [false, true] {
        inbound_order.begin();
        let store = |message| inbound_order.store(gateway, &name("node-1"), message);
        for storing in messages.clone().map(store) {
            let result = storing.unwrap().stored().await.deliver();
            assert_eq!(result.is_ok(), is_stored, "{result:?}");
        }
    }
    node.expect(&["first", "second"]).await;
}

#[tokio::test(start_paused = true)]
async fn late_message_of_another_sender_is_not_run_early() {
    let node = Receiver::new().await;
    let conversation = node.stage.world.conversation();
    let mut other = node.message(conversation, "other");
    Arc::make_mut(&mut other.envelope).sender = "operator:ann".parse().unwrap();
    let late = node.store(&other).await;
    let own = node.message(conversation, "own");
    node.store(&own).await.deliver().unwrap();
    node.expect(&["own"]).await;
    late.deliver().unwrap();
    node.expect(&["other"]).await;
}

#[tokio::test(start_paused = true)]
async fn messages_after_a_refused_one_are_refused_until_the_sender_begins_again() {
    let node = Receiver::new().await;
    let (gateway, from) = (&node.stage.tree.gateway, name("node-1"));
    let next = node.message(node.stage.world.conversation(), "next");
    let mut inbound_order = InboundOrder::default();
    let denied = NotDelivered::denied(&"the token is revoked");
    assert_eq!(inbound_order.refuse(denied.clone()), denied);
    let refused = inbound_order.store(gateway, &from, next.clone());
    assert_eq!(refused.unwrap_err(), NotDelivered::overtaking());
    assert_eq!(inbound_order.refuse(denied), NotDelivered::overtaking());

    inbound_order.begin();
    let too_large = node.message(next.envelope.conversation, &"x".repeat(2 << 20));
    let refused = inbound_order.store(gateway, &from, too_large);
    assert_ne!(refused.unwrap_err(), NotDelivered::overtaking());
    let refused = inbound_order.store(gateway, &from, next.clone());
    assert_eq!(refused.unwrap_err(), NotDelivered::overtaking());

    inbound_order.begin();
    let storing = inbound_order.store(gateway, &from, next.clone());
    storing.unwrap().stored().await.deliver().unwrap();
    node.expect(&["next"]).await;
}
