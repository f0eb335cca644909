//! The open calls and waits of an attempt: sleeps, promises, approvals and replies. When its program waits and nothing else is open,
//! the run leaves memory.
//!
//! Decision: a cancellation is the result of each open task. So the journal repeats it like any other result.
//!
//! `open` has the waits of one task, and `end_time` finds when a task has ended while its run was away.

mod end_time;
mod open;

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use caxton_capabilities::{MessageId, Principal};
use tokio::{
    sync::{Notify, RwLock},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

pub use self::{end_time::TaskKind, open::OpenTask};
use super::{Halted, Run, StoredResult, run::not_stored};
use crate::{
    agent::run_end::REPLY_BY_PASSED,
    gateway::backlog::Tally,
    own_keys::{OwnKeys, Writes, encoded},
    ports::{LedgerError, Mark, ProgramFailure, unix_ms},
    runs::{
        Approval, ApprovalState, CANCELLED, Cancellation, FoundRun, PromiseToken, SignalError,
        promises::{Promise, promise_key},
        suspension::{Suspension, WakeCondition},
    },
};

/// A run stays in memory for a shorter sleep: waking repeats its program.
const SHORT_SLEEP_MS: u64 = 1_000;
/// How long a run may compensate after its deadline.
const COMPENSATION_MS: u64 = 3_600_000;
/// The wall clock may jump, so it is read again.
const SLEEP_MAX: Duration = Duration::from_secs(60);

/// When the node cancels a run, and why.
#[derive(Clone, Copy)]
pub(super) struct Deadline {
    at_ms: u64,
    reason: &'static str,
}

impl Deadline {
    pub(super) fn of_run_time(started_ms: u64, limit: Duration) -> Self {
        Self {
            at_ms: started_ms.saturating_add(u64::try_from(limit.as_millis()).unwrap_or(u64::MAX)),
            reason: "it has exceeded its limit `run_time`",
        }
    }

    /// The earlier of the two. A reply in the last millisecond is in time.
    pub(super) const fn or_reply_by(self, reply_by: Option<u64>) -> Self {
        match reply_by {
            Some(by_ms) if by_ms < self.at_ms => Self {
                at_ms: by_ms + 1,
                reason: REPLY_BY_PASSED,
            },
            _ => self,
        }
    }

    /// When the node next cancels the run, or else ends it.
    const fn next_ms(self, is_cancelled: bool) -> u64 {
        self.at_ms
            .saturating_add(if is_cancelled { COMPENSATION_MS } else { 0 })
    }
}

/// A task that needs no memory.
struct Waiting {
    /// For operators.
    text: String,
    until_ms: u64,
    condition: Option<WakeCondition>,
}

#[derive(Default)]
struct State {
    /// By the number of their step.
    open: BTreeMap<u32, Option<Waiting>>,
    /// Steps that this attempt has begun, and that have no result; and those of them that an approval has permitted.
    unfinished: HashSet<u32>,
    approved: HashSet<u32>,
    /// Calls of agents whose writes may not be committed.
    unsettled_requests: usize,
    promise_urls: HashMap<String, String>,
    /// When the replies were sent that the mailbox had at the start of the attempt, by the names of their calls.
    waiting_replies: HashMap<String, u64>,
    cancellation: Option<Cancellation>,
    is_compensating: bool,
    suspension: Option<(Suspension, Vec<String>)>,
}

pub(super) struct Tasks {
    state: Mutex<State>,
    changed: Notify,
    cancelled: CancellationToken,
    deadline: Deadline,
    /// Shared by the calls of agents.
    asking: RwLock<()>,
}

impl Tasks {
    pub(super) fn new(deadline: Deadline) -> Self {
        Self {
            state: Mutex::default(),
            changed: Notify::new(),
            cancelled: CancellationToken::new(),
            deadline,
            asking: RwLock::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Cancels the open tasks if an operator has requested that, or the time of the run is over.
    pub(super) fn read_cancellation(
        &self,
        keys: OwnKeys<'_>,
        run: MessageId,
        now_ms: u64,
    ) -> Result<Option<Cancellation>, LedgerError> {
        let overdue = || Cancellation {
            by: Principal::Node,
            at_ms: self.deadline.at_ms,
            reason: self.deadline.reason.to_owned(),
            is_forced: false,
        };
        let Some(mut request) = Cancellation::load(keys, run)?
            .or_else(|| (now_ms >= self.deadline.at_ms).then(overdue))
        else {
            return Ok(None);
        };
        request.is_forced |= now_ms >= self.deadline.next_ms(true);
        self.state().cancellation = Some(request.clone());
        self.cancelled.cancel();
        Ok(Some(request))
    }

    fn cancellation_text(&self) -> String {
        self.state()
            .cancellation
            .as_ref()
            .map_or_else(|| "the run was cancelled".to_owned(), Cancellation::text)
    }

    /// What replaces the error that a program has returned after its cancellation.
    pub(super) fn cancelled_result(&self, fault: &ProgramFailure) -> Option<ProgramFailure> {
        let is_cancelled = fault.own.is_some() && self.state().is_compensating;
        is_cancelled.then(|| ProgramFailure::lasting(CANCELLED, fault.reason.clone()))
    }

    pub(super) fn note_result(&self, step: u32) {
        let mut state = self.state();
        state.unfinished.remove(&step);
        state.approved.remove(&step);
    }

    pub(super) fn has_unfinished(&self) -> bool {
        !self.state().unfinished.is_empty()
    }
}

impl Run {
    /// The wall clock of the node, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        unix_ms(self.gateway.now())
    }

    async fn sleep_until(&self, due_ms: u64) {
        while let Some(left_ms @ 1..) = due_ms.checked_sub(self.now_ms()) {
            sleep(Duration::from_millis(left_ms).min(SLEEP_MAX)).await;
        }
    }

    fn or_halt<T>(&self, result: Result<T, LedgerError>) -> Result<T, Halted> {
        result.map_err(|error| self.halt(not_stored(error)))
    }

    /// Returns when it has halted the attempt.
    pub(super) async fn watch_cancellation(&self) -> Result<(), Halted> {
        loop {
            let signalled = self.port.signalled.notified();
            let request = self.or_halt(self.tasks.read_cancellation(
                self.port.own_keys(),
                self.handled.id,
                self.now_ms(),
            ))?;
            if let Some(request) = request.as_ref().filter(|request| request.is_forced) {
                return Err(self.halt(ProgramFailure::lasting(CANCELLED, request.text())));
            }
            tokio::select! {
                () = signalled => {}
                () = self.sleep_until(self.tasks.deadline.next_ms(request.is_some())) => {}
            }
        }
    }

    /// Notes that the program has received a failure [`CANCELLED`]. Its further calls are made.
    pub fn begin_compensation(&self) {
        self.tasks.state().is_compensating = true;
    }

    pub(in crate::agent) fn is_compensating(&self) -> bool {
        self.tasks.state().is_compensating
    }

    pub(in crate::agent) fn cancellation(&self) -> Option<Cancellation> {
        self.tasks.state().cancellation.clone()
    }

    /// Opens the task of a step without a result. It MUST be kept until the program can read its last event.
    #[must_use]
    pub fn open_task(self: &Arc<Self>, step: u32) -> OpenTask {
        let mut state = self.tasks.state();
        state.open.insert(step, None);
        state.unfinished.insert(step);
        OpenTask {
            run: Arc::clone(self),
            step,
            is_compensation: state.is_compensating,
        }
    }

    /// SECURITY: gives a result to each approved call that the program has left. Otherwise it could make the call again by failing.
    pub(super) fn use_up_approvals(&self) {
        let approved = mem::take(&mut self.tasks.state().approved);
        for step in approved {
            let _halted = self.end(
                step,
                StoredResult {
                    is_failure: true,
                    ..StoredResult::default()
                },
            );
        }
    }

    /// Gives a pending approval its last state, and returns it.
    pub(in crate::agent) async fn end_approval(
        &self,
        step: u32,
        end: ApprovalState,
    ) -> Result<Option<Approval>, LedgerError> {
        let unit = Arc::clone(
            self.port
                .entity
                .as_ref()
                .map_or(&self.port, |entity| &entity.shard),
        );
        let run = FoundRun {
            record: self.record(),
            unit,
            owner: self.port.id,
        };
        let change = |approval: &mut Approval| match mem::replace(&mut approval.state, end) {
            ApprovalState::Pending => Ok(()),
            decided => Err(SignalError::Decided(decided)),
        };
        match self.gateway.change_approval(&run, step, change).await {
            Err(SignalError::Ledger(error)) => Err(error),
            Err(SignalError::Ended) => Err(LedgerError::Changed),
            ended => Ok(ended.ok()),
        }
    }

    /// Waits until the calls of agents have ended, and their writes can be read. Only after the attempt is halted.
    pub(super) async fn until_requests_stored(&self) {
        drop(self.tasks.asking.write().await);
        if self.tasks.state().unsettled_requests > 0 {
            // After a failure the next write fails too.
            let _failed = self
                .port
                .home
                .ledger()
                .settle(self.port.settlement(Mark::None, Writes::new()))
                .await;
        }
    }

    /// How the run would leave memory, if it can do so while its program waits for these steps.
    fn suspension_for(&self, awaited: &[u32]) -> Option<(Suspension, Vec<String>)> {
        let state = self.tasks.state();
        let all: Vec<&Waiting> = state
            .open
            .values()
            .map(Option::as_ref)
            .collect::<Option<_>>()?;
        let until_ms = all
            .iter()
            .map(|task| task.until_ms)
            .min()?
            .min(self.tasks.deadline.next_ms(state.is_compensating));
        if until_ms <= self.now_ms() + SHORT_SLEEP_MS
            || !awaited.iter().all(|step| state.open.contains_key(step))
        {
            return None;
        }
        let deadline = self.tasks.deadline.or_reply_by(self.handled.reply_by);
        let suspension = Suspension {
            run: self.handled.id,
            until_ms: until_ms.min(deadline.next_ms(state.is_compensating)),
            conditions: all
                .iter()
                .filter_map(|task| task.condition.clone())
                .collect(),
            is_compensating: state.is_compensating,
            last_counted: self.handled.id,
            backlog: Tally::default(),
        };
        Some((
            suspension,
            all.iter().map(|task| task.text.clone()).collect(),
        ))
    }

    /// Waits until the run only waits, and halts the attempt. Its program, which awaits these steps, MUST then be ended.
    ///
    /// # Errors
    /// It was halted for another reason.
    ///
    /// # Cancel safety
    /// Safe: the attempt continues.
    pub async fn suspend_when_idle(&self, awaited: &[u32]) -> Result<(), Halted> {
        loop {
            let changed = self.tasks.changed.notified();
            if self.suspension_for(awaited).is_some() {
                self.commit().await?;
                if let Some(suspension) = self.suspension_for(awaited) {
                    self.tasks.state().suspension = Some(suspension);
                    self.halted.cancel();
                    return Ok(());
                }
            }
            changed.await;
        }
    }

    /// Whether the attempt has ended in order to wait.
    #[must_use]
    pub fn is_suspended(&self) -> bool {
        self.tasks.state().suspension.is_some()
    }

    /// What wakes it, and the texts of its waits.
    pub(in crate::agent) fn suspension(&self) -> Option<(Suspension, Vec<String>)> {
        self.tasks.state().suspension.clone()
    }

    /// Creates a promise with the next commit, unless it exists. `secret` MUST come from a secure generator.
    ///
    /// # Errors
    /// The ledger has failed.
    pub fn create_promise(
        &self,
        name: &str,
        url_prefix: String,
        secret: [u8; 16],
    ) -> Result<(), Halted> {
        if self.promise_url(name).is_some() {
            return Ok(());
        }
        let key = promise_key(self.handled.id, self.handled.trace.trace, name);
        let promise = self
            .or_halt(self.port.own_keys().get(&key))?
            .unwrap_or_else(|| {
                let new = Promise {
                    url_prefix,
                    secret,
                    value: None,
                };
                self.state().due.insert(key, encoded(&new));
                new
            });
        let token = PromiseToken {
            agent: self.port.address.clone(),
            run: self.handled.id,
            name: name.to_owned(),
            secret: promise.secret,
        };
        self.tasks
            .state()
            .promise_urls
            .insert(name.to_owned(), promise.url_prefix + &token.encode());
        Ok(())
    }

    /// The URL of a promise that this attempt has started.
    #[must_use]
    pub fn promise_url(&self, name: &str) -> Option<String> {
        self.tasks.state().promise_urls.get(name).cloned()
    }
}
