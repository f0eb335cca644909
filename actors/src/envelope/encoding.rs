//! The encoding of an envelope in stores and between nodes.
//!
//! postcard has no optional fields, and other values can follow an envelope. So the callers, the budget and the cause are in further
//! variants of what was the option `delegated_token`, and the envelopes of every release can be read.

use std::sync::Arc;

use caxton_capabilities::{Address, ConversationId, MessageId, Principal, TokenId, TraceId};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Budget, Delivery, Envelope, Performative, Protocol, TraceParent, content_bytes};

#[derive(Serialize, Deserialize)]
enum Attached {
    Nothing,
    Authority(Arc<[u8]>),
    Call(Option<Arc<[u8]>>, Vec<Address>),
    Budgeted(Option<Arc<[u8]>>, Vec<Address>, Option<Box<Budget>>),
    Caused(
        Option<Arc<[u8]>>,
        Vec<Address>,
        Option<Box<Budget>>,
        MessageId,
    ),
}

#[derive(Serialize, Deserialize)]
struct Content(#[serde(with = "content_bytes")] Arc<[u8]>);

/// The fields in their order.
#[derive(Deserialize)]
struct Fields {
    id: MessageId,
    performative: Performative,
    sender: Principal,
    receiver: Principal,
    conversation: ConversationId,
    protocol: Option<Protocol>,
    reply_with: Option<Arc<str>>,
    in_reply_to: Option<Arc<str>>,
    reply_by: Option<u64>,
    content_type: Arc<str>,
    content: Content,
    delivery: Delivery,
    tokens: Vec<TokenId>,
    behalf: Vec<Principal>,
    attached: Attached,
    trace: TraceId,
    /// Half of the id of the cause in the envelopes of Caxton 0.2, and otherwise 0.
    _span: u64,
}

impl Serialize for Envelope {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let attached = match (self.delegated_token.clone(), self.trace.cause) {
            (authority, Some(cause)) => {
                Attached::Caused(authority, self.callers.clone(), self.budget.clone(), cause)
            }
            (authority, None) if self.budget.is_some() || !self.callers.is_empty() => {
                Attached::Budgeted(authority, self.callers.clone(), self.budget.clone())
            }
            (Some(authority), None) => Attached::Authority(authority),
            (None, None) => Attached::Nothing,
        };
        let fields = (
            &self.id,
            &self.performative,
            &self.sender,
            &self.receiver,
            &self.conversation,
            &self.protocol,
            &self.reply_with,
            &self.in_reply_to,
            &self.reply_by,
            &self.content_type,
            Content(Arc::clone(&self.content)),
            &self.delivery,
            &self.tokens,
            &self.behalf,
            attached,
            (self.trace.trace, 0_u64),
        );
        fields.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Envelope {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = Fields::deserialize(deserializer)?;
        let (delegated_token, callers, budget, cause) = match fields.attached {
            Attached::Nothing => (None, Vec::new(), None, None),
            Attached::Authority(authority) => (Some(authority), Vec::new(), None, None),
            Attached::Call(authority, callers) => (authority, callers, None, None),
            Attached::Budgeted(authority, callers, budget) => (authority, callers, budget, None),
            Attached::Caused(authority, callers, budget, cause) => {
                (authority, callers, budget, Some(cause))
            }
        };
        Ok(Self {
            id: fields.id,
            performative: fields.performative,
            sender: fields.sender,
            receiver: fields.receiver,
            conversation: fields.conversation,
            protocol: fields.protocol,
            reply_with: fields.reply_with,
            in_reply_to: fields.in_reply_to,
            reply_by: fields.reply_by,
            content_type: fields.content_type,
            content: fields.content.0,
            delivery: fields.delivery,
            tokens: fields.tokens,
            behalf: fields.behalf,
            delegated_token,
            callers,
            budget,
            trace: TraceParent {
                trace: fields.trace,
                cause,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::testing::envelope;

    #[test]
    fn envelope_without_callers_is_encoded_as_an_option() {
        let authority = Arc::<[u8]>::from([7, 8]);
        let of_option = |option: Option<&Arc<[u8]>>| postcard::to_vec(&option).unwrap();
        let of = |attached| postcard::to_vec(&attached).unwrap();
        assert_eq!(of(Attached::Nothing), of_option(None));
        assert_eq!(
            of(Attached::Authority(authority.clone())),
            of_option(Some(&authority))
        );
    }

    #[test]
    fn callers_authority_and_cause_are_read_as_written() {
        for delegated_token in [None, Some(Arc::from([7]))] {
            let cause = Some(MessageId::from_uuid(Uuid::from_u128(2)));
            let one = || vec!["acme/one".parse().unwrap()];
            for (callers, cause) in [
                (vec![], None),
                (one(), None),
                (vec![], cause),
                (one(), cause),
            ] {
                let mut written = Envelope {
                    delegated_token: delegated_token.clone(),
                    callers,
                    ..envelope(Uuid::from_u128(1), "acme/one", "acme/two")
                };
                written.trace.cause = cause;
                let bytes = postcard::to_vec(&(&written, 9_u8)).unwrap();
                assert_eq!(postcard::from_bytes(&bytes), Ok((written, 9_u8)));
            }
        }
    }
}
