//! Runs with a journal. The closures use it as the host of a program does.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicU8, Ordering},
    },
    time::Duration,
};

use caxton_actors::{
    agent::{CallRequest, Run, StoredResult},
    envelope::{Delivery, Envelope, Performative},
    new_message::NewMessage,
    own_keys::Bytes,
    ports::{Ids as _, Ledger as _, LedgerError, ProgramFailure, Reaction},
    runs::Cancellation,
};
use caxton_capabilities::{MessageId, Principal, Quota};
use tokio::task::JoinSet;

use crate::{
    script::{pass, trap},
    stage::{Move, Scene, Stage, draft},
};

const JOB: &str = "acme/job";

/// Deploys a program, which also gets the number of its attempt, from 1.
async fn deploy(
    stage: &Stage,
    play: impl Fn(&Scene<'_>, &Arc<Run>, u8) -> Move + Send + Sync + 'static,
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
    send(stage, "").await;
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
                ..StoredResult::default()
            },
        );
    }
    stored.is_some()
}

/// Returns at that time, at a cancellation, or when the run leaves memory.
async fn sleep(run: &Arc<Run>, due_ms: u64) {
    let request = CallRequest {
        target: "sleep".into(),
        digest: [0; 32],
    };
    let awaited = [run.begin(request).unwrap().0];
    let task = run.open_task(awaited[0]);
    tokio::select! {
        biased;
        _ = task.cancelled(&caxton_actors::agent::TaskKind::Call) => run.begin_compensation(),
        () = task.sleep(due_ms) => {}
        _ = run.suspend_when_idle(&awaited) => {}
    }
}

/// A program that only sleeps.
fn sleep_until(run: &Arc<Run>, due_ms: u64) -> Move {
    let run = Arc::clone(run);
    Move::Await(Box::pin(async move {
        sleep(&run, due_ms).await;
        Ok(Reaction::default())
    }))
}

async fn send(stage: &Stage, content: &str) -> MessageId {
    let order = stage.order(JOB, content, Delivery::AtLeastOnce);
    stage.tree.gateway.send(order).await.unwrap().id
}

fn state_of(stage: &Stage, run: MessageId) -> &'static str {
    let found = stage.tree.gateway.find_run(run).unwrap().unwrap();
    found.record.state.as_str()
}

fn journal_bytes(stage: &Stage) -> usize {
    stage
        .ledger
        .kv()
        .iter()
        .filter(|((_, key), _)| key.starts_with("\u{1}ask/"))
        .map(|(_, value)| value.len())
        .sum()
}

#[tokio::test(start_paused = true)]
async fn committed_readings_are_repeated_and_the_clock_continues_from_them() {
    let (stage, seen) = (Stage::new().await, Arc::<Mutex<Vec<_>>>::default());
    let noted = Arc::clone(&seen);
    deploy(&stage, move |_, run, attempt| {
        let (run, noted, now) = (
            Arc::clone(run),
            Arc::clone(&noted),
            1_000 / u64::from(attempt),
        );
        Move::Await(Box::pin(async move {
            let readings = (
                run.wall_clock(now),
                run.monotonic_clock(now),
                run.random(40, || [attempt; 32]),
                run.found(vec![now.to_string()]),
            );
            call(&run, 1);
            run.commit().await.unwrap();
            noted.lock().unwrap().extend([
                format!("{readings:?}"),
                run.monotonic_clock(now + 7).to_string(),
            ]);
            // Unlike a trap, this stores nothing more.
            (attempt > 1)
                .then(Reaction::default)
                .ok_or(ProgramFailure::unavailable("lost".into()))
        }))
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
async fn each_dead_letter_keeps_its_journal() {
    let stage = Stage::new().await;
    deploy(&stage, |_, run, _| {
        call(run, 30 << 20);
        Move::End(Err(ProgramFailure::lasting("failed", String::new())))
    })
    .await;
    for mebibytes in [30, 60, 90, 120] {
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
    deploy(&stage, move |scene, run, _| match scene.replies {
        [] => Move::Ask(draft(world.message(), Performative::Request, "acme/silent")),
        _ => {
            call(run, 1);
            Move::End(Err(ProgramFailure::lasting("failed", String::new())))
        }
    })
    .await;
    start_run(&stage).await;
    pass(100).await;
    let keys = stage.ledger.kv();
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

fn first_page(limit: usize, names_max: usize) -> caxton_actors::runs::ListRange {
    caxton_actors::runs::ListRange {
        after: None,
        limit,
        names_max,
    }
}

#[tokio::test(start_paused = true)]
async fn search_for_a_page_is_bounded_and_its_cursor_names_no_run() {
    let stage = Stage::new().await;
    deploy(&stage, |_, _, _| Move::End(Ok(Reaction::default()))).await;
    for _ in 0..3 {
        start_run(&stage).await;
    }
    let (gateway, mut range) = (&stage.tree.gateway, first_page(9, 2));
    let all = gateway.list_runs(|_, _| true, &first_page(9, 9)).unwrap();
    range.after = gateway.list_runs(|_, _| false, &range).unwrap().next;
    assert!(range.after.as_ref().unwrap().ends_with(&"0".repeat(26)));
    let rest = gateway.list_runs(|_, _| true, &range).unwrap();
    assert_eq!((rest.items.len(), rest.next), (1, None));
    assert_eq!(rest.items[0].id, all.items[2].id);
}

#[tokio::test(start_paused = true)]
async fn page_without_a_wanted_run_of_a_moving_agent_is_incomplete() {
    let stage = Stage::new().await;
    deploy(&stage, |_, _, _| Move::End(Ok(Reaction::default()))).await;
    start_run(&stage).await;
    let (gateway, range) = (&stage.tree.gateway, first_page(9, 9));
    let listed = |is_wanted: bool| {
        let page = gateway.list_runs(|_, _| is_wanted, &range).unwrap();
        (page.items.len(), page.is_incomplete)
    };
    assert_eq!(listed(true), (1, false));
    // As during a move, the owner of the rows does not run in their ledger.
    let owner = stage.world.agent();
    let rows = stage.ledger.kv().into_iter();
    let rows = rows.map(|((_, key), value)| (key, Some(value))).collect();
    stage.ledger.clear_keys().await;
    stage.ledger.write_keys(owner, rows).await;
    assert_eq!([true, false].map(listed), [(0, true), (0, false)]);
}

#[tokio::test(start_paused = true)]
async fn runs_before_the_last_thousand_are_kept_until_their_time_has_passed() {
    let stage = Stage::new().await;
    deploy(&stage, |scene, run, _| {
        if scene.text() != "call" {
            return Move::End(Ok(Reaction::default()));
        }
        let run = Arc::clone(run);
        Move::Await(Box::pin(async move {
            call(&run, 1);
            run.commit().await.unwrap();
            Ok(Reaction::default())
        }))
    })
    .await;
    let (gateway, mut ids) = (stage.tree.gateway.clone(), Vec::new());
    let mut expiry = JoinSet::new();
    expiry.spawn(async move { gateway.expire_runs().await });
    let keys = || stage.ledger.kv().len();
    let mut keys_of_thousand = 0;
    for number in 0..1_300 {
        ids.push(send(&stage, if number == 0 { "call" } else { "" }).await);
        tokio::time::sleep(Duration::from_millis(5)).await;
        if number == 999 {
            keys_of_thousand = keys();
        }
    }
    let listed = || {
        let (mut range, mut all) = (first_page(600, usize::MAX), Vec::new());
        loop {
            let page = stage.tree.gateway.list_runs(|_, _| true, &range).unwrap();
            all.extend(page.items.iter().map(|run| run.id));
            range.after = page.next;
            if range.after.is_none() {
                all.reverse();
                return all;
            }
        }
    };
    pass(9 * 60).await;
    assert_eq!(listed(), ids);
    pass(2 * 60).await;
    assert_eq!(listed(), [&ids[..1], &ids[300..]].concat());
    let pass_hours = async |hours: i64| {
        (stage.world.step_s).fetch_add(hours * 3_600, Ordering::Relaxed);
        pass(10).await;
    };
    pass_hours(23).await;
    assert_eq!(state_of(&stage, ids[0]), "succeeded");
    pass_hours(1).await;
    assert_eq!(listed(), ids[300..]);
    assert_eq!(keys(), keys_of_thousand);
}

#[tokio::test(start_paused = true)]
async fn run_sleeps_without_attempts_and_only_its_sender_cancels_it_by_a_message() {
    let (stage, attempts) = (Stage::new().await, Arc::new(AtomicU8::new(0)));
    let (due_ms, counted) = (stage.world.now_ms() + 7_200_000, Arc::clone(&attempts));
    deploy(&stage, move |_, run, attempt| {
        counted.store(attempt, Ordering::Release);
        sleep_until(run, due_ms)
    })
    .await;
    let gateway = &stage.tree.gateway;
    let state = |id| state_of(&stage, id);
    let order = || stage.order(JOB, "", Delivery::AtLeastOnce);
    let (first, second) = (
        gateway.send(order()).await.unwrap().id,
        gateway.send(order()).await.unwrap().id,
    );
    for (sender, states) in [
        (Principal::Node, ["waiting", "queued"]),
        (order().sender, ["cancelled", "waiting"]),
    ] {
        let reply_with = Some(format!("caxton:cancel:{first}").into());
        gateway
            .send(NewMessage {
                sender,
                performative: Performative::Cancel,
                reply_with,
                ..order()
            })
            .await
            .unwrap();
        pass(3_599).await;
        assert_eq!([first, second].map(state), states);
    }
    pass(3).await;
    assert_eq!(
        (state(second), attempts.load(Ordering::Acquire)),
        ("succeeded", 4)
    );
}

#[tokio::test(start_paused = true)]
async fn run_whose_agent_does_not_run_in_its_ledger_yet_is_not_unknown() {
    let (stage, seen) = (Stage::new().await, Arc::new(Mutex::new(None)));
    let noted = Arc::clone(&seen);
    deploy(&stage, move |scene, _, _| {
        *noted.lock().unwrap() = Some(Envelope::clone(scene.message));
        Move::End(Ok(Reaction::default()))
    })
    .await;
    start_run(&stage).await;
    let id = stage.world.message();
    let arrived = Envelope {
        id,
        ..seen.lock().unwrap().take().unwrap()
    };
    stage
        .ledger
        .accept(stage.world.agent(), Arc::new(arrived))
        .await
        .unwrap();
    assert!(matches!(
        stage.tree.gateway.find_run(id),
        Err(LedgerError::Moving)
    ));
}

#[tokio::test(start_paused = true)]
async fn run_sleeps_ninety_days_over_a_restart() {
    const SLEEP_S: u32 = 90 * 86_400;
    let (stage, attempts) = (Stage::new().await, Arc::new(AtomicU8::new(0)));
    let due_ms = stage.world.now_ms() + u64::from(SLEEP_S) * 1_000;
    let counted = Arc::clone(&attempts);
    deploy(&stage, move |_, run, attempt| {
        counted.store(attempt, Ordering::Release);
        sleep_until(run, due_ms)
    })
    .await;
    let run = send(&stage, "").await;
    pass(10).await;
    stage.tree.stop(Duration::from_secs(1)).await;
    let step_s = i64::from(SLEEP_S) - 200;
    stage.world.step_s.store(step_s, Ordering::Relaxed);
    let stage = Stage::on(stage.world, stage.ledger, stage.cast).await;
    for (seconds, expected) in [(180, ("waiting", 1)), (11, ("succeeded", 2))] {
        pass(seconds).await;
        assert_eq!(
            (state_of(&stage, run), attempts.load(Ordering::Acquire)),
            expected
        );
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_run_compensates_after_its_reply_by_and_its_sender_gets_the_timeout() {
    // The longer compensation is ended by force after an hour.
    for (compensation_s, end_s, is_committed) in [(100, 160, true), (9_000, 3_660, false)] {
        let (stage, answers) = (Stage::new().await, Arc::<Mutex<Vec<_>>>::default());
        let by_ms = stage.world.now_ms() + 60_000;
        deploy(&stage, move |_, run, _| {
            let run = Arc::clone(run);
            Move::Await(Box::pin(async move {
                sleep(&run, u64::MAX).await;
                if !run.is_suspended() {
                    sleep(&run, by_ms + compensation_s * 1_000).await;
                }
                let mut reaction = Reaction::default();
                reaction.writes.insert("undone".into(), Some(Vec::new()));
                Ok(reaction)
            }))
        })
        .await;
        let (run, noted) = (stage.world.message(), Arc::clone(&answers));
        stage.play("acme/caller", move |message| {
            let mut reaction = Reaction::default();
            if message.performative == Performative::Failure {
                let content: serde_json::Value = serde_json::from_slice(&message.content).unwrap();
                noted.lock().unwrap().push(content["error"].clone());
            } else if message.sender != Principal::Node {
                reaction.sent.push(NewMessage {
                    reply_by: Some(by_ms),
                    ..draft(run, Performative::Request, JOB)
                });
            }
            Ok(reaction)
        });
        stage.deploy("acme/caller", &[]).await;
        let order = stage.order("acme/caller", "", Delivery::AtLeastOnce);
        stage.tree.gateway.send(order).await.unwrap();
        pass(end_s - 5).await;
        assert_eq!(state_of(&stage, run), "waiting");
        pass(10).await;
        assert_eq!(
            (state_of(&stage, run), stage.letters().len()),
            ("cancelled", 0)
        );
        assert_eq!(*answers.lock().unwrap(), ["too-late"]);
        let keys = stage.ledger.kv();
        assert_eq!(keys.keys().any(|(_, key)| key == "undone"), is_committed);
    }
}

#[tokio::test(start_paused = true)]
async fn agent_that_asks_without_a_journal_reads_no_keys_of_runs() {
    let stage = Stage::new().await;
    stage.play("acme/silent", |_| Ok(Reaction::default()));
    stage.deploy("acme/silent", &[]).await;
    let world = Arc::clone(&stage.world);
    stage.direct(JOB, move |scene| {
        if scene.text() == "ask" && scene.replies.is_empty() {
            return Move::Ask(draft(world.message(), Performative::Request, "acme/silent"));
        }
        Move::End(Ok(Reaction::default()))
    });
    stage.deploy(JOB, &[]).await;
    send(&stage, "ask").await;
    pass(100).await;
    let read = || stage.ledger.run_keys_read.load(Ordering::Relaxed);
    let before = read();
    start_run(&stage).await;
    assert_eq!((stage.ledger.pending_count(), read()), (0, before));
}

#[tokio::test(start_paused = true)]
async fn queued_run_stays_cancelled_when_its_agent_loses_its_journal() {
    let stage = Stage::new().await;
    let due_ms = stage.world.now_ms() + 60_000;
    deploy(&stage, move |_, run, _| sleep_until(run, due_ms)).await;
    start_run(&stage).await;
    let (gateway, queued) = (&stage.tree.gateway, send(&stage, "").await);
    let request = Cancellation {
        by: Principal::Node,
        at_ms: 0,
        reason: String::new(),
        is_forced: false,
    };
    let found = gateway.find_run(queued).unwrap().unwrap();
    gateway.cancel_run(&found, &request).await.unwrap();
    stage.deploy(JOB, &[]).await;
    let stage = stage.restarted().await;
    pass(60).await;
    assert_eq!(state_of(&stage, queued), "cancelled");
}

#[tokio::test(start_paused = true)]
async fn queue_of_waiting_runs_is_not_read_again_for_each() {
    let stage = Stage::new().await;
    deploy(&stage, |scene, run, _| {
        sleep_until(run, scene.text().parse().unwrap())
    })
    .await;
    let first_ms = stage.world.now_ms() + 10_000;
    for nth in 0..300 {
        send(&stage, &(first_ms + nth * 2_000).to_string()).await;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    pass(620).await;
    assert_eq!(
        (stage.ledger.pending_count(), stage.letters().len()),
        (0, 0)
    );
    let read = stage.ledger.messages_read.load(Ordering::Relaxed);
    assert!(read < 300 * 299 / 2, "{read}");
}

#[tokio::test(start_paused = true)]
async fn reply_by_counts_from_the_start_of_a_replay_in_all_its_attempts() {
    let (stage, starts) = (Stage::new().await, Arc::<Mutex<Vec<_>>>::default());
    let (world, noted) = (Arc::clone(&stage.world), Arc::clone(&starts));
    deploy(&stage, move |_, run, _| {
        let read_ms = run.wall_clock(world.now_ms() * 1_000_000) / 1_000_000;
        noted.lock().unwrap().push(run.request_start_ms(read_ms));
        call(run, 1);
        Move::End(Err(trap()))
    })
    .await;
    start_run(&stage).await;
    let replay_ms = stage.world.now_ms();
    let agent = stage.ledger.agents().unwrap()[0].id;
    stage.ledger.replay(agent).await;
    let _stage = stage.restarted().await;
    pass(10).await;
    let starts = starts.lock().unwrap();
    // A replay begins with the second attempt.
    assert_eq!(*starts, [&[starts[0]; 3][..], &[starts[3]; 2]].concat());
    assert!(starts[0] < replay_ms && replay_ms <= starts[3]);
}
