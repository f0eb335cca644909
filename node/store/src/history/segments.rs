//! Files for one kind of record: `<kind>-<number>.<tenant>.log`, or `<kind>-<number>.log` for records without a tenant.
//!
//! Records are appended to the newest file of their tenant. When all files exceed their limit, the tenant that has the most loses its
//! oldest one.

use std::{
    collections::{BTreeMap, VecDeque},
    fs,
    io::{self, Read as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use caxton_files::{Access, DataFile, data_file, durable, encryption::damaged_at, full_disk};

use super::{
    record::{Reader, Row, write},
    shares::ShareOf,
};

/// Number of full files that share the limit.
const FILES: u64 = 64;
/// Bounds the number of small files: each counts at least as this part of the limit.
const FILES_MAX: u64 = 4_096;
const SUFFIX: &str = ".log";

/// The files of one kind.
#[derive(Debug)]
pub(super) struct Segments {
    names: Names,
    bytes_max: u64,
    shares: BTreeMap<ShareOf, Share>,
}

#[derive(Debug)]
struct Names {
    folder: PathBuf,
    kind: &'static str,
}

/// The files of one tenant.
#[derive(Debug, Default)]
struct Share {
    /// Their numbers and sizes, oldest first.
    files: VecDeque<(u64, u64)>,
    /// Whether this process has written the newest. The end of another file may be incomplete, so nothing is appended to it.
    is_open: bool,
}

impl Names {
    fn path(&self, tenant: &ShareOf, number: u64) -> PathBuf {
        let tenant = (tenant.as_ref()).map_or_else(String::new, |tenant| format!(".{tenant}"));
        let kind = self.kind;
        (self.folder).join(format!("{kind}-{number:012}{tenant}{SUFFIX}"))
    }

    fn parse(&self, name: &str) -> Option<(ShareOf, u64)> {
        let name = name.strip_prefix(self.kind)?.strip_prefix('-')?;
        let name = name.strip_suffix(SUFFIX)?;
        Some(match name.split_once('.') {
            Some((number, tenant)) => (Some(tenant.parse().ok()?), number.parse().ok()?),
            None => (None, name.parse().ok()?),
        })
    }
}

impl Segments {
    /// Finds the files of `kind` in an existing folder.
    pub(super) fn open(folder: &Path, kind: &'static str, bytes_max: u64) -> io::Result<Self> {
        let (folder, mut shares) = (folder.to_owned(), BTreeMap::<ShareOf, Share>::new());
        let names = Names { folder, kind };
        for entry in fs::read_dir(&names.folder)? {
            let entry = entry?;
            let name = entry.file_name().into_string().unwrap_or_default();
            if let Some((tenant, number)) = names.parse(&name) {
                let files = &mut shares.entry(tenant).or_default().files;
                files.push_back((number, entry.metadata()?.len()));
            } else if name
                .strip_suffix(".draft")
                .and_then(|name| names.parse(name))
                .is_some()
            {
                // An interrupted erasure has left it, and later ones would miss it.
                remove(&entry.path())?;
            }
        }
        for share in shares.values_mut() {
            share.files.make_contiguous().sort_unstable();
        }
        let mut segments = Self {
            names,
            bytes_max,
            shares,
        };
        segments.trim()?;
        Ok(segments)
    }

    /// The tenants with their files, oldest first.
    pub(super) fn files(&self) -> Vec<(ShareOf, Vec<PathBuf>)> {
        let paths = |(tenant, share): (&ShareOf, &Share)| {
            let paths = (share.files.iter()).map(|(number, _)| self.names.path(tenant, *number));
            (tenant.clone(), paths.collect())
        };
        self.shares.iter().map(paths).collect()
    }

    /// Appends complete records, or none. [`Self::trim`] must follow.
    pub(super) fn append(&mut self, tenant: &ShareOf, bytes: &[u8]) -> io::Result<()> {
        if bytes.is_empty() || self.bytes_max == 0 {
            return Ok(());
        }
        if full_disk::has_less(&self.names.folder, full_disk::RESERVE_BYTES) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let share = self.shares.entry(tenant.clone()).or_default();
        let (number, size, access) = match share.files.back() {
            Some(&(number, size)) if share.is_open && size < self.bytes_max.div_ceil(FILES) => {
                (number, size, Access::Create(0o600))
            }
            newest => {
                let number = newest.map_or(0, |(number, _)| number + 1);
                (number, 0, Access::CreateNew(0o600))
            }
        };
        let file = DataFile::open(&self.names.path(tenant, number), access)?;
        let written = file.write_all_at(bytes, size);
        let added = written.as_ref().map_or(0, |()| bytes.len() as u64);
        share.files.retain(|(other, _)| *other != number);
        share.files.push_back((number, size + added));
        // Start a new file only if a partial record stays: on a full disk writes fail ten times per second.
        share.is_open = written.is_ok() || file.set_len(size).is_ok();
        written
    }

    /// Deletes files until the rest is within the limit.
    pub(super) fn trim(&mut self) -> io::Result<()> {
        let least = self.bytes_max / FILES_MAX;
        let bytes =
            |share: &Share| -> u64 { share.files.iter().map(|(_, size)| least.max(*size)).sum() };
        while self.shares.values().map(bytes).sum::<u64>() > self.bytes_max {
            let largest = self.shares.iter_mut().max_by_key(|(_, share)| bytes(share));
            let Some((tenant, share)) = largest else {
                break;
            };
            if let Some((oldest, _)) = share.files.front() {
                remove(&self.names.path(tenant, *oldest))?;
            }
            share.files.pop_front();
        }
        self.shares.retain(|_, share| !share.files.is_empty());
        Ok(())
    }

    /// Passes the rows of each file of a tenant to `change`, oldest first, and replaces the file if that returns `true`. A file that
    /// cannot be replaced, as on a full disk, is deleted.
    pub(super) fn rewrite<T: Row>(
        &mut self,
        tenant: &ShareOf,
        mut change: impl FnMut(&mut Vec<T>) -> bool,
    ) -> io::Result<()> {
        let Some(share) = self.shares.get_mut(tenant) else {
            return Ok(());
        };
        for (number, size) in &mut share.files {
            let path = self.names.path(tenant, *number);
            let (mut rows, is_intact) = match read(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                read => read?,
            };
            // The records after a damaged one are unknown.
            if !change(&mut rows) && is_intact {
                continue;
            }
            let mut bytes = Vec::new();
            for row in &rows {
                write(&mut bytes, row);
            }
            if bytes.is_empty() || durable::write(&path, &bytes, 0o600).is_err() {
                remove(&path)?;
                durable::sync_folder(&self.names.folder).map_err(|error| error.source)?;
                bytes.clear();
                share.is_open = false;
            }
            *size = bytes.len() as u64;
        }
        let exists = |number: u64| self.names.path(tenant, number).exists();
        share
            .files
            .retain(|(number, size)| *size > 0 || exists(*number));
        Ok(())
    }

    /// Flushes the newest file of each tenant to the disk, if this process has written it.
    pub(super) fn flush(&self) -> io::Result<()> {
        for (tenant, share) in self.shares.iter().filter(|(_, share)| share.is_open) {
            if let Some((number, _)) = share.files.back() {
                DataFile::open(&self.names.path(tenant, *number), Access::Write)?.sync_data()?;
            }
        }
        Ok(())
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match data_file::remove(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// The rows of a file up to the first damaged one, and whether it has none.
pub(super) fn read<T: Row>(path: &Path) -> io::Result<(Vec<T>, bool)> {
    let mut bytes = Vec::new();
    let read = DataFile::open(path, Access::Read).and_then(|mut file| file.read_to_end(&mut bytes));
    let is_damaged = match read {
        Err(error) if damaged_at(&error).is_some() => true,
        read => read.map(|_| false)?,
    };
    let mut reader = Reader::new(&bytes);
    let rows = std::iter::from_fn(|| reader.next()).collect();
    Ok((rows, reader.is_intact && !is_damaged))
}

#[cfg(test)]
mod tests {
    use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};

    use super::*;

    fn bytes_in(folder: &Path) -> u64 {
        let files = fs::read_dir(folder).unwrap();
        files
            .map(|file| file.unwrap().metadata().unwrap().len())
            .sum()
    }

    fn count(segments: &Segments) -> usize {
        segments.files().iter().map(|(_, files)| files.len()).sum()
    }

    #[test]
    fn oldest_file_is_deleted_at_the_limit() {
        let folder = tempfile::tempdir().unwrap();
        let (bank, noisy) = ("bank".parse().ok(), "noisy".parse().ok());
        for round in 0..20_u8 {
            let mut segments = Segments::open(folder.path(), "hops", 1_000).unwrap();
            segments.append(&bank, &[round; 5]).unwrap();
            for _ in 0..10 {
                segments.append(&noisy, &[round; 30]).unwrap();
                segments.trim().unwrap();
                assert!(bytes_in(folder.path()) <= 1_000);
            }
        }
        let segments = Segments::open(folder.path(), "hops", 1_000).unwrap();
        let rounds = |(_, files): &(ShareOf, Vec<PathBuf>)| {
            [files.first(), files.last()].map(|file| fs::read(file.unwrap()).unwrap()[0])
        };
        let kept = Vec::from_iter(segments.files().iter().map(rounds));
        assert_eq!(
            kept,
            [[0, 19], [17, 19]],
            "only the noisy tenant loses files"
        );
        let smaller = Segments::open(folder.path(), "hops", 100).unwrap();
        assert!(count(&smaller) < count(&segments));
        assert!(bytes_in(folder.path()) <= 100);
    }

    #[test]
    fn each_process_starts_a_new_file() {
        let folder = tempfile::tempdir().unwrap();
        for _ in 0..3 {
            let mut segments = Segments::open(folder.path(), "logs", 1_000).unwrap();
            segments.append(&None, b"x").unwrap();
            segments.append(&None, b"y").unwrap();
        }
        fs::write(folder.path().join("logs-000000000001.log.draft"), "x").unwrap();
        let segments = Segments::open(folder.path(), "logs", 1_000).unwrap();
        assert_eq!((count(&segments), bytes_in(folder.path())), (3, 6));
        let others = Segments::open(folder.path(), "hops", 1_000).unwrap();
        assert_eq!(count(&others), 0);
    }

    #[test]
    fn failed_writes_create_no_further_files() {
        let folder = tempfile::tempdir().unwrap();
        let mut segments = Segments::open(folder.path(), "hops", 1_000).unwrap();
        segments.append(&None, b"one").unwrap();
        // A file that cannot grow simulates a full disk.
        let full = memfd_create("full", MemfdFlags::ALLOW_SEALING).unwrap();
        let target = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&full));
        fs::write(&target, "one").unwrap();
        fcntl_add_seals(&full, SealFlags::GROW).unwrap();
        let path = segments.names.path(&None, 0);
        fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink(target, path).unwrap();
        for _ in 0..3 {
            assert!(segments.append(&None, b"two").is_err());
        }
        assert_eq!(segments.shares[&None].files, [(0, 3)]);
    }

    #[test]
    fn nothing_is_written_with_a_limit_of_zero() {
        let folder = tempfile::tempdir().unwrap();
        let mut segments = Segments::open(folder.path(), "hops", 0).unwrap();
        segments.append(&None, b"x").unwrap();
        assert_eq!(bytes_in(folder.path()), 0);
    }
}
