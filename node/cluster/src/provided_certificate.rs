//! Adopts a certificate that an operator issued by hand, with `caxton security gen-cert` on the cluster's authority.
//!
//! It replaces the one in the data folder if it is newer. After that it is renewed like any other, so the files can
//! stay.

use std::{path::Path, time::SystemTime};

use caxton_config::Tls;
use caxton_environment::key_files::{IdentityError, read_text, refuse_exposed};
use caxton_pki::{
    CertificateDer, CertificateSummary, ExportableKey, MlDsa87Key, P384Key, Purpose, pem,
};
use rustls::pki_types::{PrivateKeyDer, pem::PemObject as _};

use super::files::Membership;

/// A key from a file, with its certificate.
struct Pair<K> {
    key: K,
    leaf: CertificateDer<'static>,
    not_before: SystemTime,
}

/// Checks that `files` can be read. Whether the certificate belongs to this member can be checked only once the cluster
/// is known.
///
/// # Errors
/// A file cannot be read, or other users can read the key.
pub fn check(files: &Tls) -> Result<(), IdentityError> {
    refuse_exposed(&files.key)?;
    read_text(&files.key)?;
    read_text(&files.certificate)?;
    Ok(())
}

/// Uses the certificate of `files` if it is newer, and stores it in `data`.
///
/// # Errors
/// The files cannot be read, or the certificate is not valid for this member.
pub fn adopt(
    membership: &mut Membership,
    files: &Tls,
    data: &Path,
    now: SystemTime,
) -> Result<(), IdentityError> {
    let content = |path: &Path, reason: String| IdentityError::Content {
        path: path.to_owned(),
        reason,
    };
    refuse_exposed(&files.key)?;
    let certificates = pem::decode_certificates(&read_text(&files.certificate)?)
        .map_err(|error| content(&files.certificate, error.to_string()))?;
    let keys = read_text(&files.key)?;
    let cluster = &membership.state.state.cluster;
    let Some(mesh) = pair::<MlDsa87Key>(&certificates, &keys) else {
        let reason = format!(
            "no ML-DSA-87 certificate with its key: this node is a member of `{cluster}`, whose authority issues them with `caxton security gen-cert`"
        );
        return Err(content(&files.certificate, reason));
    };
    let bundle = &membership.state.bundle;
    let verified = bundle.verify(&mesh.leaf, &certificates, now, Purpose::MeshClient);
    let verified = verified.map_err(|error| {
        let reason = format!(
            "not valid in the cluster `{cluster}`, of which this node is a member: {error}"
        );
        content(&files.certificate, reason)
    })?;
    let own = membership.credentials()?;
    if verified.id() != own.id() {
        let reason = format!("issued to {}, and this node is {}", verified.id(), own.id());
        return Err(content(&files.certificate, reason));
    }
    let held = membership.mesh_chain.first();
    let held = held.and_then(|leaf| CertificateSummary::parse(leaf).ok());
    if held.is_some_and(|held| held.not_before >= mesh.not_before) {
        return Ok(());
    }
    if let Some(web) = pair::<P384Key>(&certificates, &keys)
        && bundle
            .verify(&web.leaf, &[], now, Purpose::WebServer)
            .is_ok()
    {
        membership.web_chain = vec![web.leaf];
        membership.keys.web = web.key;
    }
    let above = certificates
        .iter()
        .filter(|one| bundle.intermediates().contains(one));
    membership.mesh_chain = std::iter::once(mesh.leaf.clone())
        .chain(above.cloned())
        .collect();
    membership.keys.mesh = mesh.key;
    membership.write(data)
}

fn pair<K: ExportableKey>(certificates: &[CertificateDer<'static>], keys: &str) -> Option<Pair<K>> {
    let mut keys = PrivateKeyDer::pem_slice_iter(keys.as_bytes()).flatten();
    keys.find_map(|key| {
        let key = K::from_pkcs8(key.secret_der()).ok()?;
        let fingerprint = key.public_key().fingerprint();
        let (leaf, not_before) = certificates.iter().find_map(|leaf| {
            let summary = CertificateSummary::parse(leaf).ok()?;
            (summary.key_fingerprint == fingerprint).then(|| (leaf.clone(), summary.not_before))
        })?;
        Some(Pair {
            key,
            leaf,
            not_before,
        })
    })
}
