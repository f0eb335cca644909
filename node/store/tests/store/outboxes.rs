//! Outboxes: finding their conversations, and those of Caxton 0.1.

use caxton_actors::ports::{Ledger as _, Mark, Settlement, remote::OutboxId};
use caxton_capabilities::AgentId;
use futures_util::future::try_join_all;
use uuid::Builder;

use crate::sample::{id, letter, message, message_to, open, settlement};

fn outbox(receiver: &str) -> OutboxId {
    OutboxId::of(&receiver.parse().unwrap())
}

#[tokio::test]
async fn conversation_is_found_until_its_last_message_has_left_also_after_a_restart() {
    let (folder, outbox) = (tempfile::tempdir().unwrap(), outbox("acme/receiver"));
    let conversation = message(1).conversation;
    let mut second = message(2);
    std::sync::Arc::make_mut(&mut second).conversation = conversation;
    let store = open(folder.path());
    for one in [message(1), second.clone(), message(3)] {
        store.accept(outbox.id, one).await.unwrap();
    }
    drop(store);
    let store = open(folder.path());
    assert_eq!(store.outboxes().unwrap(), std::slice::from_ref(&outbox));
    for mark in [Mark::Dead(letter(second, 1, "denied")), Mark::Done(id(1))] {
        assert!(store.has_unsent(outbox.id, conversation).unwrap());
        let agent = outbox.id;
        let ended = Settlement {
            agent,
            ..settlement(0, mark)
        };
        store.settle(ended).await.unwrap();
    }
    assert!(!store.has_unsent(outbox.id, conversation).unwrap());
    store.replay(id(2), outbox.id).await.unwrap().unwrap();
    assert!(store.has_unsent(outbox.id, conversation).unwrap());
}

#[tokio::test]
async fn messages_in_former_outboxes_go_to_those_of_their_receivers_in_their_order() {
    let folder = tempfile::tempdir().unwrap();
    let (store, receivers) = (open(folder.path()), ["acme/one", "acme/two", "acme/three"]);
    let former = [*b"caxton/outbox/v2", [7; 16]];
    let former = former.map(|id| AgentId::from_uuid(Builder::from_custom_bytes(id).into_uuid()));
    // More than one transaction moves.
    let numbers: Vec<usize> = (0..9_000).collect();
    for some in numbers.chunks(500) {
        let accept = |number: &usize| {
            store.accept(
                former[number % 2],
                message_to(*number as u128, receivers[number % 3]),
            )
        };
        try_join_all(some.iter().map(accept)).await.unwrap();
    }
    assert_eq!(store.outboxes().unwrap(), []);
    store.upgrade_outboxes().await.unwrap();
    let mut expected = receivers.map(outbox);
    expected.sort_by_key(|outbox| outbox.id.uuid());
    assert_eq!(store.outboxes().unwrap(), expected);
    for (first, receiver) in (0..).zip(receivers) {
        let waiting = store.pending(outbox(receiver).id, 0, usize::MAX).unwrap();
        let ids: Vec<_> = waiting.iter().map(|one| one.envelope.id).collect();
        assert_eq!(ids, (first..9_000).step_by(3).map(id).collect::<Vec<_>>());
        let conversation = waiting[0].envelope.conversation;
        assert!(store.has_unsent(outbox(receiver).id, conversation).unwrap());
    }
    assert_eq!(store.pending_count().unwrap(), 9_000);
    drop(store);
    assert!(caxton_store::check(folder.path()).unwrap().is_sound());
}
