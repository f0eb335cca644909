//! Exchanges reports with the other members, and derives the leader of each partition from them and from this node's copies.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, OnceLock, Weak},
    time::Duration,
};

use caxton_actors::ports::PartitionId;
use caxton_capabilities::Name;
use caxton_consensus::VoterId;
use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use tokio::time::{Instant, interval, sleep, timeout};

use super::{
    handle::CopyService,
    links::Urgency,
    wire::{Call, decode, encode},
};
use crate::{
    locked,
    ports::Host,
    report::{CopyReport, Fitness, Report, Reports},
};

/// The longest and the shortest time between two reports to a member.
const REPORT_EVERY: (Duration, Duration) = (Duration::from_secs(2), Duration::from_millis(5));

/// Reports and claims are valid for this long.
const VALID_FOR: Duration = Duration::from_secs(5);

struct Received {
    report: Arc<Report>,
    at: Instant,
    fit_since: Instant,
}

/// A node leads a partition.
struct Claim {
    node: Name,
    /// A later leader has a higher one.
    rank: (u64, VoterId),
    at: Instant,
}

/// What this node has learned of the others.
#[derive(Default)]
pub(super) struct Peers {
    host: OnceLock<Weak<dyn Host>>,
    reports: Mutex<BTreeMap<Name, Received>>,
    claims: Mutex<BTreeMap<PartitionId, Claim>>,
}

impl Peers {
    pub(super) fn connect(&self, host: &Arc<dyn Host>) {
        let _once = self.host.set(Arc::downgrade(host));
    }

    pub(super) fn host(&self) -> Option<Arc<dyn Host>> {
        self.host.get()?.upgrade()
    }

    /// INVARIANT: called while the claims are locked, so that the host learns changes in their order.
    fn publish(&self, partition: PartitionId, leader: Option<&Name>) {
        if let Some(host) = self.host() {
            host.set_leader(partition, leader.cloned());
        }
    }

    fn forget_claims(&self, mut is_void: impl FnMut(PartitionId, &Claim) -> bool) {
        let mut claims = locked(&self.claims);
        for (partition, _) in claims.extract_if(.., |partition, claim| is_void(*partition, claim)) {
            self.publish(partition, None);
        }
    }
}

impl CopyService {
    /// The node that leads a partition, as far as this one knows.
    pub fn leader_of(&self, partition: PartitionId) -> Option<Name> {
        Some(locked(&self.peers.claims).get(&partition)?.node.clone())
    }

    /// Notes that a copy leads in `term`, unless a later leader is known.
    pub(super) fn claim(&self, partition: PartitionId, term: u64, voter: VoterId) {
        let layout = self.layout();
        let Some(row) = layout.partitions.get(&partition) else {
            return;
        };
        let Some(copy) = row.copy(voter) else { return };
        let (mut claims, rank) = (locked(&self.peers.claims), (term, voter));
        // A partition that has begun again can have a lower term.
        if claims
            .get(&partition)
            .is_none_or(|known| known.rank <= rank || row.copy(known.rank.1).is_none())
        {
            claims.insert(
                partition,
                Claim {
                    node: copy.node.clone(),
                    rank,
                    at: Instant::now(),
                },
            );
            self.peers.publish(partition, Some(&copy.node));
        }
    }

    /// Notes that this node no longer leads a partition.
    pub(super) fn resign(&self, partition: PartitionId) {
        self.peers
            .forget_claims(|id, claim| id == partition && claim.node == *self.own());
        self.changed.send_replace(());
    }

    pub(super) fn report(&self) -> Report {
        let mut copies: BTreeMap<_, _> = self
            .copies()
            .iter()
            .map(|copy| (copy.partition, copy.report()))
            .collect();
        if let Some(session) = &*self.session.load() {
            for (partition, (voter, reason)) in locked(&session.damaged).clone() {
                let damage = Some(reason);
                copies.insert(
                    partition,
                    CopyReport {
                        voter,
                        last: (0, 0),
                        agents: 0,
                        is_prepared: false,
                        lacks_secret: false,
                        damage,
                        leadership: None,
                    },
                );
            }
        }
        Report {
            fitness: self.fitness(),
            trouble: self.trouble(),
            copies,
        }
    }

    /// The valid reports of the other members.
    pub(super) fn reports(&self) -> Reports {
        let received = locked(&self.peers.reports);
        let valid = received
            .iter()
            .filter(|(_, one)| one.at.elapsed() < VALID_FOR);
        Reports(
            valid
                .map(|(node, one)| (node.clone(), Arc::clone(&one.report)))
                .collect(),
        )
    }

    /// Whether a member has answered the last exchange of reports, and so runs.
    pub fn has_report(&self, node: &Name) -> bool {
        locked(&self.peers.reports)
            .get(node)
            .is_some_and(|one| one.at.elapsed() < VALID_FOR)
    }

    /// For how long a member has been fit to lead.
    pub(super) fn fit_for(&self, node: &Name) -> Duration {
        locked(&self.peers.reports)
            .get(node)
            .map_or(Duration::ZERO, |one| one.fit_since.elapsed())
    }

    pub(super) fn receive_report(&self, from: &Name, mut report: Report) {
        let (layout, now) = (self.layout(), Instant::now());
        report
            .copies
            .retain(|partition, _| layout.has_copy(*partition, from));
        for (partition, copy) in &report.copies {
            let row = layout
                .partitions
                .get(partition)
                .and_then(|row| row.copy(copy.voter));
            if let Some(leadership) = &copy.leadership
                && row.is_some_and(|row| row.node == *from)
            {
                self.claim(*partition, leadership.term, copy.voter);
            }
        }
        let mut received = locked(&self.peers.reports);
        let is_fit = |report: &Report| report.fitness == Fitness::Fit && report.trouble.is_none();
        let before = received
            .get(from)
            .filter(|one| now - one.at < VALID_FOR && is_fit(&one.report));
        let fit_since = before.map_or(now, |one| one.fit_since);
        received.insert(
            from.clone(),
            Received {
                report: Arc::new(report),
                at: now,
                fit_since,
            },
        );
    }

    async fn exchange(&self, member: &Name) {
        let item = encode(&Call::Exchange(self.report()), &[]);
        let answer = self.links.call(member, Urgency::Immediate, item).await;
        match answer.ok().and_then(|answer| Some(decode(&answer).ok()?.0)) {
            Some(report) => self.receive_report(member, report),
            None => drop(locked(&self.peers.reports).remove(member)),
        }
    }

    /// Asks all running members for their reports. Those that do not answer within a second have none afterwards.
    pub async fn refresh_reports(&self) {
        let members = self.cluster().members();
        locked(&self.peers.reports).retain(|node, _| members.get(node) == Some(&true));
        let others = members
            .iter()
            .filter(|(node, is_up)| **is_up && *node != self.own());
        join_all(others.map(|(node, _)| self.exchange(node))).await;
    }

    /// Reports to all members, and keeps this node's row up to date.
    pub(super) async fn inform_members(self: Arc<Self>) {
        let (mut informed, mut tasks) = (BTreeSet::new(), FuturesUnordered::new());
        let mut ticks = interval(REPORT_EVERY.0 / 4);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                Some(left) = tasks.next() => drop(informed.remove(&left)),
                _ = ticks.tick() => {}
            }
            self.peers.forget_claims(|_, claim| {
                claim.node != *self.own() && claim.at.elapsed() > VALID_FOR
            });
            let members = self.cluster().members().into_keys();
            for member in members
                .filter(|member| member != self.own() && !self.layout().partitions.is_empty())
            {
                if informed.insert(member.clone()) {
                    tasks.push(self.inform(member));
                }
            }
        }
    }

    /// Reports to a member while this node has copies, and returns its name when it has left.
    async fn inform(&self, member: Name) -> Name {
        let (mut changes, mut is_first) = (self.changed.subscribe(), true);
        while let Some(is_up) = self.cluster().members().get(&member).copied() {
            changes.mark_unchanged();
            if is_up && (is_first || self.layout().copies_on(self.own()) > 0) {
                self.exchange(&member).await;
                is_first = false;
            }
            sleep(REPORT_EVERY.1).await;
            let _changed_or_due = timeout(REPORT_EVERY.0, changes.changed()).await;
        }
        self.links.forget(&member);
        locked(&self.peers.reports).remove(&member);
        member
    }
}
