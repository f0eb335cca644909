//! Requests with an idempotency key: where they belong, and their first reply, for callers that repeat them.
//!
//! A request with a client's key is deleted with that key, a window after the end of its message (`expiry`). One whose key a node has
//! made is deleted when that node no longer waits, or a window after its acceptance. Nothing is deleted for lack of room: the rows
//! count towards the total of the receiver's tenant.

use std::sync::Arc;

use caxton_actors::{envelope::Envelope, ports::KeyedRequest};
use caxton_capabilities::{ConversationId, Digest, Principal, TraceId};
use serde::{Deserialize, Serialize};

use super::{
    expiry::{BATCH_ROWS, is_client_key},
    recent::Order,
    tables::{IdKey, PairKey, RowError, dead_key, decode, encode_sized, raw, split_dead_key},
    totals::CountedTable,
    transaction::{Applied, Group},
};

/// Stands in the place of a reply that an earlier release has deleted for lack of room. No envelope begins with it.
const DELETED: u8 = 0;

/// The usual size of a row without its reply.
const ROW_BYTES: usize = 192;

/// The row of a request.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct RequestRow {
    /// When it was accepted, in milliseconds since the Unix epoch; 0 until it is stored. `remembered_ms` and `totals` read only
    /// the first four fields, which MUST keep their places.
    at_ms: u64,
    conversation: ConversationId,
    trace: TraceId,
    receiver: Principal,
    content: Digest,
    /// The encoded envelope of the first reply; empty before it, and [`DELETED`] after it.
    reply: Vec<u8>,
}

/// An encoded reply to store.
#[derive(Debug)]
pub(super) struct StoredReply {
    pub(super) request: IdKey,
    pub(super) conversation: ConversationId,
    pub(super) envelope: Vec<u8>,
}

impl RequestRow {
    /// The row of a request that is not stored yet.
    pub(super) fn of(request: &Envelope) -> Self {
        Self {
            at_ms: 0,
            conversation: request.conversation,
            trace: request.trace.trace,
            receiver: request.receiver.clone(),
            content: Digest::of(&request.content),
            reply: Vec::new(),
        }
    }

    /// The receiver of the request.
    pub(super) const fn receiver(&self) -> &Principal {
        &self.receiver
    }

    /// Whether its reply may still come.
    pub(super) const fn is_open(&self) -> bool {
        self.reply.is_empty()
    }

    fn is_reply_deleted(&self) -> bool {
        self.reply == [DELETED]
    }

    pub(super) fn request(self) -> Result<KeyedRequest, RowError> {
        let is_reply_lost = self.is_reply_deleted();
        let reply: Option<Arc<Envelope>> = match self.reply.as_slice() {
            [] | [DELETED] => None,
            reply => Some(Arc::new(decode("requests", reply)?)),
        };
        Ok(KeyedRequest {
            conversation: self.conversation,
            trace: self.trace,
            receiver: self.receiver,
            content: self.content,
            reply,
            is_reply_lost,
        })
    }
}

impl Group<'_> {
    /// Remembers a new request.
    pub(super) fn remember(&mut self, id: &IdKey, request: &RequestRow) -> Applied<()> {
        let row = RequestRow {
            at_ms: self.now_ms,
            ..request.clone()
        };
        if !is_client_key(id) {
            self.request_times
                .insert(&dead_key(row.at_ms, id), [].as_slice())?;
        }
        self.put_request(id, &row)
    }

    /// Stores the first reply to a request.
    ///
    /// SECURITY: ids of requests can be guessed from their keys, but their conversations cannot. So only an agent that
    /// takes part in the conversation can reply, as for a request that waits.
    pub(super) fn put_reply(&mut self, reply: &StoredReply) -> Applied<()> {
        let id = &reply.request;
        match self.remembered(id)? {
            Some(row) if row.reply.is_empty() && row.conversation == reply.conversation => {
                let reply = reply.envelope.clone();
                self.put_request(id, &RequestRow { reply, ..row })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Deletes the reply to a request that is delivered again.
    pub(super) fn forget_reply(&mut self, id: &IdKey) -> Applied<()> {
        match self.remembered(id)? {
            Some(row) => {
                let reply = Vec::new();
                self.put_request(id, &RequestRow { reply, ..row })
            }
            None => Ok(()),
        }
    }

    /// Deletes a request whose key a node has made, and for whose reply that node no longer waits. Its message stays known.
    pub(super) fn forget_finished(&mut self, id: &IdKey) -> Applied<()> {
        // SECURITY: another node names the requests, and a client may repeat its own key for the whole window.
        if !is_client_key(id)
            && let Some(at_ms) = self.remembered_ms(id)?
        {
            self.request_times.remove(&dead_key(at_ms, id))?;
            self.remove_request(id)?;
            self.changed = true;
        }
        Ok(())
    }

    /// Deletes requests that are older than `horizon_ms`.
    pub(super) fn drop_old_requests(&mut self, horizon_ms: u64) -> Applied<()> {
        for _ in 0..BATCH_ROWS {
            let oldest = self.request_times.first(Order::Ascending)?;
            let Some(oldest) = oldest.filter(|key| split_dead_key(key).0 < horizon_ms) else {
                break;
            };
            self.request_times.remove(&oldest)?;
            self.forget_request(&oldest)?;
        }
        Ok(())
    }

    /// The row of a request. An unreadable one is treated as missing: `check` reports it.
    fn remembered(&self, id: &IdKey) -> Applied<Option<RequestRow>> {
        let row = self.requests.get(id)?;
        Ok(row.and_then(|row| decode("requests", row.value()).ok()))
    }

    /// When a request was remembered, without a copy of its reply, which can be large.
    fn remembered_ms(&self, id: &IdKey) -> Applied<Option<u64>> {
        let row = self.requests.get(id)?;
        Ok(row.and_then(|row| {
            let content = raw("requests", row.value()).ok()?;
            let (at_ms, _rest) = postcard::take_from_bytes::<u64>(content).ok()?;
            Some(at_ms)
        }))
    }

    fn put_request(&mut self, id: &IdKey, row: &RequestRow) -> Applied<()> {
        let row = encode_sized(row, ROW_BYTES + row.reply.len())?;
        let before = self.requests.insert(id, row.as_slice())?;
        let before = before.as_ref().map(|before| before.value());
        (self.totals).replace(CountedTable::Requests, id, before, Some(&row));
        self.changed = true;
        Ok(())
    }

    /// Deletes the request with this time and id. One that was accepted again later stays.
    fn forget_request(&mut self, key: &PairKey) -> Applied<()> {
        self.changed = true;
        let (at_ms, id) = split_dead_key(key);
        if self.remembered_ms(&id)?.is_some_and(|newer| newer != at_ms) {
            return Ok(());
        }
        // Earlier releases have written times for the keys of clients too.
        if is_client_key(&id) && self.messages.get(&id)?.is_some() {
            return Ok(());
        }
        self.remove_request(&id)
    }

    pub(super) fn remove_request(&mut self, id: &IdKey) -> Applied<()> {
        if let Some(row) = self.requests.remove(id)? {
            (self.totals).replace(CountedTable::Requests, id, Some(row.value()), None);
        }
        Ok(())
    }
}
