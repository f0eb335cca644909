//! What connections to hosts outside the cluster need from files: CAs, and the settings `egress`.

use std::{path::Path, sync::Arc};

use caxton_config::{Config, Secret};
use caxton_egress::{NetworkSettings, Proxy, Trust};
use caxton_files::{durable, secret_file};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, pem::PemObject as _},
};
use tokio_rustls::TlsConnector;

use crate::key_files::{read_text, with_cause};

/// Room for an RSA key of 8,192 bits.
const SECRET_BYTES_MAX: usize = 16 << 10;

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
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(ConnectorError::Tls)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(config).into())
}

/// The name servers, CAs and proxy of all outgoing connections. It allows no private address and no connection yet.
///
/// # Errors
/// A setting cannot be used; the text names it.
pub fn network_settings(config: &Config) -> Result<NetworkSettings, String> {
    let egress = &config.egress;
    let roots = egress.ca_file.as_deref().map(certificates).transpose();
    let credentials = egress
        .proxy_credentials_file
        .as_deref()
        .map(read_secret)
        .transpose();
    let credentials =
        credentials.map_err(|why| format!("`egress.proxy_credentials_file`: {why}"))?;
    let proxy = egress
        .proxy
        .as_ref()
        .map(|url| Proxy::new(url, credentials.as_ref().map(Secret::expose)));
    Ok(NetworkSettings {
        name_servers: egress.name_servers.clone(),
        trust: Trust::with_roots(
            roots
                .map_err(|why| format!("`egress.ca_file`: {why}"))?
                .unwrap_or_default(),
        ),
        proxy: proxy
            .transpose()
            .map_err(|why| format!("`egress.proxy`: {why}"))?,
        ..NetworkSettings::default()
    })
}

/// The text of a file that only its owner can read.
///
/// # Errors
/// It is missing, empty, too large, or open to others.
pub fn read_secret(path: &Path) -> Result<Secret, String> {
    secret_file::check(path)
        .map_err(|error| unreadable(path, &error))?
        .map_err(|exposed| exposed.to_string())?;
    read_token(path)
}

fn unreadable(path: &Path, why: &dyn std::fmt::Display) -> String {
    format!("`{}` cannot be read: {why}", path.display())
}

/// Reads a secret from a file whose owner and mode the platform chooses, such as the token of a pod.
///
/// # Errors
/// The file cannot be read, or is empty.
pub fn read_token(path: &Path) -> Result<Secret, String> {
    let text = durable::read_text(path, SECRET_BYTES_MAX)
        .map_err(|error| unreadable(path, std::error::Error::source(&error).unwrap_or(&error)))?;
    match text.trim() {
        "" => Err(format!("`{}` is empty", path.display())),
        secret => Ok(Secret::of(secret.to_owned())),
    }
}
