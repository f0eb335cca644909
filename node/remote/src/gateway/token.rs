//! Session tokens. Their key never leaves the process, so a token is valid only at its gateway, and only for its connection.

use std::fmt;

use caxton_capabilities::{
    SessionId,
    hex::{hex, unhex},
};
use hmac::{KeyInit as _, Mac as _, SimpleHmac};
use sha3::Sha3_256;
use zeroize::Zeroizing;

use crate::protocol::random;

/// What a token is bound to.
#[derive(Clone, Copy)]
pub(super) struct Binding<'a> {
    pub(super) session: SessionId,
    pub(super) certificate: &'a [u8; 32],
    pub(super) exporter: &'a [u8; 32],
}

pub(super) struct TokenKey(Zeroizing<[u8; 32]>);

impl fmt::Debug for TokenKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenKey(..)")
    }
}

impl TokenKey {
    pub(super) fn generate() -> Self {
        Self(Zeroizing::new(random()))
    }

    fn mac(&self, binding: Binding<'_>, generation: u64) -> SimpleHmac<Sha3_256> {
        SimpleHmac::new_from_slice(&*self.0)
            .expect("HMAC takes keys of any length")
            .chain_update(b"caxton session 1\0")
            .chain_update(binding.session.uuid().as_bytes())
            .chain_update(generation.to_be_bytes())
            .chain_update(binding.certificate)
            .chain_update(binding.exporter)
    }

    pub(super) fn issue(&self, binding: Binding<'_>, generation: u64) -> String {
        format!(
            "cxs1.{generation}.{}",
            hex(&self.mac(binding, generation).finalize().into_bytes())
        )
    }

    /// The generation of a token that was issued for `binding`.
    pub(super) fn verify(&self, binding: Binding<'_>, token: &str) -> Option<u64> {
        let (generation, tag) = token.strip_prefix("cxs1.")?.split_once('.')?;
        let (generation, tag) = (generation.parse().ok()?, unhex::<32>(tag)?);
        self.mac(binding, generation)
            .verify_slice(&tag)
            .ok()
            .map(|()| generation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_bound_to_session_certificate_connection_and_gateway() {
        let session = |number| SessionId::from_uuid(uuid::Uuid::from_u128(number));
        let (key, own) = (
            TokenKey(Zeroizing::new([1; 32])),
            Binding {
                session: session(2),
                certificate: &[3; 32],
                exporter: &[4; 32],
            },
        );
        let token = key.issue(own, 5);
        // By Python's `hmac` and `hashlib.sha3_256`.
        assert_eq!(
            token,
            "cxs1.5.4958255f9c6c4d0a336e8becc05dec5b75007e4f0866d16cf9a745927e19d299"
        );
        assert_eq!(key.verify(own, &token), Some(5));
        for other in [
            Binding {
                session: session(9),
                ..own
            },
            Binding {
                certificate: &[9; 32],
                ..own
            },
            Binding {
                exporter: &[9; 32],
                ..own
            },
        ] {
            assert_eq!(key.verify(other, &token), None);
        }
        assert_eq!(key.verify(own, &token.replace(".5.", ".6.")), None);
        assert_eq!(TokenKey::generate().verify(own, &token), None);
    }
}
