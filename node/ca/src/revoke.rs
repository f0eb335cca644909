//! Revokes certificates, and renews the revocation lists.

use std::{path::Path, time::SystemTime};

pub use caxton_api::types::RevokedCertificate as Revoked;
use caxton_api::types::{DryRun, counted};
use caxton_pki::{
    CertificateDer, CertificateSummary, IssuerId, RevocationList, RevocationReason, Role, Serial,
    SpiffeId, TrustBundle, pem,
};

use super::{
    error::CaError,
    folder::{CaFolder, CaView},
    report::{ListRow, certificates, is_due, list_rows},
    state::Noted,
};
use caxton_files::durable;

/// The reasons that an operator can give. Certificates are never put on hold.
pub const REASONS: [&str; 6] = [
    "unspecified",
    "key-compromise",
    "affiliation-changed",
    "superseded",
    "cessation-of-operation",
    "privilege-withdrawn",
];

fn reason(word: &str) -> Result<RevocationReason, CaError> {
    Ok(match word {
        "unspecified" => RevocationReason::Unspecified,
        "key-compromise" => RevocationReason::KeyCompromise,
        "affiliation-changed" => RevocationReason::AffiliationChanged,
        "superseded" => RevocationReason::Superseded,
        "cessation-of-operation" => RevocationReason::CessationOfOperation,
        "privilege-withdrawn" => RevocationReason::PrivilegeWithdrawn,
        other => {
            let words = REASONS.join(", ");
            return Err(CaError::Input(format!(
                "unknown reason `{other}`; expected one of {words}"
            )));
        }
    })
}

/// Selects the certificates to revoke.
#[derive(Clone, Copy, Debug)]
pub enum Which<'a> {
    /// A serial number, in hexadecimal.
    Serial(&'a str),
    /// The first certificate in a file.
    Certificate(&'a Path),
    /// All unexpired certificates of a node.
    Node(&'a str),
    /// All unexpired certificates of an operator.
    Operator(&'a str),
}

/// Revocation lists for export.
#[derive(Clone, Debug)]
pub struct Lists {
    pub rows: Vec<ListRow>,
    /// All lists as PEM.
    pub pem: String,
    /// Each list as DER, with a file name.
    pub der: Vec<(String, Vec<u8>)>,
    /// Subjects of authorities whose lists are due for renewal.
    pub due: Vec<String>,
}

/// A certificate to revoke.
struct Target {
    issuer: IssuerId,
    serial: Serial,
    id: String,
}

impl CaFolder {
    /// Revokes certificates and signs new revocation lists.
    ///
    /// # Errors
    /// There is no such certificate, it is not of this authority, or a list cannot be signed or written.
    pub fn revoke(
        &mut self,
        which: Which<'_>,
        word: &str,
        now: SystemTime,
    ) -> Result<Vec<Revoked>, CaError> {
        let reason = reason(word)?;
        let targets = self.targets(which, now)?;
        let serials: Vec<String> = targets.iter().map(|one| one.serial.to_string()).collect();
        let what = format!("revoked {}", serials.join(", "));
        self.change(Some((what, word)), now, |authority, _| {
            let mut results = Vec::with_capacity(targets.len());
            for target in targets {
                let fresh = authority.revoke(target.issuer, &target.serial, reason, now)?;
                let outcome = if fresh { "revoked" } else { "revoked before" };
                results.push(Revoked {
                    serial: target.serial.to_string(),
                    id: target.id,
                    reason: word.to_owned(),
                    outcome: outcome.to_owned(),
                    consequences: caxton_api::types::Consequences::default(),
                });
            }
            Ok(results)
        })
    }

    /// Renews the revocation lists if half of a list's validity has passed, a list is not valid yet, or it was signed
    /// for an earlier default lifetime. Returns whether it did.
    ///
    /// # Errors
    /// A list cannot be signed or written.
    pub fn renew_lists(&mut self, now: SystemTime) -> Result<bool, CaError> {
        if !self.state.has_former_list_lifetime() && !self.authority.are_lists_due(now) {
            return Ok(false);
        }
        self.change(None, now, |authority, state| {
            state.note_list_lifetime();
            Ok(authority.renew_lists(now)?)
        })?;
        Ok(true)
    }

    /// Renews the revocation lists if they are due, and keeps old entries too: a clock that no member has confirmed may be
    /// ahead, and the certificates may still be valid.
    ///
    /// # Errors
    /// A list cannot be signed or written.
    pub fn renew_complete_lists(&mut self, now: SystemTime) -> Result<(), CaError> {
        if !self.authority.are_lists_due(now) {
            return Ok(());
        }
        let before = self.bundle()?;
        self.change(None, now, |authority, state| {
            state.note_list_lifetime();
            authority.renew_lists(now)?;
            Ok(authority.adopt(&before, now)?)
        })
    }

    /// Revokes a certificate of this authority that it has no record of. Returns false if there is a record, or it was
    /// revoked before.
    ///
    /// # Errors
    /// A list cannot be signed or written.
    pub fn revoke_unrecorded(
        &mut self,
        leaf: &CertificateDer<'_>,
        now: SystemTime,
    ) -> Result<bool, CaError> {
        let Ok(serial) = Serial::of(leaf) else {
            return Ok(false);
        };
        let shown = serial.to_string();
        let mut entries = self
            .authority
            .revocations()
            .lists()
            .flat_map(RevocationList::revocations);
        if self.state.issued.iter().any(|noted| noted.serial == shown)
            || entries.any(|entry| entry.serial == serial)
        {
            return Ok(false);
        }
        drop(entries);
        let Some(issuer) = self.bundle()?.issuer_of(leaf) else {
            return Ok(false);
        };
        let what = (format!("revoked {shown}"), "its key was revoked before");
        self.change(Some(what), now, |authority, _| {
            Ok(authority.revoke(issuer, &serial, RevocationReason::PrivilegeWithdrawn, now)?)
        })
    }

    /// The effect of [`Self::revoke`].
    ///
    /// # Errors
    /// There is no such certificate, or it is not of this authority.
    pub fn plan_revocation(&self, which: Which<'_>, now: SystemTime) -> Result<DryRun, CaError> {
        let targets = self.targets(which, now)?;
        let is_revoked = |target: &Target| {
            let lists = self.authority.revocations().lists();
            let mut entries = lists.flat_map(RevocationList::revocations);
            entries.any(|entry| entry.serial == target.serial)
        };
        let valid: Vec<&Target> = targets.iter().filter(|one| !is_revoked(one)).collect();
        Ok(match valid.first() {
            None => DryRun::unchanged("the certificates are revoked already"),
            Some(Target { id, .. }) => DryRun::new(format!(
                "revokes {} of {id}, and closes the connections that use them",
                counted(valid.len(), "certificate")
            )),
        })
    }

    fn targets(&self, which: Which<'_>, now: SystemTime) -> Result<Vec<Target>, CaError> {
        let bundle = self.bundle()?;
        match which {
            Which::Serial(text) => self.by_serial(&bundle, text),
            Which::Certificate(path) => by_certificate(&bundle, path),
            Which::Node(name) => self.by_name(&bundle, Role::Node, name, now),
            Which::Operator(name) => self.by_name(&bundle, Role::Operator, name, now),
        }
    }

    fn by_serial(&self, bundle: &TrustBundle, text: &str) -> Result<Vec<Target>, CaError> {
        let serial: Serial = text
            .parse()
            .map_err(|error| CaError::Input(format!("`{text}`: {error}")))?;
        let wanted = serial.to_string();
        let noted = self
            .state
            .issued
            .iter()
            .find(|noted| noted.serial == wanted);
        let target = noted
            .and_then(|noted| target(bundle, noted))
            .ok_or_else(|| {
                let what =
                    "no unexpired certificate with this serial number is recorded; specify its file instead";
                CaError::NotFound(format!("`{text}`: {what}"))
            })?;
        Ok(vec![target])
    }

    fn by_name(
        &self,
        bundle: &TrustBundle,
        role: Role,
        name: &str,
        now: SystemTime,
    ) -> Result<Vec<Target>, CaError> {
        let id = SpiffeId::try_new(self.trust_domain().clone(), role, name)
            .map_err(|error| CaError::Input(format!("`{name}` is not a valid name: {error}")))?
            .to_string();
        let now = super::state::seconds(now);
        let alive = |noted: &&Noted| noted.id == id && noted.not_after_s >= now;
        let noted = self.state.issued.iter().filter(alive);
        let targets: Vec<Target> = noted.filter_map(|noted| target(bundle, noted)).collect();
        if targets.is_empty() {
            let what = format!("no unexpired certificate of `{name}` is recorded");
            return Err(CaError::NotFound(what));
        }
        Ok(targets)
    }
}

/// The certificate to revoke; none if its issuer was retired, so that nobody trusts it.
fn target(bundle: &TrustBundle, noted: &Noted) -> Option<Target> {
    let issuer = certificates(bundle)
        .filter_map(|der| IssuerId::of(der).ok())
        .find(|issuer| issuer.to_string() == noted.issuer)?;
    Some(Target {
        issuer,
        serial: noted.serial.parse().ok()?,
        id: noted.id.clone(),
    })
}

/// SECURITY: the signature is verified, so that a list contains only certificates of this authority.
fn by_certificate(bundle: &TrustBundle, path: &Path) -> Result<Vec<Target>, CaError> {
    let text = durable::read_text(path, pem::PEM_BYTES_MAX)?;
    let unusable =
        |error: &dyn std::fmt::Display| CaError::Input(format!("`{}`: {error}", path.display()));
    let chain = pem::decode_certificates(&text).map_err(|error| unusable(&error))?;
    let leaf = chain.first().ok_or_else(|| unusable(&"no certificate"))?;
    let summary = CertificateSummary::parse(leaf).map_err(|error| unusable(&error))?;
    if summary.is_ca {
        let what = "a CA certificate is revoked by an emergency rotation, with all certificates that it signed";
        return Err(CaError::Input(what.to_owned()));
    }
    let issuer = bundle.issuer_of(leaf).ok_or_else(|| {
        let what = "the certificate was not issued by this authority";
        CaError::Refused(format!("`{}`: {what}", path.display()))
    })?;
    Ok(vec![Target {
        issuer,
        serial: Serial::of(leaf).map_err(|error| unusable(&error))?,
        id: summary.spiffe.map(|id| id.to_string()).unwrap_or_default(),
    }])
}

impl CaView {
    /// The current revocation lists.
    #[must_use]
    pub fn lists(&self, now: SystemTime) -> Lists {
        let lists = || self.bundle.revocations().lists();
        let subject =
            |list: &RevocationList| super::report::subject_of(&self.bundle, list.issuer());
        Lists {
            rows: list_rows(&self.bundle),
            pem: lists().map(pem::encode_list).collect(),
            der: lists()
                .map(|list| (file_name(list), list.der().to_vec()))
                .collect(),
            due: lists()
                .filter(|list| is_due(list, now))
                .map(subject)
                .collect(),
        }
    }

    /// Whether a serial number is on a revocation list.
    #[must_use]
    pub fn is_revoked(&self, serial: &str) -> bool {
        let mut entries = self
            .bundle
            .revocations()
            .lists()
            .flat_map(RevocationList::revocations);
        entries.any(|entry| entry.serial.to_string() == serial)
    }
}

fn file_name(list: &RevocationList) -> String {
    let issuer: String = list.issuer().to_string().chars().take(16).collect();
    format!("{issuer}.crl")
}
