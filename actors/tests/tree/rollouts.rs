//! Canaries, and versions with another format of keys.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use caxton_actors::{
    agent::{CallRequest, HEALTH_CONTENT_TYPE, MIGRATE_CONTENT_TYPE},
    envelope::{Delivery, Performative},
    labels,
    new_message::NewMessage,
    ports::{AgentRecord, CanaryShare, Ids as _, Reaction},
    registry::{Deployment, RegistryError},
};

use caxton_actors::ports::Ledger as _;

use crate::{
    script::{pass, trap},
    stage::{Move, Stage, draft},
};

const AGENT: &str = "acme/ann";
/// Programs, by their digest.
const OLD: u8 = 1;
const GOOD: u8 = 2;
const TRAPS: u8 = 3;
const REPLIES_FAILURE: u8 = 0;
const FORMAT_2: u8 = 4;
const FAILS_TO_MIGRATE: u8 = 5;
const NEVER_MIGRATES: u8 = 6;

/// An agent whose programs count their messages in a key of their number. A migration renames `1` to `moved`, in two steps.
async fn stage() -> Stage {
    let stage = Stage::new().await;
    let world = Arc::clone(&stage.world);
    stage.direct(AGENT, move |scene| {
        let (program, mut reaction) = (scene.order.version.program.0[0], Reaction::default());
        let answer = |performative, content: &str| NewMessage {
            content_type: Arc::clone(&scene.message.content_type),
            content: content.as_bytes().into(),
            ..draft(world.message(), performative, "node")
        };
        match (&*scene.message.content_type, program) {
            (HEALTH_CONTENT_TYPE, FORMAT_2..) => reaction
                .sent
                .push(answer(Performative::Inform, r#"{"state_format":2}"#)),
            (HEALTH_CONTENT_TYPE, _) => {}
            (MIGRATE_CONTENT_TYPE, NEVER_MIGRATES) => {
                reaction.sent.push(answer(Performative::Agree, "same"))
            }
            (MIGRATE_CONTENT_TYPE, _) if !scene.text().contains('\n') => {
                reaction
                    .writes
                    .insert("moved".into(), Some(scene.key("1").into_bytes()));
                reaction.sent.push(answer(Performative::Agree, "cursor"));
            }
            (MIGRATE_CONTENT_TYPE, FORMAT_2) => {
                reaction.writes.insert("1".into(), None);
                reaction.sent.push(answer(Performative::Inform, ""));
            }
            (_, REPLIES_FAILURE) => reaction.sent.push(draft(
                world.message(),
                Performative::Failure,
                "operator:admin",
            )),
            (_, TRAPS | FAILS_TO_MIGRATE) => return Move::End(Err(trap())),
            _ => {
                let count = scene.key(&program.to_string()).parse().unwrap_or(0_u32) + 1;
                reaction
                    .writes
                    .insert(program.to_string(), Some(count.to_string().into_bytes()));
            }
        }
        Move::End(Ok(reaction))
    });
    stage.deploy(AGENT, &[]).await;
    stage
}

async fn deploy(
    stage: &Stage,
    program: u8,
    change: impl FnOnce(&mut Deployment),
) -> Result<(), RegistryError> {
    let mut deployment = Stage::deployment(AGENT, program, &[]);
    change(&mut deployment);
    stage
        .tree
        .registry
        .deploy(deployment, false)
        .await
        .map(drop)
}

fn as_canary(deployment: &mut Deployment) {
    deployment.canary = Some(CanaryShare {
        percent: 10,
        duration_ms: 600_000,
    });
}

/// Sends durable messages, each in its own conversation.
async fn send(stage: &Stage, count: u32) {
    for _ in 0..count {
        stage
            .tree
            .gateway
            .send(stage.order(AGENT, "", Delivery::AtLeastOnce))
            .await
            .unwrap();
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    pass(3).await;
}

fn handled_by(stage: &Stage, program: u8) -> u32 {
    stage
        .all_keys()
        .get(&format!("ann/{program}"))
        .map_or(0, |count| count.parse().unwrap())
}

async fn record(stage: &Stage) -> AgentRecord {
    stage
        .tree
        .registry
        .get(AGENT.parse().unwrap())
        .await
        .unwrap()
}

#[tokio::test(start_paused = true)]
async fn canary_handles_its_share_also_after_a_restart_and_is_promoted() {
    let mut stage = stage().await;
    deploy(&stage, GOOD, as_canary).await.unwrap();
    stage = stage.restarted().await;
    send(&stage, 1_000).await;
    let share = handled_by(&stage, GOOD);
    assert!((70..130).contains(&share), "{share}");
    assert_eq!(
        (handled_by(&stage, OLD), record(&stage).await.current),
        (1_000 - share, 1)
    );
    pass(600).await;
    send(&stage, 100).await;
    assert_eq!(
        (handled_by(&stage, GOOD), record(&stage).await.current),
        (share + 100, 2)
    );
}

#[tokio::test(start_paused = true)]
async fn conversation_stays_with_one_version() {
    let stage = stage().await;
    deploy(&stage, GOOD, as_canary).await.unwrap();
    for _ in 0..100 {
        let conversation = Some(stage.world.conversation());
        for _ in 0..7 {
            let message = NewMessage {
                conversation,
                ..stage.order(AGENT, "", Delivery::AtLeastOnce)
            };
            stage.tree.gateway.send(message).await.unwrap();
        }
        pass(1).await;
        assert_eq!(handled_by(&stage, GOOD) % 7, 0);
    }
    assert!(handled_by(&stage, GOOD) > 0);
}

#[tokio::test(start_paused = true)]
async fn publications_of_one_topic_are_shared() {
    let (stage, topic) = (stage().await, "news".parse().unwrap());
    deploy(&stage, GOOD, as_canary).await.unwrap();
    let mut publication = stage.order(AGENT, "", Delivery::AtLeastOnce);
    publication.reply_with = Some(labels::of_topic(&topic));
    for _ in 0..200 {
        let copy = publication.for_subscriber(&topic, AGENT.parse().unwrap());
        stage.tree.gateway.send(copy).await.unwrap();
        pass(1).await;
    }
    assert!((10..30).contains(&handled_by(&stage, GOOD)));
}

#[tokio::test(start_paused = true)]
async fn failing_canary_is_rolled_back_and_loses_no_durable_message() {
    let stage = stage().await;
    deploy(&stage, TRAPS, as_canary).await.unwrap();
    // One by one, so that all attempts of the first failed message come before the rollback.
    for _ in 0..100 {
        send(&stage, 1).await;
    }
    assert_eq!((handled_by(&stage, OLD), stage.letters()), (100, vec![]));
    let record = record(&stage).await;
    let reason = record.last_canary.unwrap().reason.unwrap();
    assert!(reason.starts_with("3 of its 3 messages failed"), "{reason}");
    assert_eq!((record.current, record.canary), (1, None));
}

#[tokio::test(start_paused = true)]
async fn canary_that_replies_failure_is_rolled_back() {
    let stage = stage().await;
    deploy(&stage, REPLIES_FAILURE, as_canary).await.unwrap();
    send(&stage, 200).await;
    assert!(record(&stage).await.last_canary.unwrap().reason.is_some());
}

#[tokio::test(start_paused = true)]
async fn migration_without_progress_ends_at_once() {
    let refused = deploy(&stage().await, NEVER_MIGRATES, |_| {})
        .await
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("returned the cursor that it was given"),
        "{refused}"
    );
}

#[tokio::test(start_paused = true)]
async fn canary_without_a_message_is_not_promoted_and_an_operator_ends_it() {
    for is_promoted in [true, false] {
        let stage = stage().await;
        deploy(&stage, GOOD, as_canary).await.unwrap();
        pass(1_000).await;
        assert!(record(&stage).await.canary.is_some());
        if is_promoted {
            deploy(&stage, GOOD, |_| {}).await.unwrap();
        } else {
            stage
                .tree
                .registry
                .rollback(AGENT.parse().unwrap(), None, false, false)
                .await
                .unwrap();
        }
        send(&stage, 50).await;
        assert_eq!(handled_by(&stage, if is_promoted { GOOD } else { OLD }), 50);
        assert_eq!(record(&stage).await.canary, None);
    }
}

fn with_journal(deployment: &mut Deployment) {
    deployment
        .limits
        .insert("journal_bytes".to_owned(), 1 << 20);
}

/// A canary for all messages and ten minutes, whose runs sleep until half of that. Also returns the programs that have woken.
async fn sleeping_canary(program: u8) -> (Stage, Arc<Mutex<Vec<u8>>>) {
    let (stage, woken) = (Stage::new().await, Arc::<Mutex<Vec<u8>>>::default());
    let (due_ms, noted) = (stage.world.now_ms() + 300_000, Arc::clone(&woken));
    stage.direct(AGENT, move |scene| {
        let Some(run) = scene.order.run.clone() else {
            return Move::End(Ok(Reaction::default()));
        };
        let (program, noted) = (scene.order.version.program.0[0], Arc::clone(&noted));
        Move::Await(Box::pin(async move {
            let sleep = CallRequest {
                target: "sleep".into(),
                digest: [0; 32],
            };
            let awaited = [run.begin(sleep).unwrap().0];
            let task = run.open_task(awaited[0]);
            tokio::select! {
                biased;
                () = task.sleep(due_ms) => noted.lock().unwrap().push(program),
                _ = run.suspend_when_idle(&awaited) => {}
            }
            if program == TRAPS {
                return Err(trap());
            }
            Ok(Reaction::default())
        }))
    });
    deploy(&stage, OLD, with_journal).await.unwrap();
    let canary = deploy(&stage, program, |deployment| {
        with_journal(deployment);
        deployment.canary = Some(CanaryShare {
            percent: 100,
            duration_ms: 600_000,
        });
    });
    canary.await.unwrap();
    (stage, woken)
}

#[tokio::test(start_paused = true)]
async fn run_that_has_waited_counts_for_its_canary() {
    let (stage, _) = sleeping_canary(GOOD).await;
    send(&stage, 1).await;
    pass(620).await;
    let record = record(&stage).await;
    assert_eq!(record.current_version().unwrap().program.0[0], GOOD);
}

#[tokio::test(start_paused = true)]
async fn current_version_retries_a_run_whose_canary_traps_after_a_wait() {
    let (stage, woken) = sleeping_canary(TRAPS).await;
    send(&stage, 1).await;
    pass(320).await;
    assert_eq!(*woken.lock().unwrap(), [TRAPS, OLD]);
}

#[tokio::test(start_paused = true)]
async fn waiting_run_keeps_the_version_of_a_canary_that_is_promoted_or_rolled_back() {
    for current in [GOOD, OLD] {
        let (stage, woken) = sleeping_canary(GOOD).await;
        let (gateway, registry) = (&stage.tree.gateway, &stage.tree.registry);
        let state = |id| gateway.find_run(id).unwrap().unwrap().record.state.as_str();
        let order = || stage.order(AGENT, "", Delivery::AtLeastOnce);
        let runs = [
            gateway.send(order()).await.unwrap().id,
            gateway.send(order()).await.unwrap().id,
        ];
        pass(10).await;
        assert_eq!(runs.map(state), ["waiting", "queued"]);
        if current == GOOD {
            deploy(&stage, GOOD, with_journal).await.unwrap();
        } else {
            registry
                .rollback(AGENT.parse().unwrap(), None, false, false)
                .await
                .unwrap();
        }
        assert_eq!(record(&stage).await.canary, None);
        pass(300).await;
        assert_eq!(runs.map(state), ["succeeded"; 2]);
        assert_eq!(*woken.lock().unwrap(), [GOOD, current]);
    }
}

#[tokio::test(start_paused = true)]
async fn canary_cannot_change_the_format_or_the_rights() {
    let stage = stage().await;
    let refused = deploy(&stage, FORMAT_2, as_canary)
        .await
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("changes the format of keys from 1 to 2"),
        "{refused}"
    );
    let with_rights = deploy(&stage, GOOD, |deployment| {
        as_canary(deployment);
        deployment.rights.pop();
    });
    let refused = with_rights.await.unwrap_err().to_string();
    assert!(refused.contains("it changes `rights`"), "{refused}");
    assert_eq!(record(&stage).await.versions.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn migration_changes_the_keys_together_with_the_version_or_not_at_all() {
    let stage = stage().await;
    send(&stage, 3).await;
    let refused = deploy(&stage, FAILS_TO_MIGRATE, |_| {})
        .await
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("not migrated from format 1 to 2"),
        "{refused}"
    );
    send(&stage, 1).await;
    assert_eq!(stage.keys(), ["ann/1=4"]);
    stage.ledger.begin_history();
    deploy(&stage, FORMAT_2, |_| {}).await.unwrap();
    send(&stage, 1).await;
    assert_eq!(stage.keys(), ["ann/4=1", "ann/moved=4"]);
    for crashed in stage.after_each_crash() {
        let is_migrated = crashed.kv().keys().any(|(_, key)| key == "moved");
        assert!(
            crashed
                .agents()
                .unwrap()
                .iter()
                .all(|record| (record.current == 2) == is_migrated)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn earlier_format_needs_force() {
    let stage = stage().await;
    deploy(&stage, FORMAT_2, |_| {}).await.unwrap();
    let roll_back = async |force| {
        stage
            .tree
            .registry
            .rollback(AGENT.parse().unwrap(), None, force, false)
            .await
    };
    for refused in [
        roll_back(false).await.unwrap_err(),
        deploy(&stage, GOOD, |_| {}).await.unwrap_err(),
    ] {
        assert!(
            refused
                .to_string()
                .contains("keys have format 2, but the version uses format 1"),
            "{refused}"
        );
    }
    roll_back(true).await.unwrap();
    assert_eq!(record(&stage).await.current, 1);
}
