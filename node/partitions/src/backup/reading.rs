//! Reads backups into a temporary database. Of a partition that several contain, the newest copy counts.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, Read},
    os::unix::fs::FileExt as _,
};

use caxton_actors::ports::{Digest, Ledger as _, PartitionId};
use caxton_cluster::ca::AuthorityFiles;
use caxton_files::DataFile;
use caxton_store::{
    StoredLedger, UNNUMBERED,
    copies::{Copies, Head},
};

use super::{
    archive::{Archive, ArchiveError, ArchivedLedger},
    format::{DeviceRows, Gap, Header, ITEM_BYTES_MAX, Item, Origin, Position, VERSION},
};
use crate::service::wire::decode;

/// Rows in memory, above which the temporary database is written.
const UNSAVED_BYTES_MAX: u64 = 32 << 20;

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

fn unexpected() -> ArchiveError {
    ArchiveError::Damaged("it contains an unknown item".to_owned())
}

#[derive(Debug)]
struct ReadLedger {
    origin: Option<Origin>,
    taken_ms: u64,
    view: StoredLedger,
}

/// Collects backups of one cluster.
#[derive(Debug)]
pub struct ArchiveReader {
    /// With the newest access state.
    header: Option<(Header, Vec<u8>)>,
    /// SECURITY: those that belong to the newest access state. Their own revision only breaks a tie, because it does not grow
    /// when the key of a reinstated agent is deleted.
    devices: ((Position, u64), DeviceRows),
    /// The newest, with its revision.
    authority: (u64, AuthorityFiles),
    ledgers: Vec<ReadLedger>,
    programs: DataFile,
    /// The offset and the length of each program in that file.
    places: BTreeMap<Digest, (u64, usize)>,
    program_bytes: u64,
    database: Copies,
}

impl ArchiveReader {
    /// Both files must be empty, and receive the contents under keys that only this process has.
    pub fn new(rows: File, programs: File) -> Result<Self, ArchiveError> {
        Ok(Self {
            header: None,
            devices: Default::default(),
            authority: Default::default(),
            ledgers: Vec::new(),
            programs: DataFile::temporary(programs)?,
            places: BTreeMap::new(),
            program_bytes: 0,
            database: Copies::temporary(DataFile::temporary(rows)?)?,
        })
    }

    /// Reads a backup to its end.
    pub fn add(&mut self, backup: &mut dyn Read) -> Result<(), ArchiveError> {
        let header: Header = match decode(&next_item(backup)?).map_err(|_malformed| unexpected())? {
            (Item::Begin(1..=VERSION), header) => {
                let (mut header, rest) =
                    decode::<Header>(header).map_err(|_malformed| unexpected())?;
                header.history = rest.first_chunk().copied().unwrap_or_default();
                header
            }
            (Item::Begin(version), _) => return Err(ArchiveError::Format(version)),
            _ => return Err(unexpected()),
        };
        let (mut access, mut copies) = (Vec::new(), Vec::new());
        loop {
            match decode(&next_item(backup)?).map_err(|_malformed| unexpected())? {
                (Item::Access, document) => access = document.to_vec(),
                (Item::Ledger(origin), _) => {
                    let number = u16::try_from(self.ledgers.len() + copies.len());
                    let number = PartitionId(number.map_err(|_too_many| unexpected())?);
                    copies.push((origin, self.database.reset(number, 0)?));
                }
                (Item::Rows, rows) => {
                    let (_, copy) = copies.last().ok_or_else(unexpected)?;
                    copy.apply(rows, Head::default())?;
                    if self.database.unsaved_bytes() > UNSAVED_BYTES_MAX {
                        self.database.save()?;
                    }
                }
                (Item::Program(digest), program) if Digest::of(program) == digest => {
                    self.programs.write_all_at(program, self.program_bytes)?;
                    self.places
                        .insert(digest, (self.program_bytes, program.len()));
                    self.program_bytes += program.len() as u64;
                }
                (Item::Devices(revision), rows)
                    if (header.position(), revision) >= self.devices.0 =>
                {
                    self.devices = (
                        (header.position(), revision),
                        decode(rows).map_err(|_malformed| unexpected())?.0,
                    );
                }
                (Item::Authority(revision), files) if revision >= self.authority.0 => {
                    self.authority = (
                        revision,
                        decode(files).map_err(|_malformed| unexpected())?.0,
                    );
                }
                (Item::Devices(_) | Item::Authority(_), _) => {}
                (Item::End, _) => break,
                (Item::Begin(_) | Item::Program(_), _) => return Err(unexpected()),
            }
        }
        // Only the end of an encrypted file shows that nothing was cut off or added.
        if backup.read(&mut [0])? > 0 {
            return Err(unexpected());
        }
        self.ledgers
            .extend(copies.into_iter().map(|(origin, rows)| ReadLedger {
                origin,
                taken_ms: header.taken_ms,
                view: rows.view().0,
            }));
        self.add_header(header, access)
    }

    fn add_header(&mut self, header: Header, access: Vec<u8>) -> Result<(), ArchiveError> {
        let Some((known, newest)) = &mut self.header else {
            self.header = Some((header, access));
            return Ok(());
        };
        if known.group != header.group {
            let reason = "it is from another cluster than the first backup: restore it separately";
            return Err(ArchiveError::Source(reason.to_owned()));
        }
        if header.position() > known.position() {
            known.history = header.history;
            (known.access_revision, *newest) = (header.access_revision, access);
        }
        known.taken_ms = known.taken_ms.max(header.taken_ms);
        known.gaps.extend(header.gaps);
        Ok(())
    }

    /// The agents of all backups, each from its newest ledger.
    pub fn finish(mut self) -> Result<Archive, ArchiveError> {
        let (mut header, access) = self.header.ok_or_else(unexpected)?;
        // Those of nodes come last: an agent that is in a partition too was unpinned.
        self.ledgers.sort_by_key(|ledger| {
            Reverse((
                ledger.origin.as_ref().map(|origin| origin.last),
                ledger.taken_ms,
            ))
        });
        let mut partitions = BTreeSet::new();
        self.ledgers.retain(|ledger| {
            (ledger.origin.as_ref()).is_none_or(|origin| partitions.insert(origin.partition))
        });
        let (mut ledgers, mut ids, mut namesakes) = (Vec::new(), BTreeMap::new(), Vec::new());
        let mut running = BTreeSet::new();
        for ledger in &self.ledgers {
            running.extend(ledger.view.agents()?.iter().map(|agent| agent.id));
        }
        for ReadLedger { origin, view, .. } in self.ledgers {
            let mut agents = view.agents()?;
            // A complete agent that was moving is the same in both ledgers, unless one of them has run it since.
            let moving = view.staged()?.into_iter().filter(|staged| {
                !running.contains(&staged.id) && (origin.is_none() || staged.attempt != UNNUMBERED)
            });
            agents.extend(moving.filter_map(|staged| staged.record));
            agents.retain(|agent| {
                let (address, version) = (agent.address.clone(), agent.current_version());
                match ids.get(&address) {
                    Some(id) if *id == agent.id => {}
                    Some(_) => namesakes.push(Gap::of_agent(
                        address,
                        "whose name an agent of another node has too",
                    )),
                    None if version.is_some_and(|version| {
                        version.is_remote() || self.places.contains_key(&version.program)
                    }) =>
                    {
                        return ids.insert(address, agent.id).is_none();
                    }
                    None => header
                        .gaps
                        .push(Gap::of_agent(address, "whose program is lost")),
                }
                false
            });
            ledgers.push(ArchivedLedger {
                constraint: origin.map(|origin| origin.constraint).unwrap_or_default(),
                view,
                agents,
            });
        }
        let mut texts = BTreeSet::new();
        header.gaps.retain(|gap| {
            gap.agent
                .as_ref()
                .is_none_or(|agent| !ids.contains_key(agent))
                && texts.insert(gap.text.clone())
        });
        header.gaps.append(&mut namesakes);
        Ok(Archive {
            header,
            access,
            devices: self.devices.1,
            authority: self.authority.1,
            ledgers,
            programs: (self.programs, self.places),
            _database: self.database,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::wire::encode;

    fn backup(history: u8, access_revision: u64, has_key: bool) -> Vec<u8> {
        let header = Header {
            group: [1; 8],
            history: [history; 8],
            taken_ms: 0,
            access_revision,
            gaps: Vec::new(),
        };
        let keys: DeviceRows = Vec::from_iter(has_key.then(|| ("acme/laptop".to_owned(), vec![1])));
        [
            header.item(),
            Item::Access.with(&[u8::from(has_key)]),
            Item::Devices(u64::from(has_key)).with(&encode(&keys, &[])),
            Item::End.with(&[]),
        ]
        .concat()
    }

    #[test]
    fn older_backup_brings_back_no_access_and_no_deleted_key() {
        let older = backup(1, 50, true);
        // The second is from after a recovery.
        for newer in [backup(1, 60, false), backup(2, 5, false)] {
            for files in [[&older, &newer], [&newer, &older]] {
                let (rows, programs) =
                    (tempfile::tempfile().unwrap(), tempfile::tempfile().unwrap());
                let mut reader = ArchiveReader::new(rows, programs).unwrap();
                for file in files {
                    reader.add(&mut file.as_slice()).unwrap();
                }
                let archive = reader.finish().unwrap();
                assert_eq!(archive.access, [0_u8]);
                assert!(archive.devices.is_empty());
            }
        }
    }
}
