//! Encrypts a backup into a file without a name in the data folder, and verifies it by a trial restore.

use std::{
    fs::File,
    io::{self, BufReader, Seek as _, Write as _},
    path::{Path, PathBuf},
    pin::pin,
    sync::Arc,
};

use caxton_ca::Passphrase;
use caxton_config::show_bytes;
use caxton_environment::disk::{DISK_FULL_BYTES, space};
use caxton_partitions::{
    Partitions,
    backup::{ArchiveError, ArchiveReader, Header},
};
use caxton_pki::{SealCost, SealedReader, SealedWriter};
use futures_util::StreamExt as _;

use crate::storage::blocking;

/// The room that is required for the database of a trial restore, in sizes of its backup. An estimate.
const TRIAL_FACTOR: u64 = 3;

/// A backup that can be restored.
pub(crate) struct Draft {
    pub(crate) file: File,
    pub(crate) bytes: u64,
    pub(crate) header: Header,
}

/// A backup must not fill the disk on which agents commit. `written` bytes of it are there already.
fn require_room(free: u64, written: u64) -> io::Result<()> {
    let needed = TRIAL_FACTOR
        .saturating_mul(written)
        .saturating_add(4 * DISK_FULL_BYTES);
    if free >= needed {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "the data disk lacks the room to verify it: more than {} must be free",
        show_bytes(((needed + written) >> 20) << 20)
    )))
}

fn verify(mut file: &File, passphrase: &Passphrase, folder: &Path) -> Result<Header, ArchiveError> {
    file.rewind()?;
    let mut plain =
        SealedReader::open(BufReader::new(file), passphrase.expose()).map_err(io::Error::other)?;
    let mut reader = ArchiveReader::new(
        tempfile::tempfile_in(folder)?,
        tempfile::tempfile_in(folder)?,
    )?;
    reader.add(&mut plain)?;
    let archive = reader.finish()?;
    archive.trial()?;
    Ok(archive.header)
}

/// Takes a backup. Call it on the leader of the control group.
pub(crate) async fn take(
    partitions: &Arc<Partitions>,
    with_ca: bool,
    passphrase: Passphrase,
    folder: PathBuf,
) -> io::Result<Draft> {
    let (passphrase, file) = (Arc::new(passphrase), tempfile::tempfile_in(&folder)?);
    let key = Arc::clone(&passphrase);
    let seal = move || {
        SealedWriter::new(file, key.expose(), SealCost::default()).map_err(io::Error::other)
    };
    let (mut writer, mut bytes) = (blocking(seal).await?, 0);
    let taken = partitions.backup(Some(with_ca).into()).await;
    let (items, _has_ca) = taken.map_err(io::Error::other)?;
    let mut items = pin!(items);
    while let Some(item) = items.next().await {
        let item = item.map_err(io::Error::other)?;
        bytes += item.len() as u64;
        require_room(space(&folder).map_or(u64::MAX, |space| space.free), bytes)?;
        writer = blocking(move || writer.write_all(&item).map(|()| writer)).await?;
    }
    blocking(move || {
        let file = writer.finish()?;
        let header = verify(&file, &passphrase, &folder).map_err(io::Error::other)?;
        Ok(Draft {
            bytes: file.metadata()?.len(),
            file,
            header,
        })
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_leaves_room_for_its_trial_and_for_agents() {
        assert!(require_room(364 << 20, 100 << 20).is_ok());
        let error = require_room(363 << 20, 100 << 20).unwrap_err();
        assert!(
            error.to_string().ends_with("464MiB must be free"),
            "{error}"
        );
    }
}
