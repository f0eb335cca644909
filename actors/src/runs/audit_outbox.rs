//! Carries the audit events of runs from their commit into the audit log.
//!
//! The end of a run and the request or expiry of an approval are facts only after their commit, so their events cannot be written
//! before it, as those of requests are. Each event is therefore a key in that commit, until the log has it:
//!
//! ```text
//!   commit with the key ──▶ write the event to the log ──▶ delete the key
//!                        ▲                              ▲
//!      after a crash here it is written,     and here it is found in the log
//! ```
//!
//! The price: one more write for each event. And the next leader of a partition cannot search the log of the last one, so an event
//! can be in the logs of two nodes.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use caxton_capabilities::{Address, Digest};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::{Approval, RunDetails, RunRecord};
use crate::{
    gateway::{Gateway, Home},
    own_keys::{INDEXED, OwnKeys, Writes, encoded},
    ports::{LedgerError, Mark, unix_ms},
};

/// The index of these keys, the oldest first.
const UNAUDITED: &str = "unaudited/";
/// Events on their way into the log: a quarter of its queue, which requests need too. Further ones wait in their ledgers.
const IN_FLIGHT_MAX: usize = 1_024;
/// An event of this process is left to the task that has committed it for this long.
const REPORT_MS_MAX: u64 = 10_000;

/// An audit event, as its key has it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct UnauditedEvent {
    /// The agent or entity that has the key.
    agent: Address,
    at_ms: u64,
    /// As the observer has encoded it.
    line: String,
}

impl UnauditedEvent {
    fn key(&self) -> String {
        let digest = Digest::of(self.line.as_bytes()).to_hex();
        format!("{INDEXED}{UNAUDITED}{:016x}-{digest}", self.at_ms)
    }
}

/// The keys of the events that are being written.
#[derive(Default)]
pub(super) struct InFlight(Mutex<BTreeSet<String>>);

impl InFlight {
    fn keys(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn enter(&self, key: &str) -> bool {
        let mut keys = self.keys();
        keys.len() < IN_FLIGHT_MAX && keys.insert(key.to_owned())
    }
}

impl Gateway {
    /// Adds the event for the end of a run to the writes of its commit, if it has one.
    pub(crate) fn stage_end_event(
        &self,
        record: &RunRecord,
        details: &RunDetails,
        writes: &mut Writes,
    ) -> Option<UnauditedEvent> {
        let line = self.runs().observer()?.end_event(record, details)?;
        Some(self.stage_event(&record.receiver, line, writes))
    }

    /// The same for an approval that has just been requested, or has just ended.
    pub(crate) fn stage_approval_event(
        &self,
        approval: &Approval,
        writes: &mut Writes,
    ) -> Option<UnauditedEvent> {
        let line = self.runs().observer()?.approval_event(approval)?;
        Some(self.stage_event(&approval.agent, line, writes))
    }

    fn stage_event(&self, agent: &Address, line: String, writes: &mut Writes) -> UnauditedEvent {
        let (agent, at_ms) = (agent.clone(), unix_ms(self.now()));
        let event = UnauditedEvent { agent, at_ms, line };
        writes.insert(event.key(), encoded(&event));
        event
    }

    /// Begins to write a staged event to the log. Only after its commit.
    pub(crate) fn audit_committed(&self, event: Option<UnauditedEvent>) {
        let Some((event, observer)) = event.zip(self.runs().observer()) else {
            return;
        };
        let key = event.key();
        if !self.runs().in_flight.enter(&key) {
            return;
        }
        let (recorded, gateway) = (observer.record(&event.line), self.clone());
        self.spawn(async move {
            if recorded.await {
                gateway.delete_audited(&event).await;
            }
            gateway.runs().in_flight.keys().remove(&key);
        });
    }

    /// Writes the events that a crash, a change of the leader, or a log that was full or slow has left in the ledgers of this
    /// node. Call it periodically, with the start of this process. What fails now is left for the next call.
    pub async fn audit_left_events(&self, started_ms: u64) {
        for home in self.open_homes().filter(|home| home.ledger().is_leased()) {
            let _left = self.audit_left_in(&home, started_ms).await;
        }
    }

    async fn audit_left_in(&self, home: &Arc<Home>, started_ms: u64) -> Result<(), LedgerError> {
        let Some(observer) = self.runs().observer() else {
            return Ok(());
        };
        let (ledger, mut after) = (&**home.ledger(), None);
        loop {
            let page = ledger.indexed(UNAUDITED, after.as_deref(), IN_FLIGHT_MAX)?;
            let Some((last, _)) = page.last() else {
                return Ok(());
            };
            after = Some(last.clone());
            let now_ms = unix_ms(self.now());
            let left = Vec::from_iter(page.into_iter().filter_map(|(name, agent)| {
                let key = [INDEXED, &name].concat();
                if self.runs().in_flight.keys().contains(&key) {
                    return None;
                }
                // The key of a locked tenant cannot be read yet.
                let event: UnauditedEvent = OwnKeys { ledger, agent }.get(&key).ok()??;
                let is_left =
                    event.at_ms < started_ms || now_ms.abs_diff(event.at_ms) > REPORT_MS_MAX;
                self.unit_of(home, &event.agent, agent)?;
                is_left.then_some(event)
            }));
            if left.is_empty() {
                continue;
            }
            let lines = left.iter().map(|event| event.line.clone()).collect();
            if !observer.record_missing(lines).await {
                return Ok(());
            }
            join_all(left.iter().map(|event| self.delete_audited(event))).await;
        }
    }

    /// Deletes the key of an event that is in the log. If that fails, the event is found there later.
    async fn delete_audited(&self, event: &UnauditedEvent) {
        let unit = self.routes().get(&event.agent);
        let Some(unit) = unit.filter(|unit| !unit.is_moving()) else {
            return;
        };
        let writes = [(event.key(), None)].into();
        let settlement = unit.settlement_beside(&event.agent, Mark::None, writes);
        let _found_later = unit.home.ledger().settle(settlement).await;
    }
}
