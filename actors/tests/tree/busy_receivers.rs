//! Durable messages of an agent to one that cannot take them now.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicUsize, Ordering},
};

use caxton_actors::{
    envelope::{Delivery, Performative},
    gateway::{BusyWith, Pause, Refusal},
    new_message::NewMessage,
    ports::{Accepts, Desired, Ids as _, Ledger as _, ProgramFailure, Reaction},
    registry::Deployment,
};
use caxton_capabilities::{Principal, Quota};
use tokio::task::JoinSet;

use crate::{
    remote::{ASKER, HELPER, until},
    script::{Do, add, pass},
    stage::{Move, Stage, draft},
    wire::{Wire, run_outboxes},
};

/// Lets the asker send `count` durable messages with their number and `padding` to the helper in one reaction. Returns the
/// numbers that the helper has received, and the number of refusals.
async fn flood(stage: &Stage, count: u16, padding: usize) -> (Vec<u16>, usize) {
    let seen: Arc<Mutex<(Vec<u16>, usize)>> = Arc::default();
    let kept = Arc::clone(&seen);
    stage.play(HELPER, move |message| {
        if message.performative == Performative::Inform {
            let number = u16::from_be_bytes(*message.content.first_chunk().unwrap());
            kept.lock().unwrap().0.push(number);
        }
        Ok(Reaction::default())
    });
    let (kept, world) = (Arc::clone(&seen), Arc::clone(&stage.world));
    stage.play(ASKER, move |message| {
        let mut reaction = Reaction::default();
        if matches!(message.sender, Principal::Operator(_)) {
            reaction.sent.extend((0..count).map(|number| {
                let mut next = draft(world.message(), Performative::Inform, HELPER);
                next.content = [&number.to_be_bytes()[..], &vec![0; padding]]
                    .concat()
                    .into();
                next
            }));
        } else if message.performative == Performative::Refuse {
            kept.lock().unwrap().1 += 1;
        }
        Ok(reaction)
    });
    stage.deploy(HELPER, &[]).await;
    stage.deploy(ASKER, &[]).await;
    let order = stage.order(ASKER, "go", Delivery::AtLeastOnce);
    stage.tree.gateway.send(order).await.unwrap();
    let read = || seen.lock().unwrap().clone();
    until(|| matches!(read(), (numbers, refused) if numbers.len() + refused == usize::from(count)))
        .await;
    read()
}

#[tokio::test(start_paused = true)]
async fn durable_messages_of_an_agent_wait_for_a_full_mailbox_in_their_order() {
    let stage = Stage::new().await;
    assert_eq!(flood(&stage, 200, 0).await, ((0..200).collect(), 0));
}

#[tokio::test(start_paused = true)]
async fn committed_messages_wait_however_full_the_queue_is() {
    let stage = Stage::new().await;
    assert_eq!(flood(&stage, 100, 512 << 10).await, ((0..100).collect(), 0));
    assert_eq!(stage.letters(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn committed_messages_wait_for_a_quota_of_messages_in_their_order() {
    let stage = Stage::new().await;
    let _outboxes = run_outboxes(&[&stage]);
    let quota = Quota {
        messages_per_s: Some(50),
        ..Quota::default()
    };
    let tenant = "acme".parse().unwrap();
    stage
        .change_snapshot(|snapshot| snapshot.quotas.extend([(tenant, quota)]))
        .await;
    let begun = tokio::time::Instant::now();
    assert_eq!(flood(&stage, 200, 0).await, ((0..200).collect(), 0));
    assert!(begun.elapsed().as_secs() >= 2, "the quota still holds");
    assert_eq!(stage.letters(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn each_message_to_a_missing_agent_is_answered_and_kept() {
    const SENT: usize = 9_000;
    let stage = Stage::new().await;
    let refusals: Arc<Mutex<usize>> = Arc::default();
    let (kept, world) = (Arc::clone(&refusals), Arc::clone(&stage.world));
    stage.play(ASKER, move |message| {
        let mut reaction = Reaction::default();
        if matches!(message.sender, Principal::Operator(_)) {
            let next = |_| draft(world.message(), Performative::Inform, "acme/missing");
            reaction.sent.extend((0..SENT).map(next));
        } else if message.delivery == Delivery::AtLeastOnce {
            *kept.lock().unwrap() += 1;
        }
        Ok(reaction)
    });
    stage.deploy(ASKER, &[]).await;
    let gateway = &stage.tree.gateway;
    let port = gateway.routes().get(&ASKER.parse().unwrap()).unwrap();
    let order = stage.order(ASKER, "go", Delivery::AtLeastOnce);
    gateway.send(order).await.unwrap();
    until(|| stage.ledger.pending(port.id, 0, 1).unwrap().is_empty()).await;
    assert_eq!(*refusals.lock().unwrap(), SENT);
    assert_eq!(stage.letters(), ["unknown-receiver"; SENT]);
}

#[tokio::test(start_paused = true)]
async fn durable_message_of_a_client_that_fails_is_a_dead_letter() {
    let stage = Stage::new().await;
    stage.play(HELPER, |message| {
        let error = ProgramFailure::lasting("failed", "the shop is down".to_owned());
        match message.performative {
            Performative::Inform => Err(ProgramFailure {
                own: Some(false),
                ..error
            }),
            _ => Ok(Reaction::default()),
        }
    });
    stage.deploy(HELPER, &[]).await;
    for delivery in [Delivery::AtMostOnce, Delivery::AtLeastOnce] {
        stage
            .tree
            .gateway
            .send(stage.order(HELPER, "go", delivery))
            .await
            .unwrap();
    }
    pass(1).await;
    assert_eq!(stage.letters(), ["failed"]);
}

/// The number of these agents' messages that fills a queue.
const FULL: usize = 64;

/// Agents that pass messages on. Each has its own node, or all share a ledger.
struct Relays {
    stages: Vec<Stage>,
    message_bytes: usize,
    _outboxes: JoinSet<()>,
}

impl Relays {
    async fn new(nodes: u64) -> Self {
        Self::with_limit(nodes, FULL as u64, 1).await
    }

    async fn with_limit(nodes: u64, queue_max: u64, message_bytes: usize) -> Self {
        let (wire, mut stages) = (Arc::<Wire>::default(), Vec::new());
        for number in 0..nodes {
            let stage = Stage::with_queues_of(queue_max, number * 1_000_000).await;
            if nodes > 1 {
                wire.connect(&format!("node-{number}"), &stage);
            }
            stages.push(stage);
        }
        let _outboxes = run_outboxes(&Vec::from_iter(&stages));
        Self {
            stages,
            message_bytes,
            _outboxes,
        }
    }

    fn name(number: usize) -> String {
        format!("acme/agent-{number}")
    }

    fn stage(&self, number: usize) -> &Stage {
        self.stages.get(number % self.stages.len()).unwrap()
    }

    /// Deploys an agent that counts its messages. For one that begins with a digit above 0, it sends `fan` to the agent `next`, with
    /// that digit less one. With `asks` it calls that agent instead.
    async fn deploy(&self, number: usize, next: usize, fan: usize, asks: bool) -> Arc<AtomicUsize> {
        let (stage, handled) = (self.stage(number), Arc::<AtomicUsize>::default());
        let (world, count) = (Arc::clone(&stage.world), Arc::clone(&handled));
        let contents: Vec<Arc<[u8]>> = (b'0'..=b'9')
            .map(|digit| vec![digit; self.message_bytes].into())
            .collect();
        stage.direct(&Self::name(number), move |scene| {
            let (message, mut reaction) = (scene.message, Reaction::default());
            let to_next = |performative| draft(world.message(), performative, &Self::name(next));
            if message.performative == Performative::Request {
                reaction.sent.push(NewMessage {
                    in_reply_to: Some(message.label()),
                    ..draft(
                        world.message(),
                        Performative::Inform,
                        &message.sender.to_string(),
                    )
                });
            } else if message.performative == Performative::Inform {
                if asks && scene.replies.is_empty() {
                    return Move::Ask(to_next(Performative::Request));
                }
                count.fetch_add(
                    usize::from(scene.replies.iter().all(Result::is_ok)),
                    Ordering::Relaxed,
                );
                if let Some(left) = message
                    .content
                    .first()
                    .and_then(|digit| digit.checked_sub(b'1'))
                {
                    let content = contents.get(usize::from(left)).unwrap();
                    let one = |_| NewMessage {
                        content: Arc::clone(content),
                        ..to_next(Performative::Inform)
                    };
                    reaction.sent.extend((0..fan).map(one));
                }
            }
            Move::End(Ok(reaction))
        });
        stage.deploy(&Self::name(number), &[]).await;
        handled
    }

    async fn set(&self, number: usize, desired: Desired) {
        let registry = &self.stage(number).tree.registry;
        registry
            .set_desired(Self::name(number).parse().unwrap(), desired)
            .await
            .unwrap();
    }

    async fn send(&self, number: usize, content: &str) -> Result<(), Refusal> {
        let stage = self.stage(number);
        let order = stage.order(&Self::name(number), content, Delivery::AtLeastOnce);
        stage.tree.gateway.send(order).await.map(drop)
    }

    /// Waits until `holds`, for which no message may have become a dead letter.
    async fn ends_with(&self, holds: impl Fn() -> bool) {
        until(holds).await;
        for stage in &self.stages {
            assert_eq!(stage.letters(), [""; 0]);
        }
    }
}

fn count(handled: &AtomicUsize) -> usize {
    handled.load(Ordering::Relaxed)
}

#[tokio::test(start_paused = true)]
async fn stopped_receiver_pauses_a_chain_of_senders_and_then_their_client() {
    for nodes in [1, 4] {
        let (relays, mut handled) = (Relays::new(nodes).await, Vec::new());
        for number in (0..4).rev() {
            handled.push(relays.deploy(number, number + 1, 1, false).await);
        }
        relays.set(3, Desired::Stopped).await;
        let (mut accepted, mut refusal) = (0, None);
        // Long enough for a sender that takes the chain for a cycle to go on twice.
        for _ in 0..1_000 {
            match relays.send(0, "3").await {
                Ok(()) => accepted += 1,
                Err(refused) => refusal = Some(refused),
            }
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
        assert!(
            matches!(
                refusal,
                Some(Refusal::Busy {
                    with: BusyWith::Ahead,
                    ..
                })
            ),
            "{refusal:?}"
        );
        // Between nodes, each step has an outbox and a mailbox.
        let queues = if nodes == 1 { 3 } else { 6 };
        assert!(
            (queues * FULL..(queues + 1) * FULL).contains(&accepted),
            "{accepted} on {nodes} nodes"
        );
        let routes = relays.stage(2).tree.gateway.routes();
        let last_sender = routes.get(&Relays::name(2).parse().unwrap()).unwrap();
        assert_eq!(last_sender.paused_for(), Some(Pause::Backlog));
        assert_eq!(last_sender.waits_for(), Relays::name(3).parse().ok());

        relays.set(3, Desired::Running).await;
        relays
            .ends_with(|| handled.iter().all(|one| count(one) == accepted))
            .await;
        relays.send(0, "0").await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn large_messages_fill_a_queue_by_their_bytes() {
    let relays = Relays::with_limit(1, u64::MAX, 512 << 10).await;
    relays.deploy(1, 2, 1, false).await;
    relays.deploy(0, 1, 1, false).await;
    relays.set(1, Desired::Stopped).await;
    let mut accepted = 0;
    while accepted < 2 * FULL && relays.send(0, "1").await.is_ok() {
        accepted += 1;
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    assert!((FULL..2 * FULL).contains(&accepted), "{accepted}");
}

#[tokio::test(start_paused = true)]
async fn agents_that_fill_each_others_queues_do_not_wait_for_each_other() {
    for (nodes, agents) in [(1, 2), (2, 2), (3, 3)] {
        let (relays, mut handled) = (Relays::new(nodes).await, Vec::new());
        for number in 0..agents {
            handled.push(relays.deploy(number, (number + 1) % agents, 3, false).await);
            relays.set(number, Desired::Stopped).await;
            relays.send(number, "6").await.unwrap();
        }
        for number in 0..agents {
            relays.set(number, Desired::Running).await;
        }
        let tree: usize = (0..=6).map(|depth| 3_usize.pow(depth)).sum();
        relays
            .ends_with(|| handled.iter().all(|one| count(one) == tree))
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn paused_sender_answers_the_calls_of_its_receiver() {
    for nodes in [1, 2] {
        let relays = Relays::new(nodes).await;
        relays.deploy(0, 1, 2 * FULL, false).await;
        let worked = relays.deploy(1, 0, 0, true).await;
        relays.set(0, Desired::Stopped).await;
        for _ in 0..3 {
            relays.send(0, "1").await.unwrap();
        }
        relays.set(0, Desired::Running).await;
        relays.ends_with(|| count(&worked) == 6 * FULL).await;
    }
}

#[tokio::test(start_paused = true)]
async fn sender_beyond_the_rate_of_its_receiver_holds_up_no_other_sender() {
    let stage = Stage::scripted(&["flood", "quiet", "desk"]).await;
    let _outboxes = run_outboxes(&[&stage]);
    let limited = Deployment {
        accepts: Accepts {
            rate: Some((2, 1)),
            ..Accepts::default()
        },
        ..Stage::deployment("acme/desk", 1, &[])
    };
    stage.tree.registry.deploy(limited, false).await.unwrap();
    let send = |key| Do::Send("desk".to_owned(), vec![add(key)]);
    stage
        .run("flood", &vec![send("flood"); 20], Delivery::AtLeastOnce)
        .await;
    stage
        .run("quiet", &[send("quiet")], Delivery::AtLeastOnce)
        .await;
    until(|| stage.keys().len() == 2).await;
    assert_eq!(stage.keys(), ["desk/flood=2", "desk/quiet=1"]);
    pass(30).await;
    assert_eq!(stage.keys(), ["desk/flood=20", "desk/quiet=1"]);
    assert_eq!(stage.letters(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn refused_copy_of_a_durable_publication_is_a_dead_letter_of_the_same_commit() {
    let stage = Stage::scripted(&["writer", "reader", "revoked"]).await;
    for agent in ["reader", "revoked"] {
        let subscribe = [Do::Subscribe("news".to_owned(), true)];
        stage.run(agent, &subscribe, Delivery::AtLeastOnce).await;
    }
    let revoked = "acme/revoked".parse().unwrap();
    stage
        .change_snapshot(|snapshot| snapshot.revoked_agents.extend([revoked]))
        .await;
    let publish = [add("n"), Do::Publish("news".to_owned(), vec![add("seen")])];
    stage.run("writer", &publish, Delivery::AtMostOnce).await;
    assert_eq!(stage.letters(), [""; 0]);
    stage.ledger.begin_history();
    stage.run("writer", &publish, Delivery::AtLeastOnce).await;
    pass(1).await;
    assert_eq!(stage.keys(), ["reader/seen=2", "writer/n=2"]);
    assert_eq!(stage.letters(), ["denied"]);
    for crashed in stage.after_each_crash() {
        let has_reacted = crashed
            .kv()
            .iter()
            .any(|((_, key), value)| key == "n" && value == b"2");
        assert_eq!(crashed.letters().len(), usize::from(has_reacted));
        assert!(
            crashed
                .letters()
                .iter()
                .all(|letter| !letter.envelope.tokens.is_empty())
        );
    }
}

#[tokio::test(start_paused = true)]
async fn sender_gets_a_failure_for_each_of_thousands_of_requests_to_a_removed_agent() {
    const REQUESTS: usize = 5_000;
    let (stage, failures) = (Stage::new().await, Arc::new(AtomicUsize::new(0)));
    let (counted, world) = (Arc::clone(&failures), Arc::clone(&stage.world));
    stage.play(ASKER, move |message| {
        let mut reaction = Reaction::default();
        if message.performative == Performative::Failure {
            counted.fetch_add(1, Ordering::Relaxed);
        } else {
            let request = |_| draft(world.message(), Performative::Request, HELPER);
            reaction.sent.extend((0..REQUESTS).map(request));
        }
        Ok(reaction)
    });
    stage.play(HELPER, |_| Ok(Reaction::default()));
    stage.deploy(HELPER, &[]).await;
    stage.deploy(ASKER, &[]).await;
    let registry = &stage.tree.registry;
    let stopped = registry.set_desired(HELPER.parse().unwrap(), Desired::Stopped);
    stopped.await.unwrap();
    let order = stage.order(ASKER, "go", Delivery::AtLeastOnce);
    stage.tree.gateway.send(order).await.unwrap();
    until(|| stage.ledger.pending_count() == REQUESTS).await;
    registry.remove(HELPER.parse().unwrap()).await.unwrap();
    until(|| failures.load(Ordering::Relaxed) == REQUESTS).await;
    assert_eq!(stage.letters().len(), REQUESTS);
}
