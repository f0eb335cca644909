//! Checks the certificates that connected members present against the roster.
//!
//! SECURITY: members check revocation lists, not keys. An old disk of a revoked or removed control node may have issued an
//! interim certificate to itself, which is on no list. Its key shows whose it is.

use caxton_audit::EventType;
use caxton_pki::{CertificateDer, CertificateSummary};
use tokio::sync::MutexGuard;

use super::{Ca, CaServiceError};
use crate::roster::{Digest, Roster};

/// The certificate with which a member has authenticated.
pub(super) struct Presented {
    leaf: CertificateDer<'static>,
    serial: String,
    pub(super) key: Digest,
}

impl Presented {
    fn parse(leaf: CertificateDer<'static>) -> Option<Self> {
        let summary = CertificateSummary::parse(&leaf).ok()?;
        let key = *summary.key_fingerprint.as_bytes();
        Some(Self {
            leaf,
            serial: summary.serial,
            key,
        })
    }
}

impl Ca {
    /// The certificate of a member; none if it is not connected.
    pub(super) fn presented(&self, member: &str) -> Option<Presented> {
        let chain = self.mesh()?.chain_of(member)?;
        Presented::parse(chain.into_iter().next()?)
    }

    /// The certificates of all connected members.
    pub(super) fn all_presented(&self) -> Vec<Presented> {
        let Some(mesh) = self.mesh() else {
            return Vec::new();
        };
        let view = mesh.view().borrow().clone();
        let others = view.members.iter().filter(|member| !member.is_own);
        others
            .filter_map(|member| self.presented(&member.name))
            .collect()
    }

    /// Revokes those that are for a revoked key and that the CA has no record of, and publishes the lists.
    pub(super) async fn revoke_presented(
        &self,
        roster: &MutexGuard<'_, Roster>,
        all: Vec<Presented>,
    ) -> Result<(), CaServiceError> {
        for Presented { leaf, serial, key } in all {
            if !roster.is_revoked(&key) {
                continue;
            }
            let revoked = self.work(move |folder, now| Ok(folder.revoke_unrecorded(&leaf, now)?));
            if revoked.await? {
                self.publish_state(roster).await?;
                let resource = format!("certificate:{serial}");
                let words = "its key was revoked before";
                self.record_event(EventType::CertificateRevoked, "revoke", &resource, words);
                tracing::warn!(
                    serial,
                    "a node has presented a new certificate for a revoked key: it was revoked"
                );
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use caxton_ca::{CaFolder, Protection, Terms, authority_folder};
    use caxton_environment::Environment;
    use caxton_pki::CertificateRequest;

    use super::*;
    use crate::{
        ca::restore::tests::open,
        files::Membership,
        founding::{Founder, found_with},
        roster::Departure,
        state::is_revoked,
    };

    const DAY: Duration = Duration::from_secs(86_400);

    #[tokio::test]
    async fn interim_certificate_of_a_removed_node_is_revoked_and_not_renewed() {
        let (data, now) = (tempfile::tempdir().unwrap(), Environment::new().now());
        let founder = Founder::new(data.path(), "acme.example", "node-1");
        found_with(founder, &[], Protection::Plain, Terms::default(), DAY, now).unwrap();
        let member = Membership::read(data.path(), now).unwrap().unwrap();
        // Issued with a copy of the authority, so that the CA has no record of it.
        let record = authority_folder(data.path()).join("ca.json");
        let before = std::fs::read(&record).unwrap();
        let mut copy = CaFolder::open(&authority_folder(data.path()), None).unwrap();
        let id = member.credentials().unwrap().id().clone();
        let request = CertificateRequest::of_own(&member.keys.mesh);
        let hosts = caxton_pki::loopback_hosts();
        let leaf = copy
            .issue_mesh(&request, &id, &hosts, DAY, now)
            .unwrap()
            .remove(0);
        drop(copy);
        std::fs::write(&record, before).unwrap();

        let ca = open(data.path(), Vec::new()).await;
        let presented = || Presented::parse(leaf.clone()).unwrap();
        let is_refused = async || {
            let roster = ca.roster.lock().await;
            ca.revoke_presented(&roster, vec![presented()])
                .await
                .unwrap();
            is_revoked(&leaf, &ca.published().bundle, now)
        };
        let (key, after_expiry) = (presented().key, u64::MAX);
        assert!(!is_refused().await);
        assert!(ca.roster().may_renew_with(after_expiry, "node-1", &key));
        assert!(!ca.roster().may_renew_with(after_expiry, "node-1", &[7; 32]));
        ca.remove("node-1", Departure::Removed).await.unwrap();
        assert!(is_refused().await);

        let mut reused = Roster::clone(&ca.roster());
        reused.found(0, "node-1", &[7; 32], u64::MAX, Vec::new());
        assert!(reused.may_renew_with(1, "node-1", &[7; 32]));
        assert!(!reused.may_renew_with(1, "node-1", &key));
    }
}
