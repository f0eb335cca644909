//! Checks that each block of a chain only narrows the one before, both when a block is made and when a token is
//! verified.
//!
//! For each caveat, the latest block that has it is in effect. A later block may omit a caveat, repeat it or tighten
//! it. So the last block's rights and the latest caveats are exactly what a token allows, and can be displayed as such.
//! Rates are the exception: those of all blocks apply.

use crate::{
    caveat::Caveats,
    terms::{Block, Rights},
};

/// Longest validity of a token, in seconds: 366 days. After that it must be issued again, by a key that is still valid.
pub const LIFETIME_SECONDS_MAX: u64 = 366 * 86_400;

/// How a block widens the one before.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Widening {
    /// A right that no single right of the block before includes.
    Right,
    /// An earlier start.
    NotBefore,
    /// A later end.
    Expires,
    /// Another audience.
    Audience,
    /// Another tenant.
    Tenant,
    /// Larger messages.
    Bytes,
    /// Another performative.
    Performatives,
    /// Another conversation.
    Conversation,
}

/// The blocks are not a valid chain, and neither is the token.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ChainError {
    /// No block, or a first one without a validity period. Decoding rejects both.
    #[error("the chain has no first block with a validity period")]
    Empty,
    /// The validity period is empty or too long.
    #[error("a token is valid for 1 to {LIFETIME_SECONDS_MAX} seconds")]
    Lifetime,
    /// A block follows one that names no holder.
    #[error("block {block} follows a sealed block")]
    Sealed {
        /// The block, from 0.
        block: usize,
    },
    /// A block widens the one before.
    #[error("block {block} widens the block before it: {what:?}")]
    Widened {
        /// The block, from 0.
        block: usize,
        /// What it widens.
        what: Widening,
    },
}

/// Checks a whole chain: its validity period, that no block follows a sealed one, and that each block only narrows.
pub(crate) fn check<'a>(blocks: impl IntoIterator<Item = &'a Block>) -> Result<(), ChainError> {
    let mut blocks = blocks.into_iter();
    let first = &blocks.next().ok_or(ChainError::Empty)?.terms;
    let (Some(begin), Some(end)) = (first.caveats.not_before, first.caveats.expires) else {
        return Err(ChainError::Empty);
    };
    if !(1..=LIFETIME_SECONDS_MAX).contains(&end.seconds().saturating_sub(begin.seconds())) {
        return Err(ChainError::Lifetime);
    }
    let mut stands = NarrowedTerms {
        rights: &first.rights,
        caveats: first.caveats.clone(),
    };
    let mut open = first.holder.is_some();
    for (block, next) in (1..).zip(blocks) {
        if !open {
            return Err(ChainError::Sealed { block });
        }
        let widened = |what| ChainError::Widened { block, what };
        stands
            .narrow(&next.terms.rights, &next.terms.caveats)
            .map_err(widened)?;
        stands.rights = &next.terms.rights;
        open = next.terms.holder.is_some();
    }
    Ok(())
}

struct NarrowedTerms<'a> {
    rights: &'a Rights,
    caveats: Caveats,
}

impl NarrowedTerms<'_> {
    fn narrow(&mut self, rights: &Rights, caveats: &Caveats) -> Result<(), Widening> {
        if rights.beyond(self.rights.as_slice()).is_some() {
            return Err(Widening::Right);
        }
        let mine = &mut self.caveats;
        let say = |is: bool, what| if is { Ok(()) } else { Err(what) };
        say(
            tighten(&mut mine.not_before, &caveats.not_before, |old, new| {
                new >= old
            }),
            Widening::NotBefore,
        )?;
        say(
            tighten(&mut mine.expires, &caveats.expires, |old, new| new <= old),
            Widening::Expires,
        )?;
        say(
            tighten(&mut mine.audience, &caveats.audience, |old, new| {
                old.includes(new)
            }),
            Widening::Audience,
        )?;
        say(
            tighten(&mut mine.tenant, &caveats.tenant, |old, new| old == new),
            Widening::Tenant,
        )?;
        say(
            tighten(&mut mine.bytes_max, &caveats.bytes_max, |old, new| {
                new <= old
            }),
            Widening::Bytes,
        )?;
        say(
            tighten(
                &mut mine.performatives,
                &caveats.performatives,
                |old, new| old.includes(*new),
            ),
            Widening::Performatives,
        )?;
        say(
            tighten(&mut mine.conversation, &caveats.conversation, |old, new| {
                old == new
            }),
            Widening::Conversation,
        )
    }
}

/// Replaces `old` by `new` if that is given and no wider. Returns `false` if it is wider.
fn tighten<T: Clone>(
    old: &mut Option<T>,
    new: &Option<T>,
    no_wider: impl Fn(&T, &T) -> bool,
) -> bool {
    match (old.as_ref(), new) {
        (_, None) => true,
        (Some(old), Some(new)) if !no_wider(old, new) => false,
        (_, Some(new)) => {
            *old = Some(new.clone());
            true
        }
    }
}

#[cfg(test)]
mod tests;
