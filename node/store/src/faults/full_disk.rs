//! A disk that is full for agents, but not for the node and its operators.

use std::sync::Arc;

use caxton_actors::ports::{Desired, Ledger as _, LedgerError};

use super::{SOUND, agent, fresh, message, open};
use crate::{KvExpected, KvWritten, agent_row::decode_agent};

#[test]
fn agent_that_filled_the_disk_can_be_removed() {
    let folder = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    let (store, disk) = open(fresh(), SOUND, folder.path()).unwrap();
    let accept = |to: u128, number: u128| {
        runtime.block_on(store.accept(agent(to), Arc::new(message(number))))
    };
    for number in 0..3 {
        accept(0, number).unwrap();
    }
    disk.0.lock().unwrap().is_full = true;
    // The second attempt meets the pause after the first.
    for _ in 0..2 {
        let refused = accept(1, 9);
        assert!(matches!(refused, Err(LedgerError::DiskFull)), "{refused:?}");
    }
    runtime
        .block_on(store.meta_put("frozen", b"yes".to_vec()))
        .unwrap();
    runtime.block_on(store.remove_agent(agent(0), 0)).unwrap();
    assert!(store.pending(agent(0), 0, 10).unwrap().is_empty());
    assert_eq!(store.dead_letter_count().unwrap(), 3);
    assert_eq!(store.meta_get("frozen").unwrap().unwrap(), b"yes");
    assert!(accept(1, 9).is_err() && store.trouble().is_some());
    let replayed = runtime.block_on(store.replay(message(0).id, agent(1)));
    assert!(matches!(replayed, Err(LedgerError::DiskFull)));
    disk.0.lock().unwrap().is_full = false;
    assert!((0..1_000_000).any(|_| accept(1, 9).is_ok()));
    assert_eq!(store.trouble(), None);
}

#[test]
fn operators_can_delete_keys_on_a_full_disk_and_not_set_them() {
    let folder = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    let (store, disk) = open(fresh(), SOUND, folder.path()).unwrap();
    let write = |value: Option<Vec<u8>>| {
        let key = "key".to_owned();
        runtime.block_on(store.kv_write(agent(0), key, value, KvExpected::Anything))
    };
    write(Some(vec![1])).unwrap();
    disk.0.lock().unwrap().is_full = true;
    assert!(matches!(write(Some(vec![2])), Err(LedgerError::DiskFull)));
    assert_eq!(write(None).unwrap(), KvWritten::Done);
}

#[test]
fn agents_can_be_stopped_on_a_full_disk_and_not_deployed() {
    let folder = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    let (store, disk) = open(fresh(), SOUND, folder.path()).unwrap();
    let row = include_bytes!("../../fuzz/corpus/row/agent-released");
    let mut record = decode_agent(row).unwrap();
    runtime.block_on(store.save_agent(record.clone())).unwrap();
    disk.0.lock().unwrap().is_full = true;
    record.desired = Desired::Stopped;
    runtime.block_on(store.save_agent(record.clone())).unwrap();
    record.id = agent(7);
    let deployed = runtime.block_on(store.save_agent(record));
    assert!(matches!(deployed, Err(LedgerError::DiskFull)));
}

#[test]
fn free_pages_are_used_once_a_failed_save_has_been_repeated() {
    let folder = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    let (store, disk) = open(fresh(), SOUND, folder.path()).unwrap();
    let accept = |number| runtime.block_on(store.accept(agent(0), Arc::new(message(number))));
    disk.0.lock().unwrap().refuses_saves = true;
    accept(0).unwrap();
    disk.0.lock().unwrap().is_full = true;
    assert!(matches!(accept(1), Err(LedgerError::DiskFull)));
    {
        let mut disk = disk.0.lock().unwrap();
        disk.database_bytes = 64 << 20;
        disk.refuses_saves = false;
    }
    assert!((0..1_000_000).any(|_| accept(1).is_ok()));
}
