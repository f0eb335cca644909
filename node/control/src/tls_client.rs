//! TLS connections to hosts outside the cluster, whose certificates must lead to a CA in a given file or of the system.

use std::{path::Path, sync::Arc};

use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, pem::PemObject as _},
};
use tokio_rustls::TlsConnector;

use crate::identity::{read_text, with_cause};

/// The TLS client cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum ConnectorError {
    #[error("no CA certificate can be read: {0}")]
    File(String),
    #[error("TLS cannot be set up: {0}")]
    Tls(rustls::Error),
}

/// The CA certificates in the PEM file `ca`.
///
/// # Errors
/// The file cannot be read, or has no certificate.
pub fn certificates(ca: &Path) -> Result<Vec<CertificateDer<'static>>, ConnectorError> {
    let file = |why: &dyn std::fmt::Display| ConnectorError::File(why.to_string());
    let text = read_text(ca).map_err(|why| file(&with_cause(&why)))?;
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let certificates = certificates.map_err(|why| file(&why))?;
    if certificates.is_empty() {
        return Err(file(&"the file contains no certificate"));
    }
    Ok(certificates)
}

/// A TLS client that trusts the CA certificates in the PEM file `ca`, which is read now.
///
/// # Errors
/// The file cannot be read, or has no certificate.
pub fn connector(ca: &Path) -> Result<TlsConnector, ConnectorError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(ca)? {
        roots
            .add(certificate)
            .map_err(|why| ConnectorError::File(why.to_string()))?;
    }
    connector_with(roots)
}

/// A TLS client that trusts the CA certificates of the system, which are read now.
///
/// # Errors
/// The system has none.
pub(crate) fn system_connector() -> Result<TlsConnector, ConnectorError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        let why = "the system has none: install the package ca-certificates";
        return Err(ConnectorError::File(why.to_owned()));
    }
    connector_with(roots)
}

fn connector_with(roots: RootCertStore) -> Result<TlsConnector, ConnectorError> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(ConnectorError::Tls)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(config).into())
}
