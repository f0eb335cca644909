//! The form in which an outbox stores a message.

use std::sync::Arc;

use caxton_capabilities::Verified;

use crate::envelope::Envelope;

/// Bytes of the length before a stored token.
const LENGTH_BYTES: usize = 4;

/// A message of an outbox as its receiver gets it.
#[must_use]
pub fn from_outbox(stored: &Arc<Envelope>) -> Arc<Envelope> {
    without_token(stored).0
}

/// The form in which a message is stored if it is sent with another token than its sender's own: the token lies before the
/// authority that is delegated with the message.
pub(super) fn with_token(envelope: &Envelope, token: &Verified) -> Arc<Envelope> {
    let token = token.token().to_bytes();
    let length = u32::try_from(token.len()).unwrap_or(u32::MAX).to_be_bytes();
    let delegated_token = envelope.delegated_token.as_deref().unwrap_or_default();
    Arc::new(Envelope {
        delegated_token: Some([length.as_slice(), &token, delegated_token].concat().into()),
        ..envelope.clone()
    })
}

/// The message as it was before [`with_token`], and the token. Delegated authority begins with the version of its encoding,
/// which is never 0, and a length with 0: tokens have at most 16 KiB.
pub(super) fn without_token(stored: &Arc<Envelope>) -> (Arc<Envelope>, Option<&[u8]>) {
    let split = || {
        let (length, rest) = stored
            .delegated_token
            .as_deref()?
            .split_at_checked(LENGTH_BYTES)?;
        let length = u32::from_be_bytes(length.try_into().ok()?);
        rest.split_at_checked(usize::try_from(length).ok()?)
    };
    let is_plain = |bytes: &Arc<[u8]>| bytes.first() != Some(&0);
    let Some((token, delegated_token)) = (!stored.delegated_token.as_ref().is_none_or(is_plain))
        .then(split)
        .flatten()
    else {
        return (Arc::clone(stored), None);
    };
    let envelope = Envelope {
        delegated_token: (!delegated_token.is_empty()).then(|| delegated_token.into()),
        ..Envelope::clone(stored)
    };
    (Arc::new(envelope), Some(token))
}
