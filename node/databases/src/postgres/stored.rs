//! The result of a write, as the table `caxton_calls` has it. Pure.
//!
//! SECURITY: other users of the database may be able to read that table, while row-level security hides the same rows from them. So the
//! result is encrypted, and both its key and the id of its row are derived from the key of the call, which is not stored there.

use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey},
    hmac,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use caxton_egress::FailureKind;

use crate::outcome::Error;

/// What one call stores its result with.
pub(super) struct ResultKeys {
    /// In a form that PostgreSQL reads as a UUID.
    pub(super) row: String,
    secret: hmac::Tag,
}

fn unusable() -> Error {
    let reason =
        "the write was committed earlier, but its result in `caxton_calls` was changed since";
    FailureKind::Failed.because(reason).into()
}

impl ResultKeys {
    pub(super) fn of(call: &str) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, call.as_bytes());
        let row = hmac::sign(&key, b"caxton result row 1");
        let id = row.as_ref().first_chunk().copied().unwrap_or_default();
        Self {
            row: format!("{:032x}", u128::from_be_bytes(id)),
            secret: hmac::sign(&key, b"caxton result key 1"),
        }
    }

    fn cipher(&self) -> RandomizedNonceKey {
        RandomizedNonceKey::new(&AES_256_GCM, self.secret.as_ref())
            .expect("SHA-256 has the size of the key")
    }

    /// Base64 of the nonce and the encrypted JSON.
    pub(super) fn seal(&self, json: &str) -> Result<String, Error> {
        let mut sealed = json.as_bytes().to_vec();
        let nonce = self
            .cipher()
            .seal_in_place_append_tag(Aad::empty(), &mut sealed);
        let nonce = nonce
            .map_err(|_error| FailureKind::Failed.because("the system has no random numbers"))?;
        Ok(STANDARD.encode([&nonce.as_ref()[..], &sealed].concat()))
    }

    pub(super) fn open(&self, stored: &str) -> Result<String, Error> {
        let mut bytes = STANDARD.decode(stored).map_err(|_other| unusable())?;
        let (nonce, sealed) = bytes
            .split_first_chunk_mut::<NONCE_LEN>()
            .ok_or_else(unusable)?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let json = self.cipher().open_in_place(nonce, Aad::empty(), sealed);
        String::from_utf8(json.map_err(|_other| unusable())?.to_vec()).map_err(|_other| unusable())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_opens_only_for_its_call() {
        let (own, other) = (ResultKeys::of("one"), ResultKeys::of("two"));
        let stored = own.seal(r#"[{"note":"Zoë"}]"#).unwrap();
        assert_eq!(
            ResultKeys::of("one").open(&stored).unwrap(),
            r#"[{"note":"Zoë"}]"#
        );
        assert_ne!(own.row, other.row);
        assert!(other.open(&stored).is_err());
        for forged in ["", "[]", "AAAA"] {
            assert!(own.open(forged).is_err());
        }
    }
}
