//! The periods in which the entities of a shard could not be used, and which therefore do not count towards their expiry.
//!
//! They are a key of the shard, so they survive restarts, failovers and moves. A command begins one, such as a stop, a freeze, a
//! block or a revocation. So does an outage, whose beginning no node can store. Therefore a shard whose entities can expire stores at
//! intervals that it is usable, and its next leader takes all time since then as a period. Entities expire up to one interval later for it.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use serde::{Deserialize, Serialize};

use crate::{
    gateway::{AgentPort, Gateway},
    own_keys::{Writes, encoded},
    ports::{EntityQuery, EntityRecord, LedgerError, Mark},
};

const KEY: &str = "\u{1}expiry-pauses";
/// Most ended periods. Beyond that the two that are closest become one, so entities expire later by the time between them.
const ENDED_MAX: usize = 32;
/// The shortest interval at which a shard stores that it is usable. Each time costs a commit.
const USABLE_EVERY_MS_MIN: u64 = 1_000;

/// Times are milliseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Periods {
    /// The beginning and the end of each, oldest first.
    ended: Vec<(u64, u64)>,
    /// The beginning of the one that lasts.
    open_since_ms: Option<u64>,
    /// The last time at which the shard is known to have been usable, if it had entities that can expire.
    usable_at_ms: Option<u64>,
}

impl Periods {
    /// The periods as a new leader takes them over: the shard may have been unreachable since it was last known to be usable.
    fn after_outage(mut self) -> Self {
        let usable_at_ms = self.usable_at_ms.take();
        self.open_since_ms = self.open_since_ms.or(usable_at_ms);
        self
    }

    /// Begins or ends a period. Returns whether that is a change.
    fn note(&mut self, is_paused: bool, now_ms: u64) -> bool {
        match (self.open_since_ms, is_paused) {
            (None, true) => self.open_since_ms = Some(now_ms),
            (Some(from), false) => {
                self.open_since_ms = None;
                self.ended.push((from, now_ms));
                if self.ended.len() > ENDED_MAX {
                    self.join_closest();
                }
            }
            (None, false) | (Some(_), true) => return false,
        }
        true
    }

    fn join_closest(&mut self) {
        let gaps = self.ended.iter().zip(self.ended.iter().skip(1)).enumerate();
        let closest = gaps.min_by_key(|(_, (first, second))| second.0.saturating_sub(first.1));
        if let Some((at, (first, second))) = closest {
            let joined = (first.0, second.1);
            self.ended.splice(at..=at + 1, [joined]);
        }
    }

    /// The time from which `usable_ms` have passed until `now_ms` outside the ended periods.
    fn before(&self, now_ms: u64, usable_ms: u64) -> u64 {
        let (mut at, mut left) = (now_ms, usable_ms);
        for &(from, to) in self.ended.iter().rev() {
            let usable = at.saturating_sub(to);
            if usable >= left {
                break;
            }
            (at, left) = (at.min(from), left - usable);
        }
        at.saturating_sub(left)
    }
}

/// The periods of one shard, as its leader knows them.
#[derive(Default)]
pub(super) struct ExpiryPauses {
    /// `None` until they are read from the ledger.
    periods: Option<Periods>,
    /// Set while the ledger lacks a change, also after a failed write.
    is_unstored: Arc<AtomicBool>,
}

impl ExpiryPauses {
    /// Notes that this node does not serve the shard now. If it does again, it continues from the stored periods, as a new leader.
    pub(super) fn interrupt(&mut self) {
        self.periods = None;
    }

    /// Notes whether the shard is paused now, and stores a change. `usable_every_ms` is set while its entities can expire.
    pub(super) fn note(
        &mut self,
        gateway: &Gateway,
        shard: &AgentPort,
        is_paused: bool,
        usable_every_ms: Option<u64>,
        now_ms: u64,
    ) -> Result<(), LedgerError> {
        let periods = match &mut self.periods {
            Some(periods) => periods,
            unread => {
                let stored: Periods = shard.own_keys().get(KEY)?.unwrap_or_default();
                unread.insert(stored.after_outage())
            }
        };
        let is_due = usable_every_ms.is_some_and(|every_ms| {
            let age_ms = periods.usable_at_ms.map(|at_ms| now_ms.abs_diff(at_ms));
            age_ms.is_none_or(|age_ms| age_ms >= every_ms.max(USABLE_EVERY_MS_MIN))
        }) && has_entities(shard, now_ms)?;
        if is_due {
            periods.usable_at_ms = Some(now_ms);
        }
        let is_unstored = self.is_unstored.swap(false, Ordering::AcqRel);
        if periods.note(is_paused, now_ms) || is_due || is_unstored {
            let writes = Writes::from([(KEY.to_owned(), encoded(periods))]);
            let stored = (shard.home.ledger()).settle(shard.settlement(Mark::None, writes));
            let is_unstored = Arc::clone(&self.is_unstored);
            gateway.spawn(
                async move { is_unstored.fetch_or(stored.await.is_err(), Ordering::AcqRel) },
            );
        }
        Ok(())
    }

    /// An entity that was last used before the returned time has been unused for `unused_ms` in which it could be used.
    pub(super) fn unused_since(&self, now_ms: u64, unused_ms: u64) -> u64 {
        (self.periods.as_ref()).map_or(0, |periods| periods.before(now_ms, unused_ms))
    }
}

/// Whether the shard has an entity that can expire. An empty one stores nothing.
fn has_entities(shard: &AgentPort, now_ms: u64) -> Result<bool, LedgerError> {
    let all = EntityQuery::UnusedSince(now_ms.saturating_add(EntityRecord::USED_PRECISION_MS));
    let page = (shard.home.ledger()).find_entities(shard.id, all, None, 1)?;
    Ok(!page.ids.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paused(all: impl IntoIterator<Item = (u64, u64)>) -> Periods {
        let mut periods = Periods::default();
        for (from, to) in all {
            assert!(periods.note(true, from) && !periods.note(true, from + 1));
            assert!(periods.note(false, to) && !periods.note(false, to + 1));
        }
        periods
    }

    #[test]
    fn only_time_outside_the_pauses_counts() {
        let periods = paused([(20, 50), (60, 90)]);
        let since = [5, 10, 15, 25, 50].map(|usable| periods.before(100, usable));
        assert_eq!(since, [95, 90, 55, 15, 0]);
        // The clock was set back into a pause.
        assert_eq!(periods.before(70, 5), 55);
    }

    #[test]
    fn many_pauses_are_bounded_and_never_make_expiry_early() {
        let periods = paused((1..=100).map(|number| (number * 100, number * 100 + 90)));
        assert_eq!(periods.ended.len(), ENDED_MAX);
        for count in 1..100 {
            assert!(periods.before(10_100, count * 10 + 1) < (101 - count) * 100);
        }
    }
}
