//! Restores one entity into an agent that exists: in one step, which the leader of the control group passes to the node of its shard.

use std::{fmt::Display, sync::Arc};

use caxton_actors::{
    conversation::RESERVED,
    envelope::Envelope,
    own_keys::TOPICS,
    ports::{EntityRef, LedgerError},
    shards::{RestoreError, RestoredEntity},
};
use caxton_capabilities::{Address, Name};
use caxton_store::{AgentPart, SavedEntity};
use serde::{Deserialize, Serialize};

use super::{
    archive::{Archive, ArchiveError, Contents},
    restore::{Restored, Step},
};
use crate::{
    calls::{HostCall, LEADER_WITHIN, PartitionError},
    partitions::Partitions,
    ports::{CallError, Refusal},
    service::wire::encode,
};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct EntityImport {
    address: Address,
    saved: SavedEntity,
    is_dry_run: bool,
}

fn not_restored(entity: &Address, reason: impl Display) -> String {
    format!("entity `{entity}` cannot be restored: {reason}")
}

fn check_size(entity: &Address, saved: &SavedEntity) -> Result<(), String> {
    if saved.bytes() <= SavedEntity::BYTES_MAX {
        return Ok(());
    }
    Err(format!(
        "entity `{entity}` has more than {} MiB of keys and messages: it can be restored only with its whole agent, into a cluster without that agent",
        SavedEntity::BYTES_MAX >> 20
    ))
}

impl Archive {
    /// The step that restores an entity, or only checks that it can; `None` if the backup lacks it. The answer to the step is empty
    /// unless the entity exists.
    pub fn entity_step(
        &self,
        address: &Address,
        is_dry_run: bool,
    ) -> Result<Option<(Vec<u8>, Contents)>, ArchiveError> {
        let shard = address.unit();
        let found = self.ledgers.iter().find_map(|ledger| {
            let record = ledger.agents.iter().find(|one| one.address == *shard)?;
            Some((&ledger.view, record, address.entity.clone()?))
        });
        let Some((view, record, id)) = found else {
            return Ok(None);
        };
        let agent = record.id;
        let Some(mut saved) = view.saved_entity(&EntityRef { agent, id }, address)? else {
            return Ok(None);
        };
        let received = view.received(std::slice::from_ref(record))?;
        let unsent = |message: &Envelope| {
            let is_own = message.receiver.as_agent() == Some(address);
            Ok::<_, LedgerError>((is_own && !received.has(agent, message)?).then_some(agent))
        };
        for ledger in &self.ledgers {
            ledger
                .view
                .export_outboxes::<LedgerError>(&unsent, &mut |_shard, part| {
                    if let AgentPart::Messages(messages) = part {
                        saved.messages.extend(messages);
                    }
                    Ok(())
                })?;
        }
        if saved.bytes() > SavedEntity::BYTES_MAX {
            caxton_actors::runs::remove_expiring(&mut saved.keys);
        }
        check_size(address, &saved).map_err(ArchiveError::Source)?;
        let contents = Contents {
            keys: saved
                .keys
                .keys()
                .filter(|key| !key.starts_with(RESERVED))
                .count(),
            messages: saved.messages.len(),
            ..Contents::default()
        };
        let import = EntityImport {
            address: address.clone(),
            saved,
            is_dry_run,
        };
        Ok(Some((
            encode(&Step::Entity(Box::new(import)), &[]),
            contents,
        )))
    }
}

impl Partitions {
    pub(super) async fn restore_entity(
        self: &Arc<Self>,
        import: Box<EntityImport>,
    ) -> Result<Restored, PartitionError> {
        let (address, is_dry_run) = (import.address.clone(), import.is_dry_run);
        check_size(&address, &import.saved).map_err(PartitionError::Invalid)?;
        let Some(entry) = self.entry(&address.unit()).0 else {
            let agent = address.without_entity();
            let reason = if self.entry(&agent).0.is_some() {
                format!(
                    "agent `{agent}` has no shard for it: restore the agent if it has lost one, or else deploy it with --entities"
                )
            } else {
                format!("its agent does not exist: restore it with --agent {agent}")
            };
            return Err(PartitionError::Conflict(not_restored(&address, reason)));
        };
        let call = HostCall::RestoreEntity(import);
        let answer = match entry.partition {
            Some(partition) => self.call_leader(partition.id, &call).await?,
            None => self.call_pinned(&entry.node, &call).await?,
        };
        Ok(if answer.is_empty() && !is_dry_run {
            Restored::Entity(address)
        } else {
            Restored::Answer(answer)
        })
    }

    async fn call_pinned(
        self: &Arc<Self>,
        node: &str,
        call: &HostCall,
    ) -> Result<Vec<u8>, PartitionError> {
        let unavailable = || {
            PartitionError::Unavailable(format!(
                "node `{node}`, to which the agent is pinned, is not ready: repeat the restore"
            ))
        };
        let name = node.parse::<Name>().map_err(|_invalid| unavailable())?;
        match self.call(&name, LEADER_WITHIN, call).await {
            Err(CallError::Refused(Refusal::Other(reason))) => {
                Err(PartitionError::Conflict(reason))
            }
            answer => answer.map_err(|_unreached| unavailable()),
        }
    }

    /// Adds an entity to a shard of this node.
    pub(crate) async fn import_entity(
        &self,
        from: &Name,
        import: EntityImport,
    ) -> Result<Vec<u8>, Refusal> {
        // SECURITY: no other member may write the keys of any agent.
        if self.service.cluster().leader().as_ref() != Some(from) {
            return Err("the leader of the control group has changed: repeat the restore".into());
        }
        let EntityImport {
            address,
            saved,
            is_dry_run,
        } = import;
        let id = address.entity.clone().ok_or("the step names no entity")?;
        let gateway = &self.gateway;
        let shard = gateway.routes().get(&address);
        let shard = shard
            .filter(|port| port.home.is_open())
            .ok_or(Refusal::NotLeader)?;
        if shard.is_moving() {
            return Err(not_restored(&address, "its shard is moving: repeat the restore").into());
        }
        let ledger = match shard.home.partition() {
            Some(partition) => self.led(partition)?.ledger.clone(),
            None => self.pinned().ledger,
        };
        let entity = RestoredEntity {
            id: id.clone(),
            format: saved.record.format,
            topics: saved
                .keys
                .keys()
                .filter_map(|key| key.strip_prefix(TOPICS)?.parse().ok())
                .collect(),
        };
        let stored = EntityRef {
            agent: shard.id,
            id,
        };
        let commit = (!is_dry_run).then(|| ledger.restore_entity(stored, address.clone(), saved));
        match gateway.restore_entity(shard, entity, commit).await {
            Ok(true) => Ok(Vec::new()),
            Ok(false) => Ok(vec![1]),
            Err(RestoreError::Ledger(LedgerError::Busy)) => Err(Refusal::NotLeader),
            Err(error) => Err(not_restored(&address, error).into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use caxton_actors::ports::EntityRecord;

    use super::*;

    #[test]
    fn entity_above_the_size_limit_is_refused() {
        let with_value = |bytes| SavedEntity {
            record: EntityRecord {
                created_ms: 0,
                used_ms: 0,
                format: None,
                wake_ms: None,
                deletion: None,
            },
            keys: [("key".to_owned(), Some(vec![0; bytes]))].into(),
            messages: Vec::new(),
            idempotency_keys: Vec::new(),
        };
        let (address, room) = (
            "acme/chat"
                .parse::<Address>()
                .unwrap()
                .with_entity("ann".parse().unwrap()),
            SavedEntity::BYTES_MAX - with_value(0).bytes(),
        );
        assert_eq!(check_size(&address, &with_value(room)), Ok(()));
        let refusal = check_size(&address, &with_value(room + 1)).unwrap_err();
        assert!(refusal.contains("more than 16 MiB"), "{refusal}");
    }
}
