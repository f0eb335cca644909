//! Orders certificates and keys from an operator's files for TLS: for each key its certificate, followed by those that
//! lead to the CA. The files may have any order.

use std::{path::Path, sync::Arc};

use caxton_pki::CertificateSummary;
use rustls::{
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    sign::CertifiedKey,
};

use super::IdentityError;

/// A chain with its key.
pub(super) struct Served {
    pub(super) certified: Arc<CertifiedKey>,
    pub(super) leaf: CertificateSummary,
}

/// The chains for all keys in `keys`, the text of the file `path`.
pub(super) fn chains(
    certificates: &[CertificateDer<'static>],
    keys: &str,
    path: &Path,
) -> Result<Vec<Served>, IdentityError> {
    let content = |reason: String| IdentityError::Content {
        path: path.to_owned(),
        reason,
    };
    let (mut served, mut is_foreign) = (Vec::new(), false);
    for key in PrivateKeyDer::pem_slice_iter(keys.as_bytes()) {
        let key = key.map_err(|_error| content("no private key in PEM form".to_owned()))?;
        let key = rustls::crypto::aws_lc_rs::sign::any_supported_type(&key)
            .map_err(|error| content(error.to_string()))?;
        let is_its = |certificate: &&CertificateDer<'static>| {
            let alone = vec![(*certificate).clone()];
            let alone = CertifiedKey::new(alone, Arc::clone(&key));
            alone.keys_match().is_ok()
        };
        // While certificates are replaced, the file also has the keys of the other certificates.
        let Some(leaf) = certificates.iter().find(is_its) else {
            is_foreign = true;
            continue;
        };
        let summary =
            CertificateSummary::parse(leaf).map_err(|error| content(error.to_string()))?;
        let chain = ordered(leaf, &summary, certificates);
        served.push(Served {
            certified: Arc::new(CertifiedKey::new(chain, key)),
            leaf: summary,
        });
    }
    match (served.is_empty(), is_foreign) {
        (false, _) => Ok(served),
        (true, true) => {
            let what = "no certificate in the certificate file belongs to this private key";
            Err(content(what.to_owned()))
        }
        (true, false) => Err(content("no private key in PEM form".to_owned())),
    }
}

/// The leaf, then each certificate's issuer; unrelated authorities come last.
fn ordered(
    leaf: &CertificateDer<'static>,
    summary: &CertificateSummary,
    all: &[CertificateDer<'static>],
) -> Vec<CertificateDer<'static>> {
    let authorities = all.iter().filter(|one| *one != leaf).filter_map(|one| {
        let summary = CertificateSummary::parse(one).ok()?;
        summary.is_ca.then_some((one, summary))
    });
    let mut rest: Vec<_> = authorities.collect();
    let mut chain = vec![leaf.clone()];
    let mut issuer = summary.issuer.clone();
    while let Some(next) = rest.iter().position(|(_, one)| one.subject == issuer) {
        let (certificate, summary) = rest.remove(next);
        chain.push(certificate.clone());
        issuer = summary.issuer;
    }
    chain.extend(rest.into_iter().map(|(certificate, _)| certificate.clone()));
    chain
}
