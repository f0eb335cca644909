//! Turns the backups that were read into the steps of a restore.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    os::unix::fs::FileExt as _,
    rc::Rc,
};

use caxton_access::state::{Access, RestoreReport, Wanted};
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
    /// The receiver of a step has ended the restore.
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

/// Sends a step of a restore to [`Partitions::restore`](crate::Partitions::restore), and returns the answer.
pub type SendStep<'a> = &'a mut dyn FnMut(Vec<u8>) -> Result<Vec<u8>, ArchiveError>;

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

    /// Those of them that are remote agents with a key.
    pub fn devices(&self) -> impl Iterator<Item = Address> {
        self.devices
            .iter()
            .filter_map(|(agent, _)| agent.parse().ok())
    }

    /// Its operators, tenants, policies, secrets and other rows, without API keys.
    pub fn access(&self) -> Result<Access, ArchiveError> {
        let mut access = Access::decode(&self.access)
            .map_err(|error| ArchiveError::Source(error.to_string()))?;
        access.strip_keys();
        Ok(access)
    }

    /// Restores all its agents into nothing.
    pub fn trial(&self) -> Result<Contents, ArchiveError> {
        self.access()?;
        let (agents, nowhere) = (self.agents(), &mut |_step| Ok(Vec::new()));
        let programs = self.send_programs(&agents, nowhere)?;
        Ok(Contents {
            programs,
            ..self.send_agents(&agents, false, nowhere)?
        })
    }

    /// The step that restores the wanted rows of the access state, or only checks that. It must precede the agents, which they restrict.
    pub fn access_step(&self, wanted: &Wanted, is_dry_run: bool) -> Result<Vec<u8>, ArchiveError> {
        let step = Step::Access(self.header.group, wanted.clone(), is_dry_run);
        Ok(encode(&step, &self.access()?.encode()))
    }

    /// The report in the answer to [`Self::access_step`].
    pub fn report(answer: &[u8]) -> Result<RestoreReport, ArchiveError> {
        Ok(decode(answer).map_err(ArchiveError::Source)?.0)
    }

    /// The step that asks which of the `wanted` agents exist, and refuses a placement of the others that no node meets.
    pub fn question(&self, wanted: &BTreeSet<Address>, anywhere: bool) -> Vec<u8> {
        let (mut agents, mut shards) = (BTreeMap::new(), Vec::new());
        let remote: BTreeSet<_> = self.devices.iter().map(|(agent, _)| agent).collect();
        for ledger in &self.ledgers {
            let constraint = (!anywhere).then_some(&ledger.constraint);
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

    /// The records of the `wanted` agents and of their shards, each with its ledger.
    pub(super) fn records(
        &self,
        wanted: &BTreeSet<Address>,
    ) -> BTreeMap<AgentId, (&AgentRecord, &ArchivedLedger)> {
        let all = (self.ledgers.iter()).flat_map(|ledger| {
            ledger
                .agents
                .iter()
                .map(move |agent| (agent.id, (agent, ledger)))
        });
        all.filter(|(_, (agent, _))| wanted.contains(&*agent.address.without_entity()))
            .collect()
    }

    /// Sends the programs of the `wanted` agents, and returns their number.
    pub fn send_programs(
        &self,
        wanted: &BTreeSet<Address>,
        send: SendStep<'_>,
    ) -> Result<usize, ArchiveError> {
        let records = self.records(wanted);
        let versions = records.values().flat_map(|(agent, _)| &agent.versions);
        let programs = BTreeSet::from_iter(
            versions.filter_map(|version| self.programs.1.get(&version.program)),
        );
        for (offset, length) in &programs {
            let mut program = vec![0; *length];
            self.programs.0.read_exact_at(&mut program, *offset)?;
            send(encode(&Step::Program, &program))?;
        }
        Ok(programs.len())
    }

    /// Sends the steps that restore the `wanted` agents, after their programs. With `anywhere` they lose their constraints.
    pub fn send_agents(
        &self,
        wanted: &BTreeSet<Address>,
        anywhere: bool,
        send: SendStep<'_>,
    ) -> Result<Contents, ArchiveError> {
        let agents = self.records(wanted);
        let contents = Self::import(&agents, anywhere, send, |sink| self.export(&agents, sink))?;
        // SECURITY: an agent that exists already may lack a key because its device was stolen.
        let mut devices = self.devices.clone();
        devices.retain(|(agent, _)| {
            agent
                .parse::<Address>()
                .is_ok_and(|agent| wanted.contains(&agent))
        });
        for some in devices.chunks(DEVICES_AT_ONCE) {
            send(encode(
                &Step::Devices(self.header.group, some.to_vec()),
                &[],
            ))?;
        }
        Ok(contents)
    }

    /// Sends the parts that `export` passes to its sink as those of these agents, and then starts them.
    pub(super) fn import(
        agents: &BTreeMap<AgentId, (&AgentRecord, &ArchivedLedger)>,
        anywhere: bool,
        send: SendStep<'_>,
        export: impl FnOnce(
            &mut dyn FnMut(AgentId, AgentPart) -> Result<(), ArchiveError>,
        ) -> Result<(), ArchiveError>,
    ) -> Result<Contents, ArchiveError> {
        let mut contents = Contents {
            agents: agents
                .values()
                .filter(|(agent, _)| agent.address.shard.is_none())
                .count(),
            ..Contents::default()
        };
        let (mut imports, mut bytes, mut entries) = (Vec::new(), 0, Vec::new());
        let mut flush = |imports: &mut Vec<Import>| {
            entries.push(send(encode(&Step::Import(std::mem::take(imports)), &[]))?);
            Ok::<_, ArchiveError>(())
        };
        export(&mut |id, part| {
            let Some((agent, ledger)) = agents.get(&id) else {
                return Ok(());
            };
            match &part {
                AgentPart::Keys(keys) => {
                    contents.keys += keys
                        .iter()
                        .filter(|(key, _)| !key.starts_with(RESERVED))
                        .count();
                }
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
        send(encode(&Step::Finish, &entries.concat()))?;
        Ok(contents)
    }

    /// Passes the parts of these agents to `sink`, their records last.
    fn export(
        &self,
        agents: &BTreeMap<AgentId, (&AgentRecord, &ArchivedLedger)>,
        sink: &mut dyn FnMut(AgentId, AgentPart) -> Result<(), ArchiveError>,
    ) -> Result<(), ArchiveError> {
        let mut by_address = BTreeMap::new();
        for ledger in &self.ledgers {
            let own: Vec<_> = ledger
                .agents
                .iter()
                .filter(|agent| agents.contains_key(&agent.id))
                .cloned()
                .collect();
            ledger.view.export_agents(&own, sink)?;
            let received = Rc::new(ledger.view.received(&own)?);
            let entry = |agent: AgentRecord| (agent.address, (agent.id, Rc::clone(&received)));
            by_address.extend(own.into_iter().map(entry));
        }
        // Behind the messages that their receivers have: an outbox sends in order.
        let unsent = |message: &caxton_actors::envelope::Envelope| match message
            .receiver
            .as_agent()
            .and_then(|agent| by_address.get(&*agent.unit()))
        {
            Some((id, received)) => Ok((!received.has(*id, message)?).then_some(*id)),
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
