//! Members in one process, with real files and a network in memory.

mod floor;
mod membership;
mod storage;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use caxton_store::log::{GroupId, Log, Record};
use futures_util::future::BoxFuture;
use openraft::EntryPayload;
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    ProposeError, Transport, VoterId,
    control::{Encoder, Group, OpenGroupError, Settings, StateMachine},
    engine::Entry,
};

/// Counts how often each entry was applied, by the number with which it starts.
#[derive(Default)]
struct Counter {
    counts: Mutex<BTreeMap<u64, u64>>,
    restored: AtomicUsize,
}

impl Counter {
    fn count(&self, number: u64) -> u64 {
        self.counts
            .lock()
            .unwrap()
            .get(&number)
            .copied()
            .unwrap_or_default()
    }

    /// Each acknowledged entry was applied once, and no other one twice.
    fn check(&self, acknowledged: &BTreeSet<u64>) {
        for number in acknowledged {
            assert_eq!(self.count(*number), 1, "acknowledged entry {number}");
        }
        let counts = self.counts.lock().unwrap();
        assert!(counts.values().all(|count| *count == 1), "{counts:?}");
    }
}

impl StateMachine for Counter {
    fn apply(&self, _index: u64, entry: &[u8]) -> Vec<u8> {
        let number = u64::from_le_bytes(*entry.first_chunk().unwrap());
        let mut counts = self.counts.lock().unwrap();
        let count = counts.entry(number).or_default();
        *count += 1;
        count.to_le_bytes().to_vec()
    }

    fn snapshot(&self) -> Encoder {
        let counts = self.counts.lock().unwrap().clone();
        Box::new(move || postcard::to_vec(&counts).unwrap())
    }

    fn restore(&self, snapshot: &[u8]) -> Result<(), String> {
        let counts = postcard::from_bytes(snapshot).map_err(|error| error.to_string())?;
        *self.counts.lock().unwrap() = counts;
        self.restored.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

/// Members that reach each other in memory, except over links that are cut.
#[derive(Default)]
struct Network {
    groups: Mutex<HashMap<VoterId, Group>>,
    isolated: Mutex<BTreeSet<VoterId>>,
}

impl Network {
    fn reach(&self, from: VoterId, to: VoterId) -> Result<Group, String> {
        let isolated = self.isolated.lock().unwrap();
        if isolated.contains(&from) || isolated.contains(&to) {
            return Err("link is cut".to_owned());
        }
        self.groups
            .lock()
            .unwrap()
            .get(&to)
            .cloned()
            .ok_or_else(|| "member is down".to_owned())
    }
}

struct Link {
    network: Arc<Network>,
    from: VoterId,
}

impl Transport for Link {
    fn call(&self, to: VoterId, request: Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, String>> {
        let (network, from) = (Arc::clone(&self.network), self.from);
        Box::pin(async move {
            let answer = network.reach(from, to)?.receive(from, request).await;
            network.reach(to, from)?; // The answer can be lost, too.
            Ok(answer)
        })
    }
}

struct Member {
    id: VoterId,
    group: Group,
    counter: Arc<Counter>,
}

#[derive(Default)]
struct Cluster {
    network: Arc<Network>,
    members: Vec<Member>,
    folders: Vec<TempDir>,
    next: u64,
    acknowledged: BTreeSet<u64>,
}

async fn open(
    network: &Arc<Network>,
    folder: &Path,
    id: VoterId,
) -> Result<(Group, Arc<Counter>), OpenGroupError> {
    let log = Log::open(&folder.join("log")).unwrap();
    let counter = Arc::new(Counter::default());
    let link = Link {
        network: Arc::clone(network),
        from: id,
    };
    let settings = Settings {
        folder: folder.join("group"),
        id,
        floor: None,
    };
    let machine: Arc<dyn StateMachine> = Arc::<Counter>::clone(&counter);
    let group = Group::open(log, settings, machine, Arc::new(link)).await?;
    Ok((group, counter))
}

impl Cluster {
    /// A cluster with members 1 to `size`.
    async fn of(size: u64) -> Self {
        let mut cluster = Self::default();
        for id in 1..=size {
            cluster.add(VoterId(id)).await;
        }
        cluster
    }

    async fn add(&mut self, id: VoterId) {
        let folder = tempfile::tempdir().unwrap();
        let (group, counter) = open(&self.network, folder.path(), id).await.unwrap();
        self.network
            .groups
            .lock()
            .unwrap()
            .insert(id, group.clone());
        if self.members.is_empty() {
            group.found().await.unwrap();
        } else {
            self.leader().await.add(id).await.unwrap();
        }
        self.folders.push(folder);
        self.members.push(Member { id, group, counter });
    }

    fn member(&self, id: VoterId) -> &Member {
        self.members.iter().find(|member| member.id == id).unwrap()
    }

    /// A member that a majority confirms as the leader.
    async fn leader(&self) -> Group {
        let search = async {
            loop {
                for member in &self.members {
                    if member.group.status().borrow().leads && member.group.confirm().await.is_ok()
                    {
                        return member.group.clone();
                    }
                }
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(Duration::from_secs(60), search)
            .await
            .expect("a leader within a minute")
    }

    /// Commits an entry of `bytes` bytes. Each attempt has a number of its own, because a failed one may be committed.
    async fn propose(&mut self, bytes: usize) {
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            assert!(
                Instant::now() < deadline,
                "no entry committed within a minute"
            );
            self.next += 1;
            let mut entry = self.next.to_le_bytes().to_vec();
            entry.resize(bytes.max(8), 0);
            if let Ok(proposed) = self.leader().await.propose(entry).await {
                assert_eq!(proposed.result, 1_u64.to_le_bytes());
                self.acknowledged.insert(self.next);
                return;
            }
        }
    }

    /// Waits until all members have the leader's state, and checks it.
    async fn check(&self) {
        let last = self.leader().await.confirm().await.unwrap();
        for member in &self.members {
            member.group.applied(last).await.unwrap();
            member.counter.check(&self.acknowledged);
        }
    }

    async fn stop(self) {
        self.network.groups.lock().unwrap().clear();
        for member in self.members {
            member.group.stop().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn group_of_one_restarts_with_its_entries() {
    let mut cluster = Cluster::of(1).await;
    for _ in 0..10 {
        cluster.propose(100).await;
    }
    assert_eq!(
        cluster.members[0].group.found().await,
        Err(crate::FoundError::Exists)
    );
    let (folder, acknowledged) = (cluster.folders.remove(0), cluster.acknowledged.clone());
    cluster.stop().await;
    let (group, counter) = open(&Arc::default(), folder.path(), VoterId(1))
        .await
        .unwrap();
    assert!(
        group
            .wait(Duration::from_secs(5), |status| status.leads)
            .await
    );
    group.confirm().await.unwrap();
    counter.check(&acknowledged);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn stopped_member_does_not_lead() {
    let cluster = Cluster::of(1).await;
    let status = cluster.members[0].group.status();
    assert!(status.borrow().leads);
    cluster.stop().await;
    assert!(!status.borrow().leads);
}

#[tokio::test(start_paused = true)]
async fn few_entries_do_not_keep_many_files_of_the_log() {
    let mut cluster = Cluster::of(1).await;
    cluster.propose(100).await;
    let (folder, mut acknowledged) = (cluster.folders.remove(0), cluster.acknowledged.clone());
    cluster.stop().await;
    for _ in 0..12 {
        // Each start begins a new file, and writes an entry.
        let (group, counter) = open(&Arc::default(), folder.path(), VoterId(1))
            .await
            .unwrap();
        let leads = group.wait(Duration::from_secs(5), |status| status.leads);
        assert!(leads.await);
        let deadline = Instant::now() + Duration::from_secs(60);
        while group.0.parts.log.files_of(GroupId::CONTROL) > 2 {
            assert!(Instant::now() < deadline, "the entries remain in the log");
            let number = acknowledged.last().unwrap() + 1;
            group.propose(number.to_le_bytes().to_vec()).await.unwrap();
            acknowledged.insert(number);
            sleep(Duration::from_millis(100)).await;
        }
        counter.check(&acknowledged);
        group.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn group_goes_on_while_no_snapshot_can_be_written() {
    let mut cluster = Cluster::of(1).await;
    let folder = cluster.folders[0].path().join("group");
    std::fs::remove_dir_all(&folder).unwrap();
    // No folder can be created where a file is.
    std::fs::write(&folder, b"").unwrap();
    for _ in 0..40 {
        cluster.propose(256 << 10).await;
    }
    assert_eq!(
        cluster.members[0].group.status().borrow().trouble.as_ref(),
        None
    );
    std::fs::remove_file(&folder).unwrap();
    let deadline = Instant::now() + Duration::from_secs(60);
    while !folder.join("snapshot").exists() {
        assert!(Instant::now() < deadline, "no snapshot within a minute");
        sleep(Duration::from_millis(100)).await;
    }
    cluster.check().await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn isolated_leader_is_replaced_and_acknowledges_nothing() {
    let mut cluster = Cluster::of(3).await;
    for _ in 0..5 {
        let leader = cluster.leader().await;
        let old = leader.status().borrow().leader.unwrap();
        cluster.network.isolated.lock().unwrap().insert(old);
        let (isolated, ()) = tokio::join!(leader.propose(u64::MAX.to_le_bytes().to_vec()), async {
            sleep(Duration::from_secs(5)).await;
        });
        assert!(isolated.is_err(), "{isolated:?}");
        assert!(leader.confirm().await.is_err());
        cluster.propose(100).await;
        assert_ne!(cluster.leader().await.status().borrow().leader, Some(old));
        cluster.network.isolated.lock().unwrap().clear();
        cluster.propose(100).await;
        cluster.check().await;
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn member_that_lost_a_part_of_its_disk_is_refused() {
    let mut cluster = Cluster::of(1).await;
    cluster.propose(100).await;
    let folder = cluster.folders.remove(0);
    cluster.stop().await;
    let (network, path) = (Arc::default(), folder.path());

    let other = open(&network, path, VoterId(2)).await.err();
    assert!(
        matches!(other, Some(OpenGroupError::OtherMember { .. })),
        "{other:?}"
    );

    let (log, kept) = (path.join("log"), path.join("kept"));
    std::fs::rename(&log, &kept).unwrap();
    let without_log = open(&network, path, VoterId(1)).await.err();
    assert!(
        matches!(without_log, Some(OpenGroupError::LogMissing(_))),
        "{without_log:?}"
    );

    std::fs::remove_dir_all(&log).unwrap();
    std::fs::rename(&kept, &log).unwrap();
    std::fs::remove_dir_all(path.join("group")).unwrap();
    let without_state = open(&network, path, VoterId(1)).await.err();
    assert!(
        matches!(without_state, Some(OpenGroupError::SnapshotMissing(_))),
        "{without_state:?}"
    );
}

/// The log deletes a segment once a later one says that it is not needed. So all files of one listing are opened before the first is
/// read: otherwise the copy could lack both the segment and that record.
fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    let open = |file: std::io::Result<std::fs::DirEntry>| {
        let file = file?;
        std::io::Result::Ok((file.file_name(), std::fs::File::open(file.path())?))
    };
    let files: Vec<_> = loop {
        match std::fs::read_dir(from).unwrap().map(open).collect() {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            opened => break opened.unwrap(),
        }
    };
    for (name, mut file) in files {
        let mut copy = std::fs::File::create(to.join(name)).unwrap();
        copy.set_permissions(file.metadata().unwrap().permissions())
            .unwrap();
        std::io::copy(&mut file, &mut copy).unwrap();
    }
}

/// A copy of the files after an acknowledgement is what a kill at that moment leaves.
#[tokio::test(start_paused = true)]
async fn kill_after_any_acknowledgement_loses_no_entry() {
    let mut cluster = Cluster::of(1).await;
    // 12 MiB of entries: some of the kills hit the time around a snapshot.
    for _ in 0..48 {
        cluster.propose(256 << 10).await;
        let killed = tempfile::tempdir().unwrap();
        // The log first: a snapshot that is newer than the log is valid, an older one is not.
        for folder in ["log", "group"] {
            copy(
                &cluster.folders[0].path().join(folder),
                &killed.path().join(folder),
            );
        }
        let (group, counter) = open(&Arc::default(), killed.path(), VoterId(1))
            .await
            .unwrap();
        assert!(
            group
                .wait(Duration::from_secs(5), |status| status.leads)
                .await
        );
        group.confirm().await.unwrap();
        counter.check(&cluster.acknowledged);
        group.stop().await;
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn failed_write_restarts_the_group_without_losing_entries() {
    let mut cluster = Cluster::of(1).await;
    cluster.propose(100).await;
    // An entry that the engine does not know: the log refuses the engine's next one, which has the same index.
    let log = cluster.members[0].group.0.parts.log.clone();
    let found = log.group(GroupId::CONTROL, 0).unwrap();
    let (last, bytes) = found.entries.last_key_value().unwrap();
    let mut entry: Entry = postcard::from_bytes(bytes).unwrap();
    entry.log_id.index += 1;
    entry.payload = EntryPayload::Blank;
    let record = Record::Entry {
        group: GroupId::CONTROL,
        index: last + 1,
        bytes: postcard::to_vec(&entry).unwrap(),
    };
    log.commit(vec![record]).unwrap();

    let group = cluster.members[0].group.clone();
    let refused = group.propose(u64::MAX.to_le_bytes().to_vec()).await;
    assert_eq!(refused, Err(ProposeError::Unavailable));
    assert!(
        group
            .wait(Duration::from_secs(5), |status| status.trouble.is_some())
            .await
    );
    assert!(
        group
            .wait(Duration::from_secs(30), |status| status.leads)
            .await
    );
    cluster.propose(100).await;
    cluster.check().await;
    drop((log, group));
    cluster.stop().await;
}
