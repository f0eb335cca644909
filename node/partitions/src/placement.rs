//! Chooses the partition of a new agent.
//!
//! Decision: by the hash of the address, not of the id. So two deployments of one name meet on one leader, and a repeated one
//! finds the first.
//!
//! Decision: one partition for each node. An entry costs its three nodes as much as a dozen requests, so few partitions with large
//! entries are several times as fast as many with small ones. So agents must move when nodes join: see `splits`.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use caxton_actors::ports::{Digest, PartitionId};
use caxton_capabilities::{Address, Name, Shard};
use caxton_metadata::Constraint;
use tokio::time::{Instant, sleep};

use crate::{calls::PartitionError, partitions::Partitions, planner::COPIES, service::Creation};

/// How long a deployment waits until a node that has just started or joined has published its disk.
const PUBLISHED_WITHIN: Duration = Duration::from_secs(3);

/// How long a deployment waits until its partition has moved to the nodes that it asks for.
const MOVED_WITHIN: Duration = Duration::from_secs(10);

/// Where an agent may run.
#[derive(Clone, Debug, Default)]
pub struct Placement {
    pub constraint: Constraint,
    /// Whether its leader should differ from those of similar agents.
    pub spread: bool,
}

fn hash(agent: &Address) -> u16 {
    let [first, second, ..] = Digest::of(agent.to_string().as_bytes()).0;
    u16::from_be_bytes([first, second])
}

/// The name without a number at its end: `worker` for `worker-2`.
fn stem(agent: &Address) -> &str {
    agent
        .agent
        .as_str()
        .trim_end_matches(|one: char| one.is_ascii_digit() || one == '-')
}

fn weight(agent: &Address, id: PartitionId) -> [u8; 32] {
    Digest::of(format!("{agent} {id}").as_bytes()).0
}

/// Sorts partitions by how well they suit an agent (rendezvous hashing). A further partition takes only its own share of the names.
fn ranked(agent: &Address, mut partitions: Vec<PartitionId>) -> Vec<PartitionId> {
    partitions.sort_by_cached_key(|id| Reverse(weight(agent, *id)));
    partitions
}

/// The same for the shards of an agent, which are too few for chance to balance them: no partition gets two more than another.
pub(crate) fn balanced(
    agent: &Address,
    partitions: &[PartitionId],
) -> BTreeMap<Shard, PartitionId> {
    let mut pairs: Vec<_> = Shard::all()
        .flat_map(|shard| partitions.iter().map(move |id| (shard, *id)))
        .collect();
    pairs.sort_by_cached_key(|(shard, id)| Reverse(weight(&agent.with_shard(*shard), *id)));
    let (mut placed, share) = (BTreeMap::new(), Shard::COUNT / partitions.len().max(1));
    for most in [share, share + 1] {
        for (shard, id) in &pairs {
            if placed.values().filter(|other| *other == id).count() < most {
                placed.entry(*shard).or_insert(*id);
            }
        }
    }
    placed
}

/// The partition that suits an agent or a shard best.
pub(crate) fn hashed(agent: &Address, partitions: &[PartitionId]) -> PartitionId {
    if let Some(shard) = agent.shard {
        return balanced(agent, partitions)
            .remove(&shard)
            .unwrap_or(PartitionId(1));
    }
    let best = partitions.iter().max_by_key(|id| weight(agent, **id));
    best.copied().unwrap_or(PartitionId(1))
}

impl Partitions {
    /// Whether all running members have published a disk, which each does right after its first start. Waits a moment for that.
    async fn has_all_disks(&self) -> bool {
        let deadline = Instant::now() + PUBLISHED_WITHIN;
        loop {
            let (layout, members) = (self.service.layout(), self.service.cluster().members());
            if members
                .iter()
                .all(|(node, is_up)| !is_up || layout.disks.contains_key(node))
            {
                return true;
            }
            if Instant::now() > deadline {
                return false;
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Whether a new agent belongs into a partition unless it is pinned. With fewer than three nodes copies would not help.
    pub async fn is_default(&self) -> bool {
        if !self.service.layout().partitions.is_empty() {
            return true;
        }
        self.service.cluster().members().len() >= COPIES && self.has_all_disks().await
    }

    /// Refuses a constraint that no member meets.
    pub async fn check(&self, constraint: &Constraint) -> Result<(), PartitionError> {
        if !self.has_all_disks().await && self.service.layout().partitions.is_empty() {
            let reason = "not all nodes can keep partitions yet: wait until all have started, or deploy with --pinned";
            return Err(PartitionError::Conflict(reason.to_owned()));
        }
        let (layout, members) = (self.service.layout(), self.service.cluster().members());
        if let Some(node) = constraint
            .nodes
            .iter()
            .find(|node| !members.contains_key(*node))
        {
            return Err(PartitionError::Invalid(format!(
                "unknown node `{node}`: caxton cluster members lists the nodes"
            )));
        }
        if layout
            .disks
            .iter()
            .any(|(node, disk)| members.contains_key(node) && constraint.admits(node, disk))
        {
            return Ok(());
        }
        let labels: Vec<String> = constraint
            .labels
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        Err(PartitionError::Invalid(format!(
            "no node has the labels {}: set node.labels in its configuration",
            labels.join(",")
        )))
    }

    /// The partition for a new agent, which is created if it does not exist.
    pub async fn place(
        &self,
        agent: &Address,
        placement: &Placement,
    ) -> Result<PartitionId, PartitionError> {
        self.check(&placement.constraint).await?;
        let partition = self.choose(agent, placement).await?;
        let deadline = Instant::now() + MOVED_WITHIN;
        // SECURITY: labels keep an agent on trusted nodes.
        while self.service.layout().is_misplaced(partition) {
            if Instant::now() > deadline {
                return Err(PartitionError::Unavailable(format!(
                    "partition {partition} has not moved to the matching nodes yet"
                )));
            }
            sleep(Duration::from_millis(20)).await;
        }
        Ok(partition)
    }

    /// The partition for each shard of an agent in `partition`, whose constraint they share.
    pub(crate) async fn place_shards(
        &self,
        agent: &Address,
        partition: PartitionId,
    ) -> Result<Vec<PartitionId>, PartitionError> {
        let constraint = self
            .service
            .layout()
            .partitions
            .get(&partition)
            .map(|row| row.constraint.clone());
        let placement = Placement {
            constraint: constraint.ok_or_else(|| PartitionError::no_leader(partition))?,
            spread: false,
        };
        let mut places = Vec::new();
        for shard in agent.shards() {
            places.push(self.place(&shard, &placement).await?);
        }
        Ok(places)
    }

    /// The number of members that can lead a new partition.
    pub(crate) fn ready_nodes(&self) -> usize {
        let (layout, members) = (self.service.layout(), self.service.cluster().members());
        let ready = members.iter().filter(|(node, is_up)| {
            **is_up && layout.disks.get(*node).is_some_and(|disk| !disk.is_leaving)
        });
        ready.count()
    }

    /// The partitions for agents without a constraint. Some may not exist yet.
    pub(crate) fn for_any_agent(&self) -> Vec<PartitionId> {
        (self.service.layout()).for_any_agent(self.ready_nodes().max(COPIES))
    }

    fn hashed(&self, agent: &Address) -> Creation {
        Creation::Hashed(hashed(agent, &self.for_any_agent()), None)
    }

    async fn choose(
        &self,
        agent: &Address,
        placement: &Placement,
    ) -> Result<PartitionId, PartitionError> {
        let create = async |creation| {
            let created = self.service.partition(creation).await;
            created.map_err(|reason| {
                PartitionError::Unavailable(format!(
                    "the agent's partition cannot be created: {reason}"
                ))
            })
        };
        let constrained = |position| Creation::Constrained(placement.constraint.clone(), position);
        match (placement.constraint.is_empty(), placement.spread) {
            (true, false) => create(self.hashed(agent)).await,
            (true, true) => create(self.spread(agent)).await,
            (false, false) => {
                create(constrained(
                    agent.shard.map_or(hash(agent).into(), Shard::index) % COPIES,
                ))
                .await
            }
            (false, true) => {
                let mut all = Vec::new();
                for position in 0..COPIES {
                    all.push(create(constrained(position)).await?);
                }
                let (layout, crowding) = (self.service.layout(), self.crowding(agent));
                let crowding = |id: &PartitionId| {
                    layout
                        .preferred_leader(*id)
                        .and_then(|node| crowding.get(node))
                        .copied()
                };
                Ok(all
                    .into_iter()
                    .min_by_key(crowding)
                    .unwrap_or(PartitionId(1)))
            }
        }
    }

    /// For each node, how many agents with the same stem and how many of the same tenant it should lead.
    fn crowding(&self, agent: &Address) -> BTreeMap<Name, (usize, usize)> {
        let (layout, mut crowding) = (
            self.service.layout(),
            BTreeMap::<Name, (usize, usize)>::new(),
        );
        for (other, row, _) in self.entries(&format!("{}/", agent.tenant)) {
            if let Some(node) = row
                .partition
                .filter(|_| other.shard.is_none())
                .and_then(|partition| layout.preferred_leader(partition.id))
            {
                let counts = crowding.entry(node.clone()).or_default();
                *counts = (
                    counts.0 + usize::from(stem(&other) == stem(agent)),
                    counts.1 + 1,
                );
            }
        }
        crowding
    }

    fn spread(&self, agent: &Address) -> Creation {
        let (layout, crowding) = (self.service.layout(), self.crowding(agent));
        let members = self.service.cluster().members().into_iter();
        let mut nodes: Vec<_> = members
            .filter(|(node, _)| layout.disks.get(node).is_some_and(|disk| !disk.is_leaving))
            .collect();
        nodes.sort_by_key(|(node, is_up)| (!is_up, crowding.get(node).copied()));
        let candidates = ranked(agent, self.for_any_agent());
        let free = (candidates.iter()).find(|id| !layout.partitions.contains_key(id));
        let led_by = |node: &Name| {
            let mut all = candidates.iter();
            let led = all.find(|id| layout.preferred_leader(**id) == Some(node));
            led.or(free).copied()
        };
        let chosen = nodes
            .into_iter()
            .find_map(|(node, _)| Some(Creation::Hashed(led_by(&node)?, Some(node))));
        chosen.unwrap_or_else(|| self.hashed(agent))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::layout::Layout;

    fn first(number: usize, partitions: usize) -> u16 {
        let agent = format!("acme/worker-{number}").parse().unwrap();
        ranked(&agent, Layout::default().for_any_agent(partitions))[0].0
    }

    #[test]
    fn shards_are_balanced_and_most_stay_when_a_partition_is_added() {
        let of = |agent: u32, count: u16| {
            balanced(
                &format!("acme/chat-{agent}").parse().unwrap(),
                &Vec::from_iter((1..=count).map(PartitionId)),
            )
        };
        for count in [3, 4, 7, 16, 20] {
            let mut moved = 0;
            for agent in 0..20 {
                let (before, after) = (of(agent, count), of(agent, count + 1));
                let loads = (1..=count).map(|id| before.values().filter(|one| one.0 == id).count());
                assert_eq!(before.len(), Shard::COUNT);
                assert!(loads.clone().max().unwrap() - loads.min().unwrap() <= 1);
                moved += Shard::all()
                    .filter(|shard| before[shard] != after[shard])
                    .count();
            }
            assert!(moved < 20 * Shard::COUNT * 2 / 5, "{moved} with {count}");
        }
    }

    #[test]
    fn addresses_spread_evenly_and_a_further_partition_takes_only_its_share() {
        for id in 1..=3 {
            let count = (0..900).filter(|number| first(*number, 3) == id).count();
            assert!((250..350).contains(&count), "{count}");
        }
        assert!((0..900).all(|number| [first(number, 3), 4].contains(&first(number, 4))));
    }

    #[test]
    fn cluster_of_more_than_64_nodes_has_a_partition_for_each() {
        let all = Layout::default().for_any_agent(100);
        assert_eq!((all.len(), all[63].0, all[64].0), (100, 64, 257));
    }

    #[test]
    fn numbered_agents_have_one_stem() {
        for name in ["acme/worker", "acme/worker-2", "acme/worker17"] {
            assert_eq!(stem(&name.parse().unwrap()), "worker");
        }
    }
}
