//! The root certificates that clients of this node need, and the file with them.

use std::{
    path::{Path, PathBuf},
    time::SystemTime,
};

use caxton_files::durable;
use caxton_pki::{CertificateSummary, fingerprint, pem};
use rustls::pki_types::CertificateDer;

use super::IdentityError;

/// The root certificates that clients need.
#[derive(Clone, Debug)]
pub struct Roots {
    pub pem: String,
    /// SHA-256 of the first root.
    pub fingerprint: String,
    /// When the last root expires.
    pub not_after: SystemTime,
}

impl Roots {
    pub(super) fn of(roots: &[CertificateDer<'static>]) -> Self {
        let ends = roots
            .iter()
            .filter_map(|root| CertificateSummary::parse(root).ok())
            .map(|root| root.not_after);
        Self {
            pem: pem::encode_certificates(roots),
            fingerprint: roots
                .first()
                .map(|root| fingerprint(root).to_string())
                .unwrap_or_default(),
            not_after: ends.max().unwrap_or(SystemTime::UNIX_EPOCH),
        }
    }
}

/// The file with the roots, for `curl --cacert`.
pub(super) fn trust_path(data: &Path) -> PathBuf {
    data.join("pki").join("trust.pem")
}

pub(super) fn write_roots(data: &Path, roots: &Roots) -> Result<(), IdentityError> {
    Ok(durable::write(
        &trust_path(data),
        roots.pem.as_bytes(),
        0o644,
    )?)
}
