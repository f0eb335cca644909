//! Lets the partitions of a busy node commit in rounds.
//!
//! An entry costs three nodes more than the operations in it. If each partition commits as soon as it can, a busy node makes
//! many small entries. In a round they are larger, and share their packets and flushes.

use std::time::Duration;

use tokio::{sync::watch, time::timeout};

/// A round with fewer entries can be joined at once, so that a node with little work delays none.
const JOINED_MAX: usize = 4;

/// The longest wait for the next round. A partition without a majority would never end its round.
const WAIT_MAX: Duration = Duration::from_millis(25);

#[derive(Clone, Copy, Debug, Default)]
struct Round {
    number: u64,
    /// Entries that have joined it.
    joined: usize,
    /// Those of them that are not committed yet.
    under_way: usize,
}

impl Round {
    fn end(&mut self) {
        *self = Self {
            number: self.number + 1,
            ..Self::default()
        };
    }
}

/// The current round of a node.
#[derive(Debug, Default)]
pub(super) struct Rounds(watch::Sender<Round>);

/// The place of an entry in a round. The round ends when all are dropped.
#[derive(Debug)]
pub(super) struct Place<'a> {
    rounds: &'a Rounds,
    round: u64,
}

impl Rounds {
    /// Joins the current round if it has room, and otherwise the next one, with all that wait for it.
    ///
    /// # Cancel safety
    /// Safe: the place is taken last.
    pub(super) async fn join(&self) -> Place<'_> {
        let seen = *self.0.borrow();
        if seen.joined >= JOINED_MAX {
            let mut changes = self.0.subscribe();
            let ended = changes.wait_for(|round| round.number != seen.number);
            if timeout(WAIT_MAX, ended).await.is_err() {
                self.end_if(|round| round.number == seen.number);
            }
        }
        let mut number = 0;
        self.0.send_if_modified(|round| {
            round.joined += 1;
            round.under_way += 1;
            number = round.number;
            false
        });
        Place {
            rounds: self,
            round: number,
        }
    }

    fn end_if(&self, is_over: impl FnOnce(&mut Round) -> bool) {
        self.0.send_if_modified(|round| {
            let is_over = is_over(round);
            if is_over {
                round.end();
            }
            is_over
        });
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.rounds.end_if(|round| {
            round.under_way -= usize::from(round.number == self.round);
            round.number == self.round && round.under_way == 0
        });
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::{Instant, sleep};

    use super::*;

    /// Entries as (arrival, duration) in milliseconds. Returns when each of them has begun.
    async fn begun(entries: &[(u64, u64)]) -> Vec<u128> {
        let (rounds, start) = (Rounds::default(), Instant::now());
        let commit = async |(arrival, duration): &(u64, u64)| {
            sleep(Duration::from_millis(*arrival)).await;
            let (_place, begun) = (rounds.join().await, start.elapsed());
            sleep(Duration::from_millis(*duration)).await;
            begun.as_millis()
        };
        join_all(entries.iter().map(commit)).await
    }

    #[tokio::test(start_paused = true)]
    async fn entries_wait_only_for_a_full_round_and_then_begin_together() {
        let entries: Vec<_> = (1..=10).map(|arrival| (arrival, 10)).collect();
        assert_eq!(begun(&entries).await, [1, 2, 3, 4, 14, 14, 14, 14, 14, 14]);
    }

    #[tokio::test(start_paused = true)]
    async fn entry_that_is_not_committed_delays_the_others_once() {
        let later = (0..8).map(|number| (100 + 2 * number, 1));
        let entries: Vec<_> = [(1, 2_000), (2, 1), (4, 1), (6, 1), (8, 1)]
            .into_iter()
            .chain(later)
            .collect();
        let expected = [1, 2, 4, 6, 33, 100, 102, 104, 106, 108, 110, 112, 114];
        assert_eq!(begun(&entries).await, expected);
    }
}
