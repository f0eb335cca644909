//! Revokes certificates: single ones, all of a member, or those of a member that is removed.

use std::time::Duration;

use caxton_api::types::DryRun;
use caxton_audit::EventType;
use caxton_ca::{CaError, CaReport, Revoked, Which};

use super::{Ca, CaServiceError, node_named};
use crate::roster::Departure;

/// Selects the certificates to revoke.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RevokedCertificates {
    /// A serial number.
    Serial(String),
    /// All valid certificates of a node.
    Node(String),
    /// The same of an operator.
    Operator(String),
}

impl RevokedCertificates {
    fn in_folder(&self) -> Which<'_> {
        match self {
            Self::Serial(serial) => Which::Serial(serial),
            Self::Node(name) => Which::Node(name),
            Self::Operator(name) => Which::Operator(name),
        }
    }
}

impl Ca {
    /// Removes a member: revokes its certificates and publishes the removal. Returns false if there is no such member.
    pub async fn remove(&self, name: &str, why: Departure) -> Result<bool, CaServiceError> {
        let mut roster = self.roster.lock().await;
        if !roster.is_member(name) {
            return Ok(false);
        }
        // In this order, so that a retry after an error completes the removal.
        let mut next = roster.clone();
        next.lock_out(name);
        self.replace_roster(&mut roster, next).await?;
        self.note_shown(name).await?;
        let gone = name.to_owned();
        self.work(move |folder, now| Ok(folder.revoke_member(&gone, now)?))
            .await?;
        let mut next = roster.clone();
        next.remove(self.now_ms(), name, why);
        self.replace_roster(&mut roster, next).await?;
        self.publish_state(&roster).await?;
        drop(roster);
        self.record_event(EventType::MemberRemoved, "remove", &node_named(name), "");
        // The caller finds the member gone on this node without waiting for the published state.
        if let Some(mesh) = self.mesh().filter(|mesh| **mesh.name() != *name) {
            mesh.remove(name.into()).await;
        }
        tracing::warn!(peer = name, "member removed, its certificates are revoked");
        Ok(true)
    }

    /// Revokes certificates and publishes the revocation lists.
    pub async fn revoke(
        &self,
        which: RevokedCertificates,
        reason: &'static str,
    ) -> Result<Vec<Revoked>, CaServiceError> {
        let mut roster = self.roster.lock().await;
        let member = match &which {
            RevokedCertificates::Node(name) => Some(name.clone()),
            RevokedCertificates::Operator(_) => None,
            RevokedCertificates::Serial(serial) => {
                let serial = serial.clone();
                self.work(move |folder, _| Ok(folder.owner_of(&serial, caxton_pki::Role::Node)))
                    .await?
            }
        };
        // SECURITY: first, so that nobody can renew with a certificate or key that is being revoked.
        if let Some(name) = member {
            let mut next = roster.clone();
            next.lock_out(&name);
            self.replace_roster(&mut roster, next).await?;
            self.note_shown(&name).await?;
        }
        let taken = self
            .work(move |folder, now| Ok(folder.revoke(which.in_folder(), reason, now)?))
            .await?;
        self.publish_state(&roster).await?;
        for one in &taken {
            let resource = format!("certificate:{}", one.serial);
            let words = format!("{} of {}: {}", one.outcome, one.id, one.reason);
            self.record_event(EventType::CertificateRevoked, "revoke", &resource, &words);
        }
        tracing::warn!(certificates = taken.len(), "certificates were revoked");
        Ok(taken)
    }

    /// Revokes the certificates of an operator, who may have none.
    pub async fn revoke_operator(&self, name: &str) -> Result<(), CaServiceError> {
        let all = RevokedCertificates::Operator(name.to_owned());
        match self.revoke(all, "cessation-of-operation").await {
            Ok(_revoked) => drop(self.push().await),
            Err(CaServiceError::Authority(CaError::NotFound(_))) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// The operator to whom the certificate with this serial number was issued, if any.
    pub async fn operator_of(&self, serial: String) -> Result<Option<String>, CaServiceError> {
        self.work(move |folder, _| Ok(folder.owner_of(&serial, caxton_pki::Role::Operator)))
            .await
    }

    /// The effect of [`Self::revoke`].
    pub async fn plan_revocation(
        &self,
        which: RevokedCertificates,
    ) -> Result<DryRun, CaServiceError> {
        self.work(move |folder, now| Ok(folder.plan_revocation(which.in_folder(), now)?))
            .await
    }

    /// The effect of [`Self::set_list_lifetime`].
    pub async fn plan_list_lifetime(&self, lifetime: Duration) -> Result<DryRun, CaServiceError> {
        self.work(move |folder, _| Ok(folder.plan_list_lifetime(lifetime)?))
            .await
    }

    /// Sets the lifetime of revocation lists, and publishes new ones.
    pub async fn set_list_lifetime(&self, lifetime: Duration) -> Result<CaReport, CaServiceError> {
        let roster = self.roster.lock().await;
        let members = self.members(&roster);
        let report = self
            .work(move |folder, now| {
                folder.set_list_lifetime(lifetime, now)?;
                Ok(folder.report_of_cluster(&members, now)?)
            })
            .await?;
        self.publish_state(&roster).await?;
        let lifetime_s = lifetime.as_secs();
        tracing::info!(lifetime_s, "the lifetime of revocation lists was changed");
        Ok(report)
    }
}
