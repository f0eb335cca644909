//! Idle agents end their instances, and start new ones.

use std::sync::{Arc, atomic::Ordering};

use caxton_actors::{
    envelope::Delivery,
    gateway::AgentPort,
    ports::{CanaryShare, REMOTE_PROGRAM},
    registry::{Deployment, IDLE_AFTER_MS},
};

use crate::{
    script::{Do, add, ask, pass},
    stage::Stage,
};

const AGENT: &str = "acme/one";

fn deployment(program: u8, idle_after_ms: Option<u64>) -> Deployment {
    Deployment {
        idle_after_ms,
        ..Stage::deployment(AGENT, program, &[])
    }
}

async fn deploy(stage: &Stage, deployment: Deployment) {
    stage.tree.registry.deploy(deployment, false).await.unwrap();
}

/// A tree whose agent `one` is idle after ten seconds.
async fn stage() -> Stage {
    let stage = Stage::scripted(&["one", "two"]).await;
    deploy(&stage, deployment(1, Some(10_000))).await;
    stage
}

fn port(stage: &Stage) -> Arc<AgentPort> {
    let address = AGENT.parse().unwrap();
    stage.tree.gateway.routes().get(&address).unwrap()
}

/// Whether a message after this pause is handled by a new instance.
async fn is_evicted_within(stage: &Stage, seconds: u64) -> bool {
    let started = || port(stage).status.instances.load(Ordering::Relaxed);
    pass(seconds).await;
    let before = started();
    stage.run("one", &[add("n")], Delivery::AtMostOnce).await;
    started() > before
}

#[tokio::test(start_paused = true)]
async fn idle_time_counts_from_the_last_message() {
    let stage = stage().await;
    for (seconds, is_evicted) in [(9, false), (9, false), (11, true), (9, false), (11, true)] {
        assert_eq!(is_evicted_within(&stage, seconds).await, is_evicted);
    }
    assert_eq!(stage.keys(), ["one/n=5"]);
}

#[tokio::test(start_paused = true)]
async fn agent_without_a_message_is_evicted_after_a_deployment_and_a_restart() {
    let stage = stage().await;
    pass(11).await;
    deploy(&stage, deployment(2, Some(10_000))).await;
    assert!(is_evicted_within(&stage, 11).await);
    let stage = stage.restarted().await;
    assert!(is_evicted_within(&stage, 11).await);
}

#[tokio::test(start_paused = true)]
async fn agent_is_evicted_after_the_default_time_or_never() {
    let (stage, default_s) = (Stage::scripted(&["one"]).await, IDLE_AFTER_MS / 1_000);
    assert!(!is_evicted_within(&stage, default_s - 1).await);
    assert!(is_evicted_within(&stage, default_s + 1).await);
    deploy(&stage, deployment(2, Some(0))).await;
    assert!(!is_evicted_within(&stage, default_s + 1).await);
}

#[tokio::test(start_paused = true)]
async fn evicted_agent_starts_in_its_slot_while_no_other_is_free() {
    let stage = stage().await;
    let _full = stage.cast.hold(AGENT);
    for _ in 0..2 {
        assert!(is_evicted_within(&stage, 11).await);
    }
}

#[tokio::test(start_paused = true)]
async fn timer_of_an_evicted_agent_fires() {
    let stage = stage().await;
    let timer = Do::After(20_000, "tick".into(), vec![add("ticks")]);
    stage.tell("one", &[timer]).await;
    pass(19).await;
    assert_eq!(port(&stage).status.memory_bytes.load(Ordering::Relaxed), 0);
    pass(2).await;
    assert_eq!(stage.keys(), ["one/ticks=1"]);
}

#[tokio::test(start_paused = true)]
async fn wait_for_a_reply_is_not_idle_time() {
    let stage = stage().await;
    let steps = [ask("two", [Do::Quiet])];
    let reply = stage.run("one", &steps, Delivery::AtMostOnce).await;
    assert!(reply.starts_with("no-reply"), "{reply}");
    assert!(!is_evicted_within(&stage, 9).await);
    assert!(is_evicted_within(&stage, 11).await);
}

#[tokio::test(start_paused = true)]
async fn agent_stays_in_memory_during_a_canary() {
    let stage = stage().await;
    let mut canary = deployment(2, Some(10_000));
    canary.canary = Some(CanaryShare {
        percent: 50,
        duration_ms: 3_600_000,
    });
    deploy(&stage, canary).await;
    stage.tell("one", &[]).await;
    pass(20).await;
    assert_ne!(port(&stage).status.memory_bytes.load(Ordering::Relaxed), 0);
    deploy(&stage, deployment(2, Some(10_000))).await;
    assert!(is_evicted_within(&stage, 11).await);
}

#[tokio::test(start_paused = true)]
async fn remote_agent_is_not_evicted() {
    let stage = Stage::scripted(&["one"]).await;
    // Another node, on which the agent does not exist yet.
    let other = stage.beside().await;
    let mut remote = deployment(1, Some(10_000));
    remote.program = REMOTE_PROGRAM;
    deploy(&other, remote).await;
    assert!(!is_evicted_within(&other, 11).await);
}
