//! The TLS configuration of the HTTPS API, and the choice between the post-quantum and the classical chain.

use std::sync::Arc;

use caxton_config::CipherSuites;
use caxton_pki::{ExportableKey, TrustBundle};
use rustls::{
    ServerConfig, SignatureScheme,
    pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};

use super::{IdentityError, client_certificates::ClientCertificateVerifier};

/// A chain with its key.
pub(super) fn certified(
    chain: Vec<CertificateDer<'static>>,
    key: &impl ExportableKey,
) -> Result<CertifiedKey, IdentityError> {
    let der = key
        .to_pkcs8()
        .map_err(|error| IdentityError::Issue(error.to_string()))?;
    let der = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(der.to_vec()));
    let key = rustls::crypto::aws_lc_rs::sign::any_supported_type(&der)
        .map_err(|error| IdentityError::Issue(error.to_string()))?;
    Ok(CertifiedKey::new(chain, key))
}

/// TLS 1.3 only, hybrid key exchange preferred, HTTP/2 and HTTP/1.1. Clients are asked for a certificate if there is a
/// trust bundle to verify it with.
pub(super) fn server_config(
    resolver: ChainResolver,
    callers: Option<&TrustBundle>,
    suites: &CipherSuites,
) -> Result<Arc<ServerConfig>, IdentityError> {
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    (provider.cipher_suites).retain(|one| suites.contains(one.suite().into()));
    let provider = Arc::new(provider);
    let possession = callers.map(|bundle| ClientCertificateVerifier::new(bundle, &provider));
    let builder = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| IdentityError::Issue(error.to_string()))?;
    let builder = match possession {
        Some(possession) => builder.with_client_cert_verifier(Arc::new(possession)),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(Arc::new(resolver));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// Chooses the chain that the client can verify.
#[derive(Debug)]
pub(super) struct ChainResolver {
    pub(super) post_quantum: Option<Arc<CertifiedKey>>,
    pub(super) classical: Arc<CertifiedKey>,
}

impl ResolvesServerCert for ChainResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let offers = hello
            .signature_schemes()
            .contains(&SignatureScheme::ML_DSA_87);
        // Chromium offers ML-DSA, but its trust store cannot import such a root. Browsers offer a reserved suite (RFC 8701).
        let is_browser = hello
            .cipher_suites()
            .iter()
            .any(|suite| u16::from(*suite) & 0x0f0f == 0x0a0a);
        let post_quantum = self.post_quantum.as_ref().filter(|_| offers && !is_browser);
        Some(Arc::clone(post_quantum.unwrap_or(&self.classical)))
    }
}
