//! Replaces the certificates of a control node that starts while they are not valid and no node acts as the CA.
//!
//! Without valid certificates no leader is elected, and without a leader none are issued. So if the whole cluster was off
//! until they had expired, or they were issued while its clocks were ahead, each node with the passphrase issues interim
//! certificates to itself. The CA replaces them as soon as it runs.
//!
//! SECURITY: the node has the authority's keys, so it gains no right. An old disk of a removed node may not know of the
//! removal, and must not return by accident. So the node signs nothing while it reaches a running CA, and interim
//! certificates are for the keys that it had before: the CA revokes a certificate for a revoked key when it sees one, and
//! does not renew it (`ca::presented`).

use std::{
    net::SocketAddr,
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime},
};

use caxton_audit::{Ending, EventType};
use caxton_ca::authority_folder;
use caxton_config::Config;
use caxton_environment::{Environment, key_files::IdentityError};
use caxton_pki::{
    CertificateDer, CertificateRequest, CertificateSummary, Purpose, ServerName, loopback_hosts,
};
use tokio::time::Instant;

use super::{
    api_addresses::is_to_be_named,
    ca::{CaPlacement, CaServiceError, rows::ROSTER},
    files::Membership,
    import::host_names,
    maintenance::CA_FACT,
    own_lists::open_copy,
    roster::Roster,
    start::Cluster,
    state::{self, SignedState},
};
use crate::identity::Identity;

/// The longest lifetime of interim certificates: time to start the other control nodes. It is short because the CA has no
/// record of them.
const INTERIM_LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);
/// Delay before the CA is asked again to replace them.
const ASK_EVERY: Duration = Duration::from_secs(10);

/// Whether the node's certificate for the mesh has begun and has not expired.
pub(super) fn is_valid(identity: &Identity, now: SystemTime) -> bool {
    let chain = identity.mesh_chain();
    let leaf = chain
        .first()
        .and_then(|leaf| CertificateSummary::parse(leaf).ok());
    leaf.is_some_and(|leaf| (leaf.not_before..=leaf.not_after).contains(&now))
}

/// Issues interim certificates and puts them in use, if this node may. Returns their edition.
pub(super) async fn replace(
    placement: &CaPlacement,
    identity: &Identity,
    is_ca_running: bool,
) -> Option<u64> {
    let replaced = async {
        if is_ca_running {
            return Ok(false);
        }
        let Some(membership) = issue(placement).await? else {
            return Ok(false);
        };
        identity.adopt(&membership)?;
        Ok::<_, CaServiceError>(true)
    };
    match replaced.await {
        Ok(true) => {
            let event = placement
                .audit
                .event(EventType::CertificateRenewed, "adopt", "node");
            placement
                .audit
                .append(event.ended(Ending::Success, "by this node, without a leader"));
            tracing::warn!(
                "this node's certificates were not valid, and it has reached no CA: it has issued interim ones to itself"
            );
            return Some(identity.edition());
        }
        Ok(false) => tracing::warn!(
            is_ca_running,
            "this node's certificate is not valid now: check the clock; if it has expired, make a token with `caxton token create --join` on a member, and start this node with --join and --token-file"
        ),
        Err(error) => {
            tracing::error!(%error, "this node's certificate is not valid now, and it cannot issue another")
        }
    }
    None
}

/// The membership with interim certificates; none if the node cannot sign, or knows that it was revoked or removed.
async fn issue(placement: &CaPlacement) -> Result<Option<Membership>, CaServiceError> {
    let (now, held) = (placement.environment.now(), placement.state.current());
    let Some(membership) = Membership::read(&placement.data, now)? else {
        return Ok(None);
    };
    let roster: Roster = match placement.control.get(ROSTER) {
        Some(row) => serde_json::from_slice(&row.bytes).map_err(CaServiceError::Damaged)?,
        None => Roster::default(),
    };
    let leaf = membership.mesh_chain.first();
    let leaf = leaf.filter(|leaf| is_trusted(leaf, &held, &roster, now));
    let Some(id) = leaf.and_then(|leaf| CertificateSummary::parse(leaf).ok()?.spiffe) else {
        return Ok(None);
    };
    let (folder, access) = (
        authority_folder(&placement.data),
        Arc::clone(&placement.keys),
    );
    let mut hosts = loopback_hosts();
    for host in &placement.hosts {
        if !hosts.contains(host) {
            hosts.push(host.clone());
        }
    }
    let lifetime = placement.lifetime.min(INTERIM_LIFETIME);
    let issued = tokio::task::spawn_blocking(move || {
        let Some(mut ca) = open_copy(&folder, &held.bundle, &access)? else {
            return Ok(None);
        };
        let keys = membership.keys;
        let mesh = CertificateRequest::of_own(&keys.mesh);
        let web = CertificateRequest::of_own(&keys.web);
        let chains = ca.issue_member(&mesh, &web, &id, &hosts, lifetime, now)?;
        if let Some((leaf, others)) = chains.mesh.split_first() {
            let verified = held.bundle.verify(leaf, others, now, Purpose::MeshClient);
            verified.map_err(|error| IdentityError::Issue(error.to_string()))?;
        }
        Ok(Some(Membership {
            keys,
            mesh_chain: chains.mesh,
            web_chain: chains.web,
            state: Arc::unwrap_or_clone(held),
        }))
    });
    issued.await.map_err(|_stopping| CaServiceError::Stopping)?
}

/// Whether the certificate is a member's, and neither it nor its key was revoked. Its dates are not checked.
fn is_trusted(
    leaf: &CertificateDer<'_>,
    held: &SignedState,
    roster: &Roster,
    now: SystemTime,
) -> bool {
    let Ok(summary) = CertificateSummary::parse(leaf) else {
        return false;
    };
    let name = summary.spiffe.as_ref().map(|id| id.name().to_owned());
    name.is_some_and(|name| held.state.members.contains(&name))
        // Without the list of its issuer, a revocation would not show.
        && held.bundle.issuer_of(leaf).is_some()
        && !state::is_revoked(leaf, &held.bundle, now)
        && !roster.is_revoked(summary.key_fingerprint.as_bytes())
}

/// Host names of this node's HTTPS API for certificates that it issues to itself: the names in its current certificate,
/// and its current addresses.
pub(super) fn hosts(
    config: &Config,
    data: &Path,
    advertise: SocketAddr,
    environment: &Environment,
) -> Result<Vec<ServerName<'static>>, IdentityError> {
    let membership = Membership::read(data, environment.now())?;
    let names = membership.as_ref().map(host_names).unwrap_or_default();
    let here = [advertise.ip(), config.api.listen.ip()];
    let here = here
        .into_iter()
        .map(|ip| ip.to_canonical())
        .filter(|ip| is_to_be_named(*ip));
    let mut hosts: Vec<ServerName<'static>> = names
        .into_iter()
        .filter_map(|name| ServerName::try_from(name).ok())
        .chain(here.map(ServerName::from))
        .collect();
    hosts.dedup();
    Ok(hosts)
}

/// Decides when the CA is asked to replace interim certificates, or asked again after a renewal has failed.
#[derive(Debug, Default)]
pub(super) struct PendingRenewal {
    asked: Option<Instant>,
    /// The edition of the certificates whose renewal has failed.
    failed: Option<u64>,
}

impl PendingRenewal {
    /// Notes that the current certificates could not be renewed.
    pub(super) fn note_failure(&mut self, identity: &Identity) {
        self.failed = Some(identity.edition());
    }

    /// Requests a renewal if one is pending and a CA runs.
    pub(super) fn request_if_due(&mut self, cluster: &Cluster) {
        let edition = Some(cluster.identity.edition());
        let is_pending = cluster.interim_edition == edition || self.failed == edition;
        if !is_pending || self.asked.is_some_and(|asked| asked.elapsed() < ASK_EVERY) {
            return;
        }
        let view = cluster.mesh.view().borrow().clone();
        // After a start, a node connects to the CA before it knows the leader. A renewal would fail until then.
        let asked = cluster.authorities();
        let members = view.members.iter();
        let mut connected =
            members.filter(|member| member.is_connected && asked.contains(&member.name));
        if cluster.ca().is_some() || connected.any(|member| member.facts.contains_key(CA_FACT)) {
            self.asked = Some(Instant::now());
            cluster.identity.want_renewal();
        }
    }
}

impl Cluster {
    /// Whether this node's certificate is on a revocation list that it has.
    pub(crate) fn is_revoked(&self) -> bool {
        let (chain, held) = (self.identity.mesh_chain(), self.state_sync.current());
        // A revocation does not depend on the time.
        let is_revoked = |leaf| state::is_revoked(leaf, &held.bundle, SystemTime::UNIX_EPOCH);
        chain.first().is_some_and(is_revoked)
    }
}

#[cfg(test)]
mod tests {
    use caxton_ca::{CaFolder, Protection, Terms};

    use super::*;
    use crate::{
        founding::{Founder, found_with},
        own_lists::refreshed,
        testing::placement,
    };

    const DAY: Duration = Duration::from_secs(86_400);

    /// A node that starts ten days after its certificate has expired.
    async fn expired(data: &Path) -> (CaPlacement, Identity) {
        let environment = Environment::new();
        let now = environment.now();
        let founder = Founder::new(data, "acme.example", "node-1");
        found_with(
            founder,
            &[],
            Protection::Plain,
            Terms::default(),
            90 * DAY,
            now - 100 * DAY,
        )
        .unwrap();
        let membership = Membership::read(data, now).unwrap().unwrap();
        let security = caxton_config::Security {
            certificate_lifetime: 90 * DAY,
            renew_before: 30 * DAY,
            check_interval: DAY,
            ca_passphrase_file: None,
            ca_provider: None,
            require_signed_deployment: true,
            require_protection: false,
            isolation_max: DAY,
            api_cipher_suites: caxton_config::CipherSuites::default(),
        };
        let identity = Identity::member(data, &membership, None, security).unwrap();
        refreshed(
            membership.state,
            false,
            &[],
            data,
            Arc::default(),
            &environment,
        )
        .await;
        (placement(data).await, identity)
    }

    #[tokio::test]
    async fn expired_certificates_are_replaced_only_without_a_running_ca() {
        let data = tempfile::tempdir().unwrap();
        let (placement, identity) = expired(data.path()).await;
        let leaf = || CertificateSummary::parse(&identity.mesh_chain()[0]).unwrap();
        let before = leaf();
        assert_eq!(replace(&placement, &identity, true).await, None);
        assert!(!is_valid(&identity, placement.environment.now()));
        assert_eq!(replace(&placement, &identity, false).await, Some(1));
        let now = placement.environment.now();
        let stored = Membership::read(data.path(), now).unwrap().unwrap();
        assert!(is_valid(&identity, now) && stored.is_accepted_by(&stored.state.bundle, now));
        assert_eq!(leaf().key_fingerprint, before.key_fingerprint);
        assert!(!is_valid(&identity, now + 2 * DAY) && !is_valid(&identity, now - DAY));
    }

    #[tokio::test]
    async fn node_that_knows_of_its_removal_or_revocation_issues_nothing() {
        let data = tempfile::tempdir().unwrap();
        let (placement, identity) = expired(data.path()).await;
        let (held, now) = (placement.state.current(), placement.environment.now());
        let leaf = &identity.mesh_chain()[0];
        let roster = placement.control.get(ROSTER).unwrap();
        let mut roster: Roster = serde_json::from_slice(&roster.bytes).unwrap();
        assert!(is_trusted(leaf, &held, &roster, now));
        roster.lock_out("node-1");
        assert!(!is_trusted(leaf, &held, &roster, now));

        let mut revoked = SignedState::clone(&held);
        let mut ca = CaFolder::open(&authority_folder(data.path()), None).unwrap();
        assert!(ca.revoke_unrecorded(leaf, now).unwrap());
        revoked.bundle = ca.bundle().unwrap();
        drop(ca);
        let mut removed = SignedState::clone(&held);
        removed.state.removed = std::mem::take(&mut removed.state.members);
        for state in [revoked, removed] {
            placement.state.publish(state).unwrap();
            assert_eq!(replace(&placement, &identity, false).await, None);
        }
    }
}
