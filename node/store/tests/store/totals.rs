//! What each tenant stores, and the sizes of queues.

use std::sync::Arc;

use caxton_actors::{
    envelope::Envelope,
    ports::{
        EntityEvent, EntityRecord, EntityRef, Ledger as _, Mark, Settlement, StoredBytes,
        remote::OutboxId,
    },
};
use caxton_capabilities::MessageId;
use caxton_store::{Store, check};
use uuid::Builder;

use crate::sample::{agent, id, letter, message, message_to, open, record, settlement, writes};

fn stored(store: &Store, tenant: &str) -> StoredBytes {
    store.tenant_storage(&tenant.parse().unwrap()).stored
}

fn large(envelope: &Envelope) -> Arc<Envelope> {
    Arc::new(Envelope {
        content: vec![7; 10_000].into(),
        ..envelope.clone()
    })
}

#[tokio::test]
async fn total_of_a_tenant_follows_all_that_it_stores() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    store.save_agent(record(0, "acme/receiver")).await.unwrap();
    let keyed = MessageId::from_uuid(Builder::from_custom_bytes([1; 16]).into_uuid());
    let asked = large(&Envelope {
        id: keyed,
        ..Envelope::clone(&message(1))
    });
    store.accept(agent(0), Arc::clone(&asked)).await.unwrap();
    let waiting = stored(&store, "acme");
    assert!((10_000..10_500).contains(&waiting.messages), "{waiting:?}");
    assert!((100..500).contains(&waiting.requests), "{waiting:?}");
    assert_eq!(store.queue_size(agent(0)).unwrap().messages, 1);

    let handled = Settlement {
        mark: Mark::Done(keyed),
        replies: vec![(keyed, large(&message(1)))],
        refused: vec![letter(large(&message(2)), 1, "trap")],
        ..writes(0, &[("key", Some(b"value"))])
    };
    store.settle(handled).await.unwrap();
    let ann = EntityRef {
        agent: agent(0),
        id: "ann".parse().unwrap(),
    };
    let of_entity = Settlement {
        agent: ann.key(),
        entity: Some((ann, EntityEvent::Wrote)),
        ..writes(0, &[("name", Some(b"Ann"))])
    };
    store.settle(of_entity).await.unwrap();
    let after = stored(&store, "acme");
    assert_eq!(
        (after.messages, after.state),
        (0, 8 + 7 + EntityRecord::BYTES)
    );
    assert!(
        after.requests > 10_000 && after.dead_letters > 10_000,
        "{after:?}"
    );
    assert_eq!(store.queue_size(agent(0)).unwrap().messages, 0);
    assert_eq!(stored(&store, "other"), StoredBytes::default());

    drop(store);
    assert!(check(folder.path()).unwrap().is_sound());
    let store = open(folder.path());
    assert_eq!(stored(&store, "acme"), after);
    store.purge_dead_letters(&[id(2)]).await.unwrap();
    store.remove_agent(agent(0), 2).await.unwrap();
    assert_eq!(stored(&store, "acme").total(), after.requests);
}

#[tokio::test]
async fn message_to_another_tenant_counts_for_its_sender_until_it_is_delivered() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    let outbox = OutboxId::of(&"bank/teller".parse().unwrap()).id;
    let sent = Settlement {
        outgoing: vec![(outbox, message_to(1, "bank/teller"))],
        ..settlement(0, Mark::None)
    };
    store.settle(sent).await.unwrap();
    let unsent = stored(&store, "acme").messages;
    assert!(unsent > 0 && stored(&store, "bank").total() == 0);
    assert_eq!(store.queue_size(outbox).unwrap().messages, 1);
    let from = "node-1".parse().unwrap();
    let arrived = store.accept_from(&from, None, agent(1), message_to(1, "bank/teller"));
    assert!(!arrived.await.unwrap().duplicate);
    assert_eq!(
        (
            stored(&store, "acme").total(),
            stored(&store, "bank").messages
        ),
        (0, unsent)
    );
}
