//! The run that an agent or entity has begun, and that has left memory.
//!
//! Nothing marks it as woken. Whether it is due follows from its keys and the time, so no crash or race can lose a wake-up.

use caxton_capabilities::MessageId;
use serde::{Deserialize, Serialize};

use super::{Cancellation, promises::value_of};
use crate::{
    agent::awaits_reply,
    envelope::Envelope,
    gateway::backlog::Tally,
    own_keys::{OwnKeys, RUNS, Writes, encoded},
    ports::LedgerError,
};

/// What ends a wait before its time.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum WakeCondition {
    /// The promise with this key has a value.
    Resolved(String),
    /// An approval no longer has this key in the index of pending ones.
    Decided(String),
    /// The call with this name has its reply.
    Replied(String),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Suspension {
    pub(crate) run: MessageId,
    /// The first end of a sleep or deadline, in milliseconds since the Unix epoch.
    pub(crate) until_ms: u64,
    pub(crate) conditions: Vec<WakeCondition>,
    /// Whether the program has received its cancellation.
    pub(crate) is_compensating: bool,
    /// The last message that is known to wait behind the run. Not its sequence, which changes when the agent moves.
    pub(crate) last_counted: MessageId,
    pub(crate) backlog: Tally,
}

/// The messages behind a run that has woken. The next run that waits continues this count: otherwise a queue of such runs would be
/// read once for each of them.
///
/// A message that expires during a wait is not subtracted, so the count can be too high until the next recount.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CountedBacklog {
    /// The sequence of that run.
    after: u64,
    last_counted: MessageId,
    tally: Tally,
}

impl CountedBacklog {
    pub(crate) const fn behind(woken: &Suspension, sequence: u64) -> Self {
        Self {
            after: sequence,
            last_counted: woken.last_counted,
            tally: woken.backlog,
        }
    }

    /// Subtracts a message, if it was counted.
    pub(crate) fn remove(&mut self, sequence: u64, message: &Envelope) {
        if self.after < sequence && sequence <= self.tally.last && message.starts_run() {
            self.tally.remove(message);
        }
    }

    /// The last counted message and the backlog behind this run; `None` if they must be counted again.
    pub(crate) fn rest(mut self, sequence: u64, run: &Envelope) -> Option<(MessageId, Tally)> {
        self.remove(sequence, run);
        let is_valid = (self.after..self.tally.last).contains(&sequence);
        (is_valid && !self.tally.is_due_for_recount()).then_some((self.last_counted, self.tally))
    }
}

impl Suspension {
    fn key() -> String {
        [RUNS, "suspended"].concat()
    }

    pub(crate) fn load(keys: OwnKeys<'_>) -> Result<Option<Self>, LedgerError> {
        let Some(mut stored) = keys.get::<Self>(&Self::key())? else {
            return Ok(None);
        };
        match keys.ledger.position_of(stored.last_counted)? {
            Some((_, sequence)) => stored.backlog.last = sequence,
            None => stored.backlog = Tally::default(),
        }
        Ok(Some(stored))
    }

    pub(crate) fn write(&self, writes: &mut Writes) {
        writes.insert(Self::key(), encoded(self));
    }

    pub(crate) fn delete(writes: &mut Writes) {
        writes.insert(Self::key(), None);
    }

    pub(crate) fn is_due(&self, keys: OwnKeys<'_>, now_ms: u64) -> Result<bool, LedgerError> {
        if self.until_ms <= now_ms {
            return Ok(true);
        }
        for condition in &self.conditions {
            let is_met = match condition {
                WakeCondition::Resolved(key) => {
                    keys.ledger.kv_get(keys.agent, key)?.is_none()
                        || value_of(keys, self.run, key)?.is_some()
                }
                WakeCondition::Decided(key) => keys.ledger.kv_get(keys.agent, key)?.is_none(),
                WakeCondition::Replied(call) => !awaits_reply(keys, call)?,
            };
            if is_met {
                return Ok(true);
            }
        }
        Ok(Cancellation::load(keys, self.run)?
            .is_some_and(|request| request.is_forced || !self.is_compensating))
    }

    /// Whether an entity with pending messages need not be activated.
    pub(crate) fn keeps_idle(keys: OwnKeys<'_>, now_ms: u64) -> Result<bool, LedgerError> {
        let Some(stored) = Self::load(keys)? else {
            return Ok(false);
        };
        Ok(keys
            .ledger
            .next_pending(keys.agent, stored.backlog.last)?
            .is_none()
            && !stored.is_due(keys, now_ms)?)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use uuid::Uuid;

    use super::*;
    use crate::{ports::Pending, testing::envelope};

    #[test]
    fn next_run_continues_the_count_until_half_of_the_backlog_has_left() {
        let message = Arc::new(envelope(Uuid::from_u128(1), "acme/caller", "acme/job"));
        let mut tally = Tally::default();
        for sequence in 3..=6 {
            tally.add(&Pending {
                sequence,
                attempts: 0,
                envelope: Arc::clone(&message),
            });
        }
        for (ended, waiting, subtracted) in [
            (vec![], 2, Some(0)),
            (vec![1, 2, 7], 3, Some(1)),
            (vec![2, 3], 4, Some(2)),
            (vec![2, 3, 4], 5, None),
            (vec![2], 1, None),
            (vec![2], 7, None),
        ] {
            let mut counted = CountedBacklog {
                after: 2,
                last_counted: message.id,
                tally,
            };
            for sequence in ended {
                counted.remove(sequence, &message);
            }
            let expected = subtracted.map(|count| {
                let mut rest = tally;
                (0..count).for_each(|_| rest.remove(&message));
                (message.id, rest)
            });
            assert_eq!(counted.rest(waiting, &message), expected, "{waiting}");
        }
    }
}
