//! Groups that are committed while earlier ones are saved.

use std::time::Duration;

use caxton_actors::ports::{Ledger as _, Mark, Settlement};
use tokio::{sync::oneshot, time::timeout};

use super::{SOUND, agent, fresh, open, persist};
use crate::Store;

async fn write(store: &Store, key: &str, value: Option<Vec<u8>>) {
    let settlement = Settlement {
        entity: None,
        agent: agent(0),
        mark: Mark::None,
        writes: [(key.to_owned(), value)].into(),
        outgoing: Vec::new(),
        replies: Vec::new(),
        refused: Vec::new(),
    };
    let settled = persist(|| store.settle(settlement.clone()));
    timeout(Duration::from_secs(60), settled)
        .await
        .expect("the group waits for the save")
        .unwrap();
}

fn check(store: &Store) {
    let keys = store.ledger().kv_keys(agent(0), "", None, 9).unwrap();
    assert_eq!(keys, ["changed", "large", "new"]);
    assert_eq!(store.kv_get(agent(0), "changed").unwrap(), Some(vec![2]));
}

#[tokio::test]
async fn groups_are_committed_during_a_save_and_survive_its_failure_and_a_power_failure() {
    for is_refused in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let (store, disk) = open(fresh(), SOUND, folder.path()).unwrap();
        // The save begins after the large value, and has all three keys.
        disk.0.lock().unwrap().unsaved_bytes_max = 100_000;
        disk.0.lock().unwrap().recent_rows_max = 1_000;
        for key in ["changed", "deleted"] {
            write(&store, key, Some(vec![1])).await;
        }
        write(&store, "large", Some(vec![1; 100_000])).await;
        let (release, held) = oneshot::channel();
        disk.0.lock().unwrap().held_save = Some(held);
        for (key, value) in [
            ("changed", Some(vec![2])),
            ("deleted", None),
            ("new", Some(vec![2])),
        ] {
            write(&store, key, value).await;
        }
        check(&store);
        let during = disk.0.lock().unwrap().after_power_failure(1);
        disk.0.lock().unwrap().refuses_saves = is_refused;
        release.send(()).unwrap();
        // The second of these exceeds the limit, and waits for the save.
        for _ in 0..2 {
            write(&store, "large", Some(vec![2; 100_000])).await;
        }
        let after = disk.0.lock().unwrap().after_power_failure(2);
        store.close();
        let closed = disk.0.lock().unwrap().after_power_failure(3);
        for image in [during, after, closed] {
            check(&open(image, SOUND, folder.path()).unwrap().0);
        }
    }
}
