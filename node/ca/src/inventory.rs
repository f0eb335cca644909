//! The certificates of an authority, as its files list them. No key is opened.

use std::collections::HashSet;

use caxton_pki::CertificateSummary;

use super::{folder::STATE, replicated::Files, state::State};

/// A certificate of the authority itself, or one that it has issued and that had not expired at its last change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedCertificate {
    pub serial: String,
    /// The SPIFFE id, or the subject of an authority.
    pub subject: String,
    pub is_ca: bool,
    pub expires_s: u64,
    pub is_revoked: bool,
}

/// `None` if the files have no valid authority.
pub fn list_certificates(files: &Files) -> Option<Vec<ListedCertificate>> {
    let (state, bundle) = State::decode(files.get(STATE)?).ok()?;
    let revocations = bundle
        .revocations()
        .lists()
        .flat_map(|list| list.revocations());
    let revoked: HashSet<String> = revocations.map(|one| one.serial.to_string()).collect();
    let own = [
        bundle.mesh_roots(),
        bundle.intermediates(),
        bundle.web_roots(),
    ]
    .into_iter()
    .flatten();
    let own = own
        .filter_map(|certificate| CertificateSummary::parse(certificate).ok())
        .map(|one| {
            let expires_s = one
                .not_after
                .duration_since(std::time::UNIX_EPOCH)
                .unwrap_or_default()
                .as_secs();
            (one.serial, one.subject, true, expires_s)
        });
    let issued = state
        .issued
        .into_iter()
        .map(|one| (one.serial, one.id, false, one.not_after_s));
    let listed = own
        .chain(issued)
        .map(|(serial, subject, is_ca, expires_s)| ListedCertificate {
            is_revoked: revoked.contains(&serial),
            serial,
            subject,
            is_ca,
            expires_s,
        });
    Some(listed.collect())
}
