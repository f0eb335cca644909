//! Operations with a fault that breaks an invariant.

use std::sync::Arc;

use caxton_actors::ports::{Ledger as _, LedgerError, PartitionId};
use futures_util::future::BoxFuture;
use redb::{Builder, backends::InMemoryBackend};
use tokio::task::JoinSet;

use super::{SOUND, agent, fresh, message, open};
use crate::{
    Options, StorageMeter, StoredLedger,
    copies::{Copies, CopyRows, Replication},
    invariants::broken_count,
    tables::{agent_key, message_key, pending_key},
    tests::Noon,
    transaction::{Applied, Group, MarkRow, SettlementRow},
};

type Fault = fn(&mut Group<'_>) -> Applied<()>;

/// Each expects that the first message of the first agent is pending.
const FAULTS: [(&str, Fault); 3] = [
    ("no message takes the place of another one", |group| {
        Ok(group.put_pending(&pending_key(&agent_key(agent(0)), 1), b"other")?)
    }),
    ("a pending message is in its queue", |group| {
        group.remove_pending(&pending_key(&agent_key(agent(0)), 1))?;
        let done = SettlementRow {
            entity: None,
            agent: agent_key(agent(0)),
            mark: MarkRow::Done(message_key(message(1).id)),
            writes: [].into(),
            outgoing: Vec::new(),
            replies: Vec::new(),
            refused: Vec::new(),
        };
        group.settle(&done).map(drop)
    }),
    ("the usage of an agent counts each of its keys", |group| {
        let (agent, writes) = (agent_key(agent(0)), [("key".into(), Some(vec![1]))].into());
        let mut usage = group.usage_after(&agent, &writes)?;
        usage.after.keys += 1;
        group.write_keys(&agent, &writes, usage)
    }),
];

/// Stores a message, and then tries the fault.
async fn commit(ledger: &StoredLedger, fault: Fault) -> LedgerError {
    ledger.accept(agent(0), Arc::new(message(1))).await.unwrap();
    let before = broken_count();
    let faulty = ledger.submit(0, usize::MAX, move |group| {
        group.changed = true;
        fault(group)
    });
    let error = faulty.await.unwrap_err();
    assert!(broken_count() > before);
    error
}

fn assert_unchanged(ledger: &StoredLedger) {
    let pending = ledger.pending(agent(0), 0, 9).unwrap();
    assert_eq!(*pending[0].envelope, message(1));
    assert_eq!(ledger.usage(agent(0)).unwrap().keys, 0);
}

#[tokio::test]
async fn ledger_of_a_node_stores_nothing_of_an_entry_that_breaks_an_invariant() {
    for (invariant, fault) in FAULTS {
        let folder = tempfile::tempdir().unwrap();
        let (store, _disk) = open(fresh(), SOUND, folder.path()).unwrap();
        commit(&store, fault).await;
        let trouble = store.trouble().unwrap();
        assert!(trouble.contains(invariant), "{trouble}");
        assert_unchanged(&store);
        // It pauses for a moment.
        while store.accept(agent(0), Arc::new(message(2))).await.is_err() {}
        assert_eq!(store.pending_count().unwrap(), 2);
    }
}

/// A partition with one replica.
struct Alone {
    rows: Arc<CopyRows>,
    applies: bool,
}

impl Replication for Alone {
    fn commit(&self, entry: Vec<u8>) -> BoxFuture<'_, bool> {
        if self.applies {
            self.rows.apply(&entry, self.rows.head()).unwrap();
        }
        Box::pin(async { true })
    }

    fn is_leased(&self) -> bool {
        true
    }

    fn is_disk_short(&self) -> bool {
        false
    }
}

fn replica() -> Arc<CopyRows> {
    let database = Builder::new().create_with_backend(InMemoryBackend::new());
    let meter = Arc::new(StorageMeter::default());
    let copies = Copies::new(database.unwrap(), meter).unwrap();
    copies.reset(PartitionId(1), 1).unwrap()
}

fn lead(rows: &Arc<CopyRows>, applies: bool) -> (StoredLedger, JoinSet<()>) {
    let alone = Arc::new(Alone {
        rows: Arc::clone(rows),
        applies,
    });
    let (ledger, writer) = rows.lead(alone, &Options::default(), Arc::new(Noon));
    (ledger, JoinSet::from_iter([writer]))
}

#[tokio::test(start_paused = true)]
async fn broken_invariant_ends_a_leadership_and_the_next_one_has_the_committed_rows() {
    for (invariant, fault) in FAULTS {
        let rows = replica();
        let (ledger, leadership) = lead(&rows, true);
        let error = commit(&ledger, fault).await;
        assert!(
            matches!(error, LedgerError::Deposed),
            "{invariant}: {error}"
        );
        leadership.join_all().await;
        assert!(!ledger.is_leased());

        let (ledger, _leadership) = lead(&rows, true);
        assert_unchanged(&ledger);
        ledger.accept(agent(0), Arc::new(message(2))).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn leader_acknowledges_no_entry_that_its_own_rows_lack() {
    let (ledger, _leadership) = lead(&replica(), false);
    let accepted = ledger.accept(agent(0), Arc::new(message(1))).await;
    assert!(matches!(accepted, Err(LedgerError::Deposed)));
}
