//! Compares the logs of the agents with what clients and programs were told. Pure.

use std::collections::BTreeMap;

use super::{Invariant, Violation, snapshot::Snapshot};
use crate::workload::{
    Entry, TaskId,
    agents::is_vault,
    restore::Rollback,
    task::{Answer, Attempt, Manner, Origin, Step, Task},
};

/// A position among the tasks of one sender.
type Moment = (u64, u64);

struct History<'a> {
    tasks: &'a BTreeMap<TaskId, Task>,
    snapshot: &'a Snapshot,
    handled: BTreeMap<TaskId, &'a Entry>,
    rollback: Option<Rollback>,
}

pub(super) fn check(
    tasks: &BTreeMap<TaskId, Task>,
    snapshot: &Snapshot,
    rollback: Option<Rollback>,
) -> Result<(), Violation> {
    let mut history = History {
        tasks,
        snapshot,
        handled: BTreeMap::new(),
        rollback,
    };
    for (owner, log) in &snapshot.logs {
        for entry in log {
            let broken = |text: String| Err(Violation::of(Invariant::Once, entry.task, text));
            if history.task(entry.task).receiver != *owner {
                return broken(format!("{owner} has handled it"));
            }
            if let Some(first) = history.handled.insert(entry.task, entry) {
                return broken(format!(
                    "it is at {} and at {}",
                    first.position, entry.position
                ));
            }
        }
    }
    for (id, task) in tasks {
        history.check_cause(*id, task)?;
        history.check_letter(*id, task)?;
        history.check_answers(*id, task)?;
        history.check_results(*id, task)?;
        history.check_stream(*id, task)?;
    }
    snapshot
        .logs
        .values()
        .try_for_each(|log| history.check_order(log))?;
    (tasks.iter()).try_for_each(|(id, task)| history.check_effect(*id, task))
}

impl History<'_> {
    fn task(&self, id: TaskId) -> &Task {
        self.tasks.get(&id).expect("no task is removed")
    }

    fn position(&self, id: TaskId) -> Option<u64> {
        self.handled.get(&id).map(|entry| entry.position)
    }

    /// The time in which the receiver of a task has gone back, if it has.
    fn rollback_of(&self, task: &Task) -> Option<Rollback> {
        self.rollback.filter(|_| is_vault(&task.receiver))
    }

    /// Whether what happened during an attempt is still valid for the receiver of `task`.
    fn lasts(&self, task: &Task, attempt: &Attempt) -> bool {
        self.rollback_of(task).is_none_or(|back| {
            attempt.answered_ms < back.backup_begun_ms || attempt.sent_ms >= back.restored_ms
        })
    }

    /// Whether a reaction to `parent` has committed `id`, as far as that is still valid for its receiver.
    fn is_committed(&self, id: TaskId, parent: TaskId) -> bool {
        let (task, sender) = (self.task(id), self.task(parent));
        let is_sent = sender.steps.iter().any(|step| step.sent().contains(&id));
        // Only the client of the parent knows when it was handled.
        let lasts = self.rollback_of(task).is_none_or(|back| {
            let is_before = |one: &Attempt| {
                matches!(one.answer, Answer::Replied(_)) && one.answered_ms < back.backup_begun_ms
            };
            let first = sender.attempts.first();
            sender.attempts.iter().any(is_before)
                || first.is_some_and(|one| one.sent_ms >= back.restored_ms)
        });
        let committed = self.handled.get(&parent);
        is_sent && lasts && committed.is_some_and(|entry| !entry.unsent.contains(&id))
    }

    /// What must have an effect has it.
    fn check_effect(&self, id: TaskId, task: &Task) -> Result<(), Violation> {
        let is_valid = |one: &&Attempt| one.is_accepted() && self.lasts(task, one);
        let accepted = task.attempts.iter().rfind(is_valid);
        let is_due = match task.origin {
            Origin::Client(_, Manner::Query) => false,
            Origin::Client(..) => accepted.is_some(),
            Origin::Step(parent) => self.is_committed(id, parent),
        };
        let is_dead = task.always_traps() && self.snapshot.letters.contains_key(&id);
        if !is_due || is_dead || self.handled.contains_key(&id) {
            return Ok(());
        }
        let is_duplicate = accepted.is_some_and(|last| last.answer == Answer::Duplicate);
        let is_restored = self.rollback_of(task).is_some();
        let invariant = if is_duplicate && is_restored {
            Invariant::Duplicate
        } else {
            Invariant::Once
        };
        let letter = self.snapshot.letters.get(&id).map(|letter| &letter.reason);
        let text = format!(
            "it is not in the log of {}; dead letter: {letter:?}",
            task.receiver
        );
        Err(Violation::of(invariant, id, text).for_now())
    }

    /// What has an effect was sent.
    fn check_cause(&self, id: TaskId, task: &Task) -> Result<(), Violation> {
        let is_sent = match task.origin {
            Origin::Client(..) => !task
                .attempts
                .iter()
                .all(|one| matches!(one.answer, Answer::Refused(_))),
            // A request leaves before its caller commits.
            Origin::Step(parent) => {
                self.handled.contains_key(&parent)
                    || self.task(parent).steps.contains(&Step::Ask(id))
            }
        };
        if is_sent || !self.handled.contains_key(&id) {
            return Ok(());
        }
        let text = "it was handled, although it was refused or never committed".to_owned();
        Err(Violation::of(Invariant::Once, id, text))
    }

    /// Only a program that always fails, or the removal of an agent, makes a dead letter. Load and faults never do.
    fn check_letter(&self, id: TaskId, task: &Task) -> Result<(), Violation> {
        match self.snapshot.letters.get(&id) {
            Some(letter) if !task.always_traps() && self.rollback_of(task).is_none() => {
                let text = format!("it is a dead letter: {}: {}", letter.kind, letter.reason);
                Err(Violation::of(Invariant::Once, id, text))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// A reply has the position of its task. A query sees all that was replied before it was sent.
    fn check_answers(&self, id: TaskId, task: &Task) -> Result<(), Violation> {
        for attempt in task.attempts.iter().filter(|one| self.lasts(task, one)) {
            let Answer::Replied(replied) = attempt.answer else {
                continue;
            };
            let broken = |text| {
                Violation::of(
                    Invariant::State,
                    id,
                    format!("the reply is {replied}, but {text}"),
                )
            };
            if !matches!(task.origin, Origin::Client(_, Manner::Query)) {
                if self.position(id) != Some(replied) {
                    return Err(broken(format!("its position is {:?}", self.position(id))));
                }
                continue;
            }
            let log = self
                .snapshot
                .logs
                .get(&task.receiver)
                .map_or(&[][..], Vec::as_slice);
            if replied > log.len() as u64 {
                return Err(broken(format!("the log has only {} entries", log.len())));
            }
            let is_earlier = |one: &Attempt| {
                matches!(one.answer, Answer::Replied(_))
                    && one.answered_ms < attempt.sent_ms
                    && self.lasts(task, one)
            };
            let mut unseen = log.iter().filter(|entry| entry.position > replied);
            if let Some(entry) =
                unseen.find(|entry| self.task(entry.task).attempts.iter().any(is_earlier))
            {
                return Err(
                    broken(format!("{} was replied before", entry.position)).and(entry.task)
                );
            }
        }
        Ok(())
    }

    /// The committed reaction has the results that all attempts have received, and the reply to a request has its position.
    fn check_results(&self, id: TaskId, task: &Task) -> Result<(), Violation> {
        let committed = self.handled.get(&id).map(|entry| &entry.results);
        for (step, (result, _)) in &task.results {
            if committed.is_some_and(|all| !all.contains(&(*step, *result))) {
                let text =
                    format!("step {step} has returned {result:?}, and the log has {committed:?}");
                return Err(Violation::of(Invariant::Calls, id, text));
            }
            if let (Some(Step::Ask(asked)), Some(_)) = (task.steps.get(*step), result)
                && self.rollback_of(self.task(*asked)).is_none()
                && self.position(*asked) != *result
            {
                let text = format!(
                    "its caller has received {result:?}, and its position is {:?}",
                    self.position(*asked)
                );
                return Err(Violation::of(Invariant::State, *asked, text));
            }
        }
        Ok(())
    }

    fn check_stream(&self, id: TaskId, task: &Task) -> Result<(), Violation> {
        let committed = self.handled.get(&id).map(|entry| &entry.parts);
        let Some(stream) = &task.stream else {
            return Ok(());
        };
        let text = format!("its client has {stream:?}, and the log has {committed:?}");
        if !stream.has_ended {
            return Err(Violation::of(Invariant::Progress, id, text).for_now());
        }
        // The parts of a run that has failed are those of any attempt.
        if task.always_traps() || committed == Some(&stream.parts) {
            return Ok(());
        }
        Err(Violation::of(Invariant::Stream, id, text))
    }

    /// When the sender has sent a task, and from when on it relies on its order. Only tasks of one sender can be compared.
    fn times(&self, id: TaskId) -> Option<(String, Moment, Moment)> {
        let task = self.task(id);
        match task.origin {
            Origin::Client(client, _) => {
                let accepted = task.attempts.iter().find(|one| one.is_accepted());
                let accepted_ms = accepted.map_or(u64::MAX, |one| one.answered_ms);
                Some((
                    format!("client {client}"),
                    (task.attempts.first()?.sent_ms, 0),
                    (accepted_ms, 0),
                ))
            }
            Origin::Step(parent) => {
                let sender = self.task(parent);
                // A timer or a request has its own time.
                let is_own =
                    |step: &Step| !matches!(step, Step::Timer(..)) && step.sent().contains(&id);
                let sent = (
                    self.position(parent)?,
                    sender.steps.iter().position(is_own)? as u64,
                );
                Some((sender.receiver.to_string(), sent, sent))
            }
        }
    }

    fn check_order(&self, log: &[Entry]) -> Result<(), Violation> {
        let mut latest = BTreeMap::new();
        for entry in log {
            let is_restored = self.rollback_of(self.task(entry.task)).is_some();
            let Some((sender, sent, relied)) = self.times(entry.task).filter(|_| !is_restored)
            else {
                continue;
            };
            let latest = latest
                .entry((sender, entry.conversation))
                .or_insert((sent, entry.task));
            if latest.0 > relied {
                let text = format!("{} has overtaken it", latest.1);
                return Err(Violation::of(Invariant::Order, entry.task, text).and(latest.1));
            }
            *latest = (sent, entry.task).max(*latest);
        }
        Ok(())
    }
}
