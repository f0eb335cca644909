//! Whether a verified token allows a request: every block is checked, with its rights and caveats.
//!
//! Only [`Verified::authorize`] makes an [`Allowed`]. A caveat denies a request that lacks the fact it checks: a caller
//! that forgets a fact is denied, not permitted.

use crate::{
    caveat::{Audience, Caveats, Rate},
    grant::Grant,
    id::{ConversationId, Principal, TenantId, TokenId},
    key::KeyId,
    moment::Moment,
    right::Right,
    terms::Terms,
    verify::{Proof, Verified},
    vocabulary::Performative,
};

/// A request, with every fact that a caveat may check. The verifier establishes these facts itself; claims of the
/// presenter are not facts.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The right that the request needs.
    pub right: &'a Right,
    /// The current time.
    pub now: Moment,
    /// The verifier's names: its node, its service, the receiver.
    pub audience: &'a [Audience],
    /// Who presents the token, if authenticated.
    pub presenter: Option<&'a Principal>,
    /// Proof of possession by the holder, for an open token.
    pub proof: Option<&'a Proof>,
    /// The tenant on whose account the request is made.
    pub tenant: Option<&'a TenantId>,
    /// The message's performative.
    pub performative: Option<Performative>,
    /// The message's length in bytes.
    pub bytes: Option<u64>,
    /// The message's conversation.
    pub conversation: Option<ConversationId>,
    /// Whether the message replies to one of its receiver. It then needs no right, but all caveats apply.
    pub is_reply: bool,
}

impl<'a> Request<'a> {
    /// A request for `right` at `now`, without further facts.
    #[must_use]
    pub const fn new(right: &'a Right, now: Moment) -> Self {
        Self {
            right,
            now,
            audience: &[],
            presenter: None,
            proof: None,
            tenant: None,
            performative: None,
            bytes: None,
            conversation: None,
            is_reply: false,
        }
    }
}

/// The token does not allow the request. This is a decision, not a failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("block {block}: {reason}")]
pub struct TokenDenied {
    /// The first block that denies the request, from 0.
    pub block: usize,
    /// The reason.
    pub reason: DeniedReason,
}

/// Why a token does not allow a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DeniedReason {
    /// The issuer expired after the token was verified.
    #[error("the token's issuer has expired")]
    IssuerExpired,
    /// The token is open, and its holder did not prove possession of the key to this verifier.
    #[error("the token's holder did not prove possession of its key to this verifier")]
    Proof,
    /// The presenter is not the token's subject.
    #[error("the token was issued to another subject")]
    Subject,
    /// No right of the block covers the request.
    #[error("no right covers this request")]
    Right,
    /// The token is not valid yet.
    #[error("the token is not valid yet; the clock of this node or of its issuer may be wrong")]
    NotYet,
    /// The token has expired.
    #[error("the token has expired")]
    Expired,
    /// The token is for other verifiers.
    #[error("the token is for another audience")]
    Audience,
    /// The token is for another tenant's account.
    #[error("the token is for another tenant")]
    Tenant,
    /// The message is too large, or of unknown size.
    #[error("the message is larger than the token allows")]
    Bytes,
    /// The message's performative is not among those allowed.
    #[error("the token does not allow this performative")]
    Performative,
    /// The message belongs to another conversation.
    #[error("the token is for another conversation")]
    Conversation,
}

impl DeniedReason {
    /// The reason as one stable word, the same in every implementation (docs/internals/formats/token.md).
    #[must_use]
    pub const fn class(self) -> &'static str {
        match self {
            Self::IssuerExpired => "issuer-expired",
            Self::Proof => "proof",
            Self::Subject => "subject",
            Self::Right => "right",
            Self::NotYet => "not-yet",
            Self::Expired => "expired",
            Self::Audience => "audience",
            Self::Tenant => "tenant",
            Self::Bytes => "bytes",
            Self::Performative => "performative",
            Self::Conversation => "conversation",
        }
    }
}

impl Verified {
    /// Decides whether the token allows `request`. Rates are not counted here: see [`Allowed::limits`].
    ///
    /// # Errors
    /// [`TokenDenied`]: final for this request; nothing changed.
    pub fn authorize(&self, request: &Request<'_>) -> Result<Allowed, TokenDenied> {
        let chain = &self.0;
        let last = chain.ids.len().saturating_sub(1);
        let deny = |block, reason| Err(TokenDenied { block, reason });
        if request.now >= chain.issuer_until {
            return deny(0, DeniedReason::IssuerExpired);
        }
        if !self.is_presented(request) {
            return deny(last, DeniedReason::Proof);
        }
        for (block, said) in chain.token.blocks().enumerate() {
            if let Err(reason) = allows(said.terms(), request) {
                return deny(block, reason);
            }
        }
        // Only the last block's subject must be the presenter or its agent; earlier subjects record who delegated.
        let subject = chain.token.last().and_then(|terms| terms.subject.as_ref());
        if subject.is_some_and(|subject| !request.presenter.is_some_and(|who| subject.covers(who)))
        {
            return deny(last, DeniedReason::Subject);
        }
        Ok(Allowed {
            by: self.clone(),
            right: request.right.clone(),
        })
    }

    /// Whether the token is sealed, or its holder proved possession: for this chain, to this verifier, within a minute
    /// of now.
    fn is_presented(&self, request: &Request<'_>) -> bool {
        if self.token().is_sealed() {
            return true;
        }
        request.proof.is_some_and(|proof| {
            proof.of == self.0.end
                && request.now < proof.until
                && request.audience.contains(&proof.audience)
        })
    }
}

fn allows(terms: &Terms, request: &Request<'_>) -> Result<(), DeniedReason> {
    if !request.is_reply && terms.rights.covering(request.right).is_none() {
        return Err(DeniedReason::Right);
    }
    allow(&terms.caveats, request)
}

/// Checks a request against the caveats of one block. A caveat on a fact that the request lacks denies it.
fn allow(caveats: &Caveats, request: &Request<'_>) -> Result<(), DeniedReason> {
    let say = |is: bool, reason| if is { Ok(()) } else { Err(reason) };
    say(
        caveats.not_before.is_none_or(|begin| request.now >= begin),
        DeniedReason::NotYet,
    )?;
    say(
        caveats.expires.is_none_or(|end| request.now < end),
        DeniedReason::Expired,
    )?;
    say(
        caveats.audience.as_ref().is_none_or(|all| {
            let mut mine = request.audience.iter();
            mine.any(|name| all.contains(name))
        }),
        DeniedReason::Audience,
    )?;
    say(
        caveats.tenant.is_none() || caveats.tenant.as_ref() == request.tenant,
        DeniedReason::Tenant,
    )?;
    say(
        caveats
            .bytes_max
            .is_none_or(|most| request.bytes.is_some_and(|bytes| bytes <= most)),
        DeniedReason::Bytes,
    )?;
    say(
        caveats.performatives.is_none_or(|all| {
            let act = request.performative;
            act.is_some_and(|act| all.contains(act))
        }),
        DeniedReason::Performative,
    )?;
    say(
        caveats.conversation.is_none() || caveats.conversation == request.conversation,
        DeniedReason::Conversation,
    )
}

/// Proof that a token allows a right. Only [`Verified::authorize`] makes one. The caller must still count its
/// [`limits`](Allowed::limits).
#[derive(Clone, Debug)]
pub struct Allowed {
    by: Verified,
    right: Right,
}

/// A rate limit of one block.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limit {
    /// The token to count requests under. The id is a hash, so a holder cannot choose another token's. Tokens derived from
    /// this one count towards the same limit.
    pub token: TokenId,
    /// The rate.
    pub rate: Rate,
}

impl Allowed {
    /// The right that the token allows.
    #[must_use]
    pub const fn right(&self) -> &Right {
        &self.right
    }

    /// The token.
    #[must_use]
    pub const fn token(&self) -> &Verified {
        &self.by
    }

    /// The grant of the last block that covers the right.
    #[must_use]
    pub fn grant(&self) -> Option<&Grant> {
        let last = self.by.token().last();
        last.and_then(|terms| terms.rights.covering(&self.right))
    }

    /// Who issued the token.
    #[must_use]
    pub fn issuer(&self) -> KeyId {
        self.by.0.issuer
    }

    /// The ids of all blocks, first to last.
    #[must_use]
    pub fn tokens(&self) -> &[TokenId] {
        &self.by.0.ids
    }

    /// The subject of each block, first to last: the first is the one on whose behalf the request is made, each next
    /// one received the token from the one before, the last one makes the request. `None` where a block names no
    /// subject.
    pub fn subjects(&self) -> impl ExactSizeIterator<Item = Option<&Principal>> {
        let blocks = self.by.token().blocks();
        blocks.map(|block| block.terms().subject.as_ref())
    }

    /// The agents that delegated to the presenter, first to last: each next one acts on behalf of those before.
    ///
    /// The token of an agent is also that of its entities. So the agent is not listed if the next subject is its entity.
    pub fn behalf(&self) -> impl Iterator<Item = &Principal> {
        let asks = self
            .by
            .token()
            .last()
            .and_then(|last| last.subject.as_ref());
        let agents = || {
            self.subjects()
                .flatten()
                .filter(|subject| subject.as_agent().is_some())
        };
        let own = agents().next();
        let next = agents().find(|subject| Some(*subject) != own);
        let mut before = own.filter(|own| next.is_some_and(|next| own.covers(next)));
        agents().filter(move |subject| {
            let is_new = before.replace(*subject) != Some(*subject);
            is_new && Some(*subject) != asks
        })
    }

    /// The rate limits of all blocks. The caller MUST count this request towards each, and deny it if one is exhausted.
    pub fn limits(&self) -> impl Iterator<Item = Limit> {
        let blocks = self.by.token().blocks().zip(self.tokens());
        blocks.filter_map(|(block, token)| {
            let rate = block.terms().caveats.rate?;
            Some(Limit {
                token: *token,
                rate,
            })
        })
    }
}

#[cfg(test)]
mod tests;
