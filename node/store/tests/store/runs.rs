//! What runs need of a ledger: its index, conditional settlements, and keys outside the storage limit.

use caxton_actors::{
    own_keys::{INDEXED, RUNS},
    ports::{Deletion, Digest, EntityEvent, Ledger as _, LedgerError, Mark, Settlement},
};
use caxton_capabilities::AgentId;
use caxton_store::{Options, Store, check};
use tempfile::TempDir;

use crate::{
    entities::{entity, of_entity},
    sample::{NOON_MS, agent, id, message, open_with, record, settlement, writes},
};

/// Every key about runs in these tests exceeds its limit.
fn small_store() -> (TempDir, Store) {
    let folder = tempfile::tempdir().unwrap();
    let store = open_with(
        folder.path(),
        Options {
            kv_bytes_max: 4,
            ..Options::default()
        },
    );
    (folder, store)
}

fn indexed(of: u8, name: &str, value: Option<&[u8]>) -> Settlement {
    writes(of, &[([INDEXED, name].concat().as_str(), value)])
}

fn owners(store: &Store) -> Vec<AgentId> {
    let all = store.indexed("", None, usize::MAX).unwrap();
    all.into_iter().map(|(_, owner)| owner).collect()
}

#[tokio::test]
async fn index_lists_the_keys_of_all_owners_by_name() {
    let (_folder, store) = small_store();
    let rows = [("a", 3), ("b", 1), ("b", 2), ("b c", 0), ("c", 0)];
    for (name, of) in rows.into_iter().chain(rows) {
        store.settle(indexed(of, name, Some(b"x"))).await.unwrap();
    }
    let rows = rows.map(|(name, of)| (name.to_owned(), agent(of)));
    for (prefix, after, limit, expected) in [
        ("", None, 9, 0..5),
        ("b", None, 2, 1..3),
        ("b", Some(""), 9, 1..4),
        ("b", Some("b"), 9, 3..4),
        ("b", Some("c"), 9, 0..0),
    ] {
        assert_eq!(store.indexed(prefix, after, limit).unwrap(), rows[expected]);
    }
    store.settle(indexed(1, "b", None)).await.unwrap();
    assert_eq!(store.indexed("b", None, 9).unwrap(), rows[2..4]);
}

#[tokio::test]
async fn index_follows_moves_restores_and_deletions_above_the_storage_limit() {
    let ((folder, from), (_folder, to)) = (small_store(), small_store());
    let (chat, ann, mut parts) = ([record(0, "acme/chat")], entity("ann"), Vec::new());
    from.save_agent(chat[0].clone()).await.unwrap();
    for change in [
        writes(0, &[("k", Some(b"123"))]),
        indexed(0, "run", Some(b"x")),
    ] {
        from.settle(change.clone()).await.unwrap();
        from.settle(of_entity("ann", EntityEvent::Wrote, change))
            .await
            .unwrap();
    }
    from.view()
        .unwrap()
        .export_agents::<LedgerError>(&chat, &mut |_, part| {
            parts.push(part);
            Ok(())
        })
        .unwrap();
    for part in parts {
        to.import(agent(0), 1, part).await.unwrap();
    }
    to.promote(&chat[0]).await.unwrap();
    assert_eq!(owners(&to), [ann.key(), agent(0)]);

    let address = chat[0].address.with_entity(ann.id.clone());
    let saved = to.saved_entity(&ann, &address).unwrap().unwrap();
    to.delete_entity(ann.clone(), Deletion::Through(u64::MAX))
        .await
        .unwrap();
    assert_eq!(owners(&to), [agent(0)]);
    (*to)
        .clone()
        .restore_entity(ann, address, saved)
        .await
        .unwrap();
    assert_eq!(owners(&to), owners(&from));
    to.remove_agent(agent(0), NOON_MS).await.unwrap();
    assert!(owners(&to).is_empty());

    drop(from);
    let report = check(folder.path()).unwrap();
    assert!(report.is_sound(), "{report:?}");
}

#[tokio::test]
async fn keys_about_runs_are_counted_but_leave_the_storage_limit_to_others() {
    let (_folder, store) = small_store();
    let write = |key, value| store.settle(writes(0, &[(key, value)]));
    for value in [Some(b"record".as_slice()), None] {
        write(RUNS, value).await.unwrap();
        write("k", Some(b"123".as_slice())).await.unwrap();
        let refused = write("l", Some(b"".as_slice())).await;
        assert!(matches!(refused, Err(LedgerError::Quota { .. })));
        assert_eq!(
            store.usage(agent(0)).unwrap().bytes,
            value.map_or(4, |_| 16)
        );
    }
}

#[tokio::test]
async fn conditional_settlement_needs_its_pending_message_and_its_value() {
    let (_folder, store) = small_store();
    let replace = async |of: u8, old: Option<u8>, new: u8| {
        let mark = Mark::If {
            message: id(1),
            key: "k".to_owned(),
            value: old.map(|old| Digest::of(&[old])),
        };
        let change = Settlement {
            mark,
            ..writes(of, &[("k", Some([new].as_slice()))])
        };
        let settled = store.settle(change).await;
        assert!(matches!(settled, Ok(_) | Err(LedgerError::Changed)));
        settled.is_ok()
    };
    assert!(!replace(0, None, 1).await, "an unknown message");
    let sequence = store.accept(agent(0), message(1)).await.unwrap().sequence;
    assert!(!replace(1, None, 1).await, "another agent");
    assert!(replace(0, None, 1).await);
    assert!(!replace(0, None, 2).await);
    assert!(replace(0, Some(1), 2).await);
    assert!(!replace(0, Some(1), 3).await);
    assert_eq!(
        store.position_of(id(1)).unwrap(),
        Some((agent(0), sequence))
    );

    store
        .settle(settlement(0, Mark::Done(id(1))))
        .await
        .unwrap();
    assert_eq!(store.position_of(id(1)).unwrap(), None);
    assert!(!replace(0, Some(2), 3).await, "a settled message");
    assert_eq!(store.kv_get(agent(0), "k").unwrap(), Some(vec![2]));
}

#[tokio::test]
async fn deletion_of_kept_keys_is_refused_once_one_of_them_is_gone() {
    let (_folder, store) = small_store();
    let empty = Some(b"".as_slice());
    let both = writes(0, &[("a", empty), ("b", empty)]);
    store.settle(both).await.unwrap();
    let delete = |kept: &[&str], key| {
        let mark = Mark::IfKept(kept.iter().map(|&key| key.to_owned()).collect());
        store.settle(Settlement {
            mark,
            ..writes(0, &[(key, None)])
        })
    };
    delete(&["a", "b"], "a").await.unwrap();
    let refused = delete(&["b", "a"], "b").await;
    assert!(matches!(refused, Err(LedgerError::Changed)));
    assert_eq!(store.kv_get(agent(0), "b").unwrap(), Some(Vec::new()));
}
