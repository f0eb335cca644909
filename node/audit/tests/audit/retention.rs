//! Old text goes, proofs stay, and text that goes by another hand is found.

use std::{fs, os::unix::fs::MetadataExt as _, sync::Arc};

use caxton_audit::{
    Base, Event, EventType, ExpireError, Integrity, Line, Reader, Retention, Terms, Timestamp,
    What, export::ndjson::Exported, is_included, leaf_hash, verify, verify_export,
};

use crate::fixture::{DAY, Subject, event, key};

/// Twelve lines of which four are kept 90 days and eight a year, and a run after `days`.
fn expired(days: i64) -> (Subject, u64) {
    let subject = Subject::new(&[3, 3, 3, 3], 700);
    let mut log = subject.open(700);
    let done = log
        .expire(Timestamp::from_millis(days * DAY), "node-1")
        .unwrap();
    (subject, done.lines)
}

fn lines(subject: &Subject) -> Vec<Line> {
    let size = subject.report().lines;
    let mut reader = Reader::open(subject.path(), 0).unwrap();
    std::iter::from_fn(|| reader.next(size).unwrap())
        .map(|record| record.line)
        .collect()
}

#[test]
fn text_expires_by_class_and_all_proofs_stay_valid() {
    for (days, erased) in [(89, 0), (91, 4), (364, 4)] {
        let (subject, lines_erased) = expired(days);
        assert_eq!(lines_erased, erased, "after {days} days");
        let report = subject.report();
        assert_eq!((report.findings, report.erased), (vec![], erased));
        let log = subject.open(700);
        let root = log.checkpoint().checkpoint().root;
        for (sequence, line) in (0..12_u64).zip(lines(&subject)) {
            let text = event(sequence).to_line();
            assert_eq!(line.leaf(), leaf_hash(text.as_bytes()));
            let old = i64::try_from(sequence).unwrap()
                + Retention::default().age_ms(event(sequence).event_type.category())
                <= days * DAY;
            assert_eq!(matches!(line, Line::Erased { .. }), old, "{sequence}");
            let proof = log.inclusion(sequence, log.size()).unwrap();
            assert!(is_included(
                &line.leaf(),
                sequence,
                log.size(),
                &root,
                &proof
            ));
        }
    }
}

#[test]
fn each_erasure_is_recorded_by_an_event() {
    let (subject, _) = expired(91);
    let told = Event::from_line(&lines(&subject)[12].to_bytes()).unwrap();
    assert_eq!(told.event_type, EventType::AuditRetention);
    let reason = told.outcome.reason.unwrap().to_string();
    assert!(
        reason.starts_with("erased=") && reason.ends_with(" segment=0"),
        "{reason}"
    );
    assert_eq!(subject.report().verdict, Integrity::Ok);
}

/// Forty events a day, of both classes, and a run after each day.
#[test]
fn log_of_two_years_stops_growing_and_each_run_reads_only_what_is_due() {
    const DAILY: u64 = 40;
    let subject = Subject::new(&[], 1 << 20);
    let mut log = subject.open(1 << 20);
    let mut upkeep = log.upkeep(Arc::default());
    let disk = || {
        let files = subject
            .files()
            .into_iter()
            .filter(|name| name != "checkpoints");
        let blocks = files.map(|name| fs::metadata(subject.path().join(name)).unwrap().blocks());
        blocks.sum::<u64>()
    };
    let (mut after_a_year, mut early_head) = (0, String::new());
    for day in 0..730 {
        let events: Vec<_> = (log.size()..log.size() + DAILY)
            .map(|number| Event {
                timestamp: Timestamp::from_millis(day * DAY),
                ..event(number)
            })
            .collect();
        log.append(&events).unwrap();
        let now = Timestamp::from_millis((day + 1) * DAY);
        let done = upkeep
            .expire(now, "node-1", u64::MAX, &mut |request| log.serve(request))
            .unwrap();
        assert!(done.read <= 7 * (DAILY + 2), "day {day}: {done:?}");
        assert_eq!(done.deleted > 0, day >= 364, "day {day}");
        match day {
            10 => early_head = log.checkpoint().note(),
            460 => after_a_year = disk(),
            _ => {}
        }
    }
    assert!(
        disk() < after_a_year * 11 / 10,
        "{} blocks, {after_a_year} before",
        disk()
    );
    let (report, size, root) = (
        subject.report(),
        log.size(),
        log.checkpoint().checkpoint().root,
    );
    assert_eq!((report.findings, report.lines), (vec![], size));
    let first = Reader::open(subject.path(), 0)
        .unwrap()
        .next(size)
        .unwrap()
        .unwrap();
    assert_eq!(first.sequence, report.deleted);
    let proof = log.inclusion(first.sequence, size).unwrap();
    assert!(is_included(
        &first.line.leaf(),
        first.sequence,
        size,
        &root,
        &proof
    ));

    let key = key().verifier();
    let terms = Terms {
        older: Some(early_head.as_bytes()),
        ..Terms::new(&key)
    };
    assert_eq!(
        verify(subject.path(), &terms).unwrap().findings[0].what,
        What::Expired
    );
    drop(log);
    fs::remove_file(subject.path().join("tree")).unwrap();
    let log = subject.open(1 << 20);
    assert_eq!(log.inclusion(first.sequence, size).unwrap(), proof);
    assert_eq!(subject.report().findings, []);
}

#[test]
fn deletion_without_an_event_is_reported() {
    let (deleted, _) = expired(366);
    assert_eq!(
        (deleted.report().findings, deleted.report().deleted),
        (vec![], 12)
    );
    // The same first lines, and so the same base.
    let subject = Subject::new(&[3, 3, 3, 3], 700);
    subject.open(1).append(&[event(12)]).unwrap();
    for segment in subject.segments().split_last().unwrap().1 {
        fs::remove_file(segment).unwrap();
    }
    assert_eq!(subject.finding().what, What::Deleted);
    fs::copy(deleted.path().join("base"), subject.path().join("base")).unwrap();
    assert!(subject.finding().detail.contains("no retention event"));
}

#[test]
fn line_that_was_changed_to_look_old_is_not_deleted() {
    let subject = Subject::new(&[3], 700);
    let young = Event {
        timestamp: Timestamp::from_millis(365 * DAY),
        ..event(3)
    };
    let mut log = subject.open(1);
    log.append(&[young]).unwrap();
    log.append(&[event(4)]).unwrap();
    subject.rewrite(1, |lines| lines[0] = event(3).to_line());
    let refused = log.expire(Timestamp::from_millis(366 * DAY), "node-1");
    assert!(
        matches!(refused, Err(ExpireError::Line { .. })),
        "{refused:?}"
    );
    assert_eq!(subject.report().findings[0].what, What::Edited);
}

#[test]
fn export_of_a_log_without_its_beginning_is_verified() {
    let (subject, _) = expired(366);
    let (log, base) = (subject.open(700), Base::read(subject.path()).unwrap());
    let record = Reader::open(subject.path(), 0)
        .unwrap()
        .next(log.size())
        .unwrap()
        .unwrap();
    let verdict = |peaks| {
        let line = Exported {
            peaks,
            ..Exported::of(&record).unwrap()
        }
        .to_json();
        let (note, key) = (log.checkpoint().note(), key().verifier());
        verify_export(line.as_bytes(), note.as_bytes(), &Terms::new(&key))
            .unwrap()
            .verdict
    };
    assert_eq!(verdict(base.peaks.clone()), Integrity::Ok);
    assert_eq!(
        verdict(base.peaks.into_iter().rev().collect()),
        Integrity::Damaged
    );
    assert_eq!(verdict(Vec::new()), Integrity::Damaged);
}

#[test]
fn damaged_archive_is_reported() {
    let (subject, _) = expired(91);
    let mut bytes = fs::read(&subject.segments()[0]).unwrap();
    let middle = bytes.len() * 2 / 3;
    bytes[middle] ^= 1;
    fs::write(&subject.segments()[0], bytes).unwrap();
    assert_eq!(subject.report().verdict, Integrity::Damaged);
}

#[test]
fn erasure_without_an_event_is_reported() {
    let plain = Subject::new(&[3, 3, 3, 3], 1 << 20);
    let (told, _) = expired(91);
    for (subject, run) in [(&plain, 11), (&plain, 2), (&plain, 99), (&told, 12)] {
        let other = subject.copy();
        other.rewrite(0, |lines| {
            let line = lines
                .iter()
                .position(|line| line.contains("authorization.deny"))
                .unwrap();
            lines[line] = format!("x {} {run}", leaf_hash(lines[line].as_bytes()));
        });
        let report = other.report();
        assert_eq!(
            (report.verdict, report.findings[0].what),
            (Integrity::Damaged, What::Erased),
            "{run}: {report:?}"
        );
    }
}

#[test]
fn text_in_the_place_of_a_tombstone_is_reported() {
    let (subject, _) = expired(91);
    let back = subject.copy();
    back.rewrite(0, |lines| lines[0] = event(0).to_line());
    assert_eq!(back.finding().what, What::Erased);
    let other = subject.copy();
    other.rewrite(0, |lines| lines[0] = event(77).to_line());
    let findings = other.report().findings;
    assert!(
        findings
            .iter()
            .any(|finding| finding.what == What::Edited && finding.sequence == Some(0)),
        "{findings:?}"
    );
}

#[test]
fn lines_that_were_not_exported_are_neither_erased_nor_deleted() {
    for (days, held) in [91, 400]
        .into_iter()
        .flat_map(|days| [0, 4, 7].map(|held| (days, held)))
    {
        let subject = Subject::new(&[3, 3, 3, 3], 700);
        let mut log = subject.open(700);
        let now = Timestamp::from_millis(days * DAY);
        let done = (log.upkeep(Arc::default()))
            .expire(now, "node-1", held, &mut |request| log.serve(request))
            .unwrap();
        let mut reader = Reader::open(subject.path(), held).unwrap();
        for sequence in held..12 {
            let line = reader.next(12).unwrap().unwrap().line;
            assert_eq!(line.to_bytes(), event(sequence).to_line().as_bytes());
        }
        if held == 7 {
            assert!(done.lines + done.deleted > 0, "after {days} days");
        }
        assert_eq!(subject.report().findings, []);
    }
}
