//! What a new leader sends, and what a copy does with a leader of another history.

use std::time::Duration;

use caxton_actors::ports::PartitionId;
use caxton_history::Outcome;
use tokio::time::{sleep, timeout};

use crate::{
    Bug, locked,
    world::{World, name},
};

/// Node 0 leads it at first.
const FIRST: PartitionId = PartitionId(1);

/// Longer than an election.
const ELECTION: Duration = Duration::from_secs(5);

async fn send_many(world: &World, count: u32) {
    for number in 0..count {
        let outcome = world.send(0, FIRST, (0, number)).await;
        assert_eq!(outcome, Outcome::Replied(u64::from(number) + 1));
    }
}

#[tokio::test(start_paused = true)]
async fn successor_does_not_send_the_entries_that_all_copies_have() {
    let world = World::new(1, None).await;
    let sent = || locked(&world.state).request_bytes;
    // No pause follows, because the simulated log is purged within seconds.
    send_many(&world, 1_000).await;
    let before = sent();
    world.with(0, |machine| machine.is_drained = true);
    assert_eq!(world.node(0).unwrap().service.hand_over().await, 0);
    sleep(Duration::from_millis(200)).await;
    assert_eq!(world.leaders(FIRST).len(), 1);
    let handover = sent() - before;
    assert!(handover < before / 50, "{handover} of {before} bytes");
}

/// Two nodes begin again from nothing under their old ids, as after a restore of most data folders.
#[tokio::test(start_paused = true)]
async fn copy_whose_applied_entries_the_leader_lacks_is_replaced() {
    let world = World::new(1, None).await;
    send_many(&world, 20).await;
    sleep(ELECTION).await;
    world.crash(&[0, 1, 2]).await;
    for node in [0, 1] {
        let keeps_id = Some(Bug::ReusesIdentityWithEmptyDisk);
        world.with(node, |machine| locked(&machine.platter).wipe(keeps_id));
    }
    // Their term becomes later than that of the third.
    for _ in 0..3 {
        world.crash(&[0, 1]).await;
        [0, 1].into_iter().for_each(|node| world.start(node));
        sleep(ELECTION).await;
    }
    world.start(2);
    let service = world.node(2).unwrap().service;
    let damage = async {
        loop {
            let reports = service.planner().reports;
            let copy = reports.0[&name(2)].copies.get(&FIRST);
            if let Some(reason) = copy.and_then(|copy| copy.damage.clone()) {
                return reason;
            }
            sleep(Duration::from_millis(1)).await;
        }
    };
    let reason = timeout(4 * ELECTION, damage).await.unwrap();
    assert!(reason.contains("restored from a backup"), "{reason}");
    world.until_healthy().await;
}

#[tokio::test(start_paused = true)]
async fn move_whose_leader_is_lost_at_its_beginning_leaves_the_agent_and_can_be_repeated() {
    let (world, to) = (World::new(1, None).await, PartitionId(2));
    send_many(&world, 3).await;
    sleep(ELECTION).await;
    locked(&world.wanted).insert(FIRST, to);
    let has_begun = async {
        while world.unfinished().is_empty() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(ELECTION, has_begun).await.unwrap();
    locked(&world.wanted).clear();
    world.crash(&[0]).await;
    world.start(0);
    world.until_healthy().await;
    sleep(ELECTION).await;
    let left = world.unfinished();
    assert!(
        matches!(&left[..], [(id, 0, staged)] if *id == to && staged[0].record.is_none()),
        "{left:?}"
    );
    assert_eq!(world.partition_of(FIRST), FIRST);

    locked(&world.wanted).insert(FIRST, to);
    sleep(ELECTION).await;
    assert!(world.unfinished().is_empty() && world.partition_of(FIRST) == to);
    let outcome = world.send(world.runners(FIRST)[0], FIRST, (0, 3)).await;
    assert_eq!(outcome, Outcome::Replied(4));
}
