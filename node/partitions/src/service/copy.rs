//! One open copy: founds its group, follows its leader, and leads when it is elected.

use std::{
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use caxton_actors::ports::{Carried, PartitionId};
use caxton_consensus::{Replica, Transport, VoterId};
use caxton_metadata::CopyRow;
use caxton_store::{StoredLedger, copies::CopyRows};
use futures_util::future::{BoxFuture, join_all};
use tokio::{
    sync::{Notify, mpsc, oneshot, watch},
    time::{Instant, sleep},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    handle::CopyService,
    links::{ITEM_BYTES_MAX, Urgency},
    wire::{Call, encode},
};
use crate::{
    locked,
    ports::Host,
    report::{CopyReport, Leadership},
};

/// A request of the engine up to this size contains no entry with rows.
const HEARTBEAT_BYTES_MAX: usize = 64;

/// How long the other founders wait for the first one.
const FOUNDER_WAIT: Duration = Duration::from_secs(3);

/// How long a founder waits until another one has opened its copy.
pub(super) const OPENED_WITHIN: Duration = Duration::from_secs(1);

/// After this many attempts a copy counts as prepared: a program that is lost must not prevent handovers.
const PREPARE_ATTEMPTS: u32 = 3;

/// Sends the requests of one copy.
pub(super) struct Route {
    pub(super) service: Weak<CopyService>,
    pub(super) partition: PartitionId,
}

impl Transport for Route {
    fn call(&self, to: VoterId, request: Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, String>> {
        let (service, partition) = (self.service.upgrade(), self.partition);
        Box::pin(async move {
            let service = service.ok_or("this node is stopping")?;
            let layout = service.layout();
            let copy = layout
                .partitions
                .get(&partition)
                .and_then(|row| row.copy(to));
            let copy = copy
                .filter(|copy| copy.node != *service.own())
                .ok_or("the copy was replaced")?;
            let urgency = match request.len() {
                ..=HEARTBEAT_BYTES_MAX => Urgency::Immediate,
                bytes if bytes < ITEM_BYTES_MAX => Urgency::Flush,
                // The engine has its own timeout.
                _ => Urgency::Slow(Duration::from_secs(30)),
            };
            let item = encode(&Call::Consensus(partition, to), &request);
            drop(request);
            service
                .links
                .call(&copy.node, urgency, item)
                .await
                .map_err(|error| error.to_string())
        })
    }
}

/// What a copy has while it leads.
#[derive(Default)]
pub(super) struct Leading {
    /// Present while its agents receive messages.
    pub(super) ledger: Option<StoredLedger>,
    pub(super) handovers: Option<mpsc::Sender<Handover>>,
    pub(super) is_settled: bool,
}

/// A request to hand over. It is dropped when that has succeeded or failed.
pub(super) struct Handover {
    pub(super) to: CopyRow,
    pub(super) _done: oneshot::Sender<()>,
}

#[derive(Default)]
struct Programs {
    /// The number of changes of agents at the last attempt to prepare them.
    changes: Option<u64>,
    /// Failed attempts since the last success.
    failures: u32,
}

/// An open copy.
pub(super) struct LocalCopy {
    pub(super) partition: PartitionId,
    pub(super) replica: Replica,
    pub(super) rows: Arc<CopyRows>,
    /// Notifies when the leader or the members have changed.
    pub(super) changed: watch::Sender<()>,
    pub(super) leading: Mutex<Leading>,
    /// Messages of the former leader, and when they have arrived.
    pub(super) carried: Mutex<Option<(Instant, Vec<Carried>)>>,
    programs: Mutex<Programs>,
    lacks_secret: AtomicBool,
    has_crashed: CancellationToken,
    pub(super) stop: CancellationToken,
    tasks: TaskTracker,
}

impl LocalCopy {
    /// Starts its tasks. `ended` is notified if it must be closed.
    pub(super) fn start(
        service: &Arc<CopyService>,
        host: &Arc<dyn Host>,
        (replica, rows): (Replica, Arc<CopyRows>),
        ended: Arc<Notify>,
    ) -> Arc<Self> {
        let copy = Arc::new(Self {
            partition: rows.partition(),
            replica,
            rows,
            changed: watch::Sender::default(),
            leading: Mutex::default(),
            carried: Mutex::default(),
            programs: Mutex::default(),
            lacks_secret: AtomicBool::new(false),
            has_crashed: CancellationToken::new(),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
        });
        let (own, service, host) = (Arc::clone(&copy), Arc::clone(service), Arc::clone(host));
        copy.tasks.spawn(async move {
            let following = async {
                own.replica.follow(|| own.note_leader(&service)).await;
                own.has_crashed.cancel();
                own.stop.cancel();
            };
            let leading = async {
                own.lead(&service, &host).await;
                own.stop.cancel();
            };
            let (following, founding) = (
                own.stop.run_until_cancelled(following),
                own.stop.run_until_cancelled(own.found(&service)),
            );
            tokio::join!(following, founding, leading);
            host.refuse(own.take_carried());
            ended.notify_one();
        });
        copy
    }

    /// Returns when its agents and its engine have stopped.
    pub(super) async fn close(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.replica.stop().await;
    }

    pub(super) fn has_ended(&self) -> bool {
        self.stop.is_cancelled()
    }

    /// Why its engine has ended by itself.
    pub(super) fn trouble(&self) -> Option<String> {
        let reason = || {
            self.replica
                .status()
                .trouble
                .unwrap_or_else(|| "its engine has panicked".to_owned())
        };
        self.has_crashed.is_cancelled().then(reason)
    }

    pub(super) fn ledger(&self) -> Option<StoredLedger> {
        locked(&self.leading).ledger.clone()
    }

    pub(super) fn take_carried(&self) -> Vec<Carried> {
        locked(&self.carried)
            .take()
            .map(|(_, messages)| messages)
            .unwrap_or_default()
    }

    /// Whether this node has the programs of all its agents.
    pub(super) fn has_programs(&self) -> bool {
        let programs = locked(&self.programs);
        programs.failures == 0 && programs.changes == Some(self.rows.agent_changes())
    }

    /// Whether it has them, or cannot get them.
    pub(super) fn is_prepared(&self) -> bool {
        self.has_programs() || locked(&self.programs).failures >= PREPARE_ATTEMPTS
    }

    pub(super) fn note_prepared(&self, changes: u64, is_complete: bool) {
        let mut programs = locked(&self.programs);
        programs.changes = Some(changes);
        programs.failures = if is_complete {
            0
        } else {
            programs.failures.saturating_add(1)
        };
    }

    /// Whether one of its agents needs a secret that this node cannot use.
    pub(super) fn lacks_secret(&self) -> bool {
        self.lacks_secret.load(Ordering::Relaxed)
    }

    /// Returns whether that has changed.
    pub(super) fn set_lacks_secret(&self, lacks: bool) -> bool {
        self.lacks_secret.swap(lacks, Ordering::Relaxed) != lacks
    }

    fn note_leader(&self, service: &CopyService) {
        self.changed.send_replace(());
        let status = self.replica.status();
        // Messages for this node wait until its agents are loaded.
        if let Some(leader) = status
            .live_leader
            .filter(|leader| *leader != self.replica.id())
        {
            service.claim(self.partition, status.term, leader);
        }
    }

    /// Begins the group, if this is one of its first copies and no other has done so.
    async fn found(&self, service: &CopyService) {
        let (layout, id) = (service.layout(), self.replica.id());
        let row = layout.partitions.get(&self.partition);
        let is_founder = |row: &&caxton_metadata::PartitionRow| {
            row.founding.voters.contains(&id) && row.founding.from.is_none()
        };
        let Some(row) = row
            .filter(is_founder)
            .filter(|_| self.replica.status().voters.is_empty())
        else {
            return;
        };
        if row.founding.voters.first() == Some(&id) {
            // Otherwise the first election would fail, and the next one comes a second later.
            let members = service.cluster().members();
            let others = row
                .copies
                .iter()
                .filter(|copy| copy.voter != id && members.get(&copy.node) == Some(&true));
            let opened = |copy| encode(&Call::Opened(self.partition, copy), &[]);
            join_all(others.map(|copy| {
                service
                    .links
                    .call(&copy.node, Urgency::Slow(OPENED_WITHIN), opened(copy.voter))
            }))
            .await;
        } else {
            sleep(FOUNDER_WAIT).await;
        }
        let _exists = self.replica.found(&row.founding.voters).await;
    }

    pub(super) fn report(&self) -> CopyReport {
        let (status, id) = (self.replica.status(), self.replica.id());
        let leadership = self.replica.is_leased(status.term).then(|| {
            let followers = status.followers.iter();
            let leading = locked(&self.leading);
            Leadership {
                term: status.term,
                current: followers
                    .clone()
                    .filter(|(_, one)| one.is_current)
                    .map(|(id, _)| *id)
                    .chain([id])
                    .collect(),
                lost: followers
                    .filter(|(_, one)| one.has_lost_entries)
                    .map(|(id, _)| *id)
                    .collect(),
                voters: status.voters.clone(),
                is_settled: leading.is_settled,
                is_open: leading.ledger.is_some(),
            }
        });
        CopyReport {
            voter: id,
            last: status.last,
            agents: self.rows.agent_count(),
            is_prepared: self.is_prepared(),
            lacks_secret: self.lacks_secret(),
            damage: None,
            leadership,
        }
    }
}
