//! Turns the backups that were read into the steps of a restore.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    os::unix::fs::FileExt as _,
};

use caxton_access::state::Access;
use caxton_actors::{
    conversation::RESERVED,
    ports::{AgentRecord, Digest, LedgerError},
};
use caxton_capabilities::{Address, AgentId};
use caxton_files::DataFile;
use caxton_metadata::Constraint;
use caxton_store::{
    AgentPart, EntityPart, StoredLedger,
    copies::{Copies, CopyError},
};

use super::{
    format::{DeviceRows, Header},
    restore::{Import, Step},
};
use crate::service::wire::{decode, encode};

/// A step ends with the part that makes it this large.
const STEP_BYTES: usize = 2 << 20;

/// A backup cannot be written, read or restored.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("the backup is damaged: {0}")]
    Damaged(String),
    #[error(
        "the backup has format {0}: restore it with the version of Caxton that took it, or a later one"
    )]
    Format(u8),
    /// What it is taken from cannot be read.
    #[error("{0}")]
    Source(String),
    /// The receiver of a piece has ended the restore.
    #[error("the restore was ended")]
    Ended,
}

impl From<LedgerError> for ArchiveError {
    fn from(error: LedgerError) -> Self {
        Self::Damaged(error.to_string())
    }
}

impl From<CopyError> for ArchiveError {
    fn from(error: CopyError) -> Self {
        match error {
            CopyError::Entry(reason) => Self::Damaged(reason),
            CopyError::Database(reason) => io::Error::other(format!(
                "the temporary database cannot be written: {reason}"
            ))
            .into(),
        }
    }
}

/// A request of a restore.
#[derive(Debug)]
pub enum Piece {
    /// A program, to be uploaded.
    Program(Vec<u8>),
    /// A body for [`Partitions::restore`](crate::Partitions::restore).
    Step(Vec<u8>),
}

/// What a restore has sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    pub agents: usize,
    /// Those that were restored without their agent.
    pub entities: usize,
    pub keys: usize,
    pub messages: usize,
    pub dead_letters: usize,
    pub programs: usize,
}

#[derive(Debug)]
pub(super) struct ArchivedLedger {
    pub(super) constraint: Constraint,
    pub(super) view: StoredLedger,
    pub(super) agents: Vec<AgentRecord>,
}

/// Backups of one cluster that were read completely.
#[derive(Debug)]
pub struct Archive {
    pub header: Header,
    pub(super) access: Vec<u8>,
    pub(super) devices: DeviceRows,
    /// Empty unless the backup was taken with the certificate authority.
    pub authority: caxton_cluster::ca::AuthorityFiles,
    pub(super) ledgers: Vec<ArchivedLedger>,
    /// The offset and the length of each program in its file.
    pub(super) programs: (DataFile, BTreeMap<Digest, (u64, usize)>),
    pub(super) _database: Copies,
}

/// Bytes of access rows that one step adds, in one transaction.
const ACCESS_PART_BYTES: usize = 2 << 20;

/// Keys of remote agents that one step adds, in one transaction.
const DEVICES_AT_ONCE: usize = 8_192;

impl Archive {
    /// The addresses of its agents, also of those of which it has only shards.
    pub fn agents(&self) -> BTreeSet<Address> {
        self.ledgers
            .iter()
            .flat_map(|ledger| &ledger.agents)
            .map(|agent| agent.address.without_entity().into_owned())
            .collect()
    }

    /// Restores all its agents into nothing.
    pub fn trial(&self) -> Result<Contents, ArchiveError> {
        self.restore(&self.agents(), false, &mut |_piece| Ok(Vec::new()))
    }

    /// Leaves its secrets, models, tools, databases and webhooks out of a restore.
    pub fn omit_external(&mut self) {
        if let Ok(mut access) = Access::decode(&self.access) {
            (
                access.secrets,
                access.models,
                access.tools,
                access.databases,
                access.hooks,
            ) = Default::default();
            self.access = access.encode();
        }
    }

    /// The step that must precede the content of these agents or entities, if any of them has a class or its tenant a key. With the id
    /// of the key-encryption key that their restricted content needs.
    pub fn classes_step<'a>(
        &self,
        wanted: impl Iterator<Item = &'a Address>,
    ) -> Option<(Vec<u8>, Option<String>)> {
        let export = Access::decode(&self.access).ok()?.classes_of(wanted);
        let key = export.sealed_tenant_keys().next();
        let key = key.map(|(_, sealed)| sealed.kek.clone());
        (export != Access::default()).then(|| (encode(&Step::Classes, &export.encode()), key))
    }

    /// The step that asks which of the `wanted` agents exist, and refuses a placement of the others that no node meets.
    pub fn question(&self, wanted: &BTreeSet<Address>, anywhere: bool) -> Vec<u8> {
        let (mut agents, mut shards) = (BTreeMap::new(), Vec::new());
        let remote: BTreeSet<_> = self.devices.iter().map(|(agent, _)| agent).collect();
        for ledger in &self.ledgers {
            let constraint = Some(&ledger.constraint).filter(|_| !anywhere);
            for record in &ledger.agents {
                let agent = record.address.without_entity().into_owned();
                if !wanted.contains(&agent) {
                    continue;
                }
                // SECURITY: a lost shard must not bring back the key of a stolen device.
                if record.address.shard.is_some() && !remote.contains(&agent.to_string()) {
                    shards.push((&record.address, record.agent_id()));
                }
                if record.address.shard.is_none() || !agents.contains_key(&agent) {
                    agents.insert(agent, constraint.cloned().unwrap_or_default());
                }
            }
        }
        encode(&Step::Check(Vec::from_iter(agents)), &encode(&shards, &[]))
    }

    /// The agents in the answer to [`Self::question`].
    pub fn existing(answer: &[u8]) -> Result<Vec<Address>, ArchiveError> {
        Ok(decode(answer).map_err(ArchiveError::Source)?.0)
    }

    /// Passes the requests that restore the `wanted` agents to `send`, which returns each answer. With `anywhere` they lose their
    /// constraints.
    pub fn restore(
        &self,
        wanted: &BTreeSet<Address>,
        anywhere: bool,
        send: &mut dyn FnMut(Piece) -> Result<Vec<u8>, ArchiveError>,
    ) -> Result<Contents, ArchiveError> {
        let mut agents = BTreeMap::new();
        for ledger in &self.ledgers {
            agents.extend(
                ledger
                    .agents
                    .iter()
                    .filter(|agent| wanted.contains(&*agent.address.without_entity()))
                    .map(|agent| (agent.id, (agent, ledger))),
            );
        }
        let access = Access::decode(&self.access).map_err(|error| error.to_string());
        let parts = access.and_then(|access| {
            access
                .split(ACCESS_PART_BYTES)
                .map_err(|error| error.to_string())
        });
        for part in parts.map_err(ArchiveError::Source)? {
            send(Piece::Step(encode(&Step::Access(self.header.group), &part)))?;
        }
        let mut contents = Contents {
            agents: agents
                .values()
                .filter(|(agent, _)| agent.address.shard.is_none())
                .count(),
            ..Contents::default()
        };
        let programs: BTreeSet<_> = agents
            .values()
            .flat_map(|(agent, _)| &agent.versions)
            .map(|version| version.program)
            .collect();
        for (offset, length) in programs
            .iter()
            .filter_map(|program| self.programs.1.get(program))
        {
            let mut program = vec![0; *length];
            self.programs.0.read_exact_at(&mut program, *offset)?;
            send(Piece::Program(program))?;
            contents.programs += 1;
        }

        let (mut imports, mut bytes, mut entries) = (Vec::new(), 0, Vec::new());
        let mut flush = |imports: &mut Vec<Import>| {
            entries.push(send(Piece::Step(encode(
                &Step::Import(std::mem::take(imports)),
                &[],
            )))?);
            Ok::<_, ArchiveError>(())
        };
        self.export(&agents, &mut |id, part| {
            let Some((agent, ledger)) = agents.get(&id) else {
                return Ok(());
            };
            match &part {
                AgentPart::Keys(keys) => { contents.keys += keys.iter().filter(|(key, _)| !key.starts_with(RESERVED)).count(); }
                AgentPart::Entities(parts) => {
                    let keys = parts
                        .iter()
                        .filter(|(_, part)| matches!(part, EntityPart::Key(key, _) if !key.starts_with(RESERVED)));
                    contents.keys += keys.count();
                }
                AgentPart::Messages(messages) => contents.messages += messages.len(),
                AgentPart::Letters(letters) => contents.dead_letters += letters.len(),
                AgentPart::Begin
                | AgentPart::Requests(_)
                | AgentPart::Arrivals(_)
                | AgentPart::Sequence(_)
                | AgentPart::Record(_) => {}
            }
            bytes += part.bytes();
            let constraint = if anywhere {
                Constraint::default()
            } else {
                ledger.constraint.clone()
            };
            let programs = agent
                .current_version()
                .and_then(|version| version.stored_program())
                .filter(|_| matches!(part, AgentPart::Record(_)));
            imports.push(Import {
                agent: agent.address.clone(),
                id,
                constraint,
                program: programs,
                part,
            });
            if bytes < STEP_BYTES {
                return Ok(());
            }
            bytes = 0;
            flush(&mut imports)
        })?;
        flush(&mut imports)?;
        send(Piece::Step(encode(&Step::Finish, &entries.concat())))?;
        // SECURITY: an agent that exists already may lack a key because its device was stolen.
        let mut devices = self.devices.clone();
        devices.retain(|(agent, _)| {
            agent
                .parse::<Address>()
                .is_ok_and(|agent| wanted.contains(&agent))
        });
        for some in devices.chunks(DEVICES_AT_ONCE) {
            send(Piece::Step(encode(
                &Step::Devices(self.header.group, some.to_vec()),
                &[],
            )))?;
        }
        Ok(contents)
    }

    /// Passes the parts of these agents to `sink`, their records last.
    fn export(
        &self,
        agents: &BTreeMap<AgentId, (&AgentRecord, &ArchivedLedger)>,
        sink: &mut dyn FnMut(AgentId, AgentPart) -> Result<(), ArchiveError>,
    ) -> Result<(), ArchiveError> {
        for ledger in &self.ledgers {
            let own: Vec<_> = ledger
                .agents
                .iter()
                .filter(|agent| agents.contains_key(&agent.id))
                .cloned()
                .collect();
            ledger.view.export_agents(&own, sink)?;
        }
        let by_address: BTreeMap<_, _> = agents
            .values()
            .map(|(agent, ledger)| (agent.address.clone(), (agent.id, &ledger.view)))
            .collect();
        // Behind the messages that their receivers have: an outbox sends in order.
        let unsent = |message: &caxton_actors::envelope::Envelope| match message
            .receiver
            .as_agent()
            .and_then(|agent| by_address.get(&*agent.unit()))
        {
            Some((id, view)) => Ok((!view.has_received(message.id)?).then_some(*id)),
            None => Ok(None),
        };
        for ledger in &self.ledgers {
            ledger.view.export_outboxes(&unsent, sink)?;
            ledger.view.export_letters(
                &|message| Some(by_address.get(&*message.receiver.as_agent()?.unit())?.0),
                sink,
            )?;
        }
        agents
            .values()
            .try_for_each(|(agent, _)| sink(agent.id, AgentPart::record(agent)?))
    }
}
