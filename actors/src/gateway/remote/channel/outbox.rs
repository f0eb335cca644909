//! The outboxes of a ledger: durable messages for agents in other ledgers, one queue for each receiver. The ledger stores a message
//! with the reaction that sent it, and it is done once the receiver's ledger has stored it.

use std::{
    collections::{HashMap, HashSet},
    iter, mem,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use caxton_capabilities::{Address, AgentId, ConversationId};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    sync::{Notify, OwnedRwLockWriteGuard, RwLockReadGuard},
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};

use super::page::{Sending, Sent, Windows};
use crate::{
    gateway::{Gateway, Home},
    ports::{LedgerError, remote::OutboxId},
};

/// The pause after a page that was not delivered whole. It doubles while nothing is.
const PAUSES: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));

/// How often the ledger is asked for its outboxes. A write can be committed after its writer was cancelled.
const LIST_EVERY: Duration = Duration::from_secs(10);

/// An outbox that has delivered nothing for this long is blocked. Elections, moves and restarts take less time.
const BLOCKED_AFTER: Duration = Duration::from_secs(60);

/// Blocked outboxes that are logged at once: a node that is down can have thousands of receivers.
const LOGGED_MAX: usize = 10;

/// An outbox delivers nothing.
struct Refused {
    since: Instant,
    /// That of the last attempt.
    reason: String,
    is_logged: bool,
}

impl Refused {
    fn is_blocked(&self) -> bool {
        self.since.elapsed() >= BLOCKED_AFTER
    }
}

/// An outbox that has messages, or is about to get one.
struct Known {
    receiver: Address,
    /// Writes that have not ended.
    writers: usize,
    /// Whether a write has ended since the outbox was last read.
    has_news: bool,
    is_running: bool,
    refused: Option<Refused>,
    depth: u8,
}

impl Known {
    /// Notes why its last attempt has delivered nothing; `None` if it has.
    fn note(&mut self, reason: Option<String>) {
        let before = self.refused.take();
        self.refused = reason.map(|reason| Refused {
            since: before.as_ref().map_or_else(Instant::now, |one| one.since),
            is_logged: before.is_some_and(|one| one.is_logged),
            reason,
        });
    }
}

#[derive(Default)]
struct State {
    known: HashMap<AgentId, Known>,
    /// Those that must begin to run.
    due: Vec<OutboxId>,
    /// Whether `known` has all outboxes of the ledger.
    is_listed: bool,
}

/// What a home knows of its outboxes.
#[derive(Default)]
pub(in crate::gateway) struct Outboxes {
    state: Mutex<State>,
    /// Whether the ledger is known to have none, so that messages within it take no lock.
    is_empty: AtomicBool,
    changed: Notify,
}

impl Outboxes {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn are_empty(&self) -> bool {
        self.is_empty.load(Ordering::Acquire)
    }

    /// The depth (see `pressure`) that the receiver of an outbox had when it last refused a message.
    pub(in crate::gateway) fn depth_behind(&self, outbox: AgentId) -> u8 {
        self.state()
            .known
            .get(&outbox)
            .map_or(0, |known| known.depth)
    }

    /// Changes what is known of an outbox, and lets it run if it has news.
    fn change(&self, outbox: &OutboxId, change: impl FnOnce(&mut Known)) {
        let mut locked = self.state();
        let state = &mut *locked;
        let known = state.known.entry(outbox.id).or_insert_with(|| Known {
            receiver: outbox.receiver.clone(),
            writers: 0,
            has_news: false,
            is_running: false,
            refused: None,
            depth: 0,
        });
        change(known);
        if known.has_news && !mem::replace(&mut known.is_running, true) {
            state.due.push(outbox.clone());
            self.changed.notify_one();
        } else if !known.is_running && known.writers == 0 {
            state.known.remove(&outbox.id);
        }
        let is_empty = state.is_listed && state.known.is_empty();
        self.is_empty.store(is_empty, Ordering::Release);
    }

    /// Lets an outbox send the messages that were stored in it.
    pub(in crate::gateway) fn wake(&self, outbox: &OutboxId) {
        self.change(outbox, |known| known.has_news = true);
    }

    /// The longest pause. Each entity has its own outbox, so a node that is down can block any number of them.
    fn pause_max(&self) -> Duration {
        /// Attempts of all outboxes in the usual pause.
        const ATTEMPTS_MAX: usize = 10_000;
        PAUSES.1 * u32::try_from(1 + self.state().known.len() / ATTEMPTS_MAX).unwrap_or(u32::MAX)
    }

    fn set_listed(&self, outboxes: &[OutboxId]) {
        outboxes.iter().for_each(|outbox| self.wake(outbox));
        let mut state = self.state();
        state.is_listed = true;
        (self.is_empty).store(state.known.is_empty(), Ordering::Release);
    }

    /// Receiver and reason of some outboxes that have become blocked. The next calls return the others.
    fn newly_blocked(&self) -> Vec<(Address, String)> {
        let mut state = self.state();
        let new = state.known.values_mut().filter_map(|known| {
            let refused = known.refused.as_mut()?;
            (refused.is_blocked() && !mem::replace(&mut refused.is_logged, true))
                .then(|| (known.receiver.clone(), refused.reason.clone()))
        });
        new.take(LOGGED_MAX).collect()
    }

    /// Makes all outboxes due that an earlier task has left running.
    fn restart(&self) {
        let mut state = self.state();
        let running = state.known.iter().filter(|(_, known)| known.is_running);
        state.due = running
            .map(|(id, known)| OutboxId {
                id: *id,
                receiver: known.receiver.clone(),
            })
            .collect();
    }
}

/// Held while a message may be stored in an outbox. Later messages to its receiver do not overtake that one, and the outbox sends it
/// when this is dropped.
#[derive(Debug)]
#[must_use]
pub struct OutboxWriter {
    home: Arc<Home>,
    outbox: OutboxId,
}

impl OutboxWriter {
    pub(super) const fn outbox(&self) -> AgentId {
        self.outbox.id
    }
}

impl Drop for OutboxWriter {
    fn drop(&mut self) {
        self.home.outboxes.change(&self.outbox, |known| {
            known.writers -= 1;
            known.has_news = true;
        });
    }
}

impl Home {
    /// Announces a write to one of its outboxes.
    pub fn write_outbox(self: &Arc<Self>, outbox: OutboxId) -> OutboxWriter {
        self.outboxes.change(&outbox, |known| known.writers += 1);
        OutboxWriter {
            home: Arc::clone(self),
            outbox,
        }
    }

    /// Whether durable messages may be in an outbox, or on their way there. Its id is a hash, which most messages need not compute.
    pub(super) fn may_have_unsent(&self, outbox: impl FnOnce() -> OutboxId) -> bool {
        if self.outboxes.are_empty() {
            return false;
        }
        let outbox = outbox().id;
        let state = self.outboxes.state();
        let (is_known, is_listed) = (state.known.contains_key(&outbox), state.is_listed);
        drop(state);
        is_known || (!is_listed && !matches!(self.ledger().next_pending(outbox, 0), Ok(None)))
    }

    /// Whether the outbox for `receiver` has a message of this conversation; `true` if that cannot be read.
    pub(in crate::gateway) fn has_unsent(
        &self,
        receiver: &Address,
        conversation: ConversationId,
    ) -> bool {
        self.may_have_unsent(|| OutboxId::of(receiver))
            && (self.ledger())
                .has_unsent(OutboxId::of(receiver).id, conversation)
                .unwrap_or(true)
    }
}

/// While this exists, no outbox of the node sends newer messages or clears any. If all nodes pause, copies of their ledgers
/// fit together, although they are taken one after the other.
#[derive(Debug)]
pub struct OutboxPause {
    _lock: OwnedRwLockWriteGuard<()>,
}

impl Gateway {
    /// The receivers to which an outbox of this node has delivered none of its messages for a minute.
    #[must_use]
    pub fn blocked_receivers(&self) -> usize {
        let mut receivers = HashSet::new();
        let partitions = self.partition_homes();
        for home in iter::once(self.node_home()).chain(partitions.iter()) {
            let state = home.outboxes.state();
            let blocked = (state.known.iter())
                .filter(|(_, known)| known.refused.as_ref().is_some_and(Refused::is_blocked));
            // The id of an outbox follows from its receiver, so it is the same in all ledgers.
            receivers.extend(blocked.map(|(id, _)| *id));
        }
        receivers.len()
    }

    /// Pauses all outboxes of this node.
    ///
    /// # Cancel safety
    /// Safe: nothing is paused then.
    pub async fn pause_outboxes(&self) -> OutboxPause {
        let running = Arc::clone(&self.0.remote.outboxes_run);
        OutboxPause {
            _lock: running.write_owned().await,
        }
    }

    /// Waits until the outboxes are not paused, and keeps them so while the result exists.
    ///
    /// # Cancel safety
    /// Safe: the function only waits.
    pub async fn outboxes_running(&self) -> RwLockReadGuard<'_, ()> {
        self.0.remote.outboxes_run.read().await
    }

    /// Delivers the messages in all outboxes of a home, until the future is dropped.
    ///
    /// # Cancel safety
    /// Safe: a message that was delivered, but is not marked as done, is delivered again and stored once.
    pub async fn run_outboxes(&self, home: &Arc<Home>) {
        // INVARIANT: nothing is sent before, because the outboxes of Caxton 0.1 have earlier messages.
        while let Err(error) = home.ledger().upgrade_outboxes().await {
            log_failure(&error);
            sleep(PAUSES.1).await;
        }
        home.outboxes.restart();
        let (windows, mut running) = (Windows::default(), FuturesUnordered::new());
        let mut lists = interval(LIST_EVERY);
        lists.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let due = mem::take(&mut home.outboxes.state().due);
            running.extend(
                due.into_iter()
                    .map(|one| self.run_outbox(home, one, &windows)),
            );
            tokio::select! {
                () = home.outboxes.changed.notified() => {}
                Some(()) = running.next() => {}
                _ = lists.tick() => {
                    match home.ledger().outboxes() {
                        Ok(outboxes) => home.outboxes.set_listed(&outboxes),
                        Err(error) => log_failure(&error),
                    }
                    for (receiver, reason) in home.outboxes.newly_blocked() {
                        tracing::warn!(%receiver, reason, "durable messages have waited in an outbox for a minute");
                    }
                }
            }
        }
    }

    /// Returns when the outbox is empty.
    async fn run_outbox(&self, home: &Arc<Home>, outbox: OutboxId, windows: &Windows) {
        let (mut sending, mut pause) = (Sending::new(home, &outbox), PAUSES.0);
        let mut refused = None;
        loop {
            home.outboxes.change(&outbox, |known| {
                known.has_news = false;
                known.note(refused.take());
            });
            let mut leaders = self.leader_changes();
            let sent = self.send_page(&mut sending, windows).await;
            let depth = mem::take(&mut sending.depth);
            home.outboxes.change(&outbox, |known| known.depth = depth);
            refused = match sent.inspect_err(log_failure) {
                Ok(Sent::Nothing) => {
                    let end = |known: &mut Known| (known.is_running, known.refused) = (false, None);
                    return home.outboxes.change(&outbox, end);
                }
                Ok(Sent::All) => {
                    pause = PAUSES.0;
                    continue;
                }
                Ok(Sent::Part) => {
                    pause = PAUSES.0;
                    None
                }
                Ok(Sent::Refused(reason)) => Some(reason),
                Err(error) => Some(error.to_string()),
            };
            pause = match timeout(pause, leaders.changed()).await {
                Ok(_changed) => PAUSES.0,
                Err(_same) => home.outboxes.pause_max().min(pause * 2),
            };
        }
    }
}

fn log_failure(error: &LedgerError) {
    // The ledger reports these itself.
    if !matches!(
        error,
        LedgerError::Deposed | LedgerError::DiskFull | LedgerError::Busy | LedgerError::Closed
    ) {
        tracing::warn!(%error, "durable messages wait in an outbox");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_blocked_outbox_is_reported_once_and_ten_at_a_time() {
        let outboxes = Outboxes::default();
        let refuse_all = |reason: &str| {
            for number in 0..25 {
                let outbox = OutboxId::of(&format!("acme/agent-{number}").parse().unwrap());
                outboxes.wake(&outbox);
                outboxes.change(&outbox, |known| known.note(Some(reason.to_owned())));
            }
        };
        refuse_all("first");
        assert_eq!(outboxes.newly_blocked(), []);
        sleep(BLOCKED_AFTER).await;
        let mut reported = HashMap::new();
        for count in [10, 10, 5, 0] {
            refuse_all("last");
            let new = outboxes.newly_blocked();
            assert_eq!(new.len(), count);
            reported.extend(new);
        }
        assert_eq!(reported.len(), 25);
        assert!(reported.values().all(|reason| reason == "last"));
    }
}
