//! Attempts and clients of a log. Each character stands for a part.

use proptest::prelude::*;
use uuid::Uuid;

use super::*;

fn run() -> MessageId {
    MessageId::from_uuid(Uuid::from_u128(1))
}

fn load(rows: &Writes, trace: u128) -> Result<Log, LedgerError> {
    let log = Log::new(run(), TraceId::from_u128(trace).unwrap(), "label".into());
    log.load(&|key| Ok(rows.get(key).cloned().flatten()))
}

fn part(content: Vec<u8>) -> Part {
    Part::new(None, "text/plain".to_owned(), content)
}

/// An attempt that sends these parts, and commits its journal at each `|`.
fn attempt(rows: &mut Writes, script: &str) -> Log {
    let (mut log, mut has_epoch) = (load(rows, 1).unwrap(), false);
    for byte in script.bytes() {
        if byte == b'|' {
            log.take_writes(rows);
        } else if !log.repeat(&part(vec![byte])) {
            if !std::mem::replace(&mut has_epoch, true) {
                log.begin_epoch(0);
                log.take_writes(rows);
            }
            log.push(part(vec![byte]));
        }
    }
    log
}

fn end(rows: &mut Writes, last: &Log, sent: Vec<Part>) -> Log {
    let mut log = load(rows, 1).unwrap();
    log.adopt(last);
    log.complete(sent);
    log.take_writes(rows);
    load(rows, 1).unwrap()
}

#[derive(Default)]
struct Client {
    position: PartPosition,
    text: String,
}

impl Client {
    /// The new events. A reset is the number of parts to keep.
    fn read(&mut self, log: &Log, has_ended: bool) -> String {
        let mut events = String::new();
        loop {
            match log.next(&mut self.position, has_ended) {
                Some(PartEvent::Part(part, _)) => {
                    self.text.push(part.content.0[0].into());
                    events.push(part.content.0[0].into());
                }
                Some(PartEvent::Reset) => {
                    self.text.truncate(self.position.count);
                    events += &self.position.count.to_string();
                }
                Some(PartEvent::Ended) | None => return events,
            }
        }
    }
}

fn check(scripts: &[&str], expected: &str) {
    let (mut rows, mut client) = (Writes::new(), Client::default());
    let events = scripts
        .iter()
        .map(|script| client.read(&attempt(&mut rows, script), false));
    assert_eq!(events.collect::<String>(), expected);
}

#[test]
fn run_that_wakes_sends_only_new_parts() {
    check(&["ab|", "a", "abc|", "abcd"], "abcd");
}

#[test]
fn lost_and_changed_parts_are_reset() {
    check(&["ab|cd", "abx"], "abcd2x");
    check(&["ab|cd|", "axc"], "abcd1xc");
    check(&["ab", "ab"], "ab0ab");
}

#[test]
fn client_that_is_ahead_of_the_rows_waits_until_the_run_has_ended() {
    let (mut rows, mut client) = (Writes::new(), Client::default());
    client.read(&attempt(&mut rows, "a|b"), false);
    let stored = load(&rows, 1).unwrap();
    assert_eq!(client.read(&stored, false), "");
    assert_eq!(client.read(&stored, true), "1");
}

#[test]
fn end_stores_the_parts_of_a_failed_commit_and_then_shows_messages() {
    let (mut rows, mut client) = (Writes::new(), Client::default());
    let mut last = attempt(&mut rows, "a|b");
    last.take_writes(&mut Writes::new());
    let log = end(
        &mut rows,
        &last,
        vec![Part::new(Some(run()), String::new(), vec![b'c'])],
    );
    assert_eq!(client.read(&log, false), "ab");
    assert_eq!(client.read(&log, true), "c");
}

#[test]
fn reused_id_has_no_parts_of_the_earlier_run() {
    let mut rows = Writes::new();
    attempt(&mut rows, "a|b|");
    let mut log = load(&rows, 2).unwrap();
    assert_eq!(Client::default().read(&log, true), "");
    log.take_writes(&mut rows);
    assert_eq!(rows.values().flatten().count(), 1);
}

#[test]
fn run_without_parts_writes_nothing() {
    let mut rows = Writes::new();
    let last = attempt(&mut rows, "|");
    end(&mut rows, &last, Vec::new());
    assert!(rows.is_empty());
}

#[test]
fn long_answer_is_written_once_in_few_rows() {
    let (mut rows, text) = (Writes::new(), "x".repeat(32_000));
    let mut log = attempt(&mut rows, &text);
    assert!(log.needs_commit());
    log.take_writes(&mut rows);
    assert!(rows.len() < 30);
    assert_eq!(Client::default().read(&load(&rows, 1).unwrap(), true), text);
    log.push(part(vec![b'y']));
    assert!(!log.needs_commit());
    let mut writes = Writes::new();
    log.take_writes(&mut writes);
    assert!(writes.values().flatten().map(Vec::len).sum::<usize>() < 100);
}

#[test]
fn limit_counts_repeated_parts_but_not_replaced_ones() {
    let (mut rows, half) = (Writes::new(), part(vec![0; BYTES_MAX / 2]));
    let mut log = attempt(&mut rows, "a");
    log.push(half.clone());
    assert!(!log.has_room_for(&half));
    log.take_writes(&mut rows);
    let mut log = attempt(&mut rows, "a");
    assert!(log.has_room_for(&half) && log.repeat(&half));
    assert!(!log.has_room_for(&half));
}

#[test]
fn missing_row_is_an_error() {
    let mut rows = Writes::new();
    attempt(&mut rows, "a|b|");
    rows.remove(&row_key(run(), 1));
    assert!(load(&rows, 1).is_err());
}

#[test]
fn position_is_two_numbers() {
    assert_eq!(PartPosition::parse("7-3").unwrap().to_string(), "7-3");
    for text in ["", "7", "7-", "-3", "7-3-1", "a-b"] {
        assert_eq!(PartPosition::parse(text), None);
    }
}

proptest! {
    #[test]
    fn every_client_ends_with_the_parts_of_the_last_attempt(
        earlier in prop::collection::vec(("[ab|]{0,8}", any::<bool>()), 0..6),
        script in "[ab|]{0,8}",
    ) {
        let (mut rows, mut client) = (Writes::new(), Client::default());
        for (script, is_connected) in earlier {
            let log = attempt(&mut rows, &script);
            if is_connected {
                client.read(&log, false);
            }
        }
        let last = attempt(&mut rows, &script);
        let log = end(&mut rows, &last, Vec::new());
        client.read(&log, true);
        prop_assert_eq!(client.text, script.replace('|', ""));
        prop_assert!(rows.values().flatten().count() <= log.rows.len() + 1);
    }
}
