//! The log on a simulated disk: it fails at any call, and loses power afterwards.

mod damage;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use super::{
    Disk, GroupId, GroupLog, Log, LogError, OpenLogError, Record,
    disk::file_name,
    prepare,
    queue::Shared,
    sim::{Plan, SOUND, Sim},
};

const LEDGER: GroupId = GroupId::LEDGER;
const CONTROL: GroupId = GroupId::CONTROL;
/// Three such entries fill the first segment.
const LARGE: usize = 5 << 10;
/// Bounds the attempts of one step: more than the disk fails in a row.
const ATTEMPTS: usize = 20;

fn entry(group: GroupId, index: u64, bytes: &[u8]) -> Record {
    Record::Entry {
        group,
        index,
        bytes: bytes.to_vec(),
    }
}

fn large(index: u64) -> Record {
    let byte = u8::try_from(index).unwrap();
    entry(LEDGER, index, &vec![byte; LARGE])
}

fn vote(group: GroupId, bytes: &[u8]) -> Record {
    Record::Vote {
        group,
        bytes: bytes.to_vec(),
    }
}

/// What the ledger and the control group should contain.
#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    ledger: GroupLog,
    control: GroupLog,
    released: u64,
}

impl Model {
    fn apply(&mut self, records: &[Record]) {
        for record in records {
            let group = if record.group() == LEDGER {
                &mut self.ledger
            } else {
                &mut self.control
            };
            match record.clone() {
                Record::Entry { index, bytes, .. } => {
                    group.entries.insert(index, bytes);
                }
                Record::Truncate { from, .. } => group.entries.retain(|index, _| *index < from),
                Record::Purge { upto, purged, .. } => {
                    group.entries.retain(|index, _| *index > upto);
                    group.purged = Some((upto, purged));
                }
                Record::Vote { bytes, .. } => group.vote = Some(bytes),
            }
        }
    }

    fn with(&self, records: &[Record]) -> Self {
        let mut next = self.clone();
        next.apply(records);
        next
    }

    /// Without the entries that were released.
    fn visible(mut self) -> Self {
        self.ledger
            .entries
            .retain(|index, _| *index > self.released);
        self
    }
}

/// What the log contains, without the entries that were released.
fn read(log: &Shared, released: u64) -> Result<Model, LogError> {
    Ok(Model {
        ledger: log.group(LEDGER, released)?,
        control: log.group(CONTROL, 0)?,
        released,
    })
}

enum Step {
    Commit(Vec<Record>),
    Prepare,
    Release(u64),
}

/// Votes, entries in several segments, a truncation, a purge, and segments that are released.
fn steps() -> Vec<Step> {
    let truncate = Record::Truncate {
        group: CONTROL,
        from: 2,
    };
    let purge = Record::Purge {
        group: CONTROL,
        upto: 2,
        purged: b"two".to_vec(),
    };
    let replaced = vec![
        truncate,
        entry(CONTROL, 2, b"other"),
        entry(CONTROL, 3, b"c"),
    ];
    vec![
        Step::Commit(vec![
            vote(CONTROL, b"first"),
            entry(CONTROL, 1, b"a"),
            entry(CONTROL, 2, b"b"),
        ]),
        Step::Commit(vec![large(1)]),
        Step::Commit(vec![large(2)]),
        Step::Prepare,
        Step::Commit(vec![large(3)]),
        Step::Commit(replaced),
        Step::Commit(vec![large(4), large(5), large(6)]),
        Step::Commit(vec![purge, vote(CONTROL, b"second")]),
        Step::Release(5),
        Step::Commit((7..=12).map(large).collect()),
        Step::Release(6),
        Step::Commit(vec![entry(CONTROL, 4, b"d")]),
    ]
}

/// What may be in the log: what was acknowledged, or also what has an unknown outcome.
#[derive(Debug, Default)]
struct PossibleLogs {
    acknowledged: Model,
    uncertain: Option<Model>,
}

impl PossibleLogs {
    fn allows(&self, found: &Model) -> bool {
        let uncertain = self.uncertain.clone().map(Model::visible);
        *found == self.acknowledged.clone().visible() || Some(found) == uncertain.as_ref()
    }
}

/// The records of one attempt, so that those of a refused one are recognized.
fn marked(records: &[Record], attempt: usize) -> Vec<Record> {
    let mut records = records.to_vec();
    for record in &mut records {
        if let Record::Entry { bytes, .. } | Record::Vote { bytes, .. } = record {
            bytes.push(u8::try_from(attempt).unwrap());
        }
    }
    records
}

/// Performs all steps and repeats those that fail. If the disk fails for good, the process ends at the first failure.
fn work(disk: &Sim, plan: Plan) -> (PossibleLogs, Option<Shared>) {
    let ends = plan.count == u64::MAX;
    let mut outcome = PossibleLogs::default();
    let mut opened = None;
    for _ in 0..ATTEMPTS {
        opened = prepare(Arc::new(disk.clone())).ok();
        if opened.is_some() || ends {
            break;
        }
    }
    let Some(log) = opened else {
        assert!(ends, "{plan:?}: the log cannot be opened");
        return (outcome, None);
    };
    for step in steps() {
        match step {
            Step::Prepare => log.prepare_spare(),
            Step::Release(upto) => {
                outcome.acknowledged.released = upto;
                log.tidy(&[(LEDGER, upto)].into());
            }
            Step::Commit(records) => {
                let mut result = Err(LogError::Busy);
                let mut next = Model::default();
                for attempt in 0..ATTEMPTS {
                    let records = marked(&records, attempt);
                    next = outcome.acknowledged.with(&records);
                    result = log.commit(records);
                    if matches!(result, Err(LogError::Uncertain(_))) {
                        outcome.uncertain = Some(next.clone());
                    }
                    if result.is_ok() || ends {
                        break;
                    }
                    // Without the next attempt, the refused records have no effect either.
                    for luck in [0, 1] {
                        let seen = verify(&disk.after_power_failure(luck), &outcome);
                        assert_eq!(seen, Ok(()), "{plan:?}: {result:?}");
                    }
                }
                if result.is_err() {
                    assert!(ends, "{plan:?}: {result:?}");
                    return (outcome, None);
                }
                outcome = PossibleLogs {
                    acknowledged: next,
                    uncertain: None,
                };
            }
        }
    }
    (outcome, Some(log))
}

/// Opens the log, compares it, and uses it again.
fn verify(disk: &Sim, outcome: &PossibleLogs) -> Result<(), String> {
    let open = || prepare(Arc::new(disk.clone())).map_err(|fault| format!("{fault:?}"));
    let released = outcome.acknowledged.released;
    let log = open()?;
    let found = read(&log, released).map_err(|error| error.to_string())?;
    if !outcome.allows(&found) {
        return Err(format!(
            "entries {:?} and {:?}, votes {:?}",
            found.ledger.entries.keys(),
            found.control.entries,
            found.control.vote
        ));
    }
    // What was read once must remain, also if the power fails now.
    let again = prepare(Arc::new(disk.after_power_failure(0))).map_err(|e| format!("{e:?}"))?;
    if read(&again, released).as_ref() != Ok(&found) {
        return Err("the log lost what it returned before".into());
    }
    let last = found.ledger.entries.keys().next_back();
    let index = last.map_or(released + 1, |last| last + 1);
    let more = vec![entry(LEDGER, index, b"more"), vote(CONTROL, b"third")];
    log.commit(more.clone())
        .map_err(|error| error.to_string())?;
    drop(log);
    let read_again = read(&open()?, released);
    if read_again == Ok(found.with(&more)) {
        Ok(())
    } else {
        Err("the log does not contain what was added later".into())
    }
}

/// One run: works while the disk fails, then verifies the log as the next process and as the next start of the machine find
/// it. Returns the number of calls.
fn run(plan: Plan) -> Result<u64, String> {
    let disk = Sim::new(plan);
    let (outcome, log) = work(&disk, plan);
    if let Some(log) = log {
        let found = read(&log, outcome.acknowledged.released);
        if found.as_ref() != Ok(&outcome.acknowledged.clone().visible()) {
            return Err("while it runs".into());
        }
    }
    for luck in [0, 1, plan.first, plan.first.wrapping_mul(31)] {
        verify(&disk.after_power_failure(luck), &outcome)
            .map_err(|error| format!("power failure {luck}: {error}"))?;
    }
    verify(&disk.after_restart(), &outcome).map_err(|error| format!("next process: {error}"))?;
    Ok(disk.calls())
}

/// Runs once for each call at which the first failure can happen. Returns the errors.
fn every_run(count: u64) -> Vec<String> {
    let calls = run(SOUND).unwrap();
    assert!(calls > 20, "only {calls} calls");
    let plans = (1..=calls).map(|first| Plan {
        first,
        count,
        lies: false,
    });
    plans
        .filter_map(|plan| Some(format!("{plan:?}: {}", run(plan).err()?)))
        .collect()
}

#[test]
fn acknowledged_records_survive_any_failed_call_and_refused_ones_do_not() {
    assert_eq!(every_run(1), Vec::<String>::new());
}

/// The segment that replaces a failed one can fail too.
#[test]
fn acknowledged_records_survive_repeated_failures() {
    for count in [2, 3, 7] {
        assert_eq!(every_run(count), Vec::<String>::new());
    }
}

#[test]
fn acknowledged_records_survive_the_end_of_the_process_at_any_call() {
    assert_eq!(every_run(u64::MAX), Vec::<String>::new());
}

/// Negative control: a disk that only pretends to flush loses records, and the check detects it.
#[test]
fn pretended_flushes_are_detected() {
    let error = run(Plan {
        lies: true,
        ..SOUND
    })
    .unwrap_err();
    assert!(error.starts_with("power failure 0"), "{error}");
}

/// Negative control: only the next segment makes a refused batch void, because it states where this one ends.
#[test]
fn refused_batch_is_valid_again_without_the_next_segment() {
    let disk = Sim::new(SOUND);
    let log = prepare(Arc::new(disk.clone())).unwrap();
    log.commit(vec![entry(LEDGER, 1, b"kept")]).unwrap();
    disk.fail(1, 1); // The flush.
    let refused = log.commit(vec![entry(LEDGER, 2, b"refused")]);
    assert!(matches!(refused, Err(LogError::Disk(_))), "{refused:?}");
    let count = |disk: Sim| {
        let log = prepare(Arc::new(disk)).unwrap();
        log.group(LEDGER, 0).unwrap().entries.len()
    };
    assert_eq!(count(disk.after_restart()), 1);
    let without = disk.after_restart();
    let newest = *without.segments().unwrap().last().unwrap();
    without.remove(newest).unwrap();
    assert_eq!(count(without), 2);
}

#[test]
fn waiting_records_share_one_flush_and_are_reported_in_order() {
    let disk = Sim::new(SOUND);
    let log = prepare(Arc::new(disk.clone())).unwrap();
    let before = disk.flushes();
    let done = Arc::new(Mutex::new(Vec::new()));
    for index in 1..=100 {
        let done = Arc::clone(&done);
        let report = move |result: Result<(), LogError>| done.lock().unwrap().push((index, result));
        log.submit(vec![entry(CONTROL, index, b"x")], Box::new(report));
    }
    log.commit(vec![entry(LEDGER, 1, b"x")]).unwrap();
    assert_eq!(disk.flushes(), before + 1);
    log.close();
    log.run_submitted();
    let expected: Vec<_> = (1..=100).map(|index| (index, Ok(()))).collect();
    assert_eq!(*done.lock().unwrap(), expected);
    assert_eq!(log.group(CONTROL, 0).unwrap().entries.len(), 100);
}

#[test]
fn concurrent_callers_lose_nothing() {
    let disk = Sim::new(SOUND);
    let log = Log::on(Arc::new(disk.clone())).unwrap();
    let submitted = Arc::new(AtomicU64::new(0));
    std::thread::scope(|scope| {
        for group in 2..10 {
            let (log, submitted) = (log.clone(), &submitted);
            scope.spawn(move || {
                for index in (1..=50).step_by(2) {
                    let submitted = Arc::clone(submitted);
                    let count = move |result: Result<(), LogError>| {
                        result.unwrap();
                        submitted.fetch_add(1, Ordering::Relaxed);
                    };
                    log.submit(vec![entry(GroupId(group), index, b"s")], Box::new(count));
                    log.commit(vec![entry(GroupId(group), index + 1, b"c")])
                        .unwrap();
                    log.release(GroupId(group), index);
                    log.group(GroupId(group), index).unwrap();
                }
            });
        }
    });
    drop(log);
    assert_eq!(submitted.load(Ordering::Relaxed), 8 * 25);
    let log = Log::on(Arc::new(disk.after_power_failure(0))).unwrap();
    for group in 2..10 {
        let found = log.group(GroupId(group), 49).unwrap();
        assert_eq!(found.entries, BTreeMap::from([(50, b"c".to_vec())]));
    }
}

#[test]
fn entry_with_a_wrong_index_is_refused_alone() {
    let log = Log::on(Arc::new(Sim::new(SOUND))).unwrap();
    assert!(log.commit(vec![entry(LEDGER, 0, b"")]).is_err());
    log.commit(vec![entry(LEDGER, 5, b"")]).unwrap();
    let wrong = log.commit(vec![vote(LEDGER, b"no"), entry(LEDGER, 7, b"")]);
    let error = LogError::Index {
        group: 0,
        index: 7,
        next: 6,
    };
    assert_eq!(wrong, Err(error));
    log.commit(vec![entry(LEDGER, 6, b"")]).unwrap();
    let found = log.group(LEDGER, 0).unwrap();
    assert_eq!((found.vote, found.entries.len()), (None, 2));
}

#[test]
fn group_starts_again_after_a_truncation_or_purge_of_all_entries() {
    let log = Log::on(Arc::new(Sim::new(SOUND))).unwrap();
    let truncate = Record::Truncate {
        group: CONTROL,
        from: 0,
    };
    let purge = Record::Purge {
        group: CONTROL,
        upto: 100,
        purged: b"snapshot".to_vec(),
    };
    log.commit(vec![entry(CONTROL, 1, b"old"), truncate])
        .unwrap();
    log.commit(vec![entry(CONTROL, 1, b"new"), purge]).unwrap();
    log.commit(vec![entry(CONTROL, 101, b"next")]).unwrap();
    let found = log.group(CONTROL, 0).unwrap();
    assert_eq!(found.purged, Some((100, b"snapshot".to_vec())));
    assert_eq!(found.entries, BTreeMap::from([(101, b"next".to_vec())]));
}

#[test]
fn released_segments_are_deleted_while_another_group_keeps_its_entries() {
    let disk = Sim::new(SOUND);
    let log = prepare(Arc::new(disk.clone())).unwrap();
    log.commit(vec![entry(CONTROL, 1, b"kept")]).unwrap();
    for index in 1..=200 {
        log.commit(vec![large(index)]).unwrap();
        log.tidy(&[(LEDGER, index)].into());
    }
    let left = disk.segments().unwrap().len();
    assert!(left <= 3, "{left} segments are left");
    assert_eq!(log.group(CONTROL, 0).unwrap().entries.len(), 1);
    drop(log);
    let log = prepare(Arc::new(disk)).unwrap();
    assert_eq!(log.group(CONTROL, 0).unwrap().entries.len(), 1);
}

#[test]
fn purged_and_truncated_entries_keep_no_segments() {
    let disk = Sim::new(SOUND);
    let log = prepare(Arc::new(disk.clone())).unwrap();
    for index in 1..=50 {
        let bytes = vec![1; LARGE];
        log.commit(vec![entry(CONTROL, index, &bytes)]).unwrap();
    }
    assert!(log.segments_of(CONTROL) > 3);
    let purge = |upto| Record::Purge {
        group: CONTROL,
        upto,
        purged: Vec::new(),
    };
    let truncate = Record::Truncate {
        group: CONTROL,
        from: 1,
    };
    // A new member of the group begins again at 1. Its purges never reach the old indexes.
    let begin = vec![truncate, purge(0), entry(CONTROL, 1, b"new")];
    log.commit(begin).unwrap();
    log.commit(vec![entry(CONTROL, 2, b"new")]).unwrap();
    log.commit(vec![purge(1)]).unwrap();
    // The thread for files does this after each purge.
    log.tidy_if_needed();
    let left = disk.segments().unwrap().len();
    assert!(left <= 3, "{left} segments are left");
    let expected = BTreeMap::from([(2, b"new".to_vec())]);
    assert_eq!(log.group(CONTROL, 0).unwrap().entries, expected);
    drop(log);
    let log = prepare(Arc::new(disk)).unwrap();
    assert_eq!(log.group(CONTROL, 0).unwrap().entries, expected);
}

#[test]
fn log_in_a_folder_is_locked_and_names_damage() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log");
    let log = Log::open(&path).unwrap();
    log.commit(vec![entry(LEDGER, 1, b"one")]).unwrap();
    let second = Log::open(&path).unwrap_err();
    assert!(matches!(second, OpenLogError::InUse { .. }), "{second}");
    drop(log);
    let log = Log::open(&path).unwrap();
    assert_eq!(log.group(LEDGER, 0).unwrap().entries.len(), 1);
    drop(log);
    let file = path.join(file_name(2));
    let mut content = std::fs::read(&file).unwrap();
    content[20] ^= 1;
    std::fs::write(&file, content).unwrap();
    let error = Log::open(&path).unwrap_err().to_string();
    let expected = format!("log file `{}` is damaged at byte 0", file.display());
    assert!(error.starts_with(&expected), "{error}");
}
