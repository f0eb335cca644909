//! One attempt of a run with a journal, which its actor shares with the host of its instance. Commits what the core records.

use std::{
    fmt, mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use caxton_capabilities::{Digest, MessageId};
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use serde::{Serialize, de::DeserializeOwned};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    JOURNAL_FULL,
    core::{CallRequest, Core, Entry, Halt, Source, StoredResult, WaitResult},
    diverged,
    rows::Rows,
    tasks::{Deadline, Tasks},
};
use crate::{
    agent::{AgentArguments, may_keep},
    envelope::Envelope,
    gateway::{AgentPort, Gateway},
    own_keys::{Bytes, Writes, encoded},
    ports::{LedgerError, Mark, ProgramFailure, Version, unix_ms},
    runs::{CANCELLED, RunRecord, RunState, parts::PartLog, suspension::Suspension},
};

/// The attempt has ended, or is about to be ended by its actor. It MUST make no further call.
#[derive(Clone, Copy, Debug)]
pub struct Halted;

/// The journal of a run, for one attempt.
pub struct Run {
    pub(crate) gateway: Gateway,
    pub(crate) port: Arc<AgentPort>,
    pub(crate) handled: Arc<Envelope>,
    pub(crate) parts: PartLog,
    pub(in crate::agent) version: Arc<Version>,
    /// The stored state of the run before this attempt.
    pub(super) earlier_state: Option<RunState>,
    pub(super) tasks: Tasks,
    state: Mutex<State>,
    pub(super) halted: CancellationToken,
}

pub(super) struct State {
    pub(super) core: Core,
    rows: Rows,
    /// INVARIANT: the next commit begins only after this one has succeeded, so the stored entries have no gap.
    commit: Option<Shared<BoxFuture<'static, Result<(), ProgramFailure>>>>,
    record: RunRecord,
    stored_record: Option<RunRecord>,
    /// New promises and approvals.
    pub(super) due: Writes,
    fault: Option<ProgramFailure>,
    /// What is added to the monotonic clock of the instance.
    offset_ns: u64,
    /// The seed of the random numbers since the last call, and the blocks that it has given.
    random: Option<([u8; 32], u64)>,
}

impl fmt::Debug for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Run").field(&self.handled.id).finish()
    }
}

impl From<Halt> for ProgramFailure {
    fn from(halt: Halt) -> Self {
        match halt {
            Halt::Diverged(number, target) => diverged(number, &target),
            Halt::Full { bytes_max } => Self::lasting(
                JOURNAL_FULL,
                format!(
                    "the journal of the run exceeds its limit `journal_bytes` of {bytes_max} bytes: raise it and replay the message, \
                 or divide the job into several messages"
                ),
            ),
        }
    }
}

pub(super) fn not_stored(error: LedgerError) -> ProgramFailure {
    match error {
        LedgerError::Quota { .. } => {
            ProgramFailure::lasting("quota", format!("the journal cannot be stored: {error}"))
        }
        error => ProgramFailure::unavailable(error.to_string()),
    }
}

impl Run {
    /// Begins an attempt. The journal is read only if the agent `may_have_entries`.
    pub(in crate::agent) fn open(
        arguments: &AgentArguments,
        handled: &Arc<Envelope>,
        version: &Arc<Version>,
        may_have_entries: bool,
    ) -> Result<Arc<Self>, ProgramFailure> {
        let AgentArguments {
            gateway,
            port,
            programs,
            ..
        } = arguments;
        let (keys, now_ms) = (port.own_keys(), unix_ms(gateway.now()));
        let stored_record = RunRecord::load(keys, handled.id).map_err(not_stored)?;
        let earlier_state = stored_record.as_ref().map(|stored| stored.state);
        let begun = stored_record
            .as_ref()
            .filter(|stored| !stored.state.has_ended());
        let started_ms = begun.map_or(now_ms, |stored| stored.started_ms);
        // A `reply-by` ends a wait outside memory, but interrupts no attempt: the caller's replay can use a late reply.
        let missed = handled.reply_by.filter(|by_ms| *by_ms < now_ms);
        let deadline = Deadline::of_run_time(started_ms, programs.run_time_limit(version));
        let tasks = Tasks::new(deadline.or_reply_by(missed));
        // Before the journal is read, so that a run with a damaged one can be ended.
        if let Some(request) = tasks
            .read_cancellation(keys, handled.id, now_ms)
            .map_err(not_stored)?
            && (request.is_forced || stored_record.is_none())
        {
            return Err(ProgramFailure::lasting(CANCELLED, request.text()));
        }
        let mut rows = Rows::new(handled.id, handled.trace.trace);
        let entries = if may_have_entries {
            rows.load(keys).map_err(not_stored)?
        } else {
            Vec::new()
        };
        let waited_ms = if earlier_state == Some(RunState::Waiting) {
            now_ms.saturating_sub(started_ms)
        } else {
            0
        };
        let run = Arc::new(Self {
            gateway: gateway.clone(),
            port: Arc::clone(port),
            handled: Arc::clone(handled),
            parts: PartLog::open(gateway, port, handled, stored_record.is_some())
                .map_err(not_stored)?,
            version: Arc::clone(version),
            earlier_state,
            tasks,
            state: Mutex::new(State {
                core: Core::new(entries, programs.journal_limit(version))
                    .unordered(version.is_remote()),
                rows,
                commit: None,
                record: RunRecord {
                    state: RunState::Running,
                    started_ms,
                    ..RunRecord::queued(handled, &port.address, version)
                },
                stored_record,
                due: Writes::new(),
                fault: None,
                offset_ns: waited_ms.saturating_mul(1_000_000),
                random: None,
            }),
            halted: CancellationToken::new(),
        });
        if earlier_state == Some(RunState::Running) {
            run.note_waiting_replies().map_err(not_stored)?;
        }
        Ok(run)
    }

    pub(in crate::agent) fn record(&self) -> RunRecord {
        self.state().record.clone()
    }

    /// The time from which a relative `reply-by` counts, given the journal's reading of the clock at its request. A replay repeats
    /// old readings, so there it is the start of the replay.
    #[must_use]
    pub fn request_start_ms(&self, read_ms: u64) -> u64 {
        read_ms.max(self.state().record.started_ms)
    }

    /// Whether the attempt follows a wait, not a failure.
    #[must_use]
    pub fn is_woken(&self) -> bool {
        self.earlier_state == Some(RunState::Waiting)
    }

    /// Whether it repeats what it has done before that wait.
    #[must_use]
    pub fn is_catching_up(&self) -> bool {
        self.is_woken() && self.state().core.is_catching_up()
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state of an attempt that runs. An error halts it.
    fn change<T, E: Into<ProgramFailure>>(
        &self,
        change: impl FnOnce(&mut State) -> Result<T, E>,
    ) -> Result<T, Halted> {
        let mut state = self.state();
        if self.is_halted() {
            return Err(Halted);
        }
        change(&mut state).map_err(|fault| {
            state.fault = Some(fault.into());
            self.halted.cancel();
            Halted
        })
    }

    /// Ends the attempt with a failure. Nothing more is stored.
    pub fn halt(&self, fault: ProgramFailure) -> Halted {
        let _first_or_not: Result<(), _> = self.change(|_| Err(fault));
        Halted
    }

    /// See [`Halted`].
    #[must_use]
    pub fn is_halted(&self) -> bool {
        self.halted.is_cancelled()
    }

    fn read<T: Serialize + DeserializeOwned>(&self, source: Source, current: T) -> T {
        let stored = self.change(|state| {
            state
                .core
                .read(source, Bytes(encoded(&current).unwrap_or_default()))
        });
        stored
            .ok()
            .and_then(|bytes| postcard::from_bytes(&bytes.0).ok())
            .unwrap_or(current)
    }

    /// The reading of the wall clock that the program receives.
    pub fn wall_clock(&self, now_ns: u64) -> u64 {
        self.read(Source::WallClock, now_ns)
    }

    /// The same for the clock of its instance, which continues from that of the last attempt.
    pub fn monotonic_clock(&self, now_ns: u64) -> u64 {
        let offset_ns = self.state().offset_ns;
        let read_ns = self.read(Source::MonotonicClock, now_ns.saturating_add(offset_ns));
        self.state().offset_ns = offset_ns.max(read_ns.saturating_sub(now_ns));
        read_ns
    }

    /// The next reading of that clock in the journal, or 0. It shows that an earlier attempt has finished a sleep.
    #[must_use]
    pub fn next_monotonic_clock(&self) -> u64 {
        let state = self.state();
        let stored = state.core.next_reading(Source::MonotonicClock);
        stored.map_or(0, |bytes| postcard::from_bytes(&bytes.0).unwrap_or(0))
    }

    /// When an earlier attempt has stored the result of a call, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn stored_ms(&self, call: u32) -> u64 {
        self.state().core.stored_ms(call)
    }

    /// The agents that offer a service, as the program receives them.
    pub fn found(&self, current: Vec<String>) -> Vec<String> {
        self.read(Source::Directory, current)
    }

    /// The same for the id of a message that leaves with the reaction.
    pub fn message_id(&self, new: MessageId) -> MessageId {
        self.read(Source::MessageId, new)
    }

    /// The digest of the request that an earlier attempt has made next.
    #[must_use]
    pub fn next_request(&self) -> Option<[u8; 32]> {
        self.state().core.next_request()
    }

    /// Random bytes: SHA-256 of a stored seed and a counter. `new_seed` MUST come from a secure generator.
    pub fn random(&self, length: usize, new_seed: impl FnOnce() -> [u8; 32]) -> Vec<u8> {
        let known = self.state().random;
        let (seed, mut block) =
            known.unwrap_or_else(|| (self.read(Source::RandomSeed, new_seed()), 0));
        let mut bytes = Vec::with_capacity(length);
        while bytes.len() < length {
            bytes.extend(Digest::of(&[&seed[..], &block.to_le_bytes()].concat()).0);
            block += 1;
        }
        self.state().random = Some((seed, block));
        bytes.truncate(length);
        bytes
    }

    /// The number of a call, and its stored result. Without one the call is made, but only after [`Self::commit`].
    ///
    /// # Errors
    /// The attempt has diverged, or its journal is full.
    pub fn begin(&self, request: CallRequest) -> Result<(u32, Option<StoredResult>), Halted> {
        self.change(|state| {
            // A new version that draws more numbers here leaves those of later calls unchanged.
            state.random = None;

            state.core.begin(request)
        })
    }

    /// Records a result. The program receives its last event only after [`Self::commit`].
    ///
    /// # Errors
    /// The journal is full.
    pub fn end(&self, call: u32, result: StoredResult) -> Result<(), Halted> {
        self.tasks.note_result(call);
        self.change(|state| state.core.end(call, result))
    }

    /// Begins a wait for the first event of these calls.
    ///
    /// # Errors
    /// The attempt has diverged.
    pub fn wait(&self, calls: &[u32], has_timeout: bool) -> Result<WaitResult, Halted> {
        self.change(|state| state.core.wait(calls, has_timeout))
    }

    /// Reports the end of a wait that was [`WaitResult::Open`].
    ///
    /// # Errors
    /// The journal is full.
    pub fn ready(&self, call: Option<u32>) -> Result<(), Halted> {
        self.change(|state| state.core.ready(call))
    }

    /// Waits until the ledger has all that a repetition needs to come this far. Parallel calls share their commits.
    ///
    /// # Errors
    /// The ledger has failed, or a storage limit is reached.
    ///
    /// # Cancel safety
    /// Safe: the next caller waits for the same commit.
    pub async fn commit(&self) -> Result<(), Halted> {
        let stored = self.port.until_stored(self.handled.id).await;
        stored.map_err(|error| self.halt(not_stored(error)))?;
        self.committed().await?;
        self.change(|state| self.submit(state))?;
        self.committed().await
    }

    async fn committed(&self) -> Result<(), Halted> {
        let Some(commit) = self.state().commit.clone() else {
            return Ok(());
        };
        commit.await.map_err(|fault| self.halt(fault))
    }

    /// Begins a commit, unless another task has just begun it.
    fn submit(&self, state: &mut State) -> Result<(), ProgramFailure> {
        if state
            .commit
            .as_ref()
            .is_some_and(|commit| commit.peek() != Some(&Ok(())))
        {
            return Ok(());
        }
        let mut writes = mem::take(&mut state.due);
        let has_new_record = state.stored_record.as_ref() != Some(&state.record);
        // A woken run stays due until its next result is stored, so its record waits for that commit.
        let is_due = !writes.is_empty()
            || state.core.needs_commit()
            || (has_new_record && state.core.has_calls() && !self.is_woken());
        self.parts.take_writes(is_due, &mut writes);
        if !is_due && writes.is_empty() {
            return Ok(());
        }
        state.core.require_commit();
        let mut entries = state.core.take_unstored();
        entries.insert(0, Entry::Committed(unix_ms(self.gateway.now())));
        state.rows.append(&entries, &mut writes);
        may_keep(&self.gateway, &self.port.address.tenant, &writes)?;
        if has_new_record {
            state.record.write(
                state.stored_record.replace(state.record.clone()).as_ref(),
                &mut writes,
            );
            if self.is_woken() {
                Suspension::delete(&mut writes);
            }
        }
        let settled = self
            .port
            .home
            .ledger()
            .settle(self.port.settlement(Mark::None, writes));
        state.commit = Some(
            settled
                .map(|result| result.map(drop).map_err(not_stored))
                .boxed()
                .shared(),
        );
        Ok(())
    }

    /// Whether a promise may not be committed yet.
    pub(crate) fn has_due_writes(&self) -> bool {
        let state = self.state();
        !state.due.is_empty()
            || state
                .commit
                .as_ref()
                .is_some_and(|commit| commit.peek().is_none())
    }

    /// Whether this is an attempt for `message` that has not ended.
    pub(in crate::agent) fn is_open_for(&self, message: MessageId) -> bool {
        self.handled.id == message && !self.is_halted()
    }

    pub(in crate::agent) fn has_rows(&self) -> bool {
        !self.state().rows.is_empty()
    }

    /// Halts the attempt if its actor is killed.
    pub(in crate::agent) fn halt_on_drop(&self) -> DropGuard {
        self.halted.clone().drop_guard()
    }

    /// Waits for the failure that halts the attempt.
    pub(in crate::agent) async fn until_halted(&self) -> ProgramFailure {
        self.halted
            .run_until_cancelled(self.watch_cancellation())
            .await;
        if self.is_suspended() {
            // The instance ends by itself, and reports what it has used.
            std::future::pending::<()>().await;
        }
        self.fault()
    }

    pub(in crate::agent) fn fault(&self) -> ProgramFailure {
        let fault = self.state().fault.clone();
        fault.unwrap_or_else(|| {
            ProgramFailure::unavailable("the attempt was interrupted".to_owned())
        })
    }

    /// Ends the attempt, with the result of its program if it has one. Returns the failure that replaces that result.
    ///
    /// INVARIANT: no commit is under way afterwards, so the end of the message finds all rows.
    pub(in crate::agent) async fn close(
        &self,
        result: Option<Result<(), &ProgramFailure>>,
        is_canary: bool,
    ) -> Option<ProgramFailure> {
        let _in_fault = match result {
            _ if self.is_suspended() => Ok(()),
            Some(Ok(())) => {
                let _in_fault = self.change(|state| state.core.check_complete());
                // Its steps must include the calls that it has not awaited.
                if self.tasks.has_unfinished() {
                    self.state().core.require_commit();
                    self.commit().await
                } else {
                    Ok(())
                }
            }
            Some(Err(fault)) if !fault.is_of_node() => {
                self.use_up_approvals();
                self.state().core.note_failure(is_canary);
                self.state().record.is_pinned = !is_canary;
                self.commit().await
            }
            Some(Err(_)) | None => Ok(()),
        };
        self.halted.cancel();
        self.parts.detach();
        let _unused_result = self.committed().await;
        self.until_requests_stored().await;
        let mut state = self.state();
        state.core = Core::default();
        state
            .fault
            .clone()
            .or_else(|| self.tasks.cancelled_result(result?.err()?))
    }
}
