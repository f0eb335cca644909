//! The next occurrence of each schedule of an agent, as a key.

use std::collections::BTreeMap;

use caxton_capabilities::{Name, Schedule, triggers::SCHEDULES_MAX};
use serde::{Deserialize, Serialize};

use super::{StoredTimers, next_occurrence};
use crate::{
    own_keys::{Writes, encoded},
    ports::LedgerError,
};

const SCHEDULES: &str = "\u{1}schedule/";
/// A clock that is set back by more than this was wrong, and schedules begin again. After a smaller step no occurrence is
/// repeated. cron(8) has the same limit.
const CORRECTION_MS: u64 = 3 * 3_600_000;

#[derive(Serialize, Deserialize)]
struct Armed {
    schedule: Schedule,
    /// The time from which `due_ms` was computed.
    at_ms: u64,
    due_ms: Option<u64>,
}

/// The state of all schedules after a look at the clock.
#[derive(Default)]
pub(crate) struct Occurrences {
    /// Schedules that are due, each with its time. Occurrences that were missed since then are left out.
    pub(crate) due: Vec<(Name, u64)>,
    /// The earliest of the next occurrences.
    pub(crate) next_ms: Option<u64>,
    /// To be committed with the messages of those that are due.
    pub(crate) writes: Writes,
}

impl StoredTimers<'_> {
    /// The next occurrence of a schedule, in milliseconds since the Unix epoch.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn next_of(
        &self,
        name: &Name,
        schedule: &Schedule,
        now_ms: u64,
    ) -> Result<Option<u64>, LedgerError> {
        Ok(match self.armed(name, schedule, now_ms)? {
            Some(armed) => armed.due_ms,
            None => next_occurrence(schedule, now_ms).ok(),
        })
    }

    fn armed(
        &self,
        name: &Name,
        schedule: &Schedule,
        now_ms: u64,
    ) -> Result<Option<Armed>, LedgerError> {
        let armed: Option<Armed> = self.0.get(&[SCHEDULES, name.as_str()].concat())?;
        Ok(armed.filter(|armed| {
            armed.schedule == *schedule && armed.at_ms <= now_ms.saturating_add(CORRECTION_MS)
        }))
    }

    /// Compares the stored schedules with those of the version in use, and with the clock.
    pub(crate) fn occurrences(
        &self,
        schedules: &BTreeMap<Name, Schedule>,
        now_ms: u64,
    ) -> Result<Occurrences, LedgerError> {
        let mut found = Occurrences::default();
        let stored = self.0.list(SCHEDULES, SCHEDULES_MAX)?;
        found
            .writes
            .extend(stored.into_iter().map(|key| (key, None)));
        for (name, schedule) in schedules {
            let key = [SCHEDULES, name.as_str()].concat();
            let armed = self.armed(name, schedule, now_ms)?;
            let passed = armed
                .as_ref()
                .and_then(|armed| armed.due_ms)
                .filter(|due| *due <= now_ms);
            found
                .due
                .extend(passed.map(|due_ms| (name.clone(), due_ms)));
            let due_ms = if let Some(armed) = armed.filter(|_| passed.is_none()) {
                found.writes.remove(&key);
                armed.due_ms
            } else {
                let armed = Armed {
                    schedule: schedule.clone(),
                    at_ms: now_ms,
                    due_ms: next_occurrence(schedule, now_ms).ok(),
                };
                found.writes.insert(key, encoded(&armed));
                armed.due_ms
            };
            found.next_ms = found.next_ms.into_iter().chain(due_ms).min();
        }
        Ok(found)
    }

    /// Whether the agent has a timer or a stored schedule.
    pub(crate) fn exist(&self) -> Result<bool, LedgerError> {
        Ok(self.count()? > 0 || !self.0.list(SCHEDULES, 1)?.is_empty())
    }
}
