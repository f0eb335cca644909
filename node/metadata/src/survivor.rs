//! Continues the control group on one of its members, after the others are lost for good.
//!
//! A command writes all rows of the stopped node into a file. Its next start founds a group of one with them, under the same id
//! and a later history: other nodes copy the rows again, and former voters learn that they were removed.

use std::{fs, io::ErrorKind, path::Path, time::SystemTime};

use caxton_consensus::{VoterId, control};
use caxton_files::{FileError, data_file, durable};
use caxton_store::log::Log;
use sha2::{Digest as _, Sha256};

use super::{
    change::{Change, Entry, Row, is_same_group, with_history},
    control_state::{ControlState, OpenControlError, Part},
    copy_file::{CHANGES, read_copy},
    permission::{AUTHORITY, is_public, members},
    published::Published,
    rows::{Rows, STATE_BYTES_MAX},
    take_part::GROUP_FOLDER,
    voter_row::{VOTERS, VoterRow},
};
use crate::codec::decode_exact;

/// The rows, and their SHA-256. Like the copy, it is encrypted at rest.
const FILE: &str = "copy.recovered";
/// The row with the ids of the voters before each recovery.
const FORMER_VOTERS: &str = "former-voters";
/// The rows of one entry, and their bytes without the last one.
const ROWS_AT_ONCE: usize = 50_000;
const BYTES_AT_ONCE: usize = 16 << 20;

/// The group cannot continue on this node. Its files are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum SurvivorError {
    #[error("{0}")]
    Damaged(String),
    #[error("the node is not a control node, so it lacks the certificate authority")]
    NotAControlNode,
}

/// All rows that a stopped control node has.
#[derive(Debug)]
pub struct Survivor {
    rows: Rows,
    /// When the node last saved a change.
    pub saved: Option<SystemTime>,
}

fn former_voters(rows: &Rows) -> Vec<VoterId> {
    let row = rows.get(FORMER_VOTERS);
    row.and_then(|row| decode_exact(&row.bytes).ok())
        .unwrap_or_default()
}

impl Survivor {
    /// Reads the folder of the replicated state, and the node's log. Blocks.
    pub fn read(folder: &Path, log: &Log) -> Result<Self, SurvivorError> {
        // After a crash during the first start, the log has only a part of these rows.
        if let Ok(Some(rows)) = recovered(folder) {
            return Ok(Self { rows, saved: None });
        }
        let replayed = Published::new(None);
        control::replay(log, &folder.join(GROUP_FOLDER), &replayed)
            .map_err(SurvivorError::Damaged)?;
        let mut rows = replayed.with(Rows::clone);
        if rows.list(&format!("{AUTHORITY}file/")).next().is_none() {
            return Err(SurvivorError::NotAControlNode);
        }
        // A member that is cut off from its leader copies the public rows from other members.
        let is_newer = |copy: &Rows| {
            is_same_group(&copy.group(), &rows.group())
                && (copy.group(), copy.revision()) > (rows.group(), rows.revision())
        };
        if let Some(mut copy) = read_copy(folder).filter(is_newer) {
            let private = rows.list("").filter(|(name, _)| !is_public(name));
            let private = private.map(|(name, row)| (name.clone(), row.revision, Some(row.bytes)));
            copy.copy(copy.group(), copy.revision(), private.collect());
            rows = copy;
        }
        let saved = fs::metadata(folder.join(CHANGES))
            .and_then(|file| file.modified())
            .ok();
        Ok(Self { rows, saved })
    }

    /// The rows whose names start with `prefix`.
    #[must_use]
    pub fn list(&self, prefix: &str) -> Vec<(String, Row)> {
        self.rows
            .list(prefix)
            .map(|(name, row)| (name.to_string(), row))
            .collect()
    }

    #[must_use]
    pub fn members(&self) -> Vec<String> {
        members(&self.rows)
            .map(|(names, _)| names)
            .unwrap_or_default()
    }

    #[must_use]
    pub fn control_nodes(&self) -> Vec<String> {
        let mut names: Vec<String> = VoterRow::all(&self.rows)
            .into_values()
            .map(|row| row.name)
            .collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    /// Makes the node the only voter from its next start on.
    pub fn continue_alone(self, folder: &Path) -> Result<(), FileError> {
        let mut former = former_voters(&self.rows);
        former.extend(VoterRow::all(&self.rows).into_keys());
        let mut rows = self.rows.filtered(|name| !name.starts_with(VOTERS));
        // Numbers always have an encoding.
        let former = postcard::to_vec(&former).unwrap_or_default();
        rows.copy(
            rows.group(),
            rows.revision(),
            vec![(FORMER_VOTERS.into(), rows.revision(), Some(former.into()))],
        );
        let mut bytes = rows.encode();
        bytes.extend(Sha256::digest(&bytes));
        durable::write(&folder.join(FILE), &bytes, 0o600)
    }
}

/// The rows with which this start founds the group again.
pub(super) fn recovered(folder: &Path) -> Result<Option<Rows>, OpenControlError> {
    let bytes = match durable::read(&folder.join(FILE), 2 * STATE_BYTES_MAX) {
        Err(error) if error.source.kind() == ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    let whole = bytes
        .split_last_chunk::<32>()
        .filter(|(rows, digest)| Sha256::digest(rows)[..] == digest[..]);
    let rows = whole.and_then(|(rows, _)| Rows::decode(rows).ok());
    let damaged = || {
        OpenControlError::Start(format!(
            "`control/{FILE}` is damaged: run `caxton cluster recover --data` again"
        ))
    };
    rows.map(Some).ok_or_else(damaged)
}

impl ControlState {
    /// Writes the recovered rows into the new group. After a crash the next start begins again.
    pub(super) async fn write_recovered(
        &self,
        part: &Part,
        rows: Rows,
    ) -> Result<(), OpenControlError> {
        let history = self.next_history().max(after(rows.group()));
        let mut entries = vec![Entry::Found {
            group: with_history(rows.group(), history),
            rows: Vec::new(),
        }];
        let mut change = Change::default();
        let mut bytes = 0;
        for (name, row) in rows.list("") {
            // Only rows outside the access state count for the limit of those.
            let is_other_kind = |(last, _): &(String, _)| {
                last.starts_with(super::ACCESS) != name.starts_with(super::ACCESS)
            };
            if bytes >= BYTES_AT_ONCE
                || change.writes.len() >= ROWS_AT_ONCE
                || change.writes.last().is_some_and(is_other_kind)
            {
                entries.push(Entry::Change(std::mem::take(&mut change)));
                bytes = 0;
            }
            bytes += name.len() + row.bytes.len();
            change
                .writes
                .push((name.to_string(), Some(row.bytes.to_vec())));
        }
        entries.push(Entry::Change(change));
        for entry in entries {
            let written = self.propose(part, &entry).await;
            written.map_err(|failed| OpenControlError::Import(failed.into()))?;
        }
        let path = self.parts.folder.join(FILE);
        data_file::remove(&path).map_err(durable::at(&path))?;
        durable::sync_folder(&self.parts.folder)?;
        tracing::warn!(
            "this node continues the control group alone: delete the lost nodes from the cluster"
        );
        Ok(())
    }

    /// Whether this was a voter before a recovery.
    pub(super) fn is_former_voter(&self, voter: VoterId) -> bool {
        self.rows.with(former_voters).contains(&voter)
    }
}

/// The history after that of this group, whatever the clock says.
fn after(group: [u8; 16]) -> [u8; 8] {
    let last = group.last_chunk().copied().unwrap_or_default();
    u64::from_be_bytes(last).saturating_add(1).to_be_bytes()
}
