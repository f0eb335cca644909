//! When a message in an outbox becomes a dead letter, and when it waits although it was refused.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use caxton_actors::{envelope::Delivery, gateway::Home, ports::Ledger as _};
use caxton_capabilities::{AccessSnapshot, Address};
use tokio::time::{sleep, timeout};

use crate::{
    missed::partition_on,
    remote::{ASKER, HELPER, asker, cluster, until},
    stage::Stage,
    wire::{Wire, name, outbox_for, without_tokens},
};

const DENIED: u16 = 1;
const UNKNOWN_RECEIVER: u16 = 2;
const UNKNOWN_ISSUER: u16 = 14;

/// A message of the asker, which is in a partition, waits in the outbox for the helper.
struct Unsent {
    wire: Arc<Wire>,
    one: Stage,
    two: Stage,
    home: Arc<Home>,
}

#[derive(PartialEq, Eq, Debug)]
enum Fate {
    Waits,
    Delivered,
    DeadLetter,
}

impl Unsent {
    async fn new() -> Self {
        let (wire, one, two) = cluster().await;
        let former = one.beside().await;
        asker(&former).await;
        former.tree.stop(Duration::from_secs(1)).await;
        let (agent, order) = (
            former.ledger.agents().unwrap().pop().unwrap().id,
            one.order(ASKER, "hello", Delivery::AtLeastOnce),
        );
        let order = without_tokens(&one, order).envelope;
        former.ledger.accept(agent, order).await.unwrap();
        let entry = (ASKER.parse().unwrap(), name("node-1"));
        wire.agents.lock().unwrap().extend([entry]);
        let home = partition_on(&one, &former).await;
        one.tree.gateway.open(&home);
        until(|| Self::waits(&home)).await;
        Self {
            wire,
            one,
            two,
            home,
        }
    }

    fn waits(home: &Home) -> bool {
        let first = home.ledger().next_pending(outbox_for(HELPER), 0);
        first.unwrap().is_some()
    }

    /// Runs the outbox for some time.
    async fn after(&self, seconds: u64) -> Fate {
        let running = self.one.tree.gateway.run_outboxes(&self.home);
        assert!(
            timeout(Duration::from_secs(seconds), running)
                .await
                .is_err()
        );
        sleep(Duration::from_millis(10)).await;
        let answers = self.two.ledger.pending(outbox_for(ASKER), 0, 9).unwrap();
        match (Self::waits(&self.home), answers.len()) {
            (true, _) => Fate::Waits,
            (false, 1) => Fate::Delivered,
            (false, _) => Fate::DeadLetter,
        }
    }
}

fn helper() -> Address {
    HELPER.parse().unwrap()
}

#[tokio::test(start_paused = true)]
async fn only_a_final_refusal_makes_a_dead_letter() {
    for (code, fate) in [
        (DENIED, Fate::DeadLetter),
        (UNKNOWN_RECEIVER, Fate::DeadLetter),
        // The leader replaces the token.
        (UNKNOWN_ISSUER, Fate::Delivered),
    ] {
        let unsent = Unsent::new().await;
        unsent.wire.refuse_once(move || code);
        assert_eq!(unsent.after(1).await, fate, "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn message_follows_a_receiver_that_has_left_while_it_was_sent() {
    let unsent = Unsent::new().await;
    let wire = Arc::clone(&unsent.wire);
    wire.connect("node-3", &Stage::with_ids_after(2_000_000).await);
    wire.agents.lock().unwrap().insert(helper(), name("node-3"));
    unsent.wire.refuse_once(move || {
        wire.agents.lock().unwrap().insert(helper(), name("node-2"));
        UNKNOWN_RECEIVER
    });
    assert_eq!(unsent.after(1).await, Fate::Delivered);
}

#[tokio::test(start_paused = true)]
async fn deposed_leader_gives_nothing_up() {
    let unsent = Unsent::new().await;
    let home = Arc::clone(&unsent.home);
    unsent.wire.refuse_once(move || {
        home.close();
        DENIED
    });
    let _stops_when_deposed = timeout(
        Duration::from_millis(5),
        unsent.one.tree.gateway.run_outboxes(&unsent.home),
    )
    .await;
    assert!(unsent.home.is_closed() && Unsent::waits(&unsent.home));
}

#[tokio::test(start_paused = true)]
async fn receiver_must_be_missing_for_three_seconds() {
    let unsent = Unsent::new().await;
    unsent.wire.agents.lock().unwrap().remove(&helper());
    assert_eq!(unsent.after(2).await, Fate::Waits);
    assert_eq!(unsent.after(5).await, Fate::DeadLetter);
}

#[tokio::test(start_paused = true)]
async fn receiver_that_only_an_outdated_directory_lacks_is_not_given_up() {
    let unsent = Unsent::new().await;
    unsent.wire.agents.lock().unwrap().remove(&helper());
    unsent.wire.is_stale.store(true, Ordering::SeqCst);
    assert_eq!(unsent.after(60).await, Fate::Waits);
    unsent.wire.is_stale.store(false, Ordering::SeqCst);
    assert_eq!(unsent.after(5).await, Fate::DeadLetter);
}

#[tokio::test(start_paused = true)]
async fn message_of_a_revoked_sender_does_not_reach_a_node_that_has_not_heard_of_it() {
    let unsent = Unsent::new().await;
    let revoke = |snapshot: &mut AccessSnapshot| {
        snapshot.revoked_agents.insert(ASKER.parse().unwrap());
    };
    unsent.one.change_snapshot(revoke).await;
    assert_eq!(unsent.after(1).await, Fate::DeadLetter);
}
