//! What a ledger remembers as handled, after an agent or entity was restored into it.

use std::sync::Arc;

use caxton_actors::{
    envelope::Envelope,
    ports::{
        Deletion, EntityEvent, EntityRef, Ledger as _, LedgerError, Mark, Settlement,
        remote::OutboxId,
    },
};
use caxton_capabilities::{Address, AgentId, MessageId};
use caxton_store::{AgentPart, Store, StoredLedger, UNNUMBERED, check};
use uuid::Builder;

use crate::sample::{agent, message_to, open, record, settlement, writes};

fn keyed(number: u8, receiver: &str) -> Arc<Envelope> {
    Arc::new(Envelope {
        id: MessageId::from_uuid(Builder::from_custom_bytes([number; 16]).into_uuid()),
        ..Envelope::clone(&message_to(number.into(), receiver))
    })
}

/// Offers a message to the agent with this number, which handles it. Returns whether it was new.
async fn handle(store: &Store, number: u8, queue: AgentId, message: &Arc<Envelope>) -> bool {
    let accepted = store
        .accept(agent(number), Arc::clone(message))
        .await
        .unwrap();
    let done = Settlement {
        agent: queue,
        replies: vec![(message.id, Arc::clone(message))],
        ..settlement(number, Mark::Done(message.id))
    };
    store.settle(done).await.unwrap();
    !accepted.duplicate
}

/// Removes an agent, and imports it from a backup.
async fn restore(store: &Store, backup: &StoredLedger, number: u8, address: &str) {
    let (record, mut parts) = (record(number, address), Vec::new());
    let mut keep = |_, part| {
        parts.push(part);
        Ok::<_, LedgerError>(())
    };
    backup
        .export_agents(std::slice::from_ref(&record), &mut keep)
        .unwrap();
    parts.push(AgentPart::record(&record).unwrap());
    store.remove_agent(record.id, 1).await.unwrap();
    for part in parts {
        store.import(record.id, UNNUMBERED, part).await.unwrap();
    }
    store.promote(&record).await.unwrap();
}

#[tokio::test]
async fn restored_agent_handles_again_what_it_has_handled_since_the_backup() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    for (number, address) in [(0, "acme/stock"), (1, "acme/other")] {
        store.save_agent(record(number, address)).await.unwrap();
    }
    let before = keyed(1, "acme/stock");
    let since = [keyed(2, "acme/stock"), message_to(3, "acme/stock")];
    let (of_other, arrived) = (keyed(4, "acme/other"), message_to(5, "acme/stock"));
    let arrive = || {
        store.accept_from(
            &"node-2".parse().unwrap(),
            None,
            agent(0),
            Arc::clone(&arrived),
        )
    };
    assert!(handle(&store, 0, agent(0), &before).await);
    let backup = store.view().unwrap();
    for message in &since {
        assert!(handle(&store, 0, agent(0), message).await);
    }
    assert!(handle(&store, 1, agent(1), &of_other).await);
    // It still waits when its receiver is removed.
    assert!(!arrive().await.unwrap().duplicate);

    restore(&store, &backup, 0, "acme/stock").await;
    assert_eq!(store.keyed_request(since[0].id).unwrap(), None);
    for is_new in [true, false] {
        for message in &since {
            assert_eq!(handle(&store, 0, agent(0), message).await, is_new);
        }
        assert_eq!(arrive().await.unwrap().duplicate, !is_new);
    }
    assert_eq!(store.dead_letter_count().unwrap(), 0);
    assert!(
        store
            .keyed_request(before.id)
            .unwrap()
            .unwrap()
            .reply
            .is_some()
    );
    assert!(!handle(&store, 0, agent(0), &before).await);
    assert!(!handle(&store, 1, agent(1), &of_other).await);
    drop((backup, store));
    assert!(check(folder.path()).unwrap().is_sound());
}

#[tokio::test]
async fn outbox_takes_the_message_of_a_restored_sender_again() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    store.save_agent(record(0, "acme/sender")).await.unwrap();
    let backup = store.view().unwrap();
    let (outbox, sent) = (
        OutboxId::of(&"acme/far".parse().unwrap()).id,
        message_to(1, "acme/far"),
    );
    let send = async || {
        let accepted = store.accept(outbox, Arc::clone(&sent)).await.unwrap();
        let delivered = Settlement {
            agent: outbox,
            ..settlement(0, Mark::Done(sent.id))
        };
        store.settle(delivered).await.unwrap();
        !accepted.duplicate
    };
    assert_eq!([send().await, send().await], [true, false]);
    restore(&store, &backup, 0, "acme/sender").await;
    assert_eq!([send().await, send().await], [true, false]);
}

#[tokio::test]
async fn only_the_restored_entity_goes_back_in_time() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    let [ann, bob] = ["ann", "bob"].map(|id| EntityRef {
        agent: agent(0),
        id: id.parse().unwrap(),
    });
    let has_key = Settlement {
        agent: ann.key(),
        entity: Some((ann.clone(), EntityEvent::Wrote)),
        ..writes(0, &[("key", Some(b"value"))])
    };
    store.settle(has_key).await.unwrap();
    let (before, since, of_bob) = (
        keyed(1, "acme/chat/ann"),
        keyed(2, "acme/chat/ann"),
        keyed(3, "acme/chat/bob"),
    );
    let address: Address = before.receiver.as_agent().unwrap().clone();
    assert!(handle(&store, 0, ann.key(), &before).await);
    let saved = store.saved_entity(&ann, &address).unwrap().unwrap();
    assert!(handle(&store, 0, ann.key(), &since).await);
    assert!(handle(&store, 0, bob.key(), &of_bob).await);

    store
        .delete_entity(ann.clone(), Deletion::Through(u64::MAX))
        .await
        .unwrap();
    let restored = StoredLedger::clone(&store).restore_entity(ann.clone(), address, saved);
    assert!(restored.await.unwrap());
    assert!(handle(&store, 0, ann.key(), &since).await);
    assert!(!handle(&store, 0, ann.key(), &before).await);
    assert!(!handle(&store, 0, bob.key(), &of_bob).await);
}

#[tokio::test]
async fn keys_of_a_deleted_agent_are_void_for_its_successor_and_do_not_move_with_it() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    let [again, old] = [1, 2].map(|number| keyed(number, "acme/stock"));
    store.save_agent(record(0, "acme/stock")).await.unwrap();
    for message in [&again, &old] {
        assert!(handle(&store, 0, agent(0), message).await);
    }
    store.remove_agent(agent(0), 1).await.unwrap();
    assert!(store.keyed_request(old.id).unwrap().is_some());

    let successor = record(1, "acme/stock");
    store.save_agent(successor.clone()).await.unwrap();
    assert_eq!(store.keyed_request(old.id).unwrap(), None);
    assert!(handle(&store, 1, agent(1), &again).await);
    // A change of its record voids nothing.
    store.save_agent(successor.clone()).await.unwrap();
    assert!(!handle(&store, 1, agent(1), &again).await);

    let mut moved = Vec::new();
    let mut keep = |_, part| {
        if let AgentPart::Requests(requests) = part {
            moved.extend(requests.into_iter().map(|(id, _)| id));
        }
        Ok::<_, LedgerError>(())
    };
    let view = store.view().unwrap();
    view.export_agents(&[successor], &mut keep).unwrap();
    assert_eq!(moved, [again.id.uuid().into_bytes()]);
    drop((view, store));
    assert!(check(folder.path()).unwrap().is_sound());
}

#[tokio::test]
async fn erasure_of_a_tenant_deletes_only_its_requests() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    let (erased, kept) = (keyed(1, "acme/stock"), keyed(2, "acme-2/stock"));
    for (number, address, message) in [(0, "acme/stock", &erased), (1, "acme-2/stock", &kept)] {
        store.save_agent(record(number, address)).await.unwrap();
        assert!(handle(&store, number, agent(number), message).await);
    }
    store.remove_agent(agent(0), 1).await.unwrap();
    let tenant = "acme".parse().unwrap();
    assert_eq!(store.erase_requests(&tenant).await.unwrap(), 1);
    assert_eq!(store.keyed_request(erased.id).unwrap(), None);
    assert!(store.keyed_request(kept.id).unwrap().is_some());
    drop(store);
    assert!(check(folder.path()).unwrap().is_sound());
}

#[tokio::test]
async fn only_the_restored_agent_recognizes_a_message_from_an_outbox_in_the_backup() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [sender, store] = folders.each_ref().map(|folder| open(folder.path()));
    let outbox = OutboxId::of(&"acme/stock".parse().unwrap()).id;
    let message = message_to(1, "acme/stock");
    sender.accept(outbox, Arc::clone(&message)).await.unwrap();
    let mut parts = vec![AgentPart::Begin];
    let mut keep = |_, part| {
        parts.push(part);
        Ok::<_, LedgerError>(())
    };
    let backup = sender.view().unwrap();
    (backup.export_outboxes(&|_| Ok(Some(agent(0))), &mut keep)).unwrap();
    // The restore ends before the message itself, and another agent gets the name.
    parts.retain(|part| !matches!(part, AgentPart::Messages(_)));
    for part in parts {
        store.import(agent(0), UNNUMBERED, part).await.unwrap();
    }
    store.save_agent(record(1, "acme/stock")).await.unwrap();
    let from = "node-2".parse().unwrap();
    for (receiver, is_known) in [(0, true), (1, false)] {
        let arrived = store.accept_from(&from, None, agent(receiver), Arc::clone(&message));
        assert_eq!(arrived.await.unwrap().duplicate, is_known);
    }
}

#[tokio::test]
async fn message_that_arrived_before_the_backup_is_a_duplicate_after_a_restore_into_the_same_ledger()
 {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    store.save_agent(record(0, "acme/stock")).await.unwrap();
    let (from, message) = ("node-2".parse().unwrap(), message_to(1, "acme/stock"));
    let arrive = || store.accept_from(&from, None, agent(0), Arc::clone(&message));
    assert!(!arrive().await.unwrap().duplicate);
    (store.settle(settlement(0, Mark::Done(message.id))).await).unwrap();
    restore(&store, &store.view().unwrap(), 0, "acme/stock").await;
    assert!(arrive().await.unwrap().duplicate);
}

#[tokio::test]
async fn arrival_that_a_restore_has_made_void_stays_void_after_the_next_one() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    store.save_agent(record(0, "acme/stock")).await.unwrap();
    let earlier = store.view().unwrap();
    let (from, message) = ("node-2".parse().unwrap(), message_to(1, "acme/stock"));
    let arrive = || store.accept_from(&from, None, agent(0), Arc::clone(&message));
    assert!(!arrive().await.unwrap().duplicate);
    (store.settle(settlement(0, Mark::Done(message.id))).await).unwrap();
    restore(&store, &earlier, 0, "acme/stock").await;
    restore(&store, &store.view().unwrap(), 0, "acme/stock").await;
    assert!(!arrive().await.unwrap().duplicate);
}
