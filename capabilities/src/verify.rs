//! Verifies tokens against the known issuers and the revocation list.
//!
//! [`verify`] checks everything that does not depend on a request, signatures last; only it makes a [`Verified`].
//! `allow.rs` checks requests against it.
//!
//! The most expensive token costs one ML-DSA-65 and eight Ed25519 verifications, and one more for a presentation.

use std::sync::Arc;

use crate::{
    caveat::Audience,
    id::{Address, TokenId},
    issuers::{Issuers, Revoked},
    key::{HolderPublic, KeyId},
    moment::Moment,
    narrow::{self, ChainError},
    present::{Context, PRESENTATION_SECONDS_MAX, Presentation},
    token::Token,
    transcript::{self, Transcript},
    wire::{self, Seal, WireError},
};

/// The token is not valid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TokenRefused {
    /// The bytes are not a token.
    #[error("the token is malformed")]
    Malformed(#[source] WireError),
    /// The blocks are not a valid chain.
    #[error("the blocks of the token are not a valid chain")]
    Chain(#[source] ChainError),
    /// The token is for another cluster.
    #[error("block 0: the token is issued for another trust domain")]
    TrustDomain,
    /// The issuer is not trusted here.
    #[error("block 0: unknown issuer `{0}`")]
    UnknownIssuer(KeyId),
    /// The issuer has expired.
    #[error("block 0: issuer `{0}` has expired")]
    IssuerExpired(KeyId),
    /// The token has rights that its issuer may not grant.
    #[error("block 0: issuer `{0}` may not grant all rights of this token")]
    IssuerReach(KeyId),
    /// The token, or one that it derives from, was revoked.
    #[error("block {block}: token `{id}` was revoked")]
    RevokedToken {
        /// The block, from 0.
        block: usize,
        /// Its id.
        id: TokenId,
    },
    /// The issuer's key or a holder's was revoked.
    #[error("block {block}: key `{key}` was revoked")]
    RevokedKey {
        /// The block, from 0.
        block: usize,
        /// The key.
        key: KeyId,
    },
    /// The token is not valid yet.
    #[error(
        "block {block}: the token is not valid yet; the clock of this node or of its issuer may be wrong"
    )]
    NotYet {
        /// The block, from 0.
        block: usize,
    },
    /// The token has expired.
    #[error("block {block}: the token has expired")]
    Expired {
        /// The block, from 0.
        block: usize,
    },
    /// A signature is invalid.
    #[error("block {block}: the {algorithm} signature is invalid")]
    Signature {
        /// The block, from 0.
        block: usize,
        /// The algorithm of the invalid signature.
        algorithm: &'static str,
    },
}

impl TokenRefused {
    /// The reason as one stable word, the same in every implementation (docs/internals/formats/token.md).
    #[must_use]
    pub const fn class(&self) -> &'static str {
        match self {
            Self::Malformed(_) | Self::Chain(ChainError::Empty) => "malformed",
            Self::Chain(ChainError::Lifetime) => "lifetime",
            Self::Chain(ChainError::Sealed { .. }) => "sealed",
            Self::Chain(ChainError::Widened { .. }) => "widened",
            Self::TrustDomain => "trust-domain",
            Self::UnknownIssuer(_) => "unknown-issuer",
            Self::IssuerExpired(_) => "issuer-expired",
            Self::IssuerReach(_) => "issuer-reach",
            Self::RevokedToken { .. } | Self::RevokedKey { .. } => "revoked",
            Self::NotYet { .. } => "not-yet",
            Self::Expired { .. } => "expired",
            Self::Signature { .. } => "signature",
        }
    }
}

/// A token that was valid when it was verified. Only [`verify`] and [`Verified::extended`] make one. Cheap to clone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Verified(pub(crate) Arc<Chain>);

/// The result of a verification.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Chain {
    pub(crate) token: Token,
    pub(crate) ids: Vec<TokenId>,
    pub(crate) issuer: KeyId,
    pub(crate) issuer_until: Moment,
    pub(crate) end: Transcript,
    pub(crate) epochs: (u64, u64),
}

impl Verified {
    pub(crate) fn of(chain: Chain) -> Self {
        Self(Arc::new(chain))
    }

    /// The token.
    #[must_use]
    pub fn token(&self) -> &Token {
        &self.0.token
    }

    /// The ids of all blocks, first to last.
    #[must_use]
    pub fn ids(&self) -> &[TokenId] {
        &self.0.ids
    }

    /// The key that issued it.
    #[must_use]
    pub fn issuer(&self) -> KeyId {
        self.0.issuer
    }

    /// The agent that it was issued for: the first subject that is an agent. Later ones received it from that agent.
    #[must_use]
    pub fn issued_for(&self) -> Option<&Address> {
        let mut subjects = self.token().blocks().map(|block| &block.terms().subject);
        subjects.find_map(|subject| subject.as_ref()?.as_agent())
    }

    /// Whether it was verified under these issuers and revocations. If not, verify it again.
    #[must_use]
    pub fn is_current(&self, issuers: &Issuers, revoked: &Revoked) -> bool {
        self.0.epochs == (issuers.epoch(), revoked.epoch())
    }
}

/// Checks everything about a token that does not depend on a request, at `now`.
///
/// # Errors
/// The first check that fails, in the order of [`TokenRefused`].
pub fn verify(
    token: &Token,
    issuers: &Issuers,
    revoked: &Revoked,
    now: Moment,
) -> Result<Verified, TokenRefused> {
    narrow::check(token.blocks()).map_err(TokenRefused::Chain)?;
    let (issuer, issuer_until) = issued(token, issuers, now)?;
    let transcripts: Vec<Transcript> = token.transcripts().collect();
    let ids: Vec<TokenId> = transcripts.iter().map(|at| at.id()).collect();
    not_revoked(token, &ids, issuer, revoked)?;
    in_time(token, now)?;
    signed(token, &transcripts, issuers)?;
    Ok(Verified::of(Chain {
        token: token.clone(),
        ids,
        issuer,
        issuer_until,
        end: transcripts.last().copied().unwrap_or(Transcript::EMPTY),
        epochs: (issuers.epoch(), revoked.epoch()),
    }))
}

/// Checks that the issuer is valid now and may grant all rights of the first block.
fn issued(token: &Token, issuers: &Issuers, now: Moment) -> Result<(KeyId, Moment), TokenRefused> {
    let empty = TokenRefused::Chain(ChainError::Empty);
    let first = token.blocks().next().ok_or(empty)?;
    let origin = first.origin().ok_or(empty)?;
    if origin.trust_domain != *issuers.trust_domain() {
        return Err(TokenRefused::TrustDomain);
    }
    let key = origin.issuer;
    let issuer = issuers.get(&key).ok_or(TokenRefused::UnknownIssuer(key))?;
    if now >= issuer.valid_until {
        return Err(TokenRefused::IssuerExpired(key));
    }
    let rights = &first.terms().rights;
    if rights.beyond(issuer.may_issue.as_slice()).is_some() {
        return Err(TokenRefused::IssuerReach(key));
    }
    Ok((key, issuer.valid_until))
}

pub(crate) fn not_revoked(
    token: &Token,
    ids: &[TokenId],
    issuer: KeyId,
    revoked: &Revoked,
) -> Result<(), TokenRefused> {
    if revoked.has_key(&issuer) {
        let (block, key) = (0, issuer);
        return Err(TokenRefused::RevokedKey { block, key });
    }
    for (block, (said, id)) in token.blocks().zip(ids).enumerate() {
        if revoked.has_token(id) {
            return Err(TokenRefused::RevokedToken { block, id: *id });
        }
        let holder = said.terms().holder.as_ref().map(|holder| holder.id());
        if let Some(key) = holder.filter(|key| revoked.has_key(key)) {
            return Err(TokenRefused::RevokedKey { block, key });
        }
    }
    Ok(())
}

pub(crate) fn in_time(token: &Token, now: Moment) -> Result<(), TokenRefused> {
    for (block, said) in token.blocks().enumerate() {
        let caveats = &said.terms().caveats;
        if caveats.not_before.is_some_and(|begin| now < begin) {
            return Err(TokenRefused::NotYet { block });
        }
        if caveats.expires.is_some_and(|end| now >= end) {
            return Err(TokenRefused::Expired { block });
        }
    }
    Ok(())
}

/// Verifies the signatures, first to last, up to the first invalid one.
fn signed(
    token: &Token,
    transcripts: &[Transcript],
    issuers: &Issuers,
) -> Result<(), TokenRefused> {
    let (classical, quantum) = ("Ed25519", "ML-DSA-65");
    let mut before: (Transcript, Option<HolderPublic>) = (Transcript::EMPTY, None);
    for (block, (signed, after)) in token.signed().iter().zip(transcripts).enumerate() {
        let refused = |algorithm| TokenRefused::Signature { block, algorithm };
        let body = wire::body(&signed.block);
        match (&signed.seal, &signed.block.origin, before.1) {
            (Seal::Issued(twice), Some(origin), None) => {
                let key = &origin.issuer;
                let issuer = issuers.get(key).ok_or(TokenRefused::UnknownIssuer(*key))?;
                let message = transcript::to_issue(&body);
                // SECURITY: both must be valid: if one algorithm is broken, its signature can be forged.
                if !issuer.key.classical().holds(&message, &twice.classical) {
                    return Err(refused(classical));
                }
                if !issuer.key.quantum_holds(&message, &twice.quantum) {
                    return Err(refused(quantum));
                }
            }
            (Seal::Delegated(signature), None, Some(holder)) => {
                if !holder.holds(&before.0.to_delegate(&body), signature) {
                    return Err(refused(classical));
                }
            }
            _ => return Err(refused(classical)),
        }
        before = (*after, signed.block.terms.holder);
    }
    Ok(())
}

/// Proof that a token's holder has its key. Only [`Verified::prove`] makes one.
#[derive(Clone, Debug)]
pub struct Proof {
    pub(crate) of: Transcript,
    pub(crate) audience: Audience,
    pub(crate) until: Moment,
}

/// The presentation is not valid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProofRefused {
    /// The token is sealed: it has no holder to prove possession.
    #[error("the token is sealed and has no holder")]
    Sealed,
    /// The presentation was made more than a minute before or after now.
    #[error(
        "the presentation was not signed within {PRESENTATION_SECONDS_MAX} seconds of now: check the clocks"
    )]
    Stale,
    /// The signature is by another key, or for another token, audience or digest.
    #[error("the holder's signature is invalid")]
    Signature,
}

impl ProofRefused {
    /// The reason as one stable word, the same in every implementation (docs/internals/formats/token.md).
    #[must_use]
    pub const fn class(self) -> &'static str {
        match self {
            Self::Sealed => "sealed",
            Self::Stale => "stale",
            Self::Signature => "signature",
        }
    }
}

impl Verified {
    /// Checks that the token's holder made this presentation, for this context, within a minute of now. The proof is
    /// valid until the presentation is a minute old. The caller must ensure that `context` occurs only once.
    ///
    /// # Errors
    /// [`ProofRefused`]; the token stays valid.
    pub fn prove(
        &self,
        presentation: &Presentation,
        context: &Context<'_>,
        now: Moment,
    ) -> Result<Proof, ProofRefused> {
        let holder = self.token().holder().ok_or(ProofRefused::Sealed)?;
        if !presentation.is_fresh(now) {
            return Err(ProofRefused::Stale);
        }
        if !presentation.holds(self.0.end, holder, context) {
            return Err(ProofRefused::Signature);
        }
        Ok(Proof {
            of: self.0.end,
            audience: context.audience.clone(),
            until: presentation.at().after(PRESENTATION_SECONDS_MAX),
        })
    }
}

#[cfg(test)]
mod tests;
