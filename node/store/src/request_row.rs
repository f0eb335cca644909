//! The row of a request with an idempotency key (docs/internals/formats/store.md).
//!
//! Clients put a key on every message, and each row stays for a day. So ids are stored as bytes, and the reply only with what its
//! request does not say.

use std::sync::Arc;

use caxton_actors::{
    envelope::{Delivery, Envelope, Performative, Protocol, TraceParent},
    own_keys::Bytes,
    ports::{KeyedRequest, LedgerError, label_id},
};
use caxton_capabilities::{ConversationId, Digest, MessageId, Principal, TraceId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::tables::{IdKey, RowError, decode, encode_as, message_key, raw};

const TABLE: &str = "requests";
const VERSION: u8 = 2;

/// A request, as its ledger remembers it.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct RequestRow {
    /// When it was accepted, in milliseconds since the Unix epoch; 0 until it is stored.
    pub(super) at_ms: u64,
    pub(super) conversation: ConversationId,
    pub(super) trace: TraceId,
    pub(super) receiver: Principal,
    pub(super) content: Digest,
    /// The [`label_id`] of its `reply-with`.
    pub(super) label: Option<IdKey>,
    pub(super) reply: Reply<Arc<Envelope>>,
}

/// The first reply to a request.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) enum Reply<T> {
    /// It may still come.
    Open,
    /// Caxton 0.2 has deleted it for lack of room.
    Lost,
    Stored(T),
}

/// The stored form. [`head_of`] reads the first four fields, which MUST keep their places.
#[derive(Serialize, Deserialize)]
struct Row {
    at_ms: u64,
    conversation: IdKey,
    trace: IdKey,
    receiver: Principal,
    content: [u8; 32],
    label: Option<IdKey>,
    reply: Reply<ReplyRow>,
}

/// A reply without the authority that it was sent with, which is checked before it is stored.
#[derive(Serialize, Deserialize)]
struct ReplyRow {
    id: IdKey,
    performative: Performative,
    sender: Unless<Principal>,
    receiver: Principal,
    protocol: Option<Protocol>,
    reply_with: Option<Arc<str>>,
    in_reply_to: Unless<Option<Arc<str>>>,
    reply_by: Option<u64>,
    content_type: Arc<str>,
    content: Bytes,
    delivery: Delivery,
    trace: Unless<IdKey>,
    cause: Unless<Option<IdKey>>,
}

/// A value, unless it is the one that follows from the request.
#[derive(Serialize, Deserialize)]
struct Unless<T>(Option<T>);

impl<T: PartialEq> Unless<T> {
    fn of(value: T, usual: &T) -> Self {
        Self(Some(value).filter(|value| value != usual))
    }

    fn or(self, usual: T) -> T {
        self.0.unwrap_or(usual)
    }
}

/// Version 1, of Caxton 0.1 and 0.2. Its reply is an encoded envelope: empty before it, and one zero byte after its deletion.
#[derive(Deserialize)]
struct FirstRow {
    at_ms: u64,
    conversation: ConversationId,
    trace: TraceId,
    receiver: Principal,
    content: Digest,
    reply: Vec<u8>,
}

const fn message_of(id: IdKey) -> MessageId {
    MessageId::from_uuid(Uuid::from_bytes(id))
}

fn trace_of(bytes: IdKey) -> Result<TraceId, RowError> {
    TraceId::from_u128(u128::from_be_bytes(bytes)).ok_or(RowError::Damaged { table: TABLE })
}

/// The time and the receiver in a row, without a copy of its reply, which can be large.
pub(super) fn head_of(row: &[u8]) -> Option<(u64, &str)> {
    if let Some(body) = row.strip_prefix(&[VERSION]) {
        let (at_ms, _, _, receiver): (_, IdKey, IdKey, _) = postcard::take_from_bytes(body).ok()?.0;
        return Some((at_ms, receiver));
    }
    let head = postcard::take_from_bytes(raw(TABLE, row).ok()?);
    let (at_ms, _, _, receiver): (_, &str, &str, _) = head.ok()?.0;
    Some((at_ms, receiver))
}

impl RequestRow {
    /// The row of a request that is not stored yet.
    pub(super) fn of(request: &Envelope) -> Self {
        let label = |label| message_key(label_id(&request.sender, request.conversation, label));
        Self {
            at_ms: 0,
            conversation: request.conversation,
            trace: request.trace.trace,
            receiver: request.receiver.clone(),
            content: Digest::of(&request.content),
            label: request.reply_with.as_deref().map(label),
            reply: Reply::Open,
        }
    }

    pub(super) fn encode(&self, id: &IdKey) -> Result<Vec<u8>, LedgerError> {
        let trace = self.trace.as_u128().to_be_bytes();
        let reply = match &self.reply {
            Reply::Open => Reply::Open,
            Reply::Lost => Reply::Lost,
            Reply::Stored(reply) => Reply::Stored(ReplyRow {
                id: message_key(reply.id),
                performative: reply.performative,
                sender: Unless::of(reply.sender.clone(), &self.receiver),
                receiver: reply.receiver.clone(),
                protocol: reply.protocol,
                reply_with: reply.reply_with.clone(),
                in_reply_to: Unless::of(reply.in_reply_to.clone(), &named(id)),
                reply_by: reply.reply_by,
                content_type: Arc::clone(&reply.content_type),
                content: Bytes(reply.content.to_vec()),
                delivery: reply.delivery,
                trace: Unless::of(reply.trace.trace.as_u128().to_be_bytes(), &trace),
                cause: Unless::of(reply.trace.cause.map(message_key), &Some(*id)),
            }),
        };
        let row = Row {
            at_ms: self.at_ms,
            conversation: self.conversation.uuid().into_bytes(),
            trace,
            receiver: self.receiver.clone(),
            content: self.content.0,
            label: self.label,
            reply,
        };
        encode_as(VERSION, &row)
    }

    pub(super) fn decode(id: &IdKey, row: &[u8]) -> Result<Self, RowError> {
        let Some(body) = row.strip_prefix(&[VERSION]) else {
            return Self::decode_first(row);
        };
        let Ok((row, [])) = postcard::take_from_bytes::<Row>(body) else {
            return Err(RowError::Damaged { table: TABLE });
        };
        let conversation = ConversationId::from_uuid(Uuid::from_bytes(row.conversation));
        let reply = match row.reply {
            Reply::Open => Reply::Open,
            Reply::Lost => Reply::Lost,
            Reply::Stored(reply) => Reply::Stored(Arc::new(Envelope {
                id: message_of(reply.id),
                performative: reply.performative,
                sender: reply.sender.or(row.receiver.clone()),
                receiver: reply.receiver,
                conversation,
                protocol: reply.protocol,
                reply_with: reply.reply_with,
                in_reply_to: reply.in_reply_to.or(named(id)),
                reply_by: reply.reply_by,
                content_type: reply.content_type,
                content: reply.content.0.into(),
                delivery: reply.delivery,
                tokens: Vec::new(),
                behalf: Vec::new(),
                delegated_token: None,
                callers: Vec::new(),
                budget: None,
                trace: TraceParent {
                    trace: trace_of(reply.trace.or(row.trace))?,
                    cause: reply.cause.or(Some(*id)).map(message_of),
                },
            })),
        };
        Ok(Self {
            at_ms: row.at_ms,
            conversation,
            trace: trace_of(row.trace)?,
            receiver: row.receiver,
            content: Digest(row.content),
            label: row.label,
            reply,
        })
    }

    fn decode_first(row: &[u8]) -> Result<Self, RowError> {
        let row: FirstRow = decode(TABLE, row)?;
        Ok(Self {
            at_ms: row.at_ms,
            conversation: row.conversation,
            trace: row.trace,
            receiver: row.receiver,
            content: row.content,
            label: None,
            reply: match row.reply.as_slice() {
                [] => Reply::Open,
                [0] => Reply::Lost,
                reply => Reply::Stored(Arc::new(decode(TABLE, reply)?)),
            },
        })
    }

    pub(super) fn request(self) -> KeyedRequest {
        KeyedRequest {
            conversation: self.conversation,
            trace: self.trace,
            receiver: self.receiver,
            content: self.content,
            is_reply_lost: self.reply == Reply::Lost,
            reply: match self.reply {
                Reply::Stored(reply) => Some(reply),
                Reply::Open | Reply::Lost => None,
            },
        }
    }
}

/// The `in-reply-to` that names a request by its id.
fn named(request: &IdKey) -> Option<Arc<str>> {
    Some(message_of(*request).to_string().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::message;

    fn answered(request: &Envelope, reply: Envelope) -> Vec<u8> {
        let (id, mut row) = (message_key(request.id), RequestRow::of(request));
        (row.at_ms, row.reply) = (1_800_000_000_000, Reply::Stored(Arc::new(reply)));
        let bytes = row.encode(&id).unwrap();
        assert_eq!(RequestRow::decode(&id, &bytes).as_ref(), Ok(&row));
        let receiver = request.receiver.to_string();
        assert_eq!(head_of(&bytes), Some((row.at_ms, &*receiver)));
        bytes
    }

    #[test]
    fn request_with_its_usual_reply_has_about_a_hundred_bytes_besides_names_and_content() {
        let request = Envelope {
            reply_with: None,
            reply_by: None,
            ..message(1)
        };
        let mut reply = Envelope {
            id: message(2).id,
            sender: request.receiver.clone(),
            receiver: request.sender.clone(),
            in_reply_to: Some(request.label()),
            ..request.clone()
        };
        reply.trace.cause = Some(request.id);
        let texts = format!("{}{}{}", reply.sender, reply.receiver, reply.content_type);
        let own = texts.len() + reply.content.len();
        assert!(answered(&request, reply).len() - own <= 105);
    }

    #[test]
    fn reply_that_differs_from_its_request_in_everything_is_read_as_written() {
        let request = message(1);
        let reply = Envelope {
            sender: Principal::Node,
            conversation: request.conversation,
            protocol: Some(Protocol::Query),
            reply_with: Some("next".into()),
            in_reply_to: Some("order".into()),
            trace: TraceParent {
                trace: TraceId::from_u128(77).unwrap(),
                cause: Some(message(3).id),
            },
            ..message(2)
        };
        answered(&request, reply);
    }
}
