//! The order of a conversation with both kinds of messages, on its way to another node.

use std::{
    sync::{Arc, Mutex, atomic::Ordering::Relaxed},
    time::Duration,
};

use caxton_actors::{
    envelope::{Delivery, Performative},
    ports::{Ids as _, Ledger as _, Reaction},
};
use caxton_capabilities::{Address, ConversationId};
use futures_util::future::join_all;
use tokio::time::{Instant, timeout};

use crate::{
    remote::{ASKER, until},
    stage::{Stage, draft},
    wire::{NoLeaders, Wire, name, outbox_for, run_outboxes},
};

const RECORDER: &str = "acme/recorder";

/// A sender on the first node, and a recorder on the second or on the same.
struct Pair {
    wire: Arc<Wire>,
    one: Stage,
    two: Stage,
    conversation: ConversationId,
    /// The contents of its messages, with `!` after those that were durable.
    handled: Arc<Mutex<Vec<String>>>,
    /// The kinds of the node's answers to the sender.
    answers: Arc<Mutex<Vec<String>>>,
}

impl Pair {
    async fn new(is_apart: bool) -> Self {
        let wire = Arc::<Wire>::default();
        let (one, two) = (Stage::new().await, Stage::with_ids_after(1_000_000).await);
        wire.connect("node-1", &one);
        wire.connect("node-2", &two);
        let (handled, answers) = (
            Arc::<Mutex<Vec<_>>>::default(),
            Arc::<Mutex<Vec<_>>>::default(),
        );
        let (home, kept) = (if is_apart { &two } else { &one }, Arc::clone(&handled));
        home.play(RECORDER, move |message| {
            if message.performative == Performative::Inform {
                let mark = if message.delivery == Delivery::AtLeastOnce {
                    "!"
                } else {
                    ""
                };
                let text = String::from_utf8_lossy(&message.content);
                kept.lock().unwrap().push(format!("{text}{mark}"));
            }
            Ok(Reaction::default())
        });
        home.deploy(RECORDER, &[]).await;
        let (world, kept) = (Arc::clone(&one.world), Arc::clone(&answers));
        one.play(ASKER, move |order| {
            let (mut reaction, text) =
                (Reaction::default(), String::from_utf8_lossy(&order.content));
            if order.performative == Performative::Refuse {
                kept.lock()
                    .unwrap()
                    .extend(text.split('"').nth(3).map(str::to_owned));
            }
            for word in text
                .split(' ')
                .filter(|_| order.performative == Performative::Inform)
            {
                let mut next = draft(world.message(), Performative::Inform, RECORDER);
                next.content = word.trim_end_matches('!').as_bytes().into();
                next.delivery = word.ends_with('!').then_some(Delivery::AtLeastOnce);
                reaction.sent.push(next);
            }
            Ok(reaction)
        });
        one.deploy(ASKER, &[]).await;
        Self {
            conversation: one.world.conversation(),
            wire,
            one,
            two,
            handled,
            answers,
        }
    }

    /// Lets one reaction send a message for each word; durably if that ends with `!`.
    async fn send_in(&self, conversation: ConversationId, words: &str) {
        let mut order = self.one.order(ASKER, words, Delivery::AtMostOnce);
        (order.conversation, order.performative) = (Some(conversation), Performative::Inform);
        self.one.tree.gateway.send(order).await.unwrap();
        tokio::time::sleep(Duration::from_millis(1)).await;
    }

    async fn send(&self, words: &str) {
        self.send_in(self.conversation, words).await;
    }

    async fn expect(&self, words: &str) {
        let _outboxes = run_outboxes(&[&self.one, &self.two]);
        until(|| self.handled.lock().unwrap().len() >= words.split(' ').count()).await;
        assert_eq!(self.handled.lock().unwrap().join(" "), words);
    }
}

#[tokio::test(start_paused = true)]
async fn one_reaction_sends_durably_what_could_get_out_of_order() {
    for (is_apart, handled) in [(true, "a! b! c!"), (false, "a! b! c")] {
        let pair = Pair::new(is_apart).await;
        pair.send("a b! c").await;
        pair.expect(handled).await;
    }
}

#[tokio::test(start_paused = true)]
async fn message_follows_one_from_before_a_restart_and_other_conversations_do_not() {
    let mut pair = Pair::new(true).await;
    pair.send("a!").await;
    pair.one = pair.one.restarted().await;
    pair.wire.connect("node-1", &pair.one);
    pair.send("b").await;
    pair.send_in(pair.one.world.conversation(), "other").await;
    pair.expect("other a! b!").await;
}

#[tokio::test(start_paused = true)]
async fn message_behind_a_durable_one_is_refused_while_the_node_is_down() {
    let pair = Pair::new(true).await;
    pair.wire.is_cut.store(true, Relaxed);
    pair.send("a!").await;
    pair.send("b").await;
    assert_eq!(*pair.answers.lock().unwrap(), ["unreachable"]);
    assert_eq!(
        pair.one
            .ledger
            .pending(outbox_for(RECORDER), 0, 9)
            .unwrap()
            .len(),
        1
    );
    pair.wire.is_cut.store(false, Relaxed);
    pair.send("c").await;
    pair.expect("a! c!").await;
}

#[tokio::test(start_paused = true)]
async fn durable_message_waits_for_a_slow_one_of_its_conversation_only() {
    let pair = Pair::new(true).await;
    let _outboxes = run_outboxes(&[&pair.one]);
    pair.wire.is_slow.store(true, Relaxed);
    pair.send("a").await;
    pair.send_in(pair.one.world.conversation(), "other!").await;
    until(|| pair.handled.lock().unwrap().len() == 1).await;
    pair.send("b!").await;
    until(|| pair.handled.lock().unwrap().len() == 3).await;
    assert_eq!(pair.handled.lock().unwrap().join(" "), "other! a b!");
}

#[tokio::test(start_paused = true)]
async fn messages_follow_a_receiver_that_moves_in_their_order() {
    let pair = Pair::new(true).await;
    pair.wire.moved.store(3, Relaxed);
    pair.send("a b c d e").await;
    pair.send("f!").await;
    pair.expect("a b c d e f!").await;
}

#[tokio::test(start_paused = true)]
async fn refused_message_is_not_sent_again_once_a_later_one_was_accepted() {
    let pair = Pair::new(true).await;
    pair.wire.is_slow.store(true, Relaxed);
    pair.wire.moved.store(1, Relaxed);
    pair.send("a b").await;
    until(|| !pair.answers.lock().unwrap().is_empty()).await;
    pair.send("c").await;
    pair.expect("b c").await;
}

#[tokio::test(start_paused = true)]
async fn message_follows_those_in_transit_when_its_receiver_has_arrived_on_this_node() {
    let pair = Pair::new(false).await;
    let (tree, recorder) = (&pair.one.tree, RECORDER.parse::<Address>().unwrap());
    (tree.gateway).connect_leaders(name("node-1"), Arc::new(NoLeaders));
    let record = tree.registry.withdraw(recorder.clone(), async { true });
    let record = record.await.unwrap();
    let pin = |node| (pair.wire.agents.lock().unwrap()).insert(recorder.clone(), name(node));
    pin("node-2");
    pair.wire.moved.store(usize::MAX, Relaxed);
    pair.send("a").await;
    // The pauses between its attempts are long now.
    tokio::time::sleep(Duration::from_millis(130)).await;
    let loaded = tree.registry.load(tree.gateway.node_home(), vec![record]);
    loaded.await.unwrap();
    until(|| !tree.gateway.routes().get(&recorder).unwrap().is_moving()).await;
    pin("node-1");
    pair.send("b").await;
    pair.expect("a b").await;
}

#[tokio::test(start_paused = true)]
async fn messages_wait_for_a_moving_receiver_up_to_a_size_and_a_time() {
    let pair = Pair::new(true).await;
    pair.wire.moved.store(usize::MAX, Relaxed);
    let (content, begun) = ("x".repeat(512 << 10), Instant::now());
    let sent = (0..40).map(async |_| {
        let order = pair.one.order(RECORDER, &content, Delivery::AtMostOnce);
        let refusal = pair.one.tree.gateway.send(order).await.unwrap_err();
        (refusal.kind(), begun.elapsed().as_secs())
    });
    let refusals = timeout(Duration::from_secs(60), join_all(sent)).await;
    let count = |wanted| {
        refusals
            .iter()
            .flatten()
            .filter(|one| **one == wanted)
            .count()
    };
    assert_eq!(
        (count(("unreachable", 5)), count(("busy", 0))),
        (32, 8),
        "{refusals:?}"
    );
}
