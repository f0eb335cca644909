//! Shows the contents of certificate files and verifies chains. This needs no key and changes no authority.

use std::{path::Path, time::SystemTime};

use caxton_files::durable;
use caxton_pki::{
    Artefact, CertificateSummary, INSPECT_BYTES_MAX, Purpose, Role, TrustBundle, inspect, pem,
};
use serde::Serialize;

use super::{
    error::CaError,
    folder::CaView,
    report::{kind, list_rows, moment},
};

/// An object in a file. Fields that do not apply are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct InspectedItem {
    pub file: String,
    /// `certificate authority`, `certificate`, `revocation list`, `certificate request` or `trust bundle`.
    pub what: String,
    /// The subject, which is not an identity.
    pub subject: String,
    /// The SPIFFE ID, if there is exactly one.
    pub spiffe_id: Option<String>,
    /// The claimed issuer.
    pub issuer: String,
    /// The serial number, or the number of a revocation list.
    pub serial: String,
    /// The key algorithm.
    pub algorithm: String,
    /// The signature algorithm.
    pub signature: String,
    /// `post-quantum` or `classical`, for key and signature together.
    pub kind_of_key: String,
    /// Start of the validity.
    pub begins_at: Option<String>,
    /// End of the validity.
    pub expires_at: Option<String>,
    /// SHA-256 of the object.
    pub fingerprint: String,
    /// SHA-256 of the public key: a request and its certificate have the same.
    pub key_fingerprint: Option<String>,
    pub hosts: Vec<String>,
    /// Entries of a revocation list.
    pub revoked: Vec<SeenRevocation>,
    /// The number of revocations.
    pub entries: Option<u64>,
}

/// An entry of a revocation list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SeenRevocation {
    /// The serial number.
    pub name: String,
    pub reason: String,
    pub at: String,
}

/// The result of verifying a chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ChainReport {
    /// `trusted` or `refused`.
    pub verdict: String,
    pub file: String,
    /// The identity, if the chain is trusted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The kind of chain: `mesh` or `web`.
    pub side: String,
    /// Until when the whole chain is valid.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// Why the chain is not trusted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<String>,
}

impl ChainReport {
    /// Whether the chain is trusted.
    #[must_use]
    pub fn is_trusted(&self) -> bool {
        self.reasons.is_empty()
    }
}

/// Lists the objects in a file. Nothing is verified, except that a request was signed by its own key.
///
/// # Errors
/// The file cannot be read, contains a private key, or has no known content.
pub fn look(path: &Path) -> Result<Vec<InspectedItem>, CaError> {
    let bytes = durable::read_pem_or_der(path, INSPECT_BYTES_MAX)?;
    let shown = path.display().to_string();
    let found = inspect(&bytes).map_err(|error| CaError::Input(format!("`{shown}`: {error}")))?;
    let seen = found.iter().map(|one| InspectedItem {
        file: shown.clone(),
        ..seen(one)
    });
    Ok(seen.collect())
}

fn seen(artefact: &Artefact) -> InspectedItem {
    match artefact {
        Artefact::Certificate(summary) => certificate(summary),
        Artefact::List(list) => InspectedItem {
            what: "revocation list".to_owned(),
            issuer: list.issuer.clone(),
            serial: list
                .number
                .map(|number| number.to_string())
                .unwrap_or_default(),
            signature: list.signature_algorithm.clone(),
            kind_of_key: kind(list.is_post_quantum),
            begins_at: Some(moment(list.this_update)),
            expires_at: list.next_update.map(moment),
            fingerprint: list.fingerprint.to_string(),
            entries: u64::try_from(list.revocations.len()).ok(),
            revoked: list
                .revocations
                .iter()
                .map(|entry| SeenRevocation {
                    name: entry.serial.to_string(),
                    reason: entry.reason.to_string(),
                    at: moment(entry.at),
                })
                .collect(),
            ..InspectedItem::default()
        },
        Artefact::Request(request) => {
            let key = request.public_key();
            InspectedItem {
                what: "certificate request".to_owned(),
                algorithm: key.key_algorithm().to_string(),
                signature: key.key_algorithm().to_string(),
                kind_of_key: kind(key.key_algorithm().is_post_quantum()),
                key_fingerprint: Some(key.fingerprint().to_string()),
                ..InspectedItem::default()
            }
        }
        Artefact::Bundle(bundle) => InspectedItem {
            what: "trust bundle".to_owned(),
            subject: bundle.trust_domain().to_string(),
            fingerprint: bundle.fingerprint().to_string(),
            entries: Some(list_rows(bundle).iter().map(|list| list.revoked).sum()),
            ..InspectedItem::default()
        },
    }
}

fn certificate(summary: &CertificateSummary) -> InspectedItem {
    let what = if summary.is_ca {
        "certificate authority"
    } else {
        "certificate"
    };
    InspectedItem {
        what: what.to_owned(),
        subject: summary.subject.clone(),
        spiffe_id: summary.spiffe.as_ref().map(ToString::to_string),
        issuer: summary.issuer.clone(),
        serial: summary.serial.clone(),
        algorithm: summary.key_algorithm.clone(),
        signature: summary.signature_algorithm.clone(),
        kind_of_key: kind(summary.is_post_quantum),
        begins_at: Some(moment(summary.not_before)),
        expires_at: Some(moment(summary.not_after)),
        fingerprint: summary.fingerprint.to_string(),
        key_fingerprint: Some(summary.key_fingerprint.to_string()),
        hosts: summary.hosts.clone(),
        ..InspectedItem::default()
    }
}

/// Verifies the chain in a file against an authority or a trust bundle.
///
/// # Errors
/// A file cannot be read or parsed. A refused chain is a result, not an error.
pub fn verify(
    authority: Option<&Path>,
    bundle: Option<&Path>,
    certificate: &Path,
    now: SystemTime,
) -> Result<ChainReport, CaError> {
    let bundle = match (authority, bundle) {
        (Some(folder), None) => CaView::read(folder)?.bundle,
        (None, Some(path)) => read_bundle(path)?,
        _ => {
            return Err(CaError::Input(
                "specify a CA folder or a trust bundle".to_owned(),
            ));
        }
    };
    let file = certificate.display().to_string();
    let unusable = |error: &dyn std::fmt::Display| CaError::Input(format!("`{file}`: {error}"));
    let text = durable::read_text(certificate, pem::PEM_BYTES_MAX)?;
    let chain = pem::decode_certificates(&text).map_err(|error| unusable(&error))?;
    let (leaf, above) = chain
        .split_first()
        .ok_or_else(|| unusable(&"no certificate"))?;
    let summary = CertificateSummary::parse(leaf).map_err(|error| unusable(&error))?;
    let is_a_nodes = (summary.spiffe.as_ref()).is_none_or(|id| id.role() == Role::Node);
    let (side, purpose) = if summary.is_post_quantum {
        ("mesh", Purpose::MeshClient)
    } else if is_a_nodes {
        ("web", Purpose::WebServer)
    } else {
        ("web", Purpose::WebClient)
    };
    let verified = bundle.verify(leaf, above, now, purpose);
    let side = side.to_owned();
    Ok(match verified {
        Ok(chain) => ChainReport {
            verdict: "trusted".to_owned(),
            file,
            id: Some(chain.id().to_string()),
            side,
            expires_at: Some(moment(chain.not_after())),
            reasons: Vec::new(),
        },
        Err(error) => ChainReport {
            verdict: "refused".to_owned(),
            file,
            id: None,
            side,
            expires_at: None,
            reasons: reasons(&error),
        },
    })
}

fn reasons(error: &dyn std::error::Error) -> Vec<String> {
    std::iter::successors(Some(error), |error| error.source())
        .map(ToString::to_string)
        .collect()
}

fn read_bundle(path: &Path) -> Result<TrustBundle, CaError> {
    let bytes = durable::read_pem_or_der(path, INSPECT_BYTES_MAX)?;
    let read = match std::str::from_utf8(&bytes) {
        Ok(text) if text.contains(durable::PEM_BEGIN) => TrustBundle::from_pem(text),
        _ => TrustBundle::decode(&bytes),
    };
    read.map_err(|error| {
        CaError::Input(format!(
            "`{}`: {}",
            path.display(),
            reasons(&error).join(": ")
        ))
    })
}
