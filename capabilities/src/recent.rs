//! A bounded cache of recently used entries, shared by threads.
//!
//! It has shards with a lock each, and two generations in each shard: a full young generation replaces the old one, and
//! entries that are read in the old one move to the young. So a read needs no clock, no randomness and no usage list.

use std::{
    collections::HashMap,
    mem,
    sync::{Mutex, PoisonError},
};

use foldhash::fast::RandomState;

/// Shards, each with its own lock.
const SHARDS: usize = 16;

/// The cache. The caller provides the hash of each key, which must be uniform in all bits: of two keys with the same
/// hash the later displaces the earlier.
#[derive(Debug)]
pub struct Recent<K, V> {
    shards: [Locked<K, V>; SHARDS],
    generation_max: usize,
}

/// A shard with its lock, on cache lines of its own: threads that read neighbouring shards do not slow each other down.
#[derive(Debug)]
#[repr(align(128))]
struct Locked<K, V>(Mutex<Shard<K, V>>);

#[derive(Debug)]
struct Shard<K, V> {
    young: HashMap<u64, (K, V), RandomState>,
    old: HashMap<u64, (K, V), RandomState>,
}

impl<K, V: Clone> Recent<K, V> {
    /// A cache of at most `entries_max` entries. At least half as many recently read ones are kept.
    #[must_use]
    pub fn new(entries_max: usize) -> Self {
        let shard = || Shard {
            young: HashMap::default(),
            old: HashMap::default(),
        };
        Self {
            shards: std::array::from_fn(|_| Locked(Mutex::new(shard()))),
            generation_max: entries_max.div_ceil(2 * SHARDS),
        }
    }

    /// The value under `hash`, if `is` accepts its key.
    pub fn get(&self, hash: u64, is: impl Fn(&K) -> bool) -> Option<V> {
        let shard = self.shard(hash)?;
        let mut shard = shard.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((key, value)) = shard.young.get(&hash) {
            return is(key).then(|| value.clone());
        }
        let (key, value) = shard.old.remove(&hash).filter(|(key, _)| is(key))?;
        let found = value.clone();
        self.put_in(&mut shard, hash, (key, value));
        Some(found)
    }

    /// Stores `value`. It replaces an entry with the same hash.
    pub fn put(&self, hash: u64, key: K, value: V) {
        if let Some(shard) = self.shard(hash) {
            let mut shard = shard.lock().unwrap_or_else(PoisonError::into_inner);
            self.put_in(&mut shard, hash, (key, value));
        }
    }

    /// Replaces the value of `key` with what `change` makes of it: of `None`, if there is no entry.
    pub fn update(&self, hash: u64, key: K, change: impl FnOnce(Option<V>) -> V)
    where
        K: PartialEq,
    {
        if let Some(shard) = self.shard(hash) {
            let mut shard = shard.lock().unwrap_or_else(PoisonError::into_inner);
            let young = shard.young.remove(&hash);
            let stored = young.or_else(|| shard.old.remove(&hash));
            let value = stored.filter(|(stored, _)| *stored == key);
            let value = change(value.map(|(_, value)| value));
            self.put_in(&mut shard, hash, (key, value));
        }
    }

    /// The number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        let shards = self.shards.iter();
        let shards = shards.map(|shard| shard.0.lock().unwrap_or_else(PoisonError::into_inner));
        shards
            .map(|shard| shard.young.len() + shard.old.len())
            .sum()
    }

    /// Whether the cache is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn put_in(&self, shard: &mut Shard<K, V>, hash: u64, entry: (K, V)) {
        if shard.young.len() >= self.generation_max {
            // Both tables keep their memory.
            shard.old.clear();
            mem::swap(&mut shard.old, &mut shard.young);
        }
        shard.young.insert(hash, entry);
    }

    fn shard(&self, hash: u64) -> Option<&Mutex<Shard<K, V>>> {
        let at = usize::try_from(hash >> 32).unwrap_or_default() % SHARDS;
        self.shards.get(at).map(|shard| &shard.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::hash::{BuildHasher as _, RandomState};

    #[test]
    fn cache_is_bounded_and_keeps_recently_read_entries() {
        let (table, hasher) = (Recent::new(1_024), RandomState::new());
        let hash = |key: u32| hasher.hash_one(key);
        table.put(hash(0), 0, "kept");
        for key in 1..20_000 {
            table.put(hash(key), key, "other");
            if key % 4 == 0 {
                assert_eq!(table.get(hash(0), |kept| *kept == 0), Some("kept"), "{key}");
            }
        }
        assert!(table.len() <= 1_024, "{}", table.len());
        assert!(table.len() > 512, "{}", table.len());
        assert_eq!(table.get(hash(1), |kept| *kept == 1), None);
    }

    #[test]
    fn value_is_updated_in_its_place() {
        let table = Recent::new(64);
        let add = |more: u32| move |value: Option<u32>| value.unwrap_or_default() + more;
        table.update(7, "one", add(1));
        table.update(7, "one", add(2));
        assert_eq!(table.get(7, |key| *key == "one"), Some(3));
        table.update(7, "other", add(4));
        assert_eq!(table.get(7, |key| *key == "other"), Some(4));
        assert_eq!(table.len(), 1);
    }

    #[test]
    fn keys_with_equal_hashes_are_not_confused() {
        let table = Recent::new(64);
        table.put(7, "one", 1);
        assert_eq!(table.get(7, |key| *key == "other"), None);
        assert_eq!(table.get(7, |key| *key == "one"), Some(1));
        table.put(7, "other", 2);
        assert_eq!(table.get(7, |key| *key == "one"), None);
        assert_eq!(table.get(7, |key| *key == "other"), Some(2));
    }
}
