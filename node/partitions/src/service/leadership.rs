//! The time in which a copy leads: it runs the partition's agents, changes its members, and hands over.
//!
//! INVARIANT: a term begins with an empty entry. When that is committed, all entries of earlier terms are applied or can
//! never be, so the agents start from the partition's true state.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use caxton_consensus::{Replica, TICK, VoterId, partition::commit};
use caxton_store::{StoredLedger, copies::Replication};
use futures_util::future::BoxFuture;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};

use super::{
    copy::{Handover, Leading, LocalCopy},
    handle::CopyService,
    links::Urgency,
    wire::{Call, encode},
};
use crate::{
    locked,
    ports::{Agents, CallError, Host},
};

/// A leader stops its agents when no majority has answered for this long. It has committed nothing meanwhile.
const UNCONFIRMED_MAX: Duration = Duration::from_millis(2_500);

/// A leader whose successor has not taken over commits nothing. After this time it is opened again, which ends its term.
const STUCK_AFTER: Duration = Duration::from_secs(2);

/// How long a handover waits for the election of the successor.
const ELECTED_WITHIN: Duration = Duration::from_millis(500);

/// The pause between two steps towards other members, and the longest step.
const STEP: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(5));

/// Commits the entries of one term.
struct Commits {
    replica: Replica,
    term: u64,
    service: Arc<CopyService>,
}

impl Replication for Commits {
    fn commit(&self, entry: Vec<u8>) -> BoxFuture<'_, bool> {
        Box::pin(commit(&self.replica, self.term, entry))
    }

    fn is_leased(&self) -> bool {
        self.replica.is_leased(self.term)
    }

    fn is_disk_short(&self) -> bool {
        self.service.is_disk_short.load(Ordering::Acquire)
    }
}

impl LocalCopy {
    /// Leads whenever this copy is elected. Returns when it is stopped, or must be opened again.
    pub(super) async fn lead(&self, service: &Arc<CopyService>, host: &Arc<dyn Host>) {
        let (mut changes, mut refused_since) = (self.changed.subscribe(), None);
        while !self.stop.is_cancelled() {
            changes.mark_unchanged();
            let status = self.replica.status();
            if status.live_leader != Some(self.replica.id()) {
                refused_since = None;
                // The engine can publish the change of its role after the notification.
                self.stop
                    .run_until_cancelled(timeout(8 * TICK, changes.changed()))
                    .await;
                continue;
            }
            let has_begun = tokio::select! {
                is_committed = commit(&self.replica, status.term, Vec::new()) => is_committed,
                () = self.deposed(status.term, Duration::MAX) => false,
            };
            if has_begun {
                refused_since = None;
                self.lead_term(service, host, status.term).await;
            } else if refused_since.get_or_insert_with(Instant::now).elapsed() > STUCK_AFTER {
                return;
            } else {
                let _changed_or_due = timeout(TICK / 10, changes.changed()).await;
            }
        }
    }

    /// Returns when this copy is stopped, no longer leads in `term`, or was not confirmed for `unconfirmed_max`.
    async fn deposed(&self, term: u64, unconfirmed_max: Duration) {
        let mut changes = self.changed.subscribe();
        let leads = || {
            let status = self.replica.status();
            let is_confirmed = self
                .replica
                .confirmed_ago(term)
                .is_none_or(|ago| ago < unconfirmed_max);
            status.live_leader == Some(self.replica.id()) && status.term == term && is_confirmed
        };
        while leads()
            && self
                .stop
                .run_until_cancelled(timeout(2 * TICK, changes.changed()))
                .await
                .is_some()
        {}
    }

    async fn lead_term(&self, service: &Arc<CopyService>, host: &Arc<dyn Host>, term: u64) {
        let commits = Commits {
            replica: self.replica.clone(),
            term,
            service: Arc::clone(service),
        };
        let options = (service.parts.options).for_one_of(service.layout().copies_on(service.own()));
        let clock = Arc::clone(&service.parts.clock);
        let (ledger, writer) = self.rows.lead(Arc::new(commits), &options, clock);
        let ledger = ledger.with_sealing(service.parts.sealing.clone());
        let agents = Arc::clone(host).agents(self.partition, ledger.clone());
        let serving = async {
            if let Err(error) = agents.load().await {
                tracing::warn!(
                    partition = self.partition.0,
                    error,
                    "the agents of a partition are not loaded yet"
                );
                sleep(4 * TICK).await;
                return None;
            }
            let (requests, handovers) = mpsc::channel(1);
            *locked(&self.leading) = Leading {
                ledger: Some(ledger.clone()),
                handovers: Some(requests),
                is_settled: false,
            };
            tracing::debug!(
                partition = self.partition.0,
                term,
                "this node leads a partition"
            );
            let announce = async {
                service.claim(self.partition, term, self.replica.id());
                service.changed.send_replace(());
                self.converge(service, term).await;
            };
            // In this order: the agents receive messages before the others learn of it.
            tokio::select! {
                biased;
                () = agents.run(self.take_carried()) => None,
                () = announce => None,
                handover = self.hand_over(service, &**host, &*agents, &ledger, handovers) => handover,
            }
        };
        let handover = tokio::select! {
            () = writer => None,
            () = self.deposed(term, UNCONFIRMED_MAX) => None,
            handover = serving => handover,
        };
        *locked(&self.leading) = Leading::default();
        if let Some(handover) = &handover {
            self.replica.hand_over(handover.to.voter).await;
        }
        service.resign(self.partition);
        agents.release(true).await;
        host.refuse(agents.take_carried());
        if handover.is_some() {
            let _late = timeout(ELECTED_WITHIN, self.deposed(term, Duration::MAX)).await;
        }
    }

    /// Waits for a request to hand over. Then stops the agents, and sends their waiting messages to the successor.
    async fn hand_over(
        &self,
        service: &CopyService,
        host: &dyn Host,
        agents: &dyn Agents,
        ledger: &StoredLedger,
        mut requests: mpsc::Receiver<Handover>,
    ) -> Option<Handover> {
        let handover = loop {
            let handover = requests.recv().await?;
            if agents.release(false).await {
                break handover;
            }
        };
        // Senders whose messages are being stored would otherwise have to repeat them.
        let _deposed = ledger.flush().await;
        let carried = agents.take_carried();
        if !carried.is_empty() {
            let item = encode(&Call::Carry(self.partition, carried.clone()), &[]);
            let sent = service
                .links
                .call(&handover.to.node, Urgency::Immediate, item)
                .await;
            if let Err(CallError::Unsent(_) | CallError::Refused(_)) = sent {
                host.refuse(carried);
            }
        }
        Some(handover)
    }

    /// Makes the copies in the partition's row the voters of its group. Never returns.
    async fn converge(&self, service: &CopyService, term: u64) {
        let (mut revision, mut settled) = (service.revision.clone(), BTreeSet::new());
        loop {
            revision.mark_unchanged();
            let layout = service.layout();
            let row = layout.partitions.get(&self.partition);
            let wanted: BTreeSet<_> = row
                .iter()
                .flat_map(|row| &row.copies)
                .map(|copy| copy.voter)
                .collect();
            let Some(row) = row.filter(|_| wanted != settled) else {
                if revision.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
                continue;
            };
            settled.clear();
            locked(&self.leading).is_settled = false;
            let status = self.replica.status();
            // A row that does not know all members is older than the group.
            if status
                .voters
                .union(&status.learners)
                .all(|voter| voter.0 < row.next_voter)
            {
                let reports = service.reports();
                let is_ready = |voter: VoterId| {
                    row.copy(voter)
                        .and_then(|copy| reports.of(self.partition, copy))
                        .is_some_and(|copy| copy.is_prepared)
                };
                let is_finished = timeout(STEP.1, self.replica.converge(&wanted, is_ready))
                    .await
                    .is_ok();
                if is_finished
                    && status.voters == wanted
                    && status.learners.is_empty()
                    && commit(&self.replica, term, Vec::new()).await
                {
                    settled = wanted;
                    locked(&self.leading).is_settled = true;
                    service.changed.send_replace(());
                    continue;
                }
            }
            sleep(STEP.0).await;
        }
    }
}
