//! Durable messages of an agent to one that cannot take them now.

use std::sync::{Arc, Mutex};

use caxton_actors::{
    envelope::{Delivery, Performative},
    ports::{Ids as _, Ledger as _, Reaction},
};
use caxton_capabilities::Principal;

use crate::{
    remote::{ASKER, HELPER, until},
    script::{Do, add, pass},
    stage::{Stage, draft},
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
async fn durable_messages_beyond_the_backlog_become_dead_letters() {
    let stage = Stage::new().await;
    let (numbers, refused) = flood(&stage, 100, 512 << 10).await;
    assert!(numbers.len() > 60 && refused > 0, "{refused} refused");
    until(|| stage.ledger.content.lock().unwrap().letters.len() == refused).await;
}

#[tokio::test(start_paused = true)]
async fn durable_refusals_count_towards_the_backlog_until_they_are_handled() {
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
    for _ in 0..2 {
        let order = stage.order(ASKER, "go", Delivery::AtLeastOnce);
        gateway.send(order).await.unwrap();
        until(|| stage.ledger.pending(port.id, 0, 1).unwrap().is_empty()).await;
        let stored = std::mem::take(&mut *refusals.lock().unwrap());
        assert!((7_000..=8_192).contains(&stored), "{stored} of {SENT}");
    }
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
    *stage.ledger.history.lock().unwrap() = Some(Vec::new());
    stage.run("writer", &publish, Delivery::AtLeastOnce).await;
    pass(1).await;
    assert_eq!(stage.keys(), ["reader/seen=2", "writer/n=2"]);
    assert_eq!(stage.letters(), ["denied"]);
    for content in stage.ledger.history.lock().unwrap().take().unwrap() {
        let has_reacted = content
            .kv
            .iter()
            .any(|((_, key), value)| key == "n" && value == b"2");
        assert_eq!(content.letters.len(), usize::from(has_reacted));
        assert!(
            content
                .letters
                .iter()
                .all(|letter| !letter.envelope.tokens.is_empty())
        );
    }
}
