//! Files: permissions, programs, damage, and the offline verification.

use std::{
    fs,
    io::ErrorKind,
    ops::ControlFlow,
    os::unix::fs::{FileExt as _, PermissionsExt as _},
    path::Path,
    sync::Arc,
};

use caxton_actors::ports::{Digest, Ledger as _, LedgerError, Mark};
use caxton_store::{DATABASE_FILE, OpenStoreError, Options, ProgramError, Store, Watch, check};

use crate::sample::{Noon, agent, id, letter, message, open, record, settlement, writes};

fn try_open(folder: &Path) -> Result<Store, OpenStoreError> {
    Store::open(folder, Options::default(), Arc::new(Noon))
}

#[test]
fn files_are_accessible_only_for_their_owner() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("deep").join("data");
    let store = open(&data);
    let digest = store.put_program(b"\0asm").unwrap();
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&data), 0o700);
    assert_eq!(mode(&data.join(DATABASE_FILE)), 0o600);
    assert_eq!(mode(&data.join("log")), 0o700);
    for segment in fs::read_dir(data.join("log")).unwrap() {
        assert_eq!(mode(&segment.unwrap().path()), 0o600);
    }
    assert_eq!(mode(&data.join("programs")), 0o700);
    let name = digest.to_string().replace("sha256:", "") + ".wasm";
    assert_eq!(mode(&data.join("programs").join(name)), 0o600);
}

#[test]
fn folder_in_use_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    let error = try_open(folder.path()).unwrap_err();
    assert!(matches!(error, OpenStoreError::InUse { .. }), "{error:?}");
    assert!(
        error.to_string().contains(folder.path().to_str().unwrap()),
        "{error}"
    );
    assert!(check(folder.path()).is_err());
    drop(store);
    try_open(folder.path()).unwrap();
}

/// Creates a store with some data of each kind, and closes it.
fn furnish(folder: &Path) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    let store = open(folder);
    runtime.block_on(async {
        for number in 0..200 {
            store.accept(agent(0), message(number)).await.unwrap();
        }
        store
            .settle(settlement(0, Mark::Done(id(0))))
            .await
            .unwrap();
        store
            .settle(writes(0, &[("a", Some(b"1")), ("b", Some(b"2"))]))
            .await
            .unwrap();
        store.save_agent(record(0, "acme/one")).await.unwrap();
        store
            .put_dead_letter(letter(message(1_000), 5, "trap"))
            .await
            .unwrap();
    });
    store.put_program(b"one").unwrap();
}

#[test]
fn incomplete_file_is_rejected_and_not_changed() {
    let folder = tempfile::tempdir().unwrap();
    furnish(folder.path());
    let path = folder.path().join(DATABASE_FILE);
    let whole = fs::read(&path).unwrap();
    let mut scribbled = whole.clone();
    scribbled[..512].fill(0xa5);
    let half = whole[..whole.len() / 2].to_vec();
    let cases = [
        ("empty", Vec::new()),
        ("header only", whole[..512].to_vec()),
        ("half", half),
        ("text", b"this is not a database\n".repeat(1_000)),
        ("scribbled header", scribbled),
    ];
    for (case, bytes) in cases {
        fs::write(&path, &bytes).unwrap();
        let error = try_open(folder.path()).expect_err(case);
        assert!(
            matches!(error, OpenStoreError::Damaged { .. }),
            "{case}: {error:?}"
        );
        assert!(error.to_string().contains(DATABASE_FILE), "{case}: {error}");
        assert!(
            fs::read(&path).unwrap() == bytes,
            "{case}: the file was changed"
        );
    }
    fs::write(&path, &whole).unwrap();
    assert_eq!(
        open(folder.path())
            .pending(agent(0), 0, 1_000)
            .unwrap()
            .len(),
        199
    );
}

#[test]
fn damaged_pages_are_detected_without_a_panic() {
    let folder = tempfile::tempdir().unwrap();
    furnish(folder.path());
    let path = folder.path().join(DATABASE_FILE);
    let whole = fs::read(&path).unwrap();
    assert!(check(folder.path()).unwrap().is_sound());
    let mut found = 0;
    for page in 0..whole.len() / 4096 {
        fs::write(&path, &whole).unwrap();
        let file = fs::OpenOptions::new().write(true).open(&path).unwrap();
        file.write_all_at(&[0xa5; 64], (page * 4096 + 100) as u64)
            .unwrap();
        // Both results are valid, but a panic would fail this test.
        if check(folder.path()).map_or(true, |report| !report.is_sound()) {
            found += 1;
        }
    }
    assert!(found > 3, "damage was found in only {found} pages");
}

#[test]
fn verification_counts_rows_and_reports_damage() {
    let folder = tempfile::tempdir().unwrap();
    furnish(folder.path());
    let report = check(folder.path()).unwrap();
    assert!(report.is_sound(), "{report:?}");
    let counted = (
        report.pending,
        report.messages,
        report.keys,
        report.agents,
        report.dead_letters,
        report.programs,
    );
    assert_eq!(counted, (199, 201, 2, 1, 1, 1));
    let program = fs::read_dir(folder.path().join("programs"))
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    fs::write(&program, b"two").unwrap();
    let report = check(folder.path()).unwrap();
    assert_eq!(
        (report.is_sound(), report.wrong, report.programs),
        (false, 1, 0)
    );
    assert!(report.findings[0].contains("damaged"), "{report:?}");
    assert!(check(&folder.path().join("nowhere")).is_err());
}

#[test]
fn programs_are_stored_by_their_hash() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    let one = store.put_program(b"one").unwrap();
    assert_eq!(
        one.to_string(),
        "sha256:7692c3ad3540bb803c020b3aee66cd8887123234ea0c6e7143c0add73ff431ed"
    );
    assert_eq!(store.put_program(b"one").unwrap(), one);
    let two = store.put_program(b"two").unwrap();
    let mut both = vec![one, two];
    both.sort();
    fs::write(folder.path().join("programs").join("notes.txt"), b"").unwrap();
    assert_eq!(store.programs().unwrap(), both);
    assert_eq!(store.program(two).unwrap(), b"two");
    assert!(matches!(
        store.program(Digest([0; 32])),
        Err(ProgramError::Unknown(_))
    ));
}

#[test]
fn damaged_program_is_not_returned_and_can_be_replaced() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path());
    let one = store.put_program(b"one").unwrap();
    let path = folder
        .path()
        .join("programs")
        .join(one.to_string().replace("sha256:", "") + ".wasm");
    fs::write(&path, b"evil").unwrap();
    assert!(matches!(store.program(one), Err(ProgramError::Damaged { path: of }) if of == path));
    assert_eq!(store.put_program(b"one").unwrap(), one);
    assert_eq!(store.program(one).unwrap(), b"one");
}

#[test]
fn drafts_of_a_crashed_process_are_removed() {
    let folder = tempfile::tempdir().unwrap();
    drop(open(folder.path()));
    let draft = folder.path().join("programs").join("0.tmp");
    let database = folder.path().join("node.redb.new-77");
    fs::write(&draft, b"half").unwrap();
    fs::write(&database, b"half").unwrap();
    drop(open(folder.path()));
    assert!(!draft.exists() && !database.exists());
}

/// Flips single bits in the file of a stopped node: the store is rejected, or its content is unchanged.
#[test]
fn flipped_bit_in_the_store_is_rejected_or_harmless() {
    let folder = tempfile::tempdir_in("/dev/shm").unwrap_or_else(|_| tempfile::tempdir().unwrap());
    furnish(folder.path());
    drop(open(folder.path()));
    let path = folder.path().join(DATABASE_FILE);
    let whole = fs::read(&path).unwrap();
    let content = |store: &Store| {
        let pending = store.pending(agent(0), 0, usize::MAX).unwrap();
        let keys = ["a", "b"].map(|key| store.kv_get(agent(0), key).unwrap());
        (pending, keys, store.agents().unwrap())
    };
    let before = content(&open(folder.path()));
    let mut refused = 0;
    // A prime, so that all positions within a page are tested.
    for at in (0..whole.len()).step_by(353) {
        let mut flipped = whole.clone();
        flipped[at] ^= 1 << (at % 8);
        fs::write(&path, &flipped).unwrap();
        match try_open(folder.path()) {
            Ok(store) => assert_eq!(content(&store), before, "byte {at}"),
            Err(OpenStoreError::Damaged { path: named, .. }) => {
                assert_eq!(named, path);
                refused += 1;
            }
            // The bit was in the version of the header.
            Err(OpenStoreError::Format { .. }) => refused += 1,
            Err(error) => panic!("byte {at}: {error:?}"),
        }
    }
    assert!(refused > 20, "only {refused} flipped bits were detected");
}

/// Changes a block on the disk while the node runs. The data is larger than the cache, so it is read again.
#[tokio::test]
async fn block_that_changes_on_the_disk_is_not_served() {
    let folder = tempfile::tempdir().unwrap();
    let options = Options {
        cache_bytes: 1 << 20,
        ..Options::default()
    };
    let store = Store::open(folder.path(), options, Arc::new(Noon)).unwrap();
    let key = |number: usize| format!("key-{number:04}");
    let value = |number: usize| format!("value-{number:04}-").repeat(200).into_bytes();
    let mut all = writes(0, &[]);
    all.writes = (0..2_000)
        .map(|number| (key(number), Some(value(number))))
        .collect();
    store.settle(all).await.unwrap();
    store
        .settle(writes(0, &[("zzz", Some(b"last"))]))
        .await
        .unwrap();
    // Closing writes everything to the file.
    drop(store);
    let store = Store::open(folder.path(), options, Arc::new(Noon)).unwrap();
    let path = folder.path().join(DATABASE_FILE);
    let file = fs::OpenOptions::new().read(true).write(true).open(&path);
    let file = file.unwrap();
    let bytes = fs::read(&path).unwrap();
    let wanted = b"value-0007-value";
    let places = bytes.windows(wanted.len()).enumerate();
    let places = places.filter(|(_, part)| part == wanted).map(|(at, _)| at);
    let places: Vec<usize> = places.collect();
    assert!(!places.is_empty());
    for at in places {
        file.write_all_at(b"VALUE", at as u64).unwrap();
    }
    let read = |number: usize| store.kv_get(agent(0), &key(number));
    let refused = read(7).unwrap_err();
    assert!(
        matches!(&refused, LedgerError::Unreadable(why) if why.contains("`node.redb` is damaged")),
        "{refused}"
    );
    // Reopening finds the damage too, so the store refuses writes with the reason: also one that reads no page.
    assert!(store.accept(agent(0), message(0)).await.is_err());
    let refused = store.settle(writes(0, &[("more", Some(b"x"))])).await;
    assert!(refused.is_err());
    let trouble = store.trouble().unwrap();
    assert!(trouble.contains("is damaged"), "{trouble}");
    drop(store);
    let refused = try_open(folder.path()).unwrap_err();
    assert!(
        matches!(refused, OpenStoreError::Damaged { .. }),
        "{refused}"
    );
}

/// Copies the database, its checksums and the log.
fn copy_store(from: &Path, to: &Path) {
    fs::create_dir(to.join("log")).unwrap();
    let files = [DATABASE_FILE, "node.redb.sums"].map(Into::into);
    let segments = fs::read_dir(from.join("log")).unwrap();
    let segments = segments.map(|entry| Path::new("log").join(entry.unwrap().file_name()));
    for file in segments.chain(files) {
        // A small store has no checksums, and an open one may rename a spare file of its log.
        if let Err(error) = fs::copy(from.join(&file), to.join(&file)) {
            assert_eq!(error.kind(), ErrorKind::NotFound);
        }
    }
}

/// Opens a store with the settings for a large one, which is verified page by page if possible.
fn open_large(folder: &Path) -> Result<Store, OpenStoreError> {
    let options = Options {
        verified_bytes_max: 0,
        ..Options::default()
    };
    Store::open(folder, options, Arc::new(Noon))
}

#[tokio::test]
async fn large_store_with_valid_checksums_is_verified_page_by_page() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join(DATABASE_FILE);
    let sums = folder.path().join("node.redb.sums");
    let value = vec![b'v'; 3_000];
    let put = async |store: &Store, keys: &[&str]| {
        let all: Vec<_> = keys.iter().map(|key| (*key, Some(&*value))).collect();
        store.settle(writes(0, &all)).await.unwrap();
    };
    let flip = |at: &[u8]| {
        let bytes = fs::read(&path).unwrap();
        let places = bytes.windows(at.len()).enumerate();
        for (place, _) in places.filter(|(_, part)| *part == at) {
            let file = fs::OpenOptions::new().write(true).open(&path).unwrap();
            file.write_all_at(b"?", place as u64).unwrap();
        }
    };
    let store = open_large(folder.path()).unwrap();
    put(&store, &["one", "two", "three"]).await;
    drop(store);
    let early = tempfile::tempdir().unwrap();
    copy_store(folder.path(), early.path());
    let store = open_large(folder.path()).unwrap();
    put(&store, &["four"]).await;
    // As after `kill -9`: written data is in the files, but they were not closed.
    let killed = tempfile::tempdir().unwrap();
    copy_store(folder.path(), killed.path());
    drop(store);
    let store = open_large(killed.path()).unwrap();
    assert_eq!(store.kv_get(agent(0), "four").unwrap().unwrap(), value);
    drop(store);
    // A store with a damaged page can be opened, but the page cannot be read.
    let sound = fs::read(&path).unwrap();
    flip(&[b"four".as_slice(), b"\x01vvv"].concat());
    let flipped = fs::read(&path).unwrap();
    if flipped == sound {
        flip(b"four");
    }
    let damaged = fs::read(&path).unwrap();
    let store = open_large(folder.path()).unwrap();
    let refused = store.kv_get(agent(0), "four").unwrap_err();
    assert!(matches!(refused, LedgerError::Unreadable(_)), "{refused}");
    drop(store);
    // With missing, outdated or damaged checksums the store is verified completely.
    fs::write(&path, &damaged).unwrap();
    fs::remove_file(&sums).unwrap();
    let refused = open_large(folder.path()).unwrap_err();
    assert!(
        matches!(refused, OpenStoreError::Damaged { .. }),
        "{refused}"
    );
    fs::write(&path, &sound).unwrap();
    drop(open_large(folder.path()).unwrap());
    // An older database does not match the log.
    fs::copy(early.path().join(DATABASE_FILE), &path).unwrap();
    let refused = open_large(folder.path()).unwrap_err();
    assert!(
        matches!(refused, OpenStoreError::OtherLog { .. }),
        "{refused}"
    );
    fs::remove_dir_all(folder.path().join("log")).unwrap();
    let current_sums = fs::read(&sums).unwrap();
    copy_store(early.path(), folder.path());
    fs::write(&sums, current_sums).unwrap();
    let store = open_large(folder.path()).unwrap();
    assert_eq!(store.kv_get(agent(0), "one").unwrap().unwrap(), value);
    assert_eq!(store.kv_get(agent(0), "four").unwrap(), None);
    drop(store);
    let mut scribbled = fs::read(&sums).unwrap();
    let last = scribbled.iter().rposition(|byte| *byte != 0).unwrap();
    scribbled[last] ^= 1;
    fs::write(&sums, &scribbled).unwrap();
    let store = open_large(folder.path()).unwrap();
    assert_eq!(store.kv_get(agent(0), "one").unwrap().unwrap(), value);
}

#[test]
fn stopped_verification_does_not_change_the_store() {
    struct Stop;
    impl Watch for Stop {
        fn verified(&self, _percent: u8) -> ControlFlow<()> {
            ControlFlow::Break(())
        }
    }
    let folder = tempfile::tempdir().unwrap();
    furnish(folder.path());
    let path = folder.path().join(DATABASE_FILE);
    let before = fs::read(&path).unwrap();
    let clock = Arc::new(Noon);
    let stopped = Store::open_watched(folder.path(), Options::default(), clock, Arc::new(Stop));
    let stopped = stopped.unwrap_err();
    assert!(
        matches!(stopped, OpenStoreError::Stopped { .. }),
        "{stopped}"
    );
    assert!(fs::read(&path).unwrap() == before);
    assert_eq!(
        open(folder.path())
            .pending(agent(0), 0, 1_000)
            .unwrap()
            .len(),
        199
    );
}

#[test]
fn damaged_allocator_is_reported_without_a_panic() {
    let folder = tempfile::tempdir().unwrap();
    furnish(folder.path());
    let whole = fs::read(folder.path().join(DATABASE_FILE)).unwrap();
    let table = b"allocator_state";
    let names = whole.windows(table.len()).enumerate();
    let pages = names.filter(|(_, name)| name == table);
    let mut found = 0;
    // redb reads this table again when it closes the database.
    for offset in pages.flat_map(|(at, _)| (at / 4096 * 4096..).take(110).step_by(5)) {
        let damaged = tempfile::tempdir().unwrap();
        copy_store(folder.path(), damaged.path());
        let path = damaged.path().join(DATABASE_FILE);
        let file = fs::OpenOptions::new().write(true).open(path).unwrap();
        file.write_all_at(&[whole[offset] ^ 0x80], offset as u64)
            .unwrap();
        let _rows_or_error = caxton_store::export(damaged.path(), &mut |_row| Ok(()));
        found += u32::from(check(damaged.path()).map_or(true, |report| !report.is_sound()));
    }
    assert!(found > 0, "no damage was found");
}

#[tokio::test]
async fn check_and_export_do_not_hide_damage_in_a_page_that_the_log_changes() {
    const KEY: &str = "a key that is easy to find";
    let (folder, killed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = open(folder.path());
    store.settle(writes(0, &[(KEY, Some(b"1"))])).await.unwrap();
    drop(store);
    // As after a save: redb opens this file without verifying it.
    let mut bytes = fs::read(folder.path().join(DATABASE_FILE)).unwrap();
    let store = open(folder.path());
    store.settle(writes(0, &[("b", Some(b"2"))])).await.unwrap();
    copy_store(folder.path(), killed.path());
    let path = killed.path().join(DATABASE_FILE);
    fs::write(&path, &bytes).unwrap();
    assert_eq!(check(killed.path()).unwrap().keys, 2);
    assert!(fs::read(&path).unwrap() == bytes, "the check has written");

    for at in 0..bytes.len() {
        bytes[at] ^= u8::from(bytes[at..].starts_with(KEY.as_bytes()));
    }
    fs::write(&path, &bytes).unwrap();
    let is_damaged = |error| matches!(error, OpenStoreError::Damaged { .. });
    // None of these may leave its lock in a child process that is being started.
    std::thread::scope(|scope| {
        let children = scope.spawn(|| {
            for _ in 0..200 {
                std::process::Command::new("true").status().unwrap();
            }
        });
        loop {
            assert!(check(killed.path()).is_err_and(is_damaged));
            assert!(caxton_store::export(killed.path(), &mut |_row| Ok(())).is_err());
            assert!(try_open(killed.path()).is_err_and(is_damaged));
            if children.is_finished() {
                break;
            }
        }
    });
}
