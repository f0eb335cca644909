//! The observed state of the running node, on which the checks are based.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use caxton_access::state::Access;
use caxton_config::{Config, named_certificates};
use caxton_environment::{disk::Space, jobs::JobStatus};
use caxton_mesh::membership::State;
use caxton_pki::{CertificateDer, CertificateSummary};

use super::{
    ControlGroup, DiskUsage, Fill, Kind, OtherMembers, Phase, Protection, Protections, Validity,
};
use crate::{
    expiry::{Expiry, Subject},
    readiness::has_protection,
    start::Cluster,
    state::SignedState,
};

/// The observed state at one time.
#[derive(Clone, Debug)]
pub struct Facts {
    pub now: SystemTime,
    pub phase: Phase,
    /// Whether an operator drained the node: it accepts no new agents.
    pub is_draining: bool,
    /// Whether the programs of all tenants are frozen.
    pub is_frozen: bool,
    /// When an operator froze them; none if they are not frozen.
    pub frozen_since: Option<SystemTime>,
    pub is_store_writable: bool,
    /// Whether the store's file is in the data folder.
    pub is_store_in_place: bool,
    pub is_audit_writable: bool,
    /// `None` until the node has read its audit log once.
    pub audit_verification: Option<caxton_audit_service::Verification>,
    /// The jobs that report for themselves.
    pub jobs: Vec<JobStatus>,
    pub audit_queue: Fill,
    pub disk_usage: DiskUsage,
    /// None if the system does not report it.
    pub disk: Option<Space>,
    /// None if the store cannot be read.
    pub dead_letters: Option<u64>,
    /// What each tenant stores on this node, and the total at which its new work is refused.
    pub tenants: Vec<(caxton_capabilities::TenantId, Fill)>,
    /// Receivers to which an outbox has delivered nothing for a minute.
    pub blocked_receivers: usize,
    /// None on a node without a cluster.
    pub other_members: Option<OtherMembers>,
    /// None on a node without a cluster.
    pub control_group: Option<ControlGroup>,
    pub validities: Vec<Validity>,
    /// Whether JSON Web Tokens are accepted, but there are no keys to verify them.
    pub is_without_jwt_keys: bool,
    /// Whether programs run in worker processes.
    pub has_workers: bool,
    pub protections: Protections,
    /// None on a node without a cluster.
    pub partitions: Option<super::PartitionCounts>,
    /// The number of members whose clocks contradict this node's; none if its clock is not in doubt.
    pub contradicting_clocks: Option<usize>,
    /// Whether only this node was frozen, without the cluster.
    pub is_frozen_locally: bool,
    /// None if the data folder is not encrypted.
    pub encryption: Option<caxton_files::encryption::Status>,
    /// Each configured provider of keys, and why it does not work.
    pub key_providers: std::collections::BTreeMap<String, Option<String>>,
    /// `None` if the cluster has no secrets.
    pub secrets: Option<super::SecretCounts>,
    /// `None` if this node schedules no backups.
    pub backups: Option<super::BackupFacts>,
    /// `None` if this node writes no mirror.
    pub mirror: Option<super::MirrorFacts>,
    /// Approved tools whose descriptions have changed, as far as this node's sessions have seen.
    pub changed_tools: usize,
}

impl Facts {
    /// All work in the background.
    pub fn all_jobs(&self) -> impl Iterator<Item = JobStatus> {
        let backups = self.backups.as_ref().map(|backups| backups.job(self.now));
        let mirror = self.mirror.as_ref().map(|mirror| mirror.job(self.now));
        self.jobs.iter().cloned().chain(backups).chain(mirror)
    }
}

/// The validity of CA certificates in files that the configuration names. The API's certificate is observed in use
/// instead.
pub fn ca_files(config: &Config) -> Vec<Validity> {
    let named = named_certificates(config).into_iter();
    let named = named.filter(|one| one.key != "api.tls.certificate");
    named
        .map(|one| {
            Validity::new(Kind::CaFile, one.summary.not_after)
                .named(one.key)
                .from(one.summary.not_before)
        })
        .collect()
}

pub fn other_members(cluster: &Cluster) -> OtherMembers {
    let view = cluster.mesh.view().borrow().clone();
    let others = || {
        let members = view.members.iter();
        members.filter(|member| !member.is_own && member.state != State::Left)
    };
    let own = &**cluster.mesh.name();
    OtherMembers {
        known: others().count(),
        connected: others().filter(|member| member.is_connected).count(),
        cut_off: others()
            .filter(|member| member.state == State::Alive && member.is_relayed)
            .count(),
        is_removed: (cluster.state().borrow().state.removed.iter()).any(|name| name == own),
        is_revoked: cluster.is_revoked(),
    }
}

pub fn protections(cluster: &Cluster) -> Protections {
    let view = cluster.mesh.view().borrow().clone();
    let count = |name: &str| {
        let others = view
            .members
            .iter()
            .filter(|member| !member.is_own && member.state != State::Left);
        let reported: Vec<bool> = others
            .filter_map(|member| has_protection(&member.facts, name))
            .collect();
        let with = reported.iter().filter(|has| **has).count();
        Protection {
            with,
            without: reported.len() - with,
        }
    };
    Protections {
        encryption: count("encryption"),
        workers: count("workers"),
    }
}

pub fn control_group(cluster: &Cluster) -> Option<ControlGroup> {
    let members = cluster.control.control_nodes();
    if members.is_empty() {
        return None;
    }
    let view = cluster.mesh.view().borrow().clone();
    let is_running = |name: &str| {
        let member = view.member(name);
        member.is_some_and(|member| matches!(member.state, State::Alive | State::Suspect))
    };
    let is_down = |name: &str| {
        view.member(name)
            .is_some_and(|one| one.state == State::Down)
    };
    let signers = || members.iter().filter(|(_, can_sign)| **can_sign);
    Some(ControlGroup {
        without_leader: cluster.control.time_without_leader(),
        members: members.len(),
        running: members.keys().filter(|name| !is_down(name)).count(),
        signers: signers().count(),
        running_signers: signers().filter(|(name, _)| is_running(name)).count(),
        has_wrong_passphrase: cluster.control.has_wrong_passphrase(),
    })
}

/// The validity of revocation lists or of the last contact, which stop the node when they end.
pub fn of_expiry(expiry: Expiry) -> Validity {
    let kind = match expiry.subject {
        Subject::RevocationList => Kind::RevocationList,
        Subject::Contact => Kind::Contact,
    };
    let late = expiry.until.duration_since(expiry.due);
    Validity {
        not_before: expiry.from,
        ..Validity::new(kind, expiry.until).warn_before(late.unwrap_or_default())
    }
}

/// The validity of the cluster's roots and intermediates.
pub fn of_state(held: &SignedState) -> Vec<Validity> {
    let bundle = &held.bundle;
    let certificates = |kind, all: &[CertificateDer<'static>]| -> Vec<Validity> {
        let all = all
            .iter()
            .filter_map(|one| CertificateSummary::parse(one).ok());
        all.map(|one| {
            Validity::new(kind, one.not_after)
                .named(one.serial)
                .from(one.not_before)
        })
        .collect()
    };
    let mut all = certificates(Kind::Root, bundle.mesh_roots());
    all.extend(certificates(Kind::Root, bundle.web_roots()));
    all.extend(certificates(Kind::Intermediate, bundle.intermediates()));
    all
}

/// The validity of API keys that were not revoked.
pub fn of_keys(access: &Access) -> impl Iterator<Item = Validity> {
    let keys = access
        .keys
        .iter()
        .filter(|(_, row)| row.revoked.is_none() && row.login.is_none());
    keys.filter_map(|(name, row)| {
        let at = |ms| UNIX_EPOCH.checked_add(Duration::from_millis(ms));
        let key = Validity::new(Kind::ApiKey, at(row.expires_ms)?).named(name.to_string());
        Some(key.from(at(row.made.at_ms)?))
    })
}
