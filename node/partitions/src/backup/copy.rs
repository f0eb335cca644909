//! Restores an agent under another name, so that its data of the backup can be compared with that of the live agent.
//!
//! The copy is a new agent, and is stopped. It has the keys and entities of the original, but nothing that would act: no messages,
//! runs, timers, schedules, subscriptions or services. Its version has neither the original's token nor its signature, which both
//! name the original.

use std::collections::{BTreeMap, BTreeSet};

use caxton_actors::{
    conversation::RESERVED,
    ports::{AgentRecord, Desired, EntityRecord, Ids as _, Version, unix_ms},
};
use caxton_capabilities::{Address, AgentId, Triggers};
use caxton_environment::Environment;
use caxton_store::{AgentPart, EntityPart};

use super::{
    archive::{Archive, ArchiveError, Contents, SendStep},
    restore::Step,
};
use crate::service::wire::encode;

impl Archive {
    /// The step that asks whether the name of a copy of `source` is taken, and refuses a placement that no node meets.
    pub fn copy_question(
        &self,
        source: &Address,
        copy: &Address,
        anywhere: bool,
    ) -> Result<Vec<u8>, ArchiveError> {
        let records = self.records(&BTreeSet::from([source.clone()]));
        let own = records
            .values()
            .find(|(record, _)| record.address == *source);
        let Some((_, ledger)) = own.filter(|(record, _)| {
            record
                .current_version()
                .is_some_and(|version| !version.is_remote())
        }) else {
            let reason =
                format!("agent `{source}` is a remote agent, or the backup has only its entities");
            return Err(ArchiveError::Source(reason));
        };
        let constraint = (!anywhere).then(|| ledger.constraint.clone());
        Ok(encode(
            &Step::Check(vec![(copy.clone(), constraint.unwrap_or_default())]),
            &[],
        ))
    }

    /// Sends the steps that restore `source` as `copy`, after its programs.
    pub fn send_copy(
        &self,
        source: &Address,
        copy: &Address,
        anywhere: bool,
        send: SendStep<'_>,
    ) -> Result<Contents, ArchiveError> {
        let environment = Environment::new();
        let (id, now_ms) = (environment.agent(), unix_ms(environment.now()));
        let originals = self.records(&BTreeSet::from([source.clone()]));
        let copies = originals
            .values()
            .map(|(original, ledger)| (*original, copied(original, copy, id, now_ms), *ledger));
        let copies = Vec::from_iter(copies);
        let agents = BTreeMap::from_iter(
            copies
                .iter()
                .map(|(_, record, ledger)| (record.id, (record, *ledger))),
        );
        Self::import(&agents, anywhere, send, |sink| {
            for (original, record, ledger) in &copies {
                let mut deleted = BTreeSet::new();
                ledger.view.export_agents(
                    std::slice::from_ref(*original),
                    &mut |_original, part| {
                        data_of(part, &mut deleted, now_ms)
                            .map_or(Ok(()), |part| sink(record.id, part))
                    },
                )?;
                sink(record.id, AgentPart::record(record)?)?;
            }
            Ok(())
        })
    }
}

/// The record of the copy of an agent or shard.
fn copied(original: &AgentRecord, copy: &Address, id: AgentId, now_ms: u64) -> AgentRecord {
    let shard = original.address.shard;
    let version = original.current_version().map(|version| Version {
        token: Vec::new(),
        manifest: Vec::new(),
        services: Vec::new(),
        triggers: Triggers::default(),
        ..version.clone()
    });
    AgentRecord {
        id: shard.map_or(id, |shard| shard.id(id)),
        address: Address {
            shard,
            ..copy.clone()
        },
        created_ms: now_ms,
        desired: Desired::Stopped,
        versions: Vec::from_iter(version),
        subscribed: BTreeSet::new(),
        entity_topics: BTreeSet::new(),
        canary: None,
        last_canary: None,
        ..original.clone()
    }
}

/// The program's own data in a part. `deleted` collects the entities that were being deleted.
fn data_of(
    part: AgentPart,
    deleted: &mut BTreeSet<caxton_capabilities::EntityId>,
    now_ms: u64,
) -> Option<AgentPart> {
    match part {
        AgentPart::Begin => Some(part),
        AgentPart::Keys(mut keys) => {
            keys.retain(|(key, _)| !key.starts_with(RESERVED));
            Some(AgentPart::Keys(keys))
        }
        AgentPart::Entities(mut parts) => {
            parts.retain_mut(|(id, part)| match part {
                EntityPart::Record(record) if record.deletion.is_some() => {
                    !deleted.insert(id.clone())
                }
                EntityPart::Record(record) => {
                    *record = EntityRecord {
                        used_ms: now_ms,
                        wake_ms: None,
                        ..*record
                    };
                    true
                }
                EntityPart::Key(key, _) => !key.starts_with(RESERVED) && !deleted.contains(id),
            });
            Some(AgentPart::Entities(parts))
        }
        AgentPart::Messages(_)
        | AgentPart::Requests(_)
        | AgentPart::Letters(_)
        | AgentPart::Arrivals(_)
        | AgentPart::Record(_)
        | AgentPart::Sequence(_) => None,
    }
}
