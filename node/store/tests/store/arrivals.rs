//! Messages of other nodes, which send them again after any time.

use std::sync::Arc;

use caxton_actors::{
    envelope::Envelope,
    ports::{Ledger as _, LedgerError, Mark},
};
use caxton_capabilities::{ConversationId, Name};
use caxton_store::{MessageState, Options, Store};
use futures_util::future::join_all;
use uuid::Uuid;

use crate::sample::{agent, id, message, open_with, record, settlement};

/// Accepts and settles a message. Returns whether it was a duplicate.
async fn arrive(store: &Store, from: &str, envelope: Arc<Envelope>) -> bool {
    let (from, done): (Name, _) = (from.parse().unwrap(), Mark::Done(envelope.id));
    let accepted = store
        .accept_from(&from, None, agent(0), envelope)
        .await
        .unwrap();
    if !accepted.duplicate {
        store.settle(settlement(0, done)).await.unwrap();
    }
    accepted.duplicate
}

#[tokio::test]
async fn late_repetition_is_a_duplicate_after_its_sender_has_moved() {
    let folder = tempfile::tempdir().unwrap();
    let options = Options {
        tombstones_max: 5,
        ..Options::default()
    };
    let store = open_with(folder.path(), options);
    for number in 1..100 {
        assert!(!arrive(&store, "partition-2", message(number)).await);
    }
    assert_eq!(store.message_state(id(1)).unwrap(), MessageState::Unknown);
    assert!(arrive(&store, "partition-3", message(1)).await);
}

#[tokio::test]
async fn last_messages_of_a_node_are_duplicates_after_their_ids_were_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let options = Options {
        tombstones_max: 5,
        ..Options::default()
    };
    let store = open_with(folder.path(), options);
    assert!(!arrive(&store, "node-1", message(1)).await);
    // More than the ring of a node has.
    let others = (100..1_200).map(|number| arrive(&store, "node-2", message(number)));
    assert!(!join_all(others).await.contains(&true));
    drop(store);

    let store = open_with(folder.path(), options);
    assert_eq!(store.message_state(id(1)).unwrap(), MessageState::Unknown);
    let backup = store.view().unwrap();
    let received = backup
        .received(&[record(0, "acme/one"), record(1, "acme/two")])
        .unwrap();
    let has = |to, number| received.has(agent(to), &message(number)).unwrap();
    assert_eq!([has(0, 1), has(1, 1), has(0, 2)], [true, false, false]);
    assert!(arrive(&store, "node-1", message(1)).await);
    assert!(arrive(&store, "node-2", message(176)).await);
    assert!(
        !arrive(&store, "node-2", message(175)).await,
        "the ring is bounded"
    );
    let with_the_same_key = Envelope {
        conversation: ConversationId::from_uuid(Uuid::from_u128(0xabc)),
        ..Envelope::clone(&message(1))
    };
    assert!(!arrive(&store, "node-1", Arc::new(with_the_same_key)).await);
}

#[tokio::test]
async fn message_is_stored_only_after_the_one_that_it_follows() {
    let folder = tempfile::tempdir().unwrap();
    let store = open_with(folder.path(), Options::default());
    let from: Name = "node-1".parse().unwrap();
    let accept = |number, follows| store.accept_from(&from, follows, agent(0), message(number));
    let refused = accept(2, Some(id(1))).await;
    assert!(matches!(refused, Err(LedgerError::Busy)), "{refused:?}");
    assert_eq!(store.message_state(id(2)).unwrap(), MessageState::Unknown);
    for accepted in join_all([accept(1, None), accept(2, Some(id(1)))]).await {
        assert!(!accepted.unwrap().duplicate);
    }
    store
        .settle(settlement(0, Mark::Done(id(2))))
        .await
        .unwrap();
    accept(3, Some(id(2))).await.unwrap();
}
