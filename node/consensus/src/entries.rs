//! The engine's log in the node's log: entries, the vote and what was purged.
//!
//! Entries since the last snapshots are also in memory: they are few, because a snapshot is taken by size.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    ops::{Bound, RangeBounds},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use caxton_store::log::{GroupId, GroupLog, Log, LogError, Record};
use openraft::{
    EntryPayload, LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};
use serde::{Deserialize, Serialize};

use crate::{
    engine::{Engine, Entry, LogId, Vote},
    ports::VoterId,
    writer::Writer,
};

/// Bytes of entries in one request to a follower, unless a single one is larger.
const READ_BYTES_MAX: usize = 1 << 20;

/// The log of a group cannot be used. It is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum OpenEntriesError {
    /// The node's log cannot be read.
    #[error("cannot read the log of the group")]
    Log(#[source] LogError),
    /// A record has another format, or is damaged.
    #[error(
        "cannot decode {0} in the log of the group; restore the whole data folder from one backup"
    )]
    Damaged(String),
    /// Entries are missing.
    #[error("log of the group lacks entry {0}; restore the whole data folder from one backup")]
    Missing(u64),
}

/// What the log promises to other members: which disk this is, and its vote.
#[derive(Serialize, Deserialize)]
struct Promise {
    voter: VoterId,
    vote: Option<Vote>,
}

#[derive(Default)]
struct Memory {
    entries: BTreeMap<u64, Entry>,
    vote: Option<Vote>,
    purged: Option<LogId>,
}

/// What the log contained when it was opened.
pub(crate) struct FoundLog {
    /// The member that wrote it. `None` for a new log.
    pub(crate) voter: Option<VoterId>,
    memory: Memory,
}

impl FoundLog {
    /// Reads and verifies the log. Blocks.
    pub(crate) fn read(log: &Log) -> Result<Self, OpenEntriesError> {
        let found = log
            .group(GroupId::CONTROL, 0)
            .map_err(OpenEntriesError::Log)?;
        Self::decode(found)
    }

    /// Verifies what was read of a log.
    pub(crate) fn decode(found: GroupLog) -> Result<Self, OpenEntriesError> {
        let promise: Option<Promise> = match &found.vote {
            Some(bytes) => Some(decode(bytes, "the vote")?),
            None => None,
        };
        let purged: Option<LogId> = match &found.purged {
            // `erase` leaves an empty one.
            Some((_, bytes)) if !bytes.is_empty() => Some(decode(bytes, "the purged position")?),
            Some(_) | None => None,
        };
        let mut entries = BTreeMap::new();
        let mut next = purged.map(|id| id.index().saturating_add(1));
        for (position, bytes) in &found.entries {
            let index = position.saturating_sub(1);
            if next.is_some_and(|next| next != index) || (next.is_none() && index != 0) {
                return Err(OpenEntriesError::Missing(next.unwrap_or_default()));
            }
            let entry: Entry = decode(bytes, &format!("entry {index}"))?;
            if entry.log_id.index() != index {
                return Err(OpenEntriesError::Damaged(format!("entry {index}")));
            }
            entries.insert(index, entry);
            next = Some(index.saturating_add(1));
        }
        Ok(Self {
            voter: promise.as_ref().map(|promise| promise.voter),
            memory: Memory {
                entries,
                vote: promise.and_then(|promise| promise.vote),
                purged,
            },
        })
    }

    /// Whether the log contains no promise, so that no other member relies on this one.
    pub(crate) fn is_blank(&self) -> bool {
        self.memory.vote.is_none() && self.memory.entries.is_empty() && self.memory.purged.is_none()
    }

    /// The voters by the last change of membership in the log.
    pub(crate) fn voters(&self) -> Option<BTreeSet<u64>> {
        let mut entries = self.memory.entries.values().rev();
        entries.find_map(|entry| match &entry.payload {
            EntryPayload::Membership(membership) => Some(membership.voter_ids().collect()),
            EntryPayload::Blank | EntryPayload::Normal(_) => None,
        })
    }

    /// The entries behind `index`, in their order.
    pub(crate) fn entries_after(&self, index: Option<u64>) -> impl Iterator<Item = &Entry> {
        let first = index.map_or(0, |index| index.saturating_add(1));
        self.memory.entries.range(first..).map(|(_, entry)| entry)
    }

    /// The highest term that this member has seen.
    pub(crate) fn term(&self) -> u64 {
        self.memory.vote.map_or(0, |vote| vote.leader_id().term)
    }

    /// The last entry that is no longer in the log.
    pub(crate) fn purged(&self) -> Option<LogId> {
        self.memory.purged
    }
}

fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8], what: &str) -> Result<T, OpenEntriesError> {
    postcard::from_bytes(bytes)
        .map_err(|error| OpenEntriesError::Damaged(format!("{what} ({error})")))
}

fn encode(value: &impl Serialize) -> io::Result<Vec<u8>> {
    postcard::to_vec(value).map_err(io::Error::other)
}

/// The engine numbers entries from 0, the node's log from 1: `Log::group(_, 0)` returns all entries above 0.
fn position(index: u64) -> u64 {
    index.saturating_add(1)
}

/// The record with which the log of the member `voter` begins.
pub(crate) fn first_record(group: GroupId, voter: VoterId) -> io::Result<Record> {
    vote_record(group, voter, None)
}

/// The records that replace the log of a group by that of the new member `voter`, which begins behind `applied`.
pub(crate) fn replacement(
    group: GroupId,
    voter: VoterId,
    applied: Option<LogId>,
) -> io::Result<Vec<Record>> {
    let (upto, purged, vote) = match applied {
        Some(last) => {
            let vote = Vote::new(last.committed_leader_id().term, voter.0);
            (position(last.index()), encode(&last)?, Some(vote))
        }
        // No entry was purged: the next one is the first.
        None => (0, Vec::new(), None),
    };
    Ok(vec![
        Record::Truncate { group, from: 1 },
        Record::Purge {
            group,
            upto,
            purged,
        },
        vote_record(group, voter, vote)?,
    ])
}

fn vote_record(group: GroupId, voter: VoterId, vote: Option<Vote>) -> io::Result<Record> {
    Ok(Record::Vote {
        group,
        bytes: encode(&Promise { voter, vote })?,
    })
}

/// The engine's log. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Entries {
    group: GroupId,
    voter: VoterId,
    writer: Writer,
    memory: Arc<Mutex<Memory>>,
}

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entries")
            .field("voter", &self.voter)
            .finish_non_exhaustive()
    }
}

impl Entries {
    pub(crate) fn new(group: GroupId, voter: VoterId, found: FoundLog, writer: Writer) -> Self {
        Self {
            group,
            voter,
            writer,
            memory: Arc::new(Mutex::new(found.memory)),
        }
    }

    /// The last entry.
    pub(crate) fn last(&self) -> Option<LogId> {
        let memory = self.memory();
        let last = memory.entries.values().next_back();
        last.map(|entry| entry.log_id).or(memory.purged)
    }

    /// Waits until all changes so far are written, or have failed.
    pub(crate) async fn flushed(&self) {
        let _failed = self.writer.commit(Vec::new()).await;
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RaftLogReader<Engine> for Entries {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<Entry>>
    where
        R: RangeBounds<u64> + Clone + fmt::Debug + OptionalSend,
    {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        if start >= end {
            return Ok(Vec::new()); // `BTreeMap::range` would panic.
        }
        let memory = self.memory();
        let entries = memory.entries.range(start..end);
        Ok(entries.map(|(_, entry)| entry.clone()).collect())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let memory = self.memory();
        let (mut entries, mut bytes) = (Vec::new(), 0_usize);
        if start < end {
            for entry in memory.entries.range(start..end).map(|(_, entry)| entry) {
                bytes = bytes.saturating_add(entry_bytes(entry));
                if !entries.is_empty() && bytes > READ_BYTES_MAX {
                    break;
                }
                entries.push(entry.clone());
            }
        }
        Ok(entries)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.memory().vote)
    }
}

/// The bytes of an entry that its owner proposed.
pub(crate) fn entry_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

impl RaftLogStorage<Engine> for Entries {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Engine>> {
        let last_log_id = self.last();
        Ok(LogState {
            last_purged_log_id: self.memory().purged,
            last_log_id,
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    /// On the disk before it returns: after a crash, this member would vote twice in a term, and elect two leaders.
    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.writer
            .commit(vec![vote_record(self.group, self.voter, Some(*vote))?])
            .await?;
        self.memory().vote = Some(*vote);
        Ok(())
    }

    /// Readable when it returns. `flushed` is called only after the flush: the engine then adds this copy to the majority.
    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Engine>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut records = Vec::new();
        {
            let mut memory = self.memory();
            for entry in entries {
                let index = entry.log_id.index();
                records.push(Record::Entry {
                    group: self.group,
                    index: position(index),
                    bytes: encode(&entry)?,
                });
                memory.entries.insert(index, entry);
            }
        }
        let flushed = Box::new(move |result| flushed.io_completed(result));
        self.writer.submit(records, flushed).await;
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |id| id.index().saturating_add(1));
        let _removed = self.memory().entries.split_off(&from);
        let record = Record::Truncate {
            group: self.group,
            from: position(from),
        };
        self.writer.commit(vec![record]).await
    }

    /// Called only for entries that the state has saved.
    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        {
            let mut memory = self.memory();
            memory.entries = memory.entries.split_off(&upto.index().saturating_add(1));
            memory.purged = Some(upto);
        }
        let record = Record::Purge {
            group: self.group,
            upto: position(upto.index()),
            purged: encode(&upto)?,
        };
        self.writer.commit(vec![record]).await
    }
}
