//! Health checks of this node. Readiness, `caxton doctor`, `/metrics`, the node's log and the start banner show the
//! same list.
//!
//! ```text
//! connections .. ports, clocks, MTU and seeds, for authenticated callers only
//! disk ......... free space, for how long it lasts, and the audit log's share of it
//! secrets ...... whether this node can use the secrets of tenants
//! tools ........ descriptions of tools that wait for approval
//! encryption ... encryption at rest: what is not encrypted yet, and the rotation of its key
//! jobs ......... exports and rotations in the background
//! protections .. whether all members encrypt and isolate as this one does
//! facts ........ the observed state of the running node, which the management API collects
//! validity ..... what expires: certificates, revocation lists, policies, keys
//! ```
//!
//! [`judge`] decides and is pure. A failed check makes the node not ready; a warning does not.
//!
//! SECURITY: `/health/ready` needs no credential, so it shows the checks as [`Check::for_anybody`] returns them.

mod backups;
mod mirror;
pub use backups::BackupFacts;
pub use mirror::MirrorFacts;
pub mod connections;
mod disk;
pub use disk::DiskUsage;
mod encryption;
pub mod jobs;
mod protections;
pub use protections::{Protection, Protections};
mod providers;
mod secrets;
pub use secrets::SecretCounts;
pub mod facts;
mod validity;
mod words;

use std::time::Duration;

pub use facts::{Facts, ca_files};
pub use validity::{Kind, Validity};
use words::{ago, bytes, date, span};

/// Elections take less time, also while a node starts.
const ELECTION_MAX: Duration = Duration::from_secs(15);

/// The checks whose texts contain figures and dates, and never a path, name, address or error. So do those of [`Kind::ALL`].
const PUBLIC: &[&str] = &[
    "lifecycle",
    "store",
    "disk",
    "encryption",
    "secrets",
    "tools",
    "workers",
    "members",
    "control-group",
    "partitions",
    "clock",
    "drain",
    "freeze",
    "outboxes",
    "dead-letters",
];

/// Lifecycle phase of the node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    Starting,
    /// Accepts work.
    Ready,
    /// Finishes its work and then stops.
    Draining,
}

/// Result of a check, the worst last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CheckStatus {
    Pass,
    /// The node works, but an operator should act soon.
    Warn,
    /// The node does not work properly.
    Fail,
}

impl CheckStatus {
    /// The word in the API.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Pass => "pass",
            Self::Warn => "warn",
            Self::Fail => "fail",
        }
    }

    /// The worst status of some checks; `Pass` if there are none.
    pub fn worst(checks: &[Check]) -> Self {
        let all = checks.iter().map(|check| check.outcome);
        all.max().unwrap_or(Self::Pass)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Check {
    pub name: &'static str,
    pub outcome: CheckStatus,
    /// The finding.
    pub text: String,
    /// What an operator can do about it; none if the check passed.
    pub remedy: Option<String>,
}

impl Check {
    pub fn pass(name: &'static str, text: impl Into<String>) -> Self {
        Self {
            name,
            outcome: CheckStatus::Pass,
            text: text.into(),
            remedy: None,
        }
    }

    /// What a caller without a credential may see: the outcome, and the texts only of a check that is known to name nothing.
    #[must_use]
    pub fn for_anybody(self) -> Self {
        let name = self.name;
        if PUBLIC.contains(&name) || Kind::ALL.iter().any(|kind| kind.word() == name) {
            return self;
        }
        let remedy = "run caxton doctor, or request /api/v1/checks, with a credential that may read the node";
        Self {
            text: format!("the finding of `{name}` needs a credential"),
            remedy: self.remedy.map(|_| remedy.to_owned()),
            ..self
        }
    }

    fn warn<T: Into<String>, R: Into<String>>(name: &'static str, text: T, remedy: R) -> Self {
        Self {
            outcome: CheckStatus::Warn,
            remedy: Some(remedy.into()),
            ..Self::pass(name, text)
        }
    }

    fn fail<T: Into<String>, R: Into<String>>(name: &'static str, text: T, remedy: R) -> Self {
        Self {
            outcome: CheckStatus::Fail,
            ..Self::warn(name, text, remedy)
        }
    }
}

/// How much of a limit is used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fill {
    pub used: u64,
    pub max: u64,
}

impl Fill {
    /// Whether `percent` of the limit is used. A limit of 0 is never reached.
    fn is_at(self, percent: u64) -> bool {
        self.max > 0 && self.used.saturating_mul(100) >= self.max.saturating_mul(percent)
    }
}

/// The other members of the node's cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OtherMembers {
    /// Members that have not left.
    pub(crate) known: usize,
    /// Those with a connection to this node.
    pub(crate) connected: usize,
    /// Those that are alive, but are reached only through others.
    pub(crate) cut_off: usize,
    /// This node was removed from the cluster.
    pub(crate) is_removed: bool,
    /// This node's certificate was revoked. That is the only sign of its removal once another node has its name.
    pub(crate) is_revoked: bool,
}

/// The nodes that decide for the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ControlGroup {
    /// For how long none of them has led; `None` while one leads.
    pub(crate) without_leader: Option<Duration>,
    pub(crate) members: usize,
    /// Those of them that are not known to be down.
    pub(crate) running: usize,
    /// Members that can act as the certificate authority.
    pub(crate) signers: usize,
    /// Those of them that run.
    pub(crate) running_signers: usize,
    /// This node has a passphrase that does not open the authority.
    pub(crate) has_wrong_passphrase: bool,
}

impl ControlGroup {
    /// Whether too few voters run to elect a leader.
    pub const fn lacks_majority(&self) -> bool {
        self.members > 1
            && 2 * self.running <= self.members
            && (self.members > 2 || self.without_leader.is_some())
    }
}

/// Runs all checks, always in the same order.
pub fn judge(facts: &Facts) -> Vec<Check> {
    let mut checks = vec![lifecycle(facts.phase), store(facts)];
    checks.extend(
        facts
            .disk
            .map(|space| disk::check(space, &facts.disk_usage)),
    );
    checks.extend(protections::encryption(facts));
    checks.extend(providers::check(&facts.key_providers));
    checks.extend(facts.secrets.map(secrets::check));
    checks.extend(
        facts
            .backups
            .as_ref()
            .map(|backups| backups::check(backups, facts.now)),
    );
    checks.extend((facts.mirror.as_ref()).map(|mirror| mirror::check(mirror, facts.now)));
    checks.extend(secrets::check_tools(facts.changed_tools));
    checks.extend(protections::workers(facts));
    checks.push(disk::check_audit_log(facts));
    checks.extend(jobs::checks(facts));
    checks.extend(Kind::ALL.iter().filter_map(|kind| {
        let own = facts.validities.iter().filter(|one| one.kind == *kind);
        kind.check(&own.collect::<Vec<_>>(), facts.now)
    }));
    checks.extend(facts.is_without_jwt_keys.then(|| {
        let text = "no keys of the JSON Web Token issuer are loaded: its tokens are refused";
        Check::warn(Kind::JwtKeys.word(), text, Kind::JwtKeys.remedy())
    }));
    checks.extend(facts.other_members.map(members));
    checks.extend(facts.control_group.map(control_group));
    checks.extend(facts.partitions.and_then(partitions));
    checks.extend(facts.contradicting_clocks.map(clock));
    checks.push(drain(facts.is_draining));
    checks.push(freeze(facts));
    checks.extend(outboxes(facts.blocked_receivers));
    checks.extend(facts.dead_letters.map(dead_letters));
    checks.extend(tenant_storage(&facts.tenants));
    checks
}

fn lifecycle(phase: Phase) -> Check {
    let name = "lifecycle";
    match phase {
        Phase::Ready => Check::pass(name, "the node is running"),
        Phase::Starting => Check::fail(name, "the node is starting", "wait until it is ready"),
        Phase::Draining => {
            let remedy = "the node stops by itself; start it again if it should run";
            Check::fail(name, "the node is draining", remedy)
        }
    }
}

fn store(facts: &Facts) -> Check {
    if !facts.is_store_in_place {
        Check::fail(
            "store",
            "the store's file is no longer in the data folder: what the node writes is lost when it stops",
            "mount the disk or move the file back; if it was deleted, run caxton backup before you stop the node",
        )
    } else if facts.is_store_writable {
        Check::pass("store", "the store accepts writes")
    } else {
        Check::fail(
            "store",
            "the store does not accept writes",
            "see the node's log for the cause; if the disk is full, free space: the store then recovers by itself",
        )
    }
}

fn members(other_members: OtherMembers) -> Check {
    let OtherMembers {
        known,
        connected,
        cut_off,
        is_removed,
        is_revoked,
    } = other_members;
    let name = "members";
    if is_removed {
        return Check::fail(
            name,
            "this node was removed from its cluster",
            "stop the node; to add it again, start it with --join and a new join token: its data is kept",
        );
    }
    if is_revoked {
        return Check::fail(
            name,
            "this node's certificate was revoked: by an operator, or by its removal if another node has its name now",
            "stop the node; if caxton cluster members on another node shows a running node with this name, this data \
             folder is obsolete; otherwise run caxton cluster delete there, and start this node with --join and a new \
             join token",
        );
    }
    match (known, connected) {
        (0, _) => Check::pass(name, "no other member is known"),
        (_, 0) => Check::warn(
            name,
            format!("isolated: no connection to any of {known} other members"),
            "check the network and the firewall between the nodes (UDP), and whether the others are running; if their \
             addresses have changed, set mesh.join to one of them and restart the node; if they refuse this node, its log \
             names the reason",
        ),
        _ if cut_off > 0 => Check::warn(
            name,
            format!(
                "no connection to {cut_off} of {known} other members, which others reach: their agents cannot be called from here"
            ),
            "permit UDP between these nodes in both directions; caxton doctor names them",
        ),
        _ => Check::pass(
            name,
            format!("connected to {connected} of {known} other members"),
        ),
    }
}

fn control_group(group: ControlGroup) -> Check {
    let ControlGroup {
        without_leader,
        members,
        running: _,
        signers,
        running_signers,
        has_wrong_passphrase,
    } = group;
    let name = "control-group";
    if group.lacks_majority() || without_leader.is_some_and(|time| time >= ELECTION_MAX) {
        Check::warn(
            name,
            "no node leads the cluster: nothing can be changed, issued or revoked",
            caxton_api::codes::LOST_MAJORITY_REMEDY,
        )
    } else if has_wrong_passphrase {
        Check::warn(
            name,
            "this node cannot open the CA's keys, so it cannot take over from the leader",
            "correct the passphrase in the file of security.ca_passphrase_file, or security.ca_provider, and restart the node; its log has the error",
        )
    } else if running_signers == 0 {
        Check::warn(
            name,
            "no control node with the CA's passphrase or provider is running: no certificate can be issued or revoked",
            "start one, or set security.ca_passphrase_file or ca_provider on another control node and restart it",
        )
    } else if members > 2 && signers == 1 {
        Check::warn(
            name,
            format!(
                "only one of {members} control nodes has the CA's passphrase or provider: without it, no certificate can be issued or revoked"
            ),
            "set security.ca_passphrase_file or ca_provider on a second control node, and restart it",
        )
    } else {
        let text = match members {
            _ if without_leader.is_some() => "the control nodes are electing a leader".to_owned(),
            1 => "1 control node, which leads".to_owned(),
            2 => "1 control node leads and must not be lost; the other has only a copy".to_owned(),
            _ => format!("{members} control nodes, one of which leads"),
        };
        Check::pass(name, text)
    }
}

/// The partitions with agents, as this node sees them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionCounts {
    pub all: usize,
    /// Those of which it has reached no leader for longer than an election takes.
    pub unreached: usize,
    /// Whether it also runs pinned agents.
    pub has_pinned_agents: bool,
}

fn partitions(counts: PartitionCounts) -> Option<Check> {
    let (
        name,
        PartitionCounts {
            all,
            unreached,
            has_pinned_agents,
        },
    ) = ("partitions", counts);
    let text = format!(
        "this node reaches the leaders of {} of {all} partitions with agents",
        all - unreached
    );
    let remedy = "start the nodes that are down, or connect them to this one; caxton cluster partitions shows them";
    (all > 0).then(|| match unreached {
        0 => Check::pass(name, text),
        _ if unreached < all || has_pinned_agents => Check::warn(name, text, remedy),
        _ => Check::fail(name, text, remedy),
    })
}

/// Of two clocks either may be the wrong one, so one contradiction takes no node out of service.
fn clock(members: usize) -> Check {
    let text = format!(
        "the clocks of {} contradict this node's",
        caxton_api::types::counted(members, "other member")
    );
    let check = if members > 1 {
        Check::fail
    } else {
        Check::warn
    };
    check(
        "clock",
        text,
        "synchronize the clock of each machine with a time server; caxton doctor shows the difference",
    )
}

fn drain(is_draining: bool) -> Check {
    if is_draining {
        Check::warn(
            "drain",
            "the node is drained: it accepts no new agents",
            "caxton cluster drain --undo",
        )
    } else {
        Check::pass("drain", "the node accepts new agents")
    }
}

fn freeze(facts: &Facts) -> Check {
    if !facts.is_frozen {
        return Check::pass("freeze", "programs run");
    }
    let since = facts
        .frozen_since
        .map(|since| format!(" since {}", date(since)));
    if facts.is_frozen_locally {
        return Check::warn(
            "freeze",
            format!(
                "the programs of this node are frozen{}",
                since.unwrap_or_default()
            ),
            "on its machine, sudo caxton --local DATA agent unfreeze lets them run again; do that once the cause is gone",
        );
    }
    Check::warn(
        "freeze",
        format!(
            "the programs of all tenants are frozen{}",
            since.unwrap_or_default()
        ),
        "caxton agent unfreeze lets them run again; do that once the cause is gone",
    )
}

fn outboxes(blocked: usize) -> Option<Check> {
    let receivers = caxton_api::types::counted(blocked, "receiver");
    (blocked > 0).then(|| {
        Check::warn(
            "outboxes",
            format!("durable messages to {receivers} have waited for more than a minute"),
            "the node's log names each receiver with the reason, in a line `durable messages have waited in an outbox`",
        )
    })
}

fn dead_letters(letters: u64) -> Check {
    Check::pass("dead-letters", format!("{letters} dead letters are stored"))
}

/// Warns of the tenant that is nearest to its limit.
fn tenant_storage(tenants: &[(caxton_capabilities::TenantId, Fill)]) -> Option<Check> {
    let near = tenants.iter().filter(|(_, fill)| fill.is_at(80));
    let (tenant, fill) =
        near.max_by_key(|(_, fill)| fill.used.saturating_mul(100).checked_div(fill.max))?;
    let (used, max) = (bytes(fill.used), bytes(fill.max));
    Some(Check::warn(
        "tenant-storage",
        format!("tenant `{tenant}` stores {used} of {max}: at the limit, its new work is refused"),
        format!(
            "the limit is its quota (caxton tenant quota {tenant}) or its share of the disk: raise the quota, free disk space, \
             or replay or purge its dead letters"
        ),
    ))
}

#[cfg(test)]
pub(crate) mod tests;
