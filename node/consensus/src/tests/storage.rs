//! The engine's own tests of a log and a state.

use std::{
    collections::BTreeSet,
    io,
    sync::{Arc, Mutex, mpsc},
    thread,
    time::Duration,
};

use caxton_store::log::{GroupId, Log};
use futures_util::Stream;
use openraft::{
    EntryPayload, OptionalSend, StorageError,
    storage::{EntryResponder, RaftStateMachine},
    testing::log::{StoreBuilder, Suite},
};
use tempfile::TempDir;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::Counter;
use crate::{
    VoterId,
    control::{
        Encoder, Saved, StateMachine,
        state::{ReplicatedState, join},
    },
    engine::{Engine, LogId, Membership, Proposal, SnapshotMeta},
    entries::{Entries, FoundLog},
    machine::{Contents, Machine, Snapshot, State as _},
    writer::Writer,
};

/// Also does the work of the owner and of the transfer, which the engine's tests expect of the state.
struct Owned(Machine, Arc<ReplicatedState>);

impl RaftStateMachine<Engine> for Owned {
    type SnapshotData = Contents;
    type SnapshotBuilder = Machine;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Membership)> {
        self.0.applied_state().await
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Engine>>> + Unpin + OptionalSend,
    {
        self.0.apply(entries).await
    }

    async fn get_snapshot_builder(&mut self) -> Machine {
        self.1.take_snapshot().unwrap();
        self.0.get_snapshot_builder().await
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, sent: Contents) -> io::Result<()> {
        let Contents::Outgoing(mut parts) = sent else {
            panic!("not the snapshot of a leader");
        };
        let mut installation = Arc::clone(&self.1).install()?;
        parts.try_for_each(|part| installation.add(&part?))?;
        let received = Contents::Received(installation);
        self.0.install_snapshot(meta, received).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        self.0.get_current_snapshot().await
    }
}

struct Builder;

impl StoreBuilder<Engine, Entries, Owned, (TempDir, TaskTracker)> for Builder {
    async fn build(
        &self,
    ) -> Result<((TempDir, TaskTracker), Entries, Owned), StorageError<Engine>> {
        let (folder, tasks, voter) = (tempfile::tempdir().unwrap(), TaskTracker::new(), VoterId(1));
        let log = Log::open(&folder.path().join("log")).unwrap();
        let found = FoundLog::read(&log).unwrap();
        let writer = Writer::start(log, Arc::default(), &tasks, CancellationToken::new());
        let entries = Entries::new(GroupId::CONTROL, voter, found, writer);
        let machine = Arc::new(Counter::default());
        let saved = Saved {
            voter,
            meta: SnapshotMeta::default(),
            contents: join(&BTreeSet::new(), &machine.snapshot()()).unwrap(),
        };
        let state = ReplicatedState::restore(folder.path().join("group"), machine, &saved);
        let state = Arc::new(state.unwrap());
        let owned = Owned(Machine(Arc::<ReplicatedState>::clone(&state)), state);
        Ok(((folder, tasks), entries, owned))
    }
}

#[tokio::test]
async fn log_and_state_pass_the_storage_tests_of_the_engine() {
    Suite::test_all(Builder).await.unwrap();
}

fn apply_blank(state: &ReplicatedState, index: u64) {
    let entry = openraft::testing::blank_ent::<Engine>(1, 1, index);
    state.apply(&entry).unwrap();
}

#[tokio::test]
async fn ended_instance_saves_no_snapshot() {
    let (_files, _entries, Owned(_, state)) = Builder.build().await.unwrap();
    apply_blank(&state, 1);
    state.close();
    assert!(state.take_snapshot().is_err());
    // The engine would purge entries that no snapshot contains.
    assert_eq!(state.saved_index(), 0);
}

/// Runs a function while its snapshot is encoded.
#[derive(Default)]
struct WhileEncoding(Mutex<Option<Box<dyn FnOnce() + Send>>>);

impl StateMachine for WhileEncoding {
    fn apply(&self, _index: u64, _entry: &[u8]) -> Vec<u8> {
        Vec::new()
    }

    fn snapshot(&self) -> Encoder {
        let (run, (done, ended)) = (self.0.lock().unwrap().take().unwrap(), mpsc::channel());
        Box::new(move || {
            thread::spawn(move || {
                run();
                done.send(()).unwrap();
            });
            ended.recv_timeout(Duration::from_secs(30)).unwrap();
            Vec::new()
        })
    }

    fn restore(&self, _snapshot: &[u8]) -> Result<(), String> {
        Ok(())
    }
}

#[test]
fn entries_are_applied_while_a_snapshot_is_encoded() {
    let (folder, machine) = (
        tempfile::tempdir().unwrap(),
        Arc::new(WhileEncoding::default()),
    );
    let saved = Saved {
        voter: VoterId(1),
        meta: SnapshotMeta::default(),
        contents: join(&BTreeSet::new(), &[]).unwrap(),
    };
    let state = ReplicatedState::restore(
        folder.path().join("group"),
        Arc::<WhileEncoding>::clone(&machine),
        &saved,
    );
    let state = Arc::new(state.unwrap());
    let same = Arc::clone(&state);
    *machine.0.lock().unwrap() = Some(Box::new(move || apply_blank(&same, 2)));
    apply_blank(&state, 1);
    state.take_snapshot().unwrap();
    assert_eq!(state.saved_index(), 1);
    assert_eq!(state.position().last_log_id.unwrap().index(), 2);
}

#[tokio::test]
async fn replaced_snapshot_is_not_sent_with_the_position_of_the_earlier_one() {
    let (_files, _entries, Owned(_, state)) = Builder.build().await.unwrap();
    apply_blank(&state, 1);
    state.take_snapshot().unwrap();
    let (_, mut earlier) = state.snapshot().unwrap();
    apply_blank(&state, 2);
    state.take_snapshot().unwrap();
    assert!(earlier.next().unwrap().is_err());
    assert!(state.snapshot().unwrap().1.next().unwrap().is_ok());
}

#[tokio::test]
async fn snapshot_of_several_parts_arrives_whole_and_an_endless_one_is_refused() {
    let (_files, _entries, Owned(_, leader)) = Builder.build().await.unwrap();
    let (_other_files, _other_entries, mut follower) = Builder.build().await.unwrap();
    for index in 1..=200_000 {
        let mut entry = openraft::testing::blank_ent::<Engine>(1, 1, index);
        entry.payload = EntryPayload::Normal(Proposal((!index).to_le_bytes().into()));
        leader.apply(&entry).unwrap();
    }
    leader.take_snapshot().unwrap();
    let (meta, parts) = leader.snapshot().unwrap();
    let sent = Contents::Outgoing(parts);
    follower.install_snapshot(&meta, sent).await.unwrap();
    let [sent, received] = [&leader, &follower.1].map(|state| {
        let parts = state.snapshot().unwrap().1;
        parts.map(Result::unwrap).collect::<Vec<_>>()
    });
    assert!(sent.len() == 3 && sent == received);

    let mut endless = leader.install().unwrap();
    let accepted = (0..300).take_while(|_| endless.add(&sent[0]).is_ok());
    assert_eq!(accepted.count(), 256);
}
