//! The engine's types and settings. Its defaults lose data or stall in several places; each change has its reason.

use std::{fmt, sync::Arc, time::Duration};

use openraft::{Config, ConfigError, SnapshotPolicy, type_config::alias};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{
    clock::{ELECTION_TIMEOUT, LEASE, TICK},
    machine::Machine,
    replica::Options,
};

/// An entry of the owner. Its content can be secret, so that only its length is printed.
#[derive(Clone)]
pub(crate) struct Proposal(pub(crate) Arc<[u8]>);

// As a sequence of numbers it has the same encoding, but is copied byte by byte.
impl Serialize for Proposal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Proposal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&[u8]>::deserialize(deserializer).map(|bytes| Self(bytes.into()))
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proposal({} bytes)", self.0.len())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

openraft::declare_raft_types!(
    /// The types that the engine is used with.
    pub(crate) Engine: D = Proposal, R = Vec<u8>, Node = ()
);

pub(crate) type Raft = openraft::Raft<Engine, Machine>;
pub(crate) type Entry = alias::EntryOf<Engine>;
pub(crate) type LogId = alias::LogIdOf<Engine>;
pub(crate) type Vote = alias::VoteOf<Engine>;
pub(crate) type Membership = alias::StoredMembershipOf<Engine>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<Engine>;

/// Sending and installing a snapshot of some hundred MiB takes seconds; the engine's default of 200 ms repeats it forever.
pub(crate) const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(300);

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The engine's settings for a group.
pub(crate) fn config(options: Options) -> Result<Config, ConfigError> {
    let config = Config {
        cluster_name: "caxton".to_owned(),
        heartbeat_interval: millis(TICK),
        election_timeout_min: millis(LEASE),
        election_timeout_max: millis(ELECTION_TIMEOUT),
        install_snapshot_timeout: millis(SNAPSHOT_TIMEOUT),
        // Only the state knows what it has saved, so its owner decides (`Replica::purge`).
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        // A member that returns is tried again soon, because the group may have no majority without it.
        backoff: Some("100ms".to_owned()),
        // A member that returns from a network split would otherwise depose a working leader.
        enable_pre_vote: Some(true),
        // A restarted leader would ask for an election at once, before the lease that it has granted is over.
        enable_leader_restore: Some(false),
        // A follower whose log became shorter has lost its disk. Accepting it under its old id can lose entries.
        allow_log_reversion: Some(options.resends_lost_entries),
        // `Replica::tick` decides about heartbeats and elections.
        enable_tick: false,
        enable_elect: false,
        ..Config::default()
    };
    config.validate()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn engine_settings_that_lose_entries_are_off() {
        let options = Options {
            request_bytes_max: 0,
            notice_delay: Duration::ZERO,
            resends_lost_entries: false,
            floor: None,
        };
        let config = config(options).unwrap();
        assert_eq!(config.enable_leader_restore, Some(false));
        assert_eq!(config.allow_log_reversion, Some(false));
        assert_eq!(config.enable_pre_vote, Some(true));
        assert!(!config.enable_elect && !config.enable_tick);
        assert_eq!(config.snapshot_policy, SnapshotPolicy::Never);
        assert!(config.install_snapshot_timeout >= 60_000);
    }

    #[test]
    fn entry_contents_are_not_printed() {
        let entry = Proposal(b"secret".as_slice().into());
        assert_eq!(format!("{entry:?} {entry}"), "Proposal(6 bytes) 6 bytes");
    }
}
