//! Reads a backup into a temporary database, and turns it into the steps of a restore.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, Read, Write as _},
    os::unix::fs::FileExt as _,
};

use caxton_actors::ports::{AgentRecord, Digest, Ledger as _, LedgerError, PartitionId};
use caxton_capabilities::{Address, AgentId};
use caxton_control::replicated::Constraint;
use caxton_store::{
    AgentPart, StoredLedger,
    copies::{Copies, CopyError, Head},
};

use super::{
    format::{Header, ITEM_BYTES_MAX, Item, VERSION},
    restore::{Import, Step},
};
use crate::service::wire::{decode, encode};

/// A step ends with the part that makes it this large.
const STEP_BYTES: usize = 2 << 20;

/// Rows in memory, above which the temporary database is written.
const UNSAVED_BYTES_MAX: u64 = 32 << 20;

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
    pub keys: usize,
    pub messages: usize,
    pub dead_letters: usize,
    pub programs: usize,
}

#[derive(Debug)]
struct ArchivedLedger {
    constraint: Constraint,
    view: StoredLedger,
    agents: Vec<AgentRecord>,
}

/// A backup that was read completely.
#[derive(Debug)]
pub struct Archive {
    pub header: Header,
    access: Vec<u8>,
    ledgers: Vec<ArchivedLedger>,
    /// The offset and the length of each program in its file.
    programs: (File, BTreeMap<Digest, (u64, usize)>),
    _database: Copies,
}

fn next_item(backup: &mut dyn Read) -> Result<Vec<u8>, ArchiveError> {
    let incomplete = || ArchiveError::Damaged("its end is missing".to_owned());
    let mut length = [0; 4];
    backup.read_exact(&mut length).map_err(|error| {
        if error.kind() == io::ErrorKind::UnexpectedEof {
            incomplete()
        } else {
            error.into()
        }
    })?;
    let (length, mut item) = (u64::from(u32::from_le_bytes(length)), Vec::new());
    backup
        .take(length.min(ITEM_BYTES_MAX as u64))
        .read_to_end(&mut item)?;
    if item.len() as u64 == length {
        Ok(item)
    } else {
        Err(incomplete())
    }
}

fn unexpected(_: String) -> ArchiveError {
    ArchiveError::Damaged("it contains an unknown item".to_owned())
}

impl Archive {
    /// Reads a backup. Both files must be empty, and receive its contents unencrypted.
    pub fn read(
        backup: &mut dyn Read,
        rows: File,
        mut programs: File,
    ) -> Result<Self, ArchiveError> {
        let mut header: Header = match decode(&next_item(backup)?).map_err(unexpected)? {
            (Item::Begin(VERSION), header) => decode(header).map_err(unexpected)?.0,
            (Item::Begin(version), _) => return Err(ArchiveError::Format(version)),
            _ => return Err(unexpected(String::new())),
        };
        let database = Copies::temporary(rows)?;
        let (mut access, mut copies, mut places, mut offset) =
            (Vec::new(), Vec::new(), BTreeMap::new(), 0);
        loop {
            match decode(&next_item(backup)?).map_err(unexpected)? {
                (Item::Access, document) => access = document.to_vec(),
                (Item::Ledger(constraint), _) => {
                    let number = u16::try_from(copies.len())
                        .map_err(|error| unexpected(error.to_string()))?;
                    copies.push((constraint, database.reset(PartitionId(number), 0)?));
                }
                (Item::Rows, rows) => {
                    copies
                        .last()
                        .ok_or_else(|| unexpected(String::new()))?
                        .1
                        .apply(rows, Head::default())?;
                    if database.unsaved_bytes() > UNSAVED_BYTES_MAX {
                        database.save()?;
                    }
                }
                (Item::Program(digest), program) if Digest::of(program) == digest => {
                    programs.write_all(program)?;
                    places.insert(digest, (offset, program.len()));
                    offset += program.len() as u64;
                }
                (Item::End, _) => break,
                (Item::Begin(_) | Item::Program(_), _) => return Err(unexpected(String::new())),
            }
        }
        // Only the end of an encrypted file shows that nothing was cut off or added.
        if backup.read(&mut [0])? > 0 {
            return Err(unexpected(String::new()));
        }
        let (mut ledgers, mut ids) = (Vec::new(), BTreeMap::new());
        for (constraint, rows) in copies {
            let view = rows.view().0;
            let mut agents = view.agents()?;
            if constraint.is_none() {
                // They were moving into a partition, which may not have them yet.
                agents.extend(
                    view.staged()?
                        .into_iter()
                        .filter_map(|staged| staged.record),
                );
            }
            agents.retain(|agent| {
                let has_program = agent
                    .current_version()
                    .is_some_and(|version| places.contains_key(&version.program));
                let lack = match ids.get(&agent.address) {
                    Some(id) if *id == agent.id => return false,
                    Some(_) => "whose name an agent of another node has too",
                    None if has_program => {
                        return ids.insert(agent.address.clone(), agent.id).is_none();
                    }
                    None => "whose program is lost",
                };
                header
                    .gaps
                    .push(format!("agent `{}`, {lack}", agent.address));
                false
            });
            ledgers.push(ArchivedLedger {
                constraint: constraint.unwrap_or_default(),
                view,
                agents,
            });
        }
        Ok(Self {
            header,
            access,
            ledgers,
            programs: (programs, places),
            _database: database,
        })
    }

    /// The addresses of its agents.
    pub fn agents(&self) -> BTreeSet<Address> {
        self.ledgers
            .iter()
            .flat_map(|ledger| &ledger.agents)
            .map(|agent| agent.address.clone())
            .collect()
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
                    .filter(|agent| wanted.contains(&agent.address))
                    .map(|agent| (agent.id, (agent, ledger))),
            );
        }
        send(Piece::Step(encode(
            &Step::Access(self.header.group),
            &self.access,
        )))?;
        let mut contents = Contents {
            agents: agents.len(),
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
                AgentPart::Keys(keys) => contents.keys += keys.len(),
                AgentPart::Messages(messages) => contents.messages += messages.len(),
                AgentPart::Letters(letters) => contents.dead_letters += letters.len(),
                AgentPart::Begin
                | AgentPart::Requests(_)
                | AgentPart::Arrivals(_)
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
                .map(|version| version.program)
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
            .map(|(agent, ledger)| (&agent.address, (agent.id, &ledger.view)))
            .collect();
        // Behind the messages that their receivers have: an outbox sends in order.
        let unsent = |message: &caxton_actors::envelope::Envelope| match message
            .receiver
            .as_agent()
            .and_then(|agent| by_address.get(agent))
        {
            Some((id, view)) => Ok((!view.has_received(message.id)?).then_some(*id)),
            None => Ok(None),
        };
        for ledger in &self.ledgers {
            ledger.view.export_outboxes(&unsent, sink)?;
            ledger.view.export_letters(
                &|receiver| Some(by_address.get(receiver.as_agent()?)?.0),
                sink,
            )?;
        }
        agents
            .values()
            .try_for_each(|(agent, _)| sink(agent.id, AgentPart::record(agent)?))
    }
}
