//! Hops in bounded memory, with a share for each tenant. Pure.
//!
//! A tenant may use all space that is free. When none is, a new hop replaces the oldest one of a tenant that has at least an equal
//! share, and its own tenant's if that is one of them. So a tenant below that share loses nothing, whatever the others record.

use std::collections::{BTreeMap, VecDeque};

use caxton_actors::envelope::Hop;
use caxton_capabilities::TenantId;

use super::erasure::Erased;

/// The tenant of a share. `None` has the messages between operators and the node, and the files of version 0.2.
pub(super) type ShareOf = Option<TenantId>;

/// Hops, each with its number in the order of recording.
#[derive(Debug, Default)]
pub(super) struct Shares {
    /// None is empty, and each has its oldest hop first.
    shares: BTreeMap<ShareOf, VecDeque<(u64, Hop)>>,
    /// The share that was the largest at the last search, so that most hops need no search.
    largest: ShareOf,
    len: usize,
    /// Number of hops ever recorded here.
    recorded: u64,
}

impl Shares {
    /// Adds a hop. Returns the one that it replaces if there would be more than `hops_max`.
    pub(super) fn push(&mut self, tenant: ShareOf, hop: Hop, hops_max: usize) -> Option<Hop> {
        let replaced = (self.len >= hops_max)
            .then(|| self.evict(&tenant))
            .flatten();
        let share = self.shares.entry(tenant).or_default();
        share.push_back((self.recorded, hop));
        self.len += 1;
        self.recorded += 1;
        replaced
    }

    fn evict(&mut self, own: &ShareOf) -> Option<Hop> {
        let has_equal_share = |tenant: &ShareOf| {
            let share = self.shares.get(tenant);
            share.is_some_and(|share| share.len() * self.shares.len() >= self.len)
        };
        let tenant = if has_equal_share(own) {
            own
        } else {
            if !has_equal_share(&self.largest) {
                let (largest, _) = self.shares.iter().max_by_key(|(_, share)| share.len())?;
                self.largest.clone_from(largest);
            }
            &self.largest
        };
        let share = self.shares.get_mut(tenant)?;
        let (_, oldest) = share.pop_front()?;
        self.len -= 1;
        if share.is_empty() {
            self.shares.remove(tenant);
        } else if share.capacity() > 4 * share.len() {
            // Each tenant in turn can have filled all space.
            share.shrink_to(2 * share.len());
        }
        Some(oldest)
    }

    /// All hops, one share after the other.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Hop> {
        self.shares.values().flatten().map(|(_, hop)| hop)
    }

    /// Copies the hops from number `read` on, at most the newest `share_max` of each share, and advances `read`. Also returns how many
    /// were skipped.
    pub(super) fn since(
        &self,
        read: &mut u64,
        share_max: usize,
    ) -> (Vec<(ShareOf, Vec<Hop>)>, u64) {
        let first = std::mem::replace(read, self.recorded);
        let (mut copied, mut skipped) = (Vec::new(), self.recorded.saturating_sub(first));
        for (tenant, share) in self.shares.iter().take_while(|_| first < self.recorded) {
            let new = share.partition_point(|(number, _)| *number < first);
            let hops = share.range(new.max(share.len().saturating_sub(share_max))..);
            let hops: Vec<Hop> = hops.map(|(_, hop)| hop.clone()).collect();
            skipped = skipped.saturating_sub(hops.len() as u64);
            if !hops.is_empty() {
                copied.push((tenant.clone(), hops));
            }
        }
        (copied, skipped)
    }

    pub(super) fn erase(&mut self, erased: &Erased) {
        self.shares.retain(|tenant, share| {
            let mut messages = erased.messages(tenant.as_ref());
            for (_, hop) in &*share {
                messages.note(hop);
            }
            share.retain_mut(|(_, hop)| messages.erase(hop, &mut false));
            share.shrink_to(2 * share.len());
            !share.is_empty()
        });
        self.len = self.shares.values().map(VecDeque::len).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::record::tests::hop;

    #[test]
    fn tenant_below_an_equal_share_loses_nothing() {
        let mut shares = Shares::default();
        let mut record = |tenant: &str, count: u64| {
            for number in 0..count {
                shares.push(tenant.parse().ok(), hop(16, number), 90);
            }
            Vec::from_iter(shares.shares.values().map(VecDeque::len))
        };
        assert_eq!(record("bank", 5), [5]);
        assert_eq!(record("noisy", 1_000), [5, 85]);
        assert_eq!(record("bank", 15), [20, 70]);
        assert_eq!(record("shop", 1_000), [20, 40, 30]);
        assert_eq!(record("noisy", 1_000), [20, 40, 30]);
        assert_eq!(record("bank", 1_000), [30, 30, 30]);
    }

    #[test]
    fn reader_skips_only_the_hops_of_the_tenant_that_has_too_many() {
        let (mut shares, mut read) = (Shares::default(), 0);
        shares.push("bank".parse().ok(), hop(16, 0), 1_000);
        for number in 1..=100 {
            shares.push("noisy".parse().ok(), hop(16, number), 1_000);
        }
        let (copied, skipped) = shares.since(&mut read, 10);
        let counts = Vec::from_iter(copied.iter().map(|(_, hops)| hops.len()));
        assert_eq!((counts, skipped), (vec![1, 10], 90));
    }
}
