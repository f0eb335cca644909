//! Deletes the rows of settled messages, oldest first.
//!
//! Such a row prevents that an id is accepted twice. Its id is appended to one of two queues when the message is settled:
//!
//! | queue | ids | an id leaves | when the queue is full |
//! |---|---|---|---|
//! | `keys` | made from a client's idempotency key | after the window, with its reply | it has no limit: the keys count towards their tenant's total |
//! | `settled` | all others | after the window | the oldest leave earlier |
//!
//! The order of `messages` cannot serve for this, because many ids are hashes. A queue is a run of numbered rows in `meta`,
//! with the ids of one group in each. So under load it costs a few tree operations for each group, and none for a message.

use std::mem;

use caxton_actors::ports::has_client_key;
use caxton_capabilities::MessageId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    read::{ReadError, Reader},
    tables::{IdKey, MessageRow, decode, encode},
    transaction::{Applied, Failure, Group},
};

/// Ids that one group deletes beyond those that it adds. It takes a few milliseconds, which an operation may have to wait.
pub(super) const BATCH_ROWS: usize = 4_096;

/// Times that are further in the future are from a clock that was ahead.
const AHEAD_MS: u64 = 60_000;

const KEYS: &str = "keys";
const SETTLED: &str = "settled";

/// The row of `meta` with the name of a queue.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
struct Queue {
    /// The number of its oldest batch.
    head: u64,
    /// The number of its next batch.
    tail: u64,
    /// The ids in all its batches.
    len: u64,
}

/// The ids that one group has settled.
#[derive(Serialize, Deserialize)]
struct Batch {
    at_ms: u64,
    /// A row with this or a later sequence is of a later message with the same id.
    before_sequence: u64,
    ids: Vec<IdKey>,
}

pub(super) fn is_client_key(id: &IdKey) -> bool {
    has_client_key(MessageId::from_uuid(Uuid::from_bytes(*id)))
}

fn batch_name(queue: &str, number: u64) -> String {
    format!("{queue}/{number:016x}")
}

fn count(ids: &[IdKey]) -> u64 {
    u64::try_from(ids.len()).unwrap_or(u64::MAX)
}

/// The ends of both queues at some time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tails([u64; 2]);

impl Reader<'_> {
    fn queue_row<T: serde::de::DeserializeOwned>(
        &self,
        name: String,
    ) -> Result<Option<T>, ReadError> {
        let found = self.select(|tables| tables.meta.lookup(name))?;
        let row = found.row()?.map(|row| decode("meta", row.value()));
        Ok(row.transpose()?)
    }

    pub(super) fn tails(&self) -> Result<Tails, ReadError> {
        let tail = |name: &str| {
            let queue = self.queue_row::<Queue>(name.to_owned())?;
            Ok::<_, ReadError>(queue.unwrap_or_default().tail)
        };
        Ok(Tails([tail(KEYS)?, tail(SETTLED)?]))
    }

    /// The ids that were settled since the queues had these ends, as far as they are remembered.
    pub(super) fn settled_since(&self, before: Tails) -> Result<Vec<IdKey>, ReadError> {
        let (mut ids, ends) = (Vec::new(), before.0.into_iter().zip(self.tails()?.0));
        for (name, (first, end)) in [KEYS, SETTLED].into_iter().zip(ends) {
            for number in first..end {
                let batch = self.queue_row::<Batch>(batch_name(name, number))?;
                ids.extend(batch.into_iter().flat_map(|batch| batch.ids));
            }
        }
        Ok(ids)
    }
}

impl Group<'_> {
    /// Writes the row of a settled message.
    pub(super) fn put_settled(&mut self, id: &IdKey, row: MessageRow) -> Applied<()> {
        self.messages.insert(id, &encode(&row)?)?;
        self.settled_now.push(*id);
        Ok(())
    }

    /// Queues the ids that this group has settled, and deletes some that are due.
    pub(super) fn expire(&mut self) -> Applied<()> {
        // The reserve of a full disk is for operators.
        if self.reserve.is_some() && !self.changed {
            return Ok(());
        }
        let added = self.settled_now.len();
        self.queue_former_settled()?;
        let (keys, others) = mem::take(self.settled_now)
            .into_iter()
            .partition(is_client_key);
        self.advance(KEYS, keys, u64::MAX, added)?;
        self.advance(SETTLED, others, self.bounds.tombstones_max, added)?;
        self.drop_old_requests(self.horizon_ms())
    }

    const fn horizon_ms(&self) -> u64 {
        self.now_ms.saturating_sub(self.bounds.tombstone_window_ms)
    }

    /// A row of `meta`. An unreadable one is treated as missing, so that it cannot fail every group.
    pub(super) fn meta_row<T: serde::de::DeserializeOwned>(
        &self,
        name: &str,
    ) -> Result<Option<T>, Failure> {
        let row = self.meta.get(&name.to_owned())?;
        Ok(row.and_then(|row| decode("meta", row.value()).ok()))
    }

    fn queue(&self, name: &str) -> Applied<Queue> {
        Ok(self.meta_row(name)?.unwrap_or_default())
    }

    fn append(&mut self, name: &str, queue: &mut Queue, batch: &Batch) -> Applied<()> {
        self.put_meta(&batch_name(name, queue.tail), &encode(batch)?)?;
        queue.tail += 1;
        queue.len += count(&batch.ids);
        Ok(())
    }

    /// Appends `ids`, and removes batches that are too old or beyond `len_max`.
    fn advance(&mut self, name: &str, ids: Vec<IdKey>, len_max: u64, added: usize) -> Applied<()> {
        let before = self.queue(name)?;
        let (mut queue, at_ms) = (before, self.now_ms);
        if !ids.is_empty() {
            let before_sequence = self.counters.next_sequence;
            self.append(
                name,
                &mut queue,
                &Batch {
                    at_ms,
                    before_sequence,
                    ids,
                },
            )?;
        }
        let mut budget = BATCH_ROWS + added;
        while queue.head < queue.tail && budget > 0 {
            let head = batch_name(name, queue.head);
            let batch: Option<Batch> = self.meta_row(&head)?;
            let batch = batch.unwrap_or(Batch {
                at_ms: 0,
                before_sequence: 0,
                ids: Vec::new(),
            });
            let rest = queue.len.saturating_sub(count(&batch.ids));
            let is_due = batch.at_ms < self.horizon_ms() || rest >= len_max;
            // It would hold back all later batches until the clock has caught up.
            let is_ahead = batch.at_ms > at_ms.saturating_add(AHEAD_MS);
            if !is_due && !is_ahead {
                break;
            }
            self.meta.remove(&head)?;
            (queue.head, queue.len) = (queue.head + 1, rest);
            budget = budget.saturating_sub(batch.ids.len().max(1));
            if is_due {
                self.forget(&batch)?;
            } else {
                self.append(name, &mut queue, &Batch { at_ms, ..batch })?;
            }
        }
        if queue != before {
            self.put_meta(name, &encode(&queue)?)?;
        }
        Ok(())
    }

    fn forget(&mut self, batch: &Batch) -> Applied<()> {
        for id in &batch.ids {
            let row = self.messages.get(id)?;
            if row.is_some_and(|row| is_settled_before(row.value(), batch.before_sequence)) {
                self.messages.remove(id)?;
                if is_client_key(id) {
                    self.remove_request(id)?;
                }
            }
        }
        Ok(())
    }
}

/// Unreadable rows are kept, so that `check` can report them.
pub(super) fn is_settled_before(row: &[u8], before_sequence: u64) -> bool {
    matches!(
        decode("messages", row),
        Ok(MessageRow::Done { sequence, .. } | MessageRow::Dropped { sequence, .. }) if sequence < before_sequence
    )
}
