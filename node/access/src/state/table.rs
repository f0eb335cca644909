//! The rows of one kind. A table remembers which of them were edited, so that only those are committed.

use std::{collections::BTreeMap, fmt::Display, ops::Deref};

use caxton_capabilities::SharedMap;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{DeserializeOwned, value},
};

/// Rows by their key. A copy shares them.
#[derive(Clone, Debug)]
pub struct Table<K: Ord, V> {
    rows: SharedMap<K, V>,
    /// The rows that were edited since the last commit, as they were then.
    committed: BTreeMap<K, Option<V>>,
}

impl<K: Ord + Clone, V: Clone + PartialEq> Table<K, V> {
    /// Adds or replaces a row.
    pub fn insert(&mut self, key: K, row: V) {
        self.remember(&key);
        self.rows.insert(key, row);
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let row = self.rows.get(key)?.clone();
        self.remember(key);
        self.rows.remove(key);
        Some(row)
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.remember(key);
        self.rows.get_mut(key)
    }

    /// Adds a row unless its key has one.
    pub(super) fn add(&mut self, key: K, row: V) {
        if !self.contains_key(&key) {
            self.insert(key, row);
        }
    }

    fn remember(&mut self, key: &K) {
        if !self.committed.contains_key(key) {
            (self.committed).insert(key.clone(), self.rows.get(key).cloned());
        }
    }

    /// The rows that differ from the committed ones: the key, the committed row and the present one.
    pub(crate) fn edits(&self) -> impl Iterator<Item = (&K, Option<&V>, Option<&V>)> {
        let edited = self.committed.iter();
        let edited = edited.map(|(key, before)| (key, before.as_ref(), self.rows.get(key)));
        edited.filter(|(_, before, after)| before != after)
    }
}

/// A table whose keys are texts and whose rows are JSON.
pub(super) trait JsonTable {
    fn edited(&self) -> Vec<(String, Option<Vec<u8>>)>;
    /// Replaces or removes a row.
    fn put(&mut self, key: &str, json: Option<&[u8]>) -> Result<(), String>;
    /// Regards the present rows as committed.
    fn forget_edits(&mut self);
}

impl<K, V> JsonTable for Table<K, V>
where
    K: Ord + Clone + Display + DeserializeOwned,
    V: Clone + PartialEq + Serialize + DeserializeOwned,
{
    fn edited(&self) -> Vec<(String, Option<Vec<u8>>)> {
        let edits = self.edits();
        edits
            .map(|(key, _, row)| (key.to_string(), row.map(to_json)))
            .collect()
    }

    fn put(&mut self, key: &str, json: Option<&[u8]>) -> Result<(), String> {
        // As in an export: `parse` refuses the address of a revoked entity.
        let key = K::deserialize(value::StrDeserializer::<value::Error>::new(key))
            .map_err(|_invalid| "invalid name".to_owned())?;
        match json.map(from_json).transpose()? {
            Some(row) => self.insert(key, row),
            None => drop(self.remove(&key)),
        }
        Ok(())
    }

    fn forget_edits(&mut self) {
        self.committed.clear();
    }
}

pub(super) fn to_json<V: Serialize>(row: &V) -> Vec<u8> {
    serde_json::to_vec(row).expect("rows have only text keys")
}

pub(super) fn from_json<V: DeserializeOwned>(json: &[u8]) -> Result<V, String> {
    serde_json::from_slice(json).map_err(|error| error.to_string())
}

impl<K: Ord, V> Deref for Table<K, V> {
    type Target = SharedMap<K, V>;

    fn deref(&self) -> &Self::Target {
        &self.rows
    }
}

impl<K: Ord, V> Default for Table<K, V> {
    fn default() -> Self {
        Self {
            rows: SharedMap::default(),
            committed: BTreeMap::new(),
        }
    }
}

impl<K: Ord, V: PartialEq> PartialEq for Table<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.rows == other.rows
    }
}

impl<K: Ord, V: Eq> Eq for Table<K, V> {}

impl<K: Ord + Clone, V: Clone + PartialEq> FromIterator<(K, V)> for Table<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(rows: I) -> Self {
        let mut table = Self::default();
        for (key, row) in rows {
            table.insert(key, row);
        }
        table
    }
}

impl<K: Ord + Serialize, V: Serialize> Serialize for Table<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de, K, V> Deserialize<'de> for Table<K, V>
where
    K: Ord + Clone + Deserialize<'de>,
    V: Clone + PartialEq + Deserialize<'de>,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(BTreeMap::deserialize(deserializer)?.into_iter().collect())
    }
}
