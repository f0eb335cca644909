//! The guarantees of the ledger for agents and their keys.

use caxton_actors::ports::{AgentRecord, Ledger as _, LedgerError, Mark};
use caxton_store::{KEY_BYTES_MAX, KvUsage, Options};

use crate::sample::{agent, id, message, open, open_with, record, settlement, writes};

#[tokio::test]
async fn keys_are_listed_in_byte_order_for_their_agent_only() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    let keys = ["a/1", "a/2", "a/ä", "b", ""];
    for of in [1, 2] {
        let all: Vec<_> = keys.iter().map(|key| (*key, Some(&b"x"[..]))).collect();
        store.settle(writes(of, &all)).await.unwrap();
    }
    let list = |of, prefix, after, limit| store.kv_keys(agent(of), prefix, after, limit).unwrap();
    assert_eq!(list(1, "", None, 10), ["", "a/1", "a/2", "a/ä", "b"]);
    assert_eq!(list(1, "a/", None, 2), ["a/1", "a/2"]);
    assert_eq!(list(1, "a/", Some("a/1"), 10), ["a/2", "a/ä"]);
    assert_eq!(list(1, "a/", Some("0"), 10), ["a/1", "a/2", "a/ä"]);
    assert_eq!(list(1, "a/", Some("b"), 10), Vec::<String>::new());
    assert_eq!(list(2, "b", None, 10), ["b"]);
    assert_eq!(list(0, "", None, 10), Vec::<String>::new());
}

#[tokio::test]
async fn usage_limit_counts_names_and_values_exactly() {
    let folder = tempfile::tempdir().unwrap();
    let store = open_with(
        folder.path(),
        Options {
            kv_bytes_max: 10,
            ..Options::default()
        },
    );
    store
        .settle(writes(0, &[("a", Some(b"1234")), ("b", Some(b"1234"))]))
        .await
        .unwrap();
    assert_eq!(
        store.usage(agent(0)).unwrap(),
        KvUsage { keys: 2, bytes: 10 }
    );
    assert!(store.settle(writes(0, &[("c", Some(b""))])).await.is_err());
    store
        .settle(writes(0, &[("a", None), ("c", Some(b"1234"))]))
        .await
        .unwrap();
    assert_eq!(
        store.usage(agent(0)).unwrap(),
        KvUsage { keys: 2, bytes: 10 }
    );
    // Each agent has its own limit.
    store
        .settle(writes(1, &[("a", Some(b"123456789"))]))
        .await
        .unwrap();
    drop(store);
    // An agent above a lowered limit can still reduce its usage.
    let store = open_with(
        folder.path(),
        Options {
            kv_bytes_max: 4,
            ..Options::default()
        },
    );
    store
        .settle(writes(0, &[("b", Some(b"123"))]))
        .await
        .unwrap();
    assert_eq!(store.usage(agent(0)).unwrap().bytes, 9);
    assert!(
        store
            .settle(writes(0, &[("b", Some(b"12345"))]))
            .await
            .is_err()
    );
    let name = "n".repeat(KEY_BYTES_MAX + 1);
    assert!(matches!(
        store.settle(writes(2, &[(&name, None)])).await,
        Err(LedgerError::Quota { max: 1_024, .. })
    ));
}

#[tokio::test]
async fn agents_are_listed_by_address() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    let (zoe, ann) = (record(0, "acme/zoe"), record(1, "acme/ann"));
    for (record, sequence) in [(&zoe, 1), (&ann, 2), (&ann, 3)] {
        assert_eq!(store.save_agent(record.clone()).await.unwrap(), sequence);
    }
    drop(store);
    let kept = open(folder.path()).agents().unwrap();
    let with = |record, sequence| AgentRecord { sequence, ..record };
    assert_eq!(kept, [with(ann, 3), with(zoe, 1)]);
}

#[tokio::test]
async fn removed_agent_loses_its_keys_and_its_messages_become_dead() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    for of in [2, 3] {
        store
            .save_agent(record(of, if of == 2 { "acme/two" } else { "acme/three" }))
            .await
            .unwrap();
        store
            .settle(writes(of, &[("k", Some(b"v"))]))
            .await
            .unwrap();
        store
            .accept(agent(of), message(u128::from(of)))
            .await
            .unwrap();
    }
    store
        .settle(settlement(
            3,
            Mark::Retry {
                message: id(3),
                attempts: 4,
            },
        ))
        .await
        .unwrap();
    store.remove_agent(agent(3), 77).await.unwrap();
    assert_eq!(store.agents().unwrap().len(), 1);
    assert_eq!(
        (
            store.kv_get(agent(3), "k").unwrap(),
            store.usage(agent(3)).unwrap()
        ),
        (None, KvUsage::default())
    );
    assert_eq!(store.pending(agent(3), 0, 10).unwrap(), []);
    let letter = store.dead_letter(id(3)).unwrap().unwrap();
    assert_eq!(
        (letter.at_ms, letter.attempts, letter.kind.as_str()),
        (77, 4, "agent-removed")
    );
    // The other agent is not affected.
    assert_eq!(store.kv_get(agent(2), "k").unwrap(), Some(b"v".to_vec()));
    assert_eq!(store.pending(agent(2), 0, 10).unwrap().len(), 1);
}
