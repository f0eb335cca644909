//! What agents have used today of models and of the network, in the whole cluster.
//!
//! Each node adds to rows of its own in the replicated state, and reads the sum of all. So a budget outlasts restarts and failovers,
//! and no call waits for a commit. The price: until a node has committed, a second later, other nodes can spend the same remainder,
//! and a crash forgets that second.
//!
//! A row is named `usage/NODE/DAY/METER`. Days are deleted in the order in which they were written, not by a clock, so a node with a
//! wrong date leaves today's rows as they are.

use std::{
    collections::HashMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use caxton_actors::ports::unix_ms;
use caxton_environment::Environment;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use crate::{Change, ControlState, Role, codec::decode_exact, permission::USAGE};

const DAY_MS: u64 = 86_400_000;
/// The time between commits, and how old the rows of other nodes may be.
const COMMIT_PAUSE: Duration = Duration::from_secs(1);
const READ_PAUSE: Duration = Duration::from_millis(250);
/// How long use that is far from any limit may stay uncommitted.
const LAZY_PAUSE: Duration = Duration::from_secs(30);
/// Rows of one commit.
const WRITES_MAX: usize = 16_384;

/// Calls, and their tokens or bytes. Negative where it returns what was reserved.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Amount {
    pub calls: i64,
    pub units: i64,
}

impl Amount {
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            calls: self.calls.saturating_add(other.calls),
            units: self.units.saturating_add(other.units),
        }
    }

    #[must_use]
    pub const fn negated(self) -> Self {
        Self {
            calls: self.calls.saturating_neg(),
            units: self.units.saturating_neg(),
        }
    }
}

fn decode(bytes: &[u8]) -> Option<Amount> {
    let (calls, units) = decode_exact(bytes).ok()?;
    Some(Amount { calls, units })
}

/// The day and the meter in the name of a row.
fn parse(name: &str) -> Option<(u64, &str)> {
    let (day, meter) = name.splitn(3, '/').nth(2)?.split_once('/')?;
    Some((day.parse().ok()?, meter))
}

/// The day besides `today` whose rows are kept: the one that was written last. Takes names with their revisions.
fn other_day<'a>(rows: impl Iterator<Item = (&'a str, u64)>, today: u64) -> Option<u64> {
    let days = rows.filter_map(|(name, revision)| Some((revision, parse(name)?.0)));
    days.filter(|(_, day)| *day != today)
        .max()
        .map(|(_, day)| day)
}

/// The amounts of one day, by the name of their meter.
#[derive(Debug, Default)]
pub struct Meters {
    day: u64,
    /// The sums of the rows.
    committed: HashMap<String, Amount>,
    /// What this node has not committed yet.
    pending: HashMap<String, Amount>,
    /// When the rows were read, and their revision.
    read: Option<(Instant, u64)>,
    /// The rows may then have a part of `pending`.
    is_committing: bool,
}

impl Meters {
    /// Days since 1970, in UTC.
    pub const fn day(&self) -> u64 {
        self.day
    }

    pub fn used(&self, meter: &str) -> Amount {
        let of =
            |amounts: &HashMap<String, Amount>| amounts.get(meter).copied().unwrap_or_default();
        of(&self.committed).plus(of(&self.pending))
    }

    /// The meters whose names start with `prefix`, without it.
    pub fn names(&self, prefix: &str) -> std::collections::BTreeSet<String> {
        let names = self.committed.keys().chain(self.pending.keys());
        names
            .filter_map(|name| name.strip_prefix(prefix))
            .map(str::to_owned)
            .collect()
    }

    /// Adds to a meter. Returns what is not committed of it.
    pub fn add(&mut self, meter: &str, amount: Amount) -> Amount {
        let pending = self.pending.entry(meter.to_owned()).or_default();
        *pending = pending.plus(amount);
        *pending
    }
}

/// The meters as this node knows them.
pub struct Usage {
    control: Arc<ControlState>,
    environment: Arc<Environment>,
    /// The prefix of this node's rows.
    own: String,
    meters: Mutex<Meters>,
    committing: tokio::sync::Mutex<()>,
    changed: Notify,
    urgent: Notify,
}

impl fmt::Debug for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Usage")
    }
}

impl Usage {
    pub fn new(node: &str, control: Arc<ControlState>, environment: Arc<Environment>) -> Self {
        Self {
            control,
            environment,
            own: format!("{USAGE}{node}/"),
            meters: Mutex::default(),
            committing: tokio::sync::Mutex::default(),
            changed: Notify::new(),
            urgent: Notify::new(),
        }
    }

    /// Today's meters. After a change the caller calls [`Self::note_change`].
    pub fn meters(&self) -> MutexGuard<'_, Meters> {
        let mut meters = self.meters.lock().unwrap_or_else(PoisonError::into_inner);
        let day = unix_ms(self.environment.now()) / DAY_MS;
        if meters.day != day {
            *meters = Meters {
                day,
                ..Meters::default()
            };
        }
        let revision = || *self.control.revision().borrow();
        let is_fresh = meters
            .read
            .is_some_and(|(at, read)| at.elapsed() < READ_PAUSE || read == revision());
        if !is_fresh && !meters.is_committing {
            meters.read = Some((Instant::now(), revision()));
            meters.committed = self.sums(day);
        }
        meters
    }

    fn sums(&self, day: u64) -> HashMap<String, Amount> {
        let mut sums = HashMap::<String, Amount>::new();
        for (name, row) in self.control.list(USAGE) {
            if let Some((_, meter)) = parse(&name).filter(|(of, _)| *of == day)
                && let Some(amount) = decode(&row.bytes)
            {
                let sum = sums.entry(meter.to_owned()).or_default();
                // SECURITY: no node can lower what the others have counted.
                *sum = sum.plus(Amount {
                    calls: amount.calls.max(0),
                    units: amount.units.max(0),
                });
            }
        }
        sums
    }

    /// Has the change committed within a second if it is urgent, and else within half a minute.
    pub fn note_change(&self, is_urgent: bool) {
        self.changed.notify_one();
        if is_urgent {
            self.urgent.notify_one();
        }
    }

    /// Commits changes until it is dropped.
    pub async fn run(&self) {
        loop {
            self.changed.notified().await;
            let _lazy = timeout(LAZY_PAUSE, self.urgent.notified()).await;
            self.commit().await;
            sleep(COMMIT_PAUSE).await;
        }
    }

    /// Commits what this node has counted, and deletes the rows of earlier days. After a failure it stays pending; if the commit
    /// took effect nevertheless, it counts twice.
    pub async fn commit(&self) {
        let _one = self.committing.lock().await;
        let (day, batch) = {
            let mut meters = self.meters();
            meters
                .pending
                .retain(|_, amount| *amount != Amount::default());
            let batch = meters.pending.iter().take(WRITES_MAX);
            let batch: Vec<_> = batch
                .map(|(name, amount)| (name.clone(), *amount))
                .collect();
            meters.is_committing = !batch.is_empty();
            (meters.day, batch)
        };
        if batch.is_empty() {
            return;
        }
        let committed = self.control.commit(self.change(day, &batch)).await;
        let mut meters = self.meters.lock().unwrap_or_else(PoisonError::into_inner);
        (meters.is_committing, meters.read) = (false, None);
        match committed {
            Ok(_) if meters.day == day => batch
                .iter()
                .for_each(|(name, amount)| _ = meters.add(name, amount.negated())),
            Ok(_) => {}
            Err(error) => {
                tracing::debug!(%error, "cannot commit the use of models and of the network; trying again")
            }
        }
        if meters
            .pending
            .values()
            .any(|amount| *amount != Amount::default())
        {
            self.note_change(batch.len() == WRITES_MAX);
        }
    }

    fn change(&self, day: u64, batch: &[(String, Amount)]) -> Change {
        let (mut writes, mut conditions) = (HashMap::new(), Vec::new());
        let leads = matches!(*self.control.role().borrow(), Role::Leader { .. });
        let rows = self.control.list(USAGE);
        let other = other_day(
            rows.iter().map(|(name, row)| (name.as_str(), row.revision)),
            day,
        );
        // The leader also deletes those of nodes that may have left.
        let expired = rows.into_iter().filter(|(name, _)| {
            (leads || name.starts_with(&self.own))
                && parse(name).is_none_or(|(of, _)| of != day && Some(of) != other)
        });
        writes.extend(expired.take(WRITES_MAX).map(|(name, _)| (name, None)));
        for (meter, amount) in batch {
            let name = format!("{}{day}/{meter}", self.own);
            let row = self.control.get(&name);
            // After a start this node's copy can be older than its last commit.
            conditions.push((name.clone(), row.as_ref().map_or(0, |row| row.revision)));
            let before = row.and_then(|row| decode(&row.bytes)).unwrap_or_default();
            let Amount { calls, units } = before.plus(*amount);
            writes.insert(name, postcard::to_vec(&(calls, units)).ok());
        }
        Change {
            conditions,
            writes: writes.into_iter().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn day_that_was_written_last_is_kept_whatever_the_date_is() {
        let rows = [
            ("usage/a/99/http/t/x", 1),
            ("usage/b/100/model/t/m/*", 7),
            ("usage/a/damaged", 9),
        ];
        let check = |today| other_day(rows.into_iter(), today);
        assert_eq!(
            [100, 101, 5_000, 3].map(check),
            [99, 100, 100, 100].map(Some)
        );
    }
}
