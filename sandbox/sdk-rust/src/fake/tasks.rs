//! The tasks of the agent, in virtual time.
//!
//! A call is served when it starts. A wait moves the clock to the earliest event of its tasks, or to the cancellation of
//! the run if that is not later.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::{Node, State, models};
use crate::tasks::{Event, Work};
use crate::{CallError, Delivery, Due, Message, whole_ms};

/// Open tasks, as in the contract.
const OPEN_MAX: usize = 256;
/// A node's default limit `run_time`.
const RUN_MS_MAX: u64 = 366 * 86_400_000;

#[derive(Debug, Default)]
pub(super) struct Tasks {
    /// The delay and the value of each scripted promise.
    values: BTreeMap<String, (u64, Vec<u8>)>,
    /// When the test cancels the current or next run.
    cancel_ms: Option<u64>,
    open: BTreeMap<u32, OpenTask>,
    last_id: u32,
    is_durable: bool,
    run: Option<Run>,
}

#[derive(Debug, Default)]
struct Run {
    id: String,
    deadline_ms: u64,
    promises: BTreeSet<String>,
    /// Whether the agent has received a cancellation.
    is_cancelled: bool,
}

#[derive(Debug)]
struct OpenTask {
    due_ms: u64,
    /// Empty for a promise that is never resolved.
    events: VecDeque<Event>,
    is_external: bool,
}

fn cancelled() -> CallError {
    CallError::new("cancelled", "the run was cancelled")
}

fn invalid(reason: &str) -> CallError {
    CallError::new("invalid", reason)
}

impl Node {
    /// Resolves each promise with this name so long after a run has started it. A run that waits for any other promise
    /// is cancelled after 366 days, the default of `run_time`.
    pub fn resolve_after(&self, delay: Duration, name: &str, value: impl Into<Vec<u8>>) {
        let values = &mut self.state.borrow_mut().tasks.values;
        values.insert(name.to_owned(), (whole_ms(delay), value.into()));
    }

    /// Cancels the next run when the clock has moved by `delay`. In a handler of the test it cancels the current run.
    pub fn cancel_after(&self, delay: Duration) {
        let cancel_ms = self.now_ms().saturating_add(whole_ms(delay));
        self.state.borrow_mut().tasks.cancel_ms = Some(cancel_ms);
    }

    /// The agent's clock, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.state.borrow().clock.now_ms
    }

    pub(super) fn open_task(&self, work: Work) -> Result<u32, CallError> {
        let is_external = !matches!(work, Work::Ask(_) | Work::Sleep(_) | Work::Promise(_));
        self.state.borrow().tasks.check_open(is_external)?;
        let due_ms = self.state.borrow_mut().admit_work(&work)?;
        let is_cancelled = self
            .state
            .borrow()
            .tasks
            .cancellation_by(self.now_ms())
            .is_some();
        let events = if is_cancelled {
            Err(cancelled())
        } else {
            self.serve_work(work)
        };
        let events = events.unwrap_or_else(|error| vec![error.into()]).into();
        let tasks = &mut self.state.borrow_mut().tasks;
        tasks.last_id += 1;
        let task = OpenTask {
            due_ms,
            events,
            is_external,
        };
        tasks.open.insert(tasks.last_id, task);
        Ok(tasks.last_id)
    }

    fn serve_work(&self, work: Work) -> Result<Vec<Event>, CallError> {
        Ok(match work {
            Work::Ask(request) => vec![Event::Reply(self.call(request)?)],
            Work::Fetch(request) => vec![Event::Response(self.serve_request(&request)?)],
            Work::FetchStream(request) => {
                let mut head = self.serve_request(&request)?;
                let body = std::mem::take(&mut head.body);
                let lines = body.split_inclusive(|byte| *byte == b'\n');
                let mut events = vec![Event::Head(head)];
                events.extend(lines.map(|line| Event::Data(line.to_vec())));
                events.push(Event::End);
                events
            }
            Work::Complete(prompt) => vec![Event::Completion(self.serve_prompt(&prompt)?)],
            Work::CompleteStream(prompt) => {
                let completion = self.serve_prompt(&prompt)?;
                let words = completion.text.split_inclusive(' ');
                let mut events: Vec<_> = words.map(|word| Event::Text(word.to_owned())).collect();
                events.push(Event::Completion(completion));
                events
            }
            Work::CallTool((name, json)) => vec![Event::ToolResult(self.serve_tool(&name, &json)?)],
            Work::Sleep(_) => vec![Event::End],
            Work::Promise(name) => {
                let scripted = self.state.borrow().tasks.values.get(&name).cloned();
                Vec::from_iter(scripted.map(|(_, value)| Event::Resolved(value)))
            }
        })
    }
}

impl State {
    pub(super) fn begin_tasks(&mut self, message: &Message) {
        self.tasks.is_durable = message.delivery == Delivery::AtLeastOnce;
        self.tasks.run = (self.tasks.is_durable && self.limits.has_journal).then(|| Run {
            id: message.id.clone(),
            deadline_ms: self.clock.now_ms.saturating_add(RUN_MS_MAX),
            ..Run::default()
        });
    }

    /// Checks a task, and returns the time of its events.
    fn admit_work(&mut self, work: &Work) -> Result<u64, CallError> {
        let (now_ms, is_run) = (self.clock.now_ms, self.tasks.run.is_some());
        let delay_ms = match work {
            Work::Ask(request)
                if self.tasks.is_durable
                    && !is_run
                    && request.delivery != Some(Delivery::AtMostOnce) =>
            {
                return Err(invalid("a task with a durable request needs a journal"));
            }
            Work::Sleep(Due::AfterMs(ms)) => *ms,
            Work::Sleep(Due::AtMs(ms)) => ms.saturating_sub(now_ms),
            Work::Promise(name) => self.tasks.start_promise(name)?,
            _ => 0,
        };
        if !is_run && delay_ms > self.limits.wait_ms() {
            return Err(invalid("only a run may sleep longer than the limit `wait`"));
        }
        Ok(now_ms.saturating_add(delay_ms))
    }

    /// Fails all open tasks and returns the error, if a cancellation is due.
    pub(super) fn receive_cancellation(&mut self) -> Result<(), CallError> {
        if self.cancel_by(self.clock.now_ms) {
            return Err(cancelled());
        }
        Ok(())
    }

    /// Moves the clock to a cancellation that is due by this time, and fails all open tasks. Returns whether one was due.
    fn cancel_by(&mut self, end_ms: u64) -> bool {
        let (Some(due_ms), Some(run)) = (self.tasks.cancellation_by(end_ms), &mut self.tasks.run)
        else {
            return false;
        };
        run.is_cancelled = true;
        self.clock.now_ms = self.clock.now_ms.max(due_ms);
        for task in self.tasks.open.values_mut() {
            (task.due_ms, task.events) = (due_ms, [cancelled().into()].into());
        }
        true
    }

    pub(super) fn next_event(&mut self, ids: &[u32]) -> Result<(u32, Event), CallError> {
        self.cancel_by(self.tasks.earliest(ids)?.0.max(self.clock.now_ms));
        let (due_ms, id) = self.tasks.earliest(ids)?;
        let Some(task) = self.tasks.open.get_mut(&id) else {
            return Ok((id, invalid("the task is not open").into()));
        };
        let endless = || CallError::new("failed", "the test does not resolve the promise");
        let event = task.events.pop_front().ok_or_else(endless)?;
        if task.events.is_empty() {
            self.tasks.close(id);
        }
        self.clock.now_ms = self.clock.now_ms.max(due_ms);
        Ok((id, event))
    }
}

impl Tasks {
    pub(super) fn end(&mut self) {
        self.open.clear();
        if self.run.take().is_some() {
            self.cancel_ms = None;
        }
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.run.as_ref().is_some_and(|run| run.is_cancelled)
    }

    pub(super) fn close(&mut self, id: u32) {
        self.open.remove(&id);
    }

    pub(super) fn promise_url(&self, name: &str) -> Result<String, CallError> {
        let run = self.run.as_ref().filter(|run| run.promises.contains(name));
        let unknown = || CallError::new("not-found", "the run has not started the promise");
        let run = run.ok_or_else(unknown)?;
        Ok(format!("https://node.example/promises/{}.{name}", run.id))
    }

    /// Returns the delay of its value.
    fn start_promise(&mut self, name: &str) -> Result<u64, CallError> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_-".contains(c);
        if !(1..=64).contains(&name.len()) || !name.chars().all(is_allowed) {
            return Err(invalid(
                "the name of a promise has 1 to 64 of `A-Z a-z 0-9 _ -`",
            ));
        }
        let outside = || invalid("a promise needs a durable message and a journal");
        let run = self.run.as_mut().ok_or_else(outside)?;
        run.promises.insert(name.to_owned());
        Ok(self.values.get(name).map_or(u64::MAX, |(ms, _)| *ms))
    }

    /// The time of a cancellation that is due by `end_ms`, unless the agent has received it.
    fn cancellation_by(&self, end_ms: u64) -> Option<u64> {
        let run = self.run.as_ref().filter(|run| !run.is_cancelled)?;
        let due_ms = self.cancel_ms.unwrap_or(u64::MAX).min(run.deadline_ms);
        (due_ms <= end_ms).then_some(due_ms)
    }

    /// The time and the task of the next event.
    fn earliest(&self, ids: &[u32]) -> Result<(u64, u32), CallError> {
        let due = |id: &u32| (self.open.get(id).map_or(0, |task| task.due_ms), *id);
        let earliest = ids.iter().map(due).min().filter(|_| ids.len() <= OPEN_MAX);
        earliest.ok_or_else(|| invalid("a wait needs 1 to 256 tasks"))
    }

    fn check_open(&self, is_external: bool) -> Result<(), CallError> {
        let external = self.open.values().filter(|task| task.is_external).count();
        if self.open.len() >= OPEN_MAX || (is_external && external >= models::OPEN_MAX) {
            let reason = "at most 256 tasks are open at a time, and 16 of them call servers, models or tools";
            return Err(CallError::new("quota", reason));
        }
        Ok(())
    }
}
