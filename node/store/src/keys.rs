//! Keys of agents, as operators inspect and change them. Programs use the ledger.

use caxton_actors::ports::{Digest, EntityRef, LedgerError};
use caxton_capabilities::AgentId;
use futures_util::future::BoxFuture;

use super::{
    handle::StoredLedger,
    ledger::refused,
    queue::WAITING_NEW_MAX,
    read::KvEntry,
    store::{KEY_BYTES_MAX, SMALL_BYTES},
    tables::agent_key,
    transaction::KeyRow,
};

/// The value that a key must have before it is changed, so that a newer value is not overwritten.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KvExpected {
    /// Any value, or none.
    Anything,
    /// None: the key must not exist.
    Nothing,
    /// The value with this digest.
    Value(Digest),
}

/// The result of changing a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KvWritten {
    /// The change is durable.
    Done,
    /// The key to delete did not exist.
    Missing,
    /// The value is not the expected one, and was not changed. Its digest; `None` if the key does not exist.
    Changed(Option<Digest>),
}

impl StoredLedger {
    /// Keys of `agent` that start with `prefix`, with the sizes of their values, in byte order, after `after`, at most
    /// `limit`.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn kv_entries(
        &self,
        agent: AgentId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<KvEntry>, LedgerError> {
        self.read(|reader| reader.kv_entries(agent, prefix, after, limit))
    }

    /// Sets a key of `agent`, or deletes it if `value` is `None`. The value counts towards the agent's storage limit.
    /// The agent reads it at its next call; a reaction that is writing the same key at this time overwrites it.
    pub fn kv_write(
        &self,
        agent: AgentId,
        key: String,
        value: Option<Vec<u8>>,
        expected: KvExpected,
    ) -> BoxFuture<'static, Result<KvWritten, LedgerError>> {
        self.write_key(
            agent,
            KeyRow {
                entity: None,
                key,
                value,
                expected,
            },
        )
    }

    /// The same for an entity. Fails with [`LedgerError::AgentRemoved`] if that does not exist.
    pub fn entity_kv_write(
        &self,
        entity: EntityRef,
        key: String,
        value: Option<Vec<u8>>,
        expected: KvExpected,
    ) -> BoxFuture<'static, Result<KvWritten, LedgerError>> {
        self.write_key(
            entity.key(),
            KeyRow {
                entity: Some(entity),
                key,
                value,
                expected,
            },
        )
    }

    fn write_key(
        &self,
        agent: AgentId,
        mut row: KeyRow,
    ) -> BoxFuture<'static, Result<KvWritten, LedgerError>> {
        let digests = match self.seal_key(agent, &mut row) {
            Ok(digests) => digests,
            Err(error) => return refused(error),
        };
        let bytes = SMALL_BYTES + row.key.len() + row.value.as_ref().map_or(0, Vec::len);
        let agent = agent_key(agent);
        let written = self.submit(bytes, WAITING_NEW_MAX, move |group| {
            group.write_key(&agent, &row)
        });
        Box::pin(async move {
            Ok(match (written.await?, digests) {
                (KvWritten::Changed(found), Some((own, stored))) if found == Some(stored) => {
                    KvWritten::Changed(Some(own))
                }
                (written, _) => written,
            })
        })
    }

    /// Gives the value and the expected digest their stored forms. Returns the [digests](Self::digests) of the present value.
    fn seal_key(
        &self,
        agent: AgentId,
        row: &mut KeyRow,
    ) -> Result<Option<(Digest, Digest)>, LedgerError> {
        if row.key.len() > KEY_BYTES_MAX {
            let max = u64::try_from(KEY_BYTES_MAX).unwrap_or(u64::MAX);
            let what = "bytes in the name of a key";
            return Err(LedgerError::Quota { what, max });
        }
        let owner = self.owner(row.entity.as_ref().map_or(agent, |entity| entity.agent))?;
        (self.sealing).seal_values(owner.as_ref(), row.value.iter_mut())?;
        if row.expected == KvExpected::Anything {
            return Ok(None);
        }
        let digests = self.digests(agent, &row.key)?;
        if let Some((own, stored)) = digests
            && row.expected == KvExpected::Value(own)
        {
            row.expected = KvExpected::Value(stored);
        }
        Ok(digests)
    }
}
