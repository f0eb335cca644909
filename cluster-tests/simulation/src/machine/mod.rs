//! What a node runs on.
//!
//! - `host`: a machine, with its clock, its disks and its process
//! - `file`: a file whose unflushed writes can be lost or torn; `disk`: the files of a log and a database, and their faults
//! - `replica_disk`: such a disk under the replicas of partitions
//! - `network`: packets, and their faults; `calls`: calls between nodes; `lanes`: messages between their gateways
//! - `gossip`: which members a node takes for alive

pub(crate) mod calls;
pub(crate) mod disk;
mod file;
pub(crate) mod gossip;
pub(crate) mod host;
pub(crate) mod lanes;
pub(crate) mod network;
pub(crate) mod replica_disk;

pub(crate) use host::NodeId;
