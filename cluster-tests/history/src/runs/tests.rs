//! Each test changes the history of a run that has succeeded.

use super::{Call, HELD, RunHistory, RunViolation, RunViolation::*, SentSignal, Signal, State};
use crate::Outcome::{self, Acknowledged, Refused, Unknown};

fn sent(signal: Signal, sent_at: u64, outcome: Outcome) -> SentSignal {
    SentSignal {
        signal,
        sent_at,
        answered_at: sent_at + 5,
        outcome,
    }
}

fn call(at: u64, step: u32, name: &str) -> Call {
    Call {
        at,
        step,
        name: name.into(),
        key: name.into(),
        body: "body".into(),
    }
}

#[track_caller]
fn check(expected: &[RunViolation], change: impl FnOnce(&mut RunHistory)) {
    let mut run = RunHistory {
        signals: vec![
            sent(Signal::Resolve("one".into()), 20, Acknowledged),
            sent(Signal::Approve("body".into()), 40, Acknowledged),
        ],
        calls: vec![call(10, 0, "left"), call(11, 0, "right"), call(42, 1, HELD)],
        states: vec![State::Open, State::Succeeded("one".into())],
        commits: 1,
    };
    change(&mut run);
    assert_eq!(run.violations(), expected);
}

/// The run gets `signal` in place of its approval, and does not make the held call.
#[track_caller]
fn check_end(expected: &[RunViolation], signal: Signal, end: State, commits: u64) {
    check(expected, |run| {
        run.signals[1].signal = signal;
        run.calls.pop();
        (run.states, run.commits) = (vec![end], commits);
    });
}

fn failed() -> State {
    State::Failed("denied".into())
}

#[test]
fn signal_with_an_unknown_outcome_may_have_an_effect_or_none() {
    check(&[], |run| run.signals[0].outcome = Unknown);
    check(&[], |run| run.signals[1].outcome = Unknown);
    for signal in [
        Signal::Resolve("two".into()),
        Signal::Refuse,
        Signal::ForceCancel,
    ] {
        check(&[], |run| run.signals.push(sent(signal, 12, Unknown)));
    }
}

#[test]
fn run_ends_once() {
    check(&[], |run| run.states.push(State::Succeeded("one".into())));
    check(&[NotFound], |run| run.states[0] = State::NotFound);
    check_end(&[Unfinished], Signal::Refuse, State::Open, 0);
    for later in [
        State::Open,
        State::Cancelled,
        State::Succeeded("two".into()),
    ] {
        check(&[ChangedEnd], |run| run.states.push(later));
    }
}

#[test]
fn end_follows_from_the_signals() {
    check(&[UnexplainedEnd], |run| run.calls.truncate(2));
    check_end(&[UnexplainedEnd], Signal::Refuse, State::Cancelled, 0);
    check_end(
        &[UnexplainedEnd],
        Signal::ForceCancel,
        State::Compensated,
        1,
    );
    check_end(
        &[UnexplainedEnd, IgnoredCancellation],
        Signal::Cancel,
        failed(),
        0,
    );
}

#[test]
fn keys_are_committed_once_and_only_with_a_reply() {
    check(&[WrongCommits], |run| run.commits = 2);
    for (signal, end, commits) in [
        (Signal::Refuse, State::Succeeded("one".into()), 1),
        (Signal::Refuse, failed(), 0),
        (Signal::Cancel, State::Compensated, 1),
        (Signal::Cancel, State::Cancelled, 0),
        (Signal::ForceCancel, State::Cancelled, 0),
    ] {
        check_end(&[], signal.clone(), end.clone(), commits);
        check_end(&[WrongCommits], signal, end, 1 - commits);
    }
}

#[test]
fn call_is_repeated_only_unchanged_and_before_the_next_step() {
    check(&[], |run| run.calls.insert(2, call(12, 0, "left")));
    check(&[], |run| run.calls.push(call(50, 1, HELD)));
    check(&[RepeatedCall], |run| run.calls.push(call(50, 0, "left")));
    check(&[ChangedCall], |run| {
        run.calls.push(call(50, 1, HELD));
        run.calls[3].key = "other".into();
    });
    check(&[ChangedCall], |run| {
        run.calls.insert(2, call(12, 0, "left"));
        run.calls[2].body = "other".into();
    });
    check(&[AmbiguousKey], |run| run.calls[0].key.clear());
    check(&[AmbiguousKey], |run| run.calls[0].key = "right".into());
}

#[test]
fn held_call_needs_an_earlier_approval_of_its_body() {
    check(&[Unapproved], |run| run.signals.truncate(1));
    check(&[Unapproved], |run| run.signals[1].outcome = Refused);
    check(&[Unapproved], |run| run.calls[2].at = 39);
    check(&[Unapproved], |run| run.calls[2].body = "other".into());
}

#[test]
fn refusal_or_earlier_cancellation_forbids_the_held_call() {
    let with =
        |signal, at| move |run: &mut RunHistory| run.signals.push(sent(signal, at, Acknowledged));
    check(
        &[CalledDespiteRefusal, TwoDecisions],
        with(Signal::Refuse, 41),
    );
    check(
        &[IgnoredCancellation, CalledDespiteCancellation],
        with(Signal::Cancel, 30),
    );
    // It overlaps with the approval.
    check(&[], with(Signal::Cancel, 36));
}

#[test]
fn acknowledged_value_of_the_promise_is_the_result() {
    let other = sent(Signal::Resolve("two".into()), 12, Acknowledged);
    check(&[WrongValue], |run| run.signals[0].outcome = Refused);
    check(&[WrongValue], |run| run.signals.push(other.clone()));
    check(&[WrongValue], |run| {
        run.signals[0].outcome = Unknown;
        run.signals.push(other);
    });
}
