//! The guarantees of the ledger for messages and their settlements.

use std::{
    sync::{Arc, Mutex},
    time::SystemTime,
};

use caxton_actors::ports::{Acceptance, Clock, Ledger as _, LedgerError, Mark, Settlement};
use caxton_store::{MessageState, Options, Store};

use crate::sample::{NOON_MS, Noon, agent, id, message, open, open_with, settlement, writes};

const FIRST: Acceptance = Acceptance {
    sequence: 1,
    duplicate: false,
};

#[tokio::test]
async fn each_message_id_is_accepted_once() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    assert_eq!(store.accept(agent(0), message(1)).await.unwrap(), FIRST);
    let again = Acceptance {
        duplicate: true,
        ..FIRST
    };
    assert_eq!(store.accept(agent(0), message(1)).await.unwrap(), again);
    // Another receiver does not make it another message.
    assert_eq!(store.accept(agent(1), message(1)).await.unwrap(), again);
    assert_eq!(store.pending(agent(1), 0, 10).unwrap(), []);
    store
        .settle(settlement(0, Mark::Done(id(1))))
        .await
        .unwrap();
    assert!(store.accept(agent(0), message(1)).await.unwrap().duplicate);
    assert_eq!(store.pending(agent(0), 0, 10).unwrap(), []);
    assert_eq!(store.message_state(id(1)).unwrap(), MessageState::Done);
}

#[tokio::test]
async fn messages_wait_in_order_of_acceptance() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    // Ids decrease while sequences increase, and the agents alternate.
    let accepted: Vec<_> = (0..20)
        .map(|turn| store.accept(agent(turn % 2), message(100 - u128::from(turn))))
        .collect();
    let accepted = futures_util::future::join_all(accepted).await;
    let sequences: Vec<u64> = accepted
        .into_iter()
        .map(|accepted| accepted.unwrap().sequence)
        .collect();
    assert_eq!(sequences, (1..=20).collect::<Vec<_>>());
    let ids = |after, limit| -> Vec<_> {
        let pending = store.pending(agent(1), after, limit).unwrap();
        pending
            .iter()
            .map(|pending| (pending.sequence, pending.envelope.id))
            .collect()
    };
    assert_eq!(ids(0, 3), [(2, id(99)), (4, id(97)), (6, id(95))]);
    assert_eq!(ids(6, 2), [(8, id(93)), (10, id(91))]);
    assert_eq!(ids(u64::MAX, 2), []);
    assert_eq!(ids(0, 100).len(), 10);
}

#[tokio::test]
async fn sequence_numbers_are_not_reused_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    store.accept(agent(0), message(1)).await.unwrap();
    store
        .settle(settlement(0, Mark::Done(id(1))))
        .await
        .unwrap();
    drop(store);
    assert_eq!(
        open(folder.path())
            .accept(agent(0), message(2))
            .await
            .unwrap()
            .sequence,
        3
    );
}

#[tokio::test]
async fn retry_keeps_the_message_and_its_attempts() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    store.accept(agent(0), message(1)).await.unwrap();
    store
        .settle(settlement(
            0,
            Mark::Retry {
                message: id(1),
                attempts: 2,
            },
        ))
        .await
        .unwrap();
    drop(store);
    let store = open(folder.path());
    let pending = store.pending(agent(0), 0, 10).unwrap();
    assert_eq!(
        (pending.len(), pending[0].attempts, pending[0].sequence),
        (1, 2, 1)
    );
    assert_eq!(*pending[0].envelope, *message(1));
    assert_eq!(
        store.message_state(id(1)).unwrap(),
        MessageState::Pending { attempts: 2 }
    );
}

#[tokio::test]
async fn settlement_is_atomic() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    store.accept(agent(0), message(1)).await.unwrap();
    store.accept(agent(0), message(2)).await.unwrap();
    let whole = Settlement {
        replies: Vec::new(),
        mark: Mark::Done(id(1)),
        outgoing: vec![(agent(1), message(3)), (agent(1), message(2))],
        ..writes(0, &[("a", Some(b"1")), ("b", None)])
    };
    let accepted = store.settle(whole).await.unwrap();
    assert_eq!(
        accepted,
        [
            Acceptance {
                sequence: 5,
                duplicate: false
            },
            Acceptance {
                sequence: 2,
                duplicate: true
            }
        ]
    );
    assert_eq!(store.message_state(id(1)).unwrap(), MessageState::Done);
    assert_eq!(store.kv_get(agent(0), "a").unwrap(), Some(b"1".to_vec()));
    assert_eq!(store.pending(agent(1), 0, 10).unwrap().len(), 1);
}

#[tokio::test]
async fn refused_settlement_has_no_effect() {
    let folder = tempfile::tempdir().unwrap();
    let store = open_with(
        folder.path(),
        Options {
            kv_bytes_max: 10,
            ..Options::default()
        },
    );
    store.accept(agent(0), message(1)).await.unwrap();
    let refused = Settlement {
        replies: Vec::new(),
        mark: Mark::Done(id(1)),
        outgoing: vec![(agent(1), message(3))],
        ..writes(0, &[("a", Some(b"1")), ("b", Some(b"123456789"))])
    };
    // Other operations in the same group are not affected.
    let (refused, other) = tokio::join!(store.settle(refused), store.accept(agent(0), message(2)));
    assert!(
        matches!(refused, Err(LedgerError::Quota { max: 10, .. })),
        "{refused:?}"
    );
    assert_eq!(other.unwrap().sequence, 2);
    assert_eq!(
        store.message_state(id(1)).unwrap(),
        MessageState::Pending { attempts: 0 }
    );
    assert_eq!(store.kv_get(agent(0), "a").unwrap(), None);
    assert_eq!(store.pending(agent(1), 0, 10).unwrap(), []);
    assert_eq!(store.message_state(id(3)).unwrap(), MessageState::Unknown);
}

#[tokio::test]
async fn second_settlement_of_a_message_has_no_effect() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    store.accept(agent(0), message(1)).await.unwrap();
    let with = |value: &[u8], sends| Settlement {
        replies: Vec::new(),
        mark: Mark::Done(id(1)),
        outgoing: vec![(agent(1), message(sends))],
        ..writes(0, &[("count", Some(value))])
    };
    store.settle(with(b"1", 10)).await.unwrap();
    let again = store.settle(with(b"2", 11)).await.unwrap();
    assert_eq!(
        again,
        [Acceptance {
            sequence: 0,
            duplicate: true
        }]
    );
    assert_eq!(
        store.kv_get(agent(0), "count").unwrap(),
        Some(b"1".to_vec())
    );
    assert_eq!(store.message_state(id(11)).unwrap(), MessageState::Unknown);
    // Neither has a settlement by another agent than the receiver.
    store.accept(agent(0), message(2)).await.unwrap();
    let foreign = Settlement {
        replies: Vec::new(),
        mark: Mark::Done(id(2)),
        ..writes(1, &[("stolen", Some(b"1"))])
    };
    store.settle(foreign).await.unwrap();
    assert_eq!(
        store.message_state(id(2)).unwrap(),
        MessageState::Pending { attempts: 0 }
    );
    assert_eq!(store.kv_get(agent(1), "stolen").unwrap(), None);
}

#[tokio::test]
async fn oldest_settled_ids_are_deleted_first() {
    let folder = tempfile::tempdir().unwrap();
    let store = open_with(
        folder.path(),
        Options {
            tombstones_max: 5,
            ..Options::default()
        },
    );
    store.accept(agent(0), message(0)).await.unwrap();
    for number in 1..=20 {
        store
            .settle(settlement(0, Mark::Done(id(number))))
            .await
            .unwrap();
    }
    let known = |number| store.message_state(id(number)).unwrap() == MessageState::Done;
    assert_eq!(
        (1..=20).filter(|number| known(*number)).collect::<Vec<_>>(),
        [16, 17, 18, 19, 20]
    );
    // The oldest message is kept because it still waits.
    assert_eq!(
        store.message_state(id(0)).unwrap(),
        MessageState::Pending { attempts: 0 }
    );
}

#[tokio::test]
async fn data_of_the_node_is_kept() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    assert_eq!(store.meta_get("format").unwrap(), None);
    store.meta_put("format", b"mine".to_vec()).await.unwrap();
    drop(store);
    let store = open(folder.path());
    assert_eq!(store.meta_get("format").unwrap(), Some(b"mine".to_vec()));
}

#[tokio::test]
async fn dropping_a_future_does_not_cancel_its_write() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    drop(store.accept(agent(0), message(1)));
    store.close();
    assert!(matches!(
        store.accept(agent(0), message(2)).await,
        Err(LedgerError::Closed)
    ));
    assert!(matches!(
        store.pending(agent(0), 0, 1),
        Err(LedgerError::Closed)
    ));
    drop(store);
    let pending = open(folder.path()).pending(agent(0), 0, 10).unwrap();
    assert_eq!(
        pending
            .iter()
            .map(|pending| pending.envelope.id)
            .collect::<Vec<_>>(),
        [id(1)]
    );
}

/// A clock that blocks while a test holds its lock. The store reads it before each write.
#[derive(Debug, Default)]
struct BlockingClock(Mutex<()>);

impl Clock for BlockingClock {
    fn now(&self) -> SystemTime {
        let _hold = self.0.lock().unwrap();
        Noon.now()
    }
}

#[tokio::test]
async fn full_queue_refuses_new_messages_but_accepts_settlements() {
    let folder = tempfile::tempdir().unwrap();
    let clock = Arc::new(BlockingClock::default());
    let store = Store::open(folder.path(), Options::default(), Arc::clone(&clock) as _).unwrap();
    // Nothing is written until all operations are sent.
    let hold = clock.0.lock().unwrap();
    let flood: Vec<_> = (0..20_000)
        .map(|number| store.accept(agent(0), message(number)))
        .collect();
    let settled = store.settle(settlement(0, Mark::Done(id(NOON_MS.into()))));
    drop(hold);
    let answers = futures_util::future::join_all(flood).await;
    let busy = answers
        .iter()
        .filter(|answer| matches!(answer, Err(LedgerError::Busy)))
        .count();
    let accepted = answers.iter().filter(|answer| answer.is_ok()).count();
    assert!(busy > 0, "nothing was refused");
    assert_eq!(busy + accepted, 20_000);
    settled.await.unwrap();
    assert_eq!(
        store.pending(agent(0), 0, usize::MAX).unwrap().len(),
        accepted
    );
}
