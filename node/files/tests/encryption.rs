//! Encrypted files behave as plain ones, show nothing of their content, and survive a kill at every step of a conversion.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "helpers of tests fail by panicking, as the tests do"
)]

use std::{
    collections::BTreeMap,
    fs,
    io::Read as _,
    ops::ControlFlow::{Break, Continue},
    os::unix::fs::{FileExt as _, PermissionsExt as _},
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use caxton_files::{
    Access, DataFile, data_file,
    encryption::{KEYRING_FILE, Kek, KekError, UnlockError, Vault, damaged_at},
};
use tempfile::{TempDir, tempdir};

const CANARY: &[u8] = b"canary-7d1e04b6";
const PERIOD: Duration = Duration::from_secs(90 * 24 * 3_600);

fn kek(number: u8) -> Kek {
    Kek::new(&[number; 32])
}

/// The time after this many periods of rotation.
fn after(periods: u32) -> SystemTime {
    UNIX_EPOCH + PERIOD * (200 + periods)
}

fn unlock(folder: &Path) -> Arc<Vault> {
    Vault::create(folder, &kek(1), after(0)).unwrap();
    Vault::unlock(folder, kek(1), None).unwrap()
}

fn maintain(vault: &Vault, now: SystemTime) {
    vault.maintain(now, PERIOD, &mut || Continue(())).unwrap();
}

fn content(bytes: usize) -> Vec<u8> {
    CANARY.iter().copied().cycle().take(bytes).collect()
}

fn has_canary(bytes: &[u8]) -> bool {
    bytes.windows(CANARY.len()).any(|part| part == CANARY)
}

/// The files of a folder without folders in it, as they are on the disk.
fn files(folder: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries = fs::read_dir(folder).unwrap().map(Result::unwrap);
    let read = |entry: fs::DirEntry| {
        (
            entry.file_name().into_string().unwrap(),
            fs::read(entry.path()).unwrap(),
        )
    };
    entries.map(read).collect()
}

/// What a kill would leave of a folder now.
fn killed(folder: &Path) -> TempDir {
    let copy = tempdir().unwrap();
    for (name, bytes) in files(folder) {
        fs::write(copy.path().join(name), bytes).unwrap();
    }
    copy
}

/// The ids of the data keys in the sectors of a file.
fn keys_in(path: &Path) -> Vec<u8> {
    let bytes = fs::read(path).unwrap();
    let mut keys: Vec<u8> = bytes
        .chunks(512)
        .skip(1)
        .map(|sector| sector[506])
        .collect();
    keys.retain(|key| *key != 0);
    keys.sort_unstable();
    keys.dedup();
    keys
}

/// Changes a file and its model in the same pseudo-random way.
struct Changes(u64);

impl Changes {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        usize::try_from(self.0 >> 33).unwrap() % bound
    }

    fn apply(&mut self, file: &DataFile, model: &mut Vec<u8>) {
        let at = self.below(model.len() + 1_500);
        if self.below(6) == 0 {
            let len = at.max(model.len().saturating_sub(1_000));
            file.set_len(len as u64).unwrap();
            return model.resize(len, 0);
        }
        let bytes = [1, 30, 475, 476, 477, 4_096][self.below(6)];
        let data = content(bytes + 20).split_off(self.below(20));
        file.write_all_at(&data, at as u64).unwrap();
        model.resize(model.len().max(at + data.len()), 0);
        model[at..at + data.len()].copy_from_slice(&data);
    }
}

#[test]
fn encrypted_file_has_the_content_of_a_plain_one_after_any_changes() {
    let folder = tempdir().unwrap();
    let _vault = unlock(folder.path());
    let path = folder.path().join("node.redb");
    for seed in 0..20 {
        let (mut changes, mut model) = (Changes(seed), Vec::new());
        let file = DataFile::open(&path, Access::Truncate(0o600)).unwrap();
        for _ in 0..60 {
            changes.apply(&file, &mut model);
            assert!(file.read_all().unwrap() == model, "seed {seed}");
        }
        drop(file);
        let mut read = Vec::new();
        let mut file = DataFile::open(&path, Access::Read).unwrap();
        file.read_to_end(&mut read).unwrap();
        assert!(read == model, "seed {seed}");
        assert!(has_canary(&model) && !has_canary(&fs::read(&path).unwrap()));
    }
}

#[test]
fn changed_or_moved_sector_is_never_returned() {
    let folder = tempdir().unwrap();
    let _vault = unlock(folder.path());
    let (path, other) = (
        folder.path().join("node.redb"),
        folder.path().join("audit.key"),
    );
    for path in [&path, &other] {
        caxton_files::durable::write(path, &content(1_000), 0o600).unwrap();
    }
    let (intact, of_other) = (fs::read(&path).unwrap(), fs::read(&other).unwrap());
    let flipped = (0..35).chain(512..intact.len()).map(|at| {
        let mut bytes = intact.clone();
        bytes[at] ^= 1 << (at % 8);
        bytes
    });
    let swapped = [
        &intact[..512],
        &intact[1_024..1_536],
        &intact[512..1_024],
        &intact[1_536..],
    ]
    .concat();
    let foreign = [&intact[..512], &of_other[512..]].concat();
    for (case, bytes) in flipped.chain([swapped, foreign]).enumerate() {
        fs::write(&path, bytes).unwrap();
        let error = data_file::read(&path).unwrap_err();
        assert!(damaged_at(&error).is_some(), "case {case}: {error}");
    }
}

#[test]
fn kill_at_every_step_of_migration_and_rotation_loses_nothing() {
    let folder = tempdir().unwrap();
    let (path, mut model) = (folder.path().join("node.redb"), content(1_000_000));
    fs::write(&path, &model).unwrap();
    fs::write(folder.path().join("audit.key"), CANARY).unwrap();
    let (mut changes, mut steps) = (Changes(7), 0);
    let plain = fs::File::open(&path).unwrap();
    drop(unlock(folder.path()));
    // The migration, two rotations by age, and one for a new key-encryption key.
    for (round, key) in [(0, 1), (1, 1), (2, 1), (2, 2)] {
        let vault = Vault::unlock(folder.path(), kek(key), Some(&kek(1))).unwrap();
        let file = DataFile::open(&path, Access::Write).unwrap();
        let mut step = || {
            steps += 1;
            (0..8).for_each(|_| changes.apply(&file, &mut model));
            let copy = killed(folder.path());
            let restarted = Vault::unlock(copy.path(), kek(key), Some(&kek(1))).unwrap();
            for _before_and_after in 0..2 {
                assert!(
                    data_file::read(&copy.path().join("node.redb")).unwrap() == model,
                    "step {steps}"
                );
                assert_eq!(
                    data_file::read(&copy.path().join("audit.key")).unwrap(),
                    CANARY
                );
                maintain(&restarted, after(round));
            }
            assert!(
                !files(copy.path()).values().any(|bytes| has_canary(bytes)),
                "step {steps}"
            );
            assert_eq!(
                keys_in(&copy.path().join("node.redb")).len(),
                1,
                "step {steps}"
            );
            Continue(())
        };
        vault.maintain(after(round), PERIOD, &mut step).unwrap();
        assert!(file.read_all().unwrap() == model);
        let expected = u8::try_from(round).unwrap() + key;
        assert_eq!(keys_in(&path), [expected]);
        assert_eq!(
            (vault.status().key, vault.status().plain_files),
            (expected.into(), 0)
        );
    }
    assert!(steps > 30, "{steps} steps");
    let mut left = Vec::new();
    (&plain).read_to_end(&mut left).unwrap();
    assert!(
        left.len() > 900_000 && !has_canary(&left),
        "the plain file is overwritten"
    );
    let refused = Vault::unlock(folder.path(), kek(1), None).unwrap_err();
    assert!(matches!(refused, UnlockError::WrongKey(_)), "{refused}");
}

#[test]
fn key_of_two_rotations_ago_is_deleted() {
    let folder = tempdir().unwrap();
    let (vault, path) = (unlock(folder.path()), folder.path().join("node.redb"));
    caxton_files::durable::write(&path, CANARY, 0o600).unwrap();
    let first = fs::read(&path).unwrap();
    maintain(&vault, after(1) - Duration::from_secs(1));
    assert_eq!(vault.status().key, 1);
    for (periods, is_readable) in [(1, true), (2, false)] {
        maintain(&vault, after(periods));
        fs::write(&path, &first).unwrap();
        assert_eq!(data_file::read(&path).is_ok(), is_readable);
    }
    let error = data_file::read(&path).unwrap_err().to_string();
    assert!(error.contains("needs data key 1,"), "{error}");
    // A clock that was years ahead must not postpone the next rotation.
    maintain(&vault, after(0));
    assert_eq!(vault.status().key, 4);
}

#[test]
fn file_that_is_removed_or_replaced_during_its_migration_stays_so() {
    for is_replaced in [false, true] {
        let folder = tempdir().unwrap();
        let path = folder.path().join("node.redb");
        fs::write(&path, content(600_000)).unwrap();
        let (vault, mut steps) = (unlock(folder.path()), 0);
        let mut step = || {
            steps += 1;
            if steps == 2 && is_replaced {
                caxton_files::durable::write(&path, b"newer", 0o600).unwrap();
            } else if steps == 2 {
                data_file::remove(&path).unwrap();
            }
            Continue(())
        };
        vault.maintain(after(0), PERIOD, &mut step).unwrap();
        assert_eq!(
            data_file::read(&path).ok(),
            is_replaced.then(|| b"newer".to_vec())
        );
        assert_eq!(files(folder.path()).len(), 1 + usize::from(is_replaced));
    }
}

#[test]
fn migration_keeps_the_lock_and_a_hard_link_and_can_be_interrupted() {
    let folder = tempdir().unwrap();
    let (path, link) = (
        folder.path().join("node.redb"),
        folder.path().join("backup"),
    );
    fs::write(&path, content(600_000)).unwrap();
    fs::hard_link(&path, &link).unwrap();
    let vault = unlock(folder.path());
    let file = DataFile::open(&path, Access::Write).unwrap();
    file.try_lock().unwrap();
    vault
        .maintain(after(0), PERIOD, &mut || Break(()))
        .unwrap_err();
    assert_eq!(
        (vault.status().plain_files, files(folder.path()).len()),
        (1, 3)
    );
    maintain(&vault, after(0));
    assert!(file.is_encrypted() && fs::read(&link).unwrap() == content(600_000));
    assert!(fs::File::open(&path).unwrap().try_lock().is_err());
    drop(file);
    fs::File::open(&path).unwrap().try_lock().unwrap();
}

#[test]
fn keyring_survives_a_flipped_bit_and_is_never_replaced_silently() {
    let folder = tempdir().unwrap();
    let (path, keyring) = (
        folder.path().join("node.redb"),
        folder.path().join(KEYRING_FILE),
    );
    let vault = unlock(folder.path());
    caxton_files::durable::write(&path, CANARY, 0o600).unwrap();
    drop(vault);
    let locked = data_file::read(&path).unwrap_err().to_string();
    assert!(locked.contains("caxton store decrypt"), "{locked}");
    let intact = fs::read(&keyring).unwrap();
    for at in 0..intact.len() {
        let mut bytes = intact.clone();
        bytes[at] ^= 4;
        fs::write(&keyring, bytes).unwrap();
        let vault = unlock(folder.path());
        assert_eq!(data_file::read(&path).unwrap(), CANARY);
        maintain(&vault, after(0));
        let repaired = fs::read(&keyring).unwrap();
        assert_eq!(repaired[..intact.len() / 2], repaired[intact.len() / 2..]);
    }
    fs::write(&keyring, vec![7; intact.len()]).unwrap();
    let damaged = Vault::unlock(folder.path(), kek(1), None);
    assert!(matches!(damaged, Err(UnlockError::Damaged(_))));
    fs::remove_file(&keyring).unwrap();
    let created = Vault::create(folder.path(), &kek(1), after(0));
    assert!(matches!(created, Err(UnlockError::Missing(_))));
}

#[test]
fn key_file_is_read_as_people_save_it() {
    let (folder, keys) = (tempdir().unwrap(), tempdir().unwrap());
    Vault::create(folder.path(), &kek(0xab), after(0)).unwrap();
    let read = |path: &Path, bytes: &[u8], mode| {
        fs::write(path, bytes).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        Kek::read(path, folder.path())
    };
    let (digits, path) = ("ab".repeat(32), keys.path().join("key"));
    let utf16 = format!("\u{feff}{digits}\r\n")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let texts = [
        format!("{digits}\n"),
        format!("\u{feff} {}\r\n\r\n", digits.to_uppercase()),
    ];
    for bytes in texts.map(String::into_bytes).into_iter().chain([utf16]) {
        Vault::unlock(folder.path(), read(&path, &bytes, 0o600).unwrap(), None).unwrap();
    }
    for text in ["", &digits[1..], &format!("{digits}0"), &"xy".repeat(32)] {
        assert!(matches!(
            read(&path, text.as_bytes(), 0o600),
            Err(KekError::Malformed(_))
        ));
    }
    assert!(matches!(
        read(&path, digits.as_bytes(), 0o644),
        Err(KekError::Exposed(_))
    ));
    let given = Kek::read(&keys.path().join(&digits), folder.path());
    assert!(matches!(given, Err(KekError::NotAPath)));
    let inside = read(&folder.path().join("key"), digits.as_bytes(), 0o600);
    assert!(matches!(inside, Err(KekError::InDataFolder(_))));
}

#[test]
fn temporary_file_is_encrypted() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let temporary = DataFile::temporary(file.reopen().unwrap()).unwrap();
    temporary.write_all_at(&content(2_000), 0).unwrap();
    assert_eq!(temporary.read_all().unwrap(), content(2_000));
    assert!(!has_canary(&fs::read(file.path()).unwrap()));
}

#[test]
fn linked_file_is_encrypted_where_it_is_and_foreign_files_are_left() {
    let (folder, other) = (tempdir().unwrap(), tempdir().unwrap());
    let (link, target) = (
        folder.path().join("node.redb"),
        other.path().join("database"),
    );
    let (segment, foreign) = (
        folder.path().join("log/00000001.log"),
        folder.path().join("log/node.log"),
    );
    fs::create_dir(folder.path().join("log")).unwrap();
    for path in [&target, &segment, &foreign] {
        fs::write(path, CANARY).unwrap();
    }
    std::os::unix::fs::symlink(&target, &link).unwrap();
    let vault = unlock(folder.path());
    maintain(&vault, after(0));
    assert!(link.is_symlink() && data_file::read(&link).unwrap() == CANARY);
    let is_plain = [target, segment, foreign].map(|path| has_canary(&fs::read(path).unwrap()));
    assert_eq!(is_plain, [false, false, true]);
}
