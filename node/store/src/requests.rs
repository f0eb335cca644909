//! Requests with an idempotency key: where they belong, and their first reply, for callers that repeat them.
//!
//! A request with a client's key is deleted with that key, a window after the end of its message (`expiry`). One whose key a node has
//! made is deleted when that node no longer waits, or a window after its acceptance. Nothing is deleted for lack of room: the rows
//! count towards the total of the receiver's tenant.

use std::{ops::Bound, sync::Arc};

use caxton_actors::{envelope::Envelope, ports::LedgerError};
use caxton_capabilities::{TenantId, hex::hex};

use super::{
    expiry::{BATCH_ROWS, is_client_key},
    handle::StoredLedger,
    queue::WAITING_MAX,
    recent::Order,
    request_row::{Reply, RequestRow, head_of},
    store::SMALL_BYTES,
    tables::{IdKey, MessageRow, PairKey, dead_key, encode, split_dead_key},
    totals::CountedTable,
    transaction::{Applied, Group},
};

/// A sealed reply to store.
#[derive(Debug)]
pub(super) struct StoredReply {
    /// The id of the request, or that of its label.
    pub(super) request: IdKey,
    pub(super) envelope: Arc<Envelope>,
}

/// The row of `meta` with the id of the request that has this label.
fn label_name(label: &IdKey) -> String {
    format!("label/{}", hex(label))
}

impl StoredLedger {
    /// Deletes the ended requests to a deleted tenant with their replies and ids, and returns their number. It reads all requests.
    ///
    /// # Errors
    /// The ledger has failed, and some may be deleted.
    pub async fn erase_requests(&self, tenant: &TenantId) -> Result<usize, LedgerError> {
        let (prefix, mut from, mut erased) = (format!("{tenant}/"), Bound::Unbounded, 0);
        loop {
            let (ids, last) = self.read(|reader| {
                let keys = (from, Bound::Unbounded);
                let found = reader
                    .select(|tables| tables.requests.excerpt(keys, Order::Ascending, BATCH_ROWS))?;
                let (mut ids, mut last) = (Vec::new(), None);
                for row in found.rows()?.take(BATCH_ROWS) {
                    let (id, row) = row?;
                    let receiver = head_of(row.value()).map(|(_, receiver)| receiver);
                    ids.extend(receiver.filter(|to| to.starts_with(&prefix)).map(|_| id));
                    last = Some(id);
                }
                Ok((ids, last))
            })?;
            let Some(last) = last else {
                return Ok(erased);
            };
            from = Bound::Excluded(last);
            // Also without any, so that a long search lets other tasks run.
            let bytes = SMALL_BYTES.saturating_mul(ids.len().max(1));
            erased +=
                (self.submit(bytes, WAITING_MAX, move |group| group.erase_ended(&ids))).await?;
        }
    }
}

impl Group<'_> {
    fn erase_ended(&mut self, ids: &[IdKey]) -> Applied<usize> {
        let mut erased = 0;
        for id in ids {
            if let Ok(Some(MessageRow::Pending { .. } | MessageRow::Dead { .. })) = self.message(id)
            {
                continue;
            }
            self.messages.remove(id)?;
            self.remove_request(id)?;
            (self.changed, erased) = (true, erased + 1);
        }
        Ok(erased)
    }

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
        if let Some(label) = &row.label {
            self.put_meta(&label_name(label), &encode(id)?)?;
        }
        self.put_request(id, &row)
    }

    /// Stores the first reply to a request.
    ///
    /// SECURITY: ids of requests can be guessed from their keys, but their conversations cannot. So only an agent that
    /// takes part in the conversation can reply, as for a request that waits.
    pub(super) fn put_reply(&mut self, reply: &StoredReply) -> Applied<()> {
        let (id, row) = match self.remembered(&reply.request)? {
            Some(row) => (reply.request, Some(row)),
            None => match self.meta_row(&label_name(&reply.request))? {
                Some(id) => (id, self.remembered(&id)?),
                None => return Ok(()),
            },
        };
        match row {
            Some(row)
                if row.reply == Reply::Open && row.conversation == reply.envelope.conversation =>
            {
                let reply = Reply::Stored(Arc::clone(&reply.envelope));
                self.put_request(&id, &RequestRow { reply, ..row })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Deletes the reply to a request that is delivered again.
    pub(super) fn forget_reply(&mut self, id: &IdKey) -> Applied<()> {
        match self.remembered(id)? {
            Some(row) => {
                let reply = Reply::Open;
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
        Ok(row.and_then(|row| RequestRow::decode(id, row.value()).ok()))
    }

    /// When a request was remembered.
    fn remembered_ms(&self, id: &IdKey) -> Applied<Option<u64>> {
        let row = self.requests.get(id)?;
        Ok(row.and_then(|row| Some(head_of(row.value())?.0)))
    }

    fn put_request(&mut self, id: &IdKey, row: &RequestRow) -> Applied<()> {
        let row = row.encode(id)?;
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
        let Some(row) = self.requests.remove(id)? else {
            return Ok(());
        };
        (self.totals).replace(CountedTable::Requests, id, Some(row.value()), None);
        let label = RequestRow::decode(id, row.value()).map_or(None, |row| row.label);
        // A later request may have the same label.
        if let Some(name) = label.as_ref().map(label_name)
            && self.meta_row(&name)? == Some(*id)
        {
            self.meta.remove(&name)?;
        }
        Ok(())
    }
}
