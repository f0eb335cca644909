//! Helpers of this crate's own tests.

use std::sync::Arc;

use caxton_capabilities::{
    AccessSnapshot, ConversationId, Issuers, MessageId, Policies, PolicyRequest, Ruling, TraceId,
    Trust,
};
use uuid::Uuid;

use crate::envelope::{Delivery, Envelope, Performative, TraceParent};

/// Policies that permit everything.
#[derive(Debug)]
struct Everything;

impl Policies for Everything {
    fn epoch(&self) -> u64 {
        1
    }

    fn decide(&self, _request: &PolicyRequest) -> Ruling {
        Ruling::Permit(["test/all".into()].into())
    }
}

/// A trust with this epoch that permits everything.
pub(crate) fn trust_of_epoch(epoch: u64) -> Trust {
    let domain = "acme.example".parse().expect("a trust domain");
    let issuers = Issuers::try_new(domain, 1, []).expect("no issuers");
    let snapshot = AccessSnapshot {
        epoch,
        ..AccessSnapshot::new(issuers)
    };
    Trust::new(Arc::new(Everything), Arc::new(snapshot), None)
}

/// An empty durable request.
pub(crate) fn envelope(id: Uuid, from: &str, to: &str) -> Envelope {
    Envelope {
        id: MessageId::from_uuid(id),
        performative: Performative::Request,
        sender: from.parse().expect("a principal"),
        receiver: to.parse().expect("a principal"),
        conversation: ConversationId::from_uuid(Uuid::from_u128(1)),
        protocol: None,
        reply_with: None,
        in_reply_to: None,
        reply_by: None,
        content_type: "text/plain".into(),
        content: Arc::from([]),
        delivery: Delivery::AtLeastOnce,
        tokens: Vec::new(),
        behalf: Vec::new(),
        delegated_token: None,
        callers: Vec::new(),
        budget: None,
        trace: TraceParent {
            trace: TraceId::from_u128(1).expect("not zero"),
            cause: None,
        },
    }
}
