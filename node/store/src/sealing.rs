//! Encrypts the messages and values of restricted agents with the key of their tenant (docs/internals/formats/encryption.md).
//!
//! Content is sealed when it enters a ledger and opened when it is read. The writer, replicas, moves and backups copy it as it is, and
//! need no key.

use std::{
    borrow::Cow,
    collections::HashMap,
    fmt,
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use caxton_actors::{
    envelope::Envelope,
    own_keys::Writes,
    ports::{DeadLetter, Digest, LedgerError},
};
use caxton_capabilities::{Address, AgentId};

use super::{
    agent_row::decode_agent,
    handle::StoredLedger,
    read::{ReadError, Reader},
    tables::{agent_key, split_stamp},
};

/// Begins content that is not stored as it is. One of the next two bytes follows.
const MARK: &[u8] = b"\0caxton-sealed\0";
/// SECURITY: content that begins with the mark itself. Otherwise a program could have another tenant's ciphertext opened.
const ESCAPED: u8 = 0;
const SEALED: u8 = 1;
/// The addresses of agents that are remembered.
const OWNERS_MAX: usize = 50_000;

/// The keys of tenants on this node. No call blocks.
pub trait TenantKeys: Send + Sync + 'static {
    /// What a ciphertext has besides its content.
    fn overhead(&self) -> usize;

    /// Whether any tenant has a key.
    fn are_used(&self) -> bool;

    /// The ciphertext of an agent's content; `None` if the agent is not restricted.
    ///
    /// # Errors
    /// [`LedgerError::Locked`].
    fn seal(&self, agent: &Address, content: &[u8]) -> Result<Option<Vec<u8>>, LedgerError>;

    /// The content of a ciphertext; empty if the key was destroyed with its tenant.
    ///
    /// # Errors
    /// [`LedgerError::Locked`], or the ciphertext is damaged.
    fn open(&self, sealed: &[u8]) -> Result<Vec<u8>, LedgerError>;
}

/// What all ledgers of a node share to seal content. Without keys they write it as it is, and cannot read sealed content.
#[derive(Clone, Default)]
pub struct Sealing(Arc<OnceLock<Keys>>);

struct Keys {
    keys: Arc<dyn TenantKeys>,
    owners: Mutex<HashMap<AgentId, Address>>,
}

impl fmt::Debug for Sealing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sealing")
    }
}

impl Sealing {
    /// Call it once, before any agent runs.
    pub fn attach(&self, keys: Arc<dyn TenantKeys>) {
        self.0.get_or_init(|| Keys {
            keys,
            owners: Mutex::default(),
        });
    }

    fn in_use(&self) -> Option<&Keys> {
        self.0.get().filter(|own| own.keys.are_used())
    }

    /// The stored form of content under the key of the first restricted agent; `None` if that is the content itself.
    fn seal(
        &self,
        agents: [Option<&Address>; 2],
        content: &[u8],
    ) -> Result<Option<Vec<u8>>, LedgerError> {
        if let Some(own) = self.in_use().filter(|_| !content.is_empty()) {
            for agent in agents.into_iter().flatten() {
                if let Some(sealed) = own.keys.seal(agent, content)? {
                    return Ok(Some([MARK, &[SEALED], &sealed].concat()));
                }
            }
        }
        Ok((content.starts_with(MARK)).then(|| [MARK, &[ESCAPED], content].concat()))
    }

    /// The inverse of [`Self::seal`].
    fn open(&self, stored: &[u8]) -> Result<Option<Vec<u8>>, LedgerError> {
        match (stored.strip_prefix(MARK), self.0.get()) {
            (Some([ESCAPED, content @ ..]), _) => Ok(Some(content.to_vec())),
            (Some([SEALED, sealed @ ..]), Some(own)) => own.keys.open(sealed).map(Some),
            (Some([SEALED, ..]), None) => Err(LedgerError::Locked(
                "restricted content is read only by a running node".into(),
            )),
            _ => Ok(None),
        }
    }

    /// The size of content in its stored form, without a key.
    pub(super) fn content_bytes(&self, stored: &[u8]) -> usize {
        match (stored.strip_prefix(MARK), self.0.get()) {
            (Some([ESCAPED, content @ ..]), _) => content.len(),
            (Some([SEALED, sealed @ ..]), Some(own)) => {
                sealed.len().saturating_sub(own.keys.overhead())
            }
            _ => stored.len(),
        }
    }

    pub(super) fn seal_message<'a>(
        &self,
        envelope: &'a Envelope,
    ) -> Result<Cow<'a, Envelope>, LedgerError> {
        let agents = [envelope.receiver.as_agent(), envelope.sender.as_agent()];
        let sealed = self.seal(agents, &envelope.content)?;
        Ok(sealed.map_or(Cow::Borrowed(envelope), |content| {
            Cow::Owned(Envelope {
                content: content.into(),
                ..envelope.clone()
            })
        }))
    }

    pub(super) fn seal_letter(&self, mut letter: DeadLetter) -> Result<DeadLetter, LedgerError> {
        if let Cow::Owned(sealed) = self.seal_message(&letter.envelope)? {
            letter.envelope = Arc::new(sealed);
        }
        Ok(letter)
    }

    pub(super) fn open_message(&self, envelope: &mut Arc<Envelope>) -> Result<(), LedgerError> {
        if let Some(content) = self.open(&envelope.content)? {
            Arc::make_mut(envelope).content = content.into();
        }
        Ok(())
    }

    pub(super) fn open_value(&self, stored: Vec<u8>) -> Result<Vec<u8>, LedgerError> {
        Ok(self.open(&stored)?.unwrap_or(stored))
    }

    pub(super) fn seal_values<'a>(
        &self,
        owner: Option<&Address>,
        values: impl Iterator<Item = &'a mut Vec<u8>>,
    ) -> Result<(), LedgerError> {
        for value in values {
            if let Some(sealed) = self.seal([owner, None], value)? {
                *value = sealed;
            }
        }
        Ok(())
    }
}

impl Reader<'_> {
    fn address_of(&self, agent: AgentId) -> Result<Option<Address>, ReadError> {
        let found = self.select(|tables| tables.agents.lookup(agent_key(agent)))?;
        let Some(row) = found.row()? else {
            return Ok(None);
        };
        let (_, row) = split_stamp("agents", row.value())?;
        Ok(Some(decode_agent(row)?.address))
    }
}

impl StoredLedger {
    /// What the other ledgers of its node need for [`Self::with_sealing`].
    #[must_use]
    pub const fn sealing(&self) -> &Sealing {
        &self.sealing
    }

    /// This handle with the keys of its node.
    #[must_use]
    pub fn with_sealing(mut self, sealing: Sealing) -> Self {
        self.sealing = sealing;
        self
    }

    /// The address of an agent or a shard, if any tenant has a key.
    pub(super) fn owner(&self, agent: AgentId) -> Result<Option<Address>, LedgerError> {
        let Some(own) = self.sealing.in_use() else {
            return Ok(None);
        };
        let owners = || own.owners.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = owners().get(&agent) {
            return Ok(Some(known.clone()));
        }
        // SECURITY: nothing is written for an agent whose class is unknown.
        let address = self.read(|reader| reader.address_of(agent))?;
        let (address, mut owners) = (address.ok_or(LedgerError::AgentRemoved)?, owners());
        if owners.len() >= OWNERS_MAX {
            owners.clear();
        }
        owners.insert(agent, address.clone());
        Ok(Some(address))
    }

    /// Seals the values that an agent, or an entity of this shard, writes.
    pub(super) fn seal_writes(
        &self,
        agent: AgentId,
        writes: &mut Writes,
    ) -> Result<(), LedgerError> {
        if writes.values().flatten().all(Vec::is_empty) {
            return Ok(());
        }
        let owner = self.owner(agent)?;
        (self.sealing).seal_values(owner.as_ref(), writes.values_mut().flatten())
    }

    /// The digests of a key's value and of its stored form, if these differ. The writer compares the second.
    pub(super) fn digests(
        &self,
        agent: AgentId,
        key: &str,
    ) -> Result<Option<(Digest, Digest)>, LedgerError> {
        let stored = self.read(|reader| reader.kv_get(agent, key))?;
        let stored = stored.unwrap_or_default();
        let value = self.sealing.open(&stored)?;
        Ok(value.map(|value| (Digest::of(&value), Digest::of(&stored))))
    }
}
