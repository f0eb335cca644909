//! Capability tokens on a lane. A token has some 5 KiB, most of them signatures, and an agent sends many messages with the
//! same one. So each lane carries a token once, and later messages refer to its place.
//!
//! Both ends have the same table, because a lane delivers each message once and in order. The sender begins an empty table
//! when it opens a lane and after a pause, because the receiver forgets a lane that is not used for a minute; and when the
//! receiver does not know a token, because a lane without messages under way survives a restart of the receiver.

use std::{collections::HashMap, time::Duration};

use caxton_actors::{gateway::Gateway, ports::remote::NotDelivered};
use caxton_capabilities::{TokenId, Verified};
use tokio::time::Instant;

use super::frame::TokenReference;

/// The code of a refusal because no message of the lane has carried a token that this one refers to (docs/internals/formats/wire.md,
/// section 9).
pub(super) const UNKNOWN_TOKEN: u16 = 12;
/// Tokens of a lane: with 16 KiB each, the longest take 1 MiB.
const PLACES: u8 = 64;
/// The pause after which all tokens are sent again: half the time after which a lane is forgotten.
const PAUSE: Duration = Duration::from_secs(30);

/// The tokens that the receiver of a lane has.
#[derive(Debug)]
pub(super) struct SentTokens {
    places: HashMap<TokenId, u8>,
    tokens: Vec<TokenId>,
    next: u8,
    last: Instant,
}

/// A token of an outgoing message.
#[derive(Debug)]
pub(super) enum Reference {
    Known(u8),
    New(u8, Vec<u8>),
}

impl Reference {
    pub(super) fn borrowed(&self) -> TokenReference<'_> {
        match self {
            Self::Known(place) => TokenReference::Known(*place),
            Self::New(place, bytes) => TokenReference::New(*place, bytes),
        }
    }
}

impl SentTokens {
    pub(super) fn new() -> Self {
        Self {
            places: HashMap::new(),
            tokens: Vec::new(),
            next: 0,
            last: Instant::now(),
        }
    }

    /// Prepares for another message.
    pub(super) fn begin(&mut self) {
        let now = Instant::now();
        if now.duration_since(self.last) > PAUSE {
            *self = Self::new();
        }
        self.last = now;
    }

    /// The reference to a token in the next message. If that message is not sent, the table MUST be replaced.
    pub(super) fn refer(&mut self, token: &Verified) -> Option<Reference> {
        let id = *token.ids().last()?;
        if let Some(place) = self.places.get(&id) {
            return Some(Reference::Known(*place));
        }
        let place = self.next;
        self.next = (self.next + 1) % PLACES;
        match self.tokens.get_mut(usize::from(place)) {
            Some(before) => {
                self.places.remove(before);
                *before = id;
            }
            None => self.tokens.push(id),
        }
        self.places.insert(id, place);
        Some(Reference::New(place, token.token().to_bytes()))
    }
}

pub(super) fn unknown_token() -> NotDelivered {
    NotDelivered::Refused {
        code: UNKNOWN_TOKEN,
        text: "unknown token".to_owned(),
    }
}

/// A token that was received.
#[derive(Clone, Debug)]
enum Received {
    Valid(Verified),
    /// It was not valid, but may be later: its issuer may be a new member.
    Refused(Vec<u8>),
}

/// The tokens that the sender of a lane refers to.
#[derive(Debug, Default)]
pub(super) struct ReceivedTokens(Vec<Option<Received>>);

impl ReceivedTokens {
    /// Stores the token of a message under its place, if it is new. Call it for each token of each message, in order.
    pub(super) fn take(&mut self, reference: Option<TokenReference<'_>>) {
        if let Some(TokenReference::New(place, bytes)) = reference
            && place < PLACES
        {
            let place = usize::from(place);
            if self.0.len() <= place {
                self.0.resize(place + 1, None);
            }
            if let Some(token) = self.0.get_mut(place) {
                *token = Some(Received::Refused(bytes.to_vec()));
            }
        }
    }

    /// The token, verified under the current issuers and revocations.
    pub(super) fn verified(
        &mut self,
        gateway: &Gateway,
        reference: Option<TokenReference<'_>>,
    ) -> Result<Option<Verified>, NotDelivered> {
        let Some(TokenReference::Known(place) | TokenReference::New(place, _)) = reference else {
            return Ok(None);
        };
        let Some(Some(received)) = self.0.get_mut(usize::from(place)) else {
            return Err(unknown_token());
        };
        let verified = match received {
            Received::Valid(token) => gateway.verify_again(token.clone())?,
            Received::Refused(bytes) => gateway.verify_remote(bytes)?,
        };
        *received = Received::Valid(verified.clone());
        Ok(Some(verified))
    }
}
