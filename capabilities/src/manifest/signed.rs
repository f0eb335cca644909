//! Signs manifests and verifies signed ones.

use std::fmt;

use super::{Deployers, MalformedManifest, Manifest, VerifiedManifest, bytes};
use crate::{
    key::{IssuerKey, KeyId, SignError, Twice},
    text, transcript,
};

/// The signed manifest is not valid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ManifestRefused {
    /// The bytes are not a signed manifest.
    #[error("the signed manifest is malformed")]
    Malformed(#[from] MalformedManifest),
    /// The manifest is for another cluster.
    #[error("the manifest is signed for another trust domain")]
    TrustDomain,
    /// The deployer is not trusted here.
    #[error("the deployer key `{0}` is unknown to this cluster")]
    UnknownDeployer(KeyId),
    /// A signature is invalid.
    #[error("the {algorithm} signature of the manifest is invalid")]
    Signature {
        /// The algorithm of the invalid signature.
        algorithm: &'static str,
    },
}

impl ManifestRefused {
    /// The reason as one stable word, the same in every implementation (docs/internals/formats/manifest.md).
    #[must_use]
    pub const fn class(&self) -> &'static str {
        match self {
            Self::Malformed(_) => "malformed",
            Self::TrustDomain => "trust-domain",
            Self::UnknownDeployer(_) => "unknown-deployer",
            Self::Signature { .. } => "signature",
        }
    }
}

/// A manifest with two signatures that are not verified yet. Not secret.
#[derive(Clone, PartialEq, Eq)]
pub struct SignedManifest {
    pub(super) manifest: Manifest,
    pub(super) key: KeyId,
    pub(super) seal: Twice,
}

impl Manifest {
    /// Signs the manifest with both halves of a deployer's key.
    ///
    /// # Errors
    /// Signing failed.
    pub fn sign(&self, deployer: &IssuerKey) -> Result<SignedManifest, SignError> {
        let key = deployer.public().id();
        let seal = deployer.sign(&transcript::to_deploy(&bytes::body(&key, self)))?;
        Ok(SignedManifest {
            manifest: self.clone(),
            key,
            seal,
        })
    }
}

impl SignedManifest {
    /// Checks that a known deployer signed the manifest, with both signatures.
    ///
    /// # Errors
    /// [`ManifestRefused`]: the first check that fails. Signatures are verified last.
    pub fn verify(&self, deployers: &Deployers) -> Result<VerifiedManifest, ManifestRefused> {
        let domain = self.manifest.contents().trust_domain.as_ref();
        if domain.is_some() && domain != deployers.trust_domain() {
            return Err(ManifestRefused::TrustDomain);
        }
        let unknown = ManifestRefused::UnknownDeployer(self.key);
        let deployer = deployers.get(&self.key).ok_or(unknown)?;
        let message = transcript::to_deploy(&bytes::body(&self.key, &self.manifest));
        let refused = |algorithm| ManifestRefused::Signature { algorithm };
        // SECURITY: both must be valid: if one algorithm is broken, its signature can be forged.
        if !deployer
            .key
            .classical()
            .holds(&message, &self.seal.classical)
        {
            return Err(refused("Ed25519"));
        }
        if !deployer.key.quantum_holds(&message, &self.seal.quantum) {
            return Err(refused("ML-DSA-65"));
        }
        Ok(VerifiedManifest {
            manifest: self.manifest.clone(),
            key: self.key,
            operator: deployer.operator.clone(),
            digest: self.digest(),
        })
    }

    /// Reads the bytes of a signed manifest, without verifying it.
    ///
    /// # Errors
    /// The bytes are not the canonical encoding of a signed manifest.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, MalformedManifest> {
        bytes::decode(bytes)
    }

    /// Its bytes: at most 40 KiB.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        bytes::encode(self)
    }

    /// Reads the text of a signed manifest: `cxm1.` and base64url.
    ///
    /// # Errors
    /// As [`SignedManifest::from_bytes`], or the text is malformed.
    pub fn from_text(text: &str) -> Result<Self, MalformedManifest> {
        let decoded = text::decode(bytes::MANIFEST_PREFIX, text, bytes::MANIFEST_BYTES_MAX);
        Self::from_bytes(&decoded.map_err(MalformedManifest::Text)?)
    }

    /// Its text.
    #[must_use]
    pub fn to_text(&self) -> String {
        text::encode(bytes::MANIFEST_PREFIX, &self.to_bytes())
    }

    /// The contents, not verified.
    #[must_use]
    pub const fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// The key that the manifest claims to be signed with, not verified.
    #[must_use]
    pub const fn key(&self) -> KeyId {
        self.key
    }

    /// SHA-256 over the signed bytes: it identifies the manifest and its deployer's key, whatever the signatures.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        transcript::hash(
            transcript::MANIFEST_DIGEST,
            &[&bytes::body(&self.key, &self.manifest)],
        )
    }
}

impl fmt::Debug for SignedManifest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SignedManifest")
            .field("manifest", &self.manifest)
            .field("key", &self.key)
            .finish_non_exhaustive()
    }
}
