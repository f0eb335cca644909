//! What a run has received from its node, and what its next attempt receives again.
//!
//! A program in a new instance is a function of its message, its keys and its *inputs*: readings of clocks and random numbers, and
//! the order in which its calls become ready. An attempt takes the stored inputs one by one, and appends its own when none is left.
//! The results of calls are stored beside the inputs, as soon as they arrive:
//!
//! ```text
//!   inputs    clock │ begun 0 │ ready 0 │ begun 1 │ begun 2 │ ready 2 │ ✗ crash
//!   results                 0                              2
//! ```
//!
//! The next attempt reads the same time, gets the results 0 and 2 in this order, and makes only call 1 again.
//!
//! Inputs are *rewound* from the first one that cannot be repeated, such as the beginning of a stream that did not end. A later
//! call that had succeeded is then found by its request, at any position. So that it has the same request, each call is
//! preceded by the times and random numbers of the rewound call at its position.
//!
//! A program outside the sandbox has inputs that the node does not see, so its journal is *unordered*: it has only calls, each is
//! found by its request, and no attempt diverges.

#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet, VecDeque};

use serde::{Deserialize, Serialize};

use crate::{envelope::Spending, own_keys::Bytes};

/// What an entry counts besides its contents, which bounds the memory of many small ones.
const ENTRY_BYTES: usize = 64;

/// Where a reading comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Source {
    WallClock,
    MonotonicClock,
    RandomSeed,
    Directory,
    MessageId,
}

/// The request of a call, as far as a journal has it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CallRequest {
    /// For errors, such as `model default`. It MUST NOT contain a secret.
    pub target: String,
    /// Of the whole request.
    pub digest: [u8; 32],
}

/// The result of a call.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct StoredResult {
    /// In the encoding of the host.
    pub events: Bytes,
    /// Whether the replay of a dead letter may make the call again.
    pub is_failure: bool,
    /// What the call has used of the budget.
    pub spent: Spending,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Input {
    Reading(Source, Bytes),
    Begun(u32, CallRequest),
    /// A wait has ended with an event of this call, or with its timeout.
    Ready(Option<u32>),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Entry {
    Input(Input),
    Result(u32, StoredResult),
    /// Only so many inputs remain valid, and the results of these calls do not.
    Rewound {
        kept: usize,
        retried: Vec<u32>,
    },
    /// The run is a dead letter, or a canary has failed on it.
    Failed {
        may_diverge: bool,
    },
    /// The first entry of a commit, with its time in milliseconds since the Unix epoch.
    Committed(u64),
}

impl Entry {
    pub(super) fn bytes(&self) -> usize {
        ENTRY_BYTES
            + match self {
                Self::Input(Input::Reading(_, value)) => value.0.len(),
                Self::Input(Input::Begun(_, request)) => request.target.len(),
                Self::Result(_, result) => result.events.0.len(),
                Self::Input(Input::Ready(_)) | Self::Rewound { .. } | Self::Failed { .. } => 0,
                Self::Committed(_) => return 0,
            }
    }
}

/// Why an attempt must end.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Halt {
    /// It has not repeated the call at this position, to this target.
    Diverged(u32, String),
    Full {
        bytes_max: usize,
    },
}

/// How a wait for calls ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WaitResult {
    /// With the next event of this call, or at once with the timeout.
    Known(Option<u32>),
    /// With whatever happens first, which MUST be reported.
    Open,
}

/// The journal of a run during one attempt.
#[derive(Default, Debug)]
pub(super) struct Core {
    /// Stored inputs that the attempt has not reached. The last one is not a reading.
    inputs: VecDeque<Input>,
    /// Their number at its beginning.
    inputs_at_start: usize,
    /// Rewound readings, each followed by its call, which new inputs have not replaced yet.
    rewound: VecDeque<Input>,
    results: HashMap<u32, StoredResult>,
    /// The times of their commits, and that of the last commit.
    stored_ms: HashMap<u32, u64>,
    committed_ms: u64,
    /// Successful calls whose inputs were rewound, with the digests of their requests.
    unclaimed: Vec<(u32, [u8; 32])>,
    next_call: u32,
    may_diverge: bool,
    is_unordered: bool,
    /// The targets of the attempt's calls so far.
    targets: Vec<String>,
    /// The calls of which the attempt has received an event.
    received: HashSet<u32>,
    /// Whether the open wait has several possible results.
    is_choice: bool,
    unstored: Vec<Entry>,
    /// Whether a repetition could differ without one of those entries.
    needs_commit: bool,
    /// Whether there is a new reading since the last call. It counts only once a later input is stored too.
    has_open_reading: bool,
    bytes: usize,
    bytes_max: usize,
}

impl Core {
    /// Begins an attempt after these entries.
    pub(super) fn new(entries: Vec<Entry>, bytes_max: usize) -> Self {
        let mut core = Self {
            bytes_max,
            ..Self::default()
        };
        let is_replay = matches!(entries.last(), Some(Entry::Failed { .. }));
        entries.into_iter().for_each(|entry| core.apply(entry));
        let (mut kept, retried) = if is_replay {
            core.last_failures()
        } else {
            (core.inputs.len(), Vec::new())
        };
        let has_result = |call| core.results.contains_key(call) && !retried.contains(call);
        let lost = core
            .inputs
            .iter()
            .position(|input| matches!(input, Input::Ready(Some(call)) if !has_result(call)));
        kept = lost.map_or(kept, |lost| lost.min(kept));

        kept = core
            .inputs
            .range(..kept)
            .rposition(|input| !matches!(input, Input::Reading(..)))
            .map_or(0, |last| last + 1);
        if kept < core.inputs.len() {
            let entry = Entry::Rewound { kept, retried };
            core.unstored.push(entry.clone());
            core.apply(entry);
        }
        core.inputs_at_start = kept;
        core
    }

    /// Sets whether the program runs outside the sandbox.
    pub(super) fn unordered(self, is_unordered: bool) -> Self {
        Self {
            is_unordered,
            ..self
        }
    }

    fn apply(&mut self, entry: Entry) {
        self.bytes += entry.bytes();
        match entry {
            Entry::Input(input) => {
                match input {
                    Input::Begun(call, _) => self.note_begun(call),
                    Input::Reading(source, _) => drop(take_reading(&mut self.rewound, source)),
                    Input::Ready(_) => {}
                }
                self.may_diverge = false;
                self.inputs.push_back(input);
            }
            Entry::Result(call, result) => {
                self.results.insert(call, result);
                self.stored_ms.insert(call, self.committed_ms);
            }
            Entry::Rewound { kept, retried } => {
                retried
                    .iter()
                    .for_each(|call| drop(self.results.remove(call)));
                self.truncate(kept);
            }
            Entry::Failed { may_diverge } => self.may_diverge |= may_diverge,
            Entry::Committed(ms) => self.committed_ms = ms,
        }
    }

    fn note_begun(&mut self, call: u32) {
        self.next_call = self.next_call.max(call.saturating_add(1));
        self.unclaimed.retain(|(other, _)| *other != call);
        while let Some(Input::Reading(..)) = self.rewound.pop_front() {}
    }

    fn truncate(&mut self, kept: usize) {
        let mut rewound = self.inputs.split_off(kept.min(self.inputs.len()));
        let mut has_waited = false;
        rewound.retain(|input| match input {
            // Timeouts must follow the duration of a call that is made again.
            Input::Reading(source, _) => *source != Source::MonotonicClock || !has_waited,
            Input::Ready(_) => {
                has_waited = true;
                false
            }
            Input::Begun(call, request) => {
                if self
                    .results
                    .get(call)
                    .is_some_and(|result| !result.is_failure)
                {
                    self.unclaimed.push((*call, request.digest));
                }
                has_waited = true;
                true
            }
        });
        rewound.append(&mut self.rewound);
        while rewound
            .pop_back_if(|input| matches!(input, Input::Reading(..)))
            .is_some()
        {}
        self.rewound = rewound;
    }

    /// The number of inputs before the failures that no other call has followed, and the calls that have failed.
    fn last_failures(&self) -> (usize, Vec<u32>) {
        let has_failed = |call| {
            self.results
                .get(call)
                .is_some_and(|result| result.is_failure)
        };
        let last = self
            .inputs
            .iter()
            .rposition(|input| matches!(input, Input::Begun(call, _) if !has_failed(call)));
        let (mut kept, mut failed) = (self.inputs.len(), Vec::new());
        for (position, input) in self
            .inputs
            .iter()
            .enumerate()
            .skip(last.unwrap_or_default())
        {
            if let Input::Begun(call, _) | Input::Ready(Some(call)) = input
                && has_failed(call)
                && !failed.contains(call)
            {
                kept = kept.min(position);
                failed.push(*call);
            }
        }
        (kept, failed)
    }

    fn append(&mut self, entry: Entry, needs_commit: bool) -> Result<(), Halt> {
        self.bytes += entry.bytes();
        if self.bytes > self.bytes_max {
            return Err(Halt::Full {
                bytes_max: self.bytes_max,
            });
        }
        self.unstored.push(entry);
        self.needs_commit |= needs_commit;
        Ok(())
    }

    /// The stored reading, or else `current`. Another version of the program may read more or less often between two calls.
    pub(super) fn read(&mut self, source: Source, current: Bytes) -> Result<Bytes, Halt> {
        if !self.inputs.is_empty() {
            return Ok(take_reading(&mut self.inputs, source).unwrap_or(current));
        }
        let value = take_reading(&mut self.rewound, source).unwrap_or(current);
        self.append(Entry::Input(Input::Reading(source, value.clone())), true)?;
        self.has_open_reading = true;
        Ok(value)
    }

    /// The stored reading that [`Self::read`] would return.
    pub(super) fn next_reading(&self, source: Source) -> Option<&Bytes> {
        let inputs = if self.inputs.is_empty() {
            &self.rewound
        } else {
            &self.inputs
        };
        match inputs.get(position_of_reading(inputs, source)?)? {
            Input::Reading(_, value) => Some(value),
            Input::Begun(..) | Input::Ready(_) => None,
        }
    }

    pub(super) fn stored_ms(&self, call: u32) -> u64 {
        self.stored_ms.get(&call).copied().unwrap_or(0)
    }

    /// Takes the next input that is not a reading, which `expected` must accept. `None` if the attempt is past all of them.
    fn take<T>(&mut self, expected: impl FnOnce(&Input) -> Option<T>) -> Result<Option<T>, Halt> {
        while self
            .inputs
            .pop_front_if(|input| matches!(input, Input::Reading(..)))
            .is_some()
        {}
        let Some(next) = self.inputs.front() else {
            return Ok(None);
        };
        if let Some(found) = expected(next) {
            self.inputs.pop_front();
            return Ok(Some(found));
        }
        if !self.may_diverge {
            return Err(self.diverged_at(next));
        }
        let (kept, retried) = (self.inputs_at_start - self.inputs.len(), Vec::new());
        self.truncate(0);
        self.append(Entry::Rewound { kept, retried }, true)?;
        Ok(None)
    }

    fn diverged_at(&self, input: &Input) -> Halt {
        let made = u32::try_from(self.targets.len()).unwrap_or(u32::MAX);
        match input {
            Input::Begun(_, request) => Halt::Diverged(made, request.target.clone()),
            _ => Halt::Diverged(
                made.saturating_sub(1),
                self.targets.last().cloned().unwrap_or_default(),
            ),
        }
    }

    /// The number of a call, and its result if an earlier attempt has received it.
    pub(super) fn begin(
        &mut self,
        request: CallRequest,
    ) -> Result<(u32, Option<StoredResult>), Halt> {
        let same = |input: &Input| match input {
            Input::Begun(call, stored) if stored.digest == request.digest => Some(*call),
            _ => None,
        };
        let repeated = if self.is_unordered {
            let position = self.inputs.iter().position(|input| same(input).is_some());
            position.and_then(|position| same(&self.inputs.remove(position)?))
        } else {
            self.take(same)?
        };
        self.targets.push(request.target.clone());
        let call = match repeated {
            Some(call) => call,
            None => {
                let earlier = self
                    .unclaimed
                    .iter()
                    .find(|(_, digest)| *digest == request.digest);
                let call = earlier.map_or(self.next_call, |(call, _)| *call);
                self.note_begun(call);
                // The commit of another task may have taken the reading without this call.
                let needs_commit = std::mem::take(&mut self.has_open_reading);
                self.append(Entry::Input(Input::Begun(call, request)), needs_commit)?;
                call
            }
        };
        Ok((call, self.results.remove(&call)))
    }

    pub(super) fn end(&mut self, call: u32, result: StoredResult) -> Result<(), Halt> {
        self.append(Entry::Result(call, result), true)
    }

    pub(super) fn wait(&mut self, calls: &[u32], has_timeout: bool) -> Result<WaitResult, Halt> {
        // So a stream has one input, not one for each piece.
        if let [call] = calls
            && !has_timeout
            && self.received.contains(call)
        {
            return Ok(WaitResult::Known(Some(*call)));
        }
        if self.is_unordered {
            return Ok(WaitResult::Open);
        }
        self.is_choice = has_timeout || calls.len() > 1;
        let stored = self.take(|input| match input {
            Input::Ready(call) if call.map_or(has_timeout, |call| calls.contains(&call)) => {
                Some(*call)
            }
            _ => None,
        })?;
        self.received.extend(stored.flatten());
        Ok(stored.map_or(WaitResult::Open, WaitResult::Known))
    }

    /// Ends a wait that was [`WaitResult::Open`].
    pub(super) fn ready(&mut self, call: Option<u32>) -> Result<(), Halt> {
        self.received.extend(call);
        if self.is_unordered {
            return Ok(());
        }
        self.append(Entry::Input(Input::Ready(call)), self.is_choice)
    }

    /// Checks that a successful attempt has left out no call.
    pub(super) fn check_complete(&self) -> Result<(), Halt> {
        let omitted = self
            .inputs
            .iter()
            .find(|input| matches!(input, Input::Begun(..)));
        omitted
            .filter(|_| !self.may_diverge && !self.is_unordered)
            .map_or(Ok(()), |input| Err(self.diverged_at(input)))
    }

    /// Makes the next commit include what a failed attempt has received: its replay must know the failures.
    /// After a canary another version follows, whose calls may differ.
    pub(super) fn note_failure(&mut self, is_canary: bool) {
        self.needs_commit = !self.targets.is_empty();
        if is_canary {
            self.unstored.push(Entry::Failed { may_diverge: true });
        }
    }

    /// Makes the next commit include all entries.
    pub(super) const fn require_commit(&mut self) {
        self.needs_commit = true;
    }

    pub(super) const fn needs_commit(&self) -> bool {
        self.needs_commit
    }

    pub(super) const fn has_calls(&self) -> bool {
        !self.targets.is_empty()
    }

    pub(super) fn next_request(&self) -> Option<[u8; 32]> {
        self.inputs.iter().find_map(|input| match input {
            Input::Begun(_, request) => Some(request.digest),
            Input::Reading(..) | Input::Ready(_) => None,
        })
    }

    /// Whether the attempt has not come as far as an earlier one.
    pub(super) fn is_catching_up(&self) -> bool {
        !self.inputs.is_empty()
    }

    /// The entries that must be committed before a call leaves, or its result reaches the program.
    pub(super) fn take_unstored(&mut self) -> Vec<Entry> {
        if std::mem::take(&mut self.needs_commit) {
            std::mem::take(&mut self.unstored)
        } else {
            Vec::new()
        }
    }
}

/// The first reading of `source` that precedes all other kinds of input.
fn position_of_reading(inputs: &VecDeque<Input>, source: Source) -> Option<usize> {
    let mut readings = inputs
        .iter()
        .take_while(|input| matches!(input, Input::Reading(..)));
    readings.position(|input| matches!(input, Input::Reading(stored, _) if *stored == source))
}

fn take_reading(inputs: &mut VecDeque<Input>, source: Source) -> Option<Bytes> {
    match inputs.remove(position_of_reading(inputs, source)?)? {
        Input::Reading(_, value) => Some(value),
        Input::Begun(..) | Input::Ready(_) => None,
    }
}
