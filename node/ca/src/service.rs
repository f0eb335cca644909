//! Operations of a node with the ca role: it issues certificates to members and operators, revokes them, and rotates
//! the authority.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, SystemTime},
};

use caxton_pki::{
    CertificateDer, CertificateRequest, KeyAlgorithm, RevocationList, Role, Serial, ServerName,
    SpiffeId,
};

use super::{
    error::{CaError, Responsible},
    folder::{CaFolder, LIFETIMES},
    issue::{Leaf, bounded, mesh_leaf, web_leaf},
    report::CaReport,
    revoke::Which,
    rotate::emergency_reason,
    state::{Noted, seconds},
};

/// What a running cluster knows about its members, and the records of its authority do not.
#[derive(Debug, Default)]
pub struct Members {
    /// The names of the nodes that were members once.
    pub removed: Vec<String>,
    /// The intermediate whose certificate each member uses, by the member's identity.
    pub issuers: BTreeMap<String, String>,
}

/// Unexpired certificates of one operator, revoked or not: one for each machine and tool, and some spare. All operators
/// and nodes share 32,768.
const OPERATOR_CERTIFICATES_MAX: usize = 16;

/// A member's two chains: for the mesh, and for browsers and ordinary HTTPS clients.
#[derive(Debug)]
pub struct Chains {
    pub mesh: Vec<CertificateDer<'static>>,
    pub web: Vec<CertificateDer<'static>>,
}

impl CaFolder {
    /// Issues a member's chains, and records them.
    ///
    /// # Errors
    /// The lifetime is out of bounds, the web root's key is offline, or something cannot be signed or written.
    pub fn issue_member(
        &mut self,
        mesh: &CertificateRequest,
        web: &CertificateRequest,
        id: &SpiffeId,
        hosts: &[ServerName<'_>],
        lifetime: Duration,
        now: SystemTime,
    ) -> Result<Chains, CaError> {
        let lifetime = bounded(lifetime)?;
        let leaf = Leaf {
            id,
            hosts,
            lifetime,
            now,
        };
        self.change(None, now, |authority, state| {
            Ok(Chains {
                mesh: mesh_leaf(authority, state, mesh, leaf)?,
                web: web_leaf(authority, state, web, leaf)?,
            })
        })
    }

    /// Issues a chain for an operator who uses the HTTPS API, and records it: under the mesh root for an ML-DSA-87 key,
    /// under the web root for a P-384 key.
    ///
    /// # Errors
    /// The name or lifetime is not valid, the operator has reached the limit, the web root's key is offline, or
    /// something cannot be signed or written.
    pub fn issue_operator(
        &mut self,
        request: &CertificateRequest,
        name: &str,
        lifetime: Duration,
        now: SystemTime,
    ) -> Result<Vec<CertificateDer<'static>>, CaError> {
        let lifetime = bounded(lifetime)?;
        let id = SpiffeId::try_new(self.trust_domain().clone(), Role::Operator, name);
        let id = id.map_err(|error| {
            CaError::Input(format!("`{name}` is not a valid operator name: {error}"))
        })?;
        self.room_for(&id.to_string(), now)?;
        self.change(
            Some((format!("issued to {id}"), "")),
            now,
            |authority, state| {
                let leaf = Leaf {
                    id: &id,
                    hosts: &[],
                    lifetime,
                    now,
                };
                match request.public_key().key_algorithm() {
                    KeyAlgorithm::MlDsa87 => mesh_leaf(authority, state, request, leaf),
                    KeyAlgorithm::P384 => web_leaf(authority, state, request, leaf),
                }
            },
        )
    }

    /// SECURITY: the records are limited, and members need room to renew, so one operator must not fill them.
    fn room_for(&self, id: &str, now: SystemTime) -> Result<(), CaError> {
        let now = seconds(now);
        let holds = |noted: &&Noted| noted.id == id && noted.not_after_s >= now;
        if self.state.issued.iter().filter(holds).count() >= OPERATOR_CERTIFICATES_MAX {
            return Err(CaError::Refused(format!(
                "limit of {OPERATOR_CERTIFICATES_MAX} unexpired certificates reached for {id}"
            )));
        }
        Ok(())
    }

    /// Revokes all unexpired certificates of a node. Nothing is written if there are none.
    ///
    /// # Errors
    /// A list cannot be signed or written.
    pub fn revoke_member(&mut self, name: &str, now: SystemTime) -> Result<(), CaError> {
        match self.revoke(Which::Node(name), "cessation-of-operation", now) {
            Err(error) if error.fault() == Responsible::NotFound => Ok(()),
            taken => taken.map(|_rows| ()),
        }
    }

    /// The member or the operator whose certificate has this serial number. One of each may have the same name.
    pub fn owner_of(&self, serial: &str, role: Role) -> Option<String> {
        let wanted = serial.parse::<Serial>().ok()?.to_string();
        let mut noted = self.state.issued.iter();
        let noted = noted.find(|noted| noted.serial == wanted)?;
        let id: SpiffeId = noted.id.parse().ok()?;
        (id.role() == role).then(|| id.name().to_owned())
    }

    /// Whether an older authority is trusted beside the newest one.
    pub fn is_between(&self) -> bool {
        self.authority.has_former()
    }

    /// Whether half of the intermediate's lifetime has passed and the root key for the next one is here.
    pub fn is_intermediate_due(&self, now: SystemTime) -> bool {
        let half = self.authority.mesh_intermediate().not_after() - LIFETIMES.intermediate / 2;
        now >= half && !self.is_between() && self.authority.mesh_root().is_some()
    }

    /// Whether an emergency rotation is in progress: the older authorities will be revoked as soon as members do not
    /// need them.
    pub fn is_emergency(&self) -> bool {
        self.state.emergency
    }

    /// A report of the authority, with the identities whose certificates are still from an older one.
    ///
    /// # Errors
    /// The revocation lists are too large for a trust bundle.
    pub fn report_of_cluster(
        &self,
        members: &Members,
        now: SystemTime,
    ) -> Result<CaReport, CaError> {
        let mut report = self.report()?;
        if self.is_between() {
            report.waiting_for = self.behind(members, now).into_iter().collect();
        }
        Ok(report)
    }

    /// Identities with a valid certificate from an older intermediate and none from the newest. Members are
    /// included even if an emergency rotation revoked that intermediate: they have not received the newest root yet.
    /// Nodes that were removed are not: their certificates from retired authorities are on no revocation list.
    pub fn behind(&self, members: &Members, now: SystemTime) -> BTreeSet<String> {
        let newest = self.authority.mesh_intermediate().issuer_id().to_string();
        let web = self.authority.web_roots().iter();
        let web: Vec<String> = web.map(|root| root.issuer_id().to_string()).collect();
        let lists = || self.authority.revocations().lists();
        let revoked: BTreeSet<String> = lists()
            .flat_map(RevocationList::revocations)
            .map(|entry| entry.serial.to_string())
            .collect();
        // Every authority that is still trusted has a list.
        let trusted: BTreeSet<String> = lists().map(|list| list.issuer().to_string()).collect();
        let cannot_renew = |noted: &Noted| {
            let is_removed = |id: &SpiffeId| members.removed.iter().any(|name| name == id.name());
            let id = noted.id.parse::<SpiffeId>();
            id.is_ok_and(|id| id.role() == Role::Operator || is_removed(&id))
        };
        let now = seconds(now);
        let holds = |noted: &&Noted| {
            noted.not_after_s >= now
                && !revoked.contains(&noted.serial)
                && (trusted.contains(&noted.issuer) || !cannot_renew(noted))
        };
        let issued = self.state.issued.iter().filter(holds);
        let (new, old): (Vec<_>, Vec<_>) = issued
            .filter(|noted| !web.contains(&noted.issuer))
            .partition(|noted| noted.issuer == newest);
        let mut behind: BTreeSet<String> = old.into_iter().map(|noted| noted.id.clone()).collect();
        for noted in new {
            // The response with the new certificate can be lost, and retiring the old authority would then lock the member out.
            let in_use = members.issuers.get(&noted.id);
            if in_use.is_none_or(|issuer| *issuer == newest) {
                behind.remove(&noted.id);
            }
        }
        behind
    }

    /// Begins an emergency rotation on a running cluster: creates an intermediate while the older ones are still
    /// trusted, so that members can get certificates from it. [`Self::disown_former`] ends the rotation; `ca.json`
    /// records that it is due.
    ///
    /// # Errors
    /// As [`Self::emergency`].
    pub fn begin_emergency(&mut self, reason: &str, now: SystemTime) -> Result<(), CaError> {
        let reason = emergency_reason(reason)?;
        if self.is_emergency() {
            let what = "an emergency rotation is already in progress: the older authorities are being revoked";
            return Err(CaError::Refused(what.to_owned()));
        }
        // Checked now, before members depend on the new intermediate.
        if !self.authority.holds_every_root() {
            return Err(caxton_pki::ClusterError::RootOffline.into());
        }
        let what = "emergency: every older intermediate is to be revoked";
        self.next_intermediate(what, reason, true, now)
    }

    /// Revokes every intermediate except the newest.
    ///
    /// # Errors
    /// A root key is offline, or something cannot be signed or written.
    pub fn disown_former(&mut self, now: SystemTime) -> Result<(), CaError> {
        let what = ("older intermediates revoked".to_owned(), "");
        self.change(Some(what), now, |authority, state| {
            authority.disown_former(now)?;
            state.emergency = false;
            Ok(())
        })
    }
}
