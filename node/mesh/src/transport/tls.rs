//! The TLS profile of the mesh, and the certificates that it accepts.
//!
//! Only TLS 1.3; only `TLS13_AES_256_GCM_SHA384`; key exchange `SecP384r1MLKEM1024`, then `X25519MLKEM768`;
//! certificates ML-DSA-87 from the root to the leaf. So key exchange and signatures are both post-quantum,
//! and neither can be downgraded. The initial packets of QUIC use AES-128 by RFC 9001, section 5.2: their
//! keys are public and protect nothing.
//!
//! There are no session tickets and no 0-RTT: every connection presents its certificate again, and every
//! certificate is checked against the current revocations.
//!
//! - `algorithms`: cipher suites, key exchange and signatures
//! - `credentials`: the node's own certificate and key
//! - `verifier`: which certificates of others are accepted

mod algorithms;
mod credentials;
mod verifier;

use std::sync::Arc;

use quinn::{
    Connection,
    crypto::rustls::{HandshakeData, QuicClientConfig, QuicServerConfig},
};
use rustls::{
    ClientConfig, ServerConfig,
    client::{KeyShareSelection, KeyShareSelector, Resumption},
    crypto::{CryptoProvider, SupportedKxGroup},
};

use crate::trust::Trust;
use algorithms::{initial_suite, profile};
use credentials::WithRoot;
use verifier::Verifier;

pub use algorithms::provider;
pub(crate) use credentials::Own;
pub use credentials::{Credentials, CredentialsError};
pub use verifier::CertificateFinding;
pub(crate) use verifier::Expected;

pub(crate) use crate::version::{ALPN_JOIN, join_protocols};

/// Between members.
pub(crate) const ALPN_MESH: &[u8] = b"caxton-mesh/1";
/// The server name of a dial; it identifies nobody.
pub(crate) const SERVER_NAME: &str = "mesh.caxton.internal";

impl Credentials {
    /// The TLS configuration of the mesh's endpoint for one incoming connection, and the place for the reason
    /// when a certificate is rejected. For testing the profile without QUIC. The caller MUST also check that
    /// a certificate was presented at all: joining nodes present none.
    #[must_use]
    pub fn answering(&self, trust: &Arc<Trust>) -> (ServerConfig, CertificateFinding) {
        let (own, verdict) = (
            Arc::new(Own::new(self.clone())),
            CertificateFinding::default(),
        );
        let config = server_with(profile(), &own, trust, Arc::clone(&verdict));
        (config, verdict)
    }

    /// The same for one dial to any member.
    #[must_use]
    pub fn dialling(&self, trust: &Arc<Trust>) -> (ClientConfig, CertificateFinding) {
        let (own, verdict) = (
            Arc::new(Own::new(self.clone())),
            CertificateFinding::default(),
        );
        let told = Arc::clone(&verdict);
        (
            client_with(profile(), Some(&own), trust, Expected::AnyMember, told),
            verdict,
        )
    }
}

/// TLS for one connection that comes in; what its certificate is refused for lands in `verdict`.
pub(crate) fn server(
    own: &Arc<Own>,
    trust: &Arc<Trust>,
    verdict: CertificateFinding,
) -> ServerConfig {
    server_with(provider(), own, trust, verdict)
}

fn server_with(
    provider: Arc<CryptoProvider>,
    own: &Arc<Own>,
    trust: &Arc<Trust>,
    verdict: CertificateFinding,
) -> ServerConfig {
    let verifier = Verifier {
        trust: Arc::clone(trust),
        expected: Expected::AnyMember,
        verdict,
    };
    let resolver = WithRoot {
        own: Arc::clone(own),
        trust: Arc::clone(trust),
    };
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("the profile has a suite and groups for TLS 1.3")
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(Arc::new(resolver));
    config.alpn_protocols = std::iter::once(ALPN_MESH)
        .chain(join_protocols())
        .map(<[u8]>::to_vec)
        .collect();
    // Prefers the mesh protocol when a peer offers both.
    config.ignore_client_order = true;
    config.send_tls13_tickets = 0;
    config.max_early_data_size = 0;
    config
}

/// Sends the key share of the group that every member prefers, and no other: rustls takes that group for a classical one, and
/// would send a second share of 1.2 KB.
#[derive(Debug)]
struct FirstGroup;

impl KeyShareSelector for FirstGroup {
    fn select_key_shares(
        &self,
        _hint: Option<usize>,
        _supported: &[&'static dyn SupportedKxGroup],
    ) -> KeyShareSelection {
        KeyShareSelection::new().with(0)
    }
}

/// TLS for one dial. `own` is `None` for a joining node.
pub(crate) fn client(
    own: Option<&Arc<Own>>,
    trust: &Arc<Trust>,
    expected: Expected,
    verdict: CertificateFinding,
) -> ClientConfig {
    client_with(provider(), own, trust, expected, verdict)
}

fn client_with(
    provider: Arc<CryptoProvider>,
    own: Option<&Arc<Own>>,
    trust: &Arc<Trust>,
    expected: Expected,
    verdict: CertificateFinding,
) -> ClientConfig {
    let verifier = Verifier {
        trust: Arc::clone(trust),
        expected,
        verdict,
    };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("the profile has a suite and groups for TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match own {
        Some(own) => builder.with_client_cert_resolver(Arc::clone(own) as Arc<_>),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = match own {
        Some(_) => vec![ALPN_MESH.to_vec()],
        None => join_protocols().map(<[u8]>::to_vec).collect(),
    };
    config.kx_selector = &FirstGroup;
    config.resumption = Resumption::disabled();
    config.enable_early_data = false;
    config
}

/// The protocol that a connection has negotiated.
pub(crate) fn protocol(connection: &Connection) -> Option<Vec<u8>> {
    let data = connection.handshake_data()?;
    data.downcast::<HandshakeData>().ok()?.protocol
}

/// A configuration of the profile, for QUIC.
#[must_use]
pub fn quic_server(config: ServerConfig) -> QuicServerConfig {
    QuicServerConfig::with_initial(Arc::new(config), initial_suite())
        .expect("the suite is the one that RFC 9001 names")
}

/// The same for a client. It sends one key share.
#[must_use]
pub fn quic_client(mut config: ClientConfig) -> QuicClientConfig {
    config.kx_selector = &FirstGroup;
    QuicClientConfig::with_initial(Arc::new(config), initial_suite())
        .expect("the suite is the one that RFC 9001 names")
}
