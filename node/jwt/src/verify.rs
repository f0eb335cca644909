//! The entry point: takes a token, the trusted issuers and the time, and returns the token's claims or why it
//! is invalid.

use std::{fmt, sync::Arc};

use crate::{
    Claims, Issuer, KEY_NAME_BYTES_MAX, KeySet, LIFETIME_SECONDS_MAX, TOKEN_BYTES_MAX, claims,
    json::Members, token::Token,
};

/// A part of a token.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Part {
    /// The first.
    Header,
    /// The second.
    Claims,
    /// The third.
    Signature,
}

/// Why a token is invalid. The text is for the log; it names the broken rule and quotes nothing from the
/// token.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refused {
    /// Longer than [`TOKEN_BYTES_MAX`].
    #[error("the token is longer than `{TOKEN_BYTES_MAX}` bytes")]
    TooLong,
    /// Not three parts.
    #[error("the token does not have three parts")]
    Parts,
    /// Base64 of another alphabet, with padding, white space, or bits left over.
    #[error("{0} is not canonical base64url")]
    Encoding(Part),
    /// Not a JSON object, or nested too deeply.
    #[error("{0} is not a JSON object, or is nested too deeply")]
    NotObject(Part),
    /// A member is duplicated, and parsers would differ about which one to use.
    #[error("{0} has a duplicate member")]
    Twice(Part),
    /// `alg` is missing or unsupported, as `none` and the symmetric ones are.
    #[error("the token's algorithm is missing or unsupported")]
    Algorithm,
    /// `alg` is not one that this issuer is trusted with.
    #[error("this algorithm is not allowed for the issuer")]
    OtherAlgorithm,
    /// `jku`, `x5u`, `jwk` or `x5c`.
    #[error("the token's header contains or refers to a key")]
    OwnKey,
    /// `crit`.
    #[error("the token's header requires extensions (`crit`), which are not supported")]
    Critical,
    /// `cty`: a token in a token.
    #[error("the token's content type (`cty`) is not supported")]
    Nested,
    /// `zip`, `enc` or `b64`, which change how the claims are read.
    #[error("the token's header has an unsupported member")]
    HeaderMember,
    /// `typ` is of another kind of token.
    #[error("the token's type (`typ`) is not `JWT` or `at+jwt`")]
    Kind,
    /// `kid` is not a string of 1 to [`KEY_NAME_BYTES_MAX`] bytes.
    #[error("the token's `kid` is not a string of 1 to `{KEY_NAME_BYTES_MAX}` bytes")]
    KeyName,
    /// `iss` is not a trusted issuer.
    #[error("the issuer is not trusted")]
    UnknownIssuer,
    /// The configuration trusts this issuer twice, and so on unclear terms. Our own fault.
    #[error("the issuer is configured twice")]
    IssuerTwice,
    /// `iss` is not the issuer whose key signed.
    #[error("the token's issuer is not the one whose key was used")]
    OtherIssuer,
    /// The issuer has no key of this name, or none that matches.
    #[error("the issuer has no key with this `kid`")]
    NoKey,
    /// The key of this name is of another type, or for another algorithm.
    #[error("the issuer's key is not for this algorithm")]
    OtherKey,
    /// No `kid`, and more than one key that fits.
    #[error("the token has no `kid`, and the issuer has several keys")]
    ManyKeys,
    /// The signature is invalid.
    #[error("the token's signature is invalid")]
    Signature,
    /// A claim that must be there is not.
    #[error("the claim `{0}` is missing")]
    Missing(&'static str),
    /// A claim is not what it must be.
    #[error("the claim `{0}` is malformed or out of bounds")]
    Malformed(&'static str),
    /// `aud` has none of the issuer's configured audiences.
    #[error("the token is for another audience")]
    Audience,
    /// `exp` has passed.
    #[error("the token has expired")]
    Expired,
    /// `nbf` or `iat` is in the future.
    #[error("the token is not valid yet")]
    NotYet,
    /// More than [`LIFETIME_SECONDS_MAX`] are left until `exp`.
    #[error("the token's lifetime is longer than `{LIFETIME_SECONDS_MAX}` s")]
    LongLived,
    /// `cnf`: the token is valid only with proof of possession of a key, which is not supported yet.
    #[error("the token is bound to a key (`cnf`), which is not supported")]
    Bound,
    /// The groups are replaced by a reference, so the subject's groups are unknown.
    #[error(
        "the token refers to groups that it does not contain; reduce the number of groups that the issuer puts into it"
    )]
    GroupsElsewhere,
}

impl Refused {
    /// The public error text: the same for every reason, so that it does not reveal which issuers and keys
    /// exist.
    #[must_use]
    pub const fn public(&self) -> &'static str {
        "the token is not valid here"
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Header => "the header",
            Self::Claims => "the claims",
            Self::Signature => "the signature",
        })
    }
}

/// Claims with a valid signature by a key of the issuer. Only [`check`] makes it.
struct Signed<'a> {
    claims: Members,
    issuer: &'a Issuer,
}

/// The claims of a token, if one of `issuers` signed it for us and it is valid at `now`, in Unix seconds.
///
/// All cheap checks come before the signature; at most one signature is verified.
///
/// # Errors
/// The first rule that the token breaks. Nothing is remembered, not even the number of failures.
pub fn verify(token: &str, issuers: &[(Issuer, Arc<KeySet>)], now: u64) -> Result<Claims, Refused> {
    let signed = check(Token::read(token)?, issuers)?;
    claims::read(&signed.claims, signed.issuer, now)
}

/// Whether a key of the issuer that the token names signed it.
fn check<'a>(
    token: Token<'_>,
    issuers: &'a [(Issuer, Arc<KeySet>)],
) -> Result<Signed<'a>, Refused> {
    // The name is not trusted: it only selects whose keys to try.
    let name = token.claims.get("iss").ok_or(Refused::Missing("iss"))?;
    let name = name.as_text().ok_or(Refused::Malformed("iss"))?;
    let mut named = issuers.iter().filter(|(issuer, _)| issuer.name() == name);
    let (issuer, keys) = match (named.next(), named.next()) {
        (Some(one), None) => one,
        (None, _) => return Err(Refused::UnknownIssuer),
        (Some(_), Some(_)) => return Err(Refused::IssuerTwice),
    };
    if !issuer.algorithms().contains(&token.algorithm) {
        return Err(Refused::OtherAlgorithm);
    }
    let key = keys.choose(token.key_name.as_deref(), token.algorithm)?;
    if !key.holds(token.algorithm, token.signed, &token.signature) {
        return Err(Refused::Signature);
    }
    Ok(Signed {
        claims: token.claims,
        issuer,
    })
}
