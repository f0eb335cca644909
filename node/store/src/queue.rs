//! Operations that wait for the writer: what they are, and how many may wait.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use caxton_actors::ports::LedgerError;
use redb::StorageError;
use tokio::sync::{
    mpsc::{self, error::TrySendError},
    oneshot,
};

use super::{
    transaction::{Applied, Failure, Group},
    uncommitted::Uncommitted,
    writer::Writer,
};

/// Operations that may wait: about a second of work at 4,000 flushes per second and one per operation.
pub(super) const WAITING_MAX: usize = 4_096;
/// The part of them that new messages may fill. The rest is reserved for results of agents, so that messages in
/// progress can finish while new ones are refused.
pub(super) const WAITING_NEW_MAX: usize = 3_072;
/// Bytes that may wait, which is the memory that a slow disk can cost.
pub(super) const WAITING_BYTES_MAX: usize = 64 << 20;

/// An operation, and the reply to its caller.
pub(super) trait Job: Send {
    /// Applies the operation and keeps its result. An error fails the whole group.
    fn apply(&mut self, group: &mut Group<'_>) -> Result<(), StorageError>;
    /// Sends the result, or the error of the commit.
    fn acknowledge(self: Box<Self>, committed: Result<(), LedgerError>);
    /// The size of the operation.
    fn bytes(&self) -> usize;
}

/// A command for the writer.
pub(super) enum Command {
    /// Apply this operation.
    Job(Box<dyn Job>),
    /// Finish all earlier operations and end.
    Close,
}

/// A job from a closure and a reply channel.
pub(super) struct Task<T, F> {
    work: F,
    answer: Option<Result<T, LedgerError>>,
    reply: oneshot::Sender<Result<T, LedgerError>>,
    bytes: usize,
}

impl<T, F> Task<T, F>
where
    T: Send,
    F: FnMut(&mut Group<'_>) -> Applied<T> + Send,
{
    pub(super) const fn new(
        bytes: usize,
        work: F,
        reply: oneshot::Sender<Result<T, LedgerError>>,
    ) -> Self {
        Self {
            work,
            answer: None,
            reply,
            bytes,
        }
    }
}

impl<T, F> Job for Task<T, F>
where
    T: Send,
    F: FnMut(&mut Group<'_>) -> Applied<T> + Send,
{
    fn apply(&mut self, group: &mut Group<'_>) -> Result<(), StorageError> {
        self.answer = Some(match (self.work)(group) {
            Ok(answer) => Ok(answer),
            Err(Failure::Operation(error)) => Err(error),
            Err(Failure::Group(error)) => return Err(error),
        });
        Ok(())
    }

    fn acknowledge(self: Box<Self>, committed: Result<(), LedgerError>) {
        let answer = match committed {
            Ok(()) => self.answer.unwrap_or(Err(LedgerError::Closed)),
            Err(error) => Err(error),
        };
        // The caller may have dropped its future; the operation is valid anyway.
        let _ = self.reply.send(answer);
    }

    fn bytes(&self) -> usize {
        self.bytes
    }
}

/// The operations of a ledger that are not committed yet.
pub(super) struct Queue {
    commands: mpsc::Sender<Command>,
    pub(super) gate: Gate,
    pub(super) uncommitted: Uncommitted,
}

impl Queue {
    /// An empty queue, and its writer.
    pub(super) fn new(uncommitted: Uncommitted) -> (Arc<Self>, Writer) {
        // One place more than `send` uses, so that closing never has to wait for one.
        let (commands, waiting) = mpsc::channel(WAITING_MAX + 1);
        let queue = Arc::new(Self {
            commands,
            gate: Gate::default(),
            uncommitted,
        });
        (Arc::clone(&queue), Writer { queue, waiting })
    }

    /// Queues an operation, or returns `Busy`. If the writer has ended, the job is dropped, as are those that were waiting then.
    pub(super) fn send(&self, job: Box<dyn Job>, operations_max: usize) -> Result<(), LedgerError> {
        if self.has_ended() {
            return Ok(());
        }
        let bytes = job.bytes();
        self.gate.enter(bytes, operations_max)?;
        if let Err(TrySendError::Full(_)) = self.commands.try_send(Command::Job(job)) {
            self.gate.leave(bytes);
            return Err(LedgerError::Busy);
        }
        Ok(())
    }

    /// Ends the writer behind the operations that wait.
    pub(super) fn close(&self) {
        let _ended_already = self.commands.try_send(Command::Close);
    }

    pub(super) fn has_ended(&self) -> bool {
        self.commands.is_closed()
    }
}

/// Limits the waiting operations and their size. The channel limits only their number.
#[derive(Debug, Default)]
pub(super) struct Gate {
    operations: AtomicUsize,
    bytes: AtomicUsize,
}

impl Gate {
    /// Admits an operation, or returns `Busy`. A single operation may be larger than the limit of bytes.
    pub(super) fn enter(&self, bytes: usize, operations_max: usize) -> Result<(), LedgerError> {
        let operations = self.operations.fetch_add(1, Ordering::AcqRel);
        let waiting = self.bytes.fetch_add(bytes, Ordering::AcqRel);
        if operations >= operations_max
            || (waiting > 0 && waiting.saturating_add(bytes) > WAITING_BYTES_MAX)
        {
            self.leave(bytes);
            return Err(LedgerError::Busy);
        }
        Ok(())
    }

    /// Removes an operation from the count.
    pub(super) fn leave(&self, bytes: usize) {
        self.operations.fetch_sub(1, Ordering::AcqRel);
        self.bytes.fetch_sub(bytes, Ordering::AcqRel);
    }
}
