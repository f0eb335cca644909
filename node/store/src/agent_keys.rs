//! Changes of the tables for agents: their records, keys and limits.

use std::collections::BTreeMap;

use caxton_actors::ports::{AgentRecord, Digest, LedgerError};

use super::{
    agent_row::decode_agent,
    index::index_row,
    keys::{KvExpected, KvWritten},
    tables::{IdKey, agent_key, kv_key, raw, split_stamp, stamped, value_row},
    transaction::{Applied, Group, KeyRow},
    usage::{UsageChange, is_entity},
};

/// How much the record of an agent can grow on a full disk: agents can be stopped, but not deployed.
const RECORD_GROWTH_MAX: usize = 1_024;

const KV_NAME: &str = "kv";

impl Group<'_> {
    /// The usage of `agent` before and after `writes`.
    pub(super) fn usage_change(
        &self,
        agent: &IdKey,
        writes: &BTreeMap<String, Option<Vec<u8>>>,
    ) -> Applied<UsageChange> {
        let before = self.usage_of(agent)?;
        let mut after = before;
        for (key, value) in writes {
            // A row is its value and one byte of version.
            if let Some(old) = self.kv.get(&kv_key(agent, key))? {
                after.remove_key(key.as_bytes(), old.value().len().saturating_sub(1));
            }
            if let Some(value) = value {
                after.add_key(key.as_bytes(), value.len());
            }
        }
        Ok(UsageChange { before, after })
    }

    /// The same, or an error if the usage exceeds the limit.
    pub(super) fn usage_after(
        &self,
        agent: &IdKey,
        writes: &BTreeMap<String, Option<Vec<u8>>>,
    ) -> Applied<UsageChange> {
        let UsageChange { before, after } = self.usage_change(agent, writes)?;
        // Reducing the usage is always allowed, even above a limit that was lowered.
        if after.limited_bytes() > self.bounds.kv_bytes_max.max(before.limited_bytes()) {
            return Err(LedgerError::Quota {
                what: "bytes in keys",
                max: self.bounds.kv_bytes_max,
            }
            .into());
        }
        Ok(UsageChange { before, after })
    }

    /// Sets a key of an agent, or deletes it, if its value is the expected one.
    pub(super) fn write_key(&mut self, agent: &IdKey, write: &KeyRow) -> Applied<KvWritten> {
        if write.value.is_some() {
            self.refuse_on_full_disk()?;
        }
        self.refuse_removed(agent)?;
        if let Some(entity) = &write.entity {
            self.refuse_removed(&agent_key(entity.agent))?;
            let record = self
                .entity_record(entity)?
                .filter(|record| record.deletion.is_none());
            record.ok_or(LedgerError::AgentRemoved)?;
        }
        let expected = match write.expected {
            KvExpected::Anything => None,
            KvExpected::Nothing => Some(None),
            KvExpected::Value(digest) => Some(Some(digest)),
        };
        if let Some(expected) = expected {
            let old = self.digest_of(agent, &write.key)?;
            if old != expected {
                return Ok(KvWritten::Changed(old));
            }
        }
        if write.value.is_none() && self.kv.get(&kv_key(agent, &write.key))?.is_none() {
            return Ok(KvWritten::Missing);
        }
        let writes = BTreeMap::from([(write.key.clone(), write.value.clone())]);
        let usage = self.usage_after(agent, &writes)?;
        match &write.entity {
            Some(entity) => self.write_entity_keys(entity, agent, &writes, usage)?,
            None => self.write_keys(agent, &writes, usage)?,
        }
        Ok(KvWritten::Done)
    }

    /// Writes keys of an agent, and its usage.
    pub(super) fn write_keys(
        &mut self,
        agent: &IdKey,
        writes: &BTreeMap<String, Option<Vec<u8>>>,
        usage: UsageChange,
    ) -> Applied<()> {
        if writes.is_empty() {
            return Ok(());
        }
        let mut keys = usage.before.keys;
        for (key, value) in writes {
            let existed = self.put_key(&kv_key(agent, key), value.as_deref())?;
            keys = (keys + u64::from(value.is_some())).saturating_sub(existed.into());
        }
        self.require(
            keys == usage.after.keys,
            "the usage of an agent counts each of its keys",
        );
        // The keys of an entity are counted with the totals of its shard.
        if !is_entity(agent) {
            self.count_state(agent, usage.before.bytes, usage.after.bytes)?;
        }
        self.put_usage(agent, usage.after)
    }

    /// Writes or deletes a row of `kv`, with its row in the index. Nothing else may change that table. Returns whether it existed.
    pub(super) fn put_key(&mut self, key: &Vec<u8>, value: Option<&[u8]>) -> Applied<bool> {
        let existed = match value {
            Some(value) => self.kv.insert(key, &value_row(value))?.is_some(),
            None => self.kv.remove(key)?.is_some(),
        };
        if existed != value.is_some()
            && let Some(name) = index_row(key)
        {
            self.totals.sums.count_index_row(&name, !existed);
            if existed {
                self.meta.remove(&name)?;
            } else {
                self.meta.insert(&name, &[])?;
            }
        }
        Ok(existed)
    }

    /// The digest of a key's value, if it has one.
    pub(super) fn digest_of(&self, agent: &IdKey, key: &str) -> Applied<Option<Digest>> {
        let Some(row) = self.kv.get(&kv_key(agent, key))? else {
            return Ok(None);
        };
        Ok(Some(Digest::of(raw(KV_NAME, row.value())?)))
    }

    /// [`Self::save_agent`] together with changes of its keys.
    pub(super) fn save_migrated(
        &mut self,
        agent: &IdKey,
        record: &[u8],
        writes: &BTreeMap<String, Option<Vec<u8>>>,
    ) -> Applied<u64> {
        self.refuse_on_full_disk()?;
        self.refuse_removed(agent)?;
        let usage = self.usage_after(agent, writes)?;
        self.write_keys(agent, writes, usage)?;
        self.save_agent(agent, record)
    }

    /// The record of an agent, unless it is damaged.
    pub(super) fn record_of(&self, agent: &IdKey) -> Applied<Option<AgentRecord>> {
        let row = self.agents.get(agent)?;
        Ok(row.and_then(|row| decode_agent(split_stamp("agents", row.value()).ok()?.1).ok()))
    }

    /// Writes an agent's record, and returns the sequence number of this change.
    pub(super) fn save_agent(&mut self, agent: &IdKey, record: &[u8]) -> Applied<u64> {
        self.refuse_removed(agent)?;
        let before = self.agents.get(agent)?.map(|row| row.value().len());
        if before.is_none_or(|before| record.len() > before + RECORD_GROWTH_MAX) {
            self.refuse_on_full_disk()?;
        }
        if before.is_none() {
            self.forget_predecessor(&decode_agent(record)?.address)?;
        }
        let sequence = self.take_sequence();
        self.put_agent_row(agent, Some(&stamped(sequence, record)))?;
        Ok(sequence)
    }
}
