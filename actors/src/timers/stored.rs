//! Timers as keys of their agent: one by name, and one by time until it fires. Nothing about a pending timer is in memory.
//!
//! A delay is measured in the agent's *steady time*, which follows the monotonic clock while the agent runs. The store has one
//! reading of it beside the wall clock, from which the next incarnation continues: it never goes back.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use caxton_capabilities::{AgentId, ConversationId, MessageId, TraceId};
use serde::{Deserialize, Serialize};

use crate::{
    own_keys::{OwnKeys, Writes, encoded},
    ports::{Ledger, LedgerError},
    runs::RunRecord,
};

/// Longest name of a timer, so that its label has at most 128 bytes.
pub const TIMER_NAME_BYTES_MAX: usize = 100;
/// The latest time of a timer: 30 December 9999.
pub const DUE_MS_MAX: u64 = 253_402_207_200_000;

const SUMMARY: &str = "\u{1}timers";
const BY_NAME: &str = "\u{1}timer/";
const BY_STEADY_TIME: &str = "\u{1}after/";
const BY_WALL_TIME: &str = "\u{1}at/";
/// Marks the message of a timer that was cancelled after it had fired.
const CANCELLED: &str = "\u{1}cancelled/";
/// The stored reading of the clocks is replaced if it is wrong by more than this.
const DRIFT_MS: u64 = 1_000;

/// When a timer is due, in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Due {
    /// From the end of the reaction.
    After(u64),
    /// Since the Unix epoch.
    At(u64),
}

impl Due {
    /// The time until then.
    #[must_use]
    pub const fn wait(self, now_ms: u64) -> Duration {
        Duration::from_millis(match self {
            Self::After(ms) => ms,
            Self::At(ms) => ms.saturating_sub(now_ms),
        })
    }
}

/// A timer that a reaction sets.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NewTimer<D = Due> {
    /// When it is due.
    pub due: D,
    /// The media type of its message.
    pub content_type: Arc<str>,
    /// The content of its message.
    pub content: Arc<[u8]>,
}

/// Timers to set (`Some`) and to cancel (`None`), by name.
pub type TimerChanges = BTreeMap<String, Option<NewTimer>>;

/// Both clocks at one moment, in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Moment {
    pub(crate) steady_ms: u64,
    pub(crate) wall_ms: u64,
}

/// A time on one of the clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Deadline {
    Steady(u64),
    Wall(u64),
}

impl Deadline {
    /// The same time on the wall clock.
    const fn wall_ms(self, now: Moment) -> u64 {
        match self {
            Self::Steady(ms) => ms.saturating_add(now.wall_ms).saturating_sub(now.steady_ms),
            Self::Wall(ms) => ms,
        }
    }

    fn key(self, name: &str) -> String {
        match self {
            Self::Steady(ms) => format!("{BY_STEADY_TIME}{ms:016x}/{name}"),
            Self::Wall(ms) => format!("{BY_WALL_TIME}{ms:016x}/{name}"),
        }
    }
}

/// The message whose reaction has set a timer.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Cause {
    pub(crate) conversation: ConversationId,
    /// Its id and trace; `None` if the timer begins a trace.
    pub(crate) message: Option<(MessageId, TraceId)>,
}

#[derive(Serialize, Deserialize)]
struct Timer {
    set: NewTimer<Deadline>,
    cause: Cause,
    /// Its message, once it has fired.
    message: Option<MessageId>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Summary {
    count: u64,
    read: Moment,
}

/// The committed timers of one agent.
#[derive(Clone, Copy)]
pub struct StoredTimers<'a>(pub(super) OwnKeys<'a>);

impl fmt::Debug for StoredTimers<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StoredTimers").field(&self.0.agent).finish()
    }
}

impl<'a> StoredTimers<'a> {
    /// The timers of `agent`.
    pub const fn of(ledger: &'a dyn Ledger, agent: AgentId) -> Self {
        Self(OwnKeys { ledger, agent })
    }

    /// The number of timers.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn count(&self) -> Result<u64, LedgerError> {
        Ok(self.summary()?.map_or(0, |summary| summary.count))
    }

    /// Whether a timer exists, and is not the one whose message is `handled` now.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn contains(&self, name: &str, handled: Option<MessageId>) -> Result<bool, LedgerError> {
        let timer = self.timer(name)?;
        Ok(timer.is_some_and(|timer| timer.message.is_none() || timer.message != handled))
    }

    /// The run that a timer has begun, if it has made a call and has not ended.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn open_run(&self, name: &str) -> Result<Option<MessageId>, LedgerError> {
        let Some(message) = self.timer(name)?.and_then(|timer| timer.message) else {
            return Ok(None);
        };
        let record = RunRecord::load(self.0, message)?;
        Ok(record.filter(|run| !run.state.has_ended()).map(|_| message))
    }

    /// Names that start with `prefix`, after `after`, at most `limit`, each with its time in milliseconds since the Unix epoch.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        now_ms: u64,
    ) -> Result<Vec<(String, u64)>, LedgerError> {
        let (now, OwnKeys { ledger, agent }) = (self.moment(now_ms)?, self.0);
        let after = after.map(|name| [BY_NAME, name].concat());
        let keys = ledger.kv_keys(agent, &[BY_NAME, prefix].concat(), after.as_deref(), limit)?;
        let mut found = Vec::with_capacity(keys.len());
        for name in keys.iter().filter_map(|key| key.strip_prefix(BY_NAME)) {
            // The time is the first field: the content is not decoded.
            let due: Option<Deadline> = self.0.get(&[BY_NAME, name].concat())?;
            found.extend(due.map(|due| (name.to_owned(), due.wall_ms(now))));
        }
        Ok(found)
    }

    /// The steady time, as far as the store and the wall clock show it.
    pub(crate) fn moment(&self, wall_ms: u64) -> Result<Moment, LedgerError> {
        let steady_ms = self.summary()?.map_or(wall_ms, |Summary { read, .. }| {
            (read.steady_ms).saturating_add(wall_ms.saturating_sub(read.wall_ms))
        });
        Ok(Moment { steady_ms, wall_ms })
    }

    /// The first `limit` timers that have not fired, each with its time on the wall clock.
    pub(crate) fn earliest(
        &self,
        now: Moment,
        limit: usize,
    ) -> Result<Vec<(u64, String)>, LedgerError> {
        let mut found = Vec::new();
        let steady: fn(u64) -> Deadline = Deadline::Steady;
        let clocks = [(BY_STEADY_TIME, steady), (BY_WALL_TIME, Deadline::Wall)];
        for (prefix, deadline) in clocks {
            found.extend(self.0.list(prefix, limit)?.iter().filter_map(|key| {
                let (ms, name) = key.strip_prefix(prefix)?.split_once('/')?;
                let ms = u64::from_str_radix(ms, 16).ok()?;
                Some((deadline(ms).wall_ms(now), name.to_owned()))
            }));
        }
        found.sort_unstable();
        found.truncate(limit);
        Ok(found)
    }

    /// Whether this message of a timer must not be delivered.
    pub(crate) fn is_cancelled(&self, message: MessageId) -> Result<bool, LedgerError> {
        Ok(self
            .0
            .get::<()>(&format!("{CANCELLED}{message}"))?
            .is_some())
    }

    /// Whether a timer exists, and has fired with this message.
    pub(crate) fn has_fired_as(&self, name: &str, message: MessageId) -> Result<bool, LedgerError> {
        Ok(self
            .timer(name)?
            .is_some_and(|timer| timer.message == Some(message)))
    }

    /// Begins changes. Nothing else may change the agent's timers until they are committed.
    pub(crate) fn edit(self, now: Moment) -> Result<TimerEdit<'a>, LedgerError> {
        let before = self.summary()?;
        Ok(TimerEdit {
            stored: self,
            now,
            before,
            count: before.map_or(0, |summary| summary.count),
            writes: Writes::new(),
        })
    }

    fn summary(&self) -> Result<Option<Summary>, LedgerError> {
        self.0.get(SUMMARY)
    }

    fn timer(&self, name: &str) -> Result<Option<Timer>, LedgerError> {
        self.0.get(&[BY_NAME, name].concat())
    }
}

/// The write that keeps the message of a timer from being delivered.
pub(crate) fn cancellation(message: MessageId) -> (String, Option<Vec<u8>>) {
    (format!("{CANCELLED}{message}"), encoded(&()))
}

/// Changes of timers, as writes of keys.
pub(crate) struct TimerEdit<'a> {
    stored: StoredTimers<'a>,
    now: Moment,
    before: Option<Summary>,
    count: u64,
    writes: Writes,
}

impl TimerEdit<'_> {
    /// When the first stored timer that has not fired is due.
    pub(crate) fn first_due_ms(&self) -> Result<Option<u64>, LedgerError> {
        if self.before.is_none() {
            return Ok(None);
        }
        Ok(self
            .stored
            .earliest(self.now, 1)?
            .pop()
            .map(|(due_ms, _)| due_ms))
    }

    /// Removes a timer whose message is done, unless it was set again since it fired.
    pub(crate) fn delivered(&mut self, name: &str, message: MessageId) -> Result<(), LedgerError> {
        if self.stored.has_fired_as(name, message)? {
            self.cancel(name)?;
        }
        self.writes.insert(format!("{CANCELLED}{message}"), None);
        Ok(())
    }

    /// Removes a stored timer. Returns whether it existed.
    pub(crate) fn cancel(&mut self, name: &str) -> Result<bool, LedgerError> {
        let key = [BY_NAME, name].concat();
        let timer = self.stored.timer(name)?;
        let Some(timer) = timer.filter(|_| !self.writes.contains_key(&key)) else {
            return Ok(false);
        };
        let unfired = || (timer.set.due.key(name), None);
        self.writes
            .extend([timer.message.map_or_else(unfired, cancellation)]);
        self.writes.insert(key, None);
        self.count = self.count.saturating_sub(1);
        Ok(true)
    }

    /// Applies the changes of a reaction.
    pub(crate) fn apply(&mut self, changes: TimerChanges, cause: Cause) -> Result<(), LedgerError> {
        for (name, new) in changes {
            self.cancel(&name)?;
            let Some(new) = new else { continue };
            let due = match new.due {
                // The clock is read in whole milliseconds, and a timer is never early.
                Due::After(ms) => {
                    Deadline::Steady(self.now.steady_ms.saturating_add(ms).saturating_add(1))
                }
                Due::At(ms) => Deadline::Wall(ms),
            };
            let set = NewTimer {
                due,
                content_type: new.content_type,
                content: new.content,
            };
            let message = None;
            self.writes.insert(due.key(&name), encoded(&()));
            (self.writes).insert(
                [BY_NAME, &name].concat(),
                encoded(&Timer {
                    set,
                    cause,
                    message,
                }),
            );
            self.count += 1;
        }
        Ok(())
    }

    /// Marks a timer as fired with this message, and returns what the message is made of.
    pub(crate) fn fire(
        &mut self,
        name: &str,
        message: MessageId,
    ) -> Result<(NewTimer<Deadline>, Cause), LedgerError> {
        let missing = || {
            LedgerError::Unreadable(format!("timer {name:?} has only one of its two keys").into())
        };
        let mut timer = self.stored.timer(name)?.ok_or_else(missing)?;
        let set = timer.set.clone();
        (timer.message, timer.set.content) = (Some(message), Arc::default());
        self.writes.insert(set.due.key(name), None);
        self.writes
            .insert([BY_NAME, name].concat(), encoded(&timer));
        Ok((set, timer.cause))
    }

    /// The keys to write. Without changes there are none, unless the wall clock was set.
    pub(crate) fn finish(mut self) -> Writes {
        let offset = |at: Moment| i128::from(at.wall_ms) - i128::from(at.steady_ms);
        let has_drifted = self
            .before
            .is_some_and(|before| offset(before.read).abs_diff(offset(self.now)) > DRIFT_MS.into());
        if has_drifted || !self.writes.is_empty() {
            let (count, read) = (self.count, self.now);
            let summary = encoded(&Summary { count, read }).filter(|_| count > 0);
            self.writes.insert(SUMMARY.to_owned(), summary);
        }
        self.writes
    }
}
