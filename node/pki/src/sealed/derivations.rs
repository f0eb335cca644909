//! Remembers what Argon2id has derived from a passphrase, so that the keys of one owner cost one derivation instead of one each.
//!
//! SECURITY: keys that are sealed with a remembered derivation share its salt and its AES key, and differ in their random nonces.
//! A shared salt does not make an offline attack cheaper: the attacker needs only one key file to test a passphrase.

use std::{
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use aws_lc_rs::constant_time::verify_slices_are_equal;
use zeroize::Zeroizing;

use super::{AesKey, SALT_BYTES, SealCost};

/// An authority has a few keys, and replaces one a year.
const DERIVATIONS_MAX: usize = 64;

/// The derivations that have opened a key. Clones share them.
#[derive(Clone, Default)]
pub struct Derivations(Arc<Mutex<Vec<Derivation>>>);

struct Derivation {
    passphrase: Zeroizing<Vec<u8>>,
    cost: SealCost,
    salt: [u8; SALT_BYTES],
    key: AesKey,
}

impl Derivations {
    /// The number of remembered derivations.
    #[must_use]
    pub fn count(&self) -> usize {
        self.lock().len()
    }

    /// Salt and key of the latest derivation with this passphrase and cost, and with this salt if one is given.
    pub(super) fn find(
        &self,
        passphrase: &[u8],
        cost: SealCost,
        salt: Option<[u8; SALT_BYTES]>,
    ) -> Option<([u8; SALT_BYTES], AesKey)> {
        let fits = |known: &&Derivation| {
            known.cost == cost
                && salt.is_none_or(|salt| salt == known.salt)
                && verify_slices_are_equal(&known.passphrase, passphrase).is_ok()
        };
        let all = self.lock();
        let found = all.iter().rfind(fits)?;
        Some((found.salt, found.key.clone()))
    }

    /// Only for a derivation that has opened a key. One that has only sealed could be wrong by a fault of the memory, and
    /// reading the new key back must notice that.
    pub(super) fn remember(
        &self,
        passphrase: &[u8],
        cost: SealCost,
        salt: [u8; SALT_BYTES],
        key: AesKey,
    ) {
        let mut all = self.lock();
        if all.len() >= DERIVATIONS_MAX {
            all.clear();
        }
        all.push(Derivation {
            passphrase: Zeroizing::new(passphrase.to_vec()),
            cost,
            salt,
            key,
        });
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Derivation>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Derivations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Derivations").finish_non_exhaustive()
    }
}
