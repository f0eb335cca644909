//! The periods in which the entities of a shard could not be used, and which therefore do not count towards their expiry.
//!
//! They are a key of the shard, so they survive restarts, failovers and moves. The time in which a node is down is no such period:
//! only a command begins one, such as a stop, a freeze, a block or a revocation.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use serde::{Deserialize, Serialize};

use crate::{
    gateway::{AgentPort, Gateway},
    own_keys::{Writes, encoded},
    ports::{LedgerError, Mark},
};

const KEY: &str = "\u{1}expiry-pauses";
/// Most ended periods. Beyond that the two that are closest become one, so entities expire later by the time between them.
const ENDED_MAX: usize = 32;

/// Times are milliseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Periods {
    /// The beginning and the end of each, oldest first.
    ended: Vec<(u64, u64)>,
    /// The beginning of the one that lasts.
    open_since_ms: Option<u64>,
}

impl Periods {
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
    /// Notes whether the shard is paused now, and stores a change.
    pub(super) fn note(
        &mut self,
        gateway: &Gateway,
        shard: &AgentPort,
        is_paused: bool,
        now_ms: u64,
    ) -> Result<(), LedgerError> {
        let periods = match &mut self.periods {
            Some(periods) => periods,
            unread => unread.insert(shard.own_keys().get(KEY)?.unwrap_or_default()),
        };
        let is_unstored = self.is_unstored.swap(false, Ordering::AcqRel);
        if periods.note(is_paused, now_ms) || is_unstored {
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
