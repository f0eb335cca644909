//! The contents of `ca.json`: everything about an authority except its private keys.
//!
//! It is one file, so that each change is one atomic rename. The keys are separate files that it names.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use caxton_keys::KeyProvider;
use caxton_pki::{KeyAlgorithm, TrustBundle};
use serde::{Deserialize, Serialize};

use super::folder::{LIST_LIFETIME, Terms};

/// 16 MiB: the largest trust bundle and all recorded certificates.
pub(super) const STATE_BYTES_MAX: usize = 16 << 20;
const VERSION: u32 = 1;
/// Certificates that are recorded until they expire: more than a cluster of thousands of nodes has at one time. 300
/// bytes each.
pub(super) const ISSUED_MAX: usize = 32_768;
/// Recorded steps; the oldest are dropped.
const STEPS_MAX: usize = 1_000;
/// The default lifetime of revocation lists in earlier releases, which did not record whether it was chosen.
const FORMER_LIST_LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);

/// The file does not contain a valid authority.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    #[error("`ca.json` is damaged")]
    Malformed(#[source] serde_json::Error),
    /// A later version of Caxton wrote the file.
    #[error("`ca.json` has version {found}; this program reads version {VERSION}")]
    Version {
        /// The version in the file.
        found: u32,
    },
    #[error("the trust bundle in `ca.json` is damaged")]
    Bundle(#[source] caxton_pki::TrustBundleError),
}

/// The purpose of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum KeyPurpose {
    MeshRoot,
    MeshIntermediate,
    WebRoot,
}

/// A provider, by its word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct ProviderName(pub(super) KeyProvider);

impl From<ProviderName> for String {
    fn from(name: ProviderName) -> Self {
        name.0.to_string()
    }
}

impl TryFrom<String> for ProviderName {
    type Error = &'static str;

    fn try_from(word: String) -> Result<Self, Self::Error> {
        word.parse()
            .map(Self)
            .map_err(|_other| "unknown key provider")
    }
}

impl KeyPurpose {
    pub(super) const fn algorithm(self) -> KeyAlgorithm {
        match self {
            Self::MeshRoot | Self::MeshIntermediate => KeyAlgorithm::MlDsa87,
            Self::WebRoot => KeyAlgorithm::P384,
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::MeshRoot => "mesh-root",
            Self::MeshIntermediate => "mesh-intermediate",
            Self::WebRoot => "web-root",
        }
    }
}

/// A private key, identified by the SHA-256 of its public half.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KeyEntry {
    pub(super) place: KeyPurpose,
    pub(super) fingerprint: String,
    /// Who has the key, if its file only refers to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) provider: Option<ProviderName>,
}

impl KeyEntry {
    /// The file name in `keys/`. 32 digits of the fingerprint are enough to tell keys apart.
    pub(super) fn file(&self) -> String {
        let digits: String = self.fingerprint.chars().take(32).collect();
        let format = self.provider.map_or("pem", |_| "json");
        format!("{}-{digits}.key.{format}", self.place.name())
    }
}

/// An issued certificate that has not expired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Noted {
    pub(super) serial: String,
    /// The issuer's id, as in revocation lists.
    pub(super) issuer: String,
    pub(super) id: String,
    pub(super) not_after_s: u64,
}

/// An entry in the history of steps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Step {
    pub(super) at_s: u64,
    pub(super) what: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) reason: String,
}

/// The contents of `ca.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct State {
    version: u32,
    pub(super) trust_domain: String,
    /// Whether keys in files are encrypted with a passphrase.
    pub(super) sealed: bool,
    /// Where new keys are created, if not in files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) provider: Option<ProviderName>,
    /// How long the revocation list of an intermediate or web root is valid; see [`Self::list_lifetime`].
    list_lifetime_s: u64,
    /// Whether an operator chose that lifetime.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    list_lifetime_chosen: bool,
    /// Of several keys for one purpose, the newest comes first.
    pub(super) keys: Vec<KeyEntry>,
    /// Certificates and lists, as PEM.
    bundle: String,
    pub(super) issued: Vec<Noted>,
    pub(super) steps: Vec<Step>,
    /// An emergency rotation is in progress: the older intermediates will be revoked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) emergency: bool,
}

impl State {
    pub(super) fn new(bundle: &TrustBundle, sealed: bool, terms: Terms) -> Self {
        Self {
            version: VERSION,
            trust_domain: bundle.trust_domain().as_str().to_owned(),
            sealed,
            provider: None,
            list_lifetime_s: terms.list_lifetime.unwrap_or(LIST_LIFETIME).as_secs(),
            list_lifetime_chosen: terms.list_lifetime.is_some(),
            keys: Vec::new(),
            bundle: bundle.to_pem(),
            issued: Vec::new(),
            steps: Vec::new(),
            emergency: false,
        }
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<(Self, TrustBundle), StateError> {
        #[derive(Deserialize)]
        struct Version {
            version: u32,
        }
        let Version { version } = serde_json::from_slice(bytes).map_err(StateError::Malformed)?;
        if version != VERSION {
            return Err(StateError::Version { found: version });
        }
        let state: Self = serde_json::from_slice(bytes).map_err(StateError::Malformed)?;
        let bundle = state.bundle()?;
        Ok((state, bundle))
    }

    pub(super) fn needs_passphrase(&self) -> bool {
        self.sealed && self.keys.iter().any(|entry| entry.provider.is_none())
    }

    /// Whether a copy of the folder is enough to sign with some key.
    pub(super) fn is_plain(&self) -> bool {
        !self.sealed && self.keys.iter().any(|entry| entry.provider.is_none())
    }

    /// How long the revocation list of an intermediate or web root is valid.
    ///
    /// A lifetime of a day that is not recorded as chosen is the default of earlier releases, and is replaced by the
    /// current default. An operator who chose a day with such a release has to choose it again.
    pub(super) fn list_lifetime(&self) -> Duration {
        let noted = Duration::from_secs(self.list_lifetime_s);
        let is_former_default = noted == FORMER_LIST_LIFETIME && !self.list_lifetime_chosen;
        if is_former_default {
            LIST_LIFETIME
        } else {
            noted
        }
    }

    /// Whether the current lifetime differs from the one with which the lists were signed.
    pub(super) fn has_former_list_lifetime(&self) -> bool {
        self.list_lifetime().as_secs() != self.list_lifetime_s
    }

    /// Records the current lifetime.
    pub(super) fn note_list_lifetime(&mut self) {
        self.list_lifetime_s = self.list_lifetime().as_secs();
    }

    pub(super) fn choose_list_lifetime(&mut self, lifetime: Duration) {
        self.list_lifetime_s = lifetime.as_secs();
        self.list_lifetime_chosen = true;
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = serde_json::to_vec_pretty(self).expect("the state has only string keys");
        bytes.push(b'\n');
        bytes
    }

    /// The trust bundle for members.
    pub(super) fn bundle(&self) -> Result<TrustBundle, StateError> {
        TrustBundle::from_pem(&self.bundle).map_err(StateError::Bundle)
    }

    pub(super) fn set_bundle(&mut self, bundle: &TrustBundle) {
        self.bundle = bundle.to_pem();
    }

    /// Records a step, and drops the oldest ones beyond the limit.
    pub(super) fn add_step(&mut self, what: String, reason: &str, now: SystemTime) {
        let surplus = (self.steps.len() + 1).saturating_sub(STEPS_MAX);
        self.steps.drain(..surplus);
        let (at_s, reason) = (seconds(now), reason.to_owned());
        self.steps.push(Step { at_s, what, reason });
    }

    /// Removes expired certificates, which are refused for their age.
    pub(super) fn forget_expired(&mut self, now: SystemTime) {
        let now = seconds(now);
        self.issued.retain(|noted| noted.not_after_s >= now);
    }
}

pub(super) fn seconds(at: SystemTime) -> u64 {
    at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}
