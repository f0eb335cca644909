//! Messages that operators sign themselves, for receivers that accept no others: a stolen credential of an operator is
//! not enough to send to them, only the signing key is.
//!
//! Both signatures of the key must be valid, over all fields of the message and the time of signing. The caller
//! prevents replay: it remembers each nonce for twice [`SPOKEN_SECONDS`].

use crate::{
    id::{Address, Principal},
    key::{CLASSICAL_BYTES, IssuerKey, IssuerPublic, KeyId, QUANTUM_BYTES, SignError, Twice},
    moment::Moment,
    text::{self, TextError},
    transcript,
};

/// How far the signer's clock may differ from the receiver's, either way. Nonces must be remembered for twice as long.
pub const SPOKEN_SECONDS: u64 = 300;
/// Prefix of the text.
const PREFIX: &str = "cxp1.";
/// Random bytes that distinguish signatures of one key.
const NONCE_BYTES: usize = 16;
const KEY_BYTES: usize = 32;
const TIME_BYTES: usize = 8;
/// Key, time, nonce and both signatures.
const BYTES: usize = KEY_BYTES + TIME_BYTES + NONCE_BYTES + CLASSICAL_BYTES + QUANTUM_BYTES;

/// The signed fields of a message.
#[derive(Clone, Copy, Debug)]
pub struct SignedMessage<'a> {
    /// The sender.
    pub sender: &'a Principal,
    /// The receiver.
    pub receiver: &'a Address,
    /// The performative.
    pub performative: &'a str,
    /// The conversation as the sender names it; `None` for a new one.
    pub conversation: Option<&'a str>,
    /// Media type.
    pub content_type: &'a str,
    /// The content.
    pub content: &'a [u8],
}

/// The signature of a message, with key, time and nonce.
#[derive(Clone)]
pub struct MessageSignature {
    key: KeyId,
    at: Moment,
    nonce: [u8; NONCE_BYTES],
    seal: Twice,
}

impl std::fmt::Debug for MessageSignature {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MessageSignature")
            .field("key", &self.key)
            .field("at", &self.at)
            .finish_non_exhaustive()
    }
}

/// The signature is not valid for the message.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SignatureRefused {
    /// The text is malformed.
    #[error("the signature is malformed: {0}")]
    Text(#[from] TextError),
    /// The length or the time is invalid.
    #[error("the signature is malformed")]
    Malformed,
    /// Signed too long ago, or in the future.
    #[error(
        "the message was not signed within {SPOKEN_SECONDS} seconds of now: check the clocks and sign the message again"
    )]
    Time,
    /// The signature is for another message or by another key.
    #[error("the {algorithm} signature is not valid for this message")]
    Signature {
        /// The algorithm of the invalid signature.
        algorithm: &'static str,
    },
}

impl SignedMessage<'_> {
    /// Signs the message. `nonce` must be fresh.
    ///
    /// # Errors
    /// Signing failed.
    pub fn sign(
        &self,
        key: &IssuerKey,
        at: Moment,
        nonce: [u8; NONCE_BYTES],
    ) -> Result<MessageSignature, SignError> {
        let id = key.public().id();
        let seal = key.sign(&self.to_sign(&id, at, &nonce))?;
        Ok(MessageSignature {
            key: id,
            at,
            nonce,
            seal,
        })
    }

    /// Each part is preceded by its length, so that no two messages have the same bytes.
    fn to_sign(self, key: &KeyId, at: Moment, nonce: &[u8; NONCE_BYTES]) -> Vec<u8> {
        let (sender, receiver) = (self.sender.to_string(), self.receiver.to_string());
        let at = at.seconds().to_be_bytes();
        let named = [u8::from(self.conversation.is_some())];
        let parts: [&[u8]; 10] = [
            key.as_bytes(),
            &at,
            nonce,
            sender.as_bytes(),
            receiver.as_bytes(),
            self.performative.as_bytes(),
            &named,
            self.conversation.unwrap_or_default().as_bytes(),
            self.content_type.as_bytes(),
            self.content,
        ];
        let framed = parts.iter().flat_map(|part| {
            let length = u64::try_from(part.len()).unwrap_or(u64::MAX);
            [length.to_be_bytes().to_vec(), part.to_vec()].concat()
        });
        transcript::to_speak(&framed.collect::<Vec<u8>>())
    }
}

impl MessageSignature {
    /// The key that it claims to be made with, not verified.
    #[must_use]
    pub const fn key(&self) -> KeyId {
        self.key
    }

    /// The nonce, which distinguishes it from other signatures of the key.
    #[must_use]
    pub const fn nonce(&self) -> [u8; NONCE_BYTES] {
        self.nonce
    }

    /// Checks that `key` signed this message within [`SPOKEN_SECONDS`] of `now`. Signatures are verified last.
    ///
    /// # Errors
    /// [`SignatureRefused`].
    pub fn verify(
        &self,
        signed_message: &SignedMessage<'_>,
        key: &IssuerPublic,
        now: Moment,
    ) -> Result<(), SignatureRefused> {
        if self.at.seconds().abs_diff(now.seconds()) > SPOKEN_SECONDS {
            return Err(SignatureRefused::Time);
        }
        let message = signed_message.to_sign(&key.id(), self.at, &self.nonce);
        let refused = |algorithm| Err(SignatureRefused::Signature { algorithm });
        // SECURITY: both must be valid: if one algorithm is broken, its signature can be forged.
        if !key.classical().holds(&message, &self.seal.classical) {
            return refused("Ed25519");
        }
        if !key.quantum_holds(&message, &self.seal.quantum) {
            return refused("ML-DSA-65");
        }
        Ok(())
    }

    /// Its text: `cxp1.` and base64url.
    #[must_use]
    pub fn to_text(&self) -> String {
        let at = self.at.seconds().to_be_bytes();
        let parts: [&[u8]; 5] = [
            self.key.as_bytes(),
            &at,
            &self.nonce,
            &self.seal.classical,
            self.seal.quantum.as_slice(),
        ];
        text::encode(PREFIX, &parts.concat())
    }

    /// Reads its text.
    ///
    /// # Errors
    /// The text is malformed.
    pub fn from_text(text: &str) -> Result<Self, SignatureRefused> {
        let bytes = text::decode(PREFIX, text, BYTES)?;
        Self::from_bytes(&bytes).ok_or(SignatureRefused::Malformed)
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (key, rest) = bytes.split_first_chunk::<KEY_BYTES>()?;
        let (at, rest) = rest.split_first_chunk::<TIME_BYTES>()?;
        let (nonce, rest) = rest.split_first_chunk::<NONCE_BYTES>()?;
        let (classical, quantum) = rest.split_first_chunk::<CLASSICAL_BYTES>()?;
        Some(Self {
            key: KeyId::from_bytes(*key),
            at: Moment::from_seconds(u64::from_be_bytes(*at))?,
            nonce: *nonce,
            seal: Twice {
                classical: *classical,
                quantum: Box::new(quantum.try_into().ok()?),
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cast::{BEGIN, at, issuer};

    fn signed_message<'a>(sender: &'a Principal, receiver: &'a Address) -> SignedMessage<'a> {
        SignedMessage {
            sender,
            receiver,
            performative: "request",
            conversation: None,
            content_type: "text/plain",
            content: b"pay",
        }
    }

    #[test]
    fn signature_is_valid_for_one_message_one_key_and_a_short_time() {
        let (sender, receiver) = ("operator:ann".parse().unwrap(), "acme/one".parse().unwrap());
        let (other, elsewhere) = ("operator:bob".parse().unwrap(), "acme/two".parse().unwrap());
        let (key, said) = (issuer(1), signed_message(&sender, &receiver));
        let signed = said.sign(&key, at(BEGIN), [7; 16]).unwrap();
        let signed = MessageSignature::from_text(&signed.to_text()).unwrap();
        assert_eq!((signed.key(), signed.nonce()), (key.public().id(), [7; 16]));
        let holds = |said: &SignedMessage<'_>| signed.verify(said, key.public(), at(BEGIN));
        assert_eq!(holds(&said), Ok(()));
        let entity = Address::parse_actor("acme/one/ann").unwrap();
        for changed in [
            SignedMessage {
                receiver: &entity,
                ..said
            },
            SignedMessage {
                sender: &other,
                ..said
            },
            SignedMessage {
                receiver: &elsewhere,
                ..said
            },
            SignedMessage {
                performative: "inform",
                ..said
            },
            SignedMessage {
                conversation: Some(""),
                ..said
            },
            SignedMessage {
                content_type: "text/plai",
                content: b"npay",
                ..said
            },
            SignedMessage {
                content: b"pay!",
                ..said
            },
        ] {
            let algorithm = "Ed25519";
            assert_eq!(
                holds(&changed),
                Err(SignatureRefused::Signature { algorithm })
            );
        }
        let by_another = signed.verify(&said, issuer(2).public(), at(BEGIN));
        assert!(by_another.is_err());
        for (second, is_in_time) in [(300, true), (301, false)] {
            let later = signed.verify(&said, key.public(), at(BEGIN + second));
            assert_eq!(later.is_ok(), is_in_time, "{second}");
            let earlier = signed.verify(&said, key.public(), at(BEGIN - second));
            assert_eq!(earlier.is_ok(), is_in_time, "-{second}");
        }
    }

    #[test]
    fn signature_with_a_flipped_bit_or_wrong_length_is_refused() {
        let (sender, receiver) = ("operator:ann".parse().unwrap(), "acme/one".parse().unwrap());
        let (key, said) = (issuer(1), signed_message(&sender, &receiver));
        let signed = said.sign(&key, at(BEGIN), [7; 16]).unwrap();
        let text = signed.to_text();
        let bytes = text::decode(PREFIX, &text, BYTES).unwrap();
        assert_eq!(bytes.len(), BYTES);
        // The key's id is what a verifier finds the key by; it is signed as that of the key that was found.
        for position in KEY_BYTES..BYTES {
            let mut changed = bytes.clone();
            changed[position] ^= 1 << (position % 8);
            let counts = MessageSignature::from_bytes(&changed)
                .is_some_and(|changed| changed.verify(&said, key.public(), at(BEGIN)).is_ok());
            assert!(!counts, "byte {position}");
        }
        for length in [0, 1, BYTES - 1] {
            assert!(MessageSignature::from_bytes(&bytes[..length]).is_none());
        }
        assert!(MessageSignature::from_bytes(&[&bytes[..], &[0]].concat()).is_none());
        assert!(MessageSignature::from_text("cxp1.AAAA").is_err());
    }
}
