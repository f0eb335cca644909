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
    core::{CallRequest, Core, Halt, Source, StoredResult, WaitResult},
    diverged,
    rows::Rows,
};
use crate::{
    agent::may_keep,
    envelope::Envelope,
    gateway::{AgentPort, Gateway},
    own_keys::{Bytes, Writes, encoded},
    ports::{LedgerError, Mark, ProgramFailure},
};

/// The attempt has ended, or is about to be ended by its actor. It MUST make no further call.
#[derive(Clone, Copy, Debug)]
pub struct Halted;

/// The journal of a run, for one attempt.
pub struct Run {
    gateway: Gateway,
    port: Arc<AgentPort>,
    handled: MessageId,
    state: Mutex<State>,
    halted: CancellationToken,
}

struct State {
    core: Core,
    rows: Rows,
    /// INVARIANT: the next commit begins only after this one has succeeded, so the stored entries have no gap.
    commit: Option<Shared<BoxFuture<'static, Result<(), ProgramFailure>>>>,
    /// Results of `ask` that are stored only if another call follows.
    deferred: Writes,
    /// Those that one has followed.
    due: Writes,
    fault: Option<ProgramFailure>,
    /// What is added to the monotonic clock of the instance.
    offset_ns: u64,
    /// The seed of the random numbers since the last call, and the blocks that it has given.
    random: Option<([u8; 32], u64)>,
}

impl fmt::Debug for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Run").field(&self.handled).finish()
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

fn not_stored(error: LedgerError) -> ProgramFailure {
    match error {
        LedgerError::Quota { .. } => {
            ProgramFailure::lasting("quota", format!("the journal cannot be stored: {error}"))
        }
        error => ProgramFailure::unavailable(error.to_string()),
    }
}

impl Run {
    /// Begins an attempt. The ledger is read only if the agent `may_have_entries`.
    pub(in crate::agent) fn open(
        gateway: &Gateway,
        port: &Arc<AgentPort>,
        handled: &Envelope,
        bytes_max: usize,
        may_have_entries: bool,
    ) -> Result<Arc<Self>, ProgramFailure> {
        let mut rows = Rows::new(handled);
        let entries = if may_have_entries {
            rows.load(port.own_keys()).map_err(not_stored)?
        } else {
            Vec::new()
        };
        Ok(Arc::new(Self {
            gateway: gateway.clone(),
            port: Arc::clone(port),
            handled: handled.id,
            state: Mutex::new(State {
                core: Core::new(entries, bytes_max),
                rows,
                commit: None,
                deferred: Writes::new(),
                due: Writes::new(),
                fault: None,
                offset_ns: 0,
                random: None,
            }),
            halted: CancellationToken::new(),
        }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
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

    /// The same for the agents that offer a service.
    pub fn found(&self, current: Vec<String>) -> Vec<String> {
        self.read(Source::Directory, current)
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
            state.due.append(&mut state.deferred);
            state.core.begin(request)
        })
    }

    /// Records a result. The program receives its last event only after [`Self::commit`].
    ///
    /// # Errors
    /// The journal is full.
    pub fn end(&self, call: u32, result: StoredResult) -> Result<(), Halted> {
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
        let stored = self.port.until_stored(self.handled).await;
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
        state.rows.append(&state.core.take_unstored(), &mut writes);
        if !writes.is_empty() {
            may_keep(&self.gateway, &self.port.address.tenant, &writes, 0)?;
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
        }
        Ok(())
    }

    /// Stores `writes` before the next call leaves.
    pub(in crate::agent) fn defer(&self, mut writes: Writes) {
        self.state().deferred.append(&mut writes);
    }

    /// Whether this is an attempt for `message` that has not ended.
    pub(in crate::agent) fn is_open_for(&self, message: MessageId) -> bool {
        self.handled == message && !self.is_halted()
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
        self.halted.cancelled().await;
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
            Some(Ok(())) => self.change(|state| state.core.check_complete()),
            Some(Err(fault)) if !fault.is_of_node() => {
                self.state().core.note_failure(is_canary);
                self.commit().await
            }
            Some(Err(_)) | None => Ok(()),
        };
        self.halted.cancel();
        let _unused_result = self.committed().await;
        let mut state = self.state();
        state.core = Core::default();
        state.fault.clone()
    }
}
