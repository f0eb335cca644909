//! The client of SCRAM-SHA-256 (RFC 5802 and 7677), with the channel binding `tls-server-end-point` (RFC 5929).

use std::num::NonZeroU32;

use aws_lc_rs::{digest, hmac, pbkdf2, rand};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use caxton_egress::FailureKind;
use zeroize::Zeroizing;

use crate::outcome::Error;

/// A tenant chooses the server, and the server chooses this work: about 0.1 s of a core. PostgreSQL's default is 4,096.
const ITERATIONS_MAX: u32 = 250_000;

pub(super) struct Scram {
    /// PostgreSQL takes the user from the startup message.
    user: &'static str,
    nonce: String,
    /// The [`end_point`] of the connection, if the login is bound to it.
    binding: Option<Vec<u8>>,
}

/// The hash of a server's certificate, with the function of its signature (RFC 5929, section 4.1).
pub(super) fn end_point(certificate: &[u8]) -> Result<Vec<u8>, Error> {
    let (_, parsed) =
        x509_parser::parse_x509_certificate(certificate).map_err(|_invalid| Error::malformed())?;
    // With RSA, and with ECDSA.
    let function = match &*parsed.signature_algorithm.algorithm.to_id_string() {
        "1.2.840.113549.1.1.11" | "1.2.840.10045.4.3.2" => &digest::SHA256,
        "1.2.840.113549.1.1.12" | "1.2.840.10045.4.3.3" => &digest::SHA384,
        "1.2.840.113549.1.1.13" | "1.2.840.10045.4.3.4" => &digest::SHA512,
        _ => {
            let reason = "the signature of the server's certificate permits no channel binding: omit `channel_binding`";
            return Err(FailureKind::Denied.because(reason).into());
        }
    };
    Ok(digest::digest(function, certificate).as_ref().to_vec())
}

fn signed(key: &[u8], text: &str) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes())
}

impl Scram {
    pub(super) fn new(binding: Option<Vec<u8>>) -> Result<Self, Error> {
        let mut nonce = [0; 18];
        rand::fill(&mut nonce)
            .map_err(|_error| FailureKind::Failed.because("the system has no random numbers"))?;
        Ok(Self {
            user: "",
            nonce: STANDARD.encode(nonce),
            binding,
        })
    }

    pub(super) const fn mechanism(&self) -> &'static str {
        match self.binding {
            Some(_) => "SCRAM-SHA-256-PLUS",
            None => "SCRAM-SHA-256",
        }
    }

    const fn header(&self) -> &'static str {
        match self.binding {
            Some(_) => "p=tls-server-end-point,,",
            None => "n,,",
        }
    }

    fn bare(&self) -> String {
        format!("n={},r={}", self.user, self.nonce)
    }

    pub(super) fn first(&self) -> String {
        format!("{}{}", self.header(), self.bare())
    }

    /// The client's last message, and the one that the server must answer with.
    pub(super) fn proof(
        &self,
        challenge: &[u8],
        password: &[u8],
    ) -> Result<(String, String), Error> {
        let challenge = str::from_utf8(challenge).map_err(|_invalid| Error::malformed())?;
        let field = |name| {
            challenge
                .split(',')
                .find_map(|field| field.strip_prefix(name))
        };
        let nonce = field("r=").filter(|nonce| nonce.starts_with(&self.nonce));
        let salt = field("s=").and_then(|salt| STANDARD.decode(salt).ok());
        let iterations = field("i=").and_then(|count| count.parse::<NonZeroU32>().ok());
        let ((nonce, salt), iterations) = nonce
            .zip(salt)
            .zip(iterations)
            .ok_or_else(Error::malformed)?;
        if iterations.get() > ITERATIONS_MAX {
            return Err(FailureKind::Denied
                .because(format!(
                    "the server asks for more than {ITERATIONS_MAX} iterations of SCRAM"
                ))
                .into());
        }
        // As in PostgreSQL, a password that `SASLprep` refuses is used as it is.
        let prepared = str::from_utf8(password)
            .ok()
            .and_then(|text| stringprep::saslprep(text).ok());
        let prepared = prepared.map(|text| Zeroizing::new(text.into_owned()));
        let password = prepared.as_ref().map_or(password, |text| text.as_bytes());
        let mut salted = Zeroizing::new([0; 32]);
        pbkdf2::derive(
            pbkdf2::PBKDF2_HMAC_SHA256,
            iterations,
            &salt,
            password,
            &mut *salted,
        );
        let channel = [
            self.header().as_bytes(),
            self.binding.as_deref().unwrap_or_default(),
        ]
        .concat();
        let unsigned = format!("c={},r={nonce}", STANDARD.encode(channel));
        let exchange = format!("{},{challenge},{unsigned}", self.bare());
        let key = signed(&*salted, "Client Key");
        let signature = signed(
            digest::digest(&digest::SHA256, key.as_ref()).as_ref(),
            &exchange,
        );
        let proof: Vec<u8> = key
            .as_ref()
            .iter()
            .zip(signature.as_ref())
            .map(|(key, signature)| key ^ signature)
            .collect();
        let expected = signed(signed(&*salted, "Server Key").as_ref(), &exchange);
        Ok((
            format!("{unsigned},p={}", STANDARD.encode(proof)),
            format!("v={}", STANDARD.encode(expected)),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONCE: &str = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";

    fn proof(nonce: &str, iterations: &str) -> Result<(String, String), Error> {
        let scram = Scram {
            user: "user",
            nonce: "rOprNGfwEbeRWgbNEkqO".to_owned(),
            binding: None,
        };
        scram.proof(
            format!("r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i={iterations}").as_bytes(),
            b"pencil",
        )
    }

    #[test]
    fn proof_is_that_of_rfc_7677() {
        let (last, expected) = proof(NONCE, "4096").unwrap();
        assert_eq!(
            last,
            format!("c=biws,r={NONCE},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=")
        );
        assert_eq!(expected, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    }

    #[test]
    fn foreign_nonce_and_endless_work_are_refused() {
        for (nonce, iterations) in [("other", "4096"), (NONCE, "250001"), (NONCE, "0")] {
            assert!(proof(nonce, iterations).is_err(), "{nonce} {iterations}");
        }
    }
}
