//! The bounded mailbox with real actors: refused messages, freed places and restarts.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, oneshot};

use super::super::{BoundedRef, Gone, Strategy, Supervisor, TrySendError};
use super::stage::{Diary, WorkerCommand, hello, send, spec, status_of, until, worker};

const GRACE: Duration = Duration::from_secs(10);

#[tokio::test(start_paused = true)]
async fn flood_of_a_slow_actor_is_refused_at_once_without_memory_growth() {
    let mailbox = BoundedRef::new(100, 0);
    let tree = Supervisor::start(spec(
        Strategy::OneForOne,
        vec![worker("slow", &mailbox, &Diary::default())],
    ))
    .await
    .unwrap();
    let go_on = Arc::new(Notify::new());
    send(&mailbox, WorkerCommand::Hold(Arc::clone(&go_on)));
    let counted = Arc::new(());
    let mut refused = 0_usize;
    for _ in 0..100_000 {
        match mailbox.try_send(WorkerCommand::Load(Arc::clone(&counted))) {
            Ok(()) => {}
            Err(TrySendError::Full(WorkerCommand::Load(_))) => refused += 1,
            Err(_) => panic!("refused for another reason, or without the message"),
        }
    }
    assert_eq!(refused, 100_000 - 99, "one place is held by the handler");
    assert_eq!(
        Arc::strong_count(&counted),
        1 + 99,
        "messages kept in memory"
    );
    assert_eq!((mailbox.queued(), mailbox.capacity()), (100, 100));
    let gauge = status_of(&tree, "slow").mailbox.expect("it has a mailbox");
    assert_eq!((gauge.queued, gauge.capacity), (100, 100));
    go_on.notify_one();
    until(|| mailbox.queued() == 0).await;
    assert_eq!(Arc::strong_count(&counted), 1);
    tree.stop(GRACE).await;
}

#[tokio::test(start_paused = true)]
async fn crash_frees_queued_permits_and_the_handle_stays_usable() {
    let mailbox = BoundedRef::new(8, 0);
    let tree = Supervisor::start(spec(
        Strategy::OneForOne,
        vec![worker("w", &mailbox, &Diary::default())],
    ))
    .await
    .unwrap();
    assert_eq!(hello(&mailbox).await, 1);
    send(&mailbox, WorkerCommand::Panic("boom".to_owned()));
    let (reply, lost) = oneshot::channel();
    send(&mailbox, WorkerCommand::Hello(reply));
    for _ in 2..8 {
        send(&mailbox, WorkerCommand::Load(Arc::new(())));
    }
    assert_eq!(mailbox.queued(), 8);
    assert!(
        lost.await.is_err(),
        "messages queued behind the crash are dropped, and their senders notice"
    );
    until(|| mailbox.queued() == 0).await;
    assert!(
        matches!(
            mailbox.try_send(WorkerCommand::End),
            Err(TrySendError::Gone(WorkerCommand::End))
        ),
        "while it waits for its restart"
    );
    assert_eq!(mailbox.queued(), 0, "a returned message takes no place");
    assert_eq!(hello(&mailbox).await, 2);
    tree.stop(GRACE).await;
    assert!(!mailbox.is_running());
    assert!(matches!(
        mailbox.try_send(WorkerCommand::End),
        Err(TrySendError::Gone(WorkerCommand::End))
    ));
}

#[tokio::test(start_paused = true)]
async fn reserved_permit_is_held_until_used_or_dropped() {
    let mailbox = BoundedRef::new(1, 0);
    let place = mailbox.try_admit().unwrap();
    assert!(mailbox.try_admit().is_err());
    let Err(Gone(given_back)) = place.send(WorkerCommand::End) else {
        panic!("no actor is there yet")
    };
    assert_eq!(mailbox.queued(), 0);
    let children = vec![worker("w", &mailbox, &Diary::default())];
    let tree = Supervisor::start(spec(Strategy::OneForOne, children))
        .await
        .unwrap();
    let go_on = Arc::new(Notify::new());
    mailbox
        .admit()
        .await
        .send(WorkerCommand::Hold(Arc::clone(&go_on)))
        .unwrap();
    let waiting = mailbox.admit();
    tokio::pin!(waiting);
    assert!(
        futures_util::poll!(&mut waiting).is_pending(),
        "the place is the handler's"
    );
    go_on.notify_one();
    waiting.await.send(given_back).unwrap();
    until(|| status_of(&tree, "w").restarts == 1).await;
    tree.stop(GRACE).await;
}

#[tokio::test(start_paused = true)]
async fn control_messages_pass_a_full_mailbox_up_to_the_reserve() {
    let mailbox = BoundedRef::new(1, 2);
    let children = vec![worker("w", &mailbox, &Diary::default())];
    let tree = Supervisor::start(spec(Strategy::OneForOne, children))
        .await
        .unwrap();
    let go_on = Arc::new(Notify::new());
    send(&mailbox, WorkerCommand::Hold(Arc::clone(&go_on)));
    let load = || WorkerCommand::Load(Arc::new(()));
    assert!(matches!(
        mailbox.try_send(load()),
        Err(TrySendError::Full(_))
    ));
    assert!(mailbox.try_send_control(load()).is_ok());
    assert!(mailbox.try_send_control(load()).is_ok());
    assert!(matches!(
        mailbox.try_send_control(load()),
        Err(TrySendError::Full(_))
    ));
    assert_eq!((mailbox.queued(), mailbox.capacity()), (3, 1));
    go_on.notify_one();
    until(|| mailbox.queued() == 0).await;
    tree.stop(GRACE).await;
}

#[tokio::test(start_paused = true)]
async fn restarted_actor_is_not_the_incarnation_before() {
    let mailbox = BoundedRef::new(8, 0);
    let tree = Supervisor::start(spec(
        Strategy::OneForOne,
        vec![worker("w", &mailbox, &Diary::default())],
    ))
    .await
    .unwrap();
    assert_eq!(hello(&mailbox).await, 1);
    let first = mailbox.incarnation().unwrap();
    assert!(mailbox.is_running_as(first));
    send(&mailbox, WorkerCommand::Panic("boom".to_owned()));
    until(|| mailbox.incarnation().is_some_and(|now| now != first)).await;
    // Its state may still exist, but must not handle messages.
    assert!(!mailbox.is_running_as(first));
    assert!(mailbox.is_running_as(mailbox.incarnation().unwrap()));
    tree.stop(GRACE).await;
}

#[tokio::test(start_paused = true)]
async fn control_message_behind_a_slow_one_takes_no_slot_of_the_senders() {
    let mailbox = BoundedRef::new(2, 2);
    let children = vec![worker("w", &mailbox, &Diary::default())];
    let tree = Supervisor::start(spec(Strategy::OneForOne, children))
        .await
        .unwrap();
    let go_on = Arc::new(Notify::new());
    send(&mailbox, WorkerCommand::Hold(Arc::clone(&go_on)));
    let load = || WorkerCommand::Load(Arc::new(()));
    assert!(mailbox.try_send_control(load()).is_ok());
    assert_eq!((mailbox.occupied(), mailbox.queued()), (1, 2));
    assert!(mailbox.try_send(load()).is_ok());
    go_on.notify_one();
    until(|| mailbox.queued() == 0).await;
    tree.stop(GRACE).await;
}

#[tokio::test(start_paused = true)]
async fn first_tick_waits_for_the_actor() {
    let mailbox = BoundedRef::new(1, 1);
    let never = || WorkerCommand::Hold(Arc::default());
    let _ticker = crate::ticker::Ticker::start(&mailbox, Duration::from_secs(3_600), never);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let workers = vec![worker("late", &mailbox, &Diary::default())];
    let _tree = Supervisor::start(spec(Strategy::OneForOne, workers))
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(mailbox.queued(), 1);
}
