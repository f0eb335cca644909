//! Durable messages of an agent to one that cannot take them now.

use std::sync::{Arc, Mutex};

use caxton_actors::{
    envelope::{Delivery, Performative},
    ports::{Ids as _, Ledger as _, Reaction},
};
use caxton_capabilities::Principal;

use crate::{
    remote::{ASKER, HELPER, until},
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
