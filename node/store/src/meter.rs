//! The bytes that each tenant stores on the disk of a node: the sum of the [totals](super::totals) of all its ledgers. Each message
//! reads it, so it is kept in memory, and follows the entries as they are applied.
//!
//! Decision: a tenant's share of the disk is a multiple of the space that is still free (the dynamic threshold of Choudhury and Hahne,
//! for the shared buffer of a switch). A tenant alone can use most of the disk, and is stopped while others, who store less, still have
//! room. No setting has to know the number of tenants or the size of the disk. The price: the share shrinks when others grow.

use std::{
    collections::{BTreeMap, HashMap},
    ops::Bound,
    path::PathBuf,
    sync::{
        Arc, Mutex, PoisonError, RwLock,
        atomic::{AtomicU64, Ordering},
    },
};

use caxton_actors::ports::{StoredBytes, TenantStorage};
use caxton_capabilities::TenantId;
use caxton_files::full_disk;
use redb::StorageError;

use super::{
    changes::{self, TableNumber},
    recent::{Order, Tables},
    tables::decode,
    totals::STORED,
};

/// A tenant may store this many times the free space: alone, four fifths of the disk.
const SHARE_OF_FREE: u64 = 4;

/// The free space is looked up after so many bytes of entries, because some file systems need a while for it.
const LOOK_EVERY_BYTES: u64 = 256 << 10;

/// The totals of all ledgers on one disk. The default is for ledgers without a disk.
#[derive(Debug, Default)]
pub struct StorageMeter {
    tenants: RwLock<HashMap<TenantId, StoredBytes>>,
    folder: Option<PathBuf>,
    /// The free space beyond the disk's reserve; 0 if there is none, or it is unknown.
    free: AtomicU64,
    /// Bytes of entries since it was looked up.
    written: AtomicU64,
}

impl StorageMeter {
    pub(super) fn on_disk_of(folder: PathBuf) -> Self {
        let meter = Self {
            folder: Some(folder),
            ..Self::default()
        };
        meter.look_at_disk();
        meter
    }

    fn look_at_disk(&self) {
        let free = self.folder.as_deref().and_then(full_disk::beyond_reserve);
        self.free.store(free.unwrap_or(0), Ordering::Relaxed);
    }

    /// Once only the reserve is free, the ledgers themselves decide: they can still use free pages of their databases.
    fn share(&self) -> u64 {
        match self.free.load(Ordering::Relaxed) {
            0 => u64::MAX,
            free => free.saturating_mul(SHARE_OF_FREE),
        }
    }

    /// What a tenant stores, and its share of the disk.
    #[must_use]
    pub fn of(&self, tenant: &TenantId) -> TenantStorage {
        let tenants = self.tenants.read().unwrap_or_else(PoisonError::into_inner);
        let stored = tenants.get(tenant).copied().unwrap_or_default();
        drop(tenants);
        // A tenant that is refused writes no entries, and must still learn that space was freed.
        if stored.total() >= self.share() / 2 {
            self.look_at_disk();
        }
        TenantStorage {
            stored,
            disk_share: self.share(),
        }
    }

    /// The tenants that store anything, by name.
    #[must_use]
    pub fn all(&self) -> BTreeMap<TenantId, TenantStorage> {
        self.look_at_disk();
        let (tenants, disk_share) = (self.tenants.read(), self.share());
        let tenants = tenants.unwrap_or_else(PoisonError::into_inner);
        (tenants.iter())
            .map(|(tenant, &stored)| (tenant.clone(), TenantStorage { stored, disk_share }))
            .collect()
    }

    fn replace(&self, tenant: &TenantId, before: StoredBytes, after: StoredBytes) {
        let mut tenants = self.tenants.write().unwrap_or_else(PoisonError::into_inner);
        let sum = tenants.entry(tenant.clone()).or_default();
        // Wrapping, so that subtracting undoes adding, whatever numbers another node has sent.
        let replace =
            |sum: &mut u64, before, after| *sum = sum.wrapping_add(after).wrapping_sub(before);
        replace(&mut sum.state, before.state, after.state);
        replace(&mut sum.messages, before.messages, after.messages);
        replace(
            &mut sum.dead_letters,
            before.dead_letters,
            after.dead_letters,
        );
        replace(&mut sum.requests, before.requests, after.requests);
        replace(&mut sum.expiring, before.expiring, after.expiring);
        if *sum == StoredBytes::default() {
            tenants.remove(tenant);
        }
    }
}

/// The part that one ledger has in a meter, until it is dropped.
#[derive(Debug)]
pub(super) struct MeteredLedger {
    pub(super) meter: Arc<StorageMeter>,
    known: Mutex<HashMap<TenantId, StoredBytes>>,
}

impl MeteredLedger {
    pub(super) fn new(meter: Arc<StorageMeter>) -> Self {
        Self {
            meter,
            known: Mutex::default(),
        }
    }

    /// Takes a row of `meta`, or its deletion. A damaged total counts as nothing: `check` reports it.
    fn set(&self, name: &[u8], row: Option<&[u8]>) {
        let tenant = name.strip_prefix(STORED.as_bytes());
        let Some(tenant) = tenant.and_then(|name| str::from_utf8(name).ok()?.parse().ok()) else {
            return;
        };
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let after = row.and_then(|row| decode("meta", row).ok());
        let before = match after {
            Some(after) => known.insert(TenantId::clone(&tenant), after),
            None => known.remove(&tenant),
        };
        (self.meter).replace(
            &tenant,
            before.unwrap_or_default(),
            after.unwrap_or_default(),
        );
    }

    /// Replaces its part by the totals in these tables.
    pub(super) fn load(&self, tables: &Tables) -> Result<(), StorageError> {
        self.clear();
        let names = (
            Bound::Included(STORED.to_owned()),
            Bound::Excluded(format!("{STORED}~")),
        );
        for row in (tables.meta.excerpt(names, Order::Ascending, usize::MAX)).rows()? {
            let (name, row) = row?;
            self.set(name.as_bytes(), Some(row.value()));
        }
        Ok(())
    }

    /// Follows an entry that the ledger has applied.
    pub(super) fn follow(&self, entry: &[u8]) {
        for change in changes::parse(entry).unwrap_or_default() {
            if change.table == TableNumber::META {
                self.set(change.key, change.row);
            }
        }
        let written = &self.meter.written;
        if written.fetch_add(entry.len() as u64, Ordering::Relaxed) >= LOOK_EVERY_BYTES {
            written.store(0, Ordering::Relaxed);
            self.meter.look_at_disk();
        }
    }

    fn clear(&self) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        for (tenant, before) in known.drain() {
            self.meter.replace(&tenant, before, StoredBytes::default());
        }
    }
}

impl Drop for MeteredLedger {
    fn drop(&mut self) {
        self.clear();
    }
}
