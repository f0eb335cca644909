//! The order of messages that an agent reads from the ledger and those in its mailbox.

use std::{
    sync::{Arc, Mutex, OnceLock, atomic::Ordering},
    time::Duration,
};

use caxton_actors::{
    envelope::{Delivery, Envelope, Performative},
    gateway::Home,
    new_message::NewMessage,
    ports::{Carried, CarriedMessage, Ids as _, Ledger as _, PartitionId, Reaction},
};
use caxton_capabilities::{ConversationId, Principal};
use futures_util::FutureExt as _;

use crate::{
    remote::{ASKER, until},
    stage::{Issuing, Stage, draft},
    wire::{Wire, without_tokens},
};

const RECORDER: &str = "acme/recorder";

/// A node with an agent that records the contents of its messages, which all belong to one conversation.
struct Recording {
    stage: Stage,
    conversation: ConversationId,
    handled: Arc<Mutex<Vec<String>>>,
    /// Called with the content of each message while the agent handles it.
    during: Arc<OnceLock<Hook>>,
}

type Hook = Box<dyn Fn(&str) + Send + Sync>;

impl Recording {
    async fn new() -> Self {
        let stage = Stage::new().await;
        let handled: Arc<Mutex<Vec<String>>> = Arc::default();
        let during: Arc<OnceLock<Hook>> = Arc::default();
        let (kept, hook) = (Arc::clone(&handled), Arc::clone(&during));
        stage.play(RECORDER, move |message| {
            if message.performative == Performative::Inform {
                let text = String::from_utf8(message.content.to_vec()).unwrap();
                hook.get().inspect(|hook| hook(&text));
                kept.lock().unwrap().push(text);
            }
            Ok(Reaction::default())
        });
        stage.deploy(RECORDER, &[]).await;
        Self {
            conversation: stage.world.conversation(),
            stage,
            handled,
            during,
        }
    }

    /// A message that is durable if its content begins with `durable`.
    fn message(&self, content: &str) -> NewMessage {
        let delivery = if content.starts_with("durable") {
            Delivery::AtLeastOnce
        } else {
            Delivery::AtMostOnce
        };
        NewMessage {
            conversation: Some(self.conversation),
            ..self.stage.order(RECORDER, content, delivery)
        }
    }

    fn envelope(&self, content: &str) -> Arc<Envelope> {
        without_tokens(&self.stage, self.message(content)).envelope
    }

    async fn send(&self, content: &str) {
        let gateway = &self.stage.tree.gateway;
        gateway.send(self.message(content)).await.unwrap();
    }

    /// Stores a message without telling the agent.
    async fn store(&self, content: &str) {
        let ledger = &self.stage.ledger;
        let agent = ledger.agents().unwrap().pop().unwrap().id;
        ledger.accept(agent, self.envelope(content)).await.unwrap();
    }

    /// Stores a message as a replay does.
    async fn replay(&self, content: &str) {
        self.store(content).await;
        self.wake();
    }

    /// The same within a reaction, which cannot wait for the commit.
    fn replay_at_once(&self, content: &str) {
        let ledger = &self.stage.ledger;
        let agent = ledger.agents().unwrap().pop().unwrap().id;
        let early = ledger.accept_early(agent, &self.envelope(content)).unwrap();
        assert!(early.committed.now_or_never().is_none());
        self.wake();
    }

    fn wake(&self) {
        let gateway = &self.stage.tree.gateway;
        gateway.wake(gateway.node_home(), &RECORDER.parse().unwrap());
    }

    /// Starts the node again. The program of the agent starts when the returned function is called.
    async fn restarted(mut self) -> (Self, impl FnOnce()) {
        let gate = self.stage.cast.hold(RECORDER);
        self.stage = self.stage.restarted().await;
        let routes = self.stage.tree.gateway.routes();
        until(|| routes.all().iter().all(|port| port.is_up())).await;
        (self, move || gate.add_permits(1))
    }

    async fn expect<T: AsRef<str>>(&self, contents: &[T]) {
        until(|| self.handled.lock().unwrap().len() >= contents.len()).await;
        let contents: Vec<_> = contents.iter().map(AsRef::as_ref).collect();
        assert_eq!(*self.handled.lock().unwrap(), contents);
    }
}

#[tokio::test(start_paused = true)]
async fn messages_of_both_kinds_keep_their_order_while_the_agent_starts() {
    let node = Recording::new().await;
    let contents = ["durable 0", "1", "durable 2", "3", "durable 4"];
    node.store(contents[0]).await;
    let (node, start) = node.restarted().await;
    for content in &contents[1..] {
        node.send(content).await;
    }
    start();
    node.expect(&contents).await;
}

#[tokio::test(start_paused = true)]
async fn replayed_message_keeps_its_place_between_those_in_the_mailbox() {
    let (node, start) = Recording::new().await.restarted().await;
    node.send("0").await;
    node.replay("durable 1").await;
    node.send("2").await;
    node.send("durable 3").await;
    start();
    node.expect(&["0", "durable 1", "2", "durable 3"]).await;
}

#[tokio::test(start_paused = true)]
async fn messages_keep_their_place_although_the_mailbox_has_none_to_announce_them() {
    let (node, start) = Recording::new().await.restarted().await;
    let (node, mut contents) = (Arc::new(node), Vec::new());
    for number in 0..64 {
        contents.push(number.to_string());
        node.send(&number.to_string()).await;
    }
    // These take the reserved slots.
    (0..64).for_each(|_| node.wake());
    node.replay("durable a").await;
    // The gateway wakes an agent once after its start, which is in vain too.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let sender = Arc::clone(&node);
    let hook = move |handled: &str| {
        // The message before this one has freed a slot.
        let (sent, replayed) = match handled {
            "1" => ("b", "durable c"),
            "2" => ("d", "durable e"),
            _ => return,
        };
        sender.send(sent).now_or_never().unwrap();
        sender.replay_at_once(replayed);
    };
    assert!(node.during.set(Box::new(hook)).is_ok());
    start();
    contents.extend(["durable a", "b", "durable c", "d", "durable e"].map(str::to_owned));
    node.expect(&contents).await;
}

#[tokio::test(start_paused = true)]
async fn messages_that_find_the_mailbox_full_follow_those_in_it() {
    let node = Recording::new().await;
    let contents = (0..200).map(|n| format!("{}{n}", if n < 60 { "" } else { "durable " }));
    let contents: Vec<String> = contents.collect();
    let messages: Vec<_> = contents.iter().map(|text| node.message(text)).collect();
    let world = Arc::clone(&node.stage.world);
    node.stage.play(ASKER, move |cause| {
        let mut reaction = Reaction::default();
        if cause.performative == Performative::Inform && cause.sender != Principal::Node {
            reaction.sent.extend(messages.iter().map(|one| NewMessage {
                content: Arc::clone(&one.content),
                delivery: one.delivery,
                ..draft(world.message(), Performative::Inform, RECORDER)
            }));
        }
        Ok(reaction)
    });
    node.stage.deploy(ASKER, &[]).await;
    let go = node.stage.order(ASKER, "go", Delivery::AtLeastOnce);
    node.stage.tree.gateway.send(go).await.unwrap();
    node.expect(&contents).await;
}

/// Loads the agents in the ledger of `former` on `next`, as those of a partition.
pub(crate) async fn partition_on(next: &Stage, former: &Stage) -> Arc<Home> {
    let home = Arc::new(Home::of_partition(
        PartitionId(1),
        former.ledger.clone(),
        Arc::new(Issuing(Arc::clone(&next.world))),
        Arc::<Wire>::default().directory("node-2"),
        next.tree.gateway.limits(),
    ));
    let records = former.ledger.agents().unwrap();
    next.tree.registry.load(&home, records).await.unwrap();
    home
}

#[tokio::test(start_paused = true)]
async fn new_leader_handles_nothing_before_it_has_the_messages_of_the_former_one() {
    let former = Recording::new().await;
    former.store("durable 1").await;
    former.store("durable 3").await;
    former.stage.tree.stop(Duration::from_secs(1)).await;
    let ledger = &former.stage.ledger;
    let records = ledger.agents().unwrap();
    let first = ledger.pending(records[0].id, 0, 1).unwrap()[0].sequence;
    let carried = [("0", 0), ("2", first), ("4", first + 1)].map(|(content, follows)| {
        Carried::Message(CarriedMessage {
            envelope: former.envelope(content),
            was_begun: false,
            follows,
            waiting: None,
        })
    });

    let next = former.stage.beside().await;
    let home = partition_on(&next, &former.stage).await;
    // The gateway wakes agents with pending messages several times a second.
    tokio::time::sleep(Duration::from_secs(1)).await;
    next.tree.gateway.deliver_carried(&home, carried.into());
    next.tree.gateway.open(&home);
    let contents = ["0", "durable 1", "2", "durable 3", "4"];
    former.expect(&contents).await;
}

#[tokio::test(start_paused = true)]
async fn leader_that_hands_over_while_it_catches_up_passes_on_the_older_messages_first() {
    let former = Recording::new().await;
    former.stage.tree.stop(Duration::from_secs(1)).await;
    let carried = ["0", "1"].map(|content| {
        Carried::Message(CarriedMessage {
            envelope: former.envelope(content),
            was_begun: false,
            follows: 0,
            waiting: None,
        })
    });
    let next = former.stage.beside().await;
    let (gateway, home) = (&next.tree.gateway, partition_on(&next, &former.stage).await);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let closing = Arc::clone(&home);
    assert!(
        former
            .during
            .set(Box::new(move |_| closing.close()))
            .is_ok()
    );
    gateway.deliver_carried(&home, carried.into());
    former
        .stage
        .ledger
        .fails_next_wake
        .store(true, Ordering::Release);
    gateway.open(&home);
    gateway.send(former.message("2")).await.unwrap();
    former.expect(&["0"]).await;
    next.tree.registry.release(&home).await.unwrap();
    let left = home.take_carried().into_iter().map(|one| match one {
        Carried::Message(message) => message.envelope.content.to_vec(),
        Carried::Waiting { .. } => panic!("no operator waits"),
    });
    assert_eq!(left.collect::<Vec<_>>(), [b"1", b"2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn message_of_another_node_is_returned_to_it_if_the_agent_moves_after_its_admission() {
    let former = Recording::new().await;
    former.stage.tree.stop(Duration::from_secs(60)).await;
    let next = former.stage.beside().await;
    Arc::<Wire>::default().connect("node-2", &next);
    let home = partition_on(&next, &former.stage).await;
    next.tree.gateway.open(&home);
    let registry = next.tree.registry.clone();
    *next.world.at_next_hop.lock().unwrap() = Some(Box::new(move || {
        let runtime = tokio::runtime::Handle::current();
        tokio::task::block_in_place(|| runtime.block_on(registry.release(&home))).unwrap();
    }));
    let message = without_tokens(&next, former.message("0"));
    let answer = next
        .tree
        .gateway
        .receive(&"node-1".parse().unwrap(), message, false);
    assert!(next.world.at_next_hop.lock().unwrap().is_none());
    let refusal = answer.unwrap_err().to_string();
    assert!(refusal.contains("does not lead the partition"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn message_follows_those_that_the_former_leader_has_left_in_the_outbox() {
    let (node, wire) = (Recording::new().await, Arc::<Wire>::default());
    wire.connect("node-1", &node.stage);
    let world = Arc::clone(&node.stage.world);
    node.stage.play(ASKER, move |cause| {
        let mut reaction = Reaction::default();
        if cause.performative == Performative::Inform && cause.sender != Principal::Node {
            let mut next = draft(world.message(), Performative::Inform, RECORDER);
            (next.content, next.delivery) = (b"1"[..].into(), Some(Delivery::AtMostOnce));
            reaction.sent.push(next);
        }
        Ok(reaction)
    });
    let former = node.stage.beside().await;
    former.deploy(ASKER, &[]).await;
    former.tree.stop(Duration::from_secs(1)).await;
    let (ledger, records) = (&former.ledger, former.ledger.agents().unwrap());
    let mut go = node.message("durable go");
    go.receiver = ASKER.parse().unwrap();
    let go = without_tokens(&node.stage, go).envelope;
    ledger.accept(records[0].id, go).await.unwrap();
    let left = node.envelope("durable 0");
    ledger
        .accept(crate::wire::outbox_for(RECORDER), left)
        .await
        .unwrap();

    let home = partition_on(&node.stage, &former).await;
    node.stage.tree.gateway.open(&home);
    until(|| ledger.pending(records[0].id, 0, 1).unwrap().is_empty()).await;
    let waiting = ledger
        .pending(crate::wire::outbox_for(RECORDER), 0, 9)
        .unwrap();
    let waiting: Vec<_> = waiting.iter().map(|one| &*one.envelope.content).collect();
    assert_eq!(waiting, [&b"durable 0"[..], b"1"]);
}

#[tokio::test(start_paused = true)]
async fn agent_that_arrives_in_an_open_ledger_refuses_nothing_before_its_actor_runs() {
    let former = Recording::new().await;
    let (registry, gateway) = (&former.stage.tree.registry, &former.stage.tree.gateway);
    let record = registry
        .withdraw(RECORDER.parse().unwrap(), async { true })
        .await;
    let arrived = registry.load(gateway.node_home(), vec![record.unwrap()]);
    let watched = async {
        loop {
            let port = gateway.routes().get(&RECORDER.parse().unwrap());
            match port.map(|port| (port.is_moving(), port.is_up())) {
                Some((false, is_up)) => return is_up,
                Some((true, _)) => tokio::time::sleep(Duration::from_micros(100)).await,
                None => tokio::task::yield_now().await,
            }
        }
    };
    let (arrived, is_up) = tokio::join!(arrived, watched);
    assert!(arrived.is_ok() && is_up);
}
