//! Operations that are applied before their commit. The writer sleeps until a commit is awaited, so each test decides what
//! shares an entry.

use std::sync::Arc;

use caxton_actors::{
    envelope::Envelope,
    ports::{Ledger as _, LedgerError, Mark, Settlement, remote::OutboxId, with_stored_reply},
};
use caxton_capabilities::MessageId;
use uuid::Builder;

use super::{Plan, SOUND, agent, fresh, message, open};
use crate::{KvExpected, MessageState};

fn counted(message: &Envelope, count: u8) -> Settlement {
    Settlement {
        entity: None,
        agent: agent(0),
        mark: Mark::Done(message.id),
        writes: [("count".to_owned(), Some(vec![count]))].into(),
        outgoing: Vec::new(),
        replies: Vec::new(),
        refused: Vec::new(),
    }
}

fn outbox() -> caxton_capabilities::AgentId {
    OutboxId::of(&"acme/other".parse().unwrap()).id
}

#[tokio::test]
async fn only_the_agent_reads_its_uncommitted_reaction() {
    let folder = tempfile::tempdir().unwrap();
    let (store, _disk) = open(fresh(), SOUND, folder.path()).unwrap();
    let (ledger, asked) = (store.ledger(), Arc::new(message(1)));
    let accepted = ledger.accept_early(agent(0), &asked).unwrap();
    assert_eq!(ledger.last_pending(agent(0)).unwrap(), 1);
    assert_eq!(store.last_pending(agent(0)).unwrap(), 0);
    assert!(
        ledger.accept_early(agent(0), &asked).is_none(),
        "a repetition waits"
    );
    let settlement = Settlement {
        outgoing: vec![(outbox(), Arc::new(message(2)))],
        ..counted(&asked, 1)
    };
    let settled = ledger.settle_early(&settlement, 0).unwrap();
    assert_eq!(settled.entry, accepted.entry);

    assert_eq!(ledger.kv_get(agent(0), "count").unwrap(), Some(vec![1]));
    assert_eq!(ledger.kv_keys(agent(0), "", None, 9).unwrap(), ["count"]);
    assert_eq!(ledger.kept_bytes(agent(0)).unwrap(), 6);
    assert_eq!(ledger.pending(agent(0), 0, 9).unwrap(), []);
    assert_eq!(store.kv_get(agent(0), "count").unwrap(), None);
    assert_eq!(
        store.message_state(asked.id).unwrap(),
        MessageState::Unknown
    );
    assert_eq!(ledger.pending(outbox(), 0, 9).unwrap(), []);

    settled.committed.await.unwrap();
    accepted.committed.await.unwrap();
    assert_eq!(store.kv_get(agent(0), "count").unwrap(), Some(vec![1]));
    assert_eq!(store.message_state(asked.id).unwrap(), MessageState::Done);
    assert_eq!(ledger.pending(outbox(), 0, 9).unwrap().len(), 1);
}

#[tokio::test]
async fn content_of_a_message_that_is_settled_in_its_entry_is_never_written() {
    let folder = tempfile::tempdir().unwrap();
    let (store, disk) = open(fresh(), SOUND, folder.path()).unwrap();
    let ledger = store.ledger();
    let is_written = |content: &[u8]| {
        let disk = disk.0.lock().unwrap();
        let mut segments = disk.segments.values();
        segments.any(|segment| segment.cache.windows(content.len()).any(|it| it == content))
    };
    for (number, content, is_settled) in [
        (1, b"answered at once", true),
        (2, b"answered later..", false),
    ] {
        let asked = Arc::new(Envelope {
            content: content.as_slice().into(),
            ..message(number)
        });
        let accepted = ledger.accept_early(agent(0), &asked).unwrap();
        let _settled = is_settled.then(|| ledger.settle_early(&counted(&asked, 1), 0).unwrap());
        accepted.committed.await.unwrap();
        assert_eq!(is_written(content), !is_settled);
    }
}

#[tokio::test]
async fn lost_entry_takes_its_messages_and_later_reactions_with_it() {
    let folder = tempfile::tempdir().unwrap();
    let (store, disk) = open(fresh(), SOUND, folder.path()).unwrap();
    let ledger = store.ledger();
    let [stored, first, second] = [0, 1, 2].map(|number| Arc::new(message(number)));
    ledger.accept(agent(0), Arc::clone(&stored)).await.unwrap();
    let _accepted = ledger.accept_early(agent(0), &first).unwrap();
    let waiting = ledger.accept_early(agent(0), &second).unwrap();
    let lost = ledger.settle_early(&counted(&first, 1), 0).unwrap();
    {
        let mut disk = disk.0.lock().unwrap();
        let (first, count) = (disk.calls + 1, u64::MAX);
        disk.plan = Plan {
            first,
            count,
            ..SOUND
        };
    }
    assert!(lost.committed.await.is_err() && waiting.committed.await.is_err());
    disk.0.lock().unwrap().plan = SOUND;
    while store.meta_put("works", Vec::new()).await.is_err() {}

    assert_eq!(ledger.kv_get(agent(0), "count").unwrap(), None);
    assert!(
        ledger
            .settle_early(&counted(&stored, 2), lost.entry)
            .is_none()
    );
    // The mailbox of the agent still has this message, whose sender was told that it has no effect.
    assert!(ledger.stored(second.id).await.is_err());
    assert!(ledger.settle_early(&counted(&second, 1), 0).is_none());
    assert!(ledger.settle(counted(&second, 1)).await.is_err());
    ledger.stored(stored.id).await.unwrap();

    let again = ledger.accept_early(agent(0), &second).unwrap();
    assert!(again.result.sequence > waiting.result.sequence);
    ledger.stored(second.id).await.unwrap();
    assert_eq!(store.pending(agent(0), 0, 9).unwrap().len(), 2);
}

#[tokio::test]
async fn early_operations_do_not_use_the_reserve_of_a_full_disk() {
    let folder = tempfile::tempdir().unwrap();
    let (store, disk) = open(fresh(), SOUND, folder.path()).unwrap();
    let (ledger, asked) = (store.ledger(), Arc::new(message(1)));
    disk.0.lock().unwrap().is_full = true;
    let accepted = ledger.accept_early(agent(0), &asked).unwrap();
    store.meta_put("frozen", Vec::new()).await.unwrap();
    assert!(matches!(
        accepted.committed.await,
        Err(LedgerError::DiskFull)
    ));
    assert_eq!(store.pending_count().unwrap(), 0);
    assert!(ledger.accept_early(agent(0), &asked).is_none());
}

#[tokio::test]
async fn uncommitted_rows_are_bounded() {
    let folder = tempfile::tempdir().unwrap();
    let (store, _disk) = open(fresh(), SOUND, folder.path()).unwrap();
    let ledger = store.ledger();
    for (first, bytes, expected) in [(0, 1, 2_048), (10_000, 200 << 10, 10), (20_000, 1 << 20, 0)] {
        let accept = |number| {
            let content = vec![0; bytes].into();
            ledger.accept_early(
                agent(0),
                &Arc::new(Envelope {
                    content,
                    ..message(number)
                }),
            )
        };
        assert_eq!((first..first + 5_000).map_while(accept).count(), expected);
        store.flush().await.unwrap();
    }
}

#[tokio::test]
async fn operator_changes_the_key_that_an_uncommitted_reaction_has_written() {
    let folder = tempfile::tempdir().unwrap();
    let (store, _disk) = open(fresh(), SOUND, folder.path()).unwrap();
    let ledger = store.ledger();
    let settled = ledger.settle_early(&counted(&message(1), 1), 0).unwrap();
    let written = store.kv_write(
        agent(0),
        "count".to_owned(),
        Some(vec![7, 7]),
        KvExpected::Anything,
    );
    written.await.unwrap();
    assert_eq!(ledger.kv_get(agent(0), "count").unwrap(), Some(vec![7, 7]));
    settled.committed.await.unwrap();
    assert_eq!(store.usage(agent(0)).unwrap().bytes, 7);
}

#[tokio::test]
async fn node_has_only_the_replies_to_its_own_keys_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let (store, _disk) = open(fresh(), SOUND, folder.path()).unwrap();
    let ledger = store.ledger();
    let of_client = MessageId::from_uuid(Builder::from_custom_bytes([7; 16]).into_uuid());
    let ids = [with_stored_reply(message(1).id), of_client];
    for id in ids {
        let asked = Arc::new(Envelope { id, ..message(1) });
        ledger.accept(agent(0), Arc::clone(&asked)).await.unwrap();
        ledger.settle(counted(&asked, 1)).await.unwrap();
    }
    ledger.forget_requests(&ids);
    store.flush().await.unwrap();
    let is_known = ids.map(|id| store.keyed_request(id).unwrap().is_some());
    assert_eq!(is_known, [false, true]);
    assert_eq!(store.message_state(ids[0]).unwrap(), MessageState::Done);
}
