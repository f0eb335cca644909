//! A disk without space.

use std::{fs, path::Path, process::Command, sync::Arc};

use caxton_actors::{
    envelope::Envelope,
    ports::{Ledger as _, LedgerError},
};
use caxton_store::check;
use caxton_testing::needs;

use crate::sample::{agent, id, message, open, writes};

/// A file system of 48 MiB, unmounted when dropped.
struct Small<'path>(&'path Path);

impl<'path> Small<'path> {
    fn mount(path: &'path Path) -> Option<Self> {
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", "size=48m", "tmpfs"])
            .arg(path)
            .output();
        mounted
            .is_ok_and(|output| output.status.success())
            .then_some(Self(path))
    }
}

impl Drop for Small<'_> {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(self.0).status();
    }
}

#[tokio::test]
async fn store_recovers_from_a_full_disk_without_loss() {
    needs!(Mounts);
    let folder = tempfile::tempdir().unwrap();
    let small = Small::mount(folder.path()).unwrap();
    let ballast = folder.path().join("ballast");
    fs::write(&ballast, vec![1; 16 << 20]).unwrap();
    let store = open(folder.path());
    let large = |number| {
        Arc::new(Envelope {
            content: vec![7; 100_000].into(),
            ..Envelope::clone(&message(number))
        })
    };
    let mut accepted = Vec::new();
    let refusal = loop {
        let number = accepted.len() as u128;
        match store.accept(agent(0), large(number)).await {
            Ok(_) => accepted.push(id(number)),
            Err(error) => break error,
        }
        assert!(accepted.len() < 1_000, "the disk does not fill");
    };
    assert!(matches!(&refusal, LedgerError::DiskFull), "{refusal}");
    assert!(!accepted.is_empty());
    let waiting = || -> Vec<_> {
        let pending = store.pending(agent(0), 0, usize::MAX).unwrap();
        pending.iter().map(|one| one.envelope.id).collect()
    };
    assert_eq!(waiting(), accepted);
    fs::remove_file(&ballast).unwrap();
    let number = accepted.len() as u128;
    let mut tries = 0;
    while let Err(error) = store.accept(agent(0), large(number)).await {
        assert!(matches!(error, LedgerError::DiskFull), "{error}");
        // The store pauses after a failure and refuses writes at once meanwhile.
        tokio::task::yield_now().await;
        tries += 1;
        assert!(
            tries < 10_000_000,
            "the store does not recover after space was freed: {error}"
        );
    }
    accepted.push(id(number));
    assert_eq!(waiting(), accepted);
    drop(store);
    assert!(check(folder.path()).unwrap().is_sound());
    drop(small);
}

#[tokio::test]
async fn space_of_a_removed_agent_is_used_again_on_a_full_disk() {
    needs!(Mounts);
    let folder = tempfile::tempdir().unwrap();
    let small = Small::mount(folder.path()).unwrap();
    let store = open(folder.path());
    let value = vec![7; 500_000];
    let mut number = 0;
    let refusal = loop {
        let key = format!("key-{number}");
        if let Err(error) = store.settle(writes(0, &[(&key, Some(&value))])).await {
            break error;
        }
        number += 1;
        assert!(number < 1_000, "the disk does not fill");
    };
    assert!(matches!(&refusal, LedgerError::DiskFull), "{refusal}");
    store.remove_agent(agent(0), 0).await.unwrap();
    let mut tries = 0;
    while let Err(error) = store.settle(writes(1, &[("key", Some(&value))])).await {
        assert!(matches!(error, LedgerError::DiskFull), "{error}");
        tries += 1;
        assert!(tries < 1_000_000, "the free pages are not used");
    }
    drop(store);
    drop(small);
}
