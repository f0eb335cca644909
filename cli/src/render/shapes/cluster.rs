//! Output of the cluster, its members and join tokens.

use super::{Shape, own_name, text};
use crate::render::table::{
    Show::{Count, Digest, Id, State, Text, Time},
    column, wide,
};

/// The cluster.
pub const CLUSTER: Shape = Shape {
    kind: "Cluster",
    plural: "clusters",
    name: own_name,
    columns: &[
        column("CLUSTER", "name", Id),
        column("STATE", "state", State),
        column("ALIVE", "alive", Count),
        column("AGREED", "agreed", Count),
        column("SUSPECT", "suspect", Count),
        column("DOWN", "down", Count),
        column("SURVIVES NODE FAILURES", "survives", Count),
        column("PARTITIONS", "partitions", Count),
        column("NODE", "node", Id),
        column("MESH", "mesh_address", Id),
        column("REFUSED", "refused", Count),
        wide("CONTROL NODES", "control_nodes", Count),
        wide("LEADER", "leader", Id),
        wide("CA", "ca_fingerprint", Digest),
        wide("HEALTH", "local_health", Count),
        wide("GOSSIP RESTARTS", "gossip_restarts", Count),
    ],
};

/// Members of the cluster.
pub const MEMBER: Shape = Shape {
    kind: "Member",
    plural: "members",
    name: own_name,
    columns: &[
        column("MEMBER", "name", Id),
        column("STATE", "state", State),
        column("ADDRESS", "address", Id),
        column("AGENTS", "agents", Count),
        column("LOAD", "load", Id).dropped(1),
        column("VERSION", "version", Id).dropped(2),
        column("CERTIFICATE ENDS", "certificate_expires_at", Time).dropped(3),
        wide("API", "api", Id),
        wide("LABELS", "labels", Text),
        wide("CONTROL NODE", "is_control_node", Text),
        wide("CA", "is_ca", Text),
        wide("DRAINING", "is_draining", Text),
        wide("START", "generation", Count),
        wide("REFUTED", "incarnation", Count),
        wide("CONNECTED", "is_connected", Text),
    ],
};

/// Partitions.
pub const PARTITION: Shape = Shape {
    kind: "Partition",
    plural: "partitions",
    name: |value| value.get("id").map(ToString::to_string).unwrap_or_default(),
    columns: &[
        column("PARTITION", "id", Count),
        column("STATE", "state", State),
        column("LEADER", "leader", Id),
        column("AGENTS", "agents", Count),
        column("SURVIVES", "survives", Count).dropped(1),
        column("COPIES", "copies", Text),
        wide("RESTRICTED TO", "constraints", Text),
    ],
};

/// What a backup contains, or a restore has brought back.
pub const BACKUP: Shape = Shape {
    kind: "Backup",
    plural: "backups",
    name: |value| text(value, "file"),
    columns: &[],
};

/// The contents of a backup.
pub const BACKUP_ITEM: Shape = Shape {
    kind: "BackupItem",
    plural: "items",
    name: |value| text(value, "name"),
    columns: &[
        column("KIND", "what", Text),
        column("TENANT", "tenant", Id),
        column("NAME", "name", Id),
    ],
};

/// Join tokens.
pub const JOIN_TOKEN: Shape = Shape {
    kind: "JoinToken",
    plural: "join tokens",
    name: |value| text(value, "id"),
    columns: &[
        column("TOKEN", "id", Id),
        column("CREATED", "created_at", Time).dropped(1),
        column("EXPIRES", "expires_at", Time),
        column("USES", "uses", Count).dropped(2),
        column("LEFT", "uses_left", Count),
        column("BY", "created_by", Id),
    ],
};
