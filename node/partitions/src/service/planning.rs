//! Changes the layout while this node leads the control group: creates partitions, and replaces and balances their copies.

use std::{sync::Arc, time::Duration};

use caxton_actors::ports::PartitionId;
use caxton_capabilities::Name;
use caxton_metadata::{Change, CommitError, Constraint, PartitionRow};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use super::{
    handle::CopyService,
    links::Urgency,
    wire::{Call, decode, encode},
};
use crate::{
    layout::{CONSTRAINED, Layout, unconstrained},
    locked,
    planner::{COPIES, Planner, Presence},
    ports::{CallError, Refusal},
};

const PLAN_EVERY: Duration = Duration::from_millis(500);

/// The copies of a node that has been down for this long are replaced, if another node can take them. A reboot is shorter.
const LOST_AFTER: Duration = Duration::from_secs(300);

/// How long a creation waits for a leader of the control group.
const CREATED_WITHIN: Duration = Duration::from_secs(5);

const NO_LEADER: &str = "no node leads the control group now";

/// A partition that is created when its first agent is deployed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Creation {
    /// One without a constraint, and the node that should lead it.
    Hashed(PartitionId, Option<Name>),
    /// One of the three partitions with this constraint, by its position among them.
    Constrained(Constraint, usize),
}

impl Creation {
    fn existing(&self, layout: &Layout) -> Option<PartitionId> {
        match self {
            Self::Hashed(id, _) => layout.partitions.contains_key(id).then_some(*id),
            Self::Constrained(constraint, position) => {
                let mut same = layout
                    .partitions
                    .iter()
                    .filter(|(_, row)| row.constraint == *constraint);
                same.nth(*position).map(|(id, _)| *id)
            }
        }
    }
}

impl CopyService {
    /// What this node knows, with the reports that it has.
    pub fn planner(&self) -> Planner {
        let (members, mut down_since) = (self.cluster().members(), locked(&self.down_since));
        down_since.retain(|node, _| members.get(node) == Some(&false));
        let members = members.into_iter().map(|(node, is_up)| {
            let since =
                (!is_up).then(|| *down_since.entry(node.clone()).or_insert_with(Instant::now));
            let presence = match since.map(|since| since.elapsed() >= LOST_AFTER) {
                None => Presence::Up,
                Some(false) => Presence::Down,
                Some(true) => Presence::Lost,
            };
            (node, presence)
        });
        let members = members.collect();
        drop(down_since);
        let mut reports = self.reports();
        reports
            .0
            .insert(self.own().clone(), Arc::new(self.report()));
        Planner {
            layout: Layout::clone(&self.layout()),
            members,
            reports,
        }
    }

    fn leads_control_group(&self) -> bool {
        self.cluster().leader().as_ref() == Some(self.own())
    }

    pub(super) async fn plan(self: Arc<Self>) {
        loop {
            sleep(PLAN_EVERY).await;
            let disk = *locked(&self.disk_id);
            if let Some(disk) = disk {
                self.publish_disk(disk).await;
            }
            if !self.leads_control_group() || self.layout().partitions.is_empty() {
                locked(&self.down_since).clear();
                continue;
            }
            let _planning = self.planning.lock().await;
            let mut planner = self.planner();
            let rows = planner.revise();
            if let Err(error) = self.write(&planner.layout, rows).await {
                tracing::debug!(%error, "the copies of partitions are not changed yet");
            }
        }
    }

    /// Writes rows of partitions, unless one of them has changed since `layout`.
    async fn write(
        &self,
        layout: &Layout,
        rows: Vec<(PartitionId, PartitionRow)>,
    ) -> Result<(), CommitError> {
        let mut change = Change::default();
        for (id, row) in rows {
            change.conditions.push((
                PartitionRow::name(id),
                layout.revisions.get(&id).copied().unwrap_or(0),
            ));
            change
                .writes
                .push((PartitionRow::name(id), Some(row.encode())));
        }
        if change.writes.is_empty() {
            Ok(())
        } else {
            self.cluster().commit(change).await
        }
    }

    /// The partition, which is created if it does not exist.
    pub async fn partition(&self, creation: Creation) -> Result<PartitionId, String> {
        let (deadline, mut revision) = (Instant::now() + CREATED_WITHIN, self.revision.clone());
        let mut reason = NO_LEADER.to_owned();
        while Instant::now() < deadline {
            revision.mark_unchanged();
            if let Some(id) = creation.existing(&self.layout()) {
                return Ok(id);
            }
            match self.cluster().leader() {
                Some(leader) if leader == *self.own() => match self.create(&creation).await {
                    Ok(id) => return Ok(id),
                    Err(Refusal::Other(reason)) => return Err(reason),
                    Err(Refusal::NotLeader) => {}
                },
                Some(leader) => {
                    let item = encode(&Call::Create(creation.clone()), &[]);
                    match self.links.call(&leader, Urgency::Commit, item).await {
                        Ok(answer) => drop(decode::<PartitionId>(&answer)?),
                        Err(CallError::Refused(Refusal::Other(reason))) => return Err(reason),
                        Err(CallError::Refused(Refusal::NotLeader)) => {}
                        Err(error) => reason = error.to_string(),
                    }
                }
                None => {}
            }
            let _changed_or_due = timeout(PLAN_EVERY / 5, revision.changed()).await;
        }
        Err(reason)
    }

    pub(super) async fn create(&self, creation: &Creation) -> Result<PartitionId, Refusal> {
        let _planning = self.planning.lock().await;
        loop {
            let planner = self.planner();
            if let Some(id) = creation.existing(&planner.layout) {
                return Ok(id);
            }
            if !self.leads_control_group() {
                return Err(Refusal::NotLeader);
            }
            let (id, row) = match creation {
                Creation::Hashed(id, leader) if unconstrained().any(|one| one == *id) => {
                    (*id, planner.create(Constraint::default(), leader.as_ref()))
                }
                Creation::Constrained(constraint, position)
                    if *position < COPIES && !constraint.is_empty() =>
                {
                    let mut free = CONSTRAINED.map(PartitionId);
                    let free = free.find(|id| !planner.layout.partitions.contains_key(id));
                    let id = free.ok_or(
                        "the cluster has too many different placements: use one that exists",
                    )?;
                    // Each of them has another leader.
                    let mut row = planner.create(constraint.clone(), None);
                    if let Some(row) = &mut row {
                        let same = planner
                            .layout
                            .partitions
                            .values()
                            .filter(|other| other.constraint == *constraint);
                        let leaders: Vec<_> = same
                            .filter_map(|other| other.copies.first())
                            .map(|copy| &copy.node)
                            .collect();
                        let idle = row
                            .copies
                            .iter()
                            .map(|copy| &copy.node)
                            .find(|node| !leaders.contains(node))
                            .cloned();
                        *row = planner
                            .create(constraint.clone(), idle.as_ref())
                            .unwrap_or_else(|| row.clone());
                    }
                    (id, row)
                }
                Creation::Hashed(..) | Creation::Constrained(..) => {
                    return Err(super::wire::MALFORMED.into());
                }
            };
            let row = row.ok_or("most of the nodes that would have its copies are down")?;
            self.write(&planner.layout, vec![(id, row)])
                .await
                .map_err(|error| error.to_string())?;
        }
    }

    /// Begins all partitions again that have lost their majority for good. Returns them, each with the node whose copy it
    /// continues. Call it on the leader of the control group.
    pub async fn recover(
        &self,
        dry_run: bool,
    ) -> Result<Vec<(PartitionId, Option<Name>)>, CommitError> {
        self.refresh_reports().await;
        let _planning = self.planning.lock().await;
        let planner = self.planner();
        let ids = planner.layout.partitions.keys();
        let rows: Vec<_> = ids
            .filter_map(|id| Some((*id, planner.recover(*id)?)))
            .collect();
        let source =
            |row: &PartitionRow| Some(row.founding.from.and(row.copies.first())?.node.clone());
        let recovered = rows.iter().map(|(id, row)| (*id, source(row))).collect();
        if !dry_run {
            self.write(&planner.layout, rows).await?;
        }
        Ok(recovered)
    }
}
