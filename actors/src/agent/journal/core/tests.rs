//! Attempts of one run, with a list in place of the ledger.

use super::*;

/// The committed entries, and the attempt that runs.
struct Attempts {
    stored: Vec<Entry>,
    core: Core,
}

fn request(target: &str) -> CallRequest {
    CallRequest {
        target: target.to_owned(),
        digest: caxton_capabilities::Digest::of(target.as_bytes()).0,
    }
}

fn result(text: &str) -> StoredResult {
    StoredResult {
        events: Bytes(text.into()),
        is_failure: text == "error",
        ..StoredResult::default()
    }
}

impl Attempts {
    fn new() -> Self {
        Self {
            stored: Vec::new(),
            core: Core::new(Vec::new(), 1 << 20),
        }
    }

    fn commit(&mut self) {
        self.stored.extend(self.core.take_unstored());
    }

    fn crash(&mut self) {
        self.core = Core::new(self.stored.clone(), 1 << 20);
    }

    fn fail_and_replay(&mut self, may_diverge: bool) {
        self.core.note_failure(false);
        self.commit();
        self.stored.push(Entry::Failed { may_diverge });
        self.crash();
    }

    fn clock(&mut self, now: u8) -> u8 {
        self.core
            .read(Source::WallClock, Bytes(vec![now]))
            .unwrap()
            .0[0]
    }

    /// Begins a call. If it is made, its server answers with `answer` at once, or never if that is empty.
    fn start(&mut self, target: &str, answer: &str) -> (u32, String) {
        let (call, stored) = self.core.begin(request(target)).unwrap();
        if let Some(stored) = stored {
            return (call, String::from_utf8(stored.events.0).unwrap());
        }
        if !answer.is_empty() {
            self.core.end(call, result(answer)).unwrap();
        }
        self.commit();
        (call, answer.to_owned())
    }

    fn wait(&mut self, calls: &[u32], has_timeout: bool, first: Option<u32>) -> Option<u32> {
        match self.core.wait(calls, has_timeout).unwrap() {
            WaitResult::Known(stored) => stored,
            WaitResult::Open => {
                self.core.ready(first).unwrap();
                first
            }
        }
    }

    fn call(&mut self, target: &str, answer: &str) -> String {
        let (call, result) = self.start(target, answer);
        self.wait(&[call], false, Some(call));
        result
    }
}

#[test]
fn repetition_gets_the_same_readings_and_results_and_repeats_only_the_open_call() {
    let mut run = Attempts::new();
    for (now, answer) in [(1, "first"), (5, "second"), (9, "third")] {
        assert_eq!(run.clock(now), 1);
        assert_eq!(run.call("a", answer), "first");
        assert_eq!(run.clock(now + 1), 2);
        assert_eq!(run.start("a", "").1, "");
        assert_eq!(run.clock(now), now);
        run.crash();
    }
}

#[test]
fn reading_lasts_if_another_task_commits_between_it_and_its_call() {
    let mut run = Attempts::new();
    for now in [1, 5] {
        assert_eq!(run.clock(now), 1);
        run.commit();
        run.start("sleep", "");
        run.crash();
    }
}

#[test]
fn races_and_timeouts_end_as_in_the_first_attempt() {
    let mut run = Attempts::new();
    for (first, second) in [(Some(1), None), (Some(0), Some(0))] {
        let calls = ["a", "b"].map(|target| run.start(target, "ok").0);
        assert_eq!(run.wait(&calls, false, first), Some(1));
        assert_eq!(run.wait(&[0], true, second), None);
        run.start("c", "");
        run.crash();
    }
}

#[test]
fn stream_that_did_not_end_is_repeated_and_later_calls_may_differ() {
    let mut run = Attempts::new();
    run.call("stream", "");
    run.call("of the old text", "ok");
    run.call("same", "first");
    for answer in ["second", "third"] {
        run.crash();
        assert_eq!(run.call("stream", answer), "second");
        assert_eq!(run.call("same", answer), "first");
        assert_eq!(run.call("same", answer), "second");
        assert_eq!(run.core.check_complete(), Ok(()));
    }
}

#[test]
fn calls_during_a_stream_that_is_repeated_have_the_same_readings() {
    let mut run = Attempts::new();
    // The second attempt ends between the two.
    for (now, calls, answer) in [(10, 2, "first"), (20, 1, "second"), (30, 2, "third")] {
        run.call("stream", "");
        for number in 0..calls {
            let time = run.clock(now + number);
            assert_eq!(
                run.core.read(Source::MonotonicClock, Bytes(vec![now])),
                Ok(Bytes(vec![now]))
            );
            assert_eq!(run.call(&time.to_string(), answer), "first");
        }
        run.commit();
        run.crash();
    }
}

#[test]
fn version_that_follows_a_failed_canary_may_make_other_calls() {
    let mut run = Attempts::new();
    run.call("new prompt", "first");
    run.call("same", "first");
    run.core.note_failure(true);
    run.commit();
    run.crash();
    assert_eq!(
        ["old prompt", "same"].map(|target| run.call(target, "second")),
        ["second", "first"]
    );
}

#[test]
fn failures_stand_after_a_crash_and_a_replay_repeats_only_the_last_ones() {
    let mut run = Attempts::new();
    for answer in ["error", "ok"] {
        run.crash();
        assert_eq!(run.call("handled", answer), "error");
        run.call("paid", "first");
        run.clock(1);
        assert_eq!(
            [run.call("last", answer), run.call("last", answer)],
            ["error"; 2]
        );
    }
    run.fail_and_replay(false);
    for (now, answer) in [(7, "second"), (9, "third")] {
        assert_eq!(run.call("handled", answer), "error");
        assert_eq!(run.call("paid", answer), "first");
        assert_eq!(run.clock(now), 1);
        assert_eq!(run.call("corrected", answer), "second");
        assert_eq!(run.clock(now), now);
        run.crash();
    }
}

#[test]
fn replay_repeats_the_failed_one_of_two_parallel_calls() {
    let mut run = Attempts::new();
    run.start("a", "error");
    run.call("b", "first");
    run.wait(&[0], false, Some(0));
    run.fail_and_replay(false);
    assert_eq!(run.start("a", "second").1, "second");
    assert_eq!(run.call("b", "second"), "first");
}

#[test]
fn changed_or_omitted_call_diverges_unless_its_dead_letter_is_replayed() {
    let mut run = Attempts::new();
    ["a", "b", "c"]
        .iter()
        .for_each(|target| drop(run.call(target, "first")));
    run.crash();
    run.call("a", "second");
    assert_eq!(
        run.core.check_complete(),
        Err(Halt::Diverged(1, "b".into()))
    );
    assert_eq!(
        run.core.begin(request("x")),
        Err(Halt::Diverged(1, "b".into()))
    );
    run.fail_and_replay(true);
    assert_eq!(
        ["a", "x", "c"].map(|target| run.call(target, "second")),
        ["first", "second", "first"]
    );
    run.crash();
    run.call("a", "third");
    assert_eq!(
        run.core.begin(request("y")),
        Err(Halt::Diverged(1, "x".into()))
    );
}

#[test]
fn new_version_may_read_the_clock_more_or_less_often() {
    let mut run = Attempts::new();
    for (now, target) in [(1, "a"), (2, "b")] {
        run.clock(now);
        run.call(target, "first");
    }
    run.crash();
    assert_eq!(run.call("a", "second"), "first");
    assert_eq!([run.clock(8), run.clock(9)], [2, 9]);
    assert_eq!(run.call("b", "second"), "first");
}

#[test]
fn pieces_of_a_stream_and_runs_without_calls_store_nothing() {
    let mut run = Attempts::new();
    run.clock(1);
    run.core.note_failure(false);
    assert_eq!(run.core.take_unstored(), []);
    run.call("stream", "");
    let bytes = run.core.bytes;
    (0..100).for_each(|_| assert_eq!(run.wait(&[0], false, Some(0)), Some(0)));
    assert_eq!(run.core.bytes, bytes);
}

#[test]
fn limit_counts_the_entries_of_all_attempts() {
    let stored = vec![Entry::Result(0, result("1234"))];
    let bytes_max = 2 * (ENTRY_BYTES + 4);
    assert_eq!(
        Core::new(stored.clone(), bytes_max).end(1, result("1234")),
        Ok(())
    );
    assert_eq!(
        Core::new(stored, bytes_max).end(1, result("12345")),
        Err(Halt::Full { bytes_max })
    );
}

#[test]
fn stored_format_is_stable() {
    let entries = [
        Entry::Input(Input::Reading(Source::Directory, Bytes(vec![7]))),
        Entry::Input(Input::Ready(Some(5))),
        Entry::Result(5, result("a")),
        Entry::Rewound {
            kept: 2,
            retried: vec![5],
        },
        Entry::Failed { may_diverge: true },
        Entry::Input(Input::Begun(
            5,
            CallRequest {
                target: "a".into(),
                digest: [9; 32],
            },
        )),
    ];
    let bytes: [&[u8]; 7] = [
        &[0, 0, 3, 1, 7],
        &[0, 2, 1, 5],
        &[1, 5, 1, 97, 0, 0, 0],
        &[2, 2, 1, 5],
        &[3, 1],
        &[0, 1, 5, 1, 97],
        &[9; 32],
    ];
    assert_eq!(postcard::to_vec(&entries).unwrap(), bytes.concat());
}

#[test]
fn unordered_journal_finds_calls_by_their_requests() {
    let mut run = Attempts::new();
    let unordered = |run: &mut Attempts| run.core = std::mem::take(&mut run.core).unordered(true);
    unordered(&mut run);
    for (target, answer) in [
        ("a", "error"),
        ("a", "first"),
        ("b", "second"),
        ("d", "unused"),
    ] {
        run.call(target, answer);
    }
    let (open, _) = run.start("c", "");
    run.core.require_commit();
    run.commit();
    run.crash();
    unordered(&mut run);
    // The approval of an open call belongs to its number.
    assert_eq!(run.start("c", "third"), (open, "third".to_owned()));
    let results = ["new", "b", "a", "a", "a"].map(|target| run.call(target, "made"));
    assert_eq!(results, ["made", "second", "error", "first", "made"]);
    assert_eq!(run.core.check_complete(), Ok(()));

    let (failed, _) = run.start("e", "error");
    run.fail_and_replay(false);
    unordered(&mut run);
    assert_eq!(run.call("b", "made"), "second");
    assert_eq!(run.start("e", "made"), (failed + 1, "made".to_owned()));
}

#[test]
fn next_reading_is_shown_only_while_an_attempt_catches_up() {
    let mut run = Attempts::new();
    let next = |run: &Attempts| run.core.next_reading(Source::WallClock).cloned();
    run.clock(1);
    run.clock(9);
    assert_eq!(next(&run), None);
    run.start("a", "ok");
    run.crash();
    assert_eq!(run.clock(20), 1);
    assert_eq!(next(&run), Some(Bytes(vec![9])));
    assert_eq!(run.clock(21), 9);
    assert_eq!(next(&run), None);
}
