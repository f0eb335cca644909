//! The certificate and key of a node, and how it presents them.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::SystemTime,
};

use arc_swap::ArcSwap;
use caxton_pki::{CertificateSummary, ExportableKey, MlDsa87Key, Role, SpiffeId};
use rustls::{
    Error, SignatureScheme,
    client::ResolvesClientCert,
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};

use crate::trust::Trust;
use crate::version::of_join_protocol;

/// A chain and a key do not form credentials.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// The leaf is missing or unreadable.
    #[error("the node's certificate cannot be read")]
    Certificate,
    /// The leaf is not a node's.
    #[error("the certificate does not identify a node")]
    NotANode,
    /// The key cannot be used, or is another's.
    #[error("the key does not belong to the certificate")]
    Key(#[source] Error),
    /// The key does not yield its encoding.
    #[error("the key could not be encoded")]
    Encode(#[source] caxton_pki::KeyError),
}

/// A node's certificate with its key: who it is in the mesh.
#[derive(Clone)]
pub struct Credentials {
    certified: Arc<CertifiedKey>,
    id: SpiffeId,
    not_after: SystemTime,
}

impl Credentials {
    /// From a chain, leaf first, and the leaf's key.
    ///
    /// # Errors
    /// When the leaf is not a node's or the key not its own.
    pub fn new(
        chain: Vec<CertificateDer<'static>>,
        key: &MlDsa87Key,
    ) -> Result<Self, CredentialsError> {
        let leaf = chain.first().ok_or(CredentialsError::Certificate)?;
        let summary =
            CertificateSummary::parse(leaf).map_err(|_unreadable| CredentialsError::Certificate)?;
        let id = summary
            .spiffe
            .filter(|id| id.role() == Role::Node)
            .ok_or(CredentialsError::NotANode)?;
        let der = key.to_pkcs8().map_err(CredentialsError::Encode)?;
        let der = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(der.as_slice()));
        let key = aws_lc_rs::sign::any_supported_type(&der).map_err(CredentialsError::Key)?;
        let certified = CertifiedKey::new(chain, key);
        certified.keys_match().map_err(CredentialsError::Key)?;
        Ok(Self {
            certified: Arc::new(certified),
            id,
            not_after: summary.not_after,
        })
    }

    /// The node's identity.
    #[must_use]
    pub fn id(&self) -> &SpiffeId {
        &self.id
    }

    /// The last second of the certificate.
    #[must_use]
    pub fn not_after(&self) -> SystemTime {
        self.not_after
    }

    /// The chain with its key, as rustls takes them.
    #[must_use]
    pub const fn certified(&self) -> &Arc<CertifiedKey> {
        &self.certified
    }

    /// The chain, leaf first.
    #[must_use]
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.certified.cert
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("id", &self.id.to_string())
            .finish_non_exhaustive()
    }
}

/// The credentials in use, replaced while connections live.
#[derive(Debug)]
pub(crate) struct Own {
    current: ArcSwap<Credentials>,
    edition: AtomicU64,
}

impl Own {
    pub(crate) fn new(credentials: Credentials) -> Self {
        Self {
            current: ArcSwap::from_pointee(credentials),
            edition: AtomicU64::new(0),
        }
    }

    pub(crate) fn replace(&self, credentials: Credentials) {
        self.current.store(Arc::new(credentials));
        self.edition.fetch_add(1, Ordering::Release);
    }

    /// How often the credentials have been replaced.
    pub(crate) fn edition(&self) -> u64 {
        self.edition.load(Ordering::Acquire)
    }

    pub(crate) fn current(&self) -> Arc<Credentials> {
        self.current.load_full()
    }
}

impl ResolvesServerCert for Own {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.current.load().certified))
    }
}

impl ResolvesClientCert for Own {
    fn resolve(&self, _hints: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.current.load().certified))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Sends the root along, for nodes that know only its hash.
#[derive(Debug)]
pub(super) struct WithRoot {
    pub(super) own: Arc<Own>,
    pub(super) trust: Arc<Trust>,
}

impl ResolvesServerCert for WithRoot {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let own = Arc::clone(&self.own.current.load().certified);
        let joins = hello.alpn().is_some_and(|mut protocols| {
            protocols.any(|protocol| of_join_protocol(protocol).is_some())
        });
        if !joins {
            return Some(own);
        }
        let mut chain = own.cert.clone();
        chain.extend(self.trust.roots().iter().cloned());
        Some(Arc::new(CertifiedKey::new(chain, Arc::clone(&own.key))))
    }
}
