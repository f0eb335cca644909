//! The folder `partitions` of a node: the file `disk` with its id, the database `rows.redb`, and the folder `log`.

use std::{
    collections::BTreeMap,
    error::Error,
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use caxton_actors::ports::Digest;
use caxton_files::{
    durable,
    full_disk::{RESERVE_BYTES, has_less},
};
use caxton_store::{
    OpenStoreError, Options, StorageMeter,
    copies::{Copies, CopiesFile},
    log::{GroupId, GroupLog, Log, LogError, OpenLogError},
};

use crate::{
    locked,
    ports::{CopyLog, Disk, DiskError, DiskId, Space},
};

/// Its name in the data folder.
const FOLDER: &str = "partitions";
/// The name of the folder that was discarded last.
const DISCARDED: &str = "partitions.discarded";
const ID: &str = "disk";
/// Exists once database and log do, so that their loss is noticed.
const USED: &str = "used";
const LOG: &str = "log";

/// The disk of the copies in a data folder.
#[derive(Debug)]
pub struct Folder {
    data: PathBuf,
    path: PathBuf,
    options: Options,
    meter: Arc<StorageMeter>,
    rows: Mutex<CopiesFile>,
}

/// An error with its causes.
pub(crate) fn describe(error: &dyn Error) -> String {
    let chain = std::iter::successors(Some(error), |error| (*error).source());
    chain
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(": ")
}

fn failed(error: impl Error) -> DiskError {
    DiskError::Failed(describe(&error))
}

fn encode_id(DiskId { id, starts }: DiskId) -> String {
    let text = format!("{id} {starts}");
    let [a, b, c, d, ..] = Digest::of(text.as_bytes()).0;
    format!("{text} {:08x}\n", u32::from_be_bytes([a, b, c, d]))
}

/// The checksum is optional.
fn decode_id(bytes: &[u8]) -> Option<DiskId> {
    let text = str::from_utf8(bytes).ok()?.trim();
    let mut fields = text.split(' ');
    let id = DiskId {
        id: fields.next()?.parse().ok()?,
        starts: fields.next()?.parse::<u32>().ok()?.into(),
    };
    (fields.next().is_none() || encode_id(id).trim() == text).then_some(id)
}

impl Folder {
    pub fn new(data: &Path, options: Options, meter: Arc<StorageMeter>) -> Self {
        let path = data.join(FOLDER);
        Self {
            data: data.to_owned(),
            rows: Mutex::new(CopiesFile::new(&path, &options, Arc::clone(&meter))),
            meter,
            path,
            options,
        }
    }
}

impl CopyLog for Log {
    fn groups(&self) -> Result<BTreeMap<GroupId, GroupLog>, DiskError> {
        Self::groups(self).map_err(|error| match error {
            LogError::Damaged { .. } | LogError::Missing { .. } => {
                DiskError::Damaged(describe(&error))
            }
            other => failed(other),
        })
    }

    fn files(&self) -> usize {
        Self::files(self)
    }
}

impl Disk for Folder {
    fn id(&self) -> Result<Option<DiskId>, DiskError> {
        let bytes = match durable::read(&self.path.join(ID), 4_096) {
            Ok(bytes) => bytes,
            Err(error) if error.source.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(failed(error)),
        };
        decode_id(&bytes)
            .map(Some)
            .ok_or_else(|| DiskError::Damaged(format!("`{FOLDER}/{ID}` is damaged")))
    }

    fn set_id(&self, id: DiskId) -> Result<(), DiskError> {
        durable::make_folder(&self.path).map_err(failed)?;
        durable::write(&self.path.join(ID), encode_id(id).as_bytes(), 0o600).map_err(failed)
    }

    fn is_used(&self) -> bool {
        self.path.join(USED).exists()
    }

    fn open(&self, compact: bool) -> Result<(Copies, Arc<dyn CopyLog>), DiskError> {
        let (file, log) = (locked(&self.rows), self.path.join(LOG));
        if !self.path.join(ID).exists() || (self.is_used() && !(file.exists() && log.exists())) {
            return Err(DiskError::Damaged(format!(
                "files in `{FOLDER}` are missing"
            )));
        }
        let log = Log::open(&log).map_err(|error| match error {
            OpenLogError::Damaged { .. } | OpenLogError::Missing { .. } => {
                DiskError::Damaged(describe(&error))
            }
            other => failed(other),
        })?;
        let rows = file.open(compact).map_err(|error| match error {
            OpenStoreError::Damaged { path, reason, .. } => {
                DiskError::Damaged(format!("`{}` is damaged ({reason})", path.display()))
            }
            other => failed(other),
        })?;
        if !self.is_used() {
            durable::write(&self.path.join(USED), b"", 0o600).map_err(failed)?;
        }
        Ok((rows, Arc::new(log)))
    }

    fn discard(&self) -> Result<(), DiskError> {
        let (mut file, discarded) = (locked(&self.rows), self.data.join(DISCARDED));
        let unless_missing = |done: io::Result<()>| match done {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(error)),
            Ok(()) | Err(_) => Ok(()),
        };
        unless_missing(fs::remove_dir_all(&discarded))?;
        unless_missing(fs::rename(&self.path, &discarded))?;
        *file = CopiesFile::new(&self.path, &self.options, Arc::clone(&self.meter));
        durable::sync_folder(&self.data).map_err(failed)
    }

    fn space(&self) -> Space {
        if !has_less(&self.path, RESERVE_BYTES) {
            Space::Enough
        } else if has_less(&self.path, RESERVE_BYTES / 4) {
            Space::Full
        } else {
            Space::Short
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flipped_bit_never_gives_another_id() {
        let id = DiskId {
            id: 8_042_117_305,
            starts: 17,
        };
        let valid = encode_id(id).into_bytes();
        assert_eq!(decode_id(&valid), Some(id));
        assert_eq!(decode_id(b"8042117305 17\n"), Some(id));
        for bit in 0..8 * valid.len() {
            let mut bytes = valid.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(decode_id(&bytes).is_none_or(|read| read == id), "{bit}");
        }
    }
}
