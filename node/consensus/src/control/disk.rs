//! What a member has on its disk: the last entry, and how a new member replaces an earlier one.

use std::{collections::BTreeSet, fs, io, path::Path};

use caxton_files::{FileError, durable};
use caxton_store::log::{GroupId, Log, LogError};

use openraft::EntryPayload;

use super::{
    instance::OpenGroupError,
    snapshot,
    state::{self, StateMachine},
};
use crate::{
    entries::{FoundLog, replacement},
    ports::VoterId,
};

/// What an earlier member left cannot be erased. Repeat it before the disk is used.
#[derive(Debug, thiserror::Error)]
pub enum EraseError {
    /// The log cannot be written.
    #[error("cannot erase the log of the group")]
    Log(#[source] LogError),
    /// The snapshot cannot be deleted.
    #[error(transparent)]
    Snapshot(#[from] FileError),
    /// The first record has no encoding.
    #[error("cannot encode the first record of the group")]
    Encode(#[source] io::Error),
}

/// The last entry on the disk; 0 without one. Blocks.
///
/// # Errors
/// The log cannot be read.
pub fn last_entry(log: &Log) -> Result<u64, LogError> {
    let found = log.group(GroupId::CONTROL, 0)?;
    let purged = found.purged.map(|(upto, _)| upto);
    let last = found.entries.into_keys().next_back().or(purged);
    // The engine numbers entries from 0, the node's log from 1.
    Ok(last.unwrap_or_default().saturating_sub(1))
}

/// Whether the member `id` is the only voter by what is on its disk, so that it can lead without any other. Blocks.
///
/// # Errors
/// Log or snapshot cannot be read.
pub fn is_only_voter(log: &Log, folder: &Path, id: VoterId) -> Result<bool, OpenGroupError> {
    let found = FoundLog::read(log)?;
    let voters = match found.voters() {
        Some(voters) => voters,
        None => snapshot::read(folder)?
            .map(|saved| saved.meta.last_membership.voter_ids().collect())
            .unwrap_or_default(),
    };
    Ok(found.voter == Some(id) && voters == BTreeSet::from([id.0]))
}

/// Gives `machine` the snapshot and all entries on the disk of a stopped member, also those that may not be committed: they
/// include all that it has acknowledged. Returns why not. Blocks.
///
/// # Errors
/// Log or snapshot cannot be read, or do not belong together.
pub fn replay(log: &Log, folder: &Path, machine: &dyn StateMachine) -> Result<(), String> {
    let found = FoundLog::read(log).map_err(|error| error.to_string())?;
    let saved = snapshot::read(folder).map_err(|error| error.to_string())?;
    let last = saved
        .as_ref()
        .and_then(|saved| saved.meta.last_log_id)
        .map(|id| id.index());
    if found.purged().map(|id| id.index()) > last
        || saved
            .as_ref()
            .is_some_and(|saved| Some(saved.voter) != found.voter)
    {
        return Err(
            "the log and the snapshot of the control group do not belong together".to_owned(),
        );
    }
    if let Some(saved) = saved {
        let (_removed, rows) =
            state::split(&saved.contents).ok_or("the snapshot of the control group is damaged")?;
        machine.restore(rows)?;
    }
    for entry in found.entries_after(last) {
        if let EntryPayload::Normal(proposal) = &entry.payload {
            machine.apply(entry.log_id.index(), &proposal.0);
        }
    }
    Ok(())
}

/// Erases log and snapshot of an earlier member, so that the new member `next` can be opened. Its id MUST be new. The caller
/// notes on the disk that it erases, and repeats it after a crash. Blocks.
///
/// # Errors
/// Log or snapshot may still be there.
pub fn erase(log: &Log, folder: &Path, next: VoterId) -> Result<(), EraseError> {
    let records = replacement(GroupId::CONTROL, next, None).map_err(EraseError::Encode)?;
    log.commit(records).map_err(EraseError::Log)?;
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(durable::at(folder)(error).into())
        }
        _ => Ok(durable::sync_folder(&durable::parent(folder))?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use caxton_store::log::Record;

    #[test]
    fn erased_disk_belongs_to_a_new_member() {
        let folder = tempfile::tempdir().unwrap();
        let log = Log::open(&folder.path().join("log")).unwrap();
        let snapshots = folder.path().join("snapshots");
        fs::create_dir(&snapshots).unwrap();
        fs::write(snapshots.join("snapshot"), b"old").unwrap();
        let group = GroupId::CONTROL;
        let entry = |index| Record::Entry {
            group,
            index,
            bytes: vec![1],
        };
        log.commit(vec![entry(1), entry(2), entry(3)]).unwrap();
        assert_eq!(last_entry(&log).unwrap(), 2);
        // Repeating it changes nothing.
        for _ in 0..2 {
            erase(&log, &snapshots, VoterId(7)).unwrap();
            let found = FoundLog::read(&log).unwrap();
            assert_eq!((found.voter, found.is_blank()), (Some(VoterId(7)), true));
            assert!(!snapshots.exists());
        }
        assert_eq!(last_entry(&log).unwrap(), 0);
        log.commit(vec![entry(1)]).unwrap();
    }
}
