//! Certificates of a Caxton cluster: keys, authorities, requests, leaves and their verification.
//!
//! This crate defines what a certificate contains and when it is trusted. It opens no file and no socket and
//! reads no clock: bytes and `now` come in, bytes and results go out, so each rule below has a unit test.
//! Keys come from the system's generator through aws-lc-rs.
//!
//! # What is post-quantum here, and what is not
//!
//! | part | keys and signatures | secure against a quantum computer |
//! |---|---|---|
//! | mesh root, mesh intermediate, mesh leaves, their requests | ML-DSA-87 (FIPS 204; X.509 by RFC 9881) | yes |
//! | web root and web leaves | P-384, ECDSA with SHA-384 | **no** |
//!
//! The two sides share no key and no signature. [`Purpose::MeshServer`] and [`Purpose::MeshClient`] accept
//! nothing classical anywhere in the chain, so breaking P-384 gives no access to the mesh; it would let an
//! active attacker impersonate the HTTPS API to a browser. The web side exists because browsers and the
//! OpenSSL 3.0 of today's distributions do not support ML-DSA. Key exchange is not part of certificates: it
//! belongs to the TLS profile, which prefers a hybrid with ML-KEM for both sides. The use of ML-DSA *in TLS*
//! is still an IETF draft (draft-ietf-tls-mldsa), with code points registered. Nothing here is "FIPS
//! validated".
//!
//! # Map
//!
//! - `algorithm`: the two key algorithms, their object identifiers, signature checks
//! - `key`: private keys; [`Signer`], what an authority needs of one; [`PublicKey`]
//! - `sealed`: [`seal_key`] and [`open_key`], private keys under a passphrase
//! - `spiffe`: [`SpiffeId`], the only identity that is used
//! - `request`: [`CertificateRequest`], a public key whose owner proved possession of the private one
//! - `authority`: [`CertificateAuthority`], a certificate and a signer that may issue others
//! - `leaf`: the contents of a leaf certificate
//! - `cluster`: [`ClusterAuthority`], all authorities at once, their lists and their rotation
//! - `bundle`: [`TrustBundle`], what members trust
//! - `revocation`: [`RevocationList`], what an authority revoked; [`Revocations`], the newest lists
//! - `verify`: [`verify_chain`], from a chain to a [`SpiffeId`]; `chain`: [`VerifiedChain`], its result;
//!   [`FirstContact`], the same before any revocation list is known
//! - `issuer`: [`IssuerId`], an authority by its name and key
//! - `statement`: [`sign_statement`], messages that an authority signs for the whole cluster
//! - `inspect`: [`inspect()`], the content of a file of unknown type
//! - `summary`, `fingerprint`, `pem`, `validity`: showing and encoding certificates

#![forbid(unsafe_code)]

mod algorithm;
mod authority;
mod bundle;
mod chain;
mod cluster;
mod fingerprint;
#[cfg(any(test, fuzzing))]
#[path = "../fuzz/mod.rs"]
pub mod fuzz;
mod inspect;
mod issuer;
mod key;
mod leaf;
pub mod pem;
mod request;
mod revocation;
mod sealed;
mod spiffe;
mod statement;
mod summary;
mod validity;
mod verify;

pub use algorithm::KeyAlgorithm;
pub use authority::{CertificateAuthority, IssueError, LoadAuthorityError};
pub use bundle::{TrustBundle, TrustBundleError};
pub use chain::VerifiedChain;
pub use cluster::{
    AuthorityLifetimes, ClusterAuthority, ClusterError, ListTerms, LoadClusterError,
};
pub use fingerprint::{Fingerprint, ParseFingerprintError, fingerprint};
pub use inspect::{Artefact, INSPECT_BYTES_MAX, InspectError, inspect};
pub use issuer::{IssuerId, issued_by};
pub use key::{
    Custody, ExportableKey, KeyError, MlDsa87Key, P384Key, PublicKey, SharedSigner, Signer,
};
pub use leaf::loopback_hosts;
pub use request::{CertificateRequest, RequestError};
pub use revocation::{
    ListSummary, ParseSerialError, ReplaceListError, Revocation, RevocationList,
    RevocationListError, RevocationReason, RevocationStatus, Revocations, Serial,
};
pub use sealed::{
    Derivations, OpenKeyError, OpenStreamError, OpenedKey, PASSPHRASE_BYTES_MAX,
    PASSPHRASE_BYTES_MIN, SealCost, SealCostError, SealKeyError, SealedReader, SealedWriter,
    open_key, seal_key,
};
pub use spiffe::{ParseSpiffeIdError, Role, SpiffeId, TrustDomain};
pub use statement::{sign_statement, statement_issuer};
pub use summary::{CertificateSummary, SummaryError};
pub use validity::InvalidValidity;
pub use verify::{FirstContact, Purpose, VerifyChainError, verify_chain};

/// A certificate as DER bytes, the type that rustls takes as well.
pub use rustls_pki_types::CertificateDer;
/// A DNS name or an IP address, the type that rustls takes as well.
pub use rustls_pki_types::ServerName;
