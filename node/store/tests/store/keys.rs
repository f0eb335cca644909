//! Keys of agents, as operators inspect and change them.

use caxton_actors::ports::{Digest, Ledger as _, LedgerError};
use caxton_store::{KvExpected, KvWritten, Options};

use crate::sample::{agent, open, open_with, writes};

#[tokio::test]
async fn key_is_changed_only_if_its_value_is_the_expected_one() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    let write = |value: Option<&[u8]>, expected| {
        store.kv_write(agent(0), "a".into(), value.map(<[u8]>::to_vec), expected)
    };
    let (one, two) = (Digest::of(b"one"), Digest::of(b"two"));
    for (value, expected, result) in [
        (None, KvExpected::Anything, KvWritten::Missing),
        (
            Some(&b"two"[..]),
            KvExpected::Value(one),
            KvWritten::Changed(None),
        ),
        (Some(&b"one"[..]), KvExpected::Nothing, KvWritten::Done),
        (
            Some(&b"two"[..]),
            KvExpected::Nothing,
            KvWritten::Changed(Some(one)),
        ),
        (Some(&b"two"[..]), KvExpected::Value(one), KvWritten::Done),
        (None, KvExpected::Value(one), KvWritten::Changed(Some(two))),
        (None, KvExpected::Value(two), KvWritten::Done),
    ] {
        assert_eq!(
            write(value, expected).await.unwrap(),
            result,
            "{expected:?}"
        );
    }
    assert_eq!(store.kv_get(agent(0), "a").unwrap(), None);
    assert_eq!(store.usage(agent(0)).unwrap().bytes, 0);
}

#[tokio::test]
async fn keys_of_operators_count_towards_the_limit_and_survive_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let options = Options {
        kv_bytes_max: 10,
        ..Options::default()
    };
    let store = open_with(folder.path(), options);
    store
        .settle(writes(0, &[("a", Some(b"1234"))]))
        .await
        .unwrap();
    let write = |key: &str, value: &[u8]| {
        store.kv_write(
            agent(0),
            key.into(),
            Some(value.to_vec()),
            KvExpected::Anything,
        )
    };
    assert_eq!(write("b", b"1234").await.unwrap(), KvWritten::Done);
    let full = write("c", b"").await;
    assert!(
        matches!(full, Err(LedgerError::Quota { max: 10, .. })),
        "{full:?}"
    );
    let long = write(&"k".repeat(1_025), b"").await;
    assert!(
        matches!(long, Err(LedgerError::Quota { max: 1_024, .. })),
        "{long:?}"
    );
    drop(store);
    let store = open_with(folder.path(), options);
    let entries = store.kv_entries(agent(0), "", None, 10).unwrap();
    let entries: Vec<_> = entries.iter().map(|one| (&*one.key, one.bytes)).collect();
    assert_eq!(entries, [("a", 4), ("b", 4)]);
    let behind = store.kv_entries(agent(0), "", Some("a"), 10).unwrap();
    assert_eq!(behind.len(), 1);
}
