//! Service tokens: credentials that are valid for 15 minutes, for services that authenticated once.
//!
//! They exist only in memory, so a restart invalidates them. A service exchanges each for the next while it is valid,
//! so a token that leaked through a log or a dump is soon useless.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
};

use caxton_environment::Environment;
use caxton_pki::VerifiedChain;
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

use super::api_keys::KeyOwner;

/// Lifetime of a token in milliseconds.
pub const LIFETIME_MS: u64 = 15 * 60 * 1_000;
/// Prefix of every token.
pub const PREFIX: &str = "cxs1_";
/// Valid tokens at one time: some 2 MiB.
const TOKENS_MAX: usize = 10_000;

/// The credentials that a token is based on. It ends with the first of them.
#[derive(Clone, Debug, Default)]
pub struct CredentialBasis {
    /// SHA-256 of an API key, which may be revoked.
    pub key: Option<[u8; 32]>,
    /// The chain of a client certificate, any part of which may be revoked.
    pub certificate: Option<Arc<VerifiedChain>>,
    /// Unix milliseconds at which the basis expires, if it does.
    pub until_ms: Option<u64>,
}

impl CredentialBasis {
    /// Combines two, and ends with the first of them.
    pub fn and(self, other: Self) -> Self {
        let ends = [self.until_ms, other.until_ms];
        Self {
            key: self.key.or(other.key),
            certificate: self.certificate.or(other.certificate),
            until_ms: ends.into_iter().flatten().min(),
        }
    }
}

/// The identity behind a service token.
#[derive(Clone, Debug)]
pub struct Service {
    /// The operator, with the scopes that were requested, or else those of the original credential.
    pub owner: Arc<KeyOwner>,
    /// The id of the original credential, for the log: `key_…`.
    pub credential: String,
    /// The original credentials: the token ends with them, and so do tokens made from it.
    pub basis: CredentialBasis,
    expires_ms: u64,
}

/// The valid service tokens.
#[derive(Debug, Default)]
pub struct ServiceTokens(Mutex<HashMap<[u8; 32], Service>>);

impl ServiceTokens {
    /// Creates a token; none if the limit is reached.
    pub fn make(
        &self,
        owner: Arc<KeyOwner>,
        credential: String,
        basis: CredentialBasis,
        now_ms: u64,
        environment: &Environment,
    ) -> Option<(Zeroizing<String>, u64)> {
        let token = environment.credential(PREFIX);
        let expires_ms = now_ms.saturating_add(LIFETIME_MS);
        let expires_ms = expires_ms.min(basis.until_ms.unwrap_or(u64::MAX));
        let mut tokens = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if tokens.len() >= TOKENS_MAX {
            tokens.retain(|_, service| service.expires_ms > now_ms);
        }
        if tokens.len() >= TOKENS_MAX {
            return None;
        }
        let service = Service {
            owner,
            credential,
            basis,
            expires_ms,
        };
        tokens.insert(Sha256::digest(token.as_bytes()).into(), service);
        Some((token, expires_ms))
    }

    /// The identity behind the token whose SHA-256 is `digest`.
    pub fn get(&self, digest: &[u8; 32], now_ms: u64) -> Option<Service> {
        let mut tokens = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if tokens.get(digest)?.expires_ms <= now_ms {
            tokens.remove(digest);
            return None;
        }
        tokens.get(digest).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_token_is_valid_for_15_minutes() {
        let (tokens, environment) = (ServiceTokens::default(), Environment::new());
        let owner = Arc::new(KeyOwner::founding("ann".parse().unwrap()));
        let made = tokens.make(
            owner,
            "key_1".into(),
            CredentialBasis::default(),
            1_000,
            &environment,
        );
        let (token, expires_ms) = made.unwrap();
        assert_eq!(expires_ms, 1_000 + LIFETIME_MS);
        let digest: [u8; 32] = Sha256::digest(token.as_bytes()).into();
        let found = tokens.get(&digest, expires_ms - 1).unwrap();
        assert_eq!(found.owner.operator.as_str(), "ann");
        assert!(tokens.get(&digest, expires_ms).is_none());
        assert!(
            tokens.get(&digest, 0).is_none(),
            "it is gone, not only dead"
        );
        assert!(tokens.get(&[0; 32], 0).is_none());
    }

    #[test]
    fn service_token_expires_with_its_original_credential() {
        let (tokens, environment) = (ServiceTokens::default(), Environment::new());
        let owner = Arc::new(KeyOwner::founding("ann".parse().unwrap()));
        let basis = CredentialBasis {
            until_ms: Some(5_000),
            ..CredentialBasis::default()
        };
        let made = tokens.make(owner, "jwt_1".into(), basis, 1_000, &environment);
        let (token, expires_ms) = made.unwrap();
        assert_eq!(expires_ms, 5_000);
        let digest: [u8; 32] = Sha256::digest(token.as_bytes()).into();
        let found = tokens.get(&digest, 4_999).unwrap();
        assert_eq!(found.basis.until_ms, Some(5_000));
        assert!(tokens.get(&digest, 5_000).is_none());
    }
}
