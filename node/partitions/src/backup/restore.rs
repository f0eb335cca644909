//! The steps of a restore, on the leader of the control group. Agents are staged in their partitions, and all start with one
//! transaction of the directory. A restore that fails before it can be repeated.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use caxton_access::state::{Access, RestoreReport, Wanted};
use caxton_actors::{
    ports::{Digest, LedgerError, PartitionId},
    registry::RegistryError,
};
use caxton_capabilities::{Address, AgentId};
use caxton_metadata::{AgentRow, Change, Constraint};
use caxton_store::{AgentPart, DeadLetterFilter, FoundLetter, UNNUMBERED};
use futures_util::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use serde::{Deserialize, Serialize};

use super::{
    entity::EntityImport,
    format::{DeviceRows, group_id},
};
use crate::{
    calls::{HostCall, PartitionError},
    entries::row_name,
    imports::Arrival,
    partitions::Partitions,
    placement::Placement,
    service::wire::{decode, encode},
    splits::Placed,
    transfer,
};

/// Agents that are imported at the same time.
const AT_ONCE: usize = 16;
const LETTERS_AT_ONCE: usize = 256;

/// A part of an agent.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Import {
    pub(super) agent: Address,
    pub(super) id: AgentId,
    pub(super) constraint: Constraint,
    /// A program that the copies must have.
    pub(super) program: Option<Digest>,
    pub(super) part: AgentPart,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Step {
    /// Followed by the access state of the control group with this id. The answer is the report. With `true`, nothing is changed.
    Access([u8; 8], Wanted, bool),
    /// The answer is a sequence with the address and the entry of each complete agent.
    Import(Vec<Import>),
    /// Followed by all those answers.
    Finish,
    /// Changes nothing. The answer lists the agents that exist and have lost no shard; the others must have a node. May be
    /// followed by a list of their shards, each with the id of its agent.
    Check(Vec<(Address, Constraint)>),
    /// Keys of remote agents of the control group with this id.
    Devices([u8; 8], DeviceRows),
    /// A whole entity for an agent that exists. It needs no other step.
    Entity(Box<EntityImport>),
    /// Followed by a program. It changes nothing that an operator sees, and is possible during a freeze, unlike an upload.
    Program,
}

/// The result of a step.
#[derive(Debug)]
pub enum Restored {
    /// The answer for the client.
    Answer(Vec<u8>),
    /// The caller must restore the wanted rows of this access state, and answer with [`Restored::report`].
    Access {
        backup: Box<Access>,
        wanted: Wanted,
        /// Whether the backup is one of this cluster.
        is_own: bool,
        is_dry_run: bool,
    },
    /// The caller must compile and store this program.
    Program(Arc<[u8]>),
    /// The caller must add these keys of remote agents of another cluster.
    Devices(DeviceRows),
    /// This many agents run.
    Finished(Vec<Address>),
    /// This entity exists again.
    Entity(Address),
}

impl Restored {
    /// The answer to a step with the access state.
    pub fn report(report: &RestoreReport) -> Vec<u8> {
        encode(report, &[])
    }
}

fn unplaced(agent: &Address, error: PartitionError) -> PartitionError {
    match error {
        PartitionError::Invalid(reason) => PartitionError::Invalid(format!(
            "agent `{agent}`: {reason}; or restore with --anywhere"
        )),
        other => other,
    }
}

fn export(bytes: &[u8]) -> Result<Box<Access>, PartitionError> {
    let invalid = |error| PartitionError::Invalid(format!("invalid access state: {error}"));
    Access::decode(bytes).map(Box::new).map_err(invalid)
}

impl Partitions {
    /// Performs a step of a restore.
    pub async fn restore(self: &Arc<Self>, step: &[u8]) -> Result<Restored, PartitionError> {
        let (step, rest) = decode(step).map_err(PartitionError::Invalid)?;
        let own = group_id(self.parts.control.group());
        match step {
            Step::Access(group, wanted, is_dry_run) => Ok(Restored::Access {
                backup: export(rest)?,
                wanted,
                is_own: group == own,
                is_dry_run,
            }),
            Step::Program => Ok(Restored::Program(rest.into())),
            // SECURITY: this cluster has deleted the key of a device with its agent, perhaps because it was stolen.
            Step::Devices(group, _) if group == own => Ok(Restored::Answer(Vec::new())),
            Step::Devices(_, rows) => Ok(Restored::Devices(rows)),
            Step::Import(imports) => {
                let mut by_agent: BTreeMap<AgentId, Vec<Import>> = BTreeMap::new();
                for import in imports {
                    by_agent.entry(import.id).or_default().push(import);
                }
                let imported =
                    stream::iter(by_agent.into_values()).map(|parts| self.import_parts(parts));
                Ok(Restored::Answer(
                    imported.buffer_unordered(AT_ONCE).try_concat().await?,
                ))
            }
            Step::Check(agents) => self.existing(agents, rest).await.map(Restored::Answer),
            Step::Entity(import) => self.restore_entity(import).await,
            Step::Finish => self.finish_restore(rest).await.map(Restored::Finished),
        }
    }

    /// Whether a partition has this very agent or shard, and not only one with its name.
    fn has_survived(&self, address: &Address, id: AgentId) -> bool {
        let (entry, _) = self.entry(address);
        entry.is_some_and(|entry| entry.id == id && entry.partition.is_some())
    }

    fn is_taken(&self, address: &Address) -> bool {
        self.refuse_taken(address, self.entry(address).0.as_ref(), None)
            .is_err()
    }

    async fn existing(
        &self,
        agents: Vec<(Address, Constraint)>,
        shards: &[u8],
    ) -> Result<Vec<u8>, PartitionError> {
        let shards: Vec<(Address, AgentId)> = match shards {
            [] => Vec::new(),
            bytes => decode(bytes).map_err(PartitionError::Invalid)?.0,
        };
        // This node's copy of the directory can still have an agent that was deleted, and the restore would leave that agent out.
        let is_any_taken = agents.iter().any(|(agent, _)| self.is_taken(agent));
        if is_any_taken && !self.parts.control.refresh().await {
            let reason = "this node cannot confirm which agents exist, because it reaches no leader of the control group";
            return Err(PartitionError::Unavailable(reason.to_owned()));
        }
        let incomplete: BTreeSet<Address> = shards
            .iter()
            .filter(|(shard, id)| {
                self.has_survived(&shard.without_entity(), *id) && !self.is_taken(shard)
            })
            .map(|(shard, _)| shard.without_entity().into_owned())
            .collect();
        let (mut existing, mut checked) = (Vec::new(), Vec::new());
        for (agent, constraint) in agents {
            if self.is_taken(&agent) && !incomplete.contains(&agent) {
                existing.push(agent);
            } else if !checked.contains(&constraint) {
                let checking = self.check(&constraint).await;
                checking.map_err(|error| unplaced(&agent, error))?;
                checked.push(constraint);
            }
        }
        Ok(encode(&existing, &[]))
    }

    async fn import_parts(self: &Arc<Self>, parts: Vec<Import>) -> Result<Vec<u8>, PartitionError> {
        let mut entries = Vec::new();
        for Import {
            agent,
            id,
            constraint,
            program,
            part,
        } in parts
        {
            // An agent and its shards can be lost separately. The survivors are newer than the backup.
            if self.has_survived(&agent, id) {
                continue;
            }
            self.refuse_taken(&agent, self.entry(&agent).0.as_ref(), None)
                .map_err(RegistryError::from)?;
            let placement = Placement {
                constraint,
                spread: false,
            };
            let partition = self.place(&agent, &placement).await;
            let partition = partition.map_err(|error| unplaced(&agent, error))?;
            if let Some(program) = program {
                self.distribute(partition, program).await?;
            }
            let arrival = Arrival {
                placed: Placed::by(&placement),
                holder: None,
            };
            let arrival = matches!(part, AgentPart::Begin).then(|| (agent.clone(), arrival));
            let import = transfer::Import {
                agent,
                id,
                attempt: UNNUMBERED,
                part,
            };
            let call = HostCall::Import(partition, vec![import], Vec::from_iter(arrival));
            entries.extend(self.call_leader(partition, &call).await?);
        }
        Ok(entries)
    }

    /// Purges the dead letters that a deleted agent has left in the ledger of this node, if its restore has brought them into a
    /// partition that this node leads. Replaying both would deliver the message twice.
    async fn purge_copied_letters(
        &self,
        restored: &BTreeSet<(PartitionId, Address)>,
    ) -> Result<(), LedgerError> {
        let led = restored.iter().filter_map(|(partition, agent)| {
            Some((agent, self.led(*partition).ok()?.ledger.clone()))
        });
        let (led, own, mut after) = (BTreeMap::from_iter(led), &self.parts.store, None);
        loop {
            let scan =
                own.scan_dead_letters(&DeadLetterFilter::default(), after, LETTERS_AT_ONCE)?;
            let is_copied = |letter: &&FoundLetter| {
                let ledger = letter.receiver.as_ref().and_then(|to| led.get(&*to.unit()));
                ledger
                    .is_some_and(|ledger| matches!(ledger.dead_letter(letter.message), Ok(Some(_))))
            };
            let copied = scan.found.iter().filter(is_copied);
            let copied = Vec::from_iter(copied.map(|letter| letter.message));
            own.purge_dead_letters(&copied).await?;
            after = scan.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    async fn finish_restore(
        self: &Arc<Self>,
        mut entries: &[u8],
    ) -> Result<Vec<Address>, PartitionError> {
        let (mut change, mut agents) = (Change::default(), BTreeSet::new());
        while !entries.is_empty() {
            let ((agent, entry), rest): ((Address, Vec<u8>), _) =
                decode(entries).map_err(PartitionError::Invalid)?;
            let partition = AgentRow::decode(&entry).ok().and_then(|row| row.partition);
            let partition = partition.ok_or_else(|| {
                PartitionError::Invalid(format!("agent `{agent}` was not imported"))
            })?;
            let (existing, revision) = self.entry(&agent);
            self.refuse_taken(&agent, existing.as_ref(), None)
                .map_err(RegistryError::from)?;
            change.conditions.push((row_name(&agent), revision));
            change.writes.push((row_name(&agent), Some(entry)));
            agents.insert((partition.id, agent));
            entries = rest;
        }
        if !agents.is_empty() {
            let committed = self.service.cluster().commit(change).await;
            committed.map_err(|error| PartitionError::Unavailable(error.to_string()))?;
        }
        for some in agents.iter().collect::<Vec<_>>().chunks(AT_ONCE) {
            let calls: Vec<_> = some
                .iter()
                .map(|(partition, agent)| {
                    (*partition, HostCall::Promote(*partition, agent.clone()))
                })
                .collect();
            try_join_all(
                calls
                    .iter()
                    .map(|(partition, call)| self.call_leader(*partition, call)),
            )
            .await?;
        }
        self.purge_copied_letters(&agents)
            .await
            .map_err(RegistryError::from)?;
        let agents = agents
            .iter()
            .map(|(_, one)| one.without_entity().into_owned());
        Ok(Vec::from_iter(agents.collect::<BTreeSet<_>>()))
    }
}
