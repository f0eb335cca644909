//! Signing keys of a provider. Where it lacks ML-DSA, the key is created here and wrapped by a key of its own in the provider;
//! it is then in this process's memory for the time of each signature.

use std::sync::{Arc, Mutex, PoisonError};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use caxton_capabilities::hex::hex;
use caxton_config::{KeyProvider, KeyReference};
use caxton_pki::{
    Custody, ExportableKey as _, KeyAlgorithm, MlDsa87Key, PublicKey, SharedSigner, Signer,
};
use rcgen::{PublicKeyData, SigningKey};
use serde::{Deserialize, Serialize};

use crate::{
    backend::{Cause, ProviderError, random},
    providers::Providers,
};

const CONTEXT: &[u8] = b"caxton signing key 1";

/// What a file says about a key of a provider. Without the provider it is of no use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredKey {
    key: KeyReference,
    public: PublicKey,
    /// The private key under `key`, if that does not sign itself.
    wrapped: Option<Vec<u8>>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Encoded {
    key: String,
    public_key: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    wrapped: Option<String>,
}

impl StoredKey {
    /// Creates a key, whose label begins with `purpose`. Blocks.
    pub fn create(
        providers: &Providers,
        provider: KeyProvider,
        purpose: &str,
        algorithm: KeyAlgorithm,
    ) -> Result<Self, ProviderError> {
        let named = |name| KeyReference { provider, name };
        let label = || {
            let suffix = hex(&random::<3>().map_err(|failure| failure.of(provider))?);
            Ok::<_, ProviderError>(named(format!("caxton-{purpose}-{suffix}")))
        };
        match providers.create_signing_key(&label()?, algorithm) {
            Err(error)
                if error.cause == Cause::Unsupported && algorithm == KeyAlgorithm::MlDsa87 => {}
            created => {
                return created.map(|(name, public)| Self {
                    key: named(name),
                    public,
                    wrapped: None,
                });
            }
        }
        let key = named(providers.create_wrapping_key(&label()?)?);
        let made =
            MlDsa87Key::generate().and_then(|made| Ok((made.public_key(), made.to_pkcs8()?)));
        let (public, private) =
            made.map_err(|error| Cause::Unavailable.because(error.to_string()).of(provider))?;
        let wrapped = Some(providers.wrap(&key, purpose, CONTEXT, &private)?);
        Ok(Self {
            key,
            public,
            wrapped,
        })
    }

    #[must_use]
    pub fn decode(text: &str) -> Option<Self> {
        let encoded: Encoded = serde_json::from_str(text).ok()?;
        Some(Self {
            key: encoded.key.parse().ok()?,
            public: PublicKey::from_der(&STANDARD.decode(encoded.public_key).ok()?)?,
            wrapped: encoded
                .wrapped
                .map(|text| STANDARD.decode(text))
                .transpose()
                .ok()?,
        })
    }

    #[must_use]
    pub fn encode(&self) -> String {
        let encoded = Encoded {
            key: self.key.to_string(),
            public_key: STANDARD.encode(self.public.subject_public_key_info()),
            wrapped: self.wrapped.as_ref().map(|bytes| STANDARD.encode(bytes)),
        };
        // Strings always have an encoding.
        serde_json::to_string_pretty(&encoded).unwrap_or_default() + "\n"
    }

    #[must_use]
    pub const fn public(&self) -> &PublicKey {
        &self.public
    }

    /// The key that signs or wraps.
    #[must_use]
    pub const fn reference(&self) -> &KeyReference {
        &self.key
    }

    pub(crate) const fn is_wrapped(&self) -> bool {
        self.wrapped.is_some()
    }

    /// Where the private key is, in words that claim no more than is true.
    #[must_use]
    pub fn custody(&self) -> String {
        let provider = self.key.provider;
        match self.wrapped {
            None => format!("in {provider}"),
            Some(_) => format!("wrapped by {provider}, in memory while it signs"),
        }
    }

    /// A signer, for which the provider need not be up now. `purpose` names it in the audit log.
    pub fn signer(
        self,
        providers: &Providers,
        purpose: &'static str,
        failure: &LastFailure,
    ) -> Result<SharedSigner, ProviderError> {
        providers.expect(self.key.provider)?;
        Ok(SharedSigner::new(ProviderKey {
            stored: self,
            purpose,
            providers: providers.clone(),
            failure: failure.clone(),
        }))
    }
}

/// Why the last signature failed: the library that writes certificates passes on no reason.
#[derive(Clone, Debug, Default)]
pub struct LastFailure(Arc<Mutex<Option<ProviderError>>>);

impl LastFailure {
    #[must_use]
    pub fn take(&self) -> Option<ProviderError> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

struct ProviderKey {
    stored: StoredKey,
    purpose: &'static str,
    providers: Providers,
    failure: LastFailure,
}

impl ProviderKey {
    fn signature(&self, message: &[u8]) -> Result<Vec<u8>, ProviderError> {
        let StoredKey {
            key,
            public,
            wrapped,
        } = &self.stored;
        let Some(wrapped) = wrapped else {
            return self.providers.sign(key, self.purpose, public, message);
        };
        let private =
            MlDsa87Key::from_pkcs8(&self.providers.unwrap(key, self.purpose, CONTEXT, wrapped)?)
                .ok();
        let signature = private
            .filter(|private| private.public_key() == *public)
            .and_then(|private| private.sign(message).ok());
        signature.ok_or_else(|| {
            Cause::Damaged
                .because("the wrapped key does not belong to the public one")
                .of(key.provider)
        })
    }
}

impl PublicKeyData for ProviderKey {
    fn der_bytes(&self) -> &[u8] {
        self.stored.public.der_bytes()
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        self.stored.public.algorithm()
    }
}

impl SigningKey for ProviderKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.signature(message).map_err(|error| {
            *self
                .failure
                .0
                .lock()
                .unwrap_or_else(PoisonError::into_inner) = Some(error);
            rcgen::Error::RemoteKeyError
        })
    }
}

impl Signer for ProviderKey {
    fn key_algorithm(&self) -> KeyAlgorithm {
        self.stored.public.key_algorithm()
    }

    fn custody(&self) -> Custody {
        match self.stored.wrapped {
            None => Custody::Token,
            Some(_) => Custody::Envelope,
        }
    }
}
