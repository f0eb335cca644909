//! A cluster that grows to many nodes while some of them fail.

use std::time::Duration;

use caxton_actors::ports::PartitionId;
use caxton_partitions::service::Creation;
use caxton_testing::rounds::few_or_all;
use tokio::time::sleep;

use crate::{
    agents::PAIRS,
    locked,
    world::{World, below, name},
};

#[tokio::test(start_paused = true)]
async fn replicas_leaders_and_agents_spread_over_all_nodes_that_join_under_faults() {
    let (nodes, world) = (few_or_all(12_usize, 100), World::new(1, None).await);
    let service = world.node(0).unwrap().service;
    world.start_clients();
    let mut ids = (5..=64).chain(257..).map(PartitionId);
    // The partitions of the first half are there before the second half, so their replicas must move.
    for (joining, created) in [(3..nodes / 2, nodes - 4), (nodes / 2..nodes, 0)] {
        joining.clone().for_each(|node| world.start(node));
        while service.layout().disks.len() < joining.end {
            sleep(Duration::from_millis(100)).await;
        }
        for id in ids.by_ref().take(created) {
            service.partition(Creation::Hashed(id, None)).await.unwrap();
        }
    }
    for round in 0..3 {
        // The agents move to the newest partitions.
        let newest = service
            .layout()
            .partitions
            .clone()
            .into_keys()
            .rev()
            .skip(round);
        *locked(&world.wanted) = (1..=2 * PAIRS).map(PartitionId).zip(newest).collect();
        let [crashed, cut] = [(); 2].map(|()| {
            let chosen = below(&mut locked(&world.state).chance, nodes as u64 - 1);
            1 + usize::try_from(chosen).unwrap()
        });
        world.crash(&[crashed]).await;
        world.cut(cut, &world.members());
        sleep(Duration::from_secs(3)).await;
        world.heal();
    }
    let is_even = || {
        let layout = service.layout();
        (0..nodes).all(|node| (2..=4).contains(&layout.copies_on(&name(node))))
    };
    let comes_true = async |holds: &dyn Fn() -> bool| {
        for _ in 0..120 {
            if holds() {
                break;
            }
            sleep(Duration::from_secs(1)).await;
        }
        holds()
    };
    let partitions = || service.layout().partitions.clone();
    assert!(comes_true(&is_even).await, "{:#?}", partitions());
    world.until_healthy().await;
    // A healthy cluster can still have moves before it: the planner changes a leader only in a round after the last copy has moved.
    let led_by = |node| {
        let layout = service.layout();
        (layout.partitions.keys())
            .filter(|id| layout.preferred_leader(**id) == Some(&name(node)))
            .count()
    };
    let is_led_evenly = || (0..nodes).all(|node| led_by(node) <= 2);
    assert!(comes_true(&is_led_evenly).await, "{:#?}", partitions());
    let has_moved = |agent| world.partition_of(PartitionId(agent)).0 > 2 * PAIRS;
    let have_moved = || (1..=2 * PAIRS).all(has_moved);
    assert!(comes_true(&have_moved).await, "agents have not moved");
    for history in world.finish().await {
        assert_eq!(history.violations(), []);
        assert!(history.first.count > 10, "{}", history.first.count);
    }
}
