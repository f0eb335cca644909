//! Random mixtures of faults.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};

use caxton_actors::ports::PartitionId;
use caxton_history::History;
use tokio::time::sleep;

use crate::{
    agents::PAIRS,
    locked,
    world::{World, below, name},
};

/// Faults of one seed.
const FAULTS: usize = 8;

fn simulate<T>(run: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap()
        .block_on(run)
}

/// Begins a fault. Most of them last until the world is healed.
async fn inject(world: &Arc<World>, chance: &mut u64) {
    let members = world.members();
    let mut pick = |all: &[usize]| all[usize::try_from(below(chance, all.len() as u64)).unwrap()];
    let victim = pick(&members);
    let others: Vec<_> = members
        .iter()
        .copied()
        .filter(|node| *node != victim)
        .collect();
    let other = pick(&others);
    match below(chance, 16) {
        0 | 1 => world.crash(&[victim]).await,
        2 => world.crash(&members).await,
        3 => world.with(victim, |machine| machine.is_paused = true),
        4 => world.cut(victim, &others),
        5 => locked(&world.state)
            .cuts
            .extend(others.iter().map(|other| (*other, victim))),
        6 => locked(&world.state)
            .cuts
            .extend(others.iter().map(|other| (victim, *other))),
        7 => world.cut(victim, &[other]),
        8 => {
            for _ in 0..6 {
                world.cut(victim, &others);
                sleep(Duration::from_millis(300 + below(chance, 1_500))).await;
                locked(&world.state).cuts.clear();
                sleep(Duration::from_millis(below(chance, 700))).await;
            }
        }
        9 => {
            let mut state = locked(&world.state);
            (state.loss_percent, state.delay_ms) = (below(chance, 30), below(chance, 300));
        }
        10 => world.with(victim, |machine| locked(&machine.platter).is_full = true),
        11 => world.with(victim, |machine| {
            locked(&machine.platter).fails_to_flush = true
        }),
        12 => world.with(victim, |machine| {
            machine.clock_ahead = Duration::from_secs(below(chance, 7_200))
        }),
        13 => {
            for node in members {
                if let Some(running) = world.node(node) {
                    running.service.retire().await;
                }
                world.crash(&[node]).await;
                world.start(node);
                sleep(Duration::from_secs(2)).await;
            }
        }
        14 => world.with(victim, |machine| machine.is_drained = true),
        _ => change_members(world, victim, chance).await,
    }
}

/// Loses at most one disk, and only while all copies are current: more would be the loss of a majority.
async fn change_members(world: &Arc<World>, victim: usize, chance: &mut u64) {
    world.heal();
    world.until_healthy().await;
    let members = world.members();
    let choice = below(chance, 3);
    if choice > 0 && members.len() < 5 {
        world.start(members.last().unwrap() + 1);
    }
    if choice < 2 || members.len() == 5 {
        world.crash(&[victim]).await;
        if choice == 0 {
            world.with(victim, |machine| locked(&machine.platter).wipe(None));
            world.start(victim);
        } else {
            locked(&world.state).machines.remove(&victim);
        }
        sleep(Duration::from_secs(1)).await;
        world.until_healthy().await;
    }
}

/// Lets a random agent move about once a second, and counts those that have moved.
async fn keep_moving(world: &World, mut chance: u64, moves: &mut usize) {
    let mut pick =
        || PartitionId(1 + u16::try_from(below(&mut chance, (2 * PAIRS).into())).unwrap());
    loop {
        let (agent, to) = (pick(), pick());
        let before = world.partition_of(agent);
        locked(&world.wanted).insert(agent, to);
        sleep(Duration::from_millis(900)).await;
        *moves += usize::from(world.partition_of(agent) != before);
    }
}

/// The histories, and the number of moves.
async fn run(seed: u64) -> (Vec<History>, usize) {
    let (world, mut chance) = (World::new(seed, None).await, seed);
    world.start_clients();
    let faults = async {
        for _ in 0..FAULTS {
            inject(&world, &mut chance).await;
            sleep(Duration::from_millis(below(&mut chance, 5_000))).await;
            // A third of the faults overlap with the next one.
            if below(&mut chance, 3) > 0 {
                world.heal();
                sleep(Duration::from_millis(below(&mut chance, 4_000))).await;
            }
        }
    };
    let mut moves = 0;
    tokio::select! {
        () = faults => {}
        () = keep_moving(&world, !seed, &mut moves) => {}
    }
    world.heal();
    world.until_healthy().await;
    (world.finish().await, moves)
}

/// Runs a seed and checks its histories. Returns the numbers of acknowledged messages and of moves.
fn check(seed: u64) -> (usize, usize) {
    let (histories, moves) = simulate(run(seed));
    for history in &histories {
        assert_eq!(history.violations(), []);
        assert!(history.acknowledged() > 20, "the cluster has hardly worked");
    }
    (histories.iter().map(History::acknowledged).sum(), moves)
}

#[test]
fn histories_under_random_faults_are_allowed() {
    let seeds = caxton_testing::rounds::seeds();
    let (remaining, totals) = (Mutex::new(seeds.clone()), Mutex::new((0, 0)));
    let next = || locked(&remaining).next();
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().unwrap().get() {
            scope.spawn(|| {
                while let Some(seed) = next() {
                    // Each panic prints the name of its thread.
                    let named = thread::Builder::new().name(format!("CAXTON_SEED={seed}"));
                    let checked = named.spawn(move || check(seed)).unwrap().join();
                    let (acknowledged, moves) = checked.expect("the seed above has failed");
                    let mut totals = locked(&totals);
                    *totals = (totals.0 + acknowledged, totals.1 + moves);
                }
            });
        }
    });
    let (acknowledged, moves) = totals.into_inner().unwrap();
    assert!(moves > 5 * seeds.clone().count(), "only {moves} moves");
    eprintln!(
        "{} seeds with {FAULTS} faults each: {acknowledged} messages acknowledged, {moves} agents moved, no violation",
        seeds.count()
    );
}

/// Each of these splits leaves a majority whose members reach each other.
#[test]
fn partition_gets_a_leader_under_each_kind_of_split() {
    let partition = PartitionId(1);
    for cuts in [
        &[(0, 1), (1, 0), (0, 2), (2, 0)][..],
        &[(0, 1), (0, 2)],
        &[(1, 0), (2, 0)],
        &[(0, 1), (1, 0)],
    ] {
        simulate(async {
            let world = World::new(1, None).await;
            assert_eq!(world.leaders(partition), [0]);
            locked(&world.state).cuts.extend(cuts);
            sleep(Duration::from_secs(6)).await;
            let leaders = world.leaders(partition);
            assert_eq!(leaders.len(), 1, "{cuts:?}");
            assert_eq!(
                world.send(leaders[0], partition, (0, 0)).await,
                caxton_history::Outcome::Replied(1),
                "{cuts:?}"
            );
            // With a node that reaches both sides nothing changes, and nothing more can fail.
            assert_eq!(
                leaders == [0],
                cuts.len() == 2 && cuts[1] == (1, 0),
                "{cuts:?}"
            );
            assert_eq!(
                world.health(leaders[0]).await[0].survives,
                Some(0),
                "{cuts:?}"
            );
        });
    }
}

#[test]
fn copies_of_a_node_that_stays_away_are_replaced_and_it_deletes_them_when_it_returns() {
    simulate(async {
        let world = World::new(1, None).await;
        world.crash(&[2]).await;
        sleep(Duration::from_secs(5)).await;
        world.start(3);
        let copies = || world.node(0).unwrap().service.layout().copies_on(&name(2));
        sleep(Duration::from_secs(200)).await;
        assert_eq!(copies(), 4);
        sleep(Duration::from_secs(120)).await;
        assert_eq!(copies(), 0);
        world.start(2);
        sleep(Duration::from_secs(30)).await;
        world.until_healthy().await;
        let leaders: BTreeSet<_> = (1..=4)
            .flat_map(|id| world.leaders(PartitionId(id)))
            .collect();
        assert_eq!((copies(), leaders.len()), (3, 4));
    });
}

#[test]
fn partition_without_its_majority_continues_only_after_a_recovery() {
    simulate(async {
        let (world, partition) = (World::new(1, None).await, PartitionId(1));
        world.send(0, partition, (0, 0)).await;
        sleep(Duration::from_secs(1)).await;
        world.crash(&[0, 1]).await;
        sleep(Duration::from_secs(10)).await;
        let service = world.node(2).unwrap().service;
        assert_eq!(
            service.recover(false).await.unwrap(),
            [],
            "the nodes may return"
        );
        for node in [0, 1] {
            world.with(node, |machine| locked(&machine.platter).wipe(None));
            world.start(node);
        }
        sleep(Duration::from_secs(30)).await;
        assert!(
            world
                .health(2)
                .await
                .iter()
                .all(|health| health.needs_recovery)
        );
        assert_eq!(
            service.recover(false).await.unwrap()[0],
            (partition, Some(name(2)))
        );
        world.until_healthy().await;
        let history = &world.finish().await[0];
        assert_eq!(
            (history.violations(), history.second.count),
            (Vec::new(), 1)
        );
    });
}

#[test]
fn node_without_a_copy_cannot_take_part() {
    simulate(async {
        let world = World::new(1, None).await;
        // A bundle with one request for voter 1 of partition 1, whose content is malformed.
        let (service, bundle) = (world.node(0).unwrap().service, [4, 0, 0, 0, 0, 1, 1, 99]);
        let reaches_the_group =
            async |node| service.serve(&name(node), &bundle).await.unwrap()[4] == 0;
        assert!(reaches_the_group(1).await);
        assert!(!reaches_the_group(7).await);
    });
}
