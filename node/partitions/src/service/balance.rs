//! Hands each partition to the node that should lead it: the first of its copies that is fit, current and stable, and has the
//! secrets of its agents.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use caxton_metadata::CopyRow;
use tokio::{sync::oneshot, time::sleep};

use super::{
    copy::{Handover, LocalCopy},
    handle::CopyService,
};
use crate::{locked, report::Fitness};

const BALANCE_EVERY: Duration = Duration::from_millis(500);

/// A node gets its partitions back when it has been fit for this long, so that one that fails repeatedly interrupts nothing.
const STABLE_AFTER: Duration = Duration::from_secs(5);

/// The pause after a handover, in which the successor loads the agents without another election beside it.
const SETTLED_AFTER: Duration = Duration::from_millis(10);

/// Rounds in which a node waits for busy agents and copies that lag: about two seconds.
const ROUNDS: (u32, Duration) = (40, Duration::from_millis(50));

impl CopyService {
    pub(super) async fn keep_balance(self: Arc<Self>) {
        loop {
            sleep(BALANCE_EVERY).await;
            self.balance().await;
        }
    }

    /// Hands over one partition after the other, so that each is interrupted for milliseconds.
    async fn balance(&self) {
        let _balancing = self.balancing.lock().await;
        for copy in self.copies() {
            let handovers = locked(&copy.leading).handovers.clone();
            if let Some(handovers) = handovers
                && let Some(to) = self.successor(&copy)
            {
                let (done, finished) = oneshot::channel();
                if handovers.try_send(Handover { to, _done: done }).is_ok() {
                    let _dropped = finished.await;
                    sleep(SETTLED_AFTER).await;
                }
            }
        }
    }

    /// The copy that should lead instead of this one.
    fn successor(&self, own: &LocalCopy) -> Option<CopyRow> {
        let (layout, id, fitness) = (self.layout(), own.replica.id(), self.fitness());
        let row = layout.partitions.get(&own.partition)?;
        let position = row.copies.iter().position(|copy| copy.voter == id);
        let lacks_secret = own.lacks_secret();
        if fitness == Fitness::Fit && position == Some(0) && !lacks_secret {
            return None;
        }
        let (status, reports) = (own.replica.status(), self.reports());
        // Balance can wait for the end of a call that cannot be undone.
        let may_wait = fitness == Fitness::Fit
            && self
                .peers
                .host()
                .is_some_and(|host| host.is_calling_out(own.partition));
        let candidates = row.copies.iter().enumerate().filter_map(|(rank, copy)| {
            let is_current = status.followers.get(&copy.voter)?.is_current
                && status.voters.contains(&copy.voter);
            let other = reports.0.get(&copy.node)?.fitness;
            let report = reports.of(own.partition, copy)?;
            let is_prepared = report.is_prepared || fitness == Fitness::Stopping;
            let status = (other, report.lacks_secret);
            let is_better = match position {
                Some(position) => {
                    status < (fitness, lacks_secret)
                        || (status == (Fitness::Fit, lacks_secret)
                            && rank < position
                            && !may_wait
                            && self.fit_for(&copy.node) >= STABLE_AFTER)
                }
                None => other < Fitness::Stopping,
            };
            (is_current && is_prepared && is_better).then_some((status, rank, copy))
        });
        candidates
            .min_by_key(|(status, rank, _)| (*status, *rank))
            .map(|(_, _, copy)| copy.clone())
    }

    /// Hands over all partitions that a fitter node can lead, and returns how many remain. Call it when this node is drained.
    ///
    /// # Cancel safety
    /// Safe: a handover that has begun goes on.
    pub async fn hand_over(&self) -> usize {
        if !self.copies().is_empty() {
            self.refresh_reports().await;
        }
        for _ in 0..ROUNDS.0 {
            self.balance().await;
            let (layout, reports, fitness) = (self.layout(), self.reports(), self.fitness());
            let has_fitter_node = |copy: &Arc<LocalCopy>| {
                let mut others = layout
                    .partitions
                    .get(&copy.partition)
                    .into_iter()
                    .flat_map(|row| &row.copies);
                others.any(|other| {
                    reports
                        .0
                        .get(&other.node)
                        .is_some_and(|report| report.fitness < fitness && report.trouble.is_none())
                })
            };
            if !self
                .copies()
                .iter()
                .any(|copy| copy.ledger().is_some() && has_fitter_node(copy))
            {
                break;
            }
            sleep(ROUNDS.1).await;
        }
        self.ledgers().len()
    }

    /// [`Self::hand_over`] for a node that is about to stop.
    pub async fn retire(&self) {
        self.is_stopping.store(true, Ordering::Release);
        self.hand_over().await;
    }
}
