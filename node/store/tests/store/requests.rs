//! Requests with an idempotency key and their replies.

use std::sync::Arc;

use caxton_actors::{
    envelope::Envelope,
    ports::{Ledger as _, Mark, Settlement, label_id},
};
use caxton_capabilities::MessageId;
use caxton_store::{Options, Store, check};
use uuid::Builder;

use crate::sample::{agent, letter, message, open, open_with, settlement};

fn keyed(number: u8) -> Arc<Envelope> {
    let id = MessageId::from_uuid(Builder::from_custom_bytes([number; 16]).into_uuid());
    Arc::new(Envelope {
        id,
        ..Envelope::clone(&message(u128::from(number)))
    })
}

/// A reply in the conversation of the request.
fn reply_of(request: &Envelope, number: u128) -> Arc<Envelope> {
    Arc::new(Envelope {
        conversation: request.conversation,
        ..Envelope::clone(&message(number))
    })
}

async fn answer(store: &Store, request: &Envelope, reply: u128, mark: Mark) {
    let replies = vec![(request.id, reply_of(request, reply))];
    let settled = store.settle(Settlement {
        replies,
        ..settlement(0, mark)
    });
    settled.await.unwrap();
}

fn reply(store: &Store, request: &Envelope) -> Option<Arc<Envelope>> {
    store.keyed_request(request.id).unwrap()?.reply
}

#[tokio::test]
async fn reply_to_a_keyed_request_survives_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let (asked, plain) = (keyed(1), message(2));
    {
        let store = open(folder.path());
        store.accept(agent(0), Arc::clone(&asked)).await.unwrap();
        store.accept(agent(0), Arc::clone(&plain)).await.unwrap();
        let request = store.keyed_request(asked.id).unwrap().unwrap();
        assert_eq!(
            (request.conversation, request.trace, request.reply),
            (asked.conversation, asked.trace.trace, None)
        );
        answer(&store, &asked, 7, Mark::Done(asked.id)).await;
        answer(&store, &plain, 8, Mark::Done(plain.id)).await;
    }
    let store = open(folder.path());
    assert_eq!(reply(&store, &asked), Some(reply_of(&asked, 7)));
    assert_eq!(store.keyed_request(plain.id).unwrap(), None);
    drop(store);
    assert!(check(folder.path()).unwrap().is_sound());
}

#[tokio::test]
async fn only_the_first_reply_to_a_request_that_was_made_is_stored() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    let asked = keyed(1);
    answer(&store, &asked, 6, Mark::None).await;
    assert_eq!(
        store.keyed_request(asked.id).unwrap(),
        None,
        "a reply came before its request"
    );
    store.accept(agent(0), Arc::clone(&asked)).await.unwrap();
    let stranger = Settlement {
        replies: vec![(asked.id, message(5))],
        ..settlement(1, Mark::None)
    };
    store.settle(stranger).await.unwrap();
    assert_eq!(
        reply(&store, &asked),
        None,
        "it came from another conversation"
    );
    answer(&store, &asked, 7, Mark::Done(asked.id)).await;
    answer(&store, &asked, 8, Mark::None).await;
    assert_eq!(reply(&store, &asked), Some(reply_of(&asked, 7)));
}

#[tokio::test]
async fn reply_that_names_a_label_is_stored_for_its_request_also_after_a_restart() {
    let data = tempfile::tempdir().unwrap();
    let request = Arc::new(Envelope {
        reply_with: Some("order".into()),
        ..Envelope::clone(&keyed(1))
    });
    let store = open(data.path());
    store.accept(agent(0), Arc::clone(&request)).await.unwrap();
    let handled = settlement(0, Mark::Done(request.id));
    store.settle(handled).await.unwrap();
    drop(store);
    let store = open(data.path());
    for (label, number, expected) in [("other", 8, None), ("order", 9, Some(message(9).id))] {
        let named = label_id(&request.sender, request.conversation, label);
        let later = Settlement {
            replies: vec![(named, reply_of(&request, number))],
            ..settlement(0, Mark::None)
        };
        store.settle(later).await.unwrap();
        assert_eq!(reply(&store, &request).map(|reply| reply.id), expected);
    }
}

#[tokio::test]
async fn replayed_request_gets_a_new_reply() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    let asked = keyed(1);
    store.accept(agent(0), Arc::clone(&asked)).await.unwrap();
    let dead = Mark::Dead(letter(Arc::clone(&asked), 5, "trap"));
    answer(&store, &asked, 7, dead).await;
    assert_eq!(reply(&store, &asked), Some(reply_of(&asked, 7)));
    store.replay(asked.id, agent(0)).await.unwrap().unwrap();
    assert_eq!(reply(&store, &asked), None);
    answer(&store, &asked, 8, Mark::Done(asked.id)).await;
    assert_eq!(reply(&store, &asked), Some(reply_of(&asked, 8)));
}

#[tokio::test]
async fn key_and_its_reply_outlive_any_number_of_other_ids() {
    let folder = tempfile::tempdir().unwrap();
    let options = Options {
        tombstones_max: 5,
        ..Options::default()
    };
    let store = open_with(folder.path(), options);
    // Hashes are below and above the ids that begin with a time.
    let keys = || (0..=255).step_by(5).map(keyed);
    for (number, asked) in (1_000..).zip(keys()) {
        store.accept(agent(0), Arc::clone(&asked)).await.unwrap();
        answer(&store, &asked, 7, Mark::Done(asked.id)).await;
        let other = settlement(0, Mark::Done(message(number).id));
        store.settle(other).await.unwrap();
    }
    for asked in keys() {
        assert_eq!(reply(&store, &asked), Some(reply_of(&asked, 7)));
        assert!(store.accept(agent(0), asked).await.unwrap().duplicate);
    }
    drop(store);
    assert!(check(folder.path()).unwrap().is_sound());
}

#[tokio::test]
async fn hashed_ids_are_deleted_in_the_order_of_their_settlement() {
    let folder = tempfile::tempdir().unwrap();
    let options = Options {
        tombstones_max: 2,
        ..Options::default()
    };
    let store = open_with(folder.path(), options);
    let ids = [0x90, 0xf0, 0x10, 0x00]
        .map(|byte| MessageId::from_uuid(Builder::from_sha1_bytes([byte; 16]).into_uuid()));
    for id in ids {
        store.settle(settlement(0, Mark::Done(id))).await.unwrap();
    }
    let is_known = ids.map(|id| store.has_received(id).unwrap());
    assert_eq!(is_known, [false, false, true, true]);
}
