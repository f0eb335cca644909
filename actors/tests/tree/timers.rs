//! Timers and schedules, also when the clock is set.

use std::sync::atomic::Ordering;

use caxton_actors::{envelope::Delivery, ports::Desired, registry::Deployment};
use caxton_capabilities::Schedule;
use caxton_testing::rounds::few_or_all;

use crate::{
    script::{Do, add, pass},
    stage::{Stage, WAIT},
};

const HOUR: i64 = 3_600;

fn after(seconds: u64, name: &str) -> Do {
    Do::After(1_000 * seconds, name.to_owned(), vec![add(name)])
}

fn set_clock(stage: &Stage, by_seconds: i64) {
    stage.world.step_s.fetch_add(by_seconds, Ordering::Relaxed);
}

/// An agent with the timers `after` and `at`, both due in 100 s.
async fn with_two_timers() -> Stage {
    let stage = Stage::scripted(&["ann"]).await;
    let at = Do::At(
        stage.world.now_ms() + 100_000,
        "at".to_owned(),
        vec![add("at")],
    );
    stage
        .run("ann", &[after(100, "after"), at], Delivery::AtMostOnce)
        .await;
    stage
}

#[tokio::test(start_paused = true)]
async fn timers_fire_once_at_their_time_across_restarts() {
    let mut stage = with_two_timers().await;
    pass(50).await;
    stage = stage.restarted().await;
    pass(48).await;
    assert_eq!(stage.keys(), [""; 0]);
    pass(3).await;
    assert_eq!(stage.keys(), ["ann/after=1", "ann/at=1"]);
    stage = stage.restarted().await;
    pass(200).await;
    assert_eq!(stage.keys(), ["ann/after=1", "ann/at=1"]);
}

#[tokio::test(start_paused = true)]
async fn step_of_the_clock_moves_times_but_not_delays() {
    for restarts in [false, true] {
        for (step, before, later) in [
            (HOUR, vec!["ann/at=1"], vec!["ann/after=1", "ann/at=1"]),
            (-HOUR, vec![], vec!["ann/after=1"]),
        ] {
            let mut stage = with_two_timers().await;
            pass(10).await;
            set_clock(&stage, step);
            pass(10).await;
            if restarts {
                stage = stage.restarted().await;
            }
            pass(75).await;
            assert_eq!(stage.keys(), before, "{step} {restarts}");
            pass(10).await;
            assert_eq!(stage.keys(), later, "{step} {restarts}");
            pass(HOUR.unsigned_abs()).await;
            assert_eq!(stage.keys(), ["ann/after=1", "ann/at=1"]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn timer_is_replaced_by_its_name_and_cancelled_by_an_operator() {
    let stage = Stage::scripted(&["ann"]).await;
    stage
        .tell("ann", &[after(10, "moved"), after(10, "cancelled")])
        .await;
    stage
        .run("ann", &[after(30, "moved")], Delivery::AtLeastOnce)
        .await;
    let (gateway, now_ms) = (&stage.tree.gateway, stage.world.now_ms());
    let port = gateway.routes().get(&"acme/ann".parse().unwrap()).unwrap();
    let listed = port.timers().list("", None, 9, now_ms).unwrap();
    assert_eq!(
        listed,
        [
            ("cancelled".into(), now_ms + 10_001),
            ("moved".into(), now_ms + 30_001)
        ]
    );
    assert!(gateway.cancel_timer(&port, "cancelled").await.unwrap());
    assert!(!gateway.cancel_timer(&port, "cancelled").await.unwrap());
    pass(20).await;
    assert_eq!(stage.keys(), [""; 0]);
    pass(20).await;
    assert_eq!(
        (stage.keys(), port.timers().count().unwrap()),
        (vec!["ann/moved=1".to_owned()], 0)
    );
}

#[tokio::test(start_paused = true)]
async fn timer_of_a_failed_reaction_is_not_set() {
    let stage = Stage::scripted(&["ann"]).await;
    let first = Do::Depending(
        "once".to_owned(),
        vec![after(1, "first")],
        vec![after(1, "second")],
    );
    stage
        .tell("ann", &[first, Do::TrapOnce("once".to_owned())])
        .await;
    pass(5).await;
    assert_eq!(stage.keys(), ["ann/second=1"]);
}

#[tokio::test(start_paused = true)]
async fn timers_of_a_stopped_agent_and_of_a_full_disk_fire_afterwards() {
    for is_stopped in [true, false] {
        let stage = with_two_timers().await;
        for (is_out, desired, expected) in
            [(true, Desired::Stopped, 0), (false, Desired::Running, 2)]
        {
            if is_stopped {
                stage
                    .tree
                    .registry
                    .set_desired("acme/ann".parse().unwrap(), desired)
                    .await
                    .unwrap();
            } else {
                stage.ledger.is_full.store(is_out, Ordering::Relaxed);
            }
            pass(200).await;
            assert_eq!(
                stage
                    .keys()
                    .iter()
                    .filter(|key| key.ends_with("=1"))
                    .count(),
                expected
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn many_timers_that_are_due_at_once_exceed_no_mailbox() {
    let stage = Stage::scripted(&["ann"]).await;
    let timers: Vec<Do> = (0..1_000)
        .map(|number| Do::After(1_000, format!("t{number}"), vec![add("n")]))
        .collect();
    stage.tell("ann", &timers).await;
    pass(5).await;
    assert_eq!(
        (stage.keys(), stage.letters()),
        (vec!["ann/n=1000".to_owned()], vec![])
    );
}

/// The clock of a stage begins on 12 January 1970 at 13:46:40 UTC. The agent counts each scheduled time.
async fn deploy_schedule(stage: &Stage, cron: Option<&str>) {
    let mut deployment: Deployment = Stage::deployment("acme/ann", 1, &[]);
    let schedule = cron.map(|cron| Schedule {
        cron: cron.to_owned(),
        time_zone: "Asia/Kolkata".to_owned(),
    });
    deployment
        .triggers
        .schedules
        .extend(schedule.map(|schedule| ("tick".parse().unwrap(), schedule)));
    stage.tree.registry.deploy(deployment, false).await.unwrap();
}

fn times(stage: &Stage) -> String {
    stage
        .keys()
        .join(" ")
        .replace("ann/1970-01-12T", "")
        .replace(":00Z=1", "")
}

#[tokio::test(start_paused = true)]
async fn schedule_fires_each_occurrence_once_in_its_time_zone() {
    let mut stage = Stage::scripted(&["ann"]).await;
    deploy_schedule(&stage, Some("0 * * * *")).await;
    pass(HOUR.unsigned_abs()).await;
    assert_eq!(times(&stage), "14:30");
    stage = stage.restarted().await;
    set_clock(&stage, -HOUR);
    pass(2 * HOUR.unsigned_abs()).await;
    assert_eq!(times(&stage), "14:30 15:30", "none is repeated");
    set_clock(&stage, 4 * HOUR);
    pass(HOUR.unsigned_abs()).await;
    assert_eq!(
        times(&stage),
        "14:30 15:30 16:30 20:30",
        "one stands for all that were missed"
    );
    deploy_schedule(&stage, None).await;
    pass(2 * HOUR.unsigned_abs()).await;
    assert_eq!(
        stage
            .all_keys()
            .keys()
            .filter(|key| !key.ends_with("\u{1}timers"))
            .count(),
        4
    );
}

/// On several threads an actor can run before its mailbox leads to it.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn every_start_of_an_agent_arms_its_schedule() {
    let stage = Stage::scripted(&["ann"]).await;
    let is_armed = || stage.all_keys().contains_key("ann/\u{1}schedule/tick");
    deploy_schedule(&stage, Some("0 0 1 1 *")).await;
    for start in 0..few_or_all(300, 3_000) {
        let armed = async {
            while !is_armed() {
                tokio::task::yield_now().await;
            }
        };
        assert!(
            tokio::time::timeout(WAIT, armed).await.is_ok(),
            "start {start}"
        );
        for desired in [Desired::Stopped, Desired::Running] {
            stage.ledger.clear_keys().await;
            stage
                .tree
                .registry
                .set_desired("acme/ann".parse().unwrap(), desired)
                .await
                .unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn schedule_continues_after_a_clock_that_was_far_ahead() {
    let stage = Stage::scripted(&["ann"]).await;
    deploy_schedule(&stage, Some("0 * * * *")).await;
    for step in [8 * HOUR, -8 * HOUR] {
        pass(10).await;
        set_clock(&stage, step);
    }
    pass(2 * HOUR.unsigned_abs()).await;
    assert_eq!(times(&stage), "14:30:00Z=2 15:30");
}
