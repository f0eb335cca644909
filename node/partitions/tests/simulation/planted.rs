//! Bugs that the checker must find. Each scenario also runs without its bug, and is then allowed.

use std::{sync::Arc, time::Duration};

use caxton_actors::ports::PartitionId;
use caxton_history::Violation;
use tokio::time::sleep;

use crate::{Bug, locked, world::World};

/// Node 0 leads it at first.
const FIRST: PartitionId = PartitionId(1);

/// Longer than an election.
const ELECTION: Duration = Duration::from_secs(3);

async fn check(bug: Bug, scenario: impl AsyncFn(&Arc<World>), is_expected: fn(&Violation) -> bool) {
    for planted in [None, Some(bug)] {
        let world = World::new(1, planted).await;
        scenario(&world).await;
        let violations = world.finish().await[0].violations();
        match planted {
            None => assert_eq!(violations, []),
            Some(_) => assert!(violations.iter().any(is_expected), "{violations:?}"),
        }
    }
}

fn is_lost(violation: &Violation) -> bool {
    matches!(violation, Violation::Lost(_))
}

#[tokio::test(start_paused = true)]
async fn acknowledging_before_the_flush_is_found() {
    let scenario = async |world: &Arc<World>| {
        sleep(ELECTION).await;
        world.send(0, FIRST, (0, 0)).await;
        world.crash(&[0, 1, 2]).await;
    };
    check(Bug::AcknowledgesBeforeFlush, scenario, is_lost).await;
}

/// Node 2 elects node 1, forgets that, and lets the deposed node 0 overwrite what it has committed with node 1.
#[tokio::test(start_paused = true)]
async fn not_flushing_a_vote_is_found() {
    let scenario = async |world: &Arc<World>| {
        world.send(0, FIRST, (0, 0)).await;
        sleep(ELECTION).await;
        world.cut(0, &[1, 2]);
        tokio::join!(world.send(0, FIRST, (1, 0)), async {
            while !world.leaders(FIRST).contains(&1) {
                sleep(Duration::from_millis(10)).await;
            }
            world.send(1, FIRST, (0, 1)).await;
            world.crash(&[1, 2]).await;
        });
        locked(&world.state).cuts.clear();
        world.start(2);
        sleep(3 * ELECTION).await;
        for node in world.leaders(FIRST) {
            world.send(node, FIRST, (0, 2)).await;
        }
    };
    check(Bug::VoteNotFlushed, scenario, is_lost).await;
}

#[tokio::test(start_paused = true)]
async fn applying_twice_after_a_restart_is_found() {
    let scenario = async |world: &Arc<World>| {
        world.send(0, FIRST, (0, 0)).await;
        world.crash(&[0]).await;
    };
    check(Bug::AppliesTwiceAfterRestart, scenario, |found| {
        matches!(found, Violation::Repeated(_))
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn reply_from_the_state_of_a_deposed_leader_is_found() {
    let scenario = async |world: &Arc<World>| {
        world.cut(0, &[1, 2]);
        while !world.leaders(FIRST).contains(&1) {
            sleep(Duration::from_millis(10)).await;
        }
        world.send(1, FIRST, (0, 0)).await;
        world.send(0, FIRST, (1, 0)).await;
    };
    check(Bug::RepliesBeforeCommit, scenario, |found| {
        matches!(found, Violation::FalseReply(_))
    })
    .await;
}

/// Node 0 reacts while it is cut off, and leads again later.
#[tokio::test(start_paused = true)]
async fn reaction_that_is_kept_after_its_entry_was_lost_is_found() {
    let scenario = async |world: &Arc<World>| {
        world.cut(0, &[1, 2]);
        world.send(0, FIRST, (0, 0)).await;
        sleep(ELECTION).await;
        locked(&world.state).cuts.clear();
        while world.leaders(FIRST) != [0] {
            sleep(Duration::from_millis(10)).await;
        }
        world.send(0, FIRST, (1, 0)).await;
    };
    check(Bug::KeepsLostReaction, scenario, |found| {
        matches!(found, Violation::WrongSum)
    })
    .await;
}

/// Nodes 0 and 1 commit a message. Node 1 returns empty, and elects node 2.
#[tokio::test(start_paused = true)]
async fn reusing_an_identity_with_an_empty_disk_is_found() {
    let scenario = async |world: &Arc<World>| {
        world.crash(&[2]).await;
        world.send(0, FIRST, (0, 0)).await;
        world.crash(&[0, 1]).await;
        world.with(1, |machine| locked(&machine.platter).wipe(world.bug));
        world.start(1);
        world.start(2);
        sleep(3 * ELECTION).await;
    };
    check(Bug::ReusesIdentityWithEmptyDisk, scenario, is_lost).await;
}

#[tokio::test(start_paused = true)]
async fn losing_the_outbox_is_found() {
    let scenario = async |world: &Arc<World>| {
        // The leader of the second agent.
        world.crash(&[2]).await;
        world.send(0, FIRST, (0, 0)).await;
        world.crash(&[0]).await;
    };
    check(Bug::LosesOutbox, scenario, |found| {
        matches!(found, Violation::NotForwarded(_))
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn channel_that_skips_a_message_is_found() {
    let scenario = async |world: &Arc<World>| {
        // The leader of the second agent, so that both messages wait in the outbox.
        world.crash(&[2]).await;
        world.send(0, FIRST, (0, 0)).await;
        world.send(0, FIRST, (0, 1)).await;
    };
    check(Bug::SkipsMessage, scenario, |found| {
        matches!(found, Violation::Diverged(_))
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn agent_with_two_owners_is_found() {
    let scenario = async |world: &Arc<World>| {
        locked(&world.wanted).insert(FIRST, PartitionId(2));
        sleep(ELECTION).await;
        assert_eq!(world.partition_of(FIRST), PartitionId(2));
        for (node, number) in world.runners(FIRST).into_iter().zip(0..) {
            world.send(node, FIRST, (0, number)).await;
        }
    };
    check(Bug::TwoOwners, scenario, is_lost).await;
}
