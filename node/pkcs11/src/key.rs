//! An ML-DSA-87 or P-384 key that never leaves its token (PKCS#11 3.2, sections 6.67 and 6.3).

use std::fmt;

use aws_lc_rs::digest::{SHA384, digest};
use caxton_pki::{Custody, KeyAlgorithm, PublicKey, Signer};
use cryptoki::mechanism::Mechanism;
use cryptoki::mechanism::dsa::{HedgeType, SignAdditionalContext};
use cryptoki::object::{
    Attribute, AttributeType, MlDsaParameterSetType, ObjectClass, ObjectHandle,
};
use rcgen::{PublicKeyData, SigningKey};

use crate::token::{Token, TokenError};

/// The object identifier `secp384r1` as DER.
const SECP384R1: [u8; 7] = [0x06, 0x05, 0x2b, 0x81, 0x04, 0x00, 0x22];
/// The bytes of a P-384 point, and of a number.
const POINT_BYTES: usize = 97;
const SCALAR_BYTES: usize = 48;

/// A private key in a token. It signs as long as the token is there and the login lasts; after
/// that each signature fails, and the key is to be opened again.
pub struct Pkcs11Key {
    token: Token,
    private: ObjectHandle,
    public: PublicKey,
}

impl Pkcs11Key {
    /// A new key in the token, which cannot be exported.
    ///
    /// # Errors
    /// When the label is in use, or the token does not support ML-DSA.
    pub fn generate(token: &Token, label: &str) -> Result<Self, TokenError> {
        Self::generate_as(token, label, KeyAlgorithm::MlDsa87)
    }

    pub(crate) fn generate_as(
        token: &Token,
        label: &str,
        algorithm: KeyAlgorithm,
    ) -> Result<Self, TokenError> {
        let (mechanism, parameters) = match algorithm {
            KeyAlgorithm::MlDsa87 => (
                Mechanism::MlDsaKeyPairGen,
                Attribute::ParameterSet(MlDsaParameterSetType::ML_DSA_87.into()),
            ),
            KeyAlgorithm::P384 => (
                Mechanism::EccKeyPairGen,
                Attribute::EcParams(SECP384R1.to_vec()),
            ),
        };
        token.expect_free(ObjectClass::PRIVATE_KEY, label)?;
        token.expect_free(ObjectClass::PUBLIC_KEY, label)?;
        let name = Attribute::Label(label.as_bytes().to_vec());
        let public = [
            Attribute::Token(true),
            Attribute::Verify(true),
            parameters,
            name.clone(),
        ];
        let private = [
            Attribute::Token(true),
            Attribute::Private(true),
            Attribute::Sensitive(true),
            Attribute::Extractable(false),
            Attribute::Sign(true),
            name,
        ];
        token.with(|session| session.generate_key_pair(&mechanism, &public, &private))?;
        Self::open_as(token, label, algorithm)
    }

    /// The key with this label.
    ///
    /// # Errors
    /// When no key or several have the label, the key is not ML-DSA-87, or the token allows its export.
    pub fn open(token: &Token, label: &str) -> Result<Self, TokenError> {
        Self::open_as(token, label, KeyAlgorithm::MlDsa87)
    }

    fn open_as(token: &Token, label: &str, algorithm: KeyAlgorithm) -> Result<Self, TokenError> {
        let (expected, value) = match algorithm {
            KeyAlgorithm::MlDsa87 => ("ML-DSA-87", AttributeType::Value),
            KeyAlgorithm::P384 => ("P-384", AttributeType::EcPoint),
        };
        let private = token.find(ObjectClass::PRIVATE_KEY, label)?;
        let public = token.find(ObjectClass::PUBLIC_KEY, label)?;
        token.expect_kept(private, label)?;
        let wrong = || TokenError::WrongKind {
            expected,
            label: label.to_owned(),
        };
        let found = match token.attributes(public, &[value]) {
            // Keys of other kinds keep theirs under another name.
            Err(TokenError::Unsupported(_)) => return Err(wrong()),
            found => found?,
        };
        let raw = found.into_iter().find_map(|attribute| match attribute {
            Attribute::Value(raw) => Some(raw),
            // Most tokens put the point into an OCTET STRING.
            Attribute::EcPoint(point) => point.last_chunk::<POINT_BYTES>().map(|raw| raw.to_vec()),
            _ => None,
        });
        // No other parameter set has a public key of this length.
        let public = raw
            .and_then(|raw| PublicKey::from_raw(algorithm, raw))
            .ok_or_else(wrong)?;
        let key = Self {
            token: token.clone(),
            private,
            public,
        };
        // Two objects of one label need not be one pair.
        key.sign(b"caxton: is this one pair of keys?")
            .map_err(|_refused| wrong())?;
        Ok(key)
    }
}

/// A signature as X.509 has it.
pub(crate) fn sign(
    token: &Token,
    key: ObjectHandle,
    algorithm: KeyAlgorithm,
    message: &[u8],
) -> Result<Vec<u8>, TokenError> {
    Ok(token.with(|session| match algorithm {
        KeyAlgorithm::MlDsa87 => {
            let context = SignAdditionalContext::new(HedgeType::Preferred, None);
            session.sign(&Mechanism::MlDsa(context), key, message)
        }
        KeyAlgorithm::P384 => {
            let numbers = session.sign(&Mechanism::Ecdsa, key, digest(&SHA384, message).as_ref());
            numbers.map(|numbers| ecdsa_der(&numbers))
        }
    })?)
}

/// The numbers `r` and `s` as a SEQUENCE of INTEGERs (RFC 3279, section 2.2.3).
fn ecdsa_der(numbers: &[u8]) -> Vec<u8> {
    let value = |tag: u8, contents: &[u8]| {
        [&[tag, u8::try_from(contents.len()).unwrap_or(0)], contents].concat()
    };
    let integer = |number: &[u8]| {
        let mut digits: Vec<u8> = number
            .iter()
            .copied()
            .skip_while(|digit| *digit == 0)
            .collect();
        if digits.first().is_none_or(|first| *first >= 0x80) {
            digits.insert(0, 0);
        }
        value(0x02, &digits)
    };
    let integers: Vec<u8> = numbers.chunks(SCALAR_BYTES).flat_map(integer).collect();
    value(0x30, &integers)
}

impl PublicKeyData for Pkcs11Key {
    fn der_bytes(&self) -> &[u8] {
        self.public.der_bytes()
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        self.public.algorithm()
    }
}

impl SigningKey for Pkcs11Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let signature = sign(&self.token, self.private, self.key_algorithm(), message)
            .map_err(|_token| rcgen::Error::RemoteKeyError)?;
        // SECURITY: a faulty token is detected here, before a bad signature could leak the key. Costs 55 us.
        if self.public.verifies(message, &signature) {
            Ok(signature)
        } else {
            Err(rcgen::Error::RemoteKeyError)
        }
    }
}

impl Signer for Pkcs11Key {
    fn key_algorithm(&self) -> KeyAlgorithm {
        self.public.key_algorithm()
    }

    fn custody(&self) -> Custody {
        Custody::Token
    }
}

impl fmt::Debug for Pkcs11Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pkcs11Key")
            .field("public", &self.public)
            .finish_non_exhaustive()
    }
}
