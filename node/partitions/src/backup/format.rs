//! The format of a backup: items, each with its length in four bytes, little-endian.

use caxton_access::replica::export;
use caxton_actors::ports::{Digest, PartitionId};
use caxton_capabilities::Address;
use caxton_cluster::ca::{are_plain, files_in};
use caxton_metadata::{Constraint, Row};
use serde::{Deserialize, Serialize};

use crate::service::wire::encode;

/// Version 1 lacks the items behind [`Item::End`].
pub(super) const VERSION: u8 = 2;

/// How the names of the rows with the keys of remote agents begin.
pub(super) const DEVICE_ROWS: &str = "remote/agents/";

/// The rest of each row's name, and its content.
pub type DeviceRows = Vec<(String, Vec<u8>)>;

/// How the names of the access rows begin, also that of a data folder of Caxton 0.1.
pub(super) const ACCESS_ROWS: &str = "access";

/// The largest item: a program.
pub(super) const ITEM_BYTES_MAX: usize = 1 << 30;

/// A history of the control group, and a revision in it.
pub(super) type Position = ([u8; 8], u64);

/// The origin of a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Header {
    /// The id of the cluster's control group.
    pub group: [u8; 8],
    /// The history of that group: revisions begin again after a recovery. It follows the other fields; version 1 has none.
    #[serde(skip)]
    pub(super) history: [u8; 8],
    /// In milliseconds since the Unix epoch.
    pub taken_ms: u64,
    /// The revision of the control group that last changed the access state.
    pub access_revision: u64,
    /// What the backup lacks.
    pub gaps: Vec<Gap>,
}

/// Something that a backup lacks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Gap {
    /// Set if it is a single agent, which another backup can contain.
    pub agent: Option<Address>,
    /// It in words.
    pub text: String,
}

impl Gap {
    pub(super) fn of_agent(agent: Address, why: &str) -> Self {
        Self {
            text: match agent.shard {
                Some(shard) => format!(
                    "shard {shard} of the entities of agent `{}`, {why}",
                    agent.without_entity()
                ),
                None => format!("agent `{agent}`, {why}"),
            },
            agent: Some(agent),
        }
    }
}

/// The partition of a ledger.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Origin {
    pub(super) partition: PartitionId,
    pub(super) constraint: Constraint,
    /// The term and the index of the last entry, in a backup of a data folder. Zero in that of a cluster.
    pub(super) last: (u64, u64),
}

/// The beginning of an item.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Item {
    /// The first item, with the version of the format. Followed by the [`Header`].
    Begin(u8),
    /// Followed by the export of the access state.
    Access,
    /// Begins a ledger: that of a partition, or of a node.
    Ledger(Option<Origin>),
    /// Followed by rows of that ledger, in the form of an entry.
    Rows,
    /// Followed by the program.
    Program(Digest),
    /// The last item.
    End,
    /// Followed by the [`DeviceRows`]. With the revision of their last change.
    Devices(u64),
    /// Followed by the files of the certificate authority. With the revision of their last change.
    Authority(u64),
}

impl Item {
    pub(super) fn with(&self, rest: &[u8]) -> Vec<u8> {
        let head = encode(self, &[]);
        let length = u32::try_from(head.len() + rest.len()).unwrap_or(u32::MAX);
        [&length.to_le_bytes(), head.as_slice(), rest].concat()
    }
}

impl Header {
    pub(super) fn item(&self) -> Vec<u8> {
        Item::Begin(VERSION).with(&encode(self, &self.history))
    }

    /// Orders the backups of one cluster by their access states.
    pub(super) const fn position(&self) -> Position {
        (self.history, self.access_revision)
    }
}

/// The revision and the item of the access state in these rows of the control group.
pub(super) fn access_item(rows: &[(String, Row)]) -> Result<(u64, Vec<u8>), String> {
    let own = rows
        .iter()
        .filter(|(name, _)| name.starts_with(ACCESS_ROWS));
    let revision = own.clone().map(|(_, row)| row.revision).max();
    let access = export(own.map(|(name, row)| (name.as_str(), &*row.bytes)));
    let access = access.map_err(|error| error.to_string())?;
    let access =
        access.ok_or("this node has not received the operators, policies and revocations yet")?;
    Ok((revision.unwrap_or(0), Item::Access.with(&access.encode())))
}

/// The item with the keys of remote agents in these rows.
pub(super) fn devices_item(rows: &[(String, Row)]) -> Vec<u8> {
    let own = rows
        .iter()
        .filter_map(|(name, row)| Some((name.strip_prefix(DEVICE_ROWS)?, row)));
    let revision = own.clone().map(|(_, row)| row.revision).max();
    let rows: Vec<(&str, &[u8])> = own.map(|(name, row)| (name, &*row.bytes)).collect();
    Item::Devices(revision.unwrap_or(0)).with(&encode(&rows, &[]))
}

/// Whether a backup contains the certificate authority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WithCa {
    /// Unless this node lacks it, or its keys are not encrypted.
    IfPossible,
    /// In those cases the backup fails.
    Required,
    /// It is left out.
    Never,
}

/// From an option that may be absent.
impl From<Option<bool>> for WithCa {
    fn from(is_wanted: Option<bool>) -> Self {
        match is_wanted {
            None => Self::IfPossible,
            Some(true) => Self::Required,
            Some(false) => Self::Never,
        }
    }
}

impl WithCa {
    /// The item with the certificate authority in its rows, if the backup has one.
    pub(super) fn item(self, rows: &[(String, Row)]) -> Result<Option<Vec<u8>>, String> {
        match self {
            Self::IfPossible => Ok(authority_item(rows).ok()),
            Self::Required => authority_item(rows).map(Some),
            Self::Never => Ok(None),
        }
    }
}

fn authority_item(rows: &[(String, Row)]) -> Result<Vec<u8>, String> {
    let files = files_in(rows.iter().map(|(name, row)| (name.as_str(), &*row.bytes)));
    // SECURITY: the right to take a backup must not be enough to sign.
    if are_plain(&files) {
        return Err(
            "the keys of this certificate authority are not encrypted, so no backup contains them"
                .to_owned(),
        );
    }
    let revision = rows.iter().map(|(_, row)| row.revision).max();
    let revision = revision.ok_or("this node does not have the certificate authority")?;
    Ok(Item::Authority(revision).with(&encode(&files, &[])))
}

/// The part of a control group's key that its history does not change.
pub(super) fn group_id(key: [u8; 16]) -> [u8; 8] {
    key.first_chunk().copied().unwrap_or_default()
}

/// The other part, which only grows.
pub(super) fn history(key: [u8; 16]) -> [u8; 8] {
    key.last_chunk().copied().unwrap_or_default()
}
