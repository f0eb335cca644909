//! The guarantees of the ledger for dead letters.

use caxton_actors::{
    envelope::{Delivery, Envelope},
    ports::{Acceptance, Ledger as _, Mark, Settlement, remote::OutboxId},
};
use caxton_store::{DeadLetterCursor, DeadLetterFilter, MessageState, Options};

use crate::sample::{agent, id, letter, message, message_to, open, open_with, settlement, writes};

#[tokio::test]
async fn undeliverable_message_becomes_one_dead_letter() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    store.accept(agent(0), message(1)).await.unwrap();
    store
        .settle(settlement(0, Mark::Dead(letter(message(1), 5, "trap"))))
        .await
        .unwrap();
    assert_eq!(store.message_state(id(1)).unwrap(), MessageState::Dead);
    assert_eq!(store.pending(agent(0), 0, 10).unwrap(), []);
    assert!(store.accept(agent(0), message(1)).await.unwrap().duplicate);
    // Dead-lettering the same message again, or a handled one, changes nothing.
    store
        .put_dead_letter(letter(message(1), 6, "other"))
        .await
        .unwrap();
    store
        .settle(settlement(0, Mark::Done(id(2))))
        .await
        .unwrap();
    store
        .put_dead_letter(letter(message(2), 6, "other"))
        .await
        .unwrap();
    assert_eq!(store.dead_letter_count().unwrap(), 1);
    assert_eq!(store.dead_letter(id(1)).unwrap().unwrap().kind, "trap");
}

#[tokio::test]
async fn dead_letters_are_listed_newest_first_by_page_and_filter() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    for (number, receiver, kind) in [
        (1, "acme/one", "trap"),
        (2, "acme/two", "trap"),
        (3, "other/one", "fuel"),
        (4, "node", "fuel"),
    ] {
        let at_ms = 10 * u64::try_from(number).unwrap();
        store
            .put_dead_letter(letter(message_to(number, receiver), at_ms, kind))
            .await
            .unwrap();
    }
    let list = |filter: &DeadLetterFilter, after, limit| -> Vec<_> {
        let letters = store.dead_letters(filter, after, limit).unwrap();
        letters.iter().map(|letter| letter.envelope.id).collect()
    };
    let all = DeadLetterFilter::default();
    assert_eq!(list(&all, None, 3), [id(4), id(3), id(2)]);
    let place = DeadLetterCursor {
        at_ms: 20,
        message: id(2),
    };
    assert_eq!(list(&all, Some(place), 3), [id(1)]);
    let tenant = DeadLetterFilter {
        tenant: Some("acme".parse().unwrap()),
        ..all.clone()
    };
    assert_eq!(list(&tenant, None, 10), [id(2), id(1)]);
    let agent = DeadLetterFilter {
        agent: Some("one".parse().unwrap()),
        ..all.clone()
    };
    assert_eq!(list(&agent, None, 10), [id(3), id(1)]);
    let kind = DeadLetterFilter {
        kind: Some("fuel".into()),
        ..agent
    };
    assert_eq!(list(&kind, None, 10), [id(3)]);
    let time = DeadLetterFilter {
        since_ms: Some(20),
        until_ms: Some(30),
        ..all
    };
    assert_eq!(list(&time, None, 10), [id(3), id(2)]);
}

#[tokio::test]
async fn dead_letters_are_searched_from_the_oldest_and_purged() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    for number in 1..=5 {
        let at_ms = 10 * u64::try_from(number).unwrap();
        let envelope = message_to(number, "acme/one");
        store
            .put_dead_letter(letter(envelope, at_ms, "trap"))
            .await
            .unwrap();
    }
    let filter = DeadLetterFilter {
        since_ms: Some(20),
        until_ms: Some(40),
        ..DeadLetterFilter::default()
    };
    let mut found = Vec::new();
    let mut after = None;
    loop {
        let part = store.scan_dead_letters(&filter, after, 2).unwrap();
        assert!(part.found.len() <= 2);
        found.extend(part.found.into_iter().map(|letter| letter.message));
        after = part.next;
        if after.is_none() {
            break;
        }
    }
    assert_eq!(found, [id(2), id(3), id(4)]);
    assert_eq!(store.purge_dead_letters(&found).await.unwrap(), 3);
    assert_eq!(store.purge_dead_letters(&found).await.unwrap(), 0);
    assert_eq!(store.dead_letter_count().unwrap(), 2);
    // The ids are remembered, so the messages are not accepted again.
    let known = store.accept(agent(0), message(3)).await.unwrap();
    assert!(known.duplicate);
}

#[tokio::test]
async fn dead_letter_stays_however_many_another_tenant_has() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    let oldest = letter(message_to(0, "bank/worker"), 1, "trap");
    store.put_dead_letter(oldest.clone()).await.unwrap();
    for part in 0..11 {
        let refused = (1..=1_000).map(|number| letter(message(part * 1_000 + number), 2, "trap"));
        let many = Settlement {
            refused: refused.collect(),
            ..settlement(0, Mark::None)
        };
        store.settle(many).await.unwrap();
    }
    assert_eq!(store.dead_letter_count().unwrap(), 11_001);
    assert_eq!(store.dead_letter(id(0)).unwrap(), Some(oldest));
}

#[tokio::test]
async fn dead_letter_keeps_its_journal_at_the_storage_limit_of_its_agent() {
    let folder = tempfile::tempdir().unwrap();
    let options = Options {
        kv_bytes_max: 10,
        ..Options::default()
    };
    let store = open_with(folder.path(), options);
    store.accept(agent(0), message(1)).await.unwrap();
    let last_entry = || writes(0, &[("journal", Some(b"has failed"))]);
    store.settle(last_entry()).await.unwrap_err();
    let mark = Mark::Dead(letter(message(1), 1, "trap"));
    store
        .settle(Settlement {
            mark,
            ..last_entry()
        })
        .await
        .unwrap();
    assert!(store.kv_get(agent(0), "journal").unwrap().is_some());
}

#[tokio::test]
async fn replayed_dead_letter_is_queued_as_the_newest_message() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    let volatile = Envelope {
        delivery: Delivery::AtMostOnce,
        reply_by: Some(4),
        ..Envelope::clone(&message(1))
    };
    store
        .put_dead_letter(letter(volatile.into(), 5, "trap"))
        .await
        .unwrap();
    store.accept(agent(0), message(2)).await.unwrap();
    let replayed = store.replay(id(1), agent(0)).await.unwrap().unwrap();
    assert_eq!(
        replayed.acceptance,
        Acceptance {
            sequence: 3,
            duplicate: false
        }
    );
    // The message is now durable and must be settled, whenever that is.
    assert_eq!(*replayed.envelope, *message(1));
    let pending = store.pending(agent(0), 0, 10).unwrap();
    assert_eq!(
        pending
            .iter()
            .map(|pending| pending.envelope.id)
            .collect::<Vec<_>>(),
        [id(2), id(1)]
    );
    assert_eq!(pending[1].attempts, 1);
    assert_eq!(store.dead_letter_count().unwrap(), 0);
    assert_eq!(store.replay(id(1), agent(0)).await.unwrap(), None);
    store
        .settle(settlement(0, Mark::Done(id(1))))
        .await
        .unwrap();
    assert_eq!(store.message_state(id(1)).unwrap(), MessageState::Done);
    assert_eq!(store.replay(id(9), agent(0)).await.unwrap(), None);
}

#[tokio::test]
async fn dead_letter_that_is_sent_to_another_node_gets_a_new_id() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    let outbox = OutboxId::of(&"acme/other".parse().unwrap()).id;
    store
        .put_dead_letter(letter(message(1), 5, "trap"))
        .await
        .unwrap();
    let replayed = store.replay(id(1), outbox).await.unwrap().unwrap();
    let sent = &replayed.envelope;
    assert_ne!(sent.id, id(1));
    assert_eq!(sent.label(), message(1).label());
    let pending = store.pending(outbox, 0, 10).unwrap();
    assert_eq!(pending.len(), 1);
    assert_eq!(pending[0].envelope, *sent);
    assert_eq!(pending[0].sequence, replayed.acceptance.sequence);
    assert_eq!(store.message_state(id(1)).unwrap(), MessageState::Done);
    assert_eq!(store.replay(id(1), outbox).await.unwrap(), None);
}

#[tokio::test]
async fn dead_letter_can_be_taken_once() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    store
        .put_dead_letter(letter(message(1), 5, "trap"))
        .await
        .unwrap();
    assert_eq!(
        store.take_dead_letter(id(1)).await.unwrap(),
        Some(letter(message(1), 5, "trap"))
    );
    assert_eq!(store.take_dead_letter(id(1)).await.unwrap(), None);
    assert_eq!(store.dead_letter_count().unwrap(), 0);
    assert_eq!(store.message_state(id(1)).unwrap(), MessageState::Dead);
}

#[tokio::test]
async fn dead_letters_of_one_millisecond_are_found_in_the_order_in_which_they_were_stored() {
    let folder = tempfile::tempdir().unwrap();
    let (store, numbers) = (open(folder.path()), [4, 9, 1, 7, 2]);
    for number in numbers {
        let at_ms = 10 + u64::from(number == 2);
        store
            .put_dead_letter(letter(message(number), at_ms, "trap"))
            .await
            .unwrap();
    }
    let (mut found, mut after) = (Vec::new(), None);
    for _ in 0..3 {
        let part = store
            .scan_dead_letters(&DeadLetterFilter::default(), after, 2)
            .unwrap();
        found.extend(part.found.into_iter().map(|letter| letter.message));
        after = part.next;
    }
    assert_eq!((found, after), (numbers.map(id).to_vec(), None));
}
