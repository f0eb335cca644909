//! Records that wait for the disk. Whoever finds the writer free writes all that wait, with one flush, for all callers.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, TryLockError},
};

use super::{Disk, GroupId, GroupLog, LogError, Record, opening, spares::Spares, writer::Writer};

/// Bytes that may wait or be written, which is the memory that a slow disk can cost. A single call may have more.
const WAITING_BYTES_MAX: usize = 64 << 20;
/// What a record costs in memory besides its content.
const RECORD_BYTES: usize = 64;

/// Receives the result of submitted records.
pub(super) type Done = Box<dyn FnOnce(Result<(), LogError>) + Send>;

/// Who waits for a result.
enum Caller {
    /// A thread in [`Shared::commit`].
    Thread(Arc<OnceLock<Result<(), LogError>>>),
    /// A closure, which the log's own thread calls.
    Closure(Done),
}

/// The records of one call.
struct Job {
    records: Vec<Record>,
    caller: Caller,
}

#[derive(Default)]
struct Queue {
    waiting: Vec<Job>,
    /// The size of the jobs that wait or are being written.
    bytes: usize,
    /// Whether a thread is writing.
    is_writing: bool,
    /// Whether the log's thread must write, because no caller waits for a job.
    has_submitted: bool,
    /// Closures that are called next, in the order of their calls.
    finished: VecDeque<(Done, Result<(), LogError>)>,
    needs_spare: bool,
    released: BTreeMap<GroupId, u64>,
    /// Whether entries were released or purged.
    needs_tidying: bool,
    is_closed: bool,
}

impl Queue {
    const fn has_room(&self, bytes: usize) -> bool {
        self.bytes == 0 || self.bytes.saturating_add(bytes) <= WAITING_BYTES_MAX
    }

    fn push(&mut self, records: Vec<Record>, bytes: usize, caller: Caller) {
        self.bytes = self.bytes.saturating_add(bytes);
        self.has_submitted |= matches!(caller, Caller::Closure(_));
        self.waiting.push(Job { records, caller });
    }
}

/// The log as its callers and its threads share it.
pub(super) struct Shared {
    disk: Arc<dyn Disk>,
    queue: Mutex<Queue>,
    /// Signals that jobs were written.
    written: Condvar,
    /// Signals submitted jobs, and closures to call.
    submitted: Condvar,
    /// Signals that segments must be prepared or deleted.
    changed: Condvar,
    writer: Mutex<Writer>,
    spares: Arc<Mutex<Spares>>,
    /// Locked for reading while segments are read, and for writing while they are deleted. Locked before `writer`.
    files: RwLock<()>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn wait<'a, T>(signal: &Condvar, guard: MutexGuard<'a, T>) -> MutexGuard<'a, T> {
    signal.wait(guard).unwrap_or_else(PoisonError::into_inner)
}

/// The memory that records use.
fn size(records: &[Record]) -> usize {
    let sizes = records.iter().map(|record| match record {
        Record::Entry { bytes, .. } | Record::Vote { bytes, .. } => bytes.len(),
        Record::Purge { purged, .. } => purged.len(),
        Record::Truncate { .. } => 0,
    });
    sizes.fold(0, |sum, bytes| {
        sum.saturating_add(bytes).saturating_add(RECORD_BYTES)
    })
}

impl Shared {
    pub(super) fn new(disk: Arc<dyn Disk>, writer: Writer, spares: Arc<Mutex<Spares>>) -> Self {
        Self {
            disk,
            queue: Mutex::default(),
            written: Condvar::new(),
            submitted: Condvar::new(),
            changed: Condvar::new(),
            writer: Mutex::new(writer),
            spares,
            files: RwLock::new(()),
        }
    }

    /// Writes records and returns after their flush.
    pub(super) fn commit(&self, records: Vec<Record>) -> Result<(), LogError> {
        let bytes = size(&records);
        let result = Arc::new(OnceLock::new());
        let mut queue = lock(&self.queue);
        while !queue.has_room(bytes) {
            queue = wait(&self.written, queue);
        }
        queue.push(records, bytes, Caller::Thread(Arc::clone(&result)));
        loop {
            if let Some(result) = result.get() {
                return result.clone();
            }
            queue = if queue.is_writing {
                wait(&self.written, queue)
            } else {
                self.write(queue)
            };
        }
    }

    /// Leaves records to the log's thread, which calls `done`.
    pub(super) fn submit(&self, records: Vec<Record>, done: Done) {
        let bytes = size(&records);
        let mut queue = lock(&self.queue);
        // The thread was already woken for an earlier job, or is woken when the present batch is written.
        let is_first = !queue.has_submitted;
        let has_room = queue.has_room(bytes);
        if has_room {
            queue.push(records, bytes, Caller::Closure(done));
        } else {
            queue.finished.push_back((done, Err(LogError::Busy)));
        }
        drop(queue);
        if is_first || !has_room {
            self.submitted.notify_one();
        }
    }

    /// Writes all waiting jobs. No other thread may be writing.
    fn write<'a>(&'a self, mut queue: MutexGuard<'a, Queue>) -> MutexGuard<'a, Queue> {
        queue.is_writing = true;
        queue.has_submitted = false;
        let jobs = mem::take(&mut queue.waiting);
        let bytes = queue.bytes;
        drop(queue);
        let is_purge = |record: &Record| matches!(record, Record::Purge { .. });
        let has_purged = jobs.iter().any(|job| job.records.iter().any(is_purge));
        let (results, needs_spare) = {
            let mut writer = lock(&self.writer);
            let results = writer.write(jobs.iter().map(|job| job.records.as_slice()));
            (results, writer.needs_spare())
        };
        let mut queue = lock(&self.queue);
        for (job, result) in jobs.into_iter().zip(results) {
            match job.caller {
                Caller::Thread(waiting) => {
                    // No other thread sets it.
                    let _first = waiting.set(result);
                }
                Caller::Closure(done) => queue.finished.push_back((done, result)),
            }
        }
        queue.bytes = queue.bytes.saturating_sub(bytes);
        queue.is_writing = false;
        queue.needs_spare |= needs_spare;
        queue.needs_tidying |= has_purged;
        self.written.notify_all();
        if queue.has_submitted || !queue.finished.is_empty() {
            self.submitted.notify_one();
        }
        if needs_spare || has_purged {
            self.changed.notify_one();
        }
        queue
    }

    /// The thread for submitted records. Returns when the log is closed and everything is written.
    pub(super) fn run_submitted(&self) {
        let mut queue = self.write_submitted(lock(&self.queue));
        while !queue.is_closed || queue.has_submitted {
            queue = self.write_submitted(wait(&self.submitted, queue));
        }
    }

    /// Writes submitted records and calls their closures, until there are none, or another thread writes.
    fn write_submitted<'a>(&'a self, mut queue: MutexGuard<'a, Queue>) -> MutexGuard<'a, Queue> {
        loop {
            if let Some((done, result)) = queue.finished.pop_front() {
                drop(queue);
                if catch_unwind(AssertUnwindSafe(|| done(result))).is_err() {
                    tracing::error!("a receiver of the log's results panicked");
                }
                queue = lock(&self.queue);
            } else if queue.has_submitted && !queue.is_writing {
                queue = self.write(queue);
            } else {
                return queue;
            }
        }
    }

    /// The thread that prepares and deletes segments, so that no caller waits for it. Returns when the log is closed.
    pub(super) fn run_files(&self) {
        let mut queue = self.change_files(lock(&self.queue));
        while !queue.is_closed {
            queue = self.change_files(wait(&self.changed, queue));
        }
    }

    /// Prepares and deletes segments, until that is not needed, or the log is closed.
    fn change_files<'a>(&'a self, mut queue: MutexGuard<'a, Queue>) -> MutexGuard<'a, Queue> {
        while !queue.is_closed && (queue.needs_spare || queue.needs_tidying) {
            let needs_spare = mem::take(&mut queue.needs_spare);
            drop(queue);
            if needs_spare {
                self.prepare_spare();
            } else {
                self.tidy_if_needed();
            }
            queue = lock(&self.queue);
        }
        queue
    }

    /// Does the present work of both threads.
    pub(super) fn step(&self) {
        drop(self.change_files(self.write_submitted(lock(&self.queue))));
    }

    /// Creates the next segment, unless it is ready.
    pub(super) fn prepare_spare(&self) {
        if let Err(error) = lock(&self.spares).prepare() {
            tracing::debug!(%error, "cannot prepare a segment of the log");
        }
    }

    /// Removes segments that no group needs, if entries were released or purged since the last time.
    pub(super) fn tidy_if_needed(&self) {
        let mut queue = lock(&self.queue);
        if mem::take(&mut queue.needs_tidying) {
            let released = queue.released.clone();
            drop(queue);
            self.tidy(&released);
        }
    }

    /// Removes segments that no group needs. What fails is repeated the next time, or when the log is opened.
    pub(super) fn tidy(&self, released: &BTreeMap<GroupId, u64>) {
        if let Err(error) = lock(&self.writer).forget(released) {
            tracing::debug!(%error, "cannot remove segments from the log");
        }
        let _files = match self.files.try_write() {
            Ok(files) => files,
            Err(TryLockError::Poisoned(files)) => files.into_inner(),
            Err(TryLockError::WouldBlock) => return, // They are being read.
        };
        let unneeded = lock(&self.writer).take_unneeded();
        for number in unneeded {
            if let Err(error) = self.disk.remove(number) {
                tracing::debug!(%error, "cannot delete a segment of the log");
            }
        }
    }

    /// Reads a group as it is now, while others commit.
    pub(super) fn group(&self, group: GroupId, after: u64) -> Result<GroupLog, LogError> {
        let _files = self.files.read().unwrap_or_else(PoisonError::into_inner);
        let segments = lock(&self.writer).segments();
        opening::group(&*self.disk, &segments, group, after)
    }

    /// Reads all groups as they are now.
    pub(super) fn groups(&self) -> Result<BTreeMap<GroupId, GroupLog>, LogError> {
        let _files = self.files.read().unwrap_or_else(PoisonError::into_inner);
        let segments = lock(&self.writer).segments();
        opening::groups(&*self.disk, &segments, |_| true, 0)
    }

    /// The number of segments.
    pub(super) fn segment_count(&self) -> usize {
        lock(&self.writer).segments().len()
    }

    /// The number of segments with entries that the group has not purged.
    pub(super) fn segments_of(&self, group: GroupId) -> usize {
        lock(&self.writer).segments_of(group)
    }

    /// The index of a group's next entry; `None` before its first one.
    pub(super) fn next_index(&self, group: GroupId) -> Option<u64> {
        lock(&self.writer).next_index(group)
    }

    /// Notes that a group needs no entries up to `upto`.
    pub(super) fn release(&self, group: GroupId, upto: u64) {
        let mut queue = lock(&self.queue);
        let released = queue.released.entry(group).or_insert(0);
        *released = upto.max(*released);
        queue.needs_tidying = true;
        drop(queue);
        self.changed.notify_one();
    }

    /// Lets the threads finish.
    pub(super) fn close(&self) {
        lock(&self.queue).is_closed = true;
        self.submitted.notify_one();
        self.changed.notify_one();
    }
}
