//! What a gateway has accepted and refused.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use crate::protocol::locked;

#[derive(Debug, Default)]
pub struct Counts {
    pub opened: AtomicU64,
    pub heartbeats: AtomicU64,
    /// First packets, each of which is answered by a Retry.
    pub retries: AtomicU64,
    /// Packets of tunnels that were forwarded.
    pub packets: AtomicU64,
    refused: Mutex<BTreeMap<&'static str, u64>>,
}

impl Counts {
    pub fn refuse(&self, reason: &'static str) {
        *locked(&self.refused).entry(reason).or_default() += 1;
    }

    /// Refused packets, connections and requests, by reason.
    pub fn refused(&self) -> Vec<(&'static str, u64)> {
        locked(&self.refused)
            .iter()
            .map(|(reason, count)| (*reason, *count))
            .collect()
    }

    pub fn add(counter: &AtomicU64) {
        counter.fetch_add(1, Ordering::Relaxed);
    }
}
