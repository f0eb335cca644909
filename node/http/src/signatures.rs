//! Messages signed by operators: checks the key, the signature and that it was not used before.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
};

use caxton_access::state::Access;
use caxton_actors::new_message::NewMessage;
use caxton_api::codes;
use caxton_capabilities::{
    IssuerPublic, MessageId, MessageSignature, Moment, Principal, SPOKEN_SECONDS, SignedMessage,
};

use super::problem::{Answer, Failure};

/// Most remembered signatures: ten minutes each, some 5 MiB.
const SPENT_MAX: usize = 65_536;
/// Retry time while no more signatures can be remembered, in seconds.
const FULL_RETRY_S: u64 = 60;

/// A used signature: its expiry in Unix seconds, and its message.
type Spent = (u64, Option<MessageId>);

/// The used signatures, which are refused for other messages.
#[derive(Debug, Default)]
pub(super) struct Signatures(Mutex<HashMap<[u8; 16], Spent>>);

impl Signatures {
    /// Checks that the sender signed the message, and that the signature is used for the first time, or again for the
    /// same durable message.
    ///
    /// # Errors
    /// The signature is malformed, expired, already used, for other content, or by a key that is not the sender's.
    pub(super) fn check(
        &self,
        text: &str,
        message: &NewMessage,
        access: &Access,
        now: Moment,
    ) -> Answer<()> {
        let refused = |why: &dyn std::fmt::Display| {
            Failure::new(codes::NOT_SIGNED, format!("message signature: {why}"))
        };
        let signature = MessageSignature::from_text(text)
            .map_err(|error| Failure::invalid(format!("signature: {error}")))?;
        let (Principal::Operator(sender), Principal::Agent(receiver)) =
            (&message.sender, &message.receiver)
        else {
            return Err(refused(
                &"only messages from operators to agents can be signed",
            ));
        };
        let row = access.operators.get(sender);
        let key = row.and_then(|row| row.deployers.get(&signature.key().to_string()));
        let key = key.and_then(|text| text.parse::<IssuerPublic>().ok());
        let key = key.ok_or_else(|| {
            let detail = format!(
                "the message is signed with a key that does not belong to operator `{sender}`"
            );
            Failure::new(codes::UNKNOWN_DEPLOYER, detail)
        })?;
        let conversation = message.conversation.map(|id| id.to_string());
        let signed_message = SignedMessage {
            sender: &message.sender,
            receiver,
            performative: message.performative.as_str(),
            conversation: conversation.as_deref(),
            content_type: &message.content_type,
            content: &message.content,
        };
        signature
            .verify(&signed_message, &key, now)
            .map_err(|error| refused(&error))?;
        self.spend(signature.nonce(), message.id, now.seconds())
    }

    fn spend(&self, nonce: [u8; 16], message: Option<MessageId>, now: u64) -> Answer<()> {
        let mut spent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match spent.get(&nonce) {
            Some((_, before)) if message.is_some() && *before == message => return Ok(()),
            Some(_) => {
                let detail = "message signature: already used; sign the message again";
                return Err(Failure::new(codes::NOT_SIGNED, detail));
            }
            None => {}
        }
        if spent.len() >= SPENT_MAX {
            spent.retain(|_, (until, _)| *until > now);
        }
        // SECURITY: a signature that is not remembered could be replayed.
        if spent.len() >= SPENT_MAX {
            let detail = "too many signed messages: try again later";
            return Err(Failure::new(codes::BUSY, detail).retry_after(FULL_RETRY_S));
        }
        // The sender's clock may be ahead by the validity period, so the signature can be valid for twice that time.
        spent.insert(nonce, (now.saturating_add(2 * SPOKEN_SECONDS + 1), message));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn id(number: u128) -> Option<MessageId> {
        Some(MessageId::from_uuid(Uuid::from_u128(number)))
    }

    #[test]
    fn a_signature_is_valid_once_or_for_the_same_durable_message() {
        let spent = Signatures::default();
        assert!(spent.spend([1; 16], None, 0).is_ok());
        assert!(spent.spend([1; 16], None, 0).is_err());
        assert!(spent.spend([1; 16], id(1), 0).is_err());
        assert!(spent.spend([2; 16], id(1), 0).is_ok());
        assert!(spent.spend([2; 16], id(1), 9).is_ok());
        assert!(spent.spend([2; 16], id(2), 9).is_err());
        assert!(spent.spend([2; 16], None, 9).is_err());
    }

    #[test]
    fn signatures_are_refused_while_no_more_can_be_remembered() {
        let spent = Signatures::default();
        let nonce = |number: usize| (number as u128).to_be_bytes();
        for number in 0..SPENT_MAX {
            assert!(spent.spend(nonce(number), None, 0).is_ok());
        }
        assert!(
            spent
                .spend(nonce(SPENT_MAX), None, 2 * SPOKEN_SECONDS)
                .is_err()
        );
        let later = 2 * SPOKEN_SECONDS + 1;
        assert!(spent.spend(nonce(SPENT_MAX), None, later).is_ok());
        assert_eq!(spent.0.lock().unwrap().len(), 1);
    }
}
