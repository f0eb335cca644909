//! The certificate authority of a cluster: its certificates, rotations and revocations.

use serde::{Deserialize, Serialize};

/// A certificate authority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Authority {
    /// Trust domain.
    pub trust_domain: String,
    /// Folder of the authority.
    pub folder: String,
    /// SHA-256 of the trust bundle, which all members must have.
    pub bundle: String,
    /// File with the trust bundle.
    pub trust_file: String,
    /// `none`, `overlap` while older authorities are still trusted, or `emergency` while they are about to be
    /// revoked.
    pub rotation: String,
    /// Members whose certificate was still issued by an older authority (only of a running cluster).
    #[serde(default)]
    pub waiting_for: Vec<String>,
    /// Certificates of the authority.
    pub authorities: Vec<AuthorityCertificate>,
    /// Revocation lists.
    pub lists: Vec<RevocationList>,
    /// Lifetime of new revocation lists.
    pub list_lifetime_s: u64,
    /// Notes for the operator, such as next steps.
    pub notes: Vec<String>,
}

/// Root certificates that clients of the API must trust.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct TrustedRoots {
    /// Root certificates of the cluster, in PEM form.
    pub pem: String,
}

/// A certificate of the authority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AuthorityCertificate {
    /// `mesh-root`, `mesh-intermediate` or `web-root`.
    pub name: String,
    /// Subject of the certificate.
    pub subject: String,
    /// Issuer of the certificate.
    pub issuer: String,
    /// Algorithm of the key.
    pub algorithm: String,
    /// `post-quantum` or `classical`.
    pub kind_of_key: String,
    /// Where the private key is stored.
    pub custody: String,
    /// The key in its provider that signs, or that wraps the private key: `PROVIDER:NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider_key: Option<String>,
    /// File of the private key, or of the reference to it.
    pub key_file: Option<String>,
    /// SHA-256 of the certificate.
    pub fingerprint: String,
    /// Serial number.
    pub serial: String,
    /// When the certificate expires.
    pub expires_at: String,
}

/// A revocation list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RevocationList {
    /// Subject of the authority that signed the list.
    pub issuer: String,
    /// Number of the list.
    pub number: u64,
    /// Number of revoked certificates.
    pub revoked: u64,
    /// Start of validity.
    pub issued_at: String,
    /// End of validity.
    pub expires_at: String,
    /// SHA-256 of the list.
    pub fingerprint: String,
}

/// A kind of rotation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum RotationKind {
    /// A new intermediate.
    #[default]
    Intermediate,
    /// A new root with a new intermediate.
    Root,
    /// A new web root, with a new intermediate. The old web root stays until `retire`.
    WebRoot,
    /// New roots and a new intermediate, whose keys are created where `to` says.
    Move,
    /// A new intermediate; the older ones are revoked within 30 seconds.
    Emergency,
    /// End an overlap at once: stop trusting the older authorities.
    Retire,
}

/// Why a certificate is revoked (RFC 5280, section 5.3.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum RevocationReason {
    /// No reason is given.
    #[default]
    Unspecified,
    /// The private key is, or may be, known to others.
    KeyCompromise,
    /// The name or affiliation of the holder changed.
    AffiliationChanged,
    /// The certificate was replaced.
    Superseded,
    /// The holder no longer exists.
    CessationOfOperation,
    /// The holder lost a privilege that the certificate states.
    PrivilegeWithdrawn,
}

impl RevocationReason {
    /// The name of the reason in the API.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Unspecified => "unspecified",
            Self::KeyCompromise => "key-compromise",
            Self::AffiliationChanged => "affiliation-changed",
            Self::Superseded => "superseded",
            Self::CessationOfOperation => "cessation-of-operation",
            Self::PrivilegeWithdrawn => "privilege-withdrawn",
        }
    }
}

/// A rotation of the authority.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewRotation {
    /// Kind of rotation.
    pub kind: RotationKind,
    /// Reason, one line of 1 to 500 characters; required for `emergency`, not permitted otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(min_length = 1, max_length = 500))]
    pub reason: Option<String>,
    /// `file`, `pkcs11`, `aws-kms` or `google-kms`; required for `move`, not permitted otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

/// Settings for new revocation lists.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RevocationListTerms {
    /// Lifetime in seconds, from an hour to 30 days.
    #[cfg_attr(test, schema(minimum = 3_600, maximum = 2_592_000))]
    #[serde(deserialize_with = "whole")]
    pub lifetime_s: u64,
}

/// A whole number, which JSON may also write as `86400.0`.
fn whole<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    struct Whole;
    impl serde::de::Visitor<'_> for Whole {
        type Value = u64;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a whole number")
        }

        fn visit_u64<E>(self, value: u64) -> Result<u64, E> {
            Ok(value)
        }

        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "both are excluded by the condition"
        )]
        fn visit_f64<E: serde::de::Error>(self, value: f64) -> Result<u64, E> {
            let is_whole = value.fract() == 0.0 && (0.0..9e15).contains(&value);
            if is_whole {
                Ok(value as u64)
            } else {
                Err(E::invalid_value(serde::de::Unexpected::Float(value), &self))
            }
        }
    }
    deserializer.deserialize_u64(Whole)
}

/// Certificates to revoke: give one of `serial` and `node`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewRevocation {
    /// Serial number in hexadecimal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serial: Option<String>,
    /// A node, with all of its valid certificates. The name stays reserved for the node until the node is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Reason for the revocation.
    pub reason: RevocationReason,
}

/// A revoked certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RevokedCertificate {
    /// Serial number.
    pub serial: String,
    /// Holder of the certificate, if known.
    pub id: String,
    /// Reason for the revocation.
    pub reason: String,
    /// `revoked`, or `revoked before` if the certificate was already on the revocation list.
    pub outcome: String,
    /// What that means for the things that it has created. Only in the response to the revocation.
    #[serde(default, skip_serializing_if = "super::Consequences::is_empty")]
    pub consequences: super::Consequences,
}
