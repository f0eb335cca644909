//! The log in an encrypted folder tells an incomplete write from damage, as it does in a plain one.

use std::{fs, path::Path, sync::Arc, time::UNIX_EPOCH};

use caxton_files::encryption::{Kek, Vault};
use caxton_store::log::{GroupId, Log, OpenLogError, Record};

const SECTOR: usize = 512;
const SEGMENT: &str = "log/00000001.log";

fn unlock(folder: &Path) -> Arc<Vault> {
    let kek = Kek::new(&[1; 32]);
    Vault::create(folder, &kek, UNIX_EPOCH).unwrap();
    Vault::unlock(folder, kek, None).unwrap()
}

/// The segment after an entry of `first` bytes, and after another one.
fn segments(folder: &Path, first: usize) -> [Vec<u8>; 2] {
    let log = Log::open(&folder.join("log")).unwrap();
    [(1, first), (2, 1_100)].map(|(index, bytes)| {
        let (group, bytes) = (GroupId::LEDGER, vec![7; bytes]);
        log.commit(vec![Record::Entry {
            group,
            index,
            bytes,
        }])
        .unwrap();
        fs::read(folder.join(SEGMENT)).unwrap()
    })
}

/// The number of entries in a log with only this segment.
fn entries(folder: &Path, segment: &[u8]) -> Result<usize, OpenLogError> {
    fs::remove_dir_all(folder.join("log")).unwrap();
    fs::create_dir(folder.join("log")).unwrap();
    fs::write(folder.join(SEGMENT), segment).unwrap();
    let log = Log::open(&folder.join("log"))?;
    Ok(log.group(GroupId::LEDGER, 0).unwrap().entries.len())
}

#[test]
fn power_failure_in_an_encrypted_log_loses_only_the_last_batch() {
    // The second batch begins at different places of its sector, and once its header crosses the end.
    for first in (0..8).map(|step| 64 * step) {
        let folder = tempfile::tempdir().unwrap();
        let _vault = unlock(folder.path());
        let [before, after] = segments(folder.path(), first);
        let sector = |number: usize| number * SECTOR..(number + 1) * SECTOR;
        let changed =
            (0..before.len() / SECTOR).filter(|at| before[sector(*at)] != after[sector(*at)]);
        let changed: Vec<usize> = changed.collect();
        assert!(changed.len() >= 3, "{changed:?}");
        for written in 0..1_usize << changed.len() {
            let mut torn = before.clone();
            for (_, at) in changed
                .iter()
                .enumerate()
                .filter(|(bit, _)| written >> bit & 1 == 1)
            {
                torn[sector(*at)].copy_from_slice(&after[sector(*at)]);
            }
            let found = entries(folder.path(), &torn).unwrap();
            assert!(
                found == 2 || (found == 1 && torn != after),
                "{first} {written:b}"
            );
        }
        let mut flipped = after.clone();
        flipped[changed[1] * SECTOR + 9] ^= 1;
        let refused = entries(folder.path(), &flipped);
        assert!(
            matches!(refused, Err(OpenLogError::Damaged { .. })),
            "{refused:?}"
        );
    }
}
