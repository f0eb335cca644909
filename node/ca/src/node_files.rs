//! A node's certificate in the three files that its configuration names: `node.crt`, `node.key` and `ca.crt`.
//!
//! `node.crt` has two chains and `node.key` their keys: ML-DSA-87 for nodes and clients that support it, P-384 for
//! browsers and ordinary HTTPS clients.

use std::path::Path;

use caxton_files::durable;
use caxton_pki::{CertificateRequest, MlDsa87Key, P384Key, pem};
use zeroize::Zeroizing;

use super::{
    error::CaError,
    folder::CaFolder,
    issue::{Issue, IssuedCertificate, Leaf},
    report::CertificateRow,
};

const CERTIFICATE: &str = "node.crt";
const KEY: &str = "node.key";
const CA: &str = "ca.crt";

impl CaFolder {
    /// Issues a certificate for a node into the folder `issue.out`, with new keys.
    ///
    /// # Errors
    /// As [`Self::issue`]; one of the files exists already.
    pub fn issue_files(
        &mut self,
        issue: &Issue<'_>,
        now: std::time::SystemTime,
    ) -> Result<IssuedCertificate, CaError> {
        let (id, hosts) = self.wanted(issue)?;
        let folder = issue.out.unwrap_or(Path::new("."));
        durable::make_folder(folder)?;
        let paths = [KEY, CERTIFICATE].map(|name| folder.join(name));
        if let Some(taken) = paths.iter().find(|path| path.exists()) {
            let what = format!(
                "`{}` exists and is not overwritten; `caxton security renew-cert` renews it",
                taken.display()
            );
            return Err(CaError::Input(what));
        }
        let ca = folder.join(CA);
        self.write_certificates(&ca)?;
        let leaf = Leaf {
            id: &id,
            hosts: &hosts,
            lifetime: issue.lifetime,
            now,
        };
        let mut issued = self.write_files(&paths[1], None, leaf)?;
        issued.files.push(ca.display().to_string());
        Ok(issued)
    }

    /// Writes the root certificates of this authority, which clients and nodes need.
    ///
    /// # Errors
    /// The file cannot be written, or contains certificates of another authority.
    pub fn write_certificates(&self, path: &Path) -> Result<(), CaError> {
        if path.exists() {
            return self.check_certificates(path);
        }
        let bundle = self.bundle()?;
        let roots = [bundle.mesh_roots(), bundle.web_roots()].concat();
        let text = pem::encode_certificates(&roots);
        Ok(durable::write_new(path, text.as_bytes(), 0o644)?)
    }

    /// Checks that a file contains a root of this authority.
    ///
    /// # Errors
    /// The file cannot be read, or contains certificates of another authority.
    pub fn check_certificates(&self, path: &Path) -> Result<(), CaError> {
        let text = durable::read_text(path, pem::PEM_BYTES_MAX)?;
        let shown = path.display();
        let found = pem::decode_certificates(&text)
            .map_err(|error| CaError::Input(format!("`{shown}`: {error}")))?;
        let bundle = self.bundle()?;
        if found.iter().any(|one| bundle.mesh_roots().contains(one)) {
            Ok(())
        } else {
            Err(CaError::Input(format!(
                "`{shown}` contains certificates of another authority"
            )))
        }
    }

    /// Replaces the certificate and its keys in place.
    pub(super) fn replace_files(
        &mut self,
        certificate: &Path,
        leaf: Leaf<'_>,
    ) -> Result<IssuedCertificate, CaError> {
        let key = certificate.with_file_name(KEY);
        if certificate
            .file_name()
            .is_none_or(|name| name != CERTIFICATE)
            || !key.exists()
        {
            let what = format!(
                "only `{CERTIFICATE}` with `{KEY}` beside it can be renewed in place: choose a folder for the new files with --out"
            );
            return Err(CaError::Input(what));
        }
        let old = durable::read_text(&key, pem::PEM_BYTES_MAX)?;
        self.write_files(certificate, Some(&old), leaf)
    }

    /// INVARIANT: if this is interrupted, the key of the current certificate is beside it.
    fn write_files(
        &mut self,
        certificate: &Path,
        old_keys: Option<&str>,
        leaf: Leaf<'_>,
    ) -> Result<IssuedCertificate, CaError> {
        let Leaf {
            id,
            hosts,
            lifetime,
            now,
        } = leaf;
        let key = certificate.with_file_name(KEY);
        let mesh = MlDsa87Key::generate().map_err(CaError::MakeKey)?;
        let web = P384Key::generate().map_err(CaError::MakeKey)?;
        let mesh_request = CertificateRequest::of_own(&mesh);
        let web_request = CertificateRequest::of_own(&web);
        let chains = self.issue_member(&mesh_request, &web_request, id, hosts, lifetime, now)?;
        let keys = [
            pem::encode_key(&mesh).map_err(CaError::MakeKey)?,
            pem::encode_key(&web).map_err(CaError::MakeKey)?,
        ];
        let keys = Zeroizing::new([keys[0].as_str(), &keys[1]].concat());
        let both = Zeroizing::new([keys.as_str(), old_keys.unwrap_or_default()].concat());
        durable::write(&key, both.as_bytes(), 0o600)?;
        let text = pem::encode_certificates(&[chains.mesh.clone(), chains.web].concat());
        durable::write(certificate, text.as_bytes(), 0o644)?;
        if old_keys.is_some() {
            durable::write(&key, keys.as_bytes(), 0o600)?;
        }
        let leaf = chains.mesh.first();
        let leaf = leaf.and_then(|leaf| caxton_pki::CertificateSummary::parse(leaf).ok());
        let leaf = leaf.ok_or_else(|| CaError::Refused("no certificate was issued".to_owned()))?;
        Ok(IssuedCertificate {
            certificate: CertificateRow::of(&leaf),
            files: [certificate, &key]
                .map(|path| path.display().to_string())
                .to_vec(),
            chain: None,
        })
    }
}
