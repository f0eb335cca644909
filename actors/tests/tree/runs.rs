//! Runs with a journal. The closures use it as the host of a program does.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicU8, Ordering},
};

use caxton_actors::{
    agent::{CallRequest, Run, StoredResult},
    envelope::{Delivery, Performative},
    own_keys::Bytes,
    ports::{Ids as _, ProgramFailure, Reaction},
};
use caxton_capabilities::Quota;

use crate::{
    script::{pass, trap},
    stage::{Move, Scene, Stage, draft},
};

const JOB: &str = "acme/job";

/// Deploys a program, which also gets the number of its attempt, from 1.
async fn deploy(
    stage: &Stage,
    play: impl Fn(&Scene<'_>, &Run, u8) -> Move + Send + Sync + 'static,
) {
    let attempts = AtomicU8::new(0);
    stage.direct(JOB, move |scene| match &scene.order.run {
        Some(run) => {
            attempts.fetch_add(scene.replies.is_empty().into(), Ordering::AcqRel);
            play(scene, run, attempts.load(Ordering::Acquire))
        }
        None => Move::End(Ok(Reaction::default())),
    });
    let mut deployment = Stage::deployment(JOB, 1, &[]);
    deployment
        .limits
        .insert("journal_bytes".to_owned(), 32 << 20);
    stage
        .tree
        .registry
        .deploy_in(None, deployment, false)
        .await
        .unwrap();
}

async fn start_run(stage: &Stage) {
    stage
        .tree
        .gateway
        .send(stage.order(JOB, "", Delivery::AtLeastOnce))
        .await
        .unwrap();
    pass(10).await;
}

/// Makes a call with a result of this size. Returns whether the journal had it.
fn call(run: &Run, bytes: usize) -> bool {
    let (number, stored) = run
        .begin(CallRequest {
            target: "server".into(),
            digest: [0; 32],
        })
        .unwrap();
    if stored.is_none() {
        let _halted = run.end(
            number,
            StoredResult {
                events: Bytes(vec![0; bytes]),
                is_failure: false,
            },
        );
    }
    stored.is_some()
}

fn journal_bytes(stage: &Stage) -> usize {
    stage
        .ledger
        .content
        .lock()
        .unwrap()
        .kv
        .values()
        .map(Vec::len)
        .sum()
}

#[tokio::test(start_paused = true)]
async fn readings_are_stored_before_a_request_leaves_and_the_clock_continues_from_them() {
    let (stage, seen) = (Stage::new().await, Arc::<Mutex<Vec<_>>>::default());
    stage.play("acme/silent", |_| Ok(Reaction::default()));
    stage.deploy("acme/silent", &[]).await;
    let (world, noted) = (Arc::clone(&stage.world), Arc::clone(&seen));
    deploy(&stage, move |scene, run, attempt| {
        let now = 1_000 / u64::from(attempt);
        if !scene.replies.is_empty() {
            noted
                .lock()
                .unwrap()
                .push(run.monotonic_clock(now + 7).to_string());
            // Unlike a trap, this stores nothing more.
            let lost = ProgramFailure::unavailable("lost".into());
            return Move::End((attempt > 1).then(Reaction::default).ok_or(lost));
        }
        let readings = (
            run.wall_clock(now),
            run.monotonic_clock(now),
            run.random(40, || [attempt; 32]),
            run.found(vec![now.to_string()]),
        );
        noted.lock().unwrap().push(format!("{readings:?}"));
        Move::Ask(draft(world.message(), Performative::Request, "acme/silent"))
    })
    .await;
    start_run(&stage).await;
    pass(200).await;
    let seen = seen.lock().unwrap();
    assert_eq!((&seen[..2], &*seen[3]), (&seen[2..], "1007"));
    assert_eq!((stage.letters().len(), journal_bytes(&stage)), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn attempt_that_omits_a_call_has_diverged() {
    let stage = Stage::new().await;
    deploy(&stage, |_, run, attempt| {
        if attempt > 1 {
            return Move::End(Ok(Reaction::default()));
        }
        call(run, 1);
        Move::End(Err(trap()))
    })
    .await;
    start_run(&stage).await;
    assert_eq!(stage.letters(), ["diverged"]);
}

#[tokio::test(start_paused = true)]
async fn result_is_not_stored_after_a_failure_of_the_node() {
    let (stage, found) = (Stage::new().await, Arc::<Mutex<Vec<_>>>::default());
    let noted = Arc::clone(&found);
    deploy(&stage, move |_, run, attempt| {
        noted.lock().unwrap().push(call(run, 1));
        if attempt == 1 {
            run.halt(ProgramFailure::unavailable("lost".into()));
        }
        Move::End((attempt > 2).then(Reaction::default).ok_or_else(trap))
    })
    .await;
    start_run(&stage).await;
    assert_eq!(*found.lock().unwrap(), [false, false, true]);
}

#[tokio::test(start_paused = true)]
async fn journals_of_dead_letters_are_bounded_in_size() {
    let stage = Stage::new().await;
    deploy(&stage, |_, run, _| {
        call(run, 30 << 20);
        Move::End(Err(ProgramFailure::lasting("failed", String::new())))
    })
    .await;
    for mebibytes in [30, 60, 90, 90] {
        start_run(&stage).await;
        assert_eq!(journal_bytes(&stage) >> 20, mebibytes);
    }
}

#[tokio::test(start_paused = true)]
async fn journal_counts_towards_the_storage_quota_of_its_tenant() {
    let stage = Stage::new().await;
    let quota = Quota {
        storage_bytes: Some(2_000),
        ..Quota::default()
    };
    stage
        .change_snapshot(|access| {
            access.quotas.insert("acme".parse().unwrap(), quota);
        })
        .await;
    deploy(&stage, |_, run, _| {
        call(run, 2_000);
        Move::End(Err(trap()))
    })
    .await;
    start_run(&stage).await;
    assert_eq!(
        (stage.letters(), journal_bytes(&stage)),
        (vec!["quota".into()], 0)
    );
}

#[tokio::test(start_paused = true)]
async fn reply_whose_label_names_a_row_of_a_run_is_a_dead_letter() {
    let (stage, label) = (
        Stage::new().await,
        Arc::<Mutex<Option<Arc<str>>>>::default(),
    );
    let (world, noted) = (Arc::clone(&stage.world), Arc::clone(&label));
    stage.play("acme/silent", move |request| {
        noted.lock().unwrap().clone_from(&request.reply_with);
        Ok(Reaction::default())
    });
    stage.deploy("acme/silent", &[]).await;
    deploy(&stage, move |scene, _, _| match scene.replies {
        [] => Move::Ask(draft(world.message(), Performative::Request, "acme/silent")),
        _ => Move::End(Err(ProgramFailure::lasting("failed", String::new()))),
    })
    .await;
    start_run(&stage).await;
    pass(100).await;
    let keys = stage.ledger.content.lock().unwrap().kv.clone();
    let (_, row) = keys
        .keys()
        .find_map(|(_, key)| key.split_once("/run/"))
        .unwrap();
    let label = label.lock().unwrap().take().unwrap();
    let mut forged = stage.order(JOB, "", Delivery::AtLeastOnce);
    forged.in_reply_to = Some(format!("{}/run/{row}", label.split('/').next().unwrap()).into());
    stage.tree.gateway.send(forged).await.unwrap();
    pass(10).await;
    assert_eq!(stage.letters(), ["failed", "too-late"]);
}
