//! The log keeps acknowledged events, and accepts nothing else.

mod crashes;
mod damage;
mod faults;

use std::{fs, path::Path};

use super::{AppendError, Log, OpenLogError, Opened, disk::Disk, records};
use crate::{
    AuditKey, Event, EventType, Frontier, Integrity, KeyKind, Origin, Reader, Report, Terms,
    Timestamp, segment::list, verify,
};

pub(crate) use faults::Faults;

const DAY: i64 = 86_400_000;

fn origin() -> Origin {
    "caxton.test/node/node-1/audit".parse().unwrap()
}

fn key() -> AuditKey {
    AuditKey::from_seed(origin().as_str(), KeyKind::Log, &[7; 32]).unwrap()
}

fn event(number: u64) -> Event {
    let kind =
        [EventType::AgentStarted, EventType::PolicyUpdated][usize::try_from(number % 2).unwrap()];
    Event::new(
        Timestamp::from_millis(1_000 + i64::try_from(number).unwrap()),
        kind,
        "ada",
        "start",
        &format!("acme/agent-{number}"),
    )
}

fn batch(from: u64, count: u64) -> Vec<Event> {
    (from..from + count).map(event).collect()
}

fn open(folder: &Path) -> Result<(Log, Opened), OpenLogError> {
    Log::open_on(Disk::default(), folder, &origin(), key(), 1_000)
}

fn report(folder: &Path) -> Report {
    verify(folder, &Terms::new(&key().verifier())).unwrap()
}

/// The numbers of the test's events in the log.
fn numbers(folder: &Path, size: u64) -> Vec<u64> {
    let mut reader = Reader::open(folder, 0).unwrap();
    let mut found = Vec::new();
    while let Some(record) = reader.next(size).unwrap() {
        if let Ok(event) = Event::from_line(&record.line.to_bytes()) {
            found.extend(
                event
                    .resource
                    .as_str()
                    .strip_prefix("acme/agent-")
                    .map(|n| n.parse::<u64>().unwrap()),
            );
        }
    }
    found
}

fn copy(from: &Path) -> tempfile::TempDir {
    let to = tempfile::tempdir().unwrap();
    for entry in fs::read_dir(from).unwrap().flatten() {
        fs::copy(entry.path(), to.path().join(entry.file_name())).unwrap();
    }
    to
}

#[test]
fn appended_events_survive_reopening_across_segments() {
    let folder = tempfile::tempdir().unwrap();
    let (mut log, opened) = open(folder.path()).unwrap();
    assert!(opened.created);
    let mut next = 0;
    for count in [1, 3, 2, 5, 1] {
        let appended = log.append(&batch(next, count)).unwrap();
        assert_eq!((appended.first, appended.size), (next, next + count));
        next += count;
    }
    let checkpoint = log.checkpoint().clone();
    assert!(matches!(open(folder.path()), Err(OpenLogError::Locked)));
    drop(log);
    assert!(
        list(folder.path()).unwrap().len() > 1,
        "one segment shows little"
    );
    let (log, opened) = open(folder.path()).unwrap();
    assert_eq!(opened, Opened::default());
    assert_eq!(log.checkpoint(), &checkpoint);
    assert_eq!(numbers(folder.path(), 12), (0..12).collect::<Vec<_>>());
    let found = report(folder.path());
    assert_eq!(
        (found.verdict, found.lines, found.findings),
        (Integrity::Ok, 12, vec![])
    );
}

#[test]
fn empty_and_oversized_batches_are_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let (mut log, _) = open(folder.path()).unwrap();
    assert!(matches!(log.append(&[]), Err(AppendError::Batch)));
    let many = vec![event(0); super::BATCH_EVENTS_MAX + 1];
    assert!(matches!(log.append(&many), Err(AppendError::Batch)));
    assert_eq!(log.append(&batch(0, 1)).unwrap().size, 1);
}

#[test]
fn configured_retention_replaces_the_default_of_each_class() {
    for (age_days, erased) in [(None, 0), (Some(30), 0), (Some(10), 4)] {
        let folder = tempfile::tempdir().unwrap();
        let (mut log, _) = open(folder.path()).unwrap();
        log.append(&batch(0, 4)).unwrap();
        log.set_retention(crate::Retention::new(None, |_| age_days));
        let expired = log.expire(Timestamp::from_millis(11 * DAY), "node-1");
        assert_eq!(expired.unwrap().deleted, erased, "{age_days:?}");
        assert_eq!(report(folder.path()).findings, []);
    }
}

#[test]
fn interrupted_erasure_without_its_event_erases_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let (mut log, _) = open(folder.path()).unwrap();
    log.append(&batch(0, 4)).unwrap();
    drop(log);
    fs::write(
        folder.path().join("retention"),
        r#"{"run":3,"now":"2099-01-01T00:00:00.000Z"}"#,
    )
    .unwrap();
    let (log, _) = open(folder.path()).unwrap();
    assert_eq!(numbers(folder.path(), log.size()), [0, 1, 2, 3]);
    assert!(!folder.path().join("retention").exists());
}

#[test]
fn old_checkpoints_are_thinned_out_and_the_newest_stay() {
    let mut frontier = Frontier::default();
    let (mut bytes, mut newest) = (Vec::new(), Vec::new());
    for number in 0..40 {
        frontier.push(crate::leaf_hash(event(number).to_line().as_bytes()), |_| {});
        let checkpoint = crate::Checkpoint {
            origin: origin(),
            size: frontier.size(),
            root: frontier.root(),
        };
        let record = records::record(&checkpoint.sign(&key()));
        bytes.extend_from_slice(&record);
        newest = record;
    }
    let thin = records::thin(&bytes);
    let (notes, rest) = records::split(&thin);
    assert_eq!((notes.len(), rest.len()), (30, 0));
    assert!(thin.ends_with(&newest));
}
