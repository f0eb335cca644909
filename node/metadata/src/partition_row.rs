//! The content of the rows `partitions/NUMBER`, which the leader writes, and `disks/NODE`, which each node writes.

use std::collections::{BTreeMap, BTreeSet};

use caxton_actors::ports::PartitionId;
use caxton_capabilities::Name;
use caxton_consensus::VoterId;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::codec::decode;

/// The rows of partitions start with this.
pub const PARTITIONS: &str = "partitions/";

/// The rows of disks start with this.
pub const DISKS: &str = "disks/";

/// The format of both. A later version may add fields at the end.
const VERSION: u8 = 1;

/// The nodes on which the copies of a partition may lie.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Constraint {
    /// Empty for all.
    pub nodes: BTreeSet<Name>,
    /// Labels that each of them must have.
    pub labels: BTreeMap<String, String>,
}

impl Constraint {
    /// Whether every node matches.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty() && self.labels.is_empty()
    }

    #[must_use]
    pub fn admits(&self, node: &Name, disk: &DiskRow) -> bool {
        let has = |(key, value): (&String, &String)| disk.labels.get(key) == Some(value);
        (self.nodes.is_empty() || self.nodes.contains(node)) && self.labels.iter().all(has)
    }
}

/// One copy of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyRow {
    /// Its member of the partition's group.
    pub voter: VoterId,
    pub node: Name,
    /// The disk of that node. On another one the copy does not exist.
    pub disk: u64,
}

/// How the group of a partition began, or began again after the loss of its majority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    pub voters: BTreeSet<VoterId>,
    /// The former member whose copy the only voter continues.
    pub from: Option<VoterId>,
}

/// Where a partition lies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionRow {
    pub constraint: Constraint,
    /// The copies that it should have. The first one should lead.
    pub copies: Vec<CopyRow>,
    /// Copies that vote until the others have replaced them.
    pub leaving: Vec<CopyRow>,
    pub founding: Founding,
    /// The id of the next copy.
    pub next_voter: u64,
}

/// A node's disk for partitions, and what placement needs to know of the node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskRow {
    /// Random. An empty, damaged or restored disk gets a new one.
    pub id: u64,
    /// Counts the starts of the node with this disk. A disk with a lower number is from a backup.
    pub starts: u64,
    pub labels: BTreeMap<String, String>,
    /// Whether the node is about to leave the cluster, and should have no copies.
    pub is_leaving: bool,
}

fn encode(row: &impl Serialize) -> Vec<u8> {
    // Values without floats always have an encoding.
    postcard::to_vec(&(VERSION, row)).unwrap_or_default()
}

fn decode_row<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    decode(bytes.strip_prefix(&[VERSION])?).ok()
}

impl PartitionRow {
    #[must_use]
    pub fn name(partition: PartitionId) -> String {
        format!("{PARTITIONS}{partition}")
    }

    /// The partition of the row with this name.
    #[must_use]
    pub fn id(name: &str) -> Option<PartitionId> {
        name.strip_prefix(PARTITIONS)?.parse().ok().map(PartitionId)
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// `None` if the row is malformed, or has a later format.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode_row(bytes)
    }

    /// All copies, the leaving ones last.
    pub fn all(&self) -> impl Iterator<Item = &CopyRow> + Clone {
        self.copies.iter().chain(&self.leaving)
    }

    #[must_use]
    pub fn has_copy(&self, node: &str) -> bool {
        self.all().any(|copy| copy.node.as_str() == node)
    }

    /// The copy with this member of the group.
    #[must_use]
    pub fn copy(&self, voter: VoterId) -> Option<&CopyRow> {
        self.all().find(|copy| copy.voter == voter)
    }
}

impl DiskRow {
    #[must_use]
    pub fn name(node: &Name) -> String {
        format!("{DISKS}{node}")
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// `None` if the row is malformed, or has a later format.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode_row(bytes)
    }
}
