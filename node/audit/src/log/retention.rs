//! Removes what is past its age, beside the thread that appends. A run reads only what is due.
//!
//! | the segment's text is due | what happens | what stays |
//! |---|---|---|
//! | in part | those lines become tombstones | their hashes, and so every proof |
//! | wholly, as is that of all before it | the segment is deleted | a [`Base`], and every proof for later lines |
//!
//! Each such step is first an event in the log, and is then carried out. So the verifier finds text that goes without an
//! event, and a step that a crash cut off is finished later. A segment stays whole until all exporters have its lines.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File, OpenOptions},
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use rustix::fs::{FallocateFlags, fallocate};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{
    AppendError, Log, TREE,
    archive::{ByCategory, Times, stamp},
    disk::Disk,
};
use crate::{
    base::{BASE, Base},
    cosigned::Cosigned,
    event::{Category, Event, EventType, Retention, Text, Timestamp},
    key::VerifierKey,
    merkle::{HASH_BYTES, Hash, Prover, is_consistent, stored_count},
    reader::Reader,
    segment::{Line, archive_name, as_u64, file_name, list},
};

const INTENT: &str = "retention";
/// A segment with a line of this age is closed, because only closed ones are erased. No retention period is shorter.
const OPEN_MS_MAX: i64 = 24 * 60 * 60 * 1_000;

/// What a run has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Expired {
    /// Lines whose text was erased.
    pub lines: u64,
    /// Lines that were deleted with their segments.
    pub deleted: u64,
    /// Lines that were read, each time that they were.
    pub read: u64,
}

/// A run did not end. The next one, or opening the log, finishes a step whose event was acknowledged.
#[derive(Debug, thiserror::Error)]
pub enum ExpireError {
    /// A file cannot be read or replaced.
    #[error("the log's segments cannot be replaced")]
    Io(#[from] io::Error),
    /// A line is not what it was when it was written; nothing is erased from a damaged log.
    #[error("the log is damaged at or before line `{sequence}`")]
    Line {
        /// The line's sequence.
        sequence: u64,
    },
    /// The event of a step was not acknowledged.
    #[error("the retention event could not be written")]
    Event(#[from] AppendError),
    /// The log is being closed.
    #[error("the log is closed")]
    Stopped,
}

/// A step, on disk while it is in progress.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Intent {
    /// The sequence of its event.
    run: u64,
    /// The time of its event, from which ages are counted.
    now: Timestamp,
    #[serde(default)]
    days: Retention,
    /// Version 0.2 had one age for all categories, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    age_ms: Option<i64>,
    /// The segment in which it erases. Version 0.1 erased in all with one step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    segment: Option<u64>,
    /// Set if it deletes segments instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    base: Option<Base>,
}

/// Which lines a step erased: their number, and a digest over them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tally {
    pub(crate) lines: u64,
    digest: Sha256,
}

impl Tally {
    pub(crate) fn add(&mut self, sequence: u64, leaf: &Hash) {
        self.lines += 1;
        self.digest.update(sequence.to_be_bytes());
        self.digest.update(leaf.0);
    }

    /// The summary of the erased lines in the event.
    pub(crate) fn summary(&self) -> String {
        format!(
            "erased={} sha256={}",
            self.lines,
            Hash(self.digest.clone().finalize().into())
        )
    }
}

/// In the event, the first line of the segment follows the summary, behind this.
pub(crate) const SEGMENT: &str = " segment=";

impl Intent {
    /// The time up to which text of this category is due.
    fn due_ms(&self, category: Category) -> i64 {
        let age = self.age_ms.unwrap_or_else(|| self.days.age_ms(category));
        self.now.as_millis().saturating_sub(age)
    }

    fn all_due_ms(&self) -> ByCategory {
        Category::ALL.map(|category| self.due_ms(category))
    }

    fn covers(&self, line: &Line) -> bool {
        let Line::Text(bytes) = line else {
            return false;
        };
        stamp(bytes).is_some_and(|one| one.is_erased && one.at_ms <= self.due_ms(one.category))
    }
}

/// What a run needs of the open log. [`Log::serve`] does it in some milliseconds.
#[derive(Debug)]
pub struct Request(Wanted);

#[derive(Debug)]
enum Wanted {
    /// The first line of the open segment.
    OpenSegment,
    /// The same, after that segment was closed.
    Roll,
    /// The sequence of this step's event.
    Record {
        intent: Intent,
        actor: String,
        reason: String,
    },
}

/// Passes a request to the open log.
pub type Serve<'a> = &'a mut dyn FnMut(Request) -> Result<u64, ExpireError>;

impl Log {
    /// Sets the ages at which text is erased.
    pub fn set_retention(&mut self, retention: Retention) {
        self.retention = retention;
    }

    /// The first line of the segment that grows. Earlier segments can be compressed.
    #[must_use]
    pub const fn open_segment(&self) -> u64 {
        self.first
    }

    /// The upkeep of this log's closed segments, for another thread. It stops soon after `is_stopped` is set.
    #[must_use]
    pub fn upkeep(&self, is_stopped: Arc<AtomicBool>) -> Upkeep {
        Upkeep {
            disk: self.disk.clone(),
            folder: self.folder.clone(),
            key: self.verifier(),
            retention: self.retention,
            times: BTreeMap::new(),
            lines_read: 0,
            is_stopped,
        }
    }

    /// [`Upkeep::expire`] on this thread.
    ///
    /// # Errors
    /// As that.
    pub fn expire(&mut self, now: Timestamp, actor: &str) -> Result<Expired, ExpireError> {
        self.upkeep(Arc::default())
            .expire(now, actor, u64::MAX, &mut |request| self.serve(request))
    }

    /// Does what a run needs of the open log.
    ///
    /// # Errors
    /// The log cannot be written, or lines that are to be deleted are not those that it has signed.
    pub fn serve(&mut self, Request(wanted): Request) -> Result<u64, ExpireError> {
        if self.poisoned {
            return Err(AppendError::Poisoned.into());
        }
        let (intent, actor, reason) = match wanted {
            Wanted::OpenSegment => return Ok(self.first),
            Wanted::Roll => return Ok(self.roll().map(|()| self.first)?),
            Wanted::Record {
                intent,
                actor,
                reason,
            } => (intent, actor, reason),
        };
        let run = self.size();
        // SECURITY: the deletion would hide that lines were changed, for example to look old.
        if let Some(base) = &intent.base {
            let (old, proof) = (base.frontier().root(), self.consistency(base.first, run)?);
            if !is_consistent(base.first, &old, run, &self.frontier.root(), &proof) {
                return Err(ExpireError::Line {
                    sequence: base.first,
                });
            }
        }
        let action = if intent.base.is_some() {
            "audit.delete"
        } else {
            "audit.erase"
        };
        let kind = EventType::AuditRetention;
        let mut event = Event::new(intent.now, kind, &actor, action, self.origin.as_str());
        event.outcome.reason = Some(Text::escape(&reason));
        let text = serde_json::to_vec(&Intent { run, ..intent }).map_err(io::Error::other)?;
        self.disk.replace(&self.folder, INTENT, &text)?;
        Ok(self.append(&[event])?.first)
    }

    /// Finishes a step that was cut off, unless a run is under way.
    pub(super) fn finish_retention(&self) -> io::Result<()> {
        let lock = File::open(&self.folder)?;
        if lock.try_lock().is_err() {
            return Ok(());
        }
        let finished = self.upkeep(Arc::default()).finish();
        lock.unlock()?;
        finished.map_err(io::Error::other)
    }
}

/// Compresses, erases and deletes the closed segments of a log.
#[derive(Debug)]
pub struct Upkeep {
    pub(super) disk: Disk,
    pub(super) folder: PathBuf,
    key: VerifierKey,
    retention: Retention,
    /// Of the segments that are compressed, as far as they were seen.
    pub(super) times: BTreeMap<u64, Times>,
    pub(super) lines_read: u64,
    is_stopped: Arc<AtomicBool>,
}

impl Upkeep {
    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    /// Runs `work` under the lock of the folder: a log that is opened again meanwhile must not finish the same step.
    fn locked<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, ExpireError>,
    ) -> Result<T, ExpireError> {
        let lock = File::open(&self.folder)?;
        lock.lock()?;
        let result = self.finish().and_then(|()| work(self));
        lock.unlock()?;
        result
    }

    fn closed(&self, open: u64) -> io::Result<Vec<u64>> {
        let mut firsts = list(&self.folder)?;
        firsts.retain(|first| *first < open);
        Ok(firsts)
    }

    /// Compresses the segments before the one that begins at line `open`.
    ///
    /// # Errors
    /// A segment cannot be read or replaced, and stays as it is.
    pub fn compress(&mut self, open: u64) -> Result<(), ExpireError> {
        self.locked(|this| {
            let closed = this.closed(open)?;
            closed
                .into_iter()
                .try_for_each(|first| this.times(first).map(drop))
        })
    }

    /// Removes what is past its retention period at `now`, and records that in events by `actor`. The lines from
    /// `held` on stay, with the segment in which they begin.
    ///
    /// # Errors
    /// A file cannot be replaced, a line cannot be read, or an event is not acknowledged.
    pub fn expire(
        &mut self,
        now: Timestamp,
        actor: &str,
        held: u64,
        serve: Serve<'_>,
    ) -> Result<Expired, ExpireError> {
        let intent = Intent {
            run: 0,
            now,
            days: self.retention,
            age_ms: None,
            segment: None,
            base: None,
        };
        self.lines_read = 0;
        self.locked(|this| {
            let mut open = serve(Request(Wanted::OpenSegment))?;
            let first = this.line(open).and_then(|line| stamp(&line.to_bytes()));
            if first.is_some_and(|first| first.at_ms <= now.as_millis() - OPEN_MS_MAX) {
                open = serve(Request(Wanted::Roll))?;
            }
            if held < open {
                open = this.closed(held + 1)?.last().copied().unwrap_or(0);
            }
            let mut step = |this: &mut Self, intent, reason| {
                let actor = actor.to_owned();
                serve(Request(Wanted::Record {
                    intent,
                    actor,
                    reason,
                }))?;
                this.finish()
            };
            let mut expired = Expired::default();
            let before = Base::read(&this.folder)?;
            let base = this.next_base(&before, open, &intent)?;
            if base != before {
                expired.deleted = base.first - before.first;
                let (reason, base) = (base.summary(), Some(base));
                step(
                    this,
                    Intent {
                        base,
                        ..intent.clone()
                    },
                    reason,
                )?;
            }
            for first in this.closed(open)? {
                let tally = this.tally(first, &intent)?;
                if tally.lines > 0 {
                    let (reason, segment) =
                        (format!("{}{SEGMENT}{first}", tally.summary()), Some(first));
                    step(
                        this,
                        Intent {
                            segment,
                            ..intent.clone()
                        },
                        reason,
                    )?;
                    expired.lines += tally.lines;
                }
            }
            Ok(Expired {
                read: this.lines_read,
                ..expired
            })
        })
    }

    fn line(&self, sequence: u64) -> Option<Line> {
        let mut reader = Reader::open(&self.folder, sequence).ok()?;
        Some(reader.next(sequence + 1).ok()??.line)
    }

    /// The beginning of the log without the oldest segments, whose text is all due.
    fn next_base(&mut self, base: &Base, open: u64, intent: &Intent) -> Result<Base, ExpireError> {
        let (mut frontier, due_ms) = (base.frontier(), intent.all_due_ms());
        for first in self.closed(open)? {
            if first != frontier.size() || !self.times(first)?.is_all_due(due_ms) {
                break;
            }
            let (mut next, mut times) = (frontier.clone(), Times::NONE);
            self.each_line(first, |sequence, line| {
                next.push(line.leaf(), |_| {});
                times.add(sequence, &line)
            })?;
            if !times.is_all_due(due_ms) {
                break;
            }
            frontier = next;
        }
        Ok(Base::of(&frontier))
    }

    fn tally(&mut self, first: u64, intent: &Intent) -> Result<Tally, ExpireError> {
        let mut tally = Tally::default();
        if self.times(first)?.is_any_due(intent.all_due_ms()) {
            self.each_line(first, |sequence, line| {
                if intent.covers(&line) {
                    tally.add(sequence, &line.leaf());
                }
                Ok(())
            })?;
        }
        Ok(tally)
    }

    /// Carries out the step on the disk, if there is one. One whose event was not acknowledged did not happen.
    fn finish(&mut self) -> Result<(), ExpireError> {
        let path = self.folder.join(INTENT);
        let text = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            text => text?,
        };
        let intent: Intent = serde_json::from_slice(&text).map_err(io::Error::other)?;
        // SECURITY: an attacker who can write a file here must not be able to erase text without an event.
        if self.is_recorded(&intent)? {
            match &intent.base {
                Some(base) => self.delete_before(base)?,
                None => self.erase(&intent)?,
            }
        }
        self.disk.remove(&path)?;
        Ok(self.disk.sync_folder(&self.folder)?)
    }

    /// Whether the event of a step is in the log, under a checkpoint.
    fn is_recorded(&self, intent: &Intent) -> io::Result<bool> {
        let size = super::open::signed_size(&self.folder, &self.key)?;
        let mut reader = Reader::open(&self.folder, intent.run).map_err(io::Error::other)?;
        let record = reader.next(size).map_err(io::Error::other)?;
        let event = record.and_then(|record| Event::from_line(&record.line.to_bytes()).ok());
        Ok(event.is_some_and(|event| {
            let reason = event.outcome.reason.as_ref().map(Text::as_str);
            event.event_type == EventType::AuditRetention
                && event.timestamp == intent.now
                && (intent.base.as_ref()).is_none_or(|base| reason == Some(base.summary().as_str()))
        }))
    }

    fn erase(&mut self, intent: &Intent) -> Result<(), ExpireError> {
        let firsts = match intent.segment {
            Some(first) => vec![first],
            None => self.closed(intent.run)?,
        };
        for first in firsts {
            if self.times(first)?.is_any_due(intent.all_due_ms()) {
                self.rewrite(first, |_, line| {
                    if !intent.covers(&line) {
                        return line;
                    }
                    let (leaf, run) = (line.leaf(), intent.run);
                    Line::Erased { leaf, run }
                })?;
            }
        }
        Ok(())
    }

    fn delete_before(&mut self, base: &Base) -> Result<(), ExpireError> {
        let text = serde_json::to_vec(base).map_err(io::Error::other)?;
        self.disk.replace(&self.folder, BASE, &text)?;
        for first in self.closed(base.first)? {
            self.disk.remove(&self.folder.join(archive_name(first)))?;
            self.disk.remove(&self.folder.join(file_name(first)))?;
            self.times.remove(&first);
        }
        Ok(self.free_tree(base)?)
    }

    /// Frees the disk space of the tree's nodes before `base`. The peaks stay, and the nodes with which the log proves its
    /// consistency to a witness that has been away since before it.
    fn free_tree(&self, base: &Base) -> io::Result<()> {
        let mut kept: BTreeSet<u64> = base.nodes().map(|(at, _)| at).collect();
        for (_, cosigned) in Cosigned::open(&self.folder, &self.key)?.iter() {
            let mut prover = Prover(|at| {
                kept.insert(at);
                Ok::<_, io::Error>(Hash([0; HASH_BYTES]))
            });
            prover.consistency(cosigned.checkpoint().size, base.first.next_power_of_two())?;
        }
        let tree = OpenOptions::new()
            .write(true)
            .open(self.folder.join(TREE))?;
        let (mut from, end, node) = (0, stored_count(base.first), as_u64(HASH_BYTES));
        for at in kept.range(..end).copied().chain([end]) {
            let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            if at > from && fallocate(&tree, hole, from * node, (at - from) * node).is_err() {
                break; // The file system has no holes, and the nodes keep their space.
            }
            from = at + 1;
        }
        Ok(())
    }
}
