use std::sync::atomic::AtomicUsize;

use tokio::{
    sync::{mpsc, oneshot},
    task::{self, JoinSet},
};

use super::*;

/// A follower that waits for a value, and reports the task on which it continues.
async fn waiting(
    tasks: &mut JoinSet<()>,
    mesh: Handoff,
) -> (oneshot::Sender<()>, oneshot::Receiver<task::Id>) {
    let (wake, woken) = oneshot::channel();
    let (report, reported) = oneshot::channel();
    let (start, started) = oneshot::channel();
    tasks.spawn(mesh.follow(Box::pin(async move {
        start.send(()).unwrap();
        woken.await.unwrap();
        report.send(task::id()).unwrap();
    })));
    started.await.unwrap();
    (wake, reported)
}

#[tokio::test]
async fn task_runs_a_few_followers_of_its_own_mesh() {
    let (mesh, mut tasks) = (Handoff::new(), JoinSet::new());
    let mut followers = vec![waiting(&mut tasks, Handoff::new()).await];
    for _ in 0..=FOLLOWERS_MAX {
        followers.push(waiting(&mut tasks, mesh).await);
    }
    let (wakes, reports): (Vec<_>, Vec<_>) = followers.into_iter().unzip();
    let wake_all = async { wakes.into_iter().for_each(|wake| wake.send(()).unwrap()) };
    let leader = tasks.spawn(mesh.lead(wake_all)).id();
    let mut on_leader = Vec::new();
    for report in reports {
        on_leader.push(report.await.unwrap() == leader);
    }
    assert_eq!(on_leader, [false, true, true, true, false]);
    tasks.join_all().await;
}

#[tokio::test]
async fn panic_ends_only_the_task_in_which_it_happens() {
    let (mesh, mut tasks) = (Handoff::new(), JoinSet::new());
    let (wake_failing, woken) = oneshot::channel();
    let failing = tasks.spawn(mesh.follow(Box::pin(async move {
        woken.await.unwrap();
        panic!("follower");
    })));
    let (wake, reported) = waiting(&mut tasks, mesh).await;
    tasks.spawn(mesh.lead(async { wake_failing.send(()).unwrap() }));
    let leader = tasks.spawn(mesh.lead(async {
        wake.send(()).unwrap();
        panic!("leader");
    }));
    reported.await.unwrap();
    let mut panicked = Vec::new();
    while let Some(ended) = tasks.join_next().await {
        panicked.extend(ended.err().map(|error| error.id()));
    }
    assert_eq!(panicked.len(), 2);
    assert!(panicked.contains(&failing.id()) && panicked.contains(&leader.id()));
}

#[tokio::test]
async fn aborted_follower_is_dropped_although_its_waker_exists() {
    let mut tasks = JoinSet::new();
    let (wake, reported) = waiting(&mut tasks, Handoff::new()).await;
    tasks.shutdown().await;
    assert!(reported.await.is_err() && wake.is_closed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_wake_up_is_lost_between_threads() {
    const FOLLOWERS: usize = 6;
    const TOKENS: usize = 4;
    const STEPS: usize = 20_000;
    let (mesh, mut tasks) = (Handoff::new(), JoinSet::new());
    let (senders, receivers): (Vec<_>, Vec<_>) =
        (0..FOLLOWERS).map(|_| mpsc::channel(TOKENS)).unzip();
    let (finish, mut finished) = mpsc::channel(TOKENS);
    let steps = Arc::new(AtomicUsize::new(0));
    // Tokens go round a ring. One that is not passed on never finishes.
    for (number, mut receiver) in receivers.into_iter().enumerate() {
        let next = senders[(number + 1) % FOLLOWERS].clone();
        let (finish, steps) = (finish.clone(), Arc::clone(&steps));
        tasks.spawn(mesh.follow(Box::pin(async move {
            while let Some(left) = receiver.recv().await {
                steps.fetch_add(1, Ordering::Relaxed);
                match left {
                    1 => finish.send(()).await.unwrap(),
                    left => next.send(left - 1).await.unwrap(),
                }
            }
        })));
    }
    for sender in &senders[..TOKENS] {
        sender.send(STEPS).await.unwrap();
    }
    for _ in 0..TOKENS {
        finished.recv().await.unwrap();
    }
    assert_eq!(steps.load(Ordering::Relaxed), TOKENS * STEPS);
}
