//! The rows of entities: lists, indexes, moves and deletions.

use caxton_actors::ports::{
    Deletion, EntityEvent, EntityQuery, EntityRef, EntityTotals, Ledger, LedgerError, Mark,
    Settlement, StateFormat,
};
use caxton_capabilities::EntityTerms;
use caxton_store::{KvExpected, RowParts, Store};
use futures_util::future::join_all;

use crate::sample::{NOON_MS, agent, id, message_to, open, record, settlement, writes};

const REACTED: EntityEvent = EntityEvent::Reacted(StateFormat(2));

pub(crate) fn entity(id: &str) -> EntityRef {
    EntityRef {
        agent: agent(0),
        id: id.parse().unwrap(),
    }
}

pub(crate) fn of_entity(id: &str, event: EntityEvent, settlement: Settlement) -> Settlement {
    Settlement {
        agent: entity(id).key(),
        entity: Some((entity(id), event)),
        ..settlement
    }
}

async fn create(store: &Store, id: &str, event: EntityEvent) {
    store
        .settle(of_entity(id, event, writes(0, &[("trace", Some(b"x"))])))
        .await
        .unwrap();
}

async fn with_agent(folder: &tempfile::TempDir) -> Store {
    let store = open(folder.path());
    store.save_agent(record(0, "acme/chat")).await.unwrap();
    store
}

/// All results, in pages of one.
fn find(store: &Store, query: EntityQuery) -> Vec<String> {
    let (mut found, mut cursor) = (Vec::new(), None);
    loop {
        let page = store
            .find_entities(agent(0), query, cursor.as_deref(), 1)
            .unwrap();
        found.extend(page.ids.iter().map(ToString::to_string));
        cursor = page.next;
        if cursor.is_none() {
            found.sort();
            return found;
        }
    }
}

fn has_rows_of_entities(store: &Store) -> bool {
    let mut parts = RowParts::new(store.view().unwrap());
    let rows = std::iter::from_fn(|| parts.next_part().unwrap())
        .collect::<Vec<_>>()
        .concat();
    let key = entity("0").key().uuid();
    [b"entity".as_slice(), b"trace", key.as_bytes()]
        .iter()
        .any(|text| rows.windows(text.len()).any(|bytes| bytes == *text))
}

#[tokio::test]
async fn idle_entity_stays_due_when_a_key_of_the_runtime_is_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let store = with_agent(&folder).await;
    let change = |event, value| of_entity("ann", event, writes(0, &[("\u{1}event", value)]));
    store.settle(change(REACTED, Some(b"x"))).await.unwrap();
    create(&store, "ann", EntityEvent::Evicted(Some(10))).await;
    store
        .settle(change(EntityEvent::Wrote, None))
        .await
        .unwrap();
    assert_eq!(find(&store, EntityQuery::DueBefore(20)), ["ann"]);
}

#[test]
fn key_of_an_entity_is_stable() {
    assert_eq!(
        entity("ann").key().uuid().simple().to_string(),
        "fefc75ff1c4d5c157dca3ab4960440a4"
    );
}

#[tokio::test]
async fn terms_of_entities_are_stored_with_their_version() {
    let folder = tempfile::tempdir().unwrap();
    let (store, mut chat) = (open(folder.path()), record(0, "acme/chat"));
    chat.versions[0].entities = Some(EntityTerms::default());
    chat.sequence = store.save_agent(chat.clone()).await.unwrap();
    assert_eq!(store.agents().unwrap(), [chat]);
}

#[tokio::test]
async fn entities_are_listed_by_prefix_and_cursor() {
    let folder = tempfile::tempdir().unwrap();
    let store = with_agent(&folder).await;
    for id in ["a", "b", "b/1", "b\u{10ffff}\u{10ffff}", "c", "é"] {
        create(&store, id, REACTED).await;
    }
    let list = |prefix, after, limit| {
        let page = store.entities(agent(0), prefix, after, limit).unwrap();
        Vec::from_iter(page.iter().map(|(id, _)| id.as_str())).join(" ")
    };
    assert_eq!(list("", None, 2), "a b");
    assert_eq!(list("", Some("c"), 9), "é");
    assert_eq!(list("b", Some("a"), 2), "b b/1");
    assert_eq!(list("b", Some("b"), 9), "b/1 b\u{10ffff}\u{10ffff}");
    assert_eq!(list("b", Some("z"), 9), "");
    assert_eq!(store.entities(agent(1), "", None, 9).unwrap(), []);
}

#[tokio::test]
async fn entities_move_with_their_keys_messages_and_indexes() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (from, to) = (with_agent(&folders[0]).await, open(folders[1].path()));
    create(&from, "idle", REACTED).await;
    create(&from, "soon", EntityEvent::Evicted(Some(10))).await;
    create(&from, "late", EntityEvent::Evicted(Some(20))).await;
    create(&from, "deleted", EntityEvent::Deleted).await;
    from.settle(of_entity(
        "active",
        REACTED,
        writes(0, &[("\u{1}t", Some(b""))]),
    ))
    .await
    .unwrap();
    for (number, receiver) in [
        (1, "acme/chat/new"),
        (2, "acme/chat/late"),
        (3, "acme/chat"),
    ] {
        from.accept(agent(0), message_to(number, receiver))
            .await
            .unwrap();
    }
    let (chat, mut parts) = ([record(0, "acme/chat")], Vec::new());
    from.view()
        .unwrap()
        .export_agents::<LedgerError>(&chat, &mut |_, part| {
            parts.push(part);
            Ok(())
        })
        .unwrap();
    // The second attempt deletes the rows of the first.
    for attempt in [1, 2] {
        for part in &parts {
            to.import(agent(0), attempt, part.clone()).await.unwrap();
        }
    }
    to.promote(&chat[0]).await.unwrap();

    assert_eq!(to.finish_removals(NOON_MS).await.unwrap(), 0);
    assert_eq!(
        to.entity_totals(agent(0)).unwrap(),
        EntityTotals {
            count: 5,
            bytes: 20
        }
    );
    assert_eq!(
        to.entity(&entity("idle")).unwrap(),
        from.entity(&entity("idle")).unwrap()
    );
    assert_eq!(find(&to, EntityQuery::Pending), ["late", "new"]);
    assert_eq!(find(&to, EntityQuery::WakeUnknown), ["active"]);
    assert_eq!(find(&to, EntityQuery::DueBefore(20)), ["soon"]);
    assert_eq!(find(&to, EntityQuery::UnusedSince(NOON_MS)), [""; 0]);
    assert_eq!(
        find(&to, EntityQuery::UnusedSince(NOON_MS + 1)),
        ["idle", "new"]
    );
    to.settle(of_entity("late", REACTED, settlement(0, Mark::Done(id(2)))))
        .await
        .unwrap();
    assert_eq!(find(&to, EntityQuery::Pending), ["new"]);
    for (id, expires) in [("idle", true), ("new", false), ("soon", false)] {
        assert_eq!(
            to.delete_entity(entity(id), Deletion::UnusedSince(u64::MAX))
                .await
                .unwrap(),
            expires,
            "{id}"
        );
    }
}

#[tokio::test]
async fn deleted_entity_leaves_no_row() {
    let folder = tempfile::tempdir().unwrap();
    let store = with_agent(&folder).await;
    let writes = (0..3_000)
        .map(|n| (format!("trace{n}"), Some(vec![1])))
        .collect();
    store
        .settle(of_entity(
            "0",
            REACTED,
            Settlement {
                writes,
                ..settlement(0, Mark::None)
            },
        ))
        .await
        .unwrap();
    assert!(
        store
            .delete_entity(entity("0"), Deletion::Through(0))
            .await
            .unwrap()
    );
    let written = store.entity_kv_write(
        entity("0"),
        "trace".into(),
        Some(vec![]),
        KvExpected::Anything,
    );
    assert!(matches!(written.await, Err(LedgerError::AgentRemoved)));
    assert!(!has_rows_of_entities(&store));
}

#[tokio::test]
async fn interrupted_removal_of_an_agent_deletes_more_entities_than_fit_into_a_commit() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    for first in (0..4_000).step_by(500) {
        join_all(
            (first..first + 500).map(async |n: u32| create(&store, &n.to_string(), REACTED).await),
        )
        .await;
    }
    assert!(has_rows_of_entities(&store));
    assert_eq!(store.finish_removals(NOON_MS).await.unwrap(), 1);
    let late = store.settle(of_entity("0", REACTED, settlement(0, Mark::None)));
    assert!(matches!(late.await, Err(LedgerError::AgentRemoved)));
    assert!(!has_rows_of_entities(&store));
}

#[tokio::test]
async fn usage_of_an_entity_is_exact_with_and_without_its_row() {
    let folder = tempfile::tempdir().unwrap();
    let store = with_agent(&folder).await;
    create(&store, "other", REACTED).await;
    for (keys, value_bytes) in [
        (1, 0),
        (8, 1),
        (9, 1),
        (8, 2),
        (1, 2_047),
        (1, 2_048),
        (0, 0),
        (2, 5),
    ] {
        let mut change = settlement(0, Mark::None);
        change.writes.extend(
            (0..9).map(|key| (key.to_string(), (key < keys).then(|| vec![0; value_bytes]))),
        );
        store
            .settle(of_entity("ann", REACTED, change))
            .await
            .unwrap();
        let (usage, bytes) = (
            store.usage(entity("ann").key()).unwrap(),
            keys * (1 + value_bytes as u64),
        );
        assert_eq!((usage.keys, usage.bytes), (keys, bytes));
        assert_eq!(store.entity_totals(agent(0)).unwrap().bytes, bytes + 6);
    }
    store
        .delete_entity(entity("ann"), Deletion::Through(0))
        .await
        .unwrap();
    assert_eq!(store.entity_totals(agent(0)).unwrap().bytes, 6);
    drop(store);
    assert!(caxton_store::check(folder.path()).unwrap().is_sound());
}

#[tokio::test]
async fn erasure_is_committed_with_its_deletion_and_stays_until_it_is_finished() {
    let folder = tempfile::tempdir().unwrap();
    let store = with_agent(&folder).await;
    create(&store, "ann", REACTED).await;
    for (deletion, count) in [(Deletion::UnusedSince(0), 0), (Deletion::Through(0), 1)] {
        store.delete_entity(entity("ann"), deletion).await.unwrap();
        assert_eq!(store.due_erasures(9).unwrap().erasures.len(), count);
    }
    store.remove_agent(agent(0), 1).await.unwrap();
    drop(store);
    assert!(caxton_store::check(folder.path()).unwrap().is_sound());

    let store = open(folder.path());
    let mut found = Vec::new();
    for _ in 0..2 {
        let due = store.due_erasures(1).unwrap();
        found.extend(due.erasures.clone());
        store.finish_erasures(due).await.unwrap();
    }
    assert!(store.due_erasures(1).unwrap().is_empty());
    for address in ["acme/chat/ann", "acme/chat"] {
        let address = caxton_capabilities::Address::parse_actor(address).unwrap();
        let erasure = caxton_store::history::Erasure::new(address, agent(0), NOON_MS * 1_000);
        assert!(found.contains(&erasure), "{found:?}");
    }
}

#[tokio::test]
async fn restore_changes_nothing_if_a_message_has_created_the_entity() {
    let folder = tempfile::tempdir().unwrap();
    let (store, ann) = (with_agent(&folder).await, entity("ann"));
    create(&store, "ann", REACTED).await;
    let address = caxton_capabilities::Address::parse_actor("acme/chat/ann").unwrap();
    let saved = store.saved_entity(&ann, &address).unwrap().unwrap();
    store
        .delete_entity(ann.clone(), Deletion::Through(0))
        .await
        .unwrap();
    store
        .accept(agent(0), message_to(1, "acme/chat/ann"))
        .await
        .unwrap();
    let restored =
        caxton_store::StoredLedger::clone(&store).restore_entity(ann.clone(), address, saved);
    assert!(!restored.await.unwrap());
    assert_eq!(store.usage(ann.key()).unwrap().keys, 0);
}
