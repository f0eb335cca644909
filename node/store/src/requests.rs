//! Requests with an idempotency key: where they belong, and their first reply, for callers that repeat them.
//!
//! They are kept as long as the ids of settled messages, but at most [`Bounds`](super::transaction::Bounds)
//! `request_bytes_max` of them: then the oldest are deleted. Of a request with a client's key only the reply is deleted
//! then. The rest tells a repetition from another message with the same key, and goes with the key (`expiry`).

use std::sync::Arc;

use caxton_actors::{envelope::Envelope, ports::KeyedRequest};
use caxton_capabilities::{ConversationId, Digest, Principal, TraceId};
use serde::{Deserialize, Serialize};

use super::{
    expiry::{AHEAD_MS, BATCH_ROWS, is_client_key},
    recent::Order,
    tables::{IdKey, PairKey, RowError, dead_key, decode, encode_sized, raw, split_dead_key},
    transaction::{Applied, Group},
};

/// Stands in the place of a deleted reply. No envelope begins with it.
const DELETED: u8 = 0;

/// The usual size of a row without its reply.
const ROW_BYTES: usize = 192;

/// The row of a request.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct RequestRow {
    /// When it was accepted, in milliseconds since the Unix epoch; 0 until it is stored. `remembered_ms` reads only this
    /// field, which MUST be the first.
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
        if !row.is_reply_deleted() {
            self.request_times
                .insert(&dead_key(row.at_ms, id), [].as_slice())?;
        }
        self.put_request(id, &row)?;
        self.drop_excess_requests()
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
                self.put_request(id, &RequestRow { reply, ..row })?;
                self.drop_excess_requests()
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Deletes the reply to a request that is delivered again.
    pub(super) fn forget_reply(&mut self, id: &IdKey) -> Applied<()> {
        match self.remembered(id)? {
            Some(row) if row.is_reply_deleted() => {
                let reply = Vec::new();
                self.remember(id, &RequestRow { reply, ..row })
            }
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

    fn drop_excess_requests(&mut self) -> Applied<()> {
        while self.counters.request_bytes > self.bounds.request_bytes_max {
            let Some(next) = self.pop_request_time()? else {
                self.counters.request_bytes = 0; // Nothing is left, whatever the counter says.
                break;
            };
            self.forget_request(&next)?;
        }
        Ok(())
    }

    /// Removes the time of the request to delete next: the oldest one, unless the clock was ahead. Its requests would stay
    /// until that time, and each new one would be deleted at once.
    fn pop_request_time(&mut self) -> Applied<Option<PairKey>> {
        let newest = self.request_times.first(Order::Descending)?;
        let horizon_ms = self.now_ms.saturating_add(AHEAD_MS);
        if let Some(newest) = newest
            && split_dead_key(&newest).0 > horizon_ms
        {
            self.request_times.remove(&newest)?;
            return Ok(Some(newest));
        }
        Ok(self.request_times.pop_first()?)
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
        let before = before.map_or(0, |before| size(before.value()));
        self.counters.request_bytes =
            (self.counters.request_bytes + size(&row)).saturating_sub(before);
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
        let is_key_kept = is_client_key(&id) && self.messages.get(&id)?.is_some();
        if is_key_kept && let Some(row) = self.remembered(&id)? {
            let reply = vec![DELETED];
            return self.put_request(&id, &RequestRow { reply, ..row });
        }
        self.remove_request(&id)
    }

    pub(super) fn remove_request(&mut self, id: &IdKey) -> Applied<()> {
        if let Some(row) = self.requests.remove(id)? {
            let bytes = size(row.value());
            self.counters.request_bytes = self.counters.request_bytes.saturating_sub(bytes);
        }
        Ok(())
    }
}

/// The size of a row with its keys. One whose reply was deleted counts as a part of its idempotency key instead.
fn size(row: &[u8]) -> u64 {
    /// The keys of both tables.
    const KEYS: usize = 16 + 24;
    // The reply is the last field: its length, and that byte.
    let is_deleted = |row: RequestRow| row.is_reply_deleted();
    if row.ends_with(&[1, DELETED]) && decode("requests", row).is_ok_and(is_deleted) {
        return 0;
    }
    u64::try_from(row.len() + KEYS).unwrap_or(u64::MAX)
}
