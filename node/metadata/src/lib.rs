//! The state that the whole cluster agrees on: rows by name, changed in transactions by the control group.
//!
//! Every node has it. A single node is a group of one, on the same path. In a cluster, one, three or five nodes vote; all others
//! follow them. Any node can read, and can commit what it may write.
//!
//! | module | responsibility |
//! |---|---|
//! | `control_state` | the handle: open, read, stop |
//! | `role` | who leads, and whether this node may act as the leader |
//! | `commit` | commits transactions from any node |
//! | `serve` | answers the calls of other members |
//! | `change`, `rows` | transactions, and how they change the rows (pure) |
//! | `permission` | which rows a member may write (pure) |
//! | `published` | the rows as readers get them |
//! | `news`, `follow` | nodes outside the group copy its rows |
//! | `copy_file` | the rows on the disk of each node |
//! | `catching_up` | whether this node has had the leader's rows since its start |
//! | `candidates`, `voters`, `members` | the leader chooses the members of the group |
//! | `health` | whether the group can lose a node now, and whether a member answers |
//! | `renewal` | the only voter was restored from a backup: the other nodes copy its rows again |
//! | `divergence` | most voters were restored from backups: the rows of the other nodes are replaced |
//! | `survivor` | most voters are lost: the group continues on one member |
//! | `take_part` | this node's part in the group: its disk, and whether it may vote after a start |
//! | `network`, `messages`, `transport` | calls over the mesh |
//! | `agent_row`, `partition_row`, `state_row`, `node_keys`, `voter_row`, `voter_file`, `codec` | formats |
//! | `usage` | what agents have used of their daily budgets |
//! | `propagation` | the members on which a change is in effect |
#![forbid(unsafe_code)]
#![expect(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "a name that needs no comment has none, and errors are documented where they are defined"
)]

mod agent_row;
mod candidates;
mod catching_up;
mod change;
pub mod codec;
mod commit;
mod control_state;
mod copy_file;
mod divergence;
mod follow;
#[cfg(any(test, fuzzing))]
#[path = "../fuzz/mod.rs"]
pub mod fuzz;
mod group_views;
mod health;
mod members;
mod messages;
mod network;
mod news;
mod node_keys;
mod partition_row;
mod permission;
mod propagation;
mod published;
mod renewal;
mod role;
mod rows;
mod serve;
pub mod state_row;
mod survivor;
mod take_part;
#[cfg(test)]
mod tests;
mod transport;
pub mod usage;
mod voter_file;
mod voter_row;
mod voters;

pub use agent_row::{AGENTS, AgentRow, DecodeAgentError, InPartition};
pub use change::{Change, CommitError, Row};
pub use control_state::{ControlParts, ControlState, OpenControlError, control_folder};
pub use copy_file::copied_rows;
pub use copy_file::is_copy_unsaved;
pub use network::Network;
pub use node_keys::NodeKeys;
pub use partition_row::{Constraint, CopyRow, DISKS, DiskRow, Founding, PARTITIONS, PartitionRow};
pub use permission::{ACCESS, ACCESS_KEY, ERASED, ERASURES, GATEWAYS, ISSUERS};
pub use propagation::Propagation;
pub use published::{Changes, Cursor};
pub use role::Role;
pub use survivor::{Survivor, SurvivorError};
pub use take_part::{is_folder_of_only_voter, verify_files};
pub use voter_file::VoterFileError;
