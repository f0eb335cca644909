//! The entities of an agent that moves into another ledger, or is restored from a backup.

use caxton_actors::{
    own_keys::Writes,
    ports::{EntityRecord, EntityRef, Ledger as _, LedgerError},
};
use caxton_capabilities::{AgentId, EntityId, MessageId};
use serde::{Deserialize, Serialize};

use crate::{
    agent_parts::AgentPart,
    handle::StoredLedger,
    parts::{Batches, PartSink},
    tables::{IdKey, agent_key, agent_of},
    transaction::{Applied, Group},
};

/// Entities that are listed at once.
const PAGE: usize = 1_024;

/// A part of an entity. Its messages are among those of its agent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum EntityPart {
    /// Its record, which comes before its keys.
    Record(EntityRecord),
    /// A key with its value.
    Key(String, Vec<u8>),
}

impl EntityPart {
    pub(crate) const fn bytes(&self) -> usize {
        match self {
            Self::Record(_) => 0,
            Self::Key(key, value) => key.len() + value.len(),
        }
    }
}

impl StoredLedger {
    /// Passes the entities of an agent to `sink`, and adds the ids of their messages to `ids`.
    pub(crate) fn export_entities<E: From<LedgerError>>(
        &self,
        agent: AgentId,
        ids: &mut Vec<MessageId>,
        sink: PartSink<'_, E>,
    ) -> Result<(), E> {
        let (mut parts, mut messages) = (
            Batches::new(AgentPart::Entities),
            Batches::new(AgentPart::Messages),
        );
        let mut after: Option<EntityId> = None;
        loop {
            let page = self.entities(agent, "", after.as_ref().map(EntityId::as_str), PAGE)?;
            if page.is_empty() {
                return parts.flush(sink).and_then(|()| messages.flush(sink));
            }
            for (id, record) in page {
                let key = EntityRef {
                    agent,
                    id: id.clone(),
                }
                .key();
                let mut add = |part: EntityPart| {
                    let bytes = id.as_str().len() + part.bytes();
                    parts.add(agent, (id.clone(), part), bytes, sink)
                };
                if record.deletion.is_none() {
                    add(EntityPart::Record(record))?;
                    self.each_key(key, |name, value| add(EntityPart::Key(name, value)))?;
                }
                self.export_messages(agent, key, &mut messages, ids, sink)?;
                after = Some(id);
            }
        }
    }
}

impl Group<'_> {
    pub(crate) fn import_entities(
        &mut self,
        agent: &IdKey,
        parts: &[(EntityId, EntityPart)],
    ) -> Applied<()> {
        for (id, part) in parts {
            let entity = EntityRef {
                agent: agent_of(agent),
                id: id.clone(),
            };
            match part {
                EntityPart::Record(record) => {
                    self.put_record(&entity, self.entity_record(&entity)?, Some(*record))?
                }
                EntityPart::Key(name, value) => {
                    let (key, writes) = (
                        agent_key(entity.key()),
                        Writes::from([(name.clone(), Some(value.clone()))]),
                    );
                    // An error leaves the earlier parts. They are deleted with the staged agent.
                    let usage = self.usage_after(&key, &writes)?;
                    self.write_entity_keys(&entity, &key, &writes, usage)?;
                }
            }
        }
        Ok(())
    }
}
