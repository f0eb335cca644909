//! Enrolment tokens, and the request and answer of an enrolment.

use std::{fmt, str::FromStr};

use caxton_capabilities::{
    Address, Digest, Name,
    hex::{hex, unhex},
};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::{base64_bytes, random};

/// Permits enrolments in one cluster.
#[derive(Clone, PartialEq, Eq)]
pub struct EnrollToken {
    /// The SHA-256 of the cluster's root certificate.
    pub root: [u8; 32],
    id: [u8; 8],
    secret: Zeroizing<[u8; 32]>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ParseTokenError {
    #[error(
        "this is a join token for nodes; create an enrolment token with `caxton enroll-token create`"
    )]
    JoinToken,
    #[error("an enrolment token starts with `cxe1.`")]
    Prefix,
    #[error("the enrolment token is incomplete or damaged: it has 151 characters")]
    Damaged,
}

impl EnrollToken {
    #[must_use]
    pub fn generate(root: [u8; 32]) -> Self {
        Self {
            root,
            id: random(),
            secret: Zeroizing::new(random()),
        }
    }

    #[must_use]
    pub fn id(&self) -> String {
        hex(&self.id)
    }

    /// What a cluster stores of the secret.
    #[must_use]
    pub fn hash(&self) -> [u8; 32] {
        Digest::of(&*self.secret).0
    }

    #[must_use]
    pub fn expose(&self) -> Zeroizing<String> {
        Zeroizing::new(format!(
            "cxe1.{}.{}.{}",
            hex(&self.root),
            self.id(),
            hex(&*self.secret)
        ))
    }
}

impl FromStr for EnrollToken {
    type Err = ParseTokenError;

    fn from_str(text: &str) -> Result<Self, ParseTokenError> {
        let text = Zeroizing::new(text.trim().to_ascii_lowercase());
        if text.starts_with("cxj1.") {
            return Err(ParseTokenError::JoinToken);
        }
        let mut parts = text
            .strip_prefix("cxe1.")
            .ok_or(ParseTokenError::Prefix)?
            .splitn(3, '.');
        let mut read = || {
            let (root, id, secret) = (
                unhex(parts.next()?)?,
                unhex(parts.next()?)?,
                unhex(parts.next()?)?,
            );
            Some(Self {
                root,
                id,
                secret: Zeroizing::new(secret),
            })
        };
        read().ok_or(ParseTokenError::Damaged)
    }
}

impl fmt::Debug for EnrollToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EnrollToken({})", self.id())
    }
}

/// What a device asks for.
#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum EnrollIntent {
    Enroll { token: String, name: Name },
    Renew { agent: Address },
    Unenroll { agent: Address },
}

impl fmt::Debug for EnrollIntent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Enroll { name, .. } => write!(f, "Enroll({name})"),
            Self::Renew { agent } => write!(f, "Renew({agent})"),
            Self::Unenroll { agent } => write!(f, "Unenroll({agent})"),
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct EnrollLine {
    #[serde(flatten)]
    pub(crate) intent: EnrollIntent,
    #[serde(with = "base64_bytes")]
    pub(crate) request: Vec<u8>,
    #[serde(with = "base64_bytes")]
    pub(crate) proof: Vec<u8>,
}

/// SECURITY: a certificate request can be replayed. This is signed for one connection.
pub(crate) fn proof_bytes(exporter: &[u8; 32]) -> Vec<u8> {
    [b"caxton enroll 1\0".as_slice(), exporter].concat()
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RefusalKind {
    TokenInvalid,
    TokenExpired,
    TokenUsed,
    TokenRevoked,
    NameTaken,
    NotEnrolled,
    Revoked,
    Unavailable,
    #[serde(other)]
    Invalid,
}

impl RefusalKind {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::TokenInvalid => "token-invalid",
            Self::TokenExpired => "token-expired",
            Self::TokenUsed => "token-used",
            Self::TokenRevoked => "token-revoked",
            Self::NameTaken => "name-taken",
            Self::NotEnrolled => "not-enrolled",
            Self::Revoked => "revoked",
            Self::Unavailable => "unavailable",
            Self::Invalid => "invalid",
        }
    }

    pub fn because(self, reason: impl ToString) -> EnrollAnswer {
        EnrollAnswer::Refused {
            kind: self,
            reason: reason.to_string(),
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum EnrollAnswer {
    Certificate {
        agent: Address,
        chain: String,
        trust: Box<str>,
        gateways: Box<[String]>,
    },
    Unenrolled,
    Refused {
        kind: RefusalKind,
        reason: String,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_read_as_people_pass_it_on() {
        let token = EnrollToken::generate([7; 32]);
        let text = token.expose();
        assert_eq!(text.len(), 151);
        assert_eq!(
            format!(" {}\r\n", text.to_uppercase()).parse(),
            Ok(token.clone())
        );
        assert_eq!(
            text[..150].parse::<EnrollToken>(),
            Err(ParseTokenError::Damaged)
        );
        assert_eq!(
            "cxj1.a.b.c".parse::<EnrollToken>(),
            Err(ParseTokenError::JoinToken)
        );
        assert!(!format!("{token:?}").contains(&text[87..]));
    }
}
