//! Decides whether the history of a run is allowed, from its clients' requests, the calls that a server has received, and its keys.
//!
//! The run adds one to a key, makes calls, waits for a promise, makes a call that needs an approval, and replies with the value of
//! the promise. After a failed step it either returns an error, or compensates and replies. Times are ticks of one counter.

use std::collections::BTreeSet;

use crate::Outcome;

/// What a client requests of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Signal {
    /// Resolves the promise with this value.
    Resolve(String),
    /// Approves the held call, which was shown with this body.
    Approve(String),
    /// Refuses the held call.
    Refuse,
    /// Cancels the run, and lets it compensate.
    Cancel,
    /// Ends the run at once.
    ForceCancel,
}

/// One request with a signal. Requests can overlap.
#[derive(Clone, Debug)]
pub struct SentSignal {
    /// Its content.
    pub signal: Signal,
    /// A time before it was sent.
    pub sent_at: u64,
    /// A time after its response or timeout.
    pub answered_at: u64,
    /// That response.
    pub outcome: Outcome,
}

/// A request of the run, as the server has received it.
#[derive(Clone, Debug)]
pub struct Call {
    /// A time between its arrival and its response.
    pub at: u64,
    /// Its position in the program. Parallel calls have the same one.
    pub step: u32,
    /// Unique within the program.
    pub name: String,
    /// Its idempotency key.
    pub key: String,
    /// Its body.
    pub body: String,
}

/// The name of the call that needs an approval.
pub const HELD: &str = "held";

/// A run as a node has shown it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// The node has answered that it does not exist.
    NotFound,
    /// Queued, running or waiting.
    Open,
    /// It has replied with this value.
    Succeeded(String),
    /// It is a dead letter, for this reason.
    Failed(String),
    /// It was cancelled, and its program has then returned without an error.
    Compensated,
    /// It was cancelled, and has ended with an error.
    Cancelled,
}

impl State {
    /// Whether it must never change.
    #[must_use]
    pub const fn has_ended(&self) -> bool {
        !matches!(self, Self::NotFound | Self::Open)
    }
}

/// Everything about one acknowledged run, once the cluster is idle.
#[derive(Clone, Debug, Default)]
pub struct RunHistory {
    /// The requests of its clients.
    pub signals: Vec<SentSignal>,
    /// Its calls, in the order of their arrival.
    pub calls: Vec<Call>,
    /// The states that were read, one after the other.
    pub states: Vec<State>,
    /// The value of its key.
    pub commits: u64,
}

/// A reason why the history of a run is not allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunViolation {
    /// A node has denied that the run exists.
    NotFound,
    /// The run has not ended.
    Unfinished,
    /// Its state or result has changed after its end.
    ChangedEnd,
    /// No signal explains its end, such as a failure without a refusal, or a compensation after a forced cancellation.
    UnexplainedEnd,
    /// It was not cancelled, although that was acknowledged before any decision about its held call.
    IgnoredCancellation,
    /// Its key was not committed exactly once after a reply, or was committed without one.
    WrongCommits,
    /// A call was made again after a later step.
    RepeatedCall,
    /// A repeated call has another key or body.
    ChangedCall,
    /// A call has no key, or that of another call.
    AmbiguousKey,
    /// The held call was made before an approval of its body was sent.
    Unapproved,
    /// It was made although a refusal was acknowledged.
    CalledDespiteRefusal,
    /// It was made although a cancellation was acknowledged before its approval.
    CalledDespiteCancellation,
    /// Both an approval and a refusal were acknowledged.
    TwoDecisions,
    /// The promise had two values, or one that was refused or never sent.
    WrongValue,
}

impl RunHistory {
    /// The first state in which it was seen to have ended.
    #[must_use]
    pub fn end(&self) -> Option<&State> {
        self.states.iter().find(|state| state.has_ended())
    }

    /// All reasons why this history is not allowed.
    #[must_use]
    pub fn violations(&self) -> Vec<RunViolation> {
        let checks = self
            .check_end()
            .into_iter()
            .chain(self.check_calls())
            .chain(self.check_approval());
        checks
            .chain([(RunViolation::WrongValue, self.has_wrong_value())])
            .filter_map(|(violation, is_found)| is_found.then_some(violation))
            .collect()
    }

    /// When the first such signal was sent that may have had an effect.
    fn first_sent(&self, is_wanted: impl Fn(&Signal) -> bool) -> Option<u64> {
        let wanted = self
            .signals
            .iter()
            .filter(|sent| sent.outcome != Outcome::Refused && is_wanted(&sent.signal));
        wanted.map(|sent| sent.sent_at).min()
    }

    fn acknowledged(&self) -> impl Iterator<Item = &SentSignal> {
        self.signals
            .iter()
            .filter(|sent| sent.outcome == Outcome::Acknowledged)
    }

    fn first_acknowledged(&self, is_wanted: impl Fn(&Signal) -> bool) -> Option<u64> {
        self.acknowledged()
            .filter(|sent| is_wanted(&sent.signal))
            .map(|sent| sent.answered_at)
            .min()
    }

    fn held_calls(&self) -> impl Iterator<Item = &Call> {
        self.calls.iter().filter(|call| call.name == HELD)
    }

    fn check_end(&self) -> [(RunViolation, bool); 6] {
        let end = self.end();
        let mut since_end = self.states.iter().skip_while(|state| !state.has_ended());
        let may_be_refused = self.first_sent(is_refusal).is_some();
        let is_explained = match end {
            Some(State::Succeeded(_)) => may_be_refused || self.held_calls().next().is_some(),
            Some(State::Failed(_)) => may_be_refused,
            Some(State::Cancelled) => self.first_sent(is_cancellation).is_some(),
            Some(State::Compensated) => precedes(
                self.first_sent(|signal| *signal == Signal::Cancel),
                self.first_acknowledged(|signal| *signal == Signal::ForceCancel),
            ),
            Some(State::NotFound | State::Open) | None => true,
        };
        // After a decision the run may end before it notices a cancellation.
        let decided = self.first_sent(|signal| is_approval(signal) || is_refusal(signal));
        let must_be_cancelled = precedes(self.first_acknowledged(is_cancellation), decided);
        let has_replied = matches!(end, Some(State::Succeeded(_) | State::Compensated));
        [
            (
                RunViolation::NotFound,
                self.states.contains(&State::NotFound),
            ),
            (RunViolation::Unfinished, end.is_none()),
            (
                RunViolation::ChangedEnd,
                since_end.any(|state| Some(state) != end),
            ),
            (RunViolation::UnexplainedEnd, !is_explained),
            (
                RunViolation::IgnoredCancellation,
                must_be_cancelled && matches!(end, Some(State::Succeeded(_) | State::Failed(_))),
            ),
            (
                RunViolation::WrongCommits,
                self.commits != u64::from(has_replied),
            ),
        ]
    }

    fn check_calls(&self) -> [(RunViolation, bool); 3] {
        let (mut is_repeated, mut is_changed, mut is_ambiguous) = (false, false, false);
        let mut latest_step = 0;
        for (position, call) in self.calls.iter().enumerate() {
            is_ambiguous |= call.key.is_empty();
            for earlier in self.calls.iter().take(position) {
                if earlier.name == call.name {
                    is_repeated |= latest_step > call.step;
                    is_changed |= earlier.key != call.key || earlier.body != call.body;
                } else {
                    is_ambiguous |= earlier.key == call.key;
                }
            }
            latest_step = call.step.max(latest_step);
        }
        [
            (RunViolation::RepeatedCall, is_repeated),
            (RunViolation::ChangedCall, is_changed),
            (RunViolation::AmbiguousKey, is_ambiguous),
        ]
    }

    fn check_approval(&self) -> [(RunViolation, bool); 4] {
        let is_approved = |call: &Call| {
            let approval = Signal::Approve(call.body.clone());
            precedes(self.first_sent(|signal| *signal == approval), Some(call.at))
        };
        let is_called = self.held_calls().next().is_some();
        let is_refused = self.first_acknowledged(is_refusal).is_some();
        let is_cancelled = precedes(
            self.first_acknowledged(is_cancellation),
            self.first_sent(is_approval),
        );
        [
            (
                RunViolation::Unapproved,
                !self.held_calls().all(is_approved),
            ),
            (RunViolation::CalledDespiteRefusal, is_called && is_refused),
            (
                RunViolation::CalledDespiteCancellation,
                is_called && is_cancelled,
            ),
            (
                RunViolation::TwoDecisions,
                is_refused && self.first_acknowledged(is_approval).is_some(),
            ),
        ]
    }

    fn has_wrong_value(&self) -> bool {
        let mut values = BTreeSet::new();
        for sent in self.acknowledged() {
            if let Signal::Resolve(value) = &sent.signal {
                values.insert(value);
            }
        }
        if let Some(State::Succeeded(result)) = self.end() {
            let resolution = Signal::Resolve(result.clone());
            if self.first_sent(|signal| *signal == resolution).is_none() {
                return true;
            }
            values.insert(result);
        }
        values.len() > 1
    }
}

/// Whether the first event has happened, and the second one later or never.
fn precedes(first: Option<u64>, second: Option<u64>) -> bool {
    first.is_some_and(|first| second.is_none_or(|second| first < second))
}

const fn is_approval(signal: &Signal) -> bool {
    matches!(signal, Signal::Approve(_))
}

const fn is_refusal(signal: &Signal) -> bool {
    matches!(signal, Signal::Refuse)
}

const fn is_cancellation(signal: &Signal) -> bool {
    matches!(signal, Signal::Cancel | Signal::ForceCancel)
}

#[cfg(test)]
mod tests;
