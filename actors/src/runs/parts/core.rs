//! The log of a run's parts, and its rows. Pure.
//!
//! An attempt first repeats the parts of the log. At its first other part it removes the rest, and begins an epoch. Each part has the
//! epoch that wrote it, so the epoch and number of a client's last part show how many of its parts are still valid:
//!
//! ```text
//! epoch 1:  a1 b1 c1 d1      a client has read to 1-4; the node crashes, and has stored a and b
//! epoch 2:  a1 b1 x2         only two parts are of epoch 1: the client keeps these, and receives x
//! ```
//!
//! INVARIANT: an epoch is committed before its first part is visible, so no position ever stands for two different parts.

use std::{fmt, sync::Arc};

use caxton_capabilities::{Digest, MessageId, TraceId};
use serde::{Deserialize, Serialize};
use uuid::Builder;

use crate::{
    own_keys::{Bytes, RUNS, Writes, decoded, encoded},
    ports::LedgerError,
};

/// The parts of one run, which its attempt holds in memory: about 350,000 tokens.
pub(super) const BYTES_MAX: usize = 16 << 20;
/// Counted for each part, so that empty ones are bounded too.
const PART_OVERHEAD_BYTES: usize = 32;
/// So many unstored bytes get a commit of their own, which keeps the entries of the ledger small.
const UNSTORED_BYTES_MAX: usize = 1 << 20;
/// The database copies a whole row when it changes a neighbour.
const ROW_BYTES: usize = 64 << 10;

/// Reads a key of the run's agent or entity.
pub(super) type ReadKey<'a> = &'a dyn Fn(&str) -> Result<Option<Vec<u8>>, LedgerError>;

/// How far a client has read. The default is the start.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct PartPosition {
    epoch: u64,
    /// The number of parts that it has.
    pub count: usize,
}

impl fmt::Display for PartPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.epoch, self.count)
    }
}

impl PartPosition {
    /// Reads `EPOCH-COUNT`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (epoch, count) = text.split_once('-')?;
        Some(Self {
            epoch: epoch.parse().ok()?,
            count: count.parse().ok()?,
        })
    }

    /// The id of the part before this position, unless that is a [message](Part::message).
    #[must_use]
    pub fn part_id(self, run: MessageId) -> MessageId {
        let digest = Digest::of(format!("{run} {self}").as_bytes());
        let random = digest.0.first_chunk().copied().unwrap_or_default();
        MessageId::from_uuid(Builder::from_unix_timestamp_millis(self.epoch, &random).into_uuid())
    }
}

/// A part of a reply.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Part {
    epoch: u64,
    /// Set if the program gave it to `send`, so that it has left as a message at the end of the run.
    pub message: Option<MessageId>,
    /// Its media type.
    pub content_type: String,
    /// Its content.
    pub content: Bytes,
}

impl Part {
    pub(super) const fn new(
        message: Option<MessageId>,
        content_type: String,
        content: Vec<u8>,
    ) -> Self {
        Self {
            epoch: 0,
            message,
            content_type,
            content: Bytes(content),
        }
    }

    fn bytes(&self) -> usize {
        PART_OVERHEAD_BYTES + self.content_type.len() + self.content.0.len()
    }
}

/// What a client receives next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PartEvent {
    /// The next part, with the label of the request.
    Part(Part, Arc<str>),
    /// It must drop its parts after its new position.
    Reset,
    /// The run has ended, and the client has all parts.
    Ended,
}

/// The row that says which other rows are valid. Each of those is named by the number of its first part.
#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Head {
    trace: TraceId,
    label: Arc<str>,
    pub(super) end: PartPosition,
}

impl Head {
    pub(super) fn load(read: ReadKey<'_>, run: MessageId) -> Result<Option<Self>, LedgerError> {
        let key = prefix(run);
        read(&key)?.map(|row| decoded(&key, &row)).transpose()
    }
}

/// Of all keys of a run's parts. It is also the key of the head.
pub(in crate::runs) fn prefix(run: MessageId) -> String {
    format!("{RUNS}parts/{run}/")
}

fn row_key(run: MessageId, first: usize) -> String {
    format!("{}{first:08x}", prefix(run))
}

#[derive(Debug)]
pub(super) struct Log {
    run: MessageId,
    pub(super) trace: TraceId,
    label: Arc<str>,
    epoch: u64,
    parts: Vec<Part>,
    bytes: usize,
    /// The parts that this attempt has repeated or added, and their size.
    produced: usize,
    produced_bytes: usize,
    /// The first part of each stored row.
    rows: Vec<usize>,
    /// The parts in rows that are still valid.
    stored: usize,
    unstored_bytes: usize,
    has_unstored_epoch: bool,
}

impl Log {
    pub(super) const fn new(run: MessageId, trace: TraceId, label: Arc<str>) -> Self {
        Self {
            run,
            trace,
            label,
            epoch: 0,
            parts: Vec::new(),
            bytes: 0,
            produced: 0,
            produced_bytes: 0,
            rows: Vec::new(),
            stored: 0,
            unstored_bytes: 0,
            has_unstored_epoch: false,
        }
    }

    /// Fills a new log from its rows.
    pub(super) fn load(mut self, read: ReadKey<'_>) -> Result<Self, LedgerError> {
        let Some(head) = Head::load(read, self.run)? else {
            return Ok(self);
        };
        self.epoch = head.end.epoch;
        while self.parts.len() < head.end.count {
            let key = row_key(self.run, self.parts.len());
            // A missing row has no valid encoding, and no row is empty.
            let (first, others): (Part, Vec<Part>) =
                decoded(&key, &read(&key)?.unwrap_or_default())?;
            self.rows.push(self.parts.len());
            self.parts.push(first);
            self.parts.extend(others);
        }
        (self.stored, self.bytes) = (self.parts.len(), self.parts.iter().map(Part::bytes).sum());
        if head.trace == self.trace {
            self.label = head.label;
        } else {
            // An idempotency key, and with it the id of a run, was used again.
            self.truncate(0);
        }
        Ok(self)
    }

    /// Grows with each change that readers see.
    pub(super) fn end(&self) -> PartPosition {
        PartPosition {
            epoch: self.epoch,
            count: self.parts.len(),
        }
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Passes over the next part of an earlier attempt, if it equals this one.
    pub(super) fn repeat(&mut self, part: &Part) -> bool {
        let is_same = |known: &Part| {
            known.message.is_none()
                && known.content_type == part.content_type
                && known.content == part.content
        };
        let is_repeated = self.parts.get(self.produced).is_some_and(is_same);
        if is_repeated {
            self.produced += 1;
            self.produced_bytes += part.bytes();
        }
        is_repeated
    }

    pub(super) fn has_room_for(&self, part: &Part) -> bool {
        self.produced_bytes + part.bytes() <= BYTES_MAX
    }

    /// Removes the parts that this attempt has not repeated. Epochs follow the clock, so that they also grow if a run is replayed after
    /// its log was deleted.
    pub(super) fn begin_epoch(&mut self, now_ms: u64) {
        self.truncate(self.produced);
        self.epoch = now_ms.max(self.epoch.saturating_add(1));
        self.has_unstored_epoch = true;
    }

    fn truncate(&mut self, count: usize) {
        let removed = self.parts.drain(count.min(self.parts.len())..);
        self.bytes -= removed.map(|part| part.bytes()).sum::<usize>();
        if count < self.stored {
            self.stored = self
                .rows
                .iter()
                .copied()
                .rfind(|first| *first <= count)
                .unwrap_or(0);
        }
    }

    /// Adds a part in the epoch that this attempt has begun.
    pub(super) fn push(&mut self, part: Part) {
        self.append(Part {
            epoch: self.epoch,
            ..part
        });
        (self.produced, self.produced_bytes) = (self.parts.len(), self.bytes);
    }

    fn append(&mut self, part: Part) {
        self.bytes += part.bytes();
        self.unstored_bytes += part.bytes();
        self.parts.push(part);
    }

    /// Makes a stored log equal to that of an attempt, whose last commit may have failed.
    pub(super) fn adopt(&mut self, attempt: &Self) {
        let common = self
            .parts
            .iter()
            .zip(&attempt.parts)
            .take_while(|(own, other)| own == other)
            .count();
        self.truncate(common);
        for part in attempt.parts.iter().skip(common) {
            self.append(part.clone());
        }
        (self.epoch, self.produced) = (self.epoch.max(attempt.epoch), attempt.produced);
    }

    /// Ends the log of a program that has returned, with the parts among its messages.
    pub(super) fn complete(&mut self, sent: Vec<Part>) {
        if self.produced < self.parts.len() || !sent.is_empty() {
            self.begin_epoch(0);
        }
        for part in sent {
            self.push(part);
        }
    }

    /// Whether its writes cannot wait for the next commit of the journal.
    pub(super) const fn needs_commit(&self) -> bool {
        self.has_unstored_epoch || self.unstored_bytes >= UNSTORED_BYTES_MAX
    }

    /// Adds what has changed since the last call.
    pub(super) fn take_writes(&mut self, writes: &mut Writes) {
        let valid = self.rows.partition_point(|first| *first < self.stored);
        if !self.has_unstored_epoch && valid == self.rows.len() && self.stored == self.parts.len() {
            return;
        }
        let run = self.run;
        writes.extend(
            self.rows
                .drain(valid..)
                .map(|first| (row_key(run, first), None)),
        );
        while let Some([first, rest @ ..]) = self.parts.get(self.stored..) {
            let mut bytes = first.bytes();
            let others: Vec<&Part> = rest
                .iter()
                .take_while(|part| {
                    bytes += part.bytes();
                    bytes <= ROW_BYTES
                })
                .collect();
            writes.insert(row_key(run, self.stored), encoded(&(first, &others)));
            self.rows.push(self.stored);
            self.stored += 1 + others.len();
        }
        let head = Head {
            trace: self.trace,
            label: Arc::clone(&self.label),
            end: self.end(),
        };
        writes.insert(prefix(run), encoded(&head));
        (self.unstored_bytes, self.has_unstored_epoch) = (0, false);
    }

    /// The event for a client at `position`, which it advances; `None` if the client must wait.
    pub(super) fn next(&self, position: &mut PartPosition, has_ended: bool) -> Option<PartEvent> {
        let valid = self
            .parts
            .partition_point(|part| part.epoch <= position.epoch);
        if valid < position.count {
            // Without a later epoch, the commit of the client's last parts may be under way.
            if self.epoch <= position.epoch && !has_ended {
                return None;
            }
            let last = valid.checked_sub(1).and_then(|last| self.parts.get(last));
            *position = PartPosition {
                epoch: last.map_or(0, |part| part.epoch),
                count: valid,
            };
            return Some(PartEvent::Reset);
        }
        // The keys of a run's end can be read before their commit, but its messages must not.
        let Some(part) = self
            .parts
            .get(position.count)
            .filter(|part| has_ended || part.message.is_none())
        else {
            return has_ended.then_some(PartEvent::Ended);
        };
        *position = PartPosition {
            epoch: part.epoch,
            count: position.count + 1,
        };
        Some(PartEvent::Part(part.clone(), Arc::clone(&self.label)))
    }
}

#[cfg(test)]
mod tests;
