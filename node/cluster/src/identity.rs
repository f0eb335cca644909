//! The node's certificates, which are replaced while it runs.
//!
//! A member gets its certificates from the cluster's CA. Clients that offer ML-DSA-87 in the handshake get the
//! post-quantum chain, others the classical one. So key exchange is hybrid whenever the client supports it, but the
//! signature is post-quantum only for clients that ask for it. An operator can provide an HTTPS certificate from
//! another CA; a node that has only such a certificate is not a member, and accepts no client certificates.
//!
//! - `current_certificates`: loads the certificates in use
//! - `chain`: sorts the certificates of a file into chains
//! - `server_config`: the TLS configuration of the HTTPS API; `client_certificates`: requests certificates of clients
//! - `roots`: the root certificates that clients need
//! - `reload`: reloads the files of `api.tls`; `usable`: checks them
//! - `validity`: when the certificates expire

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use arc_swap::ArcSwap;
use caxton_actors::ca::{Certificates, Renewal};
use caxton_config::{self, CipherSuites, Security};
use caxton_environment::key_files::{IdentityError, read_text, refuse_exposed, with_cause};
use caxton_mesh::Credentials;
use caxton_pki::{CertificateSummary, SpiffeId, pem};
use rustls::{ServerConfig, pki_types::CertificateDer};
use tokio::sync::Notify;

use crate::files::Membership;

mod chain;
mod client_certificates;
mod current_certificates;
mod reload;
mod roots;
mod server_config;
mod usable;
mod validity;

use current_certificates::{CurrentCertificates, load_files, of_member};
pub use roots::Roots;
use roots::{trust_path, write_roots};
pub use usable::unusable_certificates;

/// Where the node's certificates come from.
enum Source {
    /// The cluster's CA, by a request.
    Member {
        data: PathBuf,
        web: Option<caxton_config::Tls>,
        wanted: Arc<Notify>,
    },
    Files(caxton_config::Tls),
}

/// The node's certificates, and how they are renewed.
pub struct Identity {
    source: Source,
    security: Security,
    pub spiffe_id: String,
    current: ArcSwap<CurrentCertificates>,
    edition: AtomicU64,
    turn: Mutex<()>,
    /// A file with the roots, for `curl --cacert`.
    pub trust_path: Option<PathBuf>,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity")
            .field("spiffe_id", &self.spiffe_id)
            .finish_non_exhaustive()
    }
}

impl Identity {
    const fn suites(&self) -> &CipherSuites {
        &self.security.api_cipher_suites
    }

    /// The SPIFFE ID in a certificate file; none if no certificate has one.
    pub fn id_in(certificate: &Path) -> Result<Option<SpiffeId>, IdentityError> {
        let certificates = pem::decode_certificates(&read_text(certificate)?).map_err(|error| {
            IdentityError::Content {
                path: certificate.to_owned(),
                reason: error.to_string(),
            }
        })?;
        let mut summaries = certificates
            .iter()
            .flat_map(|one| CertificateSummary::parse(one));
        Ok(summaries.find_map(|summary| summary.spiffe.filter(|_| !summary.is_ca)))
    }

    /// Checks that these files can serve HTTPS.
    ///
    /// # Errors
    /// A file cannot be read, other users can read the key, or certificate and key do not match.
    pub fn check_files(files: &caxton_config::Tls) -> Result<(), IdentityError> {
        load_files(files, None, &CipherSuites::default()).map(drop)
    }

    /// The identity of a node whose operator provides the certificates.
    pub fn from_files(
        files: caxton_config::Tls,
        id: &SpiffeId,
        security: Security,
    ) -> Result<Self, IdentityError> {
        let current = load_files(&files, None, &security.api_cipher_suites)?;
        Ok(Self {
            trust_path: files.ca.clone(),
            source: Source::Files(files),
            security,
            spiffe_id: id.to_string(),
            current: ArcSwap::from_pointee(current),
            edition: AtomicU64::new(0),
            turn: Mutex::default(),
        })
    }

    /// The identity of a member. `web` is an HTTPS certificate that the operator provides, if there is one.
    pub fn member(
        data: &Path,
        membership: &Membership,
        web: Option<caxton_config::Tls>,
        security: Security,
    ) -> Result<Self, IdentityError> {
        let current = of_member(membership, web.as_ref(), &security.api_cipher_suites)?;
        write_roots(data, &current.roots)?;
        Ok(Self {
            source: Source::Member {
                data: data.to_owned(),
                web,
                wanted: Arc::default(),
            },
            security,
            spiffe_id: current
                .mesh
                .as_ref()
                .map(|mesh| mesh.id().to_string())
                .unwrap_or_default(),
            trust_path: Some(trust_path(data)),
            current: ArcSwap::from_pointee(current),
            edition: AtomicU64::new(0),
            turn: Mutex::default(),
        })
    }

    /// The node's credentials in the mesh; none outside a cluster.
    pub(crate) fn credentials(&self) -> Option<Credentials> {
        self.current.load().mesh.clone()
    }

    /// Waits until a certificate should be requested; for ever if the CA does not issue them.
    pub(crate) async fn renewal_wanted(&self) {
        match &self.source {
            Source::Member { wanted, .. } => wanted.notified().await,
            Source::Files(_) => std::future::pending().await,
        }
    }

    /// Requests a certificate before it is due.
    pub(crate) fn want_renewal(&self) {
        if let Source::Member { wanted, .. } = &self.source {
            wanted.notify_one();
        }
    }

    /// How often the certificates have been replaced.
    pub(crate) fn edition(&self) -> u64 {
        self.edition.load(Ordering::Acquire)
    }

    /// The mesh certificate chain, leaf first; empty outside a cluster.
    pub(crate) fn mesh_chain(&self) -> Vec<CertificateDer<'static>> {
        let current = self.current.load();
        let mesh = current.mesh.as_ref();
        mesh.map_or_else(Vec::new, |mesh| mesh.chain().to_vec())
    }

    /// Whether the member's certificate for ordinary HTTPS clients is from a web root that was retired.
    pub(crate) fn lacks_web_root(&self, bundle: &caxton_pki::TrustBundle) -> bool {
        let current = self.current.load();
        let is_trusted = |leaf| {
            bundle
                .web_roots()
                .iter()
                .any(|root| caxton_pki::issued_by(leaf, root))
        };
        current
            .web_leaf
            .as_ref()
            .is_some_and(|leaf| !is_trusted(leaf))
    }

    /// Stores and uses certificates from the CA. The caller stores the cluster state that came with them.
    pub(crate) fn adopt(&self, membership: &Membership) -> Result<(), IdentityError> {
        let Source::Member { data, web, .. } = &self.source else {
            return Ok(());
        };
        let current = of_member(membership, web.as_ref(), self.suites())?;
        // Two requests may be answered at the same time, and each writes a folder.
        let _turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        membership.write_certificates(data)?;
        write_roots(data, &current.roots)?;
        self.current.store(Arc::new(current));
        self.edition.fetch_add(1, Ordering::Release);
        Ok(())
    }

    /// The root certificates that clients need.
    pub fn roots(&self) -> Roots {
        self.current.load().roots.clone()
    }

    /// The TLS configuration for new connections.
    pub fn server_config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.current.load().tls)
    }
}

impl Certificates for Identity {
    fn not_after(&self) -> SystemTime {
        self.current.load().not_after
    }

    fn check_every(&self) -> Duration {
        self.security.check_interval
    }

    fn renew_before(&self) -> Duration {
        self.security.renew_before
    }

    fn renew(&self) -> Result<Renewal, String> {
        match &self.source {
            Source::Member { wanted, .. } => {
                wanted.notify_one();
                Ok(Renewal::Asked)
            }
            Source::Files(files) => {
                let current =
                    load_files(files, None, self.suites()).map_err(|error| with_cause(&error))?;
                self.current.store(Arc::new(current));
                Ok(Renewal::Done)
            }
        }
    }
}
